-- `moonclave import` on one real node: ids, duplicate keys, the data of modules, and other
-- operations that happen during an import.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("jobs", require "moonclave.queue")
fsm.use("cron", require "moonclave.scheduler", { commands = { "add" } })
fsm.use("locks", require "moonclave.locks")
fsm.use("quota", require "moonclave.limiter")
fsm.sql = { tables = {
  t = { key = { "id" }, columns = { id = "integer", text = "string?" } },
  pairs = { key = { "a", "b" }, columns = { a = "string", b = "integer" } },
  people = { key = { "id" }, indexes = { by_badge = { "badge", unique = true } }, columns = {
    id = "integer", badge = "bytes?", boss = { type = "integer?", references = "people" },
    team = { type = "string?", references = "teams", on_delete = "cascade" } } },
  teams = { key = { "name" }, columns = {
    name = "string", lead = { type = "integer?", references = "people" } } },
  desks = { key = { "owner" }, columns = { owner = { type = "integer", references = "people" } } },
  vendors = { key = { "id" }, indexes = { by_code = { "code", unique = true } }, columns = {
    id = "integer", name = "string?",
    code = { type = "string", computed = function(row) return row.name:lower() end },
    size = { type = "integer", fill = function(row) return #row.name end },
    owner = { type = "integer?", references = "vendors",
      computed = function(row) return tonumber(assert(row.name:match "@(.*)")) end } } },
} }
-- Each boss has a higher id. Two of these badges fill a batch of an import.
function fsm.commands.hire(_, _, ctx)
  for id = 9, 1, -1 do
    local team, badge = "t" .. id, ("\255" .. id):rep(40000)
    ctx.sql.put("teams", { name = team })
    ctx.sql.put("people", { id = id, boss = math.min(id + 1, 9), team = team, badge = badge })
    ctx.sql.put("teams", { name = team, lead = id })
    ctx.sql.put("desks", { owner = id })
  end
  ctx.sql.update("people", { id = 9 }, { boss = 5 })
end
function fsm.commands.write(_, a, ctx) ctx.sql[a.how](a.table, a.row) end
function flows.define.nap(flow) flow:sleep(86400000) end
function flows.define.adding(flow) flow:command("add", {}) end
function fsm.init() return { items = {} } end
function fsm.commands.add(state, _, ctx)
  local id = ctx.new_id()
  ctx.sql.put("t", { id = id, text = "new" })
  state.items[id] = true
  return id
end
function fsm.commands.remind(_, _, ctx) ctx.after(86400000, "add") end
function fsm.commands.clear(state, _, ctx)
  state.items = {}
  ctx.sql.delete("t", "all")
end
return fsm]]

-- A script for the REPL. It runs a CLI command, and Lua code before its requests of one method.
local INTERCEPTED = [[
local name, options, method, nth = %q, { %q, addr = %q }, %q, 0
options.yes, options.timeout, options.from, options.keys = true, 60, 1, {}
options.mode, options.format = %q, "export"
local terminal = require("moonclave.cli.shell.terminal").connect(options)
local rpc = terminal.client.rpc
function terminal.client.rpc(client, called, ...)
  if called == method then
    nth = nth + 1
    %s
  end
  return rpc(client, called, ...)
end
print((select(2, require("moonclave.cli.command." .. name).run(options, terminal))))]]

local folder, c

local function path(name) return folder.path .. "/" .. name end

local function online(command, ...)
  return cluster.moonclave(command, "--addr=" .. c:address "n1", ...)
end

local function must(...) return expect.exit(0, online(...)) end

local function post(name, body)
  local answer = assert(c:http("n1", "POST", "/v1/" .. name, json.encode(body or {})))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function count(where)
  return post("sql", { sql = "SELECT count(*) AS n FROM t WHERE " .. (where or "1") })[1].n
end

