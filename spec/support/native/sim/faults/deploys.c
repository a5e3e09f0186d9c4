/*
 * Checks the versions of the app that are deployed during the run, by the operators of versions.c,
 * by the test kit, or as an app's next version.
 *
 * Which version must run is computed a second time here, along the one history of applied entries:
 * INIT's bundle; a DEPLOY's bundle, unless that version already runs, another one was to be
 * replaced, or its code fails; a backup's version. Every machine gets exactly that version, with
 * the same result on every node, and runs it from that index on. A snapshot brings the version of
 * its index, with the time stamps it was loaded by. A deploy that an operator is told has succeeded
 * happened once, after it was asked for; one that was rejected did not happen.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/vm/bundle.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* ---- the versions that there are ---- */

unsigned versions_add(struct sim *sim, struct slice bytes)
{
    struct sim_deploys *deploys = &sim->extra->deploys;
    unsigned found = versions_find(sim, bytes);
    if (found > 0) return found;
    deploys->bundles =
        memory_resize(deploys->bundles, deploys->bundle_count + 1, sizeof *deploys->bundles);
    struct sim_bundle *bundle = &deploys->bundles[deploys->bundle_count++];
    *bundle = (struct sim_bundle){.hash = bundle_hash(bytes)};
    buffer_append_slice(&bundle->bytes, bytes);
    return (unsigned)deploys->bundle_count;
}

unsigned versions_find(const struct sim *sim, struct slice bytes)
{
    for (size_t i = 0; i < sim->extra->deploys.bundle_count; i++) {
        if (slice_equal(buffer_slice(&sim->extra->deploys.bundles[i].bytes), bytes))
            return (unsigned)i + 1;
    }
    return 0;
}

const struct sim_bundle *versions_at(const struct sim *sim, unsigned version)
{
    assert(version > 0 && version <= sim->extra->deploys.bundle_count);
    return &sim->extra->deploys.bundles[version - 1];
}

void deploys_end(struct sim *sim)
{
    struct sim_deploys *deploys = &sim->extra->deploys;
    for (size_t i = 0; i < deploys->bundle_count; i++)
        buffer_deinit(&deploys->bundles[i].bytes);
    memory_free(deploys->bundles);
    memory_free(deploys->seen);
    memory_free(deploys->switches);
}

/* Returns the hash of the version that runs after that index; 0: none. */
static uint64_t hash_after(const struct sim *sim, raft_index index)
{
    const struct sim_switch *now = deploys_after(sim, index);
    return now ? versions_at(sim, now->version)->hash : 0;
}

void deploys_write(const struct sim *sim, const struct sim_admin_request *admin, struct buffer *out)
{
    const struct sim_deploy *what = &admin->deploy;
    struct mp_map map = mp_map_begin(out);
    mp_write_string(mp_put(&map, "bundle"), buffer_slice(&versions_at(sim, what->version)->bytes));
    if (!what->any) mp_put_hex(&map, "replaces", what->replaces);
    const bool allows_all = !sim->options.manual && sim->sql_bytes > 0;
    if (allows_all || sim->admin.keeps_data) mp_put_boolean(&map, "keep_data", true);
    if (allows_all || sim->admin.shortens_retention)
        mp_put_boolean(&map, "shorten_retention", true);
}

/* ---- what is to run ---- */

static bool same_deploy(const struct sim_deploy *a, const struct sim_deploy *b)
{
    return a->version == b->version && a->any == b->any && (a->any || a->replaces == b->replaces);
}

void deploys_entry_seen(struct sim *sim, const struct raft_entry *entry)
{
    struct sim_deploys *deploys = &sim->extra->deploys;
    struct sim_deploy what = {0};
    struct slice found, bundle = {0};
    int64_t replaces;
    mp_get_string(entry->payload.bytes, "bundle", &bundle);
    what.version = versions_find(sim, bundle);
    what.any =
        !mp_map_get(entry->payload.bytes, "replaces", &found) ||
        !mp_read_integer(&(struct mp_reader){found.data, found.data + found.size}, &replaces);
    if (!what.any) what.replaces = (uint64_t)replaces;
    bool asked = false;
    for (size_t i = 0; i < sim->extra->operators.count && !asked; i++) {
        const struct sim_admin_request *admin = &sim->extra->operators.requests[i];
        asked = admin->action == ACTION_DEPLOY && admin->submitted &&
                same_deploy(&admin->deploy, &what);
    }
    if (!asked)
        violation_report(sim, NULL, "deploy_asked",
                         "index %" PRIu64 " deploys what nobody asked for", entry->index);
    deploys->seen = memory_grow(deploys->seen, deploys->seen_count, &deploys->seen_capacity,
                                sizeof *deploys->seen);
    deploys->seen[deploys->seen_count++] = (struct sim_deploy_seen){
        entry->index, entry->term, what, (entry->flags & RAFT_ENTRY_NO_GROWTH) != 0};
}

