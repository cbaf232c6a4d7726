/*
 * SSE's instructions that compute in floating point.
 *
 * An instruction computes all its elements, and then either writes them or raises #XM. Ordinary numbers with ordinary results are
 * computed by the host: IEEE 754 leaves it no choice there.
 */
#include "qemu/osdep.h"
#include <math.h>
#include "cpu.h"
#include "exec/helper-proto.h"
#include "exec/exec-all.h"
#include "real.h"

#define INLINE static inline QEMU_ALWAYS_INLINE

enum { MXCSR_DAZ = 0x40, MXCSR_MASKS_SHIFT = 7, MXCSR_ROUNDING_SHIFT = 13, MXCSR_FZ = 0x8000 };

typedef enum {
    /* The predicates of CMPPS, in its order. */
    EQ, LT, LE, UNORD, NEQ, NLT, NLE, ORD,
    MINIMUM, MAXIMUM,
    ADD, SUBTRACT, MULTIPLY, DIVIDE,
    /* These have one operand, the second one. */
    ROOT, RECIPROCAL, RECIPROCAL_ROOT, TO_FLOAT, FROM_INTEGER, TO_INTEGER, CHOP_TO_INTEGER,
} Operation;

static RealUnit unit_of(CPUX86State *env)
{
    return (RealUnit){ .rounding = env->mxcsr >> MXCSR_ROUNDING_SHIFT & 3, .masks = env->mxcsr >> MXCSR_MASKS_SHIFT,
                       .flushes = env->mxcsr & MXCSR_FZ };
}

/* Notes the exceptions of all elements. It returns only if they are masked. */
static void report(CPUX86State *env, int flags, uintptr_t ra)
{
    const int unmasked = flags & ~(env->mxcsr >> MXCSR_MASKS_SHIFT);

    env->mxcsr |= unmasked & REAL_EARLY ? flags & REAL_EARLY : flags;
    if (unmasked) {
        raise_exception_ra(env, env->cr[4] & CR4_OSXMMEXCPT_MASK ? EXCP13_XM : EXCP06_ILLOP, ra);
    }
}

static Real operand(CPUX86State *env, uint64_t value, int bits)
{
    const Real a = real_unpack(value, bits);

    return a.denormal && (env->mxcsr & MXCSR_DAZ) ? real_special(REAL_ZERO, a.negative) : a;
}

static uint64_t result(RealUnit *unit, Real a, int bits)
{
    a = real_round(unit, a, bits == 16 ? 11 : bits == 32 ? 24 : 53, bits);
    return unit->flags & ~unit->masks & (REAL_OVERFLOW | REAL_UNDERFLOW) ? 0 : real_pack(a, bits);
}

INLINE bool holds(Operation predicate, RealOrder order)
{
    static const int orders[] = { 1 << REAL_EQUAL, 1 << REAL_LESS, 1 << REAL_LESS | 1 << REAL_EQUAL, 1 << REAL_UNORDERED };

    return (orders[predicate & 3] >> order & 1) != predicate >> 2;
}

/* Processors give 12 digits, and each maker other ones. These are all 24. MXCSR has no say, and does not change. */
static uint64_t estimate(uint64_t value, bool of_root)
{
    RealUnit unit = { .masks = REAL_EXCEPTIONS, .flushes = true };
    Real a = real_unpack(value, 32);

    a = a.denormal ? real_special(REAL_ZERO, a.negative) : a;
    return result(&unit, real_divide(&unit, real_of_integer(1), of_root ? real_root(&unit, a) : a), 32);
}

