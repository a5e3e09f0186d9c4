/* Parses a schema, and handles the values of its columns. schema.h describes the formats. */
#include "replicated/rows/schema.h"

#include <assert.h>
#include <math.h>

/* ---- types ---- */

static bool write_boolean(struct buffer *out, struct mp_item value)
{
    if (value.type != MP_BOOLEAN) return false;
    mp_write_boolean(out, value.boolean);
    return true;
}

static bool write_bytes(struct buffer *out, struct mp_item value)
{
    if (value.type != MP_STRING) return false;
    mp_write_string(out, value.string);
    return true;
}

/* As in arguments, 10.0 counts as 10, but a float from 2^53 on may have been rounded. */
static bool write_integer(struct buffer *out, struct mp_item value)
{
    const bool is_whole = value.type == MP_FLOAT && floor(value.number) == value.number &&
                          fabs(value.number) < 0x1p53;
    if (value.type != MP_INTEGER && !is_whole) return false;
    mp_write_integer(out, is_whole ? (int64_t)value.number : value.integer);
    return true;
}

/* SQLite would store NaN as NULL, and JSON has no infinity. */
bool rows_is_unfit_number(struct mp_item value)
{
    const int64_t exact_max = INT64_C(1) << 53;
    if (value.type == MP_INTEGER) return value.integer < -exact_max || value.integer > exact_max;
    return value.type == MP_FLOAT && !isfinite(value.number);
}

/* SQLite would store -0.0 as 0.0. */
static bool write_number(struct buffer *out, struct mp_item value)
{
    if ((value.type != MP_INTEGER && value.type != MP_FLOAT) || rows_is_unfit_number(value))
        return false;
    double number = value.type == MP_INTEGER ? (double)value.integer : value.number;
    mp_write_float(out, number == 0 ? 0.0 : number);
    return true;
}

/* The text functions of SQLite stop at a zero byte. */
bool rows_is_binary_string(struct mp_item value)
{
    return value.type == MP_STRING &&
           (memchr(value.string.data, 0, value.string.size) || !utf8_valid(value.string));
}

static bool write_string(struct buffer *out, struct mp_item value)
{
    if (value.type != MP_STRING || rows_is_binary_string(value)) return false;
    mp_write_string_head(out, (uint32_t)value.string.size, true);
    buffer_append_slice(out, value.string);
    return true;
}

static const struct sql_type types[] = {
    {"boolean", "true or false", write_boolean},
    {"bytes", "a string", write_bytes},
    {"integer", "an integer", write_integer},
    {"number", "a finite number that a float holds exactly", write_number},
    {"string", "a string of UTF-8 without a zero byte", write_string},
};

/* ---- tables ---- */

struct sql_table *rows_table_at(const struct buffer *tables, size_t position)
{
    const size_t at = position * sizeof(struct sql_table);
    return at < tables->size ? (void *)(tables->data + at) : NULL;
}

struct sql_table *rows_find_table(const struct buffer *tables, struct slice name)
{
    FOR_EACH_TABLE (table, tables) {
        if (slice_equal(table->name, name)) return table;
    }
    return NULL;
}

uint32_t rows_find_column(const struct sql_table *table, struct slice name)
{
    uint32_t position = 0;
    while (position < table->column_count && !slice_equal(table->columns[position].name, name))
        position++;
    return position;
}

const struct sql_index *rows_find_index(const struct sql_table *table, struct slice name)
{
    for (uint32_t i = 0; i < table->named_count; i++) {
        if (slice_equal(table->named[i].name, name)) return &table->named[i];
    }
    return NULL;
}

/* Returns the number of columns in the `where` of an index, and a reader of its pairs. */
static uint32_t conditions_of(const struct sql_index *index, struct mp_reader *pairs)
{
    uint32_t count = 0;
    *pairs = mp_reader_of(index->where);
    if (index->where.size > 0) mp_read_map(pairs, &count);
    return count;
}

