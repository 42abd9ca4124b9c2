from cpython.ref cimport PyObject

cdef extern from "excluding.h":
    enum: RL_FEW_NAMES_MAX
    ctypedef struct rl_few_names:
        Py_ssize_t count
        PyObject **names
    bint rl_few_names_of(rl_few_names *few, object exclude, Py_ssize_t count_max) except -1
    bint rl_few_names_have(const rl_few_names *few, object name) noexcept
    void rl_few_names_free(rl_few_names *few) noexcept
    ctypedef struct rl_streak:
        pass
    bint rl_keeps_coming(rl_streak *streak, object exclude) except -1
    bint rl_surely_lacks(object exclude, object name) except -1
    object rl_prepared_table(list cell, object exclude, object own)
    object rl_table_of_same(list cell, object exclude, object own)
    enum: RL_NAMES
    enum: RL_HANDOFFS
    enum: RL_CHOOSER
    object rl_policy_method(list cell, dict policies, object policy, bint allows_fewer, int method)
