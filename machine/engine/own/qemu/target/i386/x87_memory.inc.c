/* The x87's operands in memory. Part of x87_helper.c. */

static uint64_t read_word(X87 *x, int offset, int bytes)
{
    const target_ulong at = x->address + offset;

    if (unlikely(x->operand)) {
        return ldn_le_p(x->operand + offset, bytes);
    }
    return bytes == 8 ? cpu_ldq_data_ra(x->env, at, x->ra)
         : bytes == 4 ? cpu_ldl_data_ra(x->env, at, x->ra) : cpu_lduw_data_ra(x->env, at, x->ra);
}

static void write_word(X87 *x, int offset, int bytes, uint64_t value)
{
    const target_ulong at = x->address + offset;

    if (unlikely(x->operand)) {
        stn_le_p(x->operand + offset, bytes, value);
    } else if (bytes == 8) {
        cpu_stq_data_ra(x->env, at, value, x->ra);
    } else if (bytes == 4) {
        cpu_stl_data_ra(x->env, at, value, x->ra);
    } else {
        cpu_stw_data_ra(x->env, at, value, x->ra);
    }
}

static floatx80 read_extended(X87 *x, int offset)
{
    const uint64_t low = read_word(x, offset, 8);

    return make_floatx80(read_word(x, offset + 8, 2), low);
}

static void write_extended(X87 *x, int offset, floatx80 bits)
{
    write_word(x, offset, 8, bits.low);
    write_word(x, offset + 8, 2, bits.high);
}

static Real read_decimal(X87 *x)
{
    const floatx80 bits = read_extended(x, 0);
    const Wide digits = (Wide)bits.high << 64 | bits.low;
    uint64_t value = 0;
    int i;

    for (i = 17; i >= 0; i--) {
        value = value * 10 + (digits >> 4 * i & 15);
    }
    return real_make(bits.high >> 15, value, 0);
}

static floatx80 to_decimal(X87 *x, Real a)
{
    const int64_t limit = 1000000000000000000, value = real_to_integer(&x->unit, a, 64);
    uint64_t rest = a.negative ? -(uint64_t)value : value;
    Wide digits = 0;
    int i;

    if (value <= -limit || value >= limit) {
        x->unit.flags = (x->unit.flags & STACK_FAULT) | REAL_INVALID;
        x->unit.rounded_up = false;
        return indefinite;
    }
    for (i = 0; rest; i++, rest /= 10) {
        digits |= (Wide)(rest % 10) << 4 * i;
    }
    return make_floatx80(a.negative << 15 | (uint16_t)(digits >> 64), digits);
}

static Real read_operand(X87 *x, Format format)
{
    const int bits = 8 * format_bytes[format];
    uint64_t word;

    if (format == DECIMAL) {
        return read_decimal(x);
    }
    word = read_word(x, 0, format_bytes[format]);
    return format == FLOAT32 || format == FLOAT64 ? real_unpack(word, bits) : real_of_integer(sextract64(word, 0, bits));
}

static void load(X87 *x, Format format)
{
    Real a;

    if (format == FLOAT80) {
        push(x, read_extended(x, 0));
        return;
    }
    a = read_operand(x, format);
    real_note_denormals(&x->unit, a, a);
    x->unit.masks |= REAL_DENORMAL; /* such an operand is loaded in either case */
    push(x, real_pack_extended(real_is_number(a) ? a : real_propagate(&x->unit, a, a)));
}

static void store(X87 *x, Format format, int pops)
{
    const int bytes = format_bytes[format];
    Real a = value_of(x, 0);
    floatx80 bits = { 0 };

    if (likely(!x->operand)) {
        x86_probe(x->env, x->address, bytes, MMU_DATA_STORE, x->ra);
    }
    if (format == FLOAT80) {
        bits = bits_of(x, 0);
    } else if (format == DECIMAL) {
        bits = to_decimal(x, a);
    } else if (format == FLOAT32 || format == FLOAT64) {
        a = real_is_number(a) ? real_round(&x->unit, a, format == FLOAT32 ? 24 : 53, 8 * bytes) : real_propagate(&x->unit, a, a);
    } else {
        bits.low = real_to_integer(&x->unit, a, 8 * bytes);
    }
    if (x->unit.flags & ~x->unit.masks & (REAL_INVALID | REAL_OVERFLOW | REAL_UNDERFLOW)) {
        x->unit.flags &= ~REAL_INEXACT;
        x->unit.rounded_up = false;
        return;
    }
    if (bytes == 10) {
        write_extended(x, 0, bits);
    } else {
        write_word(x, 0, bytes, format == FLOAT32 || format == FLOAT64 ? real_pack(a, 8 * bytes) : bits.low);
    }
    pop(x, pops);
}

static uint16_t tag_word(CPUX86State *env)
{
    int word = 0, i;

    for (i = 0; i < 8; i++) {
        const Real a = real_unpack_extended(env->fpregs[i].d);

        word |= (env->fptags[i] ? 3 : a.kind == REAL_ZERO ? 1 : a.kind != REAL_FINITE || a.denormal ? 2 : 0) << 2 * i;
    }
    return word;
}

/* The environment is seven fields of @bytes, and the registers may follow it. */
static void store_environment(X87 *x, int bytes, bool with_registers)
{
    CPUX86State *env = x->env;
    const uint32_t ones = 0xffff0000;
    const uint32_t fields[] = { ones | env->fpuc, ones | x87_status(env), ones | tag_word(env), env->fpip, env->fpcs, env->fpdp,
                                ones | env->fpds };
    int i;

    x86_probe(env, x->address, 7 * bytes + (with_registers ? 80 : 0), MMU_DATA_STORE, x->ra);
    for (i = 0; i < 7; i++) {
        write_word(x, i * bytes, bytes, fields[i]);
    }
    if (!with_registers) {
        x87_set_words(env, env->fpuc | REAL_EXCEPTIONS, x87_status(env));
        return;
    }
    for (i = 0; i < 8; i++) {
        write_extended(x, 7 * bytes + 10 * i, ST(i));
    }
    x87_initialize(env);
}

static void load_environment(X87 *x, int bytes, bool with_registers)
{
    CPUX86State *env = x->env;
    uint32_t fields[7];
    floatx80 registers[8];
    int i;

    for (i = 0; i < 7; i++) {
        fields[i] = read_word(x, i * bytes, bytes);
    }
    for (i = 0; with_registers && i < 8; i++) {
        registers[i] = read_extended(x, 7 * bytes + 10 * i);
    }
    x87_set_words(env, fields[0], fields[1]);
    env->fpip = fields[3];
    env->fpcs = fields[4];
    env->fpdp = fields[5];
    env->fpds = fields[6];
    for (i = 0; i < 8; i++) {
        env->fptags[i] = (fields[2] >> 2 * i & 3) == 3;
        if (with_registers) {
            ST(i) = registers[i];
        }
    }
}
