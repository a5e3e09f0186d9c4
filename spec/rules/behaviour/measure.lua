-- The records that are measured on a state machine: its names, and the outcomes of probes.txt.
local channel = require "moonclave.channel"
local fsm = require "native.machine"
local releases = require "support.compatibility.releases"
local source = require "rules.behaviour.source"

local M = {}

local ENTRY = { index = 2, term = 1, time = 1000 }
local STEPS_MAX = 1 << 20

-- The records depend on every line of this app. A probe that needs other declarations uses `app`.
local APP = [[
local json, base64 = require "moonclave.json", require "moonclave.base64"
local sha256 = require "moonclave.sha256"
local S, Class = ("lorem ipsum "):rep(100), {}
Class.__index = Class
local function list() local t = {} for i = 1, 300 do t[i] = i * 7 % 301 end return t end
local function map() local t = {} for i = 1, 40 do t["k" .. i] = { n = i } end return t end
local function echo(...) return ... end
local function probe(state, command, ctx) CODE end
return {
  sql = { tables = { t = { key = { "a", "n" },
    columns = { a = "string", n = "integer", s = "string?" } } } },
  init = function(_, ctx)
    for n = 1, 20 do ctx.sql.put("t", { a = "abcdefgh", n = n, s = S }) end
    ctx.at(9000, "run")
    return { list = list(), map = map() }
  end,
  commands = { run = function(...) return { pcall(probe, ...) } end },
}]]

local function bundle(text, module) return fsm.bundle { ["fsm.lua"] = text, ["m.lua"] = module } end
local function value_of(code) return assert(load("return " .. code))() end

local function app_with(code) return (APP:gsub("CODE", { CODE = code })) end

local function outcome(level, app, body, module)
  local machine = fsm.new({ command_steps_max = STEPS_MAX }, level)
  if machine:load(bundle(app, module)) ~= "ok" then return "does not load" end
  local code, reply, bytes = machine:apply_bytes(ENTRY, body)
  local caught = code == "ok" and type(reply) == "table" and reply[1] == false
  return ("%s, %d steps, %d bytes, %s"):format(
    caught and "caught" or code,
    machine:steps(),
    machine:bytes(),
    source.digest(bytes .. machine:hash() .. select(2, machine:changes(ENTRY.index)))
  )
end

-- A machine reports only the steps of commands, so this searches for the lowest sufficient limit.
local function lowest_limit(succeeds)
  local low, high = 1000, STEPS_MAX
  if not succeeds(high) then return "fails" end
  while low < high do
    local middle = (low + high) // 2
    if succeeds(middle) then
      high = middle
    else
      low = middle + 1
    end
  end
  return low .. " steps"
end

-- The kinds of probes, which the head of probes.txt describes.
local kinds = {}

function kinds.run(level, code)
  return outcome(level, app_with(code), fsm.body("run", {}, { id = "ann" }, "write.shop"))
end

function kinds.held(level, code)
  local machine = fsm.new({}, level)
  assert(machine:load(bundle(app_with(code))) == "ok")
  local _, reply = machine:apply({ index = 2, term = 1, holds_work = true }, "run", {})
  return ("%s, %d steps"):format(reply[2], machine:steps())
end

function kinds.app(level, code)
  local app, arguments = value_of(code)
  return outcome(level, app, fsm.body("run", arguments))
end

function kinds.reset(level, code)
  local app = [[return { reset_after_each_call = { "m" },
    commands = { run = function(...) return require "m"(...) end } }]]
  return outcome(level, app, fsm.body "run", code)
end

function kinds.import(level, code)
  return outcome(
    level,
    app_with "",
    channel.pack { ["$import"] = channel.pack(value_of(code)) }
  )
end

local function with_locks(level, code)
  local machine = fsm.new({ command_steps_max = STEPS_MAX }, level)
  local record = { name = "f", line = 1, tables = { t = true }, keys = { locked = true } }
  local writes = channel.pack { { unfinished = record } }
  machine:load(bundle(app_with(code)))
  machine:apply_bytes(ENTRY, channel.pack { ["$import"] = writes })
  return machine
