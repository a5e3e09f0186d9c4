/* See cells.h. Numbers and times have files of their own. */
#include "tools/bindings/cells/internal.h"

#include "base/text.h"
#include "replicated/codecs/document.h"
#include "replicated/codecs/json_tokens.h"
#include "node/protocol/csv/formula.h"
#include "tools/bindings/common/fields.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>

#define SHOWN_BYTES 48 /* of a cell, in an error */

/* ---- the style ---- */

struct cell_style *cell_push_style(lua_State *L, int options, const struct sql_table *table)
{
    options = lua_absindex(L, options);
    const struct slice decimal = field_slice(L, options, "decimal"),
                       dates = field_slice(L, options, "dates"),
                       apostrophes = field_slice(L, options, "apostrophes"),
                       periods = field_slice(L, options, "zone_periods");

    struct {
        struct cell_style style;
        struct cell_history history;
        struct zone_period periods[];
    } *object = lua_newuserdatauv(L, sizeof *object + periods.size, 0);
    if (periods.size > 0) memcpy(object->periods, periods.data, periods.size);

    object->history = (struct cell_history){.table = table};
    struct cell_style *style = &object->style;
    *style = (struct cell_style){.accepts_rounded = field_boolean(L, options, "accept_rounded"),
                                 .is_verbatim = field_boolean(L, options, "verbatim"),
                                 .history = &object->history,
                                 .periods = object->periods,
                                 .period_count = periods.size / sizeof *object->periods};
    if (slice_is(decimal, "point")) style->decimal_mark = '.';
    if (slice_is(decimal, "comma")) style->decimal_mark = ',';
    if (slice_is(dates, "dmy")) style->dates = DATES_DAY_FIRST;
    if (slice_is(dates, "mdy")) style->dates = DATES_MONTH_FIRST;
    if (slice_is(apostrophes, "keep") || style->is_verbatim) style->apostrophes = APOSTROPHES_KEEP;
    if (slice_is(apostrophes, "remove")) style->apostrophes = APOSTROPHES_REMOVE;
    return style;
}

/* ---- the history ---- */

int cell_push_time_columns(lua_State *L, const struct cell_style *style)
{
    const struct cell_history *history = style->history;
    lua_newtable(L);
    for (uint32_t i = 0; i < history->table->column_count; i++) {
        if (history->kinds[i] != CELL_TIME) continue;
        push_slice(L, history->table->columns[i].name);
        append_item(L);
    }
    return 1;
}

enum error_code cell_check_kind(const struct cell_style *style, const struct sql_column *column,
                                enum cell_kind kind, struct error *error)
{
    if (style->history == NULL) return ERROR_OK;
    enum cell_kind *earlier = &style->history->kinds[column - style->history->table->columns];
    if (*earlier == CELL_UNSEEN) *earlier = kind;
    if (*earlier == kind) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "this is a %s, but the earlier rows have %ss here: write all in one way. A "
                     "spreadsheet may have turned a number into a date",
                     kind == CELL_TIME ? "time" : "plain number",
                     kind == CELL_TIME ? "plain number" : "time");
}

struct error *cell_ask(const struct cell_style *style, const char *flags, struct error *error)
{
    if (style->history != NULL) style->history->flags = flags;
    return error;
}

bool cell_defer(const struct cell_style *style, uint64_t number, const struct error *error)
{
    struct cell_history *history = style->history;
    if (history == NULL || history->flags == NULL) return false;
    size_t i = 0;
    while (i < history->problem_count && strcmp(history->problems[i].flags, history->flags) != 0)
        i++;
    if (i == history->problem_count && i < sizeof history->problems / sizeof *history->problems) {
        struct cell_problem *problem = &history->problems[history->problem_count++];
        *problem = (struct cell_problem){.number = number, .error = *error};
        snprintf(problem->flags, sizeof problem->flags, "%s", history->flags);
    }
    history->flags = NULL;
    return true;
}

