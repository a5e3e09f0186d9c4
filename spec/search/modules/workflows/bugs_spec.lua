-- Random workflows whose actions have bugs, with retries, cancels and deploys.
local depth = require "support.depth"
local workflows = require "support.units.workflows"

local SOURCE = [[
local function follow(flow, plan)
  local parts = {}
  for i, part in ipairs(plan.parts or {}) do
    parts[i] = function() follow(flow, part) end
  end
  if plan.kind == "call" then
    flow:call("work", nil, { attempts = 1, compensation = "tidy" })
  elseif plan.kind == "map" then
    flow:map("main", plan.parts)
  elseif plan.kind == "caught" then
    pcall(parts[1])
  elseif plan.kind == "each" then
    for _, part in ipairs(parts) do part() end
  else
    flow[plan.kind](flow, parts)
  end
end
flows.define.main = follow
function fsm.queries.failures(state)
  local ids = {}
  for id in pairs(state.flows.listed) do ids[#ids + 1] = id end
  return ids
end]]

local GROUPS = { "each", "all", "all", "first", "caught", "map" }
local CALL = { kind = "call" }

local function plan(levels)
  if levels == 0 or math.random(5) == 1 then return CALL end
  local parts = {}
  for i = 1, math.random(3) do
    parts[i] = plan(levels - 1)
  end
  return { kind = GROUPS[math.random(#GROUPS)], parts = parts }
end

local function bug() return { failure = "oh", status = 500 } end

local function play(seed)
  math.randomseed(seed)
  local app, taken, owed, is_cancelled = workflows.new(SOURCE), {}, {}, false
  local function answer_one(is_faulty)
    for _, call in ipairs(app:take("work", "tidy")) do
      taken[#taken + 1] = call
      if call.action == "work" then owed[call.key] = true end
    end
    local call = taken[1] and table.remove(taken, math.random(#taken))
    if not call then return app:pass(100) end
    if call.action == "tidy" then owed[call.input.key] = nil end
    app:answer(call, is_faulty and call.action == "work" and bug() or {})
  end
  app:start("w", plan(3))
  for _ = 1, 30 do
    local choice = math.random(60)
    if choice == 1 and app:command("flows.cancel", { id = "w" }) then is_cancelled = true end
    if choice > 50 then app:must("flows.retry", { name = "main" }) end
    answer_one(math.random(2) == 1)
  end
  assert(app:deploy(SOURCE))
  app:must("flows.retry", { name = "main" })
  for _ = 1, 100 do
    answer_one(false)
  end
  app:assert_no_calls()
  local run = app:get "w"
  assert.is_number(run.ended, run.problem)
  assert.equal(is_cancelled, run.status ~= "done")
  if is_cancelled then assert.same({}, owed) end
end

describe("workflows whose actions have bugs", function()
  it(
    "finish after one corrected deploy and one retry, and are compensated only after a cancel",
    function() depth.each_seed(depth(10, 60), play) end
  )
end)
