/*
 * Functions for the settings table. A setting's value is in struct settings, in the order of the
 * rows. Errors name the setting, the given value and the allowed ones.
 */
#include "host/settings.h"

#include "base/suggest.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* Only settings_fit_memory changes a row. */
static struct setting_row rows[SETTINGS_COUNT] = {
#define X(name, initial, min, max, unit, scope, live, stability, help) \
    {#name, initial, min, max, unit, SETTING_##scope, live, SETTING_##stability, help},
    SETTINGS_TABLE(X)
#undef X
};

static_assert(sizeof(struct settings) == SETTINGS_COUNT * sizeof(uint64_t),
              "a number for each setting, in order");

/* The suffixes allowed after a number, grouped by the setting's unit, in ascending order. */
static const struct scale {
    const char *unit, *suffix;
    uint64_t factor;
} scales[] = {
    {"bytes", "B", 1},
    {"bytes", "KiB", UINT64_C(1) << 10},
    {"bytes", "MiB", UINT64_C(1) << 20},
    {"bytes", "GiB", UINT64_C(1) << 30},
    {"bytes", "TiB", UINT64_C(1) << 40},
    {"ms", "ms", 1},
    {"ms", "s", 1000},
    {"ms", "min", 60000},
    {"ms", "h", 3600000},
    {"ms", "d", 86400000},
};
#define SCALES (sizeof scales / sizeof *scales)

/* ---- values as text ---- */

/* Returns the number of digits read, or 0 if there are none or the value overflows. strtoull is not
 * used because it accepts spaces, signs and 0x. */
static size_t parse_number(const char *text, uint64_t *value)
{
    size_t count = 0;
    *value = 0;
    for (; text[count] >= '0' && text[count] <= '9'; count++) {
        uint64_t digit = (uint64_t)(text[count] - '0');
        if (*value > (UINT64_MAX - digit) / 10) return 0;
        *value = *value * 10 + digit;
    }
    return count;
}

static bool parse(const struct setting_row *row, const char *text, uint64_t *value)
{
    if (strcmp(text, "default") == 0) {
        *value = row->initial;
        return true;
    }
    *value = slice_is_listed(slice_text(text), "true, on");
    if (row->max == 1 && (*value || slice_is_listed(slice_text(text), "false, off"))) return true;
    size_t digits = parse_number(text, value);
    if (digits == 0) return false;
    if (text[digits] == 0) return true;
    for (size_t i = 0; i < SCALES; i++) {
        const struct scale *scale = &scales[i];
        if (strcmp(scale->unit, row->unit) != 0 || strcmp(scale->suffix, text + digits) != 0)
            continue;
        if (*value > UINT64_MAX / scale->factor) return false;
        *value *= scale->factor;
        return true;
    }
    return false;
}

static const char *units_of(const struct setting_row *row)
{
    if (strcmp(row->unit, "bytes") == 0) return ", or with a unit: B, KiB, MiB, GiB, TiB";
    if (strcmp(row->unit, "ms") == 0) return ", or with a unit: ms, s, min, h, d";
    return "";
}

const char *settings_format(const struct setting_row *row, uint64_t value,
                            char out[SETTING_TEXT_MAX])
{
    const struct scale *best = NULL;
    for (size_t i = 0; i < SCALES && value > 0; i++) {
        bool fits = strcmp(scales[i].unit, row->unit) == 0 && value % scales[i].factor == 0;
        if (fits) best = &scales[i];
    }
    bool plain = best == NULL || strcmp(best->suffix, "B") == 0;
    snprintf(out, SETTING_TEXT_MAX, "%" PRIu64 "%s", plain ? value : value / best->factor,
             plain ? "" : best->suffix);
    return out;
}

/* ---- the table ---- */

void settings_init(struct settings *settings)
{
    for (size_t i = 0; i < SETTINGS_COUNT; i++)
        ((uint64_t *)settings)[i] = rows[i].initial;
}

const struct setting_row *settings_rows(unsigned *count)
{
    *count = SETTINGS_COUNT;
    return rows;
}

const struct setting_row *settings_next_by_name(const char *name)
{
    const struct setting_row *next = NULL;
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        if (strcmp(rows[i].name, name) <= 0) continue;
        if (next == NULL || strcmp(rows[i].name, next->name) < 0) next = &rows[i];
    }
    return next;
}

static bool same_name(const char *given, const char *name)
{
    for (; *name; given++, name++) {
        if (*given != *name && !(*given == '-' && *name == '_')) return false;
    }
    return *given == 0;
}

const struct setting_row *settings_find(const char *name)
{
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        if (same_name(name, rows[i].name)) return &rows[i];
    }
    return NULL;
}

unsigned settings_index(const struct setting_row *row)
{
    assert(row >= rows && row < rows + SETTINGS_COUNT);
    return (unsigned)(row - rows);
}

uint64_t settings_get(const struct settings *settings, const struct setting_row *row)
{
    return ((const uint64_t *)settings)[settings_index(row)];
}

