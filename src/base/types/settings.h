/*
 * Every setting, in one table: name, default, least, most, unit, scope, whether it changes while running, and its help.
 * Command-line flags (--election-timeout-ms), the Lua config file (election_timeout_ms = ...), `moonclave config` and
 * the documentation are generated from it: adding a setting is adding a row.
 *
 * Scope NODE is this node's; REPLICATED is the cluster's, stored by INIT and changed through the log
 * (host/replica/settings.c). settings_rules.c says why some settings cannot change while running, or may only grow.
 *
 * Every node checks values and combinations of REPLICATED settings itself when it applies an entry. So those limits and
 * rules are frozen: changing them needs a new format level.
 */
#ifndef MOONCLAVE_BASE_TYPES_SETTINGS_H
#define MOONCLAVE_BASE_TYPES_SETTINGS_H

#include "base/buffer.h"
#include "base/error.h"

#include <stdbool.h>
#include <stdint.h>

/* clang-format off */
#define SETTINGS_TABLE(X) \
    /* name, default, least, most, unit, scope, live, help */ \
    X(election_timeout_ms,     1000, 20, 600000, "ms", NODE, false, "a follower starts an election when it has heard no leader for a random time between this and twice this") \
    X(heartbeat_ms,            100, 1, 60000, "ms", NODE, false, "how often an idle leader sends heartbeats; at most a third of election_timeout_ms") \
    X(append_bytes_max,        1048576, 1024, 67108864, "bytes", NODE, false, "entries in one append message") \
    X(append_window,           128, 1, 4096, "messages", NODE, true, "append messages in flight to one follower") \
    X(uncommitted_bytes_max,   67108864, 4096, 1073741824, "bytes", NODE, true, "proposals not yet committed; above this they are refused") \
    X(tail_bytes_max,          67108864, 0, 1073741824, "bytes", NODE, true, "newest entries kept in memory for followers that lack them") \
    X(leases,                  0, 0, 1, "0 or 1", NODE, false, "1: the leader's lease may answer reads that ask for it, if a majority of nodes has this set") \
    X(clock_drift_ppm,         10000, 0, 500000, "millionths", NODE, false, "how far any node's clock rate may be off: shortens leases") \
    X(follower_reads,          0, 0, 1, "0 or 1", NODE, true, "1: a follower asks the leader for an index and answers queries itself") \
    X(snapshot_log_bytes,      67108864, 1, 1099511627776, "bytes", NODE, true, "a snapshot is taken when the log since the last one is this large, and as large as that snapshot") \
    X(snapshot_idle_entries,   10000, 1, 1000000000, "entries", NODE, true, "an idle or stopping node takes a snapshot when a start would replay this many entries, and one per 2 KiB of the last snapshot") \
    X(trailing_entries,        10000, 0, 1000000000, "entries", NODE, true, "kept in the log before a snapshot's end, so that a slow follower needs no snapshot") \
    X(trailing_bytes,          67108864, 0, 1099511627776, "bytes", NODE, true, "about the most that those entries may take") \
    X(snapshot_chunk_bytes,    262144, 1, 8388608, "bytes", NODE, true, "snapshot data in one message to a follower") \
    X(snapshot_window,         8, 1, 1024, "messages", NODE, true, "chunks of a snapshot in flight to one follower") \
    X(disk_retry_ms,           500, 1, 60000, "ms", NODE, true, "how often a write refused by a full disk is tried again") \
    X(slow_disk_ms,            250, 1, 600000, "ms", NODE, true, "a disk write that takes this long causes an event; a leader with such writes may hand over leadership") \
    X(slow_apply_ms,           100, 1, 600000, "ms", NODE, true, "applying an entry that takes this long causes an event") \
    X(compare_states,          1, 0, 1, "0 or 1", NODE, true, "1: check this node's state against its hash and against the other nodes, and repair it if it differs") \
    X(events_max,              1024, 16, 65536, "events", NODE, false, "newest events kept for clients that listen") \
    X(request_timeout_ms,      5000, 1, 600000, "ms", NODE, true, "how long a request waits before its outcome is reported as unknown") \
    X(stop_timeout_ms,         10000, 1, 600000, "ms", NODE, true, "how long a graceful stop may take") \
    X(entry_bytes_max,         2097152, 1024, 15728640, "bytes", NODE, false, "one command, encoded") \
    X(waiting_max,             100000, 1, 10000000, "requests", NODE, true, "requests waiting on this node; above this they are refused") \
    X(waiting_bytes_max,       268435456, 65536, 4294967296, "bytes", NODE, true, "bytes of requests waiting on this node; above this they are refused") \
    X(clients_max,             20000, 1, 1000000, "connections", NODE, true, "client connections; above this only operators' requests are served") \
    X(client_queue_bytes_max,  67108864, 65536, 1073741824, "bytes", NODE, true, "unsent answers to one client; above this its requests are not read") \
    X(peer_queue_bytes_max,    67108864, 65536, 1073741824, "bytes", NODE, true, "unsent messages to one node; above this they are dropped (Raft sends them again)") \
    X(frame_bytes_max,         16777216, 65536, 1073741824, "bytes", NODE, false, "one frame or RPC message") \
    X(http_head_bytes_max,     65536, 1024, 1048576, "bytes", NODE, true, "the request line and headers of one HTTP request") \
    X(http_body_bytes_max,     8388608, 1024, 1073741824, "bytes", NODE, true, "the body of one HTTP request") \
    X(policy_interval_ms,      1000, 0, 600000, "ms", NODE, false, "how often a leader applies the membership policy; 0: no policy, and a node that joins votes once it has caught up") \
    X(policy_stable_ms,        10000, 0, 86400000, "ms", NODE, false, "the default policy: a learner votes once it has been healthy for this long") \
    X(policy_lag_max,          1000, 0, 1000000000, "entries", NODE, false, "the default policy: a learner that lacks more is not ready to vote") \
    X(policy_dead_ms,          86400000, 1, 2592000000, "ms", NODE, false, "the default policy: a server that is silent for this long is removed, if enough healthy voters remain") \
    X(policy_voters_min,       3, 1, 100, "voters", NODE, false, "no policy removes a voter if fewer than this would remain") \
    X(http_idle_ms,            60000, 100, 3600000, "ms", NODE, true, "an HTTP connection that sends no request for this long is closed") \
    X(api_workers,             1, 0, 32, "processes", NODE, false, "processes that run api.lua; 0: its routes are not served") \
    X(api_stall_ms,            5000, 100, 600000, "ms", NODE, true, "a worker that computes or blocks for this long without a break is replaced") \
    X(api_memory_max,          2147483648, 33554432, 1099511627776, "bytes", NODE, false, "memory of one worker; Lua may use half of it") \
    X(api_files_max,           4096, 32, 1048576, "files", NODE, false, "open files and sockets of one worker") \
    X(command_steps_max,       50000000, 1000, 100000000000, "VM instructions", REPLICATED, true, "budget of one command or query") \
    X(command_memory_max,      268435456, 1048576, 17179869184, "bytes", REPLICATED, true, "Lua values that one command may hold") \
    X(migrate_steps_max,       2000000000, 1000, 100000000000, "VM instructions", REPLICATED, true, "budget of a new version's migrate") \
    X(migrate_memory_max,      1073741824, 1048576, 17179869184, "bytes", REPLICATED, true, "Lua values that migrate may hold, and bytes of the state that it may write") \
    X(block_bytes_max,         16777216, 65536, 1073741824, "bytes", REPLICATED, true, "one Lua string, and one result") \
    X(session_timeout_ms,      3600000, 1000, 2592000000, "ms", REPLICATED, true, "a session that is unused for this long, by the replicated clock, expires") \
    X(session_window,          128, 1, 4096, "replies", REPLICATED, true, "newest replies kept for each session, which also limits its commands in flight") \
    X(sessions_max,            10000, 1, 1000000, "sessions", REPLICATED, true, "sessions open at once; above this opening one is refused") \
    X(session_bytes_max,       268435456, 65536, 17179869184, "bytes", REPLICATED, true, "replies kept in sessions; above this their new commands are refused") \
    X(idempotency_timeout_ms,  86400000, 1000, 2592000000, "ms", REPLICATED, true, "how long an idempotency key is kept, at least, by the replicated clock") \
    X(idempotency_keys_max,    250000, 1, 10000000, "keys", REPLICATED, true, "idempotency keys kept at once; above this new ones are refused") \
    X(idempotency_bytes_max,   67108864, 65536, 17179869184, "bytes", REPLICATED, true, "keys and replies kept for them; above this new ones are refused") \
    X(state_bytes_max,         0, 0, 1099511627776, "bytes", REPLICATED, true, "memory that the app's state may take; above this, commands that add to it are refused. 0: no limit. By default a new cluster uses what its smallest node has room for")