local function rows(first, last)
  local lines = {}
  for id = first, last or first do
    lines[#lines + 1] = ('{"table":"t","row":{"id":%d}}\n'):format(id)
  end
  return table.concat(lines)
end

local function import(lines, ...)
  shell.write(path "lines", lines)
  return online("import", path "lines", "--yes", ...)
end

-- Runs the CLI command `name` on the file "lines", and the Lua `code` before each request `method`.
-- The code sees the request's number as `nth`, and may return a reply in the node's place.
local function intercept(name, method, code, mode)
  local address = c:address "n1"
  local script = INTERCEPTED:format(name, path "lines", address, method, mode, code)
  return cluster.moonclave("repl", address, "-e", script)
end

-- Like intercept, but runs the CLI command `other` before the nth request.
local function interleave(name, method, nth, other)
  other = ("cd %s && %s %s"):format(
    shell.quote(folder.path),
    shell.quote(shell.program),
    other:format(c:address "n1")
  )
  local code = ("if nth == %d then assert(os.execute(%q)) end"):format(nth, other)
  return intercept(name, method, code)
end

local function import_with(lines, nth, other)
  shell.write(path "lines", lines)
  return interleave("import", "state/import", nth, other)
end

local function says(code, wanted, ...) assert.matches(wanted, expect.exit(code, ...), 1, true) end

local function with_new_node()
  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", APP)
    cluster.run(function()
      c = cluster.started { nodes = 1, app = path "app.lua" }
      c:leader()
    end)
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)
  before_each(function()
    cluster.run(function() post "command/clear" end)
  end)
end

-- Ids only grow, so these tests depend on their order.
describe("an import of a file that is not an export", function()
  with_new_node()

  cluster.it("checks the values that filled and computed columns will get", function()
    local function vendors(...)
      local lines = {}
      for id, fields in ipairs { ... } do
        lines[id] = ('{"table":"vendors","row":{"id":%d%s}}\n'):format(id, fields)
      end
      return table.concat(lines)
    end
    local function check(code, wanted, ...)
      says(code, wanted, import(vendors(...), "--dry-run"))
    end
    local acme, other = ',"name":"Acme","code":"same"', ',"name":"Other","code":"same"'
    check(
      1,
      "line 3: the row is a duplicate of line 1",
      acme,
      other,
      ',"name":"ACME","code":"x"'
    )
    check(1, "line 2: a filled or computed column of vendors gets no value", acme, "")
    check(1, "line 1: vendors.owner = 9 refers to a missing row", ',"name":"a@9"')
    says(0, "imported 3 lines", import(vendors(acme, other, ',"name":"Third"')))
    local sql = "SELECT code, size FROM vendors WHERE id = 3"
    assert.same({ { code = "third", size = 5 } }, post("sql", { sql = sql }))
    post("exec", { code = 'ctx.sql.delete("vendors", "all")' })
  end)

  cluster.it("moves new ids past its rows, and never moves them back", function()
    says(0, "ctx.new_id() continues above 5\n", import(rows(5)))
    for id = 6, 15 do
      assert.equal(id, post "command/add")
    end
    assert.equal(11, count())
    says(0, "continues above 15\n", import(rows(1)))
  end)

  cluster.it("moves new ids past integers in all kinds of keys", function()
    for i, line in ipairs {
      '{"table":"pairs","row":{"a":"x","b":%d.0}}',
      '{"path":["items",%d],"value":9999}',
      '{"path":["items","a"],"value":{"b":{"%d":1}}}',
    } do
      expect.exit(0, import(line:format(i * 100)))
      assert.equal(i * 100 + 1, post "command/add")
    end
  end)

  cluster.it("does not overwrite the row of a command that runs between its batches", function()
    expect.exit(0, import_with(rows(1, 2001), 3, "repl %s -e 'command.add {}'"))
    assert.same({ 2002, 1 }, { count(), count "id = 2002" })
  end)

  cluster.it("stops if an empty table gets data while the file is checked", function()
    for _, lines in ipairs { rows(2003), '{"path":["items",2004],"value":1}' } do
      says(1, "which was empty", import_with(lines, 1, "repl %s -e 'command.add {}'"))
      post "command/clear"
    end
  end)

  cluster.it("overwrites a row of the cluster only with a mode", function()
    local id = post "command/add"
    says(1, "overwrites: 1 row of the SQL table t, first in line 2", import(rows(id - 1, id)))
    assert.equal(0, count "text IS NULL")
    expect.exit(0, import(rows(id - 1, id), "--mode=replace"))
    assert.equal(2, count "text IS NULL")
  end)

  cluster.it("rejects a key that occurs twice", function()
    local pair, item =
      '{"table":"pairs","row":{"a":"x","b":%s}}\n', '{"path":["x"],"value":1}\n'
    says(1, "line 4: the key { 2 } of t is also in line 2", import(rows(1, 3) .. rows(2)))
    says(1, "also in line 1", import(pair:format "1" .. pair:format "1.0", "--mode=missing"))
    says(1, "state.x is also in line 1", import(item .. item))
    assert.equal(0, count())
  end)

  cluster.it("keeps new ids below 2^53, and warns of keys that they might reach", function()
    local id = post "command/add"
    assert.not_matches(
      "warning",
      expect.exit(0, import(rows(math.maxinteger) .. rows(1 << 53)))
    )
    says(0, "cannot skip keys above 2^51", import(rows((1 << 53) - 1)))
    assert.equal(id + 1, post "command/add")
  end)

  cluster.it("does not jump again for a large key that is close to the present ids", function()
    expect.exit(0, import(rows(1 << 50)))
    local id = post "command/add"
    expect.exit(0, import(rows(id + 10)))
    assert.equal(id + 11, post "command/add")
  end)

  cluster.it("passes a large key, and so does a cluster that imports its export", function()
    says(0, "may revoke: all leases and feed cursors", import(rows(1 << 51)))
    local id = post "command/add"
    assert.is_true(id > 1 << 51)
    must("export", path "large", "--table=t")
    local other <close> = cluster.started { nodes = 1, app = path "app.lua" }
    local address = other:address(other:leader())
    expect.exit(0, cluster.moonclave("import", path "large", "--yes", "--addr", address))
    assert.is_true(tonumber(other:http("n1", "POST", "/v1/command/add", "{}").body) > id)
  end)
end)

