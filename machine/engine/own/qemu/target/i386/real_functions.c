/* The x87's functions, as series. The host's libm differs from host to host. */
#include "qemu/osdep.h"
#include "qemu/host-utils.h"
#include "fpu/softfloat-types.h"
#include "real.h"

#define NUMBER(upper, lower, power) { .kind = REAL_FINITE, .digits = (Wide)upper##ull << 64 | lower##ull, .exponent = power }

const Real real_pi = NUMBER(0xc90fdaa22168c234, 0xc4c6628b80dc1cd1, 1);
const Real real_ln2 = NUMBER(0xb17217f7d1cf79ab, 0xc9e3b39803f2f6af, -1);
const Real real_log2_e = NUMBER(0xb8aa3b295c17f0bb, 0xbe87fed0691d3e88, 0);
const Real real_log2_10 = NUMBER(0xd49a784bcd1b8afe, 0x492bf6ff4dafdb4c, 1);
const Real real_log10_2 = NUMBER(0x9a209a84fbcff798, 0x8f8959ac0b7c9178, -2);
static const Real one = NUMBER(0x8000000000000000, 0, 0);

/* A series ends with the first term that lies so many digits below its sum. */
enum { DIGITS = 76 };

static Real times_power_of_2(Real a, int power)
{
    a.exponent += power;
    return a;
}

static Real difference(Real a, Real b)
{
    return real_sum(a, real_negate(b));
}

/* As real_ratio(), with all digits of the divisor. */
static Real quotient(Real a, Real b)
{
    const Real first = real_ratio(a, b);

    return real_sum(first, real_ratio(difference(a, real_product(first, b)), b));
}

/* 2 ^ 128 over the digits of a small integer, less 2 ^ 64. */
#define RECIPROCAL(n) (uint64_t)(~(Wide)0 / ((uint64_t)(n) << __builtin_clzll(n)))
#define RECIPROCALS_4(n) RECIPROCAL(n), RECIPROCAL(n + 1), RECIPROCAL(n + 2), RECIPROCAL(n + 3)
#define RECIPROCALS_16(n) RECIPROCALS_4(n), RECIPROCALS_4(n + 4), RECIPROCALS_4(n + 8), RECIPROCALS_4(n + 12)
#define RECIPROCALS_64(n) RECIPROCALS_16(n), RECIPROCALS_16(n + 16), RECIPROCALS_16(n + 32), RECIPROCALS_16(n + 48)
#define RECIPROCALS_256(n) RECIPROCALS_64(n), RECIPROCALS_64(n + 64), RECIPROCALS_64(n + 128), RECIPROCALS_64(n + 192)
static const uint64_t reciprocals[] = { RECIPROCALS_256(1), RECIPROCALS_256(257) };

/* The quotient, which must fit; *@rest becomes the remainder. The estimate is at most 3 too small. */
static inline uint64_t divide(Wide *rest, uint64_t divisor, uint64_t reciprocal)
{
    const uint64_t upper = *rest >> 64;
    uint64_t estimate = upper + (uint64_t)((Wide)upper * reciprocal >> 64);

    *rest -= (Wide)estimate * divisor;
    for (int i = 0; i < 3; i++) {
        const bool fits = *rest >= divisor;

        estimate += fits;
        *rest -= divisor & -(uint64_t)fits;
    }
    return estimate;
}

/* The same digits as real_ratio() gives, without the host's slow division. @n is positive. */
static inline QEMU_ALWAYS_INLINE Real over(Real a, int n)
{
    const Real b = real_of_integer(n);
    const uint64_t divisor = b.digits >> 64;
    const bool is_large = a.digits >> 64 >= divisor;
    Wide rest = a.digits - (is_large ? b.digits : 0), digits;

    if (n > ARRAY_SIZE(reciprocals)) {
        return real_ratio(a, b);
    }
    digits = ((Wide)is_large << 64 | divide(&rest, divisor, reciprocals[n - 1])) << 62;
    rest <<= 62;
    digits |= divide(&rest, divisor, reciprocals[n - 1]);
    return real_make(a.negative, digits | (rest != 0), a.exponent - b.exponent - 126);
}

static bool is_negligible(Real term, Real sum)
{
    return term.kind == REAL_ZERO || term.exponent < sum.exponent - DIGITS;
}

