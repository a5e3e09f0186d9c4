/*
 * JSON to msgpack (see json.h). Each token is appended to the output as it is parsed. When an array
 * or object ends, its content is written again after a head with the count, and with sorted keys.
 *
 * json.decode is replicated, so the rules that JSON leaves open are decided here and not by
 * simdjson: the limits, duplicate keys, large integers and the byte order mark. The error messages
 * are also our own. scripts/verify/json compares releases of simdjson, with and without SIMD.
 */
#include "replicated/codecs/json.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/codecs/base64.h"
#include "replicated/codecs/json_tokens.h"

#include <assert.h>
#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct reading {
    bool nulls; /* A null in an object stays as nil, instead of being left out with its key. */
    bool plain; /* No object is a tag. */
    bool nan;   /* The tag for NaN is accepted. */
    bool is_unlimited;  /* JSON_CONTAINERS_MAX does not apply. */
    bool is_wrapped;    /* The outermost array does not count towards the depth. */
    bool *rounded;      /* If this is not null, integers may lose digits. */
    unsigned depth_max; /* 0 stands for VALUE_DEPTH_MAX. */
};

/* A key and its value, in an object that has not ended yet. */
struct member {
    struct slice key;
    bool is_binary;    /* `key` is still its tagged form, and the output has its bytes */
    size_t offset;     /* of the key in the text */
    size_t start, end; /* of the key and the value in the output */
    enum json_token_type type;
};

struct container {
    bool is_object;
    uint32_t count; /* of its elements or members so far */
    size_t start;   /* of its content in the output */
};

struct reader {
    struct slice text;
    struct reading how;
    struct buffer *out;
    struct error *error;
    struct container *open; /* the outermost first */
    size_t depth, containers;
    struct member *members; /* of all open objects, with those of the innermost last */
    size_t member_count, member_capacity;
    struct slice last_string;
    struct buffer scratch;
};

/* Returns the position of the quote that ends the string which begins at `start`, or the size of
 * the text. A quote after an odd number of backslashes is escaped. */
static size_t string_end(struct slice json, size_t start)
{
    for (size_t at = start;;) {
        const uint8_t *quote = memchr(json.data + at + 1, '"', json.size - at - 1);
        if (quote == NULL) return json.size;
        at = (size_t)(quote - json.data);
        size_t backslashes = 0;
        while (json.data[at - backslashes - 1] == '\\')
            backslashes++;
        if (backslashes % 2 == 0) return at;
    }
}

struct json_cost json_decoding_cost(struct slice json)
{
    /* Generous estimates of the bytes for a value, for the key of an object, and for an empty array
     * or object. They cover the decoding, and the Lua values that are made from its result. */
    static const uint8_t costs[256] = {[','] = 48, [':'] = 128, ['['] = 128, ['{'] = 240};
    struct json_cost cost = {.values = 1};
    for (size_t i = 0; i < json.size; i++) {
        cost.bytes += costs[json.data[i]];
        cost.values += costs[json.data[i]] > 0;
        if (json.data[i] == '"') i = string_end(json, i);
    }
    return cost;
}

/* ---- errors ---- */

/* Reports a problem at this offset in the text, and returns false. Columns count characters. The
 * text is not quoted, because it may contain any bytes. */
static bool reject(struct reader *reader, size_t offset, const char *problem)
{
    size_t line = 1, column = 1;
    for (size_t i = 0; i < offset; i++) {
        const uint8_t byte = reader->text.data[i];
        line += byte == '\n';
        column = byte == '\n' ? 1 : column + ((byte & 0xc0) != 0x80);
    }
    error_set(reader->error, ERROR_BAD_REQUEST, "line %zu column %zu: %s", line, column, problem);
    return false;
}

static bool reject_limit(struct reader *reader, size_t offset, const char *problem, int max)
{
    char text[64];
    snprintf(text, sizeof text, "%s: %d at most", problem, max);
    return reject(reader, offset, text);
}

static bool is_one_of(uint8_t byte, const char *bytes)
{
    return byte != 0 && strchr(bytes, byte) != NULL;
}

/* Reports the first character that is not allowed where it is, or a string that is not closed.
 * Returns false if there is none. simdjson gives no position for these mistakes, and the error that
 * it finds in such a text depends on the processor. They therefore come before all other errors. */
