/*
 * Saves a server as bytes, and loads it again. One function for each struct does both, so the two
 * directions cannot disagree.
 *
 * Servers that will behave alike should have the same bytes, or the search would never end:
 *
 * - A time is reduced to the kind of jump that passes it (explore.h).
 * - The numbers of writes and tokens are saved relative to their counters.
 * - A field that the core must set before it reads it again is not saved, such as the progress of
 *   the followers on a server that does not lead. It is loaded as GARBAGE, so that a core which
 *   does read it is likely to fail a check.
 * - Fields that only serve the status or the effects ROLE, CONFIGURATION and DEADLINE
 *   are left out. So is the condition that the owner reports, which is always zero here,
 *   the timing of votes, which has no effect then, and the functions of START, which are null.
 *
 * A sample of the schedules of each search also runs on cores that are never loaded, and cluster.c
 * compares the two after each move. That comparison reports a field that is missing here.
 */
#include "native/explore/explore.h"

#include "base/msgpack/mp.h"
#include "raft/types/snapshot_meta.h"

static_assert(sizeof(void *) != 8 ||
                  (sizeof(struct raft) == 2176 && sizeof(struct raft_peer) == 368),
              "the core has other fields now: save them in this file, and correct these sizes");

#define GARBAGE 77
#define COUNTER 1000 /* the value of a counter after loading */

struct codec {
    bool loads;
    bool is_dead; /* the fields that follow are not saved */
    struct buffer out;
    struct mp_reader in;
    uint64_t now_us;
};

/* ---- single values: each function saves its argument, or returns the loaded value ---- */

static uint64_t number(struct codec *codec, uint64_t value)
{
    if (codec->is_dead) return codec->loads ? GARBAGE : value;
    if (codec->loads)
        mp_read_u64(&codec->in, &value);
    else
        mp_write_u64(&codec->out, value);
    return value;
}

/* Saves `kind` for a value, and loads the example of that kind. */
static uint64_t one_of(struct codec *codec, uint64_t value, unsigned kind, const uint64_t *examples)
{
    if (codec->is_dead) return number(codec, value);
    const uint64_t example = examples[number(codec, kind)];
    return codec->loads ? example : value;
}

static uint64_t past_time(struct codec *codec, uint64_t us)
{
    const uint64_t now_us = codec->now_us, examples[] = {0, now_us - PAUSE_US, now_us};
    return one_of(codec, us, us == 0 ? 0 : us + ELECTION_US <= now_us ? 1 : 2, examples);
}

static uint64_t deadline(struct codec *codec, uint64_t us)
{
    const uint64_t now_us = codec->now_us,
                   examples[] = {0, now_us, now_us + 1, now_us + ELECTION_US};
    return one_of(codec, us,
                  us == 0                  ? 0
                  : us <= now_us           ? 1
                  : us <= now_us + TICK_US ? 2
                                           : 3,
                  examples);
}

/* For the end of a period of at least an election timeout, where 0 counts as passed. */
static uint64_t pending(struct codec *codec, uint64_t us)
{
    return one_of(codec, us, us > codec->now_us,
                  (const uint64_t[]){0, codec->now_us + ELECTION_US});
}

/* For a value that the core only compares with `limit`. */
static uint64_t reaches(struct codec *codec, uint64_t value, uint64_t limit)
{
    return one_of(codec, value, value >= limit, (const uint64_t[]){0, limit});
}

/* All writes that are durable are alike. */
static uint64_t write_number(struct codec *codec, uint64_t value, uint64_t persisted)
{
    const uint64_t ahead = number(codec, raft_max(value, persisted) - persisted);
    return codec->loads ? persisted + ahead : value;
}

/* A token is 0, or at most one above the counter. */
static uint64_t token(struct codec *codec, uint64_t value, uint64_t counter)
{
    const uint64_t age = number(codec, value == 0 ? 0 : counter + 2 - value);
    return age == 0 ? 0 : counter + 2 - age;
}

static struct raft_id server_id(struct codec *codec, struct raft_id id)
{
    return id_of_server((unsigned)number(codec, server_of_id(&id)));
}

#define NUMBER(field)         ((field) = (typeof(field))number(codec, field))
#define PAST_TIME(field)      ((field) = past_time(codec, field))
#define DEADLINE(field)       ((field) = deadline(codec, field))
#define PENDING(field)        ((field) = pending(codec, field))
#define REACHES(field, limit) ((field) = reaches(codec, field, limit))
#define WRITE_NUMBER(field)   ((field) = write_number(codec, field, raft->gate.persisted))
#define TOKEN(field)          ((field) = token(codec, field, raft->snapshots.token))
#define ID(field)             ((field) = server_id(codec, field))
/* The fields up to the next ONLY_IF are saved only if the condition holds. */
#define ONLY_IF(condition) (codec->is_dead = !(condition))

