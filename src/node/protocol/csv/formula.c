/* See formula.h. */
#include "node/protocol/csv/formula.h"

#include "base/text.h"

static bool is_break(uint8_t byte)
{
    return byte == ';' || byte == '\t' || byte == '\r' || byte == '\n';
}

/* Returns the first byte that a spreadsheet could not drop, or 0. Apostrophes are skipped too, so
 * that adding one does not change the result. */
static uint8_t first_sign(struct slice text)
{
    for (size_t i = 0; i < text.size; i++) {
        const uint8_t byte = text.data[i];
        if (byte != '\'' && byte != '"' && byte != ' ' && byte != 0) return byte;
    }
    return 0;
}

/* Apostrophes are skipped here too. */
static bool is_negative_decimal(struct slice text)
{
    while (slice_take_prefix(&text, "'"))
        continue;
    if (!slice_take_prefix(&text, "-") || take_digits(&text).size == 0) return false;
    if (slice_take_prefix(&text, ".") && take_digits(&text).size == 0) return false;
    return text.size == 0;
}

bool cell_looks_like_formula(struct slice text)
{
    const uint8_t sign = first_sign(text);
    return sign != 0 && strchr("=+-@\t\r", sign) != NULL && !is_negative_decimal(text);
}

/* A parenthesis calls a function, and a bar calls another program through DDE. */
static bool is_inner_formula(struct slice part)
{
    return cell_looks_like_formula(part) &&
           (first_sign(part) == '=' || memchr(part.data, '(', part.size) ||
            memchr(part.data, '|', part.size));
}

/* Takes the part at `*at` with the break that ends it, and returns true if it is a formula. */
static bool take_part(struct slice text, size_t *at, struct slice *part)
{
    const size_t start = *at;
    size_t end = start;
    while (end < text.size && !is_break(text.data[end]))
        end++;
    *at = end < text.size ? end + 1 : end;
    *part = slice_of(text.data + start, *at - start);
    return start == 0 ? cell_looks_like_formula(*part)
                      : is_inner_formula(slice_of(part->data, end - start));
}

bool cell_add_apostrophes(struct slice text, struct buffer *out)
{
    const size_t plain_size = out->size + text.size;
    struct slice part;
    for (size_t at = 0; at < text.size;) {
        if (take_part(text, &at, &part)) buffer_append_byte(out, '\'');
        buffer_append_slice(out, part);
    }
    return out->size > plain_size;
}

bool cell_has_apostrophes(struct slice text)
{
    if (text.size == 0 || memchr(text.data, '\'', text.size) == NULL) return false;
    struct slice part;
    for (size_t at = 0; at < text.size;) {
        if (take_part(text, &at, &part) && part.data[0] == '\'') return true;
    }
    return false;
}

void cell_remove_apostrophes(struct slice text, struct buffer *out)
{
    struct slice part;
    for (size_t at = 0; at < text.size;) {
        if (take_part(text, &at, &part)) slice_take_prefix(&part, "'");
        buffer_append_slice(out, part);
    }
}
