/* See tokens.h. Nothing here is recursive, because a statement can be nested to any depth. */
#include "node/tables/reading/faults/tokens.h"

#include "base/memory.h"
#include "node/tables/internal.h"

#include <ctype.h>

/* While a group is open, the `next` of its `(` is the group around it. */
static void link_tokens(struct sql_tokens *tokens)
{
    struct sql_token *end = tokens->all + tokens->count, *group = nullptr, *previous = nullptr;
    for (struct sql_token *token = tokens->all; token < end || group != nullptr;) {
        if (group != nullptr && (token == end || slice_is(token->text, ")"))) {
            previous = group;
            group = previous->next;
            if (group != nullptr) group->has_select |= previous->has_select;
            previous->next = token == end ? end : ++token;
            token[-1].next = token;
            continue;
        }

        token->previous = previous;
        if (slice_is(token->text, "(")) {
            token->next = group;
            group = token++;
            previous = nullptr;
            continue;
        }
        if (group != nullptr && slice_is_word(token->text, "select")) group->has_select = true;
        if (group != nullptr && slice_is(token->text, ",")) group->has_comma = true;
        token->next = token + 1;
        previous = token++;
    }
}

bool sql_tokens_init(struct sql_tokens *tokens, struct slice sql, size_t bytes_max)
{
    *tokens = (struct sql_tokens){.sql = sql};
    for (size_t at = 0, capacity = 0;; tokens->count++) {
        /* The capacity doubles when the list grows. */
        if (tokens->count > bytes_max / 2 / sizeof *tokens->all) {
            memory_free(tokens->all);
            return false;
        }
        tokens->all = memory_grow(tokens->all, tokens->count, &capacity, sizeof *tokens->all);
        tokens->all[tokens->count] = (struct sql_token){.text = sql_next_token(sql, &at)};
        if (tokens->all[tokens->count].text.size == 0) break;
    }
    link_tokens(tokens);
    return true;
}

void sql_tokens_deinit(struct sql_tokens *tokens)
{
    for (size_t i = 0; i < tokens->count; i++) {
        buffer_deinit(&tokens->all[i].before);
        buffer_deinit(&tokens->all[i].after);
    }
    memory_free(tokens->all);
}

static bool fits(const struct sql_token *token, struct slice part)
{
    if (token->next == nullptr) return false;
    if (slice_take_prefix(&part, "!")) return !fits(token, part);
    if (slice_is(part, "_")) return true;
    if (slice_is(part, "()")) return slice_is(token->text, "(");
    if (slice_is(part, "(select)")) return token->has_select;
    if (slice_is(part, "(,)")) return token->has_comma;
    while (part.size > 0) {
        const struct slice word = slice_split(&part, '|');
        if (word.size == token->text.size &&
            strncasecmp((const char *)word.data, (const char *)token->text.data, word.size) == 0)
            return true;
    }
    return false;
}

bool sql_token_begins(const struct sql_token *token, const char *form)
{
    for (struct slice rest = slice_text(form); rest.size > 0;) {
        const bool skips = slice_take_prefix(&rest, "... ");
        struct slice part = slice_split(&rest, ' ');
        const bool is_optional = part.data[part.size - 1] == '?';
        part.size -= is_optional;
        while (skips && !fits(token, part) && token->next != nullptr && token->text.data[0] != ')')
            token = token->next;
        if (fits(token, part))
            token = slice_is(part, "(") ? token + 1 : token->next;
        else if (!is_optional)
            return false;
    }
    return true;
}

static uint32_t bit_of(int initial)
{
    return UINT32_C(1) << initial % 32; /* the same for both cases of a letter */
}

/* Most tokens are ruled out by their first character, which makes a search several times faster. */
struct sql_token *sql_token_find(struct sql_token *token, const char *form)
{
    uint32_t initials = *form == 0 || *form == '!' || *form == '_' ? UINT32_MAX : bit_of(*form);
    for (const char *at = form; *at > ' '; at++) {
        if (*at == '|') initials |= bit_of(at[1]);
    }

    for (; token->next != nullptr; token++) {
        if ((initials & bit_of(token->text.data[0])) != 0 && sql_token_begins(token, form))
            return token;
    }
    return nullptr;
}

bool sql_is_numbered_parameter(const struct sql_token *token)
{
    return slice_is(token->text, "?") && token[1].text.size > 0 && isdigit(token[1].text.data[0]);
}

void sql_tokens_write_changed(const struct sql_tokens *tokens, struct buffer *out)
{
    const uint8_t *copied = tokens->sql.data;
    for (const struct sql_token *token = tokens->all; token->next != nullptr; token++) {
        if (token->before.size + token->after.size == 0 && !token->is_removed) continue;
        buffer_append(out, copied, (size_t)(token->text.data - copied));
        buffer_append_slice(out, buffer_slice(&token->before));
        buffer_append_slice(out, token->is_removed ? slice_text(" ") : token->text);
        buffer_append_slice(out, buffer_slice(&token->after));
        copied = token->text.data + token->text.size;
    }
    if (copied > tokens->sql.data)
        buffer_append_slice(out, slice_from(tokens->sql, (size_t)(copied - tokens->sql.data)));
}
