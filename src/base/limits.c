/* Functions for the table of limits: everything is read from the rows in limits.h. */
#include "base/limits.h"

#include "base/msgpack/mp.h"

#include <inttypes.h>
#include <stdio.h>

#define AMOUNT_TEXT_MAX  32
#define WARNING_TEXT_MAX 320

enum scope { NODE, CLUSTER, REQUEST };
enum unit { COUNT, BYTES };

static const char *const scope_names[] = {
    [NODE] = "node", [CLUSTER] = "cluster", [REQUEST] = "request"};

static const struct {
    const char *name;
    enum scope scope;
    enum unit unit;
    const char *counts, *way_out, *setting;
} rows[LIMITS_COUNT] = {
#define X(constant, ...) {__VA_ARGS__},
    LIMITS_TABLE(X)
#undef X
};

const char *limit_way_out(enum limit limit)
{
    return rows[limit].way_out;
}

const char *limit_setting(enum limit limit)
{
    return rows[limit].setting;
}

bool limit_is_near(struct limit_use use)
{
    return use.max > 0 && (double)use.used * 100 >= (double)use.max * LIMIT_WARN_PERCENT;
}

static const char *format_amount(enum unit unit, uint64_t amount, char out[AMOUNT_TEXT_MAX])
{
    static const char *const suffixes[] = {"KiB", "MiB", "GiB", "TiB"};
    double scaled = (double)amount / 1024;
    size_t i = 0;
    for (; scaled >= 1024 && i + 1 < sizeof suffixes / sizeof *suffixes; i++)
        scaled /= 1024;
    if (unit == BYTES)
        snprintf(out, AMOUNT_TEXT_MAX, "%.1f %s", scaled, suffixes[i]);
    else
        snprintf(out, AMOUNT_TEXT_MAX, "%" PRIu64, amount);
    return out;
}

void limit_write_status(enum limit limit, struct limit_use use, struct mp_map *limits)
{
    char used[AMOUNT_TEXT_MAX], max[AMOUNT_TEXT_MAX], warning[WARNING_TEXT_MAX];
    struct mp_map map = mp_put_map(limits, rows[limit].name);
    mp_put_u64(&map, "max", use.max);
    mp_put_u64(&map, "used", use.used);
    if (!limit_is_near(use)) return;
    bool is_over = use.used > use.max;
    snprintf(warning, sizeof warning, "uses %s%.0f%% of the limit on %s (%s of %s). %s",
             is_over ? "over " : "", is_over ? 100 : (double)use.used * 100 / (double)use.max,
             rows[limit].counts, format_amount(rows[limit].unit, use.used, used),
             format_amount(rows[limit].unit, use.max, max), rows[limit].way_out);
    mp_put_text(&map, "scope", scope_names[rows[limit].scope]);
    mp_put_text(&map, "warning", warning);
}

void limit_peak_add(struct limit_peak *peak, uint64_t value, uint64_t now_us)
{
    uint64_t period = now_us / LIMIT_PEAK_US;
    if (period > peak->period)
        *peak = (struct limit_peak){.period = period,
                                    .previous = period == peak->period + 1 ? peak->current : 0};
    if (value > peak->current) peak->current = value;
}

uint64_t limit_peak_get(struct limit_peak peak, uint64_t now_us)
{
    limit_peak_add(&peak, 0, now_us);
    return peak.current > peak.previous ? peak.current : peak.previous;
}
