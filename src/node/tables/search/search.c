/* See search.h. The commands of FTS5 are described at https://www.sqlite.org/fts5.html. */
#include "node/tables/search/search.h"

#include "node/tables/internal.h"

/* ---- the statements ----
 *
 * In these templates, @ stands for the table's name, and $ for its tokenizer. A part in braces is
 * repeated for each column of a list, with # for the column's name. Its first letter chooses the
 * list: k for the key, s for the searched columns, and u for the columns of the key that are not
 * searched. */

#define INDEX      "\"@" ROWS_SEARCH_SUFFIX "\""
#define OWN(part)  "\"_search:@:" part "\""
#define KEYS       OWN("keys")
#define CONTENT    OWN("content")
#define QUEUE      OWN("queue")
#define ON_INSERT  OWN("insert")
#define ON_UPDATE  OWN("update")
#define ON_DELETE  OWN("delete")
#define KEYS_INDEX OWN("index")

/* The columns of KEYS have no type. The + keeps a value's affinity from ruling out their index. */
#define OLD_KEY     " FROM " KEYS " WHERE 1{k AND # = +old.#};"
#define NEW_KEY     " FROM " KEYS " WHERE 1{k AND # = +new.#};"
#define ENQUEUE_OLD "INSERT INTO " QUEUE " SELECT 'delete', _id{s, old.#}" OLD_KEY
#define ENQUEUE_NEW "INSERT INTO " QUEUE " SELECT NULL, _id{s, new.#}" NEW_KEY

/* FTS5 keeps changes in memory until a savepoint or the commit, and sql_commit must see all pages
 * before it commits. */
#define FLUSH "SAVEPOINT search; RELEASE search;"

#define REBUILD "INSERT INTO " INDEX " (" INDEX ") VALUES ('rebuild'); DELETE FROM " QUEUE ";" FLUSH

#define CREATE_INDEX \
    "CREATE VIRTUAL TABLE " INDEX " USING fts5({s#, }{u# UNINDEXED, }content = " CONTENT "," \
    " content_rowid = _id, tokenize = \"$\");"

static const char create_template[] =
    "CREATE TABLE " KEYS " (_id INTEGER PRIMARY KEY{k, #});"
    "INSERT INTO " KEYS " SELECT NULL{k, #} FROM \"@\";"
    "CREATE INDEX " KEYS_INDEX " ON " KEYS " ({k#, }_id);"
    "CREATE TABLE " QUEUE " (_command, _id{s, #});"
    "CREATE VIEW " CONTENT " AS SELECT _id{s, t.# AS #}{u, t.# AS #}"
    " FROM " KEYS " AS k CROSS JOIN \"@\" AS t WHERE 1{k AND t.# = k.#};" CREATE_INDEX
    "CREATE TRIGGER " ON_INSERT " AFTER INSERT ON \"@\""
    " BEGIN INSERT INTO " KEYS " VALUES (NULL{k, new.#});" ENQUEUE_NEW "END;"
    "CREATE TRIGGER " ON_UPDATE " AFTER UPDATE ON \"@\" WHEN 0{s OR old.# IS NOT new.#}"
    " BEGIN " ENQUEUE_OLD ENQUEUE_NEW "END;"
    "CREATE TRIGGER " ON_DELETE " AFTER DELETE ON \"@\""
    " BEGIN " ENQUEUE_OLD "DELETE" OLD_KEY "END;" REBUILD;

static const char drop_template[] =
    "DROP TRIGGER " ON_INSERT "; DROP TRIGGER " ON_UPDATE "; DROP TRIGGER " ON_DELETE ";"
    "DROP TABLE " INDEX "; DROP VIEW " CONTENT "; DROP TABLE " QUEUE "; DROP TABLE " KEYS ";";

static const char replace_template[] = "DROP TABLE " INDEX ";" CREATE_INDEX REBUILD;

static const char apply_template[] =
    "INSERT INTO " INDEX " (" INDEX ", rowid{s, #}) SELECT * FROM " QUEUE " ORDER BY _id, rowid;"
    "DELETE FROM " QUEUE ";" FLUSH;

static const char clear_template[] = "INSERT INTO " INDEX " (" INDEX ") VALUES ('delete-all');"
                                     "INSERT INTO " QUEUE " (_command) VALUES ('rebuild');" FLUSH;

