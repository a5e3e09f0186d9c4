/*
 * Tells whether work is held after a restore (members/hold.c), and keeps external workers from
 * taking any. The leader rejects their commands before they enter the log, so the hold depends
 * neither on the cluster's level nor on the release of the app's modules.
 *
 * An app's own command or timer may also take work, which only the module can see. From level 7 on,
 * the leader therefore marks its entries, and modules/runner/calls.lua rejects those calls.
 */
#include "node/host/entries/internal.h"

#include "base/level.h"

#include <stdlib.h>
#include <string.h>

#define REJECTION \
    "no work is handed out since a restore: review the restored work, and then run `moonclave " \
    "restore --release`"

/* A member that a leader of an earlier release has added lacks the label. */
const char *work_hold_label(const struct raft_configuration *configuration)
{
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        for (size_t k = 0; k < server->label_count; k++) {
            if (strcmp(server->labels[k].name, HOST_HELD_AFTER) == 0)
                return server->labels[k].value;
        }
    }
    return NULL;
}

bool host_holds_work(const struct host *host)
{
    const raft_index restored = host->replica.system.restored_index;
    if (restored == 0 || host->raft == NULL) return false;
    struct raft_status status;
    raft_status(host->raft, &status);
    const char *after = work_hold_label(status.configuration);
    return after != NULL && restored > strtoull(after, NULL, 10);
}

/* ---- external workers ---- */

/* Returns true for MODULE.take, and for MODULE.work unless it only reports on earlier work. Sets
 * *module to the name with its dot. Both are stable (modules/runner/init.lua, modules/queue). */
static bool may_take_work(struct slice body, struct slice *module)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice name, arguments;
    uint64_t take;
    if (!mp_read_array(&reader, &(uint32_t){0}) || !mp_read_string(&reader, &name) || name.size < 5)
        return false;
    *module = slice_of(name.data, name.size - 4);
    const struct slice ending = slice_of(name.data + name.size - 5, 5);
    if (!slice_is(ending, ".work")) return slice_is(ending, ".take");
    return !mp_skip(&reader, &arguments) || !mp_get_u64(arguments, "take", &take) || take > 0;
}

static bool module_has(struct host *host, struct slice module, const char *function)
{
    struct buffer *name = scratch_clear(host);
    buffer_append_slice(name, module);
    buffer_append_text(name, function);
    return host->machine.has_function(host->machine.context, buffer_slice(name));
}

/* The log may have the commit of a restore that is not applied yet. */
static bool is_hold_known(const struct host *host)
{
    return app_is_settled(host) && !host->replica.is_loading;
}

bool work_hold_marks_entries(const struct host *host)
{
    if (host->replica.system.level < LEVEL_1_2) return false;
    if (is_hold_known(host)) return host_holds_work(host);
    struct raft_status status;
    raft_status(host->raft, &status);
    return work_hold_label(status.configuration) != NULL;
}

void work_hold_reject_takers(struct host *host)
{
    struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first, *next;
    if (waiter == NULL || host->machine.has_function == NULL || !host_is_leader(host)) return;
    const bool is_known = is_hold_known(host);
    if (is_known && !host_holds_work(host)) return;
    raft_status(host->raft, &host->status);
    if (work_hold_label(host->status.configuration) == NULL) return;

    for (; waiter != NULL; waiter = next) {
        struct slice module;
        next = waiter->next;
        if (waiter->kind == REQUEST_SESSION || !may_take_work(waiter->body.bytes, &module))
            continue;
        if (!is_known)
            answer_suspend(host, waiter, retry_at(host));
        else if (module_has(host, module, "work") && module_has(host, module, "ready"))
            answer_later(host, waiter, ERROR_UNAVAILABLE, REJECTION);
    }
}

bool work_hold_is_rejection(const struct reply *reply)
{
    struct slice message;
    return reply->code == ERROR_UNAVAILABLE && mp_get_string(reply->body, "message", &message) &&
           slice_is(message, REJECTION);
}
