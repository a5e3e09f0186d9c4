/* Proposes entries. All commands of an iteration become one event of the core, and each gets the
 * replicated time and a seed. */
#include "node/host/entries/internal.h"

#include "base/memory.h"
#include "node/host/sql/sql.h"

#include <assert.h>

#define SMALL_COMMAND_BYTES 1024 /* see checks_early and reject_for_space */

static struct raft_entry *batch_entry(struct host *host, size_t i)
{
    struct batch *batch = host->batch;
    batch->entries = memory_grow(batch->entries, i, &batch->capacity, sizeof *batch->entries);
    batch->entries[i] = (struct raft_entry){.seed = random_next(&host->random)};
    return &batch->entries[i];
}

static void describe(struct raft_entry *entry, const struct waiter *waiter)
{
    entry->type = waiter->kind == REQUEST_SESSION ? RAFT_SESSION : RAFT_COMMAND;
    entry->flags = waiter->kind == REQUEST_KEYED ? RAFT_ENTRY_KEYED : 0;
    entry->session = waiter->session;
    entry->sequence = waiter->sequence;
    if (waiter_is_deduplicated(waiter)) entry->provenance = waiter->provenance;
    if (entry->provenance.owner != 0 || entry->provenance.call_hash != 0)
        entry->flags |= RAFT_ENTRY_PROVENANCE;
    entry->epoch_index = waiter->epoch_index;
    if (entry->epoch_index != 0) entry->flags |= RAFT_ENTRY_EPOCH;
    entry->payload = waiter->body;
}

/* Returns true if a command's arguments are checked before it is proposed, as well as when it is
 * applied. Small calls of tokens are spared that cost. The check needs the app that will apply the
 * command, so no entry that could replace the app may be waiting. If the command's epoch has ended,
 * that is the error to report, and not that the restored app declares other arguments. */
static bool checks_early(const struct host *host, const struct waiter *waiter)
{
    uint64_t owner = waiter->provenance.owner;
    bool of_token =
        (owner == OWNER_OPERATOR || owner & CLIENT_TOKEN) && waiter->provenance.call_hash == 0;
    return (!of_token || waiter->size > SMALL_COMMAND_BYTES) && waiter->kind != REQUEST_SESSION &&
           host->machine.rejects != NULL && !host->replica.is_loading &&
           host->replica.applied_term == host->term &&
           host->replica.applied >= host->batch->app_index &&
           !system_epoch_has_ended(&host->replica.system, waiter->epoch_index);
}

void propose_add(struct host *host, struct waiter *waiter)
{
    waiter_move(&host->waiters, waiter, WAITER_COMMAND);
    if (!checks_early(host, waiter)) return;
    struct raft_entry entry = {0};
    describe(&entry, waiter);
    if (sessions_is_key_check(&entry))
        reply_write_error(scratch_clear(host), ERROR_BAD_REQUEST, NULL);
    else if (!host->machine.rejects(host->machine.context, waiter->body.bytes, scratch_clear(host)))
        return;
    /* An earlier version of the app may have accepted a command with this key. */
    if (!sessions_is_used(&host->replica.system.sessions, &entry))
        answer_body(host, waiter, ERROR_BAD_REQUEST, buffer_slice(&host->scratch));
}

/* Creates entries for the first waiting commands, as many of `count_max` as fit into
 * uncommitted_bytes_max, and returns their number. */
static size_t gather(struct host *host, size_t count_max)
{
    size_t limit = host->settings.uncommitted_bytes_max,
           before = raft_uncommitted_bytes(host->raft);
    size_t count = 0, used = before;
    for (struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first; count < count_max;
         waiter = waiter->next) {
        struct raft_entry *entry = batch_entry(host, count);
        describe(entry, waiter);
        used += raft_entry_size(entry);
        if (used > limit && (count > 0 || before > 0)) break;
        count++;
    }
    return count;
}

static void reject_from(struct host *host, size_t bytes_min, const char *text)
{
    struct waiter *next;
    for (struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first; waiter != NULL;
         waiter = next) {
        next = waiter->next;
        if (waiter->body.bytes.size >= bytes_min && !waiter->uncertain)
            answer_later(host, waiter, ERROR_DISK_FULL, text);
    }
}

/* Below the free-space threshold, only small commands enter the log. They are marked with
 * NO_GROWTH, so every node runs those that delete and rolls back those that add data. During a
 * restore no snapshot can shorten the log, so the remaining space is kept for the restore. */
