/*
 * Converts a float to decimal text. This header is included from both C and C++.
 */
#ifndef MOONCLAVE_REPLICATED_CODECS_FLOAT_TEXT_H
#define MOONCLAVE_REPLICATED_CODECS_FLOAT_TEXT_H

#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Writes a finite number as printf does in the C locale, with the first of the formats "%.15g",
 * "%.16g" and "%.17g" that gives the same number when it is read. The text ends with a zero byte,
 * and `capacity` must be at least 25. */
void float_text_write(char *text, size_t capacity, double number);

#ifdef __cplusplus
}
#endif

#endif
