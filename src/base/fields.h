/*
 * Describes the fields of a struct as the rows of a table, for generic code that encodes, decodes
 * or displays the struct. To add a field, add a struct member and a row.
 */
#ifndef MOONCLAVE_BASE_FIELDS_H
#define MOONCLAVE_BASE_FIELDS_H

#include "base/buffer.h"

#include <stddef.h>

enum field_kind {
    FIELD_NUMBER, /* unsigned, of 1, 2, 4 or 8 bytes; also an enum */
    FIELD_BOOLEAN,
    FIELD_TEXT,  /* char[], ended by a zero */
    FIELD_ID,    /* like TEXT, and a valid node id */
    FIELD_BYTES, /* struct slice */
    FIELD_REST,  /* struct slice; in a frame it holds the bytes after the array */
    FIELD_PART,  /* not plain: all code that uses the rows handles it specially */
};

struct field {
    const char *name; /* null ends the rows */
    enum field_kind kind;
    size_t offset, size;
    uint64_t max; /* the largest number allowed; 0: any that fits */
};

/* Initialisers for a row, from the struct's type and the member. */
#define FIELD_SIZE(type, member) sizeof(((type *)0)->member)
#define FIELD_KIND(type, member) \
    _Generic(((type *)0)->member, bool: FIELD_BOOLEAN, char *: FIELD_TEXT, \
             struct slice: FIELD_BYTES, default: FIELD_NUMBER)
#define FIELD_AT(type, member)    .offset = offsetof(type, member), .size = FIELD_SIZE(type, member)
#define FIELD_PLAIN(type, member) FIELD_AT(type, member), .kind = FIELD_KIND(type, member)

/* Returns the value of a NUMBER or BOOLEAN field. */
static inline uint64_t field_get(const struct field *field, const void *object)
{
    const void *at = (const char *)object + field->offset;
    return field->size == 8   ? *(const uint64_t *)at
           : field->size == 4 ? *(const uint32_t *)at
           : field->size == 2 ? *(const uint16_t *)at
                              : *(const uint8_t *)at;
}

/* Sets a NUMBER or BOOLEAN field. Truncates a value that does not fit. */
static inline void field_set(const struct field *field, void *object, uint64_t value)
{
    void *at = (char *)object + field->offset;
    if (field->size == 8)
        *(uint64_t *)at = value;
    else if (field->size == 4)
        *(uint32_t *)at = (uint32_t)value;
    else if (field->size == 2)
        *(uint16_t *)at = (uint16_t)value;
    else
        *(uint8_t *)at = (uint8_t)value;
}

#endif
