// Slows down the clocks and waits of a process by the factor SLOWDOWN, for benches/operations.py.
//
// Load it with LD_PRELOAD. The wall clock is right at the second ORIGIN, so all processes agree.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <linux/futex.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>

#define SECOND 1000000000LL
// Declares `real` as the C library's function of this name.
#define FIND_REAL(name)                                                                            \
    static __typeof__(name) *real;                                                                 \
    if (!real) real = dlsym(RTLD_NEXT, #name)

static long long to_ns(const struct timespec *time) {
    return time->tv_sec * SECOND + time->tv_nsec;
}

static struct timespec from_ns(long long ns) {
    return (struct timespec){ns / SECOND, ns % SECOND};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    FIND_REAL(clock_gettime);
    int result = real(clock, time);
    long long origin = clock == CLOCK_REALTIME ? ORIGIN * SECOND : 0;
    if (result == 0) *time = from_ns(origin + (to_ns(time) - origin) / SLOWDOWN);
    return result;
}

// The monotonic clock is scaled from zero, so its deadlines convert as durations do.
int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time,
                    struct timespec *left) {
    FIND_REAL(clock_nanosleep);
    struct timespec longer = from_ns(to_ns(time) * SLOWDOWN);
    if (left) *left = from_ns(0);
    return real(clock, flags, &longer, NULL);
}

int epoll_wait(int poller, struct epoll_event *events, int count, int timeout_ms) {
    FIND_REAL(epoll_wait);
    return real(poller, events, count, timeout_ms > 0 ? timeout_ms * SLOWDOWN : timeout_ms);
}

// Rust's condition variables wait through this function.
long syscall(long number, long first, long operation, long third, const struct timespec *timeout,
             long fifth, long sixth) {
    FIND_REAL(syscall);
    struct timespec longer;
    if (number == SYS_futex && ((int)operation & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && timeout) {
        longer = from_ns(to_ns(timeout) * SLOWDOWN);
        timeout = &longer;
    }
    return real(number, first, operation, third, timeout, fifth, sixth);
}
