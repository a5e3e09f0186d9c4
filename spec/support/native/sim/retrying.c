/*
 * Clients that retry. Some open a session and number their commands, several of them under way at
 * once; some give each command a key. While the outcome of a command is unknown (it timed out, its
 * node died, the answer was lost) they send it again, unchanged, to any node. They acknowledge
 * replies, pause for longer than their session lives, and close it. They also make mistakes: they
 * overrun the window, acknowledge replies that they do not have, reuse a number, and repeat
 * answered commands.
 *
 * They have different owners. All owners use the same keys, and some clients try to use, renew or
 * close the session of another owner. Some commands under keys come from a handler, which makes a
 * new salt in each attempt.
 *
 * Their answers are judged like those of any client (replies.c), where an operation lasts from its
 * first attempt to its answer, and by the rules of sessions and keys (sessions.c).
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <assert.h>
#include <string.h>

#define RETRYING  300 /* permille of the seeds: some clients have sessions or use keys */
#define RENEWS    40  /* permille of turns */
#define CLOSES    6
#define RASH      100 /* permille of acknowledgements: of unknown replies, too */
#define OVERRUNS  60  /* permille of turns with a full window */
#define MISTAKES  15  /* permille of commands: with a number or key used before */
#define ONCE_MORE 150 /* permille of answers after which the command is repeated */
#define GIVES_UP  500 /* permille of rejections of commands that were certainly not applied */
#define INTRUDES  30  /* permille of commands and of turns: in the session of another owner */
#define BRANCHES  100 /* permille of a handler's attempts: its inputs have changed */
#define KEY_PARTS 4   /* of a key's lifetime: after that it is not used any more */

#define DRAW(sim, ...) DRAW_ONE(sim, STREAM_RETRYING, __VA_ARGS__)

struct sim_attempt {
    uint64_t first;             /* the number of its operation; 0: this is the first attempt */
    uint64_t session, sequence; /* or the hash of its key */
    unsigned slot;              /* of its key */
    struct provenance provenance;
    uint32_t salt;
};

static bool is_busy(const struct sim *sim, unsigned client);
static bool send_session_request(struct sim *sim, unsigned client, unsigned node);
static const struct sim_retrying_client *draw_victim(struct sim *sim,
                                                     const struct sim_retrying_client *intruder);
static uint64_t unresolved(const struct sim_retrying_client *retrying);
static void ask_new(struct sim *sim, unsigned client, unsigned node, struct sim_call *call);
static bool number_it(struct sim *sim, struct sim_retrying_client *retrying, struct sim_call *call);
static void ask(struct sim *sim, unsigned client, unsigned node, struct sim_call *call);
static uint32_t draw_timeout(struct sim *sim);
static void session_request_settled(struct sim_retrying_client *retrying, enum sim_outcome outcome,
                                    const struct reply *reply);
static void rejected(struct sim *sim, struct sim_retrying_client *retrying, struct sim_call *call,
                     enum error_code code);
static void cover_answer(struct sim *sim, const struct sim_call *call);
static void call_over(struct sim_call *call);

/* Limits of sessions and keys are as small as INIT allows. A key must live much longer than a
 * request may be late: a command that is repeated after its key is forgotten runs again. */