static bool explain_characters(struct reader *reader)
{
    const struct slice text = reader->text;
    const size_t valid_size = utf8_valid_size(text);
    size_t opening = 0, closing = 0;

    for (size_t at = 0; at < valid_size; at++) {
        const uint8_t byte = text.data[at];
        const char *problem = NULL;
        if (at > opening && at <= closing) {
            if (byte < ' ') problem = "a control character in a string must be escaped";
            if (byte == '\\' && at + 1 < text.size) {
                if (text.data[at + 1] >= 0x80) problem = "invalid escape";
                if (text.data[at + 1] == '\\') at++;
            }
        } else if (byte == '"') {
            if (at > 0 && !is_one_of(text.data[at - 1], "[]{},: \t\r\n"))
                problem = "unexpected quotation mark";
            opening = at;
            closing = string_end(text, at);
        } else if (byte == '\\' || (byte < ' ' && !is_one_of(byte, "\t\r\n"))) {
            problem = "unexpected character outside of a string";
        }
        if (problem) return !reject(reader, at, problem);
    }

    if (valid_size < text.size) return !reject(reader, valid_size, "invalid UTF-8");
    return closing > 0 && closing == text.size &&
           !reject(reader, opening, "the string is not closed");
}

/* Returns true if each escape in the string that begins at `start` has a valid form. If simdjson
 * rejects such a string, it has half of a surrogate pair. */
static bool has_well_formed_escapes(struct slice text, size_t start)
{
    const size_t end = string_end(text, start);
    for (size_t at = start + 1; at + 1 < end; at++) {
        if (text.data[at] != '\\') continue;
        const uint8_t letter = text.data[++at];
        if (!is_one_of(letter, "\"\\/bfnrtu")) return false;
        for (int digits = letter == 'u' ? 4 : 0; digits > 0; digits--) {
            if (++at == end || !is_one_of(text.data[at], "0123456789abcdefABCDEF")) return false;
        }
    }
    return true;
}

static void explain_syntax(struct reader *reader, enum json_outcome outcome, size_t offset)
{
    static const char *const problems[] = {
        [JSON_BAD_CHARACTERS] = "invalid characters",
        [JSON_BAD_VALUE] = "expected a value",
        [JSON_BAD_NUMBER] = "invalid number",
        [JSON_HUGE_NUMBER] = "the number is too large for a float: write it as a string",
        [JSON_BAD_ESCAPE] = "the string has an invalid escape",
        [JSON_BAD_ARRAY] = "expected ',' or ']'",
        [JSON_BAD_OBJECT] = "expected ':' after a key, or ',' or '}' after a value",
        [JSON_INCOMPLETE] = "the text ends too early",
        [JSON_TRAILING_TEXT] = "unexpected text after the value",
        [JSON_TOO_LONG] = "the text is too long",
    };

    if (outcome == JSON_BAD_ESCAPE && has_well_formed_escapes(reader->text, offset)) {
        reject(reader, offset,
               "the string has half of a surrogate pair: was it cut within a character? "
               "In JavaScript, send text.toWellFormed()");
        return;
    }

    size_t before = offset;
    while (before > 0 && is_one_of(reader->text.data[before - 1], " \t\r\n"))
        before--;
    const bool lacks_key =
        outcome == JSON_BAD_OBJECT && is_one_of(reader->text.data[before - 1], "{,");
    reject(reader, offset, lacks_key ? "expected a key in double quotes" : problems[outcome]);
}

/* ---- numbers and strings ---- */

/* Returns true if the float, printed with as many significant digits as the integer has, gives
 * the integer's digits again. The integer is at the start of `rest`. */
static bool keeps_digits(double value, struct slice rest)
{
    char text[DBL_MAX_10_EXP + 16];
    slice_take_prefix(&rest, "-");
    size_t digits = 0;
    for (size_t i = 0; i < rest.size && rest.data[i] >= '0' && rest.data[i] <= '9'; i++) {
        if (rest.data[i] != '0') digits = i + 1;
    }
    if (snprintf(text, sizeof text, "%.*e", (int)digits - 1, fabs(value)) >= (int)sizeof text)
        return false;
    return text[0] == (char)rest.data[0] && memcmp(text + 2, rest.data + 1, digits - 1) == 0;
}

/* An integer of more than 64 bits becomes a float, because JavaScript writes 1e19 with all its
 * digits. */
static bool write_large_integer(struct reader *reader, const struct json_token *token)
{
    if (reader->how.rounded)
        *reader->how.rounded = true;
    else if (!keeps_digits(token->number, slice_from(reader->text, token->offset)))
        return reject(reader, token->offset, "too big integer: write it as a string");
    mp_write_float(reader->out, token->number);
    return true;
}

/* The parser has validated the UTF-8. */
static struct slice write_string(struct reader *reader, const struct json_token *token)
{
    const struct slice string = slice_of(token->string, token->string_size);
    mp_write_string_head(reader->out, (uint32_t)string.size, true);
    buffer_append_slice(reader->out, string);
    return string;
}

/* ---- tags ---- */

