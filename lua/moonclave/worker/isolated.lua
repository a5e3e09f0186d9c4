-- Runs attempts in isolated workers (src/node/worker/isolated.c), for attempts.lua. Each name of a
-- function has its own group of processes, so different actions never harm each other.
--
-- The attempts of one action share one process, which is cheapest, until there is a reason not to:
--   - If a process is blocked, the attempts that it has not begun move to another process.
--   - After a long block or a crash, the group is *careful* for a while: it gives each attempt an
--     idle process. If it may start no more, it uses a process that has only slow attempts.
--   - After an attempt has ended its process, or may have done so, the next attempt of that call
--     runs alone. So every crash is eventually blamed on the right call.
--   - An urgent attempt that finds no process, or a blocked one, gets a spare one to itself. So the
--     calls of one customer cannot block all the processes that another could use.
-- The other attempts of a process that ends are released. If a process ends before it has loaded
-- api.lua, its attempts have not run. They wait, and the group tries one process per RESTART_MS.
--
-- call(name, argument) runs a function in this process. finish(attempt, outcome, value) ends an
-- attempt, and may start others.
local native, call, finish = ...
local now_ms = native.now_ms

local SEND, PROBE, KILL, DISMISS, HOLD = 0, 1, 2, 3, 4 -- enum api_post
local PARENT = 0

local PROCESSES_MAX = 32 -- of one group. At most half of them run an attempt alone
local SPARES_MAX = 8 -- of one group, in addition
local SLOW_MS = 1000 -- a block or an attempt of this length counts as long
local CAREFUL_MS, IDLE_MS, LOAD_MS_MAX = 60000, 60000, 60000
local RESTART_MS = 1000
local SUSPECTS_MAX = 10000

local M = {}

local groups, processes = {}, {} -- by name, and by number
local last_process, last_id = 0, 0
local is_draining = false

local function control(kind, number, id) native.post(nil, kind, number, id) end

