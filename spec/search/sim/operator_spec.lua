-- An operator deploys, rolls back and deploys again at random moments, under faults and load. The
-- versions add, fill, rename and remove columns, tables, a module, indexes and references, always
-- with keep_data and never with drop_data. operator/model.lua must find every value, and no write
-- that breaks a rule. For the nodes, a rollback is such a deploy of the previous version.
local depth = require "support.depth"
local models = require "search.sim.operator.model"
local null = require "moonclave.simcore".null
local randoms = require "moonclave.kit.sim.random"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local versions = require "search.sim.operator.versions"

local ROUNDS = 8 -- each has a deploy
local BULK = { first = 101, last = 1300 } -- A deploy builds the indexes of 1,000 rows at once.
local DELAY_MS_MAX = 1500

local function random_row(random, kind, number)
  local row = { id = random:boolean(0.85) and random(5) or random(BULK.first, BULK.last) }
  local function sets() return kind == "put" or random:boolean(0.4) end
  if sets() then
    row.email = random:choice { "a", "A", "b", "B", "c", "bulk1300", "u" .. number }
  end
  if sets() then
    row.euros, row.cents = random(3), random:boolean(0.3) and -number or null
  end
  if sets() then row.note = "note " .. number end
  if sets() then row.size = number end
  if sets() then row.item = random(5) end
  return row
end

local function send(run, op)
  op.number = #run.ops + 1
  run.ops[op.number] = op
  local options = { node = run.random:choice(run.c.names), timeout = 0.5 }
  run.calls[op.number] = run.c:start_command("run", op, op.kind ~= "load" and options or nil)
  return run.calls[op.number]
end