end

function kinds.locked(level, code)
  local machine = with_locks(level, code)
  local result, _, bytes = machine:apply_bytes(ENTRY, fsm.body("run", {}))
  return ("%s, %s"):format(result, source.digest(bytes .. machine:hash()))
end

function kinds.midway(level, code)
  local entry = { index = 3, term = 1, time = 1000 }
  return (with_locks(level, ""):upgrade(bundle(app_with(code)), entry))
end

-- The timer runs once, and an operator then retries the failed timers.
function kinds.timer(level, code)
  local machine = fsm.new({ command_steps_max = STEPS_MAX }, level)
  machine:load(bundle((app_with(code):gsub("{ pcall%(probe, %.%.%.%) }", "probe(...)"))))
  local entry, kind = { index = 2, term = 1, time = 9000 }, { kind = "timer:run", all = true }
  local fired = machine:advance(entry)[1]
  local seen = machine:hash()
  local retried, _, bytes = machine:apply(entry, "$failures.retry", kind)
  return ("%s, then %s, %d steps, %s"):format(
    fired.code,
    retried,
    machine:steps(),
    source.digest(seen .. bytes .. machine:hash())
  )
end

-- A dry run, and then the real one. A transaction that succeeds reports no steps, so this also
-- finds the lowest limit with which it does.
function kinds.exec(level, code)
  code = "for _ = 1, 30000 do end " .. code -- It must need more steps than loading the app does.
  local function body(is_dry_run)
    local request = { code = code, dry_run = is_dry_run, max_rows = 20, max_keys = 400 }
    request.differences = 3
    return fsm.body("$exec", request, nil, "admin.")
  end
  local app = app_with "state.n = command.n"
  local steps = lowest_limit(function(limit)
    local machine = fsm.new({ command_steps_max = limit }, level)
    return machine:load(bundle(app)) == "ok" and machine:apply_bytes(ENTRY, body(true)) == "ok"
  end)
  return ("%s; %s; %s"):format(
    outcome(level, app, body(true)),
    outcome(level, app, body(false)),
    steps
  )
end

function kinds.checked(level, fields)
  local request = assert(load("return { " .. fields .. " }"))()
  return outcome(level, app_with "", fsm.body("$exec", request, nil, "admin."))
end

function kinds.require(level, code)
  local app = bundle("require 'm' return { commands = {} }", code)
  return lowest_limit(
    function(limit) return fsm.new({ command_steps_max = limit }, level):load(app) == "ok" end
  )
end

function kinds.deploy(level, code)
  return lowest_limit(function(limit)
    local machine = fsm.new({ migrate_steps_max = limit }, level)
    machine:load(bundle(app_with "for i = 1, 200 do ctx.after(i, 'run') end"))
    machine:apply(ENTRY, "run")
    local app = value_of(code)
    return machine:upgrade(bundle(app), { index = 3, term = 1, time = 1000 }) == "ok"
  end)
end

-- The text of a rejection is not replicated, so only its code is recorded.
function kinds.tables(level, code)
  local app =
    bundle(("return { commands = { run = print }, sql = { tables = %s } }"):format(code))
  local outcomes = {}
  for i, allows in ipairs { false, true } do
    local machine = fsm.new({}, level)
    machine:load(bundle(app_with ""))
    local verdict = machine:upgrade(
      app,
      { index = 2, term = 1, time = 1000, keeps_data = allows, shortens_retention = allows }
    )
    outcomes[i] = verdict ~= "ok" and verdict
      or "ok " .. source.digest(machine:hash() .. select(2, machine:changes(2)))
  end
  return table.concat(outcomes, ", with the flags ")
end

