/* See words.h. Tokenizers are described at https://www.sqlite.org/fts5.html. */
#include "node/tables/search/words.h"

#include "base/memory.h"
#include "node/tables/internal.h"
#include "node/tables/search/characters.h"

#define TEXT_BYTES_MAX 256 /* of the argument of words() and prefixes() */
#define WORDS_MAX      16  /* in their result */

/* The options of the tokenizer. By default it drops combining marks, which are the vowels of Indic
 * scripts. The variation selectors of emoji, U+FE0E and U+FE0F, are marks but belong to no word. */
#define CATEGORIES "L* N* Co Mc Mn"
#define SEPARATORS "\xef\xb8\x8e\xef\xb8\x8f"

/* Sets *api to null after a failure, and if SQLite was built without FTS5. */
static int find_api(sqlite3 *db, fts5_api **api)
{
    sqlite3_stmt *statement;
    *api = NULL;
    if (!sqlite3_compileoption_used("ENABLE_FTS5")) return SQLITE_OK;
    const int result = sqlite3_prepare_v2(db, "SELECT fts5(?)", -1, &statement, NULL);
    if (result != SQLITE_OK) return result;
    sqlite3_bind_pointer(statement, 1, (void *)api, "fts5_api_ptr", NULL);
    sqlite3_step(statement);
    return sqlite3_finalize(statement);
}

/* ---- tokenizers ---- */

void sql_words_write_tokenizer(struct buffer *sql, enum sql_tokenizer kind)
{
    buffer_append_format(
        sql, "%s remove_diacritics %d categories '" CATEGORIES "' separators '" SEPARATORS,
        kind == TOKENIZER_UNACCENTED ? "ignore_accents" : "unicode61",
        kind == TOKENIZER_PORTABLE ? 2 : 0);
    characters_list_symbols(sql);
    buffer_append_byte(sql, '\'');
}

/* An instance of SQLite's tokenizer unicode61, which splits a text and folds its case. */
struct splitter {
    fts5_tokenizer methods;
    Fts5Tokenizer *instance;
};

static int open_splitter(struct splitter *splitter, fts5_api *api, const char **options, int count)
{
    void *data = NULL;
    const int result = api->xFindTokenizer(api, "unicode61", &data, &splitter->methods);
    if (result != SQLITE_OK) return result;
    return splitter->methods.xCreate(data, options, count, &splitter->instance);
}

static int create_unaccented(void *api, const char **options, int count, Fts5Tokenizer **out)
{
    struct splitter *splitter = memory_zero(1, sizeof *splitter);
    const int result = open_splitter(splitter, api, options, count);
    *out = result == SQLITE_OK ? (Fts5Tokenizer *)splitter : NULL;
    if (result != SQLITE_OK) memory_free(splitter);
    return result;
}

static void delete_unaccented(Fts5Tokenizer *tokenizer)
{
    struct splitter *splitter = (struct splitter *)tokenizer;
    splitter->methods.xDelete(splitter->instance);
    memory_free(splitter);
}

typedef int word_callback(void *context, int flags, const char *word, int size, int start, int end);

struct receiver {
    word_callback *call;
    void *context;
    struct buffer word;
};

static int pass_unaccented(void *context, int flags, const char *word, int size, int start, int end)
{
    struct receiver *to = context;
    buffer_clear(&to->word);
    characters_remove_accents(&to->word, slice_of(word, (size_t)size));
    if (to->word.size == 0) return SQLITE_OK;
    return to->call(to->context, flags, (const char *)to->word.data, (int)to->word.size, start,
                    end);
}

static int tokenize_unaccented(Fts5Tokenizer *tokenizer, void *context, int flags, const char *text,
                               int size, word_callback *call)
{
    const struct splitter *splitter = (struct splitter *)tokenizer;
    struct receiver to = {.call = call, .context = context};
    const int result =
        splitter->methods.xTokenize(splitter->instance, &to, flags, text, size, pass_unaccented);
    buffer_deinit(&to.word);
    return result;
}

int sql_words_define_tokenizer(sqlite3 *db)
{
    fts5_tokenizer methods = {create_unaccented, delete_unaccented, tokenize_unaccented};
    fts5_api *api;
    const int result = find_api(db, &api);
    if (api == NULL) return result;
    return api->xCreateTokenizer(api, "ignore_accents", api, &methods, NULL);
}

/* ---- queries ---- */

static int append_word(void *words, int flags, const char *word, int size, int start, int end)
{
    (void)flags, (void)start, (void)end;
    buffer_append(words, word, (size_t)size);
    buffer_append_byte(words, ' ');
    return SQLITE_OK;
}

/* Appends the words of a text in lower case, each followed by spaces. The text is split as the
 * index splits it, so that no word becomes a phrase there. */
