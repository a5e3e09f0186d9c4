/* The state of the pool of workers, on the node's side. Only files under worker/ include this
 * header. */
#ifndef MOONCLAVE_NODE_WORKER_INTERNAL_H
#define MOONCLAVE_NODE_WORKER_INTERNAL_H

#include "node/server/pending.h"
#include "node/worker/link.h"
#include "node/worker/pool.h"

/* For this long after a fault, another fault lengthens the pause before a restart, and the health
 * report mentions the fault. */
#define FAULT_MS 60000

#define RUN_LISTS 1021 /* a prime, because the keys are odd */

/* A list of HTTP requests for handlers, oldest first. */
struct jobs {
    TAILQ_HEAD(, job) all;
    size_t count;
    struct worker *worker; /* null: the jobs wait for a worker, or for another job */
};

enum worker_state {
    WORKER_LOADING,
    WORKER_SERVING,
    WORKER_RETIRED,  /* gets no new jobs, but finishes those that it has begun */
    WORKER_ISOLATED, /* runs attempts for its parent, and gets no jobs */
    WORKER_TRIAL,    /* loads an app that is not deployed (trial.c) */
    WORKER_STOPPING,
    WORKER_DEAD, /* killed, but not reaped yet */
};

struct worker {
    struct worker *next;
    struct workers *pool;
    enum worker_state state;
    pid_t pid;
    struct net_stream *stream;
    struct link_page *page;
    struct app_version version;
    uint64_t epoch_index; /* which its commands carry: the pool's when it or its parent started */
    struct jobs jobs;
    struct pending_list pending;       /* its requests to the host */
    uint64_t messages_sent, jobs_sent; /* how many the node has sent to the worker */
    uint64_t heartbeat, taken;         /* copied from the shared page at the last tick */
    unsigned quiet_ticks;              /* without progress */
    unsigned ending_ticks;             /* since its fault or LINK_STOP */
    /* api_memory_max and api_files_max when the worker was started */
    uint64_t memory_max, files_max;
    struct worker *parent; /* of an isolated worker; otherwise null */
    uint64_t number;       /* by which its parent knows it */
    uint64_t children;     /* the number of the last isolated worker that it has asked for */
    bool has_attempts;     /* It may have attempts or their answers, so it must not be stopped. */
    char fault[17];        /* the id of its fault in the log and in responses; empty: it had none */
};

struct workers {
    struct workers_options options;
    struct net *net;
    struct server *server;
    const struct settings *settings;
    const struct server_app *app;

    struct worker *all;       /* oldest first */
    struct worker *candidate; /* the worker that is loading the newest bundle, or null */
    bool needs_candidate;     /* no worker has loaded the newest bundle yet */
    bool stopped;             /* the host has stopped answering requests */
    /* The newest app and the last app that loaded successfully, encoded as in LINK_LOAD. Either may
     * be empty. */
    struct buffer newest, good;
    struct app_version newest_version, good_version;
    uint64_t epoch_index; /* as given to workers_load */
    struct jobs waiting;
    /* the jobs whose runs of api.authenticate other requests may share, by their keys */
    LIST_HEAD(, job) runs[RUN_LISTS];
    struct shares job_count, job_bytes; /* of all jobs */
    size_t must_finish;                 /* the number of jobs whose handlers have sent a command */
    bool draining;                      /* the node is about to stop */
    struct {
        struct worker *worker; /* the worker that runs or is cancelling the tasks, or null */
        uint64_t term;         /* 0: the tasks are cancelled */
        struct buffer state;   /* as the worker has reported it */
    } tasks;
    struct {
        struct worker *worker; /* null: no trial is running */
        uint64_t id;
    } trial;

    uv_timer_t tick; /* checks the workers for stalls */
    /* Delays the next start after a fault, or the termination of the workers after workers_stop. */
    uv_timer_t pause;
    struct deferred maintain; /* starts and stops processes */
    uint64_t faults, faults_in_a_row, fault_ms;
    char fault[160];       /* describes the last fault */
    char load_error[280];  /* why api.lua does not load; or empty */
    struct buffer scratch; /* for use within one call */
};

/* ---- process.c ---- */

/* Starts a process, which leads a process group, and adds it to the pool as *started. `type` is
 * LINK_LOAD or LINK_TRY, and `app` is from link_write_app. Returns 0, or an errno. */
int worker_start(struct workers *pool, const struct net_stream_events *events, enum link_type type,
                 struct slice app, struct worker **started);
