/*
 * A statement as a list of tokens, in which one can search for a form and record changes. A *group*
 * is a pair of parentheses with its contents. The statement need not be valid.
 */
#ifndef MOONCLAVE_NODE_TABLES_READING_FAULTS_TOKENS_H
#define MOONCLAVE_NODE_TABLES_READING_FAULTS_TOKENS_H

#include "base/buffer.h"

struct sql_token {
    struct slice text; /* borrowed from the statement */
    /* The next token, which for a `(` is the one after its group. Null at the statement's end. */
    struct sql_token *next;
    /* The previous token or group in the same group. Null for the first one. */
    struct sql_token *previous;
    bool has_select, has_comma; /* of a group: a SELECT at any depth, and a comma of its own */
    bool is_removed;
    struct buffer before, after; /* text to insert, which the list frees */
};

struct sql_tokens {
    struct slice sql;
    struct sql_token *all; /* ends with an empty token, which is not counted */
    size_t count;
};

/* Borrows the statement until sql_tokens_deinit. Returns false, and needs no such call, if the list
 * would take more than bytes_max. */
[[nodiscard]] bool sql_tokens_init(struct sql_tokens *tokens, struct slice sql, size_t bytes_max);
void sql_tokens_deinit(struct sql_tokens *tokens);

/* Returns true if a form begins at this token. A form is a list of these parts, with spaces:
 *
 *   min|max     one of these tokens, in any case      _          any token or group
 *   !min|max    any other token or group              ()         any group
 *   outer?      this token, if it is there            (select)   a group that has a SELECT
 *   ...         skips to the next part, in the group  (,)        a group that has a comma
 *
 * The part `(` enters a group. The first part is neither optional nor `...`. */
bool sql_token_begins(const struct sql_token *token, const char *form);
/* Returns the first token from this one on, at any depth, at which the form begins, or null. */
struct sql_token *sql_token_find(struct sql_token *token, const char *form);

/* Returns true for a `?` whose number is the next token. */
bool sql_is_numbered_parameter(const struct sql_token *token);

/* Appends the statement with its changes. Appends nothing if there are none. */
void sql_tokens_write_changed(const struct sql_tokens *tokens, struct buffer *out);

#endif
