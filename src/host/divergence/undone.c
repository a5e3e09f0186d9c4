/*
 * Finds the responses that a repair undoes. A leader answers a command when it has applied the
 * entry, before the members compare their states. If its state is then outvoted, clients have
 * answers that the rest of the cluster would not have given. Those clients cannot be reached any
 * more, so the node tells the operator in its log and in `health`.
 */
#include "host/divergence/internal.h"

#include "protocol/import.h"

#include <inttypes.h>
#include <stdio.h>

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

void undone_note(struct divergence *divergence, const struct raft_entry *entry,
                 enum error_code code)
{
    struct host_answer *answer = &divergence->answers[divergence->answer_count++ % ANSWERS_KEPT];
    struct slice name = name_of(entry);
    size_t size = name.size < HOST_COMMAND_MAX ? name.size : HOST_COMMAND_MAX - 1;
    answer->index = entry->index;
    answer->code = code;
    for (size_t i = 0; i < size; i++) /* the name comes from a client, and goes into the log */
        answer->command[i] = name.data[i] >= ' ' && name.data[i] <= '~' ? (char)name.data[i] : '?';
    answer->command[size] = '\0';
}

/* Without the exact entry, every response since the last agreement is in doubt. */
uint64_t undone_find(struct divergence *divergence, raft_index index, bool exact)
{
    const raft_index since = exact ? index : divergence->report.agreed + 1;
    const uint64_t end = divergence->answer_count;
    uint64_t first = end;
    while (first > 0 && end - first < ANSWERS_KEPT &&
           divergence->answers[(first - 1) % ANSWERS_KEPT].index >= since)
        first--;
    if (first == end) return end;
    struct host_undone *undone = &divergence->report.undone;
    *undone = (struct host_undone){.count = end - first,
                                   .first = divergence->answers[first % ANSWERS_KEPT]};
    undone->certain = exact && undone->first.index == index;
    return first;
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
