/*
 * Unicorn: loads and stores of guest memory on x86-64 hosts.
 *
 * A block looks the page up in the TLB, and accesses the host's memory at the guest's address plus RAX. If the TLB does not let
 * the access pass, code that is stored elsewhere has slow_access() do it with a buffer on the stack. It returns to the same
 * instruction, with an RAX that leads to this buffer. No register but RAX, RDI and the vectors changes.
 */

typedef struct Access {
    enum { ACCESS_ONE, ACCESS_PAIR, ACCESS_VECTOR } kind;
    bool is_ld;
    bool is64; /* ACCESS_ONE: the size of the register */
    TCGReg data[2];
    intptr_t offset; /* ACCESS_VECTOR: of the guest's register */
} Access;

/* What follows a call of TCGContext.slow_access. */
typedef struct QEMU_PACKED SlowAccess {
    uint8_t jump;
    int32_t back; /* into the block */
    uint16_t oi : 14;
    uint16_t is_ld : 1;
    uint16_t pair : 1; /* two accesses of 8 bytes, the lower address first */
} SlowAccess;

static void tcg_out_qemu_st_direct(TCGContext *s, TCGReg datalo, TCGReg datahi, TCGReg base, int index, intptr_t ofs,
                                   int seg, MemOp memop);

/* @buffer has the bytes in the order of memory. */
static uintptr_t slow_access(target_ulong addr, CPUArchState *env, const SlowAccess *access, uint64_t *buffer)
{
    const uintptr_t ra = (uintptr_t)access + offsetof(SlowAccess, back) + sizeof(access->back) + access->back;
    const MemOp size = get_memop(access->oi) & MO_SIZE;
    int i;

#ifdef TARGET_I386
    if (access->pair && !access->is_ld && !(get_memop(access->oi) & MO_AMASK)) {
        x86_probe(env, addr, 16, MMU_DATA_STORE, ra); /* a fault leaves both halves alone */
    }
#endif
    for (i = 0; i <= access->pair; i++) {
        const target_ulong at = addr + 8 * i;
        const TCGMemOpIdx oi = i == 0 ? access->oi : make_memop_idx(size, get_mmuidx(access->oi)); /* without an alignment */

        if (access->is_ld) {
            buffer[i] = size == MO_64 ? helper_le_ldq_mmu(env, at, oi, ra)
                      : size == MO_32 ? helper_le_ldul_mmu(env, at, oi, ra)
                      : size == MO_16 ? helper_le_lduw_mmu(env, at, oi, ra)
                      : helper_ret_ldub_mmu(env, at, oi, ra);
        } else if (size == MO_64) {
            helper_le_stq_mmu(env, at, buffer[i], oi, ra);
        } else if (size == MO_32) {
            helper_le_stl_mmu(env, at, ldl_le_p(buffer), oi, ra);
        } else if (size == MO_16) {
            helper_le_stw_mmu(env, at, lduw_le_p(buffer), oi, ra);
        } else {
            helper_ret_stb_mmu(env, at, ldub_p(buffer), oi, ra);
        }
    }
    return (uintptr_t)buffer - addr;
}

/* The buffer is the block's place for arguments of calls, of which there is none now. */
static void tcg_out_slow_access(TCGContext *s)
{
    static const TCGReg kept[] = { TCG_REG_RCX, TCG_REG_RDX, TCG_REG_RSI, TCG_REG_R8, TCG_REG_R9, TCG_REG_R10, TCG_REG_R11 };
    int i;

    QEMU_BUILD_BUG_ON((1 + ARRAY_SIZE(kept)) * 8 % TCG_TARGET_STACK_ALIGN != 0);
    s->slow_access = s->code_ptr;
    for (i = 0; i < ARRAY_SIZE(kept); i++) {
        tcg_out_push(s, kept[i]);
    }
    tcg_out_mov(s, TCG_TYPE_PTR, TCG_REG_RSI, TCG_AREG0);
    tcg_out_ld(s, TCG_TYPE_PTR, TCG_REG_RDX, TCG_REG_CALL_STACK, 8 * i);
    tcg_out_modrm_offset(s, OPC_LEA + P_REXW, TCG_REG_RCX, TCG_REG_CALL_STACK, 8 * i + 8);
    tcg_out_call(s, (tcg_insn_unit *)slow_access);
    while (i-- > 0) {
        tcg_out_pop(s, kept[i]);
    }
    tcg_out_opc(s, OPC_RET, 0, 0, 0);
}

static void tcg_out_move_vector(TCGContext *s, bool is_ld, TCGReg base, int index, intptr_t offset)
{
    const int opc = is_ld ? OPC_MOVDQU_VxWx : OPC_MOVDQU_WxVx;

    if (have_avx1) {
        tcg_out_vex_modrm_sib_offset(s, opc, TCG_REG_XMM0, 0, base, index, 0, offset);
    } else {
        tcg_out_modrm_sib_offset(s, opc, TCG_REG_XMM0, base, index, 0, offset);
    }
}

