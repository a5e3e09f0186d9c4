/*
 * Regulars: clients that retry. Some open a session and number their commands, several of them under way at once; some
 * give each command a key. While the outcome of a command is unknown (it timed out, its node died, the answer was
 * lost) they send it again, unchanged, to any node. They acknowledge replies, pause for longer than their session
 * lives, and close it. They also make mistakes: they overrun the window, acknowledge replies that they do not have,
 * reuse a number, and repeat answered commands.
 *
 * They have different owners. All owners use the same keys, and some clients try to use, renew or close the session of
 * another owner. Some commands under keys come from a handler, which makes a new salt in each attempt.
 *
 * Their answers are judged like those of any client (judge.c), where an operation lasts from its first attempt to its
 * answer, and by the rules of sessions and keys (once.c).
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#define REGULARS  300 /* permille of the seeds: some clients have sessions or use keys */
#define RENEWS    40  /* permille of turns */
#define CLOSES    6
#define RASH      100 /* permille of acknowledgements: of unknown replies, too */
#define OVERRUNS  60  /* permille of turns with a full window */
#define MISTAKES  15  /* permille of commands: with a number or key used before */
#define ONCE_MORE 150 /* permille of answers after which the command is repeated */
#define GIVES_UP  500 /* permille of refusals of commands that were certainly not done */
#define INTRUDES  30  /* permille of commands and of turns: in the session of another owner */
#define BRANCHES  100 /* permille of a handler's attempts: its inputs have changed */
#define KEY_PARTS 4   /* of a key's lifetime: after that it is not used any more */

#define DRAW(sim, ...) DRAW_ONE(sim, STREAM_ONCE, __VA_ARGS__)

static bool is_busy(const struct sim *sim, unsigned client);
static bool run_errand(struct sim *sim, unsigned client, unsigned node);
static const struct sim_regular *draw_victim(struct sim *sim, const struct sim_regular *intruder);
static uint64_t unresolved(const struct sim_regular *regular);
static void ask_new(struct sim *sim, unsigned client, unsigned node, struct sim_call *call);
static bool number_it(struct sim *sim, struct sim_regular *regular, struct sim_call *call);
static void ask(struct sim *sim, unsigned client, unsigned node, struct sim_call *call);
static uint32_t draw_timeout(struct sim *sim);
static void errand_settled(struct sim_regular *regular, enum sim_outcome outcome, const struct reply *reply);
static void refused(struct sim *sim, struct sim_regular *regular, struct sim_call *call, enum error_code code);
static void cover_answer(struct sim *sim, const struct sim_call *call);
static void call_over(struct sim_call *call);

/* Limits of sessions and keys are as small as INIT allows. A key must live much longer than a request may be late: a
 * command that is repeated after its key is forgotten runs again. */
void regulars_plan(struct sim *sim)
{
    struct sim_once_plan *plan = &own_of(sim)->plan;
    struct settings *settings = &sim->plan.settings;
    uint64_t election_ms = sim->plan.election_us / 1000, sessions_max = settings->sessions_max;
    if (!chance(sim, STREAM_ONCE, REGULARS)) return;
    plan->regulars = (unsigned)DRAW(sim, 400, 800, 1000);
    plan->by_key = (unsigned)DRAW(sim, 0, 300, 300, 1000);
    plan->swallows = (unsigned)DRAW(sim, 0, 30, 150);
    plan->pauses = (unsigned)DRAW(sim, 0, 10);
    plan->calls_most = (unsigned)DRAW(sim, 1, 3, SIM_CALLS);
    uint64_t lives_ms = election_ms * DRAW(sim, 10, 20, 60);
    bool short_lived = DRAW(sim, 0, 1, 1);
    if (short_lived) settings->session_timeout_ms = lives_ms > 1000 ? lives_ms : 1000;
    settings->session_window = DRAW(sim, 1, 3, 8, settings->session_window);
    settings->sessions_max = DRAW(sim, 2, sessions_max, sessions_max);
    settings->session_bytes_max = DRAW(sim, 65536, settings->session_bytes_max);
    uint64_t kept_ms = election_ms * DRAW(sim, 80, 160);
    settings->idempotency_timeout_ms = DRAW(sim, settings->idempotency_timeout_ms, kept_ms > 1000 ? kept_ms : 1000);
    uint64_t keys_max = settings->idempotency_keys_max;
    settings->idempotency_keys_max = DRAW(sim, 10, 60, keys_max, keys_max);
    settings->idempotency_bytes_max = DRAW(sim, 65536, settings->idempotency_bytes_max);
    if (chance(sim, STREAM_ONCE, 40)) { /* some clients fill the cluster with sessions */
        plan->hoards = 600;
        settings->session_bytes_max = 65536;
        settings->sessions_max = sessions_max;
    }
    plan->owners = (unsigned)DRAW(sim, 1, 2, OWN_OWNERS);
    plan->salts = (unsigned)DRAW(sim, 0, 500);
    plan->busy = (unsigned)DRAW(sim, 0, 0, 200);
    if (!short_lived) plan->pauses = 0;
    if (sim->options.restores) plan->by_key = 0; /* nobody here knows which keys a backup has */
}

