/*
 * Compiles scripts. A chunk is dumped, rewritten, and loaded again. The format of a dump and the
 * instructions are the same in all releases of Lua 5.4. Only dumps that Lua has just written are
 * read here.
 *
 * Repairs: where older releases generate wrong code, it is put in the order that newer ones
 * generate. This is needed even though a cluster runs one release: the wrong code reads registers
 * that hold leftovers of earlier calls, which differ between nodes.
 *
 * Guards: two instructions go before every assignment to an upvalue or into a table. The first
 * loads the table, or the numbers of the upvalue and of the value's register, into an extra
 * register. The second, MMBINI, calls the metamethod __mode of numbers with it (events.c). No
 * source text can cause that call, and it needs no constant or upvalue, of which a function has
 * few. An assignment into a table then goes to the call's result (metatables.c).
 *
 * Length: a call of the same kind goes before every `#`, because Lua's length of a table with holes
 * differs between nodes. If the call returns a length, the instruction is skipped.
 *
 * Concatenation: before `..`, a call of the same kind replaces each operand that is a NaN, because
 * Lua would print its sign.
 *
 * Equality: Lua calls no __eq for a table and a userdata, which most tables of the state are. A
 * call of the same kind replaces the left operand of each `==` and `~=`, unless an operand is a
 * constant.
 *
 * Charges: Lua's hook counts every instruction as one step, but four instructions can fill any
 * number of slots: `...`, a large constructor, a closure with many upvalues, and a long run of
 * nils. A call of the same kind charges for them first, so that the steps bound memory (budget.h).
 *
 * Overflow: a call goes before the arithmetic of the app's own files (overflow.h).
 */
#include "replicated/vm/sandbox/write_guards/bytecode.h"

#include "base/memory.h"
#include "replicated/vm/sandbox/budget.h"
#include "replicated/vm/sandbox/write_guards/overflow.h"

#include <stdlib.h>
#include <string.h>

static_assert(LUA_VERSION_NUM == 504, "the instructions are those of Lua 5.4");

enum {
    MOVE = 0,
    LOADI = 1,
    LOADF = 2,
    LOADK = 3,
    LFALSESKIP = 6,
    LOADNIL = 8,
    GETUPVAL = 9,
    SETUPVAL = 10,
    GETTABUP = 11,
    SETTABUP = 15,
    SETTABLE = 16,
    SETFIELD = 18,
    NEWTABLE = 19,
    ADDI = 21,
    ADDK = 22,
    SUBK = 23,
    MULK = 24,
    IDIVK = 28,
    ADD = 34,
    SUB = 35,
    MUL = 36,
    IDIV = 40,
    BAND = 41,
    BXOR = 43,
    MMBIN = 46,
    MMBINI = 47,
    MMBINK = 48,
    UNM = 49,
    LEN = 52,
    CONCAT = 53,
    CLOSE = 54,
    JMP = 56,
    EQ = 57,
    TEST = 66,
    FORLOOP = 73,
    FORPREP = 74,
    TFORPREP = 75,
    TFORLOOP = 77,
    CLOSURE = 79,
    VARARG = 80,
    VARARGPREP = 81,
    EXTRAARG = 82,
};

#define HEADER_BYTES  (16 + sizeof(lua_Integer) + sizeof(lua_Number))
#define JUMP_ZERO     0xffffff /* Signed operands are stored with these offsets added. */
#define LOADI_ZERO    0xffff
#define SMALL_ZERO    0x7f
#define FREE_SLOTS    8 /* An instruction that fills at most this many slots is not charged. */
#define FREE_UPVALUES 3 /* A closure with at most this many upvalues is not charged. */
#define UPVALUE_SLOTS 3 /* An upvalue takes as much memory as this many slots. */
#define FLAG_K        (1u << 15)
#define LOOP_MAX      0x1ffff
#define METHOD_GC     2u
#define METHOD_MODE   3u
#define METHOD_EQ     5u
#define METHOD_UNM    18u
#define LINE_ABSOLUTE 0x80
#define LINES_BETWEEN 100 /* Lua expects an absolute line at least every 120 instructions */

struct instruction {
    uint32_t word;
    int line;
    int locals;  /* The registers from this one on are temporary. */
    int reached; /* 1 + the first instruction that jumps here, or 0 if none does. */
    int new_pc;  /* Where the instruction begins in the new code, with all that is put before it. */
    bool guarded;
};

