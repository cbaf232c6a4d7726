/*
 * Unicorn: the 64 halves of arm64's vector registers within a block.
 *
 * They are no globals: each instruction loads its operands from the CPU's state, stores its result there, and clears the upper half.
 * Hosts store two values in a cycle at best. These passes leave out the loads and stores that nobody needs.
 */
typedef uint64_t Halves;

/* Temporaries that keep stored values. Each may need a place on the stack. */
#define HALVES_KEPT 16

typedef struct {
    enum { HALVES_APART, HALVES_LOAD, HALVES_STORE, HALVES_ANY } kind;
    Halves halves;
    int bytes;
    intptr_t offset; /* in its register */
} HalvesAccess;

static HalvesAccess halves_access(TCGContext *s, const TCGOp *op)
{
    HalvesAccess access = { .kind = op->opc == INDEX_op_call ? HALVES_ANY : HALVES_APART };
    intptr_t from;

    switch (op->opc) {
    case INDEX_op_ld8u_i32: case INDEX_op_ld8s_i32: case INDEX_op_ld8u_i64: case INDEX_op_ld8s_i64:
    case INDEX_op_st8_i32: case INDEX_op_st8_i64:
        access.bytes = 1;
        break;
    case INDEX_op_ld16u_i32: case INDEX_op_ld16s_i32: case INDEX_op_ld16u_i64: case INDEX_op_ld16s_i64:
    case INDEX_op_st16_i32: case INDEX_op_st16_i64:
        access.bytes = 2;
        break;
    case INDEX_op_ld_i32: case INDEX_op_ld32u_i64: case INDEX_op_ld32s_i64: case INDEX_op_st_i32: case INDEX_op_st32_i64:
        access.bytes = 4;
        break;
    case INDEX_op_ld_i64: case INDEX_op_st_i64:
        access.bytes = 8;
        break;
    case INDEX_op_ld_vec: case INDEX_op_st_vec:
        access.bytes = 8 << TCGOP_VECL(op);
        break;
    case INDEX_op_dupm_vec:
        access.bytes = 1 << TCGOP_VECE(op);
        break;
    default:
        if (s->tcg_op_defs[op->opc].flags & (TCG_OPF_BB_END | TCG_OPF_CALL_CLOBBER | TCG_OPF_SIDE_EFFECTS)) {
            access.kind = HALVES_ANY;
        }
        return access;
    }
    from = (intptr_t)op->args[2] - s->vectors_at;
    access.offset = from % s->vector_bytes;
    if (op->args[1] != tcgv_ptr_arg(s, s->cpu_env)) {
        access.kind = HALVES_ANY;
    } else if (from + access.bytes <= 0 || from >= 32 * s->vector_bytes) {
        access.kind = HALVES_APART;
    } else if (from < 0 || access.bytes > 16 || from % access.bytes != 0) {
        access.kind = HALVES_ANY;
    } else if (access.offset < 16) {
        access.kind = s->tcg_op_defs[op->opc].nb_oargs ? HALVES_LOAD : HALVES_STORE;
        access.halves = (Halves)(access.bytes == 16 ? 3 : 1) << (from / s->vector_bytes * 2 + access.offset / 8);
    }
    return access;
}

/* An access to the guest's memory changes no vector register, and leaves temporaries alive. */
static bool keeps_halves(TCGOpcode opc)
{
    return opc == INDEX_op_qemu_ld_i32 || opc == INDEX_op_qemu_ld_i64 || opc == INDEX_op_qemu_st_i32 || opc == INDEX_op_qemu_st_i64;
}

static bool stores_zero(const TCGOp *op)
{
    const TCGOp *before = QTAILQ_PREV(op, link);

    return op->opc == INDEX_op_st_i64 && before && before->opc == INDEX_op_movi_i64 && before->args[0] == op->args[0]
           && before->args[1] == 0;
}

/* Forwards: a lower half that was just stored is not loaded, and a half that is zero is not cleared. */
static void forward_halves(TCGContext *s)
{
    struct {
        Halves half;  /* the one that it has, if that is among @stored */
        TCGOp *store; /* NULL: @temp has the value already */
        TCGTemp *temp;
    } kept[HALVES_KEPT] = { 0 }, *place;
    Halves stored = 0, zero = 0;
    TCGOp *op, *next;

    QTAILQ_FOREACH_SAFE(op, &s->ops, link, next) {
        const HalvesAccess access = halves_access(s, op);

        place = &kept[ctz64(access.halves) / 2 % HALVES_KEPT];
        if (access.kind == HALVES_ANY && !keeps_halves(op->opc)) {
            stored = zero = 0;
        } else if (access.kind == HALVES_STORE && stores_zero(op) && (zero & access.halves)) {
            tcg_op_remove(s, op);
        } else if (access.kind == HALVES_STORE) {
            zero = stores_zero(op) ? zero | access.halves : zero & ~access.halves;
            stored &= ~access.halves;
            if (op->opc == INDEX_op_st_i64 && access.offset == 0) {
                stored |= place->half = access.halves;
                place->store = op;
            }
        } else if (access.kind == HALVES_LOAD && access.offset == 0 && (stored & access.halves) == place->half && place->half
                   && (op->opc == INDEX_op_ld_i64 || op->opc == INDEX_op_ld32u_i64)) {
            if (!place->temp) {
                place->temp = tcg_temp_alloc(s);
                place->temp->base_type = place->temp->type = TCG_TYPE_I64;
            }
            if (place->store) {
                TCGOp *copy = tcg_op_insert_before(s, place->store, INDEX_op_mov_i64);

                copy->args[0] = temp_arg(place->temp);
                copy->args[1] = place->store->args[0];
                place->store = NULL;
            }
            op->opc = op->opc == INDEX_op_ld_i64 ? INDEX_op_mov_i64 : INDEX_op_ext32u_i64;
            op->args[1] = temp_arg(place->temp);
        }
    }
}

/* Backwards: a half is not stored if it is stored again before anybody can see it. */
static void drop_dead_halves(TCGContext *s)
{
    Halves dead = 0;
    TCGOp *op, *before;

    QTAILQ_FOREACH_REVERSE_SAFE(op, &s->ops, link, before) {
        const HalvesAccess access = halves_access(s, op);

        if (access.kind == HALVES_ANY) {
            dead = 0;
        } else if (access.kind == HALVES_LOAD) {
            dead &= ~access.halves;
        } else if (access.kind == HALVES_STORE && (dead & access.halves) == access.halves) {
            tcg_op_remove(s, op);
        } else if (access.kind == HALVES_STORE && access.bytes >= 8) {
            dead |= access.halves;
        }
    }
}