void retrying_plan(struct sim *sim)
{
    struct sim_once_plan *plan = &sim->extra->plan;
    struct settings *settings = &sim->plan.settings;
    uint64_t election_ms = sim->plan.election_us / 1000, sessions_max = settings->sessions_max;
    if (!world_chance(sim, STREAM_RETRYING, RETRYING)) return;
    plan->retrying_clients = (unsigned)DRAW(sim, 400, 800, 1000);
    plan->by_key = (unsigned)DRAW(sim, 0, 300, 300, 1000);
    plan->loses_replies = (unsigned)DRAW(sim, 0, 30, 150);
    plan->pauses = (unsigned)DRAW(sim, 0, 10);
    plan->calls_max = (unsigned)DRAW(sim, 1, 3, SIM_CALLS);
    uint64_t lifetime_ms = election_ms * DRAW(sim, 10, 20, 60);
    bool short_lived = DRAW(sim, 0, 1, 1);
    if (short_lived) settings->session_timeout_ms = lifetime_ms > 1000 ? lifetime_ms : 1000;
    settings->session_window = DRAW(sim, 1, 3, 8, settings->session_window);
    settings->sessions_max = DRAW(sim, 2, sessions_max, sessions_max);
    settings->session_bytes_max =
        DRAW(sim, 1024, 65536, settings->session_bytes_max, settings->session_bytes_max);
    uint64_t kept_ms = election_ms * DRAW(sim, 80, 160);
    settings->idempotency_min_ms =
        DRAW(sim, settings->idempotency_min_ms, kept_ms > 1000 ? kept_ms : 1000);
    uint64_t bytes_max = settings->idempotency_bytes_max;
    settings->idempotency_bytes_max = DRAW(sim, 1024, 4096, bytes_max, bytes_max);
    settings->idempotency_max_ms = DRAW(sim, 1000, settings->idempotency_max_ms);
    if (settings->idempotency_bytes_max < bytes_max) { /* old keys soon make room for new ones */
        settings->idempotency_min_ms = election_ms * 80 > 1000 ? election_ms * 80 : 1000;
        settings->idempotency_max_ms = 86400000;
    }
    if (world_chance(sim, STREAM_RETRYING, 40)) { /* some clients fill the cluster with sessions */
        plan->hoards = 600;
        settings->session_bytes_max = 65536;
        settings->sessions_max = sessions_max;
    }
    plan->owners = (unsigned)DRAW(sim, 1, 2, EXTENSION_OWNERS);
    plan->salts = (unsigned)DRAW(sim, 0, 500);
    plan->busy = (unsigned)DRAW(sim, 0, 0, 200);
    if (!short_lived) plan->pauses = 0;
    if (sim->extra->options.restores)
        plan->by_key = 0; /* nobody here knows which keys a backup has */
}

void retrying_begin(struct sim *sim)
{
    for (unsigned client = 0; client < sim->plan.clients; client++) {
        struct sim_retrying_client *retrying = &sim->extra->retrying_clients[client];
        bool is_one = world_chance(sim, STREAM_RETRYING, sim->extra->plan.retrying_clients);
        bool by_key = world_chance(sim, STREAM_RETRYING, sim->extra->plan.by_key);
        retrying->way = by_key ? WAY_KEYS : WAY_SESSION;
        retrying->owner = is_one ? client % sim->extra->plan.owners : 0;
        sim->clients.retrying[client] = is_one;
    }
}

/* Clients that pause go on, because there must be progress, and there may be no other clients. */
void retrying_wake(struct sim *sim)
{
    for (unsigned client = 0; client < sim->plan.clients && sim->extra->plan.pauses > 0; client++) {
        if (!sim->clients.retrying[client]) continue;
        uint64_t delay_us = world_draw(sim, STREAM_RETRYING, sim->plan.think_max_us + 1);
        world_push(&sim->world, delay_us, EVENT_CLIENT, 0)->number = client;
    }
}

void retrying_end(struct sim *sim)
{
    for (unsigned client = 0; client < SIM_CLIENTS_MAX; client++) {
        for (unsigned i = 0; i < SIM_CALLS; i++)
            call_over(&sim->extra->retrying_clients[client].calls[i]);
    }
}

static uint64_t retrying_request_id(const struct sim *sim, unsigned client, unsigned slot)
{
    const struct sim_retrying_client *retrying = &sim->extra->retrying_clients[client];
    return slot < SIM_CALLS ? retrying->calls[slot].request_id : retrying->session_request;
}

void retrying_lose(struct sim_node *node, unsigned client)
{
    for (unsigned slot = 0; slot < SIM_SLOTS; slot++)
        clients_lose(node, retrying_request_id(node->sim, client, slot));
}

/* ---- asking ---- */

static uint64_t send_attempt(struct sim *sim, const struct sim_ask *ask, unsigned client,
                             unsigned node, const struct sim_attempt *attempt)
{
    uint64_t number = clients_send(sim, ask, client, node, attempt->first), acknowledged;
    struct sim_op *op = clients_find(sim, number);
    op->settled = retrying_settled;
    op->session = attempt->session;
    op->sequence = attempt->sequence;
    op->provenance = attempt->provenance;
    note_of(sim, number)->slot = attempt->slot;
    if (ask->kind == REQUEST_SESSION)
        session_body_read(ask->body, &note_of(sim, number)->action, &acknowledged);
    else
        put_u32(op->body + 4, attempt->salt);
    return number;
}

