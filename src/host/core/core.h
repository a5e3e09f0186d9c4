/*
 * The first room, on which all others build: waiting requests (waiters.h), one event into the core and its effects out
 * (kernel.c), how requests end (answer.c), and what a node observes about itself (watch.c).
 *
 * The rule: one event goes in (host_step), all its effects are carried out, then comes the next event. Work that
 * effects cause (answers, retries, applying) is noted, and done by host_turn.
 */
#ifndef MOONCLAVE_HOST_CORE_CORE_H
#define MOONCLAVE_HOST_CORE_CORE_H

#include "base/types/event.h"
#include "base/msgpack/mp.h"
#include "base/random.h"
#include "host/host.h"
#include "host/core/waiters.h"
#include "raft/entry.h"

/* ---- watch.c ---- */
#define COMMIT_MARKS 64

/* A slow phase: reported when it begins, and when everything has been fast for a while. */
struct episode {
    bool on;
    uint64_t count, longest_us;
    raft_index index; /* SLOW_APPLY: the slowest entry */
    uint64_t last_us; /* the last slow operation */
};

/* A server, as the leader hears it. */
struct silence {
    struct raft_id id;
    uint64_t heard_us; /* in this term; at first when the leader began to watch it */
    bool lost;
};

/* A batch of proposals up to `index`, not yet known to be committed. */
struct commit_mark {
    raft_index index;
    uint64_t proposed_us;
};

struct watch {
    uint64_t disk_since_us; /* since then the disk has had work and completed nothing; 0: it has no work */
    bool disk_counted;      /* that is already counted as slow */
    uint64_t hand_over_us;  /* a leader with a slow disk tries again then */
    bool written;           /* a write has ended and is not yet compared with those of the other servers */
    uint64_t write_us;      /* how long it took */
    unsigned outpaced;      /* this many writes in a row took much longer than on another voter, */
    struct raft_id quicker; /* this one */
    struct episode disk, apply;
    struct silence *silences;
    size_t silence_count;
    uint64_t look_us;                       /* when to check them next */
    uint64_t leaderless_us;                 /* since then no leader is known; 0: there is one */
    bool ready;                             /* as last reported */
    struct commit_mark marks[COMMIT_MARKS]; /* a ring */
    size_t mark_first, mark_count;
    struct host_timings timings;
    struct histogram_recent commits; /* as timings.commit */
    struct buffer data;              /* of the event being written */
};

/* ---- stopping: kernel.c, front/stop.c ---- */
enum stop_stage { STOP_NONE, STOP_ANSWERING, STOP_DRAINING, STOP_DONE };
struct stop {
    enum stop_stage stage;
    uint64_t deadline_us;   /* of the stage */
    uint64_t last_us;       /* of stopping as a whole */
    uint64_t save_until_us; /* a last snapshot may be written until then */
    bool hands_over;        /* try to transfer leadership until then, next at again_us */
    uint64_t hand_over_until_us, again_us;
};

struct host {
    struct identity identity;
    uint64_t life; /* of this process */
    char address[ADDRESS_MAX + 1];
    struct platform platform;
    uint64_t memory_bytes;             /* that this node may use; 0: not known */
    struct buffer bundle, config;      /* the local app's */
    struct buffer first_configuration; /* at index 0, encoded */
    struct settings settings;          /* this node's own, and the cluster's once they are known */
    struct settings started;           /* as this node was started */
    struct setting_sources sources;    /* where each came from; CHANGED: changed on this node while running */
    bool settings_compared;            /* the flags of this node have been compared with the cluster's settings */
    struct host_ports ports;
    struct machine machine;
    struct random random;

    /* the core */
    struct raft *raft;         /* null while blank */
    struct raft_status status; /* reused by raft_status, because it is large */
    void (*carry_out)(struct host *host, const struct raft_effects *effects); /* front/effects.c */
    bool inside;               /* a call is in progress: ports must not call back */
    bool stepping;             /* effects are being carried out */
    bool frozen;               /* the core gets no more events, because this node stops */
    bool dead;                 /* fatal was called: the host does nothing any more */
    bool wiped;                /* a blank node whose id belongs to a member: it takes no part */
    uint64_t now_us;           /* as last read */
    uint64_t raft_deadline_us; /* 0: none */
    uint64_t persist_given;    /* sequences */
    uint64_t persist_done;     /* durable or rolled back */
    uint64_t persist_noted;    /* durable, but not yet reported to the core; 0: none */
    bool disk_full;

    /* what the core last reported */
    enum raft_role role;
    raft_term term;
    struct raft_id leader;
    raft_index configuration_index; /* of the effective configuration */
    bool transfer_failed;           /* for requests that wait for it */
    uint64_t heard_us, led_us;      /* the last append from a leader; the start of the last own leadership */

    /* waiting requests */
    struct waiters waiters;
    uint64_t request_id;    /* the last request id used */
    bool route_again;       /* leader, connection or app has changed: route parked requests again */
    struct error app_error; /* why the app does not run; code OK before INIT */
    bool ready;
    struct buffer scratch; /* error bodies, texts */

