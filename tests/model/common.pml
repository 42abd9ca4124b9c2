/* What the modules share: sets of ids, named properties, and the reading of a trace.
 *
 * A module is compiled for a search of all its behaviours, or with -DREPLAY to follow one trace.
 * Both use the same steps. The guard of a step `x` is the macro `may_x`.
 */

#ifdef REPLAY
#define number int
/* A replay has one path, so Spin need not store its states. */
#define state hidden
#else
#define number byte
#define state
#endif

/* A set of ids is a number with one bit for each id. */
#define only(id) (1 << (id))
#define has(set, id) (((set) >> (id)) & 1)

hidden int i, j;

/* Spin prints the expression of a failed assertion, so each property is a variable. */
#define check(property, condition) property = (condition); assert(property)

#ifdef REPLAY
/* Each line of the standard input is a step: the number of its kind, and six arguments. */
hidden int kind, a, b, c, d, e, f;
hidden byte the_model_allows_the_step;

#define is_step(name) kind == STEP_##name
#define allow(guard) check(the_model_allows_the_step, guard)
#define for_each_step \
    do \
    :: c_code { \
            if (scanf("%d %d %d %d %d %d %d", &kind, &a, &b, &c, &d, &e, &f) == 7) puts("step"); \
            else kind = 0; \
        }; \
        if \
        :: kind == 0 -> break
#define end_of_steps \
        :: else -> allow(false) \
        fi \
    od; \
    skip
#endif
