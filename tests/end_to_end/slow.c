// For LD_PRELOAD: while the file that SLOW_DISK names exists, each fdatasync(2) takes 0.2 s longer.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(200000);
    return syscall(SYS_fdatasync, file);
}
