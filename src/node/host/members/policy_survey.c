/*
 * What the leader observes for the policy over time. Once per election timeout it sends a *survey*
 * to every member, as a note. The reply gives the member's round-trip time and its recent requests.
 *
 * The survey also carries the leader's own observations, so that the next leader continues them:
 * how long each member has been healthy, unhealthy or silent, and what the policy has changed
 * lately. They are kept only in memory, and are dropped when they are old. A new leader then counts
 * from zero, which can only delay a step.
 *
 * A survey is {"survey": leader's clock, "members": {id: {incarnation, moved, silent_us, ...}},
 * ...}, and a reply is {"surveyed": that clock, "requests": n}.
 */
#include "node/host/members/internal.h"

#include "base/hash.h"

#include <string.h>

#define FRESH_TIMEOUTS 20 /* election timeouts for which a new leader trusts the last survey */
/* A longer round trip measures an outage, not the distance. */
#define ROUND_TRIP_TIMEOUTS 2
#define SMOOTHING           8         /* a new sample has one part in this many of an average */
#define REQUEST_WEIGHT      1024      /* of one request, so that an integer can decay smoothly */
#define RECENT_US           300000000 /* how long a step or an oscillation is remembered */

static uint64_t minimum(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t remaining_us(const struct host *host, uint64_t until_us)
{
    return until_us > host->now_us ? until_us - host->now_us : 0;
}

/* ---- silent and unhealthy members ---- */

/* Time counts only while a majority responds and this process runs. Otherwise the silence is the
 * observer's own. Likewise, a member's bad health counts only while a majority keeps up, so that a
 * problem of the whole cluster moves no votes. */
void survey_count_failures(struct host *host)
{
    struct survey *survey = &host->policy->survey;
    size_t heard, working, voters = policy_voters(host, policy_heard, &heard);
    policy_voters(host, policy_keeps_up, &working);
    const uint64_t passed_us =
        heard > voters / 2 ? minimum(host->now_us - survey->counted_us, timeouts_us(host, 1)) : 0;

    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        const uint64_t contact_us = peer_status(&host->status, member->id.text)->contact_us;
        if (is_self(host, member->id.text))
            member->silent_us = 0;
        else if (contact_us != 0 && contact_us >= survey->counted_us)
            member->silent_us = minimum(passed_us, host->now_us - contact_us);
        else
            member->silent_us += minimum(passed_us, host->now_us - member->since_us);

        if (policy_is_healthy(host, member->id.text))
            member->unhealthy_us = 0;
        else if (working > voters / 2)
            member->unhealthy_us += minimum(passed_us, host->now_us - member->since_us);
    }

    survey->counted_us = host->now_us;
    survey->witnessed_us += passed_us;
}

void survey_begin_leading(struct host *host)
{
    struct survey *survey = &host->policy->survey;
    const bool is_fresh = host->now_us < survey->fresh_until_us;
    survey->counted_us = survey->next_us = host->now_us;
    survey->witnessed_us = 0;
    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        member->rtt_us = member->requests = 0;
        if (!is_fresh) member->silent_us = member->unhealthy_us = member->stable_us = 0;
    }
}

/* ---- requests ---- */

/* Returns this node's average of clients' requests per survey. It falls to 0 without requests. */
static uint64_t average_requests(struct host *host)
{
    struct survey *survey = &host->policy->survey;
    const uint64_t periods = (host->now_us - survey->averaged_us) / timeouts_us(host, 1);
    const uint64_t sample = (host->counters.client_requests - survey->requests_seen) *
                            REQUEST_WEIGHT / (periods > 0 ? periods : 1);
    survey->requests = (survey->requests * (SMOOTHING - 1) + sample) / SMOOTHING;
    survey->requests_seen = host->counters.client_requests;
    survey->averaged_us = host->now_us;
    return survey->requests;
}

static double requests_of(const struct host *host, const struct member *member)
{
    return policy_heard(host, member->id.text) ? (double)member->requests : 0;
}

double survey_load(const struct host *host, const struct member *member)
{
    double all = 0;
    for (size_t i = 0; i < host->member_count; i++)
        all += requests_of(host, &host->members[i]);
    return all > 0 ? requests_of(host, member) / all : 0;
}

/* ---- oscillations ---- */

/* Returns a hash of everything that gives a policy a reason to change its mind. */
static uint64_t hash_circumstances(const struct host *host)
{
    const struct raft_configuration *now = host->status.configuration;
    uint64_t hash = hash_pair(host->replica.system.app_index, host->settings.policy_voters_min);
    for (size_t i = 0; i < now->server_count; i++) {
        const struct member *member = member_find(host, now->servers[i].id.text);
        hash = hash_pair(hash, policy_hash_server(&now->servers[i]));
        hash = hash_pair(hash, member->healthy_us != 0 && !member_is_leaving(host, member));
    }
    return hash;
}

static void forget_steps(struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++)
        host->members[i].moved = 0;
}

/* A new leader has not heard from the members yet, which is no change of theirs. */
void survey_note_circumstances(struct host *host)
{
    struct survey *survey = &host->policy->survey;
    if (host->now_us >= survey->steps_until_us) forget_steps(host);
    if (survey->witnessed_us < timeouts_us(host, 1)) return;
    const uint64_t circumstances = hash_circumstances(host);
    if (circumstances != survey->circumstances) forget_steps(host);
    survey->circumstances = circumstances;
}