describe("an import", function()
  with_new_node()

  for _, case in ipairs {
    { "a restore has replaced the data", "restore backup --yes", 0 },
    { "a purge has erased data", "purge", 2000, " #extra" },
    { "another import has begun", "import other --yes", 2001 },
  } do
    local event, command, remaining, tag = table.unpack(case)
    cluster.it("fails if " .. event .. " between its batches" .. (tag or ""), function()
      must("backup", path "backup")
      shell.write(path "other", rows(0))
      says(
        1,
        event .. " during this import. It has stopped before line 2001",
        import_with(rows(1, 4001), 3, command .. " --addr %s")
      )
      assert.equal(remaining, count())
    end)
  end

  cluster.it("rejects a deploy between its batches, and completes", function()
    must("import", "--abandon", "--yes")
    shell.write(path "next.lua", APP .. " -- changed")
    local deploy = "deploy next.lua --yes --force --skip-dry-run --addr %s; test $? = 1"
    says(0, "import --abandon", import_with(rows(1, 4001), 3, deploy))
    assert.equal(4001, count())
    says(1, "a deploy has changed", import_with(rows(0), 1, "deploy next.lua --yes --addr %s"))
  end)

  cluster.it("writes nothing if a restore follows the check of its file", function()
    must("backup", path "backup")
    says(1, "Nothing was imported", import_with(rows(1), 1, "restore backup --yes --addr %s"))
    assert.equal(0, count())
  end)

  cluster.it(
    "continues after a restart from a snapshot, but not after a recovery #extra",
    function()
      local pair <close> = cluster.started { nodes = 2, app = path "app.lua" }
      pair:leader()
      local function send(header)
        local call =
          'rpc("state/import", { require "moonclave.channel".pack { { %s } } }).index'
        return cluster.moonclave("repl", pair:address "n1", "-e", call:format(header))
      end
      local header = "since = " .. expect.exit(0, send "fence = 0, since = 1 << 40")
      for _, id in ipairs { "n1", "n2" } do
        expect.exit(0, cluster.moonclave("backup", path "pair", "--addr", pair:address(id)))
      end
      pair:kill("n1", "n2")
      pair:start()
      pair:leader()
      expect.exit(0, send(header))
      pair:kill("n1", "n2")
      expect.exit(0, cluster.moonclave("repair", "recover", pair.nodes.n1.data, "--yes"))
      pair:start "n1"
      pair:leader()
      says(1, "the cluster was recovered", send(header))
    end
  )

  cluster.it("gets no file from an export whose rows a restore has replaced #extra", function()
    must("backup", path "backup")
    expect.exit(0, import(rows(1, 3000)))
    os.remove(path "lines")
    local restore = [[repl %s -y -e 'restore "backup"' -e 'sql "SELECT * FROM t"']]
    says(1, "no longer keeps this copy", interleave("export", "backup/read", 1, restore))
    assert.is_nil((io.open(path "lines")))
  end)

  cluster.it(
    "keeps the expiries of a module, whose rate limits would never end otherwise",
    function()
      post("command/quota.take", { name = "ann", limit = 1, window_ms = 86400000 })
      must("export", path "quota", "--table=quota")
      must("import", path "quota", "--mode=replace", "--without-expiries", "--yes")
      says(0, '"ann"],"expires"', online("export", "--table=quota"))
    end
  )

  cluster.it("warns of an export that is older than a purge #extra", function()
    must("export", path "before", "--table=t")
    must "purge"
    must("export", path "after", "--table=t")
    says(0, "erased: the export is older", online("import", path "before", "--dry-run"))
    assert.not_matches("erased:", must("import", path "after", "--dry-run"))
  end)

  cluster.it("warns if it adds missing elements to a list", function()
    local lines = '{"path":["items"],"value":[]}\n{"path":["items",1],"value":1}'
    says(0, "warning: state.items was a list", import(lines, "--mode=missing"))
  end)

  cluster.it("skips a missing key that a client writes during the import #extra", function()
    local lines = '{"path":["items","a"],"value":1}\n{"path":["items","b"],"value":2}\n'
    shell.write(path "lines", lines)
    local write = [[if nth == 2 then
      assert(rpc(client, called, { require "moonclave.channel".pack { { path = { "items", "b" }, value = 9 } } }))
    end]]
    local _, text = intercept("import", "state/import", write, "missing")
    assert.matches("skipped line 2: a command has written this key", text, 1, true)
    local exported = must("export", "--table=items")
    assert.matches('"a"%],"value":1}.*"b"%],"value":9}', exported)
  end)

  cluster.it("cancels the timers of a module whose table it replaces, and no others", function()
    local id = post "command/jobs.push"
    must("export", path "jobs", "--table=jobs")
    post("command/jobs.push", { delay_ms = 86400000 })
    post("command/locks.acquire", { name = "kept", owner = "o", ttl_ms = 86400000 })
    must("import", path "jobs", "--mode=replace", "--yes")
    assert.matches('{"end":{"modules":{"locks":1},"timers":1}}', must "export", 1, true)
    must("restore", "--release", "--yes") -- Other tests restore this cluster.
    assert.equal(id, post("command/jobs.take").id)
  end)

  cluster.it("never writes the work of a module without its timers", function()
    post "command/add"
    post("command/flows.start", { id = "w", name = "nap" })
    post("command/jobs.push", { delay_ms = 86400000 })
    post("command/cron.set", { name = "s", cron = "0 0 29 2 *", command = "add" })
    post("command/locks.acquire", { name = "l", owner = "o", ttl_ms = 86400000 })
    must("export", path "all")
    post "command/clear"
    local lines = shell.read(path "all")
    local function force(text, ...)
      return import(text, "--mode=replace", "--without-timers", ...)
    end
    says(1, "its work would wait for ever", force(lines))
    for _, name in ipairs { "flows", "jobs", "cron", "locks" } do
      says(1, "of the module " .. name, force(lines, "--table", name))
      says(1, "only be replaced as a whole", force(lines:match '\n(.*){"end"', "--table", name))
    end
    says(1, "only be replaced as a whole", force(lines, "--table=flows.runs"))
    assert.equal(0, count())

    post("command/flows.start", { id = "later", name = "nap" })
    says(0, "skips: state.flows", import(lines, "--mode=replace", "--without-modules"))
    assert.same({ 1, 2 }, { count(), post("query/flows.counts").running })
  end)

  cluster.it("writes no part of a module, even of one without timers", function()
    says(1, "as a whole", import('{"path":["quota","leases"],"value":1}', "--mode=replace"))
    must("export", path "quota", "--table=quota")
    local lines = shell.read(path "quota")
    says(1, "as a whole", import(lines, "--mode=missing", "--table=quota"))
    says(0, "imported", import(lines, "--mode=replace"))
  end)

  cluster.it("of one table says that the app's own timers are left out", function()
    post "command/remind"
    must("export", path "items", "--table=items")
    says(
      0,
      "omits: the 1 pending timer of the app",
      online("import", path "items", "--dry-run")
    )
  end)
end)

