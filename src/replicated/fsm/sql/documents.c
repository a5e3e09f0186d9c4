/*
 * Converts between the tables that scripts see and the texts that rows have in their document
 * columns (replicated/codecs/document.h). Only the documents that a write names are checked. The
 * others keep their texts, and so do dormant ones.
 */
#include "replicated/fsm/sql/rows.h"

#include "replicated/codecs/json.h"
#include "replicated/codecs/document.h"
#include "replicated/vm/values.h"

/* The prices, in steps, besides those of the bytes. */
enum { DOCUMENT_STEPS = 20, DOCUMENT_ITEM_STEPS = 4, DOCUMENT_FLOAT_STEPS = 100 };

/* ---- writing ---- */

static void charge_printing(lua_State *L, struct slice value)
{
    uint64_t steps = DOCUMENT_STEPS + value.size / BYTES_PER_STEP;
    struct mp_item item;
    for (struct mp_reader reader = mp_reader_of(value); mp_read(&reader, &item);)
        steps += item.type == MP_FLOAT ? DOCUMENT_FLOAT_STEPS : DOCUMENT_ITEM_STEPS;
    budget_charge(L, steps);
}

/* Pushes the text of a document, and returns it. */
static struct slice push_text(lua_State *L, const struct sql_column *column, struct slice value)
{
    struct buffer *text = &fsm_of(L)->sql->document;
    struct error error = {0};
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    charge_printing(L, value);

    buffer_clear(text);
    if (document_to_text(column->json, value, text, &error) != ERROR_OK)
        luaL_error(L, "%s.%s%s", lua_tostring(L, 1), value_push_text(L, column->name), error.text);
    if (text->size > budget_of(L)->block_max) /* No SELECT could read it. */
        luaL_error(L, "%s.%s: as JSON, the value is too large: value_bytes_max is %I",
                   lua_tostring(L, 1), value_push_text(L, column->name),
                   (LUAI_UACINT)budget_of(L)->block_max);

    value_push_text(L, buffer_slice(text));
    return value_text(L, -1);
}

void rows_convert_documents(lua_State *L, const struct sql_table *table, struct mp_reader fields,
                            struct mp_item *values)
{
    if (!table->has_documents) return;
    for (uint32_t left = rows_open_fields(L, &fields); left > 0; left--) {
        struct mp_item value;
        struct slice bytes;
        const uint32_t at = rows_find_column(table, rows_read_field(L, &fields, &value, &bytes));
        if (table->columns[at].json.size == 0 || value.type == MP_NIL) continue;
        values[at] =
            (struct mp_item){.type = MP_STRING, .string = push_text(L, &table->columns[at], bytes)};
    }
}

/* ---- reading ---- */

struct slice rows_decode_document(lua_State *L, const struct sql_column *column, struct slice text)
{
    struct buffer *value = &fsm_of(L)->sql->document;
    budget_charge_bytes(L, text.size);
    budget_charge(L, DOCUMENT_STEPS + DOCUMENT_ITEM_STEPS * json_decoding_cost(text).values);
    buffer_clear(value);
    if (!document_from_text(text, value, NULL))
        luaL_error(L, "the column %s has a stored text that is not JSON",
                   value_push_text(L, column->name));
    return buffer_slice(value);
}

/* Unlike value_push_data, this tags every table, so that it keeps its type when it is emptied. */
static void push_tagged(lua_State *L, struct mp_reader *reader)
{
    struct mp_reader inner = *reader;
    struct mp_item head;
    mp_read(&inner, &head);
    if (head.type != MP_ARRAY && head.type != MP_MAP) {
        value_push_data(L, reader);
        if (head.type != MP_NIL) return;
        lua_pop(L, 1);
        value_push_null(L);
        return;
    }

    const bool is_map = head.type == MP_MAP;
    luaL_checkstack(L, 8, "in a document");
    lua_createtable(L, is_map ? 0 : (int)head.count, is_map ? (int)head.count : 0);
    for (uint32_t i = 1; i <= head.count; i++) {
        if (is_map)
            value_push_data(L, &inner);
        else
            lua_pushinteger(L, i);
        push_tagged(L, &inner);
        lua_rawset(L, -3);
    }
    value_set_tag(L, -1, is_map ? VALUE_OBJECT : VALUE_ARRAY);
    *reader = inner;
}

void rows_push_column(lua_State *L, const struct sql_column *column, struct mp_reader *row)
{
    struct mp_reader rest = *row;
    struct slice text;
    if (column->json.size == 0 || !mp_read_string(&rest, &text)) {
        value_push(L, row);
        return;
    }
    struct mp_reader value = mp_reader_of(rows_decode_document(L, column, text));
    push_tagged(L, &value);
    *row = rest;
}