/* Returns an extra pause in microseconds; 0: none. */
static uint64_t retry_or_ask(struct sim *sim, unsigned client, unsigned node)
{
    struct sim_retrying_client *retrying = &sim->extra->retrying_clients[client];
    const struct sim_once_plan *plan = &sim->extra->plan;
    bool safety = sim->phase == PHASE_SAFETY;
    unsigned max = safety ? plan->calls_max : 1,
             begin = (unsigned)world_draw(sim, STREAM_RETRYING, SIM_CALLS), busy = 0;
    if (operators_want_queries(sim) || (!safety && is_busy(sim, client))) return 0;
    if (retrying->way == WAY_SESSION && send_session_request(sim, client, node)) return 0;
    struct sim_call *idle = NULL, *waits = NULL;
    for (unsigned i = 0; i < SIM_CALLS; i++) {
        struct sim_call *call = &retrying->calls[(begin + i) % SIM_CALLS];
        if (call->first && !call->request_id && sim->world.now_us >= call->until_us)
            call_over(call);
        if (!call->first)
            idle = call;
        else if (!call->request_id)
            waits = call;
        busy += call->first != 0;
    }
    if (busy >= max) idle = NULL;
    if (waits && (!idle || world_chance(sim, STREAM_RETRYING, 500)))
        ask(sim, client, node, waits);
    else if (idle)
        ask_new(sim, client, node, idle);
    bool pauses = safety && world_chance(sim, STREAM_RETRYING, plan->pauses);
    return pauses ? sim->plan.settings.session_timeout_ms *
                        world_draw_between(sim, STREAM_RETRYING, 800, 1600)
                  : 0;
}

/* A retrying client also sends plain requests, so that there is always progress, and goes on while
 * it waits. */
void retrying_turn(struct sim *sim, unsigned client, unsigned node)
{
    bool up = node_up(&sim->nodes[node]),
         plain = world_chance(sim, STREAM_RETRYING, sim->phase == PHASE_SAFETY ? 200 : 700);
    if (up && plain && !sim->clients.waits_for[client]) workload_turn(sim, client, node);
    clients_schedule(sim, client, up && !plain ? retry_or_ask(sim, client, node) : 0);
}

/* After the safety phase, retries could prevent progress where entries are sent one at a time. So
 * each client has only one request under way then. */
static bool is_busy(const struct sim *sim, unsigned client)
{
    bool busy = sim->clients.waits_for[client] != 0;
    for (unsigned slot = 0; slot < SIM_SLOTS; slot++)
        busy |= retrying_request_id(sim, client, slot) != 0;
    return busy;
}

/* Sends a request about the session itself, if one is due. */
static bool send_session_request(struct sim *sim, unsigned client, unsigned node)
{
    struct sim_retrying_client *retrying = &sim->extra->retrying_clients[client];
    if (retrying->session_request) return false;
    /* and abandons the open session */
    bool hoards = world_chance(sim, STREAM_RETRYING, sim->extra->plan.hoards);
    bool open = retrying->session == 0 || hoards,
         renew = world_chance(sim, STREAM_RETRYING, RENEWS);
    bool close = !open && sim->phase == PHASE_SAFETY && world_chance(sim, STREAM_RETRYING, CLOSES);
    bool rash = sim->phase == PHASE_SAFETY && world_chance(sim, STREAM_RETRYING, RASH);
    const struct sim_retrying_client *victim = open ? NULL : draw_victim(sim, retrying);
    if (!open && !close && !renew && !victim) return false;
    if (victim) close = world_chance(sim, STREAM_RETRYING, 500);
    const struct sim_retrying_client *holder = victim ? victim : retrying;
    const struct sim_attempt attempt = {.session = open ? 0 : holder->session,
                                        .provenance.owner = retrying->owner};
    struct buffer body = {0};
    retrying->intrudes = victim != NULL;
    retrying->action = open ? SESSION_OPEN : close ? SESSION_CLOSE : SESSION_RENEW;
    session_body_write(&body, retrying->action,
                       rash || victim ? holder->sequence : unresolved(retrying) - 1);
    if (close && !victim) retrying->session = 0; /* commands under way in it go on */
    struct sim_ask ask = {
        .kind = REQUEST_SESSION, .timeout_ms = draw_timeout(sim), .body = buffer_slice(&body)};
    retrying->session_request = send_attempt(sim, &ask, client, node, &attempt);
    buffer_deinit(&body);
    clients_dispatch(sim, retrying->session_request);
    return true;
}

