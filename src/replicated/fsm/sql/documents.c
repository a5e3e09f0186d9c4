/*
 * Converts between the tables that scripts see and the texts that rows have in their document
 * columns (replicated/codecs/document.h). Only the documents that a write names are checked. The
 * others keep their texts, and so do dormant ones.
 */
#include "replicated/fsm/sql/rows.h"

#include "base/msgpack/mp.h"
#include "replicated/codecs/json.h"
#include "replicated/codecs/document.h"
#include "replicated/vm/values.h"

#include <assert.h>
#include <stdlib.h>

/* The prices, in steps, besides those of the bytes. */
enum { DOCUMENT_STEPS = 20, DOCUMENT_ITEM_STEPS = 4, DOCUMENT_FLOAT_STEPS = 100 };

#define HEAP_PER_TEXT_BYTE 5 /* about what a list of records needs as Lua tables */

/* ---- writing ---- */

static void charge_printing(lua_State *L, struct slice value)
{
    uint64_t steps = DOCUMENT_STEPS + value.size / BYTES_PER_STEP;
    struct mp_item item;
    for (struct mp_reader reader = mp_reader_of(value); mp_read(&reader, &item);)
        steps += item.type == MP_FLOAT ? DOCUMENT_FLOAT_STEPS : DOCUMENT_ITEM_STEPS;
    budget_charge(L, steps);
}

/* A document that a command has edited is likely to be read again. */
static void remember(lua_State *L, struct slice text, struct slice value)
{
    if (!document_cache_admits(text)) return;
    const struct decoded_document document = {text, value, json_decoding_cost(text).values};
    document_cache_add(&fsm_of(L)->sql->documents, document);
}

/* Pushes the text of a document, and returns it. Only a canonical value may be cached. */
static struct slice push_text(lua_State *L, const struct sql_column *column, struct slice value,
                              bool is_canonical)
{
    struct buffer *text = &fsm_of(L)->sql->document;
    struct error error = {0};
    bool is_converted;
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    charge_printing(L, value);

    buffer_clear(text);
    if (document_to_text_noting(column->json, value, &is_converted, text, &error) != ERROR_OK)
        luaL_error(L, "%s.%s%s", lua_tostring(L, 1), value_push_text(L, column->name), error.text);
    if (text->size > budget_of(L)->block_max) /* No SELECT could read it. */
        luaL_error(L, "%s.%s: as JSON, the value is too large: value_bytes_max is %I",
                   lua_tostring(L, 1), value_push_text(L, column->name),
                   (LUAI_UACINT)budget_of(L)->block_max);

    if (is_canonical && !is_converted) remember(L, buffer_slice(text), value);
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
        values[at] = (struct mp_item){.type = MP_STRING,
                                      .string = push_text(L, &table->columns[at], bytes, true)};
    }
}

/* The documents of a row may have been written by different commands, so each has the steps of a
 * command. The size of the entry bounds the time that all of them take. */
struct mp_item rows_import_document(lua_State *L, const struct sql_column *column,
                                    struct slice value)
{
    struct budget *budget = budget_of(L);
    const int64_t steps_left = budget->steps_left;
    budget->steps_left = (int64_t)budget->steps_max;
    const struct slice text = push_text(L, column, value, false);
    budget->steps_left = steps_left;
    return (struct mp_item){.type = MP_STRING, .string = text};
}

/* ---- reading ---- */

struct slice rows_decode_document(lua_State *L, const struct sql_column *column, struct slice text)
{
    struct sql_buffers *sql = fsm_of(L)->sql;
    budget_charge_bytes(L, text.size);
    const struct decoded_document *known = document_cache_find(&sql->documents, text);
    const size_t item_count = known != NULL ? known->item_count : json_decoding_cost(text).values;
    budget_charge(L, DOCUMENT_STEPS + DOCUMENT_ITEM_STEPS * item_count);
    if (known != NULL) return known->value;

    buffer_clear(&sql->document);
    if (!document_from_text(text, &sql->document, NULL))
        luaL_error(L, "the column %s has a stored text that is not JSON",
                   value_push_text(L, column->name));
    const struct slice value = buffer_slice(&sql->document);
    if (document_cache_admits(text))
        document_cache_add(&sql->documents, (struct decoded_document){text, value, item_count});
    return value;
}

static void push_tagged(lua_State *L, struct mp_reader *reader, struct mp_item head);

static inline void push_next(lua_State *L, struct mp_reader *reader)
{
    struct mp_item item;
    const bool is_read = mp_read(reader, &item);
    assert(is_read);
    switch (item.type) {
    case MP_NIL: value_push_null(L); break;
    case MP_BOOLEAN: lua_pushboolean(L, item.boolean); break;
    case MP_INTEGER: lua_pushinteger(L, item.integer); break;
    case MP_UNSIGNED: abort(); /* In a document, such an integer has become a float. */
    case MP_FLOAT: lua_pushnumber(L, item.number); break;
    case MP_STRING: value_push_text(L, item.string); break;
    case MP_ARRAY:
    case MP_MAP: push_tagged(L, reader, item); break;
    }
}

/* Unlike value_push_data, this tags every table, so that it keeps its type when it is emptied. */
static void push_tagged(lua_State *L, struct mp_reader *reader, struct mp_item head)
{
    const bool is_map = head.type == MP_MAP;
    luaL_checkstack(L, 8, "in a document");
    lua_createtable(L, is_map ? 0 : (int)head.count, is_map ? (int)head.count : 0);
    for (uint32_t i = 1; i <= head.count; i++) {
        push_next(L, reader);
        if (is_map) {
            push_next(L, reader);
            lua_rawset(L, -3);
        } else {
            lua_rawseti(L, -2, i);
        }
    }
    value_set_tag(L, -1, is_map ? VALUE_OBJECT : VALUE_ARRAY);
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
    budget_pace_collector(budget_of(L), HEAP_PER_TEXT_BYTE * text.size);
    push_next(L, &value);
    *row = rest;
}
