/* See document.h. Scripts can catch the errors, which show no values. */
#include "replicated/codecs/document.h"

#include "replicated/codecs/json.h"
#include "base/msgpack/mp.h"

#include <assert.h>
#include <inttypes.h>
#include <math.h>

#define KEY_SHOWN  40  /* A path shows this many bytes of a key. */
#define PATH_SHOWN 160 /* A longer path is cut short, so that the reason fits into the error. */

/* The location of a value within a document. The document itself has none. */
struct step {
    const struct step *outer;
    struct slice key;
    uint32_t position; /* in a list, from 1; 0: the value has a key */
};

struct printer {
    struct mp_reader reader;
    struct buffer *out;
    struct error *error;
    uint32_t depth, containers;
    bool is_strict;
    bool has_converted; /* A value is printed as another type. */
};

/* ---- errors ---- */

static void write_path(struct buffer *out, const struct step *step)
{
    if (step == NULL) return;
    write_path(out, step->outer);
    const struct slice key = utf8_for_message(step->key, KEY_SHOWN);
    if (step->position > 0)
        buffer_append_format(out, "[%" PRIu32 "]", step->position);
    else
        buffer_append_format(out, ".%.*s", SLICE_PRINTF(key));
}

/* Sets the error to the path and the two texts, and returns false. */
static bool reject(struct printer *printer, const struct step *step, const char *claim,
                   const char *reason)
{
    struct buffer path = {0};
    write_path(&path, step);
    if (path.size > PATH_SHOWN) {
        path.size = utf8_prefix_size(buffer_slice(&path), PATH_SHOWN);
        buffer_append_text(&path, "...");
    }
    buffer_append_format(&path, "%s%s", claim, reason);
    error_set(printer->error, ERROR_BAD_REQUEST, "%.*s", SLICE_PRINTF(path));
    buffer_deinit(&path);
    return false;
}

/* ---- types: integers and strings have the same rules as in columns of their own ---- */

static bool is_exact_integer(struct mp_item item)
{
    return item.type == MP_FLOAT && floor(item.number) == item.number && fabs(item.number) < 0x1p53;
}

static bool is_binary(struct slice string)
{
    return memchr(string.data, 0, string.size) || !utf8_valid(string);
}

/* Returns null if the item has the type, and otherwise the beginning of a message. Converts an
 * empty table and a whole float, and leaves the type of the elements in *type. */
static const char *fit(struct slice *type, struct mp_item *item, bool is_strict)
{
    const bool is_empty =
        !is_strict && (item->type == MP_ARRAY || item->type == MP_MAP) && item->count == 0;
    if (slice_is(*type, "any")) return NULL;

    if (slice_take_prefix(type, "list of ")) {
        if (is_empty) item->type = MP_ARRAY;
        return item->type == MP_ARRAY ? NULL : " must be a list, but it is ";
    }
    if (slice_take_prefix(type, "map of ")) {
        if (is_empty) item->type = MP_MAP;
        return item->type == MP_MAP ? NULL : " must be a map, but it is ";
    }

    if (slice_is(*type, "integer")) {
        if (is_exact_integer(*item))
            *item = (struct mp_item){.type = MP_INTEGER, .integer = (int64_t)item->number};
        return item->type == MP_INTEGER ? NULL : " must be an integer, but it is ";
    }
    if (slice_is(*type, "number")) {
        const bool is_number = item->type == MP_INTEGER || item->type == MP_FLOAT;
        return is_number ? NULL : " must be a number, but it is ";
    }
    if (slice_is(*type, "boolean"))
        return item->type == MP_BOOLEAN ? NULL : " must be true or false, but it is ";
    assert(slice_is(*type, "string"));
    return item->type == MP_STRING ? NULL : " must be a string, but it is ";
}

static const char *const descriptions[] = {
    [MP_NIL] = "null",           [MP_BOOLEAN] = "a boolean",
    [MP_INTEGER] = "an integer", [MP_UNSIGNED] = "an integer above 2^63 - 1",
    [MP_FLOAT] = "a float",      [MP_STRING] = "a string",
    [MP_ARRAY] = "a list",       [MP_MAP] = "a table whose keys are not 1 to n",
};

/* Returns why a document cannot have this scalar, or null. */
static const char *objection_to(const struct mp_item *item)
{
    if (item->type == MP_STRING && is_binary(item->string))
        return "it has a zero byte or invalid UTF-8";
    if (item->type == MP_FLOAT && !isfinite(item->number)) return "it is infinite or NaN";
    return item->type == MP_UNSIGNED ? "it is an integer above 2^63 - 1" : NULL;
}

