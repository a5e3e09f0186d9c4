/*
 * Tells a caller's mistake from a bug in the app. An argument of the declared type may still be
 * impossible to store, such as a title with a zero byte. The command then raises an ordinary error,
 * which it can catch. If that error ends the call, and an argument has the fault that the error
 * names, the call is rejected with bad_request. Otherwise the app has made the value, and has
 * failed.
 *
 * The error is recognized by its text, because modules and nested calls raise it again as text. The
 * rejection does not repeat that text, which users must not see.
 */
#include "replicated/fsm/calls/calls.h"

#include "replicated/request/request.h"
#include "replicated/codecs/document.h"
#include "replicated/vm/values.h"

#define NAME_SHOWN 40 /* bytes of an argument's name */

static bool has_item(struct slice value, bool (*is_wanted)(struct mp_item))
{
    struct mp_item item;
    for (struct mp_reader reader = mp_reader_of(value); mp_read(&reader, &item);) {
        if (is_wanted(item)) return true;
    }
    return false;
}

static bool has_binary_string(const struct fsm *fsm, struct slice value)
{
    (void)fsm;
    return has_item(value, rows_is_binary_string);
}

static bool has_unfit_number(const struct fsm *fsm, struct slice value)
{
    (void)fsm;
    return has_item(value, rows_is_unfit_number);
}

/* A value is to blame if it has more of the levels than the tables that the app puts around it. */
static bool is_deep(const struct fsm *fsm, struct slice value)
{
    const struct mp_limits half = {.depth = value_depth_at(fsm->settings.level) / 2,
                                   .elements = UINT64_MAX,
                                   .bytes = SIZE_MAX};
    return value.size > 0 && mp_check(value, &half, &(struct error){0}) != ERROR_OK;
}

static const struct mistake {
    const char *error; /* a part of the error's text */
    bool (*is_in)(const struct fsm *fsm, struct slice value);
    const char *explanation;
} mistakes[] = {
    {"zero byte, but it is a binary string", has_binary_string,
     "has a zero byte or invalid UTF-8: send plain text"},
    {", which is out of range", has_unfit_number,
     "has a number that is out of range: send a finite float, or an integer up to 2^53"},
    {"nested too deep", is_deep, "is nested too deeply: send a value with fewer levels"},
};

/* The message names the argument if only one has the fault. */
static void write_rejection(struct fsm_call *call, const struct mistake *mistake)
{
    struct mp_reader reader = mp_reader_of(call->arguments);
    struct slice name, value, found = {0};
    struct error error;
    unsigned count = 0;
    const bool has_names = mp_read_map(&reader, &(uint32_t){0});
    while (has_names && mp_read_string(&reader, &name) && mp_skip(&reader, &value)) {
        if (!mistake->is_in(call->fsm, value)) continue;
        found = utf8_for_message(name, NAME_SHOWN);
        count++;
    }
    if (count == 1)
        error_set(&error, ERROR_BAD_REQUEST, "the argument '%.*s' %s", SLICE_PRINTF(found),
                  mistake->explanation);
    else
        error_set(&error, ERROR_BAD_REQUEST, "an argument %s", mistake->explanation);
    reply_write_error(call->reply, error.code, error.text);
}

/* Rejects the call if the error's text says why a document cannot be stored, and an argument could
 * not be stored for the same reason. The message has the path within the first such argument. */
static bool reject_document(struct fsm_call *call, struct slice text)
{
    if (!memmem(text.data, text.size, DOCUMENT_UNFIT, strlen(DOCUMENT_UNFIT))) return false;
    struct mp_reader reader = mp_reader_of(call->arguments);
    struct slice name, value;
    struct buffer json = {0};
    struct error fault, error;
    bool is_found = false;

    const bool has_names = mp_read_map(&reader, &(uint32_t){0});
    while (!is_found && has_names && mp_read_string(&reader, &name) && mp_skip(&reader, &value)) {
        if (document_to_text(slice_text("any"), value, &json, &fault) == ERROR_OK) continue;
        const char *reason = strstr(fault.text, DOCUMENT_UNFIT);
        is_found = memmem(text.data, text.size, reason, strlen(reason)) != NULL;
    }
    buffer_deinit(&json);
    if (!is_found) return false;

    name = utf8_for_message(name, NAME_SHOWN);
    error_set(&error, ERROR_BAD_REQUEST, "the argument %.*s%s", SLICE_PRINTF(name), fault.text);
    reply_write_error(call->reply, error.code, error.text);
    return true;
}

bool fsm_reject_mistake(struct fsm_call *call)
{
    const struct fsm *fsm = call->fsm;
    const bool has_caller = call->function != NULL && fsm->timer == NULL;
    if (!has_caller || fsm->budget.stop != BUDGET_RUNS || lua_type(fsm->L, -1) != LUA_TSTRING)
        return false;
    const struct slice text = value_text(fsm->L, -1);
    if (fsm->settings.level >= LEVEL_1_1 && reject_document(call, text)) return true;
    for (size_t i = 0; i < sizeof mistakes / sizeof *mistakes; i++) {
        const struct mistake *mistake = &mistakes[i];
        if (!memmem(text.data, text.size, mistake->error, strlen(mistake->error)) ||
            !mistake->is_in(fsm, call->arguments))
            continue;
        write_rejection(call, mistake);
        return true;
    }
    return false;
}
