/*
 * Finds the replies that a repair undoes. A leader answers a command when it has applied the
 * entry, before the members compare their states. If its state is then outvoted, clients have
 * replies that the rest of the cluster would not have given. Those clients cannot be reached any
 * more, so the node tells the operator in its log and in `health`.
 */
#include "node/host/entries/internal.h"

#include "replicated/request/import.h"

#include <inttypes.h>
#include <stdio.h>

#define LOGGED_MAX 20 /* the most undone replies that get their own line in the log */

static struct slice name_of(const struct raft_entry *entry)
{
    struct mp_reader reader = mp_reader_of(entry->payload.bytes);
    struct slice name;
    uint32_t count;
    if (entry->type != RAFT_COMMAND) return slice_text(raft_entry_type_name(entry->type));
    if (import_is(entry->payload.bytes)) return slice_text(IMPORT_NAME);
    if (!mp_read_array(&reader, &count) || !mp_read_string(&reader, &name)) return slice_text("?");
    return name;
}

/* Returns the place for a new reply. The ring is sorted by index, but a follower may answer the
 * commands that it has forwarded in another order. */
static struct host_reply *make_place(struct replies *replies, raft_index index)
{
    struct host_reply *ring = replies->ring;
    const uint64_t oldest = replies->count < REPLIES_KEPT ? 0 : replies->count - REPLIES_KEPT + 1;
    uint64_t at = replies->count++;
    for (; at > oldest && ring[(at - 1) % REPLIES_KEPT].index > index; at--)
        ring[at % REPLIES_KEPT] = ring[(at - 1) % REPLIES_KEPT];
    return &ring[at % REPLIES_KEPT];
}

void undone_note(struct replies *replies, const struct raft_entry *entry, enum error_code code)
{
    struct host_reply *reply = make_place(replies, entry->index);
    struct slice name = name_of(entry);
    size_t size = name.size < HOST_COMMAND_MAX ? name.size : HOST_COMMAND_MAX - 1;
    reply->index = entry->index;
    reply->code = code;
    for (size_t i = 0; i < size; i++) /* the name comes from a client, and goes into the log */
        reply->command[i] = name.data[i] >= ' ' && name.data[i] <= '~' ? (char)name.data[i] : '?';
    reply->command[size] = '\0';
}

static void log_undone(struct host *host, const struct host_undone *undone, uint64_t first)
{
    const struct replies *replies = &host->apply->replies;
    char text[HOST_UNDONE_TEXT_MAX];
    host_undone_text(undone, text);
    host_log(host, LOG_LEVEL_ERROR, "this node %s", text);
    for (uint64_t i = first + 1; i < replies->count && i <= first + LOGGED_MAX; i++) {
        const struct host_reply *reply = &replies->ring[i % REPLIES_KEPT];
        host_log(host, LOG_LEVEL_WARN,
                 "this node also answered '%s' at entry %" PRIu64 " with %s from the wrong state",
                 reply->command, reply->index, error_name(reply->code));
    }
}

void undone_report(struct host *host, raft_index since, bool exact, struct host_undone *undone)
{
    struct replies *replies = &host->apply->replies;
    const uint64_t end = replies->count;
    uint64_t first = end;
    while (first > 0 && end - first < REPLIES_KEPT &&
           replies->ring[(first - 1) % REPLIES_KEPT].index >= since)
        first--;
    if (first < end) {
        undone->count = end - first;
        undone->first = replies->ring[first % REPLIES_KEPT];
        undone->certain = exact && undone->first.index == since;
        log_undone(host, undone, first);
    }
    replies->count = 0; /* A relapse must not report the same replies again. */
}

void host_undone_text(const struct host_undone *undone, char out[HOST_UNDONE_TEXT_MAX])
{
    char more[64] = "";
    if (undone->count > 1)
        snprintf(more, sizeof more, "; %s%" PRIu64 " later answers are in doubt",
                 undone->count == REPLIES_KEPT ? "at least " : "", undone->count - 1);
    snprintf(out, HOST_UNDONE_TEXT_MAX,
             "answered '%s' at entry %" PRIu64 " with %s, and the repair %s that outcome%s",
             undone->first.command, undone->first.index, error_name(undone->first.code),
             undone->certain ? "undoes" : "may undo", more);
}
