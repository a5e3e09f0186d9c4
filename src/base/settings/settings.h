/*
 * Every setting, in one table: name, default, min, max, unit, scope, whether it changes while
 * running, its stability, and its help. Command-line flags (--election-timeout-ms), the Lua config
 * file (election_timeout_ms = ...), `moonclave config` and the documentation are generated from it:
 * adding a setting is adding a row.
 *
 * A STABLE setting keeps its name, unit and meaning in later releases (the guide's page on
 * stability). An EXPERIMENTAL setting may change or disappear, so no error may advise changing it,
 * and a command line, config file or request that sets it must also say `experimental`. Values
 * from the log, a snapshot or a backup are accepted without that.
 *
 * Scope NODE is this node's; REPLICATED is the cluster's, stored by INIT and changed through the
 * log (replicated/replica/cluster.c). rules.c says why some settings cannot change while
 * running.
 *
 * Every node checks values and combinations of REPLICATED settings itself when it applies an entry.
 * So those limits and rules are frozen: changing them needs a new level. Their defaults are
 * frozen too, because INIT and snapshots omit a setting that has its default. A new REPLICATED
 * setting goes after the others, and can be set only from a new level on (settings_level).
 */
#ifndef MOONCLAVE_BASE_SETTINGS_SETTINGS_H
#define MOONCLAVE_BASE_SETTINGS_SETTINGS_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/level.h"

#include <stdint.h>

