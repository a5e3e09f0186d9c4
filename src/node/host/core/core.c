/* The clock, the log output and the Raft core. One event goes into the core, and all its effects
 * are carried out (effects.c) before the next event. Effects live in the memory of the
 * core until the next step, so none is kept. */
#include "node/host/core/core.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#define SLEEP_US_MIN 50000 /* A shorter sleep of the machine counts as normal time. */

/* The machine may also fall asleep between the two readings, so the sleep is limited to the time
 * that has passed. */
static void count_sleep(struct host *host, uint64_t passed_us)
{
    if (passed_us < SLEEP_US_MIN || host->ports.slept_us == NULL) return;
    const uint64_t slept_us = host->ports.slept_us(host->ports.context);
    if (slept_us < host->slept_us + SLEEP_US_MIN) return;
    host->slept_us += slept_us - host->slept_us < passed_us ? slept_us - host->slept_us : passed_us;
}

uint64_t host_now(struct host *host)
{
    uint64_t now_us = host->ports.now_us(host->ports.context);
    if (now_us > host->now_us) {
        count_sleep(host, now_us - host->now_us);
        host->now_us = now_us;
    }
    return host->now_us;
}

bool is_self(const struct host *host, const char *id)
{
    return strcmp(id, host->identity.id) == 0;
}

bool host_is_leader(const struct host *host)
{
    return host_runs(host) && host->role == RAFT_LEADER;
}

bool host_ready(const struct host *host)
{
    return host->ready && host->stop.stage == STOP_NONE && !host->dead;
}

bool host_awaits_app(const struct host *host)
{
    return host->awaits_app && !host->replica.system.initialised && !host->replica.is_loading;
}

uint64_t retry_at(const struct host *host)
{
    return host->now_us + host->settings.heartbeat_ms * 1000;
}

void host_log_as(struct host *host, enum log_level level, const char *component, const char *format,
                 ...)
{
    char text[LOG_TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    host->ports.log(host->ports.context, level, component, text);
}

void host_fatal(struct host *host, const struct error *error)
{
    if (host->dead) return;
    host->dead = true;
    host->ports.fatal(host->ports.context, error);
}

enum error_code host_fail(struct host *host, enum error_code code, const char *format, ...)
{
    char text[ERROR_TEXT_MAX];
    struct error error;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    error_set(&error, code, "%s", text);
    host_fatal(host, &error);
    return code;
}

struct raft_payload payload_copy(struct slice bytes)
{
    struct blob *blob = blob_new(bytes.data, bytes.size);
    return (struct raft_payload){blob, blob_slice(blob)};
}

bool address_valid(const char *address)
{
    char name[ADDRESS_MAX + 1];
    uint16_t port = 0;
    return raft_address_split(address, name, &port) && port != 0;
}

struct buffer *scratch_clear(struct host *host)
{
    buffer_clear(&host->scratch);
    return &host->scratch;
}

struct mp_map scratch_map(struct host *host)
{
    return mp_map_begin(scratch_clear(host));
}

void event_send(struct host *host, enum event_type type)
{
    if (host->ports.event != NULL)
        host->ports.event(host->ports.context, type, buffer_slice(&host->scratch));
}

void event_send_empty(struct host *host, enum event_type type)
{
    scratch_map(host);
    event_send(host, type);
}

/* ---- the core ---- */

struct raft_settings core_settings(const struct host *host)
{
    return (struct raft_settings){
        .election_timeout_us = host->settings.election_timeout_ms * 1000,
        .heartbeat_us = host->settings.heartbeat_ms * 1000,
        .disk_retry_us = host->settings.disk_retry_ms * 1000,
        .slow_write_us = host->settings.slow_disk_ms * 1000,
        .append_bytes_max = host->settings.append_bytes_max,
        .append_window = host->settings.append_window,
        .uncommitted_bytes_max = host->settings.uncommitted_bytes_max,
        .log_cache_bytes_max = host->settings.log_cache_bytes_max,
        .leases = host->settings.lease_reads != 0,
        .clock_drift_ppm = (uint32_t)host->settings.clock_drift_ppm,
        .snapshot_chunk_bytes = host->settings.snapshot_chunk_bytes,
        .snapshot_window = host->settings.snapshot_window,
        .trailing_entries = host->space.near ? 0 : host->settings.trailing_entries,
        .holds_offers = host->offer_until_us != 0,
        .keeps_nothing = host->space.below,
        .purge_index = host->purging,
    };
}

void core_adjust(struct host *host)
{
    const struct raft_settings settings = core_settings(host);
    if (host->raft != NULL) raft_adjust(host->raft, &settings);
}

enum error_code host_step(struct host *host, struct raft_event *event)
{
    struct raft_effects effects = {0};
    struct error error = {.text = ""};
    assert(host->inside && !host->stepping && host_runs(host));
    host->stepping = true;
    host->counters.steps++;
    event->now_us = host_now(host);
    event->condition = monitor_condition(host);
    enum error_code code = raft_step(host->raft, event, &effects, &error);
    if (code == ERROR_CORRUPT || code == ERROR_VERSION) {
        host_fatal(host, &error);
    } else {
        host->hooks.carry_out(host, &effects);
    }
    host->stepping = false;
    return code;
}

enum error_code core_transfer(struct host *host, struct raft_id target)
{
    return host_step(host, &(struct raft_event){.type = RAFT_EVENT_TRANSFER, .target = target});
}

void core_persisted(struct host *host)
{
    if (host->persist_noted == 0 || !host_runs(host)) return;
    struct raft_event event = {.type = RAFT_EVENT_PERSISTED, .persisted = host->persist_noted};
    host->persist_noted = 0;
    host_step(host, &event);
}

/* ---- stopping ---- */

void stop_begin(struct host *host)
{
    if (host->stop.stage != STOP_NONE) return;
    uint64_t now_us = host_now(host);
    host->stop.stage = STOP_ANSWERING;
    host->stop.deadline_us = host->stop.save_until_us =
        now_us + host->settings.stop_timeout_ms * 500;
    host->stop.last_us = now_us + host->settings.stop_timeout_ms * 1000;
    resume_requests(host); /* to reject the suspended requests */
    host_log(host, LOG_LEVEL_INFO, "stopping");
    event_send_empty(host, EVENT_STOPPING);
    host->stop.transferring = true; /* matters only if this node leads */
    host->stop.transfer_until_us = now_us + host->settings.election_timeout_ms * 1000;
}
