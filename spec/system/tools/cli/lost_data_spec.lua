-- A bug in an app deletes data through an expiry, a timer and keep_ms, and the operator gets it
-- back (guide/backups.md). The tests of each group share one real node, and depend on
-- their order.
local backups = require "moonclave.cli.backups"
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local masks = require "moonclave.cli.deploy.report.mask"
local previews = require "moonclave.cli.archive.preview"
local shell = require "support.shell"

-- The first version keeps everything for a millisecond, and the second for a day.
local SHOP = [[
local VERSION, KEEP_MS = %d, %d
local fsm = require "moonclave.fsm" { version = VERSION }
local flows = fsm.use("flows", require "moonclave.workflows")
local jobs = fsm.use("jobs", require "moonclave.queue")
local cron = fsm.use("cron", require "moonclave.scheduler", { commands = { "report" } })
fsm.sql = { tables = { receipts = {
  key = { "id" }, columns = { id = "string", cents = "integer" }, keep_ms = KEEP_MS,
} } }
fsm.use("mail", { version = 1, sql = { tables = { unsent = { key = { "n" }, columns = { n = "integer" } } } } })
function fsm.init() return { orders = {}, notes = {} } end
function fsm.migrate(state) return state end
function flows.define.pay(flow, id) return flow:call("charge", id, { irreversible = true }) end
function fsm.commands.order(state, a, ctx)
  for _, id in ipairs(a.ids) do
    state.orders[id], state.notes[id] = { cents = a.cents }, a.cents
    expire(state.orders, id, ctx.time + KEEP_MS)
    ctx.after(KEEP_MS, "forget", id)
    ctx.sql.put("receipts", { id = id, cents = a.cents })
  end
  if a.pay then
    flows.start { id = "w1", name = "pay", input = a.ids[1] }
    jobs.push { body = "pack" }
    cron.set { name = "yearly", cron = "0 0 1 1 *", command = "report" }
  end
  return ctx.index
end
function fsm.commands.forget(state, id) state.notes[id] = nil end
function fsm.commands.report() end
function fsm.queries.all(state) return { orders = state.orders, notes = state.notes } end
return fsm]]

local SHOP_API = [[
local api = { actions = {} }
function api.actions.charge(id) return "charged " .. id end
return api]]

local PLAIN = [[
local fsm = { commands = {}, queries = {} }
fsm.sql = { tables = {
  events = { key = { "n", "kind" }, columns = { n = "integer", kind = "string", text = "string?" } },
  names = { key = { "name" }, columns = { name = "string" }, keep_ms = 100000 },
} }
function fsm.commands.run(state, a, ctx)
  return load("local state, ctx, expire, expires = ... " .. a.code)(state, ctx, expire, expires)
end
return fsm]]

local folder, c

local function path(name) return folder.path .. "/" .. name end

local function offline(...) return expect.exit(0, cluster.moonclave(...)) end

local function online(command, ...)
  return cluster.moonclave(command, "--addr=" .. c:address "n1", ...)
end

local function must(...) return expect.exit(0, online(...)) end

local function ask(method, name, body)
  local answer = assert(c:http("n1", method, "/v1/" .. name, body and json.encode(body)))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function select_rows(statement) return ask("POST", "sql", { sql = statement }) end

-- Returns the lines of an export, without the first, which has the index.
local function export(...)
  must("export", path "now", ...)
  return (cluster.read_file(path "now"):match "\n(.*)")
end

local function assert_has(text, wanted) assert.matches(wanted, text, 1, true) end

local function start(app)
  cluster.run(function()
    c = cluster.started { nodes = 1, app = app }
    c:leader()
  end)
end

local function stop()
  local _ <close> = folder
  cluster.run(function() c:close() end)
end

