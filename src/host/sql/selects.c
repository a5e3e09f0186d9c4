/*
 * SELECTs on the SQL tables. A query that the machine answers with a SELECT has passed its read
 * round, so the state has all that the result must show. But the tables' file is written in the
 * background. So the SELECT waits here until the file has the rows of all entries that were applied
 * by then, and only then goes to ports.select.
 *
 * The file may have moved on when the SELECT runs. It has only committed rows, so every later read
 * sees them too.
 */
#include "host/requests/requests.h"

#include "base/memory.h"

/* TCP does not tell a client that has left from one that has only stopped sending */
#define DESERTED_US 1000000

struct select {
    struct select *next, **back;
    struct host_select job; /* its bytes follow the struct */
    raft_index index;       /* that the file must reach */
    uint64_t epoch;         /* of the app that has written the statement */
    uint64_t generation;    /* of the file that it has started on */
    uint64_t started_us;
    /* the live query that waits for it. Null: a waiter does, with the token as its number */
    struct live_result *result;
    bool started;
};

uint64_t selects_start(struct host *host, struct slice bytes, struct live_result *result)
{
    struct selects *selects = &host->requests->selects;
    struct select *select = memory_zero(1, sizeof *select + bytes.size);
    select->job = (struct host_select){
        .token = ++selects->token,
        .bytes = slice_of(memcpy(select + 1, bytes.data, bytes.size), bytes.size),
        .bytes_max = host->settings.block_bytes_max,
        .ms_max = result != NULL ? host->settings.request_timeout_ms : SELECT_MS_MAX,
    };
    select->index = host->apply->applied;
    select->epoch = host->apply->epoch;
    select->result = result;
    select->back = selects->first != NULL ? selects->end : &selects->first;
    *select->back = select;
    selects->end = &select->next;
    return select->job.token;
}

bool selects_desert(struct host *host, struct waiter *waiter)
{
    struct mp_reader reader = mp_reader_of(waiter->body.bytes);
    struct slice name;
    if (waiter->kind != REQUEST_QUERY || waiter->live || host->machine.is_select == NULL ||
        !mp_read_array(&reader, &(uint32_t){0}) || !mp_read_string(&reader, &name) ||
        !host->machine.is_select(host->machine.context, name))
        return false;
    waiter->deserted = true;
    waiter_end_by(&host->waiters, waiter, host_now(host) + DESERTED_US);
    return true;
}

void selects_queue(struct host *host, struct waiter *waiter, struct slice bytes)
{
    waiter_move(&host->waiters, waiter, WAITER_SELECTING);
    waiter_wake_at(&host->waiters, waiter, waiter->deadline_us);
    waiter->number = selects_start(host, bytes, NULL);
    waiter_index_add(&host->waiters, WAITERS_BY_NUMBER, waiter->number, waiter);
}

/* SELECTs mostly end in their order, so the search is short. */
static struct select *find(const struct host *host, uint64_t token)
{
    struct select *select = host->requests->selects.first;
    while (select != NULL && select->job.token != token)
        select = select->next;
    return select;
}

static struct waiter *waiter_of(const struct host *host, const struct select *select)
{
    return waiter_index_find(&host->waiters, WAITERS_BY_NUMBER, select->job.token,
                             WAITER_SELECTING);
}

static void select_free(struct host *host, struct select *select)
{
    *select->back = select->next;
    *(select->next != NULL ? &select->next->back : &host->requests->selects.end) = select->back;
    memory_free(select);
}

static void count(struct host *host, const struct select *select, uint64_t took_us,
                  enum error_code code)
{
    struct slice name;
    if (host->machine.count_select != NULL && mp_get_string(select->job.bytes, "name", &name))
        host->machine.count_select(host->machine.context, name, took_us, code);
}

void selects_cancel(struct host *host, uint64_t token)
{
    struct select *select = find(host, token);
    if (select == NULL) return;
    if (select->started && !host->dead) host->ports.cancel_select(host->ports.context, token);
    select_free(host, select);
}

/* Returns why the request has reached its deadline. `select` is null if the request has not come so
 * far. */
