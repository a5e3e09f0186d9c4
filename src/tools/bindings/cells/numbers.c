/*
 * Reads the cells of `integer` and `number` columns. A cell is first rewritten in the *plain* form
 * of C and JSON, such as "-1234.5e3", which has a decimal point and no thousands separators.
 */
#include "tools/bindings/cells/internal.h"

#include "replicated/codecs/float_text.h"

#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define PLAIN_BYTES_MAX 512    /* The largest float has 309 digits. */
#define EXPONENT_MAX    100000 /* A larger exponent counts as this one. */
#define MINUS_SIGN      "\xe2\x88\x92"
#define RIGHT_QUOTE     "\xe2\x80\x99" /* separates thousands in Switzerland */

struct plain {
    bool has_groups; /* The cell has thousands separators. */
    size_t size;
    char text[PLAIN_BYTES_MAX]; /* ends with a zero byte */
};

/* ---- the plain form ---- */

static void append(struct plain *plain, struct slice text)
{
    memcpy(plain->text + plain->size, text.data, text.size);
    plain->size += text.size;
    plain->text[plain->size] = 0;
}

static bool take_thousands_separator(struct slice *text, char mark)
{
    return slice_take_prefix(text, mark == '.' ? "," : ".") || take_space(text) ||
           slice_take_prefix(text, "'") || slice_take_prefix(text, RIGHT_QUOTE);
}

/* Returns false if the text is not a number with this decimal mark. */
static bool to_plain(struct slice text, char mark, struct plain *plain)
{
    plain->has_groups = false;
    plain->size = 0;
    if (text.size >= PLAIN_BYTES_MAX) return false;
    if (slice_take_prefix(&text, "-") || slice_take_prefix(&text, MINUS_SIGN))
        append(plain, slice_text("-"));
    else
        slice_take_prefix(&text, "+");

    struct slice digits = take_digits(&text);
    bool has_digits = digits.size > 0;
    append(plain, digits);
    const bool may_have_groups = has_digits && digits.size <= 3 && digits.data[0] != '0';
    while (may_have_groups && take_thousands_separator(&text, mark)) {
        digits = take_digits(&text);
        if (digits.size != 3) return false;
        append(plain, digits);
        plain->has_groups = true;
    }

    if (slice_take_prefix(&text, mark == '.' ? "." : ",")) {
        digits = take_digits(&text);
        has_digits |= digits.size > 0;
        append(plain, slice_text("."));
        append(plain, digits);
    }

    const struct slice exponent = text;
    if (!plain->has_groups && (slice_take_prefix(&text, "e") || slice_take_prefix(&text, "E"))) {
        if (!slice_take_prefix(&text, "-")) slice_take_prefix(&text, "+");
        if (take_digits(&text).size == 0) return false;
        append(plain, exponent);
    }
    return has_digits && text.size == 0;
}

static bool has_any(struct slice text, const char *const *parts)
{
    for (; *parts != NULL; parts++) {
        if (memmem(text.data, text.size, *parts, strlen(*parts))) return true;
    }
    return false;
}

static enum error_code reject_text(struct slice text, bool is_integer, struct error *error)
{
    static const char *const units[] = {"%", "$", "€", "£", "¥", NULL};
    struct slice word = text;
    if (!slice_take_prefix(&word, "-")) slice_take_prefix(&word, "+");

    if (slice_is_word(word, "nan") || slice_is_word(word, "inf") || slice_is_word(word, "infinity"))
        return cell_reject(error, text, "cannot be stored: a column holds only finite numbers");
    if (has_any(text, units))
        return cell_reject(error, text,
                           "has a percent or currency sign: format the column as plain numbers, "
                           "and save the file again");
    return cell_reject(error, text, "is not %s",
                       is_integer ? "an integer, or a time such as 2026-03-01T12:00:00Z"
                                  : "a number");
}

/* Without --decimal, the mark is a point, or a comma if that does not separate the cells. */
static enum error_code choose_plain(const struct cell_style *style, struct slice text,
                                    bool is_integer, struct plain *plain, struct error *error)
{
    const char mark = style->decimal_mark ? style->decimal_mark : '.';
    const bool fits = to_plain(text, mark, plain);
    if (fits && style->decimal_mark) return ERROR_OK;

    /* In an integer column, 1.000 is as likely to be a thousand as one, whatever the file is. */
    const bool is_simple = fits && !plain->has_groups;
    if (is_simple && !style->may_have_commas && !is_integer) return ERROR_OK;

    struct plain other;
    const bool other_fits = to_plain(text, mark == '.' ? ',' : '.', &other);
    if (!fits && !other_fits) return reject_text(text, is_integer, error);
    if (style->decimal_mark)
        return cell_reject(error, text, "is not a number with --decimal %s",
                           mark == '.' ? "point" : "comma");
    if (is_simple && !(other_fits && other.has_groups)) return ERROR_OK;
    if (!fits && !other.has_groups && style->may_have_commas) {
        *plain = other;
        return ERROR_OK;
    }

    cell_ask(style,
             !fits        ? "--decimal comma"
             : other_fits ? "--decimal point|comma"
                          : "--decimal point",
             error);
    if (fits && other_fits && strcmp(plain->text, other.text) == 0)
        return cell_reject(error, text,
                           "has thousands separators: name the decimal mark of the file, with "
                           "--decimal point or --decimal comma");
    if (fits && other_fits)
        return cell_reject(error, text,
                           "is %s with --decimal point, and %s with --decimal comma: "
                           "add one of these flags",
                           plain->text, other.text);
    return cell_reject(error, text, "has %s: add --decimal %s to read it as %.40s",
                       fits || other.has_groups ? "thousands separators" : "a decimal comma",
                       fits ? "point" : "comma", fits ? plain->text : other.text);
}

