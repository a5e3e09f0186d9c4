/* Whether this node trusts its state, and what it tells clients and operators if it does not: see drift.h. */
#include "host/replica/replica.h"

#include <inttypes.h>
#include <stdio.h>

#define RELAPSE_TIMEOUTS 600 /* election timeouts: a difference within this time of the last one is a relapse */
#define RELAPSES_MAX     8   /* each one doubles the pause before the repair */

static const struct {
    const char *name, *text;
} standings[] = {
    [HOST_SOUND] = {"sound", "no majority disputes this node's state: the node serves again"},
    [HOST_DISPUTED] = {"disputed", "the nodes have different states, and no majority agrees: start the voters that are "
                                   "down, or pick a state with `moonclave choose ID`"},
    [HOST_DRIFTED] = {"drifted", "this node's state is wrong and will be replaced: ask another node"},
    [HOST_REPAIRED] = {"repaired", "this node's state was replaced and is being compared again: ask another node"},
};

void drift_init(struct host *host, const struct host_options *options)
{
    struct drift *drift = host->drift;
    drift->hold = UINT64_MAX;
    drift->first = 1;
    drift->discreet = options->discreet;
    drift->told.standing = options->standing;
    drift->recalls = options->standing == HOST_DISPUTED;
    snprintf(drift->told.cause, sizeof drift->told.cause, "before its last start");
}

const struct host_drift *host_drift(const struct host *host)
{
    return &host->drift->told;
}

const char *host_standing_name(enum host_standing standing)
{
    return standings[standing].name;
}

bool hash_at(const struct host *host, raft_index index, uint64_t *hash)
{
    const struct drift *drift = host->drift;
    raft_index applied = host->apply->applied;
    if (restoring(host) || index < drift->first || index > applied) return false;
    if (index == applied)
        *hash = host_applied(host).state_hash;
    else if (applied - index < HASHES_KEPT)
        *hash = drift->hashes[index % HASHES_KEPT];
    else if (index % HASH_STRIDE == 0 && (applied - index) / HASH_STRIDE < HASHES_KEPT)
        *hash = drift->strides[index / HASH_STRIDE % HASHES_KEPT];
    else
        return false;
    return true;
}

/* ---- notes ---- */

struct mp_map note_begin(struct host *host)
{
    buffer_clear(&host->scratch);
    return mp_map_begin(&host->scratch);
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

/* ---- the standing ---- */

void drift_stand(struct host *host, enum host_standing standing)
{
    struct host_drift *told = &host->drift->told;
    if (told->standing == standing) return;
    told->standing = standing;
    if (standing != HOST_DRIFTED && host->ports.mark != NULL)
        host->ports.mark(host->ports.context, standing == HOST_DISPUTED ? HOST_DISPUTED : HOST_SOUND);
    host->drift->recalls = false;
    host->route_again = true;
    host->drift->round = 0;
    host->drift->beat_us = host->drift->wake_us = host_now(host);
    if (standing == HOST_DRIFTED)
        host_log(host, LOG_LEVEL_ERROR, "the state drifted %s: this node stops serving for a repair", told->cause);
    else if (standing != HOST_REPAIRED)
        host_log(host, standing == HOST_SOUND ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR, "%s", standings[standing].text);
    bool shows = standing == HOST_REPAIRED && told->difference.key[0] != 0;
    struct mp_map data = note_begin(host);
    if (standing == HOST_DRIFTED) mp_put_text(&data, "cause", told->cause);
    mp_put_u64(&data, "index", told->index);
    if (shows) mp_put_text(&data, "key", told->difference.key);
    if (shows) mp_put_text(&data, "ours", told->difference.ours);
    mp_put_text(&data, "standing", standings[standing].name);
    if (shows) mp_put_text(&data, "theirs", told->difference.theirs);
    if (host->ports.event != NULL) host->ports.event(host->ports.context, EVENT_DRIFT, buffer_slice(&host->scratch));
}

static void leave_service(struct host *host, raft_index index, const char *how)
{
    struct drift *drift = host->drift;
    struct waiter_list *asked = &host->waiters.lists[WAITER_SNAPSHOT];
    bool relapse = drift->told.found++ > 0 && host->now_us - drift->found_us < timeouts_us(host, RELAPSE_TIMEOUTS);
    drift->relapses = relapse ? drift->relapses + (drift->relapses < RELAPSES_MAX) : 0;
    drift->found_us = host->now_us;
    drift->again_us = host->now_us + timeouts_us(host, (UINT64_C(1) << drift->relapses) - 1);
    drift->told.index = index;
    drift->told.difference.key[0] = 0;
    snprintf(drift->told.cause, sizeof drift->told.cause, "%s entry %" PRIu64, how, index);
    buffer_clear(&drift->commands);
    host_last_commands(host, NULL, 0, &drift->commands);
    if (host->snapshots->stage != SNAPSHOT_FINISHING) snapshot_abandon(host);
    drift_stand(host, HOST_DRIFTED);
    while (asked->first != NULL) drift_refuse(host, asked->first);
}

/* A snapshot on the disk may have this state, so the next process must know. */
void drift_found(struct host *host, raft_index index, bool exact)
{
    if (host->ports.mark != NULL) host->ports.mark(host->ports.context, HOST_DRIFTED);
    leave_service(host, index, exact ? "at" : "at or before");
    undone_report(host, index, exact);
}

/* No snapshot has this state, so a restart repairs it, too. The only voter has no other way. */
void drift_damaged(struct host *host)
{
    bool alone = true;
    raft_status(host->raft, &host->status);
    for (size_t i = 0; i < host->status.configuration->server_count; i++) {
        const struct raft_server *server = &host->status.configuration->servers[i];
        if (server->role != RAFT_LEARNER && !is_self(host, server->id.text)) alone = false;
    }
    if (alone)
        host_fail(host, ERROR_INTERNAL,
                  "the state in memory is damaged: start this node again, and it rebuilds the "
                  "state from its disk");
    else
        leave_service(host, host->apply->applied, "by damaged memory, found after");
}

void drift_refuse(struct host *host, struct waiter *waiter)
{
    answer_later(host, waiter, ERROR_UNAVAILABLE, standings[host->drift->told.standing].text);
}

/* A copy of a wrong state would be a second vote for it. */
bool drift_lets_send(const struct host *host, raft_index snapshot)
{
    const struct drift *drift = host->drift;
    return state_trusted(host) && snapshot >= drift->mended && (!comparing(host) || snapshot <= drift->undisputed);
}
