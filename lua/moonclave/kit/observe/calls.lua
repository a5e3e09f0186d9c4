-- Follows the calls of state machines, and keeps the stack of their Lua functions.
local fsm = require "moonclave.fsmcore"
local sources = require "moonclave.kit.observe.sources"

local M = {}

---@class moonclave.observe.frame
---@field fn table       the function (sources.lua)
---@field line integer   the line that runs
---@field depth integer  as in the events of the hook
---@field caller? moonclave.observe.frame

---A listener must have `begin`; the other methods are optional. It may add fields to frames.
---@class moonclave.observe.listener
---@field begin fun(self, kind: string, name: string, files: table): boolean  true: follow this call
---@field spend? fun(self, frame: moonclave.observe.frame?, steps: integer)
---  `frame` is nil for the steps that are spent on the arguments or the result
---@field enter? fun(self, frame: moonclave.observe.frame)
---@field line? fun(self, frame: moonclave.observe.frame)
---@field leave? fun(self, frame: moonclave.observe.frame, returns: boolean)
---  `returns` is false if the function is left by an error or a tail call
---@field error? fun(self, frame: moonclave.observe.frame?, message: string)
---@field exec_code? string  the code of the one-off transaction that is about to run

-- Listeners do not see the functions that run a one-off transaction or handle failed work, which
-- have no file name and no lines. Like those of a C function, their steps belong to the calling
-- line.
local HIDDEN = "?"

local function ignore() end

---Calls `body`, and returns its first result. During the call, the listener receives the events of
---all state machines.
---@param listener moonclave.observe.listener
function M.observe(listener, body)
  local spend, enter, line =
    listener.spend or ignore, listener.enter or ignore, listener.line or ignore
  local leave, on_error = listener.leave or ignore, listener.error or ignore
  local events, files_of, files, frame = {}, {}, nil, nil
  local stack = {} -- has the hidden frames too, whereas `frame` is the innermost visible one

  local function unwind(depth, returns)
    while stack[1] and stack[#stack].depth >= depth do
      if table.remove(stack) == frame then
        leave(listener, frame, returns and frame.depth == depth)
        frame = frame.caller
      end
    end
  end

  function events.begin(vm, kind, name)
    if kind == "load" then
      files_of[vm], name = sources.of(name), ""
    end
    files = files_of[vm] or {}
    if listener.exec_code then files = sources.with(files, "exec", listener.exec_code) end
    return listener:begin(kind, name, files)
  end
  function events.call(depth, path, defined)
    unwind(depth, false)
    local fn = (files[path] or sources.unknown(path)):function_at(defined)
    stack[#stack + 1] = { fn = fn, line = defined, depth = depth, caller = frame }
    if path == HIDDEN then return end
    frame = stack[#stack]
    enter(listener, frame)
  end
  function events.line(number)
    if stack[#stack] ~= frame then return end
    frame.line = number
    line(listener, frame)
  end
  function events.error(message) on_error(listener, frame, message) end
  events["return"] = function(depth) unwind(depth, true) end
  events["end"] = function() unwind(0, false) end

  return fsm.observe(function(event, steps, a, b, c)
    if steps > 0 then spend(listener, frame, steps) end
    return events[event](a, b, c)
  end, body)
end

return M
