/*
 * Live queries (REQUEST_LIVE): a request waits until the result differs from the one that its tag
 * names. A stream is one such request after another. The node that is asked answers from its own
 * state, whatever its role.
 *
 * All requests for the same query and arguments share a view: the newest result, and what the query
 * has read. A write to any of that makes the view dirty. A dirty view runs again as soon as its
 * minimum interval since the last run is over. That interval is INTERVAL_US, or longer after a slow
 * run: see begin_interval. Views run in the time that commands and plain queries leave of an event
 * loop iteration, and at least one runs in each, so neither side can starve the other. A view goes
 * first, and ignores its interval, if a request still has no result after half of its timeout.
 *
 * A query that has not read ctx.user has the same result for every user. So a shared view runs as
 * the user of its first request. If that run reads ctx.user, its result is dropped, and each
 * request moves to a personal view, which only requests with the same user share. They return when
 * the query no longer reads ctx.user.
 *
 * A request first takes part in a read round, so its result is not older than any result that a
 * node has given before. Indexes could not promise that: the tag may come from another cluster.
 * Only a tag of this very process saves the round.
 *
 * The view of a SELECT (selects.c) becomes dirty when an entry that changes one of its tables is
 * applied. If that happens while the SELECT runs, the result is recent enough only for the requests
 * that came before the SELECT began.
 *
 * The time moves only with entries. While a view depends on it, this node asks the leader for clock
 * entries.
 */
#include "host/requests/requests.h"

#include "base/hash.h"
#include "base/memory.h"
#include "state/readers.h"

#include <string.h>

#define INTERVAL_US 20000 /* the minimum interval between two runs of a view */
#define SLOW_US     1000  /* a run that takes at least so long is slow */
#define SLOW_FACTOR 3     /* a slow view alone waits so many times as long as it ran */
#define TICK_US     80000 /* how long the replicated time may stand still after an interval */
/* A view outlives its last request by this time, because the next request usually follows. */
#define UNUSED_US 1000000
#define SLOTS     16384

enum view_stage {
    VIEW_DUE_FIRST,     /* dirty, and runs next, because a request waits for its first result */
    VIEW_DUE,           /* dirty, and runs as soon as possible */
    VIEW_INTERVAL,      /* waits for the end of its minimum interval */
    VIEW_SLOW_INTERVAL, /* the same after a slow run; this queue is sorted by interval_ends_us */
    VIEW_IDLE,          /* not dirty, and requests wait */
    VIEW_TIMED,         /* not dirty, requests wait, and the result depends on the time */
    VIEW_UNUSED,        /* no request waits */
    VIEW_LONG,          /* dirty, and runs in the background, or waits for that (long.c) */
    VIEW_SELECTING,     /* dirty, and waits for its SELECT */
    /* dirty, and takes the outcome of its SELECT as soon as the machine is not busy */
    VIEW_SELECTED,
    VIEW_STAGES
};

/* What a view knows about its SELECT. */
struct view_select {
    uint64_t token;                /* of the last one */
    uint64_t index;                /* at which that began: see shown_index */
    uint64_t written;              /* the set of tables that have changed since then */
    struct select_outcome outcome; /* its body is kept only in VIEW_SELECTED */
};

struct view {
    struct state_reader reader; /* first, so that `touched` finds the view */
    struct waiter_list waiters;
    struct view *next, **back; /* in the queue of its stage */
    struct view *beside;       /* the next view in its hash slot */
    struct view *next_touched; /* in live->touched */
    enum view_stage stage;
    uint64_t since_us;          /* when it entered that stage */
    uint64_t interval_ends_us;  /* the earliest time of its next run; 0: its interval is over */
    struct view_select *select; /* null: the query is not a SELECT */
    bool dirty, timed;
    bool prompt;     /* a request has set `prompt`, so there is an interval only after a slow run */
    bool personal;   /* its user is part of its key */
    bool reads_user; /* its last run has read ctx.user */
    bool needed; /* a request has waited long for its first result, so the interval is ignored */
    enum error_code code;
    struct blob *result; /* null: it has not run yet */
    uint64_t hash;       /* of code and result; 0: none */
    uint64_t index;      /* at which it ran: see shown_index */
    size_t bytes;        /* its part of live->bytes */
    struct slice query;  /* the body of its first request, after the struct */
    struct slice key;    /* the part of `query` that its requests have in common */
};

