-- Compares the clients' histories with the commands that the cluster has applied. A history has a
-- line for each call:
--
--   NAME ID INVOKED RETURNED RETRIES OUTCOME DETAIL
--
-- The times are microseconds of the monotonic clock, which all processes share. RETRIES counts how
-- often the program has sent the command again with the key of an unknown outcome. The last two
-- fields are `result` and the result, `error` and its code, or `unknown` and the key. An unknown
-- outcome that no retry can settle (sequence_too_old) is called `forgotten`.
--
-- The counter leaves only one possible order: the command that made the count N has the rank 2N,
-- and the queries that saw N have the rank 2N + 1. So the history is linearizable exactly if no
-- call has returned before a call of a lower rank was invoked.
local model = require "moonclave.kit.linearizable.model"

local LINE = "^(%a+) (%d+) (%d+) (%d+) (%d) (%a+) (%S+)$"
local SAMPLE_RANKS = 40000 -- so many consecutive ranks also go to the test kit's checker
local NOT_APPLIED = { declined = true, unavailable = true, cancelled = true }

---@class CallsAudit
---@field t table the testbed
---@field count_of table<integer, integer> for the id of each applied command, the count it made
---@field total integer the final count
---@field ended_sessions table<string, boolean> the sessions that the proxy has closed
---@field misreported table<integer, boolean> the commands of which the proxy has hidden a copy
---@field invoked table<integer, integer> for each rank, the latest time of an invocation
---@field returned table<integer, number> for each rank, the earliest time of a return
---@field sample table[] the calls after the rank `sample_after`, as the test kit takes them
---@field sample_after integer
local Audit = {}
Audit.__index = Audit

---Counts a violation, and reports the first of each kind as a failure.
---@param kind string
---@param example string
function Audit:violation(kind, example)
  if not self.t.counts["WRONG: " .. kind] then self.t:fail("%s: %s", kind, example) end
  self.t:count("WRONG: " .. kind)
end

function Audit:read_applied()
  repeat
    local ids = self.t:call("query/ids", { after = self.total })
    for _, id in ipairs(ids) do
      if self.count_of[id] then self:violation("a command was applied twice", "id " .. id) end
      self.total = self.total + 1
      self.count_of[id] = self.total
    end
  until #ids == 0
  self.t:count("commands applied", self.total)
end

---@param rank integer
---@param invoked integer
---@param returned number
function Audit:place(rank, invoked, returned)
  self.invoked[rank] = math.max(self.invoked[rank] or 0, invoked)
  self.returned[rank] = math.min(self.returned[rank] or math.huge, returned)
  if rank <= self.sample_after or rank > self.sample_after + SAMPLE_RANKS then return end
  table.insert(self.sample, {
    kind = rank % 2 == 0 and "command" or "query",
    result = rank // 2,
    index = rank // 2,
    invoked = invoked,
    returned = returned,
  })
end

---Checks the outcome of a command without a result, and returns its description.
---@param line string
---@param id integer
---@param outcome string
---@param detail string
---@return string
function Audit:judge_failure(line, id, outcome, detail)
  local is_applied = self.count_of[id]
  if outcome ~= "error" then
    if outcome == "unknown" then
      self:violation("no retry has settled an outcome", line)
    elseif not self.ended_sessions[detail:match "^%$session%.(%d+)%.%d+$"] then
      self:violation("an outcome is forgotten, although its session has not ended", line)
    end
    return "unknown after the end of its session, "
      .. (is_applied and "applied" or "not applied")
  end

  if not NOT_APPLIED[detail] or detail == "declined" and id % 97 ~= 0 then
    self:violation("a command has an unexpected error", line)
  elseif is_applied and self.misreported[id] then
    return detail .. ", but applied by a copy that the proxy has hidden"
  end
  if is_applied then self:violation("a command was applied despite its error", line) end
  return detail
end

---@param line string
function Audit:judge(line)
  local name, digits, invoked, returned, retries, outcome, detail = line:match(LINE)
  if not name then
    self:violation("a client has printed something else", line)
    return
  end
  local id = tonumber(digits) --[[@as integer]]
  local count, description = self.count_of[id], outcome

  if outcome == "result" then
    local seen = tonumber(detail:match("^" .. digits .. ":(%d+)$"))
    if name == "read" and seen and seen <= self.total then
      count = seen
    elseif not seen or seen ~= count then
      self:violation("a result differs from what was applied", line)
    end
  elseif name == "add" then
    description, returned = self:judge_failure(line, id, outcome, detail), math.huge
  elseif detail ~= "timeout" and not NOT_APPLIED[detail] then
    self:violation("a query has an unexpected error", line)
  end

  local kind = name == "read" and "queries"
    or retries == "0" and "commands"
    or "commands sent again"
  self.t:count(kind .. ": " .. description)
  if not count then return end
  local rank = 2 * count + (name == "read" and 1 or 0)
  self:place(rank, tonumber(invoked) --[[@as integer]], tonumber(returned) --[[@as number]])
end

function Audit:check_order()
  local latest = 0
  for rank = 1, 2 * self.total + 1 do
    if rank % 2 == 0 and not self.invoked[rank] then
      self:violation("no call explains a count", tostring(rank // 2))
    elseif (self.returned[rank] or math.huge) < latest then
      local example =
        "a call has returned the count %d before a call that precedes it was invoked"
      self:violation("the history is not linearizable", example:format(rank // 2))
    end
    latest = math.max(latest, self.invoked[rank] or 0)
  end

  local counter = {
    init = function() return self.sample_after // 2 end,
    step = function(count, op)
      if op.kind == "command" then count = count + 1 end
      return op.result == count, count
    end,
  }
  local passed, explanation = model.check(self.sample, counter, { steps_max = 10000 })
  if not passed then self:violation("the test kit rejects a sample", tostring(explanation)) end
  self.t:count("calls also checked by the test kit", #self.sample)
end

---@param list any[]
---@return table<any, boolean>
local function set_of(list)
  local set = {}
  for _, item in ipairs(list) do
    set[item] = true
  end
  return set
end

---Records each kind of violation as a failure, and counts the outcomes.
---@param t table the testbed
---@param paths string[] the histories
---@param notes { ended_sessions: string[], misreported: integer[] } from the proxy
return function(t, paths, notes)
  local audit = setmetatable({
    t = t,
    count_of = {},
    total = 0,
    ended_sessions = set_of(notes.ended_sessions),
    misreported = set_of(notes.misreported),
    invoked = {},
    returned = {},
    sample = {},
  }, Audit)
  audit:read_applied()
  audit.sample_after = 2 * math.random(0, math.max(0, audit.total - SAMPLE_RANKS // 2))
  for _, path in ipairs(paths) do
    for line in io.lines(path) do
      audit:judge(line)
    end
  end
  audit:check_order()
end
