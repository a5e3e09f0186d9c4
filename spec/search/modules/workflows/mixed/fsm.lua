-- A workflow that follows the plan in its input. `taken` counts, for each workflow, the steps that
-- it and its children have executed and not compensated.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows", {
  actions = {
    work = { concurrency = 2, retry_ms = 10 },
    tidy = { rate = 3, per_ms = 100, retry_ms = 10 },
  },
})

function fsm.init() return { taken = {} } end

function fsm.commands.add(state, change)
  state.taken[change.id] = (state.taken[change.id] or 0) + change.by
end

function fsm.commands.subtract(state, step)
  state.taken[step.input.id] = state.taken[step.input.id] - step.input.by
end

local function follow(flow, plan)
  local kind, parts, root = plan.kind, {}, flow.id:match "^[^/]+"
  for i, part in ipairs(plan.parts or {}) do
    parts[i] = function() return follow(flow, part) end
  end
  if kind == "take" then
    flow:command("add", { id = root, by = 1 })
    flow:add_compensation("add", { id = root, by = -1 })
  elseif kind == "take_slowly" then
    flow:command("add", { id = root, by = 1 }, { compensation = "subtract" })
    flow:sleep(plan.number)
  elseif kind == "call" then
    flow:call(
      "work",
      plan.number,
      { group = "g" .. plan.number % 3, attempts = plan.number % 4 + 1, compensation = "tidy" }
    )
    flow:random(9)
  elseif kind == "sleep" then
    flow:sleep(plan.number)
  elseif kind == "wait" then
    flow:wait("go", plan.number * 10)
  elseif kind == "fail" then
    error { code = "planned" }
  elseif kind == "child" then
    flow:child("mixed", plan.parts[1])
  elseif kind == "map" then
    flow:map("mixed", plan.parts, { concurrency = 2, compensation = "tidy" })
  elseif kind == "caught" then
    pcall(parts[1])
  elseif kind == "each" then
    for _, part in ipairs(parts) do
      part()
    end
  else
    flow[kind](flow, parts)
  end
end

flows.define.mixed = follow

return fsm
