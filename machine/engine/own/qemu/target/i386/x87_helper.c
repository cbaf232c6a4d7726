/*
 * The x87's instructions.
 *
 * An instruction first reads its operands, and changes nothing before its last access to memory has succeeded. An exception that is not
 * masked becomes pending: the next instruction that waits takes it. If it is an early one, the instruction has no result.
 */
#include "qemu/osdep.h"
#include "cpu.h"
#include "exec/helper-proto.h"
#include "exec/exec-all.h"
#include "exec/cpu_ldst.h"
#include "exec/uc-direct.h"
#include "real.h"

/* Bits of the status word. */
enum { STACK_FAULT = 0x40, PENDING = 0x8080, C0 = 0x100, C1 = 0x200, C2 = 0x400, TOP = 0x3800, C3 = 0x4000 };

/* The formats of operands in memory. The first four are in the order of their opcodes. */
typedef enum { FLOAT32, INT32, FLOAT64, INT16, INT64, FLOAT80, DECIMAL } Format;

static const int format_bytes[] = { 4, 4, 8, 2, 8, 10, 10 };
static const floatx80 indefinite = make_floatx80_init(0xffff, 0xc000000000000000ull);

/* An instruction under way. */
typedef struct X87 {
    CPUX86State *env;
    RealUnit unit;
    target_ulong address;
    uint8_t *operand;
    uintptr_t ra;
    bool underflows; /* a register that it reads is empty */
} X87;

static void note_pending(CPUX86State *env)
{
    env->fpus = (env->fpus & ~PENDING) | (env->fpus & ~env->fpuc & REAL_EXCEPTIONS ? PENDING : 0);
}

uint16_t x87_status(CPUX86State *env)
{
    return (env->fpus & ~TOP) | env->fpstt << 11;
}

void x87_set_words(CPUX86State *env, uint16_t control, uint16_t status)
{
    env->fpuc = (control & 0x1f3f) | 0x40;
    env->fpus = status & ~TOP;
    env->fpstt = status >> 11 & 7;
    note_pending(env);
}

void x87_initialize(CPUX86State *env)
{
    x87_set_words(env, 0x37f, 0);
    env->fpip = env->fpdp = env->fpcs = env->fpds = 0;
    memset(env->fptags, 1, sizeof(env->fptags));
}

/* Without CR0.NE, a PC would raise IRQ 13, which no board here has. */
static inline void take_pending(CPUX86State *env, uintptr_t ra)
{
    if (unlikely(env->fpus & PENDING) && (env->cr[0] & CR0_NE_MASK)) {
        raise_exception_ra(env, EXCP10_COPR, ra);
    }
}

void helper_fwait(CPUX86State *env)
{
    direct_release_x87(env);
    take_pending(env, GETPC());
}

/* An instruction of MMX has its operands. It has written the register @written, unless that is negative. */
void helper_use_mmx(CPUX86State *env, int written, int is_empty)
{
    env->fpstt = 0;
    memset(env->fptags, is_empty, sizeof(env->fptags));
    if (written >= 0) {
        env->fpregs[written].d.high = 0xffff;
    }
}

/* The stack */

static inline int place(X87 *x, int i)
{
    return (x->env->fpstt + i) & 7;
}

static inline bool is_empty(X87 *x, int i)
{
    return x->env->fptags[place(x, i)];
}

static inline bool has_no_result(X87 *x)
{
    return x->unit.flags & ~x->unit.masks & REAL_EARLY;
}

static floatx80 bits_of(X87 *x, int i)
{
    if (is_empty(x, i)) {
        x->unit.flags |= REAL_INVALID | STACK_FAULT;
        x->underflows = true;
        return indefinite;
    }
    return x->env->fpregs[place(x, i)].d;
}

/* An empty register is as invalid as an unsupported format: no NaN beside it counts. */
static Real value_of(X87 *x, int i)
{
    Real a = real_unpack_extended(bits_of(x, i));

    a.kind = is_empty(x, i) ? REAL_UNSUPPORTED : a.kind;
    return a;
}

static void put_bits(X87 *x, int i, floatx80 bits)
{
    if (!has_no_result(x)) {
        x->env->fpregs[place(x, i)].d = bits;
        x->env->fptags[place(x, i)] = 0;
    }
}

static void put_rounded(X87 *x, int i, Real a, int precision)
{
    if (!has_no_result(x)) {
        put_bits(x, i, real_pack_extended(real_round(&x->unit, a, precision, 80)));
    }
}

