-- side.lua WHERE PROGRAMS: prints the outcome of each program, in the "sandbox" or in "bare" Lua.
-- "kinds" is bare Lua too: it removes the known causes of differences one by one, and prints each
-- outcome. PROGRAMS is a count, or a file with a seed at the start of each line.
local where, programs = ...
local generate = require "lua-diff.generate"
local app = [[
return { commands = { run = function(state, command)
  local seen = {}
  local function out(...)
    for i = 1, select("#", ...) do
      local v = select(i, ...)
      seen[#seen + 1] = math.type(v) == "float" and ("%.17g"):format(v) or type(v) == "table" and "{}" or tostring(v)
    end
    return #seen
  end
  local function object() return setmetatable({}, { __close = out, __add = out, __index = out, __concat = out }) end
  state.x, state.t = nil, nil
  out(pcall(assert(load(command.text, "=p"))(state, out, object), 5, command.mode))
  return table.concat(seen, " ")
end } }]]
local bare = load(app, "@fsm.lua")().commands.run
local machine = where == "sandbox" and require("support.units.fsm").machine(app)
local function escape(byte) return "\\" .. byte:byte() end

local index = 1
local function outcome(command)
  if not machine then return bare({}, command) end
  index = index + 1
  local _, reply = machine:apply({ index = index, term = 1 }, "run", command)
  machine:logged()
  return (reply.message or reply) .. " " .. machine:hash()
end

local lines = {} -- written in batches: each write from WebAssembly is slow
local function flush()
  io.write(table.concat(lines))
  lines = {}
end

local function write(name, body, result)
  lines[#lines + 1] = ("%s\t%s\t%s\n"):format(name, body, result:gsub("[^ -~]", escape))
  if #lines == 500 then flush() end
end

local function run(seed)
  local text, body = generate(seed)
  local command = { text = text, mode = #text % 2 == 0 and 2 or nil }
  local result = outcome(command)
  if where ~= "kinds" then return write(seed, body, result) end
  for at, kind in ipairs(require "lua-diff.kinds") do
    for i = 3, #kind do
      text = text:gsub(table.unpack(kind[i]))
    end
    if text ~= command.text then
      command.text = text
      result = outcome(command)
    end
    write(seed .. "." .. at, "", result)
  end
end

if tonumber(programs) then
  for seed = 1, tonumber(programs) do
    run(seed)
  end
else
  for line in io.lines(programs) do
    run(tonumber(line:match "%d+"))
  end
end
flush()
