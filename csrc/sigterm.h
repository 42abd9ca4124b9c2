/* Delays the default action of SIGTERM, so that the process can first hand its work over.
 *
 * The handler is set with sigaction(), so Python's `signal` still reports the default action.  A
 * program that sets a handler later replaces this one, and finds no previous handler to call.  The
 * handler needs neither the GIL nor the main thread, and a thread in C ends the process on time.
 *
 * In the child of a fork, the signal kills at once.  On Windows, rl_sigterm_take() does nothing.
 * Only one thread at a time may call rl_sigterm_take() or rl_sigterm_release(). */
#ifndef RL_SIGTERM_H
#define RL_SIGTERM_H

/* Take the signal unless it has another handler or is ignored, and return whether it is taken.
 *
 * When the signal arrives, one byte is written to the pipe, and the process dies `delay_s` later.
 * Nobody may read from the pipe, which must stay open until the release.  A further call before
 * the release must name the same pipe, and changes the delay. */
int rl_sigterm_take(int read_fd, int write_fd, double delay_s);

/* If the signal has arrived, die of it now.  Otherwise give it back, and write a byte to the pipe.
 * This does nothing unless this process has taken the signal. */
void rl_sigterm_release(void);

#endif
