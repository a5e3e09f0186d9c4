-- Random handlers run while nodes crash, stop, lose their network or fill their disks, and while
-- the app is deployed. After a response with the status 429, 503 or 507, none of the attempt's
-- commands may ever be applied, apart from those with `key = false`.
--
-- A handler gets its steps in the body of its request. Each command records the number of its
-- attempt, which is in a header, so that the retry of a request has the same body.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local ROUNDS, REQUESTS_PER_ROUND = 8, 12
local NODES = { "n1", "n2", "n3" }
local DENIES_EFFECT = { [429] = true, [503] = true, [507] = true }

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("quota", require "moonclave.limiter", { limit = 2, window_ms = 5000 })
function fsm.init() return { applied = {} } end
function fsm.commands.pay(state, arguments)
  if arguments.attempt then state.applied[arguments.attempt] = true end
  if arguments.status then error { code = "declined", status = arguments.status } end
end
function fsm.queries.applied(state) return state.applied end
function fsm.queries.nothing() end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
local function pay(step, attempt)
  local arguments = { attempt = attempt, status = step.status, padding = ("x"):rep(step.size) }
  local options = { key = step.key, may_differ = { "attempt" }, timeout_ms = step.ms }
  cluster.command("pay", arguments, options)
end
local KINDS = {
  pay = function(step, attempt) pay({ ms = step.ms, size = step.size }, attempt) end,
  own_key = function(step, attempt) pay({ key = step.id, size = 0 }, attempt) end,
  no_key = function() pay { key = false, size = 0 } end,
  rejected = pay,
  limit = function() cluster.command("quota.take", { name = "all" }, { key = false }) end,
  query = function(step) cluster.query("nothing", nil, { timeout_ms = step.ms }) end,
  raise = function(step) error { code = "busy", status = step.status } end,
  sleep = function(step) sleep(step.ms) end,
}
local CALLERS = {
  plain = function(f, ...) f(...) end,
  try = moonclave.try,
  pcall = pcall,
  again = function(...) assert(pcall(...)) end,
  coroutine = function(f, ...) coroutine.wrap(f)(...) end,
}
local api = { routes = {} }
api.routes["POST /"] = function(request)
  for _, step in ipairs(request:json()) do
    CALLERS[step.caller](KINDS[step.kind], step, request.headers["x-attempt"])
  end
  return 204
end
]]

local KINDS =
  { "pay", "pay", "own_key", "no_key", "rejected", "limit", "query", "raise", "sleep", "sleep" }
local CALLERS = { "plain", "plain", "try", "pcall", "again", "coroutine" }
local ADDITIONS = {
  "",
  "api.route_middleware = { function(request, next) return next(request) end }",
  "function api.format_error(err) return err.status, { error = err } end",
}

local function pick(list) return list[math.random(#list)] end

local function new_version()
  local text = ("%s%s\nreturn api -- %d"):format(API, pick(ADDITIONS), math.random(1 << 40))
  return { ["fsm.lua"] = FSM, ["api.lua"] = text }
end

local function new_request(number)
  local steps = {}
  for i = 1, math.random(5) do
    steps[i] = {
      id = number .. "." .. i,
      kind = pick(KINDS),
      caller = pick(CALLERS),
      status = pick { 409, 429, 503, 507 },
      ms = pick { 1, 100, 1000, 3000 },
      size = pick { 0, 2000 },
    }
  end
  return { steps = steps, key = pick { false, "request-" .. number } or nil }
end

local FAULTS = {
  function(c, node) c:crash(node) end,
  function(c, node) c:stop(node) end,
  function(c, node) c:isolate(node) end,
  function(c, node) c:disk_full(node, 3) end,
  function(c, node) c:pause(node, 2) end,
  function(c) c:loss(0.4) end,
  function(c) c:deploy(new_version()) end,
}

local function repair(c)
  c:heal()
  for _, node in ipairs(NODES) do
    if not c:up(node) then c:restart(node) end
  end
end

local function play(seed, met)
  math.randomseed(seed)
  local folder <close> = shell.folder()
  shell.write_files(folder.path, new_version())
  local c <close> = sim.cluster { app = folder.path, seed = seed }
  local requests, exchanges = {}, {}
  for _ = 1, ROUNDS do
    for _ = 1, REQUESTS_PER_ROUND do
      local number = #requests + 1
      requests[number] = number > 1 and math.random(4) == 1 and pick(requests)
        or new_request(number)
      exchanges[number] = c:start_request {
        path = "/",
        json = requests[number].steps,
        headers = { ["idempotency-key"] = requests[number].key, ["x-attempt"] = number },
        node = pick(NODES),
      }
    end
    c:run(pick { 0.001, 0.01, 0.5 })
    pick(FAULTS)(c, pick { c:leader() or "n1", pick(NODES) })
    c:run(math.random(4))
    repair(c)
    c:run(1)
  end
  local responses = {}
  for number, exchange in ipairs(exchanges) do
    responses[number] = c:wait(exchange)
  end
  c:settle()
  local applied = assert(c:query "applied")
  for number = 1, #exchanges do
    local response = responses[number]
    if response and (DENIES_EFFECT[response.status] or response.status == 504) then
      assert(
        response.status == 504 or not applied[tostring(number)],
        ("attempt %d had an effect, but got %d %s"):format(
          number,
          response.status,
          response.body
        )
      )
      local outcome = ("%d %s"):format(response.status, response:json().error.code)
      met[outcome] = (met[outcome] or 0) + 1
    elseif response then
      assert(response.status == 204 or response.status == 409, response.body)
    end
  end
end

describe("random handlers under faults", function()
  it("have had no effect if their error has the status 429, 503 or 507", function()
    local met = {}
    depth.each_seed(depth(10, 500), function(seed) play(seed, met) end)
    if depth.is_deep then
      for outcome, count in pairs(met) do
        print(outcome, count)
      end
    end
    if depth.is_replay then return end
    for _, outcome in ipairs { "429 exhausted", "503 unavailable", "507 declined" } do
      assert(met[outcome], "no response was " .. outcome)
      assert(met[outcome:gsub("%d+", "504")], "no 504 replaced " .. outcome)
    end
  end)
end)
