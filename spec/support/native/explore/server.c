/*
 * One server: a real core, and an owner that keeps the contract of raft/raft.h with a simulated
 * disk. Writes to the log and to snapshot files wait in two queues, and each completes by an input
 * of its own. Reads from the disk, and applying entries, complete at once.
 */
#include "native/explore/explore.h"

#include <inttypes.h>
#include <setjmp.h>

#define SNAPSHOT_CHUNKS 2 /* each has one byte */

/* The input that is running. A violation ends it with a jump. */
static struct {
    bool is_running;
    jmp_buf end;
    uint32_t problem;
    struct buffer sent;
} input;

static _Noreturn void violate(uint32_t problem)
{
    input.problem = problem;
    longjmp(input.end, 1);
}

/* The linker sends failed assertions here, so that they get a story like any other violation. */
_Noreturn void __real___assert_fail(const char *, const char *, unsigned, const char *);
_Noreturn void __wrap___assert_fail(const char *, const char *, unsigned, const char *);
void __wrap___assert_fail(const char *text, const char *file, unsigned line, const char *function)
{
    if (input.is_running) violate(problem_of("Assertion: %s in %s", text, function));
    __real___assert_fail(text, file, line, function);
}

static const struct raft_entry *durable_entry(const struct disk *disk, raft_index index)
{
    return log_last(log_prefix(disk->log, index));
}

static struct raft_position end_of(const struct raft_entry *last)
{
    return (struct raft_position){last->term, last->index};
}

/* Returns the core's log. The entries before its tail are on the disk. */
static uint32_t log_of(const struct server *server)
{
    const struct raft_log *log = &server->core->log;
    uint32_t whole = log_prefix(server->disk.log, raft_log_tail_first(log) - 1);
    for (raft_index index = raft_log_tail_first(log); index <= log->last_index; index++)
        whole = log_append(whole, intern_entry(raft_log_entry(log, index)));
    return whole;
}

/* ---- effects ---- */

static void send_message(const struct raft_message *message)
{
    const uint32_t id = intern_message(message);
    buffer_append(&input.sent, &id, sizeof id);
}

static void queue_write(struct server *server, const struct raft_persist *persist)
{
    assert(server->write_count < QUEUE_MAX);
    struct log_write *write = &server->writes[server->write_count++];
    *write = (struct log_write){persist->has_hard_state, persist->hard_state, persist->sequence,
                                .truncate_from = persist->truncate_from};
    /* Only a restart reads the commit index, and a disk need not keep it. */
    if (scenario.budgets[INPUT_CRASH] > 0) write->committed = persist->committed;
    for (size_t i = 0; i < persist->entry_count; i++)
        write->entries[write->entry_count++] = intern_entry(&persist->entries[i]);
}

static void queue_file_job(struct server *server, const struct raft_effect *effect)
{
    assert(server->job_count < QUEUE_MAX);
    struct file_job *job = &server->jobs[server->job_count++];
    *job = (struct file_job){effect->type == RAFT_EFFECT_SNAPSHOT_INSTALL,
                             intern_meta(&effect->chunk.snapshot), .token = effect->chunk.token};
    if (job->installs) return;
    job->offset = effect->chunk.offset;
    job->size = effect->chunk.bytes.bytes.size;
}

/* Carries out an effect. Returns true if it has an immediate answer. */
static bool carry_out(struct server *server, const struct raft_effect *effect,
                      struct raft_event *answer)
{
    struct disk *disk = &server->disk;
    switch (effect->type) {
    case RAFT_EFFECT_PERSIST: queue_write(server, &effect->persist); return false;
    case RAFT_EFFECT_CHUNK_WRITE:
    case RAFT_EFFECT_SNAPSHOT_INSTALL: queue_file_job(server, effect); return false;
    case RAFT_EFFECT_SEND: send_message(&effect->message); return false;
    case RAFT_EFFECT_READ_READY: /* The context is the commit index when the read began. */
        if (effect->read.index >= effect->read.context) return false;
        violate(problem_of("Stale Read: the read index is %" PRIu64 ", but entry %" PRIu64
                           " was committed before the read began",
                           effect->read.index, effect->read.context));
    case RAFT_EFFECT_COMPACT:
        assert(effect->compact.up_to <=
               ((const struct raft_snapshot_meta *)value_of(disk->snapshot))->index);
        disk->base = effect->compact.up_to;
        disk->snapshot_from = effect->compact.snapshot_from;
        return false;
    case RAFT_EFFECT_APPLY:
        assert(effect->apply.last <= log_last(disk->log)->index);
        for (raft_index index = effect->apply.first; index <= effect->apply.last; index++)
            server->applied = log_append(server->applied, intern_entry(durable_entry(disk, index)));
        *answer = (struct raft_event){RAFT_EVENT_APPLIED, .applied = effect->apply.last};
        return true;
    case RAFT_EFFECT_READ_LOG:
        *answer = (struct raft_event){RAFT_EVENT_LOG_READ,
                                      .log_read = {effect->read_log.token,
                                                   durable_entry(disk, effect->read_log.first),
                                                   effect->read_log.first > disk->base}};
        return true;
    case RAFT_EFFECT_CHUNK_READ:
        assert(effect->chunk.snapshot.index >= disk->snapshot_from);
        *answer = (struct raft_event){
            RAFT_EVENT_CHUNK_READ, .chunk = {effect->chunk.token, .bytes.bytes = slice_text("x")}};
        return true;
    default: return false;
    }
}

