-- Checks determinism by applying one log to three machines. The first only applies commands, the
-- second also answers queries, and the third is restored from its snapshot every few entries. All
-- three must give the same replies and the same state, or the nodes of a cluster would differ too.
local callers = require "moonclave.kit.sim.callers"
local fields = require "moonclave.kit.sim.fields"
local fsm = require "moonclave.fsmcore"
local lookups = require "moonclave.cli.rows.lookups"
local randoms = require "moonclave.kit.sim.random"
local tallies = require "moonclave.kit.sim.tally"
local values = require "moonclave.kit.linearizable.values"

local M = {}

-- The number of clients that take turns, unless sim.lua sets it.
local CLIENTS = 3
-- The number of entries between two restores is random within this range.
local RESTORE_EVERY_MIN, RESTORE_EVERY_MAX = 3, 20
-- The clock occasionally advances by a day, so that distant timers also run.
local PAUSE_EVERY, PAUSE_MS = 100, 86400000
-- The pause is left out while timers catch up with the clock at this rate, as it would be slow.
local PROBE_MS, PROBE_TIMERS = 120000, 12
-- A request is left out once this many similar calls have used up all their steps.
local OVERRUNS_MAX = 5
local DRAWS_MAX = 50
local INIT = { index = 1, term = 1, time = 1700000000000, seed = 1 }

M.START_MS = INIT.time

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
  local timers = machine:advance(entry)
  if not timers then return { code = "timeout" } end
  local code, reply, bytes = machine:apply(
    entry,
    command.name,
    command.arguments,
    command.user,
    callers.encode(command.caller)
  )
  return { code = code, reply = reply, bytes = bytes, hash = machine:hash(), timers = timers }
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

local function found(index, command, what, where)
  return ("entry %d, %s %s: %s%s"):format(
    index,
    command.name,
    say(command.arguments) .. values.sender(command),
    what,
    where
  )
end

local function note(tally, kind, name, code, reply)
  local err = code ~= "ok"
      and {
        code = code,
        message = type(reply) == "table" and reply.message or tostring(reply),
        rejected = code == "rejected" or nil,
        status = type(reply) == "table" and reply.status or nil,
      }
    or nil
  if code == "rejected" and type(reply) == "table" then err.code = reply.code or code end
  tallies.note(tally, kind, name, err)
end

---Returns the finding for a difference that M.run has found.
function M.finding(text)
  return { file = "fsm.lua", line = 0, rule = "diverges", text = text, identity = "" }
end

