/* See csv.h. The cells of a row are collected first, because a missing or surplus cell shifts the
 * later ones, whose errors would mislead. */
#include "tools/bindings/cells/csv.h"

#include "base/memory.h"
#include "base/text.h"

#include <assert.h>
#include <csv.h>

#define ROW_BYTES_MAX (1 << 27) /* A longer row cannot fit into a command. */
#define BLOCK_BYTES   (1 << 16) /* libcsv grows the buffer of a cell in such steps. */
#define STRICT        (CSV_STRICT | CSV_STRICT_FINI | CSV_REPALL_NL)

struct cell {
    size_t start, size; /* in the reader's `texts` */
    uint64_t line;
    bool is_quoted;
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

/* Stops the reader with an error about the cell in a field. */
static void stop_at(struct csv_reader *reader, uint64_t line, size_t field, const char *reason)
{
    const struct csv_layout *layout = &reader->layout;
    struct error *error = &reader->outcome.error;
    reader->outcome.error_line = line;
    if (field < layout->field_count && layout->fields[field] >= 0)
        error_set(error, ERROR_BAD_REQUEST, "column %.*s: %s",
                  SLICE_PRINTF(layout->table->columns[layout->fields[field]].name), reason);
    else
        error_set(error, ERROR_BAD_REQUEST, "column %zu: %s", field + 1, reason);
}

/* ---- rows ---- */

static struct slice text_of(const struct csv_reader *reader, const struct cell *cell)
{
    return slice_of(reader->texts.data + cell->start, cell->size);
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
        cell_reject(&error, text,
                    "has no name in the header: name its column, or add --ignore-columns %zu",
                    i + 1);
        stop_at(reader, reader->cells[i].line, i, error.text);
        return false;
    }
    return true;
}

static bool has_name(const struct csv_reader *reader, struct slice name)
{
    for (size_t i = 0; i < reader->named_count; i++) {
        const struct slice text = text_trim(text_of(reader, &reader->cells[i]));
        if (text.size == name.size &&
            strncasecmp((const char *)text.data, (const char *)name.data, name.size) == 0)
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
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (reader->sources[i] >= 0 && !has_name(reader, table->columns[i].name)) return true;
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
    stop_at(reader, reader->cells[0].line, (size_t)reader->sources[table->key[0]],
            "the key is empty: remove the line if it is not a row, or write \"\" for empty text");
    return false;
}

/* Returns true if Postgres' text format, which also has tabs, would give a cell another value. */
static bool has_escape(struct slice text)
{
    if (slice_is(text, "\\N")) return true;
    for (const uint8_t *at = text.data, *end = at + text.size;
         (at = memchr(at, '\\', (size_t)(end - at))) != NULL && ++at < end;) {
        if (*at != 0 && strchr("\\bfnrtv", *at)) return true;
    }
    return false;
}

static enum error_code write_value(struct csv_reader *reader, const struct sql_column *column,
                                   const struct cell *cell, struct error *error)
{
    const struct cell_style *style = &reader->layout.style;
    const struct slice text = text_of(reader, cell);
    struct buffer *out = &reader->outcome.rows;
    if (reader->layout.separator == '\t' && !style->is_verbatim && !cell->is_quoted &&
        has_escape(text))
        return cell_reject(error, text,
                           "may have an escape of Postgres' text format: write the file with "
                           "COPY ... (FORMAT csv, HEADER), or add --verbatim to keep backslashes");

    /* Some programs quote every cell. Empty quotes mean NULL wherever they can mean nothing else,
     * but `sqlite3 -csv` writes them for a blob that begins with a zero byte. */
    const bool allows_null = column->optional || column->is_filled;
    bool is_missing = cell_trim(text).size == 0;
    if (is_missing && cell_is_text_column(column))
        is_missing = text.size == 0 && !cell->is_quoted && allows_null;
    else if (is_missing && strcmp(column->type->name, "bytes") == 0)
        is_missing = text.size == 0 && !cell->is_quoted;

    if (!is_missing) return cell_read(style, column, text, out, error);
    if (!allows_null && column->initial.size == 0)
        return error_set(error, ERROR_BAD_REQUEST,
                         "the cell is empty, but the column is not optional and has no default");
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
        if (field < 0) {
            mp_write_nil(out);
        } else if (write_value(reader, &table->columns[i], &reader->cells[field], &error) !=
                   ERROR_OK) {
            out->size = size_before;
            stop_at(reader, reader->cells[field].line, (size_t)field, error.text);
            return;
        }
    }
}

