-- Inspects a call that has stopped in a listener (calls.lua). Each inspection runs in a child
-- process, on that process's copy of the state machine. An expression may therefore call any
-- function without changing anything, not even the budget.
--
-- Each function takes a frame, and raises { code, message } on failure. Tables are returned as
-- copies, which are truncated if they are large. A value that cannot be copied is returned as a
-- table with __tostring.
local channel = require "moonclave.channel"
local core = require "moonclave.simcore"
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local replayers = require "moonclave.cli.rows.replayer"
local tty = require "moonclave.tty"
local process = require "moonclave.process"

local M = {}

local LIMIT_S = 10
local NO_ROWS = "this replay has only the rows that the command itself reads: "
  .. "print its variables, or debug an archive, or a data folder with an earlier --backup"

-- This function is dumped and runs in the state machine, with its globals. So it must have no other
-- upvalues. It returns { names, values } or { problem }. A table becomes { keys, values, more } or
-- { text }.
local function inside(request, debug, state, ctx)
  local level = 1
  while debug.getinfo(level + request.depth, "") do
    level = level + 1
  end
  local info, names, values, varargs = debug.getinfo(level, "frS"), {}, {}, { n = 0 }
  local scope, copies_left = { state = { state }, ctx = { ctx } }, 5000

  local function copy(value, depth)
    if type(value) == "function" then
      local place = debug.getinfo(value, "S")
      return {
        text = place.what == "C" and "function"
          or "function " .. place.short_src .. ":" .. place.linedefined,
      }
    end
    if value == nil then return { text = "nil" } end
    if type(value) ~= "table" then return value end

    if rawequal(value, ctx) then
      value = { index = ctx.index, term = ctx.term, time = ctx.time }
    end
    if not pcall(pairs, value) then return { text = "{ keys without an order }" } end

    local made = { keys = {}, values = {}, more = 0 }
    for key, item in pairs(value) do
      if depth == 0 or copies_left <= 0 and #made.keys == 0 then return { text = "{ ... }" } end
      if #made.keys < request.items and copies_left > 0 then
        local at = #made.keys + 1
        copies_left, made.keys[at] = copies_left - 1, copy(key, 0)
        made.values[at] = copy(item, depth - 1)
      else
        made.more = made.more + 1
      end
    end
    return made
  end
  local function send_values(...)
    for i = 1, select("#", ...) do
      values[#values + 1] = copy((select(i, ...)), request.levels)
    end
    return { names = names, values = values }
  end

  if request.returned then
    for i = 1, info.ntransfer do
      send_values((select(2, debug.getlocal(level, info.ftransfer + i - 1))))
    end
    return send_values()
  end
  for i = 1, math.huge do
    local name, value = debug.getupvalue(info.func, i)
    if not name then break end
    scope[name] = { value }
  end
  -- The first line of a one-off transaction takes its variables from `...` (sandbox/exec.lua), but
  -- the debugger stops before that.
  local is_exec = info.source == "@exec" and info.what == "main"
  local exec_locals = { "state", "ctx", "command", "query", "print", "row", "item_key", "item" }
  for i, name in ipairs(is_exec and exec_locals or {}) do
    scope[name] = { (select(2, debug.getlocal(level, -i))) }
  end
  for i = 1, math.huge do
    local name, value = debug.getlocal(level, i)
    if not name or name == "(temporary)" then break end
    if name ~= "(for state)" and not (is_exec and name == "_exec") then
      names[#names + 1], scope[name] = name, { value }
      if not request.text then send_values(value) end
    end
  end
  while not is_exec and debug.getlocal(level, -varargs.n - 1) do
    varargs.n = varargs.n + 1
    varargs[varargs.n] = select(2, debug.getlocal(level, -varargs.n))
  end
  if not request.text then
    if varargs.n == 0 then return send_values() end
    names[#names + 1], varargs.n = "...", nil
    return send_values(varargs)
  end

  local chunk, problem = load(
    "return " .. request.text,
    "=expression",
    "t",
    setmetatable({}, {
      __index = function(_, name)
        if scope[name] then return scope[name][1] end
        local fine, value = pcall(
          function() return (scope._ENV and scope._ENV[1] or _G)[name] end
        )
        if fine and value ~= nil then return value end
        error(
          "there is no variable "
            .. name
            .. " here; a function sees only those outer locals that it uses",
          0
        )
      end,
    })
  )
  if not chunk then
    return { problem = "this is not a command or an expression (see `help`): " .. problem }
  end
  local fine, result = pcall(
    function() return send_values(chunk(table.unpack(varargs, 1, varargs.n))) end
  )
  return fine and result
    or { problem = tostring(type(result) == "table" and result.message or result) }
end

local function shown_as(text)
  return setmetatable({}, { __tostring = function() return text end })
end

local function rebuilt(value)
  if type(value) ~= "table" or value == channel.null then return value end
  if value.text then return shown_as(value.text) end
  local t = { ["..."] = value.more > 0 and shown_as(value.more .. " more") or nil }
  for i, key in ipairs(value.keys) do
    t[rebuilt(key)] = rebuilt(value.values[i])
  end
  return t
end

-- Returns the result's bytes, or nil and the reason. The child process is always ended, even
-- after an error.
local function run_in_child(request)
  replayers.before_fork()
  local child = process.start(function(send)
    replayers.is_inspecting = true
    send(core.pack(fsm.inside(string.dump(inside), request) or { problem = NO_ROWS }))
  end)
  local _ <close> = setmetatable({}, { __close = function() child:kill() end })
  local deadline = channel.clock() + LIMIT_S
  while channel.clock() < deadline do
    process.wait({ child }, 0.2)
    local ending = child:ended()
    if ending then return child:take(), ending.output end
  end
  return nil, ("it was stopped after %d seconds"):format(LIMIT_S)
end

local function ask(frame, request)
  request.depth = frame.depth
  local waited, bytes, why = tty.interruptible(run_in_child, request)
  if not waited then fail("usage", "%s", bytes == tty.interrupted and "cancelled" or bytes) end
  if not bytes then fail("usage", "the expression has no value: %s", why) end
  local result = core.unpack(bytes)
  if result.problem then fail("usage", "%s", (result.problem:gsub("expression:1: ", ""))) end
  for i, value in ipairs(result.values) do
    result.values[i] = rebuilt(value)
  end
  return result.values, result.names
end

-- Returns the list of an expression's values.
function M.evaluate(frame, text) return (ask(frame, { text = text, levels = 6, items = 100 })) end

-- Returns the values and the names of the local variables, in the order of their declaration.
function M.locals(frame, levels, items) return ask(frame, { levels = levels, items = items }) end

-- Returns the list of the values that the frame is returning. Call it in a listener's `leave`.
function M.returned(frame) return (ask(frame, { returned = true, levels = 2, items = 10 })) end

return M