/* clang-format on */

enum setting_scope { SETTING_NODE, SETTING_REPLICATED };

struct settings {
#define X(name, initial, least, most, unit, scope, live, help) uint64_t name;
    SETTINGS_TABLE(X)
#undef X
};

enum {
#define X(name, initial, least, most, unit, scope, live, help) SETTING_PLACE_##name,
    SETTINGS_TABLE(X)
#undef X
        SETTINGS_COUNT
};

struct setting_row {
    const char *name;
    uint64_t initial, least, most;
    const char *unit;
    enum setting_scope scope;
    bool live;
    const char *help;
};

void settings_init(struct settings *settings);              /* every default */
const struct setting_row *settings_rows(unsigned *count);   /* the table, in order */
const struct setting_row *settings_after(const char *name); /* the next by name, from "" on; null after the last */
const struct setting_row *settings_find(const char *name);  /* `-` and `_` are alike; null: no such setting */
unsigned settings_place(const struct setting_row *row);     /* its position in the table, from 0 */
uint64_t settings_get(const struct settings *settings, const struct setting_row *row);
/* USAGE: no such setting (with a suggestion), or not within its limits. */
enum error_code settings_set(struct settings *settings, const char *name, uint64_t value, struct error *error);

/* Parses a value from the command line, the config file or a request: an integer in the setting's own unit; or with a
 * suffix: B KiB MiB GiB TiB for bytes, ms s min h d for times; `default`; for 0 or 1 also true, false, on, off.
 * Ambiguous suffixes (KB, k, m) are refused. */