/* Returns a reader of exactly the elements of a list, which may be missing. */
static struct mp_reader elements_of(struct slice declared, const char *key)
{
    struct slice list;
    if (!mp_map_get(declared, key, &list)) return (struct mp_reader){0};
    struct mp_reader elements = mp_reader_of(list);
    mp_read_array(&elements, &(uint32_t){0});
    return elements;
}

static struct sql_index index_of(const struct sql_table *table, struct slice declared)
{
    struct sql_index index = {.unique = mp_is_true(declared, "unique"),
                              .was_unique = mp_is_true(declared, "was_unique"),
                              .ignore_case = mp_is_true(declared, "ignore_case")};
    struct mp_reader list;
    struct slice name;
    (void)mp_get_string(declared, "name", &index.name);
    (void)mp_map_get(declared, "where", &index.where);
    index.column_count = mp_get_array(declared, "columns", &list);
    assert(index.column_count <= ROWS_KEY_MAX);
    for (uint32_t i = 0; i < index.column_count && mp_read_string(&list, &name); i++)
        index.columns[i] = (uint16_t)rows_find_column(table, name);
    return index;
}

static void add_table(struct buffer *tables, struct slice name, struct slice declared)
{
    struct sql_table table = {.name = name,
                              .is_dormant = mp_is_true(declared, "dormant"),
                              .has_large_rows = mp_is_true(declared, "large_rows"),
                              .former_names = elements_of(declared, "renamed_from"),
                              .indexes = elements_of(declared, "indexes"),
                              .search = elements_of(declared, "search")};
    struct mp_reader list;
    struct slice item, type, action;
    if (mp_get_string(declared, "tokenizer", &item))
        table.tokenizer = slice_is(item, "unaccented") ? TOKENIZER_UNACCENTED : TOKENIZER_SYMBOLS;
    (void)mp_get_u64(declared, "keep_ms", &table.keep_ms);
    if (mp_map_get(declared, "deletions", &item)) {
        (void)mp_get_string(item, "table", &table.deletions_of);
        table.copied = elements_of(item, "columns");
    }

    table.column_count = mp_get_array(declared, "columns", &list);
    assert(table.column_count <= ROWS_COLUMNS_MAX);
    for (uint32_t i = 0; i < table.column_count && mp_skip(&list, &item); i++) {
        struct sql_column *column = &table.columns[i];
        *column = (struct sql_column){.type = types, .optional = mp_is_true(item, "optional")};
        (void)mp_get_string(item, "name", &column->name), (void)mp_get_string(item, "type", &type);
        (void)mp_map_get(item, "default", &column->initial);
        (void)mp_get_string(item, "references", &column->references);
        if (mp_get_string(item, "on_delete", &action)) {
            column->cascades = slice_is(action, "cascade");
            column->sets_null = slice_is(action, "set_null");
        }

        column->former_names = elements_of(item, "renamed_from");
        table.dormant_count += column->name.size > 0 && column->name.data[0] == '_';
        column->is_computed = mp_is_true(item, "computed");
        column->is_filled =
            mp_is_true(item, "fill") || (column->is_computed && !mp_is_true(declared, "dormant"));
        column->fill_from = elements_of(item, "fill_from");
        table.has_fills |= column->is_filled;
        table.has_documents |= mp_get_string(item, "json", &column->json);
        while (!slice_is(type, column->type->name))
            column->type++;
    }

    table.key_count = mp_get_array(declared, "key", &list);
    for (uint32_t i = 0; i < table.key_count && mp_read_string(&list, &item); i++)
        table.key[i] = (uint16_t)rows_find_column(&table, item);

    table.named_count = mp_get_array(declared, "named_indexes", &list);
    assert(table.named_count <= ROWS_INDEXES_MAX);
    for (uint32_t i = 0; i < table.named_count && mp_skip(&list, &item); i++)
        table.named[i] = index_of(&table, item);

    buffer_append(tables, &table, sizeof table);
}

void rows_parse_schema(struct slice schema, struct buffer *tables)
{
    struct mp_reader reader = mp_reader_of(schema);
    mp_read_map(&reader, &(uint32_t){0});
    for (struct slice name, declared;
         mp_read_string(&reader, &name) && mp_skip(&reader, &declared);)
        add_table(tables, name, declared);
}