/* clang-format off */
#define SETTINGS_TABLE(X) \
    /* name, default, min, max, unit, scope, live, stability, help */ \
    X(election_timeout_ms,     1000, 20, 600000, "ms", NODE, false, STABLE, "a follower starts an election after a random time between this and twice this without contact to a leader") \
    X(heartbeat_ms,            100, 1, 60000, "ms", NODE, false, STABLE, "how often an idle leader sends heartbeats; at most a third of election_timeout_ms") \
    X(append_bytes_max,        1048576, 1024, 67108864, "bytes", NODE, false, EXPERIMENTAL, "maximum size of the entries in one append message") \
    X(append_window,           128, 1, 4096, "messages", NODE, true, EXPERIMENTAL, "maximum number of append messages in flight to one follower") \
    X(uncommitted_bytes_max,   67108864, 4096, 1073741824, "bytes", NODE, true, STABLE, "maximum size of the entries that are not yet committed; further commands wait, and are rejected if commits make no room") \
    X(log_cache_bytes_max,     67108864, 0, 1073741824, "bytes", NODE, true, EXPERIMENTAL, "memory for the newest log entries, so that followers catch up without disk reads") \
    X(lease_reads,             0, 0, 1, "0 or 1", NODE, false, STABLE, "1: reads with lease consistency use the leader's lease, if a majority of nodes has this set") \
    X(clock_drift_ppm,         10000, 0, 500000, "millionths", NODE, false, EXPERIMENTAL, "maximum error of any node's clock rate; a higher value shortens the leader's lease") \
    X(follower_reads,          1, 0, 1, "0 or 1", NODE, true, EXPERIMENTAL, "1: a follower answers queries itself, unless it lags; 0: it forwards them to the leader, and no long query is handed to or from this node") \
    X(snapshot_log_bytes,      67108864, 1, 1099511627776, "bytes", NODE, true, STABLE, "take a snapshot when the log since the last snapshot is larger than this and than that snapshot") \
    X(snapshot_idle_entries,   10000, 1, 1000000000, "entries", NODE, true, EXPERIMENTAL, "an idle or stopping node takes a snapshot when a start would replay this many entries, and one per 2 KiB of the last snapshot") \
    X(trailing_entries,        10000, 0, 1000000000, "entries", NODE, true, EXPERIMENTAL, "log entries kept after a snapshot, so that a slow follower can catch up without the snapshot") \
    X(trailing_bytes,          67108864, 0, 1099511627776, "bytes", NODE, true, EXPERIMENTAL, "approximate maximum size of the trailing entries") \
    X(history_bytes,           67108864, 0, 1099511627776, "bytes", NODE, true, EXPERIMENTAL, "the older snapshot and its log are kept for replays until the log after the newest snapshot is this long") \
    X(snapshot_chunk_bytes,    262144, 1, 8388608, "bytes", NODE, true, EXPERIMENTAL, "size of the chunks in which a snapshot is sent to a follower") \
    X(snapshot_window,         8, 1, 1024, "messages", NODE, true, EXPERIMENTAL, "maximum number of snapshot chunks in flight to one follower") \
    X(disk_reserve_bytes,      67108864, 4096, 1099511627776, "bytes", NODE, true, STABLE, "disk space that must stay free besides that of the next snapshot; with less, a leader rejects commands that add data") \
    X(disk_retry_ms,           500, 1, 60000, "ms", NODE, true, EXPERIMENTAL, "how often a write is retried while the disk is full") \
    X(slow_disk_ms,            250, 1, 600000, "ms", NODE, true, EXPERIMENTAL, "a disk write that takes this long causes an event; a leader with such writes may transfer leadership") \
    X(slow_apply_ms,           100, 1, 600000, "ms", NODE, true, EXPERIMENTAL, "an entry that takes this long to apply causes an event") \
    X(slow_call_ms,            500, 1, 600000, "ms", NODE, true, EXPERIMENTAL, "a route, query or SELECT that takes this long is logged") \
    X(query_samples,           1, 0, 1, "0 or 1", NODE, true, STABLE, "1: keep some recent calls of each query in memory, with their arguments and users, so that the dry run of a deploy can repeat them") \
    X(compare_states,          1, 0, 1, "0 or 1", NODE, true, EXPERIMENTAL, "1: check this node's state against its hash and against the other nodes, and repair it if it differs") \
    X(initial_level,           0, 0, 255, "level", NODE, false, EXPERIMENTAL, "the highest compatibility level at which a new cluster starts; 0: the highest that all its nodes support") \
    X(events_max,              1024, 16, 65536, "events", NODE, false, EXPERIMENTAL, "how many of the newest events are kept for clients") \
    X(request_timeout_ms,      5000, 1, 600000, "ms", NODE, true, STABLE, "how long a request waits before its outcome is reported as unknown") \
    X(stop_timeout_ms,         10000, 1, 600000, "ms", NODE, true, STABLE, "how long running actions may continue after SIGTERM or a deploy, and then how long a graceful stop may take") \
    X(stop_delay_ms,           0, 0, 600000, "ms", NODE, true, STABLE, "after SIGTERM the node fails /readyz but serves for this long, and then until the cluster keeps its majority without it; 0: it stops at once") \
    X(entry_bytes_max,         2097152, 1024, 15728640, "bytes", NODE, true, STABLE, "maximum size of one encoded command") \
    X(waiting_requests_max,    100000, 1, 10000000, "requests", NODE, true, STABLE, "maximum number of requests that wait on this node; further requests are rejected") \
    X(client_memory_max,       536870912, 65536, 68719476736, "bytes", NODE, true, STABLE, "memory for the requests and unsent answers of all clients; one connection may hold an eighth of it, and one user a quarter. By default at most an eighth of the node's memory") \
    X(clients_max,             20000, 1, 1000000, "connections", NODE, true, STABLE, "maximum number of client connections; above this only operators' requests are served") \
    X(user_body_bytes_max,     65536, 1024, 1073741824, "bytes", NODE, true, STABLE, "maximum size of the body of a request from a user or an anonymous client, after decompression") \
    X(user_rate_max,           50, 0, 100000, "requests", NODE, true, STABLE, "requests per second that one user or anonymous address may send to this node, and ten times as many at once; each KiB counts as a further request. 0: no limit") \
    X(user_stream_ms,          60000, 100, 86400000, "ms", NODE, true, EXPERIMENTAL, "the live query of a user or anonymous client ends after this long, and its client connects again; so signing out ends it") \
    X(user_streams_max,        500, 1, 1000000, "streams", NODE, true, STABLE, "maximum number of live queries and streams that one user or anonymous address has on this node") \
    X(peer_queue_bytes_max,    67108864, 65536, 1073741824, "bytes", NODE, true, EXPERIMENTAL, "maximum size of the unsent messages to one node; further messages are dropped, and Raft sends them again") \
    X(frame_bytes_max,         17825792, 65536, 1073741824, "bytes", NODE, false, EXPERIMENTAL, "maximum size of one message between nodes, and of one msgpack-RPC message") \
    X(http_header_bytes_max,   65536, 1024, 1048576, "bytes", NODE, true, STABLE, "maximum size of the request line and headers of an HTTP request. A change applies to new connections") \
    X(http_body_bytes_max,     8388608, 1024, 1073741824, "bytes", NODE, true, STABLE, "maximum size of the body of an HTTP request. A change applies to new connections") \
    X(http_idle_ms,            60000, 100, 3600000, "ms", NODE, true, EXPERIMENTAL, "an HTTP connection that sends no request for this long is closed") \
    X(api_workers,             1, 0, 32, "processes", NODE, false, STABLE, "number of processes that run api.lua; 0: its routes are not served") \
    X(api_stall_ms,            5000, 100, 600000, "ms", NODE, true, STABLE, "a worker that does not respond for this long is restarted") \
    X(api_memory_max,          2147483648, 33554432, 1099511627776, "bytes", NODE, true, STABLE, "memory limit of one worker; Lua may use half of it. A change replaces the workers. By default at most a quarter of the node's memory, or 192 MiB") \
    X(api_files_max,           4096, 32, 1048576, "files", NODE, true, EXPERIMENTAL, "maximum number of open files and sockets of one worker. A change replaces the workers") \
    X(command_steps_max,       10000000, 1000, 100000000000, "VM instructions", REPLICATED, true, STABLE, "maximum number of Lua instructions of one command. It also bounds the command's memory, at 80 bytes for each") \
    X(migrate_steps_max,       200000000, 1000, 100000000000, "VM instructions", REPLICATED, true, STABLE, "maximum number of Lua instructions of the app's migrate function") \
    X(query_steps_max,         200000000, 1000, 100000000000, "VM instructions", REPLICATED, true, STABLE, "maximum number of Lua instructions of one query") \
    X(query_memory_max,        268435456, 1048576, 17179869184, "bytes", REPLICATED, true, STABLE, "maximum memory for the Lua values of one query") \
    X(value_bytes_max,         16777216, 65536, 1073741824, "bytes", REPLICATED, true, STABLE, "maximum size of one Lua string, and of one result") \
    X(session_timeout_ms,      3600000, 1000, 2592000000, "ms", REPLICATED, true, EXPERIMENTAL, "a session expires when it is unused for this long") \
    X(session_window,          128, 1, 4096, "replies", REPLICATED, true, EXPERIMENTAL, "how many of the newest replies each session keeps; also the limit on its commands in flight") \
    X(sessions_max,            10000, 1, 1000000, "sessions", REPLICATED, true, STABLE, "maximum number of open sessions; a further one evicts the session that has been idle longest") \
    X(session_bytes_max,       268435456, 1024, 17179869184, "bytes", REPLICATED, true, STABLE, "maximum size of the replies kept in all sessions; above this, the sessions that have been idle longest are evicted") \
    X(idempotency_min_ms,      300000, 1000, 2592000000, "ms", REPLICATED, true, STABLE, "every idempotency key is kept for at least this long") \
    X(idempotency_max_ms,      86400000, 1000, 2592000000, "ms", REPLICATED, true, EXPERIMENTAL, "while there is capacity, an idempotency key is kept for this long") \
    X(idempotency_bytes_max,   167772160, 1024, 17179869184, "bytes", REPLICATED, true, STABLE, "memory for idempotency keys and their replies; the oldest keys make room for new ones. By default a new cluster takes at most a sixteenth of its smallest node's memory") \
    X(state_bytes_max,         0, 0, 1099511627776, "bytes", REPLICATED, true, STABLE, "maximum memory for the app's state; commands that would exceed it are rejected. 0: no limit. By default a new cluster chooses a limit that fits its smallest node") \
    X(policy_interval_ms,      1000, 1, 600000, "ms", REPLICATED, true, STABLE, "how often the leader asks the membership policy for its plan, and takes a step towards it") \
    X(policy_stable_ms,        10000, 0, 86400000, "ms", REPLICATED, true, STABLE, "a member is stable after it has been healthy for this long, and may lose its vote after it has been silent for this long") \
    X(policy_dead_ms,          86400000, 1, 2592000000, "ms", REPLICATED, true, STABLE, "a policy can remove a member only after it has been silent for this long") \
    X(policy_voters_min,       3, 1, 100, "voters", REPLICATED, true, STABLE, "no policy takes a vote away if fewer voters than this would remain") \
    X(policy_paused,           0, 0, 1, "0 or 1", REPLICATED, true, EXPERIMENTAL, "1: the membership policy is paused; `moonclave member pause` and `resume` set this")
