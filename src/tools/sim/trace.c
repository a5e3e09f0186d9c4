/*
 * The trace: a running hash of everything that happens, to compare two runs of a seed, and readable
 * lines. The hash covers every field that a decision can depend on, but no addresses and no
 * padding.
 */
#include "tools/sim/internal.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

/* One multiplication and a fold are sensitive to order, spread every bit, and cost little beside a
 * step. */
void trace_mix(struct sim *sim, uint64_t value)
{
    uint64_t hash = (sim->world.trace_hash ^ value) * 0x9e3779b97f4a7c15;
    sim->world.trace_hash = hash ^ (hash >> 29);
}

void trace_event(struct sim *sim, enum sim_trace what, unsigned node, uint64_t a, uint64_t b)
{
    trace_mix(sim, sim->world.now_us);
    trace_mix(sim, (uint64_t)what << 32 | node);
    trace_mix(sim, a);
    trace_mix(sim, b);
}

void trace_line(struct sim *sim, const struct sim_node *node, const char *format, ...)
{
    char line[1024];
    uint64_t now = sim->world.now_us;
    int size = snprintf(line, sizeof line, "%6" PRIu64 ".%06" PRIu64 " %-3s ", now / 1000000,
                        now % 1000000, node ? node->id.text : "");
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(line + size, sizeof line - (size_t)size, format, arguments);
    va_end(arguments);
    sim->options.trace(sim->options.context, line);
}

static void mix_message(struct sim *sim, const struct raft_message *message)
{
    for (const struct field *field = raft_message_fields(message->type); field->name != NULL;
         field++) {
        if (field->kind <= FIELD_BOOLEAN) trace_mix(sim, field_get(field, message));
    }
    if (message->type == RAFT_INSTALL_SNAPSHOT)
        trace_mix(sim, message->install_snapshot.meta.index);
    if (message->type != RAFT_APPEND) return;
    for (size_t i = 0; i < message->append.entry_count; i++)
        trace_mix(sim, message->append.entries[i].chain);
}

/* Writes the fields that are not 0: " term 2 success match 7". */
static void describe(const struct raft_message *message, char *out, size_t size)
{
    size_t used = 0;
    *out = 0;
    for (const struct field *field = raft_message_fields(message->type); field->name != NULL;
         field++) {
        uint64_t value = field->kind <= FIELD_BOOLEAN ? field_get(field, message) : 0;
        if (value == 0 || used >= size) continue;
        used += (size_t)snprintf(out + used, size - used,
                                 field->kind == FIELD_BOOLEAN ? " %s" : " %s %" PRIu64, field->name,
                                 value);
    }
    if (message->type == RAFT_APPEND && used < size)
        snprintf(out + used, size - used, " entries %zu", message->append.entry_count);
    if (message->type == RAFT_INSTALL_SNAPSHOT && used < size)
        snprintf(out + used, size - used, " index %" PRIu64 " bytes %zu",
                 message->install_snapshot.meta.index, message->install_snapshot.chunk.bytes.size);
}

void trace_message(struct sim *sim, const struct sim_node *from, const struct sim_node *to,
                   const struct raft_message *message, bool sent)
{
    trace_event(sim, TRACE_MESSAGE, from->number << 8 | to->number,
                (uint64_t)message->type << 1 | sent, message->term);
    mix_message(sim, message);
    if (!sim->options.trace) return;
    char text[256];
    describe(message, text, sizeof text);
    trace_line(sim, sent ? from : to, "%s %s %s%s", sent ? "sends to" : "receives from",
               sent ? to->id.text : from->id.text, raft_message_name(message->type), text);
}
