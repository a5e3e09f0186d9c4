-- Random commands on SQL tables with indexes and references, against a plain Lua model.
--
-- Each entry is applied by a node with a real file, again after restarts, and in every fourth seed
-- by a machine that keeps all changes in memory. Each must give the model's results, and the same
-- steps, hash, changes and read record.
--
-- A seed has 1,000 commands. MOONCLAVE_DEPTH=500 runs a million, and prints what they have met.
local depth = require "support.depth"
local draw = require "search.script.rows_model.draw"
local fsm = require "native.machine"
local pack = require "moonclave.channel".pack
local new_model = require "search.script.rows_model.model"
local new_node = require "search.script.rows_model.node"
local run = require "search.script.rows_model.run"
local shell = require "support.shell"

local random = math.random
local COMMANDS = 1000
-- The search must meet each of these. model.lua and node.lua count most of them.
local SITUATIONS = [[commands rejected index_reads indexed_changes indexed_nulls range_deleted
  expired undone_savepoints duplicate missing_parent has_children cascade self_references
  set_null deploys restarts copies interrupted lookups overtaken replayed]]
local RUN = shell.must "cat spec/search/script/rows_model/run.lua"
local APP = [[
local run, app = require "run", %s
local fsm = { version = app.version, sql = { tables = app.tables }, commands = {}, queries = {} }
local function env(ctx)
  local sql = {}
  for _, call in ipairs { "delete", "get", "put", "range", "update" } do
    sql[call] = function(name, ...) return ctx.sql[call](name:gsub("^%%w+", app.names), ...) end
  end
  return { sql = sql, savepoint = moonclave._savepoint, null = null }
end
function fsm.queries.run(_, program, ctx) return run(program, env(ctx)) end
function fsm.commands.run(state, a, ctx)
  if a.timer then ctx.after(1, "run", { program = a.timer }) end
  if a.endless then
    local rounds = 0
    moonclave._limited(2000, function()
      while pcall(run, a.endless, env(ctx)) ~= nil do rounds = rounds + 1 end
    end, tostring)
    state.rounds = rounds
  end
  return run(a.program, env(ctx))
end
function fsm.migrate(_, _, ctx) return { read = run(app.migrate, env(ctx)) } end
fsm.rollback = { [app.version] = function(_, ctx) return { read = run(app.rollback, env(ctx)) } end }
return fsm]]

