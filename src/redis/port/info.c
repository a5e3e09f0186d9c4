/* The commands with which Redis clients ask about the server. Each response describes only this
 * node. */
#include "redis/port/redis.h"

#include "base/msgpack/mp.h"

#include <inttypes.h>
#include <stdarg.h>

static void describe_client(const struct redis_client *client, struct buffer *out)
{
    uint64_t now_ms = net_loop_ms(client->redis->server->net);
    buffer_append_format(
        out,
        "id=%" PRIu64 " addr=%s name=%s age=%" PRIu64 " idle=%" PRIu64 " db=%u sub=%zu user=%s "
        "resp=%d\n",
        client->id, net_stream_name(client->base.stream), client->name ? client->name : "",
        (now_ms - client->began_ms) / 1000,
        (now_ms - net_stream_active_ms(client->base.stream)) / 1000, client->database,
        client->subscriptions,
        client->base.principal.access.name[0] ? client->base.principal.access.name : "default",
        client->resp3 ? 3 : 2);
}

/* Below the role operate, a client sees only the connections that have a token of its own name. */
static bool may_see(const struct redis_client *client, const struct connection *other)
{
    const struct access *access = &client->base.principal.access;
    return access->role >= ROLE_OPERATE || strcmp(access->name, other->principal.access.name) == 0;
}

void info_client(struct redis_call *call)
{
    const struct redis_client *client = call->client;
    struct slice what = call->words[1];
    bool all = slice_is_word(what, "LIST"), bare = call->count == 2;
    if (slice_is_word(what, "ID") && bare) {
        resp_integer(&call->out, (int64_t)client->id);
    } else if (slice_is_word(what, "GETNAME") && bare) {
        if (client->name != NULL)
            resp_text(&call->out, client->name);
        else
            resp_null(&call->out);
    } else if (slice_is_word(what, "SETNAME") && call->count == 3) {
        if (redis_set_name(call, call->words[2])) resp_status(&call->out, "OK");
    } else if (slice_is_word(what, "SETINFO") && call->count == 4) {
        resp_status(&call->out, "OK");
    } else if ((all || slice_is_word(what, "INFO")) && bare) {
        struct buffer text = {0};
        const struct connection *at;
        LIST_FOREACH (at, &client->redis->server->connections.all, link) {
            if (at->type == client->base.type && (all ? may_see(client, at) : at == &client->base))
                describe_client((const struct redis_client *)at, &text);
        }
        resp_verbatim(&call->out, buffer_slice(&text));
        buffer_deinit(&text);
    } else {
        redis_other_subcommand(call, "CLIENT", "GETNAME, ID, INFO, LIST, SETINFO or SETNAME");
    }
}

static void describe_command(const struct resp_writer *out, const char *name, int64_t arity,
                             const char *flag)
{
    char lower[FSM_REDIS_NAME_MAX];
    resp_head(out, RESP_ARRAY, 10);
    resp_text(out, redis_name(slice_text(name), false, lower));
    resp_integer(out, arity);
    resp_head(out, RESP_SET, 1);
    resp_status(out, flag);
    /* the positions of keys, which only Redis Cluster needs */
    for (int i = 0; i < 3; i++)
        resp_integer(out, 0);
    for (int i = 0; i < 4; i++)
        resp_head(out, RESP_SET, 0);
}

/* After the error for COMMAND DOCS, redis-cli falls back to its built-in help. */
void info_command(struct redis_call *call)
{
    struct buffer described = {0};
    const struct resp_writer out = {.out = &described, .three = call->out.three};
    size_t apps, count = 0;
    const struct redis_command *own = call->client->redis->commands;
    const struct fsm_redis *app = fsm_redis_rows(call->client->redis->server->fsm, &apps);
    for (size_t i = 0; i < call->client->redis->command_count; i++) {
        if (redis_app_row(call, own[i].name) != NULL) continue;
        describe_command(&out, own[i].name, own[i].arity, "fast");
        count++;
    }
    for (size_t i = 0; i < apps; i++)
        describe_command(&out, app[i].name, app[i].arity, app[i].query ? "readonly" : "write");
    if (call->count == 1) {
        resp_head(&call->out, RESP_ARRAY, count + apps);
        buffer_append_slice(call->out.out, buffer_slice(&described));
    } else if (call->count == 2 && slice_is_word(call->words[1], "COUNT")) {
        resp_integer(&call->out, (int64_t)(count + apps));
    } else {
        redis_other_subcommand(call, "COMMAND", "COUNT");
    }
    buffer_deinit(&described);
}

