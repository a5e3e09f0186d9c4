-- After an inexact rollback, running the migration again needs --force.
local cluster = require "support.cluster"
local expect = require "support.expect"
local inexact = require "moonclave.cli.deploy.cluster.inexact"
local shell = require "support.shell"

-- Version 2 of the app, and that of its module, converts a price to cents.
local APP = [[
local fsm = require "moonclave.fsm" { version = $version }
local function init() return { price = 5 } end
local function migrate(state, from, ctx)
  if from < 2 then $migrate end
  return state
end
local rollback = {
  [2] = function(state, ctx) $rollback return state end,
  [3] = function(state) return state end,
}
fsm.init, fsm.migrate, fsm.rollback = init, migrate, rollback
if $module then
  fsm.use("shop", { version = $module, init = init, migrate = migrate, rollback = rollback })
end
fsm.sql = { tables = { t = { key = { "id" }, columns = { id = "integer" } } } }
if $version > 1 then fsm.sql.tables.t.columns.n = "integer?" end
function fsm.queries.price(state) return state.price end
return fsm]]
local UP, DOWN = "state.price = state.price * 100", "state.price = state.price // 100"
local WARNS, RECORDS =
  "upgrading again would change", "will record that this rollback is inexact"

local function has(text, part) assert.matches(part, text, 1, true) end

local function objection(owner, versions)
  local text = "the migration of %s to version %s has run before, and its rollback was inexact"
  return text:format(owner, versions)
end

