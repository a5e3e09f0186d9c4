/*
 * The commands about subscriptions. The set also has those of the other nodes (pubsub_remote.c),
 * which PUBSUB and PUBLISH only count.
 */
#include "redis/port/redis.h"

#include "base/memory.h"

#include <stdlib.h>

/* The memory that a subscription is charged besides its name. */
#define SUBSCRIPTION_BYTES sizeof(struct subscription)

/* ---- adding and removing ---- */

static struct subscription of_client(struct redis_client *client, bool pattern, struct slice name)
{
    return (struct subscription){
        .pattern = pattern, .name = name, .client_id = client->id, .client = client};
}

static void subscribe(struct redis_client *client, const struct subscription *wanted)
{
    struct subscription *added = subscriptions_add(&client->redis->subscriptions, wanted);
    added->first_message = client->redis->messages.published;
    LIST_INSERT_HEAD(&client->subscribed, added, of_client);
    client->announced = remote_announce(client->redis, true, added->pattern, added->name);
    client->subscriptions++;
    client->subscribed_bytes += SUBSCRIPTION_BYTES + added->name.size;
}

static void unsubscribe(struct subscription *subscription)
{
    struct redis_client *client = subscription->client;
    client->announced =
        remote_announce(client->redis, false, subscription->pattern, subscription->name);
    client->subscriptions--;
    client->subscribed_bytes -= SUBSCRIPTION_BYTES + subscription->name.size;
    LIST_REMOVE(subscription, of_client);
    subscriptions_remove(&client->redis->subscriptions, subscription);
}

static void confirm(struct redis_call *call, const char *what, const struct slice *name,
                    size_t count)
{
    resp_head(&call->out, RESP_PUSH, 3);
    resp_text(&call->out, what);
    if (name != NULL)
        resp_string(&call->out, *name);
    else
        resp_null(&call->out);
    resp_integer(&call->out, (int64_t)count);
}

static int compare_pointers(const void *a, const void *b)
{
    return subscription_compare(*(struct subscription *const *)a, *(struct subscription *const *)b);
}

/* Removes all channels or all patterns of the client in order, and confirms each with `what`. */
static void unsubscribe_all(struct redis_call *call, bool patterns, const char *what)
{
    struct redis_client *client = call->client;
    struct subscription **sorted =
        memory_zero(client->subscriptions, sizeof(struct subscription *));
    size_t count = 0;
    for (struct subscription *at = LIST_FIRST(&client->subscribed); at != NULL;
         at = LIST_NEXT(at, of_client)) {
        if (at->pattern == patterns) sorted[count++] = at;
    }
    qsort(sorted, count, sizeof(struct subscription *), compare_pointers);
    for (size_t i = 0; i < count; i++) {
        confirm(call, what, &sorted[i]->name, client->subscriptions - 1);
        unsubscribe(sorted[i]);
    }
    if (count == 0) confirm(call, what, NULL, client->subscriptions);
    memory_free(sorted);
}

static void end_listing(struct redis_client *client)
{
    bookmark_clear(&client->listing.bookmark);
    buffer_deinit(&client->listing.names);
    client->listing.count = 0;
}

void pubsub_forget_client(struct redis_client *client)
{
    while (!LIST_EMPTY(&client->subscribed))
        unsubscribe(LIST_FIRST(&client->subscribed));
    end_listing(client);
}

/* ---- other nodes ---- */

void pubsub_forget_peer(struct redis *redis, uint64_t peer)
{
    for (struct subscription *at = TAILQ_FIRST(&redis->subscriptions.all), *next; at != NULL;
         at = next) {
        next = subscription_next(at);
        if (at->peer == peer) subscriptions_remove(&redis->subscriptions, at);
    }
}

void pubsub_announce_all(struct redis *redis)
{
    for (struct subscription *at = TAILQ_FIRST(&redis->subscriptions.all); at != NULL;
         at = subscription_next(at)) {
        if (at->client != NULL) remote_announce(redis, true, at->pattern, at->name);
    }
}

/* The clients of another node have no ids here, so each of its subscriptions gets a number of its
 * own. */
void pubsub_change_remote(struct redis *redis, uint64_t peer, bool added, bool pattern,
                          struct slice name)
{
    struct subscription wanted = {.pattern = pattern, .name = name, .peer = peer};
    if (added) {
        wanted.client_id = ++redis->remote_subscriptions;
        subscriptions_add(&redis->subscriptions, &wanted);
        return;
    }
    struct subscription *at = subscriptions_seek(&redis->subscriptions, &wanted);
    if (at != NULL && at->peer == peer && subscription_compare_names(at, &wanted) == 0)
        subscriptions_remove(&redis->subscriptions, at);
}

/* ---- commands ---- */

/* This node first applies what is committed, so that the client gets no message from before its
 * subscription. */
