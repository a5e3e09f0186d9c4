/*
 * Memory limits for the state. The default of state_bytes_max for a new cluster follows from the memory of the nodes.
 *
 * Every node has the whole state in memory, so the smallest node decides. The default is two fifths of the memory that
 * it has left after the replies kept for sessions and keys. A backup being restored grows next to the state and may be
 * as large, which takes another two fifths. The last fifth is for everything else.
 */
#include "host/members/members.h"

#include <string.h>

#define ROUND UINT64_C(1048576) /* for a readable number */

void room_heard(struct host *host, const struct hello *hello)
{
    const char *id = hello->identity.id;
    const struct said said = {
        .memory_bytes = hello->memory_bytes,
        .platform = hello->platform,
    };
    struct member *member = member_find(host, id);
    struct contact *contact = contact_find(host, id);
    if (member != NULL && member->incarnation == hello->identity.incarnation) member->said = said;
    if (contact != NULL && contact->incarnation == hello->identity.incarnation) contact->said = said;
    for (size_t i = 0; i < host->bootstrap->count; i++) {
        struct candidate *candidate = &host->bootstrap->candidates[i];
        if (strcmp(candidate->id.text, id) == 0) candidate->said = said;
    }
}

/* The first members said hello while they were candidates, and do not repeat it. */
struct said room_said(const struct host *host, const struct member *member)
{
    for (size_t i = 0; i < host->bootstrap->count; i++) {
        const struct candidate *candidate = &host->bootstrap->candidates[i];
        if (raft_id_equal(&candidate->id, &member->id) && candidate->incarnation == member->incarnation)
            return candidate->said;
    }
    return (struct said){0};
}

const struct platform *host_platform(struct host *host, const char *id)
{
    const struct member *member = member_find(host, id);
    return member != NULL && member->said.platform.lua[0] != 0 ? &member->said.platform : NULL;
}

void room_choose(const struct host *host, struct settings *settings)
{
    uint64_t least = host->memory_bytes;
    uint64_t kept = settings->session_bytes_max + settings->idempotency_bytes_max;
    bool given = host->sources.of[SETTING_INDEX_state_bytes_max] != SETTING_DEFAULT;
    for (size_t i = 0; i < host->roster->member_count; i++) {
        const struct said *said = &host->roster->members[i].said;
        if (said->memory_bytes != 0 && (least == 0 || said->memory_bytes < least)) least = said->memory_bytes;
    }
    if (given || least == 0) return;
    uint64_t room = (least / 2 > kept ? least - kept : least / 2) / 5 * 2;
    settings->state_bytes_max = room > ROUND ? room / ROUND * ROUND : room;
}
