/* Preloaded into a node, this makes its host as small as the file LIMIT says, in MiB: what the node takes is missing in /proc/meminfo. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define LIMIT "/var/lib/quorate/door/memory"

static long number(const char *path, const char *format) {
    long found = 0;
    char line[100];
    FILE *file = fopen(path, "re");
    while (file && fgets(line, sizeof line, file) && sscanf(line, format, &found) != 1) {
    }
    if (file) {
        fclose(file);
    }
    return found;
}

int open64(const char *path, int flags, int mode) {
    if (strcmp(path, "/proc/meminfo") != 0) {
        return ((int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open64"))(path, flags, mode);
    }
    long free_kb = number(LIMIT, "%ld") * 1024 - number("/proc/self/status", "RssAnon: %ld");
    int file = memfd_create("meminfo", MFD_CLOEXEC);
    dprintf(file, "MemAvailable: %ld kB\n", free_kb > 0 ? free_kb : 0);
    lseek(file, 0, SEEK_SET);
    return file;
}
