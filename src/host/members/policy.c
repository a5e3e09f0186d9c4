/*
 * The membership policy is a script outside the host that sees a view of the cluster and answers
 * with actions. A leader asks it about all servers every policy_interval_ms, and about each server
 * that wants to join.
 *
 * The answer is not trusted, because the view may be out of date. Every action is checked against
 * the current configuration and peers. The first safe action is carried out, as an ordinary change
 * of membership or transfer of leadership; the rest is left to the next view. Rejected actions are
 * logged once with the reason. A policy that fails, or whose answer is malformed, changes nothing.
 *
 * An action that takes a vote away is safe if policy_voters_min voters remain, a majority of them
 * has answered within an election timeout, and the server is not the leader. If an answer would
 * take votes from more than a minority, none of these actions is carried out. A new voter must have
 * joined by the policy and have caught up, and with it a majority must answer. A server that has
 * lost its data has lost its vote too, so policy_voters_min does not keep it from being replaced.
 *
 * If an answer promotes a learner and also demotes a voter that is not heard, the two exchange
 * their roles in one change, by joint consensus. The majority then never grows, and the number of
 * voters never falls.
 *
 * An answer is an array of [verb, text]. For a server that asks to join, it is one ["admit",
 * "learner" or "voter"] or ["reject", reason]. Otherwise the verbs are promote, evict, replace,
 * demote and leader, each with the id of a server.
 *
 * There is no policy if policy_interval_ms is 0 or the port is null. Servers that join then become
 * voters once they have caught up, and nothing else happens automatically.
 */
#include "host/members/internal.h"

#include "base/hash.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define PATIENCE_TIMEOUTS 4 /* election timeouts until a missing answer is asked for again */
/* election timeouts after an election until the policy may replace the leader */
#define SETTLE_TIMEOUTS 4
#define MOVED_TIMEOUTS  16 /* election timeouts between two transfers by the policy */
#define ACTIONS_MAX     1024

bool policy_runs(const struct host *host)
{
    return host->ports.policy != NULL && host->settings.policy_interval_ms > 0;
}

/* ---- asking about all servers ---- */

/* A new leader does not know how long servers have been silent or healthy, so it starts
 * counting. */
static void begin_leading(struct host *host)
{
    struct policy *policy = host->policy;
    policy->leads = true;
    policy->review_us = host->now_us + host->settings.policy_interval_ms * 1000;
    policy->transfer_us = host->now_us + timeouts_us(host, SETTLE_TIMEOUTS);
    policy->request_id = 0;
    memset(policy->admissions, 0, sizeof policy->admissions);
    for (size_t i = 0; i < host->member_count; i++)
        host->members[i].healthy_us = 0;
}

static void note_health(struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        const struct raft_peer_status *peer = peer_status(&host->status, member->id.text);
        bool own = is_self(host, member->id.text);
        bool is_broken = peer->fitness >= RAFT_UNFIT_HALTED && peer->fitness > host->fitness;
        bool well = own || (policy_heard(host, member->id.text) && peer->caught_up && !is_broken);
        if (!well)
            member->healthy_us = 0;
        else if (member->healthy_us == 0)
            member->healthy_us = host->now_us;
    }
}

/* The policy is part of the app. If the app does not load, the default policy is used. */
static bool can_ask(const struct host *host)
{
    return host->replica.app_loaded || host->replica.app_error.code != ERROR_OK;
}

static void ask(struct host *host, uint64_t request_id, const struct raft_server *candidate)
{
    policy_write_view(host, candidate, scratch_clear(host));
    host->counters.policy_asked++;
    host->ports.policy(host->ports.context, request_id, buffer_slice(&host->scratch));
}