int cell_push_problems(lua_State *L, const struct cell_style *style)
{
    lua_newtable(L);
    for (size_t i = 0; i < style->history->problem_count; i++) {
        const struct cell_problem *problem = &style->history->problems[i];
        lua_newtable(L);
        set_u64(L, "number", problem->number);
        set_text(L, "why", problem->error.text);
        set_text(L, "flags", problem->flags);
        append_item(L);
    }
    return 1;
}

/* ---- errors ---- */

enum error_code cell_check_size(size_t size, struct error *error)
{
    if (size <= CELL_ROW_BYTES_MAX) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "it takes %zu bytes, which is more than an import can send at once (17 MiB): "
                     "make it smaller, or use a backup",
                     size);
}

/* Appends printable characters as they are, and all other bytes as \xNN. */
static void append_harmless(struct buffer *out, struct slice text)
{
    size_t valid_end = 0;
    for (size_t i = 0; i < text.size; i++) {
        if (i >= valid_end) valid_end = i + utf8_valid_size(slice_from(text, i));
        const uint8_t byte = text.data[i];
        if (i >= valid_end || byte < ' ' || byte == 0x7f)
            buffer_append_format(out, "\\x%02x", byte);
        else if (byte == 0xc2 && text.data[i + 1] < 0xa0) /* a C1 control character */
            buffer_append_format(out, "\\u{%x}", text.data[++i]);
        else
            buffer_append_byte(out, byte);
    }
}

enum error_code cell_reject(struct error *error, struct slice text, const char *format, ...)
{
    char reason[ERROR_TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(reason, sizeof reason, format, arguments);
    va_end(arguments);

    const size_t size = utf8_prefix_size(text, SHOWN_BYTES);
    struct buffer shown = {0};
    buffer_append_byte(&shown, '"');
    append_harmless(&shown, slice_of(text.data, size));
    buffer_append_text(&shown, size < text.size ? "...\"" : "\"");
    error_set(error, ERROR_BAD_REQUEST, "%.*s %s", SLICE_PRINTF(shown), reason);
    buffer_deinit(&shown);
    return ERROR_BAD_REQUEST;
}

static enum error_code reject_encoding(const struct cell_style *style, struct slice text,
                                       struct error *error)
{
    const size_t valid = utf8_valid_size(text);
    if (valid > SHOWN_BYTES / 2)
        text = slice_from(text, utf8_prefix_size(text, valid - SHOWN_BYTES / 2));
    return cell_reject(cell_ask(style, "--encoding NAME", error), text,
                       "is not UTF-8. Either this line is damaged: correct it. Or the whole file "
                       "has another encoding: name it, as in --encoding windows-1252");
}

/* ---- strings and bytes ---- */

static enum error_code read_string(const struct cell_style *style, struct slice text,
                                   struct buffer *out, struct error *error)
{
    if (cell_check_size(text.size, error) != ERROR_OK) return ERROR_BAD_REQUEST;
    if (!utf8_valid(text)) return reject_encoding(style, text, error);
    if (text.size > 0 && memchr(text.data, 0, text.size))
        return cell_reject(error, text, "has a zero byte, which a string column cannot hold");

    struct buffer restored = {0};
    if (style->apostrophes != APOSTROPHES_KEEP && cell_has_apostrophes(text)) {
        if (style->apostrophes == APOSTROPHES_UNDECIDED)
            return cell_reject(cell_ask(style, "--apostrophes keep|remove", error), text,
                               "has an apostrophe that an export may have added, to keep it from "
                               "being a formula: add --apostrophes remove, or --apostrophes keep");
        cell_remove_apostrophes(text, &restored);
        text = buffer_slice(&restored);
    }