/* Exists only while there are views. */
struct live {
    struct state_readers readers;
    struct {
        struct view *first, **end;
        size_t count;
    } queues[VIEW_STAGES];
    struct view *running; /* in the background; null: none */
    /* by a command in the background, which owns this list and `readers` until it has ended */
    struct view *touched;
    size_t count, bytes;
    size_t select_count; /* of the views that have a `select` */
    raft_index applied;  /* the applied index and epoch that the views know */
    uint64_t epoch;
    uint64_t ticked_us; /* when this node last asked for a clock entry */
    bool urgent;        /* a first result waits for a clock entry */
    bool closing; /* the views have no requests, and are freed when the machine is no longer busy */
    struct view *slots[SLOTS];
};

/* ---- views ---- */

static void dequeue(struct live *live, struct view *view)
{
    *view->back = view->next;
    *(view->next != NULL ? &view->next->back : &live->queues[view->stage].end) = view->back;
    live->queues[view->stage].count--;
}

/* Moves the view to the end of another queue, or to its place in the one queue that is sorted. */
static void move(struct host *host, struct view *view, enum view_stage stage)
{
    struct live *live = host->requests->live;
    if (view->back != NULL) dequeue(live, view);
    struct view **at =
        stage == VIEW_SLOW_INTERVAL ? &live->queues[stage].first : live->queues[stage].end;
    while (*at != NULL && (*at)->interval_ends_us <= view->interval_ends_us)
        at = &(*at)->next;
    view->stage = stage;
    view->since_us = host->now_us;
    view->next = *at;
    view->back = at;
    *at = view;
    *(view->next != NULL ? &view->next->back : &live->queues[stage].end) = &view->next;
    live->queues[stage].count++;
}

/* Moves the view to the stage that suits it. */
static void settle(struct host *host, struct view *view)
{
    if (host->now_us < view->interval_ends_us && !(view->needed && view->dirty)) return;
    view->interval_ends_us = 0;
    if (view->stage == VIEW_LONG &&
        (view->waiters.count > 0 || view == host->requests->live->running))
        return;
    if (view->stage == VIEW_SELECTED || (view->stage == VIEW_SELECTING && view->waiters.count > 0))
        return;
    if (view->stage == VIEW_SELECTING) selects_cancel(host, view->select->token);
    enum view_stage stage = view->timed ? VIEW_TIMED : VIEW_IDLE;
    if (view->dirty) stage = view->needed || view->result == NULL ? VIEW_DUE_FIRST : VIEW_DUE;
    if (view->waiters.count == 0) stage = VIEW_UNUSED;
    if (stage != view->stage) move(host, view, stage);
}

/* Begins the minimum interval after a run, unless the run continues in the background or as a
 * SELECT. After a slow run, the interval grows with the run's duration and with the number of slow
 * views, so that together they leave most of the node's time to commands. The duration is capped,
 * because the process may have been suspended meanwhile. */
static void begin_interval(struct host *host, struct view *view, uint64_t began_us)
{
    if (view->stage == VIEW_LONG || view->stage == VIEW_SELECTING) return;
    uint64_t took_us = host_now(host) - began_us;
    uint64_t took_us_max = host->settings.request_timeout_ms * 1000;
    uint64_t slow_views = 1 + host->requests->live->queues[VIEW_SLOW_INTERVAL].count;
    uint64_t interval_us = view->prompt ? 0 : INTERVAL_US;
    uint64_t slow_us = SLOW_FACTOR * slow_views * (took_us < took_us_max ? took_us : took_us_max);
    bool slow = took_us >= SLOW_US;
    view->interval_ends_us = host->now_us + (slow && slow_us > interval_us ? slow_us : interval_us);
    view->needed = false;
    move(host, view, slow ? VIEW_SLOW_INTERVAL : VIEW_INTERVAL);
    settle(host, view);
}

static struct view *first_due(const struct live *live)
{
    struct view *first = live->queues[VIEW_DUE_FIRST].first;
    return first != NULL ? first : live->queues[VIEW_DUE].first;
}

