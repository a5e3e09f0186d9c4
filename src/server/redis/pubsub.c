/*
 * Subscriptions of Redis clients. Every node applies the command that publishes, and hands the message to its own
 * subscribers. So a subscriber gets each message once and in order, also through elections. One that would miss a
 * message is disconnected.
 *
 * The list also has the subscriptions of the other nodes (pubsub_remote.c), which PUBSUB and PUBLISH only count.
 */
#include "server/redis/redis.h"

#include "base/memory.h"

#define NAME_BYTES_MAX     1024 /* of a pattern, and of a channel that it can match */
#define SUBSCRIPTION_BYTES 64   /* what a subscription is charged besides its name */

struct subscription {
    bool pattern;
    struct slice name;           /* its bytes follow the struct */
    struct redis_client *client; /* null: it belongs to another node */
    uint64_t peer;               /* the number of that node; 0: this one */
};

/* Does the part of the pattern at *at, which is not a star, stand for this byte? Moves *at past the part. */
static bool part_matches(const uint8_t **at, const uint8_t *end, uint8_t byte)
{
    const uint8_t *p = *at;
    if (*p != '[') {
        bool escaped = *p == '\\' && p + 1 < end;
        *at = p + 1 + escaped;
        return *p == '?' || p[escaped] == byte;
    }
    bool negated = ++p < end && *p == '^', listed = false;
    for (p += negated; p < end && *p != ']'; p++) {
        uint8_t from = *p, to = from;
        if (*p == '\\' && p + 1 < end)
            from = to = *++p;
        else if (end - p > 2 && p[1] == '-')
            to = *(p += 2);
        listed |= (from <= byte && byte <= to) || (to <= byte && byte <= from);
    }
    *at = p < end ? p + 1 : end;
    return listed != negated;
}

/* Redis' patterns differ from those of fnmatch: in [!a], [c-a] and [^], and they match zero bytes. */
bool pubsub_match(struct slice pattern, struct slice text)
{
    if (pattern.size > NAME_BYTES_MAX || text.size > NAME_BYTES_MAX) return false;
    if (pattern.size == 0 || text.size == 0) return pattern.size == text.size;
    const uint8_t *at = pattern.data, *end = at + pattern.size, *after_star = NULL;
    for (size_t i = 0, retry = 0; i < text.size;) {
        if (at < end && *at == '*') {
            after_star = ++at;
            retry = i;
        } else if (at < end && part_matches(&at, end, text.data[i])) {
            i++;
        } else if (after_star != NULL) {
            at = after_star;
            i = ++retry;
        } else {
            return false;
        }
    }
    while (at < end && *at == '*') at++;
    return at == end;
}

/* ---- the list, which is sorted by kind (channels first), name, node and client ---- */

static int compare_names(const struct subscription *a, const struct subscription *b)
{
    return a->pattern != b->pattern ? a->pattern - b->pattern : slice_compare(a->name, b->name);
}

static int compare(const struct subscription *a, const struct subscription *b)
{
    int order = compare_names(a, b);
    if (order != 0) return order;
    if (a->peer != b->peer) return a->peer < b->peer ? -1 : 1;
    uint64_t first = a->client != NULL ? a->client->id : 0, second = b->client != NULL ? b->client->id : 0;
    return (first > second) - (first < second);
}

/* Returns the index at which the subscription is, or belongs. Without a client and a peer, that is the first one of its
 * name. */
