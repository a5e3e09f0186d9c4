/*
 * Reads a date or a time in an `integer` column as milliseconds since 1970. A date alone stands for
 * the beginning of its day, and digits beyond the milliseconds are dropped.
 *
 *   date  2026-03-01, 2026/3/1, 1/3/2026, 01.03.2026, 01-03-2026, 1 Mar 2026 or March 1, 2026
 *   time  after a T or a space: 12:00, 12:00:00 or 12:00:00.123, possibly with AM or PM
 *   zone  Z, UTC, GMT, +02, +0200, +02:00, or +00:53:28 as Postgres writes it for old times
 */
#include "tools/bindings/cells/internal.h"

#include "replicated/vm/dates.h"

#define DAY_S        86400
#define OFFSET_MAX_S (26 * 3600) /* RFC 9636, section 3.2 */

struct written_time {
    struct slice date[3]; /* the digits, in the order of the cell */
    int64_t named_month;  /* if not 0, `date` has only the day and the year */
    int64_t day_s, ms, offset_s;
    bool has_zone;
};

/* ---- syntax: these functions advance *text, and return false if it has another form ---- */

/* The digits must be few. */
static int64_t value_of(struct slice digits)
{
    int64_t value = 0;
    for (size_t i = 0; i < digits.size; i++)
        value = value * 10 + (digits.data[i] - '0');
    return value;
}

static bool take_word(struct slice *text, const char *word)
{
    const size_t size = strlen(word);
    if (text->size < size || !slice_is_word(slice_of(text->data, size), word)) return false;
    *text = slice_from(*text, size);
    return true;
}

static bool take_month(struct slice *text, int64_t *month)
{
    static const char *const names[] = {"January",   "February", "March",    "April",
                                        "May",       "June",     "July",     "August",
                                        "September", "October",  "November", "December"};
    for (int i = 0; i < 12; i++) {
        const char brief[] = {names[i][0], names[i][1], names[i][2], 0};
        if (!take_word(text, names[i]) && !take_word(text, brief)) continue;
        *month = i + 1;
        return true;
    }
    return false;
}

static bool take_gap(struct slice *text)
{
    return slice_take_prefix(text, ", ") || take_space(text) || slice_take_prefix(text, "-");
}

static bool take_named_date(struct slice *text, struct written_time *time)
{
    struct slice *day = &time->date[0], *year = &time->date[2];
    *day = take_digits(text);
    if ((day->size > 0 && !take_gap(text)) || !take_month(text, &time->named_month)) return false;
    if (day->size == 0 && take_gap(text)) *day = take_digits(text);
    if (!take_gap(text)) return false;
    *year = take_digits(text);
    return day->size >= 1 && day->size <= 2 && year->size >= 1 && year->size <= 4;
}

static bool take_date(struct slice *text, struct written_time *time)
{
    const struct slice whole = *text;
    struct slice *date = time->date;
    date[0] = take_digits(text);
    if (date[0].size > 4 || text->size < 2) return false;
    if (date[0].size == 0 || !begins_with_digit(slice_from(*text, 1))) {
        *text = whole;
        return take_named_date(text, time);
    }
    const char separator[] = {(char)text->data[0], 0};
    if (separator[0] != '-' && separator[0] != '/' && separator[0] != '.') return false;

    for (int i = 1; i < 3; i++) {
        if (!slice_take_prefix(text, separator)) return false;
        date[i] = take_digits(text);
    }
    return date[1].size >= 1 && date[1].size <= 2 && date[2].size >= 1 && date[2].size <= 4;
}

/* Reads exactly two digits that count minutes or seconds. */
static bool take_sixtieths(struct slice *text, int64_t *value)
{
    if (text->size < 2) return false;
    struct slice pair = slice_of(text->data, 2);
    const struct slice digits = take_digits(&pair);
    *text = slice_from(*text, digits.size);
    *value = value_of(digits);
    return digits.size == 2 && *value < 60;
}

static bool take_clock(struct slice *text, struct written_time *time)
{
    const struct slice hour_digits = take_digits(text);
    if (hour_digits.size == 0 || hour_digits.size > 2) return false;
    int64_t hour = value_of(hour_digits), minute, second = 0;
    if (!slice_take_prefix(text, ":") || !take_sixtieths(text, &minute)) return false;

    if (slice_take_prefix(text, ":")) {
        if (!take_sixtieths(text, &second)) return false;
        if (slice_take_prefix(text, ".") || slice_take_prefix(text, ",")) {
            const struct slice fraction = take_digits(text);
            if (fraction.size == 0) return false;
            for (size_t i = 0; i < 3; i++)
                time->ms = time->ms * 10 + (i < fraction.size ? fraction.data[i] - '0' : 0);
        }
    }

    take_space(text);
    const bool is_pm = take_word(text, "PM");
    if (is_pm || take_word(text, "AM")) {
        if (hour < 1 || hour > 12) return false;
        hour = hour % 12 + (is_pm ? 12 : 0);
        take_space(text);
    }
    time->day_s = hour * 3600 + minute * 60 + second;
    return hour < 24;
}

