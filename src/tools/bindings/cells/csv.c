/* See csv.h. The cells of a row are collected first, because a missing or surplus cell shifts the
 * later ones, whose errors would mislead. */
#include "tools/bindings/cells/csv.h"

#include "base/memory.h"
#include "base/text.h"
#include "node/protocol/csv/writer.h"

#include <assert.h>
#include <csv.h>
#include <ctype.h>
#include <stdio.h>

#define BLOCK_BYTES (1 << 16) /* libcsv grows the buffer of a cell in such steps. */
#define STRICT      (CSV_STRICT | CSV_STRICT_FINI | CSV_REPALL_NL)

struct cell {
    size_t start, size; /* in the reader's `texts` */
    uint64_t line;
    bool is_quoted, is_null;
};

struct csv_reader {
    struct csv_layout layout;
    struct csv_outcome outcome;
    struct csv_parser parser;
    int sources[ROWS_COLUMNS_MAX]; /* for each column of the table: its field, or -1 */
    size_t named_count;            /* the fields up to the last one that has a name */
    size_t imported_count;         /* the fields that are columns of the table */
    bool has_text_key;             /* The key may consist of empty texts. */
    size_t first_count;            /* of the cells in the first row; 0 before it */
    uint64_t first_line;           /* of that row */
    int64_t row_count;

    /* \N shows that a file is from MySQL or Postgres, whose other escapes then matter too. */
    bool has_backslash, may_have_escapes;
    struct error escape; /* about the first such escape */
    uint64_t escape_line;

    /* The place in the text. */
    uint64_t line; /* on which the current cell has begun */
    bool is_after_cr;
    uint8_t last_visible; /* the last byte that was not a space */
    enum { QUOTES_NONE, QUOTES_AROUND, QUOTES_WITHIN } quotes; /* of the current cell */

    /* The current row. */
    size_t count, bytes;
    bool has_value, has_quotes, has_surplus_value;
    struct buffer texts;
    struct cell cells[]; /* one for each field */
};

static int is_never_space(unsigned char byte)
{
    (void)byte;
    return false;
}

static int is_padding(unsigned char byte)
{
    return byte == ' ';
}

static void init_parser(struct csv_parser *parser, uint8_t separator, bool is_padded,
                        unsigned char options)
{
    csv_init(parser, options);
    csv_set_delim(parser, separator);
    csv_set_space_func(parser, is_padded ? is_padding : is_never_space);
    csv_set_blk_size(parser, BLOCK_BYTES);
}

/* ---- errors ---- */

static bool has_stopped(const struct csv_reader *reader)
{
    return reader->outcome.error.code != ERROR_OK;
}

static void describe(const struct csv_layout *layout, size_t field, const char *reason,
                     struct error *error)
{
    if (field < layout->field_count && layout->fields[field] >= 0)
        error_set(error, ERROR_BAD_REQUEST, "column %.*s: %s",
                  SLICE_PRINTF(layout->table->columns[layout->fields[field]].name), reason);
    else
        error_set(error, ERROR_BAD_REQUEST, "column %zu: %s", field + 1, reason);
}

/* Stops the reader, unless the cell has asked for a flag. Returns true if the reader goes on. */
static bool report(struct csv_reader *reader, uint64_t line, const struct error *error)
{
    if (cell_defer(&reader->layout.style, line, error)) return true;
    reader->outcome.error = *error;
    reader->outcome.error_line = line;
    return false;
}

/* Reports an error about the cell in a field. */
static bool reject_at(struct csv_reader *reader, uint64_t line, size_t field, const char *reason)
{
    struct error error;
    describe(&reader->layout, field, reason, &error);
    return report(reader, line, &error);
}

/* ---- rows ---- */

static struct slice text_of(const struct csv_reader *reader, const struct cell *cell)
{
    return slice_of(reader->texts.data + cell->start, cell->size);
}