/* Returns true if the only member of an object makes it a tag with this name. */
static bool is_tag(const struct reader *reader, const struct member *member, const char *name)
{
    return !reader->how.plain && member->type == JSON_STRING && slice_is(member->key, name) &&
           reader->text.data[member->offset + 1] == '$'; /* It is not escaped. */
}

static bool write_tagged_float(struct reader *reader, size_t offset)
{
    const struct slice name = reader->last_string;
    if (!slice_is_listed(name, "inf, -inf, nan"))
        return reject(reader, offset, "the string of \"$float\" must be inf, -inf or nan");
    if (slice_is(name, "nan") && !reader->how.nan)
        return reject(reader, offset, "a request cannot hold NaN: send null or a string");
    mp_write_float(reader->out, slice_is(name, "nan")   ? NAN
                                : slice_is(name, "inf") ? INFINITY
                                                        : -INFINITY);
    return true;
}

static bool write_tagged_bytes(struct reader *reader, size_t offset)
{
    buffer_clear(&reader->scratch);
    if (!base64_decode(reader->last_string, &reader->scratch))
        return reject(reader, offset, "the string of \"$bytes\" is not base64");
    mp_write_string(reader->out, buffer_slice(&reader->scratch));
    return true;
}

/* Writes the bytes of a key that is the tagged form of a string that is not UTF-8. Returns false,
 * and writes nothing, for any other key. */
static bool write_binary_key(struct reader *reader, const struct json_token *token)
{
    struct slice key = slice_of(token->string, token->string_size);
    if (reader->how.plain || reader->text.data[token->offset + 1] != '$' ||
        !slice_take_prefix(&key, JSON_BYTES_KEY))
        return false;
    buffer_clear(&reader->scratch);
    if (!base64_decode(key, &reader->scratch) || utf8_valid(buffer_slice(&reader->scratch)))
        return false;
    mp_write_string(reader->out, buffer_slice(&reader->scratch));
    return true;
}

/* ---- arrays and objects ---- */

static bool begin_container(struct reader *reader, const struct json_token *token)
{
    if (reader->depth == reader->how.depth_max + reader->how.is_wrapped)
        return reject_limit(reader, token->offset, "nested too deep", (int)reader->how.depth_max);
    if (++reader->containers > JSON_CONTAINERS_MAX && !reader->how.is_unlimited)
        return reject_limit(reader, token->offset, "too many arrays and objects",
                            JSON_CONTAINERS_MAX);
    reader->open[reader->depth++] =
        (struct container){.is_object = token->type == JSON_OBJECT, .start = reader->out->size};
    return true;
}

static bool begin_member(struct reader *reader, const struct json_token *token)
{
    reader->members = memory_grow(reader->members, reader->member_count, &reader->member_capacity,
                                  sizeof *reader->members);
    struct member *member = &reader->members[reader->member_count++];
    member->offset = token->offset;
    member->start = reader->out->size;
    member->is_binary = write_binary_key(reader, token);
    member->key = member->is_binary ? slice_of(token->string, token->string_size)
                                    : write_string(reader, token);
    return !memchr(member->key.data, 0, member->key.size) ||
           reject(reader, token->offset, "a key must not contain \\u0000");
}

/* Equal keys stay in the order of the text. */
static int compare_members(const void *one, const void *other)
{
    const struct member *a = one, *b = other;
    const int order = slice_compare(a->key, b->key);
    return order ? order : (a->offset > b->offset) - (a->offset < b->offset);
}

/* Sorts the members of an object, and returns false for a duplicate key. JSON that was written by
 * json.encode, such as the input of a workflow, is sorted already. */
static bool sort_members(struct reader *reader, struct member *members, uint32_t count)
{
    uint32_t ascending = 1;
    while (ascending < count &&
           slice_compare(members[ascending - 1].key, members[ascending].key) < 0)
        ascending++;
    if (ascending == count) return true;

    qsort(members, count, sizeof *members, compare_members);
    for (uint32_t i = 1; i < count; i++) {
        if (slice_equal(members[i].key, members[i - 1].key))
            return reject(reader, members[i].offset, "duplicate object key");
    }
    return true;
}

static bool is_left_out(const struct reader *reader, const struct member *member)
{
    return member->type == JSON_NULL && !reader->how.nulls;
}

/* Writes an object, whose content has been moved from `start` in the output to the scratch
 * buffer. */
