-- Checks determinism by applying one log to three machines. The first only applies commands, the
-- second also answers queries, and the third is restored from its snapshot every few entries. All
-- three must give the same replies and the same state, or the nodes of a cluster would differ too.
--
-- A replay counts its work in steps, and never reads a clock, so it ends alike on every computer.
local callers = require "moonclave.kit.sim.callers"
local collections = require "moonclave.base.collections"
local fields = require "moonclave.kit.sim.fields"
local fsm = require "moonclave.fsmcore"
local health = require "moonclave.cli.check.calls.health"
local json_types = require "moonclave.cli.check.calls.json_types"
local lookups = require "moonclave.cli.rows.lookups"
local randoms = require "moonclave.kit.sim.random"
local tallies = require "moonclave.kit.sim.tally"
local values = require "moonclave.kit.linearizable.values"

---@class moonclave.cli.check.replay
---@field entries integer  how many were played
---@field steps integer  the work so far
---@field tally table<string, moonclave.sim.tried>
---@field failures table<string, string>  the errors that commands have raised, by their names
---@field overflows table<string, string>  the overflows of calls without a made-up time, by name
---@field divergence? string  the first difference between the machines
---@field results? moonclave.cli.check.json_types  gets every result
---@field unhealthy? table  the failures of the health functions, as in health.lua
---@field [string] any
local M = {}
M.__index = M

-- The number of clients that take turns, unless sim.lua sets it.
local CLIENTS = 3
-- The number of entries between two restores is random within this range. Each one loads the app
-- and copies its state, so it is left out unless the log has grown by a factor since the last one.
local RESTORE_EVERY_MIN, RESTORE_EVERY_MAX, RESTORE_GROWTH = 3, 20, 1.4
-- The clock occasionally advances by a day, so that distant timers also run.
local PAUSE_EVERY, PAUSE_MS = 100, 86400000
-- The pause is left out while timers catch up with the clock at this rate, as it would be slow.
local PROBE_MS, PROBE_TIMERS = 120000, 12
-- A request is left out once this many similar calls have used up all their steps.
local OVERRUNS_MAX = 5
-- A made-up query gets only this many steps if its arguments have a time, which may be the bound of
-- a loop, or if it has already shown that it can succeed.
local QUERY_STEPS = 1000000
-- A call counts with steps within this range. The minimum stands for the work around it, and the
-- maximum keeps one endless loop from ending the whole replay.
local CALL_STEPS_MIN, CALL_STEPS_MAX = 250, 2000000
local DRAWS_MAX = 50
local INIT = { index = 1, term = 1, time = 1700000000000, seed = 1 }

-- Returns a machine that has loaded the app and created its first state.
local function loaded(app)
  local machine = fsm.new(app.settings, app.level)
  local code, text = machine:load(app.bundle, app.config or {}, INIT)
  if code ~= "ok" then error(text, 0) end
  return machine
end

