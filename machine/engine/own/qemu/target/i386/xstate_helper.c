/* The x87, SSE and AVX as a whole: FXSAVE, XSAVE, their opposites, and XCR0. All components always count as in use. */
#include "qemu/osdep.h"
#include "cpu.h"
#include "exec/helper-proto.h"
#include "exec/exec-all.h"
#include "exec/uc-direct.h"
#include "exec/cpu_ldst.h"

#define INLINE static inline QEMU_ALWAYS_INLINE
#define AT(field) offsetof(X86XSaveArea, field)

/* The operand. It is aligned, so no field lies in two pages. */
typedef struct Area {
    CPUX86State *env;
    target_ulong address;
    uintptr_t ra;
    bool is_plain; /* accesses to its pages have no effects but on their bytes */
    int split; /* where the second page begins */
    uintptr_t before, after; /* what leads from an offset to the host's address */
} Area;

static bool find_plain(CPUX86State *env, target_ulong address, MMUAccessType type, uintptr_t *host)
{
    const CPUTLBEntry *entry = tlb_entry(env, cpu_mmu_index(env, false), address);

    *host += entry->addend;
    return (type == MMU_DATA_STORE ? tlb_addr_write(entry) : entry->addr_read) == (address & TARGET_PAGE_MASK);
}

static void require(CPUX86State *env, bool allowed, uintptr_t ra)
{
    if (!allowed) {
        raise_exception_ra(env, EXCP0D_GPF, ra);
    }
}

/* It faults unless all @bytes can be accessed. */
static Area open_area(CPUX86State *env, target_ulong address, int bytes, int alignment, MMUAccessType type, uintptr_t ra)
{
    Area area = { env, address, ra, .split = -(address | TARGET_PAGE_MASK), .before = address, .after = address };

    direct_release_x87(env);
    require(env, !(address & (alignment - 1)), ra);
    x86_probe(env, address, bytes, type, ra);
    area.is_plain = !(env->hflags & HF_BREAKPOINTS_MASK) && find_plain(env, address, type, &area.before) &&
                    find_plain(env, address + bytes - 1, type, &area.after);
    return area;
}

INLINE void *on_host(Area area, int at)
{
    return (void *)((at < area.split ? area.before : area.after) + at);
}

INLINE void put(Area area, int at, int bytes, uint64_t value)
{
    if (likely(area.is_plain)) {
        stn_le_p(on_host(area, at), bytes, value);
    } else if (bytes == 8) {
        cpu_stq_data_ra(area.env, area.address + at, value, area.ra);
    } else {
        (bytes == 2 ? cpu_stw_data_ra : cpu_stl_data_ra)(area.env, area.address + at, value, area.ra);
    }
}

INLINE uint64_t get(Area area, int at, int bytes)
{
    if (likely(area.is_plain)) {
        return ldn_le_p(on_host(area, at), bytes);
    }
    return bytes == 8 ? cpu_ldq_data_ra(area.env, area.address + at, area.ra)
                      : (bytes == 2 ? cpu_lduw_data_ra : cpu_ldl_data_ra)(area.env, area.address + at, area.ra);
}

/* Unless the pointers are wide, selectors follow them. */
static void save_x87(CPUX86State *env, Area area, bool is_wide)
{
    int used = 0;

    for (int i = 0; i < 8; i++) {
        used |= !env->fptags[i] << i;
    }
    put(area, AT(legacy.fcw), 2, env->fpuc);
    put(area, AT(legacy.fsw), 2, x87_status(env));
    put(area, AT(legacy.ftw), 4, used); /* no opcode is kept */
    put(area, AT(legacy.fpip), 8, is_wide ? env->fpip : deposit64(env->fpip, 32, 32, env->fpcs));
    put(area, AT(legacy.fpdp), 8, is_wide ? env->fpdp : deposit64(env->fpdp, 32, 32, env->fpds));
    for (int i = 0; i < 8; i++) {
        put(area, AT(legacy.fpregs) + 16 * i, 8, ST(i).low);
        put(area, AT(legacy.fpregs) + 16 * i + 8, 8, ST(i).high);
    }
}

static void restore_x87(CPUX86State *env, Area area, bool is_wide)
{
    const int control = get(area, AT(legacy.fcw), 2), status = get(area, AT(legacy.fsw), 2), used = get(area, AT(legacy.ftw), 2);

    x87_set_words(env, control, status);
    env->fpip = get(area, AT(legacy.fpip), 8);
    env->fpdp = get(area, AT(legacy.fpdp), 8);
    env->fpcs = is_wide ? 0 : env->fpip >> 32;
    env->fpds = is_wide ? 0 : env->fpdp >> 32;
    env->fpip &= is_wide ? UINT64_MAX : UINT32_MAX;
    env->fpdp &= is_wide ? UINT64_MAX : UINT32_MAX;
    for (int i = 0; i < 8; i++) {
        env->fptags[i] = ~used >> i & 1;
        ST(i).low = get(area, AT(legacy.fpregs) + 16 * i, 8);
        ST(i).high = get(area, AT(legacy.fpregs) + 16 * i + 8, 2);
    }
}

static void save_mxcsr(CPUX86State *env, Area area)
{
    put(area, AT(legacy.mxcsr), 4, env->mxcsr);
    put(area, AT(legacy.mxcsr_mask), 4, 0xffff);
}

