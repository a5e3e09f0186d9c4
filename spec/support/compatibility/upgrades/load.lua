-- Clients of a service (service.lua) that use rows, timers and workflows, and the audit of their
-- work. They retry each request until it succeeds, so the expected totals are exact.
local assert = require "luassert"
local cluster = require "support.cluster"
local linearizable = require "moonclave.kit.linearizable"
local uv = require "luv"

local CLIENTS, PAUSE_MS = 4, 10
local LONG_READ_ODDS = 10
local KINDS = { "read", "write", "append" }

local M = {}
local Load = {}
Load.__index = Load

local function use_register(load, client)
  local op = { client = client, kind = KINDS[math.random(#KINDS)], key = "k" .. math.random(3) }
  op.invoked = uv.hrtime()
  if op.kind == "read" then
    local steps = math.random(LONG_READ_ODDS) == 1 and load.options.long_read_steps or 0
    local path = steps > 0 and "query/read?timeout=10" or "query/read"
    op.result = load.service:call(path, { key = op.key, steps = steps }).value
  else
    load.changes = load.changes + 1
    op.value = load.changes .. ";"
    load.service:call("command/change", { kind = op.kind, key = op.key, value = op.value })
  end
  op.returned = uv.hrtime()
  table.insert(load.history, op)
end

-- A workflow that `waits` stays open until the audit.
local function start_workflow(load, waits)
  load.workflows = load.workflows + 1
  local id = "w" .. load.workflows
  if waits then table.insert(load.waiting, id) end
  load.service:call(
    "command/flows.start",
    { id = id, name = "order", input = { waits = waits } }
  )
end

local function audit(load)
  local service = load.service
  assert(linearizable.check(load.history))
  for _, id in ipairs(load.waiting) do
    service:call("command/flows.signal", { id = id, name = "finish" })
  end
  cluster.eventually("all timers and workflows have ended", function()
    local counts = service:call("query/state").counts
    return counts.timers >= load.changes and counts.workflows >= load.workflows,
      service:request("query/flows.counts").body
  end)
  service:check_agreement()
  local expected = { changes = load.changes, timers = load.changes, workflows = load.workflows }
  assert.same(expected, service:call("query/state").counts)
  for _, name in ipairs(service.cluster.names) do
    cluster.eventually(name .. " has all rows", function()
      local count = service:call("query/rows?consistency=stale", nil, name)[1].count
      return count == load.changes, count
    end)
  end
end

-- Calls body(load) while the clients run. Then raises an error unless the history is linearizable,
-- and each change, timer and workflow has taken effect once on every node. `options` may have
-- `pause_ms` between the requests of a client, and `long_read_steps`, which some reads then take.
function M.during(service, body, options)
  local load =
    setmetatable({ service = service, history = {}, waiting = {}, rounds = {} }, Load)
  load.changes, load.workflows, load.options = 0, 0, options or {}
  cluster.with_clients(CLIENTS, function(client, going)
    while going() do
      use_register(load, client)
      if math.random(10) == 1 then start_workflow(load, false) end
      load.rounds[client] = (load.rounds[client] or 0) + 1
      cluster.sleep(load.options.pause_ms or PAUSE_MS)
    end
  end, function() body(load) end)
  audit(load)
end

-- Starts a workflow that stays open, and waits until each client has completed further requests.
function Load:progress()
  start_workflow(self, true)
  self.rounds = {}
  for client = 1, CLIENTS do
    cluster.eventually(
      "a client is answered",
      function() return (self.rounds[client] or 0) >= 5 end
    )
  end
end

return M
