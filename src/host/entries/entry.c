/* The functions that all types of entries share: their stamps, replies and failures, and the
 * position of the replica after an entry. apply.c has the table of the types. */
#include "host/entries/internal.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

void report_applying(const struct host *host, raft_index index)
{
    if (host->ports.applying != NULL) host->ports.applying(host->ports.context, index);
}

/* Other nodes may have had enough memory to apply the entry, so this node cannot safely give any
 * reply. */
enum error_code machine_failed(struct host *host, raft_index index)
{
    return host_fail(host, ERROR_INTERNAL,
                     "no memory for the state machine at index %" PRIu64
                     ": this node stops, nothing is "
                     "lost: give the machine more memory or the state machine less to do",
                     index);
}

enum error_code apply_done(struct host *host, const char *key, uint64_t number)
{
    struct mp_map map = mp_map_begin(&host->reply);
    mp_put_u64(&map, key, number);
    return ERROR_OK;
}

enum error_code apply_unknown(struct host *host, const struct raft_entry *entry)
{
    return host_fail(
        host, ERROR_VERSION,
        "entry %" PRIu64
        " is a %s of a kind that this program (moonclave %s) does not know: a newer one does",
        entry->index, raft_entry_type_name(entry->type), MOONCLAVE_VERSION);
}

void app_runs(struct host *host)
{
    host->app_error.code = ERROR_OK;
    host->app_loaded = true;
    host->epoch++;
    resume_requests(host);
    host->ports.loaded(host->ports.context, system_bundle(host->system),
                       system_config(host->system));
}

enum error_code apply_reject(struct host *host, enum error_code code, const char *format, ...)
{
    char text[ERROR_TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    error_text_end(text);
    reply_write_error(&host->reply, code, text);
    return code;
}

/* A retry of the skipped command gets the same reply. */
enum error_code reject_skipped(struct host *host)
{
    return apply_reject(host, ERROR_COMMAND_FAILED,
                        "an operator had it skipped: it was not applied");
}

/* The `session` of a keyed entry holds the hash of its idempotency key, which the app must not see
 * as a session. */
struct machine_entry stamps_of(const struct host *host, const struct raft_entry *entry)
{
    bool keyed = entry->flags & RAFT_ENTRY_KEYED;
    return (struct machine_entry){
        .index = entry->index,
        .term = entry->term,
        .fence_offset = host->system->fence_offset,
        .time_ms = system_now_ms(host->system),
        .downtime_ms = host->system->downtime_ms,
        .seed = entry->seed,
        .session = keyed ? 0 : entry->session,
        .sequence = keyed ? 0 : entry->sequence,
        .no_growth = (entry->flags & RAFT_ENTRY_NO_GROWTH) != 0,
    };
}

/* ---- the position of the replica ---- */

uint64_t applied_log_chain(const struct host *host)
{
    return host->apply->log_chain;
}

raft_index host_committed(const struct host *host)
{
    return host->committed;
}

/* Before the leader has applied an entry of its own term, a restore or a recovery may still change
 * the offset. */
uint64_t host_fence_term(const struct host *host)
{
    bool leads = host->role == RAFT_LEADER && host->applied_term == host->term;
    return leads ? host->system->fence_offset + host->term : 0;
}

struct host_applied host_applied(const struct host *host)
{
    return (struct host_applied){
        .index = host->applied,
        .chain = host->system->chain,
        .state_hash = applied_hash(host),
    };
}