static uint64_t count_line_breaks(struct slice text)
{
    uint64_t count = 0;
    for (size_t i = 0; i < text.size; i++)
        count +=
            text.data[i] == '\r' || (text.data[i] == '\n' && (i == 0 || text.data[i - 1] != '\r'));
    return count;
}

/* Spreadsheets end rows with any number of empty cells, up to the width of the header. Empty cells
 * beyond it must be in every row, because otherwise a separator within a text has pushed them
 * there. */
static bool check_count(struct csv_reader *reader)
{
    const size_t count = reader->count, width = reader->layout.field_count;
    struct error *error = &reader->outcome.error;
    if (reader->first_count == 0) {
        reader->first_count = count;
        reader->first_line = reader->cells[0].line;
    }

    if (count < reader->named_count)
        error_set(error, ERROR_BAD_REQUEST,
                  "the row has %zu of the %zu cells that the header names: add the missing "
                  "separators, or remove the line if it is not a row",
                  count, reader->named_count);
    else if (reader->has_surplus_value || (count > width && reader->first_count <= width))
        error_set(error, ERROR_BAD_REQUEST,
                  "the row has %zu cells, but the header has %zu: put quotes around a cell that "
                  "contains the separator",
                  count, width);
    else if (reader->first_count > width && count != reader->first_count)
        error_set(error, ERROR_BAD_REQUEST,
                  "the row has %zu cells, but line %llu has %zu, and the header has %zu: put "
                  "quotes around a cell that contains the separator",
                  count, (unsigned long long)reader->first_line, reader->first_count, width);
    else
        return true;
    reader->outcome.error_line = reader->cells[0].line;
    return false;
}

static bool check_unnamed(struct csv_reader *reader)
{
    for (size_t i = 0; i < reader->layout.field_count && i < reader->count; i++) {
        if (reader->layout.fields[i] != CSV_FIELD_UNNAMED) continue;
        const struct slice text = text_of(reader, &reader->cells[i]);
        if (cell_trim(text).size == 0) continue;
        struct error error;
        char flag[48];
        snprintf(flag, sizeof flag, "--ignore-columns %zu", i + 1);
        cell_reject(cell_ask(&reader->layout.style, flag, &error), text,
                    "has no name in the header: name its column, or add %s", flag);
        if (!reject_at(reader, reader->cells[i].line, i, error.text)) return false;
    }
    return true;
}

/* `sqlite3 -tabs` and `mysql` write "Heroes" as it is, and a spreadsheet writes """Heroes""". Only
 * such doubled quotes show that the outer ones are not a part of the text. Quotes around a
 * separator or a line break may have swallowed other cells. */
static bool check_quotes(struct csv_reader *reader)
{
    const struct csv_layout *layout = &reader->layout;
    if (layout->quoting != CSV_QUOTES_UNDECIDED || !reader->has_quotes) return true;
    for (size_t i = 0; i < layout->field_count && i < reader->count; i++) {
        const struct slice text = text_of(reader, &reader->cells[i]);
        const int field = layout->fields[i];
        if (!reader->cells[i].is_quoted) continue;
        if (layout->style.is_verbatim && cell_needs_quotes(text, layout->separator)) continue;
        const bool matters = (field >= 0 && cell_is_text_column(&layout->table->columns[field])) ||
                             count_line_breaks(text) > 0;
        if (!memchr(text.data, layout->separator, text.size) &&
            (!matters || memchr(text.data, '"', text.size)))
            continue;

        struct error error;
        cell_reject(cell_ask(&layout->style, "--quotes keep|remove", &error), text,
                    "is in quotes: add --quotes keep if they are a part of the text, as from "
                    "sqlite3 or mysql, or --quotes remove for the file of a spreadsheet");
        return reject_at(reader, reader->cells[i].line, i, error.text);
    }
    return true;
}

