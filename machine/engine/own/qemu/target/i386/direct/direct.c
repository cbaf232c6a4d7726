/*
 * The direct translator: on a host with x86-64-v3, a block of common 64-bit instructions becomes the same instructions of the host.
 *
 * Each block is translated to portable code first, which says where it ends and what it counts. A direct block then replaces that
 * code, and no guest can tell: it makes the same accesses, and leaves the same state at each fault and at its end. So hosts with and
 * without direct blocks work together.
 *
 * Twelve of the guest's registers and the counter stay in the host's from block to block. A block has two forms:
 * - In the quick one, accesses near each other share a lookup in the TLB, and vectors stay in registers. It handles nothing rare.
 * - There it jumps to the same instruction in the careful one, which lies with the block's description, and calls a stub for each access.
 */
#include "qemu/osdep.h"
#include "cpu.h"
#include "exec/exec-all.h"
#include "exec/cpu_ldst.h"
#include "exec/tb-hash.h"
#include "tcg/tcg.h"
#include "uc_priv.h"

#ifdef UC_DIRECT
#include <cpuid.h>
#include "../vector_forms.h"
#include "codes.h"
#include "direct.h"

#include "emit.inc.c"
#include "targets.inc.c"
#include "services.inc.c"
#include "stubs.inc.c"
#include "decode.inc.c"
#include "flags.inc.c"
#include "memory.inc.c"
#include "integers.inc.c"
#include "vectors.inc.c"
#include "blocks.inc.c"

/* An emulated host may advertise everything, and not compute all flags of MXCSR. */
static bool notes_denormals(void)
{
    const uint32_t before = __builtin_ia32_stmxcsr();
    uint32_t mxcsr = MXCSR_OF_HOST;
    float denormal = 1e-40f;

    asm volatile("ldmxcsr %0; addss %1, %1; stmxcsr %0" : "+m"(mxcsr), "+x"(denormal));
    __builtin_ia32_ldmxcsr(before);
    return mxcsr != MXCSR_OF_HOST;
}

static bool host_is_able(void)
{
    const unsigned basic = bit_PCLMUL | bit_FMA | bit_SSE4_2 | bit_MOVBE | bit_POPCNT | bit_AES | bit_F16C, extended = bit_LAHF_LM | bit_LZCNT;
    unsigned a, b, c, d;

    return __builtin_cpu_supports("avx2") && __builtin_cpu_supports("bmi") && __builtin_cpu_supports("bmi2") &&
           __get_cpuid(1, &a, &b, &c, &d) && (c & basic) == basic && __get_cpuid(0x80000001, &a, &b, &c, &d) && (c & extended) == extended &&
           notes_denormals();
}

X86CPU *direct_allocate(void)
{
    struct { X86CPU cpu; Direct direct; } *both;
    const size_t huge_page = 2 << 20, bytes = ROUND_UP(sizeof(*both), huge_page);
    void *start = host_is_able() ? mmap(NULL, bytes + huge_page, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_32BIT, -1, 0)
                                 : MAP_FAILED;

    if (start == MAP_FAILED) {
        return NULL;
    }
    both = QEMU_ALIGN_PTR_UP(start, huge_page); /* as in cpu_allocate() */
    munmap(start, (void *)both - start);
    munmap((void *)both + bytes, start + huge_page - (void *)both);
    qemu_madvise(both, bytes, QEMU_MADV_HUGEPAGE);
    both->cpu.parent_obj.mapped_bytes = bytes;
    both->cpu.env.direct = &both->direct;
    for (int i = 0; i < 2 * CODE_PAGES; i++) {
        clear_page(&both->direct.pages[i % 2], i / 2);
    }
    for (int i = 0; i < 4; i++) {
        both->direct.exponents[false][i] = 0x7f8000007f800000;
        both->direct.exponents[true][i] = 0x7ff0000000000000;
    }
    return &both->cpu;
}

/* Whether blocks with these flags can be direct ones. Each of the others needs a check, or changes its flags when it ends. */
static bool is_ordinary(uint32_t flags)
{
    return (flags & HF_CS64_MASK) && flags >> (64 - KEY_FLAGS_SHIFT) == 0 &&
           !(flags & (HF_INHIBIT_IRQ_MASK | HF_TF_MASK | HF_RF_MASK | HF_VM_MASK | HF_AC_MASK | HF_GUEST_MASK | HF_SMAP_MASK));
}

static bool is_watched(TCGContext *s)
{
    struct uc_struct *uc = s->uc;

    return !uc->native_exceptions || !uc->use_exits || g_tree_nnodes(uc->ctl_exits) || uc->cpu->singlestep_enabled ||
           !QTAILQ_EMPTY(&uc->cpu->breakpoints) || tcg_uc_has_hookmem(s) || HOOK_EXISTS(uc, UC_HOOK_CODE) || HOOK_EXISTS(uc, UC_HOOK_BLOCK);
}

