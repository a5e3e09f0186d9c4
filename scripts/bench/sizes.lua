-- `make bench WHAT=sizes ARGS=[ITEMS]`: compares state_bytes with the real memory and with the size
-- of a snapshot, for several shapes of state. Commands build each state in a process of its own.
local SHAPES =
  { -- a name, and a statement that stores the item `i` under `key` in the table `t`
    { "short strings to integers", "t[key] = i" },
    { "short strings to strings of 20 bytes", "t[key] = ('v'):rep(20)" },
    { "short strings to strings of 200 bytes", "t[key] = ('v'):rep(200)" },
    { "short strings to strings of 2,000 bytes", "t[key] = ('v'):rep(2000)" },
    {
      "short strings to records of two fields (kv)",
      "t[key] = { value = ('v'):rep(16), revision = i }",
    },
    {
      "short strings to records of ten integers",
      "t[key] = { a = i, b = i, c = i, d = 1, e = 2, f = 3, g = 4, h = 5, " .. "j = 6, k = 7 }",
    },
    {
      "short strings to records that once held a list",
      "if i > 100 then t[('key/%08d'):format((i - 100) * 7919 % "
        .. "100000007)].list = nil end t[key] = { at = i, list = { 1 } }",
    },
    {
      "short strings to a string and a short list",
      "t[key] = { name = key, tags = { 'new', 'red' } }",
    },
    {
      "short strings to tables of twenty fields",
      "t[key] = {} for f = 1, 20 do t[key]['f' .. f] = i end",
    },
    { "short strings to empty tables", "t[key] = {}" },
    {
      "scattered integers to records of three fields",
      "t[i * 7919 % 100000007] = { name = key, at = i, done = false }",
    },
    { "a list of integers", "t[i] = i" },
    { "a list of strings of 30 bytes", "t[i] = ('v'):rep(30)" },
    { "a list of pairs of small integers", "t[i] = { 1, 2 }" },
  }
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { t = {} } end
function fsm.commands.fill(state, command)
  local t = state.t
  for i = command.first, command.first + 99 do
    local key = ("key/%%08d"):format(i * 7919 %% 100000007)
    %s
  end
end
return fsm]]

local items, shape = tonumber(arg[1] or "300000"), SHAPES[tonumber(arg[2] or "0")]
if not shape then
  print("| content | counted | real | snapshot |\n|---|---|---|---|")
  io.stdout:flush()
  for i = 1, #SHAPES do
    assert(os.execute(("lua5.4 %s %d %d"):format(arg[0], items, i)))
  end
  return
end

local function resident()
  local status <close> = assert(io.open "/proc/self/status")
  return status:read "a":match "VmRSS:%s+(%d+)" * 1024
end

local fsm = require "native.machine"
local machine = fsm.new()
assert(
  machine:load(fsm.bundle { ["fsm.lua"] = APP:format(shape[2]) }, {}, { index = 1 }) == "ok"
)
local before = resident()
for first = 1, items, 100 do
  assert(machine:apply({ index = 1 + first }, "fill", { first = first }) == "ok")
end
local real, snapshot = resident() - before, 0
machine:snapshot_begin()
repeat
  local piece, more = machine:snapshot_step(1 << 20)
  snapshot = snapshot + #piece
until not more
print(
  ("| %s | %d | %d | %d |"):format(
    shape[1],
    machine:bytes() // items,
    real // items,
    snapshot // items
  )
)
