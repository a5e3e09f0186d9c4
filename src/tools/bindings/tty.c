/*
 * moonclave.tty: the terminal, for the REPL, `top` and questions.
 *
 *   isatty(fd) -> boolean
 *   stdin() -> file                 Returns io.stdin, after making it blocking. A parent process
 *                                   may pass a non-blocking one, on which Lua's reads would fail.
 *   discard_input()                 Discards what was typed but not yet read, so that it cannot
 *                                   answer a question that the user has not seen.
 *   size(fd) -> columns, rows       The default fd is standard output. Returns 80 and 24 if it is
 *                                   not a terminal.
 *   raw(on) -> boolean              Turns raw mode on or off. In raw mode keys arrive one by one
 *                                   and are not shown, and signals are caught for keys(). Returns
 *                                   whether there is a terminal.
 *   keys(seconds, max, fd) -> text  Returns up to `max` bytes that were typed. Otherwise returns
 *                                   nil and "resized", "interrupted" (Ctrl-C) or "ended" (another
 *                                   signal, or the terminal is gone); or only nil, if the time is
 *                                   over or `fd` is readable.
 *   suspend()                       Does what Ctrl-Z does in other programs. Call raw(false) first.
 *   width(code) -> columns          Returns how many columns the terminal uses for this character.
 *   interruptible(f, ...)           Is like pcall, but Ctrl-C raises the value `interrupted` in f.
 *                                   So does a Ctrl-C since raw(true) that keys() has not reported.
 *   interrupt()                     Raises the value `interrupted`, as Ctrl-C does.
 *   interrupts() -> count           Returns how often that value has been raised.
 *   survive_interrupts()            Keeps Ctrl-C from ending the program, also through SIGPIPE when
 *                                   it has ended the reader of a pipe.
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"

#include <errno.h>
#include <fcntl.h>
#include <locale.h>
#include <poll.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>
#include <wchar.h>

#define KEYS_MAX    256
#define SECONDS_MAX 86400

static volatile sig_atomic_t interrupted, ended, resized;
/* Ctrl-C raises an error in this state, unless it is null. */
static lua_State *interruptible_state;
static const char interrupted_value;
static uint64_t interrupts_raised;
static bool is_raw;

static int interrupt(lua_State *L)
{
    interrupts_raised++;
    lua_pushlightuserdata(L, (void *)(uintptr_t)&interrupted_value);
    return lua_error(L);
}

static int interrupts(lua_State *L)
{
    return push_u64(L, interrupts_raised);
}

static void raise_interrupted(lua_State *L, lua_Debug *where)
{
    (void)where;
    lua_sethook(L, NULL, 0, 0);
    interrupt(L);
}

static void note_signal(int number)
{
    *(number == SIGINT ? &interrupted : number == SIGWINCH ? &resized : &ended) = 1;
    if (number == SIGINT && interruptible_state != NULL)
        lua_sethook(interruptible_state, raise_interrupted,
                    LUA_MASKCALL | LUA_MASKRET | LUA_MASKLINE | LUA_MASKCOUNT, 1);
}

/* The handler has no SA_RESTART, so that a signal ends a wait. */
static void catch_signal(int number, struct sigaction *previous)
{
    struct sigaction action = {.sa_handler = note_signal};
    sigaction(number, &action, previous);
}

static int interruptible(lua_State *L)
{
    struct sigaction previous;
    lua_State *outer = interruptible_state;
    luaL_checktype(L, 1, LUA_TFUNCTION);
    interruptible_state = L;
    catch_signal(SIGINT, &previous);
    if (interrupted) note_signal(SIGINT); /* Ctrl-C has come just after Enter. */
    int status = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
    sigaction(SIGINT, &previous, NULL);
    interruptible_state = outer;
    lua_sethook(L, NULL, 0, 0);
    interrupted = 0;
    lua_pushboolean(L, status == LUA_OK);
    lua_insert(L, 1);
    return lua_gettop(L);
}

static void ignore_signal(int number)
{
    (void)number;
}

/* This installs handlers, because child processes would inherit SIG_IGN. */
static int survive_interrupts(lua_State *L)
{
    (void)L;
    struct sigaction action = {.sa_handler = note_signal, .sa_flags = SA_RESTART};
    sigaction(SIGINT, &action, NULL);
    action.sa_handler = ignore_signal;
    sigaction(SIGPIPE, &action, NULL);
    return 0;
}

static int is_terminal(lua_State *L)
{
    return push_boolean(L, isatty((int)luaL_checkinteger(L, 1)));
}

static int size(lua_State *L)
{
    struct winsize window = {0};
    int fd = (int)luaL_optinteger(L, 1, STDOUT_FILENO);
    bool known = ioctl(fd, TIOCGWINSZ, &window) == 0 && window.ws_col > 0 && window.ws_row > 0;
    lua_pushinteger(L, known ? window.ws_col : 80);
    lua_pushinteger(L, known ? window.ws_row : 24);
    return 2;
}