local function literal(value)
  if value == "IS NULL" then return "null" end
  if type(value) ~= "table" then return ("%q"):format(value) end
  local fields = {}
  for key, field in pairs(value) do
    fields[#fields + 1] = ("[%q]=%s"):format(key, literal(field))
  end
  table.sort(fields)
  return "{" .. table.concat(fields, ",") .. "}"
end

-- Each table has another name in every third version. The model and the programs do not see that.
local function name_tables(app)
  app.names, app.tables = {}, {}
  for name, declared in pairs(app.schema) do
    local is_renamed = (app.version + #name) % 3 == 0
    declared.renamed_from = is_renamed and name or nil
    app.names[name] = is_renamed and "new_" .. name or name
    app.tables[app.names[name]] = declared
  end
  for _, declared in pairs(app.schema) do
    for _, column in pairs(declared.columns) do
      column.references = column.references and app.names.t
    end
  end
end

-- A migration may not read a table from which its deploy drops a column. A deploy that adds a
-- reference has no migration, because the model does not check references at its end.
local function draw_migration(old_schema, schema)
  local readable = {}
  for name, declared in pairs(schema) do
    local before = (old_schema[name] or declared).columns
    if (declared.columns.parent or {}).references and not before.parent then return {} end
    readable[name] = declared
    for column in pairs(before) do
      if not declared.columns[column] then readable[name] = nil end
    end
  end
  return next(readable) and draw.program(readable) or {}
end

local function draw_app(version, old_schema)
  local app = { version = version, schema = draw.schema(old_schema) }
  name_tables(app)
  app.migrate, app.rollback = draw_migration(old_schema, app.schema), draw.program(app.schema)
  app.bundle = fsm.bundle { ["fsm.lua"] = APP:format(literal(app)), ["run.lua"] = RUN }
  return app
end

local function check(what, wanted, found)
  if wanted ~= found then
    error(("%s: expected\n%s\ngot\n%s"):format(what, literal(wanted), literal(found)), 0)
  end
end

-- Returns the lines that a call has read, or nil if it has failed as planned.
local function outcome(code, reply)
  if code == "ok" or not literal(reply):find "planned failure" then return reply end
end

local function predict(model, program)
  return (select(2, model.savepoint(run, nil, program, model)))
end

-- Each of these three draws an entry, and applies it to the model. It returns a function that
-- applies the entry to a machine.

local function command(world, entry)
  local schema = world.model.schema
  local arguments = {
    program = draw.program(schema),
    timer = random(10) == 1 and draw.program(schema) or nil,
    endless = random(40) == 1 and draw.program(schema) or nil,
  }
  local wanted, body = predict(world.model, arguments.program), fsm.body("run", arguments)
  world.timer, world.commands = wanted and arguments.timer, world.commands + 1
  world.count "commands"
  if not wanted then world.count "rejected" end
  return function(machine) check("command", wanted, outcome(machine:apply_bytes(entry, body))) end
end

local function check_rejection(what, failure, code, reply)
  check(
    what,
    failure.code,
    code ~= "ok" and literal(reply):match(failure.code) or literal(reply)
  )
end

local function import(world, entry)
  local model, lines = world.model, {}
  local name, keeps_offenders = draw.table(model.schema), random(4) == 1
  local accepted, _, rejection = model.savepoint(function()
    for _ = 1, random(60) do
      local row = draw.row(model.schema[name])
      local done, _, failure = model.savepoint(model.sql.put, nil, name, row, true)
      if done or keeps_offenders or not lines[1] then
        lines[#lines + 1] = { table = world.app.names[name], row = row, absent = true }
        if not done then error(failure) end
      end
    end
  end)
  local body = pack { ["$import"] = pack(lines) }
  return function(machine)
    if not accepted then
      return check_rejection("import", rejection, machine:apply_bytes(entry, body))
    end
    check("import", "ok", machine:apply_bytes(entry, body))
  end
end

local function deploy(world, entry)
  local model, old, goes_back = world.model, world.app, random(2) == 1
  local app = draw_app(old.version + (goes_back and -1 or 1), old.schema)
  local accepted, wanted, failure = model.savepoint(function()
    local read = goes_back and run(old.rollback, model)
    model.declare(app.schema)
    read = read or run(app.migrate, model)
    model.check_new_indexes()
    return read
  end)
  if accepted then world.app = app end
  return function(machine)
    local code, text = machine:upgrade(app.bundle, entry)
    if type(failure) == "table" then return check_rejection("deploy", failure, code, text) end
    check("deploy", wanted, outcome(code, text or machine:state().read))
  end
end

-- The model has no dormant data, so this entry follows each deploy.
local function drop_dormant(world, entry)
  local bundle = world.app.bundle
  entry.drops_dormant = true
  return function(machine) check("drop", "ok", machine:upgrade(bundle, entry)) end
end

local function next_step(world, entry)
  local model, timer, first = world.model, world.timer, nil
  model.begin(entry)
  model.expire()
  local of_timer = timer and predict(model, timer)
  local deploys = random(world.kind == drop_dormant and 2 or 200) == 1
  local kind = deploys and deploy or random(30) == 1 and import or command
  world.timer, world.kind = nil, world.kind == deploy and drop_dormant or kind
  local apply = world.kind(world, entry)
  return function(machine)
    machine:steps()
    local fired = machine:advance(entry)[1]
    check("timer", of_timer, fired and outcome(fired.code, fired.reply))
    apply(machine)
    local found =
      { steps = machine:steps(), hash = machine:hash(), batch = machine:batch(entry.index) }
    first = first or found
    for what, value in pairs(found) do
      check(what, first[what], value)
    end
  end
end

local function play(seed, folder, counts)
  math.randomseed(seed)
  local function count(what) counts[what] = (counts[what] or 0) + 1 end
  local world =
    { model = new_model(count), count = count, app = draw_app(1000, {}), commands = 0 }
  local entry = { index = 1, time = 0 }
  local function loaded()
    local machine = fsm.new()
    assert.same({ "ok" }, { machine:load(world.app.bundle, {}, entry) })
    return machine
  end
  local in_memory = seed % 4 == 1 and loaded()
  local node <close> = new_node(folder, loaded(), counts)
  world.model.declare(world.app.schema)
  while world.commands < COMMANDS do
    entry = {
      index = entry.index + 1,
      time = entry.time + 10,
      keeps_data = true,
      shortens_retention = true,
    }
    local step = next_step(world, entry)
    if in_memory then step(in_memory) end
    node:apply(step)
    if world.kind == deploy then node:count "deploys" end
    if random(150) == 1 then node:take_snapshot(world.app.bundle, entry) end
    if random(400) == 1 then node:replace_file() end
    if random(300) == 1 and node.snapshot then node:restart() end
    if random(10) == 1 then
      local query = draw.query(world.model.schema)
      check("query", run(query, world.model), outcome(node.machine:query("run", query)))
    end
  end
end

describe("random commands on SQL tables", function()
  it("give the results of a Lua model, in the same steps wherever the rows are", function()
    local folder, counts = shell.must("mktemp -d"):match "%S+", {}
    finally(function() shell.must("rm -r '%s'", folder) end)
    depth.each_seed(depth(2, 2), function(seed)
      play(seed, folder, counts)
      shell.must("rm '%s'/*", folder)
    end)
    if depth.is_replay then return end
    if counts.commands > 2 * COMMANDS then
      print(
        (SITUATIONS:gsub("%S+", function(what) return ("%s=%s"):format(what, counts[what]) end))
      )
    end
    for what in SITUATIONS:gmatch "%S+" do
      assert.is_true((counts[what] or 0) > 0, what)
    end
  end)
end)

describe("a range of more bytes than the machine keeps from the file", function()
  it("has each row once, in both directions and with other reads in the loop", function()
    local folder, machine = shell.must("mktemp -d"):match "%S+", fsm.new()
    finally(function() shell.must("rm -r '%s'", folder) end)
    local app = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { columns = { id = "integer", data = "bytes" }, key = { "id" } } } }
function fsm.init(_, ctx)
  local data = ("x"):rep(50000)
  for id = 1, 100 do ctx.sql.put("t", { id = id, data = data }) end
  return {}
end
function fsm.commands.count(_, reverse, ctx)
  local count = 0
  for row in ctx.sql.range("t", "all", { reverse = reverse }) do
    count = count + 1
    assert(row.id == (reverse and 101 - count or count))
    assert(ctx.sql.get("t", { id = 101 - row.id }).id == 101 - row.id)
  end
  return count
end
return fsm]]
    assert.same({ "ok" }, { machine:load(fsm.bundle { ["fsm.lua"] = app }, {}, { index = 1 }) })
    local node <close> = new_node(folder, machine, {})
    node.base = 1
    node:follow()
    for index = 2, 3 do
      node:apply(
        function()
          assert.same(100, (select(2, machine:apply({ index = index }, "count", index == 3))))
        end
      )
    end
  end)