/* A policy is not blamed for the oscillations of an earlier app's policy. */
uint64_t survey_oscillations(const struct host *host)
{
    const struct survey *survey = &host->policy->survey;
    if (survey->oscillations_app != host->replica.system.app_index) return 0;
    return host->now_us < survey->oscillations_until_us ? survey->oscillations : 0;
}

static void send_surveys(struct host *host);

/* While the circumstances are the same, a plan has no reason to change a member's role twice, or to
 * return the leadership to a member that has given it up. */
void survey_note_step(struct host *host, const char *id, enum moved what)
{
    struct survey *survey = &host->policy->survey;
    struct member *member = member_find(host, id);
    if (member->moved & what) {
        survey->oscillations = survey_oscillations(host) + 1;
        survey->oscillations_app = host->replica.system.app_index;
        survey->oscillations_until_us = host->now_us + RECENT_US;
    }
    member_find(host, what == MOVED_LEADERSHIP ? host->identity.id : id)->moved |= what;
    survey->steps_until_us = host->now_us + RECENT_US;
    if (what == MOVED_LEADERSHIP && host->ports.policy != NULL) send_surveys(host);
}

/* ---- notes ---- */

static void send_surveys(struct host *host)
{
    struct survey *survey = &host->policy->survey;
    struct mp_map note = scratch_map(host);
    mp_put_u64(&note, "circumstances", survey->circumstances);

    struct mp_map members = mp_put_map(&note, "members");
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        struct mp_map row = mp_put_map(&members, member->id.text);
        mp_put_u64(&row, "incarnation", member->incarnation);
        mp_put_u64(&row, "moved", member->moved);
        mp_put_u64(&row, "silent_us", member->silent_us);
        mp_put_u64(&row, "stable_us", member->stable_us);
        mp_put_u64(&row, "unhealthy_us", member->unhealthy_us);
    }

    mp_put_u64(&note, "oscillations", survey->oscillations);
    mp_put_u64(&note, "oscillations_app", survey->oscillations_app);
    mp_put_u64(&note, "oscillations_us", remaining_us(host, survey->oscillations_until_us));
    mp_put_u64(&note, "steps_us", remaining_us(host, survey->steps_until_us));
    mp_put_u64(&note, "survey", host->now_us);

    for (size_t i = 0; i < host->member_count; i++) {
        if (!is_self(host, host->members[i].id.text)) note_send(host, &host->members[i].id);
    }
    survey->fresh_until_us = host->now_us + timeouts_us(host, FRESH_TIMEOUTS);
}

void survey_poll(struct host *host)
{
    struct survey *survey = &host->policy->survey;
    if (host->now_us < survey->next_us) return;
    survey->next_us = host->now_us + timeouts_us(host, 1);
    struct member *self = member_find(host, host->identity.id);
    if (self != NULL) self->requests = average_requests(host);
    send_surveys(host);
}

static void take_survey(struct host *host, struct slice note)
{
    struct survey *survey = &host->policy->survey;
    struct slice members = {0};
    mp_map_get(note, "members", &members);
    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        struct slice row = {0};
        const bool is_listed = mp_map_get(members, member->id.text, &row) &&
                               note_number(row, "incarnation") == member->incarnation;
        member->moved = is_listed ? (unsigned)note_number(row, "moved") : 0;
        member->silent_us = is_listed ? note_number(row, "silent_us") : 0;
        member->stable_us = is_listed ? note_number(row, "stable_us") : 0;
        member->unhealthy_us = is_listed ? note_number(row, "unhealthy_us") : 0;
    }

    survey->circumstances = note_number(note, "circumstances");
    survey->oscillations = note_number(note, "oscillations");
    survey->oscillations_app = note_number(note, "oscillations_app");
    survey->oscillations_until_us = host->now_us + note_number(note, "oscillations_us");
    survey->steps_until_us = host->now_us + note_number(note, "steps_us");
    survey->fresh_until_us = host->now_us + timeouts_us(host, FRESH_TIMEOUTS);
}

void survey_on_note(struct host *host, struct member *from, struct slice note)
{
    if (!raft_id_equal(&from->id, &host->leader)) return;
    take_survey(host, note);
    struct mp_map reply = scratch_map(host);
    mp_put_u64(&reply, "requests", average_requests(host));
    mp_put_u64(&reply, "surveyed", note_number(note, "survey"));
    note_send(host, &from->id);
}

void survey_on_reply(struct host *host, struct member *from, struct slice note)
{
    const uint64_t sample_us = host->now_us - note_number(note, "surveyed");
    if (sample_us >= timeouts_us(host, ROUND_TRIP_TIMEOUTS)) return;
    const uint64_t before_us = from->rtt_us != 0 ? from->rtt_us : sample_us;
    const uint64_t rtt_us = (before_us * (SMOOTHING - 1) + sample_us) / SMOOTHING;
    from->rtt_us = rtt_us > 0 ? rtt_us : 1;
    from->requests = note_number(note, "requests");
}
