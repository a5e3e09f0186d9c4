/*
 * A node that is told to stop, and has a stop_delay_ms or running attempts, is *leaving*: it works
 * as before, and announces the stop to the members every heartbeat. During the delay, load
 * balancers stop sending requests to it, it transfers its leadership, and the membership policy may
 * demote it. After the delay it asks the leader, which lets it stop only if a majority remains.
 *
 * Nothing is stored, so a new leader needs no history: if several nodes are leaving, the node with
 * the highest id stops first. A node that is allowed to stop announces that until it has stopped,
 * because it still responds for a while. A node that has no majority to protect stops without
 * asking.
 *
 * A drained member (orders.c) may be stopped at any time. It therefore counts as stopped already,
 * and stops before the other leaving nodes. A drain is judged here too.
 */
#include "node/host/members/internal.h"

#include <string.h>

#define NOTE_TIMEOUTS 2 /* election timeouts for which a note counts */
/* election timeouts without a leader until the majority counts as lost */
#define LEADERLESS_TIMEOUTS 20

/* ---- on the leader ---- */

static bool keeps_up(const struct host *host, const struct member *member)
{
    const struct raft_peer_status *peer = peer_status(&host->status, member->id.text);
    return is_self(host, member->id.text) || (policy_is_responsive(host, peer) && peer->caught_up);
}

static bool is_drained(const struct host *host, const struct member *member)
{
    return server_is_drained(raft_configuration_find(host->status.configuration, &member->id));
}

/* Returns true if `member` may be gone by the time that `leaving` has stopped. */
static bool stops_first(const struct host *host, const struct member *member,
                        const struct member *leaving)
{
    if (is_drained(host, member)) return true;
    if (!member_is_leaving(host, member)) return false;
    if (is_self(host, member->id.text) ? host_may_stop(host) : member->spared) return true;
    return !is_drained(host, leaving) && strcmp(member->id.text, leaving->id.text) >= 0;
}

/* Returns whether a majority remains without this member, and without the members that stop before
 * it. */
static bool can_spare(struct host *host, const struct member *leaving)
{
    size_t voters = 0, left = 0;
    if (!admin_may_edit(host)) return false; /* the voters or the leader are about to change */
    if (!leaving->votes) return true;
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        voters += member->votes;
        left += member->votes && !stops_first(host, member, leaving) && keeps_up(host, member);
    }
    return left > voters / 2;
}

/* ---- on the leader, with the drained members ---- */

/* Returns true if the member responds, and is not drained, leaving or lastingly unhealthy. */
static bool remains(const struct host *host, const struct raft_server *server)
{
    const char *id = server->id.text;
    const struct member *member = member_find(host, id);
    return !server_is_drained(server) && !member_is_leaving(host, member) &&
           !policy_stays_unhealthy(host, member) &&
           (is_self(host, id) || policy_is_responsive(host, peer_status(&host->status, id)));
}

enum error_code drains_check_possible(const struct host *host,
                                      const struct raft_configuration *wanted, struct error *error)
{
    size_t voters = 0, remaining = 0, spares = 0;
    for (size_t i = 0; i < wanted->server_count; i++) {
        const struct raft_server *server = &wanted->servers[i];
        const bool votes = server->role == RAFT_VOTER;
        voters += votes;
        remaining += votes && remains(host, server);
        spares += !votes && server_pin(server) != PIN_LEARNER && remains(host, server) &&
                  member_find(host, server->id.text)->wanted != WANTED_REPLICA;
    }

    const bool is_paused = host->settings.policy_paused && spares > 0;
    if (remaining + (is_paused ? 0 : spares) > voters / 2) return ERROR_OK;
    return error_set(error, ERROR_MEMBERSHIP_DENIED,
                     "nothing was changed: only %zu of %zu voters would remain without the members "
                     "that are drained, leaving, unhealthy or down, and %s",
                     remaining, voters,
                     is_paused ? "no spare can take a vote while the policy is paused"
                               : "too few spares can take their votes. Add a node, start those "
                                 "that are down, or undrain another member");
}

/* Returns true if the voters that remain are a majority. */
static bool majority_remains(const struct host *host,
                             const struct raft_configuration *configuration)
{
    size_t voters = 0, remaining = 0;
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        voters += server->role == RAFT_VOTER;
        remaining += server->role == RAFT_VOTER && remains(host, server);
    }
    return remaining > voters / 2;
}

enum error_code drains_check_kept(const struct host *host, const struct raft_configuration *wanted,
                                  struct error *error)
{
    for (size_t i = 0; i < wanted->server_count; i++) {
        const struct raft_server *server = &wanted->servers[i];
        if (server->role != RAFT_VOTER || !server_is_drained(server)) continue;
        if (majority_remains(host, wanted)) break;
        if (!majority_remains(host, host->status.configuration)) return ERROR_UNAVAILABLE;
        return error_set(
            error, ERROR_MEMBERSHIP_DENIED,
            "nothing was changed: %s is drained and may be stopped, but the cluster "
            "would then have no majority. Undrain it, add a voter first, or use `force`",
            server->id.text);
    }
    return ERROR_OK;
}