/* Answers a worker's LINK_GET. Returns false if the message is not valid. */
bool worker_answer_get(struct worker *worker, struct slice method);
/* Takes a worker's LINK_ERROR. Returns false if the message is not valid. */
bool worker_note_error(const struct worker *worker, struct slice body);
/* Queues a message whose body is `first` and `second`. */
void worker_send(struct worker *worker, struct link_head head, struct slice first,
                 struct slice second);
/* Returns true if the worker's unread messages take half of client_memory_max. */
bool worker_is_full(const struct worker *worker);
/* Kills the process group, and releases the stream and the shared page. */
void worker_kill(struct worker *worker);
/* Returns true if the process has ended, and logs the signal of a crash. Does not wait. */
bool worker_reap(const struct worker *worker);

/* ---- tasks.c: a function that takes a worker does nothing, and returns false, unless the worker
 * has the tasks ---- */

/* Runs the tasks in `term`, or cancels them if it is 0. They start in `candidate`, which may be
 * null. */
void tasks_set_term(struct workers *pool, uint64_t term, struct worker *candidate);
void tasks_cancel(struct worker *worker);
/* Records that the worker has confirmed tasks_cancel, or has died. */
bool tasks_ended(const struct worker *worker);
bool tasks_set_state(const struct worker *worker, struct slice state);

/* ---- trial.c ---- */

/* Fails the trial when it has lasted for `ticks_max` calls of this function. */
void trial_tick(struct worker *worker, unsigned ticks_max);
void trial_cancel(struct workers *pool); /* Kills the trial's worker, if there is one. */

/* ---- isolated.c ---- */

/* Returns true if any worker may have attempts or their answers. */
bool isolated_any_held(const struct workers *pool);
/* Returns null if the parent has no such worker, or not any more. */
struct worker *isolated_find(const struct worker *parent, uint64_t number);
/* Sends the parent a report about its isolated worker. If the worker is blocked, recalls the
 * attempts up to `last` that it has not begun. `ended` says why the worker ends, or is null. */
void isolated_report(struct worker *child, uint64_t last, const char *ended);
/* Cancels the worker's tasks, and tells it to end its attempts within `ms`. */
void isolated_drain(struct worker *parent, uint64_t ms);

/* ---- dispatch.c ---- */

/* For server_api. If no worker is serving, or api.lua is loading, the request waits for
 * dispatch_waiting. */
void dispatch_serve(void *pool, struct web_connection *connection, const struct http_request *http,
                    size_t literals, bool authenticates);
/* Rejects the jobs that wait for a worker. With ERROR_OK each of them is routed again in its
 * connection's turn, because routes and roles may have changed meanwhile. */
void dispatch_waiting(struct workers *pool, enum error_code rejection, const char *message);
/* Stops the worker from beginning more jobs, and lets those that it has not begun wait for another
 * worker. Ends its streams, whose clients connect again. */
void dispatch_recall(struct worker *worker);
/* Ends the interruptible live queries of the worker's handlers, so that they can respond. */
void dispatch_interrupt(const struct worker *worker);
/* Answers the job with this exchange id, if there is one, with the worker's fault. */
void dispatch_fail(struct worker *worker, uint64_t exchange);
void dispatch_fail_all(struct worker *worker); /* answers all jobs of the worker with its fault */
/* Ends the worker's calls of api.authenticate that have lasted for `ticks_max` calls of this
 * function, the handlers whose clients have left long ago, and the streams whose clients'
 * credentials are no longer valid. */
void dispatch_tick(struct worker *worker, unsigned ticks_max);
/* Handles a worker's LINK_OPERATION. */
void dispatch_operation(struct worker *worker, const struct link_head *head, struct slice name);
/* Handles a worker's LINK_FETCH. */
void dispatch_fetch(struct worker *worker, uint64_t exchange);
/* Handles a worker's LINK_WRITE. Returns false if the message is not valid. */
bool dispatch_write(struct worker *worker, const struct link_head *head, struct slice body);
/* Handles a worker's LINK_RESPOND. Returns false if the message is not valid. */
bool dispatch_response(struct worker *worker, uint64_t exchange, struct slice body);
/* Handles a worker's LINK_SUBMIT or LINK_RELAY. Returns false if the message is not valid. */
bool dispatch_request(struct worker *worker, const struct link_head *head, struct slice body);

#endif
