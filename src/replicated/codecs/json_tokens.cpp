/*
 * See json_tokens.h. Like all C++ in the program, it is compiled without exceptions.
 *
 * It uses simdjson's On-Demand interface, because the DOM interface gives no positions and rejects
 * large integers. On-Demand validates only the values that are read, so every value is read.
 * Floats are converted by strtod, because the On-Demand interface of simdjson 3.0.1 returns a wrong
 * value for a number that begins with "0." and has more than 19 significant digits.
 *
 * The text is parsed as the only element of an array. simdjson's releases differ in how they treat
 * the top level of a document (a byte order mark, long numbers, text after the value), and they
 * give no position if the last bracket is missing.
 */
#include "replicated/codecs/json_tokens.h"

#include <simdjson.h>

#include <clocale>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <new>
#include <string>

/* From base/memory.h, which is not valid C++. */
extern "C" [[noreturn]] void memory_fail(size_t size);

namespace ondemand = simdjson::ondemand;

namespace
{

/* Advances past one or more digits, or returns false. */
bool skip_digits(const char *&at)
{
    const char *start = at;
    while (*at >= '0' && *at <= '9')
        at++;
    return at > start;
}

/* Returns true if the token is a number by RFC 8259; strtod would accept more. A token includes the
 * white space after it. */
bool is_number(std::string_view token, bool *is_integer)
{
    const char *at = token.data() + (token[0] == '-');
    if (*at == '0')
        at++;
    else if (!skip_digits(at))
        return false;
    const char *integer_end = at;
    if (*at == '.' && !skip_digits(++at)) return false;
    if (*at == 'e' || *at == 'E') {
        at += at[1] == '+' || at[1] == '-' ? 2 : 1;
        if (!skip_digits(at)) return false;
    }
    *is_integer = at == integer_end;
    return token.find_first_not_of(" \t\r\n", size_t(at - token.data())) == token.npos;
}

/* Each thread keeps a workspace for texts up to this size. Without that, malloc would return the
 * pages to the system after each request. */
constexpr size_t kept_text_bytes_max = 256 * 1024;

struct workspace {
    ondemand::parser parser;
    std::string copy; /* the text in brackets, with the padding that simdjson needs */
};

struct walk {
    const char *text;
    json_visitor *visit;
    void *context;
    ondemand::document document;
    const char *fault;

    json_outcome fail(json_outcome outcome, const char *at)
    {
        fault = at;
        return outcome;
    }

    /* For an error between values, whose position only simdjson knows. */
    json_outcome fail_here(json_outcome outcome)
    {
        return document.current_location().get(fault) ? JSON_INCOMPLETE : outcome;
    }

    json_outcome emit(json_token_type type, const char *at, json_token token = {})
    {
        token.type = type;
        token.offset = size_t(at - text);
        return visit(context, &token) ? JSON_PARSED : JSON_STOPPED;
    }

    json_outcome emit_string(json_token_type type, const char *at, std::string_view string)
    {
        json_token token = {};
        token.string = string.data();
        token.string_size = string.size();
        return emit(type, at, token);
    }

    json_outcome read_number(ondemand::value &value, std::string_view raw)
    {
        static const locale_t c_locale = newlocale(LC_ALL_MASK, "C", nullptr);
        json_token token = {};
        const char *at = raw.data();
        if (!value.get_int64().get(token.integer)) return emit(JSON_INTEGER, at, token);
        bool is_integer;
        if (!is_number(raw, &is_integer)) return fail(JSON_BAD_NUMBER, at);
        token.number = strtod_l(at, nullptr, c_locale);
        if (std::isinf(token.number)) return fail(JSON_HUGE_NUMBER, at);
        /* get_int64 also fails if a form feed follows, which ends the token only with SIMD. */
        if (is_integer && std::fabs(token.number) < 0x1p63) return fail(JSON_BAD_NUMBER, at);
        return emit(is_integer ? JSON_LARGE_INTEGER : JSON_FLOAT, at, token);
    }

    json_outcome read_array(ondemand::value &value, const char *at)
    {
        ondemand::array array;
        if (json_outcome outcome = emit(JSON_ARRAY, at)) return outcome;
        if (value.get_array().get(array)) return fail_here(JSON_BAD_ARRAY);
        for (auto result : array) {
            ondemand::value element;
            if (result.get(element)) return fail_here(JSON_BAD_ARRAY);
            if (json_outcome outcome = read_value(element)) return outcome;
        }
        return emit(JSON_END, at);
    }

