/*
 * A graceful stop has several stages. New requests are rejected at once. Pending requests may still
 * be answered for half of stop_timeout_ms, while this node takes part in Raft as usual. Then the
 * core gets no more events, the remaining requests are answered as far as their outcome is known,
 * and the disk finishes its writes.
 *
 * A leader first transfers leadership. Commands wait meanwhile, and go to the next leader. Within
 * the first half of stop_timeout_ms, the node also writes a snapshot if that shortens its next
 * start.
 */
#include "node/host/internal.h"

/* Returns true if the connections to all other members are lost. This happens to the leader when a
 * whole cluster is stopped, because the followers exit first. */
static bool left_alone(const struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (member->lost_until_us == 0 && !is_self(host, member->id.text)) return false;
    }
    return true;
}

/* Tries to transfer leadership for up to an election timeout, because a new leader, or a leader
 * whose followers lag, cannot do it at once. If it fails, the other nodes elect a leader without
 * this node. */
static void transfer_leadership(struct host *host)
{
    struct stop *stop = &host->stop;
    if (host->role != RAFT_LEADER || left_alone(host) || host->now_us >= stop->transfer_until_us) {
        stop->transferring = false;
        return;
    }
    if (host->now_us < stop->again_us) return;
    /* If this fails, a transfer is in progress, or no voter can take over. */
    core_transfer(host, raft_id_of(""));
    stop->again_us = retry_at(host);
}

/* Answers all remaining requests. The outcome of those that may be in a log is unknown, and all
 * others were certainly not executed. */
static void answer_the_rest(struct host *host)
{
    for (int state = WAITER_ARRIVED; state < WAITER_ANSWERED; state++) {
        struct waiter_list *list = &host->waiters.lists[state];
        while (list->first != NULL) {
            struct waiter *waiter = list->first;
            bool may_be_done =
                (state == WAITER_PROPOSED || state == WAITER_FORWARDED || waiter->transferring) &&
                waiter->kind != REQUEST_QUERY;
            answer_later(host, waiter, may_be_done ? ERROR_TIMEOUT : ERROR_SHUTTING_DOWN, NULL);
        }
    }
    reads_abandon(host);
}

void stop_poll(struct host *host)
{
    struct stop *stop = &host->stop;
    if (host->dead || stop->stage == STOP_NONE) return;
    if (stop->transferring) transfer_leadership(host);
    bool answered =
        host->waiters.count == host->waiters.lists[WAITER_ANSWERED].count && !stop->transferring;
    if (stop->stage == STOP_ANSWERING && (answered || host->now_us >= stop->deadline_us)) {
        answer_the_rest(host);

        stop->transferring = false;
        stop->stage = STOP_DRAINING;
        if (applying_long(host)) {
            /* The next process applies the entry again. No snapshot may contain its partial
             * effects. */
            stop->save_until_us = 0;
            background_abandon(host);
        }
    }
    bool saves = host->snapshots->stage != SNAPSHOT_NONE;
    if (stop->stage == STOP_DRAINING)
        stop->deadline_us = saves ? stop->save_until_us : stop->last_us;
    bool drained = host->persist_done == host->persist_given && host->apply->ahead.token == 0 &&
                   host->bootstrap->stage != BOOTSTRAP_STORING && !saves;
    if (stop->stage == STOP_DRAINING && (drained || host->now_us >= stop->last_us)) {
        submit_send_rejections(host);
        background_abandon(host);
        if (host->replica.timers_firing) report_applying(host, 0);
        stop->stage = STOP_DONE;
        host->ready = false;
        host->ports.stopped(host->ports.context);
    }
}