    mp_write_string_head(out, (uint32_t)text.size, true);
    buffer_append_slice(out, text);
    buffer_deinit(&restored);
    return ERROR_OK;
}

static int hex_value(uint8_t digit)
{
    return isdigit(digit) ? digit - '0' : tolower(digit) - 'a' + 10;
}

/* Other text is not taken as it is, because `sqlite3 -csv` cuts a blob at its first zero byte. */
static enum error_code read_bytes(struct slice text, struct buffer *out, struct error *error)
{
    struct slice hex = text;
    struct buffer bytes = {0};
    const bool has_prefix = slice_take_prefix(&hex, "\\x");
    for (; hex.size >= 2 && isxdigit(hex.data[0]) && isxdigit(hex.data[1]);
         hex = slice_from(hex, 2))
        buffer_append_byte(&bytes, (uint8_t)(hex_value(hex.data[0]) << 4 | hex_value(hex.data[1])));

    const bool is_valid = has_prefix && hex.size == 0;
    if (is_valid) mp_write_string(out, buffer_slice(&bytes));
    buffer_deinit(&bytes);
    if (is_valid) return ERROR_OK;
    return cell_reject(error, text,
                       "is not bytes in hexadecimal, such as \\x00ff. If the data is from SQLite, "
                       "import the database file itself");
}

/* ---- booleans ---- */

/* The words of databases and of people, and then those of spreadsheets in other languages. Only
 * ASCII letters may have another case. */
static const struct {
    const char *yes, *no;
} booleans[] = {
    {"true", "false"},
    {"t", "f"},
    {"1", "0"},
    {"yes", "no"},
    {"y", "n"},
    {"on", "off"},
    {"ja", "nein"},
    {"oui", "non"},
    {"WAHR", "FALSCH"},
    {"VRAI", "FAUX"},
    {"VERO", "FALSO"},
    {"VERDADERO", "FALSO"},
    {"VERDADEIRO", "FALSO"},
    {"WAAR", "ONWAAR"},
    {"SANT", "FALSKT"},
    {"SAND", "FALSK"},
    {"SANN", "USANN"},
    {"TOSI", "EPÄTOSI"},
    {"PRAWDA", "FAŁSZ"},
    {"PRAVDA", "NEPRAVDA"},
    {"IGAZ", "HAMIS"},
    {"DOĞRU", "YANLIŞ"},
    {"ИСТИНА", "ЛОЖЬ"},
};

static enum error_code read_boolean(struct slice text, struct buffer *out, struct error *error)
{
    for (size_t i = 0; i < sizeof booleans / sizeof *booleans; i++) {
        const bool is_true = slice_is_word(text, booleans[i].yes);
        if (!is_true && !slice_is_word(text, booleans[i].no)) continue;
        mp_write_boolean(out, is_true);
        return ERROR_OK;
    }
    return cell_reject(error, text, "is not a boolean: write true or false, yes or no, or 1 or 0");
}

/* ---- documents ---- */

struct document {
    const struct cell_style *style;
    struct slice text;
    struct error *error;
};

static bool check_token(void *context, const struct json_token *token)
{
    const struct document *document = context;
    if (token->type != JSON_FLOAT && token->type != JSON_LARGE_INTEGER) return true;
    struct slice number = slice_of(document->text.data + token->offset, 0);
    while (token->offset + number.size < document->text.size &&
           strchr("0123456789.eE+-", number.data[number.size]))
        number.size++;
    return cell_check_digits(document->style, token->number, number, number, document->error) ==
           ERROR_OK;
}

/* A JSON object with members has a colon, and is never a list. */
static bool is_postgres_array(const struct sql_column *column, struct slice text)
{
    struct slice type = column->json;
    return slice_take_prefix(&text, "{") &&
           (slice_take_prefix(&type, "list") || memchr(text.data, ':', text.size) == NULL);
}

/* The plan of the import checks the type of the document, as it does for all formats. */
static enum error_code read_document(const struct cell_style *style,
                                     const struct sql_column *column, struct slice text,
                                     struct buffer *out, struct error *error)
{
    slice_take_prefix(&text, TEXT_BYTE_ORDER_MARK); /* as document_from_text does */
    if (slice_is(text, "null") && !column->optional)
        return cell_reject(error, text, "is not a list or a map");