/* Now and then returns a client of another owner that has a session, and otherwise null. */
static const struct sim_retrying_client *draw_victim(struct sim *sim,
                                                     const struct sim_retrying_client *intruder)
{
    if (sim->phase != PHASE_SAFETY || !world_chance(sim, STREAM_RETRYING, INTRUDES)) return NULL;
    const struct sim_retrying_client *victim =
        &sim->extra->retrying_clients[world_draw(sim, STREAM_RETRYING, sim->plan.clients)];
    return victim->session != 0 && victim->owner != intruder->owner ? victim : NULL;
}

/* Returns the first sequence number of the session that has no answer. */
static uint64_t unresolved(const struct sim_retrying_client *retrying)
{
    uint64_t oldest = retrying->sequence + 1;
    for (unsigned i = 0; i < SIM_CALLS; i++) {
        const struct sim_call *call = &retrying->calls[i];
        if (call->first && call->session == retrying->session && call->sequence < oldest)
            oldest = call->sequence;
    }
    return oldest;
}

static void ask_new(struct sim *sim, unsigned client, unsigned node, struct sim_call *call)
{
    struct sim_retrying_client *retrying = &sim->extra->retrying_clients[client];
    struct sim_ask made = {0};
    *call = (struct sim_call){
        .until_us = UINT64_MAX, .leader = SIM_NOBODY, .provenance.owner = retrying->owner};
    if (!number_it(sim, retrying, call)) return;
    workload_command(sim, &made);
    call->body = memory_alloc(made.body.size);
    call->body_size = made.body.size;
    memcpy(call->body, made.body.data, made.body.size);
    const struct sim_node *leader = node_leading(sim);
    if (leader) {
        call->leader = leader->number;
        call->leader_boot_id = leader->boot_id;
    }
    ask(sim, client, node, call);
}

/* Gives the command a sequence or key: a new one, or by mistake a used one. Returns false if the
 * command must wait. */
static bool number_it(struct sim *sim, struct sim_retrying_client *retrying, struct sim_call *call)
{
    bool mistake = sim->phase == PHASE_SAFETY && world_chance(sim, STREAM_RETRYING, MISTAKES);
    bool overruns = sim->phase == PHASE_SAFETY && world_chance(sim, STREAM_RETRYING, OVERRUNS);
    if (retrying->way == WAY_KEYS) {
        uint64_t kept_us = sim->plan.settings.idempotency_min_ms * 1000;
        if (!mistake || !retrying->has_key) retrying->slot = once_new_key(sim, retrying->owner);
        retrying->has_key = true;
        if (world_chance(sim, STREAM_RETRYING, sim->extra->plan.salts))
            call->provenance.request_hash = call->provenance.call_hash = sim->clients.count + 1;
        call->slot = retrying->slot;
        call->session = sim->extra->once.keys[call->slot].hash[0];
        call->sequence = sim->extra->once.keys[call->slot].hash[1];
        call->until_us = sim->world.now_us + kept_us / KEY_PARTS;
        return true;
    }
    const struct sim_retrying_client *victim = draw_victim(sim, retrying);
    if (victim) {
        call->session = victim->session;
        call->sequence =
            victim->sequence + world_draw(sim, STREAM_RETRYING, 2) + (victim->sequence == 0);
        return true;
    }
    if (retrying->session == 0) return false;
    uint64_t under_way = retrying->sequence + 1 - unresolved(retrying);
    if (under_way >= sim->plan.settings.session_window && !overruns) return false;
    call->session = retrying->session;
    call->sequence = mistake && retrying->sequence > 0
                         ? world_draw_between(sim, STREAM_RETRYING, 1, retrying->sequence)
                         : ++retrying->sequence;
    return true;
}

/* Sends the first attempt, or a retry with the same body. A handler has few salts, so that some
 * attempts are equal. */
static void ask(struct sim *sim, unsigned client, unsigned node, struct sim_call *call)
{
    bool keyed = sim->extra->retrying_clients[client].way == WAY_KEYS;
    struct sim_ask ask = {
        .kind = keyed ? REQUEST_KEYED : REQUEST_COMMAND,
        .timeout_ms = draw_timeout(sim),
        .body = slice_of(call->body, call->body_size),
    };
    struct sim_attempt attempt = {call->first, call->session,    call->sequence,
                                  call->slot,  call->provenance, 0};
    if (call->provenance.call_hash != 0) {
        attempt.salt = (uint32_t)world_draw(sim, STREAM_RETRYING, 3);
        if (world_chance(sim, STREAM_RETRYING, BRANCHES))
            attempt.provenance.call_hash |= UINT64_C(1) << 63;
    }
    call->request_id = send_attempt(sim, &ask, client, node, &attempt);
    if (!call->first) call->first = call->request_id;
    if (call->attempts++ > 0) COUNT(sim, retries);
    if (keyed && call->attempts == 1) COUNT(sim, keys);
    clients_dispatch(sim, call->request_id);
}