/* Code that was just fetched. This reads no page table, because other hosts would not. */
static const uint8_t *in_ram(CPUX86State *env, target_ulong address)
{
    const CPUCodeTLBEntry *entry = tlb_code_find(env, address, cpu_mmu_index(env, true));

    return entry && !(entry->tlb.addr_code & ~TARGET_PAGE_MASK) ? (uint8_t *)(address + entry->tlb.addend) : NULL;
}

/* Where the host has the block's bytes, or NULL. A block on two pages is one instruction, which goes into @copy. */
static const uint8_t *code_of(Block *b, uint8_t *copy)
{
    const TranslationBlock *tb = b->tb;
    const int bytes = MIN(tb->size, -(tb->pc | TARGET_PAGE_MASK));
    const uint8_t *first = in_ram(b->env, tb->pc), *second = in_ram(b->env, tb->pc + bytes);

    if (first == NULL || bytes == tb->size) {
        return first;
    }
    if (second == NULL || tb->size > TARGET_MAX_INSN_SIZE) {
        return NULL;
    }
    memcpy(mempcpy(copy, first, bytes), second, tb->size - bytes);
    return copy;
}

/* Decodes the instructions of which @s has the portable code. */
static bool decode_block(Block *b, TCGContext *s)
{
    const int start = b->tb->pc & ~TARGET_PAGE_MASK;
    int next = start + b->tb->size, i = b->count = b->tb->icount;
    uint8_t copy[TARGET_MAX_INSN_SIZE];
    const uint8_t *code = s->raises || (tb_cflags(b->tb) & CF_NOCACHE) ? NULL : code_of(b, copy);
    TCGOp *op;

    if (code == NULL) {
        return false;
    }
    QTAILQ_FOREACH_REVERSE(op, &s->ops, link) {
        if (op->opc == INDEX_op_insn_start) {
            Insn *insn = &b->insns[--i];

            *insn = (Insn){ .start = op->args[0] & ~TARGET_PAGE_MASK, .next = next };
            if (!decode(b->env, code + (insn->start - start), insn)) {
                return false;
            }
            b->uses_mxcsr |= insn->form && ((insn->form->flags & FORM_MXCSR) || insn->form->kind == VECTOR_MXCSR);
            s->gen_insn_data[i][0] = op->args[0];
            s->gen_insn_data[i][1] = (op->args[1] & ~0xff) | CC_OP_DYNAMIC; /* publish() says what form the flags have */
            next = insn->start;
        }
    }
    b->ticks = s->icount_start_insn->args[1];
    return true;
}

/* UC_BLOCK_ROOM is free, which is more than any block needs. */
int direct_gen_code(TCGContext *s, TranslationBlock *tb)
{
    Insn insns[INSNS_MAX];
    Group groups[2 * INSNS_MAX];
    Block block = { .env = s->uc->cpu->env_ptr, .tb = tb, .is_user = (tb->flags & HF_CPL_MASK) == 3, .insns = insns, .groups = groups };
    Block *b = &block;
    uint8_t *rare;

    if (b->env->direct == NULL || !is_ordinary(tb->flags)) {
        return tcg_gen_code(s, tb);
    }
    b->stubs = &b->env->direct->stubs;
    if (b->stubs->enter == NULL) {
        emit_stubs(&(Block){ .env = b->env, .stubs = b->stubs }, s, &b->env->direct->stubs);
    }
    if (s->uc->cpu->portable || is_watched(s) || !decode_block(b, s)) {
        tb->entries[true] = b->at = tcg_tb_data_alloc(s, 2 * 5, 1);
        go(b, X_CALL, b->stubs->leave);
        go(b, X_JMP, tb->tc.ptr);
        return tcg_gen_code(s, tb);
    }
    tb->is_direct = true;
    s->uc->cpu->direct_blocks++;
    plan_groups(b);

    /* The first pass finds the sizes, and the places of what is rare. */
    emit_quick(b);
    rare = b->at;
    emit_rare(b);
    rare = move_rare(b, rare, tcg_tb_data_alloc(s, b->at - rare, 1));
    emit_quick(b);
    for (int i = 0; i < b->count; i++) {
        s->gen_insn_end_off[i] = (i + 1 < b->count ? insns[i + 1].quick : b->at) - (uint8_t *)tb->tc.ptr;
    }
    b->at = rare;
    emit_rare(b);
    return s->gen_insn_end_off[b->count - 1];
}
#endif