void regulars_begin(struct sim *sim)
{
    for (unsigned client = 0; client < sim->plan.clients; client++) {
        struct sim_regular *regular = &own_of(sim)->regulars[client];
        bool is_one = chance(sim, STREAM_ONCE, own_of(sim)->plan.regulars);
        bool by_key = chance(sim, STREAM_ONCE, own_of(sim)->plan.by_key);
        regular->way = by_key ? WAY_KEYS : WAY_SESSION;
        regular->owner = is_one ? client % own_of(sim)->plan.owners : 0;
        sim->clients.regular[client] = is_one;
    }
}

/* Regulars that pause go on, because there must be progress, and there may be no other clients. */
void regulars_wake(struct sim *sim)
{
    for (unsigned client = 0; client < sim->plan.clients && own_of(sim)->plan.pauses > 0; client++) {
        if (!sim->clients.regular[client]) continue;
        uint64_t delay_us = draw(sim, STREAM_ONCE, sim->plan.think_most_us + 1);
        world_push(&sim->world, delay_us, EVENT_CLIENT, 0)->number = client;
    }
}

void regulars_end(struct sim *sim)
{
    for (unsigned client = 0; client < SIM_CLIENTS_MAX; client++) {
        for (unsigned i = 0; i < SIM_CALLS; i++) call_over(&own_of(sim)->regulars[client].calls[i]);
    }
}

uint64_t regulars_ticket(const struct sim *sim, unsigned client, unsigned place)
{
    const struct sim_regular *regular = &own_of(sim)->regulars[client];
    return place < SIM_CALLS ? regular->calls[place].request_id : regular->errand;
}

/* ---- asking ---- */

uint64_t regulars_turn(struct sim *sim, unsigned client, unsigned node)
{
    struct sim_regular *regular = &own_of(sim)->regulars[client];
    const struct sim_once_plan *plan = &own_of(sim)->plan;
    bool safety = sim->phase == PHASE_SAFETY;
    unsigned most = safety ? plan->calls_most : 1, begin = (unsigned)draw(sim, STREAM_ONCE, SIM_CALLS), busy = 0;
    if (operators_hush(sim) || (!safety && is_busy(sim, client))) return 0;
    if (regular->way == WAY_SESSION && run_errand(sim, client, node)) return 0;
    struct sim_call *idle = NULL, *waits = NULL;
    for (unsigned i = 0; i < SIM_CALLS; i++) {
        struct sim_call *call = &regular->calls[(begin + i) % SIM_CALLS];
        if (call->first && !call->request_id && sim->world.now_us >= call->until_us) call_over(call);
        if (!call->first)
            idle = call;
        else if (!call->request_id)
            waits = call;
        busy += call->first != 0;
    }
    if (busy >= most) idle = NULL;
    if (waits && (!idle || chance(sim, STREAM_ONCE, 500)))
        ask(sim, client, node, waits);
    else if (idle)
        ask_new(sim, client, node, idle);
    bool pauses = safety && chance(sim, STREAM_ONCE, plan->pauses);
    return pauses ? sim->plan.settings.session_timeout_ms * draw_between(sim, STREAM_ONCE, 800, 1600) : 0;
}

/* After the safety phase, retries could prevent progress where entries are sent one at a time. So each regular has
 * only one request under way then. */
static bool is_busy(const struct sim *sim, unsigned client)
{
    bool busy = sim->clients.waits_for[client] != 0;
    for (unsigned place = 0; place < SIM_TICKETS; place++) busy |= regulars_ticket(sim, client, place) != 0;
    return busy;
}