local function send_some(run)
  local random = run.random
  send(run, { kind = "lookup", table = random:choice { "items", "parts" } })
  for _ = 1, random(4, 16) do
    local kind =
      random:choice { "put", "put", "put", "update", "update", "delete", "tally", "ring" }
    send(run, {
      kind = kind,
      table = random:choice { "items", "parts" },
      row = random_row(random, kind, #run.ops + 1),
      delay_ms = random(DELAY_MS_MAX),
    })
  end
end

local function repair(c)
  c:heal()
  c:loss(0)
  for _, node in ipairs(c.names) do
    if not c:up(node) then c:restart(node) end
  end
end

local FAULTS = {
  function(c, node) c:crash(node) end,
  function(c, node) c:isolate(node) end,
  function(c, node) c:pause(node, 0.2) end,
  function(c) c:loss(0.1) end,
  function(c, node)
    c:snapshot(node)
    c:crash(node)
    c:restart(node)
  end,
}

local function note_work_in_progress(run)
  local status = run.c:leader() and run.c:status(run.c:leader()) or {}
  local indexes, fills = status.tables_indexes, status.tables_fills
  if indexes and indexes.building + indexes.validating > 0 then
    run.count "a rollback in a build"
  end
  if fills and fills.running > 0 then run.count "a rollback in a fill" end
end

-- Existing rows may break a new rule.
local EXPECTED = { "duplicate", "without a parent" }

-- A reused name is ambiguous while its former owner is dormant.
local function is_ambiguous(message)
  return message:find "_2 would get the data of both"
    or message:find "_dormant_note_2 cannot be"
end

local function has_former_owners(running, version)
  for _, own in ipairs { "items", "parts" } do
    local was, has = running[own], version[own]
    if has and not (was and (was.note or not has.note)) then return false end
  end
  return true
end

local function deploy(run, version)
  local keeps = run.mistake ~= "drop_data"
  local done, err =
    run.c:deploy(versions.files(version), { keep_data = keeps, drop_data = not keeps })
  if done then
    if version.reuses and version.items and run.running.parts and not version.parts then
      run.count "a reused name that becomes dormant"
    end
    run.previous, run.running = run.running, version
    return run.count "a deploy"
  end
  if err.code ~= "script_error" then
    run.is_unsure = run.is_unsure or err.outcome_unknown
    return run.count(err.outcome_unknown and "an unknown deploy" or err.code)
  end
  for _, text in ipairs(EXPECTED) do
    if err.message:find(text, 1, true) then return run.count "a rejected deploy" end
  end
  local may_be_dormant = run.is_unsure or not has_former_owners(run.running, version)
  if version.reuses and may_be_dormant and is_ambiguous(err.message) then
    return run.count "an ambiguous name"
  end
  if keeps then error("a deploy was rejected: " .. err.message, 0) end
end

local function new_version(run)
  local number = #run.versions + 1
  run.versions[number] = versions.after(run.random, run.running, number)
  return run.versions[number]
end

-- After a rollback, `previous` is the version that was left, so going back again deploys it anew.
local function play_round(run)
  local c, random = run.c, run.random
  local node = random:boolean() and c:leader() or random:choice(c.names)
  send_some(run)
  if random:boolean(0.35) and c:up(node) then random:choice(FAULTS)(c, node) end
  if run.previous and random:boolean(0.45) then
    note_work_in_progress(run)
    deploy(run, run.previous)
  else
    deploy(run, new_version(run))
  end
  send_some(run)
  c:run(random:choice { 0, 0.002, 0.01, 0.05, 0.3 })
  if random:boolean(0.6) then repair(c) end
  if not c:leader() then
    repair(c)
    c:run(0.5)
  end
end

local function deploy_until_done(run, version)
  local c = run.c
  run.versions[version.number] = version
  repeat -- A leader that was cut off may still have to step down.
    local done, err = c:deploy(versions.files(version), { keep_data = true })
    assert(done or err.code ~= "script_error", err)
    c:settle()
  until done
end

local function check(run)
  local c, reuses = run.c, run.running.reuses
  repair(c)
  c:settle()
  if reuses then deploy_until_done(run, versions.reviving(#run.versions + 1)) end
  local complete = versions.complete(#run.versions + 1, reuses)
  deploy_until_done(run, complete)
  c:run(DELAY_MS_MAX / 1000 + 0.2)
  c:settle()
  local state, model, has_run = c:state(c:leader()), models.new(run.count), {}
  for _, seen in ipairs(state.journal) do
    if seen.version then
      model:deploy(run.versions[seen.version])
    else
      model:run(run.ops[seen.number], seen)
      has_run[seen.number] = true
    end
  end
  for number, call in ipairs(run.calls) do
    if call.outcome == "ok" and not has_run[number] then
      local code, kind = call.error and call.error.code, run.ops[number].kind
      local needs_index = kind == "lookup" or kind == "delete"
      assert(code == "index_not_ready" and needs_index, call.error or "a command is lost")
    end
    if call.outcome == "unknown" then run.count "an unknown command" end
  end
  model:compare(state, function(name) return versions.rows(c, complete, name) end)
  assert.same({}, c:failures())
end

local function play(seed, counts, mistake)
  local run = { random = randoms.new(seed), ops = {}, calls = {}, mistake = mistake }
  function run.count(situation) counts[situation] = (counts[situation] or 0) + 1 end
  run.versions, run.running = {}, { mistake = mistake, reuses = seed % 7 < 3 }
  run.running = new_version(run)
  local folder <close> = shell.folder()
  for name, text in pairs(versions.files(run.running)) do
    shell.write(folder.path .. "/" .. name, text)
  end
  local disk = seed % 10 == 3 and "sqlite" or "model"
  local nodes = seed % 3 == 2 and not mistake and 3 or 1 -- Loading the app takes most of the time.
  local c <close> =
    sim.cluster { app = folder.path, seed = seed, nodes = nodes, api = false, disk = disk }
  run.c = c
  if seed % 4 == 2 then
    local name = run.random:choice { "items", "parts" }
    c:wait(send(run, { kind = "load", table = name, first = BULK.first, last = BULK.last }))
  end
  for _ = 1, ROUNDS do
    play_round(run)
  end
  check(run)
end

describe("an operator who deploys and rolls back under faults", function()
  it("loses no value, and never suspends a rule that both versions declare", function()
    local counts = {}
    depth.each_seed(depth(4, 20), function(seed) play(seed, counts) end)
    if not depth.is_deep then return end
    for _, situation in ipairs {
      "a deploy",
      "a duplicate after a deploy",
      "a reused name that becomes dormant",
      "a rollback in a build",
      "a rollback in a fill",
      "an unknown command",
      "an unknown deploy",
      "has_children",
      "missing_parent",
    } do
      assert(counts[situation], "no seed has met " .. situation)
    end
  end)

  for mistake, symptom in pairs {
    ["drop_data"] = "a value is wrong",
    ["put replaces the row"] = "a value is wrong",
    ["no unique index"] = "escaped duplicate",
    ["no reference"] = "escaped missing_parent",
  } do
    it(("is caught with the planted mistake '%s' #extra"):format(mistake), function()
      for seed = 1, 200 do
        local ok, problem = pcall(play, seed, {}, mistake)
        if not ok and tostring(problem):find(symptom, 1, true) then return end
      end
      error "no seed has found the mistake"
    end)
  end
end)