static size_t position_of(const struct redis *redis, const struct subscription *wanted)
{
    size_t low = 0, high = redis->subscription_count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (compare(redis->subscriptions[middle], wanted) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static bool is_at(const struct redis *redis, size_t at, const struct subscription *wanted)
{
    return at < redis->subscription_count && compare(redis->subscriptions[at], wanted) == 0;
}

static bool is_name_at(const struct redis *redis, size_t at, const struct subscription *wanted)
{
    return at < redis->subscription_count && compare_names(redis->subscriptions[at], wanted) == 0;
}

static size_t first_pattern(const struct redis *redis)
{
    return position_of(redis, &(struct subscription){.pattern = true});
}

static void add(struct redis *redis, size_t at, struct subscription wanted)
{
    struct subscription *copy = memory_alloc(sizeof *copy + wanted.name.size);
    *copy = wanted;
    copy->name.data = memcpy(copy + 1, wanted.name.data, wanted.name.size);
    redis->subscriptions = memory_grow(redis->subscriptions, redis->subscription_count, &redis->subscription_capacity,
                                       sizeof(struct subscription *));
    memmove(redis->subscriptions + at + 1, redis->subscriptions + at,
            (redis->subscription_count++ - at) * sizeof(struct subscription *));
    redis->subscriptions[at] = copy;
    if (wanted.client == NULL) return;
    wanted.client->announced = remote_announce(redis, true, wanted.pattern, wanted.name);
    wanted.client->subscriptions++;
    wanted.client->subscribed_bytes += SUBSCRIPTION_BYTES + wanted.name.size;
}

static void release(struct subscription *subscription)
{
    struct redis_client *client = subscription->client;
    if (client != NULL) {
        client->announced = remote_announce(client->redis, false, subscription->pattern, subscription->name);
        client->subscriptions--;
        client->subscribed_bytes -= SUBSCRIPTION_BYTES + subscription->name.size;
    }
    memory_free(subscription);
}

static void remove_at(struct redis *redis, size_t at)
{
    release(redis->subscriptions[at]);
    memmove(redis->subscriptions + at, redis->subscriptions + at + 1,
            (--redis->subscription_count - at) * sizeof(struct subscription *));
}

static void confirm(struct redis_call *call, const char *what, const struct slice *name, size_t count)
{
    resp_head(&call->out, RESP_PUSH, 3);
    resp_text(&call->out, what);
    if (name != NULL)
        resp_string(&call->out, *name);
    else
        resp_null(&call->out);
    resp_integer(&call->out, (int64_t)count);
}

/* Removes the subscriptions of the client or peer that `owner` names. With a call, removes only channels or only
 * patterns, as in `owner`, and confirms each with `what`. */
static void remove_all(struct redis *redis, struct subscription owner, struct redis_call *call, const char *what)
{
    size_t kept = 0;
    for (size_t i = 0; i < redis->subscription_count; i++) {
        struct subscription *one = redis->subscriptions[i];
        if (one->client != owner.client || one->peer != owner.peer || (call != NULL && one->pattern != owner.pattern)) {
            redis->subscriptions[kept++] = one;
            continue;
        }
        if (call != NULL) confirm(call, what, &one->name, owner.client->subscriptions - 1);
        release(one);
    }
    redis->subscription_count = kept;
}

void pubsub_forget(struct redis *redis, struct redis_client *client, uint64_t peer)
{
    remove_all(redis, (struct subscription){.client = client, .peer = peer}, NULL, NULL);
}

/* ---- other nodes ---- */

void pubsub_announce_all(struct redis *redis)
{
    for (size_t i = 0; i < redis->subscription_count; i++) {
        const struct subscription *one = redis->subscriptions[i];
        if (one->client != NULL) remote_announce(redis, true, one->pattern, one->name);
    }
}

void pubsub_change_remote(struct redis *redis, uint64_t peer, bool added, bool pattern, struct slice name)
{
    const struct subscription wanted = {pattern, name, .peer = peer};
    size_t at = position_of(redis, &wanted);
    if (added)
        add(redis, at, wanted);
    else if (is_at(redis, at, &wanted))
        remove_at(redis, at);
}

/* ---- commands ---- */

/* This node first applies what is committed, so that the client gets no message from before its subscription. */
void pubsub_subscribe(struct redis_call *call)
{
    struct redis_client *client = call->client;
    struct subscription wanted = {.pattern = slice_is_word(call->words[0], "PSUBSCRIBE"), .client = client};
    if (client->awaited != AWAIT_DONE) {
        redis_await(call);
        return;
    }
    for (size_t i = 1; i < call->count; i++) {
        wanted.name = call->words[i];
        size_t at = position_of(client->redis, &wanted);
        if (client->subscribed_bytes > redis_bytes_max(client)) {
            resp_error(&call->out, "ERR this connection has too many subscriptions: open another");
        } else if (wanted.pattern && wanted.name.size > NAME_BYTES_MAX) {
            resp_error(&call->out, "ERR a pattern has at most %d bytes", NAME_BYTES_MAX);
        } else {
            if (!is_at(client->redis, at, &wanted)) add(client->redis, at, wanted);
            confirm(call, wanted.pattern ? "psubscribe" : "subscribe", &wanted.name, client->subscriptions);
        }
    }
}

void pubsub_unsubscribe(struct redis_call *call)
{
    struct redis_client *client = call->client;
    struct redis *redis = client->redis;
    struct subscription wanted = {.pattern = slice_is_word(call->words[0], "PUNSUBSCRIBE"), .client = client};
    const char *what = wanted.pattern ? "punsubscribe" : "unsubscribe";
    if (call->count == 1) remove_all(redis, wanted, call, what);
    if (call->count == 1 && call->out.out->size == 0) confirm(call, what, NULL, client->subscriptions);
    for (size_t i = 1; i < call->count; i++) {
        wanted.name = call->words[i];
        size_t at = position_of(redis, &wanted);
        if (is_at(redis, at, &wanted)) remove_at(redis, at);
        confirm(call, what, &wanted.name, client->subscriptions);
    }
}

/* Counts the different names from `at` to `end` that match the pattern, if there is one. Writes them if `out` is
 * given. */
static size_t list_names(const struct redis *redis, size_t at, size_t end, const struct slice *pattern,
                         const struct resp_writer *out)
{
    size_t count = 0;
    for (; at < end; at++) {
        const struct subscription *one = redis->subscriptions[at];
        if (at > 0 && compare_names(redis->subscriptions[at - 1], one) == 0) continue;
        if (pattern != NULL && !pubsub_match(*pattern, one->name)) continue;
        if (out != NULL) resp_string(out, one->name);
        count++;
    }
    return count;
}

void pubsub_describe(struct redis_call *call)
{
    const struct redis *redis = call->client->redis;
    size_t patterns = first_pattern(redis);
    if (!redis->server->caught_up) { /* it has just started, and may not have heard from the other nodes */
        redis_await(call);
    } else if (slice_is_word(call->words[1], "CHANNELS") && call->count <= 3) {
        const struct slice *pattern = call->count == 3 ? &call->words[2] : NULL;
        resp_head(&call->out, RESP_ARRAY, list_names(redis, 0, patterns, pattern, NULL));
        list_names(redis, 0, patterns, pattern, &call->out);
    } else if (slice_is_word(call->words[1], "NUMPAT") && call->count == 2) {
        resp_integer(&call->out, (int64_t)list_names(redis, patterns, redis->subscription_count, NULL, NULL));
    } else if (slice_is_word(call->words[1], "NUMSUB")) {
        resp_head(&call->out, RESP_ARRAY, 2 * (call->count - 2));
        for (size_t i = 2; i < call->count; i++) {
            const struct subscription wanted = {.name = call->words[i]};
            size_t first = position_of(redis, &wanted), at = first;
            while (is_name_at(redis, at, &wanted)) at++;
            resp_string(&call->out, wanted.name);
            resp_integer(&call->out, (int64_t)(at - first));
        }
    } else {
        redis_other_subcommand(call, "PUBSUB", "CHANNELS, NUMPAT or NUMSUB");
    }
}

/* ---- messages; these run within the host ---- */

static void disconnect(struct redis_client *client, const char *why)
{
    struct server *server = client->redis->server;
    if (!client->dropped && net_may_log(server->net, &server->bad_client, NULL))
        log_write(LOG_LEVEL_WARN, "redis", "closed a subscriber, %s: %s", net_stream_name(client->base.stream), why);
    client->dropped = true;
    connection_wake(client);
}

/* While a new api.lua loads, the roles of the last one apply. */
static bool may_listen(struct redis_client *client)
{
    const struct server *server = client->redis->server;
    auth_recheck(server, &client->base.principal);
    enum role needed =
        server->app.api_failed ? ROLE_ADMIN : outline_access(server->app.outline, slice_text(REDIS_CHANNELS_NAME));
    return client->base.principal.access.role >= ROLE_READ && client->base.principal.access.role >= needed;
}

static void deliver(const struct subscription *to, struct slice channel, struct slice message)
{
    struct redis_client *client = to->client;
    if (client == NULL) return;
    if (!may_listen(client))
        disconnect(client, "its token is no longer valid, or lacks the role that the app asks for");
    size_t unread = net_stream_queued(client->base.stream) + client->held.size;
    if (budget_drops_subscriber(client->redis->server, unread))
        disconnect(client, "it does not read its messages (client_memory_max)");
    if (client->dropped) return;
    const struct resp_writer out = redis_writer(client);
    resp_head(&out, RESP_PUSH, to->pattern ? 4 : 3);
    resp_text(&out, to->pattern ? "pmessage" : "message");
    if (to->pattern) resp_string(&out, to->name);
    resp_string(&out, channel);
    redis_send_string(client, message);
}

/* Delivers the message to this node's subscribers. Without a message it counts those of all nodes. */
static uint64_t visit_receivers(const struct redis *redis, struct slice channel, const struct slice *message)
{
    const struct subscription wanted = {.name = channel};
    uint64_t count = 0;
    for (size_t at = position_of(redis, &wanted); is_name_at(redis, at, &wanted); at++, count++) {
        if (message != NULL) deliver(redis->subscriptions[at], channel, *message);
    }
    for (size_t at = first_pattern(redis); at < redis->subscription_count; at++) {
        if (message != NULL && redis->subscriptions[at]->client == NULL) continue;
        if (!pubsub_match(redis->subscriptions[at]->name, channel)) continue;
        if (message != NULL) deliver(redis->subscriptions[at], channel, *message);
        count++;
    }
    return count;
}

uint64_t pubsub_receivers(void *redis, struct slice channel)
{
    return visit_receivers(redis, channel, NULL);
}

static void published(void *redis, struct slice channel, struct slice message)
{
    visit_receivers(redis, channel, &message);
}

static void skipped(void *context)
{
    const struct redis *redis = context;
    for (size_t i = 0; i < redis->subscription_count; i++) {
        struct redis_client *client = redis->subscriptions[i]->client;
        if (client != NULL) disconnect(client, "this node has restored a snapshot, which holds no messages");
    }
}

void pubsub_open(struct redis *redis)
{
    redis->subscriber = (struct fsm_subscriber){redis, published, skipped};
    fsm_subscribe(redis->server->fsm, &redis->subscriber);
}
