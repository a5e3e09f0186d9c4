/* See advice.h. A row applies to a message that contains `part` and ends with `ending`, which a
 * number may follow. The first such row is used. */
#include "base/advice.h"

#include "base/limits.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#define UNAVAILABLE  " is not available in a state machine"
#define ENDLESS_LOOP ": is there an endless loop, or too much data for one call? "
#define LEVELS       "128 levels of tables (24 before `moonclave upgrade finalize`)"
#define FROZEN_TABLE "this table is outside the state and cannot be changed after loading"
#define FROZEN_ADVICE \
    "a restart would lose the change. Keep the value in `state`, or in a local of the command"
#define TEMPLATE_ADVICE ". If it is a template for the state, store copy(t)"
#define LIBRARY_ADVICE \
    ". If it is a library's cache, name the library in fsm.reset_after_each_call, and make its " \
    "objects in the command, or in a module that you name there too"
#define BATCHES_ADVICE \
    "Make a large change in batches, with `moonclave exec --each`, or lower its --batch-size. " \
    "`moonclave help data/repair-data-by-hand` has an example"

/* The errors whose advice is the remedy of a limit. */
static const struct limit_row {
    const char *part, *ending, *separator;
    enum limit limit;
} limit_rows[] = {
    {"", "(command_steps_max)", ENDLESS_LOOP, LIMIT_COMMAND_STEPS},
    {"", "(query_steps_max)", ENDLESS_LOOP, LIMIT_QUERY_STEPS},
    {"", "(query_memory_max)", ". ", LIMIT_QUERY_MEMORY},
    {"", "(value_bytes_max)", ". ", LIMIT_VALUE_SIZE},
    {"", "too large: value_bytes_max is ", ". ", LIMIT_VALUE_SIZE},
    {"state_bytes_max", ": nothing was changed", ". ", LIMIT_STATE},
    {"the leader's disk", ": nothing was changed", ". ", LIMIT_DISK},
};