/* Short timeouts lead to unknown outcomes. */
static uint32_t draw_timeout(struct sim *sim)
{
    uint64_t election_ms = sim->plan.election_us / 1000;
    bool safety = sim->phase == PHASE_SAFETY;
    uint64_t min = safety ? election_ms / 4 + 1 : election_ms, max = election_ms * (safety ? 4 : 8);
    return (uint32_t)world_draw_between(sim, STREAM_RETRYING, min, max);
}

/* ---- outcomes ---- */

void retrying_settled(struct sim *sim, uint64_t number, enum sim_outcome outcome,
                      const struct reply *reply)
{
    struct sim_retrying_client *retrying =
        &sim->extra->retrying_clients[sim->clients.ops[number - 1].client];
    if (retrying->session_request == number) {
        retrying->session_request = 0;
        session_request_settled(retrying, outcome, reply);
        return;
    }
    struct sim_call *call = retrying->calls;
    while (call->request_id != number)
        call++;
    assert(call < retrying->calls + SIM_CALLS);
    call->request_id = 0;
    bool lost = reply && world_chance(sim, STREAM_RETRYING, sim->extra->plan.loses_replies);
    if (lost) COUNT(sim, replies_lost);
    if (lost || outcome == OUTCOME_UNKNOWN) {
        if (call->answered) call_over(call);
    } else if (outcome == OUTCOME_DEFINITE) {
        rejected(sim, retrying, call, reply ? reply->code : ERROR_UNAVAILABLE);
    } else if (call->answered || !world_chance(sim, STREAM_RETRYING, ONCE_MORE)) {
        cover_answer(sim, call);
        call_over(call);
    } else {
        cover_answer(sim, call);
        call->answered = true;
    }
}

static void session_request_settled(struct sim_retrying_client *retrying, enum sim_outcome outcome,
                                    const struct reply *reply)
{
    if (retrying->intrudes) return;
    if (retrying->action == SESSION_OPEN && outcome == OUTCOME_ANSWERED &&
        mp_get_u64(reply->body, "session", &retrying->session))
        retrying->sequence = 0;
    if (retrying->action == SESSION_RENEW && reply && reply->code == ERROR_SESSION_EXPIRED)
        retrying->session = 0;
}

/* A rejection of one attempt allows a retry; a rejection by the session or key ends the operation.
 */
static void rejected(struct sim *sim, struct sim_retrying_client *retrying, struct sim_call *call,
                     enum error_code code)
{
    if (code == ERROR_SESSION_EXPIRED) {
        COUNT(sim, rejected_expired);
        if (call->session == retrying->session) retrying->session = 0;
    } else if (code == ERROR_SEQUENCE_TOO_OLD) {
        COUNT(sim, rejected_too_old);
    } else if (code == ERROR_IDEMPOTENCY_CONFLICT) {
        COUNT(sim, rejected_conflict);
    } else {
        if (code == ERROR_REJECTED) COUNT(sim, rejected_busy);
        bool nothing_done = sim->clients.ops[call->first - 1].live_attempts == 0;
        bool gives_up = nothing_done && world_chance(sim, STREAM_RETRYING, GIVES_UP);
        if (!gives_up && !call->answered) return;
    }
    call_over(call);
}

static void cover_answer(struct sim *sim, const struct sim_call *call)
{
    if (call->attempts < 2) return;
    COUNT(sim, retries_answered);
    if (note_of(sim, call->first)->decisions >> ONCE_again & 1) COUNT(sim, kept_replies);
    if (call->leader == SIM_NOBODY) return;
    const struct sim_node *leader = &sim->nodes[call->leader];
    if (!leader->host || leader->boot_id != call->leader_boot_id) COUNT(sim, retries_past_leader);
}

static void call_over(struct sim_call *call)
{
    memory_free(call->body);
    *call = (struct sim_call){0};
}
