/*
 * Lua's operators call the C library: `^` calls pow, and `..` calls snprintf, which prints the sign of a NaN. That sign
 * depends on the processor. "%q" calls snprintf too, whose form of a subnormal number depends on the C library. This
 * file steps between Lua and these functions. That is also where a float gets the text that it has in Lua 5.1.
 *
 * Defining them would not reach a stock lua5.4, which has bound them before it loads our modules. So their addresses
 * are replaced in the table of imports of the file that contains Lua. Each module has a copy of this code, which passes
 * calls on to the address that it found; modules are linked with `-z nodelete`. The static program has no imports: the
 * linker's --wrap does the same there.
 */
#include "script/sandbox/math.h"

#include <assert.h>
#include <lauxlib.h>
#include <link.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

typedef double power(double x, double y);
typedef int print(char *out, size_t size, const char *format, ...);
typedef int print_checked(char *out, size_t size, int flag, size_t room, const char *format, ...);

power __wrap_pow, __real_pow __attribute__((weak));
print __wrap_snprintf __attribute__((format(printf, 3, 4)));
print_checked __wrap___snprintf_chk __attribute__((format(printf, 5, 6))); /* snprintf with _FORTIFY_SOURCE */

static power *next_power = __real_pow;
static print *next_print;
static print_checked *next_checked;
static _Thread_local struct budget *running;
static bool bound;

struct budget *numbers_use(struct budget *budget)
{
    struct budget *before = running;
    running = budget;
    return before;
}

/* ---- the replacements ---- */

double __wrap_pow(double x, double y)
{
    return running ? numbers_power(running, x, y) : next_power(x, y);
}

/* A NaN without its sign, or a subnormal number in glibc's form. */
static int print_portable(char *out, size_t size, double number)
{
    if (isnan(number)) return snprintf(out, size, "nan");
    unsigned long long fraction = (unsigned long long)ldexp(fabs(number), 1074);
    int digits = 13;
    for (; fraction % 16 == 0; fraction /= 16) digits--;
    return snprintf(out, size, "%s0x0.%0*llxp-1022", number < 0 ? "-" : "", digits, fraction);
}

/* Lua appends ".0" if it finds only digits up to the final zero, and otherwise takes the length that it was given.
 * The next tick notices the steps. */
static int print_51(char *out, double number)
{
    size_t length = numbers_text_51(out, number, 14);
    running->steps_left -= (int64_t)(4 * length);
    memcpy(out + length, " ", 2);
    return (int)length;
}

__attribute__((format(printf, 4, 0))) static int print_list(bool checked, char *out, size_t size, const char *format,
                                                            va_list arguments)
{
    if (size >= NUMBER_TEXT_MAX && strcmp(format, LUA_INTEGER_FMT) == 0) {
        lua_Integer integer = va_arg(arguments, lua_Integer);
        return (int)numbers_text_whole(out, integer < 0, integer < 0 ? 0 - (uint64_t)integer : (uint64_t)integer);
    }
    bool hexadecimal = strcmp(format, "%a") == 0;
    if (!hexadecimal && strcmp(format, LUA_NUMBER_FMT) != 0) return vsnprintf(out, size, format, arguments);
    double number = va_arg(arguments, double);
    if (running && running->lua51 && !hexadecimal && size >= NUMBER_TEXT_MAX) return print_51(out, number);
    if (running && (hexadecimal ? fpclassify(number) == FP_SUBNORMAL : isnan(number)))
        return print_portable(out, size, number);
    if (checked && next_checked) return next_checked(out, size, 1, size, format, number);
    if (!checked && next_print) return next_print(out, size, format, number);
    return snprintf(out, size, hexadecimal ? "%.*a" : "%.*g", hexadecimal ? -1 : 14, number);
}

int __wrap_snprintf(char *out, size_t size, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    int length = print_list(false, out, size, format, arguments);
    va_end(arguments);
    return length;
}

int __wrap___snprintf_chk(char *out, size_t size, int flag, size_t room, const char *format, ...)
{
    (void)flag;
    if (size > room) abort();
    va_list arguments;
    va_start(arguments, format);
    int length = print_list(true, out, size, format, arguments);
    va_end(arguments);
    return length;
}

/* ---- the table of imports ---- */

/* The segment of this type; `within`: that contains this address. */
static const ElfW(Phdr) * segment(const struct dl_phdr_info *file, unsigned type, uintptr_t within)
{
    for (const ElfW(Phdr) *one = file->dlpi_phdr; one < file->dlpi_phdr + file->dlpi_phnum; one++) {
        if (one->p_type == type && (!within || within - file->dlpi_addr - one->p_vaddr < one->p_memsz)) return one;
    }
    return NULL;
}

