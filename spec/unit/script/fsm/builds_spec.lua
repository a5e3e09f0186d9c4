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

local function import(write)
  local code, reply = machine:apply_bytes(entry(), pack { ["$import"] = pack { write } })
  return reply.code or code
end

local function build_until(name, stage)
  for _ = 1, 20 do
    if (machine:builds()[name] or { stage = "ready" }).stage == stage then return end
    assert.equal("ok", machine:build(entry()))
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
    local empty = { table = "parents", range = { id = "all" } }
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

  it("cascades at once through an existing index", function()
    local by_p = "t.indexes = { by_p = { 'p', 'v' } } "
    deploy(by_p)
    build_until("t.by_p", "ready")
    deploy(by_p .. REFERS)
    assert.is_true(run(DELETE))
  end)

  it("postpones deleting a parent while the index of its children is replaced", function()
    deploy(REFERS)
    build_until("t(p)", "ready")
    deploy(REFERS .. "t.indexes = { by_p = { 'p', 'v' } }")
    assert.equal("index_not_ready", run(DELETE).code)
    build_until("t.by_p", "ready")
    assert.is_true(run(DELETE))
  end)

  it("finds a duplicate that was imported early, and rejects later ones", function()
    deploy(UNIQUE)
    assert.equal("ok", import { table = "t", row = { id = 2000, v = 600 } })
    for _, stage in ipairs { "validating", "failed" } do
      build_until("t.by_v", stage)
      assert.equal("duplicate", import { table = "t", row = { id = 0, v = 1 } })
    end
    assert.equal("ok", import { table = "t", range = { id = "all" } })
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
      build_until("t.by_v", "failed")
      assert.equal("{ id = 1 } like { id = 2000 }", machine:builds()["t.by_v"].offenders)
    end)
  end
end)
