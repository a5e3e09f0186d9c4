/*
 * moonclave.process: child processes that send messages, for work that uses every core and may die
 * of an assert.
 *
 *   start(f) -> child         Forks. The child runs f(send), and sends messages by send(bytes).
 *   confine() -> true         For a child of `start` that will run foreign code. Gives up the
 *                             terminal and all inherited files. Root also becomes the user nobody,
 *                             in the folder /. Fails as the functions of `io` do.
 *   run(file, words, terminal) -> child
 *                             Forks. The child runs the program `file` with these words, its name
 *                             first. Its standard input ends when this process ends, and Ctrl-C
 *                             does not reach it. If `terminal` is true, the child uses the terminal
 *                             instead.
 *   wait(children, seconds)   Waits until one of the children has sent or printed something, or has
 *                             ended.
 *   take_signal() -> number   Returns SIGINT, SIGTERM or SIGHUP, if one has arrived since the last
 *                             call. From the first call on, these signals and SIGPIPE have no other
 *                             effect.
 *   cores() -> number         Returns the number of processors.
 *   keep_freed_memory()       See memory_keep_freed in base/memory.h.
 *
 *   child:take() -> bytes     Returns the next message, or nil if none has arrived.
 *   child:ended() -> table    Returns nil while the child runs or sends, and then { status or
 *                             signal, output }.
 *   child:printed() -> text   Returns what a program has printed since the last call.
 *   child:pid() -> number     Returns the process id, or 0 after the end. A program leads its own
 *                             process group.
 *   child:terminate()         Sends SIGTERM.
 *   child:signal(name)        Sends "KILL", "STOP" or "CONT" to a program's whole group.
 *   child:kill()              Sends SIGKILL, also to the rest of a program's group, and waits for
 *                             the end.
 *
 * A child is killed when it is collected. Of the output of a function, only the last 16 KiB are
 * kept. A message is its length (4 bytes, little-endian) and its bytes.
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "base/memory.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define CHILD        "moonclave.child"
#define HEADER       4
#define CHILDREN_MAX 256
#define OUTPUT_KEPT  16384
#define WORDS_MAX    128
#define NOBODY       65534 /* the id of that user and of its group */

struct child {
    pid_t pid;            /* 0: reaped */
    int messages, output; /* the read ends of the pipes; -1 after the end of file */
    bool is_program;      /* The child runs a program, so all of its output is kept. */
    struct buffer arrived, printed;
    size_t taken; /* the bytes of `arrived` that `take` has already returned */
    int wait_status;
};

static int send_fd; /* in a child: its end of the pipe for messages */
static volatile sig_atomic_t caught_signal;

/* ---- the child ---- */

static void write_all(int fd, const void *bytes, size_t size)
{
    const char *at = bytes;
    while (size > 0) {
        ssize_t written = write(fd, at, size);
        if (written < 0 && errno == EINTR) continue;
        if (written <= 0) _exit(1); /* the parent has closed the pipe */
        at += written;
        size -= (size_t)written;
    }
}

static int child_send(lua_State *L)
{
    struct slice message = check_slice(L, 1);
    uint8_t header[HEADER];
    put_u32(header, (uint32_t)message.size);
    write_all(send_fd, header, sizeof header);
    write_all(send_fd, message.data, message.size);
    return 0;
}

static void print_into(int output)
{
    dup2(output, STDOUT_FILENO);
    dup2(output, STDERR_FILENO);
    close(output);
}

static void run_function(lua_State *L, int messages, int output)
{
    /* The pipe would not show the parent's death, because other children have inherited the
     * parent's end. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    print_into(output);
    send_fd = messages;
    lua_pushvalue(L, 1);
    lua_pushcfunction(L, child_send);
    int status = lua_pcall(L, 1, 0, 0);
    if (status != LUA_OK) fprintf(stderr, "%s\n", luaL_tolstring(L, -1, NULL));
    fflush(NULL);
    _exit(status == LUA_OK ? 0 : 1);
}

static int confine(lua_State *L)
{
    assert(send_fd > STDERR_FILENO);
    const pid_t parent = getppid();

    /* The finalizers of the parent's objects would close descriptors that are reused by then. */
    lua_gc(L, LUA_GCSTOP);
    send_fd = dup2(send_fd, STDERR_FILENO + 1);
    closefrom(send_fd + 1);

    /* With the terminal, the code could type commands into the user's shell. */
    bool done = setsid() >= 0 && freopen("/dev/null", "r", stdin) != NULL &&
                prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0;
    if (done && (getuid() == 0 || geteuid() == 0))
        done = chdir("/") == 0 && setgroups(0, NULL) == 0 && setgid(NOBODY) == 0 &&
               setresuid(NOBODY, NOBODY, NOBODY) == 0;
    if (!done) return luaL_fileresult(L, false, NULL);

    prctl(PR_SET_PDEATHSIG, SIGKILL); /* A change of the user clears this setting. */
    if (getppid() != parent) _exit(1);
    return push_boolean(L, true);
}

