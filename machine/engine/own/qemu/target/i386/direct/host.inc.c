/*
 * What the host can execute. Direct blocks need x86-64-v2. A host without all of x86-64-v3 is narrow: it gets no instruction with a VEX
 * prefix. So the guest's SSE stays SSE there, and what x86-64-v3 adds stays portable.
 */

/* An emulated host may advertise everything, and not compute all flags of MXCSR. */
static bool notes_denormals(void)
{
    const uint32_t masks = 0x1f80, before = __builtin_ia32_stmxcsr();
    uint32_t mxcsr = masks;
    float denormal = 1e-40f;

    asm volatile("ldmxcsr %0; addss %1, %1; stmxcsr %0" : "+m"(mxcsr), "+x"(denormal));
    __builtin_ia32_ldmxcsr(before);
    return mxcsr != masks;
}

static bool host_has(unsigned basic, unsigned extended)
{
    unsigned a, b, c, d;

    return __get_cpuid(1, &a, &b, &c, &d) && (c & basic) == basic && __get_cpuid(0x80000001, &a, &b, &c, &d) && (c & extended) == extended;
}

static bool host_has_v2(void)
{
    return host_has(bit_SSE3 | bit_SSSE3 | bit_SSE4_1 | bit_SSE4_2 | bit_POPCNT | bit_CMPXCHG16B, bit_LAHF_LM) && notes_denormals();
}

static bool host_has_v3(void)
{
    return __builtin_cpu_supports("avx2") && __builtin_cpu_supports("bmi") && __builtin_cpu_supports("bmi2") &&
           host_has(bit_FMA | bit_MOVBE | bit_F16C, bit_LZCNT) && !HOST_IS_DENIED(AVX2);
}

static bool is_narrow(const Block *b)
{
    return !b->env->direct->has_v3 || env_cpu(b->env)->narrow;
}

/* Whether the host has what decode() has accepted. */
static bool host_executes(const Block *b, const Insn *insn)
{
    const int opcode = insn->code & OPCODE;

    if (insn->kind != VECTOR) {
        const bool is_movbe = (opcode & ~1) == 0x2f0 && (insn->code & PREFIX) != P_F2;

        return !is_narrow(b) || !((insn->code & VEX) || insn->effect == FLAGS_OF_COUNT || is_movbe);
    }
    if (is_narrow(b) && (!insn->is_sse || insn->form->kind == VECTOR_ESTIMATE)) {
        return false;
    }
    if ((opcode >= 0x2db && opcode <= 0x2df) || opcode == 0x3df) {
        return __builtin_cpu_supports("aes");
    }
    return opcode != 0x344 || __builtin_cpu_supports("pclmul");
}