static void touched(void *context, struct state_reader *reader)
{
    struct host *host = context;
    struct view *view = (struct view *)reader;
    if (machine_busy(host)) { /* this is the other thread */
        view->next_touched = host->requests->live->touched;
        host->requests->live->touched = view;
        return;
    }
    view->dirty = true;
    settle(host, view);
}

static struct slice key_of(struct slice query, bool personal)
{
    return personal ? query : call_split(query, &(struct slice){0});
}

static struct view **find(struct host *host, struct slice query, bool personal)
{
    struct slice key = key_of(query, personal);
    struct view **at =
        &host->requests->live->slots[hash_seeded(key.data, key.size, host->boot_id) % SLOTS];
    while (*at != NULL && ((*at)->personal != personal || !slice_equal((*at)->key, key)))
        at = &(*at)->beside;
    return at;
}

/* Finds the view, or makes it. */
static struct view *view_of(struct host *host, struct slice query, bool personal)
{
    struct view **at = find(host, query, personal);
    if (*at != NULL) return *at;
    struct view *view = *at = memory_zero(1, sizeof *view + query.size);
    view->query = slice_of(memcpy(view + 1, query.data, query.size), query.size);
    view->key = key_of(view->query, personal);
    view->personal = personal;
    view->reader.readers = &host->requests->live->readers;
    view->dirty = true;
    host->requests->live->count++;
    move(host, view, VIEW_DUE_FIRST);
    return view;
}

/* Returns the view that serves a request. */
static struct view *choose_view(struct host *host, struct slice query)
{
    struct view *view = *find(host, query, true);
    if (view != NULL && view->reads_user) return view;
    view = view_of(host, query, false);
    if (view->dirty || !view->reads_user) return view;
    view = view_of(host, query, true);
    view->reads_user = true;
    return view;
}

static void view_free(struct host *host, struct view *view)
{
    struct live *live = host->requests->live;
    *find(host, view->query, view->personal) = view->beside;
    dequeue(live, view);
    live->count--;
    live->bytes -= view->bytes;
    state_reader_forget(&view->reader);
    blob_unref(view->result);
    if (view->select != NULL) {
        live->select_count--;
        selects_cancel(host, view->select->token);
        buffer_deinit(&view->select->outcome.body);
        memory_free(view->select);
    }
    memory_free(view);
}

static void observe(struct host *host, const struct state_observer *observer)
{
    if (host->machine.state != NULL)
        state_observe(host->machine.state(host->machine.context), observer);
}

static void live_open(struct host *host)
{
    struct live *live = host->requests->live = memory_zero(1, sizeof *live);
    for (int stage = 0; stage < VIEW_STAGES; stage++)
        live->queues[stage].end = &live->queues[stage].first;
    state_readers_init(&live->readers, touched, host);
    live->epoch = host->apply->epoch;
    host->tables->changed = 0;
    observe(host, &live->readers.observer);
}

static void set_deadline(struct host *host, struct waiter *waiter, uint64_t deadline_us)
{
    waiter->deadline_us = deadline_us;
    waiter_wake_at(&host->waiters, waiter, deadline_us);
}

/* Routes all requests again. They are refused if this node cannot serve them within the usual
 * time. */
static void dismiss_requests(struct host *host)
{
    for (int stage = 0; stage < VIEW_STAGES; stage++) {
        for (struct view *view = host->requests->live->queues[stage].first; view != NULL;
             view = view->next) {
            for (struct waiter *waiter; (waiter = view->waiters.first) != NULL;
                 arrive_again(host, waiter))
                waiter->deadline_us = host->now_us + host->settings.request_timeout_ms * 1000;
        }
    }
}

/* Dismisses all requests, and frees all views. While the machine is busy, they are freed later. */
void live_close(struct host *host)
{
    struct live *live = host->requests->live;
    if (live == NULL) return;
    dismiss_requests(host);
    live->closing = machine_busy(host);
    if (live->closing) return;
    for (int stage = 0; stage < VIEW_STAGES; stage++) {
        while (live->queues[stage].first != NULL)
            view_free(host, live->queues[stage].first);
    }
    observe(host, NULL);
    state_readers_deinit(&live->readers);
    memory_free(live);
    host->requests->live = NULL;
}

/* ---- this node ---- */

static uint64_t cut_off_us(const struct host *host) /* Returns when this node counts as cut off. */
{
    return host->role == RAFT_LEADER ? 0 : host->heard_us + timeouts_us(host, 2);
}

