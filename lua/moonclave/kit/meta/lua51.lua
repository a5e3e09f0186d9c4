---@meta moonclave.lua51
-- luacheck: ignore 212 241
--[[
## Scripts of clients, from fsm.lua

The module `moonclave.lua51` lets a state machine run scripts that clients have sent, as the EVAL
command of Redis does. Scripts are written in Lua 5.1, where all numbers are floats, and can use
`string`, `table`, `math`, `bit`, `struct`, `cjson` and `cmsgpack`. Their work counts towards the
instruction limit of the calling command.

A client's script that runs in `lua51.call` is isolated from the app, and keeps no data between
calls. It receives copies of the app's values, and can call only the app functions that were passed
to `lua51.globals`. When the app receives values from a script, all numbers are floats, and the
metamethods of tables have no effect.

    local lua51 = require "moonclave.lua51"
]]
local lua51 = {}

---The environment for one call of `lua51.call`. You can add fields of your own, for use by the
---functions that the script calls.
---@class moonclave.lua51.run
---@field globals table The script's global variables, as created by `lua51.globals`.
---@field name? string The name of the script in error messages, such as "@user_script".
---@field variables? table Additional global variables for this call only.

---Runs a Lua 5.1 script, and passes any further arguments to it. A runtime error in the script is
---returned, whereas a syntax error or an exceeded instruction limit is raised. Although nodes cache
---compiled scripts, every call counts as one instruction for each byte of the source code.
---@param run moonclave.lua51.run The environment in which the script runs.
---@param code string|table|function The source code, of at most 1 MiB. To avoid copying a stored
---  script, pass a table of the state that has the code in its `text` field. You can also pass a
---  function that a script has created during this command.
---@return boolean done True if the script finished without an error.
---@return any value The script's first result, or its error.
---@return string? source The name of the script in which the error occurred.
---@return integer? line The number of the line on which the error occurred.
function lua51.call(run, code, ...) end

---Creates a function like `redis.call`, through which a client's script can run commands. Pass it
---to `lua51.globals` to make it available. A script calls it with a command name and arguments. The
---arguments are converted to a list `args`, as by `lua51.strings`.
---
---When a script runs a command, the function from `lua51.caller` finds the command's `row` in
---`rows`, and calls `row.run(run.state, args, run.ctx, run.database)`. Here `run` is the table that
---you passed to `lua51.call`. The call goes to your function `other` instead if the command is
---unknown, if `run.checked` is set, or if the number of arguments does not match `row.arity` by the
---rules of Redis.
---
---The `finish` function that you pass to `lua51.caller` converts a command's result or error into
---the value that the script receives. If `run.resp`, the version of the Redis protocol, is 2,
---simple results skip this conversion: a string, an integer, nil (as false), a table with an `ok`
---field, or a list of strings and false values, which can also be in a `map` field.
---@param rows table The available commands by name, each a table with `arity` and `run`.
---@param other fun(run: table, name: any, args: string[]?): any Handles every call that is not
---  dispatched directly to a row.
---@param finish fun(run: table, done: boolean, value: any): any Converts a result or error into the
---  value that the script receives.
---@return function call The dispatch function for scripts to call.
function lua51.caller(rows, other, finish) end

---Checks the syntax of a Lua 5.1 script without running it.
---@param text string The source code of the script.
---@param name string The name of the script in error messages, such as "@user_script".
---@return string? problem The syntax error, or nil if the script is valid.
function lua51.check(text, name) end

---Creates a read-only set of global variables for the scripts that `lua51.call` runs. Call it while
---the app is loading.
---@param values table The globals, by name. When a script calls one of these functions, the
---  function receives the `run` table followed by the script's arguments, and its first result is
---  returned to the script.
---@param bare? boolean If true, Lua's standard functions and libraries are left out.
---@return table globals The value for the `globals` field of a run.
function lua51.globals(values, bare) end

---Returns the keys of a table in the order in which `pairs` visits them inside a Lua 5.1 script.
---@param t table A table that a script has created.
---@return any[] keys
function lua51.keys(t) end

---Returns the SHA-1 hash of a string as 40 hexadecimal digits. Redis identifies scripts by this
---hash.
---@param text string The data to hash.
---@return string
function lua51.sha1(text) end

---Converts its arguments to a list of strings. Numbers are formatted with `%.17g`, as Redis does
---for the arguments of a command.
---@return string[]? strings The list, or nil if an argument is neither a string nor a number.
function lua51.strings(...) end

---Creates a placeholder for a number that is not known until after a client's Lua 5.1 script has
---run. A script can store the placeholder, return it and call `type` on it. Any operation that
---needs its value, such as a comparison, raises an error.
---@param fields table The fields that the app sees, as copies, when it gets the placeholder back.
---@param message string The error message to raise if the script uses the value.
---@return table unknown The placeholder to pass to the script.
function lua51.unknown(fields, message) end

return lua51