struct function {
    /* These are copied unchanged. An upvalue has three bytes. */
    struct slice head, constants, upvalues;
    struct buffer inner; /* The number of nested functions, and their rewritten dumps. */
    /* A slice for each constant, which is empty unless the constant is a string. The tag of a
     * number is just before its slice, and its bytes follow. */
    struct buffer texts;
    struct buffer captures;      /* A byte for each nested function: the number of its upvalues. */
    const uint8_t *locals, *end; /* The debug information about its variables. */
    struct instruction *code;    /* count + 1 elements */
    int count, line, registers;
    int require; /* The number of its upvalue of that name, from 1, or 0. */
};

struct pass {
    const uint8_t *at;
    struct buffer *required; /* may be null */
    bool rewrites_equality, checks_overflow;
    struct buffer *lines; /* If not null, this gets the rows of bytecode_lines. */
    int too_long; /* The line of a loop that is too long for its jump after rewriting, or 0. */
};

static int op_of(struct instruction i)
{
    return i.word & 0x7f;
}
static int a_of(struct instruction i)
{
    return i.word >> 7 & 0xff;
}
static int b_of(struct instruction i)
{
    return i.word >> 16 & 0xff;
}
static int c_of(struct instruction i)
{
    return (int)(i.word >> 24);
}

/* Returns where the instruction at pc jumps to, or -1 if it is not a jump. */
static int target_of(const struct instruction *code, int pc)
{
    int op = op_of(code[pc]), far = (int)(code[pc].word >> 15);
    if (op == JMP) return pc + 1 + (int)(code[pc].word >> 7) - JUMP_ZERO;
    if (op == FORPREP || op == TFORPREP) return pc + 1 + far;
    return op == FORLOOP || op == TFORLOOP ? pc + 1 - far : -1;
}

/* ---- reading a dump ---- */

static int read_number(const uint8_t **at)
{
    int number = 0;
    do
        number = number << 7 | (**at & 0x7f);
    while (*(*at)++ < 0x80);
    return number;
}

static struct slice slice_between(const uint8_t *start, const uint8_t *at)
{
    return slice_of(start, (size_t)(at - start));
}

/* Returns the string with its size in front. */
static struct slice read_string(const uint8_t **at)
{
    const uint8_t *start = *at;
    int size = read_number(at);
    if (size > 0) *at += size - 1;
    return slice_between(start, *at);
}

static void read_constants(const uint8_t **at, struct function *f)
{
    const uint8_t *start = *at;
    for (int i = 0, count = read_number(at); i < count; i++) {
        int tag = *(*at)++;
        size_t size = tag % 16 == LUA_TSTRING ? (size_t)read_number(at) - 1 : 0;
        buffer_append(&f->texts, &(struct slice){*at, size}, sizeof(struct slice));
        *at += size;
        if (tag % 16 == LUA_TNUMBER)
            *at += tag == LUA_TNUMBER ? sizeof(lua_Integer) : sizeof(lua_Number);
    }
    f->constants = slice_between(start, *at);
}

static void read_debug(const uint8_t **at, struct function *f)
{
    read_number(at);
    const uint8_t *steps = *at;
    *at += f->count;
    read_number(at);
    for (int pc = 0, line = f->line; pc < f->count; pc++) {
        if (steps[pc] == LINE_ABSOLUTE) read_number(at);
        f->code[pc].line = line =
            steps[pc] == LINE_ABSOLUTE ? read_number(at) : line + (int8_t)steps[pc];
    }

    f->locals = *at;
    for (int left = read_number(at); left > 0; left--) {
        read_string(at);
        f->code[read_number(at)].locals++;
        f->code[read_number(at)].locals--;
    }
    for (int pc = 1; pc < f->count; pc++)
        f->code[pc].locals += f->code[pc - 1].locals;

    for (int i = 1, count = read_number(at); i <= count; i++) {
        /* with its size in front */
        if (slice_is(read_string(at), "\x88require")) f->require = i;
    }
    f->end = *at;
}

static void write_number(struct buffer *out, int number);
static uint8_t rewrite_function(struct pass *pass, struct buffer *out);

static struct function read_function(struct pass *pass)
{
    struct function f = {0};
    const uint8_t **at = &pass->at, *start = *at;
    read_string(at); /* the name of the source */
    f.line = read_number(at);
    read_number(at); /* the last line */
    *at += 2;        /* the number of parameters, and whether there is a `...` */
    f.head = slice_between(start, *at);
    f.registers = *(*at)++;