static const char *why_late(const struct host *host, const struct waiter *waiter,
                            const struct select *select)
{
    if (waiter->deserted)
        return "the SELECT was ended because the client had shut down its side of the connection: "
               "keep it open";
    if (select != NULL && select->started)
        return "the SELECT did not end within the request's timeout: let it read less, add an "
               "index, or raise the "
               "timeout";
    if (host->tables->full)
        return "this node's disk is full, so its tables lack the newest rows: free some space, or "
               "ask another node";
    return "this node's tables did not catch up with its log in time: try again, or ask another "
           "node";
}

void selects_expire(struct host *host, struct waiter *waiter)
{
    const struct select *select =
        waiter->state == WAITER_SELECTING ? find(host, waiter->number) : NULL;
    const char *why = why_late(host, waiter, select);
    if (select != NULL) {
        count(host, select, select->started ? host->now_us - select->started_us : 0, ERROR_TIMEOUT);
        selects_cancel(host, waiter->number);
    }
    if (waiter->state == WAITER_FORWARDED) forward_withdraw(host, waiter);
    answer_error(host, waiter, ERROR_TIMEOUT, why);
}

void selects_deinit(struct host *host)
{
    while (host->requests->selects.first != NULL)
        select_free(host, host->requests->selects.first);
}

/* A copy of the tables may take minutes. Meanwhile the leader can answer. */
static void turn_away(struct host *host, struct select *select)
{
    struct waiter *waiter = waiter_of(host, select);
    struct select_outcome outcome = {.code = ERROR_UNAVAILABLE};
    reply_write_error(&outcome.body, outcome.code,
                      "this node is waiting for a copy of the tables: ask another node");
    if (select->result != NULL)
        live_selected(host, select->result, &outcome);
    else if (waiter != NULL && host->role != RAFT_LEADER && !waiter->remote &&
             waiter->consistency != CONSISTENCY_STALE)
        forward_or_park(host, waiter);
    else if (waiter != NULL)
        answer(host, waiter, outcome.code, buffer_slice(&outcome.body));
    buffer_deinit(&outcome.body);
    selects_cancel(host, select->job.token);
}

void selects_done(struct host *host, uint64_t token, const struct select_outcome *outcome)
{
    struct select *select = find(host, token);
    if (select == NULL) return;
    struct waiter *waiter = waiter_of(host, select);
    struct slice why = slice_text("");
    bool same_file = host->tables->open && host->tables->generation == select->generation;
    if (outcome->code == ERROR_CORRUPT && same_file &&
        mp_get_string(buffer_slice(&outcome->body), "message", &why)) {
        struct error error;
        error_set(&error, outcome->code, "a SELECT has failed: %.*s", (int)why.size,
                  (const char *)why.data);
        tables_discard(host, error.text);
    }
    select->started = false;
    if (!same_file || !host_tables(host).readable) return; /* selects_turn starts it again */
    count(host, select, outcome->took_us, outcome->code);
    if (select->result != NULL)
        live_selected(host, select->result, outcome);
    else if (waiter != NULL && !reads_wait_for_peer(host, waiter))
        answer(host, waiter, outcome->code, buffer_slice(&outcome->body));
    select_free(host, select);
}

/* A query runs again after a deploy, because its statement may no longer fit the tables, and also
 * if the state is no longer trusted. live.c ends the live results in both cases. */
bool selects_turn(struct host *host)
{
    const struct host_tables tables = host_tables(host);
    for (struct select *select = host->requests->selects.first, *next;
         select != NULL && !host->dead; select = next) {
        bool outdated = select->epoch != host->apply->epoch || !state_trusted(host);
        struct waiter *waiter = outdated ? waiter_of(host, select) : NULL;
        next = select->next;
        if (waiter != NULL) {
            arrive_again(host, waiter);
            selects_cancel(host, select->job.token);
        } else if (tables.lacking) {
            turn_away(host, select);
        } else if (!select->started && tables.reached < select->index) {
            if (host->tables->wanted < select->index) host->tables->wanted = select->index;
        } else if (!select->started) {
            select->started = true;
            select->started_us = host->now_us;
            select->generation = tables.generation;
            host->ports.select(host->ports.context, &select->job);
        }
    }
    return tables.lacking; /* live results take their refusals in the next turn */
}