static void reject_for_space(struct host *host)
{
    if (host->role != RAFT_LEADER) return;
    if (sql_is_full(host))
        reject_from(
            host, 0,
            "the leader's disk has no space for the rows of the SQL tables: free some space");
    else if (host->space.below && restore_is_staged(host))
        reject_from(host, 0,
                    "the leader is low on disk space while a backup is being restored: wait, free "
                    "some space, or cancel the restore with `moonclave restore --abort`");
    else if (host->space.below)
        reject_from(host, SMALL_COMMAND_BYTES + 1,
                    "the leader is low on disk space, so commands of more than 1 KiB are rejected: "
                    "free some space, or delete data with smaller commands");
}

static enum error_code propose_batch(struct host *host, size_t count)
{
    assert(count > 0);
    struct raft_event event = {.type = RAFT_EVENT_PROPOSE};
    uint64_t time_ms = clock_ms(host);
    const bool is_held = work_hold_marks_entries(host);
    for (size_t i = 0; i < count; i++) {
        host->batch->entries[i].time_ms = time_ms;
        if (host->space.below) host->batch->entries[i].flags |= RAFT_ENTRY_NO_GROWTH;
        if (is_held) host->batch->entries[i].flags |= RAFT_ENTRY_WORK_HELD;
    }

    event.propose.entries = host->batch->entries;
    event.propose.entry_count = count;
    enum error_code code = host_step(host, &event);
    if (code != ERROR_OK) return code;

    host->batch->last = host->batch->entries[count - 1].index;
    host->batch->term = host->term;
    host->batch->time_ms = time_ms;
    host->batch->proposed_us = host->now_us;

    host->counters.propose_steps++;
    host->counters.proposals += count;
    monitor_proposed(host, host->batch->entries[count - 1].index);
    return code;
}

/* The commands keep their bodies, because they are routed again if their entries are replaced. */
static void batch_accepted(struct host *host, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first;
        /* The waiters are in the order of their entries. */
        assert(waiter->body.blob == host->batch->entries[i].payload.blob);
        /* In any other term, the node that forwarded the command may send it again. */
        assert(!waiter->remote || waiter->fence == 0 || waiter->fence == host->term);
        fair_queue_on_proposed(host, waiter, host->batch->entries[i].index);
        await_entry(host, waiter, host->batch->entries[i].index, host->batch->entries[i].term);
    }
}

/* The entries were certainly not appended, so the commands may go to another leader. A command that
 * an earlier attempt may have executed cannot be rejected, so it is retried. */
static void batch_rejected(struct host *host, size_t count, enum error_code code)
{
    bool transferring = code == ERROR_NOT_LEADER || code == ERROR_UNAVAILABLE;
    bool temporary = code == ERROR_OVERLOADED || code == ERROR_DISK_FULL;
    for (size_t i = 0; i < count; i++) {
        struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first;
        if (transferring || (waiter->uncertain && temporary && may_ask_again(host, waiter))) {
            answer_suspend(host, waiter, retry_at(host));
        } else if (code == ERROR_OVERLOADED) {
            answer_at_limit(host, waiter, LIMIT_UNCOMMITTED);
        } else {
            answer_later(host, waiter, code, NULL);
        }
    }
}

/* Returns how many of the first waiting commands the backlog of applying allows. */
static size_t choose_commands(struct host *host)
{
    const size_t waiting = host->waiters.lists[WAITER_COMMAND].count;
    if (host->role != RAFT_LEADER) return waiting;
    size_t count = backlog_allows(host, waiting);
    host->batch->queue.is_blocked = false;
    if (count == 0 && backlog_is_full(host)) host->batch->throttled_us = host->now_us;
    if (count > 0) count = fair_queue_choose(host, count);
    host->batch->is_throttled = count == 0;
    return count;
}

/* Proposes one batch, up to the limit of uncommitted bytes. Returns false if the commands must wait
 * for the SQL tables, for applying or for commits. If commits have freed no capacity for half an
 * election timeout, all commands are rejected. That happens before a leader without a majority
 * steps down, so that clients learn which limit was reached. */
static bool propose_commands(struct host *host)
{
    host->batch->awaits_commits = false;
    if (host->role == RAFT_LEADER && !sql_let_propose(host)) return false;
    outages_report(host);
    size_t count = choose_commands(host);
    if (count == 0) return false;

    count = propose_is_stuck(host) ? 0 : gather(host, count);
    if (count == 0) {
        host->batch->awaits_commits =
            host->now_us < host->batch->proposed_us + timeouts_us(host, 1) / 2;
        if (host->batch->awaits_commits) return false;
        host->batch->stuck_term = host->term;
        host->batch->stuck_index = host->committed;
        batch_rejected(host, host->waiters.lists[WAITER_COMMAND].count, ERROR_OVERLOADED);
        return true;
    }

    enum error_code code = propose_batch(host, count);
    if (host->dead) return false;
    if (code == ERROR_OK) {
        backlog_charge(host, count);
        batch_accepted(host, count);
    } else {
        batch_rejected(host, count, code);
    }
    return true;
}

