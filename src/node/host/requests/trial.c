/*
 * The trial of an app: before the leader proposes a DEPLOY, each member may object to the new
 * version. It finds the problems that depend on a member's machine, such as a missing environment
 * variable, and that therefore cannot be a reason to reject the entry when it is applied.
 *
 *   the leader's note   {trial: id, app: the bytes for ports.try_app}
 *   a member's verdict  {trial: id, objection: text}, where an empty text means no objection
 *
 * The first objection rejects the request. The leader does not wait for members that it cannot
 * reach, so a deploy needs only a majority. Notes may be lost, so the leader repeats its note at
 * growing intervals, and a member repeats the verdict of its last trial.
 *
 * A leader runs one trial at a time. Nothing is stored: the next leader begins a new trial.
 */
#include "node/host/requests/internal.h"

#include "node/host/core/peers.h"
#include "replicated/replica/system.h"

#include <assert.h>
#include <stdio.h>

/* Returns the deploy whose trial this node leads, or null. */
static struct waiter *request_on_trial(const struct host *host)
{
    assert(host->waiters.lists[WAITER_TRIAL].count <= 1);
    return host->waiters.lists[WAITER_TRIAL].first;
}

static struct slice arguments_of(const struct waiter *waiter)
{
    struct slice action, arguments = {0};
    (void)admin_request_read(waiter, &action, &arguments);
    return arguments;
}

void trial_reject(struct host *host, struct waiter *waiter, const char *reason)
{
    struct error shown;
    error_set(&shown, ERROR_SCRIPT, "the app is rejected, nothing has changed: %.460s", reason);
    answer_error(host, waiter, shown.code, shown.text);
}

static void receive_verdict(struct host *host, const struct raft_id *from, uint64_t id,
                            struct slice objection)
{
    struct waiter *waiter = request_on_trial(host);
    struct member *member = member_find(host, from->text);
    if (waiter == NULL || member == NULL || id != host->requests->trial.id) return;
    if (objection.size == 0) {
        member->passed_trial = id;
        return;
    }
    char reason[ERROR_TEXT_MAX];
    snprintf(reason, sizeof reason, "%s cannot load it: %.*s", from->text, SLICE_PRINTF(objection));
    trial_reject(host, waiter, reason);
}

/* ---- every member, including the leader ---- */

static void send_verdict(struct host *host)
{
    const struct verdict *verdict = &host->requests->verdict;
    assert(verdict->is_known);
    if (is_self(host, verdict->leader.text)) {
        receive_verdict(host, &verdict->leader, verdict->id, slice_text(verdict->objection));
        return;
    }
    struct mp_map note = scratch_map(host);
    mp_put_text(&note, "objection", verdict->objection);
    mp_put_u64(&note, "trial", verdict->id);
    note_send(host, &verdict->leader);
}

static void try_here(struct host *host, uint64_t id, struct slice app)
{
    host->requests->verdict = (struct verdict){.id = id, .leader = host->leader};
    host->ports.try_app(host->ports.context, id, app);
}

void trial_done(struct host *host, uint64_t id, struct slice objection, struct slice api)
{
    struct verdict *verdict = &host->requests->verdict;
    if (id != verdict->id) return;
    if (id == host->requests->trial.id) buffer_append_slice(&host->requests->trial.api, api);
    const struct slice shown = utf8_for_message(objection, sizeof verdict->objection - 1);
    snprintf(verdict->objection, sizeof verdict->objection, "%.*s", SLICE_PRINTF(shown));
    verdict->is_known = true;
    send_verdict(host);
}

void trial_on_note(struct host *host, const struct raft_id *from, struct slice note)
{
    const struct verdict *verdict = &host->requests->verdict;
    const uint64_t id = note_number(note, "trial");
    struct slice objection, app;
    if (mp_get_string(note, "objection", &objection)) {
        receive_verdict(host, from, id, objection);
    } else if (id == verdict->id) {
        if (verdict->is_known) send_verdict(host);
    } else if (raft_id_equal(from, &host->leader) && mp_get_string(note, "app", &app)) {
        try_here(host, id, app);
    }
}

/* ---- the leader ---- */

static bool has_passed(const struct host *host, const struct member *member)
{
    return member->passed_trial == host->requests->trial.id;
}

static bool is_awaited(const struct host *host, const struct member *member)
{
    return !has_passed(host, member) && !member->silent && member->lost_until_us == 0;
}

static const struct member *first_awaited(const struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++) {
        if (is_awaited(host, &host->members[i])) return &host->members[i];
    }
    return NULL;
}

