-- Describes a run in words: faults and requests in the order of virtual time, similar requests in
-- one line.
local collections = require "moonclave.base.collections"
local plural = require "moonclave.base.format".plural
local values = require "moonclave.kit.linearizable.values"

local M = {}

local SHORT = 12 -- at most this many lines of requests between two faults, or else a summary
local JUMP_MS = 600000 -- A smaller jump of the replicated time is not worth a line.

---Returns the number of different clients that have sent the requests.
function M.client_count(asks)
  local count = 0
  for _ in pairs(collections.set(collections.pluck(asks, "client"))) do
    count = count + 1
  end
  return count
end

---Formats a virtual time in seconds, or in hours if it is long.
function M.time(us)
  return us < 3.6e9 and ("%.3f s"):format(us / 1e6) or ("%.3f h"):format(us / 3.6e9)
end

local function outcome_text(ask)
  if ask.outcome == "unknown" then return " -> no answer" end
  if ask.outcome == "failed" then
    return " -> not applied: " .. tostring(ask.error and ask.error.code)
  end
  if ask.error ~= nil then return " -> error " .. values.show(ask.error, 60) end
  if ask.outcome then return " -> " .. values.show(ask.result, 60) end
  return ""
end

---Describes a request and its outcome.
function M.request(ask)
  local at = ask.node and " at n" .. ask.node + 1 or ""
  local stale = ask.consistency == "stale" and " (stale)" or ""
  return ("%s %s%s by client %d%s%s"):format(
    ask.name,
    values.show(ask.arguments, 60) .. values.sender(ask),
    stale,
    ask.client,
    at,
    outcome_text(ask)
  )
end

-- Groups neighbouring requests with the same name and client.
local function runs_of(asks)
  local runs = {}
  for _, ask in ipairs(asks) do
    local last = runs[#runs]
    if last and last[1].name == ask.name and last[1].client == ask.client then
      last[#last + 1] = ask
    else
      runs[#runs + 1] = { ask }
    end
  end
  return runs
end

-- Summarizes requests, as in "43 x get, 12 x put by 3 clients".
local function sums_of(asks)
  local counts, list, client_count = {}, {}, M.client_count(asks)
  for _, ask in ipairs(asks) do
    if not counts[ask.name] then list[#list + 1] = ask.name end
    counts[ask.name] = (counts[ask.name] or 0) + 1
  end
  table.sort(list, function(a, b)
    if counts[a] ~= counts[b] then return counts[a] > counts[b] end
    return a < b
  end)
  for i, name in ipairs(list) do
    list[i] = ("%d x %s"):format(counts[name], name)
  end
  local by = client_count == 1 and "client " .. asks[1].client or client_count .. " clients"
  return table.concat(list, ", ") .. " by " .. by
end

-- Adds lines for the requests between two faults: { time_us, text }.
local function describe_asks(asks, lines)
  if #asks == 0 then return end
  local runs = runs_of(asks)
  if #runs > SHORT then
    lines[#lines + 1] = { asks[1].invoked_us, sums_of(asks) }
    return
  end
  for _, run in ipairs(runs) do
    lines[#lines + 1] = { run[1].invoked_us, #run == 1 and M.request(run[1]) or sums_of(run) }
  end
end

local function strike_text(strike)
  local what = strike.what ~= "" and " " .. strike.what or ""
  return ("fault %d: %s%s"):format(strike.number, (strike.kind:gsub("_", " ")), what)
end

-- Describes the command at the log index of the violation, or returns "".
local function culprit(result)
  local index = result.violation.index
  for _, ask in ipairs(result.asks or {}) do
    if index and ask.index == index and ask.kind == "command" then
      return (" (index %d is %s %s by client %d)"):format(
        index,
        ask.name,
        values.show(ask.arguments, 60) .. values.sender(ask),
        ask.client
      )
    end
  end
  return ""
end

-- Adds an event before each command that has seen a jump of the replicated time. A seed may set
-- the clocks wrong apart from its numbered faults.
local function add_time_jumps(asks, events)
  local commands = {}
  for _, ask in ipairs(asks) do
    if ask.kind == "command" and ask.outcome == "ok" and ask.time then
      commands[#commands + 1] = ask
    end
  end
  table.sort(commands, function(a, b) return a.index < b.index end)
  for i = 2, #commands do
    local before, ask = commands[i - 1], commands[i]
    local jump_ms = ask.time - before.time - (ask.returned_us - before.invoked_us) // 1000
    if jump_ms > JUMP_MS then
      local date = os.date("!%Y-%m-%d %H:%M UTC", ask.time // 1000)
      local text = "clocks are set wrong, and ctx.time jumps to " .. date
      events[#events + 1] = { ask.invoked_us, 0, text = text }
    end
  end
end

-- The violation of an aborted process has no time.
local function end_us(violation) return violation.time_us > 0 and violation.time_us or math.huge end

---Returns the numbers of the faults and of the requests that led to the violation. For the test of
---a policy, the first is that of its events.
---@param result moonclave.sim.result
---@return integer faults
---@return integer requests
function M.length(result)
  local function count(list, field)
    local n = 0
    for _, one in ipairs(list or {}) do
      if (one[field] or 0) <= end_us(result.violation) then n = n + 1 end
    end
    return n
  end
  return #(result.happened or {}) + count(result.strikes, "time_us"),
    count(result.asks, "invoked_us")
end

---Returns the steps that led to the violation.
---@param result moonclave.sim.result  with strikes and asks
---@return { time_us: integer?, text: string }[]
function M.steps(result)
  local violation = result.violation
  local lines, waiting = {}, {}
  local until_us = end_us(violation)

  if result.nodes and not result.story then
    lines[1] = {
      0,
      ("%s, election timeout %d ms"):format(
        plural(result.nodes, "node starts", "nodes start"),
        result.election_us // 1000
      ),
    }
  end

  local events = {}
  for i, strike in ipairs(result.strikes or {}) do
    events[#events + 1] = { strike.time_us, i, strike = strike }
  end
  for i, ask in ipairs(result.asks or {}) do
    events[#events + 1] = { ask.invoked_us or 0, i, ask = ask }
  end
  add_time_jumps(result.asks or {}, events)
  for i, one in ipairs(result.story or result.deployed or {}) do
    events[#events + 1] = { one.time_us, i, text = one.text }
  end
  if result.safety_us and result.safety_us < until_us then
    events[#events + 1] =
      { result.safety_us, 0, text = "no more faults: first a majority is healed, then all" }
  end

  table.sort(events, function(a, b)
    if a[1] ~= b[1] then return a[1] < b[1] end
    return a[2] < b[2]
  end)

  for _, event in ipairs(events) do
    if event[1] > until_us then break end
    if event.ask then
      waiting[#waiting + 1] = event.ask
    else
      describe_asks(waiting, lines)
      waiting = {}
      lines[#lines + 1] = { event[1], event.text or strike_text(event.strike) }
    end
  end
  describe_asks(waiting, lines)

  local last = until_us < math.huge and until_us or nil
  lines[#lines + 1] = { last, violation.invariant .. " does not hold" .. culprit(result) }
  for i, line in ipairs(lines) do
    lines[i] = { time_us = line[1], text = line[2] }
  end
  return lines
end

---Returns the steps as numbered lines.
---@param result moonclave.sim.result
---@return string[]
function M.schedule(result)
  local texts = {}
  for i, step in ipairs(M.steps(result)) do
    texts[i] = ("%3d. %9s  %s"):format(
      i,
      step.time_us and M.time(step.time_us) or "",
      step.text
    )
  end
  return texts
end

return M
