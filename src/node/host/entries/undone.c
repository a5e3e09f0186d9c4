/*
 * Finds the responses that a repair undoes. A leader answers a command when it has applied the
 * entry, before the members compare their states. If its state is then outvoted, clients have
 * answers that the rest of the cluster would not have given. Those clients cannot be reached any
 * more, so the node tells the operator in its log and in `health`.
 */
#include "node/host/entries/internal.h"

#include "replicated/request/import.h"

#include <inttypes.h>
#include <stdio.h>

#define LOGGED_MAX 20 /* the most undone answers that get their own line in the log */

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

/* Returns the place for a new answer. The ring is sorted by index, but a follower may answer the
 * commands that it has forwarded in another order. */
static struct host_answer *make_place(struct answers *answers, raft_index index)
{
    struct host_answer *ring = answers->ring;
    const uint64_t oldest = answers->count < ANSWERS_KEPT ? 0 : answers->count - ANSWERS_KEPT + 1;
    uint64_t at = answers->count++;
    for (; at > oldest && ring[(at - 1) % ANSWERS_KEPT].index > index; at--)
        ring[at % ANSWERS_KEPT] = ring[(at - 1) % ANSWERS_KEPT];
    return &ring[at % ANSWERS_KEPT];
}

void undone_note(struct answers *answers, const struct raft_entry *entry, enum error_code code)
{
    struct host_answer *answer = make_place(answers, entry->index);
    struct slice name = name_of(entry);
    size_t size = name.size < HOST_COMMAND_MAX ? name.size : HOST_COMMAND_MAX - 1;
    answer->index = entry->index;
    answer->code = code;
    for (size_t i = 0; i < size; i++) /* the name comes from a client, and goes into the log */
        answer->command[i] = name.data[i] >= ' ' && name.data[i] <= '~' ? (char)name.data[i] : '?';
    answer->command[size] = '\0';
}

static void log_undone(struct host *host, const struct host_undone *undone, uint64_t first)
{
    const struct answers *answers = &host->apply->answers;
    char text[HOST_UNDONE_TEXT_MAX];
    host_undone_text(undone, text);
    host_log(host, LOG_LEVEL_ERROR, "this node %s", text);
    for (uint64_t i = first + 1; i < answers->count && i <= first + LOGGED_MAX; i++) {
        const struct host_answer *answer = &answers->ring[i % ANSWERS_KEPT];
        host_log(host, LOG_LEVEL_WARN,
                 "this node also answered '%s' at entry %" PRIu64 " with %s from the wrong state",
                 answer->command, answer->index, error_name(answer->code));
    }
}

void undone_report(struct host *host, raft_index since, bool exact, struct host_undone *undone)
{
    struct answers *answers = &host->apply->answers;
    const uint64_t end = answers->count;
    uint64_t first = end;
    while (first > 0 && end - first < ANSWERS_KEPT &&
           answers->ring[(first - 1) % ANSWERS_KEPT].index >= since)
        first--;
    if (first < end) {
        undone->count = end - first;
        undone->first = answers->ring[first % ANSWERS_KEPT];
        undone->certain = exact && undone->first.index == since;
        log_undone(host, undone, first);
    }
    answers->count = 0; /* A relapse must not report the same responses again. */
}

void host_undone_text(const struct host_undone *undone, char out[HOST_UNDONE_TEXT_MAX])
{
    char more[64] = "";
    if (undone->count > 1)
        snprintf(more, sizeof more, "; %s%" PRIu64 " later answers are in doubt",
                 undone->count == ANSWERS_KEPT ? "at least " : "", undone->count - 1);
    snprintf(out, HOST_UNDONE_TEXT_MAX,
             "answered '%s' at entry %" PRIu64 " with %s, and the repair %s that outcome%s",
             undone->first.command, undone->first.index, error_name(undone->first.code),
             undone->certain ? "undoes" : "may undo", more);
}
