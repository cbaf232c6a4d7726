/* What translate-vex.inc.c and direct blocks tell the helpers. */
#ifndef I386_AVX_H
#define I386_AVX_H

typedef union VexCode {
    struct {
        uint32_t opcode : 10; /* with the map above its byte */
        uint32_t prefix : 2; /* as for vector_form() */
        uint32_t l : 1; /* 0 where it is ignored */
        uint32_t w : 1;
        uint32_t has_memory : 1;
        uint32_t is_scalar : 1; /* only for direct blocks */
        uint32_t immediate : 8;
        uint32_t reg : 4;
        uint32_t vvvv : 4;
    };
    uint32_t bits;
} VexCode;

/* How a gather finds its elements. */
typedef union VexAddressing {
    struct {
        uint32_t index : 4;
        uint32_t scale : 2;
        uint32_t is_wide : 1; /* offsets have 64 bits */
        uint32_t segment : 3;
        uint32_t is_checked : 1; /* against the segment */
    };
    uint32_t bits;
} VexAddressing;

/* An instruction that obeys MXCSR, but no fused one. Its result goes to xmm_t1, or into the flags. */
void x86_floats(CPUX86State *env, VexCode code, bool is_scalar, ZMMReg *source, uintptr_t ra);
/* These change the guest's registers. No segment is checked if @segment is negative. */
void x86_masked_move(CPUX86State *env, target_ulong address, VexCode code, int segment, uintptr_t ra);
void x86_gather(CPUX86State *env, target_ulong base, VexCode code, VexAddressing how, uintptr_t ra);

/* Elements of @bytes. The host is little-endian. What is read may be the guest's memory, at any address. */
static inline uint64_t vector_get(const ZMMReg *vector, int bytes, int i)
{
    const uint8_t *at = (const uint8_t *)vector + bytes * i;

    return bytes == 1 ? *at : bytes == 2 ? (uint16_t)lduw_he_p(at) : bytes == 4 ? (uint32_t)ldl_he_p(at) : ldq_he_p(at);
}

static inline void vector_set(ZMMReg *vector, int bytes, int i, uint64_t value)
{
    switch (bytes) {
    case 1: vector->ZMM_B(i) = value; break;
    case 2: vector->ZMM_W(i) = value; break;
    case 4: vector->ZMM_L(i) = value; break;
    default: vector->ZMM_Q(i) = value; break;
    }
}

#endif
