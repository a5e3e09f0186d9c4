/* The ledger, with which the checks compare: every entry, term, vote, configuration and snapshot
 * that was seen on any node. */
#ifndef MOONCLAVE_NATIVE_SIM_CHECKS_LEDGER_H
#define MOONCLAVE_NATIVE_SIM_CHECKS_LEDGER_H

#include "raft/raft.h"
#include "raft/types/snapshot_meta.h"
#include "tools/sim/disk/disk.h"

#define SIM_ROUNDS 512 /* echoes of older heartbeat rounds cannot be dated */

/* What the checks last saw of one process. */
struct sim_checker {
    raft_index commit, applied, durable, last;
    raft_index match[SIM_NODES_MAX];
    /* the incarnation that is believed to have that match; 0: unknown */
    uint64_t match_of[SIM_NODES_MAX];
    uint64_t led_us;          /* when the node was first seen to lead */
    raft_index configuration; /* the index of the effective configuration */
    uint64_t configured_us;   /* since when it is effective */
    bool stays_voter;         /* the node votes in its incoming half */
    bool configuration_known;
    uint64_t heard_us; /* when the node last heard its leader, on its own clock */
    uint64_t bound_us; /* its leader seems gone, but has its promise until then, on its own clock */
    raft_term asked_term;          /* the latest term in which it has asked for votes */
    raft_term pre_term;            /* the latest term for which it was granted a pre-vote */
    uint32_t pre_granted;          /* the nodes that granted it, as bits */
    uint64_t round;                /* the newest round sent */
    uint64_t round_us[SIM_ROUNDS]; /* when a round was sent, by its number modulo SIM_ROUNDS */
    /* when the newest round that each node has echoed was sent */
    uint64_t echoed_us[SIM_NODES_MAX];
    bool answers_vote; /* the node has answered a vote request during the present call */
};

/* One node's vote in one term. A vote is the candidate's number + 1, or 0 for none. */
struct sim_ballot {
    uint8_t promised; /* the vote that was sent to anyone, or is durable */
    uint8_t durable;
    /* the longest durable prefix of that term's leader's log, noted when the node left the term */
    raft_index match;
};

struct sim_ballots {
    struct sim_ballot *items; /* by term */
    size_t count, capacity;
};

/* A log entry. An index has at most one for each term. */
struct sim_entry {
    raft_term term;
    uint64_t chain;
    uint64_t time_ms;
    uint8_t type;
    uint16_t flags;
    uint32_t next;  /* another entry at this index: its position in ledger.entries + 1; 0: none */
    uint32_t claim; /* the extension's note on its session or key; 0: none */
    bool is_once;   /* it is in a session or under a key */
};

/* What is known of an index, in addition to the simulator's struct sim_record. */
struct sim_index_record {
    /* the newest entry at this index: its position in ledger.entries + 1; 0: none */
    uint32_t entries;
    raft_term committed_term; /* 0: not committed yet */
    uint64_t committed_chain;
    raft_term announced_in; /* the term of the node that announced the commit first */
    bool skipped;           /* it was answered from its session or key, or skipped by an operator */
    bool allowed;           /* the rules of sessions and keys say that it must run */
    bool restored;          /* a backup has replaced the state here */
    /* The log's clock after that restore. It jumps if the backup is from a later time. */
    uint64_t restored_clock_ms;
};

/* The leader of a term, and its log when it was elected. */
struct sim_leadership {
    uint32_t leader; /* SIM_NOBODY: none was seen */
    uint32_t boot_id;
    raft_index last; /* the end of that log; later entries are of this term */
    /* that log was empty after its snapshot, so the leader does not know the last time stamp */
    bool lost_time;
    struct raft_term_run *runs;
    size_t run_count;
};

/* A CONFIGURATION entry. The first configuration is at index 0. */
struct sim_configuration {
    raft_index index;
    raft_term term;
    bool committed;
    struct raft_configuration parsed;
};

/* A snapshot as it was first taken. At one index it is the same on every node. */
struct sim_taken {
    struct raft_snapshot_meta meta; /* its configuration is owned */
    struct buffer bytes;
};

struct sim_ledger {
    struct sim_index_record *records; /* by index */
    size_t record_count, record_capacity;
    struct sim_entry *entries;
    size_t entry_count, entry_capacity;
    struct sim_leadership *leaderships; /* by term */
    size_t leadership_count, leadership_capacity;
    struct sim_ballots ballots[SIM_NODES_MAX]; /* of the present incarnations */
    raft_index committed;                      /* the highest index announced as committed */
    raft_index followed;         /* the consequences of the entries up to here are known */
    uint64_t configuration_hash; /* of the first configuration; 0: none yet */
    struct sim_configuration *configurations; /* in the order in which they were seen */
    size_t configuration_count, configuration_capacity;
    size_t configuration_committed; /* the position of the newest committed one */
    struct sim_taken *taken;        /* by ascending index */
    size_t taken_count, taken_capacity;
};

