/* Within a quick form, the guest's vectors stay in the host's registers of the same numbers. */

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

/* A vector that the instruction does not use, below @limit. */
static int take_vector(Block *b, const Insn *insn, int limit)
{
    do {
        limit--;
    } while (limit == insn->reg || limit == insn->vvvv || limit == insn->rm);
    save_vector(b, limit);
    b->loaded[limit] = 0;
    return limit;
}

/* At the end of a loop: the host gets at least what is @loaded at its beginning, and has at most what is @unsaved there. */
static void match_vectors(Block *b, const uint8_t *loaded, const uint8_t *unsaved)
{
    for (int reg = 0; reg < CPU_NB_REGS; reg++) {
        if (b->unsaved[reg] > unsaved[reg] || b->loaded[reg] < loaded[reg]) {
            save_vector(b, reg);
        }
        if (b->loaded[reg] < loaded[reg]) {
            emit(b, X_VLOAD | (loaded[reg] == 32 ? YMM : 0), reg, FIELD(b->env->xmm_regs[reg]));
        }
    }
}