describe("data that an expiry, a timer and keep_ms have removed", function()
  local moment

  local function write_shop(version, keep_ms)
    shell.write(path "shop/fsm.lua", SHOP:format(version, keep_ms))
  end

  local function receipts() return select_rows "SELECT id, cents FROM receipts ORDER BY id" end

  local function wait_for_archive()
    local index = ask("GET", "status").applied_index
    cluster.eventually("the archive has entry " .. index, function()
      local code, text =
        cluster.moonclave("restore", path "archive", "--to=latest", "--verify", "--json")
      return code == 0 and json.decode(text).index >= index, text
    end)
  end

  lazy_setup(function()
    folder = shell.folder()
    shell.must("mkdir %s", shell.quote(path "shop"))
    write_shop(1, 1)
    shell.write(path "shop/api.lua", SHOP_API)
    start(path "shop")
    cluster.run(function()
      local archiver = cluster.process(
        cluster.program,
        { "backup", "--follow", path "archive", "--addr=" .. c:address "n1" },
        { log = path "archiver.log" }
      )
      local _ <close> = setmetatable({}, {
        __close = function()
          cluster.signal(archiver, "sigkill")
          cluster.wait(archiver)
        end,
      })
      wait_for_archive()
      moment = ask("POST", "command/order", { ids = { "a", "b", "c" }, cents = 5, pay = true })
      cluster.eventually("the data is gone, and the customer is charged", function()
        local all = ask("GET", "query/all")
        return not (next(all.orders) or next(all.notes) or receipts()[1])
          and ask("GET", "query/flows.counts").done == 1
      end)
      write_shop(2, 86400000)
      must("deploy", path "shop", "--yes")
      ask("POST", "command/order", { ids = { "b", "d" }, cents = 7 })
      wait_for_archive()
    end)
  end)
  lazy_teardown(stop)

  cluster.it(
    "can be read at a moment of the archive, and in a backup, without a node",
    function()
      offline("restore", path "archive", "--to", moment, "--output", path "moment.backup")
      for _, source in ipairs {
        { "--backup", path "archive", "--to", moment },
        { "--backup", path "moment.backup" },
      } do
        local total = "SELECT sum(cents) AS cents FROM receipts WHERE id > ?"
        assert.equal(
          '[{"cents":10}]\n',
          offline("sql", "--json", total, "a", table.unpack(source))
        )
        local lines = offline("export", "--table=orders", table.unpack(source))
        assert_has(lines, '{"path":["orders","c"],"value":{"cents":5}}')
        assert.not_matches("notes", lines)
      end
      assert_has(
        offline("inspect", "replay", path "moment.backup", "--query", "all"),
        "notes = { a = 5, b = 5, c = 5 }"
      )
      assert_has(
        expect.exit(2, cluster.moonclave("export", "--backup", path "archive")),
        "say which moment"
      )
    end
  )

  cluster.it(
    "is exported from a backup that is cut short only if it is in the state",
    function()
      local whole = cluster.read_file(path "moment.backup")
      shell.write(path "cut.backup", whole:sub(1, -100))
      assert_has(
        offline("export", "--backup", path "cut.backup", "--without-rows"),
        '["notes","a"]'
      )
      for _, command in ipairs { "export", "sql" } do
        local argument = command == "sql" and "SELECT * FROM receipts" or path "none"
        local text =
          expect.exit(70, cluster.moonclave(command, argument, "--backup", path "cut.backup"))
        assert_has(text, "lacks the rows of its SQL tables")
      end
    end
  )

  cluster.it("is not called damaged in a backup that was made without rows", function()
    local file = path "state.backup"
    assert_has(must("backup", file, "--without-rows"), "without the rows of the SQL tables")
    local text = expect.exit(70, cluster.moonclave("restore", "--verify", file))
    assert_has(text, "its state is intact")
    assert.not_matches("damaged", text)
    assert_has(
      offline("restore", "--verify", file, "--without-rows"),
      "a backup without the rows of its SQL tables, all checksums and hashes match"
    )
    assert_has(offline("inspect", "replay", file, "--query", "all"), "d = { cents = 7 }")
  end)

  cluster.it(
    "has a log that can be searched for purges",
    function()
      assert.not_matches("deploy", offline("inspect", "log", path "archive", "--type=purge"))
    end
  )

  cluster.it("has a log in which a deploy names both apps by their hashes", function()
    local text = offline("inspect", "log", path "archive", "--type=deploy")
    local files = "{ api.lua %(%d+ bytes%), fsm.lua %(%d+ bytes%) }"
    assert.matches(
      files .. ', inexact = "@[^"]*", replaces = app ' .. ("%x"):rep(16) .. "\n",
      text
    )
  end)

  cluster.it(
    "is listed as overdue by a restore, with the code and the repeated work",
    function()
      local before = ask("GET", "query/all")
      local text = must("restore", path "archive", "--to", moment, "--dry-run")
      assert.matches(
        "the backup's app %(version 1, %x+%) replaces the running one %(version 2,",
        text
      )
      for _, wanted in ipairs {
        "overdue:  3 timers of forget will run at once",
        "overdue:  3 keys in state.orders will expire at once",
        "overdue:  keep_ms will delete all rows of receipts at once",
        "warning:  flows: 1 call will be made",
        "warning:  flows: 1 workflow will continue",
        "note:     flows: a repeated call keeps its idempotency key only if the code makes",
        "warning:  jobs: 1 job will run",
        "warning:  cron: 1 schedule will continue",
      } do
        assert_has(text, wanted)
      end
      text = expect.exit(2, online("restore", path "moment.backup"))
      assert.matches("overdue:.*add %-%-yes", text)
      local answer = json.decode(must("restore", path "moment.backup", "--dry-run", "--json"))
      assert.same({ ["state.orders"] = 3 }, answer.preview.overdue.expiries)
      assert.same(before, ask("GET", "query/all"))
    end
  )

  cluster.it(
    "is not reported by a restore if nothing is overdue and the code is the same",
    function()
      local text = must("restore", path "archive", "--to", "latest", "--dry-run")
      assert.not_matches("code:", text)
      assert.not_matches("overdue:", text)
      assert.not_matches("warning:  flows:", text)
    end
  )

  cluster.it(
    "comes back without a change of later writes, and without a second charge",
    function()
      local file, flows = path "lost.jsonl", export "--table=flows"
      offline("export", file, "--backup", path "archive", "--to", moment)
      local text = expect.exit(1, online("import", file, "--mode=missing", "--yes"))
      assert_has(text, "the data of version 1 of the app, the cluster runs version 2")
      shell.write(file, (shell.read(file):gsub('"version":1', '"version":2', 1)))
      text = must("import", file, "--mode=missing", "--dry-run")
      assert_has(text, "deletes: 2 keys whose expiry has passed")
      assert.is_nil(ask("GET", "query/all").notes.a)

      local expiring = ask("GET", "status").timers.expiring
      text = must("import", file, "--mode=missing", "--without-expiries", "--yes")
      assert_has(text, 'adds: 2 keys to state.orders ("a", "c")')
      assert_has(text, "adds: 2 rows to the SQL table receipts")
      assert_has(text, "skips: state.flows")
      assert_has(text, "renews: the rows of receipts")
      local old, new = { cents = 5 }, { cents = 7 }
      assert.same({
        orders = { a = old, b = new, c = old, d = new },
        notes = { a = 5, b = 7, c = 5, d = 7 },
      }, ask("GET", "query/all"))
      assert.same({
        { id = "a", cents = 5 },
        { id = "b", cents = 7 },
        { id = "c", cents = 5 },
        { id = "d", cents = 7 },
      }, receipts())
      assert.equal(expiring, ask("GET", "status").timers.expiring)
      assert.equal(flows, export "--table=flows")
      assert_has(must("import", file, "--mode=missing", "--yes"), "imported 0 lines")
    end
  )

  cluster.it("is not imported into another version of its module", function()
    local file, lines = path "jobs.jsonl", must("export", "--table=jobs")
    shell.write(file, (lines:gsub('"jobs":3', '"jobs":1', 1)))
    local text = expect.exit(1, online("import", file, "--mode=replace", "--yes"))
    assert_has(text, "the data of version 1 of the module jobs, the cluster runs version 3")
  end)

  cluster.it("is imported from an older version only if its module can read that", function()
    local function import(version)
      local lines = '{"export":{"table":["flows"],"modules":{"flows":%d}}}\n'
        .. '{"path":["flows"],"value":{}}\n{"end":true}\n'
      shell.write(path "flows.jsonl", lines:format(version))
      return online(
        "import",
        path "flows.jsonl",
        "--mode=replace",
        "--without-timers",
        "--dry-run"
      )
    end
    assert_has(expect.exit(0, import(4)), "warning: the data of the module flows has the older")
    assert_has(expect.exit(1, import(1)), "the data of version 1 of the module flows")
    assert_has(expect.exit(1, import(99)), "the data of version 99 of the module flows")
  end)

  cluster.it(
    "is added to a module's SQL table only with --table, and at its version",
    function()
      local function import(version, ...)
        local lines =
          '{"export":{"modules":{"mail":%d}}}\n{"table":"mail_unsent","row":{"n":1}}\n'
        shell.write(path "mail.jsonl", lines:format(version) .. '{"end":true}\n')
        return online("import", path "mail.jsonl", "--mode=missing", "--dry-run", ...)
      end
      local text = expect.exit(0, import(1))
      assert_has(text, "skips: the SQL table mail_unsent")
      assert.not_matches("adds:", text)
      assert_has(expect.exit(0, import(1, "--table=mail_unsent")), "adds: 1 row")
      assert_has(
        expect.exit(1, import(0, "--table=mail_unsent")),
        "version 0 of the module mail"
      )
    end
  )

  cluster.it("is not replaced by a whole export that lacks one of the app's modules", function()
    local file, before = path "partial.jsonl", export()
    local lines = shell.read(path "now"):gsub('{"path":%["jobs"[^\n]*\n', "")
    shell.write(file, (lines:gsub('{"end":.*', '{"end":true}')))
    local text =
      expect.exit(1, online("import", file, "--mode=replace", "--without-timers", "--yes"))
    assert_has(text, "the export lacks state.jobs")
    assert.equal(before, export())
  end)

  cluster.it("does not bring back a module's open calls unless a mode is chosen", function()
    local file = path "lost.jsonl"
    local text = expect.exit(1, online("import", file, "--table=flows", "--yes"))
    assert_has(text, "repeats: the jobs and calls that were open in state.flows")
    assert.equal(1, ask("GET", "query/flows.counts").done)
  end)
end)

