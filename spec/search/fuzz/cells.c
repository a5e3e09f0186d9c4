/* See cells.h. Every value must fit its column, every error must be safe for a terminal, and the
 * rows must not depend on how the text is divided into pieces. */
#include "cells.h"

#include "replicated/codecs/json.h"
#include "tools/bindings/cells/csv.h"

#include <assert.h>

enum { COLUMNS = 6 };

static const struct sql_table *table(void)
{
    static const char json[] =
        "{\"t\": {\"key\": [\"text\"], \"columns\": ["
        "{\"name\": \"bytes\", \"type\": \"bytes\", \"optional\": true},"
        "{\"name\": \"count\", \"type\": \"integer\", \"default\": 7},"
        "{\"name\": \"flag\", \"type\": \"boolean\", \"optional\": true},"
        "{\"name\": \"list\", \"type\": \"string\", \"json\": \"list of any\", \"optional\": true},"
        "{\"name\": \"price\", \"type\": \"number\"},"
        "{\"name\": \"text\", \"type\": \"string\"}]}}";
    static struct buffer schema, tables;
    if (schema.size == 0) {
        assert(json_to_value(slice_text(json), &schema, NULL) == ERROR_OK);
        rows_parse_schema(buffer_slice(&schema), &tables);
    }
    return rows_table_at(&tables, 0);
}

static struct cell_style style_of(uint8_t how)
{
    /* Berlin in 2026. */
    static const struct zone_period periods[] = {
        {1774746000, 3600}, {1792890000, 7200}, {INT64_MAX, 3600}};
    return (struct cell_style){.decimal_mark = ".,\0"[how & 3],
                               .dates = (how >> 2 & 3) % 3,
                               .apostrophes = (how >> 4 & 3) % 3,
                               .is_verbatim = (how >> 4 & 3) == 3,
                               .accepts_rounded = how & 0x40,
                               .periods = periods,
                               .period_count = how & 0x80 ? 3 : 0};
}

static void check_error(const struct error *error)
{
    assert(error->code == ERROR_BAD_REQUEST);
    assert(utf8_valid(slice_text(error->text)));
    for (const uint8_t *at = (const uint8_t *)error->text; *at != 0; at++)
        assert(*at >= ' ' && *at != 0x7f && !(at[0] == 0xc2 && at[1] < 0xa0));
}

/* A value is already in the form that its column stores. */
static void check_value(const struct sql_column *column, struct slice value)
{
    const struct mp_limits limits = {VALUE_DEPTH_MAX, UINT64_MAX, SIZE_MAX, NULL};
    assert(mp_check(value, &limits, NULL) == ERROR_OK);
    if (column->json.size > 0 || (column->optional && slice_is(value, "\xc0"))) return;

    struct mp_reader reader = mp_reader_of(value);
    struct mp_item item;
    struct buffer stored = {0};
    assert(mp_read(&reader, &item));
    assert(column->type->write(&stored, item));
    assert(slice_equal(buffer_slice(&stored), value));
    buffer_deinit(&stored);
}

static void read_as_cell(const struct cell_style *style, struct slice text)
{
    for (uint32_t i = 0; i < COLUMNS; i++) {
        struct buffer value = {0};
        struct error error;
        if (cell_read(style, &table()->columns[i], text, &value, &error) == ERROR_OK) {
            check_value(&table()->columns[i], buffer_slice(&value));
        } else {
            check_error(&error);
            assert(value.size == 0);
        }
        buffer_deinit(&value);
    }
}

static void check_rows(struct slice bytes)
{
    uint64_t previous = 0;
    for (struct mp_reader rows = mp_reader_of(bytes); !mp_at_end(&rows);) {
        uint32_t count;
        uint64_t line;
        assert(mp_read_array(&rows, &count) && count == 1 + COLUMNS);
        assert(mp_read_u64(&rows, &line) && line > previous);
        previous = line;
        for (uint32_t i = 0; i < COLUMNS; i++) {
            struct slice value;
            assert(mp_skip(&rows, &value));
            if (!slice_is(value, "\xc0")) check_value(&table()->columns[i], value);
        }
    }
}

static void read_as_file(const struct cell_style *style, uint8_t shape, struct slice text)
{
    static const int fields[] = {5, 1, CSV_FIELD_IGNORED, 4, CSV_FIELD_UNNAMED, 2, 0, 3};
    const struct slice header[8] = {slice_text("Text"), slice_text("%")};
    const struct csv_layout layout = {.table = table(),
                                      .style = *style,
                                      .separator = (uint8_t) ",;\t"[shape % 3],
                                      .is_padded = shape >= 128,
                                      .quoting = shape / 24 % 3,
                                      .escapes = shape / 72 % 3,
                                      .fields = fields,
                                      .header = header,
                                      .field_count = 1 + (size_t)(shape / 3 % 8),
                                      .first_line = 1};
    struct csv_reader *whole = csv_reader_new(&layout), *divided = csv_reader_new(&layout);
    csv_reader_feed(whole, text);
    for (size_t i = 0; i < text.size; i++)
        csv_reader_feed(divided, slice_of(text.data + i, 1));

    const struct csv_outcome *one = csv_reader_finish(whole), *other = csv_reader_finish(divided);
    check_rows(buffer_slice(&one->rows));
    if (one->error.code != ERROR_OK) check_error(&one->error);
    assert(slice_equal(buffer_slice(&one->rows), buffer_slice(&other->rows)));
    assert(strcmp(one->error.text, other->error.text) == 0);
    assert(one->error_line == other->error_line);
    assert(one->empty_rows == other->empty_rows);
    csv_reader_free(whole);
    csv_reader_free(divided);

    struct buffer cells = {0};
    assert(csv_split_row(text, layout.separator, &cells) <= text.size);
    buffer_deinit(&cells);
}

void fuzz_cells(uint8_t how, struct slice bytes)
{
    const struct cell_style style = style_of(how);
    read_as_cell(&style, slice_from(bytes, 1));
    read_as_file(&style, bytes.data[0], slice_from(bytes, 1));
}
