/* The instructions of the x87 and of MMX. x87_state.inc.c says where their registers are. */

static uint32_t x87_opcode(const Insn *insn)
{
    const int group = x87_group(insn);
    const bool waits = insn->immediate || !is_x87_control(insn) || group == 015;

    return (insn->code & 7) << 8 | insn->reg << 3 | (insn->rm == NONE ? 0 : 0xc0 | insn->rm) | (waits ? 0 : X87_DOES_NOT_WAIT);
}

/* The quick form looks once at what the host's x87 has. */
static void plan_x87(Block *b)
{
    Kind known = NOTHING;

    for (Insn *insn = b->insns; insn < b->insns + b->count; insn++) {
        if ((insn->kind == X87 || insn->kind == MMX) && insn->kind != known) {
            insn->is_guarded = insn->may_give_up = true;
            known = insn->kind;
        }
    }
}

/* Sets ZF if the host's x87 is ready for @insn. */
static void test_x87(Block *b, const Insn *insn)
{
    compute_byte(b, DO_CMP, FIELD(b->env->direct->x87), insn->kind == X87 ? X87_GUESTS : X87_MMX);
    b->host_flags = 0;
}

/* Sets ZF if the control word at @rm masks all exceptions. */
static void test_masks(Block *b, Operand rm)
{
    emit(b, X_MOVZX_BYTE, A, rm);
    emit(b, X_GROUP_3, DO_NOT, in(A));
    test_byte(b, in(A), X87_MASKS);
}

static bool loads_control(const Insn *insn)
{
    return insn->rm == NONE && x87_group(insn) == 015;
}

static void emit_x87_on_host(Block *b, const Insn *insn, Operand rm)
{
    restore_flags(b, insn->reads_flags ? CC_C | CC_Z | CC_P : 0);
    if (insn->also_writes) {
        emit_with_rax(b, insn->code, insn->reg, rm);
    } else if (insn->immediate) {
        emit_code(b, X_NOP, 0); /* a fault finds its instruction by its place in the quick form */
    } else {
        emit(b, insn->code, insn->reg, rm);
    }
    if (insn->effect == FLAGS_SOME && insn->must_compute) {
        save_flags(b, ALL_FLAGS);
    } else if (insn->effect == FLAGS_SOME) {
        b->host_flags = 0;
    }
}

/* The host executes it only if it cannot fault, because its x87 could not take that back. */
static void emit_x87_carefully(Block *b, const Insn *insn)
{
    const Access *access = &insn->memory;
    uint8_t *in_software[3] = { 0 }, *done;

    test_x87(b, insn);
    in_software[0] = skip(b, X_JCC_SHORT | IF_NE);
    if (access->use) {
        emit_address(b, insn, access, 0);
        call_stub(b, insn, b->stubs->try_access[b->is_user][access->use == WRITES], request_for_access(insn, access));
        emit(b, X_TEST | WIDE, T, in(T));
        in_software[1] = skip(b, X_JCC_SHORT | IF_E);
    }
    if (loads_control(insn)) {
        test_masks(b, at(T, 0));
        in_software[2] = skip(b, X_JCC_SHORT | IF_NE);
    }
    emit_x87_on_host(b, insn, access->use ? at(T, 0) : in(insn->rm));
    done = skip(b, X_JMP_SHORT);
    for (int i = 0; i < ARRAY_SIZE(in_software) && in_software[i]; i++) {
        land(b, in_software[i]);
    }
    if (access->use) {
        emit_address(b, insn, access, 0);
    }
    call_stub(b, insn, b->stubs->step_x87, (Request){ .x87 = x87_opcode(insn) });
    land(b, done);
}

/* Whether a later instruction replaces the pointer to @insn, or to its operand, before anybody can see it. */
static bool is_replaced(const Block *b, const Insn *insn, bool of_operand)
{
    while (!b->is_careful && ++insn < b->insns + b->count && !insn->may_give_up) {
        if (insn->kind == X87 && !is_x87_control(insn) && (insn->rm == NONE || !of_operand)) {
            return true;
        }
    }
    return false;
}