enum error_code settings_set_text(struct settings *settings, const char *name, const char *text, struct error *error);
/* Formats a value in the largest exact unit: "64MiB", "1500ms", "128". Returns out. */
#define SETTING_TEXT_MAX 32
const char *settings_format(const struct setting_row *row, uint64_t value, char out[SETTING_TEXT_MAX]);

/* ---- rules ---- */

/* Refuses unsafe combinations, with the reason: a heartbeat too slow for the election timeout, for example. */
enum error_code settings_check(const struct settings *settings, struct error *error);
/* May `before` change to `after` while the cluster is running? USAGE with the reason. Checks only the rules of
 * settings_check that involve a changed setting; with `replicated` only those between replicated settings, so that
 * every node decides the same. Does not check whether a setting is live. */
enum error_code settings_check_change(const struct settings *before, const struct settings *after, bool replicated,
                                      struct error *error);
/* The same, but settings that may only grow are allowed to shrink. */
enum error_code settings_check_combinations(const struct settings *before, const struct settings *after,
                                            bool replicated, struct error *error);
/* Why the setting cannot change while running, for people; null: it can. */
const char *settings_why_fixed(const struct setting_row *row);

/* ---- several settings ---- */

/* Copies the settings of one scope. */
void settings_take(struct settings *to, const struct settings *from, enum setting_scope scope);

/* Some settings and their values. Zero-initialise. */
struct settings_change {
    struct settings values; /* of those named */
    bool named[SETTINGS_COUNT];
    unsigned count;
    struct slice revoked; /* the name of the revoked tokens; empty: none. Borrowed from the payload */
};
/* Adds a setting, given as `text` or, if that is null, as `number`. USAGE: as above, or a duplicate. */
enum error_code settings_change_add(struct settings_change *change, const char *name, const char *text, uint64_t number,
                                    struct error *error);
void settings_change_make(const struct settings_change *change, struct settings *settings);

/* Where a value comes from. */
enum setting_source {
    SETTING_DEFAULT,
    SETTING_FILE,    /* the config file */
    SETTING_FLAG,    /* the command line */
    SETTING_CLUSTER, /* INIT: when the cluster was created */
    SETTING_CHANGED, /* while running */
};
#define SETTING_SOURCES 5
const char *settings_source_name(enum setting_source source); /* "default", "file", ... */
struct setting_sources {
    uint8_t of[SETTINGS_COUNT]; /* by place */
};

#endif
