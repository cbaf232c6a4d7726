/* A block of ring 3 may have direct and portable parts in turn. In ring 0 an instruction could change the flags that select blocks. */

/* Leaving direct code and entering it again takes about as long as direct code saves for so many instructions on integers. */
enum { WEIGHT_MIN = 12 };

static int weight_of(const Insn *insn)
{
    if (insn->kind == VECTOR && ((insn->form->flags & FORM_MXCSR) || insn->form->kind != VECTOR_REGULAR)) {
        return WEIGHT_MIN;
    }
    return insn->kind == VECTOR || insn->kind == X87 || insn->kind == MMX ? WEIGHT_MIN / 3 : 1;
}

/* Beside a portable instruction of the x87, the others would run in software, too. */
static void keep_x87_together(Block *b)
{
    bool is_portable = false;

    for (Insn *insn = b->insns; insn <= last_of(b); insn++) {
        is_portable |= insn->kind == PORTABLE && (insn->code & OPCODE & ~7) == 0xd8;
    }
    for (Insn *insn = b->insns; is_portable && insn <= last_of(b); insn++) {
        insn->kind = insn->kind == X87 ? PORTABLE : insn->kind;
    }
}

/* Returns the number of @parts. The direct ones are in @blocks. */
static int divide_block(Block *whole, DirectPart *parts, Block *blocks)
{
    int count = 0;

    keep_x87_together(whole);
    for (int first = 0, end; first < whole->count; first = end) {
        int weight = 0;

        for (end = first; end < whole->count && whole->insns[end].kind != PORTABLE; end++) {
            weight += weight_of(&whole->insns[end]);
        }
        if (weight >= WEIGHT_MIN || end - first == whole->count) {
            *blocks = *whole;
            blocks->insns += first;
            blocks->groups += 2 * first;
            blocks->count = end - first;
            blocks->is_first = first == 0;
            blocks->is_last = end == whole->count;
            parts[count++] = (DirectPart){ .direct = blocks++ };
        } else if (count == 0 || parts[count - 1].direct) {
            parts[count++] = (DirectPart){ 0 };
        }
        end = MAX(end, first + 1);
        parts[count - 1].count += end - first;
        parts[count - 1].end = (whole->tb->pc & TARGET_PAGE_MASK) + whole->insns[end - 1].next;
    }
    return count;
}

/* Says which instruction each place in the code of a direct part belongs to. publish() says what form the flags have. */
static void note_places(const Block *whole, const Block *part)
{
    TCGContext *s = whole->env->uc->tcg_ctx;

    for (int i = 0, number = part->insns - whole->insns; i < part->count; i++, number++) {
        s->gen_insn_data[number][0] = (whole->tb->pc & TARGET_PAGE_MASK) + part->insns[i].start;
        s->gen_insn_data[number][1] = part->insns[i].uses | CC_OP_DYNAMIC;
        s->gen_insn_end_off[number] = (i + 1 < part->count ? part->insns[i + 1].quick : part->at) - (uint8_t *)whole->tb->tc.ptr;
    }
}
