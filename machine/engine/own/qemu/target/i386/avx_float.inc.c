/* The floating point of AVX, FMA and F16C: part of sse_float_helper.c. The exceptions of both lanes are reported together. */
#include "avx.h"

static uint64_t any_element(CPUX86State *env, Operation operation, int from, int to, uint64_t first, uint64_t second, int *flags)
{
    return element(env, operation, from, to, first, second, flags);
}

/* Beside SSE's predicates, bit 3 turns the answer for NaNs round, and bit 4 whether quiet ones are invalid. */
static uint64_t compare(CPUX86State *env, int predicate, int bits, uint64_t a, uint64_t b, int *flags)
{
    const bool is_quiet = ((predicate & 3) == EQ || (predicate & 3) == UNORD) != (predicate >> 4 & 1);
    RealUnit unit = unit_of(env);
    const RealOrder order = real_compare(&unit, operand(env, a, bits), operand(env, b, bits), is_quiet);

    *flags |= unit.flags;
    return -(uint64_t)(holds(predicate & 7, order) != (order == REAL_UNORDERED && (predicate & 8)));
}

/* Denormal halves are ordinary numbers. */
static uint64_t from_half(uint16_t value, int *flags)
{
    RealUnit unit = { 0 };
    Real a = real_unpack(value, 16);

    a = real_is_number(a) ? a : real_propagate(&unit, a, a);
    *flags |= unit.flags;
    return real_pack(a, 32);
}

static uint64_t to_half(CPUX86State *env, uint32_t value, int mode, int *flags)
{
    const Real a = operand(env, value, 32);
    RealUnit unit = unit_of(env);

    unit.rounding = mode & 4 ? unit.rounding : mode & 3;
    unit.flushes = false;
    real_note_denormals(&unit, a, a);
    value = result(&unit, real_is_number(a) ? a : real_propagate(&unit, a, a), 16);
    *flags |= unit.flags;
    return value;
}

/* What an instruction does to an element, and the bits of that before and after. */
typedef struct Step {
    Operation operation;
    int from, to;
} Step;

static Step step_of(VexCode code)
{
    static const Operation arithmetic[16] = { [1] = ROOT, RECIPROCAL_ROOT, RECIPROCAL, [8] = ADD, MULTIPLY,
                                              [12] = SUBTRACT, MINIMUM, DIVIDE, MAXIMUM };
    const int prefix = code.prefix, bits = prefix & 1 ? 64 : 32, of_sse3 = prefix == 1 ? 64 : 32, general = 32 << code.w;

    switch (code.opcode) {
    case 0x12a: return (Step){ FROM_INTEGER, general, bits };
    case 0x12c: return (Step){ CHOP_TO_INTEGER, bits, general };
    case 0x12d: return (Step){ TO_INTEGER, bits, general };
    case 0x15a: return (Step){ TO_FLOAT, bits, 96 - bits };
    case 0x15b: return (Step){ prefix == 0 ? FROM_INTEGER : prefix == 1 ? TO_INTEGER : CHOP_TO_INTEGER, 32, 32 };
    case 0x1e6: return (Step){ prefix == 2 ? FROM_INTEGER : prefix == 3 ? TO_INTEGER : CHOP_TO_INTEGER, bits, 96 - bits };
    case 0x17c: case 0x1d0: return (Step){ ADD, of_sse3, of_sse3 };
    case 0x17d: return (Step){ SUBTRACT, of_sse3, of_sse3 };
    case 0x1c2: return (Step){ EQ, bits, bits };
    case 0x213: return (Step){ TO_FLOAT, 16, 32 };
    case 0x31d: return (Step){ TO_FLOAT, 32, 16 };
    default: return (Step){ arithmetic[code.opcode & 15], bits, bits };
    }
}

static void compute(CPUX86State *env, VexCode code, bool is_scalar, ZMMReg *d, const ZMMReg *a, const ZMMReg *b, uintptr_t ra)
{
    const Step step = step_of(code);
    const int from = step.from, to = step.to, in_lane = 128 / MAX(from, to), count = is_scalar ? 1 : in_lane << code.l;
    int flags = 0;

    for (int i = 0; i < count; i++) {
        uint64_t first = vector_get(a, from / 8, i), second = vector_get(b, from / 8, i), value;

        if (code.opcode == 0x17c || code.opcode == 0x17d) { /* neighbours */
            const ZMMReg *both = i & in_lane / 2 ? b : a;
            const int at = (i & in_lane) + 2 * i % in_lane;

            first = get(both, from, at);
            second = get(both, from, at + 1);
        }
        switch (code.opcode) {
        case 0x1c2: value = compare(env, code.immediate, from, first, second, &flags); break;
        case 0x1d0: value = any_element(env, i & 1 ? ADD : SUBTRACT, from, to, first, second, &flags); break;
        case 0x213: value = from_half(second, &flags); break;
        case 0x31d: value = to_half(env, second, code.immediate, &flags); break;
        default: value = any_element(env, step.operation, from, to, first, second, &flags); break;
        }
        vector_set(d, to / 8, i, value);
    }
    report(env, flags, ra);
}

void x86_floats(CPUX86State *env, VexCode code, bool is_scalar, ZMMReg *source, uintptr_t ra)
{
    const int size = code.opcode & 1 ? 64 : 32;
    ZMMReg *a = &env->xmm_regs[code.vvvv], *d = &env->xmm_t1;

    memset(d, 0, 32);
    if (is_scalar && code.opcode != 0x12c && code.opcode != 0x12d) {
        memcpy(d, a, 16);
    }
    switch (code.opcode) {
    case 0x12e ... 0x12f:
        compare_into_flags(env, 32 << code.prefix, code.opcode == 0x12e, &env->xmm_regs[code.reg], source, ra);
        break;
    case 0x308 ... 0x30b:
        round_to_integers(env, size, is_scalar ? 1 : (128 << code.l) / size, d, source, code.immediate, ra);
        break;
    case 0x340 ... 0x341:
        memcpy(d, a, 32);
        dot_product(env, size, 1 + code.l, d, source, code.immediate, ra);
        break;
    default:
        compute(env, code, is_scalar, d, a, source, ra);
        break;
    }
}

