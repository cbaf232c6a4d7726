/*
 * Where the manuals leave room, a host gets an instruction only after a trial: at the edges of its operands, it must give the bits of
 * our software, undefined ones too. A process tries each instruction once.
 */

enum { UNTRIED, AGREES, DIFFERS };

/* What the code of a trial gets in RDI. */
typedef struct Trial {
    X87Image image;
    uint32_t mxcsr;
    uint64_t flags, rax;
    uint8_t operand[16];
    uint64_t vectors[3][4];
} Trial;

#define TRIAL(field) at(R_EDI, offsetof(Trial, field))

/* The code lies where that of the block is about to. */
static void run_trial(Block *b, Trial *trial)
{
    ((void (*)(Trial *))tcg_running(b->env->uc->tcg_ctx, b->tb->tc.ptr))(trial);
}

static void emit_x87_trial(Block *b, const Insn *insn)
{
    emit(b, X_X87_STATE, DO_FRSTOR, TRIAL(image));
    emit(b, X_GROUP_5, DO_PUSH, TRIAL(flags));
    emit_code(b, X_POPF, 0);
    load_constant(b, A, 0);
    emit(b, insn->code, insn->reg, insn->rm == NONE ? TRIAL(operand) : in(insn->rm));
    store(b, TRIAL(rax), A);
    emit_code(b, X_PUSHF, 0);
    emit_short(b, X_POP, A);
    store(b, TRIAL(flags), A);
    emit(b, X_X87_STATE, DO_FNSAVE, TRIAL(image));
    emit_code(b, X_RET, 0);
}

static bool x87_agrees(Block *b, const Insn *insn, CPUX86State *env)
{
    /* Zero, three numbers, the largest, the least normal, two denormals, an unnormal, infinity and two NaNs. The last one is empty. */
    static const floatx80 values[] = {
        { 0, 0x8000 }, { 3ull << 62, 0x3fff }, { 0xaaaaaaaaaaaaaaab, 0xc002 }, { 1ull << 63, 0x400e }, { UINT64_MAX, 0x7ffe },
        { 1ull << 63, 1 }, { 5, 0x8000 }, { 3ull << 62, 0 }, { 1ull << 62, 0x3fff }, { 1ull << 63, 0x7fff }, { 7ull << 61, 0x7fff },
        { 5ull << 61, 0xffff }, { 1ull << 63, 0x3fff },
    };
    /* Each is of one kind as a double and, in its lower half, as a float. */
    static const uint64_t operands[] = { 0, 0x3ff800003fc00003, 0x8000000080000001, 0x7ff0000000000000, 0x7f800000, 0x7ff800007fc0ffff,
                                         0xfff00000ff800001 };
    static const uint16_t controls[] = { 0x037f, 0x0a7f, 0x0c7f };
    const int kinds = ARRAY_SIZE(values);

    emit_x87_trial(b, insn);
    for (int n = 0; n < kinds * kinds * ARRAY_SIZE(controls); n++) {
        const int top = n % kinds, other = n / kinds % kinds, chance = n * TB_JMP_HASH >> 16;
        Trial host = { .flags = chance & 1 ? ALL_FLAGS : 0 }, ours;

        x87_set_words(env, controls[n / kinds / kinds], chance & 2 ? 0x4700 : 0);
        for (int i = 0; i < 8; i++) {
            ST(i) = values[i ? other : top];
            env->fptags[i] = i < 2 ? (i ? other : top) == kinds - 1 : (chance & 12) != 0;
        }
        memcpy(host.operand, &values[other], 10);
        if (insn->rm_size != 10) {
            stq_le_p(host.operand, operands[other % ARRAY_SIZE(operands)] | (loads_control(insn) ? X87_MASKS : 0));
        }
        to_image(env, &host.image);
        ours = host;
        env->cc_op = CC_OP_EFLAGS;
        env->cc_src = host.flags;
        env->regs[R_EAX] = 0;
        x87_execute(env, x87_opcode(insn), 0, ours.operand, 0);
        to_image(env, &ours.image);
        ours.flags = env->cc_src;
        ours.rax = env->regs[R_EAX];

        run_trial(b, &host);
        from_image(env, &host.image);
        to_image(env, &host.image);
        host.flags &= ALL_FLAGS;
        if (memcmp(&host, &ours, sizeof(host))) {
            return false;
        }
    }
    return true;
}

/* Its registers are 0, 1 and 2. */
static void emit_vector_trial(Block *b, const Insn *insn)
{
    emit(b, X_VMXCSR, DO_LDMXCSR, TRIAL(mxcsr));
    for (int i = 0; i < 3; i++) {
        emit(b, X_VLOAD | YMM, i, TRIAL(vectors[i]));
    }
    emit_with(b, insn->code | insn->vvvv << VVVV_SHIFT, 0, in(2), insn->immediate, insn->immediate_bytes);
    emit(b, X_VSTORE | YMM, insn->form->rm & WRITES ? 2 : 0, TRIAL(vectors[0]));
    emit(b, X_VMXCSR, DO_STMXCSR, TRIAL(mxcsr));
    emit_code(b, X_VZEROUPPER, 0);
    emit_code(b, X_RET, 0);
}

