/* Accesses to the guest's memory. A hit in the TLB has no effect, so the guest cannot tell that several accesses share one. */

/* A wider group would lie over the end of a page too often. Addresses relative to RIP are known not to. */
enum { GROUP_BYTES = 128, STACK_GROUP_BYTES = 256 };

/* A register's value is what instruction number @version wrote, plus @offset. */
typedef struct Value {
    int version;
    int64_t offset;
} Value;

static bool has_bit_offset(const Insn *insn)
{
    return insn->kind == BIT && insn->reg_use && insn->rm == NONE;
}

static bool fits(const Group *group, const Access *access)
{
    const Access *first = group->first, *aligned = group->aligned;
    const int64_t from = MIN(group->from, access->position), to = MAX(group->to, access->position + access->bytes);

    if (first->base != access->base || first->index != access->index || first->scale != access->scale || first->segment != access->segment) {
        return false;
    }
    if (aligned && access->is_aligned && (aligned->bytes != access->bytes || (aligned->position - access->position) % access->bytes)) {
        return false;
    }
    if (access->base == PAGE && access->segment == NONE) {
        return ((from ^ (to - 1)) & TARGET_PAGE_MASK) == 0;
    }
    return to - from <= (access->base == R_ESP ? STACK_GROUP_BYTES : GROUP_BYTES);
}

static void join_group(Block *b, Insn *insn, Access *access, const Value *values)
{
    const Value base = access->base == NONE ? (Value){ 0 } : values[access->base];
    const Value index = access->index == NONE ? (Value){ 0 } : values[access->index];
    const bool is_alone = access->is_short || has_bit_offset(insn) || access->displacement < INT32_MIN + TARGET_PAGE_SIZE;
    Group *group = b->groups, *const end = group + b->group_count;

    access->position = base.offset + index.offset * (1 << access->scale) + access->displacement;
    while (group < end && (is_alone || group->base_version != base.version || group->index_version != index.version || !fits(group, access))) {
        group++;
    }
    if (group == end) {
        *group = (Group){ access, NULL, is_alone ? NONE : base.version, index.version, access->position, access->position, false, NONE };
        b->group_count++;
        insn->may_give_up = true;
    }
    group->from = MIN(group->from, access->position);
    group->to = MAX(group->to, access->position + access->bytes);
    group->writes |= access->use & WRITES;
    group->aligned = access->is_aligned ? access : group->aligned;
    access->group = group;
}

/* The general registers that an instruction writes, but for what @to_rsp says. */
static unsigned written_by(const Insn *insn)
{
    const int wanted = insn->kind == VECTOR || insn->kind == MMX ? WRITES | OPERAND_GENERAL : WRITES;

    return insn->also_writes | ((insn->reg_use & wanted) == wanted) << insn->reg % HIGH | (insn->vvvv_use == WRITES) << insn->vvvv |
           (insn->rm != NONE && (insn->rm_use & wanted) == wanted ? 1 << insn->rm % HIGH : 0);
}

static void plan_groups(Block *b)
{
    Value values[PAGE + 1] = { 0 };

    for (int i = 0; i < b->count; i++) {
        Insn *insn = &b->insns[i];

        if (insn->memory.use) {
            join_group(b, insn, &insn->memory, values);
        }
        if (insn->stack.use) {
            join_group(b, insn, &insn->stack, values);
        }
        values[R_ESP].offset += insn->to_rsp;
        if ((insn->code & ~2) == (X_GROUP_1 | WIDE) && insn->rm != NONE && (insn->reg == DO_ADD || insn->reg == DO_SUB)) {
            values[insn->rm].offset += insn->reg == DO_ADD ? insn->immediate : -insn->immediate;
            continue;
        }
        for (unsigned written = written_by(insn); written; written &= written - 1) {
            values[ctz32(written)] = (Value){ i + 1 };
        }
    }
}

static int take_t(Block *b)
{
    b->in_t = NULL;
    return T;
}

/* The host's register that has the guest's @reg: its own, or @scratch. put_back() must follow if @use writes. */
static int fetch(Block *b, int reg, int use, int scratch)
{
    const Operand place = home(reg % HIGH);
    const int host = place.is_memory || (reg >= HIGH && !(use & WRITES)) ? scratch : place.base;

    if (host == T) {
        take_t(b);
    }
    if (reg >= HIGH) {
        emit_with(b, X_RORX | WIDE, host, place, 8, 1);
    } else if (use & READS) {
        load(b, host, place);
    }
    return host;
}

static void put_back(Block *b, int reg, int use, int host)
{
    if ((use & WRITES) && reg >= HIGH) {
        emit_with(b, X_RORX | WIDE, host, in(host), 56, 1);
    } else if (use & WRITES) {
        store(b, home(reg), host);
    }
}

