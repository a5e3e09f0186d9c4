/*
 * The hold after a restore or a recovery. Older data would repeat the work that was done since, so
 * no leader runs the app's tasks and actions, or lets an external worker take work, until an
 * operator releases them. entries/work_hold.c reads the hold.
 *
 * The hold is the label HOST_HELD_AFTER of every member, which releases without a hold carry along
 * and ignore. Its value has a log index, and any restore after that index is held. The leader
 * proposes the label just before a restore's commit, whichever client has asked for that. So no
 * node sees the restored data without the label, and a restore that fails holds nothing.
 *
 * `repair recover` always writes the label, because only a node can load api.lua. The leader
 * removes it if the recovered app turns out to have no work.
 */
#include "node/host/members/internal.h"

#include "node/host/entries/entries.h"

/* A null value removes the label. */
static enum error_code label_all(struct raft_configuration *wanted, const char *id,
                                 const char *value)
{
    (void)id;
    orders_label_all(wanted, HOST_HELD_AFTER, value);
    return ERROR_OK;
}

static bool propose_label(struct host *host, const char *value)
{
    return admin_may_edit(host) && admin_edit(host, label_all, &host->leader, value) == ERROR_OK;
}

static bool propose_hold(struct host *host, struct work_hold hold)
{
    return propose_label(host, work_hold_write(hold).text);
}

/* An app that was deployed during the hold does not end it, because the next one may have the
 * held work again. */
static bool is_needless(const struct host *host, struct work_hold hold)
{
    const raft_index app_index = host->replica.system.app_index;
    if (!host_holds_work(host)) return host->replica.staged.id == 0;
    return hold.recovery > app_index && host->app_index_without_work == app_index;
}

void host_app_has_no_work(struct host *host, raft_index app_index)
{
    host->app_index_without_work = app_index;
}

void hold_poll(struct host *host)
{
    if (!host_is_leader(host) || !work_hold_is_known(host)) return;
    struct work_hold hold = work_hold_of(host);
    if (!hold.has_label) return;

    if (is_needless(host, hold)) {
        propose_label(host, NULL);
    } else if (host->replica.system.initialised && hold.level != host->replica.system.level) {
        hold.level = host->replica.system.level;
        propose_hold(host, hold);
    }
}

static void retry(struct host *host, struct waiter *waiter)
{
    answer_suspend(host, waiter, retry_at(host));
    waiter->message = "the hold on actions and tasks could not be changed in time: see "
                      "`moonclave health`";
}

static void release(struct host *host, struct waiter *waiter)
{
    if (work_hold_of(host).has_label) {
        propose_label(host, NULL);
    } else if (!host->status.configuration_pending) {
        answer_number(host, waiter, "index", host->status.configuration_index);
        return;
    }
    retry(host, waiter);
}

/* A host that cannot try an app has no workers, as in the simulator. */
static bool may_start_tasks(const struct host *host, struct slice arguments)
{
    struct restore_payload payload;
    return host->ports.try_app != NULL && restore_payload_decode(arguments, &payload) &&
           payload.step == RESTORE_COMMIT &&
           (host->app_without_tasks == 0 ||
            host->app_without_tasks != host->replica.staged.system.app_hash);
}

void restore_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct mp_reader reader = mp_reader_of(arguments);
    struct slice step;
    uint32_t count;
    raft_status(host->raft, &host->status);
    if (mp_read_array(&reader, &count) && count == 1 && mp_read_string(&reader, &step) &&
        slice_is(step, "release")) {
        release(host, waiter);
        return;
    }

    const struct work_hold hold = {.after = host->status.last_index,
                                   .level = host->replica.staged.level};
    if (!may_start_tasks(host, arguments) || work_hold_of(host).has_label ||
        propose_hold(host, hold))
        restore_propose_step(host, waiter, arguments);
    else
        retry(host, waiter);
}
