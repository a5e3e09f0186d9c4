/*
 * Backups that operators restore through the log during the run. Any snapshot that was taken is a
 * backup. An operator sends one step after the other, repeats a step without an answer, and
 * sometimes aborts the restore, abandons it, or restores a damaged backup. The file of a backup's
 * SQL tables goes first to each member, or is left out.
 *
 * What must hold: all machines switch at the same index to a backup that was asked for, whole and
 * undamaged; the state continues from there (workload.c judges answers accordingly); sessions end
 * (sessions.c). Until then, and after an aborted restore, nothing has changed.
 * src/tools/sim/checks/history.c checks that all nodes agree after every entry.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <inttypes.h>

enum { STEP_BEGIN, STEP_CHUNK, STEP_COMMIT, STEP_ABORT, STEP_TABLES };

#define TRIES           10
#define AT_ONCE_US      1000
#define SQL_PIECE_BYTES 1500

static void push(struct sim *sim, uint64_t delay_us, enum extension_event number);
static void consider(struct sim *sim);
static void choose(struct sim *sim, const struct sim_taken *taken);
static void go_on(struct sim *sim);
static void note(struct sim *sim);
static void over(struct sim *sim);

void restores_begin(struct sim *sim)
{
    if (!sim->extra->options.restores) return;
    push(sim, world_draw(sim, STREAM_RESTORES, sim->plan.safety_us / 4 + 1), EXTENSION_RESTORE);
}

void restores_end(struct sim *sim)
{
    over(sim);
    memory_free(sim->extra->restores.asked);
}

void restores_on_event(struct sim *sim, struct sim_event *event)
{
    if (event->number == EXTENSION_RESTORE_STEP) {
        go_on(sim);
        return;
    }
    if (sim->phase != PHASE_SAFETY) return;
    consider(sim);
    push(
        sim,
        world_draw_between(sim, STREAM_RESTORES, sim->plan.election_us, sim->plan.election_us * 12),
        EXTENSION_RESTORE);
}

static void push(struct sim *sim, uint64_t delay_us, enum extension_event number)
{
    world_push(&sim->world, delay_us, EVENT_EXTENSION, 0)->number = number;
}

static void consider(struct sim *sim)
{
    const struct sim_ledger *ledger = &sim->extra->ledger;
    if (sim->extra->restores.active || ledger->taken_count == 0) return;
    choose(sim, &ledger->taken[world_draw(sim, STREAM_RESTORES, ledger->taken_count)]);
    note(sim);
    COUNT(sim, restores_begun);
    TRACE(sim, NULL, "somebody restores the backup of %" PRIu64 "%s",
          sim->extra->restores.meta.index,
          sim->extra->restores.damaged ? ", which is damaged" : "");
    push(sim, 0, EXTENSION_RESTORE_STEP);
}

static void choose(struct sim *sim, const struct sim_taken *taken)
{
    struct sim_restores *it = &sim->extra->restores;
    it->active = true;
    it->meta = raft_snapshot_meta_copy(&taken->meta);
    buffer_clear(&it->bytes);
    buffer_append_slice(&it->bytes, buffer_slice(&taken->bytes));
    it->nonce++;
    it->id = 0;
    it->step = STEP_BEGIN;
    it->offset = 0;
    it->tries = 0;
    it->piece = 1 + it->bytes.size / (size_t)world_draw_between(sim, STREAM_RESTORES, 1, 12);
    bool leaves = world_chance(sim, STREAM_RESTORES, 250);
    it->leaves_at = (size_t)world_draw(sim, STREAM_RESTORES, it->bytes.size + 1);
    if (!leaves) it->leaves_at = SIZE_MAX;
    it->aborts = world_chance(sim, STREAM_RESTORES, 500);
    it->damaged = world_chance(sim, STREAM_RESTORES, 120);
    size_t more = sim->extra->drawn.deploys_us > 0 ? 3 : 1;
    /* bytes that the C machine's hash does not fully cover */
    size_t weak = 3 + 9 * (3 * EXTENSION_KEYS + more);
    size_t at =
        (size_t)world_draw(sim, STREAM_RESTORES, it->bytes.size > weak ? it->bytes.size - weak : 1);
    if (it->damaged) it->bytes.data[at] ^= (uint8_t)(1u << world_draw(sim, STREAM_RESTORES, 8));
    it->meta.has_sql_tables = it->meta.has_sql_tables && world_chance(sim, STREAM_RESTORES, 850);
    if (!it->meta.has_sql_tables) return;
    rows_make_file(sim, (struct sql_position){it->meta.index, it->meta.state_hash}, &it->tables);
    it->step = STEP_TABLES;
    it->receiver = it->receivers = 0;
}

