/* Reports how much of each limit the host and its machine use (base/limits.h). */
#include "node/host/requests/internal.h"

#include "base/level.h"
#include "node/host/snapshot/snapshot.h"

void limits_poll(struct host *host)
{
    if (host->machine.take_peaks == NULL || half_applied(host) || machine_busy(host)) return;
    struct machine_peaks peaks = host->machine.take_peaks(host->machine.context);
    if (peaks.result_bytes == 0) return; /* No call has succeeded in this iteration. */
    limit_peak_add(&host->requests->peaks.steps, peaks.steps, host->now_us);
    limit_peak_add(&host->requests->peaks.query_steps, peaks.query_steps, host->now_us);
    limit_peak_add(&host->requests->peaks.memory, peaks.memory_bytes, host->now_us);
    limit_peak_add(&host->requests->peaks.result, peaks.result_bytes, host->now_us);
}

struct host_load host_load(const struct host *host)
{
    return (struct host_load){
        .waiting = host->waiters.count,
        .live_result_count = live_result_count(host),
        .state_bytes = machine_figures(host).bytes,
        .state_bytes_max = host->settings.state_bytes_max,
        .restoring = host->replica.is_loading,
    };
}

bool host_has_spare_session(const struct host *host)
{
    const struct settings *settings = &host->settings;
    const struct sessions_use use = sessions_recent(&host->replica.system.sessions);
    return settings->level >= LEVEL_1_3 && use.count < settings->sessions_max / 2 &&
           use.bytes < settings->session_bytes_max / 2 &&
           settings->session_timeout_ms >= settings->idempotency_min_ms;
}

void host_limits(const struct host *host, struct limits *limits)
{
    const struct settings *settings = &host->settings;
    const struct peaks *peaks = &host->requests->peaks;
    const struct host_load load = host_load(host);
    uint64_t now_us = host->ports.now_us(host->ports.context);
    uint64_t uncommitted = host->raft != NULL ? raft_uncommitted_bytes(host->raft) : 0;

    struct limit_use *of = limits->of;
    of[LIMIT_COMMAND_SIZE] = (struct limit_use){limit_peak_get(host->monitor.request_bytes, now_us),
                                                settings->entry_bytes_max};
    of[LIMIT_COMMAND_STEPS] =
        (struct limit_use){limit_peak_get(peaks->steps, now_us), settings->command_steps_max};
    of[LIMIT_DISK] = space_limit(host);
    of[LIMIT_IDEMPOTENCY_KEYS] =
        (struct limit_use){idempotency_promised_bytes(&host->replica.system.sessions.keys),
                           settings->idempotency_bytes_max};
    of[LIMIT_LIVE_RESULTS] = (struct limit_use){live_bytes(host), live_bytes_max(host)};
    of[LIMIT_QUERY_MEMORY] =
        (struct limit_use){limit_peak_get(peaks->memory, now_us), settings->query_memory_max};
    of[LIMIT_QUERY_STEPS] =
        (struct limit_use){limit_peak_get(peaks->query_steps, now_us), settings->query_steps_max};
    of[LIMIT_VALUE_SIZE] =
        (struct limit_use){limit_peak_get(peaks->result, now_us), settings->value_bytes_max};
    const struct sessions_use recent = sessions_recent(&host->replica.system.sessions);
    of[LIMIT_SESSION_REPLIES] = (struct limit_use){recent.bytes, settings->session_bytes_max};
    of[LIMIT_SESSIONS] = (struct limit_use){recent.count, settings->sessions_max};
    of[LIMIT_STATE] = (struct limit_use){load.state_bytes, settings->state_bytes_max};
    of[LIMIT_UNCOMMITTED] = (struct limit_use){uncommitted, settings->uncommitted_bytes_max};
    of[LIMIT_WAITING_REQUESTS] = (struct limit_use){load.waiting, settings->waiting_requests_max};
}
