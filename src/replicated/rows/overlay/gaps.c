/*
 * A queue's first row is read and removed again and again, and the keys of the removed rows stay in
 * the map and in the file until the changes are written. So a run of keys without rows that a scan
 * has passed is remembered as a gap, which later scans skip. Gaps neither overlap nor touch.
 */
#include "replicated/rows/overlay/internal.h"

/* Its bounds are borrowed until the gaps change. */
struct gap {
    struct slice low, high;
};

/* Finds the last gap that overlaps or touches the range between two bounds. */
static bool find_gap(const struct row_gaps *gaps, struct slice low, struct slice high,
                     struct gap *gap)
{
    if (gaps->map == NULL) return false;
    const struct state_key to = state_key_string(high);
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    state_scan(&cursor, gaps->map, &(struct state_range){.to = &to, .reverse = true});
    if (!state_scan_next(&cursor, &key, &value)) return false;
    *gap = (struct gap){key.string, value.string};
    return slice_compare(gap->high, low) >= 0;
}

/* Sets the end of the gap that begins at `low`. An empty gap is removed. */
static void set_gap(struct row_gaps *gaps, struct slice low, struct slice high)
{
    state_put(NULL, gaps->map, state_key_string(low),
              slice_compare(low, high) < 0 ? state_string(high) : state_nil());
}

void gaps_clear(struct row_gaps *gaps)
{
    if (gaps->map != NULL) state_discard(gaps->map);
    buffer_deinit(&gaps->low);
    buffer_deinit(&gaps->high);
    buffer_deinit(&gaps->merged);
    *gaps = (struct row_gaps){0};
}

void gaps_fill(struct row_gaps *gaps, struct slice key, size_t at)
{
    struct gap gap;
    if (at < gaps->seen || !find_gap(gaps, key, key, &gap) || slice_equal(gap.high, key)) return;
    key_set(&gaps->low, gap.low);
    key_set(&gaps->high, gap.high);
    set_gap(gaps, buffer_slice(&gaps->low), key);
    key_set(&gaps->low, key);
    buffer_append_byte(&gaps->low, KEY_ABOVE);
    set_gap(gaps, buffer_slice(&gaps->low), buffer_slice(&gaps->high));
}

bool gaps_skip(const struct row_gaps *gaps, struct buffer *start, bool reverse)
{
    const struct slice bound = buffer_slice(start);
    struct gap gap;
    if (!find_gap(gaps, bound, bound, &gap)) return false;
    const struct slice end = reverse ? gap.low : gap.high;
    if (slice_equal(end, bound)) return false;
    key_set(start, end);
    return true;
}

/* Adds the gap between gaps->low and gaps->high, and merges it with its neighbours. */
static void merge(struct row_gaps *gaps, size_t seen)
{
    struct buffer *low = &gaps->low, *high = &gaps->high;
    for (struct gap gap; find_gap(gaps, buffer_slice(low), buffer_slice(high), &gap);) {
        if (slice_compare(gap.high, buffer_slice(high)) > 0) key_set(high, gap.high);
        if (slice_compare(gap.low, buffer_slice(low)) <= 0) {
            key_set(low, gap.low);
            break;
        }
        key_set(&gaps->merged, gap.low);
        state_put(NULL, gaps->map, state_key_string(buffer_slice(&gaps->merged)), state_nil());
    }
    if (gaps->map == NULL) gaps->map = state_build(true);
    set_gap(gaps, buffer_slice(low), buffer_slice(high));
    gaps->seen = seen;
}

void gaps_pass(struct row_gaps *gaps, struct buffer *start, bool reverse, struct slice key,
               size_t seen)
{
    key_set(reverse ? &gaps->high : &gaps->low, buffer_slice(start));
    key_set(start, key);
    if (!reverse) buffer_append_byte(start, KEY_ABOVE);
    key_set(reverse ? &gaps->low : &gaps->high, buffer_slice(start));
    merge(gaps, seen);
}