    const size_t size_before = out->size;
    struct error syntax;
    if (!document_from_text(text, out, &syntax)) {
        if (is_postgres_array(column, text))
            return cell_reject(error, text,
                               "is not JSON: if it is an array of Postgres, select it there as "
                               "to_jsonb(%.*s)",
                               SLICE_PRINTF(column->name));
        struct slice reason = slice_text(syntax.text);
        slice_take_prefix(&reason, "line 1 ");
        return cell_reject(error, text, "is not JSON: at its %.*s", SLICE_PRINTF(reason));
    }

    struct document document = {style, text, error};
    if (json_parse(text.data, text.size, check_token, &document, &(size_t){0}) != JSON_STOPPED)
        return ERROR_OK;
    out->size = size_before;
    return ERROR_BAD_REQUEST;
}

/* ---- cells ---- */

static bool is_space(uint8_t byte)
{
    return byte == ' ' || (byte >= '\t' && byte <= '\r');
}

struct slice cell_trim(struct slice text)
{
    while (text.size > 0) {
        const uint8_t *end = text.data + text.size;
        if ((int8_t)end[-1] > ' ' && (int8_t)text.data[0] > ' ') break; /* as in most cells */
        if (is_space(end[-1]))
            text.size--;
        else if (text.size >= 2 && memcmp(end - 2, NO_BREAK_SPACE, 2) == 0)
            text.size -= 2;
        else if (is_space(text.data[0]))
            text = slice_from(text, 1);
        else if (!slice_take_prefix(&text, NO_BREAK_SPACE))
            break;
    }
    return text;
}

bool cell_is_text_column(const struct sql_column *column)
{
    return column->json.size == 0 && strcmp(column->type->name, "string") == 0;
}

static enum error_code read_integer_or_time(const struct cell_style *style,
                                            const struct sql_column *column, struct slice text,
                                            struct buffer *out, struct error *error)
{
    const size_t size_before = out->size;
    const bool is_time = cell_begins_with_date(text);
    enum error_code code = is_time ? cell_read_time(style, text, out, error)
                                   : cell_read_integer(style, text, out, error);
    if (code == ERROR_OK)
        code = cell_check_kind(style, column, is_time ? CELL_TIME : CELL_NUMBER, error);
    if (code != ERROR_OK) out->size = size_before;
    return code;
}

/* R, spreadsheets and databases write these for a missing value. */
static bool is_null_word(struct slice text)
{
    return text.size <= 4 && !begins_with_digit(text) &&
           (slice_is_word(text, "NA") || slice_is_word(text, "N/A") ||
            slice_is_word(text, "#N/A") || slice_is_word(text, "NULL") || slice_is(text, "\\N"));
}

static enum error_code read_trimmed(const struct cell_style *style, const struct sql_column *column,
                                    struct slice text, struct buffer *out, struct error *error)
{
    const char *type = column->type->name;
    if (is_null_word(text)) {
        if (!column->optional)
            return cell_reject(error, text, "stands for NULL, but the column is not optional");
        mp_write_nil(out);
        return ERROR_OK;
    }
    if (strcmp(type, "bytes") == 0) return read_bytes(text, out, error);
    if (text.size == 0) return cell_reject(error, text, "is empty text, which is not a value here");
    if (!utf8_valid(text)) return reject_encoding(style, text, error);

    if (column->json.size > 0) return read_document(style, column, text, out, error);
    if (strcmp(type, "integer") == 0) return read_integer_or_time(style, column, text, out, error);
    if (strcmp(type, "number") == 0) return cell_read_number(style, text, out, error);
    return read_boolean(text, out, error);
}

enum error_code cell_read(const struct cell_style *style, const struct sql_column *column,
                          struct slice text, struct buffer *out, struct error *error)
{
    if (cell_is_text_column(column)) return read_string(style, text, out, error);
    return read_trimmed(style, column, cell_trim(text), out, error);
}