bool propose_awaits_commits(const struct host *host)
{
    return host->batch->awaits_commits;
}

bool propose_is_stuck(const struct host *host)
{
    return host->role == RAFT_LEADER && host->batch->stuck_term == host->term &&
           host->batch->stuck_index == host->committed;
}

bool propose_is_throttled(const struct host *host)
{
    return host->batch->is_throttled;
}

void propose_poll(struct host *host)
{
    host->batch->is_throttled = false;
    if (!host_runs(host)) return;
    struct waiter_list *commands = &host->waiters.lists[WAITER_COMMAND];
    /* A halted node cannot learn the outcome of a command. Waiting commands would fill the limit,
     * and lock out the operator who wants to skip the entry. */
    while (host->halted && commands->first != NULL)
        skip_reject(host, commands->first);
    reject_for_space(host);
    time_hold_reject_commands(host);
    work_hold_reject_takers(host);
    bool more = true;
    while (more && commands->count > 0 && host_runs(host))
        more = propose_commands(host);
}

/*
 * Terms never decrease along a log. So once an entry of a later term is applied, the proposals
 * after it are lost, even if no entry has taken their index yet. The list is in the order of terms.
 *
 * The other nodes commit or replace the entries of a previous leader. If the disk of this node is
 * full or stalled, the node cannot apply the result. So its clients are told at once that the
 * outcome is unknown, and deduplicated commands go to the next leader.
 */
void propose_give_up(struct host *host)
{
    raft_index applied = host->replica.applied;
    for (struct waiter *waiter; (waiter = host->waiters.lists[WAITER_PROPOSED].first) != NULL;) {
        if (waiter->term < host->term && host_runs(host) && waiter->number > applied &&
            raft_log_term(host->raft, applied) > waiter->term) {
            answer_superseded(host, waiter);
        } else if (host->role == RAFT_LEADER || !disk_blocked(host)) {
            return;
        } else if (may_ask_again(host, waiter)) {
            waiter->uncertain = true;
            arrive_again(host, waiter);
        } else if (host->disk_full) {
            answer_error(host, waiter, ERROR_COMMIT_UNKNOWN, NULL);
        } else {
            answer_error(host, waiter, ERROR_TIMEOUT,
                         "the previous leader's disk does not respond: the command may or may not "
                         "have been applied");
        }
    }
}

enum error_code propose_one(struct host *host, enum raft_entry_type type, struct slice payload)
{
    struct raft_payload copy = payload_copy(payload);
    outages_report(host);
    struct raft_entry *entry = batch_entry(host, 0);
    entry->type = (uint8_t)type;
    entry->payload = copy;
    bool may = type == RAFT_INIT || host->time_known;
    enum error_code code = may ? propose_batch(host, 1) : ERROR_UNAVAILABLE;
    blob_unref(copy.blob);
    return code;
}

/* The payload has its own buffer, because host->scratch may hold that of the next entry. */
raft_index propose_noop(struct host *host, enum noop_kind kind, uint64_t number)
{
    struct buffer bytes = {0};
    noop_encode(kind, number, &bytes);
    bool proposed =
        host_runs(host) && propose_one(host, RAFT_NOOP, buffer_slice(&bytes)) == ERROR_OK;
    buffer_deinit(&bytes);
    host->counters.clock_entries += proposed;
    return proposed ? host->batch->last : 0;
}

void propose_for(struct host *host, struct waiter *waiter, enum raft_entry_type type,
                 struct slice payload)
{
    if (!state_trusted(host) && depends_on_state(type)) {
        divergence_reject(host, waiter);
        return;
    }

    enum error_code code = propose_one(host, type, payload);
    if (host->dead) return;

    if (code == ERROR_OK) {
        if (type == RAFT_INIT || type == RAFT_DEPLOY || type == RAFT_RESTORE ||
            type == RAFT_LEVEL) {
            host->batch->app_index = host->batch->last;
            host->batch->app_term = host->term;
        }
        waiter_drop_body(waiter);
        await_entry(host, waiter, host->batch->entries[0].index, host->batch->entries[0].term);
    } else if (code == ERROR_NOT_LEADER || code == ERROR_UNAVAILABLE) {
        answer_suspend(host, waiter, retry_at(host));
    } else {
        answer_error(host, waiter, code, NULL);
    }
}