static const struct row {
    const char *part, *ending, *advice;
} rows[] = {
    /* The limits that have no row in limits.h. */
    {"", "values in their variables", ": is there an endless recursion?"},
    {"", "(migrate_steps_max)",
     ENDLESS_LOOP "Leave a part of the work to later commands" OR_RAISE(migrate_steps_max)},
    {"", "a quarter of this node's memory",
     ". Hold fewer values at once, or give the node more memory"},
    {"", "more memory than this node has free",
     ". Hold fewer values at once, or give the node more memory"},
    {"", ": integer overflow",
     ": the result does not fit into 64 bits. Give the argument a `max`. If the code is a hash "
     "that "
     "must wrap around, move it to its own file, beginning with `-- integers: wrap`"},
    /* Filled and computed columns. */
    {"", "has a fill, so it cannot be cleared",
     ": write another value, or deploy the column without its fill"},
    {"", "is computed, so it cannot be given another value", ": leave it out of the write"},
    {"", "a computed column cannot use math.random", ": declare a fill instead"},
    {"", "which is filled or computed itself", ": compute the value from other columns"},
    /* A new index on a large table. */
    {"the index ", " is not ready",
     ". Deploy the index or reference first, and the code that needs it when `moonclave health` "
     "no longer lists it"},
    /* One-off transactions. */
    {"exec:", "(command_steps_max)", ENDLESS_LOOP BATCHES_ADVICE},
    {"the transaction ", "changes too much at once", ". " BATCHES_ADVICE},
    /* Globals and libraries. */
    {"a nil value (field '", "code_plain')", ": fsm.lua has it after `moonclave upgrade finalize`"},
    {"", "os.time()" UNAVAILABLE, ": use ctx.time"},
    {"", "os.date without a time" UNAVAILABLE, ": use ctx.time"},
    {"", "os.clock" UNAVAILABLE, ": use ctx.time"},
    {"", "os.getenv" UNAVAILABLE, ": pass it in the app's config"},
    {" os.", UNAVAILABLE, ": a state machine has no world around it"},
    {" io.", UNAVAILABLE, ": a state machine touches no files"},
    {" package.", UNAVAILABLE, ": require takes the app's own files"},
    {" debug.", UNAVAILABLE, ": its answers are not the same on every node"},
    {" coroutine.", UNAVAILABLE, ": a command runs from beginning to end"},
    {"", "string.dump" UNAVAILABLE, ": code is replicated as text"},
    {"", "math.randomseed" UNAVAILABLE, ": math.random is seeded for every entry"},
    {"", "math.log10" UNAVAILABLE, ": use x ^ y or math.log(x, 10)"},
    {"", "math.pow" UNAVAILABLE, ": use x ^ y or math.log(x, 10)"},
    {"", "warn" UNAVAILABLE, ": use log(...)"},
    {"", "dofile" UNAVAILABLE, ": use require"},
    {"", "loadfile" UNAVAILABLE, ": use require"},
    {"", "collectgarbage" UNAVAILABLE, ": memory is the host's business"},
    {"", "__gc is not available in a state machine",
     ": when memory is collected differs between nodes"},
    {"string.format: ", UNAVAILABLE, ": it differs between nodes"},
    {"the global '", "' cannot be set", ": a state machine keeps what it knows in its state"},
    {"", "unexpected symbol near '<\\255>'", ": save the file as UTF-8"},
    {"", "was not loaded with the app", ": require it at the top of fsm.lua"},
    {"the app has no module '", "'",
     ": add its file, in the same letter case, or run `luarocks --lua-version 5.4 --tree "
     "lua_modules install ROCK` in the app's folder. Only api.lua can use a module in C"},
    {"", " is compiled code", ": an app's files are text"},
    {"", "this block is too long", ": move parts of it into functions"},
    /* Values outside the state. */
    {"fsm.lua:", FROZEN_TABLE, ": " FROZEN_ADVICE TEMPLATE_ADVICE},
    {".lua:", FROZEN_TABLE, ": " FROZEN_ADVICE TEMPLATE_ADVICE LIBRARY_ADVICE},
    {"", FROZEN_TABLE, ": " FROZEN_ADVICE TEMPLATE_ADVICE},
    {"fsm.lua:", "cannot be changed after loading", ": " FROZEN_ADVICE},
    {" of the module '", "cannot be changed after loading",
     ": " FROZEN_ADVICE ". If it is only a cache, add that module to fsm.reset_after_each_call"},
    {".lua:", "cannot be changed after loading", ": " FROZEN_ADVICE LIBRARY_ADVICE},
    {"", "cannot be changed after loading", ": " FROZEN_ADVICE},
    {"", "keeps its position outside the state", ": make it within the command"},
    {"", "no order that is the same on every node",
     ": only numbers, strings and booleans have one"},
    {"", "a __call must be a function", ": write `function(...) return other(...) end`"},
    {"", "without fields that nothing can be done with", ": compare it first (x == null)"},
    /* The state. */
    {"", "a table with a metatable is not plain data",
     ": convert the object to text, or take its fields with copy(object)"},
    {"", "cannot be a metatable", ": use copy(t)"},
    {"", "a table of the state has no metatable", ": give one to copy(t)"},
    {"", "this table is in the state already", ": mark a copy(t), and store that"},
    {"", "the assigned table is nested too deep, or within itself",
     ": assign copy(t) instead, and keep it to " LEVELS},
    {"", "nested too deep, or within itself",
     ": a value has at most " LEVELS ", so use a flat list whose items refer to each other by id"},
    {"", "is nested too deeply: send a value with fewer levels",
     ". With the tables that the app puts around it, a value has at most " LEVELS},
    {"", "is nested too deep to become dormant", ": the state has at most " LEVELS},
    {"", "has a key that is not a string or an integer", ": use pairs"},
    {"", "at: there are no options", ": a negative position counts from the end"},
    {"", "rank: there are no options", ": use count(t, { from = ..., to = ... })"},
    {": there is no option '", "'",
     ": there are from, to, after, prefix, limit, fields and reverse"},
    {"fields is a list of", " keys", ", such as { \"balance\" }"},
    /* Commands, queries and timers. */
    {"", "a query cannot exceed the size limit", ": use a command"},
    {"", "a query has no rollback", ": use a command"},
    {"", "a query cannot call ctx.new_id", ": use a command"},
    {"", "a query cannot set or cancel a timer", ": use a command"},
    {"", "this time is before ",
     ": for a duration, write ctx.time + ms. Multiply a time in seconds, such as a result of "
     "os.time, by 1000"},
    {"", "this one is longer than 40 years",
     ": leave out ctx.time, or pass a time since 1970 to ctx.at"},
    {"", ", which is not a rejection",
     ": to reject, write error { code = \"...\", message = \"...\" }"},
    {"", "must be a list, not a table with names",
     ". A stored {} becomes a map if you assign t[1]: create a list with moonclave.array {}"},
    /* The declarations of tables. */
    {" has no option `unique`", "renamed_from",
     ". Declare a unique index: indexes = { by_email = { \"email\", unique = true } }"},
    {": the table has no column `", " DESC`",
     ": leave out DESC, because a key or an index can be read in both directions"},
    {".references: there is no table `", "`",
     ": name only the table, as it is declared in sql.tables"},
    {" needs a type, because a URL", "in fsm.declare",
     ". If it is compared with a string column, check the names of that column and its table"},
    /* Rows. */
    {" must be an integer, but it is ", "e+",
     ": a float must be whole and below 2^53 in size, because a larger one may have been rounded"},
    {" must be an integer, but it is ", ".",
     ": round it, as in math.floor(x + 0.5). A float can print as a whole number without being "
     "one"},
    {"(migrate_steps_max): a delete", "'",
     ". Leave it to later commands" OR_RAISE(migrate_steps_max)},
    {"(command_steps_max): a delete", "'",
     ". Delete or update the children in several commands before you delete their parent" OR_RAISE(
         command_steps_max)},
    {"", "a query cannot write rows", ": use a command"},
    {"a command may read", "MiB of rows", ": read them in several commands"},
    {"", "a health function cannot read rows", ": keep its figures in the state"},
    {"", "has no row with this key", ": test for it with ctx.sql.get, or use ctx.sql.insert"},
    {"", "an update cannot change the key", ": delete the row, and put another"},
    {"ctx.sql.range: the option", "` is not valid",
     ": the options are from, to, column, after, limit (an integer from 0) and reverse (a "
     "boolean)"},
    {"ctx.sql.delete: the option", "` is not valid",
     ": a range is \"all\" or { from = ..., to = ... }, as for ctx.sql.range"},
    {"", "ctx.sql.delete needs both `from` and `to`",
     ": an open end is -math.huge or math.huge, and \"all\" is the whole range"},
    {"", "rows are found by their key", ": leave out the other columns"},
    {"", "rows are found by the columns of the index", ": leave out the other columns"},
    {" needs a value for the column '", "'",
     ": give the first columns of the index, with null for NULL. To read the whole index, pass "
     "\"all\" to ctx.sql.range"},
    {"", " is not a unique index", ": use ctx.sql.range"},
    {"", " can have several rows with null", ": use ctx.sql.range"},
    {"", " has no column after the prefix", ": add one to the index, or pass a row as `after`"},
    {"", "a whole key is one row", ": use ctx.sql.get, or delete it without a range"},
    {"", " is missing from the prefix", ": for the whole table, pass \"all\" instead of the key"},
    {"", " is missing, and other columns are given",
     ": ctx.sql finds rows only by their key or its first columns, so read a named index "
     "instead, as in ctx.sql.range(\"TABLE.INDEX\", ...), or use a SELECT"},
    {"", " is missing from the key",
     ": give the whole key, or its first columns and a range: \"all\", or { from = ..., to = ... "
     "}"},
    {"", "or its name in the option `column`",
     ", as in { column = \"NAME\", from = -math.huge, to = math.huge }"},
    {"this deploy renames", " before migrate runs", ": use the new name"},
    {"this deploy makes", " dormant before migrate runs",
     ". To rename it, declare the new one with renamed_from. To read it in migrate, keep it in "
     "this version, and remove it in a second deploy"},
    {"has no option `large_rows`", "keep_ms and renamed_from",
     ". That option needs level 6: run `moonclave upgrade finalize`"},
    {"this deploy discards", " before migrate runs",
     ". To rename it, declare the new one with renamed_from. To read it in migrate, keep it in "
     "this version, and remove it in a second deploy"},
};

static bool matches(struct slice message, const char *part, const char *ending)
{
    const size_t size = strlen(ending);
    return message.size >= size && slice_is(slice_from(message, message.size - size), ending) &&
           memmem(message.data, message.size, part, strlen(part)) != NULL;
}

void advice_write(struct buffer *out, struct slice message)
{
    buffer_append_slice(out, message);
    while (message.size > 0 && isdigit(message.data[message.size - 1]))
        message.size--;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        if (!matches(message, rows[i].part, rows[i].ending)) continue;
        buffer_append_text(out, rows[i].advice);
        return;
    }
    for (size_t i = 0; i < sizeof limit_rows / sizeof *limit_rows; i++) {
        const struct limit_row *row = &limit_rows[i];
        if (!matches(message, row->part, row->ending)) continue;
        buffer_append_format(out, "%s%s", row->separator, limit_way_out(row->limit));
        return;
    }
}

const char *advice_append(char *text, size_t capacity)
{
    struct buffer advised = {0};
    advice_write(&advised, slice_text(text));
    if (advised.size > 0 && advised.size < capacity)
        snprintf(text, capacity, "%.*s", SLICE_PRINTF(advised));
    buffer_deinit(&advised);
    return text;
}
