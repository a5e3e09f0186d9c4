/* Records the first violated invariant of a run, and ends the run. */
#include "tools/sim/internal.h"

#include <stdio.h>

void violate_with(struct sim *sim, const struct sim_node *node, const char *invariant,
                  const char *format, va_list arguments)
{
    struct sim_result *result = &sim->result;
    if (!result->ok || sim->checks_off) return;
    result->ok = false;
    sim->over = true;
    result->violation_us = sim->world.now_us;
    result->violation_step = sim_steps(sim);
    snprintf(result->invariant, sizeof result->invariant, "%s", invariant);
    int size = snprintf(result->detail, sizeof result->detail, "%s%s", node ? node->id.text : "",
                        node ? ": " : "");
    vsnprintf(result->detail + size, sizeof result->detail - (size_t)size, format, arguments);
    char text[600];
    snprintf(text, sizeof text, "%s: %s", invariant, result->detail);
    TRACE(sim, node, "VIOLATES %s", text);
    RECORD(sim, node, violation, .text = text);
}

bool sim_violate(struct sim *sim, const char *invariant, const char *detail)
{
    const bool is_first = sim->result.ok;
    violation_report(sim, NULL, invariant, "%s", detail);
    return is_first;
}

void violation_report(struct sim *sim, const struct sim_node *node, const char *invariant,
                      const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    violate_with(sim, node, invariant, format, arguments);
    va_end(arguments);
}