static void put(X87 *x, int i, Real a)
{
    put_rounded(x, i, a, 64);
}

/* For the operations that the control word's precision applies to. */
static void put_with_precision(X87 *x, int i, Real a)
{
    static const int precisions[] = { 24, 64, 53, 64 };

    put_rounded(x, i, a, precisions[x->env->fpuc >> 8 & 3]);
}

static void pop(X87 *x, int count)
{
    for (; count > 0 && !has_no_result(x); count--) {
        x->env->fptags[x->env->fpstt] = 1;
        x->env->fpstt = place(x, 1);
    }
}

/* Whether a push finds no room. That hides all else but a register that was empty. */
static bool overflows(X87 *x)
{
    if (is_empty(x, 7)) {
        return false;
    }
    x->unit.rounded_up = !x->underflows;
    x->unit.flags = REAL_INVALID | STACK_FAULT;
    return true;
}

static void push(X87 *x, floatx80 bits)
{
    bits = overflows(x) ? indefinite : bits;
    if (!has_no_result(x)) {
        x->env->fpstt = place(x, 7);
        put_bits(x, 0, bits);
    }
}

#include "x87_memory.inc.c"

/* Operations */

static void set_codes(X87 *x, int which, int codes)
{
    x->env->fpus = (x->env->fpus & ~which) | codes;
}

static void compare(X87 *x, Real other, bool is_quiet, int pops)
{
    static const int codes[] = { C0, C3, 0, C3 | C2 | C0 };

    set_codes(x, C3 | C2 | C0, codes[real_compare(&x->unit, value_of(x, 0), other, is_quiet)]);
    pop(x, pops);
}

static void compare_into_flags(X87 *x, int i, bool is_quiet, int pops)
{
    static const int flags[] = { CC_C, CC_Z, 0, CC_Z | CC_P | CC_C };

    x->env->cc_src = flags[real_compare(&x->unit, value_of(x, 0), value_of(x, i), is_quiet)];
    pop(x, pops);
}

/* The operation of this @number in opcodes, of ST0 and @other. */
static void compute(X87 *x, int number, Real other, int to, int pops)
{
    RealUnit *unit = &x->unit;
    const Real top = value_of(x, 0);

    switch (number) {
    case 0: put_with_precision(x, to, real_add(unit, top, other)); break;
    case 1: put_with_precision(x, to, real_multiply(unit, top, other)); break;
    case 2: compare(x, other, false, 0); break;
    case 3: compare(x, other, false, 1); break;
    case 4: put_with_precision(x, to, real_subtract(unit, top, other)); break;
    case 5: put_with_precision(x, to, real_subtract(unit, other, top)); break;
    case 6: put_with_precision(x, to, real_divide(unit, top, other)); break;
    case 7: put_with_precision(x, to, real_divide(unit, other, top)); break;
    }
    pop(x, pops);
}

static void exchange(X87 *x, int i)
{
    const floatx80 top = bits_of(x, 0), other = bits_of(x, i);

    put_bits(x, 0, other);
    put_bits(x, i, top);
}

static void move_if(X87 *x, int i, int condition, bool is_negated)
{
    static const int flags[] = { CC_C, CC_Z, CC_C | CC_Z, CC_P };
    const floatx80 top = bits_of(x, 0), other = bits_of(x, i);
    const bool holds = cpu_cc_compute_all(x->env, x->env->cc_op) & flags[condition];

    put_bits(x, 0, x->underflows ? indefinite : holds != is_negated ? other : top);
}

static void change_sign(X87 *x, bool is_absolute)
{
    floatx80 bits = bits_of(x, 0);

    if (!is_empty(x, 0)) {
        bits.high = is_absolute ? bits.high & 0x7fff : bits.high ^ 0x8000;
    }
    put_bits(x, 0, bits);
}

static void examine(X87 *x)
{
    static const int codes[] = { C3, C2, C2 | C0, C0, C0, 0 };
    const Real a = real_unpack_extended(x->env->fpregs[x->env->fpstt].d);

    set_codes(x, C3 | C2 | C0, is_empty(x, 0) ? C3 | C0 : a.denormal ? C3 | C2 : codes[a.kind]);
    x->unit.rounded_up = a.negative;
}

