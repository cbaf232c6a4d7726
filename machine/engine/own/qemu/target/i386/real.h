/*
 * Real numbers as the x87 and SSE compute with them.
 *
 * Softfloat lacks what these units show of an operation: denormal operands, the direction of rounding, and the results and flags of
 * exceptions that are not masked. Everything here is computed with integers, so all hosts agree.
 */
#ifndef I386_REAL_H
#define I386_REAL_H

typedef unsigned __int128 Wide;

/* The bits of the status word and of MXCSR. */
enum {
    REAL_INVALID = 1,
    REAL_DENORMAL = 2,
    REAL_ZERO_DIVIDE = 4,
    REAL_OVERFLOW = 8,
    REAL_UNDERFLOW = 16,
    REAL_INEXACT = 32,
    /* These are found before a result is computed. */
    REAL_EARLY = REAL_INVALID | REAL_DENORMAL | REAL_ZERO_DIVIDE,
    REAL_EXCEPTIONS = 63,
};

/* In the order of the control fields. */
typedef enum { REAL_NEAREST, REAL_DOWN, REAL_UP, REAL_CHOP } RealRounding;

/* Numbers come in the order of their magnitudes. */
typedef enum { REAL_ZERO, REAL_FINITE, REAL_INFINITE, REAL_QNAN, REAL_SNAN, REAL_UNSUPPORTED } RealKind;

typedef enum { REAL_LESS, REAL_EQUAL, REAL_GREATER, REAL_UNORDERED } RealOrder;

/*
 * A finite number is @digits * 2 ^ (@exponent - 127), and its highest digit is set. The lowest digits of a result that is not rounded
 * yet only say whether anything follows. A NaN has its payload where a number has its fraction.
 */
typedef struct Real {
    Wide digits;
    int exponent;
    uint8_t kind;
    bool negative;
    bool denormal; /* in the format that it came from */
} Real;

/* The settings of an instruction, and what has happened in it. */
typedef struct RealUnit {
    RealRounding rounding;
    int masks;
    bool is_x87; /* of two NaNs the larger one wins, not the first one */
    bool flushes; /* tiny results become zero */
    int flags;
    bool rounded_up; /* in magnitude */
} RealUnit;

static inline Real real_special(RealKind kind, bool negative)
{
    return (Real){ .kind = kind, .negative = negative, .digits = kind == REAL_ZERO ? 0 : (Wide)1 << 127 };
}

static inline Real real_with_sign(Real a, bool negative)
{
    a.negative = negative;
    return a;
}

static inline Real real_negate(Real a)
{
    return real_with_sign(a, !a.negative);
}

static inline bool real_is_number(Real a)
{
    return a.kind <= REAL_INFINITE;
}

/* @integer * 2 ^ @scale */
static inline Real real_make(bool negative, Wide integer, int scale)
{
    const int zeroes = integer >> 64 ? clz64(integer >> 64) : 64 + clz64(integer);

    if (!integer) {
        return real_special(REAL_ZERO, negative);
    }
    return (Real){ .kind = REAL_FINITE, .negative = negative, .digits = integer << zeroes, .exponent = scale + 127 - zeroes };
}

static inline Real real_of_integer(int64_t value)
{
    return real_make(value < 0, value < 0 ? -(uint64_t)value : value, 0);
}

/* The formats of 16, 32 and 64 @bits, and that of 80. What is packed must fit: see real_round(). */
Real real_unpack(uint64_t value, int bits);
uint64_t real_pack(Real a, int bits);
Real real_unpack_extended(floatx80 value);
floatx80 real_pack_extended(Real a);

/* @a with @precision digits and the exponents of the format of @bits. */
Real real_round(RealUnit *unit, Real a, int precision, int bits);
Real real_round_to_integer(RealUnit *unit, Real a);
/* An integer of @bits. The lowest one stands for all that do not fit. */
int64_t real_to_integer(RealUnit *unit, Real a, int bits);

