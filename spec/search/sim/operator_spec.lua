-- An operator deploys, rolls back and imports at random moments, under faults and load. Versions
-- add, fill, compute, rename and remove columns, tables, a module, indexes and references, correct
-- their functions, and raise errors in background work. operator/model.lua has the invariants.
--
-- This command plays 2,000 seeds:
--
--   MOONCLAVE_DEPTH=125 busted --lua=lua5.4 spec/search/sim/operator_spec.lua
local depth = require "support.depth"
local fsm = require "moonclave.fsmcore"
local models = require "search.sim.operator.model"
local null = require "moonclave.simcore".null
local pack = require "moonclave.channel".pack
local randoms = require "moonclave.kit.sim.random"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local sorted_keys = require "moonclave.base.printer".sorted_keys
local versions = require "search.sim.operator.versions"

local ROUNDS = 8 -- each has a deploy
local BULK = { first = 101, last = 1300 } -- A deploy builds the indexes of 1,000 rows at once.
local DELAY_MS_MAX = 500
-- A seed uses at most one built-in module, because loading the app takes most of the time.
local MODULES = { "workflows", "scheduler", "queue", "workflows", "queue", "scheduler" }
local ERRORS = { "already_paid", "already_paid", "not_found", "internal", "busy", "bug" }

local function random_row(random, kind, number)
  local row = { id = random:boolean(0.85) and random(4) or random(BULK.first, BULK.last) }
  local function sets() return kind == "put" or random:boolean(0.4) end
  if sets() then
    row.email = random:choice { "a", "A", "b", "B", "c", "bulk1300", "u" .. number }
  end
  if sets() then row.euros = random(3) end
  if random:boolean(0.4) then row.paid = random:boolean(0.75) and -number or null end
  if random:boolean(0.15) then row.cents = -number end
  if sets() then row.note = "note " .. number end
  if sets() then row.size = number end
  if sets() then row.item = random(4) end
  return row
end

local function writes_of(op, has)
  local path, row = { "imported" }, {}
  local writes = { { path = path, absent = true }, { path = path, value = op.number } }
  for column, value in pairs(op.row) do
    if has.names[column] and value ~= null then
      row[has.names[column]] = value
    else
      op.row[column] = nil
    end
  end
  if op.replaces then table.insert(writes, { table = has.name, range = "all" }) end

  local write = { table = has.name, row = row }
  if op.number % 2 == 0 then
    write = { table = has.name, columns = {}, rows = { {} } }
    for i, name in ipairs(sorted_keys(row)) do
      write.columns[i], write.rows[1][i] = name, row[name]
    end
  end
  table.insert(writes, write)
  return pack(writes)
end

local function send(run, op)
  op.number = #run.ops + 1
  run.ops[op.number] = op
  local options = { node = run.random:choice(run.c.names), timeout = 0.5 }
  local name, arguments = "run", op
  if op.kind == "import" then
    op.has = run.running[op.table]
    name, arguments = "$import", writes_of(op, op.has)
    run.imports[op.number] = op
  end
  run.calls[op.number] =
    run.c:start_command(name, arguments, op.kind ~= "load" and options or nil)
  return run.calls[op.number]
end

local function send_work(run, kind)
  local random = run.random
  send(run, {
    kind = kind,
    delay_ms = random(DELAY_MS_MAX),
    period_ms = kind == "scheduler" and 1000 or random(200, 900),
    missed = kind == "scheduler" and random:choice { "all", "latest" } or nil,
    error = random:boolean(0.7) and random:choice(ERRORS) or nil,
  })
end

