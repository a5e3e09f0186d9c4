/*
 * Checks one action of the membership policy, and does it if it is safe.
 *
 * An action that takes a vote away is safe if policy_voters_min voters remain, a majority of them has answered within
 * an election timeout, and the server does not lead. If an answer would take votes from more than a minority, none of
 * these actions is done. A new voter must have joined by the policy and have caught up, and with it a majority must
 * answer.
 */
#include "host/members/members.h"

#include "base/msgpack/mp.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define MOVED_TIMEOUTS 16 /* election timeouts between two transfers by the policy */

/* An action being checked. Texts are borrowed from the answer. */
struct action {
    struct host *host;
    struct slice text;
    const struct raft_server *server; /* in host->status; null: unknown id */
    struct raft_id id;                /* its id */
    char why[ERROR_TEXT_MAX];         /* the reason against it; "": it is safe */
    bool later;                       /* not possible now; not worth a message */
};

/* ---- is it safe? ---- */

#define UNSAFE(action, ...) snprintf((action)->why, sizeof(action)->why, __VA_ARGS__)

/* Checks the loss of a voter. */
static void judge_loss(struct action *action)
{
    const struct host *host = action->host;
    size_t heard, left = policy_voters(host, action->server, &heard);
    uint64_t least = host->settings.policy_voters_min;
    if (is_self(host, action->id.text)) {
        UNSAFE(action, "it leads: transfer leadership first");
    } else if (left < least) {
        UNSAFE(action, "%zu voters would be left, and policy_voters_min is %" PRIu64, left, least);
    } else if (heard < left / 2 + 1) {
        UNSAFE(action, "of the %zu voters that would be left %zu are heard: no majority", left, heard);
    }
}

static void judge_evict(struct action *action)
{
    if (action->server->role == RAFT_VOTER) judge_loss(action);
}

static void judge_demote(struct action *action)
{
    if (action->server->role == RAFT_VOTER)
        judge_loss(action);
    else
        UNSAFE(action, "it is not a voter");
}

static void judge_promote(struct action *action)
{
    const struct host *host = action->host;
    const struct raft_peer_status *peer = policy_peer(&host->status, action->id.text);
    const char *wants = server_wants(action->server);
    size_t heard, voters = policy_voters(host, NULL, &heard);
    if (action->server->role == RAFT_VOTER) {
        UNSAFE(action, "it is a voter");
    } else if (strcmp(wants, WANTS_VOTER) == 0) {
        action->later = true; /* in progress */
    } else if (strcmp(wants, WANTS_POLICY) != 0) {
        UNSAFE(action, "an operator wants it to be a learner");
    } else if (!peer->caught_up) {
        UNSAFE(action, "it has not caught up");
    } else if (heard + 1 < (voters + 1) / 2 + 1) {
        UNSAFE(action, "of the %zu voters that there would be %zu are heard: no majority", voters + 1, heard + 1);
    }
}

static void judge_leader(struct action *action)
{
    const struct host *host = action->host;
    const struct raft_peer_status *peer = policy_peer(&host->status, action->id.text);
    if (is_self(host, action->id.text)) {
        action->later = true; /* it leads already */
    } else if (action->server->role != RAFT_VOTER) {
        UNSAFE(action, "only a voter can lead");
    } else if (!peer->caught_up || !policy_heard(host, action->id.text)) {
        UNSAFE(action, "it does not keep up, or is not heard");
    } else if (host->now_us < host->policy->transfer_us) {
        action->later = true;
    }
}

/* ---- changes ---- */

static enum error_code edit_demote(struct raft_configuration *wanted, const char *id, const char *value)
{
    (void)value;
    raft_configuration_set_label(wanted, id, WANTS, WANTS_POLICY, NULL);
    return raft_configuration_set_role(wanted, id, RAFT_LEARNER, NULL);
}

static enum error_code edit_evict(struct raft_configuration *wanted, const char *id, const char *value)
{
    (void)value;
    return raft_configuration_remove(wanted, id, NULL);
}

/* Not repeated soon, even if it fails: two policies that disagree would move leadership back and forth. */
static enum error_code hand_over(struct action *action)
{
    struct host *host = action->host;
    struct raft_event event = {.type = RAFT_EVENT_TRANSFER};
    event.target = action->id;
    host->policy->transfer_us = host->now_us + timeouts_us(host, MOVED_TIMEOUTS);
    return host_step(host, &event);
}

