/*
 * Every limit that a running service can grow into, in one table. A row yields the metrics
 * `limit_used` and `limit_max`, an entry in the status, a warning in the health report from
 * LIMIT_WARN_PERCENT on, and the end of the error message. spec/system/node/limits has a
 * scenario for each row.
 *
 * A limit with the scope REQUEST applies to each call, and reports the most that a successful call
 * has used recently. The health report omits it, because any client can come close to such a limit
 * without harm to the others.
 */
#ifndef MOONCLAVE_BASE_LIMITS_H
#define MOONCLAVE_BASE_LIMITS_H

#include <stddef.h>
#include <stdint.h>

#define LIMIT_WARN_PERCENT 80
#define LIMIT_PEAK_US      UINT64_C(120000000) /* A peak is reported for one to two such periods. */

/* clang-format off */
/* The endings of remedies. They are also used in the errors of limits that only a single request
 * can exceed, which have no row. */
#define OR_RAISE(setting) ", or raise the limit with `moonclave config set " #setting "=...`"
#define OR_RAISE_ON_NODE(setting) \
    ", or raise the limit on each node with `moonclave config set " #setting "=... --addr NODE`"
/* The rows are sorted by name. Their comments become guide/limits.md. */
#define LIMITS_TABLE(X) \
    /* constant, name, scope, unit, what the limit counts, the remedy, the setting */ \
    /** This covers TLS handshakes, incoming and waiting requests, unsent responses, the results of
     * live queries, and the socket buffers of clients without a token. At the limit, large requests
     * and results get 429 `overloaded`, and clients that have stopped reading or sending are
     * disconnected. A token may hold its share of the buffers, a user a quarter, and one connection
     * an eighth. */ \
    X(CLIENT_MEMORY,    "client_memory",    NODE,    BYTES, "the requests and unsent answers of clients", "Send and fetch less data at a time" OR_RAISE_ON_NODE(client_memory_max), "client_memory_max") \
    /** A larger one gets 413 `too_large`. An [import](data.md) may exceed the limit. */ \
    X(COMMAND_SIZE,     "command_size",     REQUEST, BYTES, "the size of one command or query", "Send the data in several commands" OR_RAISE_ON_NODE(entry_bytes_max), "entry_bytes_max") \
    /** This also bounds the command's memory. A command that exceeds the limit fails and changes
     * nothing. */ \
    X(COMMAND_STEPS,    "command_steps",    REQUEST, COUNT, "the Lua instructions of one command", "Do the work in several calls" OR_RAISE(command_steps_max), "command_steps_max") \
    /** This covers all ports and streams, and is also capped by the limit on open files (`ulimit
     * -Hn`). A further client gets 503 `overloaded`, unless the node can close a connection that is
     * idle or has a lower role. Each client has a share. */ \
    X(CONNECTIONS,      "connections",      NODE,    COUNT, "client connections", "Close unused connections" OR_RAISE_ON_NODE(clients_max), "clients_max") \
    /** When [space runs low](failures.md), commands that add data get status 507. */ \
    X(DISK,             "disk",             NODE,    BYTES, "disk space for two snapshots, the log and the reserve", "Delete what is not needed, or give the node more disk space", NULL) \
    /** The minimum time is `idempotency_min_ms`. At the limit, new keys get 429
     * `overloaded`. Each client has [a share](capacity.md#shares-of-idempotency-keys), and all
     * anonymous clients together get half. */ \
    X(IDEMPOTENCY_KEYS, "idempotency_keys", CLUSTER, BYTES, "idempotency keys within their minimum time", "Send fewer commands with a key" OR_RAISE(idempotency_bytes_max), "idempotency_bytes_max") \
    /** The limit is half of the setting, and also covers tracking the data that the queries read. A
     * live query that does not fit gets 429 `overloaded`. Each client has a share. */ \
    X(LIVE_RESULTS,     "live_results",     NODE,    BYTES, "the results of live queries", "Follow fewer or smaller queries" OR_RAISE_ON_NODE(client_memory_max), "client_memory_max") \
    /** A query that exceeds the limit fails. */ \
    X(QUERY_MEMORY,     "query_memory",     REQUEST, BYTES, "the Lua values of one query", "Hold fewer values at once" OR_RAISE(query_memory_max), "query_memory_max") \
    /** A query that exceeds the limit fails. */ \
    X(QUERY_STEPS,      "query_steps",      REQUEST, COUNT, "the Lua instructions of one query", "Do the work in several calls" OR_RAISE(query_steps_max), "query_steps_max") \
    /** At the limit, idle sessions are evicted, as for `sessions`. */ \
    X(SESSION_REPLIES,  "session_replies",  CLUSTER, BYTES, "the replies kept in recently used sessions", "Close unused sessions" OR_RAISE(session_bytes_max), "session_bytes_max") \
    /** At the limit, idle [sessions](http.md#sessions) are evicted. If none is idle, the request
     * gets 429 `overloaded`. A token that has filled its share evicts idle sessions, but not those
     * of a client that holds less. */ \
    X(SESSIONS,         "sessions",         CLUSTER, COUNT, "recently used sessions", "Close unused sessions" OR_RAISE(sessions_max), "sessions_max") \
    /** When [the state is full](failures.md), commands that add to it get 507 `state_full`. */ \
    X(STATE,            "state",            CLUSTER, BYTES, "the app's state", "Delete what is not needed" OR_RAISE(state_bytes_max), "state_bytes_max") \
    /** At the limit, new commands wait or get 429 `overloaded`. */ \
    X(UNCOMMITTED,      "uncommitted",      NODE,    BYTES, "entries that are not committed yet", "Start the missing nodes, send commands more slowly" OR_RAISE_ON_NODE(uncommitted_bytes_max), "uncommitted_bytes_max") \
    /** A command or query that exceeds the limit fails and changes nothing. */ \
    X(VALUE_SIZE,       "value_size",       REQUEST, BYTES, "the size of one string or result", "Handle the data in smaller pieces" OR_RAISE(value_bytes_max), "value_bytes_max") \
    /** Further requests get 429 `overloaded`. Each client has a share of the number and size of the
     * waiting commands, queries and live queries, on its own node and on the leader. A user also
     * has `user_rate_max` and `user_streams_max`. */ \
    X(WAITING_REQUESTS, "waiting_requests", NODE,    COUNT, "requests that wait for an answer", "Send requests more slowly" OR_RAISE_ON_NODE(waiting_requests_max), "waiting_requests_max") \
    /** The limit is half of the setting, and includes uncollected garbage. At the limit, the
     * request fails and the worker process is replaced. */ \
    X(WORKER_MEMORY,    "worker_memory",    NODE,    BYTES, "the Lua values of api.lua in one worker", "Look for a table that only grows" OR_RAISE_ON_NODE(api_memory_max), "api_memory_max")
