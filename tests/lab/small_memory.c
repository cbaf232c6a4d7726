/* Preloaded into a node, this makes its host as small as the file LIMIT says, in MiB: what the node takes is missing in /proc/meminfo. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <glob.h>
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

/* With its executor. */
static long taken_kb(void) {
    long kb = number("/proc/self/status", "RssAnon: %ld");
    glob_t lists = {0};
    glob("/proc/self/task/*/children", 0, NULL, &lists);
    for (size_t at = 0; at < lists.gl_pathc; at++) {
        char path[40];
        snprintf(path, sizeof path, "/proc/%ld/status", number(lists.gl_pathv[at], "%ld"));
        kb += number(path, "RssAnon: %ld");
    }
    globfree(&lists);
    return kb;
}

int open64(const char *path, int flags, int mode) {
    if (strcmp(path, "/proc/meminfo") != 0) {
        return ((int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open64"))(path, flags, mode);
    }
    long free_kb = number(LIMIT, "%ld") * 1024 - taken_kb();
    int file = memfd_create("meminfo", MFD_CLOEXEC);
    dprintf(file, "MemAvailable: %ld kB\n", free_kb > 0 ? free_kb : 0);
    lseek(file, 0, SEEK_SET);
    return file;
}
