/*
 * Vector instructions. The host executes the form with VEX, on the registers with the guest's numbers, and under the guest's MXCSR.
 * That masks all exceptions, or the block would have HF_SSE_TRAPS_MASK.
 */

static void save_vector(Block *b, int reg)
{
    if (b->unsaved[reg]) {
        emit(b, X_VSTORE | (b->unsaved[reg] == 32 ? YMM : 0), reg, FIELD(b->env->xmm_regs[reg]));
        b->unsaved[reg] = 0;
    }
}

static void save_vectors(Block *b)
{
    for (int reg = 0; (ldq_he_p(b->unsaved) | ldq_he_p(b->unsaved + 8)) != 0; reg++) {
        save_vector(b, reg);
    }
}

static void release_vectors(Block *b)
{
    save_vectors(b);
    memset(b->loaded, 0, sizeof(b->loaded));
}

static int fetch_vector(Block *b, const Insn *insn, int reg, int use, int bytes)
{
    if (use & OPERAND_GENERAL) {
        return fetch(b, reg, use, A);
    }
    if ((use & READS) && b->loaded[reg] < bytes) {
        save_vector(b, reg);
        emit(b, X_VLOAD | (bytes == 32 ? YMM : 0), reg, FIELD(b->env->xmm_regs[reg]));
        b->loaded[reg] = bytes;
    }
    if ((use & WRITES) && insn->is_sse && b->unsaved[reg] == 32) {
        save_vector(b, reg); /* the guest's upper half stays, and the host's does not */
    }
    return reg;
}

static void put_back_vector(Block *b, const Insn *insn, int reg, int use, int host)
{
    if (use & OPERAND_GENERAL) {
        put_back(b, reg, use, host);
    } else if (use & WRITES) {
        b->loaded[reg] = b->unsaved[reg] = insn->is_sse ? 16 : 32;
    }
}

/* A vector that the instruction does not use, below @limit. No vector is unsaved. */
static int take_vector(Block *b, const Insn *insn, int limit)
{
    do {
        limit--;
    } while (limit == insn->reg || limit == insn->vvvv || limit == insn->rm);
    b->loaded[limit] = 0;
    return limit;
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
 * Makers may differ in which of several NaNs a fused product keeps, and in whether 0 * infinity + NaN is invalid. So the host gets
 * finite operands only. In the careful form, this returns a jump that must skip the instruction.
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
    emit(b, X_LEA | WIDE, T, rm.is_memory ? rm : FIELD(b->env->xmm_regs[insn->rm]));
    call_stub(b, insn, b->stubs->fuse, request_for(insn));
    done = skip(b, X_JMP_SHORT);
    land(b, ordinary);
    return done;
}

/* Other threads of the host could see a non-temporal store late. */
static Code temporal(Code code)
{
    return (code & OPCODE) == 0x12b || (code & OPCODE) == 0x1e7 ? X_VSTORE | (code & YMM) : code;
}

static void emit_vector(Block *b, const Insn *insn, Operand rm)
{
    const VectorForm *form = insn->form;
    const int bytes = insn->code & YMM ? 32 : 16;
    const int xmm0_use = form->kind == VECTOR_STRINGS && !(insn->code & 1) ? WRITES : 0;
    uint8_t *done = NULL;
    int reg;

    if (form->kind == VECTOR_ZERO) {
        release_vectors(b);
        go(b, X_CALL, b->stubs->zero_upper);
        return;
    }
    reg = fetch_vector(b, insn, insn->reg, form->reg, bytes);
    fetch_vector(b, insn, insn->vvvv, form->vvvv, bytes);
    fetch_vector(b, insn, insn->immediate >> 4, form->flags & FORM_IS4 ? READS : 0, bytes);
    fetch_vector(b, insn, 0, xmm0_use, bytes);
    if (insn->rm != NONE) {
        rm = in(fetch_vector(b, insn, insn->rm, form->rm, MAX(insn->rm_size, 16)));
    }
    if (form->kind == VECTOR_STRINGS) {
        load(b, A, home(R_EAX));
    } else if (form->kind == VECTOR_FMA) {
        done = guard_fused(b, insn, rm);
    }
    emit_with(b, temporal(insn->code) | insn->vvvv << VVVV_SHIFT, reg, rm, insn->immediate, insn->immediate_bytes);
    put_back_vector(b, insn, insn->reg, form->reg, reg);
    put_back_vector(b, insn, insn->vvvv, form->vvvv, NONE);
    put_back_vector(b, insn, insn->rm, insn->rm == NONE ? 0 : form->rm, rm.base);
    put_back_vector(b, insn, 0, xmm0_use, NONE);
    if (b->is_careful) {
        release_vectors(b);
    }
    if (done) {
        land(b, done);
    }
}
