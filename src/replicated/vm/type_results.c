/*
 * Checks and copies results as msgpack bytes, so that the same code serves Lua functions, routes
 * and the rows of SELECTs. Messages name no values, which may be ones that the type should hide.
 */
#include "replicated/vm/type_rules.h"

#include "replicated/codecs/document.h"

#include <inttypes.h>
#include <math.h>

#define NAME_SHOWN 64 /* A path shows this many bytes of a name. */

static const char *const wanted[] = {
    [TYPE_ANY] = "any value",      [TYPE_BOOLEAN] = "true or false", [TYPE_BYTES] = "a string",
    [TYPE_INTEGER] = "an integer", [TYPE_LIST] = "a list",           [TYPE_MAP] = "a map",
    [TYPE_NUMBER] = "a number",    [TYPE_RECORD] = "a record",       [TYPE_STRING] = "a string",
};
static const char *const given[] = {
    [MP_NIL] = "nil",          [MP_BOOLEAN] = "a boolean",      [MP_INTEGER] = "an integer",
    [MP_UNSIGNED] = "a float", [MP_FLOAT] = "a float",          [MP_STRING] = "a string",
    [MP_ARRAY] = "a list",     [MP_MAP] = "a table with names",
};

/* The location of a value within a result. The result itself has none. */
struct step {
    const struct step *outer;
    struct slice name; /* if its data is null, the step is `position`, or a map's unnamed key */
    uint32_t position;
};

static void write_path(struct buffer *out, const struct step *step)
{
    if (step == NULL) return;
    write_path(out, step->outer);
    const struct slice name = utf8_for_message(step->name, NAME_SHOWN);
    if (step->name.data != NULL)
        buffer_append_format(out, "%s%.*s", step->outer ? "." : "", SLICE_PRINTF(name));
    else if (step->position > 0)
        buffer_append_format(out, "[%" PRIu32 "]", step->position);
    else
        buffer_append_text(out, "[*]");
}

static bool reject(struct type_shaping *shaping, const struct type_rule *rule,
                   const struct step *step, const char *found)
{
    struct buffer path = {0};
    buffer_append_text(&path, step ? "'" : "it");
    write_path(&path, step);
    error_set(&shaping->error, ERROR_COMMAND_FAILED, "%.*s%s must be %s, not %s",
              SLICE_PRINTF(path), step ? "'" : "", wanted[rule->kind], found);
    buffer_deinit(&path);
    return false;
}

static bool shape(struct type_shaping *shaping, const struct type_rule *rule, struct slice value,
                  const struct step *step);

/* Finds a field among the pairs of a map. Canonical keys are sorted like the rules, so the search
 * continues at `cursor`, and ends at the first later name. */
static bool find_field(struct type_shaping *shaping, struct mp_reader *cursor, struct slice name,
                       struct slice *value)
{
    struct mp_item key;
    for (struct mp_reader at = *cursor; mp_read(&at, &key); shaping->visited++) {
        const int order = key.type == MP_STRING ? slice_compare(key.string, name) : -1;
        if (order > 0) break;
        (void)mp_skip(&at, value);
        *cursor = at;
        if (order == 0) return true;
    }
    return false;
}

/* A null stays in a field that may be missing, because some APIs promise it to their clients. */
static bool shape_fields(struct type_shaping *shaping, const struct type_rule *rule,
                         struct mp_reader pairs, const struct step *outer)
{
    struct mp_map map = mp_map_begin(shaping->out);
    for (const struct type_rule *field = rule->inner; field < rule->inner + rule->count; field++) {
        const struct step step = {outer, field->name, 0};
        struct slice value;
        shaping->visited++;
        if (!find_field(shaping, &pairs, field->name, &value)) {
            if (field->initial.size == 0 && (field->is_optional || rule->is_patch)) continue;
            if (field->initial.size == 0) return reject(shaping, field, &step, "nil");
            value = field->initial;
        }
        mp_write_string(mp_put_pair(&map), field->name);
        if (!shape(shaping, field, value, &step)) return false;
    }
    return true;
}

/* A Lua table with the keys 1 to n arrives as an array, also if it is meant as a map. The keys of
 * a map are data, so the path omits them. */
