/* Looks up members, and sends notes to them. See peers.h. */
#include "node/host/core/peers.h"

#include <string.h>

struct member *member_find(const struct host *host, const char *id)
{
    for (size_t i = 0; i < host->member_count; i++) {
        if (strcmp(host->members[i].id.text, id) == 0) return &host->members[i];
    }
    return NULL;
}

/* A node that is not yet in this node's configuration may send messages too, because the core
 * decides which of them count. */
bool member_is_accepted(struct host *host, const struct identity *from)
{
    if (host->identity.cluster == 0 || from->cluster != host->identity.cluster) return false;
    const struct member *member = member_find(host, from->id);
    return member == NULL || member->incarnation == from->incarnation;
}

bool member_runs_same_release(const struct host *host, const struct member *member)
{
    const struct platform *ours = &host->platform, *theirs = &member->info.platform;
    return strcmp(ours->version, theirs->version) == 0 && strcmp(ours->lua, theirs->lua) == 0 &&
           strcmp(ours->sqlite, theirs->sqlite) == 0 && ours->level_max == theirs->level_max;
}

void note_send(struct host *host, const struct raft_id *to)
{
    host->ports.send_state_note(host->ports.context, to, buffer_slice(&host->scratch));
}

uint64_t note_number(struct slice note, const char *key)
{
    uint64_t number = 0;
    mp_get_u64(note, key, &number);
    return number;
}