/* ---- digits ---- */

/* The digits of a plain number, without the zeros at either end. Its size is digits * 10^scale. */
struct digits {
    size_t count;
    uint64_t value; /* valid up to 19 digits */
    long scale;
    long last_place; /* the power of ten of the last digit that is written, even if that is 0 */
};

static struct digits digits_of(struct slice plain)
{
    struct digits digits = {0};
    size_t zeros = 0;
    bool is_fraction = false;
    for (; plain.size > 0 && (plain.data[0] | 0x20) != 'e'; plain = slice_from(plain, 1)) {
        is_fraction |= plain.data[0] == '.';
        if (!begins_with_digit(plain)) continue;
        digits.last_place -= is_fraction;
        if (plain.data[0] == '0') {
            zeros += digits.count > 0;
            continue;
        }
        for (; zeros > 0; zeros--, digits.count++)
            digits.value *= 10;
        digits.value = digits.value * 10 + (uint64_t)(plain.data[0] - '0');
        digits.count++;
    }

    long exponent = 0, sign = 1;
    for (; plain.size > 0; plain = slice_from(plain, 1)) {
        if (plain.data[0] == '-') sign = -1;
        if (begins_with_digit(plain) && exponent < EXPONENT_MAX)
            exponent = exponent * 10 + (plain.data[0] - '0');
    }
    digits.last_place += sign * exponent;
    digits.scale = digits.last_place + (long)zeros;
    return digits;
}

/* A usual text is either the float rounded to as many digits, or is shorter than any rounding that
 * gives the float back. JavaScript writes the latter for some powers of two. */
bool cell_float_keeps_digits(double value, struct slice number)
{
    const struct digits digits = digits_of(number);
    if (digits.count == 0 || (digits.count <= DBL_DIG && isnormal(value))) return true;
    if (digits.count > DBL_DECIMAL_DIG) return false;

    char rounded[32];
    snprintf(rounded, sizeof rounded, "%.*e", (int)digits.count - 1, value);
    return digits_of(slice_text(rounded)).value == digits.value || strtod(rounded, NULL) != value;
}

enum error_code cell_check_digits(const struct cell_style *style, double value, struct slice number,
                                  struct slice text, struct error *error)
{
    if (style->accepts_rounded || cell_float_keeps_digits(value, number)) return ERROR_OK;
    char stored[32];
    float_text_write(stored, sizeof stored, value);
    return cell_reject(cell_ask(style, "--accept-rounded", error), text,
                       "has more digits than a float holds, and would be stored as %s: add "
                       "--accept-rounded, or keep it as a string",
                       stored);
}

/* ---- the two types ---- */

enum error_code cell_read_number(const struct cell_style *style, struct slice text,
                                 struct buffer *out, struct error *error)
{
    struct plain plain;
    if (choose_plain(style, text, false, &plain, error) != ERROR_OK) return ERROR_BAD_REQUEST;

    const double value = strtod(plain.text, NULL);
    if (isinf(value)) return cell_reject(error, text, "is too large for a float");
    if (cell_check_digits(style, value, slice_of(plain.text, plain.size), text, error) != ERROR_OK)
        return ERROR_BAD_REQUEST;
    mp_write_float(out, value == 0 ? 0.0 : value); /* A column has no -0.0. */
    return ERROR_OK;
}

/* Returns false if a whole number does not fit 64 bits. */
static bool to_integer(struct digits digits, bool is_negative, int64_t *integer)
{
    *integer = 0;
    if (digits.count == 0) return true;
    if ((long)digits.count + digits.scale > 19) return false;
    for (long i = 0; i < digits.scale; i++)
        digits.value *= 10;
    if (digits.value - is_negative > INT64_MAX) return false;
    *integer = is_negative ? -(int64_t)(digits.value - 1) - 1 : (int64_t)digits.value;
    return true;
}

enum error_code cell_read_integer(const struct cell_style *style, struct slice text,
                                  struct buffer *out, struct error *error)
{
    int64_t integer;
    if (slice_integer(text, &integer)) {
        mp_write_integer(out, integer);
        return ERROR_OK;
    }

    struct plain plain;
    if (choose_plain(style, text, true, &plain, error) != ERROR_OK) return ERROR_BAD_REQUEST;
    const struct digits digits = digits_of(slice_of(plain.text, plain.size));
    if (digits.count > 0 && digits.scale < 0)
        return cell_reject(error, text, "has a fraction, but the column holds integers");
    if (!to_integer(digits, plain.text[0] == '-', &integer))
        return cell_reject(error, text, "does not fit an integer of 64 bits");

    /* A program has printed a float, which is exact only below 2^53, or has left out digits. */
    const bool was_float = strpbrk(plain.text, ".eE") != NULL;
    const bool may_be_rounded =
        digits.count > 0 && was_float && (digits.last_place > 0 || fabs((double)integer) >= 0x1p53);
    if (may_be_rounded && !style->accepts_rounded)
        return cell_reject(cell_ask(style, "--accept-rounded", error), text,
                           "may have been rounded: save the column with all its digits, or add "
                           "--accept-rounded to store %lld",
                           (long long)integer);
    mp_write_integer(out, integer);
    return ERROR_OK;
}
