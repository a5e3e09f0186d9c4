/*
 * The membership policy is a script outside the host. A leader shows it a view of the cluster every
 * policy_interval_ms, and it answers with a plan: {voters: [id], leader: id, remove: [id],
 * replicas: [id], reasons: {id: text}}, of which only the voters are required. policy_steps.c takes
 * one safe step towards each plan. The leader also asks about each server that wants to join, and
 * the decision is true, or the reason for a rejection as a string.
 *
 * The decision is not trusted. If the policy fails or its plan is malformed, and while the policy
 * is paused, the plan is to keep everything as it is. Only pins and drains then cause steps.
 *
 * If the port is null, there is no policy. Every server is admitted, and votes once it has caught
 * up.
 */
#include "node/host/members/internal.h"

#include "base/hash.h"

#include <stdio.h>
#include <string.h>

#define PATIENCE_TIMEOUTS 4  /* election timeouts until a missing decision is asked for again */
#define STUCK_TIMEOUTS    32 /* election timeouts until a stuck plan is logged */

/* ---- asking about all servers ---- */

static void begin_leading(struct host *host)
{
    struct policy *policy = host->policy;
    policy->leads = true;
    policy->review_us = host->now_us + host->settings.policy_interval_ms * 1000;
    policy->request_id = policy->stuck_us = policy->pending_us = 0;
    policy_delay_transfers(host);
    memset(policy->admissions, 0, sizeof policy->admissions);
    for (size_t i = 0; i < host->member_count; i++) {
        host->members[i].healthy_us = 0;
        host->members[i].wanted = WANTED_UNKNOWN;
    }
}

/* A new leader continues the healthy time of the last survey, if the member answers it within an
 * election timeout. A leader passes on none for itself, because its failure is the usual reason for
 * an election. */
static void observe_health(struct host *host, struct member *member)
{
    if (policy_is_healthy(host, member->id.text)) {
        if (member->healthy_us == 0) member->healthy_us = host->now_us - member->stable_us;
        member->stable_us = is_self(host, member->id.text) ? 0 : host->now_us - member->healthy_us;
    } else if (member->healthy_us != 0 ||
               host->policy->survey.witnessed_us >= timeouts_us(host, 1)) {
        member->healthy_us = member->stable_us = 0;
    }
}

/* Updates what the view and the steps know about the members. Requires a fresh host->status. */
static void observe(struct host *host)
{
    survey_count_failures(host);
    for (size_t i = 0; i < host->member_count; i++)
        observe_health(host, &host->members[i]);
    survey_note_circumstances(host);
}

/* The policy is part of the app. The default policy is used if the app does not load, and while
 * the cluster waits for one. */
static bool can_ask(const struct host *host)
{
    return host->replica.app_loaded || host->replica.app_error.code != ERROR_OK ||
           host_awaits_app(host);
}

static void ask(struct host *host, uint64_t request_id, const struct raft_server *candidate)
{
    policy_write_view(host, candidate, scratch_clear(host));
    host->counters.policy_asked++;
    host->ports.policy(host->ports.context, request_id, buffer_slice(&host->scratch));
}

/* Logs a text unless it was logged recently, because a policy repeats itself with every view. */
static void log_once(struct host *host, enum log_level level, const char *what, const char *text)
{
    struct policy *policy = host->policy;
    uint64_t hash = hash_bytes(text, strlen(text));
    for (size_t i = 0; i < POLICY_LOGGED; i++) {
        if (policy->logged[i] == hash) return;
    }
    policy->logged[policy->logged_at++ % POLICY_LOGGED] = hash;
    host_log(host, level, "%s: %s", what, text);
}

/* Plans to keep every role, or without a policy, to give every server a vote. */
static void plan_by_default(struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        const bool promotes = host->ports.policy == NULL && !host->settings.policy_paused;
        member->wanted = member->votes || promotes ? WANTED_VOTER : WANTED_LEARNER;
        member->reason[0] = 0;
    }
}

static void note_obstacle(struct host *host)
{
    struct policy *policy = host->policy;
    if (policy->obstacle.code == ERROR_OK)
        policy->stuck_us = 0;
    else if (policy->stuck_us == 0)
        policy->stuck_us = host->now_us;
    else if (host->now_us >= policy->stuck_us + timeouts_us(host, STUCK_TIMEOUTS))
        log_once(host, LOG_LEVEL_WARN, "the membership policy's plan is stuck",
                 policy->obstacle.text);
}

static void step(struct host *host)
{
    policy_step(host, &host->policy->obstacle);
    host->policy->is_plan_old = false;
    note_obstacle(host);
}

/* No step is possible until the last change is committed. An election timeout of that is normal. */
static void watch_pending_change(struct host *host)
{
    struct policy *policy = host->policy;
    if (!host->status.configuration_pending) {
        policy->pending_us = 0;
    } else if (policy->pending_us == 0) {
        policy->pending_us = host->now_us;
    } else if (host->now_us >= policy->pending_us + timeouts_us(host, 1)) {
        error_set(&policy->obstacle, ERROR_UNAVAILABLE,
                  "a change of membership is not committed yet");
        note_obstacle(host);
    }
}

