/* Text as editors and shells leave it: with a byte order mark, or with white space around it. */
#ifndef MOONCLAVE_BASE_TEXT_H
#define MOONCLAVE_BASE_TEXT_H

#include "base/buffer.h"

#include <ctype.h>

#define TEXT_BYTE_ORDER_MARK "\xef\xbb\xbf"

/* Returns the text without a byte order mark, and without white space at either end. */
static inline struct slice text_trim(struct slice text)
{
    slice_take_prefix(&text, TEXT_BYTE_ORDER_MARK);
    while (text.size > 0 && isspace(text.data[0]))
        text = slice_from(text, 1);
    while (text.size > 0 && isspace(text.data[text.size - 1]))
        text.size--;
    return text;
}

/* Returns true for the UTF-16 that PowerShell's `>` writes, so that an error can name it. Random
 * bytes do not pass, because the first three characters must be Latin. */
static inline bool text_is_utf16(struct slice text)
{
    return slice_take_prefix(&text, "\xff\xfe") && text.size >= 6 &&
           (text.data[1] | text.data[3] | text.data[5]) == 0;
}

static inline bool begins_with_digit(struct slice text)
{
    return text.size > 0 && text.data[0] >= '0' && text.data[0] <= '9';
}

/* Advances *text past its leading digits, and returns them. */
static inline struct slice take_digits(struct slice *text)
{
    const struct slice whole = *text;
    while (begins_with_digit(*text))
        *text = slice_from(*text, 1);
    return slice_of(whole.data, whole.size - text->size);
}

#endif