/* Sends a request about the session itself, if one is due. */
static bool run_errand(struct sim *sim, unsigned client, unsigned node)
{
    struct sim_regular *regular = &own_of(sim)->regulars[client];
    if (regular->errand) return false;
    bool hoards = chance(sim, STREAM_ONCE, own_of(sim)->plan.hoards); /* and abandons the open session */
    bool open = regular->session == 0 || hoards, renew = chance(sim, STREAM_ONCE, RENEWS);
    bool close = !open && sim->phase == PHASE_SAFETY && chance(sim, STREAM_ONCE, CLOSES);
    bool rash = sim->phase == PHASE_SAFETY && chance(sim, STREAM_ONCE, RASH);
    const struct sim_regular *victim = open ? NULL : draw_victim(sim, regular);
    if (!open && !close && !renew && !victim) return false;
    if (victim) close = chance(sim, STREAM_ONCE, 500);
    const struct sim_regular *holder = victim ? victim : regular;
    const struct sim_attempt attempt = {.session = open ? 0 : holder->session, .provenance.owner = regular->owner};
    struct buffer body = {0};
    regular->intrudes = victim != NULL;
    regular->action = open ? SESSION_OPEN : close ? SESSION_CLOSE : SESSION_RENEW;
    session_body_write(&body, regular->action, rash || victim ? holder->sequence : unresolved(regular) - 1);
    if (close && !victim) regular->session = 0; /* commands under way in it go on */
    struct sim_ask ask = {.kind = REQUEST_SESSION, .timeout_ms = draw_timeout(sim), .body = buffer_slice(&body)};
    regular->errand = clients_send(sim, &ask, client, node, &attempt);
    buffer_deinit(&body);
    clients_dispatch(sim, regular->errand);
    return true;
}

/* Now and then, a client of another owner that has a session. Otherwise null. */
static const struct sim_regular *draw_victim(struct sim *sim, const struct sim_regular *intruder)
{
    if (sim->phase != PHASE_SAFETY || !chance(sim, STREAM_ONCE, INTRUDES)) return NULL;
    const struct sim_regular *victim = &own_of(sim)->regulars[draw(sim, STREAM_ONCE, sim->plan.clients)];
    return victim->session != 0 && victim->owner != intruder->owner ? victim : NULL;
}

/* The first sequence of the session without an answer. */
static uint64_t unresolved(const struct sim_regular *regular)
{
    uint64_t oldest = regular->sequence + 1;
    for (unsigned i = 0; i < SIM_CALLS; i++) {
        const struct sim_call *call = &regular->calls[i];
        if (call->first && call->session == regular->session && call->sequence < oldest) oldest = call->sequence;
    }
    return oldest;
}

static void ask_new(struct sim *sim, unsigned client, unsigned node, struct sim_call *call)
{
    struct sim_regular *regular = &own_of(sim)->regulars[client];
    struct sim_ask made = {0};
    *call = (struct sim_call){.until_us = UINT64_MAX, .leader = NOBODY, .provenance.owner = regular->owner};
    if (!number_it(sim, regular, call)) return;
    workload_command(sim, &made);
    call->body = memory_alloc(made.body.size);
    call->body_size = made.body.size;
    memcpy(call->body, made.body.data, made.body.size);
    const struct sim_node *leader = node_leading(sim);
    if (leader) {
        call->leader = leader->number;
        call->leader_lifetime = leader->lifetime;
    }
    ask(sim, client, node, call);
}

/* Gives the command a sequence or key: a new one, or by mistake a used one. false: it must wait. */
static bool number_it(struct sim *sim, struct sim_regular *regular, struct sim_call *call)
{
    bool mistake = sim->phase == PHASE_SAFETY && chance(sim, STREAM_ONCE, MISTAKES);
    bool overruns = sim->phase == PHASE_SAFETY && chance(sim, STREAM_ONCE, OVERRUNS);
    if (regular->way == WAY_KEYS) {
        uint64_t kept_us = sim->plan.settings.idempotency_timeout_ms * 1000;
        if (!mistake || !regular->has_key) regular->place = once_new_key(sim, regular->owner);
        regular->has_key = true;
        if (chance(sim, STREAM_ONCE, own_of(sim)->plan.salts))
            call->provenance.request_hash = call->provenance.inputs_hash = sim->clients.count + 1;
        call->place = regular->place;
        call->session = own_of(sim)->once.keys[call->place].hash[0];
        call->sequence = own_of(sim)->once.keys[call->place].hash[1];
        call->until_us = sim->world.now_us + kept_us / KEY_PARTS;
        return true;
    }
    const struct sim_regular *victim = draw_victim(sim, regular);
    if (victim) {
        call->session = victim->session;
        call->sequence = victim->sequence + draw(sim, STREAM_ONCE, 2) + (victim->sequence == 0);
        return true;
    }
    if (regular->session == 0) return false;
    uint64_t under_way = regular->sequence + 1 - unresolved(regular);
    if (under_way >= sim->plan.settings.session_window && !overruns) return false;
    call->session = regular->session;
    call->sequence =
        mistake && regular->sequence > 0 ? draw_between(sim, STREAM_ONCE, 1, regular->sequence) : ++regular->sequence;
    return true;
}