static bool take_zone(struct slice *text, struct written_time *time)
{
    time->has_zone = true;
    if (take_word(text, "Z") || take_word(text, "UTC") || take_word(text, "GMT")) return true;

    const bool is_west = slice_take_prefix(text, "-");
    if (!is_west && !slice_take_prefix(text, "+")) return false;
    int64_t parts[3] = {0};
    for (int i = 0; i == 0 || (i < 3 && text->size > 0); i++) {
        if (i > 0) slice_take_prefix(text, ":");
        if (!take_sixtieths(text, &parts[i])) return false;
    }
    time->offset_s = (is_west ? -1 : 1) * (parts[0] * 3600 + parts[1] * 60 + parts[2]);
    return parts[0] < 24;
}

static bool parse(struct slice text, struct written_time *time)
{
    if (!take_date(&text, time)) return false;
    if (text.size == 0) return true;
    if (!take_word(&text, "T") && !slice_take_prefix(&text, ", ") && !take_space(&text))
        return false;
    return take_clock(&text, time) && (text.size == 0 || take_zone(&text, time)) && text.size == 0;
}

bool cell_begins_with_date(struct slice text)
{
    struct written_time time = {0};
    return take_date(&text, &time);
}

/* ---- meaning ---- */

/* Sets *days to the days since 1970. */
static enum error_code find_day(const struct cell_style *style, const struct written_time *time,
                                struct slice text, int64_t *days, struct error *error)
{
    const bool is_year_first = time->date[0].size == 4;
    const struct slice year_digits = time->date[is_year_first ? 0 : 2],
                       other_digits = time->date[is_year_first ? 2 : 0];
    if (year_digits.size != 4 || other_digits.size > 2)
        return cell_reject(error, text,
                           "has no year of four digits: format the column as YYYY-MM-DD, and save "
                           "the file again");

    const int64_t year = value_of(year_digits), other = value_of(other_digits),
                  middle = time->named_month ? time->named_month : value_of(time->date[1]);
    const bool is_fixed = is_year_first || time->named_month;
    const bool is_open = !is_fixed && style->dates == DATES_UNDECIDED;
    if (is_open && other <= 12 && middle <= 12 && other != middle && other * middle > 0) {
        const bool has_zone = time->has_zone || style->period_count > 0;
        cell_ask(style, has_zone ? "--dates dmy|mdy" : "--dates dmy|mdy,--zone ZONE", error);
        return cell_reject(error, text,
                           "may begin with the day or the month: add --dates dmy or --dates mdy%s",
                           has_zone ? "" : ", and also --zone");
    }

    const bool is_swapped = is_open ? middle > 12 : !is_fixed && style->dates == DATES_MONTH_FIRST;
    const int64_t month = is_swapped ? other : middle, day = is_swapped ? middle : other;
    *days = dates_days_since_1970(year, month, day);
    if (month >= 1 && month <= 12 && day >= 1 && *days < dates_days_since_1970(year, month + 1, 1))
        return ERROR_OK;
    return cell_reject(error, text, "is not a date of the calendar%s",
                       is_fixed || is_open ? ""
                       : is_swapped        ? " with --dates mdy"
                                           : " with --dates dmy");
}

/* Returns how often the clocks of the zone show a time, and sets *offset_s if they do. */
static int find_offset(const struct cell_style *style, int64_t shown_s, int64_t *offset_s)
{
    const struct zone_period *periods = style->periods;
    size_t first = 0;
    for (size_t last = style->period_count - 1; first < last;) {
        const size_t middle = (first + last) / 2;
        if (periods[middle].end_s <= shown_s - OFFSET_MAX_S)
            first = middle + 1;
        else
            last = middle;
    }

    int count = 0;
    for (size_t i = first; i < style->period_count; i++) {
        const int64_t start_s = i > 0 ? periods[i - 1].end_s : INT64_MIN;
        const int64_t time_s = shown_s - periods[i].offset_s;
        if (start_s > shown_s + OFFSET_MAX_S) break;
        if (time_s < start_s || time_s >= periods[i].end_s) continue;
        *offset_s = periods[i].offset_s;
        count++;
    }
    return count;
}

enum error_code cell_read_time(const struct cell_style *style, struct slice text,
                               struct buffer *out, struct error *error)
{
    struct written_time time = {0};
    int64_t days = 0;
    if (!parse(text, &time))
        return cell_reject(error, text, "is not a time such as 2026-03-01T12:00:00+01:00");
    if (find_day(style, &time, text, &days, error) != ERROR_OK) return ERROR_BAD_REQUEST;
    const int64_t shown_s = days * DAY_S + time.day_s;

    if (!time.has_zone && style->period_count == 0)
        return cell_reject(cell_ask(style, "--zone ZONE", error), text,
                           "has no time zone: name one, as in --zone UTC or --zone Europe/Berlin");
    const int count = time.has_zone ? 1 : find_offset(style, shown_s, &time.offset_s);
    if (count != 1)
        return cell_reject(error, text,
                           "%s when the clocks of --zone change: write it with a time and an "
                           "offset, as in 2026-10-25 02:30+02:00",
                           count == 0 ? "is skipped" : "occurs twice");

    mp_write_integer(out, (shown_s - time.offset_s) * 1000 + time.ms);
    return ERROR_OK;
}