describe("an import into a cluster with newer data", function()
  local LATER = 4102444800000

  local function run(code) return ask("POST", "command/run", { code = code }) end

  local function import(...) return online("import", path "lines", "--yes", ...) end

  local function events()
    local list = {}
    for i, row in ipairs(select_rows "SELECT n, text FROM events ORDER BY n") do
      list[i] = row.n .. row.text
    end
    return table.concat(list, " ")
  end

  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", PLAIN)
    start(path "app.lua")
  end)
  lazy_teardown(stop)
  before_each(function()
    cluster.run(
      function()
        run [[
        for key in pairs(state) do state[key] = nil end
        ctx.sql.delete("events", "all")
        ctx.sql.delete("names", "all")
        state.count, state.items = 1, { a = 1 }
        ctx.sql.put("events", { n = 1, kind = "", text = "old" })]]
      end
    )
  end)

  local function write_later()
    return run [[
      state.count, state.items.b, state.later = 2, 2, { 1 }
      ctx.sql.put("events", { n = 1, kind = "", text = "new" })
      ctx.sql.put("events", { n = math.mininteger, kind = "", text = "new" })
      ctx.sql.put("names", { name = "" })
      return ctx.after(86400000, "run", { code = "" })]]
  end

  cluster.it("mixes nothing without a mode, and sets everything back with `replace`", function()
    must("export", path "lines")
    local before, timer = export(), write_later()
    local later, text = export(), expect.exit(1, import())
    for _, wanted in ipairs {
      "replaces: state.count, which is 2",
      "replaces: state.items, which has 2 keys",
      "deletes: state.later, which the export does not have",
      "replaces: the SQL table events, which has 2 rows, by 1",
      "replaces: the SQL table names, which has 1 row, by 0",
      "keeps: the cluster's 1 pending timer",
    } do
      assert_has(text, wanted)
    end
    assert.equal(later, export())
    expect.exit(0, import "--mode=replace")
    run(("ctx.cancel(%d)"):format(timer))
    assert.equal(before, export())
  end)

  cluster.it("needs a mode for each kind of newer data", function()
    must("export", path "lines")
    run 'ctx.sql.delete("events", "all", { from = 0, to = math.huge }) state.later = 1'
    assert_has(expect.exit(1, import()), "deletes: state.later")
    local timer = run 'state.later = nil return ctx.after(86400000, "run", { code = "" })'
    assert_has(expect.exit(1, import()), "1 pending timer")
    run(("ctx.cancel(%d)"):format(timer))
    run 'ctx.after(0, "run", { code = "error()" })'
    cluster.eventually(
      "the timer has failed",
      function() return must("failures"):find "timer:" end
    )
    assert_has(expect.exit(1, import()), "keeps: the cluster's 1 failed timer")
    must("failures", "timer:run", "--dismiss", "--all", "--yes")
    expect.exit(0, import())
    assert_has(expect.exit(1, import()), "the SQL table events")
  end)

  cluster.it(
    "changes only the table that --table names, in the export or the import",
    function()
      must("export", path "lines")
      must("export", path "items", "--table=items")
      run(("ctx.cancel(%d)"):format(write_later()))
      assert_has(expect.exit(1, import "--table=events"), "the SQL table events")
      expect.exit(0, import("--table=events", "--mode=replace"))
      must("import", path "items", "--mode=replace", "--yes")
      assert.equal("1old", events())
      assert.same({ count = 2, items = { a = 1 }, later = { 1 } }, run "return state")
      assert.equal(1, #select_rows "SELECT * FROM names")
    end
  )

  cluster.it("adds whole records with their expiries, and changes no other record", function()
    run(
      ([[
      local function large(text) return { a = text:rep(40000), b = text:rep(40000) } end
      state.items.kept, state.items.lost, state.gone = large "k", large "l", { x = 1 }
      for i = 1, 1200 do
        state.items[i] = { n = i }
        ctx.sql.put("events", { n = i, kind = "", text = "old" })
      end
      for _, key in ipairs { "kept", "lost", 7, 8 } do expire(state.items, key, %d) end]]):format(
        LATER
      )
    )
    must("export", path "lines")
    run [[
      state.items.lost, state.items.kept.b, state.gone, state.items[8] = nil, nil, nil, { m = 1 }
      state.items[7], state.items[501], state.items[1200] = nil, nil, nil
      expire(state.items, "kept", nil)
      expire(state.items, 8, nil)
      ctx.sql.delete("events", "all", { from = 200, to = 700 })]]
    local text = expect.exit(0, import "--mode=missing")
    assert_has(text, "adds: 4 keys to state.items (7, 501, 1200, ...)")
    assert_has(text, "adds: 501 rows to the SQL table events")
    assert.same(
      { lost = 40000, eight = { m = 1 }, gone = { x = 1 }, seven = LATER, expires = LATER },
      run [[
        local items = state.items
        return { lost = #items.lost.b, kept = items.kept.b, eight = items[8], gone = state.gone,
          seven = expires(items, 7), expires = expires(items, "lost") }]]
    )
    assert.equal(2, ask("GET", "status").timers.expiring)
    assert.equal(1200, select_rows("SELECT count(*) AS n FROM events")[1].n)
  end)

  cluster.it("completes a large record and its expiry when it goes on with --from", function()
    shell.write(
      path "lines",
      '{"path":["items","big"],"value":{}}\n{"path":["items","big","a"],"value":1}\n'
        .. '{"path":["items","big","b"],"value":2}\n'
        .. ('{"path":["items","big"],"expires":%d}\n'):format(LATER)
    )
    run "state.items.big = { a = 1 }"
    local stopped = [[rpc("state/import", { require "moonclave.channel".pack {
      { fence = 0, last_id = 0, since = %d },
      { unfinished = { name = "lines", line = 3, fingerprint = "%016x" } } } })]]
    local fingerprint = require("moonclave.lines").hash(shell.read(path "lines") .. "\n", 0)
    stopped = stopped:format(ask("GET", "status").applied_index, fingerprint)
    expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", stopped))
    expect.exit(0, import("--mode=missing", "--from=3"))
    assert.same(
      { { a = 1, b = 2 }, LATER },
      run 'return { state.items.big, expires(state.items, "big") }'
    )
  end)

  cluster.it("keeps a key or a row that a client writes after the import has looked", function()
    local function send(write)
      local call = ('rpc("state/import", { require "moonclave.channel".pack { %s } })'):format(
        write
      )
      return cluster.moonclave("repl", c:address "n1", "-e", call)
    end
    assert_has(
      expect.exit(
        1,
        send '{ absent = true, path = { "items", "a" } }, { path = { "items", "a" }, value = 9 }'
      ),
      "a command has written this key"
    )
    for n = 1, 2 do
      local row = ('{ n = %d, kind = "", text = "imported" }'):format(n)
      expect.exit(0, send(('{ absent = true, table = "events", row = %s }'):format(row)))
    end
    assert.equal(1, run "return state.items.a")
    assert.equal("1old 2imported", events())
    run 'ctx.sql.put("events", { n = 2, kind = "", text = "new" })'
    assert.equal("1old 2new", events())
  end)
end)

