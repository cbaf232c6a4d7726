// Preloaded into a program under qemu-user, it answers the calls that this emulator lacks.
#include <errno.h>
#include <linux/sockios.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

// qemu-user knows no option of packet sockets. The responder asks for all multicast groups, which the lab's links pass anyway.
int setsockopt(int socket, int level, int name, const void *value, socklen_t length)
{
    return level == SOL_PACKET ? 0 : syscall(SYS_setsockopt, socket, level, name, value, length);
}

// Nor does qemu-user pass ethtool's requests on. This is the answer of a driver that has none.
int ioctl(int file, unsigned long request, void *argument)
{
    if (request != SIOCETHTOOL) {
        return syscall(SYS_ioctl, file, request, argument);
    }
    errno = EOPNOTSUPP;
    return -1;
}
