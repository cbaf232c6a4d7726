// For LD_PRELOAD: the disk and the clock of a host, as the file that GRAY names has them at each moment.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { THREADS = 8, LOOK_US = 2000 };
enum { WORKS, SYNCS_WAIT, ALL_WAITS };

static volatile struct { int64_t sync_ms, stall, ahead_s; } none, *host = &none;
static int listener;

// etcd uses no C library, but it inherits a filter. Nothing reaches the real disk, which all hosts share.
static void *answer_syncs(void *unused) {
    for (;;) {
        struct seccomp_notif request = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) != 0) continue;
        if (host->sync_ms > 0) usleep(1000 * host->sync_ms);
        while (host->stall != WORKS) usleep(LOOK_US);
        struct seccomp_notif_resp success = {.id = request.id};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &success);
    }
    return unused;
}

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("GRAY"), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (ftruncate(file, sizeof none) != 0) abort();
    host = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    unsetenv("LD_PRELOAD");
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 0, 1),
        BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) abort();
    pthread_t thread;
    for (int count = 0; count < THREADS; count++) pthread_create(&thread, NULL, answer_syncs, NULL);
}

// Messages go to another file system. The guest's thread may make only the plain system call.
static void wait_for_thaw(int file) {
    struct stat about;
    while (host->stall == ALL_WAITS && file > STDERR_FILENO && syscall(SYS_fstat, file, &about) == 0 && S_ISREG(about.st_mode)
           && about.st_size > 0) usleep(LOOK_US);
}

ssize_t write(int file, const void *bytes, size_t count) {
    wait_for_thaw(file);
    return syscall(SYS_write, file, bytes, count);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t at) {
    wait_for_thaw(file);
    return syscall(SYS_pwrite64, file, bytes, count, at);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*next)(clockid_t, struct timespec *);
    if (next == NULL) next = dlsym(RTLD_NEXT, "clock_gettime");
    int result = next(clock, time);
    time->tv_sec += clock == CLOCK_REALTIME ? host->ahead_s : 0;
    return result;
}