/* One of the pipes stays open while the program runs: `messages` if the program uses the terminal,
 * and otherwise `output`. */
static void run_program(lua_State *L, int messages, int output)
{
    const char *words[WORDS_MAX + 1] = {0};
    for (int i = 0; i < WORDS_MAX && lua_geti(L, 2, i + 1) == LUA_TSTRING; i++, lua_pop(L, 1))
        words[i] = lua_tostring(L, -1);
    signal(SIGPIPE, SIG_DFL);
    if (lua_toboolean(L, 3)) {
        fcntl(messages, F_SETFD, 0);
    } else {
        setsid();
        dup2((int)lua_tointeger(L, 4), STDIN_FILENO);
        print_into(output);
    }
    execv(lua_tostring(L, 1), (char **)(uintptr_t)words);
    fprintf(stderr, "%s cannot be run: %s\n", lua_tostring(L, 1), strerror(errno));
    _exit(127);
}

/* ---- the parent ---- */

static struct child *to_child(lua_State *L, int at)
{
    return luaL_checkudata(L, at, CHILD);
}

static void close_end(int *fd)
{
    if (*fd < 0) return;
    close(*fd);
    *fd = -1;
}

static int start_child(lua_State *L, void (*body)(lua_State *L, int messages, int output))
{
    struct child *child = new_object(L, CHILD, sizeof *child, 0);
    *child = (struct child){.messages = -1, .output = -1};

    int messages[2], output[2];
    if (pipe2(messages, O_CLOEXEC) != 0)
        return luaL_error(L, "no pipe for a child process: %s", strerror(errno));
    if (pipe2(output, O_CLOEXEC) != 0) {
        close(messages[0]), close(messages[1]);
        return luaL_error(L, "no pipe for a child process: %s", strerror(errno));
    }

    fflush(NULL);
    pid_t pid = fork();
    if (pid == 0) {
        close(messages[0]), close(output[0]);
        body(L, messages[1], output[1]);
    }

    int reason = errno;
    close(messages[1]), close(output[1]);
    child->messages = messages[0];
    child->output = output[0];
    if (pid < 0) return luaL_error(L, "no child process can be started: %s", strerror(reason));

    child->pid = pid;
    fcntl(child->messages, F_SETFL, O_NONBLOCK);
    fcntl(child->output, F_SETFL, O_NONBLOCK);
    return 1;
}

static int start(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TFUNCTION);
    lua_settop(L, 1);
    return start_child(L, run_function);
}

static int run(lua_State *L)
{
    /* All programs share this pipe as their input. Nothing is written to it, and it closes when
     * this process ends. */
    static int input[2] = {-1, -1};
    luaL_checkstring(L, 1);
    luaL_checktype(L, 2, LUA_TTABLE);
    luaL_argcheck(L, luaL_len(L, 2) <= WORDS_MAX, 2, "too many words");
    lua_settop(L, 3);
    if (input[0] < 0 && pipe2(input, O_CLOEXEC) != 0)
        return luaL_error(L, "no pipe for a child process: %s", strerror(errno));
    lua_pushinteger(L, input[0]);
    start_child(L, run_program);
    to_child(L, -1)->is_program = true;
    return 1;
}

static void reap(struct child *child)
{
    while (waitpid(child->pid, &child->wait_status, 0) < 0 && errno == EINTR) {
    }
    child->pid = 0;
}

static void read_pipe(int *fd, struct buffer *into)
{
    while (*fd >= 0) {
        buffer_reserve(into, 65536);
        ssize_t got = read(*fd, into->data + into->size, into->capacity - into->size);
        if (got < 0 && errno == EINTR) continue;
        if (got < 0 && errno == EAGAIN) return;
        if (got <= 0)
            close_end(fd);
        else
            into->size += (size_t)got;
    }
}

static void pump(struct child *child)
{
    read_pipe(&child->messages, &child->arrived);
    read_pipe(&child->output, &child->printed);
    if (!child->is_program && child->printed.size > 2 * OUTPUT_KEPT)
        buffer_consume(&child->printed, child->printed.size - OUTPUT_KEPT);
}

static int take(lua_State *L)
{
    struct child *child = to_child(L, 1);
    const uint8_t *at = child->arrived.data + child->taken;
    size_t left = child->arrived.size - child->taken;
    if (left < HEADER || left - HEADER < get_u32(at)) {
        if (child->taken > 0) buffer_consume(&child->arrived, child->taken);
        child->taken = 0;
        return 0;
    }
    size_t size = get_u32(at);
    push_slice(L, slice_of(at + HEADER, size));
    child->taken += HEADER + size;
    return 1;
}