---Applies `entries` random commands. Returns the first difference or nil, the errors that commands
---raised by name (rejections are not errors), and a moonclave.sim.tally of their outcomes.
---@param app moonclave.sim.app  may also have the machines' `settings` and `level`, and limits on
---  the processor time: `name_s` for each command and query, and `total_s`. With `is_alone`, one
---  machine gets all calls, and nothing is compared.
---@param entries integer
---@param seed integer
---@param results? moonclave.cli.check.json_types  gets every result
---@param inspect? fun(machine: userdata, time_ms: integer)  is called after each entry
---@return string? divergence
---@return table<string, string> failures
---@return table<string, moonclave.sim.tried> tally
function M.run(app, entries, seed, results, inspect)
  local list, failures, tally = { command = {}, query = {} }, {}, {}
  local scenario = app:scenario()
  local plain = loaded(app)
  local asked, moved =
    app.is_alone and plain or loaded(app), app.is_alone and plain or loaded(app)
  local selects = (asked:sql() or {}).queries or {}

  local function answered(operation, code, reply)
    note(tally, operation.kind, operation.name, code, reply)
    -- A machine does not run a SELECT. It only checks the call, and returns the arguments.
    if code == "ok" and operation.kind == "query" and selects[operation.name] then return end
    if code == "ok" and results then results:note(operation.name, reply) end
    operation[code == "ok" and "result" or "error"] = reply
    if scenario.answered then scenario.answered(operation) end
  end

  for _, one in ipairs(scenario.list) do
    table.insert(list[one.kind], one)
  end

  local random, drawn, drawn_at, spent_s = randoms.new(seed), nil, nil, {}
  local overruns, drawn_times = {}, nil -- counts by request, and by the result of fields.times_in
  local function draw(kind, index)
    local chosen = random:weighted(list[kind])
    drawn, drawn_at, overruns[chosen] = chosen, os.clock(), overruns[chosen] or {}
    local arguments, caller
    -- A made-up integer is sometimes a time, which is no use where it is the bound of a loop.
    for _ = 1, DRAWS_MAX do
      local values_drawn = { chosen.draw(random) }
      arguments, caller = values_drawn[1], values_drawn[3]
      drawn_times = chosen.is_guessed and fields.times_in(arguments) or ""
      if drawn_times == "" or not overruns[chosen][drawn_times] then break end
    end
    return callers.choose(scenario, random, {
      client = index % (scenario.settings.clients or CLIENTS) + 1,
      kind = kind,
      name = chosen.name,
      arguments = arguments,
    }, caller)
  end

  -- Charges the time since the last draw to its request, which is left out once it is too slow.
  local function charge(operation)
    local counts, err = overruns[drawn], operation.error
    if type(err) == "table" and tostring(err.message):find "_steps_max%)" then
      counts[drawn_times] = (counts[drawn_times] or 0) + 1
    end
    spent_s[drawn] = (spent_s[drawn] or 0) + os.clock() - drawn_at
    local is_slow = spent_s[drawn] > (app.name_s or math.huge)
      or counts[drawn_times] == OVERRUNS_MAX
    for i, one in ipairs(is_slow and list[drawn.kind] or {}) do
      if one == drawn then table.remove(list[drawn.kind], i) end
    end
  end

  local function ask(index)
    for _ = 1, math.min(#list.query, 2) do
      local query = draw("query", index)
      answered(
        query,
        asked:query(query.name, query.arguments, query.user, callers.encode(query.caller))
      )
      charge(query)
    end
  end

  -- Applies an entry to the other machines. Returns a text if an outcome differs from `first`.
  local function compare(first, entry, command)
    local index, why = entry.index, difference(first, apply(asked, entry, command))
    if why then
      local where =
        " on a node that answers queries: a query changes something outside the state"
      return found(index, command, why, where)
    end

    -- A snapshot has no rows. So they come from the read record, as on a node that has restarted.
    moved:follow_rows(
      function(lookup) return lookups.with_record(lookup, plain:reads(index)) end,
      index - 1
    )
    why = difference(first, apply(moved, entry, command))
    local where =
      " on a node that was restored from a snapshot: something is kept outside the state"
    return why and found(index, command, why, where)
  end

  local restore_at, paused_ms, last = RESTORE_EVERY_MIN, 0, 1
  local deadline = os.clock() + (app.total_s or math.huge)
  for index = 2, entries + 1 do
    if not list.command[1] or os.clock() > deadline then break end
    last = index
    local command = draw("command", index)
    local time, entry_seed = INIT.time + index * 7 + random(5) + paused_ms, random(1 << 40)
    local entry = { index = index, term = 1 + index // 500, time = time, seed = entry_seed }

    local first = apply(plain, entry, command)
    answered(command, first.code, first.reply)
    charge(command)
    if type(first.reply) == "table" and first.reply.traceback then
      failures[command.name] = first.reply.message
    end
    for _, timer in ipairs(first.timers) do
      if timer.code ~= "ok" and timer.code ~= "rejected" then
        failures[timer.command] = timer.reply.message
      end
      note(tally, "command", timer.command, timer.code, timer.reply)
    end

    local divergence = not app.is_alone and compare(first, entry, command)
    if divergence then return divergence, failures, tally end

    ask(index)
    if inspect then inspect(asked, time) end

    if (index + 1) % PAUSE_EVERY == 0 then
      local copy <close> = restored(app, moved, entry)
      if not catches_up(copy, entry) then paused_ms = paused_ms + PAUSE_MS end
    end
    if index >= restore_at then
      if not app.is_alone then
        local previous <close> = moved
        moved = restored(app, previous, entry)
      end
      restore_at = index + random(RESTORE_EVERY_MIN, RESTORE_EVERY_MAX)
    end
  end

  for index = last + 1, os.clock() <= deadline and entries + 1 or 0 do
    ask(index) -- The app has no command that can be called.
  end

  if plain:encode() ~= asked:encode() or plain:encode() ~= moved:encode() then
    return "after all entries the states differ", failures, tally
  end
  return nil, failures, tally
end

return M