/* Gives the core one event. Returns false if the core has rejected it. */
static bool step(struct server *server, struct raft_event event)
{
    struct raft *core = server->core;
    struct raft_effects effects;
    struct raft_event answers[2 * SERVERS_MAX];
    struct error error;
    size_t count = 0;
    const uint64_t identity = core->asking.identity;
    /* A repeated request counts too, because the leader queues each copy. */
    const bool repeats = identity != 0 && event.type == RAFT_EVENT_TIMER &&
                         server->now_us >= raft_asking_deadline(core);
    random_init(&core->random, server->read_requests);
    event.now_us = server->now_us;
    const enum error_code code = raft_step(core, &event, &effects, &error);
    if (code == ERROR_CORRUPT) violate(problem_of("Stopped Server: %s", error.text));
    if (repeats || (core->asking.identity != identity && core->asking.identity != 0))
        server->read_requests++;
    for (size_t i = 0; i < effects.count; i++)
        count += carry_out(server, &effects.effects[i], &answers[count]);
    for (size_t i = 0; i < count; i++)
        step(server, answers[i]);
    return code == ERROR_OK;
}

/* ---- the disk ---- */

/* Only such a write goes to the journal, where a power loss can drop it
 * (node/store/journal/append.c).
 */
static bool is_plain_append(const struct log_write *write)
{
    for (unsigned i = 0; i < write->entry_count; i++) {
        if (((const struct raft_entry *)value_of(write->entries[i]))->type == RAFT_CONFIGURATION)
            return false;
    }
    return !write->has_hard_state && write->truncate_from == 0;
}

static void set_log(struct disk *disk, uint32_t log)
{
    disk->log = log;
    disk->droppable = 0;
    disk->committed = raft_min(disk->committed, log_last(log)->index);
    if (raft_position_reaches(end_of(log_last(log)), disk->dropped))
        disk->dropped = (struct raft_position){0};
}

static void note_dropped(struct disk *disk, struct raft_position end)
{
    disk->droppable = 0;
    if (raft_position_reaches(end, disk->dropped)) disk->dropped = end;
}

static bool complete_write(struct server *server)
{
    struct disk *disk = &server->disk;
    const struct log_write write = server->writes[0];
    memmove(server->writes, server->writes + 1, --server->write_count * sizeof write);
    if (write.has_hard_state) disk->hard_state = write.hard_state;
    uint32_t log =
        write.truncate_from > 0 ? log_prefix(disk->log, write.truncate_from - 1) : disk->log;
    for (unsigned i = 0; i < write.entry_count; i++)
        log = log_append(log, write.entries[i]);
    set_log(disk, log);
    disk->committed = raft_max(disk->committed, write.committed);
    if (scenario.budgets[INPUT_DAMAGE] > 0 && is_plain_append(&write))
        disk->droppable = write.entry_count;
    return step(server, (struct raft_event){RAFT_EVENT_PERSISTED, .persisted = write.sequence});
}

static bool complete_file_job(struct server *server, bool fails)
{
    struct disk *disk = &server->disk;
    const struct file_job job = server->jobs[0];
    const struct raft_snapshot_meta *meta = value_of(job.meta);
    struct raft_event event = {RAFT_EVENT_CHUNK_WRITTEN, .chunk.token = job.token};
    memmove(server->jobs, server->jobs + 1, --server->job_count * sizeof job);
    if (fails) {
        event.type = RAFT_EVENT_SNAPSHOT_FAILED;
    } else if (job.installs) {
        assert(disk->partial == job.meta && disk->partial_size == meta->size);
        assert(log_begins_with((uint32_t)meta->state_hash, server->applied));
        set_log(disk, server->applied = (uint32_t)meta->state_hash);
        disk->snapshot = job.meta;
        disk->base = meta->index;
        disk->partial_size = disk->partial = 0;
        event.type = RAFT_EVENT_SNAPSHOT_INSTALLED;
    } else {
        if (disk->partial != job.meta) disk->partial_size = 0;
        disk->partial = job.meta;
        if (job.offset == disk->partial_size) disk->partial_size += job.size;
        event.chunk.offset = disk->partial_size;
    }
    return step(server, event);
}

