-- What the activities of the endurance test share: the nodes, requests to them, the clock, and the
-- count of failures. Use it within cluster.run.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local uv = require "luv"

local PATIENCE_S = 280 -- for any wait; a retry must come within idempotency_min_ms
local RETRIED = { [429] = true, [502] = true, [503] = true, [504] = true }
local FAILURES_PRINTED_MAX = 200

local M = {}
local testbed = {}
testbed.__index = testbed

---Returns a testbed whose cluster `c` is not yet started. `pace` is at most 1, and multiplies the
---intervals of a full run. `members` lists the nodes that are not lost, `zones` has each node's
---zone, and `down` has the nodes that are killed on purpose. `survivor` is never killed. While
---`is_hurried` is set, the clients make no pauses.
function M.new(seconds, pace)
  local self = setmetatable({
    seconds = seconds,
    pace = pace,
    began = uv.hrtime(),
    zones = { n1 = "a", n2 = "a", n3 = "b", n4 = "b", n5 = "c" },
    members = { "n1", "n2", "n3", "n4", "n5" },
    survivor = "n1",
    down = {},
    counts = {},
    failures = 0,
  }, testbed)
  self.c = cluster.new {
    nodes = #self.members,
    patient = true,
    wrap = function(_, name, program, arguments)
      table.insert(arguments, "--label=zone=" .. self.zones[name])
      return program, arguments
    end,
  }
  local secret_file = self.c.folder .. "/secret"
  cluster.write_file(secret_file, select(2, cluster.moonclave "secret"))
  uv.fs_chmod(secret_file, tonumber("600", 8))
  self.secret_flag = "--secret-file=" .. secret_file
  local _, token = cluster.moonclave("token", "--name=load", "--role=write", self.secret_flag)
  self.c.headers = { authorization = "Bearer " .. token:match "%S+" }
  return self
end

-- ---- the report ----

function testbed:elapsed_s() return (uv.hrtime() - self.began) / 1e9 end

function testbed:say(format, ...)
  print(("%s %5.0f s  "):format(os.date "!%T", self:elapsed_s()) .. format:format(...))
end

function testbed:fail(format, ...)
  self.failures = self.failures + 1
  if self.failures <= FAILURES_PRINTED_MAX then self:say("FAILURE: " .. format, ...) end
end

---Adds to a figure of the summary, by default 1.
function testbed:count(what, more) self.counts[what] = (self.counts[what] or 0) + (more or 1) end

---Calls `body`, and records its error as a failure.
function testbed:try(body, ...)
  local ok, problem = xpcall(body, debug.traceback, ...)
  if not ok then self:fail("%s", problem) end
end

---Records a failure, and returns true, if a node has ended although the test has not killed it.
function testbed:report_crash(name)
  local process = self.c.nodes[name].process
  if not process.exited or self.down[name] then return false end
  self:fail("%s has ended by itself with code %d", name, process.code)
  return true
end

-- ---- time ----

function M.sleep(seconds) cluster.sleep(math.ceil(seconds * 1000)) end

---Calls `body` with 1, 2 and so on until the run's time is over, with a pause before each call. An
---error is a failure, and ends only that call.
function testbed:every(pause_s, body)
  local number = 0
  while self:elapsed_s() + pause_s < self.seconds do
    M.sleep(pause_s)
    number = number + 1
    self:try(body, number)
  end
end

---Like cluster.eventually, but it waits longer, and its pauses grow to two seconds.
function testbed:await(what, condition)
  local deadline_s, pause_s = self:elapsed_s() + PATIENCE_S, 0.02
  while true do
    local value, detail = condition()
    if value then return value end
    if self:elapsed_s() > deadline_s then
      error(("never happened: %s (%s)"):format(what, detail), 0)
    end
    M.sleep(pause_s)
    pause_s = math.min(2 * pause_s, 2)
  end
end

-- ---- requests ----

---Sends one request to a random member, which may be down. Returns what cluster:http returns.
function testbed:send(path, arguments, key, limit_ms)
  local headers = { authorization = self.c.headers.authorization, ["idempotency-key"] = key }
  local name = self.members[math.random(#self.members)]
  local options = { headers = headers, limit_ms = limit_ms }
  return self.c:http(name, "POST", path, json.encode(arguments), options)
end

---Repeats a request until it has an outcome. Returns the decoded result, or raises an error.
function testbed:ask(path, arguments, key)
  local answer = self:await(path .. " has an outcome", function()
    local answer, why = self:send(path, arguments, key)
    if answer and not RETRIED[answer.status] then return answer end
    self:count("retries after: " .. (answer and answer.status or why))
    return nil, answer and answer.body or why
  end)
  assert(answer.status == 200, ("%s with the key %s: %s"):format(path, key, answer.body))
  return (json.decode(answer.body))
end

---Returns a node's decoded response to a GET, or nil if it gives none.
function testbed:get(name, path)
  local answer = self.c:http(name, "GET", path)
  return answer and answer.status == 200 and json.decode(answer.body) or nil
end

---Runs a command of `moonclave` on the cluster. Returns whether it has succeeded, and its output.
function testbed:operate(...)
  local arguments = { ... }
  table.insert(arguments, "--addr=" .. self.c:address(self.survivor))
  table.insert(arguments, self.secret_flag)
  local code, text =
    cluster.execute(cluster.program, arguments, { limit_ms = PATIENCE_S * 1000 })
  return code == 0, text
end

return M
