/*
 * moonclave.tty: the terminal, for the REPL, `top` and questions.
 *
 *   isatty(fd) -> boolean
 *   size(fd) -> columns, rows        of standard output, unless fd is given; 80 and 24 if it is not a terminal
 *   raw(on) -> boolean               true: keys arrive one by one, and are not shown; signals are caught for keys().
 *                                    Returns whether standard input and output are a terminal. false: restores both
 *   keys(seconds, most, fd) -> text  what was typed, at most `most` bytes. Otherwise nil and "resized", "interrupted"
 *                                    (Ctrl-C), "ended" (by another signal, or the terminal is gone), or nil: nothing
 *                                    was typed in this time, or `fd` is readable
 *   suspend()                        what Ctrl-Z does in other programs; raw(false) comes first
 *   width(code) -> columns           that the terminal shows this character in
 *   guard(f, ...)                    like pcall, but Ctrl-C raises the value `interrupted` in f
 */
#include "bindings/common/fields.h"
#include "bindings/modules.h"

#include <errno.h>
#include <locale.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>
#include <wchar.h>

#define KEYS_MAX    256
#define SECONDS_MAX 86400

static volatile sig_atomic_t interrupted, ended, resized;
static lua_State *guarded; /* in which Ctrl-C raises an error; null: none */
static const char interrupted_mark;

static void raise_interrupted(lua_State *L, lua_Debug *where)
{
    (void)where;
    lua_sethook(L, NULL, 0, 0);
    lua_pushlightuserdata(L, (void *)(uintptr_t)&interrupted_mark);
    lua_error(L);
}

static void note_signal(int number)
{
    *(number == SIGINT ? &interrupted : number == SIGWINCH ? &resized : &ended) = 1;
    if (number == SIGINT && guarded != NULL)
        lua_sethook(guarded, raise_interrupted, LUA_MASKCALL | LUA_MASKRET | LUA_MASKLINE | LUA_MASKCOUNT, 1);
}

/* Without SA_RESTART, so that a signal ends a wait. */
static void catch_signal(int number, struct sigaction *before)
{
    struct sigaction action = {.sa_handler = note_signal};
    sigaction(number, &action, before);
}

static int guard(lua_State *L)
{
    struct sigaction before;
    lua_State *outer = guarded;
    luaL_checktype(L, 1, LUA_TFUNCTION);
    guarded = L;
    catch_signal(SIGINT, &before);
    int status = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
    sigaction(SIGINT, &before, NULL);
    guarded = outer;
    lua_sethook(L, NULL, 0, 0);
    interrupted = 0;
    lua_pushboolean(L, status == LUA_OK);
    lua_insert(L, 1);
    return lua_gettop(L);
}

static int is_terminal(lua_State *L)
{
    lua_pushboolean(L, isatty((int)luaL_checkinteger(L, 1)));
    return 1;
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
    static struct termios before;
    bool on = lua_toboolean(L, 1);
    if (on && (!isatty(STDOUT_FILENO) || tcgetattr(STDIN_FILENO, &before) != 0)) return 0;
    struct termios keys = before;
    if (on) {
        keys.c_iflag &= ~(tcflag_t)IXON;
        keys.c_lflag &= ~(tcflag_t)(ICANON | ECHO | IEXTEN);
        keys.c_cc[VMIN] = 1;
        keys.c_cc[VTIME] = 0;
        keys.c_cc[VSUSP] = _POSIX_VDISABLE; /* see suspend: the terminal must be restored first */
    }
    interrupted = ended = resized = 0;
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        if (on)
            catch_signal(numbers[i], &actions[i]);
        else
            sigaction(numbers[i], &actions[i], NULL);
    }
    lua_pushboolean(L, tcsetattr(STDIN_FILENO, TCSANOW, &keys) == 0);
    return 1;
}

static int keys(lua_State *L)
{
    double seconds = luaL_checknumber(L, 1);
    lua_Integer most = luaL_optinteger(L, 2, KEYS_MAX);
    struct pollfd polls[] = {{.fd = STDIN_FILENO, .events = POLLIN},
                             {.fd = (int)luaL_optinteger(L, 3, -1), .events = POLLIN}};
    char typed[KEYS_MAX];
    luaL_argcheck(L, most > 0 && most <= KEYS_MAX, 2, "1 to 256 bytes");
    int timeout_ms = seconds > 0 ? (int)((seconds < SECONDS_MAX ? seconds : SECONDS_MAX) * 1000) + 1 : 0;
    if (!interrupted && !ended && !resized && poll(polls, 2, timeout_ms) > 0 && polls[0].revents != 0) {
        ssize_t length = read(STDIN_FILENO, typed, (size_t)most);
        if (length > 0) {
            lua_pushlstring(L, typed, (size_t)length);
            return 1;
        }
        if (length == 0 || errno != EINTR) ended = 1;
    }
    lua_pushnil(L);
    lua_pushstring(L, ended ? "ended" : interrupted ? "interrupted" : resized ? "resized" : NULL);
    interrupted = resized = 0;
    return 2;
}

/* The whole process group, as the terminal does it. */
static int suspend(lua_State *L)
{
    (void)L;
    (void)kill(0, SIGTSTP);
    return 0;
}

/* Only this function uses a locale: Lua's strings would follow it. */
static int width(lua_State *L)
{
    static locale_t characters;
    wchar_t character = (wchar_t)luaL_checkinteger(L, 1);
    if (characters == (locale_t)0) characters = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
    locale_t before = uselocale(characters);
    int columns = wcwidth(character);
    uselocale(before);
    lua_pushinteger(L, columns < 0 ? 1 : columns);
    return 1;
}

int luaopen_moonclave_tty(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"isatty", is_terminal}, {"size", size},   {"raw", raw},     {"keys", keys},
        {"suspend", suspend},    {"width", width}, {"guard", guard}, {NULL, NULL},
    };
    luaL_newlib(L, functions);
    lua_pushlightuserdata(L, (void *)(uintptr_t)&interrupted_mark);
    lua_setfield(L, -2, "interrupted");
    return 1;
}
