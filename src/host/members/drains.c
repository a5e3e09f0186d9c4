/*
 * Drains: an operator marks a member or a zone as about to be stopped. The plan and its steps then
 * move the votes and the leadership (policy_steps.c).
 *
 * A drained member has the label LABEL_DRAINED. The drain of a zone is a label of every member of
 * the cluster, which a new member inherits. So it covers the nodes that come into the zone later,
 * and outlasts the replacement of all nodes of the zone.
 */
#include "host/members/internal.h"

#include <stdio.h>
#include <string.h>

#define ZONE_PREFIX LABEL_DRAINED "_zone."

struct label_name {
    char text[sizeof ZONE_PREFIX + LABEL_MAX];
};

static struct label_name label_of_zone(const char *zone)
{
    struct label_name name;
    snprintf(name.text, sizeof name.text, ZONE_PREFIX "%s", zone);
    return name;
}

static bool zone_is_drained(const struct raft_server *server)
{
    const char *zone = server_label(server, "zone");
    return zone != NULL && server_label(server, label_of_zone(zone).text) != NULL;
}

bool server_is_drained(const struct raft_server *server)
{
    return server_label(server, LABEL_DRAINED) != NULL || zone_is_drained(server);
}

/* ---- marks ---- */

enum error_code drain_member(struct raft_configuration *wanted, const char *id, bool drains,
                             struct error *error)
{
    const struct raft_id named = raft_id_of(id);
    const struct raft_server *server = raft_configuration_find(wanted, &named);
    if (server == NULL) return error_set(error, ERROR_NOT_FOUND, "there is no node %s", id);
    if (!drains && zone_is_drained(server))
        return error_set(error, ERROR_CONFLICT, "the whole zone %s is drained: undrain the zone",
                         server_label(server, "zone"));
    return raft_configuration_set_label(wanted, id, LABEL_DRAINED, drains ? "true" : NULL, error);
}

enum error_code drain_zone(struct raft_configuration *wanted, const char *zone, bool drains,
                           struct error *error)
{
    const struct label_name name = label_of_zone(zone);
    bool is_known = false;
    for (size_t i = 0; i < wanted->server_count; i++) {
        const struct raft_server *server = &wanted->servers[i];
        const char *own = server_label(server, "zone");
        is_known = is_known || (own != NULL && strcmp(own, zone) == 0) ||
                   server_label(server, name.text) != NULL;
        raft_configuration_set_label(wanted, server->id.text, name.text, drains ? "true" : NULL,
                                     NULL);
    }
    return is_known ? ERROR_OK : error_set(error, ERROR_NOT_FOUND, "no member is in zone %s", zone);
}

void drains_inherit(const struct host *host, struct raft_configuration *wanted, const char *id)
{
    const struct raft_server *from = &host->status.configuration->servers[0];
    for (size_t i = 0; i < from->label_count; i++) {
        const struct raft_label *label = &from->labels[i];
        if (strncmp(label->name, ZONE_PREFIX, strlen(ZONE_PREFIX)) == 0)
            raft_configuration_set_label(wanted, id, label->name, label->value, NULL);
    }
}

/* ---- the majority without the drained members ---- */

/* Returns true if the member responds, and is neither drained nor leaving. */
static bool remains(const struct host *host, const struct raft_server *server)
{
    const char *id = server->id.text;
    return !server_is_drained(server) && !member_is_leaving(host, member_find(host, id)) &&
           (is_self(host, id) || policy_answers(host, peer_status(&host->status, id)));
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
        spares += !votes && server_pin(server) != PIN_LEARNER && remains(host, server);
    }
    const bool is_paused = host->settings.policy_paused && spares > 0;
    if (remaining + (is_paused ? 0 : spares) > voters / 2) return ERROR_OK;
    return error_set(error, ERROR_MEMBERSHIP_DENIED,
                     "nothing was changed: only %zu of %zu voters would remain without the members "
                     "that are drained, leaving or down, and %s",
                     remaining, voters,
                     is_paused ? "no spare can take a vote while the policy is paused"
                               : "too few spares can take their votes. Add a node, start those "
                                 "that are down, or undrain another member");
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
        remaining +=
            remains(host, server) && (raft_id_equal(&server->id, &own) ||
                                      peer_status(&host->status, server->id.text)->caught_up);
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
