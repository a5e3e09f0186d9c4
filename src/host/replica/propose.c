/* Proposals: all commands of a turn become one event of the core, stamped with the replicated time and a seed. */
#include "host/replica/replica.h"

#include "base/memory.h"

/* A halted node cannot learn what became of a command, nor reach the index that a query needs. If these requests
 * waited, they would fill the limit and keep out the operator who wants to skip the entry. */
static void refuse_all(struct host *host)
{
    static const enum waiter_state refused[] = {WAITER_COMMAND, WAITER_QUERY};
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        struct waiter_list *list = &host->waiters.lists[refused[i]];
        while (list->first != NULL) skip_refuse(host, list->first);
    }
}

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
    entry->provenance = waiter->provenance;
    if (entry->provenance.owner != 0 || entry->provenance.inputs_hash != 0) entry->flags |= RAFT_ENTRY_PROVENANCE;
    entry->payload = waiter->body;
}

/* Makes entries for the first waiters, as many as fit. */
static size_t gather(struct host *host)
{
    size_t limit = host->settings.uncommitted_bytes_max, before = raft_uncommitted_bytes(host->raft);
    size_t count = 0, used = before;
    for (struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first; waiter != NULL; waiter = waiter->next) {
        struct raft_entry *entry = batch_entry(host, count);
        describe(entry, waiter);
        used += raft_entry_size(entry);
        if (used > limit && (count > 0 || before > 0)) break;
        count++;
    }
    return count;
}

static enum error_code propose_batch(struct host *host, size_t count)
{
    struct raft_event event = {.type = RAFT_EVENT_PROPOSE};
    uint64_t time_ms = clock_ms(host);
    for (size_t i = 0; i < count; i++) host->batch->entries[i].time_ms = time_ms;
    event.propose.entries = host->batch->entries;
    event.propose.entry_count = count;
    enum error_code code = host_step(host, &event);
    if (code != ERROR_OK) return code;
    host->batch->last = host->batch->entries[count - 1].index;
    host->batch->term = host->term;
    host->batch->time_ms = time_ms;
    host->counters.propose_steps++;
    host->counters.proposals += count;
    monitor_proposed(host, host->batch->entries[count - 1].index);
    return code;
}

/* The log has the bodies now. A command that may be proposed again keeps a reference. */
static void batch_accepted(struct host *host, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first;
        if (!waiter_is_deduplicated(waiter)) waiter_drop_body(waiter);
        await_entry(host, waiter, host->batch->entries[i].index, host->batch->entries[i].term);
    }
}

/* The entries were certainly not appended, so the commands may go to another leader. A command that an earlier attempt
 * may have done cannot be refused, so it is retried. */
static void batch_refused(struct host *host, size_t count, enum error_code code)
{
    bool transferring = code == ERROR_NOT_LEADER || code == ERROR_UNAVAILABLE;
    bool temporary = code == ERROR_OVERLOADED || code == ERROR_DISK_FULL;
    for (size_t i = 0; i < count; i++) {
        struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first;
        if (transferring || (waiter->uncertain && temporary && may_ask_again(host, waiter))) {
            park(host, waiter, retry_at(host));
        } else {
            if (code == ERROR_OVERLOADED) waiter->limit = "uncommitted_bytes_max";
            answer_later(host, waiter, code, NULL);
        }
    }
}

/* One batch, up to the limit of uncommitted bytes. If not even one command fits, all are refused. */
static void propose_commands(struct host *host)
{
    size_t count = gather(host);
    if (count == 0) {
        batch_refused(host, host->waiters.lists[WAITER_COMMAND].count, ERROR_OVERLOADED);
        return;
    }
    enum error_code code = propose_batch(host, count);
    if (host->dead) return;
    if (code == ERROR_OK) {
        batch_accepted(host, count);
    } else {
        batch_refused(host, count, code);
    }
}

void propose_turn(struct host *host)
{
    if (!host_runs(host)) return;
    if (host->skips->halted) refuse_all(host);
    while (host->waiters.lists[WAITER_COMMAND].count > 0 && host_runs(host)) propose_commands(host);
}

enum error_code propose_one(struct host *host, enum raft_entry_type type, struct slice payload)
{
    struct raft_payload copy = payload_copy(payload);
    struct raft_entry *entry = batch_entry(host, 0);
    entry->type = (uint8_t)type;
    entry->payload = copy;
    bool may = type == RAFT_INIT || host->clock->set;
    enum error_code code = may ? propose_batch(host, 1) : ERROR_UNAVAILABLE;
    blob_unref(copy.blob);
    return code;
}

void propose_for(struct host *host, struct waiter *waiter, enum raft_entry_type type, struct slice payload)
{
    if (!state_trusted(host) && depends_on_state(type)) {
        divergence_refuse(host, waiter);
        return;
    }
    enum error_code code = propose_one(host, type, payload);
    if (host->dead) return;
    if (code == ERROR_OK) {
        waiter_drop_body(waiter);
        await_entry(host, waiter, host->batch->entries[0].index, host->batch->entries[0].term);
    } else if (code == ERROR_NOT_LEADER || code == ERROR_UNAVAILABLE) {
        park(host, waiter, retry_at(host));
    } else {
        answer_error(host, waiter, code, NULL);
    }
}
