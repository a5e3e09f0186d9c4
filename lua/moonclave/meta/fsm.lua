---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In fsm.lua

The state machine runs in a sandbox, so that every node computes the same result. It has no files,
network, wall clock or coroutines. `require` loads the app's files and [its rocks](libraries.md).
The sandbox has these parts of Lua 5.4:

- globals: `_G _VERSION assert error getmetatable ipairs load next pairs pcall print rawequal rawget
  rawlen rawset require select setmetatable tonumber tostring type xpcall`
- string: `byte char find format gmatch gsub len lower match pack packsize rep reverse sub unpack
  upper`
- table: `concat insert move pack remove sort unpack`
- math: `abs acos asin atan ceil cos deg exp floor fmod huge log max maxinteger min mininteger modf
  pi rad random sin sqrt tan tointeger type ult`
- utf8: `char charpattern codepoint codes len offset`
- os: `date time`
- debug: `getinfo traceback`
- package: `config`
]]

---What fsm.lua returns. Commands change the state, through the log, in the same way on every node;
---queries read it.
---
---`moonclave deploy` replaces the running version. If the new `version` is higher, `migrate` is
---called once on every node, in one transaction, with the state and its version. It returns the
---state, or a table to replace the state. If migrate raises an error, every node rejects the new
---version, and nothing changes. Without a migrate, the state stays as it is. migrate has its own
---budget (migrate_steps_max); commands and queries wait meanwhile. `init` is not called.
---
---If the new `version` is lower, the running app converts the state instead: `rollback[3]` undoes
---version 3, and returns the state of version 2. The deploy is rejected if a step is missing.
---
---To reject, a command or query calls `error { code = "...", message = "..." }`. The table is sent
---to the client as it is, with `status` (for HTTP, from 400 to 599) and any other fields. The code
---"bad_request" is for wrong arguments. Any other raised error is a failure: `command_failed`. A
---function may also pass on the results of a rejected nested call, as in `return queue.push(job)`.
---Any other second result after nil or false is a failure.
---
---`arguments` declares the arguments of commands and queries: `{ range = { from = "integer", to =
---"integer" } }`. Other names and types are then rejected (bad_request), and text is converted to a
---number or boolean: `?from=10` gives 10. A table in place of a type says more: see
---moonclave.argument. Null counts as absent, unless the type is "any". The arguments of a command
---or query that is not listed are not checked.
---@class moonclave.fsm
---@field version? integer of the form of the app's data; default 0
---@field migrate? fun(state: table, from_version: integer, ctx: moonclave.context): table converts
---  the state
---@field rollback? table<integer, fun(state: table, ctx: moonclave.context): table> undoes each
---  version
---@field init? fun(config: table, ctx: moonclave.context): table                the first state
---@field commands? table<string, fun(state: table, arguments: any, ctx: moonclave.context): any,
---  any>
---@field queries? table<string, fun(state: table, arguments: any, ctx: moonclave.context): any,
---  any>
---@field arguments? table<string, table<string, moonclave.type|moonclave.argument>> of commands and
---  queries
---@field redis? table<string, "command"|"query"|table> the names that the Redis port serves:
---  `moonclave help redis`
---@field sql? moonclave.sql tables on disk, and the SELECTs that read them:
---  `moonclave help guide/sql`
---@field on_deploy? fun(state: table, ctx: moonclave.context): any, any runs after init and in
---  each deploy, which it may reject with `error { code = "...", message = "..." }`
---@field health? fun(state: table, ctx: moonclave.context): moonclave.problem[]? returns the app's
---  [own problems](monitoring.md#the-apps-own-problems). It is read-only, and may take
---  100,000 steps

---A problem that `fsm.health` or the `health` of a module reports.
---@class moonclave.problem
---@field code string lower-case letters, digits and _, at most 40. It becomes a label of a metric,
---  so use a few fixed words
---@field message string what is wrong, and what to do. The role `read` sees it, so it must not
---  contain the data of users
---@field severity? "note"|"warning"|"critical" default "warning". A note leaves the cluster healthy
---@field count? integer how many things have this problem; default 1. With 0, it is not reported
---@field detail? string  ids or error texts, which only the role `operate` sees

---`fsm.sql`: tables on disk, which commands read and write with `ctx.sql`, and SELECTs search.
---@class moonclave.sql
---@field tables table<string, moonclave.sql_table>  by name, in lower case
---@field queries? table<string, string> SELECTs by name, which are served as queries; `:name` is an
---  argument

---A table of `fsm.sql`. Each row also has `_index` and `_number`, which say where in the log it was
---written.
---@class moonclave.sql_table
---@field columns table<string, string|{ type: string, default: any }> "boolean", "bytes",
---  "integer", "number" or "string"; "string?" may be missing. A default replaces a missing value,
---  also in the existing rows when a deploy adds the column
---@field key string[]        the columns that identify a row: integers and strings
---@field indexes? string[][]  more orders in which SELECTs find rows quickly
---@field keep_ms? integer    a row is deleted so long after it was last written

---@alias moonclave.type "any"|"boolean"|"integer"|"list"|"number"|"string"|"table"

---One argument in `fsm.arguments`: `{ type = "integer", default = 10, min = 1, max = 100 }`.
---@class moonclave.argument
---@field type moonclave.type
---@field required? boolean  a call without it is rejected
---@field default? any       its value if a call has none
---@field min? number the lowest number, or the least characters of a string or items of a list
---@field max? number        the highest number, or the most characters or items
---@field one_of? (string|integer)[]  the only values of a string or an integer
---@field fields? table<string, moonclave.type|moonclave.argument> of a table; other names are
---  rejected
---@field items? moonclave.type|moonclave.argument                  what each item of a list must be

---The entry that is being applied: the same on every node.
---
---`time` never goes back, unless an operator runs `moonclave repair time`. It runs like real time,
---even if the clocks of a minority of the nodes are wrong, and it is right again after the cluster
---was stopped. Small differences are corrected slowly, by 1 % of the time that passes.
---In a query it is at most 10 ms behind, unless the query is stale. That may cost a write to the
---log.
---
---`index` and `term` never go back, so they can serve as revisions and fencing tokens. They are the
---log's own numbers until a backup is restored or the cluster is recovered. Then both jump far
---ahead, and need 64 bits.
---@class moonclave.context
---@field index integer grows with each entry of the log. Timers and commands may share an entry, so
---  use ctx.new_id for ids
---@field term integer   grows with each new leader
---@field time integer   milliseconds since 1970
---@field downtime integer the total milliseconds for which the cluster has been unavailable, as in
---  a failover. It grows before any command or timer sees the time after the outage
---@field session integer  0: no session
---@field caller moonclave.caller who has sent the command or query
---@field user? moonclave.user a copy of the user, from api.authenticate; nil for tokens, timers
---  and tasks
---@field due? integer in a timer's command: the time for which the timer was set; nil if a client
---  calls the command
---@field timer? integer  in a timer's command: the timer's id
---@field denied? table<string, true> in a Redis command with `dispatches`: the names that its
---  client may not call
local ctx = {}

---Sets a timer: the command runs once, with a copy of the argument, at that time or as soon as
---possible after it. Under load, commands and queries may overtake a timer that is due. If the
---command fails or is rejected, that goes to the log and the events. Also for init and migrate.
---@param time integer  milliseconds since 1970
---@param command string
---@param argument? any
---@return integer id
function ctx.at(time, command, argument) end

---The same as ctx.at(ctx.time + ms, ...).
---@param ms integer
---@param command string
---@param argument? any
---@return integer id
function ctx.after(ms, command, argument) end

---Runs the command every `ms` from now, until the timer is cancelled. After a pause or a slow run,
---it runs once for all missed times.
---@param ms integer
---@param command string
---@param argument? any
---@return integer id
function ctx.every(ms, command, argument) end

---Cancels a timer.
---@param id? integer
---@return boolean pending  false: the timer has run, was cancelled before, or never existed
function ctx.cancel(id) end

---Sends a message to the subscribers of the Redis port on all nodes, if the command commits.
---@param channel string
---@param message string
function ctx.publish(channel, message) end

---Lets this command take the state above `state_bytes_max`. Use it for commands that users need in
---order to make room, and that add a little to the state first, such as one that sets an expiry.
---Such a command may also add data while disk space is low.
---@param percent integer  how far above the limit the state may then be, from 0 to 100
function ctx.overdraw(percent) end

ctx.sql = {}

---Returns a copy of the row that has this primary key, with its `_index` and `_number`, or nil. It
---sees all earlier commands and the command's own writes. Queries, init and migrate may also read.
---An unknown table, or a key that is incomplete or has a wrong type, raises an error.
---@param table string
---@param key table<string, string|integer>  a value for each column of the primary key
---@return table<string, any>?
function ctx.sql.get(table, key) end

---Changes some columns of a row. `null` clears a column, or sets it to its default. Raises an error
---if there is no row with this key, if a value does not fit its column, or if the key would change.
---@param table string
---@param key table<string, string|integer>
---@param values table<string, any>  the new values by column
function ctx.sql.update(table, key, values) end

---@class moonclave.sql_range
---@field from? string|integer the lowest value of the key's next column, inclusive
---@field to? string|integer its highest value, inclusive
---@field after? table|string|integer the last row of the previous page, or that row's key; or a
---  value of the key's next column, all of whose rows are then skipped
---@field limit? integer the most rows
---@field reverse? boolean

---Iterates over the rows whose primary key begins with `prefix`, in the order of their keys. Each
---iteration finds the next row as the table is at that moment, so the loop may write to the table.
---@param table string
---@param prefix table<string, string|integer>|"all"  the first columns of the key, or "all"
---@param options? moonclave.sql_range
---@return fun(): table<string, any>?
function ctx.sql.range(table, prefix, options) end

---Inserts a row into a table of `fsm.sql`, or replaces the row that has its key, if the command
---commits. A wrong type, an unknown column or a missing value raises an error. Also for init and
---migrate.
---@param table string
---@param row table<string, any>  the values by column
function ctx.sql.put(table, row) end

---Deletes the row that has this key, if there is one and the command commits. With `range`, `key`
---has only the first columns of the key, and `range` names the next column and the values to
---delete: `{ n = "all" }`, or `{ n = { from = 1, to = 9 } }`, inclusive. `from = -math.huge` and
---`to = math.huge` leave an end open. Raises an error if a column or an end is missing.
---@param table string
---@param key table<string, string|integer>
---@param range? table<string, "all"|{ from: string|number, to: string|number }>
function ctx.sql.delete(table, key, range) end

---Returns an id that is higher than all earlier ones of this cluster, also within one entry and
---after a restore. Use it to name a record, a row or a job, and as a fencing token. Ids start at 1,
---have gaps, and stay below 2^53. If the command or savepoint is rolled back, its ids are given out
---again. Also for timers, init and migrate; a query cannot call it.
---@return integer id
function ctx.new_id() end

---Like math.random, seeded by the entry.
---@overload fun(): number
---@param m integer
---@param n? integer
---@return integer
function ctx.random(m, n) end

---@class moonclave.range
---@field from? string|integer    the lowest key, inclusive; also with `reverse`
---@field to? string|integer      the highest key, inclusive
---@field after? string|integer the last key of the previous page: only higher keys follow; with
---  `reverse`, lower ones
---@field prefix? string
---@field limit? integer
---@field reverse? boolean
---@field fields? (string|integer)[] up to 15 keys: `range` returns these fields of each value
---  instead of the value. A missing field is nil. A value that is not a table raises an error

---JSON's null: a value within tables and lists, in the state and in results. It equals itself, and
---conditions treat it as true.
---@type userdata
null = nil

---The same as `null`.
---@type userdata
moonclave.null = nil

---Marks a table as a JSON object, even if it is empty or has the keys 1..n. Returns the table; for
---nil, a new one.
---@generic T: table
---@param table? T
---@return T
function moonclave.object(table) end

---Marks a table as a JSON array. Use it for a list that may be empty when it is stored: in the
---state, an unmarked empty table is an object until the first append. Returns the table; for nil, a
---new one. Like `moonclave.object`, it raises for a table that is in the state already.
---@generic T: table
---@param table? T
---@return T
function moonclave.array(table) end

---Works like xpcall. If `f` raises, all its changes are undone: those of the state, of expiries,
---timers and rows, and its ctx.publish. The handler runs before that. Variables keep their values.
---Savepoints may be nested.
---To put a value back costs as much as to write it.
---@param f function
---@param handler fun(err: any): any
---@param ... any  the arguments of f
---@return boolean returned
---@return any ...  the results of f, or of the handler
function moonclave.savepoint(f, handler, ...) end

---Lets a change outlast a rollback, such as the count of wrong guesses. `f` is called with the
---app's whole state after each rollback of a savepoint, nested call or command that is running now,
---and makes the change again. Several functions run in the order of their registration. They must
---not use tables of the state that were read earlier. If `f` fails, the caller gets that error.
---`f` is also called for a command that exceeds a limit, such as its steps or the state's size.
---@param f fun(state: table)
function moonclave.on_rollback(f) end

---Makes the app itself the caller, as it is in a timer: ctx.user is nil, and ctx.caller has the
---role "internal". Call it within moonclave.savepoint or moonclave.limited, whose end restores the
---caller. The steps of workflows run in this way.
function moonclave.as_app() end

---A savepoint with a limit of its own. If `f` takes more steps or overflows the stack, it is
---undone, and the results are false and a message, without the handler. The steps count for the
---command, whose own limits are never caught.
---@param steps integer  at least 1000
---@param f function
---@param handler fun(err: any): any
---@param ... any  the arguments of f
---@return boolean returned
---@return any ...
function moonclave.limited(steps, f, handler, ...) end

---Works like xpcall, but returns nil if `f` was ended by moonclave.stop. It undoes nothing.
---@param f function
---@param handler fun(err: any): any
---@param ... any  the arguments of f
---@return boolean? returned
---@return any ...
function moonclave.stoppable(f, handler, ...) end

---Ends the innermost moonclave.stoppable. No pcall or xpcall in between catches that, and no
---handler is called. Savepoints in between are undone, and to-be-closed variables are closed.
function moonclave.stop() end

---For functions that are replayed, such as workflows. While it is on, math.random raises, and so do
---calls of commands and queries. A change lasts until the innermost moonclave.stoppable ends.
---@param on? boolean
---@return boolean is_on
function moonclave.pure(on) end

---A plain Lua table with the contents of `value`, a table of the state or any other. Other values
---are returned as they are.
---@generic T
---@param value T
---@return T
function copy(value) end

---Iterates over a table in the order of its keys: integers, then strings. Unknown options raise an
---error. range, count, at and rank search a table of the state in O(log n). They sort a plain
---table's keys in each call.
---@param table table
---@param options? moonclave.range
---@return fun(): any, any, ...
function range(table, options) end

---The number of keys in a table, or of those that range gives.
---@param table table
---@param options? moonclave.range
---@return integer
function count(table, options) end

---The nth key and its value; nil if there is none.
---@param table table
---@param n integer  1 is the first, -1 the last
---@return string|integer|nil key
---@return any value
function at(table, n) end

---The position of a key, from 1; nil if the table does not have the key.
---@param table table
---@param k string|integer
---@return integer?
function rank(table, k) end

---A string that sorts as its parts do: numbers by value, then strings by bytes. It is valid UTF-8
---if the parts are. key(a, b) is key(a) .. key(b). So `prefix = key(a)` selects all keys that begin
---with the part a, and `to = key(a)` ends before key(a, b).
---@param ... number|string
---@return string
function key(...) end

---The parts of a string that key has made. A float such as 2.0 comes back as an integer.
---@param text string
---@return number|string ...
function unkey(text) end

---Removes the key from a table of the state at that time (a TTL); at once if the time has come. nil
---ends the expiry. Assigning to the key ends it, too. A change within the key's value does not.
---@param table table
---@param key string|integer
---@param time integer|nil  milliseconds since 1970, such as ctx.time + 2000
---@return boolean exists  false: the table has no such key
function expire(table, key, time) end

---The time at which the key expires; nil: never, or there is no such key.
---@param table table
---@param key string|integer
---@return integer?
function expires(table, key) end

---Writes a line to the log of each node, with the values separated by spaces. `print` does the
---same. A table is written as Lua, up to 50 entries, 5 levels and 100 bytes of each string in it.
---That takes steps, whatever the log's level. A line that begins with `warning: ` has the level
---WARN, and any other has INFO.
---@param ... any
function log(...) end