/* clang-format on */

enum limit {
#define X(constant, ...) LIMIT_##constant,
    LIMITS_TABLE(X)
#undef X
        LIMITS_COUNT
};

/* The use of one limit, in the unit of its row. */
struct limit_use {
    uint64_t used, max; /* max 0: there is no limit */
};

/* The use of all limits. Each layer fills in its own rows. */
struct limits {
    struct limit_use of[LIMITS_COUNT];
};

/* Returns the remedy for reaching the limit, as a sentence without a period. */
const char *limit_way_out(enum limit limit);
/* Returns the name of the setting that raises the limit, or null. */
const char *limit_setting(enum limit limit);
bool limit_is_near(struct limit_use use); /* true from LIMIT_WARN_PERCENT on */
/* Adds {max, used} to a map, under the name of the limit. A limit that is near also gets its
 * `scope`, "node", "cluster" or "request", and a `warning` without a subject: "uses 85% of the
 * limit ...". */
struct mp_map;
void limit_write_status(enum limit limit, struct limit_use use, struct mp_map *limits);

/* The largest recent value of something that varies from call to call. Zero-initialise it. */
struct limit_peak {
    uint64_t period;            /* counts periods of LIMIT_PEAK_US on the monotonic clock */
    uint64_t current, previous; /* the largest values of that period and of the one before */
};

void limit_peak_add(struct limit_peak *peak, uint64_t value, uint64_t now_us);
uint64_t limit_peak_get(struct limit_peak peak, uint64_t now_us);

#endif