void policy_poll(struct host *host)
{
    struct policy *policy = host->policy;
    if (!policy_runs(host) || host->role != RAFT_LEADER || host->stop.stage != STOP_NONE) {
        policy->leads = false;
        policy->problem.code = ERROR_OK; /* only a leader reports a problem */
        return;
    }
    if (!policy->leads) begin_leading(host);
    if (host->now_us < policy->review_us) return;
    policy->review_us = host->now_us + host->settings.policy_interval_ms * 1000;
    bool free = admin_may_edit(host);
    note_health(host);
    bool waits = policy->request_id != 0 &&
                 host->now_us < policy->asked_us + timeouts_us(host, PATIENCE_TIMEOUTS);
    if (waits || !free || !can_ask(host)) return;
    policy->request_id = ++policy->last_request_id;
    policy->asked_us = host->now_us;
    ask(host, policy->request_id, NULL);
}

void host_policy_view(struct host *host, struct buffer *out)
{
    host_now(host);
    raft_status(host->raft, &host->status);
    note_health(host);
    policy_write_view(host, NULL, out);
}

uint64_t policy_wakes_us(const struct host *host)
{
    return host->policy->leads ? host->policy->review_us : 0;
}

/* ---- a server that asks to join ---- */

/* Returns a hash of everything that the policy is told about a server. */
static uint64_t hash_of(const struct raft_server *server)
{
    char address[ADDRESS_MAX + 1] = "";
    raft_server_address(server, "node", address);
    uint64_t hash =
        hash_pair(hash_bytes(server->id.text, strlen(server->id.text)), server->incarnation);
    hash = hash_pair(hash, hash_bytes(address, strlen(address)));
    for (size_t i = 0; i < server->label_count; i++) {
        hash = hash_pair(hash, hash_bytes(server->labels[i].name, strlen(server->labels[i].name)));
        hash =
            hash_pair(hash, hash_bytes(server->labels[i].value, strlen(server->labels[i].value)));
    }
    return hash;
}

/* Returns the server's admission, and asks the policy if there is none yet. Returns null if it
 * cannot ask now. */
