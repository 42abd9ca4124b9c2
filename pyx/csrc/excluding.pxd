cdef extern from "excluding.h":
    object rl_prepared_table(list cell, object exclude, object own)
    bint rl_surely_lacks(object exclude, object name) except -1
