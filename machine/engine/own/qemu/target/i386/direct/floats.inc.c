/* Floating point for which the host's own instruction will not do, because makers differ in it, or because the guest wants a trap. */

static bool may_trap(const Block *b, const Insn *insn)
{
    return b->has_traps && insn->form && (insn->form->flags & FORM_MXCSR);
}

/* In a careful form, where @rm is memory or the home of a general register. A fused product is done afterwards, and others are checked. */
static void call_for_floats(Block *b, const Insn *insn, Operand rm)
{
    if (insn->rm != NONE && (insn->rm_use & OPERAND_GENERAL)) {
        load(b, A, rm);
        rm = FRAME(value);
        store(b, rm, A);
    } else if (insn->rm != NONE) {
        rm = FIELD(b->env->xmm_regs[insn->rm]);
    }
    emit(b, X_LEA | WIDE, T, rm);
    if (insn->form->kind == VECTOR_FMA) {
        call_stub(b, insn, b->stubs->fuse, request_for(insn));
    } else {
        call_stub(b, insn, b->stubs->check_floats, (Request){ .vex = vex_code_of(insn) });
    }
}

/* The host has computed under the stand-in. Software decides what a new flag means. */
static void give_up_on_new_flags(Block *b, const Insn *insn)
{
    emit(b, X_VMXCSR, DO_STMXCSR, FRAME(value));
    emit(b, X_LOAD, A, FRAME(value));
    emit(b, X_CMP, A, FRAME(stand_in));
    give_up_if(b, insn, IF_NE);
}

/* Sets ZF if all three operands are finite: each of their exponents lacks a bit. */
static void test_finite(Block *b, const Insn *insn, Operand rm)
{
    const bool is_double = insn->code & WIDE, is_scalar = insn->form->flags & FORM_SCALAR;
    const Operand exponents = FIELD(b->env->direct->exponents[is_double]);
    const Code ymm = insn->code & YMM;
    const int least = take_vector(b, insn, CPU_NB_REGS), next = take_vector(b, insn, least);

    if (rm.is_memory) {
        emit(b, X_VLOAD | (!is_scalar ? ymm : is_double ? P_F2 : P_F3), least, rm);
    }
    emit(b, X_VANDN | ymm | (rm.is_memory ? least : rm.base) << VVVV_SHIFT, least, exponents);
    for (int i = 0; i < 2; i++) {
        emit(b, X_VANDN | ymm | (i ? insn->reg : insn->vvvv) << VVVV_SHIFT, next, exponents);
        emit(b, X_VPMINUD | ymm | least << VVVV_SHIFT, least, in(next));
    }
    emit(b, X_VPCMPEQD | ymm | least << VVVV_SHIFT, least, FIELD(b->env->direct->zeros));
    emit(b, X_VMOVMSK | ymm | (is_double ? P_66 : 0), A, in(least));
    test_byte(b, in(A), is_scalar ? 1 : 0xff);
}

/*
 * Makers may differ in which of several NaNs a fused product keeps, and in whether 0 * infinity + NaN is invalid. A host that fails its
 * trial gets finite operands only, as does a careful form under uc_eager(). There this returns a jump that must skip the instruction.
 */
static uint8_t *guard_fused(Block *b, const Insn *insn, Operand rm)
{
    uint8_t *ordinary, *done;

    test_finite(b, insn, rm);
    if (!b->is_careful) {
        give_up_if(b, insn, IF_NE);
        return NULL;
    }
    ordinary = skip(b, X_JCC_SHORT | IF_E);
    call_for_floats(b, insn, rm);
    done = skip(b, X_JMP_SHORT);
    land(b, ordinary);
    return done;
}

/* Of two NaNs, an ordinary sum keeps the first one on all hosts. @even may be @a or @rm, and @odd must be neither. */
static void emit_neighbours(Block *b, Code code, int to, int a, Operand rm, int even, int odd)
{
    const Code shuffle = X_VSHUFFLE | (code & (PREFIX | YMM));

    emit_binary(b, shuffle, odd, a, rm);
    out(b, code & P_66 ? 0x0f : 0xdd, 1);
    emit_binary(b, shuffle, even, a, rm);
    out(b, code & P_66 ? 0x00 : 0x88, 1);
    emit_binary(b, code, to, even, in(odd));
}

