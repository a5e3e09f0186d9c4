local LEAVES =
  { "take", "take", "take_slowly", "call", "call", "call", "sleep", "wait", "fail" }
local GROUPS = { "each", "each", "all", "first", "caught", "child", "map" }

-- The keys of the calls that have had an effect, by workflow, and the set of those compensated.
local worked, tidied = {}, {}

local function plan(random, depth)
  if depth == 0 or random(5) == 1 then
    return { kind = random:choice(LEAVES), number = random(200) }
  end
  local parts = {}
  for i = 1, random(3) do
    parts[i] = plan(random, depth - 1)
  end
  return { kind = random:choice(GROUPS), parts = parts }
end

return {
  commands = {},
  settings = { clients = 4, state_every = 50 },
  modules = {
    flows = {
      start = { mixed = function(random) return plan(random, 3) end },
      signals = { go = function() return true end },
      actions = {
        tidy = function(step) tidied[step.key or "child"] = true end,
        work = function(number, call)
          assert(number % 7 > 0, { code = "no" })
          worked[call.id] = worked[call.id] or {}
          table.insert(worked[call.id], call.key)
          return true
        end,
      },
      ended = function(workflow, state)
        for _, call_key in ipairs(workflow.status ~= "done" and worked[workflow.id] or {}) do
          if not tidied[call_key] then return false, "a call was not compensated" end
        end
        return workflow.status == "done" or (state.taken[workflow.id] or 0) == 0,
          "some steps were not compensated"
      end,
    },
  },
  invariants = {
    calls_counted = function(state)
      local flows, queued, leased = state.flows, 0, 0
      for call_key, call in pairs(flows.calls) do
        local is_open = flows.runs.running[call.id] or flows.runs.compensating[call.id]
        if not is_open and not call.dropped then
          return false, call_key .. " belongs to no open workflow"
        end
        queued, leased = queued + (call.ticket and 1 or 0), leased + (call.leased and 1 or 0)
      end
      if queued ~= count(flows.queue) then return false, "the queue differs from the calls" end
      for _, lane in pairs(flows.lanes) do
        local is_full = lane.action == "work" and lane.leased >= 2 or lane.recent >= 3
        if lane.action == "work" and lane.leased > 2 or lane.recent > 3 then
          return false, "a limit is exceeded"
        end
        if (lane.position ~= nil) ~= (lane.queued > 0 and not is_full) then
          return false, "a lane is listed wrongly"
        end
        queued, leased = queued - lane.queued, leased - lane.leased
      end
      return queued == 0 and leased == 0, "the lanes differ from the calls"
    end,
  },
}
