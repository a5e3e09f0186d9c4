/*
 * Makes sure that a client's call runs only in the app whose access rules have admitted it.
 *
 * The server admits a call by the app that its node has loaded, and names that app in
 * request.app_index. The cluster may have another app by the time that the call runs, because the
 * node lags or a deploy overtakes the call. So the index is compared when a query is about to run,
 * and when a command is proposed. A leader proposes no such command while an entry in its log may
 * still replace the app. The index therefore need not be in the log.
 *
 * If the app has changed, the node that has the client asks its server again (ports.readmit). A
 * leader rejects a forwarded call as UNAVAILABLE, which the follower retries when it has caught up.
 *
 * api.authenticate and handlers have decided in Lua, and cannot be asked again. Their decision
 * stands for a request that was in progress during the deploy, but not for one that a lagging node
 * has accepted later. Only the leader can tell these apart, from request.api_age_ms.
 */
#include "node/host/requests/internal.h"

#include "node/host/entries/entries.h"

/* Returns 0 while no app is running. */
static raft_index running_index(const struct host *host)
{
    const bool runs = host->replica.app_loaded && !host->replica.is_loading;
    return runs ? host->replica.system.app_index : 0;
}

void host_rules_loaded(struct host *host)
{
    resume_requests(host);
}

bool app_rules_is_outdated(const struct host *host, const struct waiter *waiter)
{
    return waiter->app_index != 0 && running_index(host) != 0 &&
           waiter->app_index != running_index(host);
}

static void await_app(struct host *host, struct waiter *waiter)
{
    answer_suspend(host, waiter, waiter->deadline_us);
    waiter->message = "the access rules were not known in time, because the app is being replaced "
                      "or the leader is new: it was not applied";
}

static bool readmit(struct host *host, struct waiter *waiter)
{
    struct request call = {.kind = waiter->kind, .body = waiter->body.bytes};
    struct error error;
    if (host->ports.readmit(host->ports.context, waiter->request_id, &call, &error) != ERROR_OK) {
        answer_error(host, waiter, error.code, error.text);
        return false;
    }
    if (call.app_index != running_index(host)) {
        await_app(host, waiter);
        return false;
    }
    waiter->app_index = call.app_index;
    app_rules_set_age(host, waiter, call.api_age_ms);
    return true;
}

void app_rules_set_age(struct host *host, struct waiter *waiter, uint64_t api_age_ms)
{
    if (api_age_ms == 0) return;
    const uint64_t now_us = host_now(host);
    waiter->old_api_us = api_age_ms < now_us / 1000 ? now_us - api_age_ms * 1000 : 1;
}

static void note_app(struct host *host)
{
    struct running_app *app = &host->requests->running_app;
    if (app->app_index == running_index(host)) return;
    *app = (struct running_app){running_index(host), host->now_us};
}

/* Followers apply a deploy a little later than the leader, without lagging. */
static bool began_too_late(struct host *host, const struct waiter *waiter)
{
    note_app(host);
    return waiter->old_api_us > host->requests->running_app.loaded_us + timeouts_us(host, 1);
}

bool app_rules_confirm(struct host *host, struct waiter *waiter)
{
    if (app_rules_is_outdated(host, waiter)) {
        if (!waiter->remote) return readmit(host, waiter);
        answer_later(host, waiter, ERROR_UNAVAILABLE,
                     "this node and the leader run different versions of the app, so the access "
                     "rules are not known: try again, or use another node");
        return false;
    }
    if (waiter->old_api_us == 0 || !waiter->remote || !began_too_late(host, waiter)) return true;
    answer_later(host, waiter, ERROR_OLD_API, NULL);
    return false;
}

static bool must_wait(const struct host *host)
{
    return host->role == RAFT_LEADER && host_runs(host) && !host->halted && app_may_change(host);
}

/* A restore may begin to hold the time (entries/time_hold.c), so commands that need no admission
 * wait for its commit too. Those that have an epoch are rejected behind it anyway. */
void app_rules_suspend_commands(struct host *host)
{
    struct waiter *next = host->waiters.lists[WAITER_COMMAND].first;
    if (next == NULL || !must_wait(host)) return;
    for (struct waiter *waiter; (waiter = next) != NULL;) {
        next = waiter->next;
        const bool awaits_restore = restore_is_staged(host) && waiter->epoch_index == 0;
        if (waiter->app_index == 0 && !awaits_restore) continue;
        await_app(host, waiter);
        host->waiters.await_app = true;
    }
}

void app_rules_poll(struct host *host)
{
    note_app(host);
    if (!host->waiters.await_app || must_wait(host)) return;
    host->waiters.await_app = false;
    resume_requests(host);
}