static int printed(lua_State *L)
{
    struct child *child = to_child(L, 1);
    return push_buffer(L, &child->printed);
}

static int ended(lua_State *L)
{
    struct child *child = to_child(L, 1);
    if (child->messages >= 0 || child->output >= 0) return 0;
    if (child->pid > 0) reap(child);
    lua_newtable(L);
    if (WIFSIGNALED(child->wait_status))
        set_u64(L, "signal", (uint64_t)WTERMSIG(child->wait_status));
    else
        set_u64(L, "status", (uint64_t)WEXITSTATUS(child->wait_status));
    size_t size = child->printed.size, cut = size > OUTPUT_KEPT ? size - OUTPUT_KEPT : 0;
    set_slice(L, "output", slice_of(child->printed.data + cut, size - cut));
    return 1;
}

static int get_pid(lua_State *L)
{
    return push_u64(L, (uint64_t)to_child(L, 1)->pid);
}

static int terminate(lua_State *L)
{
    const struct child *child = to_child(L, 1);
    if (child->pid > 0) kill(child->pid, SIGTERM);
    return 0;
}

static int signal_group(lua_State *L)
{
    static const char *const names[] = {"KILL", "STOP", "CONT", NULL};
    static const int numbers[] = {SIGKILL, SIGSTOP, SIGCONT};
    const struct child *child = to_child(L, 1);
    const int number = numbers[luaL_checkoption(L, 2, NULL, names)];
    /* A child that has only just been forked has no group of its own yet. */
    if (child->pid > 0 && kill(-child->pid, number) != 0) kill(child->pid, number);
    return 0;
}

static int stop(lua_State *L)
{
    struct child *child = to_child(L, 1);
    if (child->pid > 0) {
        kill(child->pid, SIGKILL);
        if (child->is_program) kill(-child->pid, SIGKILL);
        reap(child);
    }
    return 0;
}

static int collect(lua_State *L)
{
    struct child *child = to_child(L, 1);
    stop(L);
    close_end(&child->messages);
    close_end(&child->output);
    buffer_deinit(&child->arrived);
    buffer_deinit(&child->printed);
    return 0;
}

static int wait_for(lua_State *L)
{
    struct pollfd polls[2 * CHILDREN_MAX];
    nfds_t count = 0;
    luaL_checktype(L, 1, LUA_TTABLE);
    int timeout_ms = (int)(luaL_checknumber(L, 2) * 1000);
    lua_Integer children = luaL_len(L, 1);
    luaL_argcheck(L, children <= CHILDREN_MAX, 1, "too many children");

    for (lua_Integer i = 1; i <= children; i++) {
        lua_geti(L, 1, i);
        const struct child *child = to_child(L, -1);
        if (child->messages >= 0)
            polls[count++] = (struct pollfd){.fd = child->messages, .events = POLLIN};
        if (child->output >= 0)
            polls[count++] = (struct pollfd){.fd = child->output, .events = POLLIN};
        lua_pop(L, 1);
    }
    if (count > 0) (void)poll(polls, count, timeout_ms);

    for (lua_Integer i = 1; i <= children; i++) {
        lua_geti(L, 1, i);
        pump(to_child(L, -1));
        lua_pop(L, 1);
    }
    return 0;
}

static void note_signal(int number)
{
    /* The caller may ignore Ctrl-C, which therefore must not replace another signal. */
    if (number != SIGINT || caught_signal == 0) caught_signal = number;
}

static int take_signal(lua_State *L)
{
    static const int numbers[] = {SIGINT, SIGTERM, SIGHUP};
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        /* There is no SA_RESTART, so that the signal interrupts a wait. */
        struct sigaction action = {.sa_handler = note_signal};
        sigaction(numbers[i], &action, NULL);
    }
    signal(SIGPIPE, SIG_IGN);
    int number = caught_signal;
    caught_signal = 0;
    lua_pushinteger(L, number);
    return number != 0;
}

static int cores(lua_State *L)
{
    long count = sysconf(_SC_NPROCESSORS_ONLN);
    return push_u64(L, count > 0 ? (uint64_t)count : 1);
}

static int keep_freed_memory(lua_State *)
{
    memory_keep_freed();
    return 0;
}

int luaopen_moonclave_process(struct lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"take", take},           {"printed", printed},     {"ended", ended},
        {"terminate", terminate}, {"kill", stop},           {"pid", get_pid},
        {"__gc", collect},        {"signal", signal_group}, {NULL, NULL},
    };
    static const luaL_Reg functions[] = {
        {"start", start},
        {"run", run},
        {"wait", wait_for},
        {"take_signal", take_signal},
        {"cores", cores},
        {"confine", confine},
        {"keep_freed_memory", keep_freed_memory},
        {NULL, NULL},
    };
    define_type(L, CHILD, methods);
    luaL_newlib(L, functions);
    return 1;
}
