/* What the rest of the engine tells the direct translator (target/i386/direct/direct.c), and asks of it. */
#ifndef UC_DIRECT_H
#define UC_DIRECT_H

#ifdef UC_DIRECT
/* A CPU, filled with zeros, whose blocks can be direct ones. NULL: not on this host. */
ArchCPU *direct_allocate(void);
/* As tcg_gen_code(), which it calls for a block that cannot be a direct one. */
int direct_gen_code(TCGContext *s, TranslationBlock *tb);
/* The TLB of fetches loses a page, or a half of the address space. */
void direct_forget_page(CPUArchState *env, target_ulong page);
void direct_forget_half(CPUArchState *env, bool upper);
/* No jump may lead to this block, or to any. */
void direct_forget_block(CPUArchState *env, const TranslationBlock *tb);
void direct_forget_blocks(CPUArchState *env);
/* tb_add_jump() */
void direct_add_jump(TranslationBlock *from, int way, TranslationBlock *to);
#else
#define direct_allocate() NULL
#define direct_gen_code tcg_gen_code
#define direct_forget_page(env, page) ((void)0)
#define direct_forget_half(env, upper) ((void)0)
#define direct_forget_block(env, tb) ((void)0)
#define direct_forget_blocks(env) ((void)0)
#endif

#endif
