/*
 * Loads for a guest's memory. Those that go on do so in the background, once their memory is filled.
 *
 *   echo              returns the datagrams that come to port 7, before all other programs
 *   compute           touches no memory
 *   store MIB RATE    changes a word at a random place RATE times a second, as a key-value store does; -1: as fast as it can
 */
#include <arpa/inet.h>
#include <err.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/timerfd.h>
#include <unistd.h>

enum { BATCHES_PER_S = 20, HUGE_PAGE_BYTES = 2 << 20 };

static uint64_t seed, word_count, *words;

/* Knuth's linear congruential generator for MMIX. Only its high bits are good. */
static uint64_t draw(void)
{
    seed = seed * 6364136223846793005u + 1442695040888963407u;
    return seed;
}

static void require(int holds, const char *what)
{
    if (!holds) {
        err(1, "%s", what);
    }
}

static void fill(const char *mib)
{
    const size_t bytes = (size_t)atol(mib) << 20;

    words = aligned_alloc(HUGE_PAGE_BYTES, bytes);
    require(words != NULL, "memory");
    for (seed = getpid(); word_count < bytes / sizeof(*words); word_count++) {
        words[word_count] = draw();
    }
}

static void change(uint64_t count)
{
    while (count-- > 0) {
        words[(unsigned __int128)draw() * word_count >> 64]++;
    }
}

/* Only the child returns. The parent ends at the child's `detach`, so that no filled memory is forked. */
static int split(void)
{
    int ends[2];
    char sign;

    require(pipe(ends) == 0, "pipe");
    if (fork() != 0) {
        close(ends[1]);
        exit(read(ends[0], &sign, 1) != 1);
    }
    return ends[1];
}

static void detach(int parent)
{
    require(setsid() > 0 && write(parent, "", 1) == 1, "detach");
    for (int stream = 0; stream <= STDERR_FILENO; stream++) {
        close(stream);
    }
}

static void echo(int parent)
{
    const struct sched_param first = {.sched_priority = 50};
    const int port = socket(AF_INET, SOCK_DGRAM, 0);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(7)};
    socklen_t length = sizeof(address);
    char datagram[1500];
    ssize_t bytes;

    require(bind(port, (struct sockaddr *)&address, length) == 0, "bind");
    require(sched_setscheduler(0, SCHED_FIFO, &first) == 0, "priority");
    detach(parent);
    while ((bytes = recvfrom(port, datagram, sizeof(datagram), 0, (struct sockaddr *)&address, &length)) >= 0) {
        sendto(port, datagram, bytes, 0, (struct sockaddr *)&address, length);
    }
}

static void store(int parent, const char *mib, long rate)
{
    const struct timespec period = {.tv_nsec = 1000000000 / BATCHES_PER_S};
    const int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    uint64_t batches;

    fill(mib);
    require(timerfd_settime(timer, 0, &(struct itimerspec){period, period}, NULL) == 0, "timer");
    detach(parent);
    while (read(timer, &batches, sizeof(batches)) > 0) {
        change(rate < 0 ? UINT64_MAX : batches * rate / BATCHES_PER_S);
    }
}

int main(int argc, char **argv)
{
    if (argc == 2 && strcmp(argv[1], "echo") == 0) {
        echo(split());
    } else if (argc == 2 && strcmp(argv[1], "compute") == 0) {
        detach(split());
        while (draw() != 0) {
        }
    } else if (argc == 4 && strcmp(argv[1], "store") == 0) {
        store(split(), argv[2], atol(argv[3]));
    } else {
        errx(64, "usage: load echo | compute | store MIB RATE");
    }
    return 0;
}