/* Returns whether this node's state follows the cluster's. */
static bool follows(const struct host *host)
{
    return host->ready && host->stop.stage == STOP_NONE && state_trusted(host) &&
           !restoring(host) &&
           (host->role == RAFT_LEADER || (host->now_us < cut_off_us(host) && !disk_blocked(host)));
}

/* A view that becomes dirty may move to a stage that is visited later, which does no harm. */
static void touch_tables(struct host *host, uint64_t tables)
{
    for (int stage = 0; stage < VIEW_STAGES; stage++) {
        for (struct view *view = host->requests->live->queues[stage].first, *next; view != NULL;
             view = next) {
            next = view->next;
            if (view->select == NULL) continue;
            view->select->written |= tables;
            if (!view->dirty && (view->select->outcome.tables & tables) != 0)
                touched(host, &view->reader);
        }
    }
}

/* Handles the changes that the observer of the state does not report. May close all views. */
void live_catch_up(struct host *host)
{
    struct live *live = host->requests->live;
    if (live == NULL || (live->closing && machine_busy(host))) return;
    if (live->closing || live->epoch != host->apply->epoch || !follows(host)) {
        live_close(host);
        return;
    }
    if (machine_busy(host)) return;
    for (; live->touched != NULL; live->touched = live->touched->next_touched)
        touched(host, &live->touched->reader);
    if (live->applied == host->apply->applied) return;
    if (live->select_count > 0 && host->tables->changed != 0)
        touch_tables(host, host->tables->changed);
    host->tables->changed = 0;
    live->applied = host->apply->applied;
    state_readers_advance(&live->readers);
}

/* ---- the time ---- */

void live_propose_clock_entry(struct host *host)
{
    uint64_t now_ms = clock_sure_ms(host);
    if (follows(host) && now_ms > host->system->clock_ms + SLACK_MS)
        propose_time(host, now_ms - SLACK_MS);
}

static void tick(struct host *host)
{
    host->requests->live->ticked_us = host->now_us;
    host->requests->live->urgent = false;
    if (host->role == RAFT_LEADER)
        live_propose_clock_entry(host);
    else if (member_find(host, host->leader.text) != NULL && !is_self(host, host->leader.text))
        host->ports.send_clock_request(host->ports.context, &host->leader);
}

static uint64_t tick_us(const struct live *live) /* Returns when to ask for the next clock entry. */
{
    const struct view *view = live->queues[VIEW_TIMED].first;
    return view == NULL
               ? 0
               : TICK_US + (view->since_us > live->ticked_us ? view->since_us : live->ticked_us);
}

/* As in reads.c, a first result must not be behind the time. Returns true if the view runs again
 * after the next entry. */
static bool awaits_time(struct host *host, struct view *view, uint64_t min_ms)
{
    if ((host->system->clock_ms >= min_ms || !view->timed) && host->apply->timers.due_ms > min_ms)
        return false;
    state_reading = &view->reader;
    if (!view->timed) state_read_anything();
    state_reading = NULL;
    view->timed = host->requests->live->urgent = true;
    return true;
}

/* ---- requests ---- */

static uint32_t origin_of(const struct host *host)
{
    return (uint32_t)(host->boot_id >> 32);
}

/* The applied index as the app sees it in ctx.index, so that clients can compare it with the app's
 * revisions. */
static uint64_t shown_index(const struct host *host)
{
    return host->system->fence_offset + host->apply->applied;
}

