-- Implements api.tasks: starts each task again after an error. The node decides when tasks
-- run (src/node/worker/tasks.c). add("tasks", title, run) registers run(term), which is called in
-- its own coroutine. report(rows) sets `tasks` in the node's status.
-- luacheck: read globals sleep
local add, report = ...
local log = debug.getregistry()["moonclave.log"]
local report_error = debug.getregistry()["moonclave.report_error"]
local sleep = sleep -- the app may have a global of that name

local PAUSE_MS_MIN, PAUSE_MS_MAX = 100, 30000
local STEADY_S = 60 -- after a run of this length, the restart delay is reset

local function traced(err)
  if type(err) == "table" and err.code then
    err = ("%s: %s"):format(err.code, err.message or "no message")
  end
  return debug.traceback(tostring(err), 2)
end

local rows = {} -- in the order of the names

local function supervise(position, name, body, term)
  local row, pause_ms = { name = name, failures = 0 }, 0
  local function become(state)
    rows[position], row.state = row, state
    report(rows)
  end

  while true do
    become "running"
    local began = os.time()
    local fine, trace = xpcall(body, traced, { name = name, term = term })
    if fine then return become "done" end
    report_error(trace)

    if os.time() - began >= STEADY_S then
      pause_ms, row.failures_in_row = 0, 0
    end
    row.failures_in_row = (row.failures_in_row or 0) + 1
    pause_ms = math.min(math.max(2 * pause_ms, PAUSE_MS_MIN), PAUSE_MS_MAX)
    row.failures, row.failed_ms = row.failures + 1, os.time() * 1000
    row.error = trace:sub(1, 200):match "[^\n]*":gsub("[^ -~]", "?")

    trace = trace
      :gsub("\n\t%[C%]: in function 'xpcall'\n[^\n]*moonclave/worker/tasks%.lua.*", "")
      :gsub("\n\t?", " | ")
    log(
      "error",
      ("task %s failed, and starts again in %d ms: %s"):format(name, pause_ms, trace)
    )

    become "failed"
    sleep(pause_ms)
  end
end

return function(tasks)
  local names = {}
  for name, body in pairs(tasks) do
    if type(name) ~= "string" or not name:find "^[%w_.-]+$" or type(body) ~= "function" then
      error(
        ("api.tasks[%s] is not a task: write api.tasks.NAME = function(task) ... end"):format(
          name
        ),
        0
      )
    end
    names[#names + 1] = name
  end

  table.sort(names)
  for position, name in ipairs(names) do
    add(
      "tasks",
      "task " .. name,
      function(term) return supervise(position, name, tasks[name], term) end
    )
  end
end
