/*
 * Starts a worker process, sends messages to it, and kills and reaps it. This file runs in the
 * node.
 *
 * posix_spawn does not copy the node's page tables as fork does, which would stop a node with
 * a large state for a long time. The program comes from /proc/self/exe: its file may have been
 * replaced by now.
 */
#include "node/worker/internal.h"

#include "base/log.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/stderr.h"
#include "node/server/app_errors.h"
#include "node/server/operations.h"

#include <fcntl.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

/* Returns the node's environment, without the variables that would reveal the secret. The caller
 * frees the array. */
static char **environment(void)
{
    static const char hidden[] = "MOONCLAVE_SECRET_FILE, MOONCLAVE_TOKEN, CREDENTIALS_DIRECTORY";
    size_t count = 0;
    while (environ[count] != NULL)
        count++;
    char **kept = memory_zero(count + 1, sizeof *kept), **next = kept;
    for (char **at = environ; *at != NULL; at++) {
        if (!slice_is_listed(slice_of(*at, strcspn(*at, "=")), hidden)) *next++ = *at;
    }
    return kept;
}

/* The descriptors are above LINK_PROGRAM: the node's store and loop hold the lower ones. Returns an
 * errno. */
static int execute(int socket, int page, int program, pid_t *pid)
{
    char path[32], name[] = "moonclave", command[] = "worker", **variables = environment();
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;

    /* valgrind redirects open, but not exec */
    snprintf(path, sizeof path, "/proc/self/fd/%d", LINK_PROGRAM);

    posix_spawn_file_actions_init(&files);
    posix_spawn_file_actions_adddup2(&files, stderr_inherited(), STDERR_FILENO);
    posix_spawn_file_actions_adddup2(&files, socket, LINK_SOCKET);
    posix_spawn_file_actions_adddup2(&files, page, LINK_PAGE);
    posix_spawn_file_actions_adddup2(&files, program, LINK_PROGRAM);
    posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);

    posix_spawnattr_init(&attributes);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP);
    int failure =
        posix_spawn(pid, path, &files, &attributes, (char *[]){name, command, NULL}, variables);

    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&files);
    memory_free(variables);
    return failure;
}

/* Sets `pid`, `stream` and `page`. Returns 0, or an errno. */
static int spawn(struct worker *worker)
{
    struct link_page **page = &worker->page;
    int pair[2] = {-1, -1}, program = open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
    int memory = memfd_create("moonclave", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    bool made = program >= 0 && memory >= 0 && ftruncate(memory, sizeof **page) == 0 &&
                fcntl(memory, F_ADD_SEALS, F_SEAL_SHRINK) ==
                    0 && /* shrinking the page would crash the node */
                socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) == 0 &&
                (*page = mmap(NULL, sizeof **page, PROT_READ | PROT_WRITE, MAP_SHARED, memory,
                              0)) != MAP_FAILED;
    int failure = made ? execute(pair[1], memory, program, &worker->pid) : errno;

    const int spent[] = {program, memory, pair[1], failure != 0 ? pair[0] : -1};
    for (size_t i = 0; i < sizeof spent / sizeof *spent; i++) {
        if (spent[i] >= 0) close(spent[i]);
    }
    if (made && failure != 0) munmap(*page, sizeof **page);
    if (failure != 0) return failure;

    worker->stream = net_stream_open(worker->pool->net, pair[0]);
    net_stream_track(worker->stream, NET_COUNTED);
    return 0;
}

int worker_start(struct workers *pool, const struct net_stream_events *events, enum link_type type,
                 struct slice app, struct worker **started)
{
    struct worker *worker = memory_zero(1, sizeof *worker), **last = &pool->all;
    worker->pool = pool;
    int failure = spawn(worker);
    if (failure != 0) {
        memory_free(worker);
        return failure;
    }

    worker->jobs = (struct jobs){TAILQ_HEAD_INITIALIZER(worker->jobs.all), .worker = worker};
    net_stream_bind(worker->stream, events, worker);

    worker->memory_max = pool->settings->api_memory_max;
    worker->files_max = pool->settings->api_files_max;
    const struct link_setup setup = {
        .memory_max = worker->memory_max,
        .files_max = worker->files_max,
        .user = pool->options.user,
        .group = pool->options.group,
        .logs_json = log_as_json,
    };
    worker_send(worker, (struct link_head){.type = type}, slice_of(&setup, sizeof setup), app);

    while (*last != NULL)
        last = &(*last)->next;
    *started = *last = worker;
    return 0;
}

bool worker_note_error(const struct worker *worker, struct slice body)
{
    struct app_error error = {"worker", .version = worker->version};
    if (!mp_get_string(body, "id", &error.log_id) || !mp_get_string(body, "name", &error.name) ||
        !mp_get_string(body, "message", &error.message) ||
        !mp_get_string(body, "traceback", &error.traceback))
        return false;
    app_errors_note(worker->pool->server, &error);
    return true;
}

bool worker_answer_get(struct worker *worker, struct slice method)
{
    struct buffer value = {0};
    if (!operation_write_for_script(worker->pool->server, method, &value)) return false;
    worker_send(worker, (struct link_head){.type = LINK_GOT}, buffer_slice(&value), NOTHING);
    buffer_deinit(&value);
    return true;
}

void worker_send(struct worker *worker, struct link_head head, struct slice first,
                 struct slice second)
{
    worker->messages_sent++;
    link_write(net_stream_output(worker->stream), head, first, second);
}

bool worker_is_full(const struct worker *worker)
{
    return net_stream_queued(worker->stream) > worker->pool->settings->client_memory_max / 2;
}

void worker_kill(struct worker *worker)
{
    kill(-worker->pid, SIGKILL);
    kill(worker->pid, SIGKILL); /* it may have left its group */
    net_stream_close(worker->stream);
    munmap(worker->page, sizeof *worker->page);
}

bool worker_reap(const struct worker *worker)
{
    int status = 0;
    if (waitpid(worker->pid, &status, WNOHANG) == 0) return false;
    /* SIGKILL is not logged, because the node itself sends it. */
    if (worker->fault[0] != 0 && WIFSIGNALED(status) && WTERMSIG(status) != SIGKILL)
        log_write(LOG_LEVEL_ERROR, "app", "id %s: the signal was %s", worker->fault,
                  strsignal(WTERMSIG(status)));
    return true;
}
