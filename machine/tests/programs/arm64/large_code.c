// Nearly as much code as can be known, of an instruction that is a lot of code for the host. A dot for each time that all of it ran.
#include "board.h"

enum { BLOCKS = 25000 };

volatile struct taken taken;
static u32 code[BLOCKS + 1] __attribute__((aligned(4096)));

int main(void)
{
    for (u32 at = 0; at < BLOCKS; at++) code[at] = 0x4c000000; // st4 {v0.16b-v3.16b}, [x0]
    code[BLOCKS] = 0xd65f03c0u;                                // ret
    synchronize(code, sizeof code);
    for (;;) {
        ((void (*)(u64))code)(RAM + (24 << 20));
        put('.');
    }
}
