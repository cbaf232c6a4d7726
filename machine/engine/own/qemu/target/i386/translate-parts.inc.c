/* The portable parts of a block whose other instructions are direct. Part of translate.c. */
#include "exec/uc-direct.h"

#ifdef UC_DIRECT
/* At a label, all of the guest's state is in memory, and the host's registers are free. */
static void gen_direct_part(DisasContext *s, const DirectPart *part)
{
    TCGContext *tcg_ctx = s->uc->tcg_ctx;
    TCGLabel *label = gen_new_label(tcg_ctx);

    gen_update_cc_op(s);
    set_cc_op(s, CC_OP_DYNAMIC);
    label->direct = part->direct;
    label->refs++;
    for (int i = 0; i < part->count; i++) {
        tcg_gen_insn_start(tcg_ctx, s->base.pc_next, CC_OP_DYNAMIC); /* note_places() corrects it */
        if (i == 0) {
            gen_set_label(tcg_ctx, label);
        }
    }
    s->base.pc_next = part->end;
}

void x86_translate_parts(CPUState *cpu, TranslationBlock *tb, const DirectPart *parts, int count, int64_t ticks)
{
    TCGContext *tcg_ctx = cpu->uc->tcg_ctx;
    const int accesses = tcg_ctx->nb_accesses, vectors = tcg_ctx->nb_vectors;
    DisasContext s = { .base = { .tb = tb, .pc_first = tb->pc, .pc_next = tb->pc, .is_jmp = DISAS_NEXT } };

    tcg_func_start(tcg_ctx);
    tcg_ctx->cpu = cpu;
    tcg_ctx->exitreq_label = NULL;
    i386_tr_init_disas_context(&s.base, cpu);
    if (!parts[0].direct) {
        gen_tb_start(tcg_ctx, tb);
    }
    for (const DirectPart *part = parts; part < parts + count; part++) {
        if (part->direct) {
            gen_direct_part(&s, part);
            continue;
        }
        for (int i = 0; i < part->count; i++) {
            i386_tr_insn_start(&s.base, cpu);
            i386_tr_translate_insn(&s.base, cpu);
        }
    }
    if (!parts[count - 1].direct) {
        s.base.is_jmp = s.base.is_jmp == DISAS_NEXT ? DISAS_TOO_MANY : s.base.is_jmp;
        i386_tr_tb_stop(&s.base, cpu);
    }
    if (!parts[0].direct) {
        tcg_ctx->cost = 0;
        gen_tb_end(tcg_ctx, tb, ticks);
    }
    /* The cost of the translation is that of the whole portable block. */
    tcg_ctx->nb_accesses = accesses;
    tcg_ctx->nb_vectors = vectors;
    tcg_ctx->cpu = NULL;
}
#endif