/* As helper_avx(). */
void helper_avx_float(CPUX86State *env, void *source, uint32_t bits, uint32_t is_scalar)
{
    x86_floats(env, (VexCode){ .bits = bits }, is_scalar, source, GETPC());
}

/* @a * @b + @c, not rounded. The first NaN wins, keeps its sign, and hides an invalid product. */
static Real fuse(RealUnit *unit, Real a, Real b, Real c, bool negates, bool subtracts)
{
    Real sum;

    if (!real_is_number(a) || !real_is_number(b)) {
        return real_propagate(unit, real_propagate(unit, a, b), c);
    }
    if (!real_is_number(c)) {
        return real_propagate(unit, c, c);
    }
    /* The product has at most 106 digits, so it is exact. */
    sum = real_add(unit, real_multiply(unit, negates ? real_negate(a) : a, b), subtracts ? real_negate(c) : c);
    unit->flags &= real_is_number(sum) ? ~0 : ~REAL_DENORMAL;
    return sum;
}

#ifndef __FP_FAST_FMA
/* The sum of @a and @b is the result plus @error, exactly (Knuth). */
static inline double exact_sum(double a, double b, double *error)
{
    const double sum = a + b, of_b = sum - a;

    *error = (a - (sum - of_b)) + (b - of_b);
    return sum;
}

/* An inexact sum gets an odd last digit, so that a further rounding to fewer digits is right. */
static inline double odd_sum(double a, double b)
{
    double error;
    const uint64_t bits = of_double(exact_sum(a, b, &error), 64);

    return as_double(error == 0 || (bits & 1) ? bits : bits + ((bits ^ of_double(error, 64)) >> 63 ? -1 : 1), 64);
}

/* The upper 26 digits (Veltkamp). */
static inline double upper_digits(double a)
{
    const double scaled = a * 0x8000001p0;

    return scaled - (scaled - a);
}
#endif

/* @a * @b + @c, for a rounding to @bits. Without the host's own instruction, by the method of Boldo and Melquiond. */
static inline double fuse_on_host(double a, double b, double c, int bits)
{
#ifdef __FP_FAST_FMA
    return bits == 32 ? __builtin_fmaf(a, b, c) : __builtin_fma(a, b, c);
#else
    const double product = a * b, a1 = upper_digits(a), a0 = a - a1, b1 = upper_digits(b), b0 = b - b1;
    double error, sum;

    if (bits == 32) {
        return odd_sum(product, c);
    }
    sum = exact_sum(c, product, &error);
    return sum + odd_sum(error, a1 * b1 - product + a1 * b0 + a0 * b1 + a0 * b0);
#endif
}

/* Whether it is 0, or so near to 1 that no step of fuse_on_host() overflows or underflows, nor its result. */
INLINE bool is_moderate(uint64_t value, int bits)
{
    const uint64_t distance = (bits == 32 ? 30 : 300) * least_normal(bits);

    return magnitude(value, bits) == 0 || magnitude(value, bits) - (of_double(1, bits) - distance) < 2 * distance;
}

void x86_fma(CPUX86State *env, int opcode, bool w, bool l, ZMMReg *reg, const ZMMReg *vvvv, const ZMMReg *rm, uintptr_t ra)
{
    const ZMMReg *const orders[3][3] = { { reg, rm, vvvv }, { vvvv, reg, rm }, { vvvv, rm, reg } }; /* 132, 213, 231 */
    const ZMMReg *const *from = orders[(opcode >> 4 & 15) - 9];
    const bool alternates = !(opcode & 8), is_scalar = !alternates && (opcode & 1);
    const int bits = 32 << w, count = is_scalar ? 1 : (128 << l) / bits;
    uint64_t values[8];
    int flags = 0;

    for (int i = 0; i < count; i++) {
        const uint64_t a = get(from[0], bits, i), b = get(from[1], bits, i), c = get(from[2], bits, i);
        const bool negates = !alternates && (opcode & 4), subtracts = alternates ? ~(opcode ^ i) & 1 : opcode & 2;
        RealUnit unit;

        if (may_round(env) && is_moderate(a, bits) && is_moderate(b, bits) && is_moderate(c, bits)) {
            const double factor = as_double(a, bits), term = as_double(c, bits);

            values[i] = of_double(fuse_on_host(negates ? -factor : factor, as_double(b, bits), subtracts ? -term : term, bits), bits);
            if (magnitude(values[i], bits) != 0) { /* the sign of a zero has rules of its own */
                continue;
            }
        }
        unit = unit_of(env);
        values[i] = result(&unit, fuse(&unit, operand(env, a, bits), operand(env, b, bits), operand(env, c, bits), negates, subtracts), bits);
        flags |= unit.flags;
    }
    finish(env, reg, bits, count, values, flags, ra);
    if (is_scalar || !l) {
        reg->ZMM_Q(2) = reg->ZMM_Q(3) = 0;
    }
}

void helper_avx_fma(CPUX86State *env, void *source, uint32_t bits)
{
    const VexCode code = { .bits = bits };

    x86_fma(env, code.opcode, code.w, code.l, &env->xmm_regs[code.reg], &env->xmm_regs[code.vvvv], source, GETPC());
}
