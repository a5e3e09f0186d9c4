/*
 * The membership policy is a script outside the host that sees a view of the cluster and answers with actions. A leader
 * asks it about all servers every policy_interval_ms, and about each server that wants to join.
 *
 * The answer is not trusted, because the view may be out of date. Every action is checked (policy_action.c) against the
 * present configuration and peers. The first safe action is done, as an ordinary change of membership or transfer of
 * leadership; the rest is left to the next view. Refused actions are logged once with the reason. A policy that fails,
 * or whose answer is malformed, changes nothing.
 */
#include "host/members/members.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"

#include <stdio.h>
#include <string.h>

#define PATIENCE_TIMEOUTS 4 /* election timeouts until a missing answer is asked for again */
#define SETTLE_TIMEOUTS   4 /* election timeouts that a leader leads before the policy may replace it */
#define ACTIONS_MAX       1024

bool policy_runs(const struct host *host)
{
    return host->ports.policy != NULL && host->settings.policy_interval_ms > 0;
}

/* ---- asking about all servers ---- */

/* A new leader does not know how long servers have been silent or healthy, so it starts counting. */
static void begin_reign(struct host *host)
{
    struct policy *policy = host->policy;
    policy->leads = true;
    policy->review_us = host->now_us + host->settings.policy_interval_ms * 1000;
    policy->transfer_us = host->now_us + timeouts_us(host, SETTLE_TIMEOUTS);
    policy->request_id = 0;
    memset(policy->cases, 0, sizeof policy->cases);
    for (size_t i = 0; i < host->roster->member_count; i++) host->roster->members[i].healthy_us = 0;
}

static void note_health(struct host *host)
{
    for (size_t i = 0; i < host->roster->member_count; i++) {
        struct member *member = &host->roster->members[i];
        const struct raft_peer_status *peer = policy_peer(&host->status, member->id.text);
        bool own = is_self(host, member->id.text);
        bool well = own || (policy_heard(host, member->id.text) && peer->caught_up);
        if (!well)
            member->healthy_us = 0;
        else if (member->healthy_us == 0)
            member->healthy_us = host->now_us;
    }
}

/* The policy is part of the app. If the app does not load, the default policy is used. */
static bool can_ask(const struct host *host)
{
    return host->apply->app_loaded || host->app_error.code != ERROR_OK;
}

static void ask(struct host *host, uint64_t request_id, const struct raft_server *candidate)
{
    struct buffer view = {0};
    policy_write_view(host, candidate, &view);
    host->counters.policy_asked++;
    host->ports.policy(host->ports.context, request_id, buffer_slice(&view));
    buffer_deinit(&view);
}

void policy_turn(struct host *host)
{
    struct policy *policy = host->policy;
    if (!policy_runs(host) || host->role != RAFT_LEADER || host->stop.stage != STOP_NONE) {
        policy->leads = false;
        policy->problem.code = ERROR_OK; /* the problem of another leader from now on */
        return;
    }
    if (!policy->leads) begin_reign(host);
    if (host->now_us < policy->review_us) return;
    policy->review_us = host->now_us + host->settings.policy_interval_ms * 1000;
    bool free = admin_may_edit(host);
    note_health(host);
    bool waits = policy->request_id != 0 && host->now_us < policy->asked_us + timeouts_us(host, PATIENCE_TIMEOUTS);
    if (waits || !free || !can_ask(host)) return;
    policy->request_id = ++policy->tickets;
    policy->asked_us = host->now_us;
    ask(host, policy->request_id, NULL);
}

uint64_t policy_wakes_us(const struct host *host)
{
    return host->policy->leads ? host->policy->review_us : 0;
}

/* ---- a server that asks to join ---- */

/* Identifies a server with everything that the policy is told about it. */
static uint64_t hash_of(const struct raft_server *server)
{
    char address[ADDRESS_MAX + 1] = "";
    raft_server_address(server, "node", address);
    uint64_t hash = hash_pair(hash_bytes(server->id.text, strlen(server->id.text)), server->incarnation);
    hash = hash_pair(hash, hash_bytes(address, strlen(address)));
    for (size_t i = 0; i < server->label_count; i++) {
        hash = hash_pair(hash, hash_bytes(server->labels[i].name, strlen(server->labels[i].name)));
        hash = hash_pair(hash, hash_bytes(server->labels[i].value, strlen(server->labels[i].value)));
    }
    return hash;
}

/* Asks the policy unless it was asked before. Null: not possible now. */
static struct policy_case *case_of(struct host *host, const struct raft_server *server)
{
    struct policy *policy = host->policy;
    uint64_t hash = hash_of(server);
    struct policy_case *free = NULL;
    for (size_t i = 0; i < POLICY_CASES; i++) {
        struct policy_case *one = &policy->cases[i];
        /* Removes questions without an answer, and answers that nobody has used. */
        if (host->now_us >= one->asked_us + timeouts_us(host, PATIENCE_TIMEOUTS)) one->request_id = 0;
        if (one->request_id != 0 && one->hash == hash) return one;
        if (one->request_id == 0 && free == NULL) free = one;
    }
    if (free == NULL || !can_ask(host)) return NULL;
    *free = (struct policy_case){.hash = hash, .request_id = ++policy->tickets, .asked_us = host->now_us};
    ask(host, free->request_id, server);
    return free;
}

