-- side.lua LEVEL COUNT: prints the outcome of each program, in the sandbox at that script_level or in "bare" Lua.
local level, count = ...
local generate = require "differ.generate"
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
  out(pcall(assert(load(command.text, "=p"))(state, out, object), 5, #command.text % 2 == 0 and 2 or nil))
  return table.concat(seen, " ")
end } }]]
local bare = load(app, "@fsm.lua")().commands.run
local machine = level ~= "bare"
  and require("script.fsm_support").machine(app, { settings = { script_level = tonumber(level) } })
local function escape(byte) return "\\" .. byte:byte() end
for seed = 1, tonumber(count) do
  local text, body = generate(seed)
  local _, reply
  if machine then
    _, reply = machine:apply({ index = seed + 1, term = 1 }, "run", { text = text })
    reply = (reply.message or reply) .. " " .. machine:hash()
    machine:logged()
  else
    reply = bare({}, { text = text })
  end
  io.write(seed, "\t", body, "\t", reply:gsub("[^ -~]", escape), "\n")
end
io.flush()