static void emit_horizontal(Block *b, const Insn *insn, Operand rm)
{
    const Code shape = (insn->code & YMM) | ((insn->code & PREFIX) == P_66 ? P_66 : 0);
    const int even = take_vector(b, insn, CPU_NB_REGS);

    emit_neighbours(b, (insn->code & 1 ? X_VSUB : X_VADD) | shape, insn->reg, insn->vvvv, rm, even, take_vector(b, insn, even));
}

/* The steps of dot_product() in sse_float_helper.c. */
static void emit_dot_product(Block *b, const Insn *insn, Operand rm)
{
    const bool is_double = insn->code & 1;
    const Code ymm = insn->code & YMM, shape = ymm | (is_double ? P_66 : 0);
    const int zero = take_vector(b, insn, CPU_NB_REGS), sum = take_vector(b, insn, zero), other = take_vector(b, insn, sum);
    const Code select = (X_VBLEND + is_double) | ymm;

    emit_binary(b, X_VXOR, zero, zero, in(zero));
    emit_binary(b, select, sum, zero, in(insn->vvvv));
    out(b, (insn->immediate >> 4) * 0x11, 1);
    emit_binary(b, select, other, zero, rm);
    out(b, (insn->immediate >> 4) * 0x11, 1);
    emit_binary(b, X_VMUL | shape, sum, sum, in(other));
    for (int stage = is_double; stage < 2; stage++) {
        emit_neighbours(b, X_VADD | shape, sum, sum, in(sum), sum, other);
    }
    emit_binary(b, select, insn->reg, zero, in(sum));
    out(b, (insn->immediate & 15) * 0x11, 1);
}

/* Four floats, by way of doubles. For no float do the three roundings change the result. */
static void emit_reciprocal_roots(Block *b, int vector, int ones)
{
    emit(b, X_VCONVERT | YMM, vector, in(vector));
    emit(b, X_VSQRT | P_66 | YMM, vector, in(vector));
    emit(b, X_VDIV | P_66 | YMM | ones << VVVV_SHIFT, vector, in(vector));
    emit(b, X_VCONVERT | P_66 | YMM, vector, in(vector));
}

/* As estimate() in sse_float_helper.c: all digits, under an MXCSR of its own. That keeps the flags: hosts are slow to change them. */
static void emit_estimate(Block *b, const Insn *insn, Operand rm)
{
    const bool is_scalar = insn->form->flags & FORM_SCALAR, of_root = !(insn->code & 1);
    const Code ymm = insn->code & YMM;
    const int value = take_vector(b, insn, CPU_NB_REGS), ones = take_vector(b, insn, value);

    emit(b, X_VLOAD | (is_scalar && rm.is_memory ? P_F3 : ymm), value, rm);
    emit(b, X_VMXCSR, DO_STMXCSR, FRAME(value));
    emit(b, X_MOVZX_BYTE, A, FRAME(value));
    compute(b, DO_OR, 0, in(A), MXCSR_DAZ | MXCSR_MASKS | MXCSR_FZ);
    emit(b, X_STORE, A, FIELD(b->env->direct->mxcsr_of_estimates));
    emit(b, X_VMXCSR, DO_LDMXCSR, FIELD(b->env->direct->mxcsr_of_estimates));
    if (!of_root) {
        emit(b, X_VBROADCAST | ymm, ones, FIELD(b->env->direct->float_one));
        emit(b, X_VDIV | ymm | ones << VVVV_SHIFT, value, in(value));
    } else {
        const int upper = ymm ? take_vector(b, insn, ones) : NONE;

        emit(b, (X_VBROADCAST + 1) | YMM, ones, FIELD(b->env->direct->double_one));
        if (ymm) {
            emit_with(b, X_VEXTRACT, value, in(upper), 1, 1);
            emit_reciprocal_roots(b, upper, ones);
        }
        emit_reciprocal_roots(b, value, ones);
        if (ymm) {
            emit_with(b, X_VINSERT | value << VVVV_SHIFT, value, in(upper), 1, 1);
        }
    }
    emit(b, X_VMXCSR, DO_LDMXCSR, FRAME(value));
    emit(b, X_VLOAD | (is_scalar ? P_F3 | insn->vvvv << VVVV_SHIFT : ymm), insn->reg, in(value));
}
