// Preloaded, it hides the instructions for cryptography, which a Raspberry Pi 4 lacks and every processor of QEMU has.
// The library is empty for the host's other programs, which must load it too.
#ifdef __aarch64__
#include <errno.h>
#include <linux/sockios.h>
#include <sys/auxv.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

unsigned long __getauxval(unsigned long type);

unsigned long getauxval(unsigned long type)
{
    switch (type) {
    case AT_HWCAP:
        return HWCAP_FP | HWCAP_ASIMD | HWCAP_EVTSTRM | HWCAP_CRC32 | HWCAP_CPUID;
    case AT_HWCAP2:
        return 0;
    default:
        return __getauxval(type);
    }
}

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
#endif
