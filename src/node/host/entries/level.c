/*
 * The cluster's compatibility level (base/level.h). INIT sets it, and the action `finalize` raises
 * it by one with a LEVEL entry (replicated/replica/app.c).
 *
 * The leader proposes that entry only if every member, including the learners, has responded since
 * the request arrived and runs the new level. A member may still return with an older release. It
 * then stops at the entry, or at a snapshot after it, and continues once it is upgraded again.
 *
 * Whether or not the app loads at the new level, every node takes a snapshot after the entry, so
 * that an older release rejects the data folder before it replays anything.
 */
#include "node/host/entries/internal.h"

#include "node/host/core/peers.h"

#include <inttypes.h>

#define RESPONSE_TIMEOUTS 2 /* the election timeouts that `finalize` waits for the members */

/* ---- the levels of the members ---- */

const struct platform *level_platform(const struct host *host, const char *id)
{
    if (is_self(host, id)) return &host->platform;
    const struct member *member = member_find(host, id);
    return member != NULL && member->info.platform.level_max != 0 ? &member->info.platform : NULL;
}

/* The ranges of the members that have sent a hello, and of this node. */
struct survey {
    uint32_t min, max;  /* the levels that all of them run */
    const char *oldest; /* a member that runs no level above `max` */
    uint32_t highest;   /* the highest level that any of them runs */
};

static struct survey survey_members(const struct host *host)
{
    const struct platform *own = &host->platform;
    struct survey survey = {own->level_min, own->level_max, host->identity.id, own->level_max};
    for (size_t i = 0; i < host->member_count; i++) {
        const struct platform *its = level_platform(host, host->members[i].id.text);
        if (its == NULL) continue;
        if (its->level_min > survey.min) survey.min = its->level_min;
        if (its->level_max > survey.highest) survey.highest = its->level_max;
        if (its->level_max < survey.max) {
            survey.max = its->level_max;
            survey.oldest = host->members[i].id.text;
        }
    }
    return survey;
}

uint32_t level_initial(const struct host *host)
{
    const struct survey survey = survey_members(host);
    const uint32_t wanted = (uint32_t)host->settings.initial_level;
    const uint32_t level = wanted != 0 && wanted < survey.max ? wanted : survey.max;
    return level > survey.min ? level : survey.min;
}

bool app_is_settled(const struct host *host)
{
    return host->replica.applied_term == host->term &&
           (host->batch->app_term != host->term || host->replica.applied >= host->batch->app_index);
}

enum error_code level_admit(const struct host *host, const char *id, const struct platform *joiner,
                            struct error *error)
{
    const uint64_t level = host->replica.system.level;
    if (joiner->level_max == 0) return ERROR_OK; /* It has sent no hello. */
    if (joiner->level_min <= host->platform.level_min &&
        joiner->level_max >= host->platform.level_max)
        return ERROR_OK;
    if (!app_is_settled(host) || level == 0) return ERROR_UNAVAILABLE;
    if (joiner->level_min <= level && level <= joiner->level_max) return ERROR_OK;
    return error_set(error, ERROR_VERSION,
                     "the cluster runs level %" PRIu64
                     ", and %s supports only %s: start it with the release that the members run",
                     level, id, level_range(joiner->level_min, joiner->level_max).text);
}

/* ---- features of a higher level ---- */

enum error_code level_needed(const struct host *host, const char *what, uint64_t level,
                             struct error *error)
{
    const struct survey survey = survey_members(host);
    struct error first = {.text = ""};
    if (survey.max < level)
        error_set(&first, ERROR_VERSION, "upgrade %s, whose release is too old, and then ",
                  survey.oldest);
    return error_set(error, ERROR_BAD_REQUEST,
                     "%s needs level %" PRIu64 ", the cluster runs level %" PRIu64
                     ": %.128srun `moonclave upgrade finalize`",
                     what, level, host->replica.system.level, first.text);
}