static int raw(lua_State *L)
{
    static const int numbers[] = {SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGPIPE, SIGWINCH};
    static struct sigaction actions[sizeof numbers / sizeof *numbers];
    static struct termios previous;
    bool on = lua_toboolean(L, 1);
    if (on && (!isatty(STDOUT_FILENO) || tcgetattr(STDIN_FILENO, &previous) != 0)) return 0;
    struct termios keys = previous;
    if (on) {
        keys.c_iflag &= ~(tcflag_t)IXON;
        keys.c_lflag &= ~(tcflag_t)(ICANON | ECHO | IEXTEN);
        /* A read must not wait, because Ctrl-C can discard the keys that poll has reported. */
        keys.c_cc[VMIN] = 0;
        keys.c_cc[VTIME] = 0;
        /* The terminal must not suspend the process by itself, because raw mode must end first. See
         * suspend. */
        keys.c_cc[VSUSP] = _POSIX_VDISABLE;
    }

    /* A write that Ctrl-C or a resize has interrupted must not change the exit code. */
    clearerr(stdout);
    is_raw = on;
    if (on) interrupted = resized = 0;
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        if (on)
            catch_signal(numbers[i], &actions[i]);
        else
            sigaction(numbers[i], &actions[i], NULL);
    }
    return push_boolean(L, tcsetattr(STDIN_FILENO, TCSANOW, &keys) == 0);
}

static int keys(lua_State *L)
{
    double seconds = luaL_checknumber(L, 1);
    lua_Integer max = luaL_optinteger(L, 2, KEYS_MAX);
    struct pollfd polls[] = {{.fd = STDIN_FILENO, .events = POLLIN},
                             {.fd = (int)luaL_optinteger(L, 3, -1), .events = POLLIN}};
    char typed[KEYS_MAX];
    luaL_argcheck(L, max > 0 && max <= KEYS_MAX, 2, "1 to 256 bytes");
    int timeout_ms =
        seconds > 0 ? (int)((seconds < SECONDS_MAX ? seconds : SECONDS_MAX) * 1000) + 1 : 0;
    if (!interrupted && !ended && !resized) (void)poll(polls, 2, timeout_ms);

    bool is_at_end = false; /* This does not last, because input can follow a Ctrl-D. */
    /* Ctrl-C has discarded the keys before it, so any others belong to the next input. */
    if (!interrupted && polls[0].revents != 0) {
        ssize_t length = read(STDIN_FILENO, typed, (size_t)max);
        if (length > 0) return push_slice(L, slice_of(typed, (size_t)length));
        is_at_end = length < 0 ? errno != EINTR : !is_raw || (polls[0].revents & POLLHUP) != 0;
    }
    lua_pushnil(L);
    const char *why = interrupted ? "interrupted" : resized ? "resized" : NULL;
    lua_pushstring(L, ended || is_at_end ? "ended" : why);
    interrupted = resized = 0;
    return 2;
}

/* Stops the whole process group, as the terminal does. */
static int suspend(lua_State *L)
{
    (void)L;
    (void)kill(0, SIGTSTP);
    return 0;
}

/* Only this function uses a locale. It is not set for the process, because Lua's string functions
 * would follow it. */
static int width(lua_State *L)
{
    static locale_t characters;
    wchar_t character = (wchar_t)luaL_checkinteger(L, 1);
    if (characters == (locale_t)0) characters = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
    locale_t previous = uselocale(characters);
    int columns = wcwidth(character);
    uselocale(previous);
    return push_u64(L, columns < 0 ? 1 : (uint64_t)columns);
}

static int blocking_stdin(lua_State *L)
{
    int flags = fcntl(STDIN_FILENO, F_GETFL);
    if (flags >= 0) fcntl(STDIN_FILENO, F_SETFL, flags & ~O_NONBLOCK);
    lua_getglobal(L, "io");
    lua_getfield(L, -1, "stdin");
    return 1;
}

static int discard_input(lua_State *L)
{
    (void)L;
    (void)tcflush(STDIN_FILENO, TCIFLUSH);
    return 0;
}

int luaopen_moonclave_tty(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"isatty", is_terminal},
        {"stdin", blocking_stdin},
        {"discard_input", discard_input},
        {"size", size},
        {"raw", raw},
        {"keys", keys},
        {"suspend", suspend},
        {"width", width},
        {"interruptible", interruptible},
        {"interrupt", interrupt},
        {"interrupts", interrupts},
        {"survive_interrupts", survive_interrupts},
        {NULL, NULL},
    };

    luaL_newlib(L, functions);
    lua_pushlightuserdata(L, (void *)(uintptr_t)&interrupted_value);
    lua_setfield(L, -2, "interrupted");
    return 1;
}