enum error_code policy_admit(struct host *host, const struct raft_server *server, bool *votes, bool *failed,
                             struct error *error)
{
    struct policy_case *one = host->policy->leads ? case_of(host, server) : NULL;
    if (one == NULL || one->verdict == POLICY_ASKED)
        return error_set(error, ERROR_UNAVAILABLE, "the membership policy has not answered yet");
    one->request_id = 0; /* the answer is used once */
    *votes = one->verdict == POLICY_VOTER;
    *failed = one->verdict == POLICY_FAILED;
    if (*failed)
        return error_set(error, ERROR_UNAVAILABLE, "the membership policy has failed, so nobody is let in: %.400s",
                         one->error.text);
    if (one->verdict == POLICY_REFUSED)
        return error_set(error, ERROR_MEMBERSHIP_DENIED, "the membership policy refuses %s: %.400s", server->id.text,
                         one->error.text);
    return ERROR_OK;
}

/* ---- answers ---- */

/* Every action must be two texts, the first one a known verb. */
static bool is_sound(struct slice actions, uint32_t *count)
{
    static const struct mp_limits limits = {.depth = 2, .elements = 3 * ACTIONS_MAX + 1, .bytes = 1 << 20};
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb = {0}, text = {0};
    if (mp_check(actions, &limits, NULL) != ERROR_OK || !mp_read_array(&reader, count)) return false;
    for (uint32_t i = 0; i < *count; i++) {
        if (!policy_read_action(&reader, &verb, &text)) return false;
        bool known = slice_equal(verb, slice_text("admit")) || slice_equal(verb, slice_text("refuse"));
        if (!known && !policy_acts(verb)) return false;
    }
    return true;
}

static void fail(struct host *host, const char *text)
{
    char line[ERROR_TEXT_MAX + 64];
    host->counters.policy_failed++;
    error_set(&host->policy->problem, ERROR_SCRIPT, "%s", text);
    snprintf(line, sizeof line, "the membership policy has failed, and nothing is changed: %s", text);
    policy_say_once(host, LOG_LEVEL_ERROR, line);
}

/* Does the first safe action; its effect is part of the next view. */
static void hear_review(struct host *host, struct slice actions, const struct error *problem)
{
    uint32_t count = 0;
    if (problem != NULL || !is_sound(actions, &count)) {
        fail(host, problem != NULL ? problem->text : "its answer is not a list of actions");
        return;
    }
    host->policy->problem.code = ERROR_OK;
    if (!admin_may_edit(host)) return; /* something has changed since the view: wait for the next one */
    bool too_many = policy_takes_too_many(host, actions);
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb, text;
    mp_read_array(&reader, &count);
    while (policy_read_action(&reader, &verb, &text)) {
        if (policy_act(host, verb, text, too_many)) return;
    }
}

static void hear_case(struct host *host, struct policy_case *one, struct slice actions, const struct error *problem)
{
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb = {0}, text = {0};
    uint32_t count = 0;
    if (is_sound(actions, &count) && count == 1) {
        mp_read_array(&reader, &count);
        policy_read_action(&reader, &verb, &text);
    }
    bool refuses = slice_equal(verb, slice_text("refuse"));
    bool admits = slice_equal(verb, slice_text("admit"));
    bool votes = slice_equal(text, slice_text("voter"));
    if (problem == NULL && refuses) {
        one->verdict = POLICY_REFUSED;
        error_set(&one->error, ERROR_MEMBERSHIP_DENIED, "%.*s", (int)(text.size < 400 ? text.size : 400),
                  (const char *)text.data);
        host->counters.policy_done++;
        host->policy->problem.code = ERROR_OK;
    } else if (problem == NULL && admits && (votes || slice_equal(text, slice_text("learner")))) {
        one->verdict = votes ? POLICY_VOTER : POLICY_LEARNER;
        host->counters.policy_done++;
        host->policy->problem.code = ERROR_OK;
    } else {
        fail(host, problem != NULL ? problem->text : "it is to admit or to refuse one server, and does neither");
        one->verdict = POLICY_FAILED;
        one->error = host->policy->problem;
    }
}

void policy_hear(struct host *host, uint64_t request_id, struct slice actions, const struct error *problem)
{
    struct policy *policy = host->policy;
    bool awaited = policy->leads && host->role == RAFT_LEADER && request_id != 0 && host->stop.stage == STOP_NONE;
    if (!awaited) return;
    if (request_id == policy->request_id) {
        policy->request_id = 0;
        hear_review(host, actions, problem);
        return;
    }
    for (size_t i = 0; i < POLICY_CASES; i++) {
        struct policy_case *one = &policy->cases[i];
        if (one->request_id != request_id || one->verdict != POLICY_ASKED) continue;
        hear_case(host, one, actions, problem);
        return;
    }
}

bool policy_read_action(struct mp_reader *reader, struct slice *verb, struct slice *text)
{
    uint32_t two = 0;
    return mp_read_array(reader, &two) && two == 2 && mp_read_string(reader, verb) && mp_read_string(reader, text);
}

/* A policy repeats itself with every view. */
void policy_say_once(struct host *host, enum log_level level, const char *text)
{
    struct policy *policy = host->policy;
    uint64_t hash = hash_bytes(text, strlen(text));
    for (size_t i = 0; i < POLICY_SAID; i++) {
        if (policy->said[i] == hash) return;
    }
    policy->said[policy->said_at++ % POLICY_SAID] = hash;
    host_log(host, level, "%s", text);
}