enum work { WORK_NONE, WORK_APPLY, WORK_REBUILD };
static const char work_template[] =
    "SELECT 1 + (_command IS 'rebuild') FROM " QUEUE " ORDER BY rowid LIMIT 1";

/* A row of the second table takes about 16 bytes. */
static const char size_template[] =
    " + (SELECT total(length(block)) FROM \"@" ROWS_SEARCH_SUFFIX "_data\")"
    " + (SELECT 16 * count(*) FROM \"@" ROWS_SEARCH_SUFFIX "_docsize\")";

static bool is_searched(const struct sql_table *table, struct slice column)
{
    struct slice name;
    for (struct mp_reader names = table->search; mp_read_string(&names, &name);) {
        if (slice_equal(name, column)) return true;
    }
    return false;
}

static void expand_column(struct buffer *sql, const char *part, struct slice column)
{
    for (; *part != '}'; part++) {
        if (*part == '#')
            buffer_append_format(sql, NAME, SLICE_PRINTF(column));
        else
            buffer_append_byte(sql, (uint8_t)*part);
    }
}

static void expand_list(struct buffer *sql, char list, const char *part,
                        const struct sql_table *table)
{
    struct slice name;
    for (struct mp_reader names = table->search; list == 's' && mp_read_string(&names, &name);)
        expand_column(sql, part, name);
    for (uint32_t i = 0; list != 's' && i < table->key_count; i++) {
        name = table->columns[table->key[i]].name;
        if (list == 'k' || !is_searched(table, name)) expand_column(sql, part, name);
    }
}

/* Appends a template's statements, or nothing if the table is null or has no search index. */
static void expand(struct buffer *sql, const char *text, const struct sql_table *table)
{
    if (table == NULL || table->search.at == table->search.end) return;
    for (; *text != 0; text++) {
        if (*text == '@') {
            buffer_append_slice(sql, table->name);
        } else if (*text == '$') {
            sql_words_write_tokenizer(sql, table->tokenizer);
        } else if (*text == '{') {
            expand_list(sql, text[1], text + 2, table);
            text += strcspn(text, "}");
        } else {
            buffer_append_byte(sql, (uint8_t)*text);
        }
    }
}

static void expand_for_all(struct buffer *sql, const char *text, struct slice schema)
{
    struct buffer tables = {0};
    rows_parse_schema(schema, &tables);
    FOR_EACH_TABLE (table, &tables)
        expand(sql, text, table);
    buffer_deinit(&tables);
}

static int execute_and_free(sqlite3 *db, struct buffer *sql)
{
    buffer_append_byte(sql, 0);
    const int result = sql_execute(db, (const char *)sql->data);
    buffer_deinit(sql);
    return result;
}

/* ---- changing the schema ---- */

/* Expands a template for each table of `own` whose search index is not the same in `other`. A
 * table that is rewritten in another layout loses its triggers, so its index counts as changed. */
static void expand_for_changed(struct buffer *sql, const char *text, const struct buffer *own,
                               const struct buffer *other)
{
    FOR_EACH_TABLE (table, own) {
        struct buffer here = {0}, there = {0};
        const struct sql_table *match = rows_match_table(own, table, other);
        expand(&here, create_template, table);
        if (match != NULL && match->has_large_rows == table->has_large_rows)
            expand(&there, create_template, match);
        if (!slice_equal(buffer_slice(&here), buffer_slice(&there))) expand(sql, text, table);
        buffer_deinit(&here);
        buffer_deinit(&there);
    }
}

void sql_search_write_drops(struct buffer *sql, const struct buffer *before,
                            const struct buffer *after)
{
    expand_for_changed(sql, drop_template, before, after);
}

void sql_search_write_creates(struct buffer *sql, const struct buffer *before,
                              const struct buffer *after)
{
    expand_for_changed(sql, create_template, after, before);
}

int sql_search_make_portable(sqlite3 *db, struct slice schema)
{
    struct buffer tables = {0}, sql = {0};
    rows_parse_schema(schema, &tables);
    FOR_EACH_TABLE (table, &tables) {
        if (table->tokenizer != TOKENIZER_UNACCENTED) continue;
        struct sql_table portable = *table;
        portable.tokenizer = TOKENIZER_PORTABLE;
        expand(&sql, replace_template, &portable);
    }
    buffer_deinit(&tables);
    return execute_and_free(db, &sql);
}

