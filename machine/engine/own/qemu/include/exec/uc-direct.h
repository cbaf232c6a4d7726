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
/* The present address space is about to be left. Ring 3 keeps the pages of its lower half. */
void direct_leave_space(CPUArchState *env);
/* No jump may lead to this block, or to any. */
void direct_forget_block(CPUArchState *env, TranslationBlock *tb);
void direct_forget_blocks(CPUArchState *env);
/* No jump may lead to a region that has this block. */
void direct_forget_regions(CPUArchState *env, TranslationBlock *tb);
/* tb_add_jump() */
void direct_add_jump(TranslationBlock *from, int way, TranslationBlock *to);
/* tb_jmp_unlink() */
void direct_unlink(TranslationBlock *tb);
/* The block with the flags of @like that begins at @ram, and ends in that page. It reads no page table. */
TranslationBlock *direct_find_block(struct uc_struct *uc, const TranslationBlock *like, tb_page_addr_t ram);
/* A block that takes the room of so many @records of known code has taken so many @bytes of the buffer. */
void direct_note_size(CPUArchState *env, int records, size_t bytes);
/* Whether the page at @ram has known code, and a store to these @bytes would touch no code. */
bool direct_is_beside_code(struct uc_struct *uc, ram_addr_t ram, int bytes);
/* The host's x87 may have the guest's state. Afterwards @env has it. */
void direct_release_x87(CPUArchState *env);

/* Some instructions of a block that is partly direct. */
typedef struct DirectPart {
    int count;
    target_ulong end;
    struct Block *direct; /* NULL: they are portable */
} DirectPart;

/* Translates @tb again, with a label in place of each direct part. It still counts so many @ticks. */
void x86_translate_parts(CPUState *cpu, TranslationBlock *tb, const DirectPart *parts, int count, int64_t ticks);
/* tcg_gen_code() has come to such a label. Returns the end of the part's code. */
uint8_t *direct_emit_part(struct Block *part, uint8_t *start);
#else
#define direct_allocate() NULL
#define direct_gen_code tcg_gen_code
#define direct_forget_page(env, page) ((void)0)
#define direct_forget_half(env, upper) ((void)0)
#define direct_leave_space(env) ((void)0)
#define direct_forget_block(env, tb) ((void)0)
#define direct_forget_regions(env, tb) ((void)0)
#define direct_forget_blocks(env) ((void)0)
#define direct_note_size(env, records, bytes) ((void)0)
#define direct_release_x87(env) ((void)0)
#endif

#endif