    uint64_t members_us, members_wake_us; /* when the members' room has work, and when to wake for it (members/due.c) */
    struct stop stop;
    struct watch watch;
    struct host_counters counters;

    /* The state of the other rooms. Each room uses only its own and that of the rooms before it. */
    struct apply *apply; /* replica/replica.h */
    struct batch *batch;
    struct clock *clock;
    struct deploy *deploy;
    struct divergence *divergence;
    struct restore *restore;
    struct skips *skips;
    struct snapshots *snapshots;
    struct staged *staged;
    struct system *system;
    struct bootstrap *bootstrap; /* members/members.h */
    struct policy *policy;
    struct roster *roster;
    struct front *front; /* front/front.h */
};

/* ---- kernel.c ---- */
uint64_t host_now(struct host *host); /* reads the clock, which never goes back */
void host_log(struct host *host, enum log_level level, const char *format, ...) __attribute__((format(printf, 3, 4)));
void host_fatal(struct host *host, const struct error *error);
/* The same with a formatted text. Returns the code. */
enum error_code host_fail(struct host *host, enum error_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
static inline bool host_runs(const struct host *host) /* the core takes events */
{
    return host->raft != NULL && !host->frozen && !host->dead;
}
bool is_self(const struct host *host, const char *id);            /* the id of this node */
static inline uint64_t sooner(uint64_t one_us, uint64_t other_us) /* the earlier time; 0: never */
{
    return one_us != 0 && (other_us == 0 || one_us < other_us) ? one_us : other_us;
}
static inline uint64_t timeouts_us(const struct host *host, uint64_t count) /* election timeouts */
{
    return count * host->settings.election_timeout_ms * 1000;
}
uint64_t retry_at(const struct host *host); /* a heartbeat from now */
/* One event into the core; fills in its time. Only while host_runs. After CORRUPT and VERSION the node has ended
 * already. */
enum error_code host_step(struct host *host, struct raft_event *event);
struct raft_settings core_settings(const struct host *host);
void core_persisted(struct host *host); /* reports persist_noted */
void core_adjust(struct host *host);    /* after a change of settings */
void stop_begin(struct host *host);

/* ---- answer.c ---- */
/* The parts of an ADMIN request. false: it is malformed. */
bool read_order(const struct waiter *waiter, struct slice *action, struct slice *arguments);
/* Is it an ADMIN request [action, arguments] of a local client? `arguments` may be null. */
bool is_order(const struct waiter *waiter, const char *action, struct slice *arguments);
void park(struct host *host, struct waiter *waiter, uint64_t wake_us);
/* Waits until the entry at that index is applied. */
void await_entry(struct host *host, struct waiter *waiter, raft_index index, raft_term term);
/* Routes the request again, in this turn or the next, and forgets the last attempt. */
void arrive_again(struct host *host, struct waiter *waiter);
/* May the request be sent again although an earlier attempt may have been proposed? Queries always; commands in a
 * session or under a key as long as their reply is kept. */
bool may_ask_again(const struct host *host, const struct waiter *waiter);
/* Answers now, and frees the waiter. */
void answer(struct host *host, struct waiter *waiter, enum error_code code, struct slice body);
void answer_error(struct host *host, struct waiter *waiter, enum error_code code, const char *message);
void answer_unknown(struct host *host, struct waiter *waiter); /* TIMEOUT; if it is done only once, it is sent again */
void answer_number(struct host *host, struct waiter *waiter, const char *key, uint64_t number); /* {key: number} */
void answer_text(struct host *host, struct waiter *waiter, const char *key, const char *text);
/* Answers at the end of the turn: for use within effects and host_submit. `message` is a literal or null. */
void answer_later(struct host *host, struct waiter *waiter, enum error_code code, const char *message);

/* ---- watch.c: what becomes events ---- */
void watch_turn(struct host *host);
uint64_t watch_wakes_us(const struct host *host); /* 0: no need */
void watch_deinit(struct host *host);
void watch_given(struct host *host);       /* a write was given to the disk */
void watch_completed(struct host *host);   /* writes up to persist_done have ended */
bool disk_stands(const struct host *host); /* the disk is full or stalled, so nothing is applied here for now */
void watch_room(struct host *host, bool full);
void watch_applied(struct host *host, raft_index index, uint64_t took_us);
void watch_role(struct host *host, enum raft_role before, raft_term term_before, const struct raft_id *leader_before);
void watch_configuration(struct host *host, const struct raft_configuration *configuration);
void watch_snapshot(struct host *host, enum event_type type, raft_index index, uint64_t size); /* size 0: left out */
void watch_stopping(struct host *host);
void watch_proposed(struct host *host, raft_index last);
void watch_write_commits(const struct host *host, struct buffer *out); /* commit latency of the last seconds */
void watch_committed(struct host *host, raft_index last);

#endif
