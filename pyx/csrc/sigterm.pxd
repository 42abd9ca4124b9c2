cdef extern from "sigterm.h" nogil:
    bint rl_sigterm_take(int read_fd, int write_fd, double delay_s)
    void rl_sigterm_release()
