/*
 * The hold after a restore. Restored data would repeat the work that was done since the backup, so
 * no leader runs the app's tasks and actions, or lets an external worker take work, until an
 * operator releases them. entries/work_hold.c reads the hold.
 *
 * The hold is the label HOST_HELD_AFTER of every member, which releases without a hold carry along
 * and ignore. Its value is a log index, and any restore after that index is held. The leader
 * proposes the label just before a restore's commit, whichever client has asked for that. So no
 * node sees the restored data without the label, and a restore that fails holds nothing.
 */
#include "node/host/members/internal.h"

#include "node/host/entries/entries.h"

#include <inttypes.h>
#include <stdio.h>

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

static void retry(struct host *host, struct waiter *waiter)
{
    answer_suspend(host, waiter, retry_at(host));
    waiter->message = "the hold on actions and tasks could not be changed in time: see "
                      "`moonclave health`";
}

static void release(struct host *host, struct waiter *waiter)
{
    if (work_hold_label(host->status.configuration) != NULL) {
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

    char index[24];
    snprintf(index, sizeof index, "%" PRIu64, host->status.last_index);
    if (!may_start_tasks(host, arguments) || work_hold_label(host->status.configuration) != NULL ||
        propose_label(host, index))
        restore_propose_step(host, waiter, arguments);
    else
        retry(host, waiter);
}
