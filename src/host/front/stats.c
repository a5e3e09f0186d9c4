/*
 * The status under the names of hashicorp/raft's Stats, for dashboards that know them: the key `raft` of the status.
 * README.md has a table of both.
 */
#include "host/front/front.h"

#include "base/mp.h"

#include <inttypes.h>
#include <stdio.h>

#define NEVER UINT64_MAX

static uint64_t contact_ms(const struct host *host)
{
    uint64_t now_us = host->ports.now_us(host->ports.context);
    if (host->role == RAFT_LEADER) return 0;
    if (host->heard_us == 0) return NEVER;
    uint64_t ms = now_us > host->heard_us ? (now_us - host->heard_us) / 1000 : 0;
    return ms > 0 ? ms : 1; /* 0 means the leader */
}

/* Milliseconds since the last contact with the leader: 0 on the leader, null if there was none. */
void stats_put_contact(const struct host *host, struct mp_map *map)
{
    mp_put_known(map, "last_contact_ms", contact_ms(host) != NEVER, contact_ms(host));
}

/* 0 if this server does not vote. */
uint64_t stats_other_voters(const struct host *host, const struct raft_status *status)
{
    uint64_t others = 0;
    bool votes = false;
    size_t count = status->configuration != NULL ? status->configuration->server_count : 0;
    for (size_t i = 0; i < count; i++) {
        const struct raft_server *server = &status->configuration->servers[i];
        if (server->role != RAFT_VOTER) continue;
        bool own = is_self(host, server->id.text);
        votes = votes || own;
        others += !own;
    }
    return votes ? others : 0;
}

static const char *state_of(const struct host *host)
{
    static const char *const names[] = {
        [RAFT_FOLLOWER] = "Follower",
        [RAFT_PRE_CANDIDATE] = "Candidate",
        [RAFT_CANDIDATE] = "Candidate",
        [RAFT_LEADER] = "Leader",
    };
    return host->frozen || host->dead ? "Shutdown" : names[host->role];
}

void stats_write_raft(const struct host *host, const struct raft_status *status, struct buffer *out)
{
    char contact[32];
    uint64_t heard_ms = contact_ms(host);
    snprintf(contact, sizeof contact, heard_ms == 0 ? "0" : "%" PRIu64 "ms", heard_ms);
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "applied_index", host->apply->applied);
    mp_put_u64(&map, "commit_index", status->commit_index);
    mp_put_u64(&map, "fsm_pending", host->apply->committed - host->apply->applied);
    mp_put_text(&map, "last_contact", heard_ms == NEVER ? "never" : contact);
    mp_put_u64(&map, "last_log_index", status->last_index);
    mp_put_u64(&map, "last_log_term", status->last_term);
    mp_put_u64(&map, "last_snapshot_index", status->snapshot_index);
    mp_put_u64(&map, "last_snapshot_term", status->snapshot_term);
    stats_write_servers(status->configuration, mp_put(&map, "latest_configuration"));
    mp_put_u64(&map, "latest_configuration_index", status->configuration_index);
    mp_put_u64(&map, "num_peers", stats_other_voters(host, status));
    mp_put_u64(&map, "protocol_version", FORMAT_LEVEL);
    mp_put_u64(&map, "protocol_version_max", FORMAT_LEVEL);
    mp_put_u64(&map, "protocol_version_min", FORMAT_LEVEL);
    mp_put_u64(&map, "snapshot_version_max", FORMAT_LEVEL);
    mp_put_u64(&map, "snapshot_version_min", FORMAT_LEVEL);
    mp_put_text(&map, "state", state_of(host));
    mp_put_u64(&map, "term", host->term);
}

void stats_write_servers(const struct raft_configuration *configuration, struct buffer *out)
{
    static const char *const roles[] = {
        [RAFT_VOTER] = "voter", [RAFT_LEARNER] = "learner", [RAFT_LEAVING] = "leaving"};
    size_t count = configuration != NULL ? configuration->server_count : 0;
    mp_write_array(out, (uint32_t)count);
    for (size_t i = 0; i < count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        char address[ADDRESS_MAX + 1] = "";
        raft_server_address(server, "node", address);
        struct mp_map map = mp_map_begin(out);
        mp_put_text(&map, "address", address);
        mp_put_text(&map, "id", server->id.text);
        mp_put_text(&map, "role", roles[server->role]);
    }
}