/* Raises the exception, and returns the NaN that stands for its result. */
Real real_invalid(RealUnit *unit);
/* The result of an operation of which an operand is no number. */
Real real_propagate(RealUnit *unit, Real a, Real b);
void real_note_denormals(RealUnit *unit, Real a, Real b);

/* Operations on operands of at most 64 digits. The results are not rounded. */
Real real_add(RealUnit *unit, Real a, Real b);
Real real_subtract(RealUnit *unit, Real a, Real b);
Real real_multiply(RealUnit *unit, Real a, Real b);
Real real_divide(RealUnit *unit, Real a, Real b);
Real real_root(RealUnit *unit, Real a);
RealOrder real_compare(RealUnit *unit, Real a, Real b, bool is_quiet);

/* The lowest bit of the result is set if a bit is lost. */
static inline Wide shift_right(Wide digits, int by)
{
    return by >= 128 ? digits != 0 : digits >> by | ((digits & (((Wide)1 << by) - 1)) != 0);
}

/*
 * The same without exceptions, for zeroes and finite numbers of any length. Only the first 64 digits of a divisor count.
 * A series spends most of its time in passing them, unless they are inlined.
 */

static inline QEMU_ALWAYS_INLINE RealOrder real_order_of_magnitudes(Real a, Real b)
{
    if (a.kind != REAL_FINITE || b.kind != REAL_FINITE) {
        return a.kind == b.kind ? REAL_EQUAL : a.kind < b.kind ? REAL_LESS : REAL_GREATER;
    }
    if (a.exponent != b.exponent) {
        return a.exponent < b.exponent ? REAL_LESS : REAL_GREATER;
    }
    return a.digits == b.digits ? REAL_EQUAL : a.digits < b.digits ? REAL_LESS : REAL_GREATER;
}

static inline QEMU_ALWAYS_INLINE Real real_sum(Real a, Real b)
{
    const bool is_swapped = real_order_of_magnitudes(a, b) == REAL_LESS;
    const Real large = is_swapped ? b : a, small = is_swapped ? a : b;
    Wide first, second;

    if (small.kind == REAL_ZERO) {
        return large;
    }
    first = shift_right(large.digits, 1);
    second = shift_right(small.digits, 1 + large.exponent - small.exponent);
    return real_make(large.negative, a.negative == b.negative ? first + second : first - second, large.exponent - 126);
}

static inline QEMU_ALWAYS_INLINE Real real_product(Real a, Real b)
{
    const Wide a1 = a.digits >> 64, a0 = (uint64_t)a.digits, b1 = b.digits >> 64, b0 = (uint64_t)b.digits;

    return real_make(a.negative != b.negative, (a1 * b1 + (a1 * b0 >> 64) + (a0 * b1 >> 64)) | (a0 && b1) | (a1 && b0),
                     a.exponent + b.exponent - 126);
}

static inline QEMU_ALWAYS_INLINE Real real_ratio(Real a, Real b)
{
    const uint64_t divisor = b.digits >> 64;
    const Wide upper = a.digits / divisor, rest = (a.digits - upper * divisor) << 62, lower = rest / divisor;

    return real_make(a.negative != b.negative, upper << 62 | lower | (lower * divisor != rest), a.exponent - b.exponent - 126);
}

/* real_functions.c: of finite numbers, to about 76 digits. */
extern const Real real_pi, real_ln2, real_log2_e, real_log2_10, real_log10_2;
Real real_exp2_minus_1(Real a);
Real real_log2(Real a);
Real real_log2_of_1_plus(Real a);
/* The angle of the point (@x, @y), whose coordinates may also be zero or infinite. */
Real real_angle(Real y, Real x);
/* @a is less than 2 ^ 63. */
Real real_sine(Real a);
Real real_cosine(Real a);
Real real_tangent(Real a);

#endif