local function send_some(run)
  local random, work = run.random, run.running.work
  send_work(run, random:boolean(0.15) and "every" or "ring")
  for _ = 1, work and random(0, work == "scheduler" and 1 or 4) or 0 do
    send_work(run, work)
  end
  send(run, { kind = "lookup", table = random:choice { "items", "parts" } })
  for _ = 1, random(5, 14) do
    local kind =
      random:choice { "put", "put", "put", "update", "update", "delete", "delete", "tally" }
    send(run, {
      kind = kind,
      table = random:choice { "items", "parts" },
      row = random_row(random, kind, #run.ops + 1),
      delay_ms = random(DELAY_MS_MAX),
    })
  end
  local own = random:choice { "items", "parts" }
  if run.running[own] and random:boolean() then
    local row = random_row(random, "put", #run.ops + 1)
    send(run, { kind = "import", table = own, row = row, replaces = random:boolean(0.1) })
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

-- Returns whether an index is being built, and whether a column is being filled.
local function passes_of(c)
  local status = c:leader() and c:status(c:leader()) or {}
  local indexes, fills = status.tables_indexes, status.tables_fills
  return indexes and indexes.building + indexes.validating > 0, fills and fills.running > 0
end

local function may_be_rejected(run, version, is_rollback, message)
  if message:find "duplicate" or message:find "without a parent" then return not is_rollback end
  if message:find "the schedule %d+ would fail" then
    return not (is_rollback or version.ring)
  end
  if message:find "cannot become computed" then return run.has_written_cents end
  return version.writes_cents and message:find "the computed column .* current"
end

-- A reused name is ambiguous while its former owner is dormant.
local function is_ambiguous(message)
  return message:find "_2 would get the data of both"
    or message:find "note_2 is dormant, and both"
end

local function has_former_owners(running, version)
  for _, own in ipairs { "items", "parts" } do
    local was, has = running[own], version[own]
    if has and not (was and (was.note or not has.note)) then return false end
  end
  return true
end

-- Like c:deploy, with the flag that `moonclave rollback` sends.
local function roll_back(c, files)
  local request = { "deploy", { bundle = fsm.bundle(files), rollback = true } }
  assert(c.box:operate(c.box:leader(), request))
  while not c.box:admin_done() do
    c:run(0.0005)
  end
  local reply = c.box:admin_done()
  local err = reply.error or { code = "timeout" }
  err.outcome_unknown = err.code == "timeout"
  return reply.result, err
end

local function deploy(run, version, is_rollback)
  local files = versions.files(version)
  local done, err
  if is_rollback then
    done, err = roll_back(run.c, files)
  else
    done, err = run.c:deploy(files, { keep_data = true })
  end
  if done then
    run.can_roll_back = not (is_rollback or run.is_unsure)
    if version.reuses and version.items and run.running.parts and not version.parts then
      run.count "a reused name that becomes dormant"
    end
    run.previous, run.running = run.running, version
    return run.count(is_rollback and "a rollback" or "a deploy")
  end
  if err.code ~= "script_error" then
    run.is_unsure = run.is_unsure or err.outcome_unknown
    return run.count(err.outcome_unknown and "an unknown deploy" or err.code)
  end
  if may_be_rejected(run, version, is_rollback, err.message) then
    return run.count "a rejected deploy"
  end
  local may_be_dormant = run.is_unsure or not has_former_owners(run.running, version)
  if version.reuses and may_be_dormant and is_ambiguous(err.message) then
    return run.count "an ambiguous name"
  end
  error("a deploy was rejected: " .. err.message, 0)
end

local function new_version(run)
  local number = #run.versions + 1
  run.versions[number] = versions.after(run.random, run.running, number)
  run.has_written_cents = run.has_written_cents or run.versions[number].writes_cents
  return run.versions[number]
end

-- Gives the model the rejected imports that precede the journal's entry `seen` in the log.
local function judge_imports(run, seen)
  for number, op in pairs(run.imports) do
    local call = run.calls[number]
    if call.outcome == "ok" and call.error and call.index < seen.index then
      run.imports[number], run.has_run[number] = nil, true
      -- The key `imported` admits only one import between two entries of the journal.
      local is_second = seen.number and run.ops[seen.number].kind == "import"
      if not (is_second and call.error.reason == "key_written") then
        run.model:reject_import(op, call.error)
      end
    end
  end
end

-- Waits for all passes, gives the new entries of the journal to the model, and returns the state.
local function catch_up(run)
  local c, model = run.c, run.model
  repair(c)
  repeat -- A leader that was cut off may still have to step down.
    c:settle()
    local call = send(run, { kind = "nothing" })
    c:wait(call)
  until call.outcome == "ok"
  c:settle()
  local state = c:state(c:leader())
  for i = run.followed + 1, #state.journal do
    local seen = state.journal[i]
    judge_imports(run, seen)
    if seen.term then model.work:advance(seen.term, seen.uptime) end
    if seen.version then
      model:deploy(run.versions[seen.version], seen.is_rollback)
    elseif seen.work then
      model.work:run(seen)
    else
      model:run(run.ops[seen.number], seen)
      run.has_run[seen.number] = true
    end
  end
  run.followed = #state.journal
  return state
end

local function compare_rows(run)
  for _, own in ipairs { "items", "parts" } do
    local has = run.model.version[own]
    if has then run.model:compare_rows(own, assert(run.c:sql(versions.select_all(has)))) end
  end
end

-- Returns the failed background work by the numbers of its operations.
local function list_failures(run)
  local listed = {}
  for _, kind in ipairs { "timer:ring", run.running.work } do
    local is_named = kind == "workflows" or kind == "scheduler"
    for _, failure in ipairs(run.c:failures(kind) or {}) do
      listed[is_named and tonumber(failure.id) or failure.arguments.number] = failure
    end
  end
  return listed
end

-- Waits until the background work, or that of one kind, agrees with the model. Returns the failures
-- and the state.
local function await_work(run, kind)
  local problem
  for doublings = 0, 7 do -- Temporarily rejected work pauses for up to a minute.
    run.c:run((DELAY_MS_MAX / 1000 + 0.2) * 2 ^ doublings)
    local state = catch_up(run)
    local listed = list_failures(run)
    problem = run.model.work:unsettled(listed, kind)
    if not problem then return listed, state end
  end
  error(problem, 0)
end

-- The last version has no bugs, so suspended workflows must be seen before it is deployed.
local function check_workflows(run)
  if run.model.version.module == "moonclave.workflows" then await_work(run, "workflows") end
end

-- After a rollback, `previous` is the version that was left, so going back again deploys it anew.
local function play_round(run)
  local c, random = run.c, run.random
  local node = random:boolean() and c:leader() or random:choice(c.names)
  send_some(run)
  if random:boolean(0.35) and c:up(node) then random:choice(FAULTS)(c, node) end
  local is_building, is_filling = passes_of(c)
  if run.previous and random:boolean(is_building and 0.8 or 0.45) then
    local is_rollback = run.can_roll_back and not run.is_unsure and c:leader() ~= nil
    if is_rollback and is_building then run.count "a rollback in a build" end
    if is_rollback and is_filling then run.count "a rollback in a fill" end
    deploy(run, run.previous, is_rollback)
  else
    deploy(run, new_version(run))
  end
  send_some(run)
  local scale = run.running.work == "scheduler" and 8 or 1 -- A schedule runs only once a second.
  c:run(random:choice { 0, 0.002, 0.01, 0.05 * scale, 0.3 * scale })
  if random:boolean(0.6) then repair(c) end
  if not c:leader() then
    repair(c)
    c:run(0.5)
  end
  if random:boolean(0.15) then
    catch_up(run)
    compare_rows(run)
    check_workflows(run)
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

local function check_calls(run)
  for number, call in ipairs(run.calls) do
    if call.outcome == "ok" and not run.has_run[number] then
      local err, kind = assert(call.error, "a command is lost"), run.ops[number].kind
      local needs_index = kind == "lookup" or kind == "delete"
      assert(err.code == "index_not_ready" and needs_index, err)
    end
    if call.outcome == "unknown" then run.count "an unknown command" end
  end
end

local function consent_to_fills(run)
  compare_rows(run)
  for _, own in ipairs { "items", "parts" } do
    local kind = ("fill:%s.paid"):format(run.model.version[own].name)
    local is_listed = run.c:failures(kind)[1] ~= nil
    if is_listed then assert(run.c:retry(kind)) end
    run.model:consent(own, is_listed)
  end
  run.c:settle()
end

local function check(run)
  local c, model, was = run.c, run.model, run.running
  catch_up(run)
  check_workflows(run)
  if was.reuses then
    deploy_until_done(run, versions.reviving(#run.versions + 1, was, model.is_written))
  end
  deploy_until_done(run, versions.complete(#run.versions + 1, was, model.is_written))
  local listed, state = await_work(run)
  model:compare_tally(state)
  for _, group in ipairs(c:failures()) do
    if group.kind == "timer:ring" or group.kind == was.work then assert(c:retry(group.kind)) end
  end
  model.work:retry(listed)
  -- The earlier runs of a repeating timer, and of a schedule with missed = "all", stay listed.
  await_work(run)
  for _, group in ipairs(c:failures()) do
    if group.kind == "timer:ring" or group.kind == "scheduler" then
      assert(c:dismiss(group.kind))
    end
  end
  consent_to_fills(run)
  assert.same({}, c:failures())
  compare_rows(run)
  check_calls(run)
end

local function play(seed, counts, mistake)
  local run = { random = randoms.new(seed), ops = {}, calls = {}, has_run = {}, followed = 0 }
  function run.count(situation) counts[situation] = (counts[situation] or 0) + 1 end
  run.model = models.new(run.count)
  run.versions, run.running = {}, { mistake = mistake, reuses = seed % 7 < 3 }
  local patch = versions.PATCHES[mistake]
  run.running.work = patch and (patch.work or patch[1]:match "%a+")
    or not mistake and MODULES[seed % 13]
    or nil
  run.running, run.imports = new_version(run), {}
  local folder <close> = shell.folder()
  if patch then
    shell.must("cp -r lua/moonclave/modules %s/moonclave", shell.quote(folder.path))
  end
  for name, text in pairs(versions.files(run.running)) do
    shell.write(folder.path .. "/" .. name, text)
  end
  local disk = seed % 10 == 3 and "sqlite" or "model"
  local nodes = seed % 5 == 2 and not mistake and 3 or 1 -- Loading the app takes most of the time.
  local c <close> =
    sim.cluster { app = folder.path, seed = seed, nodes = nodes, api = false, disk = disk }
  run.c = c
  -- The simulator accepts a rollback only to an app that c:deploy has sent.
  assert(c:deploy(versions.files(run.running)))
  if seed % 4 == 2 and not mistake then
    local name = run.random:choice { "items", "parts" }
    c:wait(send(run, { kind = "load", table = name, first = BULK.first, last = BULK.last }))
  end
  for _ = 1, ROUNDS do
    play_round(run)
  end
  check(run)
end

describe("an operator who deploys and rolls back under faults", function()
  it("loses no value and no work, and suspends no rule that both versions declare", function()
    local counts = {}
    depth.each_seed(depth(3, 32), function(seed) play(seed, counts) end)
    if not depth.is_deep then return end
    for _, situation in ipairs {
      "a corrected function",
      "a deploy",
      "a dormant on_delete",
      "a replacing import",
      "ring: ended",
      "ring: listed",
      "ring: open",
      "ring: listed while open",
      "every: listed",
      "scheduler: listed",
      "queue: ended",
      "queue: listed",
      "queue: open",
      "workflows: ended",
      "workflows: listed while open",
      "an import with duplicate",
      "an import",
      "cleared",
      "computed",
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
    ["a deploy fills again"] = "a written amount has changed",
    ["a rollback cancels a timer"] = "work is lost",
    ["an error deletes a timer"] = "work is lost",
    ["wrong arguments fail a workflow"] = "compensated without a rejection",
    ["a deploy resumes no workflow"] = "work is listed without a reason",
    ["a rejection deletes a job"] = "work is lost",
    ["a schedule forgets an error"] = "work is lost",
    ["put replaces the row"] = "a value is wrong",
    ["no unique index"] = "escaped duplicate",
    ["no reference"] = "escaped missing_parent",
  } do
    it(("is caught with the planted mistake '%s' #deep"):format(mistake), function()
      for seed = 1, 200 do
        local ok, problem = pcall(play, seed, {}, mistake)
        if not ok and tostring(problem):find(symptom, 1, true) then return end
      end
      error "no seed has found the mistake"
    end)
  end
end)