static bool write_object(struct reader *reader, struct member *members, uint32_t count,
                         size_t start)
{
    if (count == 1 && is_tag(reader, members, "$bytes"))
        return write_tagged_bytes(reader, members->offset);
    if (count == 1 && is_tag(reader, members, "$float"))
        return write_tagged_float(reader, members->offset);

    for (uint32_t i = 0; i < count; i++) {
        members[i].end = i + 1 < count ? members[i + 1].start : start + reader->scratch.size;
        if (!members[i].is_binary) continue;
        struct mp_reader key =
            mp_reader_of(buffer_from(&reader->scratch, members[i].start - start));
        mp_read_string(&key, &members[i].key);
    }

    if (!sort_members(reader, members, count)) return false;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < count; i++)
        kept += !is_left_out(reader, &members[i]);

    mp_write_map(reader->out, kept);
    for (const struct member *member = members; member < members + count; member++) {
        if (!is_left_out(reader, member))
            buffer_append(reader->out, reader->scratch.data + (member->start - start),
                          member->end - member->start);
    }
    return true;
}

static bool end_container(struct reader *reader)
{
    const struct container ended = reader->open[--reader->depth];
    if (ended.count == 0) {
        (ended.is_object ? mp_write_map : mp_write_array)(reader->out, 0);
        return true;
    }
    buffer_clear(&reader->scratch);
    buffer_append_slice(&reader->scratch, buffer_from(reader->out, ended.start));
    reader->out->size = ended.start;
    if (ended.is_object) {
        reader->member_count -= ended.count;
        return write_object(reader, reader->members + reader->member_count, ended.count,
                            ended.start);
    }
    mp_write_array(reader->out, ended.count);
    mp_write_raw(reader->out, buffer_slice(&reader->scratch));
    return true;
}

/* ---- the text ---- */

static bool visit(void *context, const struct json_token *token)
{
    struct reader *reader = context;
    if (token->type != JSON_KEY && token->type != JSON_END && reader->depth > 0) {
        struct container *parent = &reader->open[reader->depth - 1];
        parent->count++;
        if (parent->is_object) reader->members[reader->member_count - 1].type = token->type;
    }

    switch (token->type) {
    case JSON_NULL: mp_write_nil(reader->out); break;
    case JSON_FALSE:
    case JSON_TRUE: mp_write_boolean(reader->out, token->type == JSON_TRUE); break;
    case JSON_INTEGER: mp_write_integer(reader->out, token->integer); break;
    case JSON_LARGE_INTEGER: return write_large_integer(reader, token);
    case JSON_FLOAT: mp_write_float(reader->out, token->number); break;
    case JSON_STRING: reader->last_string = write_string(reader, token); break;
    case JSON_KEY: return begin_member(reader, token);
    case JSON_ARRAY:
    case JSON_OBJECT: return begin_container(reader, token);
    case JSON_END: return end_container(reader);
    }
    return true;
}

static enum error_code read_json(struct slice json, struct reading how, struct buffer *out,
                                 struct error *error)
{
    /* A byte order mark may be ignored (RFC 8259). */
    static const char byte_order_mark[] = "\xef\xbb\xbf";
    slice_take_prefix(&json, byte_order_mark);
    if (how.depth_max == 0) how.depth_max = VALUE_DEPTH_MAX;
    assert(how.depth_max <= VALUE_DEPTH_MAX);
    struct container open[VALUE_DEPTH_MAX + 1];
    struct reader reader = {.text = json, .how = how, .out = out, .error = error, .open = open};
    const size_t size_before = out->size;
    size_t offset;
    const enum json_outcome outcome = json_parse(json.data, json.size, visit, &reader, &offset);
    memory_free(reader.members);
    buffer_deinit(&reader.scratch);
    if (outcome == JSON_PARSED) return ERROR_OK;
    out->size = size_before;
    if (!explain_characters(&reader) && outcome != JSON_STOPPED)
        explain_syntax(&reader, outcome, offset);
    return ERROR_BAD_REQUEST;
}

enum error_code json_to_value(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){0}, out, error);
}

enum error_code json_to_arguments(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){.nulls = true}, out, error);
}

enum error_code json_to_call(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){.nulls = true, .is_wrapped = true}, out, error);
}

enum error_code json_to_data(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){.nulls = true, .nan = true}, out, error);
}

enum error_code json_to_plain_data(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){.nulls = true, .plain = true}, out, error);
}

enum error_code json_to_data_within(struct slice json, bool is_plain, unsigned depth_max,
                                    struct buffer *out, struct error *error)
{
    const struct reading how = {
        .nulls = true, .plain = is_plain, .nan = !is_plain, .depth_max = depth_max};
    return read_json(json, how, out, error);
}

enum error_code json_to_data_noting(struct slice json, bool *rounded, struct buffer *out,
                                    struct error *error)
{
    /* A row can have several documents, each with as many arrays and objects as a text may have. */
    const struct reading how = {
        .nulls = true, .nan = true, .is_unlimited = true, .rounded = rounded};
    return read_json(json, how, out, error);
}