static bool take_snapshot(struct server *server)
{
    struct raft_snapshot_meta meta;
    struct buffer configuration = {0};
    raft_snapshot_prepare(server->core, log_last(server->applied)->index, &meta, &configuration);
    meta.chain = log_last(server->applied)->chain;
    meta.state_hash = server->applied;
    meta.size = SNAPSHOT_CHUNKS;
    server->disk.snapshot = intern_meta(&meta);
    server->disk.droppable = 0;
    buffer_deinit(&configuration);
    return step(server, (struct raft_event){RAFT_EVENT_SNAPSHOT_TAKEN,
                                            .snapshot = value_of(server->disk.snapshot)});
}

/* ---- starting ---- */

struct raft *server_new_core(unsigned number)
{
    const struct raft_settings settings = {
        .election_timeout_us = ELECTION_US,
        .heartbeat_us = HEARTBEAT_US,
        .disk_retry_us = HEARTBEAT_US,
        .append_bytes_max = scenario.batches ? 1 << 20 : 100, /* Two entries have more than 100. */
        .append_window = 2,
        .uncommitted_bytes_max = SIZE_MAX,
        .log_cache_bytes_max = SIZE_MAX,
        .leases = scenario.leases,
        .snapshot_chunk_bytes = 1,
        .snapshot_window = 2,
    };
    const struct raft_id id = id_of_server(number);
    return raft_new(id.text, &settings);
}

/* Outstanding writes are lost. A write that is durable but not yet reported needs no case of its
 * own: the search also completes it, loses the messages that follow, and then crashes. */
static bool restart(struct server *server)
{
    const struct disk *disk = &server->disk;
    const struct raft_entry *base = durable_entry(disk, disk->base), *last = log_last(disk->log);
    struct raft_term_run runs[LOG_MAX];
    struct raft_entry configurations[LOG_MAX];
    struct raft_durable durable = {
        .hard_state = disk->hard_state,
        .snapshot = *(const struct raft_snapshot_meta *)value_of(disk->snapshot),
        .base = {base->index, base->term, base->chain},
        .last_index = last->index,
        .last_chain = last->chain,
        .runs = runs,
        .configurations = configurations,
        .committed = disk->committed,
        .dropped = disk->dropped,
    };
    for (raft_index index = base->index + 1; index <= last->index; index++) {
        const struct raft_entry *entry = durable_entry(disk, index);
        if (durable.run_count == 0 || runs[durable.run_count - 1].term != entry->term)
            runs[durable.run_count++] = (struct raft_term_run){index, entry->term};
        if (entry->type == RAFT_CONFIGURATION)
            configurations[durable.configuration_count++] = *entry;
    }
    if (server->core) raft_free(server->core);
    server->core = server_new_core(server->number);
    server->write_count = server->job_count = 0;
    server->applied = (uint32_t)durable.snapshot.state_hash;
    return step(server,
                (struct raft_event){RAFT_EVENT_START, .start = {&durable, .incarnation = 1}});
}

/* `members` has a letter for each server (spec/search/explore/scenarios.lua). The caller frees
 * the result. */
static struct raft_configuration configuration_of(const char *members)
{
    struct raft_configuration configuration = {0};
    for (unsigned i = 0; members[i] != '\0'; i++) {
        const struct raft_id id = id_of_server(i);
        const char address[] = {members[i] == 'M' ? 'b' : 'a', ':', id.text[1], '\0'};
        if (members[i] == '-') continue;
        raft_configuration_add(&configuration, id.text, 1, address,
                               members[i] == 'L' ? RAFT_LEARNER : RAFT_VOTER, NULL);
    }
    return configuration;
}

/* ---- inputs ---- */

static bool change_members(struct server *server, const char *members)
{
    struct raft_configuration wanted = configuration_of(members);
    struct raft_configure change = {.wanted = &wanted};
    raft_log_configuration(&server->core->log, &change.expected);
    const bool accepted =
        step(server, (struct raft_event){RAFT_EVENT_CONFIGURE, .configure = &change});
    raft_configuration_deinit(&wanted);
    return accepted;
}

