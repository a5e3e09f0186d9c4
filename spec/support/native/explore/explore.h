/*
 * An exhaustive search over the states of a small cluster of real Raft cores.
 * spec/search/explore/README.md says what is searched and checked.
 *
 * A cluster has very many states, but each of its servers has few. So every state of a server, and
 * every message, is stored once and known by its id. The core runs once for each pair of a server's
 * state and an input, and the outcome is cached. A state of the cluster is then a few ids.
 *
 * One scenario is explored at a time, on one thread.
 */
#ifndef MOONCLAVE_NATIVE_EXPLORE_EXPLORE_H
#define MOONCLAVE_NATIVE_EXPLORE_EXPLORE_H

#include "base/memory.h"
#include "raft/core.h"

#include <assert.h>

enum {
    SERVERS_MAX = 5,
    NETWORK_MAX = 4, /* messages in flight during a search */
    CHANGES_MAX = 8, /* configurations that a scenario may ask for */
    BUDGET_MAX = 3,  /* inputs of one limited kind */
    QUEUE_MAX = 8,   /* outstanding jobs of a disk */
    LOG_MAX = 32,    /* entries, and also terms */
};

/* A server's clock stands still except for two kinds of jumps. A tick passes everything that is
 * measured in heartbeats, and a pause passes everything that is measured in election timeouts. The
 * scales are so far apart that ticks never add up to an election timeout. */
#define HEARTBEAT_US UINT64_C(40)
#define TICK_US      UINT64_C(10000000)
#define ELECTION_US  (10000 * TICK_US)
#define PAUSE_US     (100 * ELECTION_US)
#define START_US     (2 * PAUSE_US)

/* The inputs of a server: the kind, the name of its budget in a scenario, and its text in a story.
 * The kinds with a budget come first. The others can occur any number of times. */
/* clang-format off */
#define INPUT_TABLE(X) \
    X(PROPOSE,     "proposals",   "proposes a command") \
    X(READ,        "reads",       "begins a read") \
    X(CHANGE,      "changes",     "changes the members to") \
    X(TRANSFER,    "transfers",   "transfers leadership to") \
    X(SNAPSHOT,    "snapshots",   "takes a snapshot") \
    X(CRASH,       "crashes",     "crashes and restarts") \
    X(TEAR,        "torn_writes", "restarts and drops a torn write") \
    X(DAMAGE,      "damaged_writes", "restarts and drops its last completed write") \
    X(LOSE,        "lost_logs",   "restarts without noticing that its log now ends at") \
    X(DISK_FULL,   "full_disks",  "finds its disk full") \
    X(GONE,        "gone_reports", "is told that its leader is gone") \
    X(REACHED,     "connects",    "connects to") \
    X(UNREACHABLE, "disconnects", "loses its connection to") \
    X(ARRIVING,    "slow_links",  "sees bytes arrive slowly from") \
    X(RECEIVE,     NULL,          "receives") \
    X(WRITE,       NULL,          "completes a write to its log") \
    X(FILE_JOB,    NULL,          "completes a write of a snapshot") \
    X(TICK,        NULL,          "runs its timer") \
    X(TIMEOUT,     NULL,          "times out") \
    X(PAUSE,       NULL,          "lets an election timeout pass")
/* clang-format on */
enum input_kind {
#define X(kind, budget, text) INPUT_##kind,
    INPUT_TABLE(X)
#undef X
        INPUT_KINDS,
    INPUT_BUDGETS = INPUT_RECEIVE
};

/* One input for one server. */
struct move {
    uint16_t server, kind;
    uint32_t argument; /* a message's id, a server's number, an index, or the number of a change */
};

/* spec/search/explore/scenarios.lua describes the fields. */
struct scenario {
    unsigned server_count, change_count;
    const char *members, *changes[CHANGES_MAX];
    unsigned terms, messages, writes, rounds, offers, passive, budgets[INPUT_BUDGETS];
    bool batches, leases, pauses, rollbacks;
};
extern struct scenario scenario;

/* ---- values.c: values that are stored once, so that equal values have equal ids ---- */

/* Returns the id of these bytes, which is never 0. The padding of a struct must be zero. */
uint32_t intern(const void *bytes, size_t size);
/* The bytes of each id. They stay valid until values_free. */
extern struct slice *values;
static inline const void *value_of(uint32_t id)
{
    return values[id].data;
}
void values_free(void);
/* These three store a copy of the struct and of everything that it points to. */
uint32_t intern_entry(const struct raft_entry *entry);
uint32_t intern_meta(const struct raft_snapshot_meta *meta);
uint32_t intern_message(const struct raft_message *message);

/* A log is a list of entries from index 1 on, known by its id. 0 is the empty log. */
uint32_t log_append(uint32_t log, uint32_t entry);
uint32_t log_prefix(uint32_t log, raft_index length);
const struct raft_entry *log_last(uint32_t log); /* an entry of zeros for the empty log */
bool log_begins_with(uint32_t log, uint32_t prefix);

