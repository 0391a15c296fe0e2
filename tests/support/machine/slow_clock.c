/* Slows a process's clocks by the factor SLOW_CLOCK, and lengthens its epoll timeouts to match.
 * __init__.py in this folder compiles and preloads it.
 *
 * The clocks of processor time are not changed.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define CLOCKS 16
#define SECOND 1000000000LL

static long long factor = 1, first_ns[CLOCKS];

__attribute__((constructor)) static void read_factor(void)
{
    const char *text = getenv("SLOW_CLOCK");
    factor = text ? atoll(text) : 1;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (failed || clock < 0 || clock >= CLOCKS || clock == CLOCK_PROCESS_CPUTIME_ID ||
        clock == CLOCK_THREAD_CPUTIME_ID)
        return failed;
    long long ns = now->tv_sec * SECOND + now->tv_nsec;
    if (!first_ns[clock])
        first_ns[clock] = ns;
    ns = first_ns[clock] + (ns - first_ns[clock]) / factor;
    now->tv_sec = ns / SECOND;
    now->tv_nsec = ns % SECOND;
    return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int most, int timeout_ms)
{
    static int (*real)(int, struct epoll_event *, int, int);
    if (!real)
        real = (int (*)(int, struct epoll_event *, int, int))dlsym(RTLD_NEXT, "epoll_wait");
    if (timeout_ms > 0 && timeout_ms < 1000000)
        timeout_ms *= factor;
    return real(epoll, events, most, timeout_ms);
}
