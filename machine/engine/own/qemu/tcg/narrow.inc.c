/*
 * Unicorn: what a guest computes with 32 bits is computed with 32 bits.
 *
 * The translators use operations of 64 bits, and clear the upper half of each operand and of each result. On x86-64 an operation
 * of 32 bits ignores these halves, and clears that of its result. After these passes types and operations no longer agree, so
 * tcg_optimize() must come before them.
 */

/* The operation of 32 bits that gives the lower half of what @opc gives; or @opc. */
static TCGOpcode narrowed(TCGOpcode opc)
{
    switch (opc) {
    case INDEX_op_add_i64: return INDEX_op_add_i32;
    case INDEX_op_sub_i64: return INDEX_op_sub_i32;
    case INDEX_op_mul_i64: return INDEX_op_mul_i32;
    case INDEX_op_neg_i64: return INDEX_op_neg_i32;
    case INDEX_op_not_i64: return INDEX_op_not_i32;
    case INDEX_op_and_i64: return INDEX_op_and_i32;
    case INDEX_op_andc_i64: return INDEX_op_andc_i32;
    case INDEX_op_or_i64: return INDEX_op_or_i32;
    case INDEX_op_xor_i64: return INDEX_op_xor_i32;
    default: return opc;
    }
}

static bool clears_upper_half(TCGOpcode opc)
{
    switch (opc) {
    case INDEX_op_add_i32: case INDEX_op_sub_i32: case INDEX_op_mul_i32: case INDEX_op_neg_i32: case INDEX_op_not_i32:
    case INDEX_op_and_i32: case INDEX_op_andc_i32: case INDEX_op_or_i32: case INDEX_op_xor_i32:
    case INDEX_op_rotl_i32: case INDEX_op_rotr_i32:
        return true;
    default:
        return false;
    }
}

/* Backwards: where nobody reads the upper half of a result, it is not computed. */
static void narrow_operations(TCGContext *s)
{
    bool whole[TCG_MAX_TEMPS]; /* whether the upper half of each is read later */
    TCGOp *op;
    int i;

    memset(whole, true, s->nb_temps);
    QTAILQ_FOREACH_REVERSE(op, &s->ops, link) {
        const TCGOpDef *def = &s->tcg_op_defs[op->opc];
        const bool half = def->nb_oargs == 1 && !whole[temp_idx(s, arg_temp(op->args[0]))];
        bool halves = false; /* of its operands are enough */

        if (op->opc == INDEX_op_call) {
            memset(whole, true, s->nb_temps);
            continue;
        }
        for (i = 0; i < def->nb_oargs; i++) {
            whole[temp_idx(s, arg_temp(op->args[i]))] = false;
        }
        if (def->flags & (TCG_OPF_BB_END | TCG_OPF_SIDE_EFFECTS)) {
            memset(whole, true, s->nb_globals);
        }
        for (i = s->nb_globals; (def->flags & TCG_OPF_BB_END) && i < s->nb_temps; i++) {
            whole[i] = s->temps[i].temp_local;
        }
        switch (op->opc) {
        case INDEX_op_ext32u_i64:
        case INDEX_op_ext32s_i64:
        case INDEX_op_extu_i32_i64:
            op->opc = half ? INDEX_op_mov_i64 : op->opc;
            halves = true;
            break;
        case INDEX_op_mov_i32:
            halves = true;
            break;
        case INDEX_op_mov_i64:
        case INDEX_op_shl_i64:
            halves = half;
            break;
        case INDEX_op_uc_flags:
            halves = !op->args[5];
            break;
        default:
            if (half) {
                halves = narrowed(op->opc) != op->opc;
                op->opc = narrowed(op->opc);
            }
        }
        for (i = def->nb_oargs; !halves && i < def->nb_oargs + def->nb_iargs; i++) {
            whole[temp_idx(s, arg_temp(op->args[i]))] = true;
        }
    }
}

/* Forwards: an upper half is not cleared twice, and a register of the guest is read instead of its copy. */
static void narrow_copies(TCGContext *s)
{
    struct {
        int written; /* the number of that operation */
        bool cleared;
        TCGTemp *copy_of;
    } known[TCG_MAX_TEMPS], *of;
    int now = 0, since = 1, i; /* what was written before @since is not known */
    TCGOp *op, *next;

    memset(known, 0, s->nb_temps * sizeof(*known));
    QTAILQ_FOREACH_SAFE(op, &s->ops, link, next) {
        const TCGOpDef *def = &s->tcg_op_defs[op->opc];
        TCGTemp *from = NULL;

        now++;
        for (i = def->nb_oargs; i < def->nb_oargs + def->nb_iargs; i++) {
            of = &known[temp_idx(s, arg_temp(op->args[i]))];
            if (of->written >= since && of->copy_of && known[temp_idx(s, of->copy_of)].written < of->written) {
                op->args[i] = temp_arg(of->copy_of);
            }
        }
        if (op->opc == INDEX_op_ext32u_i64 || op->opc == INDEX_op_extu_i32_i64) {
            of = &known[temp_idx(s, arg_temp(op->args[1]))];
            op->opc = of->written >= since && of->cleared ? INDEX_op_mov_i64 : op->opc;
        }
        if (op->opc == INDEX_op_mov_i64 || op->opc == INDEX_op_mov_i32) {
            if (op->args[0] == op->args[1]) {
                tcg_op_remove(s, op);
                continue;
            }
            from = arg_temp(op->args[1]);
        }
        for (i = 0; i < def->nb_oargs; i++) {
            TCGTemp *to = arg_temp(op->args[i]);

            of = &known[temp_idx(s, to)];
            of->written = now;
            of->cleared = clears_upper_half(op->opc);
            of->copy_of = from && from->temp_global && from->type == TCG_TYPE_I64 && !to->temp_global ? from : NULL;
        }
        if (op->opc == INDEX_op_call || (def->flags & TCG_OPF_BB_END)) {
            since = now + 1;
        }
    }
}