-- Returns the values of a table with integer keys, in the order of those keys.
local function sorted(items)
  local keys, values = {}, {}
  for number in pairs(items) do
    keys[#keys + 1] = number
  end
  table.sort(keys)
  for i, number in ipairs(keys) do
    values[i] = items[number]
  end
  return values
end

-- ---- choosing a process ----

-- The node starts the process when it gets the first attempt for it.
local function add_process(group, is_spare)
  local list = is_spare and group.spares or group.processes
  if #list == (is_spare and SPARES_MAX or PROCESSES_MAX) then return nil end
  if group.restart_ms then
    if now_ms() < group.restart_ms then return nil end
    group.restart_ms = now_ms() + RESTART_MS
  end
  last_process = last_process + 1
  local process =
    { number = last_process, group = group, list = list, attempts = {}, used_ms = now_ms() }
  processes[last_process] = process
  table.insert(list, process)
  return process
end

local function remove_process(process)
  processes[process.number] = nil
  local list = process.list
  for i = #list, 1, -1 do
    if list[i] == process then table.remove(list, i) end
  end
end

local function is_idle(process) return not next(process.attempts) end

local function is_reserved(process)
  local _, attempt = next(process.attempts)
  return attempt and attempt.is_alone
end

local function has_only_slow(process)
  local now = now_ms()
  for _, attempt in pairs(process.attempts) do
    if now - (attempt.began_ms or now) < SLOW_MS then return false end
  end
  return true
end

-- Returns the first process that can begin an attempt now, and passes the test if there is one.
local function find(group, test)
  for _, process in ipairs(group.processes) do
    local is_free = not (process.blocked_ms or process.is_killed or is_reserved(process))
    if is_free and (not test or test(process)) then return process end
  end
end

local function choose_shared(group)
  if not group.is_careful then return find(group) or add_process(group) end
  return find(group, is_idle) or add_process(group) or find(group, has_only_slow)
end

local function choose_alone(group)
  local reserved = 0
  for _, process in ipairs(group.processes) do
    reserved = reserved + (is_reserved(process) and 1 or 0)
  end
  return reserved < PROCESSES_MAX // 2 and (find(group, is_idle) or add_process(group))
end

local function choose_spare(group)
  for _, process in ipairs(group.spares) do
    if is_idle(process) and not (process.blocked_ms or process.is_killed) then
      return process
    end
  end
  return add_process(group, true)
end

local function send(process, attempt)
  last_id = last_id + 1
  local message = { id = last_id, name = attempt.name, argument = attempt.argument }
  local is_sent, problem = pcall(native.post, message, SEND, process.number, last_id)
  if not is_sent then
    if not process.last_id then remove_process(process) end
    return native.spawn(function() finish(attempt, "failed", problem) end)
  end
  process.attempts[last_id], process.last_id = attempt, last_id
  attempt.process, attempt.id, attempt.may_have_run = process, last_id, true
end

-- An attempt that was stopped in the queue has no process, so attempts.lua has ended it.
local function dispatch_queue(group, queue, choose)
  while queue[1] do
    if not queue[1].halt then
      local process = choose(group)
      if not process then return end
      send(process, queue[1])
    end
    table.remove(queue, 1)
  end
end

local function dispatch(group)
  dispatch_queue(group, group.alone, choose_alone)
  dispatch_queue(group, group.shared, choose_shared)
end

-- Returns true if the attempt is urgent, and has got a spare process.
local function send_to_spare(group, attempt)
  local process = attempt.is_urgent and not attempt.halt and choose_spare(group)
  if process then send(process, attempt) end
  return process and true
end

local function dispatch_urgent(group)
  local others = {}
  for _, attempt in ipairs(group.shared) do
    if not send_to_spare(group, attempt) then others[#others + 1] = attempt end
  end
  group.shared = others
end

local function queue_of(group, attempt) return attempt.is_alone and group.alone or group.shared end

function M.start(attempt)
  local group = groups[attempt.name]
    or { processes = {}, spares = {}, shared = {}, alone = {}, suspects = {}, suspected = 0 }
  groups[attempt.name] = group
  attempt.is_alone, group.suspects[attempt.key] = group.suspects[attempt.key], nil
  table.insert(queue_of(group, attempt), attempt)
  dispatch(group)
end

function M.stop(attempt) native.post({ stop = attempt.id }, SEND, attempt.process.number, 0) end

-- ---- what happens in a process ----

local function detach(attempt)
  attempt.process.attempts[attempt.id], attempt.process.used_ms = nil, now_ms()
  attempt.process = nil
end

-- Ends an attempt that has not returned. If it was stopped, it has the outcome of that.
local function abort(attempt, outcome, value)
  if attempt.halt then
    outcome, value = attempt.halt.outcome, attempt.halt.value
  end
  finish(attempt, outcome, value)
end

local function be_careful(group)
  group.is_careful, group.harmed_ms = true, now_ms()
end

-- A call may never have another attempt here, so the set is emptied when it has grown too large.
local function suspect(group, attempt)
  group.suspected = group.suspected % SUSPECTS_MAX + 1
  if group.suspected == 1 then group.suspects = {} end
  group.suspects[attempt.key] = true
end

---Returns true if another attempt blocks the process of this one.
function M.is_held_up(attempt)
  local process = attempt.process
  local blocker = process.blocked_ms and process.attempts[process.running]
  return blocker and blocker ~= attempt
end

---Returns true if the attempt has not begun, and the last process of its group has failed to load.
function M.cannot_start(attempt)
  local group, process = groups[attempt.name], attempt.process
  return group and group.restart_ms and not (process and process.has_loaded)
end

local function note_loaded(process)
  if process.has_loaded then return end
  process.has_loaded, process.group.restart_ms = true, nil
end

local function note_progress(process, report)
  local now = now_ms()
  local is_same_block = process.running == report.running and process.blocked_ms
  process.blocked_ms, process.running =
    report.blocked and (is_same_block or now), report.running
  if not process.blocked_ms or now - process.blocked_ms < SLOW_MS then return end
  be_careful(process.group)
  for _, attempt in pairs(process.attempts) do
    attempt.is_disturbed = attempt.is_disturbed or M.is_held_up(attempt)
  end
end

-- Ends the attempts that a process had begun when it ended. The attempt that finds no memory left
-- need not be the one that has used it up.
local function blame(process, report)
  local begun = sorted(process.attempts)
  local fault = process.fault or not process.is_killed and report.ended
  local culprit = not (fault or ""):find "memory" and process.attempts[report.running]
    or not begun[2] and begun[1]
  be_careful(process.group)
  for _, attempt in ipairs(begun) do
    if attempt == culprit or fault and not culprit then suspect(process.group, attempt) end
    detach(attempt)
    if attempt == culprit and fault then
      abort(attempt, "failed", "its process " .. fault:gsub(" in the runner$", ""))
    else
      abort(attempt, "released")
    end
  end
end

-- A report says up to which id the process has begun its attempts. Later ones are recalled if the
-- process has ended, or if it is blocked and they were sent before the probe.
local function receive_report(process, report)
  local recalled_id = report.ended and last_id or report.blocked and process.probed_id or 0
  local recalled = {}
  process.probed_id = nil
  if report.begun > 0 then note_loaded(process) end

  for _, attempt in ipairs(sorted(process.attempts)) do
    if attempt.id <= report.begun then
      attempt.began_ms = attempt.began_ms or now_ms()
    elseif attempt.id <= recalled_id then
      detach(attempt)
      attempt.may_have_run = nil
      table.insert(recalled, attempt)
    end
  end

  if not report.ended then
    note_progress(process, report)
  elseif process.has_loaded then
    remove_process(process)
    blame(process, report)
  else
    -- The process could not load api.lua. No attempt has run, so none counts as failed.
    remove_process(process)
    process.group.restart_ms = now_ms() + RESTART_MS
  end

  for i = #recalled, 1, -1 do
    local attempt = recalled[i]
    if attempt.halt or is_draining then
      abort(attempt, "released")
    elseif not send_to_spare(process.group, attempt) then
      table.insert(queue_of(process.group, attempt), 1, attempt)
    end
  end
end

local function kill(process, fault)
  process.is_killed, process.fault = true, fault
  control(KILL, process.number)
end

-- After a failed allocation, the data that attempts share may be half changed.
local function receive_end(process, message)
  if message.outcome == "failed" and message.value == "not enough memory" then
    return kill(process, "ran out of memory (api_memory_max)")
  end
  local attempt = process.attempts[message.id]
  note_loaded(process)
  if not attempt then return end
  if process.running == attempt.id then process.blocked_ms = nil end
  detach(attempt)
  if message.outcome then return finish(attempt, message.outcome, message.value) end
  abort(attempt)
end

-- Runs in the isolated worker. The node has given this coroutine the attempt's id as its number.
local function serve(message)
  if message.stop then
    native.cancel(message.stop)
    native.sleep(0)
    return native.post({ id = message.stop }, SEND, PARENT, 0)
  end
  local outcome, value = call(message.name, message.argument)
  local response = { id = message.id, outcome = outcome, value = value }
  local is_sent, problem = pcall(native.post, response, SEND, PARENT, 0)
  if is_sent then return end
  native.post({ id = message.id, outcome = "failed", value = problem }, SEND, PARENT, 0)
end

---Handles a message from or about a process. Without a message, the process could not be started.
function M.receive(number, message)
  if number == PARENT then return serve(message) end
  local process = processes[number]
  if not process then return end
  if message and message.id then
    receive_end(process, message)
  else
    receive_report(process, message or { begun = 0, ended = "could not be started" })
  end
  dispatch(process.group)
end

-- ---- supervising ----

local function must_be_killed(process, now)
  if not process.has_loaded then return now - process.used_ms > LOAD_MS_MAX end
  if not process.blocked_ms then return false end
  for _, attempt in pairs(process.attempts) do
    if attempt.halt and now >= attempt.halt.kill_ms and not M.is_held_up(attempt) then
      return true
    end
  end
  return false
end

local function dismiss(process)
  remove_process(process)
  control(DISMISS, process.number)
end

local function supervise(process, now)
  if is_idle(process) and now - process.used_ms > IDLE_MS then
    dismiss(process)
  elseif process.probed_id or process.is_killed then
    return
  elseif must_be_killed(process, now) then
    kill(process)
  elseif process.blocked_ms or not is_idle(process) then
    process.probed_id = process.last_id
    control(PROBE, process.number, process.probed_id)
  end
end

---Probes, kills and dismisses processes. Returns true while there are any.
function M.tick(now)
  for _, process in pairs(processes) do
    supervise(process, now)
  end
  for _, group in pairs(groups) do
    group.is_careful = group.is_careful and now - group.harmed_ms < CAREFUL_MS
    dispatch(group)
    dispatch_urgent(group)
  end
  return next(processes) ~= nil
end

---From now on, recalled attempts are released instead of being sent to another process.
function M.drain() is_draining = true end

---Tells the node whether this worker must keep running. If not, its idle processes end too.
function M.hold(has_attempts)
  for _, process in pairs(processes) do
    if not has_attempts and is_idle(process) then dismiss(process) end
  end
  control(HOLD, has_attempts and 1 or 0)
end

return M