static void send_result(struct host *host, const struct view *view, struct waiter *waiter)
{
    struct slice result = slice_of(view->result->data, view->result->size);
    if (view->code != ERROR_OK && view->code != ERROR_REJECTED &&
        view->code != ERROR_COMMAND_FAILED) {
        answer(host, waiter, view->code, result); /* no change of the state would help */
        return;
    }
    const struct live_tag tag = {view->dirty ? view->index : shown_index(host), view->hash,
                                 origin_of(host)};
    bool changed = waiter->live_hash != view->hash;
    struct mp_map map = scratch_map(host);
    mp_put_boolean(&map, "changed", changed);
    if (changed && view->code != ERROR_OK) mp_write_raw(mp_put(&map, "error"), result);
    mp_put_u64(&map, "index", tag.index);
    if (changed && view->code == ERROR_OK) mp_write_raw(mp_put(&map, "result"), result);
    live_tag_write(mp_put(&map, "tag"), &tag);
    answer(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}

/* Answers the request from a result that is recent enough for it, or lets it wait for a change. */
static void deliver(struct host *host, struct view *view, struct waiter *waiter)
{
    if (waiter->live_hash != view->hash || host->now_us >= waiter->live_until_us)
        send_result(host, view, waiter);
    else if (waiter->deadline_us != waiter->live_until_us)
        set_deadline(host, waiter, waiter->live_until_us);
}

/* Does that for a view that is not dirty, unless the time is behind. */
static void offer(struct host *host, struct view *view, struct waiter *waiter)
{
    view->index = shown_index(host);
    if (!awaits_time(host, view, waiter->live_min_ms)) deliver(host, view, waiter);
}

void live_admit(struct host *host, struct waiter *waiter)
{
    struct live_tag after;
    uint64_t wait_ms;
    const char *wrong = live_body_read(&waiter->body.bytes, &after, &wait_ms);
    waiter->kind = REQUEST_QUERY;
    if (wrong != NULL) {
        answer_later(host, waiter, ERROR_BAD_REQUEST, wrong);
        return;
    }
    waiter->live = true;
    waiter->live_hash = after.hash;
    waiter->live_until_us = waiter->arrived_us + wait_ms * 1000;
    bool own = after.origin == origin_of(host) && after.index <= shown_index(host);
    if (after.hash != 0) waiter->consistency = own ? CONSISTENCY_STALE : CONSISTENCY_LINEARIZABLE;
}

void live_route(struct host *host, struct waiter *waiter)
{
    if (host->app_error.code != ERROR_OK) {
        answer_later(host, waiter, ERROR_SCRIPT, NULL);
    } else if (follows(host)) {
        reads_add(host, waiter);
    } else {
        /* a repair takes the state back for a moment */
        waiter->consistency = CONSISTENCY_LINEARIZABLE;
        park(host, waiter, retry_at(host));
    }
}

void live_join(struct host *host, struct waiter *waiter, uint64_t min_ms)
{
    if (!follows(host)) {
        arrive_again(host, waiter);
        return;
    }
    live_catch_up(host);
    if (host->requests->live == NULL) live_open(host);
    struct view *view = choose_view(host, waiter->body.bytes);
    waiter->live_min_ms = min_ms < MACHINE_NEVER - 1 ? min_ms : host->system->clock_ms + 1;
    waiter->in_select = false;
    view->prompt |= waiter->prompt;
    waiter_move_to(&host->waiters, waiter, WAITER_WATCHING, &view->waiters);
    bool goes_on = waiter->consistency == CONSISTENCY_STALE && waiter->live_hash == view->hash &&
                   view->hash != 0;
    if (goes_on && waiter->live_until_us > waiter->deadline_us)
        set_deadline(host, waiter, waiter->live_until_us);
    else if (waiter->deadline_us > host->now_us)
        waiter_wake_at(&host->waiters, waiter,
                       host->now_us + (waiter->deadline_us - host->now_us) / 2);
    if (!view->dirty) offer(host, view, waiter);
    settle(host, view);
}

void live_leave(struct host *host, struct waiter *waiter, bool answers)
{
    struct view *view =
        (struct view *)(void *)((char *)waiter->list - offsetof(struct view, waiters));
    if (!answers) {
        waiter_free(&host->waiters, waiter);
    } else if (host->now_us < waiter->deadline_us) { /* half of its time is over */
        view->needed = true;
        set_deadline(host, waiter, waiter->deadline_us);
    } else if (view->result != NULL && waiter->live_hash == view->hash) {
        send_result(host, view, waiter);
    } else {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "this node was too busy to run the query in time: try again");
    }
    settle(host, view);
}

/* ---- running views ---- */

/* Rejects the view's requests, because its result does not fit. The view stays without a result, so
 * that its minimum interval also applies to the next request. */
static void refuse(struct host *host, struct view *view)
{
    for (struct waiter *waiter; (waiter = view->waiters.first) != NULL;)
        answer_at_limit(host, waiter, LIMIT_LIVE_RESULTS);
    host->requests->live->bytes -= view->bytes - (sizeof *view + view->query.size);
    view->bytes = sizeof *view + view->query.size;
    view->hash = 0;
    state_reader_forget(&view->reader);
    blob_unref(view->result);
    view->result = NULL;
}