static int split_text(sqlite3_context *context, const char *text, int size, struct buffer *words)
{
    const char *options[] = {"remove_diacritics", "0",          "categories",
                             CATEGORIES,          "separators", SEPARATORS};
    struct splitter splitter;
    int result = open_splitter(&splitter, sqlite3_user_data(context), options,
                               sizeof options / sizeof *options);
    if (result != SQLITE_OK) return result;
    result = splitter.methods.xTokenize(splitter.instance, words, FTS5_TOKENIZE_QUERY, text, size,
                                        append_word);
    splitter.methods.xDelete(splitter.instance);
    if (result != SQLITE_OK) return result;
    struct buffer blanked = {0};
    characters_blank_symbols(&blanked, buffer_slice(words));
    buffer_deinit(words);
    *words = blanked;
    return SQLITE_OK;
}

/* Removes the first word from a result of split_text. Returns false at the end. */
static bool take_word(struct slice *words, struct slice *word)
{
    while (words->size > 0 && words->data[0] == ' ')
        *words = slice_from(*words, 1);
    if (words->size == 0) return false;
    const uint8_t *end = memchr(words->data, ' ', words->size);
    *word = slice_of(words->data, (size_t)(end - words->data));
    *words = slice_from(*words, word->size);
    return true;
}

/* Returns true if the word repeats an earlier one, or if a longer prefix begins with it. */
static bool is_redundant(struct slice word, struct slice words, bool are_prefixes)
{
    for (struct slice other; take_word(&words, &other);) {
        if (other.size < word.size || memcmp(other.data, word.data, word.size) != 0) continue;
        if (other.size == word.size ? other.data < word.data : are_prefixes) return true;
    }
    return false;
}

/* Each word is quoted, so that none is an operator. A text without words becomes an empty phrase,
 * which matches nothing. FTS5 reads the index once for each word, and the time for ranking a row
 * grows with the square of their number. */
static void return_query(sqlite3_context *context, struct slice words, bool are_prefixes)
{
    struct buffer query = {0};
    size_t count = 0;
    for (struct slice word, rest = words; take_word(&rest, &word);) {
        if (is_redundant(word, words, are_prefixes)) continue;
        buffer_append_format(&query, "\"%.*s\"%s ", SLICE_PRINTF(word), are_prefixes ? "*" : "");
        count++;
    }
    if (count == 0) buffer_append_text(&query, "\"\"");
    if (count > WORDS_MAX)
        sqlite3_result_error(context, "the text of a search is limited to 16 different words", -1);
    else
        sqlite3_result_text(context, (const char *)query.data, (int)query.size, SQLITE_TRANSIENT);
    buffer_deinit(&query);
}

static void write_query(sqlite3_context *context, sqlite3_value *value, bool are_prefixes)
{
    const char *text = (const char *)sqlite3_value_text(value);
    const int size = text != NULL ? sqlite3_value_bytes(value) : 0;
    if (size > TEXT_BYTES_MAX) {
        sqlite3_result_error(context, "the text of a search is limited to 256 bytes", -1);
        return;
    }
    struct buffer words = {0};
    const int result = size > 0 ? split_text(context, text, size, &words) : SQLITE_OK;
    if (result == SQLITE_OK)
        return_query(context, buffer_slice(&words), are_prefixes);
    else
        sqlite3_result_error_code(context, result);
    buffer_deinit(&words);
}

static void call_words(sqlite3_context *context, int count, sqlite3_value **values)
{
    (void)count;
    write_query(context, values[0], false);
}

static void call_prefixes(sqlite3_context *context, int count, sqlite3_value **values)
{
    (void)count;
    write_query(context, values[0], true);
}

int sql_words_define_functions(sqlite3 *db)
{
    const int flags = SQLITE_UTF8 | SQLITE_DETERMINISTIC;
    fts5_api *api;
    int result = find_api(db, &api);
    if (api == NULL) return result;
    result = sqlite3_create_function(db, "words", 1, flags, api, call_words, NULL, NULL);
    if (result != SQLITE_OK) return result;
    return sqlite3_create_function(db, "prefixes", 1, flags, api, call_prefixes, NULL, NULL);
}

static void reject_excerpt(const Fts5ExtensionApi *api, Fts5Context *row, sqlite3_context *context,
                           int count, sqlite3_value **values)
{
    (void)api, (void)row, (void)count, (void)values;
    sqlite3_result_error(context, SQL_NO_EXCERPTS, -1);
}

int sql_words_disable_excerpts(sqlite3 *db)
{
    fts5_api *api;
    int result = find_api(db, &api);
    if (api == NULL) return result;
    result = api->xCreateFunction(api, "highlight", NULL, reject_excerpt, NULL);
    if (result != SQLITE_OK) return result;
    return api->xCreateFunction(api, "snippet", NULL, reject_excerpt, NULL);
}
