cdef extern from "excluding.h":
    object rl_prepared_table(list cell, object exclude, object own)
    enum: RL_NAMES
    enum: RL_HANDOFFS
    object rl_policy_method(list cell, dict policies, object policy, bint allows_fewer, int method)
    bint rl_surely_lacks(object exclude, object name) except -1