/* Compares the ASCII letters and digits of a text with those of a column's name. */
static bool resembles(struct slice text, struct slice name)
{
    for (size_t i = 0, k = 0;; i++, k++) {
        while (i < text.size && text.data[i] < 0x80 && !isalnum(text.data[i]))
            i++;
        while (k < name.size && name.data[k] == '_')
            k++;
        if (i == text.size || k == name.size) return i == text.size && k == name.size;
        if (tolower(text.data[i]) != name.data[k]) return false;
    }
}

/* The header of a joined file may begin with a byte order mark. */
static bool has_name(const struct csv_reader *reader, uint32_t column)
{
    const struct slice written = reader->layout.header[reader->sources[column]];
    for (size_t i = 0; i < reader->named_count; i++) {
        struct slice text = text_of(reader, &reader->cells[i]);
        slice_take_prefix(&text, TEXT_BYTE_ORDER_MARK);
        if (resembles(text, reader->layout.table->columns[column].name) ||
            slice_equal(text, written))
            return true;
    }
    return false;
}

/* Joined files repeat the header, possibly in another order, and a table of strings would take it
 * for a row. One cell that equals the name of a column proves nothing. */
static bool check_is_no_header(struct csv_reader *reader)
{
    const struct sql_table *table = reader->layout.table;
    if (reader->imported_count < 2 || reader->layout.style.is_verbatim) return true;
    if (begins_with_digit(text_of(reader, &reader->cells[0])) &&
        !begins_with_digit(reader->layout.header[0]))
        return true;
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (reader->sources[i] >= 0 && !has_name(reader, i)) return true;
    }
    reader->outcome.error_line = reader->cells[0].line;
    error_set(&reader->outcome.error, ERROR_BAD_REQUEST,
              "the header is repeated here: remove the line, or add --verbatim if it is a row");
    return false;
}

/* A line with totals has no key, and must not become the row whose key is empty text. */
static bool check_key(struct csv_reader *reader)
{
    const struct sql_table *table = reader->layout.table;
    if (!reader->has_text_key) return true;
    for (uint32_t i = 0; i < table->key_count; i++) {
        const int field = reader->sources[table->key[i]];
        if (field < 0 || reader->cells[field].size > 0 || reader->cells[field].is_quoted)
            return true;
    }
    reject_at(reader, reader->cells[0].line, (size_t)reader->sources[table->key[0]],
              "the key is empty: remove the line if it is not a row, or write \"\" for empty text");
    return false;
}

/* Returns true if the text formats of MySQL and Postgres would give a cell another value. */
static bool has_escape(struct slice text)
{
    for (const uint8_t *at = text.data, *end = at + text.size;
         (at = memchr(at, '\\', (size_t)(end - at))) != NULL && ++at < end;) {
        if (*at != 0 && strchr("\\0bfnrtv", *at)) return true;
    }
    return false;
}

/* Replaces the escapes in a cell's text. A backslash at its end may have escaped a separator. */
static bool decode(struct csv_reader *reader, size_t field)
{
    static const char letters[] = "0bfnrtvZ", bytes[] = "\0\b\f\n\r\t\v\x1a";
    struct cell *cell = &reader->cells[field];
    uint8_t *text = reader->texts.data + cell->start;
    size_t size = 0;
    for (size_t i = 0; i < cell->size; i++) {
        const bool is_escape = text[i] == '\\';
        if (is_escape && ++i == cell->size)
            return reject_at(reader, cell->line, field,
                             "a backslash ends the cell: write the file without escaped "
                             "separators and line breaks, as `mysql --batch` does");
        const char *letter = is_escape ? memchr(letters, text[i], sizeof letters - 1) : NULL;
        text[size++] = letter ? (uint8_t)bytes[letter - letters] : text[i];
    }
    cell->size = size;
    return true;
}

