/* AES and carry-less multiplication by the host's own instructions. Each macro returns from its helper if the host has one. */
#ifndef I386_HOST_CRYPTO_H
#define I386_HOST_CRYPTO_H

#ifdef __x86_64__
typedef uint64_t HostVector __attribute__((vector_size(16), aligned(1), may_alias));

#define ON_HOST(feature, instruction, d, first, second)              \
    if (__builtin_cpu_supports(feature)) {                           \
        HostVector value = (first);                                  \
                                                                     \
        asm(instruction " %1, %0" : "+x"(value) : "x"(second));      \
        *(HostVector *)(d) = value;                                  \
        return;                                                      \
    }
#define AES_ON_HOST(instruction, d, s) ON_HOST("aes", instruction, d, *(HostVector *)(d), *(HostVector *)(s))
#define PRODUCT_ON_HOST(d, a, b) ON_HOST("pclmul", "pclmulqdq $0,", d, (HostVector){ a }, (HostVector){ b })
#else
#define AES_ON_HOST(instruction, d, s)
#define PRODUCT_ON_HOST(d, a, b)
#endif

#endif