describe("the preview of a restore", function()
  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", PLAIN)
    start(path "app.lua")
  end)
  lazy_teardown(stop)

  cluster.it("has only what is due at the cluster's time, and the revoked tokens", function()
    local function run(code) return ask("POST", "command/run", { code = code }) end
    local function write(name)
      return run(([[
        state[300] = state[300] or {}
        state[300].NAME = 1
        expire(state[300], "NAME", ctx.time + 100000)
        ctx.after(100000, "run", { code = "" })
        ctx.sql.put("names", { name = "NAME" })
        return { time = ctx.time, index = ctx.index }]]):gsub("NAME", name))
    end
    local first = write "first"
    cluster.eventually(
      "time passes",
      function() return run "return ctx.time" > first.time + 200 end
    )
    write "second"
    ask("POST", "admin/revoke", { name = "intern" })
    must("backup", path "backup")
    local reader <close>, about = backups.read({ wait_text = function() end }, path "backup")
    local status = { time_ms = first.time + 100100, wall_ms = 0 }
    local lines =
      previews.lines(previews.make(reader, about, status, nil, nil, nil, nil, masks.OFF))
    assert.same({
      "opens:    nobody -> write: run",
      "tokens:   those of intern are revoked, as in the backup",
      "overdue:  1 timer of run will run at once",
      "overdue:  1 key in state[300] will expire at once",
    }, { table.unpack(lines, 1, 4) })
    assert.matches(
      ("rows of names written before .*_index <= %d%%)"):format(first.index),
      lines[5]
    )
  end)

  cluster.it("says that erased data comes back if the backup is older than a purge", function()
    must("backup", path "before")
    assert.not_matches("erased:", must("restore", path "before", "--dry-run"))
    must "purge"
    must("backup", path "after")
    assert_has(must("restore", path "before", "--dry-run"), "erased:   the backup is older")
    assert.not_matches("erased:", must("restore", path "after", "--dry-run"))
  end)
end)

describe("a call that has no attempts left", function()
  lazy_setup(function()
    folder = shell.folder()
    shell.must("mkdir %s", shell.quote(path "stuck"))
    shell.write(
      path "stuck/fsm.lua",
      [[local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.pay(flow, action) flow:call(action, nil, { attempts = 1, irreversible = true }) end
      return fsm]]
    )
    shell.write(path "stuck/api.lua", "return { actions = { broken = function() typo() end } }")
    start(path "stuck")
  end)
  lazy_teardown(stop)

  cluster.it("is not counted among the calls that a restore will make", function()
    for _, action in ipairs { "broken", "external" } do
      ask("POST", "command/flows.start", { id = action, name = "pay", input = action })
    end
    cluster.eventually(
      "a workflow is suspended",
      function() return ask("GET", "query/flows.counts").suspended == 1 end
    )
    must("backup", path "backup")
    assert_has(must("restore", path "backup", "--dry-run"), "flows: 1 call will")
  end)
end)