local LIMIT_APP = [[
local n, t = %d, { key = { "k" }, columns = { k = "integer" }, indexes = {} }
local fsm = { commands = { run = print }, sql = { tables = { t = t } } }
local function columns(count)
  local names = {}
  for i = 1, count do names[i], t.columns["c" .. i] = "c" .. i, "integer" end
  return names
end
%s
return fsm]]

-- Loads an app that is exactly at a limit, and one that exceeds it by one.
function kinds.limit(level, code)
  local limit, declaration = code:match "^(%d+) (.*)"
  local function verdict(n)
    return (fsm.new({}, level):load(bundle(LIMIT_APP:format(n, declaration))))
  end
  return ("%s, then %s"):format(verdict(limit), verdict(limit + 1))
end

local REFERRING_APP = [[
local t = { key = { "k" }, columns = { k = "integer" } }
local tables, parent = { t = t }, %s
t.columns.p = parent
tables.u = parent and t
return {
  sql = { tables = tables },
  init = function(_, ctx)
    for _, name in ipairs { "t", "u" } do
      for k = 1, 3 do ctx.sql.put(name, { k = k, p = 1 }) end
    end
    return {}
  end,
  commands = { run = function(_, _, ctx) ctx.sql.delete("t", { k = 1 }) end },
}]]

-- Deletes the parent of a dormant column and of a dormant table, after a rollback. Returns the
-- machine and the code of that command.
local function with_orphans(level, column)
  local machine = fsm.new({}, level)
  assert(machine:load(bundle(REFERRING_APP:format(column))) == "ok")
  local entry = { index = 2, term = 1, keeps_data = true, is_rollback = true }
  assert(machine:upgrade(bundle(REFERRING_APP:format "nil"), entry) == "ok")
  return machine, (machine:apply({ index = 3, term = 1 }, "run"))
end

function kinds.orphans(level, code)
  local machine, ran = with_orphans(level, code)
  return ("%s, %d steps, %s"):format(
    ran,
    machine:steps(),
    source.digest(tostring(machine:hash()))
  )
end

function kinds.refill(level, code)
  local machine = with_orphans(level, code)
  local verdict = machine:upgrade(bundle(REFERRING_APP:format(code)), { index = 4, term = 1 })
  for index = 5, 10 do
    machine:build { index = index, term = 1 }
  end
  return ("%s, %s"):format(verdict, source.digest(tostring(machine:hash())))
end

-- A rollback brings back a reference whose parent is gone.
local function with_broken_reference(level)
  local machine = fsm.new({}, level)
  assert(machine:load(bundle(REFERRING_APP:format '"integer?"')) == "ok")
  assert(machine:apply({ index = 2, term = 1 }, "run") == "ok")
  local app = bundle(REFERRING_APP:format '{ type = "integer?", references = "t" }')
  machine:upgrade(app, { index = 3, term = 1, keeps_data = true, is_rollback = true })
  return machine
end

function kinds.reimport(level, code)
  local machine = with_broken_reference(level)
  local body = channel.pack { ["$import"] = channel.pack(value_of(code)) }
  local ran, _, bytes = machine:apply_bytes({ index = 4, term = 1 }, body)
  return ("%s, %d steps, %s"):format(ran, machine:steps(), source.digest(bytes))
end

function kinds.broken(level, kind)
  local machine = with_broken_reference(level)
  local ran, _, bytes = machine:apply(
    { index = 4, term = 1 },
    "$failures.dismiss",
    { kind = kind, all = true }
  )
  return ("%s, %d steps, %s"):format(ran, machine:steps(), source.digest(bytes))
end

-- The app of measure.lua comes back after a deploy of this one with keep_data, which has run `run`.
function kinds.dormant(level, code)
  local machine = fsm.new({}, level)
  local function deploy(app, index)
    local entry = { index = index, term = 1, time = 1000, keeps_data = true }
    return machine:upgrade(bundle(app), entry)
      .. machine:hash()
      .. select(2, machine:changes(index))
  end
  machine:load(bundle(app_with ""))
  local seen = deploy(value_of(code), 2)
  local ran = machine:apply({ index = 3, term = 1, time = 1000 }, "run")
  seen = seen .. machine:hash()
  return ("%s, %d steps, %s"):format(
    ran,
    machine:steps(),
    source.digest(seen .. deploy(app_with "", 4))
  )
