// For LD_PRELOAD: a file system that can make neither holes nor hard links.
#include <errno.h>

#define LACKS(call) \
    int call() { \
        errno = EOPNOTSUPP; \
        return -1; \
    }

LACKS(fallocate)
LACKS(fallocate64)
LACKS(link)
LACKS(linkat)
