/*
 * Long queries whose member was lost. A query may have ended that member's process, for example
 * through the kernel's OOM killer, and would then end each member that tries it next. So it runs
 * again only once, and only where another loss would leave a majority of the voters. If there is no
 * such member, it waits for an election timeout, because perhaps only a connection has broken.
 *
 * Short queries take little memory, and must survive a failover. A follower cannot tell which of
 * its forwarded queries are long, so the leader says so with the note {long}.
 */
#include "node/host/requests/internal.h"

#include "node/host/core/peers.h"

static constexpr unsigned LOSSES_MAX = 2;

/* Clients repeat requests that are `unavailable`, so this rejection has the code `too_large`. */
static constexpr char REJECTION[] =
    "a member was lost while it had this query, perhaps for lack of memory, so the query was not "
    "tried on another: run `moonclave health` before you send it again";

void lost_query_announce(struct host *host, const struct waiter *waiter)
{
    if (!waiter->remote || waiter->handed || waiter->kind != REQUEST_QUERY) return;
    struct mp_map note = scratch_map(host);
    mp_put_u64(&note, "long", waiter->request_id);
    note_send(host, &waiter->peer);
}

void lost_query_on_note(struct host *host, const struct raft_id *from, struct slice note)
{
    struct waiter *waiter = waiter_index_find(&host->waiters, WAITERS_BY_NUMBER,
                                              note_number(note, "long"), WAITER_FORWARDED);
    if (waiter != nullptr && raft_id_equal(&waiter->peer, from)) waiter->is_long = true;
}

static void count_loss(struct host *host, struct waiter *waiter)
{
    waiter->losses++;
    waiter->lost_us = host->now_us;
    arrive_again(host, waiter);
}

void lost_query_on_peer_lost(struct host *host, const struct raft_id *id)
{
    const struct waiter_list *lists = host->waiters.lists;
    for (struct waiter *at = lists[WAITER_FORWARDED].first, *next; at != nullptr; at = next) {
        next = at->next;
        if (at->is_long && raft_id_equal(&at->peer, id)) count_loss(host, at);
    }
    for (struct waiter *at = lists[WAITER_HANDED].first, *next; at != nullptr; at = next) {
        next = at->next;
        if (at->handoff.repeat_us == 0 || !raft_id_equal(&at->handoff.helper, id)) continue;
        handoff_withdraw(host, at);
        at->handoff.stage = HANDOFF_LONG;
        count_loss(host, at);
    }
}

/* A member that has restarted counts once the leader knows how far it has applied. */
static bool is_running(const struct host *host, const struct member *member)
{
    if (is_self(host, member->id.text)) return true;
    return member->greeted && member->lost_until_us == 0 &&
           (host->role != RAFT_LEADER || host->now_us < member->applying.until_us);
}

bool lost_query_may_run(const struct host *host, const struct waiter *waiter, const char *id)
{
    if (waiter->losses == 0) return true;
    const struct member *runner = member_find(host, id);
    size_t voters = 0, others = 0;
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        voters += member->votes;
        others += member->votes && member != runner && is_running(host, member);
    }
    return waiter->losses < LOSSES_MAX && others > voters / 2;
}

bool lost_query_admit(struct host *host, struct waiter *waiter, const char *id)
{
    if (lost_query_may_run(host, waiter, id)) return true;
    if (waiter->handoff.stage == HANDOFF_STAYS) waiter->handoff.stage = HANDOFF_LONG;
    const uint64_t until_us = sooner(waiter->lost_us + timeouts_us(host, 1), waiter->deadline_us);
    if (waiter->losses < LOSSES_MAX && host->now_us < until_us) {
        answer_suspend(host, waiter, sooner(retry_at(host), until_us));
        waiter->code = ERROR_TOO_LARGE;
        waiter->message = REJECTION;
    } else {
        answer_later(host, waiter, ERROR_TOO_LARGE, REJECTION);
    }
    return false;
}

bool host_is_lost_query(const struct reply *reply)
{
    struct slice message;
    return reply->code == ERROR_TOO_LARGE && mp_get_string(reply->body, "message", &message) &&
           slice_is(message, REJECTION);
}