void info_config(struct redis_call *call)
{
    static const char *const rows[][2] = {
        {"appendfsync", "always"},
        {"appendonly", "yes"},
        {"databases", "16"},
        {"maxmemory-policy", "noeviction"},
        {"notify-keyspace-events", ""},
        {"save", ""},
        {"timeout", "0"},
    };
    const size_t count = sizeof rows / sizeof *rows;
    bool asked[sizeof rows / sizeof *rows] = {0};
    size_t found = 0;
    if (!slice_is_word(call->words[1], "GET") || call->count < 3) {
        resp_error(&call->out,
                   "ERR only CONFIG GET is supported: `moonclave config` changes settings");
        return;
    }
    int64_t steps_left = ITERATION_STEPS;
    for (size_t i = 0; i < count; found += asked[i++]) {
        for (size_t word = 2; word < call->count && steps_left > 0; word++)
            asked[i] = asked[i] ||
                       subscription_matches(call->words[word], slice_text(rows[i][0]), &steps_left);
    }
    if (steps_left <= 0) {
        resp_error(&call->out,
                   "ERR these patterns take too long to match: send fewer or shorter ones");
        return;
    }
    resp_head(&call->out, RESP_MAP, found);
    for (size_t i = 0; i < 2 * count; i++) {
        if (asked[i / 2]) resp_text(&call->out, rows[i / 2][i % 2]);
    }
}

static bool is_asked(const struct redis_call *call, const char *name)
{
    bool asked = call->count == 1;
    for (size_t i = 1; i < call->count; i++) {
        struct slice word = call->words[i];
        asked |= slice_is_word(word, name) || slice_is_word(word, "all") ||
                 slice_is_word(word, "default") || slice_is_word(word, "everything");
    }
    return asked;
}

__attribute__((format(printf, 4, 5))) static void info_section(const struct redis_call *call,
                                                               struct buffer *out, const char *name,
                                                               const char *format, ...)
{
    char text[512];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    if (is_asked(call, name))
        buffer_append_format(out, "%s# %s\r\n%s\r\n", out->size > 0 ? "\r\n" : "", name, text);
}

/* Describes the tables db0 to db15 of the state. INFO never waits, so during a long command it
 * repeats its counts. */
static void info_keyspace(struct redis *redis, struct buffer *out)
{
    buffer_append_format(out, "%s# Keyspace\r\n", out->size > 0 ? "\r\n" : "");
    for (unsigned i = 0; i < REDIS_DATABASES; i++) {
        struct fsm_key_counts *counts = &redis->keyspace[i];
        char name[16];
        snprintf(name, sizeof name, "db%u", i);
        if (!host_machine_busy(redis->server->host))
            *counts = fsm_count_keys(redis->server->fsm, name);
        if (counts->keys > 0)
            buffer_append_format(out, "%s:keys=%" PRIu64 ",expires=%" PRIu64 ",avg_ttl=0\r\n", name,
                                 counts->keys, counts->expiries);
    }
}

/* Every node takes writes, so each says that it is a master. */
void info_server(struct redis_call *call)
{
    const struct redis *redis = call->client->redis;
    const struct server *server = redis->server;
    const struct host_load load = host_load(server->host);
    struct buffer text = {0};
    info_section(call, &text, "Server",
                 "redis_version:" REDIS_VERSION
                 "\r\nredis_mode:standalone\r\nmoonclave_version:" MOONCLAVE_VERSION
                 "\r\nmoonclave_node:%s\r\nprocess_id:%d\r\nuptime_in_seconds:%" PRIu64,
                 server->options.id, (int)uv_os_getpid(),
                 (net_loop_ms(server->net) - server->started_ms) / 1000);
    info_section(call, &text, "Clients",
                 "connected_clients:%" PRIu64 "\r\nmaxclients:%zu\r\nblocked_clients:%" PRIu64,
                 redis->clients, server_clients_max(server), redis->blocked);
    info_section(call, &text, "Memory",
                 "used_memory:%" PRIu64 "\r\nmaxmemory:%" PRIu64 "\r\nmaxmemory_policy:noeviction",
                 load.state_bytes, load.state_bytes_max);
    info_section(call, &text, "Persistence", "loading:0\r\naof_enabled:1");
    info_section(call, &text, "Stats",
                 "total_connections_received:%" PRIu64 "\r\ntotal_commands_processed:%" PRIu64,
                 redis->last_id, server->metrics.extension_commands);
    info_section(call, &text, "Replication", "role:master\r\nmoonclave_is_leader:%d",
                 host_is_leader(server->host));
    info_section(call, &text, "Cluster", "cluster_enabled:0\r\nmoonclave_cluster:%016" PRIx64,
                 host_cluster(server->host));
    if (is_asked(call, "Keyspace")) info_keyspace(call->client->redis, &text);
    resp_verbatim(&call->out, buffer_slice(&text));
    buffer_deinit(&text);
}

/* WAIT reports the other nodes of a majority, because each write that was answered is on the disks
 * of a majority. */
void info_wait(struct redis_call *call)
{
    struct server *server = call->client->redis->server;
    struct slice member, role;
    int64_t number, voters = 0;
    uint32_t count = 0;
    if (!redis_integer(call, 1, &number) || !redis_integer(call, 2, &number)) return;
    buffer_clear(&server->scratch);
    host_members(server->host, &server->scratch);
    struct mp_reader reader = mp_reader_of(buffer_slice(&server->scratch));
    for (mp_read_array(&reader, &count); count > 0 && mp_skip(&reader, &member); count--)
        voters += mp_get_string(member, "role", &role) && slice_is_word(role, "voter");
    resp_integer(&call->out, voters / 2);
}