/* ---- the callbacks of libcsv ---- */

static uint64_t count_line_breaks(struct slice text)
{
    uint64_t count = 0;
    for (size_t i = 0; i < text.size; i++)
        count +=
            text.data[i] == '\r' || (text.data[i] == '\n' && (i == 0 || text.data[i - 1] != '\r'));
    return count;
}

static void on_cell(void *data, size_t size, void *context)
{
    struct csv_reader *reader = context;
    const struct slice text = slice_of(data, size);
    const bool is_quoted = reader->quotes == QUOTES_AROUND;
    const bool has_value = (reader->layout.style.is_verbatim ? text : cell_trim(text)).size > 0;

    if (reader->count < reader->layout.field_count) {
        reader->cells[reader->count] =
            (struct cell){reader->texts.size, size, reader->line, is_quoted};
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

/* libcsv calls this for every CR and LF outside of quotes. An empty line is never a row: every
 * table has a key, which is not NULL, and programs write an empty key as "". */
static void on_row(int end, void *context)
{
    struct csv_reader *reader = context;
    const bool ends_crlf = end == '\n' && reader->is_after_cr;
    reader->is_after_cr = end == '\r';
    if (ends_crlf || has_stopped(reader)) return;

    if (!reader->has_value && !(reader->has_quotes && reader->has_text_key))
        reader->outcome.empty_rows++;
    else if (check_count(reader) && check_unnamed(reader) && check_is_no_header(reader) &&
             check_key(reader))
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
    reader->layout.style.has_semicolons = layout->separator == ';';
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

    reader->has_text_key = true;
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

static void parse(struct csv_reader *reader, struct slice text)
{
    if (has_stopped(reader)) return;
    const size_t parsed = csv_parse(&reader->parser, text.data, text.size, on_cell, on_row, reader);
    if (has_stopped(reader)) return;

    /* This counts a part of the previous row too, but only what is in the same piece. */
    reader->bytes += text.size;
    if (parsed < text.size && csv_error(&reader->parser) == CSV_EPARSE)
        stop_at(reader, reader->line, reader->count,
                "a quote is misplaced or not closed: a cell in quotes must begin and end with "
                "one, and have two for each quote of its text");
    else if (parsed < text.size || reader->bytes > ROW_BYTES_MAX)
        stop_at(reader, reader->line, reader->count,
                "the row is too long: check whether a quote is not closed");

    while (text.size > 0 && text.data[text.size - 1] == ' ')
        text.size--;
    if (text.size > 0) reader->last_visible = text.data[text.size - 1];
}

/* A quote within a cell that does not begin with one, as in `5" disk`, is an ordinary character.
 * libcsv allows that only without CSV_STRICT, which would also let damaged quotes swallow rows. */
static void parse_quote(struct csv_reader *reader)
{
    const uint8_t last = reader->last_visible;
    const bool begins_cell = last == reader->layout.separator || last == '\n' || last == '\r';
    if (reader->quotes == QUOTES_NONE) reader->quotes = begins_cell ? QUOTES_AROUND : QUOTES_WITHIN;

    if (reader->quotes == QUOTES_WITHIN) csv_set_opts(&reader->parser, CSV_REPALL_NL);
    parse(reader, slice_text("\""));
    csv_set_opts(&reader->parser, STRICT);
}

struct csv_outcome *csv_reader_feed(struct csv_reader *reader, struct slice text)
{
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
        stop_at(reader, reader->line, reader->count,
                "the quote that begins this cell is not closed before the file ends");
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
