/*
 * See dates.h. The C library is not used, because strftime follows the locale, and gmtime and
 * timegm count leap seconds under some values of TZ.
 */
#include "replicated/vm/dates.h"

#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/values.h"

#include <time.h>

/* The prices, in steps. Two bytes of a format yield at most 24 bytes of text. */
enum { DATE_CALL_STEPS = 100, FORMAT_BYTE_STEPS = 4 };

#define DAY_S 86400

/* The fields of a date, as in the table of os.date("*t"). os.time reads those before YDAY. */
enum field { YEAR, MONTH, DAY, HOUR, MIN, SEC, YDAY, WDAY, ISDST, FIELD_COUNT };
static const char *const field_names[] = {"year", "month", "day",  "hour", "min",
                                          "sec",  "yday",  "wday", "isdst"};
struct date {
    int64_t of[FIELD_COUNT];
};

/* ---- the calendar ---- */

/* Divides by a positive number and rounds down, as Lua's `//` does. */
static int64_t divide(int64_t number, int64_t divisor)
{
    return number / divisor - (number % divisor < 0);
}

static int64_t modulo(int64_t number, int64_t divisor)
{
    return number - divide(number, divisor) * divisor;
}

/* Returns the days from 1970 to the first of a month, which may be outside 1 to 12. The formula's
 * year begins in March. */
static int64_t days_until(int64_t year, int64_t month)
{
    const int64_t y = year + divide(month - 3, 12), m = modulo(month - 3, 12);
    return 365 * y + divide(y, 4) - divide(y, 100) + divide(y, 400) + (153 * m + 2) / 5 - 719468;
}

int64_t dates_days_since_1970(int64_t year, int64_t month, int64_t day)
{
    return days_until(year, month) + day - 1;
}

/* Returns the date of a time in seconds since 1970. Raises if the time is out of range. */
static struct date split(lua_State *L, int64_t seconds)
{
    const int64_t days = divide(seconds, DAY_S);
    if (days < days_until(1000, 1) || days >= days_until(10000, 1))
        luaL_error(L, "the time is not within the years 1000 to 9999: os.date and os.time count "
                      "seconds, not ms");
    const int64_t in_day = seconds - days * DAY_S;

    int64_t year = 1971 + divide(days * 400, 146097); /* There are 146097 days in 400 years. */
    while (days_until(year, 1) > days)
        year--;

    const int64_t yday = days - days_until(year, 1) + 1;
    int64_t month = yday / 29 + 1;
    while (days_until(year, month) > days)
        month--;

    return (struct date){{[YEAR] = year,
                          [MONTH] = month,
                          [DAY] = days - days_until(year, month) + 1,
                          [HOUR] = in_day / 3600,
                          [MIN] = in_day / 60 % 60,
                          [SEC] = in_day % 60,
                          [YDAY] = yday,
                          [WDAY] = modulo(days + 4, 7) + 1}};
}

static int64_t days_since_monday(const struct date *date)
{
    return (date->of[WDAY] + 5) % 7;
}

struct week {
    int64_t year, number;
};

/* In ISO 8601, a week belongs to the year of its Thursday. */
static struct week iso_week(const struct date *date)
{
    int64_t year = date->of[YEAR];
    const int64_t thursday = days_until(year, 1) + date->of[YDAY] + 2 - days_since_monday(date);
    if (thursday < days_until(year, 1)) year--;
    if (thursday >= days_until(year + 1, 1)) year++;
    return (struct week){year, (thursday - days_until(year, 1)) / 7 + 1};
}

/* ---- formats ---- */

/* Appends a number from 0 to 9999, which is filled up to `width` with `padding`. */
static void add_number(luaL_Buffer *out, int64_t number, size_t width, char padding)
{
    char text[4];
    size_t first = sizeof text;
    do {
        text[--first] = (char)('0' + number % 10);
        number /= 10;
    } while (number > 0 && first > 0);
    while (sizeof text - first < width)
        text[--first] = padding;
    luaL_addlstring(out, text + first, sizeof text - first);
}

static void add_format(luaL_Buffer *out, struct slice format, const struct date *date);