static bool resolve_escapes(struct csv_reader *reader)
{
    const struct csv_layout *layout = &reader->layout;
    if (!reader->has_backslash || layout->escapes == CSV_ESCAPES_KEEP) return true;
    for (size_t i = 0; i < reader->named_count; i++) {
        struct cell *cell = &reader->cells[i];
        const struct slice text = text_of(reader, cell);
        const int field = layout->fields[i];
        const bool is_null = !cell->is_quoted && slice_is(text, "\\N");
        if (layout->escapes == CSV_ESCAPES_DECODE) {
            cell->is_null |= is_null;
            if (field >= 0 && !is_null && !decode(reader, i)) return false;
            continue;
        }

        const bool differs =
            field >= 0 &&
            (is_null ? !cell->is_null && cell_is_text_column(&layout->table->columns[field])
                     : has_escape(text));
        reader->may_have_escapes |=
            is_null || (differs && layout->separator == '\t' && !cell->is_quoted);
        if (!differs || reader->escape_line > 0) continue;
        struct error error;
        cell_reject(&error, text,
                    "may have an escape: add --escapes decode for the text format of MySQL or "
                    "Postgres, or --escapes keep to keep backslashes");
        describe(layout, i, error.text, &reader->escape);
        reader->escape_line = cell->line;
    }
    if (reader->escape_line == 0 || !reader->may_have_escapes) return true;
    return report(reader, reader->escape_line,
                  cell_ask(&layout->style, "--escapes keep|decode", &reader->escape));
}

static enum error_code write_value(struct csv_reader *reader, const struct sql_column *column,
                                   const struct cell *cell, struct error *error)
{
    const struct csv_layout *layout = &reader->layout;
    const struct cell_style *style = &layout->style;
    const struct slice text = text_of(reader, cell);
    struct buffer *out = &reader->outcome.rows;
    if (layout->separator == '\t' && !cell->is_quoted && slice_is(text, "NULL") &&
        layout->null_text.size == 0 && !style->is_verbatim && cell_is_text_column(column))
        return cell_reject(cell_ask(style, "--null NULL", error), text,
                           "is also how mysql writes NULL: add --null NULL, or --verbatim to keep "
                           "it as text");

    /* Some programs quote every cell. Empty quotes mean NULL wherever they can mean nothing else,
     * but `sqlite3 -csv` writes them for a blob that begins with a zero byte. */
    const bool allows_null = column->optional || column->is_filled;
    bool is_missing = cell_trim(text).size == 0;
    if (is_missing && cell_is_text_column(column))
        is_missing = text.size == 0 && !cell->is_quoted && allows_null;
    else if (is_missing && strcmp(column->type->name, "bytes") == 0)
        is_missing = text.size == 0 && !cell->is_quoted;

    if (!is_missing && !cell->is_null) return cell_read(style, column, text, out, error);
    if (!allows_null && column->initial.size == 0)
        return error_set(error, ERROR_BAD_REQUEST,
                         "the cell is %s, but the column is not optional and has no default",
                         cell->is_null ? "NULL" : "empty");
    mp_write_nil(out);
    return ERROR_OK;
}

static void write_row(struct csv_reader *reader)
{
    const struct sql_table *table = reader->layout.table;
    struct buffer *out = &reader->outcome.rows;
    const size_t size_before = out->size;
    mp_write_array(out, 1 + table->column_count);
    mp_write_u64(out, reader->cells[0].line);

    for (uint32_t i = 0; i < table->column_count; i++) {
        const int field = reader->sources[i];
        struct error error;
        if ((int)i + 1 == reader->layout.numbered) {
            mp_write_integer(out, ++reader->row_count);
        } else if (field < 0) {
            mp_write_nil(out);
        } else if (write_value(reader, &table->columns[i], &reader->cells[field], &error) !=
                   ERROR_OK) {
            if (!reject_at(reader, reader->cells[field].line, (size_t)field, error.text)) break;
            mp_write_nil(out);
        }
    }

    struct error error;
    if (!has_stopped(reader) && cell_check_size(out->size - size_before, &error) != ERROR_OK)
        report(reader, reader->cells[0].line, &error);
    if (has_stopped(reader)) out->size = size_before;
}

