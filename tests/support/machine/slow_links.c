/* A TCP relay on loopback that imitates long links. It forwards each PORT to its TARGET, in both
 * directions, in order, and without a bandwidth limit. It delays each byte by NANOSECONDS, plus an
 * exponentially distributed random time whose mean is JITTER.
 *
 *     slow_links NANOSECONDS JITTER PORT TARGET [PORT TARGET ...]
 *
 * A thread carries one direction of one connection, and ends with it.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <math.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define PIECE_BYTES_MAX (1 << 18)
#define SECOND 1000000000L

struct piece {
    struct piece *next;
    long due;
    ssize_t size;
    char data[];
};

struct direction {
    int from, to;
    unsigned short chance[3];
};

struct arrival {
    int from, target;
};

static long delay, jitter;

static long now(void)
{
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

/* Returns the received bytes with the time at which they are due, or NULL at end of stream. */
static struct piece *receive(struct direction *way, char *room)
{
    ssize_t size = recv(way->from, room, PIECE_BYTES_MAX, 0);
    if (size <= 0)
        return NULL;
    struct piece *piece = malloc(sizeof *piece + size);
    long extra = -log1p(-erand48(way->chance)) * jitter;
    *piece = (struct piece){.due = now() + delay + extra, .size = size};
    return memcpy(piece->data, room, size), piece;
}

/* Sends the first piece and returns the next one. */
static struct piece *deliver(struct piece *piece, struct direction *way)
{
    ssize_t sent = 0, more = 0;
    for (; sent < piece->size && more >= 0; sent += more)
        more = send(way->to, piece->data + sent, piece->size - sent, MSG_NOSIGNAL);
    if (more < 0) /* The receiver is gone, so shut the sender out too. */
        shutdown(way->from, SHUT_RDWR);
    struct piece *next = piece->next;
    free(piece);
    return next;
}

static void *carry(void *argument)
{
    struct direction *way = argument;
    struct piece *first = NULL, *last = NULL;
    char *room = malloc(PIECE_BYTES_MAX);
    int is_open = 1;
    prctl(PR_SET_TIMERSLACK, 1);
    while (is_open || first) {
        struct pollfd source = {.fd = is_open ? way->from : -1, .events = POLLIN};
        long left = first ? first->due - now() : 0;
        struct timespec wait = {left / SECOND, left % SECOND};
        if (left >= 0)
            ppoll(&source, 1, first ? &wait : NULL, NULL);
        if (source.revents) {
            struct piece *piece = receive(way, room);
            if (!piece)
                is_open = 0;
            else if (first)
                last = last->next = piece;
            else
                first = last = piece;
        }
        while (first && first->due <= now())
            first = deliver(first, way);
    }
    shutdown(way->to, SHUT_WR);
    free(room);
    return NULL;
}

static struct sockaddr_in loopback(int port)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    return address;
}

/* Connects to the target, retrying for 5 s, and returns whether that worked. A caller may arrive
 * just before the target listens. It would retry a refused connection, but it is already connected
 * to the relay, and would give up if the relay closed that connection.
 */
static int reach(int to, int port)
{
    struct sockaddr_in target = loopback(port);
    struct timespec pause = {0, SECOND / 100};
    for (int tries = 0; tries < 500; tries++) {
        if (!connect(to, (struct sockaddr *)&target, sizeof target))
            return 1;
        nanosleep(&pause, NULL);
    }
    return 0;
}

/* Relays both directions of a connection, until both have ended. */
static void *link_up(void *argument)
{
    struct arrival arrival = *(struct arrival *)argument;
    struct direction there = {arrival.from, socket(AF_INET, SOCK_STREAM, 0), {arrival.from}};
    struct direction back = {there.to, there.from, {there.to}};
    free(argument);
    if (reach(there.to, arrival.target)) {
        int at_once = 1;
        pthread_t answers;
        setsockopt(there.from, IPPROTO_TCP, TCP_NODELAY, &at_once, sizeof at_once);
        setsockopt(there.to, IPPROTO_TCP, TCP_NODELAY, &at_once, sizeof at_once);
        pthread_create(&answers, NULL, carry, &back);
        carry(&there);
        pthread_join(answers, NULL);
    }
    close(there.from);
    close(there.to);
    return NULL;
}

static int listen_at(int port)
{
    int listener = socket(AF_INET, SOCK_STREAM, 0), again = 1;
    struct sockaddr_in own = loopback(port);
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &again, sizeof again);
    if (bind(listener, (struct sockaddr *)&own, sizeof own) || listen(listener, SOMAXCONN)) {
        perror("slow_links");
        exit(1);
    }
    return listener;
}

int main(int count, char **words)
{
    int pairs = (count - 3) / 2;
    struct pollfd listeners[pairs];
    delay = atol(words[1]);
    jitter = atol(words[2]);
    for (int i = 0; i < pairs; i++)
        listeners[i] = (struct pollfd){listen_at(atoi(words[3 + 2 * i])), POLLIN, 0};
    while (poll(listeners, pairs, -1) > 0)
        for (int i = 0; i < pairs; i++)
            if (listeners[i].revents) {
                struct arrival *arrival = malloc(sizeof *arrival);
                pthread_t thread;
                *arrival = (struct arrival){accept(listeners[i].fd, NULL, NULL),
                                            atoi(words[4 + 2 * i])};
                pthread_create(&thread, NULL, link_up, arrival);
                pthread_detach(thread);
            }
    return 1;
}