    f.count = read_number(at);
    f.code = memory_zero((size_t)f.count + 1, sizeof *f.code);
    for (int pc = 0; pc < f.count; pc++, *at += 4)
        memcpy(&f.code[pc].word, *at, 4);

    read_constants(at, &f);
    size_t upvalues = (size_t)read_number(at);
    f.upvalues = slice_of(*at, 3 * upvalues);
    *at += f.upvalues.size;

    int inner = read_number(at);
    write_number(&f.inner, inner);
    for (; inner > 0; inner--)
        buffer_append_byte(&f.captures, rewrite_function(pass, &f.inner));

    read_debug(at, &f);
    return f;
}

static void function_deinit(struct function *f)
{
    memory_free(f->code);
    buffer_deinit(&f->inner);
    buffer_deinit(&f->texts);
    buffer_deinit(&f->captures);
}

/* ---- repairs ---- */

static void find_targets(struct function *f)
{
    for (int pc = 0; pc < f->count; pc++)
        f->code[pc].reached = 0;
    for (int pc = f->count - 1; pc >= 0; pc--) {
        int target = target_of(f->code, pc);
        if (target >= 0) f->code[target].reached = pc + 1;
    }
}

/* If jumps skip the instruction at `load` and land from `first` to `use`, moves it to just before
 * `use`. */
static void sink(struct instruction *code, int load, int first, int use)
{
    int from = load;
    for (int pc = first; pc <= use; pc++) {
        if (code[pc].reached && code[pc].reached <= from) from = code[pc].reached - 1;
    }
    if (from == load) return;
    for (; from < load; from++) {
        int target = target_of(code, from);
        if (target > load && target <= use) code[from].word -= 1 << 7;
    }
    uint32_t word = code[load].word;
    for (int pc = load; pc < use - 1; pc++)
        code[pc].word = code[pc + 1].word;
    code[use - 1].word = word;
}

/* Up to 5.4.4, with over 255 constants, `1 | (a or b)` loads the 1 only on the path of b. At most
 * four instructions finish the right operand after that. */
static void repair_bitwise(struct instruction *code, int pc)
{
    int left = b_of(code[pc]);
    if (pc < 2 || left < code[pc].locals || c_of(code[pc]) < code[pc].locals) return;
    for (int load = pc - 1; load >= 0 && load >= pc - 5; load--) {
        int op = op_of(code[load]);
        if (op == JMP || a_of(code[load]) != left) continue;
        if (op == LOADI || op == LOADK)
            sink(code, load, op_of(code[pc - 2]) == LFALSESKIP ? pc - 2 : pc, pc);
        return;
    }
}

static void repair(struct function *f)
{
    struct instruction *code = f->code;
    find_targets(f);
    for (int pc = 0; pc < f->count; pc++) {
        int op = op_of(code[pc]), next = op_of(code[pc + 1]);
        if (op >= BAND && op <= BXOR) repair_bitwise(code, pc);
        /* Up to 5.4.7, `upvalue[a > b]` loads the upvalue only if the comparison is false. */
        if (op == GETUPVAL && next == LFALSESKIP) sink(code, pc, pc + 2, pc + 3);
        /* Up to 5.4.4, a `for` with a `break` may leave its closing value open. */
        if (op == TFORLOOP && next == CLOSE)
            code[pc + 1].word = (uint32_t)(CLOSE | a_of(code[pc]) << 7);
    }
}

static uint32_t jump(int from, int to)
{
    return JMP | (uint32_t)(JUMP_ZERO + to - from - 1) << 7;
}

/* ---- guards ---- */

/* Finds the assignments that need a guard. A table needs no guard while its constructor runs,
 * because it is not frozen and cannot have a metatable yet. */
static void find_writes(struct function *f)
{
    uint64_t fresh = 0; /* The set of registers that hold such a table. */
    for (int pc = 0; pc < f->count; pc++) {
        struct instruction *now = &f->code[pc];
        int op = op_of(*now), a = a_of(*now);
        uint64_t bit = a < 64 ? (uint64_t)1 << a : 0;
        if (now->reached) fresh = 0;
        bool into_table = op >= SETTABUP && op <= SETFIELD;
        bool constructs = into_table && op != SETTABUP && fresh & bit && a >= now->locals;
        now->guarded = op == SETUPVAL || (into_table && !constructs);
        if ((!into_table || op == SETTABUP) && op != EXTRAARG && (op < MMBIN || op > MMBINK))
            fresh &= bit - 1; /* An instruction writes no register below its A. */
        if (op == NEWTABLE) fresh |= bit;
    }
}