/* ---- renames ---- */

static bool has_name(struct slice name, struct mp_reader former_names, struct slice wanted)
{
    do {
        if (slice_equal(name, wanted)) return true;
    } while (mp_read_string(&former_names, &name));
    return false;
}

static bool share_name(struct slice name, struct mp_reader former_names, struct slice other,
                       struct mp_reader other_former_names)
{
    do {
        if (has_name(other, other_former_names, name)) return true;
    } while (mp_read_string(&former_names, &name));
    return false;
}

struct sql_table *rows_match_table(const struct buffer *own, const struct sql_table *table,
                                   const struct buffer *other)
{
    struct sql_table *match = rows_find_table(other, table->name);
    if (match != NULL) return match;
    for (size_t i = 0; (match = rows_table_at(other, i)) != NULL; i++) {
        if (share_name(table->name, table->former_names, match->name, match->former_names) &&
            rows_find_table(own, match->name) == NULL)
            break;
    }
    return match;
}

uint32_t rows_match_column(const struct sql_table *own, uint32_t position,
                           const struct sql_table *other)
{
    assert(position < own->column_count);
    const struct sql_column *column = &own->columns[position];
    uint32_t found = rows_find_column(other, column->name);
    if (found < other->column_count) return found;
    for (found = 0; found < other->column_count; found++) {
        const struct sql_column *match = &other->columns[found];
        if (share_name(column->name, column->former_names, match->name, match->former_names) &&
            rows_find_column(own, match->name) == own->column_count)
            break;
    }
    return found;
}

static bool has_condition(const struct sql_table *table, const struct sql_index *index,
                          uint32_t position, struct slice wanted)
{
    struct mp_reader pairs;
    struct slice name, values;
    for (uint32_t left = conditions_of(index, &pairs);
         left > 0 && mp_read_string(&pairs, &name) && mp_skip(&pairs, &values); left--) {
        if (rows_find_column(table, name) == position) return slice_equal(values, wanted);
    }
    return false;
}

static bool have_same_contents(const struct sql_table *own, const struct sql_index *index,
                               const struct sql_table *other, const struct sql_index *match)
{
    struct mp_reader pairs, other_pairs;
    struct slice name, values;
    uint32_t left = conditions_of(index, &pairs);
    if (index->column_count != match->column_count || index->ignore_case != match->ignore_case ||
        left != conditions_of(match, &other_pairs))
        return false;

    /* A dormant column that returns with a default changes the contents of its index, because that
     * default replaces its NULLs. */
    for (uint32_t i = 0; i < index->column_count; i++) {
        const uint32_t column = index->columns[i], earlier = match->columns[i];
        if (rows_match_column(own, column, other) != earlier ||
            rows_gets_default(&other->columns[earlier], &own->columns[column]))
            return false;
    }

    for (; left > 0 && mp_read_string(&pairs, &name) && mp_skip(&pairs, &values); left--) {
        const uint32_t position = rows_match_column(own, rows_find_column(own, name), other);
        if (!has_condition(other, match, position, values)) return false;
    }
    return true;
}

const struct sql_index *rows_match_index(const struct sql_table *own, const struct sql_index *index,
                                         const struct sql_table *earlier)
{
    for (uint32_t i = 0; i < earlier->named_count; i++) {
        if (have_same_contents(own, index, earlier, &earlier->named[i])) return &earlier->named[i];
    }
    return NULL;
}

/* ---- rows ---- */

bool row_is_whole(const struct sql_table *table, struct slice row)
{
    struct mp_reader reader = mp_reader_of(row);
    for (uint32_t i = 0; i < 2 + table->column_count; i++) {
        struct mp_item value;
        if (!mp_read(&reader, &value) || value.type == MP_ARRAY || value.type == MP_MAP)
            return false;
    }
    return mp_at_end(&reader);
}