static bool vector_agrees(Block *b, const Insn *insn, CPUX86State *env)
{
    /* Zero, a number, a denormal, the least normal, the largest, infinity of either sign, and two NaNs */
    static const uint64_t doubles[] = { 0, 0xbff8000000000001, 5, 1ull << 52, 0x7fefffffffffffff, 0x7ffull << 52, 0xfffull << 52,
                                        0x7ff8000000000000, 0xfff0000000000010 };
    static const uint32_t floats[] = { 0, 0xbfc00001, 5, 1 << 23, 0x7f7fffff, 0x7f800000, 0xff800000, 0x7fc00000, 0xff800010 };
    /* Two halves each; and as floats, those that are about the least and the largest halves. */
    static const uint32_t halves[] = { 0x00018001, 0x7c01fe00, 0x7c003c00, 0x33800000, 0x33000001, 0x387fe000, 0x387ff000, 0x477ff000, 0 };
    const int kinds = ARRAY_SIZE(floats), is_fused = insn->form->kind == VECTOR_FMA;
    const uint32_t before = __builtin_ia32_stmxcsr();

    emit_vector_trial(b, insn);
    for (int n = 0; n < 2 * (is_fused ? kinds * kinds * kinds : 2 * kinds); n++) {
        Trial host = { .mxcsr = MXCSR_MASKS | (n & 1 ? MXCSR_DAZ | MXCSR_FZ : 0) };
        const ZMMReg *result = is_fused ? &env->xmm_regs[0] : &env->xmm_t1;

        for (int i = 0, rest = n / 2; i < 3; i++, rest /= is_fused ? kinds : 1) {
            const int kind = rest % kinds, mark = kind >= kinds - 2 ? i : 0; /* each operand has other NaNs */
            const uint64_t word = insn->code & WIDE ? doubles[kind] + mark
                                                    : (!is_fused && rest >= kinds ? halves[kind] : floats[kind] + mark) * 0x100000001ull;

            for (int j = 0; j < 4; j++) {
                host.vectors[i][j] = env->xmm_regs[i].ZMM_Q(j) = word;
            }
        }
        env->mxcsr = host.mxcsr;
        if (is_fused) {
            x86_fma(env, insn->code & 0xff, insn->code & WIDE, false, &env->xmm_regs[0], &env->xmm_regs[1], &env->xmm_regs[2], 0);
        } else {
            x86_floats(env, vex_code_of(insn), false, &env->xmm_regs[insn->form->rm & WRITES ? 0 : 2], 0);
        }
        run_trial(b, &host);
        __builtin_ia32_ldmxcsr(before);
        if (memcmp(host.vectors[0], result, sizeof(host.vectors[0])) || host.mxcsr != env->mxcsr) {
            return false;
        }
    }
    return true;
}

static QEMU_NOINLINE bool agrees(Block *b, const Insn *insn)
{
    CPUX86State env = { 0 };

    direct_release_x87(b->env);
    write_in_line(b, b->tb->tc.ptr);
    return (insn->kind == X87 ? x87_agrees : vector_agrees)(b, insn, &env);
}

static bool needs_trial(const Insn *insn)
{
    const Code code = insn->code & ~YMM;

    return insn->kind == X87 || (insn->kind == VECTOR && (insn->form->kind == VECTOR_FMA || code == X_VCVTPH2PS || code == X_VCVTPS2PH));
}

/* One instruction stands for all that differ from it only in their registers, or in their length. */
static bool passes_trial(Block *b, const Insn *insn)
{
    static uint8_t of_x87[8 << 8], of_vectors[2][256];
    Insn sample = *insn;
    uint8_t *verdict;

    if (insn->kind == X87) {
        const int group = x87_group(insn);
        const bool names_register = (group < 012 || group > 017) && group != 034 && group != 074;

        sample.rm = insn->rm != NONE && names_register ? 1 : insn->rm;
        verdict = &of_x87[x87_opcode(&sample) % ARRAY_SIZE(of_x87)];
    } else {
        sample.code &= ~YMM;
        sample.vvvv = insn->form->vvvv ? 1 : 0;
        sample.immediate = 4; /* it rounds as MXCSR says */
        verdict = &of_vectors[(insn->code & WIDE) != 0][insn->code & 0xff];
    }
    if (atomic_read(verdict) == UNTRIED) {
        atomic_set(verdict, agrees(b, &sample) ? AGREES : DIFFERS);
    }
    return atomic_read(verdict) == AGREES;
}

/* Whether this host may execute what decode() has accepted. */
static bool admit(Block *b, Insn *insn)
{
    if (!host_executes(b, insn)) {
        return false;
    }
    /* The stand-in is not the guest's MXCSR, and FZ does not apply to halves. */
    if (b->has_traps && insn->kind == VECTOR && (insn->form->kind == VECTOR_MXCSR || (insn->code & ~YMM) == X_VCVTPS2PH)) {
        return false;
    }
    insn->may_give_up |= may_trap(b, insn);
    if (needs_trial(insn) && !passes_trial(b, insn)) {
        insn->is_guarded = insn->may_give_up = true;
        return insn->kind == VECTOR && insn->form->kind == VECTOR_FMA;
    }
    return true;
}