static void push_constant(X87 *x, int number)
{
    const Real constants[] = { real_of_integer(1), real_log2_10, real_log2_e, real_pi, real_log10_2, real_ln2, real_of_integer(0) };
    RealUnit silent = x->unit;

    push(x, real_pack_extended(real_round(&silent, constants[number], 64, 80)));
}

static void extract(X87 *x)
{
    Real significand = value_of(x, 0), exponent;

    if (overflows(x)) {
        exponent = significand = real_invalid(&x->unit);
    } else if (!real_is_number(significand)) {
        exponent = significand = real_propagate(&x->unit, significand, significand);
    } else if (significand.kind == REAL_FINITE) {
        real_note_denormals(&x->unit, significand, significand);
        exponent = real_of_integer(significand.exponent);
        significand.exponent = 0;
    } else {
        exponent = real_special(REAL_INFINITE, significand.kind == REAL_ZERO);
        x->unit.flags |= exponent.negative ? REAL_ZERO_DIVIDE : 0;
    }
    put(x, 0, exponent);
    push(x, real_pack_extended(significand));
}

static Real scaled(RealUnit *unit, Real a, Real by)
{
    if (!real_is_number(a) || !real_is_number(by)) {
        return real_propagate(unit, a, by);
    }
    if (by.kind == REAL_INFINITE) {
        return real_multiply(unit, a, by.negative ? real_of_integer(0) : by);
    }
    real_note_denormals(unit, a, by);
    if (by.kind == REAL_FINITE && by.exponent >= 0) {
        const int steps = by.digits >> (127 - MIN(by.exponent, 20)); /* more change nothing */

        a.exponent += by.negative ? -steps : steps;
    }
    return a;
}

/*
 * ST0 - q * ST1, with q chopped or rounded to the nearest integer. C0, C3 and C1 are its bits 2, 1 and 0. If q has more than 64 bits,
 * this is only a step, of as many bits as in AMD's processors, and C2 says so.
 */
static void take_remainder(X87 *x, bool is_nearest)
{
    Real a = value_of(x, 0);
    const Real b = value_of(x, 1);
    const int distance = a.exponent - b.exponent;
    int codes = 0;
    Wide q = 0;

    if (!real_is_number(a) || !real_is_number(b) || a.kind == REAL_INFINITE || b.kind == REAL_ZERO) {
        put(x, 0, real_is_number(a) && real_is_number(b) ? real_invalid(&x->unit) : real_propagate(&x->unit, a, b));
        set_codes(x, C2, 0);
        return;
    }
    real_note_denormals(&x->unit, a, b);
    if (a.kind == REAL_FINITE && b.kind == REAL_FINITE && distance >= -1) {
        const int bits = distance < 64 ? distance : distance % 32 + 32;
        const Wide dividend = a.digits >> (63 - bits), divisor = b.digits >> 63;
        Wide rest = dividend % divisor;

        q = distance < 64 ? dividend / divisor : 0;
        codes = distance < 64 ? 0 : C2;
        if (is_nearest && !codes && 2 * rest + (q & 1) > divisor) {
            rest = divisor - rest;
            a.negative = !a.negative;
            q++;
        }
        a = real_make(a.negative, rest, a.exponent - 64 - bits);
    }
    if (has_no_result(x)) {
        set_codes(x, C2, 0);
        return;
    }
    put(x, 0, a);
    set_codes(x, C3 | C2 | C0, codes | (q & 4 ? C0 : 0) | (q & 2 ? C3 : 0));
    x->unit.rounded_up = q & 1;
}

/* Processors call the result of a function inexact without looking at it. */
static void put_approximation(X87 *x, int i, Real a)
{
    put(x, i, a);
    if (a.kind == REAL_FINITE && !has_no_result(x)) {
        x->unit.flags |= REAL_INEXACT | (real_unpack_extended(bits_of(x, i)).denormal ? REAL_UNDERFLOW : 0);
    }
}

/* Beyond 1 the result is undefined. Processors leave the operand there. */
static Real power_minus_1(RealUnit *unit, Real a)
{
    if (!real_is_number(a)) {
        return real_propagate(unit, a, a);
    }
    real_note_denormals(unit, a, a);
    return a.kind == REAL_FINITE && real_order_of_magnitudes(a, real_of_integer(1)) != REAL_GREATER ? real_exp2_minus_1(a) : a;
}

static void raise_2(X87 *x)
{
    const Real a = value_of(x, 0);

    if (a.kind == REAL_INFINITE && a.negative) {
        put(x, 0, real_of_integer(-1));
    } else {
        put_approximation(x, 0, power_minus_1(&x->unit, a));
    }
}