/* @to becomes the address within its segment, plus @more. */
static void emit_offset(Block *b, Code prefix, int to, const Access *access, int more)
{
    const int base = access->base == NONE ? NONE : fetch(b, access->base, READS, A);
    const int index = access->index == NONE ? NONE : fetch(b, access->index, READS, base == A ? T : A);
    const Operand address = { true, base, index, access->scale, access->displacement + more };
    const bool is_copy = base != NONE && index == NONE && address.displacement == 0;

    emit(b, (is_copy ? X_LOAD : X_LEA) | (access->is_short ? 0 : prefix), to, is_copy ? in(base) : address);
}

static void emit_address(Block *b, const Insn *insn, const Access *access, int more)
{
    emit_offset(b, WIDE, take_t(b), access, more);
    if (access->segment != NONE) {
        emit(b, X_ADD | WIDE, T, FIELD(b->env->segs[access->segment].base));
    }
    if (has_bit_offset(insn)) {
        emit(b, (insn->size == 8 ? X_LOAD : X_MOVSXD) | WIDE, A, home(insn->reg));
        emit_with(b, X_SHIFT | WIDE, DO_SAR, in(A), ctz32(8 * insn->size), 1);
        emit(b, X_LEA | WIDE, T, (Operand){ true, T, A, ctz32(insn->size) });
    }
}

/* The quick form of @insn has changed nothing yet. */
static void give_up_if(Block *b, const Insn *insn, int condition)
{
    go(b, X_JCC | condition, insn->careful);
    b->host_flags = 0;
}

static Request request_for_access(const Insn *insn, const Access *access)
{
    const int probes = insn->form && (insn->form->flags & FORM_MXCSR) && access->use == WRITES ? PROBES : 0;

    return (Request){ .access = { TARGET_PAGE_SIZE - access->bytes, access->is_aligned ? access->bytes - 1 : 0, access->use | probes } };
}

/* T has the address. */
static Operand reach_carefully(Block *b, const Insn *insn, const Access *access)
{
    call_stub(b, insn, b->stubs->access[b->is_user][access->use >= WRITES], request_for_access(insn, access));
    return at(T, 0);
}

/* Turns the address in T into the host's, if so many @bytes are plain RAM. */
static void emit_lookup(Block *b, const Insn *insn, int bytes, bool writes)
{
    const CPUTLBEntry *tlb = tlb_of(b, b->is_user);

    emit_place(b, A, T, CPU_TLB_SIZE, sizeof(*tlb));
    emit(b, X_SUB | WIDE, T, FIELD_BY(A, tlb->plain_page[writes]));
    compute(b, DO_CMP, WIDE, in(T), TARGET_PAGE_SIZE - bytes);
    give_up_if(b, insn, IF_A);
    emit(b, X_ADD | WIDE, T, FIELD_BY(A, tlb->host_page));
}

static void look_up(Block *b, const Insn *insn, const Group *group)
{
    emit_address(b, insn, group->first, group->from - group->first->position);
    if (group->aligned) {
        emit(b, X_LEA, A, at(T, group->aligned->position - group->from));
        test_byte(b, in(A), group->aligned->bytes - 1);
        give_up_if(b, insn, IF_NE);
    }
    emit_lookup(b, insn, group->to - group->from, group->writes);
    if (group->pointer != NONE) {
        store(b, FRAME(pointers[group->pointer]), T);
    }
}

/* Where the host finds the operand. It changes A. */
static Operand reach(Block *b, const Insn *insn, const Access *access)
{
    Group *group = access->group;

    if (b->is_careful) {
        emit_address(b, insn, access, 0);
        return reach_carefully(b, insn, access);
    }
    if (access == group->first) {
        look_up(b, insn, group);
    } else if (b->in_t != group) {
        group->pointer = group->pointer == NONE ? b->pointer_count++ : group->pointer; /* look_up() learns it in the second pass */
        load(b, T, FRAME(pointers[group->pointer]));
    }
    b->in_t = group;
    return at(T, access->position - group->from);
}

/* Where the operand of ModRM is, or the home of its general register. */
static Operand reach_rm(Block *b, const Insn *insn)
{
    return insn->memory.use ? reach(b, insn, &insn->memory) : insn->rm != NONE ? home(insn->rm % HIGH) : in(A);
}

static void end_store(Block *b, const Insn *insn)
{
    if (b->is_careful && ((insn->memory.use | insn->stack.use) & WRITES)) {
        uint8_t *done;

        test_byte(b, FRAME(has_store), true);
        done = skip(b, X_JCC_SHORT | IF_E);
        go(b, X_CALL, b->stubs->finish_store);
        land(b, done);
        b->host_flags = 0;
    }
}
