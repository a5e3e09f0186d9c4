/* The readers that cell_read (cells.h) chooses from. They take a trimmed text that is not empty,
 * and work like cell_read. */
#ifndef MOONCLAVE_TOOLS_BINDINGS_CELLS_INTERNAL_H
#define MOONCLAVE_TOOLS_BINDINGS_CELLS_INTERNAL_H

#include "base/text.h"
#include "tools/bindings/cells/cells.h"

#define NO_BREAK_SPACE        "\xc2\xa0"
#define NARROW_NO_BREAK_SPACE "\xe2\x80\xaf"

/* Advances *text past a space of the kinds that locales put into numbers and times. */
static inline bool take_space(struct slice *text)
{
    return slice_take_prefix(text, " ") || slice_take_prefix(text, NO_BREAK_SPACE) ||
           slice_take_prefix(text, NARROW_NO_BREAK_SPACE);
}

/* numbers.c */
enum error_code cell_read_integer(const struct cell_style *style, struct slice text,
                                  struct buffer *out, struct error *error);
enum error_code cell_read_number(const struct cell_style *style, struct slice text,
                                 struct buffer *out, struct error *error);
/* Fails if `value`, the float that is nearest to `number`, lacks some of its digits, and the style
 * does not accept that. The error quotes `text`. */
enum error_code cell_check_digits(const struct cell_style *style, double value, struct slice number,
                                  struct slice text, struct error *error);

/* times.c */
bool cell_begins_with_date(struct slice text);
enum error_code cell_read_time(const struct cell_style *style, struct slice text,
                               struct buffer *out, struct error *error);

#endif