/* Machines may only switch to backups that somebody has asked for. */
static void note(struct sim *sim)
{
    struct sim_restores *it = &sim->extra->restores;
    if (it->asked_count == it->asked_capacity) {
        it->asked_capacity = it->asked_capacity ? 2 * it->asked_capacity : 8;
        it->asked = memory_resize(it->asked, it->asked_capacity, sizeof *it->asked);
    }
    it->asked[it->asked_count++] =
        (struct sim_asked_for){it->meta.index, it->meta.state_hash, it->damaged};
}

static void over(struct sim *sim)
{
    struct sim_restores *it = &sim->extra->restores;
    if (it->active) meta_free(&it->meta);
    buffer_deinit(&it->bytes);
    buffer_deinit(&it->tables);
    it->active = false;
}

/* ---- one step ---- */

static bool has_sql_tables(void *context, const struct raft_id *id)
{
    struct sim *sim = context;
    return sim->extra->restores.receivers >> node_find(sim, id)->number & 1;
}

/* Sends the next piece to the next node that is up. The restore begins if a majority has taken the
 * whole file. */
static void send_tables(struct sim *sim)
{
    struct sim_restores *it = &sim->extra->restores;
    const struct sim_node *leader = node_leading(sim);
    for (; it->receiver < sim->plan.nodes && sim->phase < PHASE_CONVERGENCE;
         it->receiver++, it->offset = 0) {
        if (!node_up(&sim->nodes[it->receiver])) continue;
        size_t left = it->tables.size - it->offset;
        sim_admin_send(sim, &(struct sim_admin_request){
                                .action = ACTION_RESTORE,
                                .subject = SIM_NOBODY,
                                .node = it->receiver,
                                .timeout_ms = (uint32_t)(sim->plan.election_us / 1000),
                                .restore = {STEP_TABLES, it->offset,
                                            left < SQL_PIECE_BYTES ? left : SQL_PIECE_BYTES}});
        return;
    }
    it->step = STEP_BEGIN;
    if (leader && raft_quorum_has(node_status(leader).configuration, has_sql_tables, sim))
        push(sim, 0, EXTENSION_RESTORE_STEP);
    else
        over(sim);
}

static void go_on(struct sim *sim)
{
    struct sim_restores *it = &sim->extra->restores;
    unsigned up[SIM_NODES_MAX], count = 0;
    if (!it->active) return;
    if (it->step == STEP_TABLES) {
        send_tables(sim);
        return;
    }
    if (it->step == STEP_COMMIT) it->rows_index = it->meta.has_sql_tables ? it->meta.index : 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        if (node_up(node) && node->disk.configuration && !node->wiped) up[count++] = n;
    }
    if (it->step < STEP_COMMIT && it->leaves_at <= it->offset && it->id != 0) {
        it->step = STEP_ABORT;
        if (!it->aborts) COUNT(sim, restores_left);
        if (!it->aborts) over(sim);
        if (!it->active) return;
    }
    if (count == 0 || it->tries > TRIES || sim->phase >= PHASE_CONVERGENCE) {
        COUNT(sim, restores_left);
        over(sim);
        return;
    }
    uint64_t election_ms = sim->plan.election_us / 1000;
    size_t left = it->bytes.size - it->offset;
    struct sim_admin_request admin = {.action = ACTION_RESTORE, .subject = SIM_NOBODY};
    admin.node = up[world_draw(sim, STREAM_RESTORES, count)];
    admin.timeout_ms =
        (uint32_t)world_draw_between(sim, STREAM_RESTORES, election_ms, election_ms * 4);
    admin.restore[0] = it->step;
    admin.restore[1] = it->offset;
    admin.restore[2] = left < it->piece ? left : it->piece;
    sim_admin_send(sim, &admin);
}