/* Appends what `%` and the letter stand for in strftime. Returns false for any other letter. */
static bool add_conversion(luaL_Buffer *out, uint8_t letter, const struct date *date)
{
    static const char *const days[] = {"Sunday",   "Monday", "Tuesday", "Wednesday",
                                       "Thursday", "Friday", "Saturday"};
    static const char *const months[] = {"January",   "February", "March",    "April",
                                         "May",       "June",     "July",     "August",
                                         "September", "October",  "November", "December"};

    const int64_t *of = date->of;
    switch (letter) {
    case 'a': luaL_addlstring(out, days[of[WDAY] - 1], 3); break;
    case 'A': luaL_addstring(out, days[of[WDAY] - 1]); break;
    case 'b':
    case 'h': luaL_addlstring(out, months[of[MONTH] - 1], 3); break;
    case 'B': luaL_addstring(out, months[of[MONTH] - 1]); break;
    case 'c': add_format(out, slice_text("%a %b %e %T %Y"), date); break;
    case 'C': add_number(out, of[YEAR] / 100, 2, '0'); break;
    case 'd': add_number(out, of[DAY], 2, '0'); break;
    case 'D':
    case 'x': add_format(out, slice_text("%m/%d/%y"), date); break;
    case 'e': add_number(out, of[DAY], 2, ' '); break;
    case 'F': add_format(out, slice_text("%Y-%m-%d"), date); break;
    case 'g': add_number(out, iso_week(date).year % 100, 2, '0'); break;
    case 'G': add_number(out, iso_week(date).year, 1, '0'); break;
    case 'H': add_number(out, of[HOUR], 2, '0'); break;
    case 'I': add_number(out, (of[HOUR] + 11) % 12 + 1, 2, '0'); break;
    case 'j': add_number(out, of[YDAY], 3, '0'); break;
    case 'm': add_number(out, of[MONTH], 2, '0'); break;
    case 'M': add_number(out, of[MIN], 2, '0'); break;
    case 'n': luaL_addchar(out, '\n'); break;
    case 'p': luaL_addstring(out, of[HOUR] < 12 ? "AM" : "PM"); break;
    case 'r': add_format(out, slice_text("%I:%M:%S %p"), date); break;
    case 'R': add_format(out, slice_text("%H:%M"), date); break;
    case 'S': add_number(out, of[SEC], 2, '0'); break;
    case 't': luaL_addchar(out, '\t'); break;
    case 'T':
    case 'X': add_format(out, slice_text("%H:%M:%S"), date); break;
    case 'u': add_number(out, days_since_monday(date) + 1, 1, '0'); break;
    case 'U': add_number(out, (of[YDAY] + 7 - of[WDAY]) / 7, 2, '0'); break;
    case 'V': add_number(out, iso_week(date).number, 2, '0'); break;
    case 'w': add_number(out, of[WDAY] - 1, 1, '0'); break;
    case 'W': add_number(out, (of[YDAY] + 6 - days_since_monday(date)) / 7, 2, '0'); break;
    case 'y': add_number(out, of[YEAR] % 100, 2, '0'); break;
    case 'Y': add_number(out, of[YEAR], 4, '0'); break;
    case 'z': luaL_addstring(out, "+0000"); break;
    case 'Z': luaL_addstring(out, "UTC"); break;
    case '%': luaL_addchar(out, '%'); break;
    default: return false;
    }
    return true;
}

/* Raises if the format is invalid. */
static void add_format(luaL_Buffer *out, struct slice format, const struct date *date)
{
    for (size_t i = 0; i < format.size; i++) {
        if (format.data[i] != '%')
            luaL_addchar(out, (char)format.data[i]);
        else if (++i == format.size || !add_conversion(out, format.data[i], date))
            luaL_error(out->L, "in the format of os.date, a %% must be followed by one of "
                               "aAbBcCdDeFgGhHIjmMnprRStTuUVwWxXyYzZ%%");
    }
}

/* ---- arguments and results ---- */

static bool is_sandbox(lua_State *L)
{
    return lua_toboolean(L, lua_upvalueindex(1));
}

static void charge(lua_State *L, uint64_t steps)
{
    if (is_sandbox(L)) budget_charge(L, steps);
}

static bool warns(lua_State *L)
{
    return warnings_are_wanted() && is_sandbox(L);
}

/* Returns the present time. In a sandbox it raises an error about `call`. */
static int64_t now(lua_State *L, const char *call)
{
    if (is_sandbox(L)) luaL_error(L, "%s is not available in a state machine", call);
    return time(NULL);
}

/* Reads a whole number, or a string that Lua converts to one. For other values it sets *number to 0
 * and returns false. */
static bool to_integer(lua_State *L, int at, int64_t *number)
{
    if (lua_type(L, at) == LUA_TSTRING) charge(L, lua_rawlen(L, at) / BYTES_PER_STEP);
    int is_integer;
    *number = lua_tointegerx(L, at, &is_integer);
    return is_integer;
}

static void push_field(lua_State *L, const struct date *date, enum field field)
{
    field == ISDST ? lua_pushboolean(L, false) : lua_pushinteger(L, date->of[field]);
}