/* Saves the length of an array, or loads it and allocates the array. `capacity` may be null. */
static void *array(struct codec *codec, void *items, size_t *count, size_t *capacity, size_t size)
{
    NUMBER(*count);
    if (codec->loads && capacity) *capacity = *count;
    return codec->loads ? memory_zero(*count, size) : items;
}
#define ARRAY(items, count, capacity) \
    ((items) = array(codec, items, &(count), capacity, sizeof *(items)))

/* Saves a struct by its id, or loads a copy that borrows from the stored value. */
#define INTERNED(field, intern_it) \
    (codec->loads ? (void)memcpy(&(field), value_of((uint32_t)number(codec, 0)), sizeof(field)) \
                  : (void)number(codec, intern_it(&(field))))

/* ---- the log and the gate ---- */

static void hard_state(struct codec *codec, struct raft_hard_state *state)
{
    NUMBER(state->term), ID(state->vote), NUMBER(state->promise_us);
}

static void owned_meta(struct codec *codec, struct raft_snapshot_meta *meta)
{
    INTERNED(*meta, intern_meta);
    if (codec->loads) *meta = raft_snapshot_meta_copy(meta);
}

static void configuration(struct codec *codec, struct raft_log_configuration *it)
{
    struct buffer bytes = {0};
    NUMBER(it->index);
    if (it->configuration.server_count > 0) raft_configuration_encode(&it->configuration, &bytes);
    const uint64_t id = number(codec, intern(bytes.data, bytes.size));
    if (codec->loads && values[id].size > 0)
        raft_configuration_decode(values[id], &it->configuration, NULL);
    buffer_deinit(&bytes);
}

static void log_in_memory(struct codec *codec, struct raft_log *log)
{
    NUMBER(log->base.index), NUMBER(log->base.term), NUMBER(log->base.chain);
    NUMBER(log->base_chain_known), NUMBER(log->last_known);
    NUMBER(log->last_index), NUMBER(log->last_chain);
    ARRAY(log->runs, log->run_count, &log->run_capacity);
    for (size_t i = 0; i < log->run_count; i++)
        NUMBER(log->runs[i].first), NUMBER(log->runs[i].term);
    configuration(codec, &log->snapshot_configuration);
    ARRAY(log->configurations, log->configuration_count, &log->configuration_capacity);
    for (size_t i = 0; i < log->configuration_count; i++)
        configuration(codec, &log->configurations[i]);
    NUMBER(log->tail_count), NUMBER(log->tail_bytes);
    if (codec->loads)
        log->ring = memory_resize(NULL, log->ring_capacity = LOG_MAX, sizeof *log->ring);
    for (raft_index index = raft_log_tail_first(log); index <= log->last_index; index++)
        INTERNED(log->ring[index], intern_entry);
}

static void disk_state(struct codec *codec, struct raft_disk_state *state)
{
    hard_state(codec, &state->hard_state);
    NUMBER(state->index), NUMBER(state->last);
}

static void gate(struct codec *codec, struct raft *raft)
{
    struct raft_gate *gate = &raft->gate;
    disk_state(codec, &gate->durable);
    WRITE_NUMBER(gate->sequence), WRITE_NUMBER(gate->hard_state_sequence);
    ARRAY(gate->writes, gate->write_count, &gate->write_capacity);
    for (size_t i = 0; i < gate->write_count; i++) {
        struct raft_write *write = &gate->writes[i];
        WRITE_NUMBER(write->sequence);
        disk_state(codec, &write->disk);
        ARRAY(write->entries, write->entry_count, NULL); /* The core only releases them. */
    }
    ARRAY(gate->held, gate->held_count, &gate->held_capacity);
    for (size_t i = 0; i < gate->held_count; i++) {
        INTERNED(gate->held[i].message, intern_message);
        NUMBER(gate->held[i].own_term), WRITE_NUMBER(gate->held[i].sequence);
    }
    NUMBER(gate->rejected), NUMBER(gate->retry_due), NUMBER(gate->retrying);
    ONLY_IF(gate->write_count > 0), PAST_TIME(gate->waiting_us);
    ONLY_IF(true);
}

/* ---- the roles ---- */

static void sending(struct codec *codec, struct raft_sending *sending)
{
    NUMBER(sending->index), NUMBER(sending->attempt), NUMBER(sending->acked), NUMBER(sending->next);
    NUMBER(sending->offered), NUMBER(sending->offer_due), NUMBER(sending->interrupted);
    PAST_TIME(sending->begun_us), PAST_TIME(sending->heard_us);
    sending->timeout_us = one_of(codec, sending->timeout_us, sending->timeout_us > TICK_US,
                                 (const uint64_t[]){2 * HEARTBEAT_US, 2 * ELECTION_US});
}