static struct admission *admission_of(struct host *host, const struct raft_server *server)
{
    struct policy *policy = host->policy;
    uint64_t hash = hash_of(server);
    struct admission *free = NULL;
    for (size_t i = 0; i < ADMISSIONS_MAX; i++) {
        struct admission *one = &policy->admissions[i];
        /* Requests without an answer, and answers that were never used, expire. */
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

enum error_code policy_admit(struct host *host, const struct raft_server *server, bool *votes,
                             bool *failed, struct error *error)
{
    struct admission *one = host->policy->leads ? admission_of(host, server) : NULL;
    if (one == NULL || one->decision == POLICY_ASKED)
        return error_set(error, ERROR_UNAVAILABLE, "the membership policy has not answered yet");
    one->request_id = 0; /* the answer is used once */
    *votes = one->decision == POLICY_VOTER;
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

/* ---- actions ---- */

static bool policy_read_action(struct mp_reader *reader, struct slice *verb, struct slice *text)
{
    uint32_t two = 0;
    return mp_read_array(reader, &two) && two == 2 && mp_read_string(reader, verb) &&
           mp_read_string(reader, text);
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

/* An action being checked. Texts are borrowed from the answer. */
struct action {
    struct host *host;
    const struct raft_server *server; /* in host->status; null: unknown id */
    struct raft_id id;                /* the id of that server */
    char why[ERROR_TEXT_MAX];         /* why the action is unsafe; "": it is safe */
    bool postponed; /* the action is not possible now, which is not worth logging */
};

#define UNSAFE(action, ...) snprintf((action)->why, sizeof(action)->why, __VA_ARGS__)

/* Checks that the cluster can do without this voter, and that `min` voters remain. */
static void check_vote_loss(struct action *action, uint64_t min)
{
    const struct host *host = action->host;
    size_t heard, left = policy_voters(host, action->server, &heard);
    if (is_self(host, action->id.text)) {
        UNSAFE(action, "it leads: transfer leadership first");
    } else if (left < min) {
        UNSAFE(action, "%zu voters would be left, and policy_voters_min is %" PRIu64, left, min);
    } else if (heard < left / 2 + 1) {
        UNSAFE(action, "of the %zu voters that would be left %zu are heard: no majority", left,
               heard);
    }
}

static void check_evict(struct action *action)
{
    if (action->server->role == RAFT_VOTER)
        check_vote_loss(action, action->host->settings.policy_voters_min);
}

static void check_replace(struct action *action)
{
    if (!policy_wiped(action->host, action->id.text))
        UNSAFE(action, "no node without data has taken its place");
    else if (action->server->role == RAFT_VOTER)
        check_vote_loss(action, 1);
}

static void check_demote(struct action *action)
{
    if (action->server->role == RAFT_VOTER)
        check_vote_loss(action, action->host->settings.policy_voters_min);
    else
        UNSAFE(action, "it is not a voter");
}

static void check_promote(struct action *action)
{
    const struct host *host = action->host;
    const struct raft_peer_status *peer = peer_status(&host->status, action->id.text);
    const char *wants = server_wants(action->server);
    size_t heard, voters = policy_voters(host, NULL, &heard);
    if (action->server->role == RAFT_VOTER) {
        UNSAFE(action, "it is a voter");
    } else if (strcmp(wants, WANTS_VOTER) == 0) {
        action->postponed = true; /* its promotion is in progress */
    } else if (strcmp(wants, WANTS_POLICY) != 0) {
        UNSAFE(action, "an operator wants it to be a learner");
    } else if (!peer->caught_up) {
        UNSAFE(action, "it has not caught up");
    } else if (heard + 1 < (voters + 1) / 2 + 1) {
        UNSAFE(action, "of the %zu voters that there would be %zu are heard: no majority",
               voters + 1, heard + 1);
    }
}

static void check_leader(struct action *action)
{
    const struct host *host = action->host;
    const struct raft_peer_status *peer = peer_status(&host->status, action->id.text);
    if (is_self(host, action->id.text)) {
        action->postponed = true; /* the server is the leader already */
    } else if (action->server->role != RAFT_VOTER) {
        UNSAFE(action, "only a voter can lead");
    } else if (!peer->caught_up || !policy_heard(host, action->id.text)) {
        UNSAFE(action, "it does not keep up, or is not heard");
    } else if (host->now_us < host->policy->transfer_us) {
        action->postponed = true;
    } else if (!peer->eligible) {
        UNSAFE(action, "it is less fit than the leader, or has recently failed to take over");
    }
}

static enum error_code edit_demote(struct raft_configuration *wanted, const char *id,
                                   const char *value)
{
    (void)value;
    raft_configuration_set_label(wanted, id, WANTS, WANTS_POLICY, NULL);
    return raft_configuration_set_role(wanted, id, RAFT_LEARNER, NULL);
}

/* Gives the vote of the server `value` to the server `id`. */
static enum error_code edit_exchange(struct raft_configuration *wanted, const char *id,
                                     const char *value)
{
    enum error_code code = edit_to_voter(wanted, id, NULL);
    return code == ERROR_OK ? edit_demote(wanted, value, NULL) : code;
}

static enum error_code edit_evict(struct raft_configuration *wanted, const char *id,
                                  const char *value)
{
    (void)value;
    return raft_configuration_remove(wanted, id, NULL);
}

/* A transfer is not repeated soon, even if it fails: two policies that disagree would move
 * leadership back and forth. */
static enum error_code transfer_leadership(struct action *action)
{
    struct host *host = action->host;

    host->policy->transfer_us = host->now_us + timeouts_us(host, MOVED_TIMEOUTS);
    return core_transfer(host, action->id);
}

static bool takes_vote(struct slice actions, const char *id)
{
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb, text;
    uint32_t count = 0;
    mp_read_array(&reader, &count);
    while (policy_read_action(&reader, &verb, &text)) {
        bool takes = slice_is(verb, "evict") || slice_is(verb, "demote");
        if (takes && slice_is(text, id)) return true;
    }
    return false;
}

static const struct {
    const char *verb;
    const char *does, *more; /* log text before and after the id */
    bool takes_vote;         /* the action removes a usable vote, if the server is a voter */
    void (*check)(struct action *action);
    configuration_edit *edit; /* null: a transfer of leadership */
} verbs[] = {
    {"promote", "makes", " a voter", false, check_promote, edit_to_voter},
    {"evict", "removes", "", true, check_evict, edit_evict},
    {"replace", "removes", ", which has lost its data and joins again", false, check_replace,
     edit_evict},
    {"demote", "makes", " a learner", true, check_demote, edit_demote},
    {"leader", "transfers leadership to", "", false, check_leader, NULL},
};
#define VERBS (sizeof verbs / sizeof *verbs)

/* Returns the row of the verb, or VERBS if it has none. */
static size_t find_verb(struct slice verb)
{
    size_t v = 0;
    while (v < VERBS && !slice_is(verb, verbs[v].verb))
        v++;
    return v;
}

/* Compares the whole text, because "n1\0x" is not n1. */
static const struct raft_server *server_named(const struct host *host, struct slice text)
{
    const struct raft_configuration *now = host->status.configuration;
    for (size_t i = 0; i < now->server_count; i++) {
        if (slice_is(text, now->servers[i].id.text)) return &now->servers[i];
    }
    return NULL;
}

/* Returns a voter that the answer demotes and that is not heard, or an empty id. An exchange needs
 * a majority of the present voters too, so without one the id is also empty. */
static struct raft_id voter_to_exchange(const struct host *host, struct slice actions)
{
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb, text;
    uint32_t count = 0;
    size_t heard, voters = policy_voters(host, NULL, &heard);
    mp_read_array(&reader, &count);
    while (heard > voters / 2 && policy_read_action(&reader, &verb, &text)) {
        const struct raft_server *server = server_named(host, text);
        if (slice_is(verb, "demote") && server != NULL && server->role == RAFT_VOTER &&
            !policy_heard(host, server->id.text))
            return server->id;
    }
    return (struct raft_id){0};
}

static bool policy_act(struct host *host, struct slice actions, struct slice verb,
                       struct slice text, bool too_many)
{
    struct action action = {.host = host};

    size_t v = find_verb(verb);
    action.server = server_named(host, text);
    if (v == VERBS) {
        UNSAFE(&action, "it was not asked to admit a server");
    } else if (action.server == NULL) {
        UNSAFE(&action, "there is no such node");
    } else {
        action.id = action.server->id;
        verbs[v].check(&action);
    }
    if (action.why[0] == 0 && too_many && verbs[v].takes_vote && action.server->role == RAFT_VOTER)
        UNSAFE(&action, "it would take more than a minority of the votes at once");
    if (action.postponed) return false;
    if (action.why[0] != 0) {
        int length = (int)(text.size < 80 ? text.size : 80);
        host->counters.policy_rejected++;
        error_set(&host->policy->rejection, ERROR_MEMBERSHIP_DENIED, "%.*s %.*s: %.350s",
                  SLICE_PRINTF(verb), length, (const char *)text.data, action.why);
        log_once(host, LOG_LEVEL_WARN, "rejected an action of the membership policy",
                 host->policy->rejection.text);
        return false;
    }
    struct raft_id silent = {0};
    if (slice_is(verb, "promote") && !too_many) silent = voter_to_exchange(host, actions);
    configuration_edit *edit = raft_id_none(&silent) ? verbs[v].edit : edit_exchange;
    enum error_code code = edit != NULL ? admin_edit(host, edit, &action.id, silent.text)
                                        : transfer_leadership(&action);
    if (code != ERROR_OK) return false; /* not possible now; the next view follows soon */
    host->counters.policy_done++;
    error_set(&host->policy->done, ERROR_OK, "%s %s", verbs[v].verb, action.id.text);
    host_log(host, LOG_LEVEL_INFO, "the policy %s %s%s", verbs[v].does, action.id.text,
             verbs[v].more);
    if (edit == edit_exchange)
        host_log(host, LOG_LEVEL_INFO, "the policy makes %s a learner, because %s takes its vote",
                 silent.text, action.id.text);
    return true;
}

/* Returns whether the answer would remove or demote more than a minority of the voters. Each voter
 * counts once. */
static bool policy_takes_too_many(const struct host *host, struct slice actions)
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

/* ---- answers ---- */

/* Every action must be a pair of strings, of which the first is a known verb. */
static bool is_well_formed(struct slice actions, uint32_t *count)
{
    static const struct mp_limits limits = {
        .depth = 2, .elements = 3 * ACTIONS_MAX + 1, .bytes = 1 << 20};
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb = {0}, text = {0};
    if (mp_check(actions, &limits, NULL) != ERROR_OK || !mp_read_array(&reader, count))
        return false;
    for (uint32_t i = 0; i < *count; i++) {
        if (!policy_read_action(&reader, &verb, &text)) return false;
        bool known = slice_is(verb, "admit") || slice_is(verb, "reject");
        if (!known && find_verb(verb) == VERBS) return false;
    }
    return true;
}

static void fail(struct host *host, const char *text)
{

    host->counters.policy_failed++;
    error_set(&host->policy->problem, ERROR_SCRIPT, "%s", text);
    log_once(host, LOG_LEVEL_ERROR, "the membership policy has failed, and nothing is changed",
             text);
}

/* Carries out the first safe action. The next view shows its effect. */
static void on_review(struct host *host, struct slice actions, const struct error *problem)
{
    uint32_t count = 0;
    if (problem != NULL || !is_well_formed(actions, &count)) {
        fail(host, problem != NULL ? problem->text : "its answer is not a list of actions");
        return;
    }
    host->policy->problem.code = ERROR_OK;
    /* If another change or a transfer has begun since the view, the answer is out of date. */
    if (!admin_may_edit(host)) return;
    bool too_many = policy_takes_too_many(host, actions);
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb, text;
    mp_read_array(&reader, &count);
    while (policy_read_action(&reader, &verb, &text)) {
        if (policy_act(host, actions, verb, text, too_many)) return;
    }
}

static void on_admission(struct host *host, struct admission *one, struct slice actions,
                         const struct error *problem)
{
    struct mp_reader reader = mp_reader_of(actions);
    struct slice verb = {0}, text = {0};
    uint32_t count = 0;
    if (is_well_formed(actions, &count) && count == 1) {
        mp_read_array(&reader, &count);
        policy_read_action(&reader, &verb, &text);
    }
    bool rejects = slice_is(verb, "reject");
    bool admits = slice_is(verb, "admit");
    bool votes = slice_is(text, "voter");
    if (problem == NULL && rejects) {
        one->decision = POLICY_REJECTED;
        error_set(&one->error, ERROR_MEMBERSHIP_DENIED, "%.*s",
                  (int)(text.size < 400 ? text.size : 400), (const char *)text.data);
        host->counters.policy_done++;
        host->policy->problem.code = ERROR_OK;
    } else if (problem == NULL && admits && (votes || slice_is(text, "learner"))) {
        one->decision = votes ? POLICY_VOTER : POLICY_LEARNER;
        host->counters.policy_done++;
        host->policy->problem.code = ERROR_OK;
    } else {
        fail(host, problem != NULL ? problem->text
                                   : "it is to admit or to reject one server, and does neither");
        one->decision = POLICY_FAILED;
        one->error = host->policy->problem;
    }
}

void policy_on_answer(struct host *host, uint64_t request_id, struct slice actions,
                      const struct error *problem)
{
    struct policy *policy = host->policy;
    bool awaited = policy->leads && host->role == RAFT_LEADER && request_id != 0 &&
                   host->stop.stage == STOP_NONE;
    if (!awaited) return;
    if (request_id == policy->request_id) {
        policy->request_id = 0;
        on_review(host, actions, problem);
        return;
    }
    for (size_t i = 0; i < ADMISSIONS_MAX; i++) {
        struct admission *one = &policy->admissions[i];
        if (one->request_id != request_id || one->decision != POLICY_ASKED) continue;
        on_admission(host, one, actions, problem);
        resume_requests(host);
        return;
    }
}
