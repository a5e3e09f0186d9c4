/*
 * Answers live requests. A reply has a tag, which identifies the value and which the client sends
 * with its next request. A request whose tag matches the current value waits for a change.
 */
#include "node/host/requests/live/internal.h"

uint32_t live_origin_of(const struct host *host)
{
    return (uint32_t)(host->boot_id >> 32);
}

uint64_t live_shown_index(const struct host *host)
{
    return host->replica.system.fence_offset + host->replica.applied;
}

void live_set_deadline(struct host *host, struct waiter *waiter, uint64_t deadline_us)
{
    waiter->deadline_us = deadline_us;
    waiter_wake_at(&host->waiters, waiter, deadline_us);
}

void live_send_tagged(struct host *host, const struct live_result *result, struct waiter *waiter,
                      struct live_tag tag)
{
    const bool changed = waiter->live_hash != tag.hash;
    const struct slice value = changed ? blob_slice(result->value) : (struct slice){0};
    struct mp_map map = scratch_map(host);
    mp_put_boolean(&map, "changed", changed);
    mp_put_hex(&map, "cluster", host->identity.cluster);
    /* The readers of feeds recognize a restore by this field. An older result must not have it. */
    uint64_t epoch = host->replica.system.fence_offset;
    if (epoch > 0 && tag.index >= epoch) mp_put_u64(&map, "epoch", epoch);
    if (changed && result->code != ERROR_OK) mp_write_raw(mp_put(&map, "error"), value);
    mp_put_u64(&map, "index", tag.index);
    if (changed && result->code == ERROR_OK) mp_write_raw(mp_put(&map, "result"), value);
    live_tag_write(mp_put(&map, "tag"), &tag);
    answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}

/* Advances result->index as far as the value is known to be right. */
static void advance_index(const struct host *host, struct live_result *result)
{
    if (result->dirty) return;
    const raft_index known =
        live_lags(result) ? host->requests->live->reports.reached : host->replica.applied;
    const uint64_t index = host->replica.system.fence_offset + known;
    if (result->index < index) result->index = index;
}

void live_send_result(struct host *host, struct live_result *result, struct waiter *waiter)
{
    if (result->code != ERROR_OK && result->code != ERROR_REJECTED &&
        result->code != ERROR_COMMAND_FAILED) {
        /* No change of the state would fix this error. */
        answer_body(host, waiter, result->code, blob_slice(result->value));
        return;
    }
    advance_index(host, result);
    live_send_tagged(host, result, waiter,
                     (struct live_tag){result->index, result->hash, live_origin_of(host)});
}

void live_deliver(struct host *host, struct live_result *result, struct waiter *waiter)
{
    if (waiter->live_hash != result->hash || host->now_us >= waiter->live_until_us)
        live_send_result(host, result, waiter);
    else if (waiter->deadline_us != waiter->live_until_us)
        live_set_deadline(host, waiter, waiter->live_until_us);
}

void live_offer(struct host *host, struct live_result *result, struct waiter *waiter)
{
    result->index = live_shown_index(host);
    if (!live_awaits_time(host, result, waiter->live_min_ms)) live_deliver(host, result, waiter);
}

void live_serve(struct host *host, struct live_result *result, struct waiter *waiter)
{
    if (live_is_outdated(host, result, waiter))
        result->dirty = true;
    else if (live_lags(result))
        result->dirty = !live_awaits_change(result, waiter);
    else if (!result->dirty)
        live_offer(host, result, waiter);
    live_settle(host, result);
}