/* Loads a value into a register, and calls a metamethod of numbers with `number` and the value.
 * MMBINI puts the result into the register A of the instruction before it. */
static void write_call(struct buffer *out, uint32_t load, uint32_t into, uint32_t method,
                       uint32_t number)
{
    const uint32_t call = MMBINI | FLAG_K | (SMALL_ZERO + number) << 16 | method << 24;
    const uint32_t words[] = {load | into << 7, call | into << 7};
    buffer_append(out, words, sizeof words);
}

/* Returns the instruction that replaces `write` after its guard. */
static uint32_t write_guard(struct buffer *out, struct instruction write, uint32_t spare)
{
    uint32_t is_upvalue = op_of(write) == SETUPVAL;
    uint32_t operands = (uint32_t)(a_of(write) << 8 | (b_of(write) + 1));
    uint32_t load_table =
        (uint32_t)((op_of(write) == SETTABUP ? GETUPVAL : MOVE) | a_of(write) << 16);
    uint32_t load = is_upvalue ? LOADI | (LOADI_ZERO + operands) << 15 : load_table;
    write_call(out, load, spare, METHOD_MODE, is_upvalue ? EVENT_UPVALUE : EVENT_TABLE);
    if (is_upvalue) return write.word;
    return (write.word & ~0x7fffu) | spare << 7 |
           (uint32_t)(op_of(write) == SETTABUP ? SETFIELD : op_of(write));
}

/* ---- charges ---- */

/* Returns the number of slots that the instruction at pc allocates or fills with nil. */
static int slots_of(const struct function *f, int pc)
{
    struct instruction now = f->code[pc];
    if (op_of(now) == LOADNIL) return b_of(now) + 1;
    if (op_of(now) == CLOSURE) {
        int upvalues = f->captures.data[now.word >> 15];
        return upvalues > FREE_UPVALUES ? upvalues * UPVALUE_SLOTS : 0;
    }
    if (op_of(now) != NEWTABLE) return 0;
    int high = now.word & FLAG_K ? (int)(f->code[pc + 1].word >> 7) : 0; /* in units of 256 */
    return (b_of(now) > 0 ? 1 << (b_of(now) - 1) : 0) + c_of(now) + high * 256;
}

static void write_charge_of(const struct function *f, enum bytecode_event event, int value,
                            struct buffer *out)
{
    write_call(out, LOADI | (uint32_t)(LOADI_ZERO + value) << 15, (uint32_t)f->registers,
               METHOD_MODE, event);
}

static void write_charge(const struct function *f, int pc, struct buffer *out)
{
    if (op_of(f->code[pc]) == VARARG && c_of(f->code[pc]) == 0)
        write_charge_of(f, EVENT_VARARGS, 0, out);
    for (int slots = slots_of(f, pc); slots > FREE_SLOTS; slots -= LOADI_ZERO)
        write_charge_of(f, EVENT_STEPS, slots < LOADI_ZERO ? slots : LOADI_ZERO, out);
}

/* ---- length, concatenation and equality ---- */

/* Appends the calls that go before a CONCAT. Only a NaN is not equal to itself. The CLOSE does
 * nothing to a temporary: it names the register for the call's result, where a MOVE would hide the
 * operand's name from error messages. */
static void write_operands(struct buffer *out, struct instruction concat)
{
    for (int operand = a_of(concat); operand < a_of(concat) + b_of(concat); operand++) {
        const uint32_t skip[] = {(uint32_t)(EQ | operand << 7 | operand << 16) | FLAG_K,
                                 jump(0, 3)};
        buffer_append(out, skip, sizeof skip);
        write_call(out, CLOSE, (uint32_t)operand, METHOD_MODE, EVENT_CONCAT);
    }
}

/* Appends the replacement for a LEN. It still contains a LEN, for __len and for errors, which name
 * the variable. */
