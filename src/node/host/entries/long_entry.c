/*
 * Names an entry that blocks the log. Some of Lua's own work is not charged in steps, so a call
 * within its limits can run for hours, while all later entries wait.
 *
 * The entry is never ended automatically. Nodes differ in speed, so a time limit would make them
 * differ, and would also end legitimate migrations. An operator decides instead (skip.c).
 */
#include "node/host/entries/internal.h"

#include <inttypes.h>
#include <stdio.h>

#define LONG_ENTRY_US  UINT64_C(5000000)
#define NAME_BYTES_MAX 64

void long_entry_describe(struct host *host)
{
    static const char *const kinds[] = {
        [REPLICA_CALL_COMMAND] = "the command ",
        [REPLICA_CALL_TIMER] = "the timer ",
        [REPLICA_CALL_BUILD] = "a step of a new index or of a fill",
        [REPLICA_CALL_INIT] = "the loading of the first app",
        [REPLICA_CALL_DEPLOY] = "the migration of a deploy",
        [REPLICA_CALL_LEVEL] = "the change of the level",
        [REPLICA_CALL_RESTORE] = "a restore",
    };
    const struct replica *replica = &host->replica;
    const char *kind = kinds[replica->call.kind];
    struct slice name = slice_text("");

    if (replica->call.kind == REPLICA_CALL_TIMER && replica->timer.id == 0) {
        kind = "an expiry";
    } else if (replica->call.kind == REPLICA_CALL_TIMER) {
        name = replica->timer.command;
    } else if (replica->call.kind == REPLICA_CALL_COMMAND) {
        struct mp_reader call = mp_reader_of(replica->entry.payload.bytes);
        if (!mp_read_array(&call, &(uint32_t){0}) || !mp_read_string(&call, &name))
            kind = "a command";
    }

    struct long_entry *entry = &host->apply->long_entry;
    entry->index = replica->entry.index;
    name = utf8_for_message(name, NAME_BYTES_MAX);
    snprintf(entry->work, sizeof entry->work, "%s%.*s", kind, SLICE_PRINTF(name));
}

/* An entry that is suspended until rows can be read is reported by sql/. */
static bool is_running(const struct host *host)
{
    return half_applied(host) && !host->background.is_suspended;
}

static uint64_t elapsed_us(const struct host *host)
{
    return host->ports.now_us(host->ports.context) - host->apply->timers.began_us;
}

/* Without a call in the background, an entry can take long only by having many timers. */
static const char *work(const struct host *host)
{
    const struct long_entry *entry = &host->apply->long_entry;
    return entry->index == host->replica.entry.index ? entry->work : "its timers";
}

/* An entry that a node has applied is known to end, and its client may have been answered. */
static bool should_be_awaited(const struct host *host, raft_index index)
{
    return !skip_is_possible(host) || recorded_has_applied(host, index) ||
           host->apply->backlog.others_applied >= index;
}

raft_index long_entry_index(const struct host *host)
{
    return is_running(host) && elapsed_us(host) >= LONG_ENTRY_US ? host->replica.entry.index : 0;
}

void long_entry_write_status(const struct host *host, struct mp_map *status)
{
    const raft_index index = long_entry_index(host);
    if (index == 0) return;
    struct mp_map map = mp_put_map(status, "long_entry");
    mp_put_u64(&map, "elapsed_us", elapsed_us(host));
    mp_put_u64(&map, "index", index);
    mp_put_boolean(&map, "skippable", !should_be_awaited(host, index));
    mp_put_text(&map, "work", work(host));
}

void long_entry_poll(struct host *host)
{
    const raft_index index = long_entry_index(host);
    if (index == 0 || index == host->apply->long_entry.logged_index) return;
    host->apply->long_entry.logged_index = index;
    host_log(host, LOG_LEVEL_WARN,
             "has been running entry %" PRIu64 " (%s) for %" PRIu64
             " s, and all later entries wait: see `moonclave health`",
             index, work(host), elapsed_us(host) / 1000000);
}

uint64_t long_entry_wakes_us(const struct host *host)
{
    const bool is_logged = host->apply->long_entry.logged_index == host->replica.entry.index;
    return is_running(host) && !is_logged ? host->apply->timers.began_us + LONG_ENTRY_US : 0;
}