static void peer(struct codec *codec, const struct raft *raft, struct raft_peer *peer)
{
    const bool leads = raft->role == RAFT_LEADER;
    ID(peer->id), NUMBER(peer->voter), NUMBER(peer->departed), NUMBER(peer->returning);
    if (leads) ARRAY(peer->flights, peer->flight_count, &peer->flight_capacity);
    for (size_t i = 0; leads && i < peer->flight_count; i++)
        NUMBER(peer->flights[i].last), NUMBER(peer->flights[i].bytes);
    if (number(codec, leads || peer->progress == RAFT_SNAPSHOT)) NUMBER(peer->progress);
    ONLY_IF(peer->progress == RAFT_SNAPSHOT), sending(codec, &peer->sending);
    ONLY_IF(peer->departed), DEADLINE(peer->departed_until_us);
    ONLY_IF(!leads && raft->role != RAFT_FOLLOWER), NUMBER(peer->granted);
    ONLY_IF(!codec->is_dead && peer->granted), NUMBER(peer->unsure), NUMBER(peer->behind);
    ONLY_IF(leads);
    NUMBER(peer->next), NUMBER(peer->match), NUMBER(peer->paused), NUMBER(peer->flight_bytes);
    NUMBER(peer->round), NUMBER(peer->forgot), NUMBER(peer->fitness);
    PAST_TIME(peer->answered_us), PAST_TIME(peer->contact_us), PAST_TIME(peer->ignored_us);
    PENDING(peer->lease_until_us);
    ONLY_IF(leads && scenario.budgets[INPUT_READ] > 0), NUMBER(peer->commit_sent);
    ONLY_IF(leads && peer->match > 0), NUMBER(peer->match_round);
    ONLY_IF(leads && peer->forgot), PAST_TIME(peer->forgot_us);
    /* Catching up matters only for a promotion, and for the choice of a successor. */
    const unsigned *budgets = scenario.budgets;
    ONLY_IF(leads &&
            scenario.change_count + budgets[INPUT_TRANSFER] + budgets[INPUT_DISK_FULL] > 0);
    NUMBER(peer->catch_up.target), REACHES(peer->catch_up.rounds, 1);
    REACHES(peer->catch_up.round_us, ELECTION_US);
    ONLY_IF(!codec->is_dead && peer->catch_up.target != 0), PAST_TIME(peer->catch_up.began_us);
    ONLY_IF(true);
}

static void contexts(struct codec *codec, struct raft_contexts *list)
{
    ARRAY(list->contexts, list->count, &list->capacity);
    for (size_t i = 0; i < list->count; i++)
        NUMBER(list->contexts[i].number), ID(list->contexts[i].from);
}

static void reads(struct codec *codec, struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    struct raft_asking *asking = &raft->asking;
    contexts(codec, &reads->asked), contexts(codec, &reads->waiting);
    ARRAY(asking->reads, asking->count, &asking->capacity);
    for (size_t i = 0; i < asking->count; i++) {
        struct raft_asking_read *read = &asking->reads[i];
        NUMBER(read->context), NUMBER(read->request), NUMBER(read->lease);
    }
    NUMBER(reads->round), NUMBER(asking->identity);
    for (uint64_t round = 1; scenario.leases && round <= reads->round; round++)
        PAST_TIME(reads->began_us[round % RAFT_ROUNDS_KEPT]);
    ONLY_IF(reads->asked.count > 0), NUMBER(reads->asked_round), NUMBER(reads->index);
    ONLY_IF(asking->identity != 0), PAST_TIME(asking->since_us);
    ONLY_IF(true);
}

static void snapshots(struct codec *codec, struct raft *raft)
{
    struct raft_incoming *incoming = &raft->incoming;
    ARRAY(raft->snapshots.metas, raft->snapshots.count, NULL);
    for (size_t i = 0; i < raft->snapshots.count; i++)
        owned_meta(codec, &raft->snapshots.metas[i]);
    NUMBER(raft->snapshots.attempt), NUMBER(raft->emitted.snapshot_from);
    if (!number(codec, incoming->meta.index)) return;
    owned_meta(codec, &incoming->meta);
    ID(incoming->from), NUMBER(incoming->leader_term), NUMBER(incoming->attempt);
    NUMBER(incoming->asking), NUMBER(incoming->given), NUMBER(incoming->complete);
    TOKEN(incoming->offer_token), TOKEN(incoming->token);
}

/* A deadline that only TIMER reads, and that is at most a heartbeat away, is not saved. Each TIMER
 * follows a jump of the clock, so that deadline has always passed. */