end

-- The command runs after the deploy, and after each step of the build. `before` is the first
-- version's part of the declaration.
function kinds.build(level, code)
  local count, change, command, before, deploy = value_of(code)
  local app = [[local t = { key = { "n" }, columns = { n = "integer", v = "integer?" } } %s
    return { sql = { tables = { t = t } },
      init = function(_, ctx)
        for n = 1, %d do ctx.sql.put("t", { n = n, v = n %% 1000 }) end
        ctx.every(2000, "run")
        return {}
      end,
      commands = { run = function(_, _, ctx) %s end } }]]
  local machine = fsm.new({}, level)
  assert(machine:load(bundle(app:format(before or "", count, command))) == "ok")
  local verdict = machine:upgrade(bundle(app:format(change, count, command)), deploy or ENTRY)
  if verdict ~= "ok" then return verdict end
  -- The leader first reports offending rows, and then none.
  local function verdict_at(step)
    local offenders = ({ [5] = "{ n = 1 }", [7] = "" })[step]
    local rule = change:find "references" and "t(v)" or change:find "unique" and "t.i"
    if offenders and rule then return rule, offenders end
  end
  local codes, trace = {}, {}
  for i = 1, 8 do
    local entry = { index = 1 + 2 * i, term = 1, time = 1000 * i }
    machine:advance(entry)
    local result, _, bytes = machine:apply(entry, "run")
    entry.index = entry.index + 1
    local steps = machine:steps()
    local built = machine:build(entry, verdict_at(i))
    codes[i], trace[i] = result, bytes .. steps .. built .. machine:hash()
  end
  return table.concat(codes, " ") .. ", " .. source.digest(table.concat(trace))
end

local FIND_NAMES = [[
local found = {}
local function search(prefix, t)
  for word in pairs(command) do
    local is_there, value = pcall(function() return t[word] end)
    if is_there and value ~= nil then found[prefix .. word] = type(value) end
    if type(value) == "table" and word ~= "_G" then search(prefix .. word .. ".", value) end
  end
end
search("", _G)
for name, t in pairs { ctx = ctx, json = json, base64 = base64, sha256 = sha256 } do
  search(name .. ".", t)
end
return found]]

---Returns the type of each name that a command can use at a level, such as "ctx.sql.get".
function M.names(level)
  local machine = fsm.new({}, level)
  assert(machine:load(bundle(app_with(FIND_NAMES))) == "ok")
  local _, reply = machine:apply(ENTRY, "run", source.words())
  assert(reply[1], reply.message or reply[2])
  return reply[2]
end

---Returns the list of probes, each as one line. With `level`, it lacks those of later levels.
function M.probes(level)
  local probes = {}
  for _, line in ipairs(releases.read_lines "spec/rules/behaviour/probes.txt") do
    local rest = line:match "^ +( .*)"
    table.insert(probes, rest and table.remove(probes) .. rest or line)
  end

  local chosen = {}
  for _, probe in ipairs(probes) do
    local first, rest = probe:match "^since (%d+) (.*)"
    if tonumber(first or 0) <= (level or math.huge) then chosen[#chosen + 1] = rest or probe end
  end
  return chosen
end

---Returns the outcome of a probe at a level.
function M.run(probe, level)
  local kind, code = probe:match "^(%l+) (.*)"
  return kinds[kind](level, code)
end

---Returns the set of a level's measured records.
function M.records(level)
  local records = {}
  for name, kind in pairs(M.names(level)) do
    records[("name %s %s"):format(name, kind)] = true
  end
  for _, probe in ipairs(M.probes(level)) do
    records[("probe %s => %s"):format(probe, M.run(probe, level))] = true
  end
  return records
end

return M
