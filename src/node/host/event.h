/*
 * Events of a node, for operators and monitoring programs: one row per type. An event is its type
 * and a msgpack map; `node` adds a number and a time, and keeps the newest.
 * `make reference` writes the descriptions into the guide.
 */
#ifndef MOONCLAVE_NODE_HOST_EVENT_H
#define MOONCLAVE_NODE_HOST_EVENT_H

#include "base/buffer.h"

#include <stdint.h>

/* clang-format off */
#define EVENT_TABLE(X) \
    /* name, text, what its data has */ \
    X(STARTED,             "started",             "the process has started: {address, id, lua, version}") \
    X(READY,               "ready",               "the node has become ready for requests, or is no longer ready: {ready}") \
    X(DENIED,              "denied",              "a request or a connection was denied access; for a route, `asked` is its pattern; `user` is absent unless the client is signed in: {address, asked, identity, user}") \
    X(AUDIT,               "audit",               "a request that needs the role `operate` or `admin` was accepted: {address, asked, identity}") \
    X(EXEC,                "exec",                "a one-off transaction, but not a dry run, was accepted; it may still fail: {address, identity, reason}") \
    X(STOPPING,            "stopping",            "a graceful stop has begun: {}") \
    X(ROLE,                "role",                "this node's role has changed: {leader, role, term}") \
    X(TERM,                "term",                "a higher term is known: {leader, role, term}") \
    X(LEADER,              "leader",              "another leader is known, or none, in which case `leader` is empty: {leader, role, term}") \
    X(CONFIGURATION,       "configuration",       "the membership has changed: {index, learners, voters}") \
    X(TRANSFER,            "transfer",            "this leader transfers leadership to a fitter node; the reason is its own fitness, such as `slow_disk` or `halted`: {reason}") \
    X(SNAPSHOT_TAKEN,      "snapshot_taken",      "a snapshot of this node is complete: {index, size}") \
    X(SNAPSHOT_INSTALLING, "snapshot_installing", "a snapshot from the leader has arrived and replaces this node's state: {index, size}") \
    X(SNAPSHOT_INSTALLED,  "snapshot_installed",  "the leader's snapshot has replaced this node's state: {index}") \
    X(PEER_SILENT,         "peer_lost",           "this leader has not heard from a node for two election timeouts: {id, silent_ms}") \
    X(PEER_HEARD,          "peer_regained",       "this leader hears from a silent node again: {id, silent_ms}") \
    X(SLOW_DISK,           "slow_disk",           "a write takes, or took, `slow_disk_ms` or longer; a second event, in which `slow` is false, follows once writes have been fast for a while: {count, longest_ms, slow}") \
    X(SLOW_APPLY,          "slow_apply",          "applying an entry took `slow_apply_ms` or longer; `index` and `command` name the slowest entry; a second event, in which `slow` is false, follows once it is fast again: {command, count, index, longest_ms, slow}") \
    X(DIVERGENCE,          "divergence",          "this node's state is disputed, has diverged, is repaired, or is consistent again, as `consistency` shows: {cause, index, key, ours, consistency, theirs}") \
    X(WORKER_FAILED,       "worker_failed",       "a process that runs `api.lua` has stalled, crashed or not started: {id, pause_ms, reason}") \
    X(TIMER_FAILED,        "timer_failed",        "a timer's command had an unexpected error; a node records at most ten of these a second: {code, command, due, index, message, timer}") \
    X(DISK_FULL,           "disk_full",           "a write was rejected because the disk is full: {}") \
    X(DISK_RECOVERED,      "disk_recovered",      "the disk has space again: {}")
/* clang-format on */

enum event_type {
#define X(name, text, help) EVENT_##name,
    EVENT_TABLE(X)
#undef X
        EVENT_TYPES
};

const char *event_name(enum event_type type);
/* Parses a comma-separated list of event names into a bit mask (1 << type). An empty list selects
 * all types. Returns false if a name is unknown, and sets *wrong to that name. */
bool event_types_of(struct slice list, uint64_t *types, struct slice *wrong);

#endif