static enum error_code query(struct host *host, struct view *view)
{
    buffer_clear(&host->apply->reply);
    state_reading = &view->reader;
    if (host->machine.state == NULL) state_read_anything();
    enum error_code code =
        host->machine.query(host->machine.context, view->query, &host->apply->reply);
    state_reading = NULL;
    if (code == ERROR_TIMEOUT) state_reader_forget(&view->reader);
    return code;
}

/* Moves the requests of a shared view that has read ctx.user to personal views. */
static void split(struct host *host, struct view *shared)
{
    for (struct waiter *waiter; (waiter = shared->waiters.first) != NULL;) {
        struct view *view = choose_view(host, waiter->body.bytes);
        waiter_move_to(&host->waiters, waiter, WAITER_WATCHING, &view->waiters);
        if (!view->dirty) offer(host, view, waiter);
        settle(host, view);
    }
}

/* Makes the reply the view's result. Returns false if there is no memory for it. */
static bool keep(struct host *host, struct view *view, enum error_code code,
                 const struct buffer *reply, bool reads_user)
{
    struct live *live = host->requests->live;
    view->code = code;
    live->bytes -= view->bytes;
    view->bytes =
        sizeof *view + view->query.size + reply->size + view->reader.count * STATE_READ_BYTES;
    live->bytes += view->bytes;
    if (live->bytes > live_bytes_max(host)) {
        refuse(host, view);
        return false;
    }
    blob_unref(view->result);
    view->result = blob_new(reply->data, reply->size);
    view->reads_user = reads_user;
    struct slice user = {0};
    if (view->reads_user) call_split(view->query, &user); /* so that no other user's tag matches */
    view->hash = hash_seeded(reply->data, reply->size, view->code ^ access_user_owner(user)) | 1;
    view->dirty = false;
    return true;
}

static void begin_select(struct host *host, struct view *view)
{
    host->requests->live->select_count += view->select == NULL;
    if (view->select == NULL) view->select = memory_alloc(sizeof *view->select);
    *view->select = (struct view_select){.index = shown_index(host)};
    view->select->token = selects_start(host, buffer_slice(&host->apply->reply), view);
    for (struct waiter *waiter = view->waiters.first; waiter != NULL; waiter = waiter->next)
        waiter->in_select = host->apply->timers.due_ms > waiter->live_min_ms;
    move(host, view, VIEW_SELECTING);
}

void live_selected(struct host *host, struct view *view, const struct select_outcome *outcome)
{
    view->select->outcome = *outcome;
    view->select->outcome.body = (struct buffer){0};
    buffer_append_slice(&view->select->outcome.body, buffer_slice(&outcome->body));
    move(host, view, VIEW_SELECTED);
}

/* A SELECT that could not run to its end leaves the view dirty. */
static void end_select(struct host *host, struct view *view)
{
    struct select_outcome *outcome = &view->select->outcome;
    if (outcome->code == ERROR_TIMEOUT || outcome->code == ERROR_UNAVAILABLE) {
        while (view->waiters.first != NULL)
            answer(host, view->waiters.first, outcome->code, buffer_slice(&outcome->body));
    } else if (keep(host, view, outcome->code, &outcome->body, view->reads_user)) {
        view->timed = false;
        view->dirty = (view->select->written & outcome->tables) != 0;
        view->index = view->select->index;
        for (struct waiter *waiter = view->waiters.first, *next; waiter != NULL; waiter = next) {
            next = waiter->next;
            if (!view->dirty)
                offer(host, view, waiter);
            else if (waiter->in_select)
                deliver(host, view, waiter);
        }
    }
    buffer_deinit(&outcome->body);
    begin_interval(host, view, host->now_us - outcome->took_us);
}

/* Takes the result of a run. A shared view does not run a SELECT that has a user, because it is
 * split anyway. */