/* @y * log2(@a), or of 1 + @a. */
static Real logarithm(RealUnit *unit, Real y, Real a, bool adds_1)
{
    const Real whole = adds_1 && a.kind < REAL_INFINITE ? real_sum(a, real_of_integer(1)) : a;
    Real log = whole;

    if (!real_is_number(a) || !real_is_number(y)) {
        return real_propagate(unit, a, y);
    }
    if (whole.kind == REAL_ZERO) {
        return real_divide(unit, real_negate(y), real_of_integer(0));
    }
    if (whole.negative) {
        return real_invalid(unit);
    }
    if (a.kind != REAL_INFINITE) {
        log = a.kind == REAL_ZERO ? a : adds_1 ? real_log2_of_1_plus(a) : real_log2(a);
    }
    log.denormal = a.denormal;
    return real_multiply(unit, y, log);
}

static Real angle(RealUnit *unit, Real y, Real a)
{
    if (!real_is_number(a) || !real_is_number(y)) {
        return real_propagate(unit, a, y);
    }
    real_note_denormals(unit, a, y);
    return real_angle(y, a);
}

typedef enum { SINE, COSINE, SINE_AND_COSINE, TANGENT } Circular;

static void circular(X87 *x, Circular function)
{
    const bool pushes = function >= SINE_AND_COSINE;
    const Real a = value_of(x, 0), one = real_of_integer(1);
    Real first = a, second = one;

    set_codes(x, C2, 0);
    if ((pushes && overflows(x)) || a.kind == REAL_INFINITE) {
        first = second = real_invalid(&x->unit);
    } else if (!real_is_number(a)) {
        first = second = real_propagate(&x->unit, a, a);
    } else if (a.kind == REAL_ZERO) {
        first = function == COSINE ? one : a;
    } else if (a.exponent >= 63) {
        set_codes(x, C2, C2);
        return;
    } else {
        real_note_denormals(&x->unit, a, a);
        first = function == TANGENT ? real_tangent(a) : function == COSINE ? real_cosine(a) : real_sine(a);
        second = function == SINE_AND_COSINE ? real_cosine(a) : one;
    }
    (a.kind == REAL_ZERO ? put : put_approximation)(x, 0, first);
    if (pushes) {
        RealUnit silent = x->unit;

        push(x, real_pack_extended(real_round(&silent, second, 64, 80)));
    }
}

/* Decoding. The translator lets only valid opcodes through. */

/* D9 F0 to D9 FF */
static void function(X87 *x, int number)
{
    RealUnit *unit = &x->unit;
    Real a;

    switch (number) {
    case 0x0: raise_2(x); break;
    case 0x1:
    case 0x9: put_approximation(x, 1, logarithm(unit, value_of(x, 1), value_of(x, 0), number == 0x9)); pop(x, 1); break;
    case 0x2: circular(x, TANGENT); break;
    case 0x3: put_approximation(x, 1, angle(unit, value_of(x, 1), value_of(x, 0))); pop(x, 1); break;
    case 0x4: extract(x); break;
    case 0x5:
    case 0x8: take_remainder(x, number == 0x5); break;
    case 0x6: x->env->fpstt = place(x, 7); break;
    case 0x7: x->env->fpstt = place(x, 1); break;
    case 0xa: put_with_precision(x, 0, real_root(unit, value_of(x, 0))); break;
    case 0xb: circular(x, SINE_AND_COSINE); break;
    case 0xc:
        a = value_of(x, 0);
        real_note_denormals(unit, a, a);
        if (!has_no_result(x)) {
            put_bits(x, 0, real_pack_extended(real_round_to_integer(unit, a)));
        }
        break;
    case 0xd: put(x, 0, scaled(unit, value_of(x, 0), value_of(x, 1))); break;
    case 0xe: circular(x, SINE); break;
    case 0xf: circular(x, COSINE); break;
    }
}