/* clang-format on */

enum setting_scope { SETTING_NODE, SETTING_REPLICATED };
enum setting_stability { SETTING_STABLE, SETTING_EXPERIMENTAL };

struct settings {
#define X(name, ...) uint64_t name;
    SETTINGS_TABLE(X)
#undef X
    /* The cluster's compatibility level, and by default this program's newest. It has no row, but
     * is copied with the REPLICATED settings. */
    uint64_t level;
};

enum {
#define X(name, ...) SETTING_INDEX_##name,
    SETTINGS_TABLE(X)
#undef X
        SETTINGS_COUNT
};

struct setting_row {
    const char *name;
    uint64_t initial, min, max;
    const char *unit;
    enum setting_scope scope;
    bool live;
    enum setting_stability stability;
    const char *help;
};

void settings_init(struct settings *settings);            /* sets all defaults */
const struct setting_row *settings_rows(unsigned *count); /* the table, in order */
/* the next row in alphabetical order, starting from ""; null after the last */
const struct setting_row *settings_next_by_name(const char *name);
/* Returns the row of a setting, or null if there is none. A `-` in the name matches `_`. */
const struct setting_row *settings_find(const char *name);
unsigned settings_index(const struct setting_row *row); /* its position in the table, from 0 */
/* Returns the lowest compatibility level at which a setting may differ from its default. */
uint32_t settings_level(const struct setting_row *row);
/* Returns true for the settings of the membership policy. They belong to the members, as pins and
 * drains do, so a restore does not change them. */
