---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In fsm.lua

The [state machine](state.md) runs in a sandbox, so that every node computes the same result. It has
no access to files, the network, the system clock or coroutines. `require` loads the app's own files
and [its libraries](state.md#libraries). The following parts of Lua 5.4 are available:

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

Every module that the app names in a `require`, even within a function that is never called, is
loaded as soon as `fsm.lua` has returned. `require` returns the module without its path,
`debug.getinfo(level)` returns only `short_src` and `currentline`, and `coroutine` is empty.
]]

---The definition of an app's [state machine](state.md), which `fsm.lua` returns.
---
---A command or query rejects a request by calling `error { code = "...", message = "..." }`. The
---client receives this table with all of its fields, and an optional `status` between 400 and 599
---sets the HTTP status. Any other Lua error reaches the client as `command_failed`. In both cases,
---the command's changes are rolled back. See [Errors](state.md#errors).
---@class moonclave.state_machine
---@field version? integer The version of the structure of the app's data. Increase it when a deploy
---  has to [migrate the state](deploys.md#versions-and-migrations). The default is 0.
---@field migrate? fun(state: table, from_version: integer, ctx: moonclave.context): table Converts
---  the state when a higher version is deployed, and returns the state or a table to replace it. If
---  it raises an error, the deploy is rejected and nothing changes.
---@field rollback? table<integer, fun(state: table, ctx: moonclave.context): table> The functions
---  that [undo migrations](deploys.md#roll-back) when a lower version is deployed. For example,
---  `rollback[3]` converts the state from version 3 to version 2, and returns it.
---@field init? fun(config: table, ctx: moonclave.context): table Returns the initial state. It is
---  called when the cluster is created, but not in a deploy.
---@field commands? table<string, fun(state: table, arguments: any, ctx: moonclave.context): any>
---  The functions that change the state, by name. Every node applies each command as one
---  transaction.
---@field queries? table<string, fun(state: table, arguments: any, ctx: moonclave.context): any> The
---  functions that read the state without changing it, by name.
---@field declare? table<string, moonclave.declaration> The [declarations](state.md#declarations) of
---  the commands and queries, by name, as in `{ buy = { arguments = { name = "string" } } }`.
---@field sql? moonclave.sql The app's [SQL tables](sql.md), and the SELECT statements that read
---  them.
---@field invariants? table<string, string> Unstable. SELECTs that [must return no
---  row](sql.md#invariants), by name.
---@field expected_errors? string[] The rejections, such as "paid" or a module's "locks.held", that
---  end background work without [a failure](timers.md#when-background-work-fails). A
---  module's rejection is named by the name in `fsm.use`, a dot and the code.
---@field reset_after_each_call? string[] The libraries that may
---  [write to their own variables](state.md#libraries-that-keep-a-cache). Their changes are
---  undone when each call ends. Write each name as in `require`. It includes submodules such as
---  `pl.pretty`, but not the library's dependencies. Only the code of these modules may write, and
---  only to tables and variables that were created while they loaded. So an object that you create
---  at the top of `fsm.lua` stays read-only. If it only caches, as a compiled grammar does, create
---  it in a module of its own, and name that module too.
---@field on_deploy? fun(state: table, ctx: moonclave.context): any Runs after `init` and during
---  every deploy. It can reject the deploy with `error { code = "...", message = "..." }`.
---@field health? fun(state: table, ctx: moonclave.context): (moonclave.problem|{timezones: string[]})[]?
---  Returns the problems that the app wants to show in
---  [`moonclave health`](monitoring.md#report-the-apps-own-problems). It cannot change the state,
---  and is limited to 100,000 steps.

---A problem that the `health` function of an app or module reports to operators. At most 20 of a
---function's problems are reported, with 400 bytes of each text.
---@class moonclave.problem
---@field code string The kind of problem, in at most 40 lowercase letters, digits and underscores.
---  It becomes the label of a metric, so use only a few fixed values.
---@field message string An explanation of what is wrong and how to fix it. Clients with the `read`
---  role can see it, so it must not contain user data.
---@field severity? "note"|"warning"|"critical" How serious the problem is. The default is
---  "warning". A cluster that has only notes counts as healthy.
---@field count? integer The number of affected items, 1 by default. A problem with a count of 0 is
---  not reported.
---@field detail? string Further information, such as ids or error messages. A client needs the
---  `operate` role to see it.

---The value of `fsm.sql`, which declares the app's [SQL tables](sql.md). The tables are stored on
---disk. Commands access their rows through `ctx.sql`, and SELECT statements can search them.
---`fsm.sql` starts as `{ tables = {}, queries = {} }`. Assigning it as a whole is an error if that
---would discard a table or a query.
---@class moonclave.sql
---@field tables table<string, moonclave.sql_table> The table declarations, by name. Names must be
---  in lowercase.
---@field queries? table<string, string|moonclave.sql_query> SELECT statements that clients can run
---  as queries, by name. In a statement, `:name` stands for an argument of the query. A
---  [live SELECT](sql.md#live-selects) ignores other rows if a condition compares the column itself
---  with a parameter, and appears in the `WHERE` or `ON` wherever the statement reads that table.
---  Join it to others with `AND`, and put those with `OR` or `CASE` in parentheses. Only the first
---  three conditions of a table count, so begin with the most selective. A condition has no such
---  effect on a `bytes` column, with a missing or mistyped argument, or in a feed with `keep_ms` or
---  deletions. Nor does it in a statement with a right, full or parenthesised join, `IN table`, a
---  text search or the clock.

---A SELECT in `fsm.sql.queries` that [checks its caller](sql.md#checking-the-caller).
---@class moonclave.sql_query
---@field sql string The SELECT statement.
---@field check fun(state: table, arguments: table, ctx: moonclave.context): boolean? Runs before
---  the statement, like a Lua query. The call is rejected unless it returns true. The query must
---  declare its arguments, which the check cannot change. It runs after the access rule, can read
---  the state and rows, and may raise an error of its own. For a live query, it also runs whenever
---  data that it has read changes. Reading `ctx.time` makes the statement run several times a
---  second, so prefer `expire` for a permission that ends.

---The declaration of one table in `fsm.sql.tables`.
---
---In SQLite, `integer` and `boolean` columns are INTEGER, `number` is REAL, `bytes` is BLOB, and
---`string` and documents are TEXT.
---
---The items of a document are `string`, `integer`, `number`, `boolean` or `any`, or lists and maps
---of these, up to 100 levels deep. Within `any`, a new empty table is a list unless you make it
---with `moonclave.object {}`. For an optional document, nil is NULL, which differs from `{}`.
---Documents need compatibility level 6, and their defaults need level 7.
---@class moonclave.sql_table
---@field columns table<string, string|moonclave.sql_column|moonclave.type_options> The type of each
---  column: "boolean", "bytes", "integer", "number" or "string". A question mark, as in "string?",
---  makes the column optional. A list or a map holds a [document](sql.md#documents-and-large-rows).
---@field renamed_from? string|string[] The former name of the table, or a list of them. A deploy
---  [renames the table](sql.md#changing-the-tables) and keeps its rows. They keep their
---  age and their place in a feed. The option has no effect in a new cluster or once the rename is
---  done, and deploying the previous version renames the table back.
---@field key string[] The columns of the primary key, which must be integers or strings.
---@field indexes? table<string|integer, moonclave.sql_index> The [secondary
---  indexes](sql.md#indexes). All of them speed up SELECT statements, and commands can read those
---  with a name. `{ "_index", "_number" }` indexes the [order of the writes](sql.md#feeds). While
---  a changed unique index is rebuilt, its old version stays as a retired index if the two share a
---  column. It rejects only the writes that both versions forbid, and answers `get` where it can.
---  If you go back, it is enforced at once.
---@field search? { [integer]: string, ignore_accents?: boolean } The columns in which SELECTs can
---  [search text](sql.md#text-search). With `ignore_accents = true`, `Sao` finds `São`. The
---  columns must be strings. A word is a run of letters, digits and combining marks, in any case,
---  so apostrophes, soft hyphens and zero-width joiners separate words. A text without words finds
---  nothing. Changing this field, or renaming the table, its key or a searched column, builds the
---  index again, which takes seconds for a million short rows. Commands continue meanwhile, but
---  searches and SELECTs of newly written rows wait. In a module, a SELECT writes
---  `{TABLE}_search`. Deleted words are not found, but stay in a node's file until
---  `moonclave purge`.
---@field keep_ms? integer If set, each row is deleted this many milliseconds after it was last
---  written.
---@field large_rows? boolean Chooses the [layout](sql.md#documents-and-large-rows) that suits rows
---  of more than 1 kB. Changing it rewrites the table. That needs disk space for twice its old and
---  its new size. An existing table keeps its layout, also in a rollback, until the option chooses
---  the other. With this layout, a SELECT without `ORDER BY` no longer tends to return rows in key
---  order. It needs compatibility level 6.

---The declaration of a column that has more than a type.
---@class moonclave.sql_column
---@field type string The type of the column, such as "integer" or "string?".
---@field default? any The value for a row that omits the column, and for existing rows when a
---  deploy adds the column.
---@field fill? fun(row: table): any Unstable. Gives each row its
---  [first value](sql.md#backfill-or-compute-a-column). The function returns the value or nil, and
---  can read the ordinary columns. If it fails for a new row, the write fails. An import that omits
---  the column keeps its value. The pass also runs when a dormant column returns. Once every row
---  has a value, the column can become required. During the first pass, the column's indexes are
---  not ready for a `range`, a `get` that finds nothing, a write of a new unique value, or the
---  deletion of a parent.
---@field fill_from? string[] Unstable. The columns that `fill` reads. The default is all of them.
---  The key can always be read.
---@field computed? fun(row: table): any Unstable. The column
---  [follows this function](sql.md#backfill-or-compute-a-column). The function is like a `fill`,
---  but cannot use `math.random`. After each deploy, a pass corrects the rows that differ, and the
---  column can become ordinary when all are current. A row for which the function fails keeps its
---  value, and dismissing it does not make it current. A deploy or rollback that removes the column
---  discards it, which rewrites the table.
---@field references? string The table whose key the column holds. The row with that key must exist.
---  If the column has no suitable index, one named `_COLUMN` is added. In a module, name another
---  table of that module, without the prefix.
---@field on_delete? "reject"|"cascade"|"set_null" Whether deleting the referenced row is rejected,
---  which is the default, or also deletes this row, or sets this column to NULL.
---@field renamed_from? string|string[] The former name of the column, or a list of them. It works
---  like that of a table.

---The [declaration of an index](sql.md#indexes), which is a list of columns. Only an
---index with a name can have options.
---
---A new index enters each stage at the same log position on all nodes, and skips the validation
---unless it is unique. Until it is built, SELECTs read the table without it, background work,
---imports and live queries wait for it, and reading it in `migrate` rejects the deploy. Deleting a
---parent reads the index of the referring column. A client can repeat a request that got
---`index_not_ready` with the same idempotency key. A rollback builds a dropped index again.
---
---While a changed unique index is built, `get` searches the retired one if the columns are the
---same, or were only added or removed at the end. It returns a row if it finds exactly one, and nil
---if it finds none and the new index cannot match more. Otherwise the index is not ready. An index
---is not retired if the deploy removes one of its columns, or if the table has 32 named indexes.
---@class moonclave.sql_index
---@field unique? boolean Rejects a row that has the same values in these columns as another row.
---  While existing rows conflict, a `put` that leaves one of them in conflict is rejected.
---@field ignore_case? boolean Compares strings without regard to case. It applies to the indexed
---  columns of the type `string`, and not to `where`.
---@field where? table<string, any> Limits the index to the rows in which each of the given columns
---  has the given value, or one of a list of values. `null` selects the rows in which it is NULL.
---  `{ except = VALUES }` selects the rows in which it is neither NULL nor one of those values. A
---  SELECT can use the index if it compares the column with one of the values, or lists all of them
---  after `IN`. It must write numbers without a decimal point, `IS NULL` for `null`, and `!=`,
---  `NOT IN` or `IS NOT NULL` for `except`.

---The entry of a command, query, SELECT or feed in `fsm.declare`.
---@class moonclave.declaration
---@field access? string|{ callers: string[] } [Who may call](security.md#access-rules) the
---  function, such as "public" or "internal".
---@field arguments? table The record of its arguments. A request that does not match is rejected
---  with `bad_request`. Without this field, the function accepts any arguments. The error's
---  `fields` lists up to 20 mistakes, sorted by their `path`, such as `lines[2].count`. The `rule`
---  is `required`, `unknown`, `type`, `one_of`, `min` or `max`. The last two come with the `limit`,
---  and with the `size` of a string, list or map. The error contains no values, but a path includes
---  the keys of a map. An invalid request normally does not reach the log, so its idempotency key
---  can be used again. It is logged first if it has at most 1 KiB and a token, or arrives while a
---  deploy or a change of leader is being completed.
---@field result? moonclave.type The type of its [result](state.md#results). Clients get only the
---  declared fields. A missing field gets its default, and the type decides whether an empty table
---  is `[]` or `{}`. Nested calls and the commands and queries of workflows get the whole result,
---  but `flow:select` does not. Only the shape is checked, so that stored data stays readable when
---  you tighten a rule: `min`, `max` and `one_of` do not apply, and `string` accepts any Lua
---  string. For a SELECT or a feed, the type is `types.list(ROW)`, in which 0 and 1 count as
---  booleans.

---The `ctx` parameter of commands and queries, which describes the current request. In a command,
---its values are the same on every node.
---
---`ctx.time` is the cluster's clock. It follows real time, even if a minority of the nodes have
---wrong clocks, and it catches up after the cluster has been stopped. Small errors are corrected
---gradually, by running up to 1% faster or slower. The time never decreases unless an operator runs
---`moonclave repair time` or restores an old backup. A jump of more than 30 days
---[needs confirmation](failures.md#the-time-is-held).
---
---In a query, `ctx.time` is at most 10 ms behind the cluster's clock, unless the client has asked
---for `consistency=stale`. Keeping it that accurate can make a query wait for a write to disk.
---
---`ctx.index` is a command's position in the cluster's log, and `ctx.term` counts leader elections.
---They never decrease, so you can use them as revision numbers and fencing tokens. When you restore
---a backup or recover the cluster, both jump far ahead of the log's own numbers, so always store
---them as 64-bit integers.
---
---`ctx.downtime` is updated before the first command or timer runs after an outage. Besides
---failovers, it includes pauses of the leader's process, periods in which the leader's disk is full
---or it has halted before an entry that crashes it, and jumps of the cluster's time. If all nodes
---restart, the outage is measured from the last log entry, so it includes any idle time before the
---restart. Restoring a backup sets it back.
---
---It omits outages of less than half a second, the time that a client needs to find the new leader,
---and most of the time for which the leader holds commands back for slow nodes. It also omits the
---one or two election timeouts that pass before a leader notices that it is disconnected, or a node
---that its disk has stalled.
---@class moonclave.context
---@field index integer The position of the current log entry. Several timers and a command can
---  share an entry, so use `ctx.new_id` for unique ids.
---@field term integer The election term, which increases with each new leader.
---@field epoch integer A number that is 0 in a new cluster, and grows with each restore, recovery,
---  and import of an export. An id, index or term that does not exceed it dates from before that.
---@field time integer The current time, in milliseconds since 1970.
---@field downtime integer The total number of milliseconds for which the cluster has been
---  unavailable. Use it to [extend deadlines after an outage](timers.md#deadlines-and-outages).
---@field caller moonclave.caller The role and name of the client that sent the request.
---@field user? moonclave.user A copy of the user that `api.authenticate` returned. It is nil for
---  anonymous clients, tokens, timers and tasks.
---@field due? integer The time for which the running timer was set, or nil if a client sent the
---  command.
---@field timer? integer The id of the running timer, or nil if a client sent the command.
---@field is_rollback boolean True during `moonclave rollback`.
local ctx = {}

---Sets a [timer](timers.md#run-a-command-later) that runs a command once at the given time. Under
---load, the timer can run late. If the command fails or is rejected, the timer is kept as a
---failure. Timers can be set in commands, `init` and `migrate`. It is an error if the command does
---not exist, or if its declaration rejects the arguments.
---
---Timers run in the order of their times, and then of their ids. Each run is a separate
---transaction, with its own limit on work and its own random numbers, but timers that run together
---see the same `ctx.time` and `ctx.index`.
---@param time integer The time at which to run the command, in milliseconds since 1970. A time
---  before 1973 is an error, because it is probably a duration or in seconds.
---@param command string The name of the command to run.
---@param argument? any The arguments for the command. The timer stores a copy.
---@return integer id The id of the timer, for use with `ctx.cancel`.
function ctx.at(time, command, argument) end

---Sets a [timer](timers.md#run-a-command-later) that runs a command once after a delay. This is
---equivalent to `ctx.at(ctx.time + ms, command, argument)`.
---@param ms integer The delay in milliseconds, which is at most 40 years.
---@param command string The name of the command to run.
---@param argument? any The arguments for the command. The timer stores a copy.
---@return integer id The id of the timer, for use with `ctx.cancel`.
function ctx.after(ms, command, argument) end

---Sets a [timer](timers.md#run-a-command-later) that runs a command at a fixed interval until it is
---cancelled. If the timer misses several intervals, for example during an outage, it runs only once
---to catch up.
---
---It then continues on its original schedule. It can also miss runs after a restore, or because its
---previous run was slow or met a temporary error. The command can compute the number of missed runs
---as `(ctx.time - ctx.due) // ms`.
---@param ms integer The interval in milliseconds. The first run is one interval from now.
---@param command string The name of the command to run.
---@param argument? any The arguments for the command. The timer stores a copy.
---@return integer id The id of the timer, for use with `ctx.cancel`.
function ctx.every(ms, command, argument) end

---Cancels a timer, so that it does not run again.
---@param id? integer The id that `ctx.at`, `ctx.after` or `ctx.every` returned.
---@return boolean pending True if the timer was pending. False if it has already run, was already
---  cancelled, or never existed.
function ctx.cancel(id) end

---Allows the current command to grow the state beyond its size limit, `state_bytes_max`, and to add
---data while disk space is low. Use it in commands that help to free space but have to add a little
---data first, such as a command that sets an expiry time. It has no effect in `init` or during a
---deploy. If one transaction calls it several times, the highest percentage counts.
---@param percent number The percentage by which the state may exceed its limit, from 0 to 100.
---`math.huge` sets no limit, which is safe only if clients cannot repeat the command at will.
function ctx.exceed_limit(percent) end

---@class moonclave.context.sql
ctx.sql = {}

---Reads one row of an SQL table by its primary key. The result reflects all earlier commands and
---the current command's own writes. Queries, `init` and `migrate` can also call it. It raises an
---error if the table is unknown, or if the key is incomplete or has the wrong type.
---@param table string The name of a table in `fsm.sql.tables`, or "TABLE.INDEX" to find the row by
---  a unique index instead.
---@param key table<string, any> A value for each column of the primary key, or of the index.
---@return table<string, any>? row A copy of the row, or nil if the row does not exist.
function ctx.sql.get(table, key) end

---Changes some columns of an existing row in an SQL table. It raises an error if the row does not
---exist, if a value does not match its column's type, or if the primary key would change. Unique
---indexes and references are checked as in `ctx.sql.put`.
---@param table string The name of a table in `fsm.sql.tables`.
---@param key table<string, string|integer> A value for each column of the primary key.
---@param values table<string, any> The new values, by column name. `null` clears a column, or
---  resets it to its default if it has one. A document is replaced as a whole.
function ctx.sql.update(table, key, values) end

---The options of `ctx.sql.range`.
---
---If the prefix has all columns of an index, the bounds apply to the primary key, which must then
---be a single column. In an index, false comes before true, and `ignore_case` orders strings after
---case folding.
---@class moonclave.sql_range
---@field from? string|number|boolean The inclusive lower bound for the key column after the prefix.
---  On an optional column, `to` needs it, and `null` includes the rows without a value.
---@field to? string|number|boolean The inclusive upper bound for the key column after the prefix.
---@field column? string The name of the key column after the prefix. It is an error if the prefix
---  ends elsewhere, for example because one of its values is nil.
---@field after? table|string|number|boolean Where to continue when paginating: the last
---  row of the previous page, or that row's key. On an index, pass the row, because an indexed
---  column that is missing can count as NULL. You can also pass a value of the first key column
---  after the prefix, to continue after all rows with that value.
---@field limit? integer The maximum number of rows to return.
---@field reverse? boolean If true, rows are returned in descending order of their keys.

---Iterates over the rows of an SQL table whose primary key begins with `prefix`, in key order. You
---can write to the table inside the loop, because each iteration looks up the next row afresh.
---@param table string The name of a table in `fsm.sql.tables`, or "TABLE.INDEX" to use the columns
---  of a named index as the key. Rows with equal values are then in the order of the primary key.
---@param prefix table<string, any>|"all" Values for the leading columns of the key, with `null` for
---  NULL, or "all" for all rows.
---@param options? moonclave.sql_range|"all" The bounds, limit and direction of the iteration.
---@return fun(): table<string, any>? iterator An iterator that returns one row at a time.
function ctx.sql.range(table, prefix, options) end

---Inserts a new row into an SQL table. If a row has the same primary key, it raises an error table
---with the code `duplicate`, which rejects the command unless you catch it. Otherwise it works like
---`ctx.sql.put`.
---@param table string The name of a table in `fsm.sql.tables`.
---@param row table<string, any> The values of the row, by column name.
function ctx.sql.insert(table, row) end

---Inserts a row into an SQL table, replacing any row that has the same primary key. The write is
---part of the current transaction, which can be a command, `init` or `migrate`. It raises an error
---if a column is unknown, a required value is missing, or a value has the wrong type. A row that
---breaks a unique index or a reference is rejected with the code `duplicate` or `missing_parent`.
---@param table string The name of a table in `fsm.sql.tables`.
---@param row table<string, any> The values of the row, by column name.
function ctx.sql.put(table, row) end

---Deletes one row or a range of rows from an SQL table, as part of the current transaction.
---Deleting a row that does not exist has no effect. It raises an error if a key column or a bound
---is missing. If other rows refer to a deleted row, the delete cascades to them, sets their column
---to NULL, or is rejected with the code `has_children`, as that column declares.
---
---To remove millions of rows from a busy table, delete them in several commands.
---@param table string The name of a table in `fsm.sql.tables`.
---@param key table<string, string|integer>|"all" A value for each column of the primary key, or a
---  prefix as for `ctx.sql.range`: values for its leading columns, or "all" for all rows.
---@param range? "all"|{ from: string|number, to: string|number, column?: string } The inclusive
---  bounds for the key column after the prefix. Use `-math.huge` or `math.huge` for an open end.
---  `column` names that column, and is required if the key has further columns after it, unless
---  the prefix is "all".
function ctx.sql.delete(table, key, range) end

---Generates a [unique id](design.md#unique-ids-and-other-numbers) for a record, a row or a job.
---Each id is higher than all earlier ids of the cluster, even after a restore, so it can also serve
---as a fencing token. If a command's changes are rolled back, the ids generated with them are
---handed out again. Queries cannot call this function.
---
---The ids start at 1, and are exact in JavaScript. They are easy to guess, so never use one as a
---secret. Do not include a new id in an error either, because it will be handed out again.
---@return integer id A positive integer below 2^53. The sequence of ids has gaps.
function ctx.new_id() end

---The options of the functions `range` and `count`.
---@class moonclave.range
---@field from? string|integer The lowest key to include, regardless of the direction.
---@field to? string|integer The highest key to include, regardless of the direction.
---@field after? string|integer The last key of the previous page. The iteration continues with the
---  next higher key, or with the next lower key if `reverse` is set.
---@field prefix? string If set, only keys that begin with this string are included.
---@field limit? integer The maximum number of keys to include.
---@field reverse? boolean If true, keys are visited in descending order.
---@field fields? (string|integer)[] Up to 15 field names. `range` then returns these fields of each
---  record instead of the record, which is about three times as fast. A missing field is nil, and a
---  value that is not a table raises an error.

---The value that represents JSON's null. Unlike nil, it can be stored in tables and lists.
---Conditions treat it as true, so test for it with `value == null`. It has the same name in
---`api.lua`. The Lua clients export it as `moonclave.null`, and the test kit as `sim.null`.
---@type userdata
null = nil

---Unstable. The value that represents JSON's null. The global `null` is the same value.
---@type userdata
moonclave.null = nil

---Marks a table as a [JSON object](state.md#json-objects-arrays-and-null), even if it is empty or
---its keys are 1 to n. It raises an error if the table is already in the state.
---@generic T: table
---@param table? T The table to mark. The default is a new, empty table.
---@return T table The marked table.
function moonclave.object(table) end

---Marks a table as a [JSON array](state.md#json-objects-arrays-and-null). Use it when you store a
---list that might be empty, because the state treats an unmarked empty table as an object. It
---raises an error if the table is already in the state.
---
---Two kinds of write change the JSON type of a stored table. A plain `{}` becomes an array if you
---add its first element with `table.insert(t, x)` or `t[#t + 1] = x`. Assigning `t[1]` leaves it an
---object, so that a map of ids keeps its type, unless the command has just read `#t`. An array
---permanently becomes an object if its keys are not 1 to n at the end of a command.
---@generic T: table
---@param table? T The table to mark. The default is a new, empty table.
---@return T table The marked table.
function moonclave.array(table) end

---Calls a function as `pcall` does, but catches only
---[rejections](modules.md#call-a-module-and-catch-its-rejection). Bugs, and arguments that do not
---match their declaration, are raised again. A rejected command is rolled back, but other changes
---that `f` has made are kept.
---@param f function The function to call, such as `tickets.push` or `fsm.command`.
---@param ... any The arguments to pass to `f`.
---@return boolean ok True if `f` returned, and false if it raised a rejection.
---@return any ... The results of `f`, or the rejection.
function moonclave.try(f, ...) end

---Unstable. Registers a function that repeats a change after a rollback. Use it for a change that
---must survive a rejected command, such as counting a wrong password.
---
---A function that you pass to `moonclave.on_rollback` is called whenever the current command, or an
---enclosing nested call, is rolled back. This includes a command that exceeds its instruction limit
---or the size limit of the state. Several functions run in the order of their registration. If one
---fails, the caller receives its error.
---@param f fun(state: table) The function that repeats the change. It receives the app's whole
---  state, and must not use references to the state from before the rollback.
function moonclave.on_rollback(f) end

---Copies a table into a plain Lua table. Use it to modify data from the state without changing the
---state. The copy of an object has its fields, but not its class.
---@generic T
---@param value T The table to copy. Any other kind of value is returned unchanged.
---@return T
function copy(value) end

---Iterates over a table in the [order of its keys](state.md#indexes), with integers before strings.
---In a table of the state, it finds the first key in O(log n) time. An ordinary Lua table has to be
---sorted on every call.
---@param table table The table to iterate over.
---@param options? moonclave.range The bounds, limit and direction of the iteration. An unknown
---  option raises an error.
---@return fun(): any, any, ... iterator An iterator that returns each key with its value, or with
---  the requested `fields`.
function range(table, options) end

---Returns the number of keys in a table. For a table of the state, this takes O(log n) time.
---@param table table The table whose keys to count.
---@param options? moonclave.range If given, only the keys that `range` would visit with these
---  options are counted.
---@return integer
function count(table, options) end

---Returns the key and value at a position in a table's key order. For a table of the state, this
---takes O(log n) time.
---@param table table The table to search.
---@param n integer The position, where 1 is the first key and -1 is the last.
---@return string|integer|nil key The key at that position, or nil if the position is out of range.
---@return any value The value that is stored under the key.
function at(table, n) end

---Returns the position of a key in a table's key order. For a table of the state, this takes O(log
---n) time.
---@param table table The table to search.
---@param k string|integer The key to look for.
---@return integer? position The position, starting at 1, or nil if the table does not have the key.
function rank(table, k) end

---Combines several values into a compound key for an [index](state.md#indexes). Keys sort by their
---first part, then by their second, and so on. Numbers sort by value and come before strings, which
---sort by their bytes.
---
---To loop over all compound keys whose first part is `a`, pass `prefix = key(a)` to `range`. This
---works because `key(a, b)` is equal to `key(a) .. key(b)`. As an upper bound that includes them,
---pass `to = key(a) .. "\255"`.
---
---`key(a, b)` sorts after `key(a)`, so `to = key(ctx.time + 1)` finds the keys `key(time, id)` that
---are due. The REPL and previews print a compound key as `key(-7, "ann")`, while JSON has the
---string itself.
---@param ... number|string The parts of the key, with the most significant part first.
---@return string key The compound key. It is valid UTF-8 if all of its parts are.
function key(...) end

---Splits a compound key into the values from which it was built.
---@param text string A string that the function `key` has returned.
---@return number|string ... The parts of the key. A float without a fraction, such as 2.0, is
---  returned as an integer.
function unkey(text) end

---Sets the time at which a key is removed from the state, like a TTL in Redis. If that time has
---already come, the key is removed immediately. Assigning a new value to the key
---[clears the expiry](timers.md#expiring-keys), but changing a field inside the value
---does not.
---
---Assigning the table that the key already holds keeps the expiry too. If you assign a table to
---another place in the state, the expiries within it move along, at any depth and also in
---`migrate`. Do not expire an element of a list, because it would leave a hole.
---
---Keys always expire on time, so commands wait when many keys expire at once, for about one second
---per million keys. Spread out the expiry times to avoid this.
---@param table table The table of the state that contains the key.
---@param key string|integer The key that should expire.
---@param time integer|nil The expiry time in milliseconds since 1970, such as `ctx.time + 2000`, or
---  nil to clear the expiry. A time before 1973 is an error, because it is probably a duration or
---  in seconds.
---@return boolean exists False if the table does not have the key.
function expire(table, key, time) end

---Returns the expiry time that `expire` has set for a key.
---@param table table The table of the state that contains the key.
---@param key string|integer The key to look up.
---@return integer? time The time in milliseconds since 1970, or nil if the key does not exist or
---  does not expire.
function expires(table, key) end

---Writes a line to the log output of each node, as `print` also does. The line has the level WARN
---if it begins with `warning: `, and INFO otherwise. Logging counts equally towards a command's
---instruction limit, regardless of the node's log level.
---@param ... any The values to write, separated by spaces. A table is written in Lua syntax, and
---  truncated to 50 entries, 5 levels and 100 bytes per string.
function log(...) end
