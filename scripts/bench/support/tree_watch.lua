-- The section `tree` of live.lua: the processor time of a write to examples/consul on one node,
-- with and without a live query on a large tree of other keys. The app runs without its api.lua,
-- which these writes do not need.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local WRITES, BATCH = 200, 50
local PAUSE_MS = 10 -- between two writes

local function set(key, value) return { verb = "set", key = key, value = value } end

local function transact(client, operations)
  local body = json.encode { operations = operations }
  local answer = client:request("POST", "/v1/command/transact", body)
  assert(answer.status == 200, answer.body)
end

local function fill(client, keys)
  for first = 1, keys, BATCH do
    local operations = {}
    for n = first, math.min(first + BATCH - 1, keys) do
      operations[#operations + 1] = set("tree/" .. n, "old")
    end
    transact(client, operations)
  end
end

local function write_us(c, client)
  kit.settle(c)
  local stop, count = kit.stopwatch(c), kit.shrunk(WRITES)
  for n = 1, count do
    transact(client, { set("other/" .. n % 10, tostring(kit.now())) })
    cluster.sleep(PAUSE_MS)
  end
  return stop().n1 / count
end

local function measure(program, keys)
  local app <close> = shell.folder()
  shell.must("cp examples/consul/fsm.lua examples/consul/limits.lua %s", shell.quote(app.path))
  local c <close> = cluster.started {
    nodes = 1,
    stable = true,
    app = app.path,
    wrap = function(_, _, _, arguments) return program, arguments end,
  }
  local client, clients <close> = c:client "n1", kit.group()
  clients[1] = client
  fill(client, keys)
  local alone = write_us(c, client)
  local watch <close> = streams.open(c, "n1", "/v1/query/tree?live&prefix=tree/")
  watch:sees("tree/" .. keys)
  local watched = write_us(c, client)
  transact(client, { set("tree/1", "changed") })
  watch:sees '"changed"'
  return { alone = alone, watched = watched, ratio = watched / alone }
end

local M = {
  rows = { { "keys", "program", "µs per write", "beside the watch", "ratio", "min", "max" } },
}

-- Adds to M.rows. `against` is the path of another program to measure, or "".
function M.compare(against)
  local subjects = { { name = "this program", program = cluster.program } }
  if against ~= "" then subjects[2] = { name = "the other program", program = against } end
  for _, keys in ipairs { kit.shrunk(2000), kit.shrunk(10000) } do
    local results = kit.alternate(
      subjects,
      function(subject) return measure(subject.program, keys) end
    )
    for _, subject in ipairs(subjects) do
      local own = results[subject.name]
      local alone, watched = kit.median(own, "alone"), kit.median(own, "watched")
      M.rows[#M.rows + 1] = { keys, subject.name, alone, watched, kit.median(own, "ratio") }
    end
  end
end

return M
