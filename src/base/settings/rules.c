/*
 * Unsafe combinations of settings, and settings that cannot change while running. Rules
 * between REPLICATED settings are frozen (settings.h).
 */
#include "base/settings/settings.h"

#include <inttypes.h>
#include <stddef.h>
#include <string.h>

/* The bytes of a frame besides the entry or request that it carries: its header, ids, terms and
 * indexes. */
#define FRAME_OVERHEAD 4096
/* The bytes of a frame besides a snapshot chunk: the metadata, with the configuration of a large
 * cluster. */
#define CHUNK_OVERHEAD 32768

/* `large` must be at least `factor` times `small`, plus `overhead`. */
static const struct rule {
    const char *large, *small;
    uint64_t factor, overhead;
    const char *why; /* after "it must be at least N" */
} rules[] = {
    {"election_timeout_ms", "heartbeat_ms", 3, 0, NULL},
    {"frame_bytes_max", "entry_bytes_max", 1, FRAME_OVERHEAD,
     "to hold one entry of entry_bytes_max"},
    {"frame_bytes_max", "append_bytes_max", 1, FRAME_OVERHEAD,
     "to hold one append of append_bytes_max"},
    {"frame_bytes_max", "snapshot_chunk_bytes", 1, CHUNK_OVERHEAD,
     "to hold one piece of a snapshot of snapshot_chunk_bytes"},
    {"peer_queue_bytes_max", "entry_bytes_max", 1, FRAME_OVERHEAD,
     "to hold one message to another node (entry_bytes_max), or it would always be dropped"},
    {"peer_queue_bytes_max", "append_bytes_max", 1, FRAME_OVERHEAD,
     "to hold one message to another node (append_bytes_max), or it would always be dropped"},
    {"peer_queue_bytes_max", "snapshot_chunk_bytes", 1, CHUNK_OVERHEAD,
     "to hold one message to another node (snapshot_chunk_bytes), or it would always be dropped"},
    {"uncommitted_bytes_max", "entry_bytes_max", 1, FRAME_OVERHEAD,
     "to hold one entry of entry_bytes_max, or it would always be rejected"},
    {"client_memory_max", "entry_bytes_max", 1, FRAME_OVERHEAD,
     "to hold one request of entry_bytes_max, or it would always be rejected"},
    {"query_memory_max", "value_bytes_max", 1, 0, "to hold one value of value_bytes_max"},
    {"session_timeout_ms", "request_timeout_ms", 1, 0,
     "(request_timeout_ms), or a session may expire while a request waits in it"},
    {"policy_dead_ms", "policy_stable_ms", 1, 0,
     "(policy_stable_ms), or a short outage removes a member for good. A number without a unit "
     "is in milliseconds: for an hour, write 1h"},
};
#define RULES (sizeof rules / sizeof *rules)

/* Settings that are not live, with the reason. */
static const struct {
    const char *name, *why;
} fixed[] = {
    {"election_timeout_ms", "voters' promises, and the leader's lease, depend on it"},
    {"heartbeat_ms", "it goes with election_timeout_ms"},
    {"append_bytes_max", "frame_bytes_max of every other node must hold it"},
    {"lease_reads", "leases of other nodes depend on what this one promises"},
    {"clock_drift_ppm", "leases already given depend on it"},
    {"frame_bytes_max", "messages in flight were made with it"},
};

static uint64_t value_of(const struct settings *settings, const char *name)
{
    return settings_get(settings, settings_find(name));
}

static enum error_code check_rule(const struct rule *rule, const struct settings *settings,
                                  struct error *error)
{
    uint64_t large = value_of(settings, rule->large);
    uint64_t min =
        /* This cannot overflow for values that are within their limits. */
        value_of(settings, rule->small) * rule->factor + rule->overhead;
    if (large >= min) return ERROR_OK;
    if (rule->why == NULL) {
        return error_set(error, ERROR_USAGE,
                         "heartbeat_ms is %" PRIu64 " and election_timeout_ms %" PRIu64
                         ": a heartbeat may take at most a third of the election timeout, or one "
                         "lost message starts "
                         "an election",
                         settings->heartbeat_ms, settings->election_timeout_ms);
    }
    return error_set(error, ERROR_USAGE, "%s is %" PRIu64 ": it must be at least %" PRIu64 " %s",
                     rule->large, large, min, rule->why);
}

enum error_code settings_check(const struct settings *settings, struct error *error)
{
    /* No setting in a rule can be 0, so all of them count as changed. */
    return settings_check_change(&(struct settings){0}, settings, false, error);
}

uint64_t settings_entry_bytes_limit(const struct settings *settings)
{
    static const char name[] = "entry_bytes_max";
    /* Other nodes may have the default. It holds a row of 16 MiB with the names of its columns. */
    uint64_t limit = settings_find("frame_bytes_max")->initial - FRAME_OVERHEAD;
    for (const struct rule *rule = rules; rule < rules + RULES; rule++) {
        if (strcmp(rule->small, name) != 0) continue;
        const uint64_t allowed = (value_of(settings, rule->large) - rule->overhead) / rule->factor;
        if (allowed < limit) limit = allowed;
    }
    return limit;
}

static bool is_replicated(const char *name)
{
    return settings_find(name)->scope == SETTING_REPLICATED;
}

enum error_code settings_check_change(const struct settings *before, const struct settings *after,
                                      bool replicated, struct error *error)
{
    for (size_t i = 0; i < RULES; i++) {
        const struct rule *rule = &rules[i];
        bool changes = value_of(before, rule->large) != value_of(after, rule->large) ||
                       value_of(before, rule->small) != value_of(after, rule->small);
        if (!changes || (replicated && !(is_replicated(rule->large) && is_replicated(rule->small))))
            continue;
        enum error_code code = check_rule(rule, after, error);
        if (code != ERROR_OK) return code;
    }
    return ERROR_OK;
}

const char *settings_why_fixed(const struct setting_row *row)
{
    if (row->live) return NULL;
    for (size_t i = 0; i < sizeof fixed / sizeof *fixed; i++) {
        if (strcmp(fixed[i].name, row->name) == 0) return fixed[i].why;
    }
    return "it is read at the start only";
}
