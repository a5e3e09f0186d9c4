/* The tables that have unwritten changes. See unwritten.h. */
#include "node/tables/control/unwritten.h"

#include "base/memory.h"

void unwritten_deinit(struct rows_unwritten *unwritten)
{
    memory_free(unwritten->tables);
    *unwritten = (struct rows_unwritten){0};
}

static struct unwritten_table *find(const struct rows_unwritten *unwritten, struct slice name)
{
    for (size_t i = 0; i < unwritten->count; i++) {
        if (slice_is(name, unwritten->tables[i].name)) return &unwritten->tables[i];
    }
    return NULL;
}

static struct unwritten_table *find_or_add(struct rows_unwritten *unwritten, struct slice name)
{
    struct unwritten_table *table = find(unwritten, name);
    if (table != NULL) return table;
    unwritten->tables =
        memory_grow(unwritten->tables, unwritten->count, &unwritten->capacity, sizeof *table);
    table = &unwritten->tables[unwritten->count++];
    *table = (struct unwritten_table){0};
    slice_to_text(name, table->name, sizeof table->name);
    return table;
}

/* Returns true if two declarations of a table differ in this key. One of them may be empty. */
static bool differ_in(struct slice one, struct slice other, const char *key)
{
    struct slice first, second;
    if (!mp_map_get(one, key, &first)) first = (struct slice){0};
    if (!mp_map_get(other, key, &second)) second = (struct slice){0};
    return !slice_equal(first, second);
}

/* Marks the tables of `schema` that the other schema lacks, or declares differently. */
static void add_differences(struct rows_unwritten *unwritten, uint64_t index, struct slice schema,
                            struct slice other)
{
    struct mp_reader tables = mp_reader_of(schema);
    struct slice name, declared, otherwise;
    mp_read_map(&tables, &(uint32_t){0});
    while (mp_read_string(&tables, &name) && mp_skip(&tables, &declared)) {
        struct unwritten_table *table = find_or_add(unwritten, name);
        if (!mp_map_get(other, table->name, &otherwise)) otherwise = (struct slice){0};
        if (differ_in(declared, otherwise, "columns")) table->changed = table->altered = index;
        if (differ_in(declared, otherwise, "search")) table->altered = index;
        if (differ_in(declared, otherwise, "tokenizer")) table->altered = index;
        if (differ_in(declared, otherwise, "indexes")) table->altered = index;
        if (differ_in(declared, otherwise, "named_indexes")) table->altered = index;
    }
}

uint64_t unwritten_add(struct rows_unwritten *unwritten, uint64_t index, struct slice changes,
                       struct slice replaced)
{
    struct row_change change;
    for (struct mp_reader reader = mp_reader_of(changes); change_read(&reader, &change);) {
        if (change.kind != ROWS_SCHEMA) {
            find_or_add(unwritten, change.table)->changed = index;
        } else if (replaced.size == 0) {
            unwritten->all_changed = index;
        } else {
            add_differences(unwritten, index, change.values, replaced);
            add_differences(unwritten, index, replaced, change.values);
        }
    }

    uint64_t set = unwritten->all_changed == index ? UINT64_MAX : 0;
    for (size_t i = 0; i < unwritten->count; i++) {
        const struct unwritten_table *table = &unwritten->tables[i];
        if (table->changed == index) set |= sql_bit(slice_text(table->name));
    }
    return set;
}

void unwritten_forget(struct rows_unwritten *unwritten, uint64_t written)
{
    for (size_t i = unwritten->count; i-- > 0;) {
        struct unwritten_table *table = &unwritten->tables[i];
        if (table->changed <= written && table->altered <= written)
            *table = unwritten->tables[--unwritten->count];
    }
}

/* Returns true for a word with which a statement can see more than the rows of the app's tables,
 * such as their SQL indexes, or the node's own tables. */
static bool shows_file(const char *word)
{
    if (word[0] == '_' && word[1] != 0)
        return !slice_is_listed(slice_text(word), "_index, _number");
    return strncmp(word, "sqlite_", 7) == 0 || strncmp(word, "pragma_", 7) == 0 ||
           slice_is_listed(slice_text(word), "explain, indexed");
}

/* A statement reads only tables that it names, or whose search index it names. A word that is not
 * meant as a table only makes the SELECT wait longer. */
uint64_t unwritten_needed(const struct rows_unwritten *unwritten, struct slice sql,
                          uint64_t applied)
{
    uint64_t needed = unwritten->all_changed;
    char word[ROWS_NAME_MAX];
    for (size_t at = 0; sql_next_word(sql, &at, word);) {
        if (shows_file(word)) return applied;
        const struct unwritten_table *table = find(unwritten, slice_text(word));
        if (table != NULL && table->changed > needed) needed = table->changed;
        const struct slice searched = sql_searched_table(word);
        table = searched.size < strlen(word) ? find(unwritten, searched) : NULL;
        if (table != NULL && table->changed > needed) needed = table->changed;
        if (table != NULL && table->altered > needed) needed = table->altered;
    }
    return needed;
}