describe("the record of inexact rollbacks", function()
  local folder, count
  before_each(function()
    folder, count = shell.folder(), 0
  end)
  after_each(function() folder.remove() end)

  -- Without `rollback`, the rollback function leaves the prices in cents.
  local function app(parts)
    local defaults = { version = 1, module = 1, migrate = UP, rollback = "" }
    count = count + 1
    local path = ("%s/%d.lua"):format(folder.path, count)
    shell.write(path, (APP:gsub("%$(%l+)", setmetatable(parts, { __index = defaults }))))
    return path
  end

  local function run(c, code, command, ...)
    local address = "--addr=" .. c:address "n1"
    return (expect.exit(code, cluster.moonclave(command, address, "--yes", ...)))
  end
  local function exec(c, code) run(c, 0, "exec", "-e", code) end
  local function price(c) return tonumber(c:http("n1", "GET", "/v1/query/price").body) end
  local function backup(c, name)
    local path = folder.path .. "/" .. name
    expect.exit(0, cluster.moonclave("backup", "--addr=" .. c:address "n1", path))
    return path
  end

  cluster.it(
    "stops the migration, whatever its code, until a forced deploy succeeds",
    function()
      local c <close> = cluster.started { nodes = 1, app = app {} }
      local before, corrected = backup(c, "before"), app { version = 2, rollback = DOWN }
      run(c, 0, "deploy", app { version = 2 })
      local text = run(c, 0, "rollback")
      has(text, WARNS)
      has(text, RECORDS)
      assert.matches("\nrolled back at index %d+: version 2 %-> 1", text)
      local after, stops = backup(c, "after"), objection("the app", 2)
      text = run(c, 1, "deploy", corrected)
      has(text, stops)
      assert.matches("does not repair the data: .*`moonclave exec`.*%-%-force", text)
      run(c, 0, "deploy", app { rollback = "-- edited\n" })
      local failing = app { version = 2, migrate = "error 'not now'" }
      has(run(c, 1, "deploy", failing, "--skip-dry-run", "--force"), "the app is rejected")
      c:kill "n1"
      c:start()
      has(run(c, 1, "deploy", app { version = 3 }, "--skip-dry-run"), stops)
      assert.equal(500, price(c))

      run(c, 0, "restore", before)
      run(c, 0, "deploy", corrected)
      run(c, 0, "restore", after)
      has(run(c, 1, "deploy", corrected), stops)

      exec(c, "state.price = 5")
      has(run(c, 0, "deploy", corrected, "--force"), "\nforced    " .. stops)
      assert.not_matches(RECORDS, run(c, 0, "rollback"))
      run(c, 0, "deploy", corrected)
      assert.equal(500, price(c))
    end
  )

  cluster.it("has every version that older files have undone, also of a module", function()
    local first = app {}
    local c <close> = cluster.started { nodes = 1, app = first }
    run(c, 0, "deploy", app { version = 3, module = 2 })
    has(run(c, 0, "deploy", first, "--keep-data"), RECORDS)
    -- The previous app is now the newer one, so this rollback would migrate.
    local text = run(c, 1, "rollback")
    has(text, objection("the app", "2 and 3"))
    has(text, objection("the module shop", 2))
    text = run(c, 1, "restore", backup(c, "backup"), "--app", app { module = 2 })
    has(text, objection("the module shop", 2))
    run(c, 0, "deploy", app { version = 2, module = "nil" }, "--force", "--keep-data")
    text = run(c, 1, "deploy", app { version = 3, module = 2 })
    has(text, objection("the app", 3))
    has(text, objection("the module shop", 2))
  end)

  cluster.it("has a rollback without a dry run, if that lowers a version", function()
    local c <close> = cluster.started { nodes = 1, app = app {} }
    local unchecked = "an unchecked rollback counts as inexact"
    run(c, 0, "deploy", app { rollback = DOWN })
    assert.not_matches(unchecked, run(c, 0, "rollback", "--skip-dry-run"))

    for _, case in ipairs {
      { app { version = 2 }, "the app" },
      { app { module = 2 }, "the module shop" },
    } do
      assert.not_matches(unchecked, run(c, 0, "deploy", case[1], "--skip-dry-run"))
      has(run(c, 0, "rollback", "--skip-dry-run"), unchecked)
      has(run(c, 1, "deploy", case[1]), objection(case[2], 2))
    end
    assert.equal(500, price(c))
  end)

  cluster.it("has a rollback after which the same migration would fail", function()
    local c <close> = cluster.started { nodes = 1, app = app {} }
    run(c, 0, "deploy", app { version = 2, migrate = "assert(state.price < 100) " .. UP })
    has(run(c, 0, "rollback"), "an unchecked rollback counts as inexact")
    has(run(c, 1, "deploy", app { version = 2 }), objection("the app", 2))
  end)

  cluster.it("gives way to the option `force` of the REPL's deploy", function()
    local c <close> = cluster.started { nodes = 1, app = app {} }
    local second = app { version = 2 }
    run(c, 0, "deploy", second)
    run(c, 0, "rollback")
    local call = ("deploy(%q, { force = %%s })"):format(second)
    has(run(c, 1, "repl", "-e", call:format(false)), objection("the app", 2))
    has(run(c, 0, "repl", "-e", call:format(true)), "version 1 -> 2")
  end)

  cluster.it("omits a correct rollback that loses what was written since", function()
    local c <close> = cluster.started { nodes = 1, app = app {} }
    local function round_trip(migrate, rollback, write)
      local second = app { version = 2, migrate = migrate, rollback = rollback }
      run(c, 0, "deploy", second)
      exec(c, write)
      local text = run(c, 0, "rollback")
      has(text, WARNS)
      assert.not_matches(RECORDS, text)
    end
    round_trip(UP, DOWN, "state.price = 550")
    round_trip("state.id = ctx.new_id()", "state.id = nil", "state.price = 6")
    round_trip("ctx.sql.put('t', { id = 1, n = 0 })", "", "ctx.sql.put('t', { id = 1, n = 7 })")
    -- This migration adds to what the rollback has left in the dormant column.
    local adds = "ctx.sql.put('t', { id = 1, n = ctx.sql.get('t', { id = 1 }).n + 1 })"
    run(c, 0, "deploy", app { version = 2, migrate = adds })
    has(run(c, 0, "rollback"), RECORDS)
  end)

  cluster.it("explains why a rollback that only removes an item enlarges the state", function()
    local c <close> = cluster.started { nodes = 1, app = app {} }
    local second = app { version = 2, migrate = "state.n = 1", rollback = "state.n = nil" }
    local explanation = "the size also counts the cluster's own records"
    assert.not_matches(explanation, run(c, 0, "deploy", second))
    local text = run(c, 0, "rollback", "--dry-run")
    has(text, "0 added, 1 removed, 0 changed")
    has(text, explanation)
  end)

  it("forgets the migrations of a module whose data is gone", function()
    local without, with = { [""] = 1 }, { [""] = 1, shop = 2 }
    assert.same({}, inexact.objections("shop:2", without, with))
    assert.equal("", inexact.next_record("shop:2", without, without))
  end)
end)
