/* Preloaded into a node, this crashes its executor in the entry in which the guest echoes a certain UDP datagram.
 * The datagram is "crash X", where X is one of the characters of LD_CRASH_ON. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>

enum { UDP_HEADER_BYTES = 8, ECHO_PORT = 7, SHORT_BYTES = 128 };

static const char *fatal;
void *__memmove_chk(void *to, const void *from, size_t bytes, size_t room);

/* An executor gets only variables with such names. */
__attribute__((constructor)) static void arm(int count, char **arguments) {
    fatal = count == 2 && strcmp(arguments[1], "executor") == 0 ? getenv("LD_CRASH_ON") : NULL;
}

void *memcpy(void *to, const void *from, size_t bytes) {
    const char *start = from, *found = fatal && bytes < SHORT_BYTES ? memmem(from, bytes, "crash ", 6) : NULL;
    if (found && found - start >= UDP_HEADER_BYTES && found + 6 < start + bytes) {
        const char *header = found - UDP_HEADER_BYTES;
        if (header[0] == 0 && header[1] == ECHO_PORT && strchr(fatal, found[6])) {
            *(volatile char *)NULL = 0;
        }
    }
    return __memmove_chk(to, from, bytes, bytes);
}