static void write_length(struct buffer *out, struct instruction length, int spare)
{
    const uint32_t words[] = {
        (uint32_t)(TEST | spare << 7) | FLAG_K,
        jump(0, 2),
        (uint32_t)(LEN | spare << 7 | b_of(length) << 16),
        (uint32_t)(MOVE | a_of(length) << 7 | spare << 16),
    };
    write_call(out, (uint32_t)(MOVE | b_of(length) << 16), (uint32_t)spare, METHOD_MODE,
               EVENT_LENGTH);
    buffer_append(out, words, sizeof words);
}

/* Appends the replacement for an EQ. The call's number names the right operand's register. */
static void write_equality(struct buffer *out, struct instruction equal, uint32_t spare)
{
    const uint32_t word = (equal.word & ~(0xffu << 7)) | spare << 7;
    write_call(out, (uint32_t)(MOVE | a_of(equal) << 16), spare, METHOD_UNM,
               (uint32_t)(b_of(equal) - BYTECODE_REGISTER_BIAS));
    buffer_append(out, &word, sizeof word);
}

/* ---- overflow ---- */

/* Returns true if the operation has a constant or a length with which it cannot overflow. A result
 * of __len counts as a length. */
static bool is_harmless(const struct function *f, int pc)
{
    const struct instruction now = f->code[pc];
    const int op = op_of(now);
    if (op == ADDI) {
        return !now.reached && pc > 0 && op_of(f->code[pc - 1]) == LEN &&
               a_of(f->code[pc - 1]) == b_of(now);
    }
    if (op > IDIVK) return false;
    const uint8_t *constant = ((const struct slice *)f->texts.data)[c_of(now)].data;
    const bool is_float = constant[-1] != LUA_TNUMBER;
    return is_float || (op == IDIVK && memcmp(constant, &(lua_Integer){-1}, sizeof(lua_Integer)));
}

/* Appends the check that goes before an operation on b and c. Its call needs a number as the first
 * operand, or Lua would look for the metamethod elsewhere. So an addition comes first, which skips
 * the LOADF if it has worked on numbers. That is b + 0, or b + c itself, which has overflowed
 * exactly if subtracting c again overflows. A negation is checked as a product with -1. */
static void write_overflow_check(const struct function *f, int pc, struct buffer *out)
{
    const struct instruction now = f->code[pc];
    const int op = op_of(now);
    const uint32_t spare = (uint32_t)f->registers << 7, b = (uint32_t)b_of(now);
    const uint32_t c = op == UNM ? SMALL_ZERO - 1 : (uint32_t)c_of(now);
    if (op == IDIV) {
        write_call(out, LOADI | (LOADI_ZERO + (b << 8 | c)) << 15, (uint32_t)f->registers,
                   METHOD_MODE, EVENT_QUOTIENT);
        return;
    }

    const bool adds = op == ADDI || op == ADDK || op == ADD, subtracts = op == SUBK || op == SUB;
    const bool multiplies = op == MULK || op == MUL || op == IDIVK || op == UNM;
    if (!(adds || subtracts || multiplies) || is_harmless(f, pc)) return;
    const uint32_t call = op == ADDI || op == UNM ? MMBINI : op >= ADD ? MMBIN : MMBINK;
    const uint32_t words[] = {
        (adds ? (uint32_t)op | c << 24 : ADDI | (uint32_t)SMALL_ZERO << 24) | spare | b << 16,
        LOADF | spare | (uint32_t)(LOADI_ZERO + OVERFLOW_NO_NUMBER) << 15,
        call | spare | c << 16 | (multiplies ? METHOD_EQ : METHOD_GC) << 24,
    };
    buffer_append(out, words, sizeof words);
}

/* ---- writing a dump ---- */

static void write_byte(struct buffer *out, int byte)
{
    buffer_append(out, &(uint8_t){(uint8_t)byte}, 1);
}

static void write_number(struct buffer *out, int number)
{
    for (int shift = 28; shift > 0; shift -= 7) {
        if (number >> shift) write_byte(out, number >> shift & 0x7f);
    }
    write_byte(out, number | 0x80);
}

/* Appends the instruction at pc with all that goes before it. `word` is that instruction with its
 * new target. */