static void review(struct host *host)
{
    struct policy *policy = host->policy;
    const bool free = admin_may_edit(host);
    observe(host);
    watch_pending_change(host);

    if (host->settings.policy_paused) {
        policy->request_id = 0;
        policy->problem.code = ERROR_OK;
    }

    const bool waits = policy->request_id != 0 &&
                       host->now_us < policy->asked_us + timeouts_us(host, PATIENCE_TIMEOUTS);
    if (waits || !free) return;

    if (host->ports.policy == NULL || host->settings.policy_paused || !can_ask(host)) {
        plan_by_default(host);
        step(host);
        return;
    }

    policy->request_id = ++policy->last_request_id;
    policy->asked_us = host->now_us;
    policy->asked_index = host->status.configuration_index;
    ask(host, policy->request_id, NULL);
}

void policy_poll(struct host *host)
{
    struct policy *policy = host->policy;
    if (!host_is_leader(host) || host->stop.stage != STOP_NONE) {
        policy->leads = false;
        policy->problem.code = ERROR_OK; /* only a leader reports a problem */
        return;
    }

    if (!policy->leads) begin_leading(host);
    if (host->ports.policy == NULL) {
        if (!host->roster->all_may_lead) review(host);
        return;
    }

    survey_poll(host);
    const uint64_t next_us = host->now_us + host->settings.policy_interval_ms * 1000;
    if (policy->review_us > next_us) policy->review_us = next_us; /* the interval was shortened */
    if (host->now_us < policy->review_us) return;
    policy->review_us = next_us;
    review(host);
}

void host_policy_view(struct host *host, struct buffer *out)
{
    host_now(host);
    raft_status(host->raft, &host->status);
    observe(host);
    policy_write_view(host, NULL, out);
}

uint64_t policy_wakes_us(const struct host *host)
{
    return host->policy->leads && host->ports.policy != NULL ? host->policy->review_us : 0;
}

/* ---- a server that asks to join ---- */

/* Returns the server's admission, and asks the policy if there is none yet. Returns null if it
 * cannot ask now. */
static struct admission *admission_of(struct host *host, const struct raft_server *server)
{
    struct policy *policy = host->policy;
    uint64_t hash = policy_hash_server(server);
    struct admission *free = NULL;
    for (size_t i = 0; i < ADMISSIONS_MAX; i++) {
        struct admission *one = &policy->admissions[i];
        /* Requests without a decision, and decisions that were never used, expire. */
        if (host->now_us >= one->asked_us + timeouts_us(host, PATIENCE_TIMEOUTS))
            one->request_id = 0;
        if (one->request_id != 0 && one->hash == hash) return one;
        if (one->request_id == 0 && free == NULL) free = one;
    }
    if (free == NULL || !can_ask(host)) return NULL;
    *free = (struct admission){
        .hash = hash, .request_id = ++policy->last_request_id, .asked_us = host->now_us};
    ask(host, free->request_id, server);
    return free;
}

enum error_code policy_admit(struct host *host, const struct raft_server *server, bool *failed,
                             struct error *error)
{
    if (host->ports.policy == NULL) return ERROR_OK;
    struct admission *one = host->policy->leads ? admission_of(host, server) : NULL;
    if (one == NULL || one->decision == POLICY_ASKED)
        return error_set(error, ERROR_UNAVAILABLE, "the membership policy has not answered yet");
    one->request_id = 0; /* the decision is used once */
    *failed = one->decision == POLICY_FAILED;
    if (*failed)
        return error_set(error, ERROR_UNAVAILABLE,
                         "the membership policy has failed, so no node can join: %.400s",
                         one->error.text);
    if (one->decision == POLICY_REJECTED)
        return error_set(error, ERROR_MEMBERSHIP_DENIED, "the membership policy rejects %s: %.400s",
                         server->id.text, one->error.text);
    return ERROR_OK;
}

/* ---- decisions ---- */

static void fail(struct host *host, const char *text)
{
    host->counters.policy_failed++;
    error_set(&host->policy->problem, ERROR_SCRIPT, "%s", text);
    log_once(host, LOG_LEVEL_ERROR, "the membership policy has failed, and nothing is changed",
             text);
}

/* Returns null unless the next value is a member's id. Compares the whole text, because "n1\0x" is
 * not n1. */
static struct member *read_member(const struct host *host, struct mp_reader *reader)
{
    struct slice id;
    if (!mp_read_string(reader, &id)) return NULL;
    for (size_t i = 0; i < host->member_count; i++) {
        if (slice_is(id, host->members[i].id.text)) return &host->members[i];
    }
    return NULL;
}

/* Reads one member, which the plan must so far want as `before`. */
static bool read_wanted(struct host *host, struct mp_reader *reader, enum wanted before,
                        enum wanted wanted)
{
    struct member *member = read_member(host, reader);
    if (member == NULL || member->wanted != before) return false;
    member->wanted = wanted;
    return true;
}