void row_values(const struct sql_table *table, struct slice row, struct mp_item *values)
{
    struct mp_reader reader = mp_reader_of(row);
    bool whole = mp_read(&reader, values) && mp_read(&reader, values); /* `_index` and `_number` */
    for (uint32_t i = 0; i < table->column_count; i++)
        whole = whole && mp_read(&reader, &values[i]);
    assert(whole);
}

static bool satisfies(struct mp_item value, struct slice condition)
{
    struct mp_reader reader = mp_reader_of(condition);
    if (!mp_read_array(&reader, &(uint32_t){0})) {
        struct slice excluded;
        if (!mp_map_get(condition, "except", &excluded)) return value.type == MP_NIL;
        return value.type != MP_NIL && !satisfies(value, excluded);
    }
    for (struct mp_item item; mp_read(&reader, &item) && item.type == value.type;) {
        if (item.type == MP_STRING && slice_equal(item.string, value.string)) return true;
        if (item.type == MP_INTEGER && item.integer == value.integer) return true;
        if (item.type == MP_FLOAT && item.number == value.number) return true;
        if (item.type == MP_BOOLEAN && item.boolean == value.boolean) return true;
    }
    return false;
}

bool index_has_row(const struct sql_table *table, const struct sql_index *index,
                   const struct mp_item *values)
{
    struct mp_reader pairs;
    struct slice name, condition;
    for (uint32_t left = conditions_of(index, &pairs);
         left > 0 && mp_read_string(&pairs, &name) && mp_skip(&pairs, &condition); left--) {
        if (!satisfies(values[rows_find_column(table, name)], condition)) return false;
    }
    return true;
}

bool index_selects_values(const struct sql_index *index)
{
    struct mp_reader pairs;
    struct slice condition;
    for (uint32_t left = conditions_of(index, &pairs);
         left > 0 && mp_skip(&pairs, NULL) && mp_skip(&pairs, &condition); left--) {
        if (!mp_map_get(condition, "except", &(struct slice){0})) return true;
    }
    return false;
}

void row_convert(struct buffer *out, struct slice row, const struct sql_table *from,
                 const struct sql_table *to)
{
    struct slice values[2 + ROWS_COLUMNS_MAX] = {0};
    struct mp_reader reader = mp_reader_of(row);
    for (uint32_t i = 0; i < 2 + from->column_count; i++)
        mp_skip(&reader, &values[i]);
    buffer_append(out, row.data, values[0].size + values[1].size);
    for (uint32_t i = 0; i < to->column_count; i++) {
        const struct sql_column *column = &to->columns[i];
        const uint32_t position = rows_match_column(to, i, from);
        struct slice value = position < from->column_count ? values[2 + position] : column->initial;
        if (position < from->column_count && rows_gets_default(&from->columns[position], column)) {
            struct mp_item item;
            mp_read(&(struct mp_reader){value.data, value.data + value.size}, &item);
            if (item.type == MP_NIL) value = column->initial;
        }
        value.size > 0 ? mp_write_raw(out, value) : mp_write_nil(out);
    }
}

bool sql_next_word(struct slice sql, size_t *at, char word[ROWS_NAME_MAX])
{
    size_t size = 0;
    for (; *at < sql.size; ++*at) {
        const uint8_t given = sql.data[*at];
        const int byte = given >= 'A' && given <= 'Z' ? given - 'A' + 'a' : given;
        const bool is_in_word =
            (byte >= 'a' && byte <= 'z') || (byte >= '0' && byte <= '9') || byte == '_';
        if (!is_in_word && size > 0) break;
        if (is_in_word && size < ROWS_NAME_MAX - 1) word[size++] = (char)byte;
    }
    word[size] = 0;
    return size > 0;
}

struct slice sql_searched_table(const char *word)
{
    struct slice table = slice_text(word);
    const size_t size = table.size, suffix = strlen(ROWS_SEARCH_SUFFIX);
    for (size_t at = 0; at + suffix <= size; at++) {
        const bool ends = at + suffix == size || word[at + suffix] == '_';
        if (ends && memcmp(word + at, ROWS_SEARCH_SUFFIX, suffix) == 0) table.size = at;
    }
    return table;
}