/* ---- ledger.c: a pointer into the ledger is valid until its array grows ---- */

void ledger_deinit(struct sim_ledger *ledger);
/* These three add an empty item if there is none yet. */
struct sim_index_record *ledger_record(struct sim_ledger *ledger, raft_index index);
struct sim_leadership *ledger_leadership(struct sim_ledger *ledger, raft_term term);
struct sim_ballot *ledger_ballot(struct sim_ledger *ledger, unsigned node, raft_term term);
/* Returns the entry at this index and term, or null if none was seen. */
const struct sim_entry *ledger_entry(const struct sim_ledger *ledger, raft_index index,
                                     raft_term term);
struct sim_entry *ledger_add_entry(struct sim_ledger *ledger, const struct raft_entry *entry);
/* null: none was taken */
const struct sim_taken *ledger_taken(const struct sim_ledger *ledger, raft_index index);
/* Returns the term at an index of a core's log, even if it was compacted; 0: there is no entry. */
raft_term ledger_term_of(const struct sim_ledger *ledger, const struct raft *raft,
                         raft_index index);
/* Notes a new leader's log up to `last`. */
void ledger_set_log(const struct sim_ledger *ledger, struct sim_leadership *leadership,
                    const struct raft *raft, raft_index last);
/* Returns the term at an index in the log of a term's leader; 0: it is not known. */
raft_term ledger_leader_term_at(const struct sim_ledger *ledger, raft_term term, raft_index index);
/* Returns the longest prefix that this disk shares with the log of the term's leader. */
raft_index ledger_match(const struct sim_ledger *ledger, raft_term term,
                        const struct sim_disk *disk);
/* Works out the consequences of the entries that this node has applied: settings, versions,
 * sessions and keys. */
void ledger_follow(struct sim_node *node);
/* The command at this index has run for the first time, with a reply of that size. Returns whether
 * it was allowed to. */
bool ledger_run(struct sim_node *node, raft_index index, size_t reply_size);

/* ---- incarnations.c: one id, several disks ---- */

struct sim_admin_request;

struct sim_incarnation {
    struct sim_disk disk;
    struct sim_ballots ballots;
};

/* Gives a node that is down an empty disk. It continues as another incarnation, which has promised
 * nothing. */
void incarnation_begin(struct sim_node *node, uint64_t incarnation);
void incarnations_deinit(struct sim_node *node);
/* null: unknown */
const struct sim_disk *incarnation_disk(const struct sim_node *node, uint64_t incarnation);
/* Returns how much of a term's leader's log the incarnation had durable in that term. Incarnation 0
 * means any. */
raft_index incarnation_match(const struct sim_node *node, uint64_t incarnation, raft_term term);
/* its durable vote */
unsigned incarnation_vote(const struct sim_node *node, uint64_t incarnation, raft_term term);

/* ---- electorate.c: the configurations, and the nodes that they need ---- */

void configuration_first(struct sim *sim, struct slice bytes);
void configuration_seen(struct sim *sim, const struct raft_entry *entry); /* for the first time */
void configuration_decided(struct sim *sim, raft_index index, raft_term term); /* it is committed */
/* or null */
const struct sim_configuration *configuration_at(const struct sim *sim, raft_index index,
                                                 raft_term term);
/* Returns the newest committed configuration, or null if no node has bootstrapped yet. */
const struct sim_configuration *configuration_now(const struct sim *sim);
/* Returns the last configuration before `index` in that core's log, or null if there is none. */
const struct sim_configuration *configuration_before(const struct sim *sim, const struct raft *raft,
                                                     raft_index index);
/* Returns the server with the node's id and present incarnation, or null. */
const struct raft_server *configuration_names(const struct raft_configuration *configuration,
                                              const struct sim_node *node);

/* A set of voters, as bits by node. `named` has all its servers; `dead` those that have lost their
 * disks. */
struct sim_electorate {
    uint32_t voters, named, dead;
};
#define SIM_ELECTORATES 256
struct sim_electorates {
    struct sim_electorate items[SIM_ELECTORATES];
    size_t count;
};

/* Lists all electorates that may decide something from now on: those in force, and those that may
 * follow from the admin requests sent so far and from `next`, which may be null. */
void electorates_draw_up(struct sim *sim, const struct sim_admin_request *next,
                         struct sim_electorates *out);
/* Do these nodes, as far as they have their disks, include a majority of each electorate? */
bool electorates_have(const struct sim_electorates *electorates, uint32_t nodes);

#endif