static void write_instruction(const struct pass *pass, const struct function *f, int pc,
                              uint32_t word, struct buffer *out)
{
    write_charge(f, pc, out);
    if (pass->checks_overflow) write_overflow_check(f, pc, out);
    if (op_of(f->code[pc]) == CONCAT) write_operands(out, f->code[pc]);
    if (f->code[pc].guarded) word = write_guard(out, f->code[pc], (uint32_t)f->registers);
    if (op_of(f->code[pc]) == LEN)
        write_length(out, f->code[pc], f->registers);
    else if (op_of(f->code[pc]) == EQ && pass->rewrites_equality)
        write_equality(out, f->code[pc], (uint32_t)f->registers);
    else
        buffer_append(out, &word, sizeof word);
}

static void lay_out_code(const struct pass *pass, struct function *f)
{
    struct buffer words = {0};
    for (int pc = 0; pc < f->count; pc++) {
        write_instruction(pass, f, pc, f->code[pc].word, &words);
        f->code[pc + 1].new_pc = (int)(words.size / 4);
    }
    buffer_deinit(&words);
}

static void write_code(struct pass *pass, const struct function *f, struct buffer *out)
{
    const struct instruction *code = f->code;
    write_number(out, code[f->count].new_pc);
    for (int pc = 0; pc < f->count; pc++) {
        uint32_t word = code[pc].word;
        int target = target_of(code, pc), next = code[pc + 1].new_pc;
        if (op_of(code[pc]) == JMP) {
            word = JMP | (uint32_t)(JUMP_ZERO + code[target].new_pc - next) << 7;
        } else if (target >= 0) {
            uint32_t far = (uint32_t)abs(code[target].new_pc - next);
            if (far > LOOP_MAX) pass->too_long = code[pc].line;
            word = (word & 0x7fff) | far << 15;
        }
        write_instruction(pass, f, pc, word, out);
    }
}

static void write_debug(const struct function *f, struct buffer *out)
{
    struct buffer absolute = {0};
    int count = 0, line = f->line;
    write_number(out, f->code[f->count].new_pc);
    for (int pc = 0, new_pc = 0; new_pc < f->code[f->count].new_pc; new_pc++) {
        if (new_pc == f->code[pc + 1].new_pc) pc++;
        int step = f->code[pc].line - line;
        bool near = abs(step) < LINE_ABSOLUTE && (new_pc + 1) % LINES_BETWEEN != 0;
        line += step;
        write_byte(out, near ? step : LINE_ABSOLUTE);
        if (near) continue;
        write_number(&absolute, new_pc);
        write_number(&absolute, line);
        count++;
    }

    write_number(out, count);
    buffer_append_slice(out, buffer_slice(&absolute));
    buffer_deinit(&absolute);

    const uint8_t *at = f->locals;
    for (write_number(out, count = read_number(&at)); count > 0; count--) {
        buffer_append_slice(out, read_string(&at));
        write_number(out, f->code[read_number(&at)].new_pc); /* where its scope begins */
        write_number(out, f->code[read_number(&at)].new_pc); /* and where it ends */
    }
    buffer_append_slice(out, slice_between(at, f->end));
}

/* Leaves out instructions that may never be reported as run: Lua skips a jump that follows a test
 * or another jump, has no hook before VARARGPREP, and ends each function with a RETURN, even after
 * another one. */
static void write_lines(const struct function *f, struct buffer *out)
{
    for (int pc = 0; pc < f->count - 1; pc++) {
        const int op = op_of(f->code[pc]), row[] = {f->line, f->code[pc].line};
        if (op != JMP && op != VARARGPREP) buffer_append(out, row, sizeof row);
    }
}

/* Finds `require "name"` and `pcall(require, "name")`. */
static void find_required(const struct function *f, struct buffer *out)
{
    const struct slice *texts = (const void *)f->texts.data;
    for (const struct instruction *now = f->code; now < f->code + f->count; now++) {
        bool is_global = op_of(*now) == GETTABUP && slice_is(texts[c_of(*now)], "require");
        if (op_of(now[1]) != LOADK ||
            !(is_global || (op_of(*now) == GETUPVAL && b_of(*now) + 1 == f->require)))
            continue;
        buffer_append_slice(out, texts[now[1].word >> 15]);
        buffer_append_byte(out, 0);
    }
}

