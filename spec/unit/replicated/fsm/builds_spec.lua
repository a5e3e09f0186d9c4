-- Commands, imports and rollbacks in each stage of a new index or reference on a large table.
local fsm = require "native.machine"
local pack = require "moonclave.channel".pack

local APP = [[
local t = { key = { "id" }, columns = { id = "integer", v = "integer?", p = "integer?" } }
local fsm = { version = 1, commands = {},
  sql = { tables = { t = t, parents = { key = { "id" }, columns = { id = "integer" } } } } }
function fsm.commands.run(_, code, ctx) return load("local sql = ... " .. code)(ctx.sql) end
function fsm.migrate(state) return state end
%s
return fsm]]
local UNIQUE = "t.indexes = { by_v = { 'v', unique = true } } "
local REFERS =
  "t.columns.p = { type = 'integer?', references = 'parents', on_delete = 'cascade' } "
local DELETE = "sql.delete('parents', { id = 1 }) return sql.get('t', { id = 1 }) == nil"

local machine, index

local function app(text) return fsm.bundle { ["fsm.lua"] = APP:format(text) } end

local function entry()
  index = index + 1
  return { index = index, time = index }
end

local function deploy(text) assert.equal("ok", (machine:upgrade(app(text), entry()))) end
local function run(code) return (select(2, machine:apply(entry(), "run", code))) end

local function import(...)
  local code, reply = machine:apply_bytes(entry(), pack { ["$import"] = pack { ... } })
  return reply.code or code
end

-- This stands in for the leader, whose verdict ends a validation.
local function build_until(name, stage)
  for _ = 1, 20 do
    local now = (machine:builds()[name] or { stage = "ready" }).stage
    if now == stage then return end
    assert.equal("ok", machine:build(entry()))
    if now ~= "building" then
      assert.equal("ok", machine:build(entry(), name, stage == "failed" and "some rows" or ""))
    end
  end
  error(name .. " does not reach the stage " .. stage)
end