end)

describe("the work of reads", function()
  local SOURCE = [[
local fsm = { commands = {} }
local indexes = { open = { "queue", "place", where = { open = true } } }
fsm.sql = { tables = { t = { key = { "id" }, indexes = indexes, columns = {
  id = "integer", queue = "integer", place = "integer", open = "boolean", data = "bytes?" } } } }
local function add(sql, id, queue, place, data)
  sql.put("t", { id = id, queue = queue, place = place, open = true, data = data })
end
local function take(sql, id, queue)
  assert(sql.range("t.open", { queue = queue })().id == id)
  sql.update("t", { id = id }, { open = false })
end
function fsm.commands.run(_, code, ctx)
  assert(load("local sql, add, take = ... " .. code))(ctx.sql, add, take)
end
%s
return fsm]]

  -- Writes the rows of `fill` to a file. Returns the number of lookups in the next entry, which is
  -- the command `code`, or else a deploy with the additional source `added`.
  local function count_lookups(fill, code, added)
    local folder <close> = shell.folder()
    local machine, lookups = fsm.new(), 0
    local function bundle(more) return fsm.bundle { ["fsm.lua"] = SOURCE:format(more) } end
    assert.same({ "ok" }, { machine:load(bundle "", {}, { index = 1 }) })
    local node <close> = new_node(folder.path, machine, {})
    node:apply(function() assert.equal("ok", (machine:apply({ index = 2 }, "run", fill))) end)
    node:write(2)
    machine:set_run_limits(1 << 40)
    machine:follow_file(2, 2, function()
      lookups = lookups + 1
      return node.file
    end)
    if code then assert.equal("ok", (machine:apply({ index = 3 }, "run", code))) end
    if added then assert.equal("ok", (machine:upgrade(bundle(added), { index = 3 }))) end
    return lookups
  end

  local function assert_few(limit, lookups) assert.is_true(lookups <= limit, lookups) end
  local QUEUE = "for id = 1, 600 do add(sql, id, 0, id) end"

  it("stays small for each row that is taken from one of many queues", function()
    local fill = "for id = 1, 1000 do add(sql, id, id % 20, id) end"
    assert_few(1100, count_lookups(fill, "for id = 1, 1000 do take(sql, id, id % 20) end"))
  end)

  it("stays small if urgent rows are put before the rows that were taken", function()
    local code = "for id = 1, 600 do take(sql, id, 0) add(sql, -id, 0, 0) take(sql, -id, 0) end"
    assert_few(2000, count_lookups(QUEUE, code))
  end)

  it("stays small if other writes are undone between the reads of a queue", function()
    local code = [[for id = 1, 600 do
      take(sql, id, 0)
      moonclave._savepoint(function() add(sql, 0, 1, 0) error "undone" end, tostring)
    end]]
    assert_few(700, count_lookups(QUEUE, code))
  end)

  it("stays small for each row that is appended after a range delete", function()
    local code = [[sql.delete("t", "all", { from = 1, to = 600 })
    for id = 1, 100 do
      local last = sql.range("t.open", { queue = 0 }, { reverse = true })()
      assert((last and last.place or 0) == id - 1)
      add(sql, -id, 0, id)
    end]]
    assert_few(120, count_lookups(QUEUE, code))
  end)

  it("does not include the file's index after its whole table was deleted", function()
    local code = 'sql.delete("t", "all") add(sql, 1, 0, 700) take(sql, 1, 0)'
    assert.equal(0, count_lookups(QUEUE, code))
  end)

  it("stays small when a deploy checks a new index of large rows", function()
    local fill =
      "local data = ('x'):rep(20000) for id = 1, 205 do add(sql, id, 0, id, data) end"
    local added = "indexes.by_place = { 'place', unique = true }"
    assert_few(200, count_lookups(fill, nil, added))
  end)
end)

