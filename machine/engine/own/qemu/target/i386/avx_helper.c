/* The instructions of AVX and AVX2 that neither compute in floating point nor are an instruction of SSE in each lane. */
#include "qemu/osdep.h"
#include "cpu.h"
#include "exec/helper-proto.h"
#include "exec/exec-all.h"
#include "exec/cpu_ldst.h"
#include "avx.h"

static inline bool is_negative(const ZMMReg *vector, int bytes, int i)
{
    return vector->ZMM_B(bytes * (i + 1) - 1) >> 7;
}

static inline uint32_t signs(const ZMMReg *vector, int bytes, int length)
{
    uint32_t mask = 0;

    for (int i = 0; i < length / bytes; i++) {
        mask |= (uint32_t)is_negative(vector, bytes, i) << i;
    }
    return mask;
}

/* The elements of @b whose signs are set in @mask, and otherwise those of @a. */
static inline uint64_t blend(uint64_t a, uint64_t b, uint64_t mask, int bits)
{
    const uint64_t ones = UINT64_MAX >> (64 - bits), lowest_bits = UINT64_MAX / ones;

    return a ^ ((a ^ b) & (mask >> (bits - 1) & lowest_bits) * ones);
}

/* The flags of PTEST, for the @bits of each quadword. */
static int test(const ZMMReg *a, const ZMMReg *b, int length, uint64_t bits)
{
    uint64_t both = 0, only_b = 0;

    for (int i = 0; i < length / 8; i++) {
        both |= b->ZMM_Q(i) & a->ZMM_Q(i);
        only_b |= b->ZMM_Q(i) & ~a->ZMM_Q(i);
    }
    return (both & bits ? 0 : CC_Z) | (only_b & bits ? 0 : CC_C);
}

/* Element i of the result, of so many @bytes, is @value. There A() and B() are elements of the operands. */
#define EACH(bytes, value)                                          \
    for (int size = (bytes), i = 0; i < length / size; i++) {       \
        vector_set(result, size, i, (value));                       \
    }                                                               \
    break
#define A(i) vector_get(a, size, i)
#define B(i) vector_get(b, size, i)
#define INSERT(bytes) memcpy(result, a, 16); vector_set(result, bytes, imm % (16 / (bytes)), b->ZMM_Q(0)); break
#define EXTRACT(bytes) result->ZMM_Q(0) = vector_get(b, bytes, imm % (16 / (bytes))); break
#define BLEND(bytes) EACH(8, blend(A(i), B(i), env->xmm_regs[imm >> 4].ZMM_Q(i), 8 * (bytes)))

/* Of vvvv and the source @b. The result goes to xmm_t1, also if it is an integer or the flags. */
void helper_avx(CPUX86State *env, void *source, uint32_t bits)
{
    const VexCode code = { .bits = bits };
    const ZMMReg *a = &env->xmm_regs[code.vvvv], *b = source, *reg = &env->xmm_regs[code.reg];
    const int length = 16 << code.l, by_w = 4 << code.w, imm = code.immediate;
    ZMMReg *result = &env->xmm_t1;

    switch (code.opcode) {
    case 0x110 ... 0x111: EACH(code.prefix == 2 ? 4 : 8, i == 0 ? B(0) : code.has_memory ? 0 : A(i)); /* movss, movsd */
    case 0x112:
        if (code.prefix >= 2) {
            EACH(code.prefix == 2 ? 4 : 8, B(i & ~1)); /* movsldup, movddup */
        }
        EACH(8, i ? A(1) : B(!code.has_memory)); /* movlps, movhlps */
    case 0x116:
        if (code.prefix == 2) {
            EACH(4, B(i | 1)); /* movshdup */
        }
        EACH(8, i ? B(0) : A(0)); /* movhps, movlhps */
    case 0x117: EACH(8, B(1));
    case 0x150: result->ZMM_Q(0) = signs(b, 4 << code.prefix, length); break;
    case 0x1d7: result->ZMM_Q(0) = helper_pmovmskb_xmm(env, source) | (code.l ? helper_pmovmskb_xmm(env, source + 16) << 16 : 0); break;
    case 0x16e: case 0x17e: EACH(code.prefix == 2 ? 8 : by_w, i ? 0 : B(0)); /* movd, movq */
    case 0x113: case 0x1d6: EACH(8, i ? 0 : B(0));

    case 0x20e: result->ZMM_Q(0) = test(reg, b, length, 0x8000000080000000); break;
    case 0x20f: result->ZMM_Q(0) = test(reg, b, length, 0x8000000000000000); break;
    case 0x217: result->ZMM_Q(0) = test(reg, b, length, UINT64_MAX); break;

    case 0x245: EACH(by_w, B(i) < 8 * size ? A(i) >> B(i) : 0);
    case 0x246: EACH(4, (int32_t)A(i) >> MIN(B(i), 31));
    case 0x247: EACH(by_w, B(i) < 8 * size ? A(i) << B(i) : 0);

    case 0x278: EACH(8, b->ZMM_B(0) * 0x0101010101010101u); /* broadcasts */
    case 0x279: EACH(8, b->ZMM_W(0) * 0x0001000100010001u);
    case 0x218: case 0x258: EACH(4, B(0));
    case 0x219: case 0x259: EACH(8, B(0));
    case 0x21a: case 0x25a: EACH(8, B(i & 1));

    case 0x20c: EACH(4, A((i & 4) | (B(i) & 3))); /* permilps, permilpd */
    case 0x20d: EACH(8, A((i & 2) | (B(i) >> 1 & 1)));
    case 0x304: EACH(4, B((i & 4) | (imm >> 2 * (i & 3) & 3)));
    case 0x305: EACH(8, B((i & 2) | (imm >> i & 1)));
    case 0x216: case 0x236: EACH(4, B(A(i) & 7)); /* permd, permq, perm2i128 */
    case 0x300: case 0x301: EACH(8, B(imm >> 2 * i & 3));
    case 0x306: case 0x346:
        for (int i = 0; i < 4; i++) {
            const int choice = imm >> 4 * (i / 2);

            result->ZMM_Q(i) = choice & 8 ? 0 : (choice & 2 ? b : a)->ZMM_Q(2 * (choice & 1) + i % 2);
        }
        break;

    case 0x302: EACH(4, imm >> i & 1 ? B(i) : A(i)); /* pblendd */
    case 0x34a: BLEND(4);
    case 0x34b: BLEND(8);
    case 0x34c: BLEND(1);

    case 0x314: EXTRACT(1);
    case 0x315: case 0x1c5: EXTRACT(2);
    case 0x316: EXTRACT(by_w);
    case 0x317: EXTRACT(4);
    case 0x319: case 0x339: EACH(8, i < 2 ? B(2 * (imm & 1) + i) : 0);

    case 0x320: INSERT(1);
    case 0x1c4: INSERT(2);
    case 0x322: INSERT(by_w);
    case 0x321: EACH(4, imm >> i & 1 ? 0 : i == (imm >> 4 & 3) ? B(code.has_memory ? 0 : imm >> 6) : A(i)); /* insertps */
    case 0x318: case 0x338: EACH(8, i / 2 == (imm & 1) ? B(i & 1) : A(i));
    default:
        g_assert_not_reached();
    }
}