struct sim_switch *deploys_switch_at(struct sim *sim, raft_index index)
{
    for (size_t i = sim->extra->deploys.switch_count; i > 0; i--) {
        if (sim->extra->deploys.switches[i - 1].index == index)
            return &sim->extra->deploys.switches[i - 1];
    }
    return NULL;
}

static const struct sim_deploy_seen *seen_at(const struct sim *sim, raft_index index,
                                             raft_term term)
{
    for (size_t i = sim->extra->deploys.seen_count; i > 0; i--) {
        const struct sim_deploy_seen *seen = &sim->extra->deploys.seen[i - 1];
        if (seen->index == index && seen->term == term) return seen;
    }
    return NULL;
}

/* During a restore a DEPLOY is rejected. Only the machines know whether a restore is under way, so
 * they are asked. */
static void follow_deploy(struct sim_node *node, raft_index index, raft_term term)
{
    struct sim *sim = node->sim;
    const struct sim_deploy_seen *seen = seen_at(sim, index, term);
    struct sim_switch *made = deploys_switch_at(sim, index);
    const struct sim_switch *before = deploys_after(sim, index - 1);
    assert(seen != NULL); /* check_entry_seen has seen it */
    bool same = before && before->version == seen->what.version;
    bool stale = !seen->what.any && seen->what.replaces != hash_after(sim, index - 1);
    bool wanted = before && !same && !stale && !ledger_record(&sim->extra->ledger, index)->skipped;
    bool may_wait = sim->extra->deploys.begun != 0;
    const char *rule = !before ? "has none to follow"
                       : same  ? "runs already"
                       : stale ? "follows another"
                               : "is tried";
    TRACE(sim, node, "index %" PRIu64 " deploys version %u: it %s%s", index, seen->what.version,
          rule,
          made ? made->code == ERROR_OK ? ", and runs" : ", and rejected" : ", and not tried");
    if (same) COUNT(sim, deploys_same);
    if (stale && !same) COUNT(sim, deploys_stale);
    if ((made != NULL) != wanted && !(may_wait && wanted)) {
        breach(sim, node, "deploy_by_rule",
               "version %u is %s at index %" PRIu64 "; by the rules it %s", seen->what.version,
               made ? "given to the machine" : "not tried", index, rule);
    } /* from here on, what the machines did counts */
    if (!made) return;
    if (made->version != seen->what.version) {
        violation_report(sim, node, "deploy_by_rule",
                         "index %" PRIu64 " deploys version %u; the machine was given version %u",
                         index, seen->what.version, made->version);
    }
    made->runs = made->code == ERROR_OK;
    if (made->runs)
        COUNT(sim, deploys_done);
    else
        COUNT(sim, deploys_failed);
}

void deploys_follow(struct sim_node *node, raft_index index, raft_term term, unsigned type)
{
    struct sim *sim = node->sim;
    if (type == RAFT_DEPLOY) follow_deploy(node, index, term);
    if (type == RAFT_RESTORE && sim->extra->deploys.begun == 0) sim->extra->deploys.begun = index;
    bool restored = type == RAFT_RESTORE && ledger_record(&sim->extra->ledger, index)->restored;
    struct sim_switch *made = restored || type == RAFT_INIT ? deploys_switch_at(sim, index) : NULL;
    if (restored) {
        assert(made != NULL);
        sim->extra->deploys.begun = 0;
        if (made->version != deploys_after(sim, index)->version) COUNT(sim, restores_versions);
    }
    if (made) made->runs = made->code == ERROR_OK;
}

const struct sim_switch *deploys_after(const struct sim *sim, raft_index index)
{
    for (size_t i = sim->extra->deploys.switch_count; i > 0; i--) {
        const struct sim_switch *made = &sim->extra->deploys.switches[i - 1];
        if (made->runs && made->index <= index) return made;
    }
    return NULL;
}

/* ---- what machines are given ---- */

void deploys_add_switch(struct sim *sim, const struct sim_switch *made)
{
    struct sim_deploys *deploys = &sim->extra->deploys;
    deploys->switches = memory_grow(deploys->switches, deploys->switch_count,
                                    &deploys->switch_capacity, sizeof *deploys->switches);
    deploys->switches[deploys->switch_count++] = *made;
}

/* Compares everything but the proposer's session. */
static bool same_stamps(const struct machine_entry *a, const struct machine_entry *b)
{
    return a->index == b->index && a->term == b->term && a->time_ms == b->time_ms &&
           a->seed == b->seed;
}

