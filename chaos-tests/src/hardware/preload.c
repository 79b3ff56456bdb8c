/* An LD_PRELOAD library that journals the writes and syncs in one directory, delays or skips syncs, fails writes, and
 * shifts the wall clock. hardware.rs sets the switches, and hardware/journal.rs interprets the journal.
 *
 * One lock covers a file operation and its record, so that the journal has the real order. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* Set from outside while the process runs. */
struct switches {
    int64_t clock_offset_ns;
    uint32_t sync_delay_ms;
    uint32_t syncs_off;
    /* Output: how often the process has read a shifted time. */
    uint64_t moved_times;
    /* Output: 1 from the start of a file operation until its record is complete. */
    volatile uint64_t in_a_call;
    /* Output: the operations that have changed the directory, or tried to. */
    uint64_t changes;
    /* Unless 0, the change with this number and all later ones fail with `error`. Without an error, the process is killed there. */
    uint64_t first_failure;
    uint32_t error;
};

enum kind { CREATED = 1, WRITTEN, RESIZED, SYNCED, RENAMED, REMOVED };

/* The record header; the path and the data follow. */
struct record {
    uint32_t kind;
    uint32_t path_length;
    uint64_t number;
    uint64_t data_length;
};

static struct switches none;
static struct switches *switches = &none;
static const char *folder;
static size_t folder_length;
static int journal = -1;
static uint64_t records;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/* Descriptors that have referred to a file in the directory; the others need no path lookup. */
enum { DESCRIPTORS = 1 << 16 };
static unsigned char seen[DESCRIPTORS];

