-- Finds health functions that a node would report as `health_failed`. The results are judged by the
-- node's own code, so the two cannot disagree.
local app = require "moonclave.node.monitor.app"
local finding_of = require "moonclave.cli.check.reporter".of_error
local forbidden = require "moonclave.cli.check.calls.failing".forbidden
local names = require "moonclave.base.names"

local M = {}

---Runs the health functions on a machine's state, and keeps the first failure of each.
---An invalid result is always a mistake. An error is only a note if the state `is_made_up`, that
---is, built by commands with guessed arguments. A later mistake replaces such a note.
---@param failures table<string, { text: string, note: boolean }>  by module; "" is the app itself
---@param machine userdata  from moonclave.fsmcore
---@param time_ms integer  the value of ctx.time
---@param is_made_up boolean
function M.run(failures, machine, time_ms, is_made_up)
  for name, outcome in pairs(machine:health(time_ms).functions) do
    local problem = app.reported({ functions = { [name] = outcome } })[1]
    if problem and problem.code == "health_failed" then
      local note, known = is_made_up and outcome.error ~= nil, failures[name]
      if not known or known.note and not note then
        failures[name] = { text = problem.detail, note = note }
      end
    end
  end
end

---Adds a finding for each of the `failures`.
function M.report(failures, findings)
  for _, name in ipairs(names.of(failures)) do
    local failure = failures[name]
    if not forbidden(failure.text, findings) then
      local finding = finding_of("fsm.lua", "health", failure.text)
      finding.note = failure.note
      finding.text = ("%s fails: %s%s"):format(
        name == "" and "the app's health function"
          or "the health function of the module " .. name,
        finding.text,
        failure.note
            and ". The state comes from made-up arguments: write real ones in a sim.lua"
          or ""
      )
      findings[#findings + 1] = finding
    end
  end
end

return M