/* ---- the callbacks of libcsv ---- */

static void on_cell(void *data, size_t size, void *context)
{
    struct csv_reader *reader = context;
    const struct slice text = slice_of(data, size);
    const bool is_quoted = reader->quotes == QUOTES_AROUND;
    const bool has_value = (reader->layout.style.is_verbatim ? text : cell_trim(text)).size > 0;

    if (reader->count < reader->layout.field_count) {
        const bool is_null = !is_quoted && size > 0 && slice_equal(text, reader->layout.null_text);
        reader->cells[reader->count] =
            (struct cell){reader->texts.size, size, reader->line, is_quoted, is_null};
        buffer_append_slice(&reader->texts, text);
    } else {
        reader->has_surplus_value |= has_value;
    }
    reader->count++;
    reader->has_value |= has_value;
    reader->has_quotes |= is_quoted;

    if (is_quoted) reader->line += count_line_breaks(text);
    reader->quotes = QUOTES_NONE;
    reader->is_after_cr = false;
}

/* libcsv calls this for every CR and LF outside of quotes. An empty line is never a row, because
 * programs write a row that has only an empty cell as "". */
static void on_row(int end, void *context)
{
    struct csv_reader *reader = context;
    const bool ends_crlf = end == '\n' && reader->is_after_cr;
    reader->is_after_cr = end == '\r';
    if (ends_crlf || has_stopped(reader)) return;

    const struct csv_layout *layout = &reader->layout;
    const bool lacks_key = layout->numbered > 0 || layout->table->key_count == 0;
    const bool may_be_empty = reader->has_text_key || (lacks_key && layout->field_count == 1);
    if (!reader->has_value && !(reader->has_quotes && may_be_empty))
        reader->outcome.empty_rows++;
    else if (check_quotes(reader) && check_count(reader) && check_is_no_header(reader) &&
             check_unnamed(reader) && check_key(reader) && resolve_escapes(reader))
        write_row(reader);

    reader->line++;
    reader->count = reader->bytes = 0;
    reader->has_value = reader->has_quotes = reader->has_surplus_value = false;
    buffer_clear(&reader->texts);
}

/* ---- the reader ---- */

struct csv_reader *csv_reader_new(const struct csv_layout *layout)
{
    const struct sql_table *table = layout->table;
    assert(layout->field_count > 0);
    struct csv_reader *reader =
        memory_zero(1, sizeof *reader + layout->field_count * sizeof *reader->cells);
    reader->layout = *layout;
    reader->layout.style.may_have_commas =
        layout->separator == ';' ||
        (!layout->style.is_verbatim && (layout->separator != ',' || layout->field_count == 1));
    reader->line = layout->first_line;
    reader->last_visible = '\n';
    init_parser(&reader->parser, layout->separator, layout->is_padded, STRICT);
    buffer_reserve(&reader->texts, 1); /* No text of a cell is a null pointer. */

    for (uint32_t i = 0; i < table->column_count; i++)
        reader->sources[i] = -1;
    for (size_t i = 0; i < layout->field_count; i++) {
        if (layout->fields[i] != CSV_FIELD_UNNAMED) reader->named_count = i + 1;
        if (layout->fields[i] < 0) continue;
        reader->sources[layout->fields[i]] = (int)i;
        reader->imported_count++;
    }

    reader->has_text_key = table->key_count > 0;
    for (uint32_t i = 0; i < table->key_count; i++)
        reader->has_text_key &= cell_is_text_column(&table->columns[table->key[i]]);
    return reader;
}

void csv_reader_free(struct csv_reader *reader)
{
    if (reader == NULL) return;
    csv_free(&reader->parser);
    buffer_deinit(&reader->texts);
    buffer_deinit(&reader->outcome.rows);
    memory_free(reader);
}

