/* Formats, rounding and arithmetic of real.h. */
#include "qemu/osdep.h"
#include <math.h>
#include "qemu/host-utils.h"
#include "fpu/softfloat-types.h"
#include "real.h"

#define TOP ((Wide)1 << 127)
#define QUIET ((Wide)1 << 126)

/* The x87 moves the exponent of a result by this much if its overflow or underflow is not masked. */
enum { REBIAS = 24576 };

static inline int highest_exponent(int bits)
{
    return bits == 16 ? 15 : bits == 32 ? 127 : bits == 64 ? 1023 : 16383;
}

static inline int fraction_bits(int bits)
{
    return bits == 16 ? 10 : bits == 32 ? 23 : 52;
}

/* @significand has its integer bit at the top. */
static inline Real of_fields(bool negative, int biased, uint64_t significand, int bits)
{
    const int bias = highest_exponent(bits);
    Real a = { .negative = negative, .digits = (Wide)significand << 64, .exponent = biased - bias, .kind = REAL_FINITE };

    if (biased == 0) {
        a = real_make(negative, significand, 1 - bias - 63);
        a.denormal = significand != 0;
    } else if (!(a.digits & TOP)) {
        a.kind = REAL_UNSUPPORTED;
    } else if (biased == 2 * bias + 1) {
        a.kind = a.digits == TOP ? REAL_INFINITE : a.digits & QUIET ? REAL_QNAN : REAL_SNAN;
    }
    return a;
}

static inline floatx80 to_fields(Real a, int bits)
{
    const int bias = highest_exponent(bits), biased = a.exponent + bias;

    if (a.kind != REAL_FINITE) {
        return make_floatx80(a.kind == REAL_ZERO ? 0 : 2 * bias + 1, a.digits >> 64);
    }
    return biased > 0 ? make_floatx80(biased, a.digits >> 64) : make_floatx80(0, a.digits >> (65 - biased));
}

Real real_unpack(uint64_t value, int bits)
{
    const int biased = value >> fraction_bits(bits) & (2 * highest_exponent(bits) + 1);
    const uint64_t fraction = value << (64 - fraction_bits(bits)) >> 1;

    return of_fields(value >> (bits - 1) & 1, biased, (uint64_t)(biased != 0) << 63 | fraction, bits);
}

uint64_t real_pack(Real a, int bits)
{
    const floatx80 fields = to_fields(a, bits);

    return (uint64_t)a.negative << (bits - 1) | (uint64_t)fields.high << fraction_bits(bits) |
           fields.low << 1 >> (64 - fraction_bits(bits));
}

Real real_unpack_extended(floatx80 value)
{
    return of_fields(value.high >> 15, value.high & 0x7fff, value.low, 80);
}

floatx80 real_pack_extended(Real a)
{
    floatx80 fields = to_fields(a, 80);

    fields.high |= a.negative << 15;
    return fields;
}

/* @a with only its first @keep digits, which may be none or less. */
static inline Real shorten(RealUnit *unit, Real a, int keep, bool *is_inexact)
{
    const Wide with_rest = shift_right(a.digits, 126 - keep);
    const int rest = with_rest & 3; /* in quarters of the last place */

    *is_inexact = rest;
    if (unit->rounding == REAL_NEAREST) {
        unit->rounded_up = rest == 3 || (with_rest & 7) == 6;
    } else {
        unit->rounded_up = rest && unit->rounding == (a.negative ? REAL_DOWN : REAL_UP);
    }
    return real_make(a.negative, (with_rest >> 2) + unit->rounded_up, a.exponent + 1 - keep);
}

Real real_round(RealUnit *unit, Real a, int precision, int bits)
{
    const int highest = highest_exponent(bits), lowest = 1 - highest;
    bool is_inexact;
    Real result;

    if (a.kind != REAL_FINITE) {
        return a;
    }
    result = shorten(unit, a, precision, &is_inexact);
    if (result.exponent > highest) {
        const bool is_masked = unit->masks & REAL_OVERFLOW;

        unit->flags |= REAL_OVERFLOW;
        result.exponent -= REBIAS;
        if (is_masked || result.exponent > highest) {
            is_inexact = true;
            unit->rounded_up = !is_masked || unit->rounding == REAL_NEAREST || unit->rounding == (a.negative ? REAL_DOWN : REAL_UP);
            result = unit->rounded_up ? real_special(REAL_INFINITE, a.negative)
                                      : real_make(a.negative, ((Wide)1 << precision) - 1, highest + 1 - precision);
        }
    } else if (result.exponent < lowest) {
        const bool is_masked = unit->masks & REAL_UNDERFLOW;

        result.exponent += REBIAS;
        if (is_masked ? unit->flushes : result.exponent < lowest) {
            is_inexact = true;
            unit->rounded_up = false;
            result = real_special(REAL_ZERO, a.negative);
        } else if (is_masked) {
            result = shorten(unit, a, precision - (lowest - a.exponent), &is_inexact);
        }
        unit->flags |= is_inexact || !is_masked ? REAL_UNDERFLOW : 0;
    }
    unit->flags |= is_inexact ? REAL_INEXACT : 0;
    return result;
}

Real real_round_to_integer(RealUnit *unit, Real a)
{
    bool is_inexact = false;

    if (!real_is_number(a)) {
        return real_propagate(unit, a, a);
    }
    if (a.kind == REAL_FINITE && a.exponent < 63) {
        a = shorten(unit, a, a.exponent + 1, &is_inexact);
    }
    unit->flags |= is_inexact ? REAL_INEXACT : 0;
    return a;
}