/* One element of @to bits, of operands of @from bits. Its exceptions are added to @flags. */
static uint64_t in_software(CPUX86State *env, Operation operation, int from, int to, uint64_t first, uint64_t second, int *flags)
{
    const Real a = operand(env, first, from), b = operand(env, second, from);
    RealUnit unit = unit_of(env);
    uint64_t value;

    switch (operation) {
    case EQ ... ORD:
        value = -(uint64_t)holds(operation, real_compare(&unit, a, b, (operation & 3) == EQ || (operation & 3) == UNORD));
        break;
    case MINIMUM:
    case MAXIMUM:
        value = real_pack(real_compare(&unit, a, b, false) == (operation == MINIMUM ? REAL_LESS : REAL_GREATER) ? a : b, to);
        break;
    case ADD: value = result(&unit, real_add(&unit, a, b), to); break;
    case SUBTRACT: value = result(&unit, real_subtract(&unit, a, b), to); break;
    case MULTIPLY: value = result(&unit, real_multiply(&unit, a, b), to); break;
    case DIVIDE: value = result(&unit, real_divide(&unit, a, b), to); break;
    case ROOT: value = result(&unit, real_root(&unit, b), to); break;
    case RECIPROCAL:
    case RECIPROCAL_ROOT: value = estimate(second, operation == RECIPROCAL_ROOT); break;
    case TO_FLOAT:
        real_note_denormals(&unit, b, b);
        value = result(&unit, real_is_number(b) ? b : real_propagate(&unit, b, b), to);
        break;
    case FROM_INTEGER: value = result(&unit, real_of_integer(sextract64(second, 0, from)), to); break;
    default:
        unit.rounding = operation == CHOP_TO_INTEGER ? REAL_CHOP : unit.rounding;
        value = real_to_integer(&unit, b, to);
        break;
    }
    *flags |= unit.flags;
    return value;
}

/* The host */

INLINE uint64_t magnitude(uint64_t value, int bits)
{
    return value & ((1ull << (bits - 1)) - 1);
}

INLINE uint64_t least_normal(int bits)
{
    return 1ull << (bits == 32 ? 23 : 52);
}

INLINE uint64_t infinity(int bits)
{
    return magnitude(-least_normal(bits), bits);
}

/* Whether it is neither denormal nor a NaN. */
INLINE bool is_ordinary(uint64_t value, int bits)
{
    return magnitude(value, bits) - 1 >= least_normal(bits) - 1 && magnitude(value, bits) <= infinity(bits);
}

INLINE double as_double(uint64_t value, int bits)
{
    return bits == 32 ? (union { uint32_t bits; float number; }){ value }.number : (union { uint64_t bits; double number; }){ value }.number;
}

/* A double has more than twice the digits of a float, so rounding twice does not change the result of an operation on floats. */
INLINE uint64_t of_double(double number, int bits)
{
    return bits == 32 ? (union { float number; uint32_t bits; }){ number }.bits : (union { double number; uint64_t bits; }){ number }.bits;
}

INLINE RealOrder order_on_host(double a, double b)
{
    return (a >= b) + (a > b);
}

/* Whether the guest rounds as the host does. Once a result was inexact, nobody asks whether the next one is. */
INLINE bool may_round(const CPUX86State *env)
{
    const uint32_t inexact = REAL_INEXACT | REAL_INEXACT << MXCSR_MASKS_SHIFT;

    return (env->mxcsr & (3 << MXCSR_ROUNDING_SHIFT | inexact)) == inexact;
}