static void roles(struct codec *codec, struct raft *raft)
{
    const bool leads = raft->role == RAFT_LEADER, follows = !leads && !raft_id_none(&raft->leader);
    struct raft_following *following = &raft->following;
    ID(raft->transfer.target), DEADLINE(raft->transfer.resend_us);
    DEADLINE(raft->transfer.deadline_us), DEADLINE(raft->transfer.next_us);
    NUMBER(raft->transfer.successors), NUMBER(raft->awaits_late_votes);
    PENDING(raft->silent_until_us), PENDING(raft->slow_until_us), PENDING(raft->early.until_us);
    NUMBER(following->ack_due), NUMBER(following->round);
    ONLY_IF(following->ack_due), NUMBER(following->prev_index);
    ONLY_IF(follows || raft->incoming.meta.index > 0), NUMBER(following->verified);
    ONLY_IF(follows), PAST_TIME(following->message_us);
    ONLY_IF(follows || scenario.leases), PAST_TIME(raft->heard_us);
    ONLY_IF(scenario.budgets[INPUT_REACHED] > 0), NUMBER(raft->early.just_started);
    ONLY_IF(raft->early.until_us > codec->now_us), DEADLINE(raft->early.campaign_us);
    ONLY_IF(!leads), PAST_TIME(raft->waiting_since_us);
    ONLY_IF(!leads && raft->role != RAFT_FOLLOWER), NUMBER(raft->own_vote),
        NUMBER(raft->by_transfer);
    NUMBER(raft->removed_granted);
    ONLY_IF(leads);
    NUMBER(raft->term_start), NUMBER(raft->settled_index), NUMBER(raft->uncommitted_bytes);
    NUMBER(raft->lease_forgone), PAST_TIME(raft->leader_since_us), DEADLINE(raft->quorum_check_us);
    ONLY_IF(true);
}

static void core(struct codec *codec, struct raft *raft)
{
    hard_state(codec, &raft->hard_state);
    NUMBER(raft->started), NUMBER(raft->incarnation), NUMBER(raft->role), ID(raft->leader);
    NUMBER(raft->commit_index), NUMBER(raft->stored_commit_index);
    NUMBER(raft->applied_index), NUMBER(raft->emitted.applied);
    NUMBER(raft->dropped.term), NUMBER(raft->dropped.index);
    log_in_memory(codec, &raft->log);
    gate(codec, raft);
    reads(codec, raft);
    snapshots(codec, raft);
    roles(codec, raft);
    ARRAY(raft->peers.peers, raft->peers.count, NULL);
    for (size_t i = 0; i < raft->peers.count; i++)
        peer(codec, raft, &raft->peers.peers[i]);
}

/* ---- the server ---- */

static void surroundings(struct codec *codec, struct server *server)
{
    const struct raft *raft = server->core;
    struct disk *disk = &server->disk;
    NUMBER(server->read_requests), NUMBER(server->applied);
    hard_state(codec, &disk->hard_state);
    NUMBER(disk->log), NUMBER(disk->base), NUMBER(disk->committed);
    NUMBER(disk->dropped.term), NUMBER(disk->dropped.index), NUMBER(disk->droppable);
    NUMBER(disk->snapshot), NUMBER(disk->snapshot_from);
    NUMBER(disk->partial), NUMBER(disk->partial_size);
    NUMBER(server->write_count), NUMBER(server->job_count);
    for (unsigned i = 0; i < server->write_count; i++) {
        struct log_write *write = &server->writes[i];
        NUMBER(write->has_hard_state), hard_state(codec, &write->hard_state);
        WRITE_NUMBER(write->sequence), NUMBER(write->truncate_from), NUMBER(write->committed);
        NUMBER(write->entry_count);
        for (unsigned j = 0; j < write->entry_count; j++)
            NUMBER(write->entries[j]);
    }
    for (unsigned i = 0; i < server->job_count; i++) {
        struct file_job *job = &server->jobs[i];
        NUMBER(job->installs), NUMBER(job->meta), TOKEN(job->token);
        NUMBER(job->offset), NUMBER(job->size);
    }
}

uint32_t server_save(struct server *server, const struct summary *summary)
{
    struct codec codec = {.now_us = server->now_us};
    buffer_append(&codec.out, summary, sizeof *summary);
    number(&codec, server->number);
    core(&codec, server->core);
    surroundings(&codec, server);
    const uint32_t id = intern(codec.out.data, codec.out.size);
    buffer_deinit(&codec.out);
    return id;
}

void server_load(struct server *server, uint32_t id)
{
    struct codec codec = {.loads = true, .now_us = START_US};
    codec.in = mp_reader_of(slice_from(values[id], sizeof(struct summary)));
    *server = (struct server){.number = (unsigned)number(&codec, 0), .now_us = START_US};
    struct raft *raft = server->core = server_new_core(server->number);
    raft->gate.persisted = raft->snapshots.token = COUNTER;
    raft->election_timeout_us = ELECTION_US;
    core(&codec, raft);
    surroundings(&codec, server);
    assert(mp_at_end(&codec.in));
}