    json_outcome read_object(ondemand::value &value, const char *at)
    {
        ondemand::object object;
        if (json_outcome outcome = emit(JSON_OBJECT, at)) return outcome;
        if (value.get_object().get(object)) return fail_here(JSON_BAD_OBJECT);
        for (auto result : object) {
            ondemand::field field;
            if (std::move(result).get(field)) return fail_here(JSON_BAD_OBJECT);
            const char *quote = field.key().raw() - 1;
            std::string_view key;
            if (field.unescaped_key().get(key)) return fail(JSON_BAD_ESCAPE, quote);
            if (json_outcome outcome = emit_string(JSON_KEY, quote, key)) return outcome;
            if (json_outcome outcome = read_value(field.value())) return outcome;
        }
        return emit(JSON_END, at);
    }

    json_outcome read_value(ondemand::value &value)
    {
        const std::string_view raw = value.raw_json_token();
        const char *at = raw.data();
        ondemand::json_type type;
        std::string_view string;
        bool truth;
        if (value.type().get(type)) return fail(JSON_BAD_VALUE, at);
        switch (type) {
        case ondemand::json_type::array: return read_array(value, at);
        case ondemand::json_type::object: return read_object(value, at);
        case ondemand::json_type::number: return read_number(value, raw);
        case ondemand::json_type::string:
            if (value.get_string().get(string)) return fail(JSON_BAD_ESCAPE, at);
            return emit_string(JSON_STRING, at, string);
        case ondemand::json_type::boolean:
            if (value.get_bool().get(truth)) return fail(JSON_BAD_VALUE, at);
            return emit(truth ? JSON_TRUE : JSON_FALSE, at);
        default:
            if (value.is_null().get(truth) || !truth) return fail(JSON_BAD_VALUE, at);
            return emit(JSON_NULL, at);
        }
    }

    /* `end` is the bracket that was added after the text. */
    json_outcome read_document(const char *end)
    {
        ondemand::value value;
        if (document.at(0).get(value)) return JSON_INCOMPLETE;
        const std::string_view raw = value.raw_json_token();
        if (json_outcome outcome = read_value(value)) return outcome;
        if (document.current_location().get(fault)) return JSON_INCOMPLETE;
        if (fault == raw.data()) fault += raw.size(); /* simdjson has not consumed a float. */
        return fault == end ? JSON_PARSED : JSON_TRAILING_TEXT;
    }
};

} // namespace

json_outcome json_parse(const uint8_t *text, size_t size, json_visitor *visit, void *context,
                        size_t *offset)
{
    *offset = 0;
    if (size > simdjson::SIMDJSON_MAXSIZE_BYTES - 2) return JSON_TOO_LONG;
    /* simdjson does not check all of its allocations. */
    static thread_local size_t needed_bytes;
    needed_bytes = 7 * size;
    std::set_new_handler([] { memory_fail(needed_bytes); });

    static thread_local workspace kept;
    workspace temporary;
    auto &[parser, copy] = size <= kept_text_bytes_max ? kept : temporary;
    copy.resize(size + 2 + simdjson::SIMDJSON_PADDING);
    char *start = copy.data() + 1, *end = start + size;
    copy[0] = '[';
    if (size > 0) std::memcpy(start, text, size);
    *end = ']';
    std::memset(end + 1, ' ', simdjson::SIMDJSON_PADDING);

    walk state = {start, visit, context, {}, end};
    const simdjson::error_code code =
        parser.iterate(copy.data(), size + 2, copy.size()).get(state.document);
    if (code == simdjson::MEMALLOC) memory_fail(needed_bytes);
    if (code == simdjson::UTF8_ERROR || code == simdjson::UNCLOSED_STRING ||
        code == simdjson::UNESCAPED_CHARS)
        return JSON_BAD_CHARACTERS;
    if (code) { /* The text is not at fault, so another node could accept it. */
        std::fprintf(stderr, "moonclave: simdjson failed: %s\n", simdjson::error_message(code));
        std::abort();
    }
    const json_outcome outcome = state.read_document(end);
    if (outcome == JSON_PARSED || outcome == JSON_STOPPED) return outcome;
    const bool is_incomplete = outcome == JSON_INCOMPLETE || state.fault >= end;
    *offset = is_incomplete ? size : size_t(state.fault - start);
    return is_incomplete ? JSON_INCOMPLETE : outcome;
}