bool drains_are_safe(const struct host *host, struct error *why_not)
{
    const struct raft_configuration *now = host->status.configuration;
    const struct raft_id own = raft_id_of(host->identity.id);
    size_t voters = 0, remaining = 0;
    for (size_t i = 0; i < now->server_count; i++) {
        const struct raft_server *server = &now->servers[i];
        if (server->role != RAFT_VOTER) continue;
        voters++;
        remaining += remains(host, server) && keeps_up(host, member_find(host, server->id.text));
    }

    if (host->status.configuration_pending)
        error_set(why_not, ERROR_UNAVAILABLE, "a change of membership is not committed yet");
    else if (server_is_drained(raft_configuration_find(now, &own)))
        error_set(why_not, ERROR_UNAVAILABLE, "%s is drained, and still leads", own.text);
    else if (remaining <= voters / 2)
        error_set(why_not, ERROR_UNAVAILABLE,
                  "only %zu of %zu voters would remain without the members that are drained, "
                  "leaving, down or behind",
                  remaining, voters);
    else
        return true;
    return false;
}

struct raft_id drains_choose_successor(const struct host *host)
{
    const struct raft_configuration *now = host->status.configuration;
    const struct raft_peer_status *best = NULL;
    for (size_t i = 0; i < now->server_count; i++) {
        const struct raft_server *server = &now->servers[i];
        const struct raft_peer_status *peer = peer_status(&host->status, server->id.text);
        if (server->role == RAFT_VOTER && peer->eligible && remains(host, server) &&
            (best == NULL || peer->match > best->match))
            best = peer;
    }
    return best != NULL ? best->id : raft_id_of("");
}

/* ---- notes ---- */

/* A note is {"leaving": step}, with the steps "soon", "asks" and "goes". The leader answers "asks"
 * with "may", or not at all. */
static void send_step(struct host *host, const struct member *to, const char *step)
{
    struct mp_map note = scratch_map(host);
    mp_put_text(&note, "leaving", step);
    host->ports.send_state_note(host->ports.context, &to->id, buffer_slice(&host->scratch));
}

void leaving_on_note(struct host *host, struct member *member, struct slice note)
{
    struct slice step = {0};
    mp_get_string(note, "leaving", &step);
    if (slice_is(step, "may")) {
        host->roster->leaving.may_stop = host_leaving(host);
        return;
    }
    if (!slice_is(step, "soon") && !slice_is(step, "asks") && !slice_is(step, "goes")) return;
    member->leaving_until_us = host->now_us + timeouts_us(host, NOTE_TIMEOUTS);
    bool allows = slice_is(step, "asks") && host_is_leader(host) && can_spare(host, member);
    member->spared = allows || slice_is(step, "goes");
    if (allows) send_step(host, member, "may");
}

/* ---- on the node that is leaving ---- */

/* Returns true if no majority is left to protect, because there has been no leader for a long time
 * or the whole cluster is being stopped. Broken connections alone prove neither, because they may
 * be back in a moment. */
static bool is_needless(const struct host *host)
{
    uint64_t since_us = host->monitor.leaderless_us;
    if (since_us != 0 && host->now_us >= since_us + timeouts_us(host, LEADERLESS_TIMEOUTS))
        return true;
    size_t others = 0, leaving = 0;
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (!member->votes || is_self(host, member->id.text)) continue;
        others++;
        if (member_is_leaving(host, member))
            leaving++;
        else if (member->greeted && member->lost_until_us == 0)
            return false;
    }
    return leaving > 0 || others == 0;
}

void leaving_begin(struct host *host, uint64_t delay_ms)
{
    struct leaving *leaving = &host->roster->leaving;
    leaving->next_us = host_now(host);
    leaving->ask_us = host->now_us + delay_ms * 1000;
    leaving->warn_us = leaving->ask_us + timeouts_us(host, 1);
}

void leaving_poll(struct host *host)
{
    struct leaving *leaving = &host->roster->leaving;
    if (leaving->next_us == 0 || host->now_us < leaving->next_us) return;
    leaving->next_us = retry_at(host);

    bool asks = host->now_us >= leaving->ask_us;
    if (!host_runs(host) || (asks && is_needless(host))) leaving->may_stop = true;
    if (!host_runs(host)) return;
    const struct member *self = member_find(host, host->identity.id);
    if (asks && !leaving->may_stop && self != NULL && host_is_leader(host))
        leaving->may_stop = can_spare(host, self);

    const char *step = leaving->may_stop ? "goes" : asks ? "asks" : "soon";
    for (size_t i = 0; i < host->member_count; i++) {
        if (&host->members[i] != self) send_step(host, &host->members[i], step);
    }

    if (leaving->may_stop || leaving->warn_us == 0 || host->now_us < leaving->warn_us) return;
    leaving->warn_us = 0;
    host_log(host, LOG_LEVEL_WARN,
             "does not stop yet, because the cluster would lose its majority: start the voters "
             "that are down, undrain those that are drained (see `moonclave health`), "
             "or send the signal again");
}

bool host_leaving(const struct host *host)
{
    return host->roster->leaving.next_us != 0;
}

bool host_may_stop(const struct host *host)
{
    return host->roster->leaving.may_stop;
}
