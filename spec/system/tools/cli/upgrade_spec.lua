-- `moonclave upgrade` on a real node. A C library that reads a number differently stands for a
-- program that behaves differently.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shim = require "support.faults.shim"

local APP = [[
  return {
    sql = { tables = { sums = { columns = { id = "integer", n = "integer" }, key = { "id" } } } },
    commands = {
      add = function(_, _, ctx)
        local row = ctx.sql.get("sums", { id = 1 })
        ctx.sql.put("sums", { id = 1, n = (row and row.n or 0) + 1 })
      end,
      later = function(_, _, ctx) ctx.after(0, "ring", {}) end,
      ring = function(state) state.has_rung = true end,
      price = function(state, c) state.price = tonumber(c.x .. ".00000") end,
      clear = function(state) state.price = nil end,
    },
    queries = { has_rung = function(state) return state.has_rung end },
  }]]

describe("moonclave upgrade", function()
  local c

  local function start(flags)
    c = cluster.new { nodes = 1, app = false, flags = flags }
    c.app = c.folder .. "/app.lua"
    cluster.write_file(c.app, APP)
    c:start()
    return c
  end

  local function send(name)
    assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, '{"x":4}').status)
  end

  local function must(...)
    local words = { ... }
    table.insert(words, "--addr=" .. c:address "n1")
    return (expect.exit(0, cluster.execute(cluster.program, words)))
  end

  local function check() return json.decode(must("upgrade", "check", "--json")) end

  cluster.it(
    "check replays rows and timers, lists the commands that did not run, and loads APP",
    function()
      local _ <close> = start()
      send "add"
      must "snapshot"
      send "add"
      send "later"
      cluster.eventually(
        "the timer has run",
        function() return c:http("n1", "GET", "/v1/query/has_rung").body == "true" end
      )
      local text = must("upgrade", "check")
      assert.matches(
        "entries 1 to %d+, with 3 commands and 1 timer, give the same results",
        text
      )
      assert.matches("successful call in the replay: clear, price\n.*\npassed", text)
      assert.not_matches("release is not known", text)
      assert.equal(1, json.decode(c:status "n1").snapshot.taken)
      assert.matches("already at level", must("upgrade", "finalize"))

      -- The node loads its APP at each start, although it runs the cluster's app.
      local function break_code(path) cluster.write_file(path, "error()") end
      for _, spoil in ipairs { break_code, os.remove } do
        spoil(c.app)
        local words = { "upgrade", "check", "--json", "--addr=" .. c:address "n1" }
        local problem =
          json.decode((expect.exit(1, cluster.execute(cluster.program, words)))).problems[1]
        assert.equal("start", problem.kind)
        assert.matches(c.app, problem.text, 1, true)
      end
      c:stop "n1"
      c:launch()
      assert.not_equal(0, (cluster.wait(c.nodes.n1.process)))
    end
  )

  cluster.it(
    "check fails for a different result, even if a later command overwrites it",
    function()
      local _ <close> = start { "--compare-states=0" } -- No recorded hash may stop the replay.
      local words = shim.wrong_strtod(c.folder .. "/strtod", "8.5")
      for _, word in ipairs { cluster.program, "upgrade", "check", "--addr", c:address "n1" } do
        table.insert(words, word)
      end
      expect.exit(0, cluster.execute("env", words))
      send "price"
      assert.matches(
        "gives a different state.*\nfailed",
        (expect.exit(1, cluster.execute("env", words)))
      )
      send "clear"
      assert.matches(
        "an earlier state differs",
        (expect.exit(1, cluster.execute("env", words)))
      )
      assert.is_true(check().passed)
    end
  )

  cluster.it("check begins at a snapshot, and continues through a restore", function()
    local _ <close> = start { "--trailing-entries=1" }
    cluster.eventually("the start of the log is gone", function()
      send "add"
      must("backup", c.folder .. "/backup")
      send "add"
      return check().replay.first > 1
    end)
    must("restore", c.folder .. "/backup", "--yes")
    send "add"
    assert.is_table(check().replay)
  end)
end)