void check_loaded(struct sim_node *node, const struct machine_entry *entry, unsigned version,
                  enum error_code code, const struct machine_versions *numbers, uint64_t state_hash)
{
    struct sim *sim = node->sim;
    const struct sim_switch *made = deploys_switch_at(sim, entry->index);
    if (version == 0)
        violation_report(sim, node, "deploy_asked",
                         "is given code at %" PRIu64 " that nobody has made", entry->index);
    if (!made) {
        deploys_add_switch(sim, &(struct sim_switch){entry->index, entry->term, version, code,
                                                     *numbers, *entry, .state_hash = state_hash});
        return;
    }
    if (made->term == entry->term && made->version == version && made->code == code &&
        made->numbers.from == numbers->from && made->numbers.to == numbers->to &&
        same_stamps(&made->stamps, entry) && made->state_hash == state_hash)
        return;
    violation_report(sim, node, "state_agrees",
                     "index %" PRIu64 " switches version %u from %" PRId64 " to %" PRId64
                     " (%s), with state %016" PRIx64 "; elsewhere version %u from %" PRId64
                     " to %" PRId64 " (%s), with state %016" PRIx64,
                     entry->index, version, numbers->from, numbers->to, error_name(code),
                     state_hash, made->version, made->numbers.from, made->numbers.to,
                     error_name(made->code), made->state_hash);
}

bool check_backup(const struct sim *sim, raft_index index, unsigned version,
                  const struct machine_entry *stamps)
{
    const struct sim_switch *then = deploys_after(sim, index);
    return then && then->version == version && same_stamps(&then->stamps, stamps);
}

void check_snapshot_code(struct sim_node *node, const struct machine_entry *stamps,
                         unsigned version)
{
    struct sim *sim = node->sim;
    raft_index index = node->disk.snapshots.meta.index;
    const struct sim_switch *then = deploys_after(sim, index);
    if (check_backup(sim, index, version, stamps)) {
        if (then->index > 0 && version != 1) COUNT(sim, deploys_restored);
        return;
    }
    bool other = !then || then->version != version;
    if (other) {
        violation_report(sim, node, "snapshot_code",
                         "the snapshot at %" PRIu64
                         " brings version %u of the app; version %u ran there",
                         index, version, then ? then->version : 0);
    }
    breach(sim, node, "snapshot_code",
           "the snapshot at %" PRIu64 " loads its app by the stamps of %" PRIu64
           "; it was loaded by those of %" PRIu64,
           index, stamps->index, then ? then->stamps.index : 0);
}

static unsigned version_after(const struct sim *sim, raft_index index)
{
    const struct sim_switch *now = deploys_after(sim, index);
    return now ? now->version : 0;
}

void check_code(const struct sim_node *node, raft_index index)
{
    unsigned version = version_after(node->sim, index - 1);
    if (node->extra->machine.code == version) return;
    violation_report(node->sim, node, "code_agrees",
                     "applies index %" PRIu64
                     " by version %u of the app; the entries up to there say version %u",
                     index, node->extra->machine.code, version);
}

void check_running(const struct sim_node *node, raft_index applied)
{
    unsigned version = version_after(node->sim, applied);
    bool agrees = node->extra->machine.code == version && node->extra->app == version;
    if (agrees || node->sim->over) return;
    violation_report(
        node->sim, node, "code_agrees",
        "at index %" PRIu64
        " its machine runs version %u of the app, and its host version %u; the entries up to "
        "there say version %u",
        applied, node->extra->machine.code, node->extra->app, version);
}

/* ---- replies ---- */

/* The hash is given as 16 hexadecimal digits. */
static bool has_hash(const struct reply *reply, uint64_t hash)
{
    struct slice text;
    char wanted[17];
    snprintf(wanted, sizeof wanted, "%016" PRIx64, hash);
    return mp_get_string(reply->body, "hash", &text) && slice_equal(text, slice_text(wanted));
}

/* If the reply has version numbers, this request deployed the version: once, after it was sent, and
 * over the version that it was to replace. Otherwise that version already ran. */
static void judge_done(struct sim_node *node, struct sim_admin_request *admin,
                       const struct reply *reply)
{
    struct sim *sim = node->sim;
    uint64_t index = 0;
    struct slice from;
    ledger_follow(node);
    bool fresh = mp_map_get(reply->body, "from", &from),
         reported = mp_get_u64(reply->body, "index", &index);
    const struct sim_switch *now = deploys_after(sim, index);
    struct sim_switch *made = deploys_switch_at(sim, index);
    reported = reported && has_hash(reply, versions_at(sim, admin->deploy.version)->hash);
    if (!reported || !now || now->index != index || now->version != admin->deploy.version) {
        violation_report(sim, node, "admin_reply_true",
                         "version %u is reported to run from %" PRIu64 " on, and does not",
                         admin->deploy.version, index);
        return;
    }
    if (!fresh) return;
    const struct sim_deploy *what = &admin->deploy;
    bool follows = what->any || what->replaces == hash_after(sim, index - 1);
    if (!follows) {
        violation_report(sim, node, "admin_reply_true",
                         "version %u is reported to run from %" PRIu64
                         " on, but replaces the wrong version",
                         what->version, index);
    }
    const struct sim_switch *before = deploys_after(sim, index - 1);
    bool again = before && before->version == what->version;
    if (!made || made->reported || again || made->backup != 0 || index <= admin->floor) {
        violation_report(sim, node, "deploy_once",
                         "version %u is reported to be deployed at %" PRIu64
                         ", which was reported before, is too early, or changed nothing",
                         what->version, index);
        return;
    }
    made->reported = true;
}