/* This is cheaper than parsing the schema. */
static bool has_search(struct slice schema)
{
    struct mp_reader tables = mp_reader_of(schema);
    struct slice name, table;
    mp_read_map(&tables, &(uint32_t){0});
    while (mp_read_string(&tables, &name) && mp_skip(&tables, &table)) {
        if (mp_map_get(table, "search", &(struct slice){0})) return true;
    }
    return false;
}

bool sql_search_is_supported(struct slice schema)
{
    return !has_search(schema) || sqlite3_compileoption_used("ENABLE_FTS5");
}

/* ---- changing the words ---- */

static int update_table(sqlite3 *db, const struct sql_table *table)
{
    struct buffer query = {0}, sql = {0};
    uint64_t work = WORK_NONE;
    expand(&query, work_template, table);
    if (query.size == 0) return SQLITE_OK;
    buffer_append_byte(&query, 0);
    const int result = sql_read_number(db, (const char *)query.data, &work);
    buffer_deinit(&query);
    if (result != SQLITE_OK || work == WORK_NONE) return result;
    expand(&sql, work == WORK_REBUILD ? REBUILD : apply_template, table);
    return execute_and_free(db, &sql);
}

int sql_search_update(sqlite3 *db, const struct buffer *tables)
{
    int result = SQLITE_OK;
    const struct sql_table *table;
    for (size_t i = 0; result == SQLITE_OK && (table = rows_table_at(tables, i)) != NULL; i++)
        result = update_table(db, table);
    return result;
}

void sql_search_write_rebuilds(struct buffer *sql, struct slice schema)
{
    expand_for_all(sql, REBUILD, schema);
}

int sql_search_measure(sqlite3 *db, struct slice schema, uint64_t *bytes)
{
    struct buffer query = {0};
    buffer_append_text(&query, "SELECT 0");
    expand_for_all(&query, size_template, schema);
    buffer_append_byte(&query, 0);
    const int result = sql_read_number(db, (const char *)query.data, bytes);
    buffer_deinit(&query);
    return result;
}

int sql_search_clear(sqlite3 *db)
{
    struct sql_connection file = {0};
    struct buffer sql = {0};
    const int result = sql_read_position(db, &(struct sql_position){0}, &file);
    if (result != SQLITE_OK) return result;
    expand_for_all(&sql, clear_template, buffer_slice(&file.schema));
    sql_disconnect(&file);
    return execute_and_free(db, &sql);
}

static bool has_column(sqlite3 *db, const char *table, const char *column)
{
    return sqlite3_table_column_metadata(db, NULL, table, column, NULL, NULL, NULL, NULL, NULL) ==
           SQLITE_OK;
}

static bool has_word(struct slice sql, const char *wanted)
{
    char word[ROWS_NAME_MAX];
    for (size_t at = 0; sql_next_word(sql, &at, word);)
        if (sqlite3_stricmp(word, wanted) == 0) return true;
    return false;
}

/* SQLite has no code for this error. Its text ends with `column`, `alias.column` or, followed by a
 * hint, `"column"`. */
void sql_search_advise_join(sqlite3 *db, struct slice sql, struct error *error)
{
    static const char missing[] = "no such column: ";
    if (strncmp(error->text, missing, strlen(missing)) != 0) return;
    const struct error cause = *error;
    const char *name = cause.text + strlen(missing), *dot = strrchr(name, '.');
    char column[ROWS_NAME_MAX], word[ROWS_NAME_MAX], table[ROWS_NAME_MAX];
    if (!sql_next_word(slice_text(dot ? dot : name), &(size_t){0}, column)) return;
    for (size_t at = 0; sql_next_word(sql, &at, word);) {
        sqlite3_snprintf(sizeof table, table, "%.*s", SLICE_PRINTF(sql_searched_table(word)));
        if (!has_column(db, table, column) || has_column(db, word, column)) continue;
        if (has_word(sql, table)) continue; /* The table is joined, so the mistake is an alias. */
        error_set(error, cause.code,
                  "%s. %s has only the key, the searched columns and rank: add JOIN %s USING "
                  "(its key), and read %s.%s",
                  cause.text, word, table, table, column);
        return;
    }
}