/* @group is, in octal, the last digit of the first byte and the middle digit of the second one. False: C1 stays. */
static bool with_registers(X87 *x, int group, int i)
{
    CPUX86State *env = x->env;

    switch (group) {
    case 000 ... 007: compute(x, group & 7, value_of(x, i), 0, 0); break;
    case 040 ... 047: compute(x, group & 7, value_of(x, i), i, 0); break;
    case 060 ... 067: compute(x, group & 7, value_of(x, i), i, 1); break;
    case 010: push(x, bits_of(x, i)); break;
    case 011: case 051: case 071: exchange(x, i); break;
    case 012: return false; /* FNOP */
    case 013: /* as FSTP, without a look at the tag */
        if (!is_empty(x, 0)) {
            put_bits(x, i, bits_of(x, 0));
        }
        pop(x, 1);
        break;
    case 014:
        if (i < 2) {
            change_sign(x, i == 1);
        } else if (i == 4) {
            compare(x, real_of_integer(0), false, 0);
        } else {
            examine(x);
        }
        break;
    case 015: push_constant(x, i); break;
    case 016: case 017: function(x, (group & 1) << 3 | i); break;
    case 020 ... 023: case 030 ... 033: move_if(x, i, group & 3, group >= 030); return x->underflows;
    case 025: compare(x, value_of(x, 1), true, 2); break;
    case 034: /* the others are for the 8087 and the 287 */
        if (i == 2) {
            env->fpus &= 0x7f00;
        } else if (i == 3) {
            x87_initialize(env);
        }
        return false;
    case 035: case 036: case 075: case 076: compare_into_flags(x, i, group & 1, group >= 070); return x->underflows;
    case 050: case 070: env->fptags[place(x, i)] = 1; pop(x, group == 070); break;
    case 052: case 053: case 072: case 073: put_bits(x, i, bits_of(x, 0)); pop(x, group != 052); break;
    case 054: case 055: compare(x, value_of(x, i), true, group & 1); break;
    case 074: env->regs[R_EAX] = deposit64(env->regs[R_EAX], 0, 16, x87_status(env)); return false;
    }
    return true;
}

/* The same with an operand in memory. The fields of an environment have @field_bytes. */
static bool with_memory(X87 *x, int group, int field_bytes)
{
    const Format format = group >> 4;

    switch (group) {
    case 014: case 054: load_environment(x, field_bytes, group == 054); return false;
    case 016: case 056: store_environment(x, field_bytes, group == 056); return false;
    case 015: x87_set_words(x->env, read_word(x, 0, 2), x87_status(x->env)); return false;
    case 017: write_word(x, 0, 2, x->env->fpuc); return false;
    case 057: write_word(x, 0, 2, x87_status(x->env)); return false;
    case 010: case 030: case 050: case 070: load(x, format); break;
    case 012: case 032: case 052: case 072: store(x, format, 0); break;
    case 013: case 033: case 053: case 073: store(x, format, 1); break;
    case 031: case 051: case 071:
        x->unit.rounding = REAL_CHOP;
        store(x, format == FLOAT64 ? INT64 : format, 1);
        break;
    case 035: load(x, FLOAT80); break;
    case 037: store(x, FLOAT80, 1); break;
    case 074: load(x, DECIMAL); break;
    case 076: store(x, DECIMAL, 1); break;
    case 075: load(x, INT64); break;
    case 077: store(x, INT64, 1); break;
    default: compute(x, group & 7, read_operand(x, format), 0, 0); break;
    }
    return true;
}

void x87_execute(CPUX86State *env, uint32_t opcode, target_ulong address, uint8_t *operand, uintptr_t ra)
{
    const int group = (opcode >> 5 & 070) | (opcode >> 3 & 7);
    const bool has_memory = (opcode & 0xc0) != 0xc0;
    X87 x = { env, { .rounding = env->fpuc >> 10 & 3, .masks = env->fpuc, .is_x87 = true }, address, operand, ra };

    if (!(opcode & X87_DOES_NOT_WAIT)) {
        take_pending(env, ra);
    }
    if (has_memory ? with_memory(&x, group, opcode & X87_SHORT_FIELDS ? 2 : 4) : with_registers(&x, group, opcode & 7)) {
        set_codes(&x, C1, x.unit.rounded_up ? C1 : 0);
    }
    env->fpus |= x.unit.flags;
    note_pending(env);
}

void helper_x87(CPUX86State *env, uint32_t opcode, target_ulong address)
{
    direct_release_x87(env);
    x87_execute(env, opcode, address, NULL, GETPC());
}

/* The same for instructions that write the flags or AX. */
void helper_x87_to_integers(CPUX86State *env, uint32_t opcode)
{
    direct_release_x87(env);
    x87_execute(env, opcode, 0, NULL, GETPC());
}