void restores_write(const struct sim *sim, const struct sim_admin_request *admin,
                    struct buffer *out)
{
    static const char *const names[] = {"begin", "chunk", "commit", "abort"};
    const struct sim_restores *it = &sim->extra->restores;
    uint64_t step = admin->restore[0];
    mp_write_array(out, 2);
    mp_write_text(out, step == STEP_TABLES ? "tables" : "restore");
    if (step == STEP_TABLES) {
        struct mp_map map = mp_map_begin(out);
        mp_write_string(mp_put(&map, "bytes"),
                        slice_of(it->tables.data + admin->restore[1], admin->restore[2]));
        mp_put_u64(&map, "id", it->nonce);
        mp_put_u64(&map, "offset", admin->restore[1]);
        return;
    }
    mp_write_array(out, step <= STEP_CHUNK ? 4 : 2);
    mp_write_text(out, names[step]);
    mp_write_u64(out, step == STEP_BEGIN ? it->nonce : it->id);
    if (step == STEP_BEGIN) {
        struct buffer meta = {0};
        raft_snapshot_meta_encode(&it->meta, &meta);
        mp_write_u64(out, 1);
        mp_write_string(out, buffer_slice(&meta));
        buffer_deinit(&meta);
    } else if (step == STEP_CHUNK) {
        mp_write_u64(out, admin->restore[1]);
        mp_write_string(out, slice_of(it->bytes.data + admin->restore[1], admin->restore[2]));
    }
}

/* ---- replies ---- */

void restores_judge(struct sim_node *node, struct sim_admin_request *admin,
                    const struct reply *reply)
{
    static const char *const keys[] = {"id", "bytes", "index", "id", "bytes"};
    struct sim *sim = node->sim;
    struct sim_restores *it = &sim->extra->restores;
    uint64_t step = admin->restore[0], value = 0;
    if (judge_is_passing(reply->code)) return;
    switch (reply->code) {
    case ERROR_OK: break;
    case ERROR_CONFLICT:
    case ERROR_NOT_FOUND: return;
    case ERROR_SCRIPT:
    case ERROR_BAD_REQUEST:
        if (it->damaged) return;
        /* fall through */
    default:
        violation_report(sim, node, "restores_sound",
                         "a step of restoring a sound backup is answered %s",
                         error_name(reply->code));
        return;
    }
    bool sound = mp_get_u64(reply->body, keys[step], &value);
    if (step == STEP_BEGIN) it->id = value;
    if (step == STEP_CHUNK) sound = sound && value >= admin->restore[1] + admin->restore[2];
    if (step == STEP_COMMIT)
        sound = sound && !it->damaged && ledger_record(&sim->extra->ledger, value)->restored;
    if (!sound || value == 0)
        violation_report(sim, node, "admin_reply_true",
                         "a step of restoring a backup is answered with %" PRIu64, value);
}

/* After a step has ended, the operator sends the next one, repeats it, or gives up. */
void restores_settled(struct sim *sim, const struct sim_admin_request *admin,
                      enum sim_outcome outcome)
{
    struct sim_restores *it = &sim->extra->restores;
    if (!it->active || sim->over) return;
    if (it->step == STEP_TABLES) {
        bool goes_on = outcome == OUTCOME_ANSWERED && admin->restore[2] > 0;
        if (outcome == OUTCOME_ANSWERED && !goes_on) it->receivers |= 1u << it->receiver;
        it->offset = goes_on ? it->offset + admin->restore[2] : 0;
        it->receiver += !goes_on;
        push(sim, 0, EXTENSION_RESTORE_STEP);
        return;
    }
    if (outcome == OUTCOME_ANSWERED) {
        it->tries = 0;
        if (it->step == STEP_COMMIT) COUNT(sim, restores_done);
        if (it->step == STEP_ABORT) COUNT(sim, restores_aborted);
        if (it->step >= STEP_COMMIT) {
            over(sim);
            return;
        }
        if (it->step == STEP_CHUNK) it->offset += admin->restore[2];
        it->step = it->offset < it->bytes.size ? STEP_CHUNK : STEP_COMMIT;
    } else if (admin->code == ERROR_CONFLICT && it->step == STEP_BEGIN &&
               world_chance(sim, STREAM_RESTORES, 600)) {
        it->step = STEP_ABORT; /* aborts another restore that is in the way */
        it->id = 0;
    } else if (admin->code == ERROR_CONFLICT || admin->code == ERROR_NOT_FOUND) {
        COUNT(sim, restores_lost);
        over(sim);
        return;
    } else if (admin->code == ERROR_BAD_REQUEST || admin->code == ERROR_SCRIPT) {
        COUNT(sim, restores_rejected);
        over(sim);
        return;
    } else {
        COUNT(sim, restores_retried);
        it->tries++;
    }
    push(sim,
         world_draw_between(sim, STREAM_RESTORES, AT_ONCE_US,
                            sim->plan.election_us / 4 + AT_ONCE_US),
         EXTENSION_RESTORE_STEP);
}

/* ---- a machine switches ---- */

