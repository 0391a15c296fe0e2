/* Measures the lowest latency of a write to three replicas. floor.py compiles and runs it.
 *
 * Four processes exchange only the messages that a write needs, over TCP on loopback. A client
 * sends to a follower, which forwards to the leader, which sends to both followers. Each replica
 * writes a page and flushes it. The client's follower replies once it and the leader have flushed.
 *
 * floor FOLDER WRITES prints how many µs each write took.
 */
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { MESSAGE = 150, PAGE = 4096, PAGES = 256 };

static char message[MESSAGE], page[PAGE];

static void demand(int holds, const char *what)
{
    if (!holds) {
        perror(what);
        exit(1);
    }
}

static void tell(int fd)
{
    demand(write(fd, message, MESSAGE) == MESSAGE, "write");
}

/* Receives one message. Exits if the other end has closed the connection. */
static void hear(int fd)
{
    ssize_t size = recv(fd, message, MESSAGE, MSG_WAITALL);
    if (size == 0)
        exit(0);
    demand(size == MESSAGE, "recv");
}

static void link_up(int ends[2])
{
    struct sockaddr_in here = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof here;
    int one = 1, listener = socket(AF_INET, SOCK_STREAM, 0);
    demand(!bind(listener, (void *)&here, size) && !listen(listener, 1), "listen");
    getsockname(listener, (void *)&here, &size);
    ends[0] = socket(AF_INET, SOCK_STREAM, 0);
    demand(!connect(ends[0], (void *)&here, size), "connect");
    ends[1] = accept(listener, NULL, NULL);
    close(listener);
    for (int i = 0; i < 2; i++)
        setsockopt(ends[i], IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
}

/* Opens a replica's file, and allocates all its blocks before the first timed write. */
static int open_disk(const char *folder, int number)
{
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", folder, number);
    int fd = open(path, O_RDWR | O_CREAT, 0600);
    for (int i = 0; i < PAGES; i++)
        demand(pwrite(fd, page, PAGE, i * PAGE) == PAGE, path);
    demand(!fsync(fd), path);
    return fd;
}

static void store(int disk)
{
    static int next;
    page[0]++;
    demand(pwrite(disk, page, PAGE, next++ % PAGES * PAGE) == PAGE && !fdatasync(disk), "flush");
}

static void follow_for_client(int client, int leader, int disk)
{
    for (;;) {
        hear(client);
        tell(leader);
        hear(leader);
        store(disk);
        hear(leader);
        tell(client);
    }
}

static void lead(int asking, int other, int disk)
{
    for (;;) {
        hear(asking);
        tell(asking);
        tell(other);
        store(disk);
        tell(asking);
    }
}

static void follow(int leader, int disk)
{
    for (;;) {
        hear(leader);
        store(disk);
    }
}

int main(int count, char **arguments)
{
    demand(count == 3, "usage: floor FOLDER WRITES");
    int client[2], leader[2], other[2], disks[3];
    link_up(client);
    link_up(leader);
    link_up(other);
    for (int i = 0; i < 3; i++)
        disks[i] = open_disk(arguments[1], i);
    for (int i = 0; i < 3; i++) {
        if (fork())
            continue;
        close(client[0]); /* or the follower would never see the client close */
        if (i == 0)
            close(leader[1]), follow_for_client(client[1], leader[0], disks[i]);
        else if (i == 1)
            close(leader[0]), close(other[1]), lead(leader[1], other[0], disks[i]);
        else
            close(leader[0]), close(leader[1]), close(other[0]), follow(other[1], disks[i]);
    }
    for (int left = atoi(arguments[2]); left > 0; left--) {
        struct timespec begun, ended;
        clock_gettime(CLOCK_MONOTONIC, &begun);
        tell(client[0]);
        hear(client[0]);
        clock_gettime(CLOCK_MONOTONIC, &ended);
        printf("%ld\n", (ended.tv_sec - begun.tv_sec) * 1000000 + (ended.tv_nsec - begun.tv_nsec) / 1000);
    }
}