void helper_avx_zero(CPUX86State *env, uint32_t all)
{
    const int count = env->hflags & HF_CS64_MASK ? 16 : 8;

    for (int i = 0; i < count; i++) {
        memset(&env->xmm_regs[i].ZMM_Q(2), 0, 16);
        if (all) {
            memset(&env->xmm_regs[i], 0, 16);
        }
    }
}

/* Where an element at @address is, which must fit @segment unless that is negative. Its alignment is never checked. */
static target_ulong locate(CPUX86State *env, target_ulong address, int segment, uint32_t access, uintptr_t ra)
{
    env->operand_unchecked = false;
    if (segment >= 0) {
        x86_check_segment(env, address, segment, access, ra);
    }
    return env->hflags & HF_CS64_MASK ? address : (uint32_t)address;
}

static uint64_t load(CPUX86State *env, target_ulong address, int segment, int size, uintptr_t ra)
{
    address = locate(env, address, segment, size, ra);
    return size == 4 ? cpu_ldl_data_ra(env, address, ra) : cpu_ldq_data_ra(env, address, ra);
}

/* Only selected elements can fault, and then nothing has changed. */
void x86_masked_move(CPUX86State *env, target_ulong address, VexCode code, int segment, uintptr_t ra)
{
    const int size = code.w || (code.opcode & 1) ? 8 : 4;
    const uint32_t selected = signs(&env->xmm_regs[code.vvvv], size, 16 << code.l);
    ZMMReg *reg = &env->xmm_regs[code.reg], loaded;
    target_ulong places[8];

    if (!(code.opcode & 2)) {
        for (int i = 0; i < 32 / size; i++) {
            vector_set(&loaded, size, i, selected >> i & 1 ? load(env, address + size * i, segment, size, ra) : 0);
        }
        memcpy(reg, &loaded, 32);
        return;
    }
    for (uint32_t left = selected; left; left &= left - 1) {
        const int i = ctz32(left);

        places[i] = locate(env, address + size * i, segment, size | X86_ACCESS_WRITE, ra);
        x86_probe(env, places[i], 1, MMU_DATA_STORE, ra);
        x86_probe(env, places[i] + size - 1, 1, MMU_DATA_STORE, ra);
    }
    for (uint32_t left = selected; left; left &= left - 1) {
        const int i = ctz32(left);

        if (size == 4) {
            cpu_stl_data_ra(env, places[i], reg->ZMM_L(i), ra);
        } else {
            cpu_stq_data_ra(env, places[i], reg->ZMM_Q(i), ra);
        }
    }
}

void helper_avx_masked_move(CPUX86State *env, target_ulong address, uint32_t bits, int segment)
{
    x86_masked_move(env, address, (VexCode){ .bits = bits }, segment, GETPC());
}

/* After a fault, the elements below it are loaded and no longer selected, and nothing else has changed. */
void x86_gather(CPUX86State *env, target_ulong base, VexCode code, VexAddressing how, uintptr_t ra)
{
    const int size = 4 << code.w, index_size = 4 << (code.opcode & 1), count = (16 << code.l) / MAX(size, index_size);
    const target_ulong origin = (env->hflags & HF_CS64_MASK) && how.segment < R_FS ? 0 : env->segs[how.segment].base;
    ZMMReg *reg = &env->xmm_regs[code.reg], *mask = &env->xmm_regs[code.vvvv];

    for (int i = 0; i < count; i++) {
        const uint64_t index = sextract64(vector_get(&env->xmm_regs[how.index], index_size, i), 0, 8 * index_size);
        const target_ulong offset = (base + (index << how.scale)) & (how.is_wide ? UINT64_MAX : UINT32_MAX);

        if (is_negative(mask, size, i)) {
            vector_set(reg, size, i, load(env, origin + offset, how.is_checked ? how.segment : -1, size, ra));
        }
        vector_set(mask, size, i, 0);
    }
    memset(&reg->ZMM_B(size * count), 0, 32 - size * count);
    memset(mask, 0, 32);
}

void helper_avx_gather(CPUX86State *env, target_ulong base, uint32_t bits, uint32_t addressing)
{
    x86_gather(env, base, (VexCode){ .bits = bits }, (VexAddressing){ .bits = addressing }, GETPC());
}