static bool step_about(struct server *server, enum raft_event_type type, unsigned peer)
{
    return step(server, (struct raft_event){type, .peer = id_of_server(peer)});
}

static bool run_input(struct server *server, enum input_kind kind, uint32_t argument)
{
    struct disk *disk = &server->disk;
    const struct log_write *write = &server->writes[0];
    const struct raft_entry *last = log_last(disk->log);
    switch (kind) {
    case INPUT_PROPOSE:
        return step(server, (struct raft_event){
                                RAFT_EVENT_PROPOSE,
                                .propose = {&(struct raft_entry){.type = RAFT_COMMAND}, 1}});
    case INPUT_READ: /* Without a lease, the core falls back to a round. */
        return step(server, (struct raft_event){RAFT_EVENT_READ,
                                                .read = {argument, RAFT_READ_LEASE, true}});
    case INPUT_CHANGE: return change_members(server, scenario.changes[argument]);
    case INPUT_TRANSFER:
        return step(server,
                    (struct raft_event){RAFT_EVENT_TRANSFER, .target = id_of_server(argument)});
    case INPUT_SNAPSHOT: return take_snapshot(server);
    case INPUT_CRASH: return restart(server);
    case INPUT_TEAR:
        note_dropped(disk, end_of(value_of(write->entries[write->entry_count - 1])));
        return restart(server);
    case INPUT_DAMAGE: /* With an argument of 1, the disk cannot tell how much it has dropped. */
        set_log(disk, log_prefix(disk->log, last->index - disk->droppable));
        note_dropped(disk, argument
                               ? (struct raft_position){disk->hard_state.term, RAFT_INDEX_UNKNOWN}
                               : end_of(last));
        return restart(server);
    case INPUT_LOSE:
        if (argument < ((const struct raft_snapshot_meta *)value_of(disk->snapshot))->index)
            return false;
        set_log(disk, log_prefix(disk->log, argument));
        if (scenario.rollbacks)
            disk->hard_state = (struct raft_hard_state){.term = log_last(disk->log)->term};
        return restart(server);
    case INPUT_DISK_FULL:
        if (server->write_count == 0) return complete_file_job(server, true);
        server->write_count = 0;
        return step(server,
                    (struct raft_event){RAFT_EVENT_PERSIST_REJECTED, .persisted = write->sequence});
    case INPUT_GONE:
        return step_about(server, RAFT_EVENT_GONE, server_of_id(&server->core->leader));
    case INPUT_REACHED: return step_about(server, RAFT_EVENT_REACHED, argument);
    case INPUT_UNREACHABLE: return step_about(server, RAFT_EVENT_UNREACHABLE, argument);
    case INPUT_ARRIVING: return step_about(server, RAFT_EVENT_ARRIVING, argument);
    case INPUT_RECEIVE:
        return step(server, (struct raft_event){RAFT_EVENT_RECEIVE, .message = value_of(argument)});
    case INPUT_WRITE: return complete_write(server);
    case INPUT_FILE_JOB: return complete_file_job(server, false);
    default:
        server->now_us += kind == INPUT_TICK ? TICK_US : PAUSE_US;
        return kind == INPUT_PAUSE || step(server, (struct raft_event){.type = RAFT_EVENT_TIMER});
    }
}

/* Returns a bit for each kind of input that can happen to the server now. */
static uint32_t possible_inputs(const struct server *server)
{
    const struct raft *core = server->core;
    const struct raft_snapshot_meta *snapshot = value_of(server->disk.snapshot);
    const bool leads = core->role == RAFT_LEADER, follows = !leads && !raft_id_none(&core->leader);
    const bool writes = server->write_count > 0;
    const bool impossible[INPUT_KINDS] = {
        [INPUT_PROPOSE] = !leads,
        [INPUT_CHANGE] = !leads,
        [INPUT_TRANSFER] = !leads,
        [INPUT_SNAPSHOT] =
            log_last(server->applied)->index <= snapshot->index || core->incoming.token != 0,
        [INPUT_TEAR] = !writes || !is_plain_append(&server->writes[0]),
        [INPUT_DAMAGE] = server->disk.droppable == 0,
        [INPUT_LOSE] = leads,
        [INPUT_DISK_FULL] = !writes && server->job_count == 0,
        [INPUT_GONE] = !follows,
        [INPUT_RECEIVE] = true,
        [INPUT_WRITE] = !writes,
        [INPUT_FILE_JOB] = server->job_count == 0,
        /* A lease relies on all clocks running at the same rate, so they only pause together. */
        [INPUT_TIMEOUT] = scenario.leases || (writes && !scenario.pauses),
        /* Without `pauses`, time passes silently only to let a follower answer a new candidate. */
        [INPUT_PAUSE] = scenario.leases
                            ? server->number > 0
                            : !scenario.pauses &&
                                  (writes || !follows || core->hard_state.term >= scenario.terms),
    };
    uint32_t inputs = 0;
    for (unsigned kind = 0; kind < INPUT_KINDS; kind++)
        inputs |= (uint32_t)!impossible[kind] << kind;
    return inputs;
}

