-- The test kit and the simulator check fsm.invariants.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local LEDGER = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.entries = { key = { "id" }, columns = { id = "integer", cents = "integer" } }
function fsm.commands.book(_, args, ctx)
  ctx.sql.insert("entries", { id = ctx.new_id(), cents = args.cents })
end
function fsm.commands.pay(_, args, ctx)
  ctx.sql.insert("entries", { id = ctx.new_id(), cents = args.cents })
  ctx.sql.insert("entries", { id = ctx.new_id(), cents = -math.min(args.cents, 90) })
end
function fsm.commands.book_later(_, args, ctx) ctx.after(1000, "book", args) end
fsm.invariants.balanced = %q
return fsm]]
local BALANCED = "SELECT total FROM (SELECT sum(cents) AS total FROM entries) WHERE total != 0"
local SCENARIO = [[
return {
  commands = { pay = function(random) return { cents = random(%d) } end },
  settings = { clients = 2, duration = 1 },
}]]

local folder
before_each(function() folder = shell.folder() end)
after_each(function() local _ <close> = folder end)

local function write(statement)
  shell.write(folder.path .. "/fsm.lua", LEDGER:format(statement or BALANCED))
  return folder.path
end

-- Returns the error of a spec that does `body` with a cluster, or nil if it passes.
local function failure_of(body, statement)
  return (
    select(
      2,
      pcall(function()
        local cluster <close> = sim.cluster { app = write(statement) }
        body(cluster)
      end)
    )
  )
end

local function book_directly(cluster, cents)
  local code = "ctx.sql.insert('entries', { id = ctx.new_id(), cents = %d })"
  assert(cluster:exec(code:format(cents)))
end

describe("an invariant in the test kit", function()
  it("fails the call that breaks it, with the command and the rows", function()
    local has_returned = false
    local failure = failure_of(function(cluster)
      assert(cluster:command("pay", { cents = 90 }))
      cluster:isolate(cluster:leader() == "n1" and "n2" or "n1")
      cluster:command("pay", { cents = 93 })
      has_returned = true
    end)
    assert.is_false(has_returned)
    assert.matches("^seed 1: app_invariant balanced does not hold", failure)
    assert.matches("%(pay {cents=93}%), its SELECT returns:\n +{total=3}$", failure)
  end)

  it("is checked after a request over HTTP, and after a timer", function()
    local failure = failure_of(
      function(cluster) cluster:request { path = "/v1/command/book", json = { cents = 4 } } end
    )
    assert.matches("%(book {cents=4}%).*{total=4}", failure)

    failure = failure_of(function(cluster)
      assert(cluster:command("book_later", { cents = 5 }))
      cluster:run(2)
    end)
    assert.matches("after index %d+, its SELECT returns:\n +{total=5}", failure)
  end)

  it("is excused after direct writes have broken it, until it holds again", function()
    local has_repaired = false
    local failure = failure_of(function(cluster)
      book_directly(cluster, 7)
      book_directly(cluster, -2)
      assert(cluster:command("pay", { cents = 1 }))
      assert(cluster:command("book", { cents = -5 }))
      has_repaired = true
      cluster:command("book", { cents = 6 })
    end)
    assert.is_true(has_repaired)
    assert.matches("{total=6}", failure)
    assert.is_nil(failure_of(function(cluster) book_directly(cluster, 7) end))
  end)

  it("is not excused by direct writes that keep it in the end", function()
    local failure = failure_of(function(cluster)
      book_directly(cluster, 7)
      book_directly(cluster, -7)
      cluster:command("book", { cents = 6 })
    end)
    assert.matches("{total=6}", failure)
  end)

  it("is checked at the end of a long test, which skips some writes", function()
    local has_returned = false
    local failure = failure_of(function(cluster)
      for _ = 1, 98 do -- The first write has created the table.
        cluster:start_command("pay", { cents = 1 })
      end
      cluster:settle()
      assert(cluster:command("book", { cents = 8 }))
      has_returned = true
    end)
    assert.is_true(has_returned)
    assert.matches("app_invariant balanced does not hold.*{total=8}", failure)
  end)

  it("is checked on the older rows when a deploy adds it", function()
    local failure = failure_of(function(cluster)
      assert(cluster:command("book", { cents = 9 }))
      cluster:deploy { ["fsm.lua"] = LEDGER:format(BALANCED) }
    end, "SELECT 1 WHERE 0")
    assert.matches("app_invariant balanced does not hold.*{total=9}", failure)
  end)

  it("never counts as holding if its SELECT is invalid or fails", function()
    assert.matches("invariants.balanced: no such table", failure_of(nil, "SELECT * FROM none"))
    local failure = failure_of(function(cluster)
      assert(cluster:command("book", { cents = math.maxinteger }))
      cluster:command("book", { cents = 1 })
    end, "SELECT 1 WHERE (SELECT sum(cents) FROM entries) < 0")
    assert.matches("its SELECT fails: .*integer overflow", failure)
  end)
end)

describe("an invariant in the simulator", function()
  local function run(cents_max, statement)
    shell.write(folder.path .. "/sim.lua", SCENARIO:format(cents_max))
    return sim.run { app = write(statement), seed = 3, nodes = 3 }
  end

  it("fails the seed with its rows", function()
    local violation = run(200).violation
    assert.equal("app_invariant balanced", violation.invariant)
    assert.matches("its SELECT returns:\n  {total=%d+}$", violation.detail)
  end)

  it("lets a correct app pass under faults", function()
    local result = run(90)
    assert(result.ok, sim.report(result))
    assert.is_true(result.coverage.commands_ok > 10)
  end)
end)
