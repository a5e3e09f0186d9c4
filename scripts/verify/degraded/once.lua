-- Actions with one attempt meet a fault that lasts for arg[1] seconds. Each fault has its own
-- cluster, and all run at the same time.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shim = require "support.faults.shim"

local EACH = 5 -- workflows, and also jobs

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("jobs", require "moonclave.queue", { action = "charge", attempts = 1 })
function flows.define.order(flow, order)
  return flow:call("charge", order, { attempts = order.attempts })
end
function fsm.commands.fill(state, bytes) state.filling = ("x"):rep(bytes) end
return fsm]]

local API = [[
local function exists(name) return os.rename(FOLDER .. name, FOLDER .. name) end
assert(not exists "broken", "no database")
local function charge(order)
  io.open(FOLDER .. "runs", "a"):write("."):close()
  while not exists "go" do sleep(50) end
  return ("r"):rep(order.bytes)
end
return { actions = { charge = charge } }]]

local function post(c, path, arguments)
  return cluster.eventually(path, function()
    local answer = assert(c:http("n1", "POST", "/v1/" .. path, json.encode(arguments)))
    return answer.status == 200 and { json.decode(answer.body) }, answer.body
  end)[1]
end

local function runs(c) return #cluster.read_file(c.folder .. "/runs") end

local function limit_state(c, bytes)
  local code, text =
    cluster.moonclave("config", "set", "state_bytes_max=" .. bytes, "--addr", c:address "n1")
  assert(code == 0, text)
end

local function set_disks(c, faults)
  for _, name in ipairs(c.names) do
    shim.set(c, name, faults)
  end
end

-- A fault begins `before` the actions or `during` them, and ends with its `cure`.
local FAULTS = {
  ["full state"] = {
    before = function(c) post(c, "command/fill", 1000000) end,
    during = function(c) limit_state(c, 1000000) end,
    cure = function(c) post(c, "command/fill", 0) end,
    problem = "state_bytes_max",
  },
  ["state far over its limit"] = {
    before = function(c) post(c, "command/fill", 1000000) end,
    during = function(c) limit_state(c, 100000) end,
    cure = function(c) limit_state(c, 0) end,
    problem = "state_bytes_max",
  },
  ["nearly full disks"] = {
    during = function(c)
      set_disks(c, { free_mib = 40 })
      cluster.sleep(2000)
    end,
    cure = function(c) set_disks(c, {}) end,
    problem = "flows.not_stored",
  },
  ["results of 300 kB, unlimited attempts"] = {
    order = { bytes = 300000 },
    status = "suspended",
  },
  ["api.lua does not load"] = {
    before = function(c) cluster.write_file(c.folder .. "/broken", "") end,
    cure = function(c) os.remove(c.folder .. "/broken") end,
    problem = "jobs.not_started",
  },
}

local function check(title, fault)
  local c <close> = cluster.new { wrap = shim.wrap }
  c.app = c.folder .. "/app"
  assert(require("luv").fs_mkdir(c.app, tonumber("700", 8)))
  cluster.write_file(c.app .. "/fsm.lua", FSM)
  cluster.write_file(c.app .. "/api.lua", ("local FOLDER = %q %s"):format(c.folder .. "/", API))
  c:start()
  if fault.before then fault.before(c) end
  local order = fault.order or { bytes = 5000, attempts = 1 }
  for i = 1, EACH do
    post(c, "command/flows.start", { id = "w" .. i, name = "order", input = order })
    post(c, "command/jobs.push", { body = order })
  end
  if fault.during then
    cluster.eventually("the actions run", function() return runs(c) == 2 * EACH end)
    fault.during(c)
  end
  cluster.write_file(c.folder .. "/go", "")
  cluster.sleep(1000 * tonumber(arg[1]))
  if fault.cure then
    cluster.eventually(title .. ": health reports " .. fault.problem, function()
      local health = c:http("n1", "GET", "/v1/health").body
      return health:find(fault.problem, 1, true), health
    end)
    fault.cure(c)
  end
  cluster.eventually(title .. ": the work ends", function()
    local flows, jobs = post(c, "query/flows.counts", {}), post(c, "query/jobs.counts", {})
    return flows[fault.status or "done"] == EACH and jobs.done == EACH,
      json.encode { flows, jobs }
  end, 90000)
  print(("%s: %d actions ran %d times"):format(title, 2 * EACH, runs(c)))
  assert(runs(c) == 2 * EACH, "an action did not run exactly once")
end

local checks = {}
for title, fault in pairs(FAULTS) do
  table.insert(checks, function() check(title, fault) end)
end
cluster.run(function() cluster.all(checks) end)