/* Reads a function, appends its rewritten dump, and returns the number of its upvalues. */
static uint8_t rewrite_function(struct pass *pass, struct buffer *out)
{
    struct function f = read_function(pass);
    uint8_t upvalues = (uint8_t)(f.upvalues.size / 3);
    if (pass->lines) write_lines(&f, pass->lines);
    if (pass->required && f.line > 0) find_required(&f, pass->required);

    repair(&f);
    find_targets(&f);
    find_writes(&f);
    lay_out_code(pass, &f);
    if (f.code[f.count].new_pc > JUMP_ZERO) pass->too_long = f.code[0].line;

    buffer_append_slice(out, f.head);
    write_byte(out, f.registers + 1); /* the compiler uses at most 254 */
    write_code(pass, &f, out);
    buffer_append_slice(out, f.constants);
    write_number(out, upvalues);
    buffer_append_slice(out, f.upvalues);
    buffer_append_slice(out, buffer_slice(&f.inner));
    write_debug(&f, out);

    function_deinit(&f);
    return upvalues;
}

/* ---- chunks: nothing raises while a buffer is held ---- */

static int collect(lua_State *L, const void *bytes, size_t size, void *dump)
{
    (void)L;
    buffer_append(dump, bytes, size);
    return 0;
}

/* Pops a function, and appends its rewritten dump. Returns false and pushes an error if the code
 * becomes too long. */
static bool rewrite(lua_State *L, struct pass pass, const char *name, struct buffer *out)
{
    struct buffer dump = {0};
    lua_dump(L, collect, &dump, false);
    lua_pop(L, 1);
    pass.at = dump.data + HEADER_BYTES;
    buffer_append(out, dump.data, HEADER_BYTES);
    rewrite_function(&pass, out);
    buffer_deinit(&dump);
    if (!pass.too_long) return true;
    buffer_deinit(out);
    lua_pushfstring(L, "%s:%d: this block is too long", *name == '@' ? name + 1 : "load",
                    pass.too_long);
    return false;
}

/* The caller has charged for the text. Its strings are not charged again: Lua may find the name in
 * a cache. */
static int load(lua_State *L, struct slice chunk, const char *name, const char *mode)
{
    budget_of(L)->compiling = true;
    int status = luaL_loadbufferx(L, (const char *)chunk.data, chunk.size, name, mode);
    budget_of(L)->compiling = false;
    return status;
}

int bytecode_undump(lua_State *L, struct slice dump, const char *name)
{
    return load(L, dump, name, "b");
}

int bytecode_load(lua_State *L, struct slice text, const char *name)
{
    int status = load(L, text, name, "t");
    if (status != LUA_OK) return status;
    struct buffer changed = {0};
    const struct budget *budget = budget_of(L);
    const struct pass pass = {.required = budget->required,
                              .rewrites_equality = budget->handles != NULL,
                              .checks_overflow = overflow_applies(L, text, name)};
    if (!rewrite(L, pass, name, &changed)) return LUA_ERRSYNTAX;
    status = bytecode_undump(L, buffer_slice(&changed), name);
    buffer_deinit(&changed);
    return status;
}

int bytecode_lines(lua_State *L)
{
    struct buffer lines = {0}, dump = {0};
    luaL_argexpected(L, lua_isfunction(L, 1) && !lua_iscfunction(L, 1), 1, "Lua function");
    lua_settop(L, 1);
    rewrite(L, (struct pass){.lines = &lines}, "", &dump);
    lua_pushlstring(L, (const char *)lines.data, lines.size);
    buffer_deinit(&lines);
    buffer_deinit(&dump);
    return 1;
}

int bytecode_find_write(lua_State *L, int *upvalue)
{
    struct buffer dump = {0};
    if (lua_iscfunction(L, -1)) return 0;
    lua_dump(L, collect, &dump, false);
    struct function f = read_function(&(struct pass){.at = dump.data + HEADER_BYTES});

    int line = 0;
    for (int pc = 0; pc < f.count && line == 0; pc++) {
        int op = op_of(f.code[pc]), top = lua_gettop(L);
        bool is_guard = op_of(f.code[pc + 1]) == MMBINI && c_of(f.code[pc + 1]) == (int)METHOD_MODE;
        if (op != SETUPVAL && !(op == GETUPVAL && is_guard)) continue;

        *upvalue = 1 + b_of(f.code[pc]);
        lua_getupvalue(L, top, *upvalue);
        if (op == SETUPVAL || (lua_istable(L, -1) && !lua_getmetatable(L, -1)))
            line = f.code[pc].line;
        lua_settop(L, top);
    }

    function_deinit(&f);
    buffer_deinit(&dump);
    return line;
}