/* ---- values to text ---- */

static bool print_value(struct printer *printer, struct slice type, const struct step *step);

/* Reads the head of the next value, and returns its bytes. */
static struct slice read_item(struct printer *printer, struct mp_item *item)
{
    const uint8_t *start = printer->reader.at;
    const bool is_read = mp_read(&printer->reader, item);
    assert(is_read);
    return slice_of(start, (size_t)(printer->reader.at - start));
}

/* A key is printed like a value. The printer of whole maps would escape the $ of "$bytes", and
 * SQLite's paths would then not find that key in every release. `step` has the previous key, which
 * only a malformed import can fail to exceed. */
static bool print_key(struct printer *printer, struct step *step, bool is_first)
{
    struct mp_item key;
    read_item(printer, &key);
    if (key.type != MP_STRING)
        return reject(printer, step->outer, DOCUMENT_UNFIT,
                      "it has integer keys, and is not a list without gaps");
    if (is_binary(key.string))
        return reject(printer, step->outer, DOCUMENT_UNFIT,
                      "it has a key with a zero byte or invalid UTF-8");
    if (!is_first && slice_compare(step->key, key.string) >= 0)
        return reject(printer, step->outer, DOCUMENT_UNFIT, "its keys are repeated or not sorted");
    step->key = key.string;
    json_append_string(printer->out, key.string);
    buffer_append_byte(printer->out, ':');
    return true;
}

static bool print_elements(struct printer *printer, struct mp_item head, struct slice type,
                           const struct step *outer)
{
    const bool is_map = head.type == MP_MAP;
    if (++printer->depth > DOCUMENT_DEPTH_MAX)
        return reject(printer, NULL, DOCUMENT_UNFIT, "it is nested too deep, over 100 levels");
    if (++printer->containers > JSON_CONTAINERS_MAX)
        return reject(printer, NULL, DOCUMENT_UNFIT, "it has more than 262144 lists and maps");

    buffer_append_byte(printer->out, is_map ? '{' : '[');
    struct step step = {.outer = outer};
    for (uint32_t i = 0; i < head.count; i++) {
        step.position = is_map ? 0 : i + 1;
        if (i > 0) buffer_append_byte(printer->out, ',');
        if (is_map && !print_key(printer, &step, i == 0)) return false;
        if (!print_value(printer, type, &step)) return false;
    }
    buffer_append_byte(printer->out, is_map ? '}' : ']');
    printer->depth--;
    return true;
}

static bool print_value(struct printer *printer, struct slice type, const struct step *step)
{
    struct mp_item item;
    const struct slice bytes = read_item(printer, &item);
    const char *objection = objection_to(&item);
    if (objection) return reject(printer, step, DOCUMENT_UNFIT, objection);
    const enum mp_type given = item.type;
    const char *wanted = fit(&type, &item, printer->is_strict);
    if (wanted) return reject(printer, step, wanted, descriptions[item.type]);
    printer->has_converted |= item.type != given;

    if (item.type == MP_ARRAY || item.type == MP_MAP)
        return print_elements(printer, item, type, step);
    if (item.type == MP_INTEGER)
        buffer_append_integer(printer->out, item.integer);
    else if (item.type == MP_STRING)
        json_append_string(printer->out, item.string);
    else
        (void)json_from_value(bytes, printer->out, NULL);
    return true;
}

enum error_code document_to_text(struct slice type, struct slice value, struct buffer *out,
                                 struct error *error)
{
    return document_to_text_noting(type, value, &(bool){false}, out, error);
}

enum error_code document_to_text_noting(struct slice type, struct slice value, bool *converted,
                                        struct buffer *out, struct error *error)
{
    struct printer printer = {.reader = mp_reader_of(value), .out = out, .error = error};
    const size_t size_before = out->size;
    const bool fits = print_value(&printer, type, NULL);
    *converted = printer.has_converted;
    if (fits) return ERROR_OK;
    out->size = size_before;
    return ERROR_BAD_REQUEST;
}

enum error_code document_check(struct slice type, struct slice value, struct error *error)
{
    struct buffer text = {0};
    struct printer printer = {
        .reader = mp_reader_of(value), .out = &text, .error = error, .is_strict = true};
    const bool fits = print_value(&printer, type, NULL);
    buffer_deinit(&text);
    return fits ? ERROR_OK : ERROR_BAD_REQUEST;
}

/* ---- text to values ---- */

bool document_from_text(struct slice text, struct buffer *out, struct error *error)
{
    return json_to_data_within(text, true, DOCUMENT_DEPTH_MAX, out, error) == ERROR_OK;
}
