/* The types of the direct translator. */

/* Registers of the host that hold none of the guest's. */
enum {
    A = R_EAX, /* scratch; LAHF needs this one */
    T = R_EDI, /* scratch; a lookup turns it from the guest's address into the host's */
    LEFT = R_EBP, /* UcIcount.left */
    NONE = -1,
};

/* The host's register for each of the guest's. RCX and RDX are themselves, for shifts, products and quotients. */
static const int8_t pinned[CPU_NB_REGS] = { R_ESI, R_ECX, R_EDX, R_EBX, 9, 10, 11, 15, 8, NONE, NONE, NONE, 12, 13, 14, NONE };
static const int8_t unpinned[] = { 9, 10, 11, 15 };

enum { INSNS_MAX = 64, ALL_FLAGS = CC_O | CC_S | CC_Z | CC_A | CC_P | CC_C };

/* The rest of the state of direct blocks. It lies at RSP, where portable blocks have their temporaries. */
typedef struct Frame {
    uint8_t overflow; /* bit 0 is OF; CC_A says that AF is 0, whatever @flags has */
    uint8_t flags; /* as LAHF gives them */
    bool has_mxcsr; /* the host's MXCSR is the guest's */
    bool has_store; /* finish_store() is due */
    uint32_t branch; /* an indirect jump's place in its page << 16, and the lower bits of CPUX86State.branch */
    uint64_t regs[ARRAY_SIZE(unpinned)];
    uint64_t page; /* CPUX86State.code_page */
    uint64_t value; /* from one access of an instruction to the next */
    uint64_t pointers[INSNS_MAX]; /* of groups */
} Frame;

QEMU_BUILD_BUG_ON(sizeof(Frame) > TCG_STATIC_CALL_ARGS_SIZE + CPU_TEMP_BUF_NLONGS * sizeof(long));

/* What a stub gets in A. */
typedef union Request {
    uint64_t word;
    struct {
        union {
            struct { uint16_t offset_max; uint8_t misaligned, use; } access;
            struct { uint8_t opcode, size, reg, vvvv : 4, w : 1, l : 1; } insn;
        };
        uint32_t place; /* of the instruction in its quick form, from the start of the buffer for code */
    };
} Request;

enum { CODE_PAGES = 4096, TARGET_SET_BITS = 14, KEY_FLAGS_SHIFT = 40 };

/* Some pages of the TLB of fetches, for blocks with @flags. An empty entry has a page that belongs elsewhere. */
typedef struct CodePages {
    struct CodePage { uint64_t page, key; } entries[CODE_PAGES];
    uint64_t used[2][CODE_PAGES / 64]; /* by pages of each half */
    uint64_t flags;
} QEMU_ALIGNED(64) CodePages;

/* A known block. Its key is its flags and its address in RAM, so it is found again when its process comes back. */
typedef struct Target {
    uint64_t key;
    void *code;
} Target;

typedef struct Stubs {
    uint8_t *enter, *leave, *exit, *finish_store, *load_mxcsr, *zero_upper, *divide, *string_step, *fuse;
    uint8_t *access[2][2]; /* by whether it is in ring 3, and whether it writes */
    uint8_t *chain[2], *no_page[2], *no_target;
} Stubs;

/* It lies behind its CPU, below 2 GiB: so code needs no register to address either. */
typedef struct Direct {
    Target targets[1 << TARGET_SET_BITS][2];
    CodePages pages[2]; /* by whether it is ring 3 */
    uint64_t buffer[4]; /* stands in for memory that is not plain RAM */
    uint64_t exponents[2][4], zeros[4];
    Request store;
    target_ulong store_address;
    bool has_targets;
    Stubs stubs;
} Direct;

/* Besides the guest's registers, an operand can be AH to BH, and a base can be the block's page. */
enum { HIGH = 32, PAGE = CPU_NB_REGS };
enum { READS = OPERAND_READ, WRITES = OPERAND_WRITTEN, CHANGES = READS | WRITES };

typedef struct Access {
    int8_t base, index, segment;
    uint8_t scale;
    bool is_short; /* the address has 32 bits */
    bool is_aligned;
    uint8_t bytes, use; /* no use: there is no access */
    int64_t displacement;
    struct Group *group;
    int64_t position; /* in its group */
} Access;

/* Accesses at known distances from each other, which share the lookup of the first. */
typedef struct Group {
    const Access *first, *aligned;
    int base_version, index_version;
    int64_t from, to;
    bool writes;
    int pointer; /* in the frame, if T does not last */
} Group;

typedef enum {
    SAME, NOTHING, LEA, CONSTANT, SIGN_TO_RDX, SWAP_BYTES, CONDITIONAL, EXCHANGE, COMPARE_EXCHANGE, SHIFT, ROTATE, BIT, SCAN,
    WIDE_PRODUCT, QUOTIENT, PUSH, POP, LEAVE, PUSH_FLAGS, NO_INTERRUPTS, VECTOR,
    /* These end a block. */
    BRANCH, JUMP, CALL, RETURN, STRING,
} Kind;

/* What an instruction does to the flags. */
typedef enum {
    FLAGS_KEPT,
    FLAGS_SPOILED, /* the guest's stay, and the host's do not */
    FLAGS_SOME, /* it changes some of the saved ones */
    FLAGS_BUT_CARRY,
    /* These replace all. */
    FLAGS_EXACT,
    FLAGS_LOGIC, /* the host's AF is undefined */
    FLAGS_OF_RESULT, /* as a test of the result gives them */
    FLAGS_OF_PRODUCT,
    FLAGS_OF_COUNT, /* only ZF and CF can be set */
    FLAGS_OF_BITS, /* and SF */
    FLAGS_OF_SHIFT,
} FlagEffect;

typedef struct Insn {
    int start, next; /* in the page */
    Kind kind;
    Code code; /* for the host */
    uint8_t size, rm_size; /* in bytes */
    int8_t reg, vvvv, rm; /* rm: NONE for memory */
    uint8_t reg_use, vvvv_use, rm_use; /* reg without a use extends the opcode */
    uint8_t immediate_bytes;
    int64_t immediate;
    Access memory, stack;
    uint16_t also_writes; /* registers */
    int to_rsp;
    const VectorForm *form;
    bool is_sse; /* the guest's instruction has no VEX prefix */

    FlagEffect effect;
    bool reads_flags;
    bool may_give_up; /* its quick form may jump to its careful one */
    bool must_save, must_compute; /* the flags after it */
    uint8_t *quick, *careful;
} Insn;

typedef struct Block {
    uint8_t *at; /* where the next byte of code goes */
    CPUX86State *env;
    const Stubs *stubs;
    TranslationBlock *tb;
    bool is_user, uses_mxcsr;
    int count, group_count, pointer_count;
    int64_t ticks;
    Insn *insns;
    Group *groups;
    uint8_t *body, *end; /* in the quick form */
    uint8_t *limit, *no_mxcsr, *far_branch, *unchained[2]; /* in emit_rare() */
    bool has_chain[2];
    int64_t targets[2]; /* of those, from the start of the page */
    int flags_at_end; /* what the end expects in the host's */

    /* What holds at @at: */
    bool is_careful;
    int host_flags; /* those of the guest's that the host has */
    const Group *in_t;
    uint8_t loaded[CPU_NB_REGS], unsaved[CPU_NB_REGS]; /* so many bytes of each vector are in the host's of the same number */
} Block;
