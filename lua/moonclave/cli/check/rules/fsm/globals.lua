-- Finds the globals that the state machine sets, and those that it lacks. The rule asks the sandbox
-- itself which globals exist and what to use instead, so that the two cannot disagree.
local fsm = require "moonclave.fsmcore"
local remembered = require "moonclave.kit.source.remembered"
local tree = require "moonclave.kit.source.tree"

-- Global functions whose names are easily mistaken for variables.
local NOUNS = { at = true, count = true, key = true, range = true, rank = true }
-- Globals of Lua 5.1 that are nil in Lua 5.4, with their replacements.
local OLD_NAMES = { unpack = "table.unpack", loadstring = "load" }

local READ_ONLY = "%s cannot be set: the libraries are read-only. Use a local"
local GLOBAL = "%s is a global here. A state machine has no globals after loading: declare it "
  .. "`local`, or keep it in the state"
local NOUN = "there is no variable %s here, only the function %s(...): declare it `local`"
local NO_CLOCK = "%s is not available in a state machine: use ctx.time"

local PROBE = [[
local function ask(_, path) return { is_there = load("return " .. path)() ~= nil } end
return { commands = {}, queries = { ask = ask } }]]

local machine_of = remembered(function(text)
  local machine = fsm.new()
  assert(machine:load(fsm.bundle { ["fsm.lua"] = text }, {}, { index = 1, term = 1 }) == "ok")
  return machine
end)

-- Returns an error message for a global or its member, or false if the sandbox has it.
local sandbox = remembered(function(path)
  local _, reply = machine_of(PROBE):query("ask", path)
  return reply.message and reply.message:gsub("^.-:%d+: ", "")
    or not reply.is_there and path .. " does not exist in a state machine"
end)

-- If an expression is a global or its member, returns the name of that global, and the whole name.
-- A local stands for a global only if that exists, because a module may have tested for it.
local function global_in(program, node)
  if not node.base then return tree.global_of(node), node.name or "" end
  local name, aliased = tree.global_of(node.base), tree.global_of(program:resolve(node.base))
  if not name and aliased and not sandbox(aliased) then name = aliased end
  return name, (name or "") .. tree.key_text(node)
end

-- Compilers write `unpack or table.unpack` and `math.maxinteger or math.pow(2, 53)` for other
-- versions of Lua.
local function is_for_other_lua(program, node)
  if OLD_NAMES[node.name] and node.parent.operator == "or" and node.parent.left == node then
    return true
  end
  while node.parent.base == node or node.parent.target == node do
    node = node.parent
  end
  if node.parent.operator ~= "or" or node.parent.right ~= node then return false end
  local name, path = global_in(program, node.parent.left)
  return name and not path:find "%[" and not sandbox(path)
end

local function check_file(program, file, report)
  local written = {}
  for _, node in ipairs(file.nodes) do
    local name, path = global_in(program, node)
    if name and node.new_value then
      written[path] = true
      local is_library = node.key and name:find "^%l" and not sandbox(name)
      report(node, "global", (is_library and READ_ONLY or GLOBAL):format(path))
    end
  end

  for _, node in ipairs(file.nodes) do
    local name, path = global_in(program, node)
    -- A required module may test for globals while it is loaded: missing ones are nil then.
    local is_judged = file.path == "fsm.lua" or node.within and node.within.parent
    if name and is_judged and not path:find "%[" and not (written[name] or written[path]) then
      -- A library's member is checked only if the library exists.
      local problem = (node.name or not sandbox(name)) and sandbox(path)
      if problem and not is_for_other_lua(program, node) then
        local advice = OLD_NAMES[name] and ": use " .. OLD_NAMES[name] or ""
        report(node, "not there", problem .. advice, { unknown = path })
      elseif NOUNS[node.name] and node.within.parent and not program.callers[node] then
        report(node, "not there", NOUN:format(name, name), { unknown = name })
      end
    end
  end
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  for _, file in ipairs(program.fsm.files) do
    check_file(program, file, report)
  end

  -- os.time and os.date read the clock if their last argument is missing.
  for _, call in ipairs(program.fsm.calls) do
    local first, second = call.arguments[1], call.arguments[2]
    if call.name == "os.time" and not first then
      report(call.node, "not there", NO_CLOCK:format "os.time()")
    elseif call.name == "os.date" and not second and (not first or program:constant(first)) then
      report(call.node, "not there", NO_CLOCK:format "os.date without a time")
    end
  end
end
