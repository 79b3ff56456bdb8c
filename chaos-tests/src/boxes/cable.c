/*
 * A long cable: what goes into one of two taps comes out of the other, so many milliseconds later, both ways.
 * Usage: cable TAP TAP DELAY_MS. Prints a line when both taps are there; they are gone when it ends.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

/* More than an Ethernet frame has. */
#define FRAME_BYTES 2048
/* Frames under way in one direction; while there are as many the next ones wait in their tap. */
#define FRAMES 4096

struct frame {
    long long due_ns;
    ssize_t length;
    char bytes[FRAME_BYTES];
};

struct way {
    int from, to;
    unsigned first, count;
    struct frame frames[FRAMES];
};

static struct way ways[2];

static int open_tap(const char *name) {
    struct ifreq request;
    int tap = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
    memset(&request, 0, sizeof request);
    request.ifr_flags = IFF_TAP | IFF_NO_PI;
    strncpy(request.ifr_name, name, IFNAMSIZ - 1);
    if (tap < 0 || ioctl(tap, TUNSETIFF, &request) < 0) {
        perror(name);
        exit(1);
    }
    return tap;
}

static long long now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static void take(struct way *way, long long delay_ns) {
    while (way->count < FRAMES) {
        struct frame *frame = &way->frames[(way->first + way->count) % FRAMES];
        frame->length = read(way->from, frame->bytes, FRAME_BYTES);
        if (frame->length <= 0) {
            return;
        }
        frame->due_ns = now_ns() + delay_ns;
        way->count++;
    }
}

/* Gives what is due; returns how long the next frame has, or `longest_ns`. */
static long long give(struct way *way, long long longest_ns) {
    while (way->count > 0) {
        struct frame *frame = &way->frames[way->first];
        long long left_ns = frame->due_ns - now_ns();
        if (left_ns > 0) {
            return left_ns < longest_ns ? left_ns : longest_ns;
        }
        /* A frame that the other end does not take is lost, as on any cable. */
        if (write(way->to, frame->bytes, (size_t)frame->length) < 0 && errno == EBADF) {
            exit(1);
        }
        way->first = (way->first + 1) % FRAMES;
        way->count--;
    }
    return longest_ns;
}

int main(int count, char **arguments) {
    if (count != 4) {
        fputs("usage: cable TAP TAP DELAY_MS\n", stderr);
        return 2;
    }
    long long delay_ns = atoll(arguments[3]) * 1000000;
    ways[0].from = ways[1].to = open_tap(arguments[1]);
    ways[1].from = ways[0].to = open_tap(arguments[2]);
    puts("ready");
    fflush(stdout);
    for (;;) {
        long long left_ns = 1000000000;
        struct pollfd polled[2];
        for (int way = 0; way < 2; way++) {
            take(&ways[way], delay_ns);
            left_ns = give(&ways[way], left_ns);
            polled[way].fd = ways[way].from;
            polled[way].events = ways[way].count < FRAMES ? POLLIN : 0;
        }
        struct timespec left = {.tv_sec = left_ns / 1000000000, .tv_nsec = left_ns % 1000000000};
        ppoll(polled, 2, &left, nullptr);
    }
}