/* As in_software(). False: the host cannot tell the result, or the exceptions. */
INLINE bool on_host(CPUX86State *env, Operation operation, int from, int to, uint64_t first, uint64_t second, uint64_t *value)
{
    const double a = as_double(first, from), b = as_double(second, from);
    bool is_exact_zero = b == 0;
    double number;

    if (operation == FROM_INTEGER) {
        const int64_t integer = sextract64(second, 0, from), exact = 1ll << (to == 32 ? 24 : 53);

        *value = of_double(to == 32 ? (float)integer : (double)integer, to);
        return may_round(env) || (integer >= -exact && integer <= exact);
    }
    if (!is_ordinary(second, from) || (operation < ROOT && !is_ordinary(first, from))) {
        return false;
    }
    switch (operation) {
    case EQ ... ORD: *value = -(uint64_t)holds(operation, order_on_host(a, b)); return true;
    case MINIMUM: *value = a < b ? first : second; return true;
    case MAXIMUM: *value = a > b ? first : second; return true;
    case ADD: number = a + b; is_exact_zero = number == 0; break;
    case SUBTRACT: number = a - b; is_exact_zero = number == 0; break;
    case MULTIPLY: number = a * b; is_exact_zero |= a == 0; break;
    case DIVIDE: number = a / b; is_exact_zero = a == 0; break;
    case ROOT: number = b < 0 ? NAN : sqrt(b); break;
    case TO_FLOAT: number = b; break;
    case TO_INTEGER:
        if (!may_round(env) || fabs(b) >= (double)(1ull << (to - 1)) - 1) {
            return false;
        }
        *value = llrint(b);
        return true;
    case CHOP_TO_INTEGER:
        if (fabs(b) >= (double)(1ull << (to - 1))) {
            return false;
        }
        *value = (int64_t)b;
        return may_round(env) || (int64_t)b == b;
    default:
        return false;
    }
    *value = of_double(number, to);
    return (may_round(env) || to > from) &&
           (magnitude(*value, to) ? magnitude(*value, to) > least_normal(to) && magnitude(*value, to) < infinity(to) : is_exact_zero);
}

INLINE uint64_t element(CPUX86State *env, Operation operation, int from, int to, uint64_t first, uint64_t second, int *flags)
{
    uint64_t value;

    return likely(on_host(env, operation, from, to, first, second, &value)) ? value
                                                                            : in_software(env, operation, from, to, first, second, flags);
}

/* Vectors. The host is little-endian. */

INLINE uint64_t get(const void *vector, int bits, int i)
{
    return bits == 32 ? ldl_he_p(vector + 4 * i) & UINT32_MAX : ldq_he_p(vector + 8 * i);
}

/* Unless there is an exception, @count @values go to the start of @vector. */
INLINE void finish(CPUX86State *env, void *vector, int bits, int count, const uint64_t *values, int flags, uintptr_t ra)
{
    int i;

    if (unlikely(flags)) {
        report(env, flags, ra);
    }
    for (i = 0; i < count; i++) {
        if (bits == 32) {
            stl_he_p(vector + 4 * i, values[i]);
        } else {
            stq_he_p(vector + 8 * i, values[i]);
        }
    }
}

/* The first @count elements. Those up to @written become zero. */
INLINE void each(CPUX86State *env, Operation operation, int from, int to, int count, int written, void *d, const void *s, uintptr_t ra)
{
    uint64_t values[4] = { 0 };
    int flags = 0, i;

    for (i = 0; i < count; i++) {
        values[i] = element(env, operation, from, to, operation < ROOT ? get(d, from, i) : 0, get(s, from, i), &flags);
    }
    finish(env, d, to, written, values, flags, ra);
}

#define EACH(name, D, S, operation, from, to, count, written)              \
    void helper_##name(CPUX86State *env, D *d, S *s)                       \
    {                                                                      \
        each(env, operation, from, to, count, written, d, s, GETPC());     \
    }