/* The first attempt, or a retry with the same body. A handler has few salts, so that some attempts are equal. */
static void ask(struct sim *sim, unsigned client, unsigned node, struct sim_call *call)
{
    bool keyed = own_of(sim)->regulars[client].way == WAY_KEYS;
    struct sim_ask ask = {
        .kind = keyed ? REQUEST_KEYED : REQUEST_COMMAND,
        .timeout_ms = draw_timeout(sim),
        .body = slice_of(call->body, call->body_size),
    };
    struct sim_attempt attempt = {call->first, call->session, call->sequence, call->place, call->provenance, 0};
    if (call->provenance.inputs_hash != 0) {
        attempt.salt = (uint32_t)draw(sim, STREAM_ONCE, 3);
        if (chance(sim, STREAM_ONCE, BRANCHES)) attempt.provenance.inputs_hash |= UINT64_C(1) << 63;
    }
    call->request_id = clients_send(sim, &ask, client, node, &attempt);
    if (!call->first) call->first = call->request_id;
    if (call->attempts++ > 0) COVER(sim, retries);
    if (keyed && call->attempts == 1) COVER(sim, keys);
    clients_dispatch(sim, call->request_id);
}

/* Short timeouts lead to unknown outcomes. */
static uint32_t draw_timeout(struct sim *sim)
{
    uint64_t election_ms = sim->plan.election_us / 1000;
    bool safety = sim->phase == PHASE_SAFETY;
    uint64_t least = safety ? election_ms / 4 + 1 : election_ms, most = election_ms * (safety ? 4 : 8);
    return (uint32_t)draw_between(sim, STREAM_ONCE, least, most);
}

/* ---- what becomes of it ---- */

void regulars_settled(struct sim *sim, uint64_t number, enum sim_outcome outcome, const struct reply *reply)
{
    struct sim_regular *regular = &own_of(sim)->regulars[sim->clients.ops[number - 1].client];
    if (regular->errand == number) {
        regular->errand = 0;
        errand_settled(regular, outcome, reply);
        return;
    }
    struct sim_call *call = regular->calls;
    while (call->request_id != number) call++;
    assert(call < regular->calls + SIM_CALLS);
    call->request_id = 0;
    bool lost = reply && chance(sim, STREAM_ONCE, own_of(sim)->plan.swallows);
    if (lost) COVER(sim, swallowed);
    if (lost || outcome == OUTCOME_UNKNOWN) {
        if (call->answered) call_over(call);
    } else if (outcome == OUTCOME_DEFINITE) {
        refused(sim, regular, call, reply ? reply->code : ERROR_UNAVAILABLE);
    } else if (call->answered || !chance(sim, STREAM_ONCE, ONCE_MORE)) {
        cover_answer(sim, call);
        call_over(call);
    } else {
        cover_answer(sim, call);
        call->answered = true;
    }
}

static void errand_settled(struct sim_regular *regular, enum sim_outcome outcome, const struct reply *reply)
{
    if (regular->intrudes) return;
    if (regular->action == SESSION_OPEN && outcome == OUTCOME_ANSWERED &&
        mp_get_u64(reply->body, "session", &regular->session))
        regular->sequence = 0;
    if (regular->action == SESSION_RENEW && reply && reply->code == ERROR_SESSION_EXPIRED) regular->session = 0;
}

/* A refusal of one attempt allows a retry; a refusal by the session or key ends the operation. */
static void refused(struct sim *sim, struct sim_regular *regular, struct sim_call *call, enum error_code code)
{
    if (code == ERROR_SESSION_EXPIRED) {
        COVER(sim, told_expired);
        if (call->session == regular->session) regular->session = 0;
    } else if (code == ERROR_SEQUENCE_TOO_OLD) {
        COVER(sim, told_forgotten);
    } else if (code == ERROR_IDEMPOTENCY_CONFLICT) {
        COVER(sim, told_reused);
    } else {
        if (code == ERROR_REJECTED) COVER(sim, told_busy);
        bool nothing_done = sim->clients.ops[call->first - 1].hopeful == 0;
        bool gives_up = nothing_done && chance(sim, STREAM_ONCE, GIVES_UP);
        if (!gives_up && !call->answered) return;
    }
    call_over(call);
}

static void cover_answer(struct sim *sim, const struct sim_call *call)
{
    const struct sim_op *root = &sim->clients.ops[call->first - 1];
    if (call->attempts < 2) return;
    COVER(sim, retries_answered);
    if (root->once.verdicts >> ONCE_again & 1) COVER(sim, kept_replies);
    if (call->leader == NOBODY) return;
    const struct sim_node *leader = &sim->nodes[call->leader];
    if (!leader->host || leader->lifetime != call->leader_lifetime) COVER(sim, retries_past_leader);
}

static void call_over(struct sim_call *call)
{
    memory_free(call->body);
    *call = (struct sim_call){0};
}