int64_t real_to_integer(RealUnit *unit, Real a, int bits)
{
    const uint64_t limit = 1ull << (bits - 1);
    const int before = unit->flags;

    a = real_round_to_integer(unit, a);
    if (a.kind == REAL_ZERO) {
        return 0;
    }
    if (a.kind == REAL_FINITE && a.exponent < 64) {
        const uint64_t magnitude = a.digits >> (127 - a.exponent);

        if (magnitude < limit + a.negative) {
            return a.negative ? -magnitude : magnitude;
        }
    }
    unit->flags = before | REAL_INVALID;
    unit->rounded_up = false;
    return -limit;
}

Real real_invalid(RealUnit *unit)
{
    unit->flags |= REAL_INVALID;
    return (Real){ .kind = REAL_QNAN, .negative = true, .digits = TOP | QUIET };
}

Real real_propagate(RealUnit *unit, Real a, Real b)
{
    if (a.kind == REAL_UNSUPPORTED || b.kind == REAL_UNSUPPORTED) {
        return real_invalid(unit);
    }
    if (a.kind == REAL_SNAN || b.kind == REAL_SNAN) {
        unit->flags |= REAL_INVALID;
    }
    if (real_is_number(a) || (unit->is_x87 && !real_is_number(b) && (a.digits == b.digits ? a.negative : a.digits < b.digits))) {
        a = b;
    }
    a.kind = REAL_QNAN;
    a.digits |= QUIET;
    return a;
}

void real_note_denormals(RealUnit *unit, Real a, Real b)
{
    unit->flags |= a.denormal || b.denormal ? REAL_DENORMAL : 0;
}

Real real_add(RealUnit *unit, Real a, Real b)
{
    Real sum;

    if (!real_is_number(a) || !real_is_number(b)) {
        return real_propagate(unit, a, b);
    }
    real_note_denormals(unit, a, b);
    if (a.kind == REAL_INFINITE || b.kind == REAL_INFINITE) {
        return a.kind == b.kind && a.negative != b.negative ? real_invalid(unit) : a.kind == REAL_INFINITE ? a : b;
    }
    sum = real_sum(a, b);
    if (sum.kind == REAL_ZERO && a.negative != b.negative) {
        sum.negative = unit->rounding == REAL_DOWN;
    }
    return sum;
}

Real real_subtract(RealUnit *unit, Real a, Real b)
{
    return real_add(unit, a, real_is_number(b) ? real_negate(b) : b);
}

Real real_multiply(RealUnit *unit, Real a, Real b)
{
    if (!real_is_number(a) || !real_is_number(b)) {
        return real_propagate(unit, a, b);
    }
    real_note_denormals(unit, a, b);
    if (a.kind == REAL_INFINITE || b.kind == REAL_INFINITE) {
        return a.kind == REAL_ZERO || b.kind == REAL_ZERO ? real_invalid(unit) : real_special(REAL_INFINITE, a.negative != b.negative);
    }
    return real_product(a, b);
}

Real real_divide(RealUnit *unit, Real a, Real b)
{
    const bool negative = a.negative != b.negative;

    if (!real_is_number(a) || !real_is_number(b)) {
        return real_propagate(unit, a, b);
    }
    if (a.kind == b.kind && a.kind != REAL_FINITE) {
        return real_invalid(unit);
    }
    if (a.kind == REAL_FINITE && b.kind == REAL_ZERO) {
        unit->flags |= REAL_ZERO_DIVIDE;
    } else {
        real_note_denormals(unit, a, b);
    }
    if (a.kind != b.kind) {
        return real_special(a.kind > b.kind ? REAL_INFINITE : REAL_ZERO, negative);
    }
    return real_ratio(a, b);
}

Real real_root(RealUnit *unit, Real a)
{
    const Wide radicand = a.digits >> (~a.exponent & 1);
    Wide root, rest;

    if (!real_is_number(a)) {
        return real_propagate(unit, a, a);
    }
    if (a.negative && a.kind != REAL_ZERO) {
        return real_invalid(unit);
    }
    if (a.kind != REAL_FINITE) {
        return a;
    }
    real_note_denormals(unit, a, a);
    /* The host's root is only a guess. A step of Newton's method from there is right, or one too large. */
    root = (Wide)(uint64_t)(sqrt((uint64_t)(radicand >> 64)) * (1 << 20)) << 12;
    root = MIN((root + radicand / root) / 2, UINT64_MAX);
    root -= root * root > radicand;
    rest = radicand - root * root;
    return real_make(false, root << 2 | (rest > root) << 1 | (rest != 0), (a.exponent >> 1) - 65);
}

RealOrder real_compare(RealUnit *unit, Real a, Real b, bool is_quiet)
{
    if (!real_is_number(a) || !real_is_number(b)) {
        unit->flags |= !is_quiet || a.kind > REAL_QNAN || b.kind > REAL_QNAN ? REAL_INVALID : 0;
        return REAL_UNORDERED;
    }
    real_note_denormals(unit, a, b);
    if (a.negative != b.negative && (a.kind != REAL_ZERO || b.kind != REAL_ZERO)) {
        return a.negative ? REAL_LESS : REAL_GREATER;
    }
    return a.negative ? real_order_of_magnitudes(b, a) : real_order_of_magnitudes(a, b);
}
