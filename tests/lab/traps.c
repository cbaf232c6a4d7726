/* Preloaded into a node, this makes the functions of the program that the file TRAPS lists crash. It has their addresses, in hexadecimal. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <link.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define TRAPS "/var/lib/quorate/door/traps"

/* The first object is the program. */
static int set_traps(struct dl_phdr_info *program, size_t size, void *list) {
    static const char undefined[] = {0x0f, 0x0b};
    int memory = open("/proc/self/mem", O_WRONLY | O_CLOEXEC);
    for (unsigned long address; fscanf(list, "%lx", &address) == 1;) {
        if (pwrite(memory, undefined, sizeof undefined, program->dlpi_addr + address) != sizeof undefined) {
            abort();
        }
    }
    close(memory);
    return 1;
}

__attribute__((constructor)) static void begin(void) {
    FILE *list = fopen(TRAPS, "re");
    if (list) {
        dl_iterate_phdr(set_traps, list);
        fclose(list);
    }
}
