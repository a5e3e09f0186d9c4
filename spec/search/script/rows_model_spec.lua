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
  draw.set_steady(seed % 3 == 0)
  local _ <close> = setmetatable({}, { __close = function() draw.set_steady(false) end })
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
    depth.each_seed(depth(3, 3), function(seed)
      play(seed, folder, counts)
      shell.must("rm '%s'/*", folder)
    end)
    if depth.is_replay then return end
    if counts.commands > 3 * COMMANDS then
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

describe("the rows and keys that outlive a write to the file", function()
  local SOURCE = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { key = { "id" }, indexes = { by_n = { "n" } },
  columns = { id = "integer", n = "integer" } } } }
fsm.sql.tables.u = { key = { "id" }, columns = { id = "integer" } }
function fsm.commands.run(_, code, ctx)
  local sql = ctx.sql
  local function n(id) return (sql.get("t", { id = id }) or {}).n end
  local function put(id, value) sql.put("t", { id = id, n = value }) end
  local function miss() for id = -30, -1 do n(id) end end
  return assert(load("local sql, n, put, miss = ... " .. code))(sql, n, put, miss)
end
return fsm]]
  local folder, machine, node, generation

  -- Applies a command. Returns its result, and the number of its lookups. The file gets the earlier
  -- entries just before the lookup with the number `write_at`.
  local function apply(code, write_at)
    local lookups, index = 0, node.applied + 1
    machine:follow_file(node.applied, node.written, function()
      lookups = lookups + 1
      if lookups == write_at then node:write(node.applied) end
      return node.file
    end, generation)
    local status, result = machine:apply({ index = index }, "run", code)
    assert.equal("ok", status, result)
    node.applied, node.batches[index] = index, machine:batch(index)
    return result, lookups
  end

  local function written(code)
    local result, lookups = apply(code)
    node:write(node.applied)
    return result, lookups
  end

  before_each(function()
    folder, machine, generation = shell.folder(), fsm.new(), 0
    assert.same(
      { "ok" },
      { machine:load(fsm.bundle { ["fsm.lua"] = SOURCE }, {}, { index = 1 }) }
    )
    node = new_node(folder.path, machine, {})
    machine:set_run_limits(1 << 40)
    written "for id = 1, 10 do put(id, id) end"
  end)
  after_each(function()
    local _ <close>, _ = folder, node:__close()
  end)

  it("need no lookup, while they grow, shrink or have unwritten versions", function()
    written "for id = 1, 10 do n(id) end"
    for round, value in ipairs { 1 << 40, 7, 300, 1 << 20, 0 } do
      written(("for id = 1, 10 do put(id, %d) end"):format(value))
      apply "put(2, -1)"
      apply "put(2, -2) put(3, n(3) + 1)"
      if round % 2 == 0 then node:write(node.applied - 1) end
      assert.same({ { value, -2, value + 1 }, 0 }, { written "return { n(1), n(2), n(3) }" })
    end
  end)

  it("let ascending keys be inserted without lookups, but never twice", function()
    local insert = "for id = %d, %d do sql.insert('t', { id = id, n = 0 }) end"
    written(insert:format(11, 100))
    for first = 101, 401, 100 do
      assert.equal(0, select(2, written(insert:format(first, first + 99))))
    end
    assert.is_false((written "return (pcall(sql.insert, 't', { id = 500, n = 0 }))"))
  end)

  it("include a highest key that was written without any later read", function()
    written "miss()"
    written "for id = 11, 9000 do put(id, id) end"
    assert.equal(9000, (written "return n(9000)"))
  end)

  it("include a highest key whose deletion was undone", function()
    written [[moonclave._savepoint(function()
      sql.delete("t", "all", { from = 5, to = math.huge }) miss() error "undone"
    end, tostring)]]
    assert.equal(10, (written "return n(10)"))
  end)

  it("do not stay in an index under their old values", function()
    local FIRST = "return sql.range('t.by_n', 'all')().id"
    assert.equal(1, (apply(FIRST)))
    written "for _ = 1, 50 do n(1) end put(1, 99)"
    assert.equal(2, (written(FIRST)))
  end)

  it(
    "do not hide a row that is put among removed ones",
    function()
      written [[for id = 1, 5 do sql.delete("t", { id = id }) end
      sql.range("u", "all")() sql.range("t", "all")()
      for id = 100, 130 do n(id) end put(3, 3)
      sql.delete("u", { id = 1 }) sql.range("u", "all")()
      assert(sql.range("t", "all")().id == 3)]]
    end
  )

  it("do not include the rows of a deleted range", function()
    apply "n(1) sql.delete('t', 'all', { from = 1, to = 1 }) n(1)"
    assert.is_nil((apply("n(2) return n(1)", 1)))
  end)

  it("include a row that is put again after its range was deleted", function()
    apply "for _ = 1, 20 do put(1, n(1)) end"
    apply("n(2) sql.delete('t', 'all', { from = 2, to = 2 }) n(2)", 1)
    assert.equal(7, (apply "put(2, 7) return n(2)"))
  end)

  it("go back to the right version if a savepoint spans the write", function()
    apply "put(1, n(1) + 1)"
    local code = [[put(1, 6)
      moonclave._savepoint(function() put(1, 7) n(2) error "undone" end, tostring)
      return n(1)]]
    assert.equal(6, (apply(code, 1)))
  end)

  it("let a scan that spans the write find each row", function()
    apply "put(11, 11) n(11) n(11)"
    local code =
      "local last for row in sql.range('t', 'all') do last = row.id n(0) end return last"
    assert.equal(11, (apply(code, 2)))
  end)

  it("do not change when an import finds that a row exists", function()
    apply "n(1) n(1)"
    local lines = pack { { table = "t", row = { id = 1, n = 99 }, absent = true } }
    node:apply(function()
      local entry = { index = node.applied + 1 }
      assert.equal("ok", (machine:apply_bytes(entry, pack { ["$import"] = lines })))
    end)
    node:write(node.applied)
    assert.equal(1, (written "return n(1)"))
  end)

  it("follow a deploy that adds a table and a column", function()
    written "sql.put('u', { id = 50 }) miss()"
    local source = SOURCE:gsub("return fsm$", "fsm.sql.tables.a = fsm.sql.tables.u %0")
    source = source:gsub('n = "integer"', '%0, m = "integer?"')
    written "for id = 51, 80 do sql.get('u', { id = id }) end put(60, 60)"
    apply ""
    node.pace = math.maxinteger -- The deploy stays unwritten.
    node:apply(function()
      local bundle = fsm.bundle { ["fsm.lua"] = source }
      assert.equal("ok", (machine:upgrade(bundle, { index = node.applied + 1 })))
    end)
    for _ = 1, 2 do
      assert.equal(60, (written "return n(60)"))
    end
  end)

  it("are forgotten when the file is replaced", function()
    written "n(1) miss()"
    generation = 1
    assert.equal(2, select(2, written "n(1) n(11)"))
  end)

  it("are forgotten in a purge, and again when its changes are written", function()
    apply "n(1) miss() put(2, 0)"
    machine:empty_caches()
    assert.equal(2, select(2, written "n(1) n(11) put(1, 0) n(1) n(1)"))
    assert.equal(1, select(2, written "n(1) put(2, 0)"))
    assert.equal(0, select(2, written "n(1)"))
  end)

  it("are forgotten when they need too much memory", function()
    local READ = "for id = 1, 45000 do n(id) end put(1, 0)"
    written "for id = 1, 45000 do put(id, 0) end"
    written(READ)
    assert.equal(1, select(2, written "n(45000)"))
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