static void emit_pointer(Block *b, const Access *access, int segment, Operand to_offset, Operand to_selector)
{
    emit_offset(b, WIDE, A, access, 0);
    store(b, to_offset, A);
    emit(b, X_LOAD, A, FIELD(b->env->segs[segment].selector));
    emit(b, X_STORE | WORD, A, to_selector);
}

static void emit_x87(Block *b, const Insn *insn)
{
    const Access *access = &insn->memory;

    if (b->is_careful) {
        emit_x87_carefully(b, insn);
    } else {
        const Operand rm = access->use ? reach(b, insn, access) : in(insn->rm);

        if (insn->is_guarded) {
            test_x87(b, insn);
            give_up_if(b, insn, IF_NE);
        }
        if (loads_control(insn)) {
            test_masks(b, rm);
            give_up_if(b, insn, IF_NE);
        }
        emit_x87_on_host(b, insn, rm);
    }
    if (!is_x87_control(insn) && !is_replaced(b, insn, false)) {
        emit_pointer(b, &(Access){ PAGE, NONE, .displacement = insn->start }, R_CS, FIELD(b->env->fpip), FIELD(b->env->fpcs));
    }
    if (!is_x87_control(insn) && access->use && !is_replaced(b, insn, true)) {
        const int segment = access->segment != NONE ? access->segment : access->base == R_ESP || access->base == R_EBP ? R_SS : R_DS;

        emit_pointer(b, access, segment, FIELD(b->env->fpdp), FIELD(b->env->fpds));
    }
}

/* A register of MMX goes into the host's number @scratch. */
static int fetch_mmx(Block *b, int reg, int use, int scratch)
{
    if (use & OPERAND_GENERAL) {
        return fetch(b, reg, use, A);
    }
    emit(b, X_MMX_LOAD, scratch, FIELD(b->env->fpregs[reg & 7].mmx));
    return scratch;
}

static void put_back_mmx(Block *b, int reg, int use, int host)
{
    if (use & OPERAND_GENERAL) {
        put_back(b, reg, use, host);
    } else if (use & WRITES) {
        emit(b, X_MMX_STORE, host, FIELD(b->env->fpregs[reg & 7].mmx));
        emit_with(b, X_SET | WORD, 0, FIELD(b->env->fpregs[reg & 7].d.high), 0xffff, 2);
    }
}

static void emit_mmx(Block *b, const Insn *insn)
{
    if (b->is_careful) {
        uint8_t *ready;

        test_x87(b, insn);
        ready = skip(b, X_JCC_SHORT | IF_E);
        call_stub(b, insn, b->stubs->begin_mmx, (Request){ 0 });
        land(b, ready);
    } else if (insn->is_guarded) {
        test_x87(b, insn);
        give_up_if(b, insn, IF_NE);
    }
    if (insn->code != X_EMMS) {
        Operand rm = reach_rm(b, insn);
        const int reg = insn->reg_use ? fetch_mmx(b, insn->reg, insn->reg_use, 0) : insn->reg;

        rm = insn->rm == NONE ? rm : in(fetch_mmx(b, insn->rm, insn->rm_use, 1));
        emit_with(b, insn->code, reg, rm, insn->immediate, insn->immediate_bytes);
        put_back_mmx(b, insn->reg, insn->reg_use, reg);
        put_back_mmx(b, insn->rm, insn->rm == NONE ? 0 : insn->rm_use, rm.base);
        end_store(b, insn);
    }
    /* As helper_use_mmx(). */
    emit_with(b, X_SET, 0, FIELD(b->env->fpstt), 0, 4);
    load_constant(b, A, insn->code == X_EMMS ? 0x0101010101010101 : 0);
    store(b, FIELD(b->env->fptags), A);
}
