/* See values.h. */
#include "tools/bindings/cells/values.h"

#include <inttypes.h>
#include <stdio.h>

bool cell_has_type(const struct sql_column *column, const char *name)
{
    return strcmp(column->type->name, name) == 0;
}

/* SQLite has no booleans, and stores a text such as "10115" as an integer in some columns. */
static void write_integer(const struct sql_column *column, int64_t value, struct buffer *out)
{
    if ((value == 0 || value == 1) && cell_has_type(column, "boolean")) {
        mp_write_boolean(out, value);
    } else if (cell_is_text_column(column)) {
        char digits[24];
        snprintf(digits, sizeof digits, "%" PRId64, value);
        mp_write_text(out, digits);
    } else {
        mp_write_integer(out, value);
    }
}

enum error_code cell_convert(const struct cell_style *style, const struct sql_column *column,
                             struct mp_item value, struct buffer *out, struct error *error)
{
    if ((value.type == MP_INTEGER || value.type == MP_FLOAT) &&
        cell_check_kind(style, column, CELL_NUMBER, error) != ERROR_OK)
        return ERROR_BAD_REQUEST;

    switch (value.type) {
    case MP_BOOLEAN: mp_write_boolean(out, value.boolean); break;
    case MP_INTEGER: write_integer(column, value.integer, out); break;
    case MP_FLOAT: mp_write_float(out, value.number); break;
    case MP_STRING:
        if (cell_is_text_column(column) && cell_check_size(value.string.size, error) != ERROR_OK)
            return ERROR_BAD_REQUEST;
        if (cell_is_text_column(column) && rows_is_binary_string(value))
            return cell_reject(error, value.string,
                               "is not UTF-8, or has a zero byte: declare the column as bytes");
        if (cell_is_text_column(column) ||
            (value.string.size == 0 && cell_has_type(column, "bytes")))
            mp_write_string(out, value.string);
        else if (value.string.size == 0) /* A database that was loaded from CSV has these. */
            mp_write_nil(out);
        else
            return cell_read(style, column, value.string, out, error);
        break;
    default: mp_write_nil(out);
    }
    return ERROR_OK;
}