#define REAL(name) \
    static typeof(&name) real; \
    if (!real) real = (typeof(&name))dlsym(RTLD_NEXT, #name)

static void must(int held, const char *what) {
    if (held) return;
    dprintf(2, "preload: %s: %s\n", what, strerror(errno));
    abort();
}

static int real_open(const char *path, int flags, mode_t mode) {
    REAL(open64);
    return real(path, flags, mode);
}

static void put(const void *bytes, size_t length) {
    REAL(write);
    while (length > 0) {
        ssize_t put = real(journal, bytes, length);
        must(put > 0, "the journal cannot be written");
        bytes = (const char *)bytes + put;
        length -= (size_t)put;
    }
}

static void enter(void) {
    pthread_mutex_lock(&lock);
    switches->in_a_call = 1;
}

static void leave(void) {
    switches->in_a_call = 0;
    pthread_mutex_unlock(&lock);
}

/* The lock is held. */
static void note(enum kind kind, const char *path, uint64_t number, const void *data, size_t length) {
    struct record record = {kind, (uint32_t)strlen(path), number, length};
    put(&record, sizeof record);
    put(path, record.path_length);
    put(data, length);
    records++;
}

static int is_inside(const char *path) {
    return folder && strncmp(path, folder, folder_length) == 0 && (path[folder_length] == '/' || !path[folder_length]);
}

/* Counts a change, and sets errno if it is to fail. A full disk refuses only changes that need space. */
static int fails(int needs_space) {
    uint64_t number = __atomic_add_fetch(&switches->changes, 1, __ATOMIC_RELAXED), first = switches->first_failure;
    if (!first || number < first) return 0;
    if (!switches->error && number == first) kill(getpid(), SIGKILL);
    if (!switches->error || (switches->error == ENOSPC && !needs_space)) return 0;
    errno = (int)switches->error;
    return 1;
}

/* Finds the path of a descriptor that may be in the directory. */
static int find(int file, char path[PATH_MAX]) {
    if (file < 0 || file >= DESCRIPTORS || !seen[file]) return 0;
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, PATH_MAX - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return is_inside(path);
}

__attribute__((constructor)) static void begin(void) {
    const char *own = getenv("GUIDEWAY_HARDWARE"), *data = getenv("GUIDEWAY_HARDWARE_DATA");
    if (!own || !data) return;
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/switches", own);
    int file = real_open(path, O_RDWR | O_CLOEXEC, 0);
    must(file >= 0, "no switches");
    void *shared = mmap(nullptr, sizeof *switches, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    must(shared != MAP_FAILED, "the switches cannot be mapped");
    close(file);
    switches = shared;
    snprintf(path, sizeof path, "%s/journal", own);
    journal = real_open(path, O_WRONLY | O_APPEND | O_CLOEXEC, 0);
    must(journal >= 0, "no journal");
    folder_length = strlen(data);
    folder = data;
}

static int opened(const char *path, int flags, mode_t mode) {
    if (!is_inside(path)) return real_open(path, flags, mode);
    if ((flags & O_ACCMODE) != O_RDONLY && fails(access(path, F_OK) != 0)) return -1;
    enter();
    int is_new = (flags & O_CREAT) && access(path, F_OK) != 0;
    int file = real_open(path, flags, mode);
    int error = errno;
    if (file >= 0 && file < DESCRIPTORS) seen[file] = 1;
    if (file >= 0 && is_new) note(CREATED, path, 0, nullptr, 0);
    if (file >= 0 && !is_new && (flags & O_TRUNC)) note(RESIZED, path, 0, nullptr, 0);
    leave();
    errno = error;
    return file;
}

#define OPENS(name) \
    int name(const char *path, int flags, ...) { \
        va_list rest; \
        va_start(rest, flags); \
        mode_t mode = flags & (O_CREAT | O_TMPFILE) ? va_arg(rest, mode_t) : 0; \
        va_end(rest); \
        return opened(path, flags, mode); \
    }
OPENS(open)
OPENS(open64)

ssize_t write(int file, const void *bytes, size_t length) {
    REAL(write);
    char path[PATH_MAX];
    if (!find(file, path)) return real(file, bytes, length);
    if (fails(1)) return -1;
    enter();
    ssize_t written = real(file, bytes, length);
    int error = errno;
    if (written > 0) note(WRITTEN, path, (uint64_t)(lseek(file, 0, SEEK_CUR) - written), bytes, (size_t)written);
    leave();
    errno = error;
    return written;
}

#define WRITES_AT(name) \
    ssize_t name(int file, const void *bytes, size_t length, off_t offset) { \
        REAL(name); \
        char path[PATH_MAX]; \
        if (!find(file, path)) return real(file, bytes, length, offset); \
        if (fails(1)) return -1; \
        enter(); \
        ssize_t written = real(file, bytes, length, offset); \
        int error = errno; \
        if (written > 0) note(WRITTEN, path, (uint64_t)offset, bytes, (size_t)written); \
        leave(); \
        errno = error; \
        return written; \
    }
WRITES_AT(pwrite)
WRITES_AT(pwrite64)

#define RESIZES(name) \
    int name(int file, off_t length) { \
        REAL(name); \
        char path[PATH_MAX]; \
        if (!find(file, path)) return real(file, length); \
        if (fails(0)) return -1; \
        enter(); \
        int failed = real(file, length); \
        int error = errno; \
        if (!failed) note(RESIZED, path, (uint64_t)length, nullptr, 0); \
        leave(); \
        errno = error; \
        return failed; \
    }
RESIZES(ftruncate)
RESIZES(ftruncate64)

/* A sync covers what was written before it began, and only once it has returned. sync_file_range does not count: it omits the
 * disk's cache and the file's length. */
#define SYNCS(name) \
    int name(int file) { \
        REAL(name); \
        char path[PATH_MAX]; \
        if (!find(file, path)) return real(file); \
        if (switches->syncs_off) return 0; \
        enter(); \
        uint64_t covered = records; \
        leave(); \
        if (switches->sync_delay_ms) usleep(switches->sync_delay_ms * 1000); \
        int failed = real(file); \
        int error = errno; \
        enter(); \
        if (!failed) note(SYNCED, path, covered, nullptr, 0); \
        leave(); \
        errno = error; \
        return failed; \
    }
SYNCS(fsync)
SYNCS(fdatasync)

int rename(const char *from, const char *to) {
    REAL(rename);
    if (!is_inside(to)) return real(from, to);
    if (fails(0)) return -1;
    enter();
    int failed = real(from, to);
    int error = errno;
    if (!failed) note(RENAMED, from, 0, to, strlen(to));
    leave();
    errno = error;
    return failed;
}

int unlink(const char *path) {
    REAL(unlink);
    if (!is_inside(path)) return real(path);
    if (fails(0)) return -1;
    enter();
    int failed = real(path);
    int error = errno;
    if (!failed) note(REMOVED, path, 0, nullptr, 0);
    leave();
    errno = error;
    return failed;
}

/* Shifts only the wall clock; monotonic clocks and timers are unaffected. */
int clock_gettime(clockid_t clock, struct timespec *now) {
    REAL(clock_gettime);
    int failed = real(clock, now);
    if (failed || (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE)) return failed;
    int64_t offset = switches->clock_offset_ns;
    if (!offset) return 0;
    __atomic_fetch_add(&switches->moved_times, 1, __ATOMIC_RELAXED);
    int64_t all = (int64_t)now->tv_sec * 1000000000 + now->tv_nsec + offset;
    now->tv_sec = all / 1000000000;
    now->tv_nsec = all % 1000000000;
    return 0;
}

int gettimeofday(struct timeval *now, void *zone) {
    (void)zone;
    struct timespec precise;
    int failed = clock_gettime(CLOCK_REALTIME, &precise);
    now->tv_sec = precise.tv_sec;
    now->tv_usec = precise.tv_nsec / 1000;
    return failed;
}

time_t time(time_t *now) {
    struct timespec precise;
    clock_gettime(CLOCK_REALTIME, &precise);
    if (now) *now = precise.tv_sec;
    return precise.tv_sec;
}