static void reject_quote(struct csv_reader *reader, const char *reason)
{
    struct error error;
    error_set(
        &error, ERROR_BAD_REQUEST, "%s%s", reason,
        reader->layout.quoting == CSV_QUOTES_UNDECIDED
            ? ". If quotes are a part of the text, as from sqlite3 or mysql, add --quotes keep"
            : "");
    reject_at(reader, reader->line, reader->count, error.text);
}

static void parse(struct csv_reader *reader, struct slice text)
{
    if (has_stopped(reader)) return;
    const size_t parsed = csv_parse(&reader->parser, text.data, text.size, on_cell, on_row, reader);
    if (has_stopped(reader)) return;

    /* This counts a part of the previous row too, but only what is in the same piece. */
    reader->bytes += text.size;
    if (parsed < text.size && csv_error(&reader->parser) == CSV_EPARSE)
        reject_quote(reader,
                     "a quote is misplaced or not closed: a cell in quotes must begin and end with "
                     "one, and have two for each quote of its text");
    else if (parsed < text.size || reader->bytes > CELL_TEXT_BYTES_MAX)
        reject_quote(reader, "the row is too long: check whether a quote is not closed");

    while (text.size > 0 && text.data[text.size - 1] == ' ')
        text.size--;
    if (text.size > 0) reader->last_visible = text.data[text.size - 1];
}

/* A quote within a cell that does not begin with one, as in `5" disk`, is an ordinary character.
 * libcsv allows that only without CSV_STRICT, which would also let damaged quotes swallow rows. */
static void parse_quote(struct csv_reader *reader)
{
    if (reader->layout.quoting == CSV_QUOTES_KEEP) {
        csv_set_quote(&reader->parser, 0);
        parse(reader, slice_text("\""));
        csv_set_quote(&reader->parser, '"');
        return;
    }

    const uint8_t last = reader->last_visible;
    const bool begins_cell = last == reader->layout.separator || last == '\n' || last == '\r';
    if (reader->quotes == QUOTES_NONE) reader->quotes = begins_cell ? QUOTES_AROUND : QUOTES_WITHIN;

    if (reader->quotes == QUOTES_WITHIN) csv_set_opts(&reader->parser, CSV_REPALL_NL);
    parse(reader, slice_text("\""));
    csv_set_opts(&reader->parser, STRICT);
}

struct csv_outcome *csv_reader_feed(struct csv_reader *reader, struct slice text)
{
    reader->has_backslash |= text.size > 0 && memchr(text.data, '\\', text.size);
    while (text.size > 0 && !has_stopped(reader)) {
        const uint8_t *quote = memchr(text.data, '"', text.size);
        const size_t size = quote ? (size_t)(quote - text.data) : text.size;
        parse(reader, slice_of(text.data, size));
        if (quote) parse_quote(reader);
        text = slice_from(text, size + (quote != NULL));
    }
    return &reader->outcome;
}

struct csv_outcome *csv_reader_finish(struct csv_reader *reader)
{
    if (!has_stopped(reader) && csv_fini(&reader->parser, on_cell, on_row, reader) != 0)
        reject_quote(reader, "the quote that begins this cell is not closed before the file ends");
    return &reader->outcome;
}

/* ---- single rows ---- */

struct split {
    struct buffer *cells;
    bool has_ended;
};

static void on_split_cell(void *data, size_t size, void *context)
{
    const struct split *split = context;
    mp_write_string(split->cells, slice_of(data, size));
}

static void on_split_row(int end, void *context)
{
    struct split *split = context;
    (void)end;
    split->has_ended = true;
}

size_t csv_split_row(struct slice text, uint8_t separator, struct buffer *cells)
{
    struct csv_parser parser;
    struct split split = {cells, false};
    init_parser(&parser, separator, true, CSV_REPALL_NL);

    size_t size = 0;
    while (size < text.size && !split.has_ended)
        csv_parse(&parser, text.data + size++, 1, on_split_cell, on_split_row, &split);
    if (!split.has_ended) csv_fini(&parser, on_split_cell, on_split_row, &split);
    csv_free(&parser);
    return size;
}
