-- `moonclave rollback`, `deploy --keep-data` and `moonclave dormant` on real nodes.
local cluster = require "support.cluster"
local shell = require "support.shell"

local FIRST = [[
local fsm = require "moonclave.fsm" { version = 1 }
local items = { key = { "id" }, columns = { id = "integer", name = "string?" } }
fsm.sql = { tables = { items = items }, queries = { all = "SELECT * FROM items" } }
function fsm.commands.put(_, row, ctx) ctx.sql.put("items", row) end
]]
local SECOND = FIRST
  .. [[
items.columns.note = "string?"
fsm.sql.tables.stars = { key = { "id" }, columns = { id = "integer" } }
local cron = fsm.use("cron", require "moonclave.scheduler", { commands = { "star" } })
function fsm.commands.star(_, _, ctx) ctx.sql.put("stars", { id = 1 }) end
function fsm.on_deploy(_, ctx)
  cron.set { name = "a", cron = "@yearly", command = "star" }
  ctx.at(1 << 50, "star")
end
]]
local DORMANT = "the table stars, the column items.note, the module cron"

local function has(text, part) assert.matches(part, text, 1, true) end

local function run(c, ...)
  local words = { ... }
  words[#words + 1] = "--addr=" .. c:address "n1"
  local code, output = cluster.moonclave(table.unpack(words))
  return output, code
end

local function must(c, ...)
  local output, code = run(c, ...)
  assert.equal(0, code, output)
  return output
end

describe("moonclave rollback", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function file(name, text)
    shell.write(("%s/%s.lua"):format(folder.path, name), text .. "\nreturn fsm")
    return ("%s/%s.lua"):format(folder.path, name)
  end
  local function put(c, row)
    assert.equal(200, c:http("n1", "POST", "/v1/command/put", row).status)
  end
  local function all(c) return c:http("n1", "GET", "/v1/query/all").body end

  -- Returns a cluster that has run the second version, and has been rolled back.
  local function rolled_back(nodes)
    local c = cluster.started { nodes = nodes, app = file("first", FIRST) }
    has(run(c, "rollback", "--yes"), "the cluster has no previous app")
    has(must(c, "deploy", file("second", SECOND), "--yes"), "\nrollback  possible\n")
    put(c, '{"id":1,"note":"kept"}')
    c:http("n1", "POST", "/v1/command/star", "{}")
    has(
      must(c, "rollback", "--yes"),
      "\ndormant   the table stars\n          the column items.note\n"
    )
    return c
  end

  cluster.it("says how to bring back a required computed column #extra", function()
    local text = FIRST .. "items.columns.n = { type = %q, computed = function() return 1 end }"
    local c <close> = cluster.started { nodes = 1, app = file("first", text:format "integer") }
    put(c, '{"id":1}')
    must(c, "deploy", file("second", FIRST), "--yes")
    assert.matches(
      'declare it as "integer%?".*first make that change in the previous app',
      (run(c, "rollback", "--yes"))
    )
    must(c, "deploy", file("first", text:format "integer?"), "--yes", "--keep-data")
    cluster.eventually("it is computed", function() return all(c) == '[{"id":1,"n":1}]' end)
  end)

  cluster.it("says how to go back if the previous app's tables no longer fit #extra", function()
    local first = file("first", FIRST .. "items.columns.size = 'integer'")
    local c <close> = cluster.started { nodes = 1, app = first }
    must(c, "deploy", file("second", FIRST), "--yes", "--keep-data")
    assert.matches(
      'declare it as "integer%?".*deploy %-%-keep%-data',
      (run(c, "rollback", "--yes"))
    )
  end)

  cluster.it("deletes nothing, and neither does a restart, a purge or a restore", function()
    local old <close> = rolled_back(1)
    has(run(old, "rollback", "--yes"), "a rollback forgets it")
    put(old, '{"id":1,"name":"old app"}')
    assert.equal('[{"id":1,"name":"old app"}]', all(old))
    has(must(old, "purge"), "Dormant data remains, and the app cannot delete it: " .. DORMANT)
    old:kill "n1"
    old:start()
    has(must(old, "status"), "\ndormant: " .. DORMANT)
    must(old, "backup", folder.path .. "/backup")
    has(must(old, "sql", "SELECT count(*) AS n FROM stars", "--json"), '"n":1')
    has(must(old, "export", folder.path .. "/export"), "dormant data is not exported")
    has(
      must(
        old,
        "import",
        folder.path .. "/export",
        "--mode=replace",
        "--dry-run",
        "--without-timers"
      ),
      "deletes: the values of the dormant column items.note"
    )

    local c <close> = cluster.started { nodes = 3, app = file("first", FIRST) }
    must(c, "import", folder.path .. "/export", "--yes", "--without-timers")
    must(c, "restore", folder.path .. "/backup", "--yes")
    has(must(c, "dormant"), (DORMANT:gsub(", ", "\n")))
    put(c, '{"id":1,"name":"restored"}')
    has(
      must(c, "deploy", file("second", SECOND), "--yes"),
      "+ the column items.note, with its dormant data"
    )
    assert.equal('[{"id":1,"name":"restored","note":"kept"}]', all(c))
    has(must(c, "dormant"), "nothing is dormant")
    has(must(c, "status"), "timers: 3 pending")
  end)

  cluster.it("leaves dormant data that `dormant --drop` deletes", function()
    local c <close> = rolled_back(1)
    has(run(c, "dormant", "--drop"), "it deletes the dormant data for good")
    has(must(c, "dormant", "--drop", "--yes"), "\ndrops     the table stars\n")
    has(must(c, "dormant"), "nothing is dormant")
    must(c, "deploy", file("second", SECOND), "--yes")
    assert.equal('[{"id":1}]', all(c))
    has(must(c, "status"), "timers: 3 pending")
    put(c, '{"id":2}')
    -- A recent `put` has written a note, and fails with the first version.
    must(c, "deploy", file("first", FIRST), "--keep-data", "--force", "--yes")
    assert.not_matches("\nbuilds", must(c, "rollback", "--skip-dry-run", "--yes"))
    has(must(c, "dormant"), "nothing is dormant")
  end)

  cluster.it("is not needed to keep a removed column, until it is dropped by name", function()
    local more = FIRST .. 'items.columns.a, items.columns.b = "integer?", "integer?"'
    local c <close> = cluster.started { nodes = 1, app = file("more", more) }
    put(c, '{"id":1,"a":1,"b":2}')
    has(
      must(c, "deploy", file("first", FIRST), "--keep-data", "--yes", "--skip-dry-run"),
      "not deleted: `moonclave dormant --drop items.a items.b`"
    )
    has(run(c, "dormant", "--drop", "items.a", "items", "--yes"), "items is not dormant")
    local dropped = must(c, "dormant", "--drop", "items.a", "--yes")
    has(dropped, "\ndrops     the column items.a\n")
    assert.matches("%(the running app, [^)]*%)\n", dropped)
    has(must(c, "rollback", "--yes", "--skip-dry-run"), "items.b returns with its dormant data")
    assert.equal('[{"b":2,"id":1}]', all(c))
  end)

  cluster.it("warns about changed defaults, dropped data and earlier errors #extra", function()
    local ROLE = SECOND .. 'items.columns.role = { type = "string", default = %q } '
    local admin =
      file("admin", ROLE:format "admin" .. 'function fsm.commands.bug() error "oops" end')
    local c <close> = cluster.started { nodes = 1, app = admin }
    put(c, '{"id":1}')
    for _ = 1, 2 do
      assert.equal(500, c:http("n1", "POST", "/v1/command/bug", "{}").status)
    end
    must(c, "deploy", file("first", FIRST), "--keep-data", "--yes")
    put(c, '{"id":2}')
    local guest = file("guest", ROLE:format "guest")
    assert.matches(
      'items.role returns with its dormant[^\n]*from "admin" to "guest"[^\n]*drop items.role',
      must(c, "deploy", guest, "--dry-run")
    )
    local output = must(c, "rollback", "--dry-run")
    assert.matches(
      "%(version 1, %x+%) had 2 errors[^\n]*fsm.lua:%d+[^\n]*oops[^\n]*further",
      output
    )
    assert.not_matches("dropped", output)
    assert.not_matches("default changes", output)

    output = must(c, "dormant", "--drop", "items.role", "stars", "cron", "--yes")
    has(output, 'needs the column items.role: after a rollback, all rows will read "admin"')
    has(output, "needs the table stars")
    has(output, "needs the module cron")
    assert.not_matches("items.note:", output)
    for _, flag in ipairs { "--dry-run", "--skip-dry-run" } do
      output = must(c, "rollback", "--yes", flag)
      has(output, 'the column items.role was dropped; all rows will read "admin"')
      has(output, "the table stars was dropped; it will be empty")
      has(output, "the module cron was dropped")
      has(output, "had 2 errors")
      assert.not_matches("items.note was dropped", output)
    end
    has(must(c, "repl", "-e", "#all{}"), "2")
  end)

  cluster.it("leaves references that an import ignores, and that are checked later", function()
    local second = file(
      "second",
      FIRST
        .. [[
      local item = { type = "integer?", references = "items", on_delete = "cascade" }
      items.columns.parent = item
      fsm.sql.tables.stars = { key = { "id" },
        columns = { id = "integer", item = item, other = { type = "integer?", references = "items" } } }
      function fsm.commands.star(_, _, ctx) ctx.sql.put("stars", { id = 1, item = 2 }) end]]
    )
    local c <close> = cluster.started { nodes = 1, app = file("first", FIRST) }
    put(c, '{"id":1}')
    must(c, "export", folder.path .. "/export")
    must(c, "deploy", second, "--yes")
    put(c, '{"id":2}')
    c:http("n1", "POST", "/v1/command/star", "{}")
    put(c, '{"id":3,"parent":2}')
    put(c, '{"id":4,"parent":3}')
    must(c, "rollback", "--yes")
    must(c, "exec", "-e", 'ctx.sql.delete("items", { id = 3 })', "--yes")
    has(must(c, "sql", "SELECT count(_dormant_parent) AS n FROM items", "--json"), '"n":0')
    must(c, "import", folder.path .. "/export", "--mode=replace", "--yes")
    local output = must(c, "deploy", second, "--yes")
    assert.matches("stars%(other%) was not enforced[^\n]*dormant %-%-drop", output)
    assert.not_matches("stars(item) was not enforced", output, 1, true)
    cluster.eventually(
      "the orphan is listed",
      function() return run(c, "health"):find "stars%(item%) is not ready" end
    )
    has(must(c, "failures", "reference:stars.item"), "rows have no parent")
  end)

  cluster.it("reports duplicates in `health` and `failures` until their repair", function()
    local unique = FIRST .. 'items.indexes = { by_name = { "name", unique = true } }'
    local c <close> = cluster.started { nodes = 1, app = file("first", unique) }
    must(c, "deploy", file("second", FIRST), "--yes")
    put(c, '{"id":1,"name":"ann"}')
    put(c, '{"id":2,"name":"ann"}')
    has(must(c, "rollback", "--yes"), "items.by_name has duplicates, first { id = 1 }")
    local function is_listed() return run(c, "health"):find "rows are duplicates" end
    cluster.eventually("the duplicate is listed", is_listed)
    has(must(c, "failures"), "index:items.by_name")
    has(must(c, "failures", "index:items.by_name"), "{ id = 1 } like { id = 2 }")
    for _, flag in ipairs { "--retry", "--dismiss" } do
      local output, code = run(c, "failures", "index:items.by_name", flag, "--all", "--yes")
      has(output, "correct or delete the rows")
      assert.equal(1, code)
    end
    put(c, '{"id":2,"name":"bob"}')
    cluster.eventually("the index is ready", function() return not is_listed() end)
    has(must(c, "failures"), "no background work has failed")
  end)

  cluster.it(
    "is announced as impossible by a deploy that lacks its rollback function",
    function()
      local c <close> = cluster.started { nodes = 1, app = file("first", FIRST) }
      local output = must(c, "deploy", file("second", FIRST .. "fsm.version = 2"), "--yes")
      assert.matches("\nrollback  NOT possible: .*has no fsm.rollback%[2%]", output)
      has(run(c, "rollback", "--yes"), "has no fsm.rollback[2]")
      -- A backup contains the previous app too.
      must(c, "backup", folder.path .. "/with-previous")
      must(c, "restore", folder.path .. "/with-previous", "--yes")
      has(run(c, "rollback", "--yes"), "has no fsm.rollback[2]")
    end
  )

  cluster.it("stops if the next deploy would start a repeating timer a second time", function()
    local c <close> = cluster.started { nodes = 1, app = file("first", FIRST) }
    must(
      c,
      "deploy",
      file("second", FIRST .. [[fsm.version = 2
      function fsm.commands.sync() end
      function fsm.migrate(state, _, ctx) ctx.every(86400000, "sync") return state end
      fsm.rollback = { [2] = function(state) return state end }]]),
      "--yes"
    )
    has(run(c, "rollback", "--yes"), "timers of sync, 1 -> 2")
  end)

  cluster.it("needs no --force for timers and schedules, whose failures are listed", function()
    local older = FIRST
      .. [[local allowed = {}
      local cron = fsm.use("cron", require "moonclave.scheduler", { commands = allowed })
      ]]
    local newer = file("newer", older .. [[allowed[1] = "bill"
      function fsm.commands.bill() end
      function fsm.commands.begin(_, _, ctx)
        ctx.every(200, "bill")
        return cron.set { name = "a", cron = "@yearly", command = "bill" }
      end]])
    local c <close> = cluster.started { nodes = 1, app = file("older", older) }
    must(c, "deploy", newer, "--yes")
    assert.equal(200, c:http("n1", "POST", "/v1/command/begin", "{}").status)
    has(must(c, "rollback", "--yes"), "1 of the pending timers cannot run")
    cluster.eventually("health reports both", function()
      local text = run(c, "health")
      return text:find "failures timer:bill" and text:find "a schedule cannot run", text
    end)
    has(must(c, "deploy", newer, "--dry-run"), "`moonclave failures timer:bill --retry --all`")
    has(
      run(c, "failures", "timer:bill", "--dismiss", "--all"),
      "ends those of the timers that repeat"
    )
    must(c, "failures", "timer:bill", "--dismiss", "--all", "--yes")
    has(must(c, "status"), "timers: 1 pending")
  end)

  cluster.it("does not report a retired index that returns as unusable #extra", function()
    local unique = FIRST
      .. [[items.indexes = { by_name = { "name", unique = true } }
      function fsm.commands.load(_, _, ctx)
        for id = 1, 1001 do ctx.sql.put("items", { id = id, name = "n" .. id }) end
      end ]]
    local c <close> = cluster.started { nodes = 1, app = file("first", unique) }
    c:http("n1", "POST", "/v1/command/load", "{}")
    local second = file("second", unique .. "items.indexes.by_name.ignore_case = true")
    has(must(c, "deploy", second, "--yes"), "items.by_name will not be ready at once")
    local output = must(c, "rollback", "--yes")
    has(output, "the unique index items.by_name works at once")
    assert.not_matches("can fail until then", output)
  end)

  cluster.it("warns about a SELECT * with UNION ALL in the previous app #extra", function()
    local united = FIRST
      .. [[
      fsm.sql.tables.old = { key = { "id" }, columns = { id = "integer", name = "string?" } }
      fsm.sql.queries.all = "SELECT * FROM items UNION ALL SELECT * FROM old" ]]
    local c <close> = cluster.started { nodes = 1, app = file("first", united) }
    local second = united
      .. [[fsm.sql.queries.all = nil
      items.columns.note, fsm.sql.tables.old.columns.age = "string?", "integer?"]]
    must(c, "deploy", file("second", second), "--yes")
    for _, flag in ipairs { "--dry-run", "--skip-dry-run" } do
      has(
        must(c, "rollback", "--yes", flag),
        "queries.all: it combines SELECT * with UNION ALL"
      )
    end
  end)
end)