/* The access itself, to the host's memory at @base + @index. */
static void tcg_out_move(TCGContext *s, const Access *access, MemOp memop, TCGReg base, int index)
{
    const int opc = (access->is_ld ? OPC_MOVL_GvEv : OPC_MOVL_EvGv) + P_REXW;
    const int first = access->is_ld && access->data[0] == index; /* the address is overwritten last */

    if (access->kind == ACCESS_PAIR) {
        tcg_out_modrm_sib_offset(s, opc, access->data[first], base, index, 0, 8 * first);
        tcg_out_modrm_sib_offset(s, opc, access->data[!first], base, index, 0, 8 * !first);
    } else if (access->kind == ACCESS_VECTOR && access->is_ld) {
        tcg_out_move_vector(s, true, base, index, 0);
        tcg_out_move_vector(s, false, TCG_AREG0, -1, access->offset);
    } else if (access->kind == ACCESS_VECTOR) {
        tcg_out_move_vector(s, true, TCG_AREG0, -1, access->offset);
        tcg_out_move_vector(s, false, base, index, 0);
    } else if (access->is_ld) {
        tcg_out_qemu_ld_direct(s, access->data[0], 0, base, index, 0, 0, access->is64, memop);
    } else {
        tcg_out_qemu_st_direct(s, access->data[0], 0, base, index, 0, 0, memop);
    }
}

/* Where @miss leads. The block goes on here afterwards. */
static void tcg_out_miss(TCGContext *s, const Access *access, TCGReg addr, TCGMemOpIdx oi, tcg_insn_unit *miss)
{
    const size_t call_bytes = 3 + 5 + sizeof(SlowAccess), store_bytes = 14;
    tcg_insn_unit *back = s->code_ptr;
    SlowAccess *slow;

    tcg_cold_begin(s, call_bytes + (access->is_ld ? 0 : store_bytes));
    tcg_patch32(miss, s->code_ptr - miss - 4);
    if (!access->is_ld) {
        tcg_out_move(s, access, get_memop(oi), TCG_REG_CALL_STACK, -1);
    }
    tcg_out_mov(s, TCG_TYPE_I64, TCG_REG_RDI, addr);
    tcg_out_call(s, s->slow_access);
    slow = (SlowAccess *)s->code_ptr;
    *slow = (SlowAccess){
        .jump = OPC_JMP_long,
        .back = back - s->code_ptr - 5,
        .oi = make_memop_idx(get_memop(oi) & ~MO_BSWAP, get_mmuidx(oi)),
        .is_ld = access->is_ld,
        .pair = access->kind != ACCESS_ONE,
    };
    s->code_ptr += sizeof(*slow);
    tcg_cold_end(s);
}

static void tcg_out_access(TCGContext *s, const Access *access, TCGReg addr, TCGMemOpIdx oi)
{
#ifdef TARGET_ARM
    struct uc_struct *uc = s->uc;
#endif
    const MemOp memop = get_memop(oi);
    const int rexw = TARGET_LONG_BITS == 64 ? P_REXW : 0;
    const int bytes = access->kind == ACCESS_ONE ? memop_size(memop) : 16, aligned = 1 << get_alignment_bits(memop);
#ifdef TARGET_X86_64
    const bool is_of_space = get_mmuidx(oi) == MMU_USER_IDX; /* see uc-spaces.inc.c */
#else
    const bool is_of_space = false;
#endif
    const intptr_t table = is_of_space ? 0 : offsetof(ArchCPU, neg.tlb.table[get_mmuidx(oi)]) - offsetof(ArchCPU, env);
    const int base = is_of_space ? TCG_REG_RAX : TCG_AREG0, index = is_of_space ? -1 : TCG_REG_RAX;
    const int page = access->is_ld ? offsetof(CPUTLBEntry, addr_read) : offsetof(CPUTLBEntry, addr_write);
    tcg_insn_unit *miss;

    if (TARGET_LONG_BITS == 32) {
        tcg_out_ext32u(s, addr, addr);
    }
    if (have_bmi2) {
        tcg_out_vex_modrm(s, OPC_RORX, TCG_REG_RAX, 0, addr);
        tcg_out8(s, TARGET_PAGE_BITS - CPU_TLB_ENTRY_BITS);
    } else {
        tcg_out_mov(s, TCG_TYPE_I32, TCG_REG_RAX, addr);
        tcg_out_shifti(s, SHIFT_SHR, TCG_REG_RAX, TARGET_PAGE_BITS - CPU_TLB_ENTRY_BITS);
    }
    tcg_out8(s, OPC_AND_EAX_Iz);
    tcg_out32(s, (CPU_TLB_SIZE - 1) << CPU_TLB_ENTRY_BITS);
    if (is_of_space) {
        tcg_out_modrm_offset(s, OPC_ADD_GvEv + P_REXW, TCG_REG_RAX, TCG_AREG0,
                             TLB_MASK_TABLE_OFS(get_mmuidx(oi)) + offsetof(CPUTLBDescFast, table));
    }
    /* The last byte's page: an access that crosses pages misses, as does one that is not aligned and must be. */
    tcg_out_modrm_offset(s, OPC_LEA + rexw, TCG_REG_RDI, addr, MAX(bytes - aligned, 0));
    tgen_arithi(s, ARITH_AND + rexw, TCG_REG_RDI, (target_long)TARGET_PAGE_MASK | (aligned - 1), 0);
    tcg_out_modrm_sib_offset(s, OPC_CMP_GvEv + rexw, TCG_REG_RDI, base, index, 0, table + page);
    tcg_out_opc(s, tcg_uc_has_hookmem(s) ? OPC_JMP_long : OPC_JCC_long + JCC_JNE, 0, 0, 0);
    miss = s->code_ptr;
    s->code_ptr += 4;
    tcg_out_modrm_sib_offset(s, OPC_MOVL_GvEv + P_REXW, TCG_REG_RAX, base, index, 0, table + offsetof(CPUTLBEntry, addend));
    tcg_out_miss(s, access, addr, oi, miss);
    tcg_out_move(s, access, memop, TCG_REG_RAX, addr);
}