#define SINGLES(name, operation)                                           \
    EACH(name##ps, ZMMReg, ZMMReg, operation, 32, 32, 4, 4)                \
    EACH(name##ss, ZMMReg, ZMMReg, operation, 32, 32, 1, 1)
#define ALL_FORMS(name, operation)                                         \
    SINGLES(name, operation)                                               \
    EACH(name##pd, ZMMReg, ZMMReg, operation, 64, 64, 2, 2)                \
    EACH(name##sd, ZMMReg, ZMMReg, operation, 64, 64, 1, 1)

ALL_FORMS(add, ADD)
ALL_FORMS(sub, SUBTRACT)
ALL_FORMS(mul, MULTIPLY)
ALL_FORMS(div, DIVIDE)
ALL_FORMS(min, MINIMUM)
ALL_FORMS(max, MAXIMUM)
ALL_FORMS(sqrt, ROOT)
ALL_FORMS(cmpeq, EQ)
ALL_FORMS(cmplt, LT)
ALL_FORMS(cmple, LE)
ALL_FORMS(cmpunord, UNORD)
ALL_FORMS(cmpneq, NEQ)
ALL_FORMS(cmpnlt, NLT)
ALL_FORMS(cmpnle, NLE)
ALL_FORMS(cmpord, ORD)
SINGLES(rcp, RECIPROCAL)
SINGLES(rsqrt, RECIPROCAL_ROOT)

EACH(cvtps2pd, ZMMReg, ZMMReg, TO_FLOAT, 32, 64, 2, 2)
EACH(cvtpd2ps, ZMMReg, ZMMReg, TO_FLOAT, 64, 32, 2, 4)
EACH(cvtss2sd, ZMMReg, ZMMReg, TO_FLOAT, 32, 64, 1, 1)
EACH(cvtsd2ss, ZMMReg, ZMMReg, TO_FLOAT, 64, 32, 1, 1)
EACH(cvtdq2ps, ZMMReg, ZMMReg, FROM_INTEGER, 32, 32, 4, 4)
EACH(cvtdq2pd, ZMMReg, ZMMReg, FROM_INTEGER, 32, 64, 2, 2)
EACH(cvtpi2ps, ZMMReg, MMXReg, FROM_INTEGER, 32, 32, 2, 2)
EACH(cvtpi2pd, ZMMReg, MMXReg, FROM_INTEGER, 32, 64, 2, 2)

#define OF_REGISTER(name, T, from, to)                                     \
    void helper_##name(CPUX86State *env, ZMMReg *d, T value)               \
    {                                                                      \
        each(env, FROM_INTEGER, from, to, 1, 1, d, &value, GETPC());       \
    }

OF_REGISTER(cvtsi2ss, uint32_t, 32, 32)
OF_REGISTER(cvtsi2sd, uint32_t, 32, 64)
OF_REGISTER(cvtsq2ss, uint64_t, 64, 32)
OF_REGISTER(cvtsq2sd, uint64_t, 64, 64)

#define TO_REGISTER(name, operation, from, to)                             \
    int##to##_t helper_##name(CPUX86State *env, ZMMReg *s)                 \
    {                                                                      \
        int##to##_t value;                                                 \
                                                                           \
        each(env, operation, from, to, 1, 1, &value, s, GETPC());          \
        return value;                                                      \
    }
#define TO_INTEGERS(name, operation)                                       \
    EACH(name##ps2dq, ZMMReg, ZMMReg, operation, 32, 32, 4, 4)             \
    EACH(name##pd2dq, ZMMReg, ZMMReg, operation, 64, 32, 2, 4)             \
    EACH(name##ps2pi, MMXReg, ZMMReg, operation, 32, 32, 2, 2)             \
    EACH(name##pd2pi, MMXReg, ZMMReg, operation, 64, 32, 2, 2)             \
    TO_REGISTER(name##ss2si, operation, 32, 32)                            \
    TO_REGISTER(name##sd2si, operation, 64, 32)                            \
    TO_REGISTER(name##ss2sq, operation, 32, 64)                            \
    TO_REGISTER(name##sd2sq, operation, 64, 64)

TO_INTEGERS(cvt, TO_INTEGER)
TO_INTEGERS(cvtt, CHOP_TO_INTEGER)

/* Instructions that combine neighbours. */
INLINE void horizontal(CPUX86State *env, Operation operation, int bits, ZMMReg *d, ZMMReg *s, uintptr_t ra)
{
    const int count = 128 / bits;
    uint64_t values[4];
    int flags = 0, i;

    for (i = 0; i < count; i++) {
        const ZMMReg *from = 2 * i < count ? d : s;

        values[i] = element(env, operation, bits, bits, get(from, bits, 2 * i % count), get(from, bits, 2 * i % count + 1), &flags);
    }
    finish(env, d, bits, count, values, flags, ra);
}

INLINE void alternating(CPUX86State *env, int bits, ZMMReg *d, ZMMReg *s, uintptr_t ra)
{
    uint64_t values[4];
    int flags = 0, i;

    for (i = 0; i < 128 / bits; i++) {
        values[i] = element(env, i & 1 ? ADD : SUBTRACT, bits, bits, get(d, bits, i), get(s, bits, i), &flags);
    }
    finish(env, d, bits, 128 / bits, values, flags, ra);
}

INLINE void compare_into_flags(CPUX86State *env, int bits, bool is_quiet, ZMMReg *d, ZMMReg *s, uintptr_t ra)
{
    static const int flags[] = { CC_C, CC_Z, 0, CC_Z | CC_P | CC_C };
    const uint64_t a = get(d, bits, 0), b = get(s, bits, 0);
    RealOrder order = order_on_host(as_double(a, bits), as_double(b, bits));

    if (unlikely(!is_ordinary(a, bits) || !is_ordinary(b, bits))) {
        RealUnit unit = unit_of(env);

        order = real_compare(&unit, operand(env, a, bits), operand(env, b, bits), is_quiet);
        report(env, unit.flags, ra);
    }
    CC_SRC = flags[order];
}

static void round_to_integers(CPUX86State *env, int bits, int count, ZMMReg *d, ZMMReg *s, uint32_t mode, uintptr_t ra)
{
    RealUnit unit = unit_of(env);
    uint64_t values[8];
    int i;

    unit.rounding = mode & 4 ? unit.rounding : mode & 3;
    for (i = 0; i < count; i++) {
        values[i] = real_pack(real_round_to_integer(&unit, operand(env, get(s, bits, i), bits)), bits);
    }
    finish(env, d, bits, count, values, mode & 8 ? unit.flags & ~REAL_INEXACT : unit.flags, ra);
}

/* The products are added in pairs, and each stage has its own exceptions. */
static void dot_product(CPUX86State *env, int bits, int lanes, ZMMReg *d, ZMMReg *s, uint32_t mask, uintptr_t ra)
{
    const int in_lane = 128 / bits, count = lanes * in_lane;
    uint64_t values[8];
    int flags = 0, left, i;

    for (i = 0; i < count; i++) {
        values[i] = mask >> (4 + i % in_lane) & 1 ? element(env, MULTIPLY, bits, bits, get(d, bits, i), get(s, bits, i), &flags) : 0;
    }
    for (left = count / 2; left >= lanes; left /= 2) {
        report(env, flags, ra);
        for (i = 0; i < left; i++) {
            values[i] = element(env, ADD, bits, bits, values[2 * i], values[2 * i + 1], &flags);
        }
    }
    for (i = count - 1; i >= 0; i--) {
        values[i] = mask >> i % in_lane & 1 ? values[i / in_lane] : 0;
    }
    finish(env, d, bits, count, values, flags, ra);
}

#define WITH(name, call) void helper_##name(CPUX86State *env, ZMMReg *d, ZMMReg *s) { call; }
#define WITH_BYTE(name, call) void helper_##name##_xmm(CPUX86State *env, ZMMReg *d, ZMMReg *s, uint32_t byte) { call; }
#define FOR_SIZE(letter, bits)                                                               \
    WITH(haddp##letter, horizontal(env, ADD, bits, d, s, GETPC()))                           \
    WITH(hsubp##letter, horizontal(env, SUBTRACT, bits, d, s, GETPC()))                      \
    WITH(addsubp##letter, alternating(env, bits, d, s, GETPC()))                             \
    WITH(comis##letter, compare_into_flags(env, bits, false, d, s, GETPC()))                 \
    WITH(ucomis##letter, compare_into_flags(env, bits, true, d, s, GETPC()))                 \
    WITH_BYTE(roundp##letter, round_to_integers(env, bits, 128 / bits, d, s, byte, GETPC())) \
    WITH_BYTE(rounds##letter, round_to_integers(env, bits, 1, d, s, byte, GETPC()))          \
    WITH_BYTE(dpp##letter, dot_product(env, bits, 1, d, s, byte, GETPC()))

FOR_SIZE(s, 32)
FOR_SIZE(d, 64)

#include "avx_float.inc.c"
