/* See writer.h. */
#include "node/protocol/csv/writer.h"

#include "base/msgpack/mp.h"
#include "base/text.h"
#include "replicated/codecs/json.h"
#include "node/protocol/csv/formula.h"

#include <math.h>

/* Readers may split at any of the usual separators, trim spaces, and drop a byte order mark.
 * With tabs, they may also take a backslash for an escape of Postgres' text format, and a word
 * for NULL. */
bool cell_needs_quotes(struct slice text, uint8_t separator)
{
    static const bool is_special[256] = {
        [','] = true, [';'] = true, ['\t'] = true, ['"'] = true, ['\r'] = true, ['\n'] = true};
    if (text.size == 0 || text.data[0] == ' ' || text.data[text.size - 1] == ' ') return true;
    for (size_t i = 0; i < text.size; i++) {
        if (is_special[text.data[i]]) return true;
    }
    if (separator == '\t' && (memchr(text.data, '\\', text.size) || slice_is(text, "NULL")))
        return true;
    return slice_is(text, "\\N") || slice_take_prefix(&text, TEXT_BYTE_ORDER_MARK);
}

static void append_quoted(struct buffer *out, struct slice text)
{
    buffer_append_byte(out, '"');
    for (size_t i = 0; i < text.size; i++) {
        if (text.data[i] == '"') buffer_append_byte(out, '"');
        buffer_append_byte(out, text.data[i]);
    }
    buffer_append_byte(out, '"');
}

/* Only a text that needs quotes has several parts, each of which could be a formula. */
static void append_text(struct cell_writer *writer, struct slice text, struct buffer *scratch)
{
    const bool is_quoted = cell_needs_quotes(text, writer->separator);
    if (!writer->is_verbatim && (is_quoted || cell_looks_like_formula(text))) {
        writer->formula_count += cell_add_apostrophes(text, scratch);
        text = buffer_slice(scratch);
    }
    if (is_quoted)
        append_quoted(&writer->text, text);
    else
        buffer_append_slice(&writer->text, text);
}

/* A semicolon in a string could begin a formula (formula.h). An escape prevents that, and unlike
 * an apostrophe it leaves the value unchanged. */
static bool append_document(struct cell_writer *writer, struct slice value, struct buffer *scratch)
{
    struct error error;
    if (json_from_value(value, scratch, &error) != ERROR_OK) return false;
    struct slice json = buffer_slice(scratch);
    struct buffer escaped = {0};
    if (!writer->is_verbatim && memchr(json.data, ';', json.size)) {
        for (size_t i = 0; i < json.size; i++) {
            if (json.data[i] == ';' && cell_looks_like_formula(slice_from(json, i + 1)))
                buffer_append_text(&escaped, "\\u003b");
            else
                buffer_append_byte(&escaped, json.data[i]);
        }
        json = buffer_slice(&escaped);
    }
    append_quoted(&writer->text, json);
    buffer_deinit(&escaped);
    return true;
}

static bool append_cell(struct cell_writer *writer, struct mp_reader *row, struct buffer *scratch)
{
    const struct mp_reader start = *row;
    struct mp_item item;
    struct slice value;
    struct error error;
    if (!mp_read(row, &item)) return false;
    buffer_clear(scratch);

    switch (item.type) {
    case MP_NIL: return true;
    case MP_INTEGER: buffer_append_integer(&writer->text, item.integer); return true;
    case MP_STRING: append_text(writer, item.string, scratch); return true;
    case MP_ARRAY:
    case MP_MAP:
        *row = start;
        return mp_skip(row, &value) && append_document(writer, value, scratch);
    default: break;
    }
    if (item.type == MP_FLOAT && isinf(item.number)) {
        buffer_append_text(&writer->text, item.number > 0 ? "Infinity" : "-Infinity");
        return true;
    }
    value = slice_of(start.at, (size_t)(row->at - start.at));
    return json_from_value(value, &writer->text, &error) == ERROR_OK;
}

static bool append_line(struct cell_writer *writer, struct mp_reader *row, struct buffer *scratch)
{
    uint32_t count;
    if (!mp_read_array(row, &count)) return false;
    for (uint32_t i = 0; i < count; i++) {
        if (i > 0) buffer_append_byte(&writer->text, writer->separator);
        if (!append_cell(writer, row, scratch)) return false;
    }
    buffer_append_byte(&writer->text, '\n');
    return true;
}

bool cell_write_page(struct cell_writer *writer, struct slice page)
{
    struct mp_reader reader = mp_reader_of(page);
    struct buffer scratch = {0};
    uint32_t count = 0;

    /* The keys of the map are in order, so they are skipped. */
    bool is_valid =
        mp_read_map(&reader, &count) && mp_skip(&reader, NULL) &&
        (writer->has_header ? append_line(writer, &reader, &scratch) : mp_skip(&reader, NULL)) &&
        mp_skip(&reader, NULL) && mp_read_array(&reader, &count);
    for (uint32_t i = 0; is_valid && i < count; i++, writer->row_count++)
        is_valid = append_line(writer, &reader, &scratch);
    buffer_deinit(&scratch);
    return is_valid;
}