static enum error_code unknown(const char *name, struct error *error)
{
    const char *meant = NULL;
    size_t nearest = SIZE_MAX, distance;
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        if (!suggest_is_near(name, rows[i].name, &distance) || distance >= nearest) continue;
        meant = rows[i].name;
        nearest = distance;
    }
    if (meant == NULL) return error_set(error, ERROR_USAGE, "there is no setting %.64s", name);
    return error_set(error, ERROR_USAGE, "there is no setting %.64s: did you mean %s?", name,
                     meant);
}

enum error_code settings_set(struct settings *settings, const char *name, uint64_t value,
                             struct error *error)
{
    const struct setting_row *row = settings_find(name);
    if (!row) return unknown(name, error);
    if (value < row->min || value > row->max) {
        return error_set(error, ERROR_USAGE,
                         "%s is %" PRIu64 " %s: it must be from %" PRIu64 " to %" PRIu64, row->name,
                         value, row->unit, row->min, row->max);
    }
    ((uint64_t *)settings)[settings_index(row)] = value;
    return ERROR_OK;
}

enum error_code settings_set_text(struct settings *settings, const char *name, const char *text,
                                  struct error *error)
{
    const struct setting_row *row = settings_find(name);
    if (!row) return unknown(name, error);
    bool derived = row == &rows[SETTING_INDEX_state_bytes_max] ||
                   row == &rows[SETTING_INDEX_idempotency_bytes_max];
    if (derived && strcmp(text, "default") == 0)
        return error_set(error, ERROR_USAGE,
                         "%s has no fixed default, because a new cluster derives it from its "
                         "memory: give a size",
                         row->name);
    uint64_t value;
    if (!parse(row, text, &value)) {
        return error_set(error, ERROR_USAGE,
                         "%s is \"%.64s\": it must be a whole number from %" PRIu64 " to %" PRIu64
                         " (%s)%s",
                         row->name, text, row->min, row->max, row->unit, units_of(row));
    }
    return settings_set(settings, name, value, error);
}

/* ---- several at once ---- */

void settings_copy_scope(struct settings *to, const struct settings *from, enum setting_scope scope)
{
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        if (rows[i].scope == scope) ((uint64_t *)to)[i] = ((const uint64_t *)from)[i];
    }
}

enum error_code settings_change_add(struct settings_change *change, const char *name,
                                    const char *text, uint64_t number, struct error *error)
{
    enum error_code code = text != NULL ? settings_set_text(&change->values, name, text, error)
                                        : settings_set(&change->values, name, number, error);
    if (code != ERROR_OK) return code;
    bool *named = &change->named[settings_index(settings_find(name))];
    if (*named) return error_set(error, ERROR_USAGE, "%.64s is named twice", name);
    *named = true;
    change->count++;
    return ERROR_OK;
}

void settings_change_apply(const struct settings_change *change, struct settings *settings)
{
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        if (change->named[i]) ((uint64_t *)settings)[i] = ((const uint64_t *)&change->values)[i];
    }
}

const char *settings_source_name(enum setting_source source)
{
    static const char *const names[] = {
        [SETTING_DEFAULT] = "default", [SETTING_FILE] = "file",       [SETTING_FLAG] = "flag",
        [SETTING_CLUSTER] = "cluster", [SETTING_CHANGED] = "changed",
    };
    assert(source <= SETTING_CHANGED);
    return names[source];
}

void settings_fit_memory(struct settings *settings, const struct setting_sources *sources,
                         uint64_t memory_bytes)
{
    /* A default is at most the memory divided by `divisor`, in multiples of `step`, and at least
     * `min`. */
    static const struct {
        unsigned index;
        uint64_t divisor, step, min;
    } shares[] = {
        {SETTING_INDEX_client_memory_max, 8, 1 << 20, 16 << 20},
        {SETTING_INDEX_clients_max, 128 << 10, 100, 1000},
        {SETTING_INDEX_log_cache_bytes_max, 32, 1 << 20, 1 << 20},
        {SETTING_INDEX_peer_queue_bytes_max, 16, 1 << 20, 16 << 20},
        {SETTING_INDEX_uncommitted_bytes_max, 16, 1 << 20, 16 << 20},
    };
    for (size_t i = 0; memory_bytes > 0 && i < sizeof shares / sizeof *shares; i++) {
        struct setting_row *row = &rows[shares[i].index];
        uint64_t share = memory_bytes / shares[i].divisor / shares[i].step * shares[i].step;
        if (share < shares[i].min) share = shares[i].min;
        if (share >= row->initial) continue;
        row->initial = share;
        struct settings fitted = *settings;
        ((uint64_t *)&fitted)[shares[i].index] = share;
        bool lowers =
            sources->of[shares[i].index] == SETTING_DEFAULT && share < settings_get(settings, row);
        if (lowers && settings_check(&fitted, NULL) == ERROR_OK) *settings = fitted;
    }
}
