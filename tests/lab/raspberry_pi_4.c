// Preloaded, it hides the instructions for cryptography, which a Raspberry Pi 4 lacks and every processor of QEMU has.
// The library is empty for the host's other programs, which must load it too.
#ifdef __aarch64__
#include <sys/auxv.h>

#include "qemu_user.c"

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
#endif