/* Sets all fields in the table on top, without its metamethods. */
static void set_fields(lua_State *L, const struct date *date)
{
    for (enum field field = YEAR; field < FIELD_COUNT; field++) {
        lua_pushstring(L, field_names[field]);
        push_field(L, date, field);
        lua_rawset(L, -3);
    }
}

/* ---- os.date ---- */

static int os_date(lua_State *L)
{
    if (warns(L)) warnings_check_surplus(L, "os.date", 2, false);
    if (!lua_isnoneornil(L, 1) && lua_type(L, 1) != LUA_TSTRING)
        return luaL_error(L, "the format of os.date must be a string");
    struct slice format = lua_isnoneornil(L, 1) ? slice_text("%c") : value_text(L, 1);
    charge(L, DATE_CALL_STEPS + (uint64_t)format.size * FORMAT_BYTE_STEPS);

    int64_t seconds;
    if (lua_isnoneornil(L, 2))
        seconds = now(L, "os.date without a time");
    else if (!to_integer(L, 2, &seconds))
        return luaL_error(L, "the time for os.date must be an integer, in seconds");
    const struct date date = split(L, seconds);

    slice_take_prefix(&format, "!");
    if (slice_is(format, "*t")) {
        lua_createtable(L, 0, FIELD_COUNT);
        set_fields(L, &date);
        return 1;
    }

    luaL_Buffer out;
    luaL_buffinit(L, &out);
    add_format(&out, format, &date);
    luaL_pushresult(&out);
    return 1;
}

/* ---- os.time ---- */

/* Returns a field of the date at 1, or its default. Raises if the field is missing or invalid. */
static int64_t check_field(lua_State *L, enum field field)
{
    const char *name = field_names[field];
    int64_t number = field == HOUR ? 12 : 0;
    if (lua_getfield(L, 1, name) == LUA_TNIL) {
        if (field < HOUR) luaL_error(L, "the date's field '%s' is missing", name);
    } else if (!to_integer(L, -1, &number) || number < INT32_MIN || number > INT32_MAX) {
        luaL_error(L, "the date's field '%s' is not an integer of 32 bits", name);
    }
    lua_pop(L, 1);
    return number;
}

/* Returns true if the date at 1 has the field, with another number than `date` has. */
static bool is_outdated(lua_State *L, const struct date *date, enum field field)
{
    int64_t number = date->of[field];
    if (lua_getfield(L, 1, field_names[field]) != LUA_TNIL) to_integer(L, -1, &number);
    lua_pop(L, 1);
    return number != date->of[field];
}

/* Assigns the fields to the date at 1 as a script in the sandbox would. A date that is in the state
 * or frozen gets only corrections, so that a valid date may be read-only. */
static void assign_fields(lua_State *L, const struct date *date)
{
    const bool is_handle = sandbox_is_handle(L, 1);
    const bool is_kept = is_handle || frozen_has(L, lua_topointer(L, 1));
    is_handle ? lua_pushvalue(L, 1) : metatables_push_checker(L, 1);
    for (enum field field = YEAR; field < FIELD_COUNT; field++) {
        if (is_kept && !is_outdated(L, date, field)) continue;
        push_field(L, date, field);
        lua_setfield(L, -2, field_names[field]);
    }
}

/* Like Lua's os.time, this normalizes the fields of its argument. */
static int os_time(lua_State *L)
{
    if (warns(L)) warnings_check_surplus(L, "os.time", 1, false);
    if (warns(L)) warnings_check_date(L);
    lua_settop(L, 1);
    charge(L, DATE_CALL_STEPS);
    if (lua_isnil(L, 1)) {
        lua_pushinteger(L, now(L, "os.time()"));
        return 1;
    }

    if (!lua_istable(L, 1) && !(is_sandbox(L) && sandbox_is_handle(L, 1)))
        return luaL_error(L, "the date for os.time must be a table");
    int64_t given[YDAY];
    for (enum field field = YEAR; field < YDAY; field++)
        given[field] = check_field(L, field);

    const int64_t days = dates_days_since_1970(given[YEAR], given[MONTH], given[DAY]);
    const int64_t seconds = days * DAY_S + given[HOUR] * 3600 + given[MIN] * 60 + given[SEC];
    const struct date date = split(L, seconds);
    is_sandbox(L) ? assign_fields(L, &date) : set_fields(L, &date);
    lua_pushinteger(L, seconds);
    return 1;
}

void dates_add_module(lua_State *L, const char *name, bool is_replicated)
{
    static const luaL_Reg functions[] = {{"date", os_date}, {"time", os_time}, {NULL, NULL}};
    luaL_getsubtable(L, -1, name);
    lua_pushboolean(L, is_replicated);
    luaL_setfuncs(L, functions, 1);
    lua_pop(L, 1);
}
