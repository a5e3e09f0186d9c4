/*
 * Tells whether work is held (members/hold.c), and keeps external workers from taking any. The
 * leader rejects their commands before they enter the log, so the hold depends neither on the
 * cluster's level nor on the release of the app's modules.
 *
 * An app's own command or timer may also take work, which only the module can see. From level 7 on,
 * the leader therefore marks its entries, and modules/runner/calls.lua rejects those calls. Timers
 * can run in an entry of any type, so the entries that the Raft core makes are marked too.
 */
#include "node/host/entries/internal.h"

#include "base/level.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define REJECTION \
    "no work is handed out since a restore: review the restored work, and then run `moonclave " \
    "restore --release`"

/* A member that a leader of an earlier release has added lacks the label. */
static const char *find_label(const struct raft_configuration *configuration)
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

/* Release 1.2.0 writes and reads only the first number. */
static struct work_hold work_hold_read(const struct raft_configuration *configuration)
{
    const char *label = find_label(configuration);
    if (label == NULL) return (struct work_hold){0};
    struct work_hold hold = {.has_label = true};
    char *rest;
    hold.after = strtoull(label, &rest, 10);
    hold.recovery = strtoull(rest, &rest, 10);
    hold.level = strtoull(rest, NULL, 10);
    return hold;
}

struct work_hold_label work_hold_write(struct work_hold hold)
{
    struct work_hold_label label;
    snprintf(label.text, sizeof label.text, "%" PRIu64 " %" PRIu64 " %" PRIu64, hold.after,
             hold.recovery, hold.level);
    return label;
}

struct work_hold work_hold_of(const struct host *host)
{
    if (host->raft == NULL) return (struct work_hold){0};
    return work_hold_read(raft_effective(host->raft));
}

bool host_holds_work(const struct host *host)
{
    const struct work_hold hold = work_hold_of(host);
    return hold.has_label &&
           (hold.recovery != 0 || host->replica.system.restored_index > hold.after);
}

/* ---- the marks of entries ---- */

bool work_hold_is_known(const struct host *host)
{
    return app_is_settled(host) && !host->replica.is_loading;
}

/* The label has the level, because the replica lacks it while it replays its log, and until the
 * first restore of an empty cluster is applied. */
bool work_hold_marks_entries(const struct host *host)
{
    const uint64_t level = host->replica.system.level;
    if (work_hold_is_known(host)) return level >= LEVEL_1_2 && host_holds_work(host);
    const struct work_hold hold = work_hold_of(host);
    return hold.has_label && (level >= LEVEL_1_2 || hold.level >= LEVEL_1_2);
}

uint8_t work_hold_core_flags(const struct raft_configuration *configuration)
{
    return work_hold_read(configuration).level >= LEVEL_1_2 ? RAFT_ENTRY_WORK_HELD : 0;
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

void work_hold_reject_takers(struct host *host)
{
    struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first, *next;
    if (waiter == NULL || host->machine.has_function == NULL || !host_is_leader(host)) return;
    const bool is_known = work_hold_is_known(host);
    if (is_known ? !host_holds_work(host) : !work_hold_of(host).has_label) return;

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