enum error_code level_check_settings(const struct host *host, const struct settings_change *change,
                                     struct error *error)
{
    uint64_t level = host->replica.system.level;
    if (level == 0) level = app_is_settled(host) ? level_initial(host) : host->platform.level_min;
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    for (unsigned i = 0; i < count; i++) {
        if (change->named[i] && settings_level(&rows[i]) > level)
            return level_needed(host, rows[i].name, settings_level(&rows[i]), error);
    }
    return ERROR_OK;
}

/* ---- the request ---- */

/* Returns a member that has not responded since `since_us`, or null. Its last hello may be from a
 * process that has been replaced. */
static const char *find_silent(struct host *host, uint64_t since_us)
{
    raft_status(host->raft, &host->status);
    for (size_t i = 0; i < host->status.peer_count; i++) {
        const struct raft_peer_status *peer = &host->status.peers[i];
        const char *id = peer->id.text;
        if (member_find(host, id) != NULL &&
            (peer->contact_us <= since_us || level_platform(host, id) == NULL))
            return id;
    }
    return NULL;
}

/* Fails with CONFLICT, or with UNAVAILABLE if the request should wait for a member. */
static enum error_code check_raise(struct host *host, const struct waiter *waiter,
                                   struct error *error)
{
    if (restore_is_staged(host))
        return error_set(error, ERROR_CONFLICT,
                         "a backup is being restored: finalize the upgrade when that is done, or "
                         "give it up with `moonclave restore --abort`");

    const char *silent = find_silent(host, waiter->arrived_us);
    if (silent != NULL) {
        const uint64_t until_us = waiter->arrived_us + timeouts_us(host, RESPONSE_TIMEOUTS);
        if (retry_at(host) < sooner(until_us, waiter->deadline_us)) return ERROR_UNAVAILABLE;
        return error_set(error, ERROR_CONFLICT,
                         "%s does not respond, so the level is unchanged: start that node with the "
                         "new release, or remove it",
                         silent);
    }

    const struct survey survey = survey_members(host);
    if (survey.max > host->replica.system.level) return ERROR_OK;
    const struct platform *its = level_platform(host, survey.oldest);
    return error_set(error, ERROR_CONFLICT,
                     "%s runs a release that supports only %s, so the level is unchanged: upgrade "
                     "that node first",
                     survey.oldest, level_range(its->level_min, its->level_max).text);
}

/* Fails with CONFLICT if the caller has tried another app than the one that runs. The entry need
 * not carry the index, because it can only be committed after the entries that this leader has. */
static enum error_code check_app_index(const struct host *host, struct slice arguments,
                                       struct error *error)
{
    const raft_index running = host->replica.system.app_index;
    uint64_t tried;
    if (!mp_get_u64(arguments, "app_index", &tried) || tried == running) return ERROR_OK;
    return error_set(error, ERROR_CONFLICT,
                     "the app that was deployed or restored at index %" PRIu64
                     " has not been tried, so the level is unchanged: repeat the command",
                     running);
}

void level_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    const uint64_t level = host->replica.system.level;
    const bool is_known = app_is_settled(host) && level != 0;
    if (is_known && survey_members(host).highest == level) {
        level_reply_encode(&host->replica.system, level, scratch_clear(host));
        answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
        return;
    }

    struct error error;
    enum error_code code = is_known ? check_raise(host, waiter, &error) : ERROR_UNAVAILABLE;
    if (code == ERROR_OK) code = check_app_index(host, arguments, &error);
    if (code == ERROR_UNAVAILABLE) {
        answer_suspend(host, waiter, retry_at(host));
    } else if (code != ERROR_OK) {
        answer_error(host, waiter, code, error.text);
    } else if (!host->replica.app_loaded || !await_app_check(host, waiter)) {
        struct mp_map payload = scratch_map(host);
        mp_put_u64(&payload, "level", level + 1);
        propose_for(host, waiter, RAFT_LEVEL, buffer_slice(&host->scratch));
    }
}