static void replace(const struct dl_phdr_info *file, uintptr_t slot, uintptr_t function, void *next)
{
    uintptr_t size = (uintptr_t)sysconf(_SC_PAGESIZE), page = slot / size * size;
    bool read_only = segment(file, PT_GNU_RELRO, page + size - 1) != NULL;
    if (read_only && mprotect((void *)page, size, PROT_READ | PROT_WRITE) != 0) return;
    memcpy(next, (void *)slot, sizeof function);
    __atomic_store_n((uintptr_t *)slot, function, __ATOMIC_RELEASE);
    if (read_only) mprotect((void *)page, size, PROT_READ);
}

/* glibc has added the file's base to the addresses in its dynamic segment; musl has not. */
static const void *address(const struct dl_phdr_info *file, uintptr_t value)
{
    return (const void *)(value < file->dlpi_addr ? file->dlpi_addr + value : value);
}

static void replace_imports(const struct dl_phdr_info *file, const uintptr_t *tags, int list, int bytes)
{
    const Elf64_Sym *symbols = address(file, tags[DT_SYMTAB]);
    const Elf64_Rela *imports = address(file, tags[list]);
    for (size_t i = 0; i < tags[bytes] / sizeof *imports; i++) {
        if (ELF64_R_SYM(imports[i].r_info) == STN_UNDEF) continue;
        const char *name = address(file, tags[DT_STRTAB] + symbols[ELF64_R_SYM(imports[i].r_info)].st_name);
        uintptr_t slot = file->dlpi_addr + imports[i].r_offset;
        if (strcmp(name, "pow") == 0) replace(file, slot, (uintptr_t)__wrap_pow, &next_power);
        if (strcmp(name, "snprintf") == 0) replace(file, slot, (uintptr_t)__wrap_snprintf, &next_print);
        if (strcmp(name, "__snprintf_chk") == 0) replace(file, slot, (uintptr_t)__wrap___snprintf_chk, &next_checked);
    }
}

static int bind_file(struct dl_phdr_info *file, size_t size, void *in_lua)
{
    (void)size;
    const ElfW(Phdr) *dynamic = segment(file, PT_DYNAMIC, 0);
    if (sizeof(void *) != 8 || !dynamic || !segment(file, PT_LOAD, (uintptr_t)in_lua)) return 0;
    uintptr_t tags[DT_JMPREL + 1] = {0};
    for (const ElfW(Dyn) *row = (const void *)(file->dlpi_addr + dynamic->p_vaddr); row->d_tag != DT_NULL; row++) {
        if (row->d_tag <= DT_JMPREL) tags[row->d_tag] = row->d_un.d_val;
    }
    replace_imports(file, tags, DT_RELA, DT_RELASZ);
    replace_imports(file, tags, DT_JMPREL, DT_PLTRELSZ);
    return 1;
}

/* Does Lua call the replacements? Only ours charges for a power. */
static bool is_bound(lua_State *L)
{
    struct budget budget = {.L = L, .steps_left = INT64_MAX};
    numbers_use(&budget);
    lua_pushnumber(L, 0); /* the cheapest power that is charged */
    lua_pushnumber(L, 3);
    lua_arith(L, LUA_OPPOW);
    lua_pushnumber(L, copysign(NAN, -1));
    bool one_nan = strcmp(lua_tostring(L, -1), "nan") == 0;
    bool charged = budget.steps_left < INT64_MAX;
    budget.lua51 = true;
    lua_pushnumber(L, 5);
    bool whole = luaL_tolstring(L, -1, NULL) && lua_rawlen(L, -1) == 1;
    numbers_use(NULL);
    return one_nan && whole && charged;
}

/* The loader runs one constructor at a time. The first test also makes it resolve lazy imports, which would otherwise
 * overwrite ours later. */
__attribute__((constructor)) static void bind_lua(void)
{
    lua_State *L = luaL_newstate();
    assert(L);
    if (!is_bound(L)) dl_iterate_phdr(bind_file, (void *)(uintptr_t)lua_typename(L, LUA_TNIL));
    bound = is_bound(L);
    lua_close(L);
}

void numbers_verify(void)
{
    if (bound) return;
    fputs("moonclave: pow and snprintf of this Lua cannot be replaced, so replicas could compute different numbers: "
          "use a 64-bit Lua that links the C library dynamically, or the program of `make static`\n",
          stderr);
    _exit(1);
}
