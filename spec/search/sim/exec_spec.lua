-- One-off transactions among other commands, under all faults. The simulator compares the states,
-- rows and replies of the nodes. The model adds up the requests that must have taken effect.
local depth = require "support.depth"
local fsm = require "moonclave.fsmcore"
local seeds = require "moonclave.kit.sim.seed"
local sim = require "moonclave.sim"

local APP = [[
local fsm = { commands = {}, queries = {} }
fsm.sql = { tables = { sums = { key = { "id" }, columns = { id = "integer", n = "integer" } } } }
function fsm.init(_, ctx)
  ctx.sql.put("sums", { id = 0, n = 0 })
  return { n = 0, recent = { { n = 0 }, { n = 0 }, { n = 0 } } }
end
function fsm.queries.sums(state, _, ctx) return { state.n, ctx.sql.get("sums", { id = 0 }).n } end
function fsm.commands.add(state, args, ctx)
  state.n = state.n + args.n
  ctx.sql.put("sums", { id = 0, n = ctx.sql.get("sums", { id = 0 }).n + args.n })
  ctx.sql.put("sums", { id = 1 + state.n % 9, n = args.n })
  return fsm.queries.sums(state, nil, ctx)
end
return fsm]]

-- The code deletes rows that it has not read, so only the report has to read them.
local CODE = [[
local kind, n = %q, %d
command.add { n = n }
ctx.sql.delete("sums", "all", { from = math.random(9), to = 10 })
state.recent[3].n = state.n
table.insert(state.recent, 1, table.remove(state.recent))
ctx.after(20, "add", { n = 0 })
if kind == "rejected" then error { code = "unwanted" } end
return query.sums()]]
local KINDS = { "real", "real", "dry", "limited", "rejected" }
local ERRORS = { limited = "too_many_changes", rejected = "unwanted" }

-- Returns the arguments of `add`, or the values with which the code of a transaction begins.
local function asked_by(operation)
  if operation.name ~= "$exec" then return operation.arguments end
  local kind, n = operation.arguments.code:match 'local kind, n = "(%a+)", (%d+)'
  return { kind = kind, n = tonumber(n) }
end

local function step(sum, operation)
  local is_exec = operation.name == "$exec"
  local asked = asked_by(operation)
  local seen = sum + asked.n
  local after = asked.kind == "real" and seen or sum
  if operation.unknown then return true, after end
  if operation.error then return operation.error.code == ERRORS[asked.kind] end
  local sums = is_exec and operation.result.result or operation.result
  return not ERRORS[asked.kind] and sums[1] == seen and sums[2] == seen, after
end

-- Runs a seed, and notes the kinds of transactions that got a response in `answered`. `spoil` may
-- change a request without the model's knowledge.
local function run(seed, answered, spoil)
  local function exec(random)
    local kind = KINDS[random(#KINDS)]
    local request = { code = CODE:format(kind, random(1000)), differences = 10 }
    request.dry_run, request.max_rows = kind == "dry", kind == "limited" and 0 or nil
    if spoil then spoil(request) end
    return request, nil, { role = "admin", name = "test" }
  end
  local function add(random) return { kind = "real", n = random(1000) } end
  local scenario = {
    list = {
      { kind = "command", name = "$exec", weight = 1, draw = exec },
      { kind = "command", name = "add", weight = 2, draw = add },
      { kind = "query", name = "sums", weight = 1, draw = function() return { n = 0 } end },
    },
    model = { init = function() return 0 end, step = step },
    settings = { clients = spoil and 1 or 3, stale = 0, duration = spoil and 0.1 },
    answered = function(operation)
      if operation.name == "$exec" then answered[asked_by(operation).kind] = true end
    end,
  }
  local app =
    { bundle = fsm.bundle { ["fsm.lua"] = APP }, scenario = function() return scenario end }
  return seeds.run(app, { seed = seed, long_calls = true, divergence = seed % 2 == 0 })
end

describe("one-off transactions under all faults", function()
  it("are applied once or not at all, and leave the nodes equal", function()
    local answered, seed, restarts = {}, 0, 0
    while seed < depth(1, 40) or restarts == 0 and seed < 10 do
      seed = seed + 1
      local result = run(seed, answered)
      assert(result.ok, sim.report(result))
      restarts = restarts + result.coverage.starts_restored
    end
    assert(restarts > 0, "no node has restarted from a snapshot")
    assert.same({ real = true, dry = true, limited = true, rejected = true }, answered)
  end)

  for mistake, spoil in pairs {
    ["a dry run is applied"] = function(request) request.dry_run = false end,
    ["the code runs twice"] = function(request)
      request.code = ("local function run() %s end run() return run()"):format(request.code)
    end,
  } do
    it("violate the model if " .. mistake, function()
      local violation
      for seed = 1, 10 do
        violation = violation or run(seed, {}, spoil).violation
      end
      assert.equal("model", violation.invariant)
    end)
  end
end)
