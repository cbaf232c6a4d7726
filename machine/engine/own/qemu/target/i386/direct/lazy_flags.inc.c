/*
 * A region does not save the flags of a comparison, a sum or a logical operation. Whoever needs them after the host has lost them
 * computes them again. The first pass learns which instructions must keep their operands for that, and which must save after all.
 */

enum { IN_MEMORY = -2, TESTS = DO_CMP + 1 };

/* An operand is a register, IN_MEMORY, or NONE for the immediate. */
typedef struct Formula {
    int operation; /* DO_ADD to DO_CMP, TESTS, or NONE: the flags cannot be computed again */
    int first, second; /* afterwards the first one has the result */
} Formula;

static Formula formula_of(const Insn *insn)
{
    const int opcode = insn->code & (OPCODE | VEX), rm = insn->rm == NONE ? IN_MEMORY : insn->rm;
    Formula formula = { NONE, rm, insn->reg_use ? insn->reg : NONE };

    if (insn->kind != SAME || insn->reads_flags || formula.first >= HIGH || formula.second >= HIGH) {
        return formula;
    }
    if (opcode < 0x40) {
        formula = opcode & 2 ? (Formula){ opcode >> 3, insn->reg, rm } : (Formula){ opcode >> 3, rm, insn->reg };
    } else if (opcode >= X_GROUP_1_BYTE && opcode <= X_GROUP_1_SHORT) {
        formula.operation = insn->reg;
    } else if ((opcode | 1) == X_TEST || ((opcode | 1) == X_GROUP_3 && insn->reg == DO_TEST)) {
        formula.operation = TESTS;
    }
    if (formula.operation == DO_AND || formula.operation == DO_OR || formula.operation == DO_XOR) {
        return (Formula){ TESTS, formula.first, formula.first };
    }
    return formula.operation != TESTS && formula.first == formula.second ? (Formula){ NONE } : formula;
}

static bool is_lazy(const Insn *insn)
{
    return insn->must_save && insn->saving != SAVES_FLAGS;
}

/* Two passes, or two rounds of a loop, have these needs. */
static Saving both(Saving one, Saving other)
{
    return one == SAVES_NOTHING || one == other ? other : other == SAVES_NOTHING ? one : SAVES_FLAGS;
}

static bool is_lost(const Block *b, int operand)
{
    return operand == IN_MEMORY || (operand != NONE && (b->written >> operand & 1));
}

/* The code at @at will call recompute_flags(). */
static void rely_on_formula(Block *b)
{
    Insn *insn = b->unsaved_flags;
    const Formula formula = formula_of(insn);

    if (formula.operation == NONE) {
        insn->saving = SAVES_FLAGS;
        return;
    }
    if (is_lost(b, formula.first)) {
        insn->saving = both(insn->saving, SAVES_FIRST);
    }
    if (is_lost(b, formula.second) && formula.second != formula.first) {
        insn->saving = both(insn->saving, SAVES_SECOND);
    }
}

/* The host has just executed @insn, whose operand in memory is @rm. */
static void keep_operand(Block *b, const Insn *insn, Operand rm)
{
    const Formula formula = formula_of(insn);
    const int operand = insn->saving == SAVES_FIRST ? formula.first : formula.second;

    if (operand == IN_MEMORY) {
        emit(b, insn->size == 1 ? X_MOVZX_BYTE : insn->size == 2 ? X_MOVZX_WORD : X_LOAD | prefix_for(insn->size), A, rm);
    } else if (pinned[operand] == NONE) {
        load(b, A, home(operand));
    }
    store(b, FRAME(operand), operand == IN_MEMORY || pinned[operand] == NONE ? A : pinned[operand]);
}

/* With A as the first operand. */
static void emit_formula(Block *b, const Insn *insn, int operation, Formula formula)
{
    const bool is_kept = insn->saving == SAVES_SECOND;

    if (formula.second == NONE) {
        emit_with(b, sized(operation == TESTS ? X_GROUP_3 : X_GROUP_1, insn->size), operation == TESTS ? DO_TEST : operation, in(A),
                  insn->immediate, MIN(insn->size, 4));
    } else {
        emit(b, sized(operation == TESTS ? X_TEST : operation << 3 | X_ADD, insn->size), A,
             formula.second == formula.first ? in(A) : is_kept ? FRAME(operand) : home(formula.second));
    }
}

/* The host gets the flags that are not saved. It changes A. */
static void recompute_flags(Block *b)
{
    const Insn *insn = b->unsaved_flags;
    const Formula formula = formula_of(insn);

    b->host_flags = ALL_FLAGS;
    if (insn->saving == SAVES_FLAGS) {
        return; /* the first pass has just learnt that */
    }
    load(b, A, insn->saving == SAVES_FIRST ? FRAME(operand) : home(formula.first));
    if (formula.operation == DO_ADD || formula.operation == DO_SUB) {
        emit_formula(b, insn, DO_ADD + DO_SUB - formula.operation, formula);
    }
    emit_formula(b, insn, formula.operation, formula);
}