-- Returns a copy of a machine, restored from its snapshot.
local function restored(app, machine, last)
  local hash, parts, more = machine:snapshot_begin(), {}, true
  while more do
    parts[#parts + 1], more = machine:snapshot_step(100000)
  end
  machine:snapshot_end()
  local fresh = fsm.new(app.settings, app.level)
  local code, text = fresh:restore_begin(app.bundle, INIT)
  if code == "ok" then
    code, text = fresh:restore_feed(table.concat(parts))
  end
  if code == "ok" then
    code, text = fresh:restore_finish(last, hash)
  end
  if code ~= "ok" then error(("its snapshot cannot be restored: %s"):format(text), 0) end
  return fresh
end

-- Returns true if timers would run for every few seconds of a pause after the entry `last`, as
-- those of a schedule with missed = "all" do. `copy` is a restored machine, which this changes.
local function catches_up(copy, last)
  -- The copy has no rows, so the timers find empty tables.
  copy:follow_rows(function(lookup) return lookups.with_rows(lookup, {}, false) end, last.index)
  local function count_timers(step, ms)
    local entry =
      { index = last.index + step, term = last.term, time = last.time + ms, seed = 1 }
    return #(copy:advance(entry) or {})
  end

  -- The first step uses up the timers that run once. The third is three times as long as the
  -- second, which makes no difference to a timer that repeats without catching up.
  count_timers(1, PROBE_MS)
  local count = count_timers(2, 2 * PROBE_MS)
  return count >= PROBE_TIMERS and count_timers(3, 5 * PROBE_MS) > 2 * count
end

local function apply(machine, entry, command)
  local timers, steps = machine:advance(entry)
  if not timers then return { code = "timeout" } end
  local code, reply, bytes = machine:apply(
    entry,
    command.name,
    command.arguments,
    command.user,
    callers.encode(command.caller)
  )
  return { code = code, reply = reply, bytes = bytes, hash = machine:hash(), timers = timers },
    steps
end

local function say(value) return values.show(value, 100) end

local function outcome(one)
  if one.code == "ok" then return say(one.reply) end
  local message = type(one.reply) == "table" and one.reply.message or one.reply
  return ("%s (%s)"):format(one.code, tostring(message))
end

-- Says how two outcomes of an entry differ, or returns nil if they are equal.
local function difference(a, b)
  if b.code == "timeout" then return "it reads other rows" end
  if a.code ~= b.code or a.bytes ~= b.bytes then
    return ("it answers %s, but %s"):format(outcome(a), outcome(b))
  end
  if a.hash ~= b.hash then return "its state differs" end
  return nil
end

-- Applies an entry to the other machines. Returns a text if an outcome differs from `first`.
local function compare(self, first, entry, command)
  local why = difference(first, (apply(self.asked, entry, command)))
  local where = "answers queries: a query changes something"
  if not why then
    -- A snapshot has no rows. So they come from the read record, as on a node that has restarted.
    self.moved:follow_rows(
      function(lookup) return lookups.with_record(lookup, self.plain:reads(entry.index)) end,
      entry.index - 1
    )
    why = difference(first, (apply(self.moved, entry, command)))
    where = "was restored from a snapshot: something is kept"
  end
  return why
    and ("entry %d, %s %s: %s on a node that %s outside the state"):format(
      entry.index,
      command.name,
      say(command.arguments) .. values.sender(command),
      why,
      where
    )
end

local function note(tally, kind, name, code, reply)
  local err = type(reply) == "table" and reply or { message = tostring(reply) }
  tallies.note(tally, kind, name, code ~= "ok" and {
    code = code == "rejected" and err.code or code,
    message = err.message,
    rejected = code == "rejected" or nil,
    status = err.status,
  } or nil)
end

-- ---- calls ----

-- Returns a random call of one of the requests in `list`, and that request. Returns as well the
-- names of the made-up arguments that are times, and avoids those that have used up all steps.
local function draw(self, list)
  local request, random = self.random:weighted(list), self.random
  local arguments, caller, times
  for _ = 1, DRAWS_MAX do
    local drawn = { request.draw(random) }
    arguments, caller = drawn[1], drawn[3]
    times = request.is_guessed and fields.times_in(arguments) or ""
    if times == "" or not request.overruns[times] then break end
  end
  local client = (self.entries + 1) % (self.scenario.settings.clients or CLIENTS) + 1
  local call =
    { client = client, kind = request.kind, name = request.name, arguments = arguments }
  return callers.choose(self.scenario, random, call, caller), request, times
end

-- Counts the latest call of a machine, which `count` machines have made. Returns its steps.
local function charge(self, machine, count)
  local steps = math.min(CALL_STEPS_MIN + machine:worked(), CALL_STEPS_MAX)
  self.steps = self.steps + count * steps
  return steps
end

-- Makes a random call with run(self, call, request, times), which returns its steps, its code and
-- its reply. Removes a request from `list` once it has become too expensive.
local function call_one(self, list, run)
  local call, request, times = draw(self, list)
  local steps, code, reply = run(self, call, request, times)
  local overruns = request.overruns
  local failure = code == "command_failed" and reply.message or ""
  if code == "timeout" or failure:find "_steps_max%)" then
    overruns[times] = (overruns[times] or 0) + 1
  elseif times == "" and failure:find ": integer overflow" then
    self.overflows[call.name] = failure
  end
  request.steps_left = request.steps_left - steps
  if request.steps_left <= 0 or overruns[times] == OVERRUNS_MAX then
    for i, one in ipairs(list) do
      if one == request then table.remove(list, i) end
    end
  end

  note(self.tally, call.kind, call.name, code, reply)
  -- A machine does not run a SELECT. It only checks the call, and returns the arguments.
  if code == "ok" and call.kind == "query" and self.selects[call.name] then return end
  if code == "ok" and self.results then self.results:note(call.name, reply) end
  call[code == "ok" and "result" or "error"] = reply
  if self.scenario.answered then self.scenario.answered(call) end
end

local function ask(self, query, request, times)
  local asked, tried = self.asked, self.tally["query " .. query.name]
  asked:limit(
    request.is_guessed and (times ~= "" or tried and tried.done > 0) and QUERY_STEPS or 0
  )
  local code, reply =
    asked:query(query.name, query.arguments, query.user, callers.encode(query.caller))
  asked:limit(0)
  return charge(self, asked, 1), code, reply
end

local function execute(self, command)
  local index, random = self.last.index + 1, self.random
  local time = INIT.time + index * 7 + random(5) + self.paused_ms
  self.last = { index = index, term = 1 + index // 500, time = time, seed = random(1 << 40) }

  local first, steps = apply(self.plain, self.last, command)
  if type(first.reply) == "table" and first.reply.traceback then
    self.failures[command.name] = first.reply.message
  end
  for _, timer in ipairs(first.timers) do
    if timer.code ~= "ok" and timer.code ~= "rejected" then
      self.failures[timer.command] = timer.reply.message
    end
    note(self.tally, "command", timer.command, timer.code, timer.reply)
  end

  -- Three machines count even if there is only one, so that the same calls are made.
  self.steps = self.steps + 3 * steps
  if not self.app.is_alone then self.divergence = compare(self, first, self.last, command) end
  return charge(self, self.plain, 3), first.code, first.reply
end

-- Runs the health functions, lets time pass, and restores the third machine.
local function after_command(self)
  local app, entry = self.app, self.last
  if self.unhealthy then
    health.run(self.unhealthy, self.asked, entry.time, not app.scenario_path)
    charge(self, self.asked, 1)
  end

  if entry.index + 1 == self.pause_at then
    local copy <close> = restored(app, self.moved, entry)
    local is_slow = catches_up(copy, entry) -- So is this probe, which then becomes rarer.
    self.pause_at = is_slow and 4 * self.pause_at or self.pause_at + PAUSE_EVERY
    self.paused_ms = self.paused_ms + (is_slow and 0 or PAUSE_MS)
  end
  if entry.index < self.restore_at then return end
  self.restore_at = entry.index + self.random(RESTORE_EVERY_MIN, RESTORE_EVERY_MAX)
  if entry.index < RESTORE_GROWTH * self.restored_at then return end
  self.restored_at, self.steps = entry.index, self.steps + self.plain:state_bytes()
  if not app.is_alone then
    local previous <close> = self.moved
    self.moved = restored(app, previous, entry)
  end
end

---Raises an error if the first state cannot be created.
---@param app moonclave.cli.check.subject  With `is_alone`, one machine gets all calls, and nothing
---  is compared.
---@param is_watched? boolean  whether the replay gets `results` and `unhealthy`
---@return moonclave.cli.check.replay
function M.new(app, is_watched)
  local plain = loaded(app)
  local self = setmetatable({
    app = app,
    plain = plain,
    asked = app.is_alone and plain or loaded(app),
    moved = app.is_alone and plain or loaded(app),
    selects = (plain:sql() or {}).queries or {},
    random = randoms.new(app.seed or 1),
    last = INIT,
    entries = 0,
    steps = 0,
    paused_ms = 0,
    pause_at = PAUSE_EVERY,
    restore_at = RESTORE_EVERY_MIN,
    restored_at = 0,
    tally = {},
    failures = {},
    overflows = {},
  }, M)
  if is_watched then
    self.results, self.unhealthy = json_types.new(plain:names().declare), {}
    health.run(self.unhealthy, self.asked, INIT.time, false)
  end
  return self
end

---Plays random commands, each followed by up to two queries, until the replay has `entries` in all
---or the machines differ. Raises an error if a snapshot cannot be restored.
---@param scenario table  as from app:scenario() in kit/sim/app.lua. A request in its `list` may
---  have `steps_left`, after which it is no longer called.
---@param entries integer
---@param is_enough? fun(): boolean?  ends the calls earlier
---@return moonclave.cli.check.replay self
function M:play(scenario, entries, is_enough)
  local commands, queries = {}, {}
  for _, one in ipairs(scenario.list) do
    local request = collections.merge({ steps_left = math.huge, overruns = {} }, one)
    table.insert(one.kind == "command" and commands or queries, request)
  end

  self.scenario = scenario
  while self.entries < entries and (commands[1] or queries[1]) and not self.divergence do
    if is_enough and is_enough() then break end
    local has_command = commands[1]
    self.entries = self.entries + 1
    if has_command then call_one(self, commands, execute) end
    for _ = 1, math.min(#queries, 2) do
      call_one(self, queries, ask)
    end
    if has_command and not self.divergence then after_command(self) end
  end

  local state = self.plain:encode()
  if state ~= self.asked:encode() or state ~= self.moved:encode() then
    self.divergence = self.divergence or "after all entries the states differ"
  end
  return self
end

return M
