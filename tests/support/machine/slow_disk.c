/* Makes each flush of a process take longer, as on a slower disk.
 * __init__.py in this folder compiles and preloads it.
 *
 * A flush is a call that waits for durable data: fsync, fdatasync, msync with MS_SYNC, and a
 * write to a file opened with O_DSYNC or O_SYNC or with one of the flags RWF_DSYNC and RWF_SYNC.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static long delay_ns;

__attribute__((constructor)) static void read_delay(void)
{
    const char *text = getenv("SLOW_DISK_NS");
    delay_ns = text ? atol(text) : 0;
}

/* The deadline is absolute, so that signals neither shorten nor lengthen the wait. */
static void flush(void)
{
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_sec += (until.tv_nsec + delay_ns) / 1000000000;
    until.tv_nsec = (until.tv_nsec + delay_ns) % 1000000000;
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR)
        ;
}

/* O_SYNC contains O_DSYNC. Pipes and sockets never have it; a closed descriptor gives -1. */
static int is_durable(int fd, int flags)
{
    int opened = fcntl(fd, F_GETFL);
    return opened != -1 && (opened & O_DSYNC || flags & (RWF_DSYNC | RWF_SYNC));
}

/* Defines `name` as: wait for the delay if `condition` holds, then call libc's function. */
#define SLOW(type, name, parameters, arguments, condition)       \
    type name parameters                                         \
    {                                                            \
        static type(*real) parameters;                           \
        if (!real)                                               \
            real = (type(*) parameters)dlsym(RTLD_NEXT, #name);  \
        if (condition)                                           \
            flush();                                             \
        return real arguments;                                   \
    }

#define BYTES int fd, const void *data, size_t size
#define PIECES int fd, const struct iovec *pieces, int count

SLOW(int, fsync, (int fd), (fd), 1)
SLOW(int, fdatasync, (int fd), (fd), 1)
SLOW(int, msync, (void *start, size_t size, int flags), (start, size, flags), flags & MS_SYNC)
SLOW(ssize_t, write, (BYTES), (fd, data, size), is_durable(fd, 0))
SLOW(ssize_t, writev, (PIECES), (fd, pieces, count), is_durable(fd, 0))
SLOW(ssize_t, pwrite, (BYTES, off_t at), (fd, data, size, at), is_durable(fd, 0))
SLOW(ssize_t, pwrite64, (BYTES, off64_t at), (fd, data, size, at), is_durable(fd, 0))
SLOW(ssize_t, pwritev, (PIECES, off_t at), (fd, pieces, count, at), is_durable(fd, 0))
SLOW(ssize_t, pwritev64, (PIECES, off64_t at), (fd, pieces, count, at), is_durable(fd, 0))
SLOW(ssize_t, pwritev2, (PIECES, off_t at, int flags), (fd, pieces, count, at, flags),
     is_durable(fd, flags))
SLOW(ssize_t, pwritev64v2, (PIECES, off64_t at, int flags), (fd, pieces, count, at, flags),
     is_durable(fd, flags))
