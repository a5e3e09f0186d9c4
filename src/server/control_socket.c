/*
 * The unix socket in the data folder, control.sock: msgpack-RPC like that of the node's address, and Lua that runs on
 * this node. The file system decides who may open the socket (mode 0600).
 *
 *   console/eval   params [text]: an expression or statements; {"count", "cut", "output", "values"}
 * (script/console/console.h). One at a time for a connection; its globals stay until the connection ends console/cancel
 * ends the Lua that runs, as the end of the connection does. A client that sends no more but still reads gets its
 * answer
 *
 * The Lua runs in slices at the end of turns, beside the node's other work.
 */
#include "server/operations.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "script/console/console.h"
#include "state/state.h"

#include <stdio.h>
#include <unistd.h>

#define SLICE_US 250 /* a turn has a few of them */

struct repl {
    struct later later;
    struct node *node;
    struct client *client;
    struct console *console;
    uint64_t id; /* of the request that waits */
    bool runs;
};

/* ---- the socket ---- */

static void accepted(void *context, struct net_stream *stream)
{
    client_begin(context, stream, true);
}

static void write_path(const struct node *node, char path[4096])
{
    snprintf(path, 4096, "%s/control.sock", node->options->data);
}

void local_open(struct node *node)
{
    char path[4096];
    struct error error;
    write_path(node, path);
    if (net_listen_local(node->net, path, accepted, node, &node->local, &error) != ERROR_OK)
        log_write(LOG_LEVEL_WARN, "node", "%s: `moonclave repl` cannot run Lua on this node", error.text);
}

void local_close(struct node *node)
{
    char path[4096];
    if (node->local == NULL) return;
    write_path(node, path);
    (void)unlink(path);
    net_listener_close(node->local);
    node->local = NULL;
}

/* ---- Lua that runs ---- */

static const struct state *state_of(void *node)
{
    return fsm_state(((struct node *)node)->fsm);
}

static void run_slice(void *context)
{
    struct repl *repl = context;
    struct buffer out = {0};
    struct error error;
    enum error_code code;
    if (client_is_gone(repl->client)) console_cancel(repl->console);
    if (console_step(repl->console, SLICE_US, &out, &code, &error)) {
        node_later(repl->node, &repl->later);
        return;
    }
    repl->runs = false;
    if (code == ERROR_OK)
        client_reply(repl->client, repl->id, &(struct reply){ERROR_OK, buffer_slice(&out)});
    else
        client_fail(repl->client, repl->id, code, error.text);
    buffer_deinit(&out);
}

struct repl *repl_new(struct node *node, struct client *client)
{
    const struct console_ports ports = {.context = node, .state = state_of, .tell = operation_tell};
    struct repl *repl = memory_zero(1, sizeof *repl);
    repl->later = (struct later){.run = run_slice, .context = repl};
    repl->node = node;
    repl->client = client;
    repl->console = console_new(&ports);
    return repl;
}

enum error_code repl_eval(struct repl *repl, uint64_t id, struct slice params, struct error *error)
{
    struct mp_reader reader = mp_reader_of(params);
    struct slice text;
    uint32_t count;
    if (repl->runs)
        return error_set(error, ERROR_OVERLOADED,
                         "this connection is already running something: console/cancel ends it");
    if (!mp_read_array(&reader, &count) || count != 1 || !mp_read_string(&reader, &text))
        return error_set(error, ERROR_BAD_REQUEST, "params are [text], the Lua to run");
    if (console_begin(repl->console, text, error) != ERROR_OK) return error->code;
    repl->id = id;
    repl->runs = true;
    node_later(repl->node, &repl->later);
    return ERROR_OK;
}

void repl_cancel(struct repl *repl)
{
    if (repl_runs(repl)) console_cancel(repl->console);
}

bool repl_runs(const struct repl *repl)
{
    return repl != NULL && repl->runs;
}

void repl_free(struct repl *repl)
{
    if (repl == NULL) return;
    node_forget_later(repl->node, &repl->later);
    console_free(repl->console);
    memory_free(repl);
}
