---@meta moonclave.lua51
-- luacheck: ignore 212 241
--[[
## Scripts of clients, from fsm.lua

`local lua51 = require "moonclave.lua51"` runs a text as Redis runs a script: as Lua 5.1,
whose numbers are all doubles, with `string`, `table`, `math`, `bit`, `struct`, `cjson` and
`cmsgpack`. A script spends the steps of its command. It reaches only what the app gives
it, and keeps nothing between calls.

A script gets copies of the app's values, and functions only through `lua51.globals`. The app gets a
script's own values: every number is a float, and a table has no metamethods there.
]]
local lua51 = {}

---@class moonclave.lua51.run
---@field globals table  from lua51.globals
---@field name? string  of a text in errors, such as "@user_script"
---@field variables? table  more globals, for this call

---Runs a script with the arguments. The app may keep fields of its own in `run`. A syntax error and
---a spent budget are raised. Nodes keep compiled scripts, but a call always costs one step for each
---byte of the text.
---@param run moonclave.lua51.run
---@param code string|table|function a text of at most 1 MiB; a table of the state with a `text`,
---  which is then not copied; or a function that a script has made during this command
---@return boolean done
---@return any value  the script's first result, or its error
---@return string? source  of the error, as in `name`
---@return integer? line
function lua51.call(run, code, ...) end

---Makes a function such as `redis.call`, for lua51.globals. A script calls it with a name and
---arguments, which become `args` as in lua51.strings. If `rows[name]` has an `arity` that fits as
---in Redis, and `run.checked` is not set, it calls `row.run(run.state, args, run.ctx,
---run.database)`; otherwise `other`. If `run.resp` is 2, the script gets these results directly: a
---string, an integer, nil (as false), a table with `ok`, and a list of strings and false, also from
---a field `map`. For other results and for errors it gets what `finish` returns.
---@param rows table
---@param other fun(run: table, name: any, args: string[]?): any
---@param finish fun(run: table, done: boolean, value: any): any
---@return function call
function lua51.caller(rows, other, finish) end

---Compiles a text, and returns its syntax error if it has one.
---@param text string
---@param name string  as in a run
---@return string? problem
function lua51.check(text, name) end

---Makes read-only globals for scripts. Call it while the app loads. When a script calls a function
---among the values, that function gets the run before the script's arguments, and its first result
---goes back.
---@param values table
---@param bare? boolean  true: without the functions and libraries of Lua
---@return table globals
function lua51.globals(values, bare) end

---The keys of a script's table, in the order in which `pairs` visits them there.
---@param t table
---@return any[] keys
function lua51.keys(t) end

---The SHA-1 of a text, as 40 hexadecimal digits.
---@param text string
---@return string
function lua51.sha1(text) end

---Its arguments as a list of strings, with numbers as Redis passes them to a command (`%.17g`). Nil
---if one is neither a string nor a number.
---@return string[]?
function lua51.strings(...) end

---Makes a stand-in for a number that is not known yet. A script can keep it, return it and ask for
---its `type`. Whatever depends on the number, such as a comparison, raises `message`. The app sees
---a table with copies of `fields`.
---@param fields table
---@param message string
---@return table unknown
function lua51.unknown(fields, message) end

return lua51
