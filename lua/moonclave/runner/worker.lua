-- The worker for api.actions, which is a task on the leader. It has one command in flight at a
-- time. Each command sends all answers that are ready, and takes as many calls as the worker has
-- capacity for, so batches grow with the load.
--
-- The actions and the sender run outside the task, so that they finish the calls that they have
-- taken even if the task is cancelled.
local cluster = require "moonclave.cluster"
local run_action = require "moonclave.runner.action"
local sleep, spawn = sleep, moonclave.spawn -- the app may have globals of these names

local HELD_MAX = 256 -- calls that are taken and not answered
local BATCH_BYTES = 1 << 19 -- a batch gets no further answer after this size
-- After FAILURES_MAX failed commands in a row, the worker drops its answers and lets their leases
-- expire.
local PAUSE_MS, FAILURES_MAX = 250, 40

local M = {}
local Worker = {}
Worker.__index = Worker

function Worker:post(answer, bytes)
  table.insert(self.answers, { answer = answer, bytes = bytes })
  self:notify()
end

-- Runs queued calls until there are none. If an action waits, `dispatch` starts another runner.
function Worker:run()
  local second = os.time()
  while self.queue[1] do
    local call = table.remove(self.queue, 1)
    function call.renew() self:post({ key = call.key, attempt = call.attempt, renew = true }, 0) end
    local answer, bytes = run_action(self.actions[call.action], call)
    if answer.failure then
      cluster.log(
        "warn",
        ("attempt %d of %s for %s failed: %s"):format(
          call.attempt,
          call.action,
          call.id,
          answer.failure
        )
      )
    end
    self.running = self.running - 1
    self:post(answer, bytes)
    if os.time() ~= second then
      -- yield, so that CPU-bound actions do not look like a stalled worker
      sleep(0)
      second = os.time()
    end
  end
end

function Worker:dispatch(calls)
  self.queue, self.running = calls, self.running + #calls
  while self.queue[1] do
    spawn(function() self:run() end)
  end
end

function Worker:batch(limit)
  local answers, bytes = moonclave.array {}, 0
  for i = 1, math.min(#self.answers, limit) do
    if bytes > BATCH_BYTES then break end
    answers[i], bytes = self.answers[i].answer, bytes + self.answers[i].bytes
  end
  return answers
end

function Worker:forget(count)
  self.answers = table.move(self.answers, count + 1, #self.answers, 1, {})
end

-- Sends commands while there is anything to answer or to take.
function Worker:exchange()
  local failures, limit, careful = 0, HELD_MAX, nil
  while true do
    local answers = self:batch(limit)
    local take = self.is_leading
        and math.max(HELD_MAX - self.running - #self.answers + #answers, 0)
      or 0
    if not answers[1] and (take == 0 or not self.has_news) then return end
    self.has_news = false
    local reply, err = cluster.propose(
      self.command,
      { answers = answers, actions = self.names, take = take, careful = careful }
    )
    if reply then
      self:forget(#answers)
      failures, careful, self.has_news = 0, nil, self.has_news or reply.more
      for _, one in ipairs(reply.rejected) do
        cluster.log(
          "warn",
          ("the answer for the call %s was rejected: %s"):format(one.key, one.message)
        )
      end
      self:dispatch(reply.calls)
    else
      failures, careful, self.has_news =
        failures + 1, careful or err.code == "command_failed", true
      if err.code == "too_large" then limit = math.max(#answers // 2, 1) end
      if failures % FAILURES_MAX == 0 then
        cluster.log(
          "error",
          ("%s fails, so %d calls will be repeated: %s"):format(self.command, #answers, err)
        )
        self:forget(#answers)
      end
      sleep(PAUSE_MS)
    end
  end
end

function Worker:notify()
  self.has_news = true
  if self.is_sending then return end
  self.is_sending = true
  spawn(function()
    local _ <close> = setmetatable({}, { __close = function() self.is_sending = false end })
    self:exchange()
  end)
end

---Returns the table api.actions of an app. Raises an error if it is invalid.
function M.actions_of(app)
  local actions = app.actions or {}
  if type(actions) ~= "table" then
    error(("api.actions must be a table, not a %s"):format(type(actions)), 0)
  end
  for name, action in pairs(actions) do
    if type(name) ~= "string" or type(action) ~= "function" then
      error(
        (
          "api.actions[%s] is not an action: write function "
          .. "api.actions.NAME(input, call) ... end"
        ):format(name),
        0
      )
    end
  end
  return actions
end

---Returns the task that runs the calls of the module `name`. `actions` has functions by name.
function M.task(name, actions)
  local names = {}
  for action in pairs(actions) do
    names[#names + 1] = action
  end
  table.sort(names)
  local worker = setmetatable({
    actions = actions,
    names = names,
    command = name .. ".work",
    answers = {},
    queue = {},
    running = 0,
  }, Worker)
  return function(task)
    local _ <close> = setmetatable({}, { __close = function() worker.is_leading = false end })
    worker.is_leading = true
    for ticket in task:live(name .. ".ready", { actions = worker.names }) do
      if ticket then worker:notify() end
    end
  end
end

return M