describe("an import into SQL tables with rules", function()
  with_new_node()
  before_each(function()
    cluster.run(function() post "command/hire" end)
  end)

  local function export()
    must("export", path "export")
    return shell.read(path "export"):match '{"table".*\n%f[{]'
  end

  cluster.it("accepts an export with chains and cycles of references", function()
    local lines = export()
    says(0, "imported", import(lines, "--mode=replace"))
    assert.is_true(lines == export())
    says(0, "imported 4 lines", import(lines:match '^.-"rows":%[%]}\n', "--mode=replace"))
    says(0, "imported 27 lines", import(lines, "--mode=missing"))
    assert.is_true(lines == export())
  end)

  cluster.it(
    "leaves rules in force for commands, whose HTTP 409 shows no key or value",
    function()
      says(0, "imported", import '{"table":"people","row":{"id":30,"badge":"b30"}}\n')
      for code, write in pairs {
        duplicate = { how = "put", table = "people", row = { id = 31, badge = "b30" } },
        missing_parent = { how = "put", table = "desks", row = { owner = 77 } },
        has_children = { how = "delete", table = "people", row = { id = 9 } },
      } do
        local answer = assert(c:http("n1", "POST", "/v1/command/write", json.encode(write)))
        assert.equal(409, answer.status)
        assert.matches('"code":"' .. code, answer.body)
        assert.not_matches("%d", answer.body)
      end
    end
  )

  cluster.it("changes nothing if the file has a duplicate or an orphan", function()
    local lines = export()
    local twins = ('{"table":"people","row":{"id":%d,"badge":"a"}}\n'):rep(2):format(20, 21)
    local orphan = '{"table":"desks","row":{"owner":77}}\n'
    local start = lines:match '^.-"rows":%[%]}\n'
    local duplicate =
      "line 6: the row is a duplicate of line 5 in the unique index people.by_badge"
    says(1, duplicate, import(start .. twins, "--mode=replace", "--dry-run"))
    says(1, "by_badge (duplicate)", import(start .. twins, "--mode=replace"))
    says(
      1,
      "line 5: desks.owner = 77 refers to a missing",
      import(start .. orphan, "--mode=replace")
    )
    says(
      1,
      "line 2: desks.owner = 77",
      import('{"table":"desks","rows":[]}\n' .. orphan, "--mode=replace")
    )
    assert.is_true(lines == export())
  end)

  cluster.it("says that a dry run has not checked the rows that stay", function()
    local person = '{"table":"people","row":{"id":20,"badge":"a","boss":1}}\n'
    local note = "unchecked: conflicts with the rows that stay in %s. The import stops"
    says(0, note:format "people", import(person, "--dry-run"))
    local empty = '{"table":"teams","rows":[]}\n'
    says(0, note:format "people", import(empty, "--dry-run", "--mode=replace"))
    assert.not_matches(
      "unchecked",
      expect.exit(0, import(export(), "--dry-run", "--mode=replace"))
    )
  end)

  cluster.it("succeeds after a deploy without the rule that has rejected it", function()
    must("export", path "export")
    local lines = shell.read(path "export"):gsub('"owner":5', '"owner":77')
    local text = expect.exit(1, import(lines, "--mode=replace"))
    assert.matches("deploy the app without this rule", text)
    local lax = APP:gsub('(owner = { type = "integer"), references = "people"', "%1")
    shell.write(path "lax.lua", lax)
    must("import", "--abandon", "--yes")
    must("deploy", path "lax.lua", "--yes")
    says(0, "imported", import(lines, "--mode=replace"))
    says(1, "{ owner = 77 }", online("deploy", path "app.lua", "--yes", "--show-calls"))
    says(0, "imported", import('{"table":"desks","rows":[]}\n', "--mode=replace"))
    -- The log still has a call that breaks the rule, and the dry run objects to its rejection.
    must("deploy", path "app.lua", "--yes", "--force")
  end)

  cluster.it(
    "does not count the values that a unique index leaves out as duplicates",
    function()
      local partial =
        APP:gsub('"badge", unique = true', '%0, where = { badge = { except = "" } }')
      shell.write(path "partial.lua", partial)
      must("deploy", path "partial.lua", "--yes")
      local twins = ('{"table":"people","row":{"id":%d,"badge":%q}}\n'):rep(2)
      expect.exit(0, import(twins:format(830, "", 831, ""), "--dry-run"))
      says(1, "by_badge", import(twins:format(830, "b", 831, "b"), "--dry-run"))
      must("rollback", "--yes")
    end
  )

  cluster.it("says once that it waits for an unfinished index, and then continues", function()
    shell.write(path "lines", rows(1, 3))
    local reject = [[if nth == 2 or nth == 3 then
      return nil, { code = "index_not_ready", message = "not ready", retry_after_ms = 1 }
    end]]
    local text = expect.exit(0, intercept("import", "state/import", reject))
    assert.equal(1, select(2, text:gsub("waiting at line 1 for an index", "")), text)
    assert.equal(3, count())
  end)

  cluster.it("names the line that conflicts with a row of the cluster", function()
    local twin = '{"table":"people","row":{"id":%d,"badge":"a"}}\n'
    says(0, "imported", import(twin:format(20)))
    says(
      1,
      "line 2: the row { id = 21 } of people would be a duplicate",
      import(rows(1) .. twin:format(21))
    )
    local advice = "deletes all its rows first, and an import does not cascade"
    says(1, advice, import('{"table":"teams","rows":[]}\n', "--mode=replace"))
  end)
end)