/* Is there an entry with this deploy before INIT, or with `skipped` one that an operator had
 * skipped? */
static bool may_be_rejected(struct sim *sim, const struct sim_deploy *what, bool skipped)
{
    for (size_t i = 0; i < sim->extra->deploys.seen_count; i++) {
        const struct sim_deploy_seen *seen = &sim->extra->deploys.seen[i];
        if (!same_deploy(&seen->what, what)) continue;
        if (skipped ? ledger_record(&sim->extra->ledger, seen->index)->skipped
                    : !deploys_after(sim, seen->index - 1))
            return true;
    }
    return false;
}

/* Was this deploy applied from an entry that must not grow the state, and did its migrate try
 * that? */
static bool rejected_for_disk(struct sim *sim, const struct sim_deploy *what,
                              const struct reply *reply)
{
    static const char reason[] = "disk has no space";
    if (!memmem(reply->body.data, reply->body.size, reason, sizeof reason - 1)) return false;
    for (size_t i = 0; i < sim->extra->deploys.seen_count; i++) {
        const struct sim_deploy_seen *seen = &sim->extra->deploys.seen[i];
        const struct sim_switch *made = deploys_switch_at(sim, seen->index);
        bool failed = made && made->term == seen->term && made->code == ERROR_SCRIPT;
        if (failed && seen->no_growth && same_deploy(&seen->what, what)) return true;
    }
    return false;
}

void deploys_judge(struct sim_node *node, struct sim_admin_request *admin,
                   const struct reply *reply)
{
    struct sim *sim = node->sim;
    const struct sim_bundle *bundle = versions_at(sim, admin->deploy.version);
    bool sound = true;

    if (judge_is_passing(reply->code)) return;
    switch (reply->code) {
    case ERROR_OK: judge_done(node, admin, reply); return;
    case ERROR_CONFLICT:
        sound = !admin->deploy.any || sim->extra->options.restores ||
                may_be_rejected(sim, &admin->deploy, false);
        break;
    case ERROR_SCRIPT:
        sound = !bundle->always_loads || rejected_for_disk(sim, &admin->deploy, reply);
        break;
    case ERROR_COMMAND_FAILED: sound = may_be_rejected(sim, &admin->deploy, true); break;
    default: sound = false;
    }
    if (sound) return;
    violation_report(sim, node, "reply_sound", "version %u, deployed, is answered %s",
                     admin->deploy.version, error_name(reply->code));
}

/* Every deploy that was reported was committed, and no deploy happened more often than it was asked
 * for. */
void deploys_judge_end(struct sim *sim)
{
    const struct sim_deploys *deploys = &sim->extra->deploys;
    for (size_t i = 0; i < deploys->switch_count; i++) {
        const struct sim_switch *made = &deploys->switches[i];
        const struct sim_deploy_seen *seen = seen_at(sim, made->index, made->term);
        if (!seen || made->code != ERROR_OK) continue;
        if (made->reported &&
            ledger_record(&sim->extra->ledger, made->index)->committed_term != made->term) {
            violation_report(sim, NULL, "admin_reply_true",
                             "version %u was reported to run from %" PRIu64 " on, and never did",
                             made->version, made->index);
        }
        size_t done = 0, asked = 0;
        for (size_t j = 0; j < deploys->switch_count; j++) {
            const struct sim_switch *other = &deploys->switches[j];
            const struct sim_deploy_seen *it = seen_at(sim, other->index, other->term);
            if (it && other->code == ERROR_OK && same_deploy(&it->what, &seen->what)) done++;
        }
        for (size_t j = 0; j < sim->extra->operators.count; j++) {
            const struct sim_admin_request *admin = &sim->extra->operators.requests[j];
            bool may = admin->action == ACTION_DEPLOY && admin->submitted &&
                       admin->outcome != OUTCOME_DEFINITE;
            if (may && same_deploy(&admin->deploy, &seen->what)) asked++;
        }
        if (done <= asked) continue;
        violation_report(
            sim, NULL, "deploy_once",
            "version %u was deployed %zu times; %zu requests may have done that, the others "
            "were told that it was "
            "rejected",
            made->version, done, asked);
    }
}