static bool is_within_bounds(const struct server *server)
{
    const struct raft *core = server->core;
    const bool campaigns = core->role == RAFT_PRE_CANDIDATE || core->role == RAFT_CANDIDATE;
    if (campaigns && server->number + scenario.passive >= scenario.server_count) return false;
    /* Each duplicate of a follower's request is another read at the leader. */
    if (core->reads.waiting.count > scenario.budgets[INPUT_READ]) return false;
    return core->hard_state.term + (core->role == RAFT_PRE_CANDIDATE) <= scenario.terms &&
           raft_max(server->write_count, server->job_count) <= scenario.writes &&
           raft_max(core->reads.round, server->read_requests) <= scenario.rounds &&
           core->snapshots.attempt <= scenario.offers;
}

/* A server uses the newest configuration in its log (§6). */
static void check_configuration(const struct server *server, uint32_t log)
{
    raft_index used;
    raft_log_configuration(&server->core->log, &used);
    while (log != 0 && log_last(log)->type != RAFT_CONFIGURATION)
        log = log_prefix(log, log_last(log)->index - 1);
    if (used == log_last(log)->index) return;
    violate(problem_of("Configuration: n%u uses that of index %" PRIu64
                       ", but the newest in its log has index %" PRIu64,
                       server->number + 1, used, log_last(log)->index));
}

static uint32_t save(struct server *server)
{
    const struct raft *core = server->core;
    const struct raft_configuration *configuration = raft_effective(core);
    const raft_term term = core->hard_state.term;
    const uint32_t log = log_of(server);
    assert(term < LOG_MAX);
    check_configuration(server, log);
    struct summary summary = {
        .role = core->role,
        .term = (uint32_t)term,
        .log = log,
        .durable = server->disk.log,
        .committed = log_prefix(log, core->commit_index),
        .applied = server->applied,
        .inputs = possible_inputs(server),
        .is_within_bounds = is_within_bounds(server),
    };
    for (size_t i = 0; i < configuration->server_count; i++) {
        const uint32_t bit = 1u << server_of_id(&configuration->servers[i].id);
        summary.members |= bit;
        if (configuration->servers[i].role == RAFT_VOTER) summary.voters |= bit;
    }
    for (size_t i = 0; i < configuration->outgoing_count; i++)
        summary.outgoing |= 1u << server_of_id(&configuration->outgoing[i]);
    return server_save(server, &summary);
}

uint32_t server_init(struct server *server, unsigned number)
{
    struct raft_configuration first = configuration_of(scenario.members);
    struct buffer bytes = {0};
    if (scenario.members[number] != '-') raft_configuration_encode(&first, &bytes);
    *server = (struct server){number, .now_us = START_US};
    server->disk.snapshot =
        intern_meta(&(struct raft_snapshot_meta){.configuration = buffer_slice(&bytes)});
    raft_configuration_deinit(&first);
    buffer_deinit(&bytes);
    const struct outcome started = server_step(server, (struct move){.kind = INPUT_CRASH});
    assert(started.server != 0);
    return started.server;
}

static struct outcome outcome_of(struct server *server, struct move move)
{
    if (!run_input(server, move.kind, move.argument)) return (struct outcome){0};
    while (scenario.writes == 0 && server->write_count + server->job_count > 0)
        run_input(server, server->write_count > 0 ? INPUT_WRITE : INPUT_FILE_JOB, 0);
    const uint32_t sent = intern(input.sent.data, input.sent.size);
    return (struct outcome){save(server), sent, 0};
}

struct outcome server_step(struct server *server, struct move move)
{
    buffer_clear(&input.sent);
    input.is_running = true;
    if (setjmp(input.end) != 0) {
        input.is_running = false;
        return (struct outcome){.problem = input.problem};
    }
    const struct outcome outcome = outcome_of(server, move);
    input.is_running = false;
    return outcome;
}
