/* Whether the engine must do without a feature that an x86-64 host has. */
#ifndef UC_HOST_H
#define UC_HOST_H

/* The C library's tunable glibc.cpu.hwcaps can take features away, so a benchmark can run as on a smaller host. */
#if defined(__x86_64__) && __has_include(<sys/platform/x86.h>)
#include <sys/platform/x86.h>
#define HOST_IS_DENIED(feature) (!CPU_FEATURE_ACTIVE(feature))
#else
#define HOST_IS_DENIED(feature) false
#endif

#endif