static bool shape_items(struct type_shaping *shaping, const struct type_rule *rule,
                        const struct mp_item *head, struct mp_reader items,
                        const struct step *outer)
{
    const bool is_map = rule->kind == TYPE_MAP;
    (is_map ? mp_write_map : mp_write_array)(shaping->out, head->count);
    for (uint32_t i = 1; i <= head->count; i++) {
        struct slice key, value = {0};
        if (head->type == MP_MAP && mp_skip(&items, &key))
            mp_write_raw(shaping->out, key);
        else if (is_map)
            mp_write_integer(shaping->out, i);
        (void)mp_skip(&items, &value);
        if (!shape(shaping, rule->inner, value, &(struct step){outer, {0}, is_map ? 0 : i}))
            return false;
    }
    return true;
}

/* SQL has no tables, so an expression gives them as JSON text. Only the column itself is decoded,
 * and no string within it. */
static bool is_json_column(const struct type_shaping *shaping, const struct type_rule *rule,
                           const struct step *step)
{
    return shaping->is_from_sql && step && step->outer && !step->outer->outer &&
           (rule->kind == TYPE_LIST || rule->kind == TYPE_MAP || rule->kind == TYPE_RECORD);
}

static bool shape_json(struct type_shaping *shaping, const struct type_rule *rule,
                       struct slice text, const struct step *step)
{
    struct buffer value = {0};
    struct error why, found;
    const bool is_json = document_from_text(text, &value, &why);
    if (!is_json && text.size > 0 && memchr("[{", text.data[0], 2)) {
        error_set(&found, why.code, "a string with unacceptable JSON: %.200s", why.text);
        buffer_deinit(&value);
        return reject(shaping, rule, step, found.text);
    }

    struct mp_reader reader = mp_reader_of(buffer_slice(&value));
    const bool is_string = !is_json || mp_read_string(&reader, &(struct slice){0});
    shaping->has_decoded |= !is_string;
    const bool fits = is_string ? reject(shaping, rule, step, given[MP_STRING])
                                : shape(shaping, rule, buffer_slice(&value), step);
    buffer_deinit(&value);
    return fits;
}

static bool is_whole(double number)
{
    lua_Integer whole;
    return lua_numbertointeger(number, &whole) && number == (double)whole;
}

static bool shape(struct type_shaping *shaping, const struct type_rule *rule, struct slice value,
                  const struct step *step)
{
    struct mp_reader reader = mp_reader_of(value);
    struct mp_item item = {.type = MP_NIL};
    (void)mp_read(&reader, &item);
    shaping->visited++;

    if (shaping->out->size > shaping->bytes_max) {
        error_set(&shaping->error, ERROR_TOO_LARGE, "with its defaults, it is too large");
        return false;
    }
    if (item.type == MP_NIL && rule->kind != TYPE_ANY && rule->initial.size > 0)
        return shape(shaping, rule, rule->initial, step);
    if (item.type == MP_STRING && is_json_column(shaping, rule, step))
        return shape_json(shaping, rule, item.string, step);

    const bool is_empty = (item.type == MP_ARRAY || item.type == MP_MAP) && item.count == 0;
    bool fits = item.type == MP_NIL && rule->is_optional;
    switch (rule->kind) {
    case TYPE_ANY: fits = true; break;
    case TYPE_BOOLEAN:
        if (shaping->is_from_sql && item.type == MP_INTEGER && (uint64_t)item.integer <= 1) {
            mp_write_boolean(shaping->out, item.integer);
            return true;
        }
        fits |= item.type == MP_BOOLEAN;
        break;
    case TYPE_BYTES:
    case TYPE_STRING: fits |= item.type == MP_STRING; break;
    case TYPE_INTEGER:
        if (item.type == MP_FLOAT && is_whole(item.number)) {
            mp_write_integer(shaping->out, (int64_t)item.number);
            return true;
        }
        fits |= item.type == MP_INTEGER;
        break;
    case TYPE_NUMBER:
        if (item.type == MP_FLOAT && !isfinite(item.number))
            return reject(shaping, rule, step, "infinite or NaN");
        fits |= item.type == MP_INTEGER || item.type == MP_FLOAT;
        break;
    case TYPE_LIST:
    case TYPE_MAP:
        if (is_empty || item.type == MP_ARRAY || (item.type == MP_MAP && rule->kind == TYPE_MAP))
            return shape_items(shaping, rule, &item, reader, step);
        break;
    case TYPE_RECORD:
        if (is_empty || item.type == MP_MAP) return shape_fields(shaping, rule, reader, step);
        break;
    }

    if (!fits) return reject(shaping, rule, step, given[item.type]);
    mp_write_raw(shaping->out, value);
    return true;
}

bool type_rule_shape(const struct type_rule *rule, struct slice result,
                     struct type_shaping *shaping)
{
    return shape(shaping, rule, result, NULL);
}
