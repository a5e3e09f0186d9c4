/* Counts the bytes of applied entries. See log_usage.h. */
#include "node/host/core/log_usage.h"

void log_usage_add(struct host *host, size_t bytes)
{
    host->log_usage->total_bytes += bytes;
    host->log_usage->new_bytes += bytes;
}

/* Takes a sample after every 1/32 of trailing_bytes, which is precise enough. */
void log_usage_note(struct host *host, const struct raft_entry *entry)
{
    struct log_usage *usage = host->log_usage;
    const struct log_sample *newest =
        &usage->samples[(usage->sample_at + LOG_SAMPLES - 1) % LOG_SAMPLES];
    log_usage_add(host, raft_entry_size(entry));
    if (usage->total_bytes - newest->bytes <= host->settings.trailing_bytes / LOG_PARTS) return;
    usage->samples[usage->sample_at] = (struct log_sample){entry->index, usage->total_bytes};
    usage->sample_at = (usage->sample_at + 1) % LOG_SAMPLES;
}

raft_index log_usage_keep_from(const struct host *host)
{
    const struct log_usage *usage = host->log_usage;
    raft_index from = 0;
    for (size_t i = 0; i < LOG_SAMPLES; i++) {
        const struct log_sample *sample = &usage->samples[i];
        bool past = sample->index > 0 &&
                    usage->total_bytes - sample->bytes >= host->settings.trailing_bytes;
        if (past && sample->index + 1 > from) from = sample->index + 1;
    }
    return from;
}