static void ask_members(struct host *host)
{
    struct trial *trial = &host->requests->trial;
    struct mp_map note = scratch_map(host);
    mp_write_string(mp_put(&note, "app"), buffer_slice(&trial->app));
    mp_put_u64(&note, "trial", trial->id);
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (is_awaited(host, member) && !is_self(host, member->id.text))
            note_send(host, &member->id);
    }
    trial->interval_us *= 2;
    trial->repeat_us = host->now_us + trial->interval_us;
}

/* Answers {api?, untried: ids}. */
static void answer_trial(struct host *host, struct waiter *waiter)
{
    uint32_t count = 0;
    for (size_t i = 0; i < host->member_count; i++)
        count += !has_passed(host, &host->members[i]);
    struct mp_map map = scratch_map(host);
    const struct slice api = buffer_slice(&host->requests->trial.api);
    /* There is no report if the app has no API, or if this node has no workers to load it. */
    if (api.size > 0 ? !mp_is_true(api, "has_tasks") : host->settings.api_workers > 0) {
        struct slice bundle = {0};
        (void)mp_get_string(arguments_of(waiter), "bundle", &bundle);
        host->app_without_tasks = bundle_name(bundle);
    }
    if (api.size > 0) mp_write_raw(mp_put(&map, "api"), api);
    mp_write_array(mp_put(&map, "untried"), count);
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (!has_passed(host, member)) mp_write_string(map.out, slice_text(member->id.text));
    }
    answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}

static void let_propose(struct host *host, struct waiter *waiter)
{
    waiter->checked = true;
    arrive_again(host, waiter);
}

static void start(struct host *host, struct waiter *waiter, struct slice bundle,
                  struct slice declared)
{
    struct trial *trial = &host->requests->trial;
    *trial = (struct trial){
        .id = random_next(&host->random) >> 1 | 1,
        .interval_us = timeouts_us(host, 1),
    };

    struct slice config; /* A restore tries its app with the backup's config. */
    const bool is_backup = mp_get_string(arguments_of(waiter), "config", &config);
    if (!is_backup)
        config = host->replica.system.initialised ? system_config(&host->replica.system)
                                                  : buffer_slice(&host->config);

    struct mp_map app = mp_map_begin(&trial->app);
    mp_write_string(mp_put(&app, "bundle"), bundle);
    mp_write_string(mp_put(&app, "config"), config);
    mp_write_string(mp_put(&app, "declared"), declared);
    mp_put_boolean(&app, "is_backup", is_backup);

    waiter_move(&host->waiters, waiter, WAITER_TRIAL);
    ask_members(host);
    try_here(host, trial->id, buffer_slice(&trial->app));
}

static bool may_lead_trial(const struct host *host)
{
    return host->role == RAFT_LEADER && host->stop.stage == STOP_NONE;
}

void trial_begin(struct host *host, struct waiter *waiter, struct slice declared)
{
    struct slice bundle = {0};
    (void)mp_get_string(arguments_of(waiter), "bundle", &bundle);
    const bool knows_config = host->replica.system.initialised || host_awaits_app(host) ||
                              mp_get_string(arguments_of(waiter), "config", &(struct slice){0});
    if (!may_lead_trial(host)) {
        arrive_again(host, waiter);
    } else if (!knows_config || host->replica.is_loading) {
        answer_suspend(host, waiter, retry_at(host)); /* the app's config is not known yet */
    } else if (host->requests->trial.id != 0) {
        answer_suspend(host, waiter, waiter->deadline_us);
        waiter->message = "the members were trying another app: this one was not deployed";
    } else {
        start(host, waiter, bundle, declared);
    }
}

void trial_expire(struct host *host, struct waiter *waiter)
{
    const struct member *member = first_awaited(host);
    struct error error;
    error_set(&error, ERROR_UNAVAILABLE,
              "%s did not load the app in time, so it was not deployed: allow a longer timeout",
              member != NULL ? member->id.text : "a member");
    answer_error(host, waiter, error.code, error.text);
}

static void advance(struct host *host, struct waiter *waiter)
{
    if (!may_lead_trial(host)) {
        arrive_again(host, waiter);
    } else if (first_awaited(host) != NULL) {
        if (host->now_us >= host->requests->trial.repeat_us) ask_members(host);
    } else if (mp_is_true(arguments_of(waiter), "trial_only")) {
        answer_trial(host, waiter);
    } else {
        let_propose(host, waiter);
    }
}

void trial_poll(struct host *host)
{
    struct trial *trial = &host->requests->trial;
    if (trial->id == 0) return;
    if (request_on_trial(host) != NULL) advance(host, request_on_trial(host));
    if (request_on_trial(host) != NULL) return;
    buffer_deinit(&trial->app);
    buffer_deinit(&trial->api);
    *trial = (struct trial){0};
    resume_requests(host);
}