static void ran(struct host *host, struct view *view, enum error_code code)
{
    bool reads_user =
        host->machine.saw != NULL && host->machine.saw(host->machine.context, MACHINE_USER);
    host->counters.live_runs++;
    if (code == ERROR_INTERNAL) {
        machine_failed(host, host->apply->applied);
        return;
    }
    if (machine_selects(host, code) && (view->personal || !reads_user)) {
        begin_select(host, view);
        return;
    }
    if (!keep(host, view, code, &host->apply->reply, reads_user)) return;
    view->timed =
        host->machine.saw != NULL && host->machine.saw(host->machine.context, MACHINE_TIME);
    host_now(host);
    if (view->reads_user && !view->personal) split(host, view);
    for (struct waiter *waiter = view->waiters.first, *next; waiter != NULL; waiter = next) {
        next = waiter->next;
        offer(host, view, waiter);
    }
}

static void run(struct host *host, struct view *view)
{
    enum error_code code = query(host, view);
    if (code == ERROR_TIMEOUT)
        move(host, view, VIEW_LONG);
    else
        ran(host, view, code);
}

static enum error_code run_long(struct host *host)
{
    return query(host, host->requests->live->running);
}

static void long_ended(struct host *host, enum error_code code)
{
    struct view *view = host->requests->live->running;
    host->requests->live->running = NULL;
    move(host, view, VIEW_DUE);
    if (code == ERROR_INTERNAL || (code != ERROR_TIMEOUT && follows(host))) ran(host, view, code);
    begin_interval(host, view, host->background.began_us);
    long_query_ended(host);
}

bool live_long_waits(const struct host *host)
{
    return host->requests->live != NULL && host->requests->live->queues[VIEW_LONG].first != NULL;
}

bool live_start_long(struct host *host)
{
    static const struct machine_call call = {.query = true, .run = run_long, .ended = long_ended};
    if (!live_long_waits(host)) return false;
    host->requests->live->running = host->requests->live->queues[VIEW_LONG].first;
    background_start(host, &call, machine_figures(host));
    return true;
}

bool live_long_wanted(const struct host *host)
{
    const struct live *live = host->requests->live;
    return live != NULL && live->running != NULL && live->running->waiters.count > 0;
}

bool live_turn(struct host *host, uint64_t until_us)
{
    live_catch_up(host);
    struct live *live = host->requests->live;
    struct view *view;
    if (live == NULL || machine_busy(host)) return false;
    host_now(host);
    while ((view = live->queues[VIEW_SELECTED].first) != NULL && reads_may_run(host))
        end_select(host, view);
    for (enum view_stage stage = VIEW_INTERVAL; stage <= VIEW_SLOW_INTERVAL; stage++) {
        while ((view = live->queues[stage].first) != NULL && host->now_us >= view->interval_ends_us)
            settle(host, view);
    }
    while ((view = live->queues[VIEW_UNUSED].first) != NULL &&
           host->now_us >= view->since_us + UNUSED_US)
        view_free(host, view);
    while ((view = first_due(live)) != NULL && reads_may_run(host)) {
        uint64_t began_us = host->now_us;
        run(host, view);
        begin_interval(host, view, began_us);
        if (until_us > 0 && host->now_us >= until_us) break;
    }
    if (live->urgent || (tick_us(live) != 0 && host->now_us >= tick_us(live))) tick(host);
    bool more = first_due(live) != NULL && reads_may_run(host);
    if (live->count == 0) live_close(host);
    return more;
}

uint64_t live_wakes_us(const struct host *host)
{
    const struct live *live = host->requests->live;
    if (live == NULL || machine_busy(host)) return 0;
    if (!host->ready) return host->now_us;
    const struct view *unused = live->queues[VIEW_UNUSED].first;
    uint64_t at_us = unused != NULL ? unused->since_us + UNUSED_US : 0;
    for (enum view_stage stage = VIEW_INTERVAL; stage <= VIEW_SLOW_INTERVAL; stage++) {
        const struct view *next = live->queues[stage].first;
        if (next != NULL) at_us = sooner(at_us, next->interval_ends_us);
    }
    return sooner(at_us, sooner(tick_us(live), cut_off_us(host)));
}

size_t live_views(const struct host *host)
{
    return host->requests->live != NULL ? host->requests->live->count : 0;
}

size_t live_bytes(const struct host *host)
{
    return host->requests->live != NULL ? host->requests->live->bytes : 0;
}

size_t live_bytes_max(const struct host *host)
{
    return host->settings.client_memory_max / 2;
}