static void load_mxcsr(CPUX86State *env, uint32_t value, uintptr_t ra)
{
    require(env, value <= 0xffff, ra);
    cpu_set_mxcsr(env, value);
}

typedef enum { SAVE, RESTORE, CLEAR } Transfer;

/* The lower or the upper @lane of the vectors that this mode has. */
INLINE void transfer(CPUX86State *env, Area area, int lane, Transfer what)
{
    const int count = env->hflags & HF_CS64_MASK ? 16 : 8;

    for (int i = 0, at = lane ? AT(avx_state) : AT(legacy.xmm_regs); i < count; i++, at += 16) {
        uint64_t *words = &env->xmm_regs[i].ZMM_Q(2 * lane);

        if (what == CLEAR) {
            memset(words, 0, 16);
        } else if (likely(area.is_plain)) {
            memcpy(what == SAVE ? on_host(area, at) : words, what == SAVE ? words : on_host(area, at), 16);
        } else if (what == SAVE) {
            put(area, at, 8, words[0]);
            put(area, at + 8, 8, words[1]);
        } else {
            words[0] = get(area, at, 8);
            words[1] = get(area, at + 8, 8);
        }
    }
}

void helper_ldmxcsr(CPUX86State *env, uint32_t value)
{
    load_mxcsr(env, value, GETPC());
}

void helper_fxsave(CPUX86State *env, target_ulong address, uint32_t is_wide)
{
    const Area area = open_area(env, address, AT(header), 16, MMU_DATA_STORE, GETPC());

    save_x87(env, area, is_wide);
    if (env->cr[4] & CR4_OSFXSR_MASK) {
        save_mxcsr(env, area);
        transfer(env, area, 0, SAVE);
    }
}

void helper_fxrstor(CPUX86State *env, target_ulong address, uint32_t is_wide)
{
    const Area area = open_area(env, address, AT(header), 16, MMU_DATA_LOAD, GETPC());

    if (env->cr[4] & CR4_OSFXSR_MASK) {
        load_mxcsr(env, get(area, AT(legacy.mxcsr), 4), area.ra);
        transfer(env, area, 0, RESTORE);
    }
    restore_x87(env, area, is_wide);
}

/* The area up to the end of these @components. It must fit @segment, unless that is negative. */
static Area open_extended(CPUX86State *env, target_ulong address, uint64_t components, int segment, MMUAccessType type, uintptr_t ra)
{
    const int bytes = AT(avx_state) + (components & XSTATE_YMM_MASK ? sizeof(XSaveAVX) : 0);

    if (segment >= 0) {
        x86_check_segment(env, address, segment, bytes | (type == MMU_DATA_STORE ? X86_ACCESS_WRITE : 0), ra);
    }
    return open_area(env, address, bytes, 64, type, ra);
}

void helper_xsave(CPUX86State *env, target_ulong address, uint32_t is_wide, int segment)
{
    const uint64_t asked = env->regs[R_EAX] & env->xcr0;
    const Area area = open_extended(env, address, asked, segment, MMU_DATA_STORE, GETPC());

    if (asked & XSTATE_FP_MASK) {
        save_x87(env, area, is_wide);
    }
    if (asked & (XSTATE_SSE_MASK | XSTATE_YMM_MASK)) {
        save_mxcsr(env, area);
    }
    for (int lane = 0; lane < 2; lane++) {
        if (asked & XSTATE_SSE_MASK << lane) {
            transfer(env, area, lane, SAVE);
        }
    }
    put(area, AT(header.xstate_bv), 8, get(area, AT(header.xstate_bv), 8) | asked);
}

void helper_xrstor(CPUX86State *env, target_ulong address, uint32_t is_wide, int segment)
{
    const uint64_t asked = env->regs[R_EAX] & env->xcr0;
    const Area area = open_extended(env, address, asked, segment, MMU_DATA_LOAD, GETPC());
    const uint64_t present = get(area, AT(header.xstate_bv), 8);

    require(env, !(present & ~env->xcr0) && !get(area, AT(header.xcomp_bv), 8) && !get(area, AT(header.reserve0), 8), area.ra);
    if (asked & (XSTATE_SSE_MASK | XSTATE_YMM_MASK)) {
        load_mxcsr(env, get(area, AT(legacy.mxcsr), 4), area.ra);
    }
    if (asked & present & XSTATE_FP_MASK) {
        restore_x87(env, area, is_wide);
    } else if (asked & XSTATE_FP_MASK) {
        x87_initialize(env);
        memset(env->fpregs, 0, sizeof(env->fpregs));
    }
    for (int lane = 0; lane < 2; lane++) {
        if (asked & XSTATE_SSE_MASK << lane) {
            transfer(env, area, lane, present & XSTATE_SSE_MASK << lane ? RESTORE : CLEAR);
        }
    }
}

uint64_t helper_xgetbv(CPUX86State *env, uint32_t number)
{
    require(env, number == 0, GETPC());
    return env->xcr0;
}

void helper_xsetbv(CPUX86State *env, uint32_t number, uint64_t value)
{
    /* Each component needs those before it. */
    require(env, number == 0 && (value == 1 || value == 3 || value == 7), GETPC());
    env->xcr0 = value;
    x86_update_avx(env);
}