static void check_staged(struct sim_node *node, unsigned version,
                         const struct machine_entry *stamps)
{
    const struct sim_restores *it = &node->sim->extra->restores;
    for (size_t i = 0; i < it->asked_count; i++) {
        if (check_backup(node->sim, it->asked[i].index, version, stamps)) return;
    }
    violation_report(node->sim, node, "restored_whole",
                     "takes a backup in by a version of the app that none was taken with");
}

/* The backup's version of the app runs from here on. */
static void check_brought(struct sim_node *node, const struct machine_entry *last, unsigned version,
                          raft_index backup)
{
    struct sim *sim = node->sim;
    const struct sim_switch *made = deploys_switch_at(sim, last->index);
    if (made && made->version == version) return;
    if (made) {
        violation_report(sim, node, "state_agrees",
                         "index %" PRIu64 " restores version %u; elsewhere version %u", last->index,
                         version, made->version);
        return;
    }
    struct sim_switch brought = {
        .index = last->index, .term = last->term, .version = version, .backup = backup};
    brought.stamps = deploys_after(sim, backup)->stamps;
    deploys_add_switch(sim, &brought);
}

static void check_switched(struct sim_node *node, const struct machine_entry *last, uint64_t hash,
                           unsigned version, const struct machine_entry *stamps)
{
    struct sim *sim = node->sim;
    struct sim_index_record *record = ledger_record(&sim->extra->ledger, last->index);
    if (history_at(sim, last->index)->term != 0) {
        check_brought(node, last, version, 0);
        const struct sim_record *first = history_at(sim, last->index);
        if (record->restored && first->term == last->term && first->state_hash == hash &&
            first->time_ms == last->time_ms)
            return;
        violation_report(sim, node, "state_agrees",
                         "switches to another state at %" PRIu64 " than was switched to there",
                         last->index);
        return;
    }
    const struct sim_asked_for *found = NULL;
    for (size_t i = 0; i < sim->extra->restores.asked_count; i++) {
        const struct sim_asked_for *one = &sim->extra->restores.asked[i];
        bool whole = one->state_hash == hash && check_backup(sim, one->index, version, stamps);
        if (whole && !one->damaged) found = one;
    }
    if (!found) {
        violation_report(sim, node, "restored_whole",
                         "switches at %" PRIu64 " to what nobody has asked for", last->index);
        return;
    }
    record->restored = true;
    record->restored_clock_ms = last->time_ms + time_hold_rewind_ms(node);
    history_add(sim, last, hash);
    check_brought(node, last, version, found->index);
    workload_restored(sim, last, found->index);
}

static enum error_code checked_stage_begin(void *context, const struct settings *settings,
                                           const struct machine_entry *entry, struct slice bundle,
                                           struct error *error)
{
    struct sim_machine *machine = context;
    check_staged(machine->node, versions_find(machine->node->sim, bundle), entry);
    machine->node->extra->machine.staging = true;
    return machine->inner.stage_begin(machine->inner.context, settings, entry, bundle, error);
}

static enum error_code checked_stage_feed(void *context, struct slice bytes, size_t *used,
                                          struct error *error)
{
    struct sim_machine *machine = context;
    return machine->inner.stage_feed(machine->inner.context, bytes, used, error);
}

static enum error_code checked_stage_take(void *context, const struct settings *settings,
                                          const struct machine_entry *entry, struct slice bundle,
                                          const struct machine_entry *last, uint64_t hash,
                                          struct error *error)
{
    struct sim_machine *machine = context;
    enum error_code code = machine->inner.stage_take(machine->inner.context, settings, entry,
                                                     bundle, last, hash, error);
    if (code != ERROR_OK) return code;
    machine->loaded = true;
    machine->node->extra->machine.code = versions_find(machine->node->sim, bundle);
    machine->applied = last->index;
    machine->time_ms = last->time_ms;
    if (machine->inner.hash(machine->inner.context) != hash)
        violation_report(machine->node->sim, machine->node, "restored_whole",
                         "restores another state than the backup's");
    check_switched(machine->node, last, hash, machine->node->extra->machine.code, entry);
    return code;
}

static void checked_stage_end(void *context)
{
    struct sim_machine *machine = context;
    machine->node->extra->machine.staging = false;
    machine->inner.stage_end(machine->inner.context);
}

static bool checked_stage_sweep(void *context)
{
    struct sim_machine *machine = context;
    return machine->inner.stage_sweep && machine->inner.stage_sweep(machine->inner.context);
}

void restores_checker(struct machine *table)
{
    table->stage_begin = checked_stage_begin;
    table->stage_feed = checked_stage_feed;
    table->stage_take = checked_stage_take;
    table->stage_end = checked_stage_end;
    table->stage_sweep = checked_stage_sweep;
}