bool settings_is_of_policy(const struct setting_row *row);
uint64_t settings_get(const struct settings *settings, const struct setting_row *row);
/* Sets one value. Returns USAGE if there is no such setting (the message may suggest one), or if
 * the value is out of range. */
enum error_code settings_set(struct settings *settings, const char *name, uint64_t value,
                             struct error *error);
/* Lowers the defaults of the NODE settings that use memory to what a node with `memory_bytes` can
 * afford, for this whole process. Also lowers them in `settings`, unless `sources` says that they
 * were given explicitly. Does nothing if `memory_bytes` is 0. */
struct setting_sources;
void settings_fit_memory(struct settings *settings, const struct setting_sources *sources,
                         uint64_t memory_bytes);
/* Lowers the REPLICATED settings in the same way, but only in `settings`, and chooses
 * state_bytes_max. This is for a new cluster, whose smallest node has `memory_bytes`. */
void settings_fit_cluster(struct settings *settings, const struct setting_sources *sources,
                          uint64_t memory_bytes);
/* Returns the bytes that a node needs to reach the main limits on memory all at once. */
uint64_t settings_memory_needed(const struct settings *settings);

/* Parses and sets a value from the command line, the config file or a request. The text is
 * `default`, an integer in the setting's own unit, or an integer with a suffix: B, KiB, MiB, GiB or
 * TiB for bytes, and ms, s, min, h or d for times. A setting that is 0 or 1 also accepts true,
 * false, on and off. Ambiguous suffixes (KB, k, m) are rejected with USAGE. */
enum error_code settings_set_text(struct settings *settings, const char *name, const char *text,
                                  struct error *error);
/* Formats a value in the largest exact unit: "64MiB", "1500ms", "128". Returns out. */
#define SETTING_TEXT_MAX 32
const char *settings_format(const struct setting_row *row, uint64_t value,
                            char out[SETTING_TEXT_MAX]);

/* ---- rules ---- */

/* Returns USAGE with the reason if the combination of settings is unsafe, for example a heartbeat
 * that is too slow for the election timeout. */
enum error_code settings_check(const struct settings *settings, struct error *error);
/* Checks that `before` may change to `after` while the cluster is running, and returns USAGE with
 * the reason if not. Only the rules of settings_check that involve a changed setting are checked.
 * With `replicated`, only rules between replicated settings are checked, so that every node makes
 * the same decision. Does not check whether a setting is live. */
enum error_code settings_check_change(const struct settings *before, const struct settings *after,
                                      bool replicated, struct error *error);
/* Returns the size of the largest entry that the settings besides entry_bytes_max allow. */
uint64_t settings_entry_bytes_limit(const struct settings *settings);
/* Returns a message that says why the setting cannot change while running, or null if it can. */
const char *settings_why_fixed(const struct setting_row *row);

/* ---- several settings ---- */

/* Copies the settings of one scope. */
void settings_copy_scope(struct settings *to, const struct settings *from,
                         enum setting_scope scope);

/* New values for some of the settings. Initialize it with zeros. */
struct settings_change {
    struct settings values; /* valid where `named` is true */
    bool named[SETTINGS_COUNT];
    unsigned count;
    /* the name of the revoked tokens; empty: none. Borrowed from the payload */
    struct slice revoked;
};
/* Adds a setting, given as `text` or, if that is null, as `number`. Returns USAGE as
 * settings_set_text does, or if the setting is already in `change`. */
enum error_code settings_change_add(struct settings_change *change, const char *name,
                                    const char *text, uint64_t number, struct error *error);
/* Copies the named values into `settings`. */
void settings_change_apply(const struct settings_change *change, struct settings *settings);

/* Where a value comes from. */
enum setting_source {
    SETTING_DEFAULT,
    SETTING_FILE,    /* the config file */
    SETTING_FLAG,    /* the command line */
    SETTING_CLUSTER, /* INIT: when the cluster was created */
    SETTING_CHANGED, /* while running */
};
const char *settings_source_name(enum setting_source source); /* "default", "file", ... */
struct setting_sources {
    uint8_t of[SETTINGS_COUNT]; /* enum setting_source, by settings_index */
};

#endif