describe("a new rule on a large table", function()
  before_each(function()
    machine, index = fsm.new(), 0
    assert.equal("ok", machine:load(app "", {}, entry()))
    run [[sql.put('parents', { id = 1 })
      for i = 1, 1010 do sql.put('t', { id = i, v = i, p = i == 1 and 1 or nil }) end]]
  end)

  it("is validated only by a verdict, which counts only while the rule is unproven", function()
    deploy(UNIQUE)
    machine:build(entry(), "t.by_v", "")
    assert.equal("building", machine:builds()["t.by_v"].stage)
    for _ = 1, 10 do
      machine:build(entry())
    end
    machine:build(entry(), "t.other", "")
    assert.equal("validating", machine:builds()["t.by_v"].stage)
    machine:build(entry(), "t.by_v", "")
    machine:build(entry(), "t.by_v", "some rows")
    assert.same({}, machine:builds())
  end)

  it("rejects an early read as retryable, even within pcall", function()
    deploy(UNIQUE)
    assert.same({
      code = "index_not_ready",
      message = "the index t.by_v is not ready: try again later",
      retry_after_ms = 1000,
      status = 503,
    }, run "sql.delete('t', { id = 2 }) pcall(sql.range, 't.by_v', 'all')")
    assert.equal(2, run "return sql.get('t', { id = 2 }).v")
  end)

  it("lets neither commands nor imports make orphans while its index is built", function()
    deploy(REFERS)
    local empty = { table = "parents", range = "all" }
    assert.equal("missing_parent", run("sql.put('t', { id = 0, p = 2 })").code)
    assert.equal("missing_parent", import { table = "t", row = { id = 0, p = 2 } })
    assert.equal("index_not_ready", run(DELETE).code)
    assert.equal("index_not_ready", import(empty))
    build_until("t._p", "ready")
    assert.equal("validating", machine:builds()["t(p)"].stage)
    assert.equal("has_children", import(empty))
    assert.is_true(run(DELETE))
    build_until("t(p)", "ready")
  end)

  it("lets an import delete parents despite older orphans, but make no new one", function()
    run "for id = 2, 4 do sql.put('t', { id = id, p = -(id // 2) }) end"
    deploy(REFERS)
    build_until("t(p)", "failed")
    local empty = { table = "parents", range = "all" }
    local function parent(id) return { table = "parents", row = { id = id } } end
    assert.equal("has_children", import(empty, parent(2)))
    local orphan = { table = "t", row = { id = 5, p = -1 } }
    assert.equal("missing_parent", import(empty, parent(1), orphan))
    assert.equal("ok", import(empty, parent(1), parent(2)))
    assert.same({ id = 2 }, run "return sql.get('parents', { id = 2 })")
    assert.same({ id = 2, p = -1 }, run "return sql.get('t', { id = 2 })")
  end)

  it("cascades at once through an existing index", function()
    local by_p = "t.indexes = { by_p = { 'p', 'v' } } "
    deploy(by_p)
    build_until("t.by_p", "ready")
    deploy(by_p .. REFERS)
    assert.is_true(run(DELETE))
  end)

  it("deletes a parent while the index of its children is replaced", function()
    deploy(REFERS)
    build_until("t(p)", "ready")
    deploy(REFERS .. "t.indexes = { by_p = { 'p', 'v' } }")
    assert.equal("building", machine:builds()["t.by_p"].stage)
    assert.is_true(run(DELETE))
  end)

  it("lets an import add a duplicate only while its index is built", function()
    deploy(UNIQUE)
    assert.equal("ok", import { table = "t", row = { id = 2000, v = 600 } })
    for _, stage in ipairs { "validating", "failed" } do
      build_until("t.by_v", stage)
      assert.equal("duplicate", import { table = "t", row = { id = 0, v = 1 } })
    end
    assert.equal("ok", import { table = "t", range = "all" })
    build_until("t.by_v", "ready")
  end)

  it("finds each value that has no duplicate while it is validated, or has failed", function()
    run "sql.put('t', { id = 2000, v = 600 })"
    deploy(UNIQUE)
    for _, stage in ipairs { "validating", "failed" } do
      build_until("t.by_v", stage)
      assert.equal(900, run "return sql.get('t.by_v', { v = 900 }).id")
      assert.is_true(run "return sql.get('t.by_v', { v = -1 }) == nil")
      assert.equal("index_not_ready", run("pcall(sql.get, 't.by_v', { v = 600 })").code)
    end
    assert.equal(
      2000,
      run "sql.delete('t', { id = 600 }) return sql.get('t.by_v', { v = 600 }).id"
    )
  end)

  for _, stage in ipairs { "building", "validating", "failed" } do
    it("is removed by a rollback in the stage " .. stage .. ", and then begins anew", function()
      local second = UNIQUE .. "fsm.version, fsm.rollback = 2, { [2] = fsm.migrate }"
      run "sql.put('t', { id = 2000, v = 600 })"
      deploy(second)
      build_until("t.by_v", stage)
      local before = machine:builds()
      assert.equal(
        "script_error",
        (machine:upgrade(app "fsm.version, fsm.migrate = 3, error", entry()))
      )
      assert.same(before, machine:builds())
      deploy ""
      assert.same({}, machine:builds())
      run "sql.put('t', { id = 2000, v = 1 })"
      deploy(second)
      assert.equal("building", machine:builds()["t.by_v"].stage)
    end)
  end
end)