/* @term + @term * @factor / ((@n + 1) ... (@n + @step)) + ..., where @step is 1 or 2. @factor is less than 1. */
static Real factorial_series(Real term, Real factor, int n, int step)
{
    Real sum = term;

    do {
        n += step;
        term = over(real_product(term, factor), step == 1 ? n : n * (n - 1));
        sum = real_sum(sum, term);
    } while (!is_negligible(term, sum));
    return sum;
}

/* @z + @z ^ 3 / 3 + @z ^ 5 / 5 + ..., for @z below one half. The signs may alternate. */
static Real odd_series(Real z, bool alternates)
{
    const Real factor = real_with_sign(real_product(z, z), alternates);
    Real sum = z, term;
    int n = 1;

    do {
        n += 2;
        z = real_product(z, factor);
        term = over(z, n);
        sum = real_sum(sum, term);
    } while (!is_negligible(term, sum));
    return sum;
}

/* @a is at most 1. */
Real real_exp2_minus_1(Real a)
{
    const Real natural = real_product(a, real_ln2);

    if (real_order_of_magnitudes(a, one) == REAL_EQUAL) {
        return times_power_of_2(a, -a.negative);
    }
    return factorial_series(natural, natural, 1, 1);
}

/* @a is less than one half. */
static Real log2_near_1(Real a)
{
    const Real z = quotient(a, real_sum(a, times_power_of_2(one, 1)));

    return times_power_of_2(real_product(odd_series(z, false), real_log2_e), 1);
}

Real real_log2(Real a)
{
    const int power = a.exponent + (int)(a.digits >> 126 & 1); /* the rest is from 0.75 to 1.5 */

    return real_sum(real_of_integer(power), log2_near_1(difference(times_power_of_2(a, -power), one)));
}

Real real_log2_of_1_plus(Real a)
{
    return a.exponent < -1 ? log2_near_1(a) : real_log2(real_sum(one, a));
}

Real real_angle(Real y, Real x)
{
    const Real eighth = times_power_of_2(real_pi, -2);
    const bool is_steep = real_order_of_magnitudes(y, x) == REAL_GREATER;
    const Real small = real_with_sign(is_steep ? x : y, false), large = real_with_sign(is_steep ? y : x, false);
    Real angle;

    if (small.kind == REAL_INFINITE) {
        angle = eighth;
    } else if (small.kind == REAL_ZERO || large.kind == REAL_INFINITE) {
        angle = real_special(REAL_ZERO, false);
    } else if (real_order_of_magnitudes(real_product(small, real_make(false, 5, -1)), large) == REAL_LESS) {
        angle = odd_series(real_ratio(small, large), true);
    } else {
        angle = real_sum(eighth, odd_series(quotient(difference(small, large), real_sum(small, large)), true));
    }
    if (is_steep) {
        angle = difference(times_power_of_2(real_pi, -1), angle);
    }
    return real_with_sign(x.negative ? difference(real_pi, angle) : angle, y.negative);
}

/* The sine of the magnitude of @a and so many @quarters of a turn. Processors take a turn to be what 66 digits of pi give. */
static Real sine_after(Real a, int quarters)
{
    const Wide quarter = real_pi.digits >> 62; /* in units of 2 ^ -65 */
    Real rest = real_with_sign(a, false), factor;

    if (a.exponent >= -1) {
        Wide units = a.digits >> (62 - MIN(a.exponent, 60));

        units = (units % (4 * quarter)) << MAX(a.exponent - 60, 0);
        quarters += units / quarter;
        units %= quarter;
        quarters += units > quarter / 2;
        rest = units > quarter / 2 ? real_make(true, quarter - units, -65) : real_make(false, units, -65);
    }
    factor = real_with_sign(real_product(rest, rest), true);
    rest = quarters & 1 ? factorial_series(one, factor, 0, 2) : factorial_series(rest, factor, 1, 2);
    return quarters & 2 ? real_negate(rest) : rest;
}

Real real_sine(Real a)
{
    return a.negative ? real_negate(sine_after(a, 0)) : sine_after(a, 0);
}

Real real_cosine(Real a)
{
    return sine_after(a, 1);
}

/* No number of 64 digits is an odd multiple of the quarter, whose 66th digit is set: so the cosine is not zero. */
Real real_tangent(Real a)
{
    return quotient(real_sine(a), real_cosine(a));
}