describe("an import beside the app's clients", function()
  with_new_node()

  local function epoch() return must("export", "--table=t"):match '"fence_offset":(%d+)' end
  local function health() return c:http("n1", "GET", "/v1/health").body end
  local function add() return c:http("n1", "POST", "/v1/command/add", "{}").status end
  local REPLACEMENT = '{"table":"t","rows":[]}\n' .. rows(1, 2001)

  -- Leaves the import of these lines unfinished after its first batch.
  local function kill_import(lines)
    shell.write(path "lines", lines)
    expect.exit(9, intercept("import", "state/import", "if nth == 3 then os.exit(9) end"))
  end

  cluster.it(
    "keeps ids and leases if the cluster has counted further than the export",
    function()
      local id = post "command/add"
      local own = must("export", "--table=t"):match "{.*}\n"
      local foreign = own:gsub('"cluster":"', "%0other")
      says(0, "imported 0 lines", import(foreign, "--mode=missing"))
      post "command/clear"
      says(0, "imported 1 line", import(own, "--mode=missing"))
      says(0, "imported 2 lines", import(own, "--mode=replace"))
      assert.same({ id + 1 }, { post "command/add", epoch() })
      says(0, "may revoke", import(foreign, "--mode=replace"))
      local jumped = assert(epoch())
      expect.exit(0, import(foreign, "--mode=replace"))
      assert.equal(jumped, epoch())
    end
  )

  cluster.it("skips and lists the missing rows that conflict, and their children", function()
    local person = '{"table":"people","row":{"id":%d,"badge":"%s"}}\n'
    local desk = '{"table":"desks","row":{"owner":%d}}\n'
    post("command/write", { how = "put", table = "people", row = { id = 3, badge = "a" } })
    local lines = (person:rep(2) .. desk:rep(3)):format(1, "a", 2, "b", 1, 2, 77)
    local text = expect.exit(1, import(lines, "--mode=missing"))
    assert.matches("skipped line 1: .*by_badge\nskipped line 3: .*\nskipped line 5: ", text)
    assert.matches("imported 2 of 5 lines", text)
    assert.same({ { owner = 2 } }, post("sql", { sql = "SELECT owner FROM desks" }))
    assert.not_matches("import", health())
  end)

  cluster.it("stays locked and reported after it is killed, until it is resumed", function()
    kill_import(REPLACEMENT)
    assert.matches("an import has [^}]* 2001", health())
    says(0, "an import was unfinished", online("export", path "partial"))
    expect.exit(0, online("backup", path "partial.backup"))
    for _, source in ipairs { "--addr=" .. c:address "n1", "--backup=" .. path "partial.backup" } do
      local function export(name)
        return cluster.moonclave("export", source, "--format=csv", "--table", name)
      end
      says(1, "t is incomplete", export "t")
      says(0, "an import is unfinished", export "desks")
      says(0, "an import is unfinished", cluster.moonclave("sql", source, "--csv", "SELECT 1"))
    end
    says(0, "unfinished: the import of", import '{"path":["other"],"value":1}')
    assert.equal(503, add())
    post("command/flows.start", { id = "waits", name = "adding" })
    assert.equal(1999, count())
    assert.not_matches("warning", expect.exit(0, import(REPLACEMENT, "--from=2001")))
    cluster.eventually("the workflow adds its row", function() return count() == 2002 end)
    assert.equal(200, add())
    assert.not_matches("import", health())
  end)

  cluster.it("warns of an export that was made during another import", function()
    local function plan_of(name)
      return must("import", path(name), "--mode=replace", "--dry-run")
    end
    expect.exit(0, import('{"table":"t","rows":[]}', "--mode=replace"))
    kill_import(REPLACEMENT)
    must("export", path "during", "--table=t")
    expect.exit(0, import(REPLACEMENT, "--from=2001"))
    must("export", path "after", "--table=t")
    assert.matches("warning: the export was made during an unfinished import", plan_of "during")
    assert.not_matches("warning", plan_of "after")
  end)

  cluster.it("may skip only one line when it is resumed", function()
    expect.exit(0, import('{"table":"t","rows":[]}', "--mode=replace"))
    local longer = REPLACEMENT .. "\n" .. rows(3000, 3001)
    kill_import(longer)
    local address = "--addr=" .. c:address "n1"
    says(0, "an import was unfinished", cluster.moonclave("backup", path "halfway", address))
    says(
      0,
      "an import was unfinished",
      cluster.moonclave("restore", "--verify", path "halfway")
    )
    says(
      0,
      "during an import",
      cluster.moonclave("restore", path "halfway", address, "--dry-run")
    )
    says(1, "use --from 2001", import(longer, "--from=2004", "--dry-run"))
    says(1, "use --from 2001", import(longer, "--from=2004"))
    says(0, "leaves out lines 2001 to 2001", import(longer, "--from=2002", "--dry-run"))
    says(0, "leaves out lines 2001 to 2001", import(longer, "--from=2002"))
    assert.not_matches("warning", expect.exit(0, online("backup", path "finished")))
  end)

  cluster.it("is not resumed after a restore has discarded its earlier lines", function()
    expect.exit(0, import('{"table":"t","rows":[]}', "--mode=replace"))
    must("backup", path "before")
    kill_import(rows(1, 2004))
    says(1, "use --from 2001", import(rows(1, 2004), "--from=2003"))
    must("restore", path "before", "--yes")
    says(1, "no import of this file is unfinished", import(rows(1, 2004), "--from=2001"))
    assert.equal(0, count())
  end)

  cluster.it("can be abandoned or repeated, and is unfinished in its backup #extra", function()
    kill_import('{"path":["items"],"value":{}}\n' .. rows(1, 2001))
    must("backup", path "backup")
    says(
      0,
      'abandoned the import of "lines", before line 2001',
      online("import", "--abandon", "-y")
    )
    assert.equal(200, add())
    must("restore", path "backup", "--yes")
    assert.equal(503, add())
    must("import", path "lines", "--mode=replace", "--yes")
    assert.equal(200, add())
  end)

  cluster.it("keeps the locks of a backup that is restored after its last line", function()
    kill_import '{"table":"t","rows":[]}'
    must("backup", path "half")
    local restore = "restore half --yes --addr %s"
    says(1, "a restore has replaced", import_with('{"table":"t","rows":[]}', 3, restore))
    assert.equal(503, add())
    must("import", "--abandon", "--yes")
  end)

  cluster.it("says that it was abandoned while it ran, and mentions no locks", function()
    local lines = '{"path":["items"],"value":{}}\n' .. rows(1, 2001)
    local text = expect.exit(1, import_with(lines, 3, "import --abandon --yes --addr %s"))
    assert.matches("an operator has run `moonclave import --abandon` during", text, 1, true)
    assert.not_matches("commands cannot use them", text)
    assert.equal(200, add())
  end)

  cluster.it("mentions its locks if it cannot tell whether it has begun", function()
    shell.write(path "lines", '{"table":"t","rows":[]}')
    local lose = 'if nth == 1 then return nil, { code = "timeout", message = "late" } end'
    says(1, "import --abandon", intercept("import", "state/import", lose))
  end)

  cluster.it("leaves no lock if its first line is rejected", function()
    post "command/hire"
    says(1, "Nothing was imported", import('{"table":"teams","rows":[]}', "--mode=replace"))
    post "command/hire"
  end)
end)