describe("a unique index that a deploy replaces on a large table", function()
  local COLUMNS = "t.columns.s = 'string?' "
  local EXACT = "{ 's', unique = true }"
  local FOLDED = "{ 's', unique = true, ignore_case = true }"
  local PARTIAL = "{ 's', unique = true, where = { p = 1 } }"
  local PAIR = "{ 's', 'p', unique = true }"

  local function declare(name, text)
    deploy(COLUMNS .. ("t.indexes = { %s = %s }"):format(name, text))
  end

  local function start(text)
    machine, index = fsm.new(), 0
    assert.equal(
      "ok",
      machine:load(app(COLUMNS .. "t.indexes = { old = " .. text .. " }"), {}, entry())
    )
    run "for i = 1, 1010 do sql.put('t', { id = i, s = 'a' .. i, p = 1 }) end"
  end

  -- Returns the code of the rejection, or true.
  local function put(id, s, p)
    local reply =
      run(("sql.put('t', { id = %d, s = %q, p = %d }) return true"):format(id, s, p))
    return reply == true or reply.code
  end

  -- Returns the id, false if there is no such row, or the code of the rejection.
  local function get(values)
    local reply = run(("return (sql.get('t.new', %s) or { id = false }).id"):format(values))
    return type(reply) == "table" and reply.code or reply
  end

  for _, change in ipairs {
    { EXACT, FOLDED },
    { FOLDED, EXACT, allows = { "A7", 1 } },
    { EXACT, PARTIAL, allows = { "a7", 2 } },
    { PARTIAL, EXACT },
    { EXACT, PAIR, allows = { "a7", 2 }, values = "{ s = 'a7', p = 1 }" },
    { PAIR, EXACT },
  } do
    it(
      ("rejects what both %s and %s forbid, and finds rows"):format(table.unpack(change)),
      function()
        start(change[1])
        declare("new", change[2])
        for _, stage in ipairs { "building", "validating", "ready" } do
          build_until("t.new", stage)
          assert.equal("duplicate", put(0, "a7", 1))
          assert.is_true(put(7, "a7", 1))
          if change.allows then assert.is_true(put(-1, table.unpack(change.allows))) end
          assert.equal(7, get(change.values or "{ s = 'a7' }"))
        end
      end
    )
  end

  it("reports a missing row only if the old index has all rows of the new one", function()
    for _, case in ipairs {
      { FOLDED, EXACT, false },
      { EXACT, PARTIAL, false },
      { EXACT, FOLDED, "index_not_ready" },
      { PARTIAL, EXACT, "index_not_ready" },
    } do
      start(case[1])
      declare("new", case[2])
      assert.equal(case[3], get "{ s = 'A7' }")
    end
  end)

  it("does not choose between two rows that only the old index tells apart", function()
    start(PAIR)
    assert.is_true(put(0, "a7", 2))
    declare("new", EXACT)
    assert.equal("index_not_ready", get "{ s = 'a7' }")
  end)

  it("rejects an update that breaks the old rule after the new one has failed", function()
    start(EXACT)
    assert.is_true(put(0, "A7", 1))
    declare("new", FOLDED)
    build_until("t.new", "failed")
    assert.equal("duplicate", run("sql.update('t', { id = 0 }, { s = 'a7' })").code)
    assert.is_true(run "sql.update('t', { id = 0 }, { v = 1 }) return true")
    assert.equal(8, get "{ s = 'A8' }")
  end)

  it("holds through a second deploy, a rename of its column and a rollback", function()
    start(EXACT)
    declare("new", FOLDED)
    declare("other", FOLDED)
    assert.equal("duplicate", put(0, "a7", 1))
    deploy [[t.columns.z = { type = 'string?', renamed_from = 's' }
      t.indexes = { new = { 'z', 'p', unique = true } }]]
    assert.equal("duplicate", run("sql.put('t', { id = 0, z = 'a7', p = 1 })").code)
    declare("new", EXACT)
    assert.equal("validating", machine:builds()["t.new"].stage)
    assert.equal("duplicate", put(0, "a7", 2))
    assert.equal(7, get "{ s = 'a7' }")
  end)

  it("holds if the old index stays without `unique`", function()
    start(EXACT)
    declare("old = { 's' }, new", FOLDED)
    assert.equal("duplicate", put(0, "a7", 1))
  end)

  it(
    "is dropped at once without a replacement, or else by the deploy after that is ready",
    function()
      local function count() return #machine:sql().tables.t.named_indexes end
      start(EXACT)
      declare("new", "{ 'v', unique = true }")
      assert.equal(1, count())
      start(EXACT)
      declare("new", FOLDED)
      build_until("t.new", "ready")
      assert.equal(2, count())
      declare("other", FOLDED)
      assert.equal(1, count())
    end
  )
end)
