/* quorate-processors: switches processors on and off when an operator changes their number (quorate guest set --cpus).
 *
 * A device tree has no event for that, and each attempt to start a processor that is not there prints an error. So the board has
 * a register with the number of processors, and this program reads it four times a second.
 *
 * usage: quorate-processors ADDRESS     (of the register, hexadecimal; as root; goes on until it is killed)
 */
#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const struct timespec EVERY = {.tv_nsec = 250000000};

/* False: the kernel knows no such processor. */
static bool set_online(int folder, unsigned number, bool online)
{
    char name[32];
    snprintf(name, sizeof name, "cpu%u/online", number);
    int file = openat(folder, name, O_WRONLY | O_CLOEXEC);
    if (file < 0)
        return false;
    if (write(file, online ? "1" : "0", 1) != 1)
        fprintf(stderr, "quorate-processors: %s: %s\n", name, strerror(errno));
    close(file);
    return true;
}

int main(int count, char **words)
{
    if (count != 2) {
        fprintf(stderr, "usage: quorate-processors ADDRESS\n");
        return 64;
    }
    /* Both are opened before the initramfs goes on: it moves /sys and /dev away. */
    int folder = open("/sys/devices/system/cpu", O_RDONLY | O_DIRECTORY), memory = open("/dev/mem", O_RDONLY | O_SYNC);
    volatile uint32_t *wanted = mmap(NULL, 4096, PROT_READ, MAP_SHARED, memory, strtoll(words[1], NULL, 16));
    if (folder < 0 || wanted == MAP_FAILED || daemon(0, 1) != 0) {
        perror("quorate-processors");
        return 1;
    }
    for (uint32_t known = 0;; nanosleep(&EVERY, NULL)) {
        uint32_t now = *wanted;
        for (unsigned number = 1; now != known && set_online(folder, number, number < now); number++)
            ;
        known = now;
    }
}