/* ---- the actions of an answer ---- */

static bool takes_vote(struct slice actions, const char *id)
{
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb, text;
    uint32_t count = 0;
    mp_read_array(&reader, &count);
    while (policy_read_action(&reader, &verb, &text)) {
        bool takes = slice_equal(verb, slice_text("evict")) || slice_equal(verb, slice_text("demote"));
        if (takes && slice_equal(text, slice_text(id))) return true;
    }
    return false;
}

static const struct {
    const char *verb;
    const char *does, *more; /* log text before and after the id */
    bool takes_vote;         /* if the server is a voter */
    void (*judge)(struct action *action);
    configuration_edit *edit; /* null: a transfer of leadership */
} verbs[] = {
    {"promote", "makes", " a voter", false, judge_promote, edit_to_voter},
    {"evict", "removes", "", true, judge_evict, edit_evict},
    {"demote", "makes", " a learner", true, judge_demote, edit_demote},
    {"leader", "hands leadership to", "", false, judge_leader, NULL},
};
#define VERBS (sizeof verbs / sizeof *verbs)

bool policy_acts(struct slice verb)
{
    for (size_t v = 0; v < VERBS; v++) {
        if (slice_equal(verb, slice_text(verbs[v].verb))) return true;
    }
    return false;
}

/* Compares the whole text, because "n1\0x" is not n1. */
static const struct raft_server *server_named(const struct host *host, struct slice text)
{
    const struct raft_configuration *now = host->status.configuration;
    for (size_t i = 0; i < now->server_count; i++) {
        if (slice_equal(text, slice_text(now->servers[i].id.text))) return &now->servers[i];
    }
    return NULL;
}

bool policy_act(struct host *host, struct slice verb, struct slice text, bool too_many)
{
    struct action action = {.host = host, .text = text};
    char line[ERROR_TEXT_MAX + 128];
    size_t v = 0;
    while (v < VERBS && !slice_equal(verb, slice_text(verbs[v].verb))) v++;
    action.server = server_named(host, text);
    if (v == VERBS) {
        snprintf(action.why, sizeof action.why, "it was not asked to let anybody in");
    } else if (action.server == NULL) {
        snprintf(action.why, sizeof action.why, "there is no such server");
    } else {
        action.id = action.server->id;
        verbs[v].judge(&action);
    }
    if (action.why[0] == 0 && too_many && verbs[v].takes_vote && action.server->role == RAFT_VOTER)
        snprintf(action.why, sizeof action.why, "it would take more than a minority of the votes at once");
    if (action.later) return false;
    if (action.why[0] != 0) {
        int length = (int)(text.size < 80 ? text.size : 80);
        host->counters.policy_refused++;
        error_set(&host->policy->refusal, ERROR_MEMBERSHIP_DENIED, "%.*s %.*s: %.350s", (int)verb.size,
                  (const char *)verb.data, length, (const char *)text.data, action.why);
        snprintf(line, sizeof line, "refused an action of the membership policy: %s", host->policy->refusal.text);
        policy_say_once(host, LOG_LEVEL_WARN, line);
        return false;
    }
    enum error_code code =
        verbs[v].edit != NULL ? admin_edit(host, verbs[v].edit, &action.id, NULL) : hand_over(&action);
    if (code != ERROR_OK) return false; /* not possible now; the next view follows soon */
    host->counters.policy_done++;
    error_set(&host->policy->done, ERROR_OK, "%s %s", verbs[v].verb, action.id.text);
    host_log(host, LOG_LEVEL_INFO, "the policy %s %s%s", verbs[v].does, action.id.text, verbs[v].more);
    return true;
}

/* Would the answer remove or demote more than a minority of the voters? Each one counts once. */
bool policy_takes_too_many(const struct host *host, struct slice actions)
{
    const struct raft_configuration *now = host->status.configuration;
    size_t voters = 0, taken = 0;
    for (size_t i = 0; i < now->server_count; i++) {
        if (now->servers[i].role != RAFT_VOTER) continue;
        voters++;
        if (takes_vote(actions, now->servers[i].id.text)) taken++;
    }
    return taken > (voters - 1) / 2;
}
