/*
 * The host computes the guest's flags, but lookups overwrite them. So an instruction saves its flags in the frame if anybody may see
 * them after that. What the manuals leave undefined gets the value of cc_helper.c, never the host's.
 */

static void plan_flags(Block *b)
{
    bool saved = true, read = false; /* how what follows needs them */

    for (Insn *insn = b->insns + b->count; insn-- > b->insns;) {
        const int uses = b->is_careful ? insn->memory.use | insn->stack.use : 0;

        saved |= read && (uses & WRITES); /* see end_store() */
        insn->must_save = saved;
        insn->must_compute = saved || read;
        if (insn->effect != FLAGS_KEPT) {
            saved = insn->must_compute && insn->effect < FLAGS_BUT_CARRY;
            read = insn->must_compute && insn->effect == FLAGS_BUT_CARRY;
        }
        read |= insn->reads_flags;
        saved |= insn->may_give_up || (insn > b->insns && insn[-1].ends_block) || uses || (b->is_careful && insn->has_service) || insn->kind == PUSH_FLAGS;
    }
}

/* Saves the host's flags. Those that are not @defined become 0. */
static void save_flags(Block *b, int defined)
{
    const int by_overflow = defined & CC_O ? 0 : CC_O | CC_A;

    emit_code(b, X_LAHF, 0);
    if (defined & CC_O) {
        emit(b, X_SETCC | IF_O, 0, FRAME(overflow));
    } else {
        emit_with(b, X_SET_BYTE, 0, FRAME(overflow), CC_A, 1);
    }
    b->host_flags = defined;
    if ((defined | by_overflow) != ALL_FLAGS) {
        compute_byte(b, DO_AND, in(AH), defined);
        b->host_flags = 0;
    }
    emit(b, X_STORE_BYTE, AH, FRAME(flags));
}

enum { LOGIC_FLAGS = ALL_FLAGS & ~(CC_O | CC_A) };

/* The host has all flags of @insn. */
static void save_flags_of(Block *b, const Insn *insn)
{
    save_flags(b, insn->effect == FLAGS_LOGIC ? LOGIC_FLAGS : ALL_FLAGS);
}

/* Saves the host's CF alone. */
static void save_carry(Block *b)
{
    emit(b, X_MOVZX_BYTE, A, FRAME(flags));
    emit(b, X_SHIFT_BYTE_ONCE, DO_RCR, in(A));
    emit(b, X_SHIFT_BYTE_ONCE, DO_ROL, in(A));
    emit(b, X_STORE_BYTE, A, FRAME(flags));
    b->host_flags = CC_C;
}

static void save_carry_and_overflow(Block *b)
{
    emit(b, X_SETCC | IF_B, 0, in(A));
    emit(b, X_SETCC | IF_O, 0, in(AH));
    compute_byte(b, DO_AND, FRAME(flags), ~CC_C);
    emit(b, X_OR_TO_BYTE, A, FRAME(flags));
    compute_byte(b, DO_AND, FRAME(overflow), CC_A);
    emit(b, X_OR_TO_BYTE, AH, FRAME(overflow));
}

/* The host gets at least these @flags. It changes A. */
static void restore_flags(Block *b, int flags)
{
    if (!(flags & ~b->host_flags)) {
        return;
    }
    if (b->unsaved_flags) {
        rely_on_formula(b);
        recompute_flags(b);
        return;
    }
    if (flags == CC_C) {
        emit(b, X_MOVZX_BYTE, A, FRAME(flags));
        emit(b, X_SHIFT_ONCE, DO_SHR, in(A));
        b->host_flags = CC_C;
        return;
    }
    emit(b, X_MOVZX_BYTE, A, FRAME(overflow));
    emit(b, X_SHIFT_ONCE, DO_ROR, in(A)); /* OF is whether the two highest bits differ */
    emit(b, X_LOAD_BYTE, AH, FRAME(flags));
    emit_code(b, X_SAHF, 0);
    b->host_flags = ALL_FLAGS;
}

static int flags_of_condition(Code code)
{
    static const int flags[] = { CC_O, CC_C, CC_Z, CC_C | CC_Z, CC_S, CC_P, CC_S | CC_O, CC_S | CC_O | CC_Z };

    return flags[code >> 1 & 7];
}

/* The host's condition that stands for the guest's in @code. It changes A. */
static int condition(Block *b, Code code)
{
    const int flags = flags_of_condition(code);

    if ((flags & ~b->host_flags) && !(flags & CC_O) && !b->unsaved_flags) {
        test_byte(b, FRAME(flags), flags);
        b->host_flags = 0;
        return IF_NE ^ (code & 1);
    }
    restore_flags(b, flags);
    return code & 15;
}

/* The host has executed @insn, and its results are in their places. */
static void finish_flags(Block *b, Insn *insn)
{
    if (insn->effect == FLAGS_KEPT || insn->effect == FLAGS_SOME) {
        return;
    }
    if (insn->effect != FLAGS_SPOILED) {
        b->unsaved_flags = is_lazy(insn) ? insn : NULL;
        b->written = 0;
    }
    b->host_flags = 0;
    switch (insn->must_compute ? insn->effect : FLAGS_SPOILED) {
    case FLAGS_OF_RESULT:
        compute(b, DO_CMP, prefix_for(insn->size), home(insn->reg), 0);
        /* fall through */
    case FLAGS_BUT_CARRY:
    case FLAGS_EXACT:
    case FLAGS_LOGIC:
        if (insn->must_save && !is_lazy(insn)) {
            save_flags_of(b, insn);
        }
        b->host_flags = ALL_FLAGS;
        break;
    case FLAGS_OF_PRODUCT:
        emit(b, X_SETCC | IF_O, 0, FRAME(overflow));
        compute(b, DO_CMP, prefix_for(insn->size), home(insn->reg_use ? insn->reg : R_EAX), 0);
        emit_code(b, X_LAHF, 0);
        emit(b, X_OR_BYTE, AH, FRAME(overflow));
        emit(b, X_STORE_BYTE, AH, FRAME(flags));
        break;
    case FLAGS_OF_COUNT: save_flags(b, CC_Z | CC_C); break;
    case FLAGS_OF_BITS: save_flags(b, CC_S | CC_Z | CC_C); break;
    case FLAGS_OF_SHIFT: save_flags(b, insn->reg == DO_SHL || insn->immediate == 1 ? LOGIC_FLAGS | CC_O : LOGIC_FLAGS); break;
    default: break;
    }
}
