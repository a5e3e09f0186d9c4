-- The declaration fsm.invariants, and how the tools list and run it.
local fsm = require "moonclave.fsmcore"
local invariants = require "moonclave.node.invariants"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local BEGINNING = 'local fsm = require "moonclave.fsm" { version = 1 } '
local TABLE = '{ key = { "n" }, columns = { n = "integer" } }'

local function files(code)
  return {
    ["fsm.lua"] = ([[%s fsm.sql.tables.t = %s %s
      function fsm.commands.put(_, n, ctx) ctx.sql.put("t", { n = n }) end
      return fsm]]):format(BEGINNING, TABLE, code),
  }
end

-- Returns the machine, or nil and the error.
local function load_app(app, level)
  local machine = fsm.new(nil, level)
  local code, text = machine:load(fsm.bundle(app), {}, { index = 1, time = 0 })
  return code == "ok" and machine or nil, text
end

local function declare(statement) return ("fsm.invariants.x = %q"):format(statement) end

describe("fsm.invariants", function()
  it("lists the SELECTs of the app and its modules, which are not queries", function()
    local machine = assert(load_app(files(([[
      fsm.invariants = { small = "SELECT n FROM t WHERE n > 9; -- the end" }
      fsm.invariants.even = "SELECT ';' FROM t WHERE n %% 2 /* not closed"
      fsm.use("m", { sql = { tables = { log = %s } },
        invariants = { empty = "SELECT * FROM {log}" } })
      fsm.use("watch", { invariants = { any = "VALUES (1)" } })]]):format(TABLE))))
    assert.same({
      { name = "even", sql = "SELECT ';' FROM t WHERE n % 2" },
      { name = "m.empty", sql = "SELECT * FROM m_log" },
      { name = "small", sql = "SELECT n FROM t WHERE n > 9" },
      { name = "watch.any", sql = "VALUES (1)" },
    }, invariants.of(machine))
    assert.same({}, invariants.mistakes(machine))
    assert.same({}, machine:names().queries)
  end)

  it("adds nothing to an app that has none", function()
    local machine = assert(load_app(files ""))
    assert.is_nil(machine:sql().invariants)
    assert.same({}, invariants.of(machine))
  end)

  for code, message in pairs {
    [declare "SELECT n FROM t WHERE n > :max"] = "invariants.x has the parameter :max",
    [declare "SELECT n FROM t WHERE n = ?"] = "invariants.x has the parameter ?",
    [declare "DELETE FROM t"] = "invariants.x must be a SELECT",
    [declare "EXPLAIN SELECT 1"] = "invariants.x must be a SELECT",
    [declare " -- nothing"] = "invariants.x must be a SELECT",
    ["function fsm.invariants.x() end"] = "invariants.x must be a SELECT: a function belongs in",
    ['fsm.invariants["a b"] = "SELECT 1"'] = "invariants.a b: a name is a letter",
    ['fsm.invariants = { "SELECT 1" }'] = "invariants must have names",
    ['fsm.invariants = "SELECT 1"'] = "fsm.invariants must be a table",
    [declare "SELECT 1" .. " fsm.invariants = {}"] = "would discard fsm.invariants.x",
    ['for i = 1, 101 do fsm.invariants["x" .. i] = "SELECT 1" end'] = "an app has at most 100",
  } do
    it(
      "rejects " .. code,
      function() assert.matches(message, select(2, load_app(files(code))), 1, true) end
    )
  end

  for statement, message in pairs {
    ["SELECT n FORM t"] = "syntax error",
    ["SELECT n FROM other"] = "no such table",
    ["SELECT 1; SELECT 2"] = "statement",
    ["SELECT 1) UNION SELECT (2"] = "syntax error",
    ["WITH a AS (SELECT 1) DELETE FROM t"] = "SELECT",
  } do
    it("names the invariant " .. statement .. " as a mistake", function()
      local machine = assert(load_app(files(declare(statement))))
      assert.matches("^invariants%.x: .*" .. message, invariants.mistakes(machine)[1].text)
    end)
  end

  it("needs level 8, below which 1.2.0 would not check it", function()
    assert.matches(
      "the invariant x needs level 8, .* `moonclave upgrade finalize`",
      select(2, load_app(files(declare "SELECT 1"), 7))
    )
    assert.matches(
      "sql has no option `invariants`",
      select(2, load_app(files 'fsm.sql.invariants = { x = "SELECT 1" }', 7))
    )
  end)

  it("tells an app that is a plain table how to begin", function()
    local _, message = load_app { ["fsm.lua"] = "return { commands = {}, invariants = {} }" }
    assert.matches('`invariants`: begin with: local fsm = require "moonclave.fsm"', message)
  end)

  it("holds only if its SELECT succeeds without a row", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", files ""["fsm.lua"])
    local cluster = sim.cluster { app = folder.path, nodes = 1 }
    local function run(sql)
      return invariants.run({ name = "x", sql = sql }, function(s) return cluster:sql(s) end)
    end
    for n = 1, 7 do
      cluster:command("put", n)
    end
    assert.is_nil(run "SELECT n FROM t WHERE n > 7")
    assert.same(
      { name = "x", rows = { { n = 7 } }, has_more = false },
      run "SELECT n FROM t WHERE n > 6"
    )
    assert.same({ 5, true }, { #run "SELECT n FROM t".rows, run "SELECT n FROM t".has_more })
    assert.same({ { n = 7 } }, run "SELECT n FROM t EXCEPT SELECT n - 1 FROM t".rows)
    assert.is_nil(run "SELECT n % 2, count(*) FROM t GROUP BY 1 HAVING count(*) > 4 ORDER BY 2")
    assert.matches("malformed JSON", run "SELECT json('{' || n) FROM t".error.message)
  end)
end)