/* Servers are numbered from 0, and named from "n1". SERVERS_MAX stands for no server. */
struct raft_id id_of_server(unsigned number);
unsigned server_of_id(const struct raft_id *id);

/* ---- server.c: a core with a simulated disk ---- */

struct log_write {
    bool has_hard_state;
    struct raft_hard_state hard_state;
    uint64_t sequence;
    raft_index truncate_from, committed;
    uint32_t entries[LOG_MAX], entry_count;
};

struct file_job {
    bool installs; /* otherwise it writes a chunk */
    uint32_t meta;
    uint64_t token, offset, size;
};

struct disk {
    struct raft_hard_state hard_state;
    uint32_t log;    /* including the compacted entries, which only the checks read */
    raft_index base; /* the entries up to here are compacted */
    raft_index committed;
    struct raft_position dropped;
    uint32_t droppable;       /* the entries of the last write, if damage would drop it */
    uint32_t snapshot;        /* a meta, whose state_hash is the log that was applied */
    raft_index snapshot_from; /* older snapshots are deleted */
    uint32_t partial;         /* the meta of a snapshot that is being received, or 0 */
    uint64_t partial_size;
};

struct server {
    unsigned number;
    struct raft *core;
    uint64_t now_us;
    unsigned read_requests; /* seeds the core, so that no identity of a request repeats */
    uint32_t applied;       /* the state machine: the log that was applied */
    struct disk disk;
    struct log_write writes[QUEUE_MAX];
    struct file_job jobs[QUEUE_MAX];
    unsigned write_count, job_count;
};

/* The beginning of a server's stored state: all that the search and its checks look at. */
struct summary {
    uint32_t role, term;
    uint32_t log, durable, committed, applied; /* logs */
    uint32_t members;                          /* of its configuration, a bit for each server */
    uint32_t voters, outgoing;                 /* likewise */
    uint32_t inputs;                           /* a bit for each kind that is worth trying */
    uint32_t is_within_bounds;
};

struct outcome {
    uint32_t server;  /* the new state; 0 if the input was rejected, or after a violation */
    uint32_t sent;    /* an array of messages' ids */
    uint32_t problem; /* the text of a violation, or 0 */
};

/* Starts a server of a new cluster, and returns its state. The caller frees server->core. */
uint32_t server_init(struct server *server, unsigned number);
struct raft *server_new_core(unsigned number);
struct outcome server_step(struct server *server, struct move move);

/* ---- codec.c: a server as bytes ---- */

uint32_t server_save(struct server *server, const struct summary *summary);
void server_load(struct server *server, uint32_t id); /* The caller frees server->core. */

/* ---- cluster.c: the servers together, and the safety properties ---- */

struct cluster {
    uint32_t servers[SERVERS_MAX];
    uint32_t history; /* the leaders and commits so far */
    uint32_t spent;   /* two bits for each budget */
};
static inline const struct summary *summary_of(const struct cluster *cluster, unsigned server)
{
    return value_of(cluster->servers[server]);
}
static inline unsigned cluster_spent(const struct cluster *cluster, unsigned kind)
{
    return cluster->spent >> 2 * kind & BUDGET_MAX;
}

/* `live` is an array of servers that keep their cores, and are never loaded from bytes. */
void cluster_init(struct cluster *cluster, struct server *live);
/* Lists the moves of the given kinds (a bit for each), except deliveries. Returns their number. */
enum { MOVES_MAX = 256 };
size_t cluster_moves(const struct cluster *cluster, uint32_t kinds, struct move moves[MOVES_MAX]);
struct move cluster_delivery(uint32_t message);
/* Makes a move, and checks the properties. If `live` is not null, the move runs on those servers
 * too, and it is a violation if the two outcomes differ. */
struct outcome cluster_step(struct cluster *cluster, struct server *live, struct move move);
void cluster_cache_free(void);

/* ---- recovery.c: runs without faults ---- */

/* Both functions return the text of a violation, or 0. `messages` are ids in flight. */
/* Completes all writes and delivers all messages among the `connected` servers (a bit for each). */
uint32_t recovery_exchange(struct cluster *cluster, struct server *live, struct slice messages,
                           uint32_t connected);
/* Checks that a new command is committed, and applied by all members. */
uint32_t recovery_check(struct cluster *cluster, struct server *live);

/* ---- search.c ---- */

enum { SCHEDULES = 100 };
struct search_result {
    uint64_t states, recoveries;
    unsigned depth; /* all schedules of up to so many moves were tried */
    bool is_complete;
    uint32_t kinds; /* a bit for each kind of input that had an effect */
    uint32_t problem;
    /* Arrays of moves in reverse order, which lead to a sample of the states. If there is a
     * problem, the first leads to it, or to the state whose recovery has it. */
    uint32_t schedules[SCHEDULES];
};
struct search_result search(const struct cluster *start, uint64_t states_max);

/* Stores the text of a violation, and returns its id. */
__attribute__((format(printf, 1, 2))) uint32_t problem_of(const char *format, ...);

#endif