static bool read_list(struct host *host, struct slice list, enum wanted wanted)
{
    struct mp_reader reader = mp_reader_of(list);
    uint32_t count = 0;
    bool valid = mp_read_array(&reader, &count) && (count > 0 || wanted != WANTED_VOTER);
    for (; valid && count > 0; count--)
        valid = read_wanted(host, &reader, WANTED_LEARNER, wanted);
    return valid;
}

static bool read_reasons(struct host *host, struct slice map)
{
    struct mp_reader reader = mp_reader_of(map);
    uint32_t count = 0;
    if (!mp_read_map(&reader, &count)) return false;
    for (; count > 0; count--) {
        struct member *member = read_member(host, &reader);
        struct slice reason;
        if (member == NULL || !mp_read_string(&reader, &reason)) return false;
        reason = utf8_for_message(reason, REASON_MAX);
        snprintf(member->reason, sizeof member->reason, "%.*s", SLICE_PRINTF(reason));
    }
    return true;
}

/* Sets each member's `wanted` and `reason`. Returns what is wrong with the plan, or null. */
static const char *read_plan(struct host *host, struct slice plan)
{
    static const struct mp_limits limits = {.depth = 2, .elements = 1 << 16, .bytes = 1 << 20};
    struct slice value;
    for (size_t i = 0; i < host->member_count; i++) {
        host->members[i].wanted = WANTED_LEARNER;
        host->members[i].reason[0] = 0;
    }

    if (mp_check(plan, &limits, NULL) != ERROR_OK || !mp_map_get(plan, "voters", &value))
        return "its answer is not a plan";
    if (!read_list(host, value, WANTED_VOTER))
        return "the plan's `voters` must list one or more members, each once";
    if (mp_map_get(plan, "remove", &value) && !read_list(host, value, WANTED_REMOVED))
        return "the plan's `remove` must list members that are not among its voters, each once";
    if (mp_map_get(plan, "replicas", &value) && !read_list(host, value, WANTED_REPLICA))
        return "the plan's `replicas` must list members that are in no other list, each once";

    if (mp_map_get(plan, "leader", &value)) {
        struct mp_reader reader = mp_reader_of(value);
        if (!read_wanted(host, &reader, WANTED_VOTER, WANTED_LEADER))
            return "the plan's `leader` must be one of its voters";
    }
    if (mp_map_get(plan, "reasons", &value) && !read_reasons(host, value))
        return "the plan's `reasons` must map ids of members to texts";
    return NULL;
}

/* A plan is out of date if the membership has changed since its view, or is changing. */
static void on_plan(struct host *host, struct slice plan, const struct error *problem)
{
    const bool is_current = admin_may_edit(host) && !host->settings.policy_paused &&
                            host->status.configuration_index == host->policy->asked_index;
    if (!is_current) return;
    const char *wrong = problem != NULL ? problem->text : read_plan(host, plan);
    host->policy->problem.code = ERROR_OK;
    if (wrong != NULL) {
        fail(host, wrong);
        plan_by_default(host);
    }
    observe(host);
    step(host);
}

static void on_admission(struct host *host, struct admission *one, struct slice decision,
                         const struct error *problem)
{
    struct mp_reader as_boolean = mp_reader_of(decision), as_string = as_boolean;
    struct slice reason;
    bool admits = false;
    if (problem == NULL && mp_read_boolean(&as_boolean, &admits) && admits &&
        mp_at_end(&as_boolean)) {
        one->decision = POLICY_ADMITTED;
    } else if (problem == NULL && mp_read_string(&as_string, &reason)) {
        one->decision = POLICY_REJECTED;
        reason = utf8_for_message(reason, 400);
        error_set(&one->error, ERROR_MEMBERSHIP_DENIED, "%.*s", SLICE_PRINTF(reason));
    } else {
        fail(host, problem != NULL ? problem->text
                                   : "it is to admit or to reject one server, and does neither");
        one->decision = POLICY_FAILED;
        one->error = host->policy->problem;
        return;
    }

    host->counters.policy_done++;
    host->policy->problem.code = ERROR_OK;
}

void policy_on_decision(struct host *host, uint64_t request_id, struct slice decision,
                        const struct error *problem)
{
    struct policy *policy = host->policy;
    bool awaited = policy->leads && host->role == RAFT_LEADER && request_id != 0 &&
                   host->stop.stage == STOP_NONE;
    if (!awaited) return;
    if (request_id == policy->request_id) {
        policy->request_id = 0;
        on_plan(host, decision, problem);
        return;
    }
    for (size_t i = 0; i < ADMISSIONS_MAX; i++) {
        struct admission *one = &policy->admissions[i];
        if (one->request_id != request_id || one->decision != POLICY_ASKED) continue;
        on_admission(host, one, decision, problem);
        resume_requests(host);
        return;
    }
}