describe("a read of an index that the file does not have yet", function()
  it(
    "waits for the writer if the table is large, except in the deploy of that index",
    function()
      local folder, machine = shell.must("mktemp -d"):match "%S+", fsm.new()
      finally(function() shell.must("rm -r '%s'", folder) end)
      local function app(version, index)
        local source = [[
local fsm = { version = %d, commands = {} }
fsm.sql = { tables = { t = {
  columns = { id = "integer", n = "integer" }, key = { "id" }, indexes = { %s },
} } }
function fsm.commands.first(_, index, ctx) return ctx.sql.range(index, "all")().id end
function fsm.migrate(_, _, ctx)
  for id = 1, 5000 do ctx.sql.put("t", { id = id, n = -id }) end
  return { first = fsm.commands.first(nil, "t.a", ctx) }
end
return fsm]]
        return fsm.bundle { ["fsm.lua"] = source:format(version, index) }
      end
      assert.same({ "ok" }, { machine:load(app(1, ""), {}, { index = 1 }) })
      local node <close> = new_node(folder, machine, {})
      node:write(1)
      machine:set_run_limits(1 << 40)
      assert.equal(
        "ok",
        (machine:upgrade(app(2, 'a = { "n" }, b = { "n", "id" }'), { index = 2 }))
      )
      assert.equal(5000, machine:state().first)
      node.batches[2] = machine:batch(2)
      machine:follow_file(2, 1, function(is_in_background)
        if is_in_background then node:write(2) end
        return node.file
      end)
      assert.equal(5000, (select(2, machine:apply({ index = 3 }, "first", "t.b"))))
      assert.equal(2, node.written)
    end
  )
end)
