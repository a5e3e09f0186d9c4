-- Asks an app's modules what a deploy or a restore means for their work, on a copy of the state.
-- guide/modules.md describes their functions `review` and `health`.
--
-- A *problem* is one of those functions' problems, with its `module`, `count` and `severity` set.
local collections = require "moonclave.base.collections"
local modules = require "moonclave.cli.stored.modules"
local objection_to_problems = require "moonclave.node.monitor.app".objection_to_problems

local M = {}

local INDENT = (" "):rep(10)

-- Returns the problems in the result of a module's function. `failure` is the text of its error, if
-- it has raised one.
local function problems_of(module, what, result, failure)
  failure = failure or objection_to_problems(result)
  if failure then
    local message = ("its %s function fails: %s"):format(what, failure)
    result = { { code = what .. "_failed", severity = "critical", message = message } }
  end
  local problems = {}
  for _, one in ipairs(result) do
    if one.code and one.count ~= 0 then
      local defaults = { module = module, count = 1, severity = "warning" }
      problems[#problems + 1] = collections.merge(defaults, one)
    end
  end
  return problems
end

---Hides the data in a problem, and returns it. A module must keep data out of its own messages,
---because the role `read` can see them.
function M.masked(problem, mask)
  local what, failure = problem.message:match "^(its %l+ function fails: )(.*)"
  if what then problem.message = what .. mask:text(failure) end
  problem.detail = mask:text(problem.detail)
  return problem
end

---Returns the list of the problems that the modules of a machine's app report for an occasion. The
---modules whose names are keys of `except`, which may be nil, are not asked. mask.lua describes
---`mask`.
function M.run(machine, occasion, mask, except)
  local problems = {}
  for _, module in ipairs(modules.list(machine)) do
    if (module.access or {})[modules.REVIEW] and not (except or {})[module.name] then
      local code, reply = machine:query(module.name .. "." .. modules.REVIEW, occasion)
      local failure = code ~= "ok" and (reply and reply.message or code) or nil
      for _, one in ipairs(problems_of(module.name, "review", reply or {}, failure)) do
        problems[#problems + 1] = M.masked(one, mask)
      end
    end
  end
  return problems
end

local function health_of(machine, time_ms)
  local problems, outcomes = {}, machine:health(time_ms).functions or {}
  for _, module in ipairs(modules.list(machine)) do
    local outcome = outcomes[module.name] or {}
    collections.append(
      problems,
      problems_of(module.name, "health", outcome.result or {}, outcome.error)
    )
  end
  return problems
end

---Returns the health problems that the modules of the machine `new` have at a time, and that those
---of `old` have less often or not at all. Notes are left out, and so is a code whose whole increase
---a critical problem in `reviewed` has predicted.
function M.worse_health(old, new, time_ms, reviewed, mask)
  local function code_of(one) return one.module .. "." .. one.code end
  local before, unexpected, increased, worse = {}, {}, {}, {}
  for _, one in ipairs(health_of(old, time_ms)) do
    before[code_of(one) .. one.message] = one.count
  end
  for _, one in ipairs(reviewed) do
    if one.severity == "critical" then unexpected[code_of(one)] = -one.count end
  end

  for _, one in ipairs(health_of(new, time_ms)) do
    local increase = one.count - (before[code_of(one) .. one.message] or 0)
    if one.severity ~= "note" and increase > 0 then
      unexpected[code_of(one)] = (unexpected[code_of(one)] or 0) + increase
      table.insert(increased, one)
    end
  end

  for _, one in ipairs(increased) do
    if unexpected[code_of(one)] > 0 then table.insert(worse, M.masked(one, mask)) end
  end
  return worse
end

-- The texts come from the app, and may contain the data of users.
local function printable(text) return (text:gsub("%c", "?")) end

---Returns a problem's module and message as one line.
function M.summary(problem) return printable(problem.module .. ": " .. problem.message) end

---Returns the summary of a problem, followed by its detail in lines that are indented for a report.
function M.text(problem)
  local lines = { M.summary(problem) }
  for line in (problem.detail or ""):gmatch "[^\n]+" do
    lines[#lines + 1] = INDENT .. "! " .. printable(line)
  end
  return table.concat(lines, "\n")
end

return M
