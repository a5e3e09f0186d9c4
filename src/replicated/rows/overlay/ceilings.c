/*
 * An insert must know that its key has no row, and most tables get their keys in ascending order.
 * So the overlay may know a table's ceiling, which is at least as high as each key that the table
 * has in the file or in the changes before overlay.mapped. A key above it needs no lookup, and its
 * table need not be in the map.
 *
 * A ceiling only rises, so deletions and rollbacks leave it valid. Only the first bytes of the keys
 * are compared, which bounds its size.
 */
#include "replicated/rows/overlay/internal.h"

struct ceiling {
    bool is_known;
    uint8_t size;
    uint8_t bytes[62]; /* the beginning of a key after the name of its table */
};

static size_t position_of(const struct buffer *tables, const struct sql_table *table)
{
    return (size_t)(table - rows_table_at(tables, 0));
}

static struct slice beginning_of(const struct sql_table *table, struct slice key)
{
    key = slice_from(key, table->name.size + 1);
    const size_t size_max = sizeof((struct ceiling){}.bytes);
    return slice_of(key.data, key.size < size_max ? key.size : size_max);
}

struct ceiling *ceiling_find(const struct overlay *overlay, const struct buffer *tables,
                             const struct sql_table *table)
{
    const size_t position = position_of(tables, table);
    if (position >= COUNT(overlay->ceilings, ceiling)) return nullptr;
    struct ceiling *ceiling = &ITEMS(overlay->ceilings, ceiling)[position];
    return ceiling->is_known ? ceiling : nullptr;
}

struct ceiling *ceiling_add(struct overlay *overlay, const struct buffer *tables,
                            const struct sql_table *table)
{
    const size_t position = position_of(tables, table);
    while (COUNT(overlay->ceilings, ceiling) <= position)
        buffer_append(&overlay->ceilings, &(struct ceiling){}, sizeof(struct ceiling));
    ITEMS(overlay->ceilings, ceiling)[position].is_known = true;
    return ceiling_find(overlay, tables, table);
}

bool ceiling_is_below(const struct ceiling *ceiling, const struct sql_table *table,
                      struct slice key)
{
    return slice_compare(slice_of(ceiling->bytes, ceiling->size), beginning_of(table, key)) < 0;
}

void ceiling_raise(struct ceiling *ceiling, const struct sql_table *table, struct slice key)
{
    if (!ceiling_is_below(ceiling, table, key)) return;
    key = beginning_of(table, key);
    memcpy(ceiling->bytes, key.data, key.size);
    ceiling->size = (uint8_t)key.size;
}