void pubsub_subscribe(struct redis_call *call)
{
    struct redis_client *client = call->client;
    bool pattern = slice_is_word(call->words[0], "PSUBSCRIBE");
    struct error error;
    if (client->awaited != AWAIT_DONE) {
        redis_await(call);
        return;
    }
    for (size_t i = 1; i < call->count; i++) {
        const struct subscription wanted = of_client(client, pattern, call->words[i]);
        if (client->subscribed_bytes > redis_bytes_max(client)) {
            resp_error(&call->out, "ERR this connection has too many subscriptions: open another");
        } else if (client_memory_check_request(&client->base,
                                               client->subscribed_bytes + wanted.name.size,
                                               &error) != ERROR_OK) {
            resp_failure(&call->out, error.code, slice_text(error.text));
        } else if (pattern && wanted.name.size > PATTERN_BYTES_MAX) {
            resp_error(&call->out, "ERR a pattern has at most %d bytes", PATTERN_BYTES_MAX);
        } else {
            if (subscriptions_find(&client->redis->subscriptions, &wanted) == NULL)
                subscribe(client, &wanted);
            confirm(call, pattern ? "psubscribe" : "subscribe", &wanted.name,
                    client->subscriptions);
        }
    }
}

void pubsub_unsubscribe(struct redis_call *call)
{
    struct redis_client *client = call->client;
    bool pattern = slice_is_word(call->words[0], "PUNSUBSCRIBE");
    const char *what = pattern ? "punsubscribe" : "unsubscribe";
    if (call->count == 1) unsubscribe_all(call, pattern, what);
    for (size_t i = 1; i < call->count; i++) {
        const struct subscription wanted = of_client(client, pattern, call->words[i]);
        struct subscription *found = subscriptions_find(&client->redis->subscriptions, &wanted);
        if (found != NULL) unsubscribe(found);
        confirm(call, what, &wanted.name, client->subscriptions);
    }
}

/* Counts the different patterns, or else collects the different channels that match `filter`, if
 * there is one. Returns false if the steps of the event loop iteration have run out. */
static bool list_names(struct redis_client *client, bool patterns, const struct slice *filter)
{
    struct redis_listing *listing = &client->listing;
    const struct resp_writer out = {.out = &listing->names};
    int64_t *steps_left = redis_steps_left(client->redis, WALK_LISTS);
    const struct subscription start = {.pattern = patterns}, *at;
    at = subscriptions_seek(&client->redis->subscriptions,
                            listing->bookmark.set ? &listing->bookmark.at : &start);
    while (at != NULL && at->pattern == patterns) {
        if (*steps_left <= 0) {
            bookmark_set(&listing->bookmark,
                         &(struct subscription){.pattern = patterns, .name = at->name});
            return false;
        }
        if (filter == NULL || subscription_matches(*filter, at->name, steps_left)) {
            if (!patterns) resp_string(&out, at->name);
            listing->count++;
        }
        const struct subscription *first = at;
        do {
            *steps_left -= VISIT_STEPS + (int64_t)at->name.size / 16;
            at = subscription_next(at);
        } while (at != NULL && subscription_compare_names(at, first) == 0);
    }
    return true;
}

/* Serves PUBSUB CHANNELS and PUBSUB NUMPAT. Within a transaction they cannot wait for another event
 * loop iteration. */
static void describe_names(struct redis_call *call, bool patterns)
{
    struct redis_client *client = call->client;
    bool complete = list_names(client, patterns, call->count == 3 ? &call->words[2] : NULL);
    if (!complete && client->executing.own.count == 0) {
        call->again = true;
        connection_wake(client);
        return;
    }
    if (!complete) {
        resp_error(&call->out,
                   "ERR this PUBSUB takes too long for a transaction: send it outside of MULTI");
    } else if (patterns) {
        resp_integer(&call->out, (int64_t)client->listing.count);
    } else {
        resp_head(&call->out, RESP_ARRAY, client->listing.count);
        buffer_append_slice(call->out.out, buffer_slice(&client->listing.names));
    }
    end_listing(client);
}

void pubsub_describe(struct redis_call *call)
{
    const struct redis *redis = call->client->redis;
    if (!redis->server->caught_up) {
        /* The node has just started, and may not have heard from the other nodes. */
        redis_await(call);
    } else if (slice_is_word(call->words[1], "CHANNELS") && call->count <= 3) {
        describe_names(call, false);
    } else if (slice_is_word(call->words[1], "NUMPAT") && call->count == 2) {
        describe_names(call, true);
    } else if (slice_is_word(call->words[1], "NUMSUB")) {
        resp_head(&call->out, RESP_ARRAY, 2 * (call->count - 2));
        for (size_t i = 2; i < call->count; i++) {
            resp_string(&call->out, call->words[i]);
            resp_integer(&call->out,
                         (int64_t)subscriptions_count(&redis->subscriptions, call->words[i]));
        }
    } else {
        redis_other_subcommand(call, "PUBSUB", "CHANNELS, NUMPAT or NUMSUB");
    }
}

void pubsub_end_command(struct redis_client *client)
{
    if (client->listing.bookmark.set) end_listing(client);
}
