-- One-off transactions in the test kit: their effects, their reports, and their errors.
local monitor = require "moonclave.node.monitor.app"
local native = require "native.machine"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local support = require "support.units.fsm"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
APP = fsm
fsm.use("jobs", require "moonclave.queue")
fsm.sql = { tables = {
  orders = { key = { "id" }, columns = { id = "integer", ref = "string" },
    indexes = { by_ref = { "ref", unique = true } } },
  lines = { key = { "id" }, columns = { id = "integer",
    owner = { type = "integer", references = "orders", on_delete = "cascade" } } },
  notes = { key = { "text" }, columns = { text = "string" } },
}, queries = { refs = "SELECT ref FROM orders" } }
function fsm.init() return { n = 0, list = { "a", "b" }, users = { ann = { age = 1, tags = { "x" } } } } end
fsm.declare.add = { arguments = { n = "integer?" } }
function fsm.commands.add(state, args) state.n = state.n + args.n return state.n end
function fsm.commands.refuse(state)
  moonclave.on_rollback(function(root) root.attempts = 1 end)
  state.n = -1
  return nil, { code = "refused", message = "never" }
end
function fsm.commands.later(_, args, ctx) ctx.after(0, args.name, args.arguments) end
function fsm.queries.all(state, _, ctx) return { state, ctx.sql.get("orders", { id = 1 }) } end
function fsm.queries.writes(state) state.n = 1 end
return fsm
]]

describe("a one-off transaction", function()
  local folder, c
  before_each(function()
    folder = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP)
    c = sim.cluster { app = folder.path, nodes = 1 }
    assert(c:exec [[for id = 1, 30 do
      ctx.sql.put("orders", { id = id, ref = "A" .. id })
      ctx.sql.put("lines", { id = id, owner = id })
    end]])
  end)
  after_each(function()
    c:close()
    folder.remove()
  end)

  local function preview(code) return assert(c:exec(code, { dry_run = true, differences = 12 })) end

  it("changes nothing in a dry run, which shows the old and the new values", function()
    local code = [[ctx.sql.update("orders", { id = 1 }, { ref = "B" })
      print("n is", command.add { n = 2 }) ctx.after(9000, "add", { n = 1 }) return state.list]]
    local before, report = c:query "all", preview(code)
    assert.same(before, c:query "all")
    assert.same(
      { { change = "changed", path = { "orders", 1, "ref" }, before = "A1", after = "B" } },
      report.rows.orders.first
    )
    assert.same(
      { { change = "changed", path = { "n" }, before = 0, after = 2 } },
      report.keys.first
    )
    assert.same(
      { false, 1, { "a", "b" } },
      { report.applied, report.timers.added, report.result }
    )
    assert.matches("^n is%s2\n$", report.output)
    report = assert(c:exec(code, { max_rows = 1, max_keys = 2 }))
    assert.same({ added = 0, removed = 0, changed = 1 }, report.rows.orders)
    assert.same({ 2, "B" }, { c:query("all")[1].n, c:query("all")[2].ref })
  end)

  it("counts the rows of a range and of a cascade, each once", function()
    local report = preview [[ctx.sql.put("orders", { id = 40, ref = "gone" })
      ctx.sql.put("orders", { id = 12, ref = "twice" })
      ctx.sql.delete("orders", "all", { from = 11, to = 99 })]]
    assert.same(
      { 40, 20, 20 },
      { report.total_rows, report.rows.orders.removed, report.rows.lines.removed }
    )
    assert.same({ 12, true }, { #report.rows.orders.first, report.rows.orders.more })
    assert.equal("A12", report.rows.orders.first[1].before.ref)
  end)

  it("reports only the net effect on the state", function()
    for code, wanted in pairs {
      ["state.n = 5 state.n = 0"] = { 0, 0, 0 },
      ["state.users.ann.x = 2 state.users = nil"] = { 0, 2, 0 },
      ["state.users.ann.age = 2 state.users = copy(state.users)"] = { 0, 0, 1 },
      ["state.people = state.users state.users = nil"] = { 2, 2, 0 },
      ["local u = state.users state.users = nil u.ann.age = 3 state.users = u"] = { 0, 0, 1 },
      ["table.insert(state.list, 1, 'z')"] = { 1, 0, 2 },
      ["table.sort(state.list, function(a, b) return a > b end)"] = { 0, 0, 2 },
      ["pcall(command.refuse) state.attempts = nil"] = { 0, 0, 0 },
      ["state.n = null state.m = false"] = { 1, 0, 1 },
    } do
      local keys = preview(code).keys
      assert.same(wanted, { keys.added, keys.removed, keys.changed }, code)
    end
    assert.equal(1, preview("expire(state, 'n', ctx.time + 5)").expiries.added)
  end)

  it("shows a new JSON type, and the sign of a zero", function()
    assert(c:exec "state.empty, state.zero = {}, 0.0")
    assert.same(
      { { change = "changed", path = { "empty" }, becomes = "array" } },
      preview("state.empty = moonclave.array {}").keys.first
    )
    assert.equal(1, preview("state.list = moonclave.object { 'a', 'b' }").total_keys)
    assert.equal(0, preview("state.list[1] = nil state.list = { 'a', 'b' }").total_keys)
    assert.equal(1, preview("state.zero = -0.0").total_keys)
  end)

  it(
    "lists whole values, but only the size of those that would not fit into a reply",
    function()
      local first = preview([[state.a, state.b = ("x"):rep(3 << 20), ("x"):rep(3 << 20)
      state.c, state.d, state.e = { state.a, 1 }, 1, { "small" }
      for _ = 1, 22 do state.d = { state.d } end]]).keys.first
      assert.same({ 3 << 20, 3 << 20, 2, 1, { "small" } }, {
        #first[1].after,
        first[2].after_bytes,
        first[3].after_keys,
        first[4].after_keys,
        first[5].after,
      })
      assert.is_nil(c:exec("state.n = 1", { dry_run = true }).keys.first)
    end
  )

  it("shows a JSON type that changes through writes to the table's keys", function()
    assert(c:exec "state.empty = {}")
    for code, wanted in pairs {
      ["table.insert(state.empty, 1) state.empty[1] = nil"] = "empty array",
      ["state.list[1] = nil"] = "list object",
      ["state.list.x, state.list.y = 1, 2"] = "list object",
      ["state.list[1] = 'a' state.list = moonclave.object { 'a', 'b' }"] = "list object",
      ["state.users.ann.tags.x = 1 state.users = copy(state.users)"] = "users.ann.tags object",
      ["state.list.x = 1 state.list.x = nil"] = "",
      ["state.list[3] = 'c'"] = "",
    } do
      local found = {}
      for _, one in ipairs(preview(code).keys.first) do
        found[#found + 1] = one.becomes and table.concat(one.path, ".") .. " " .. one.becomes
      end
      assert.equal(wanted, table.concat(found, ", "), code)
    end
  end)

  it("changes no dormant value with the inputs of its fill", function()
    local filled =
      'ref = "string", size = { type = "integer?", fill = function() return 2 end }'
    assert(c:deploy { ["fsm.lua"] = APP:gsub('ref = "string"', filled) })
    c:settle()
    assert(c:deploy(folder.path, { keep_data = true }))
    assert.same(
      { "orders", 1, "ref" },
      preview("ctx.sql.update('orders', { id = 1 }, { ref = 'B' })").rows.orders.first[1].path
    )
  end)

  it("is rejected if it would change more rows or keys than allowed", function()
    local before = c:query "all"
    for _, limits in ipairs { { max_rows = 59 }, { max_keys = 1 } } do
      local _, err = c:exec("state.list = nil ctx.sql.delete('orders', 'all')", limits)
      assert.equal("too_many_changes", err.code)
    end
    assert.same(before, c:query "all")
  end)

  it("is rejected if the data has been replaced since its preview", function()
    local epoch = preview("").epoch
    assert.equal("data_replaced", select(2, c:exec("", { epoch = epoch + 1 })).code)
    assert(c:exec("", { epoch = epoch }))
  end)

  it("is rejected if the app has another version than in its preview", function()
    local version = preview("").version
    assert(c:deploy { ["fsm.lua"] = APP .. "-- changed" })
    assert(c:exec("", { version = version }))
    local migrating =
      APP:gsub("version = 1 }", "version = 2 } function fsm.migrate(state) return state end")
    assert(c:deploy { ["fsm.lua"] = migrating })
    assert.equal("version_changed", select(2, c:exec("", { version = version })).code)
  end)

  describe("with the fingerprint of its preview #extra", function()
    local function apply_after(code, meanwhile)
      local fingerprint = preview(code).fingerprint
      assert(c:exec(meanwhile))
      c:run(0.05)
      return c:exec(code, { fingerprint = fingerprint })
    end
    local RENAME = "ctx.sql.update('orders', { id = 1 }, { ref = 'new' })"
    local ADD = "ctx.sql.put('orders', { id = 40, ref = 'other' })"

    -- Without a second piece of code, state.n changes from 0 to 1.
    for what, case in pairs {
      ["a key has another old value"] = { "state.n = 100" },
      ["a row has another old value"] = { "ctx.sql.delete('orders', { id = 1 })", RENAME },
      ["another row matches"] = { "ctx.sql.delete('orders', { id = 1 + state.n })" },
      ["a row no longer matches"] = { "if state.n == 0 then " .. RENAME .. " end" },
      ["a new row exists by now"] = { "ctx.sql.put('orders', { id = 40, ref = 'B' })", ADD },
      ["a new key exists by now"] = { "state.m = 1", "state.m = false" },
      ["it would remove a key instead of changing it"] = {
        "state.list[2] = ({ [0] = 1 })[state.n]",
      },
      ["another table gets a new key"] = { "(state.n == 0 and state or state.users).m = 1" },
      ["a replaced table loses another key"] = {
        "local u = copy(state.users) u.ann[state.n == 0 and 'age' or 'tags'] = nil state.users = u",
      },
    } do
      for _, prefix in ipairs { "", "local _ = ctx.time;" } do
        it(
          "is rejected if " .. what .. (prefix == "" and "" or ", and it reads the time"),
          function()
            local _, err = apply_after(prefix .. case[1], case[2] or "state.n = 1")
            assert.equal("data_changed", err and err.code)
          end
        )
      end
    end

    it("is rejected if a new key or value differs because of what it has read", function()
      for _, code in ipairs {
        "state.m = state.n",
        "state.users['u' .. state.n] = true",
        "ctx.sql.insert('notes', { text = 'n' .. state.n })",
      } do
        local _, err = apply_after(code, "state.n = state.n + 1")
        assert.equal("data_changed", err and err.code, code)
      end
      assert.is_nil(c:query("all")[1].m)
    end)

    it("is applied although ids, times, random numbers and other data differ", function()
      local timer = c:exec("return ctx.every(10, 'add', { n = 1 })").result
      for _, code in ipairs {
        "state.users[ctx.new_id()] = {}",
        "state.users.ann.age = ctx.time",
        "state.users.ann.age = ctx.index",
        "for i = 1, 9 do state.users[math.random(1 << 40)] = i end",
        "state.users.ann.age = ctx.time state.users = nil",
        "state.timer = ctx.after(9000, 'add', { n = 1 })",
        "expire(state, 'list', ctx.time + 9000)",
        "state.list[3], state.none = 'c', null",
        "ctx.sql.insert('notes', { text = 'a' })",
        "ctx.sql.put('orders', { id = 100 + ctx.new_id(), ref = 'B' })",
        "command.jobs.push { body = 1 }",
        ("ctx.cancel(%d)"):format(timer),
      } do
        local _, err = apply_after(code, "state.n = ctx.new_id()")
        assert.is_nil(err, code)
      end
    end)
  end)

  it("rejects a query that is a SELECT #extra", function()
    local _, err = c:exec "if #query.refs {} == 0 then state.users = nil end"
    assert.matches("^exec:1: the query `refs` is a SELECT", err.message)
  end)

  it("catches a rejection with moonclave.try, but not an unknown name", function()
    assert.same(
      { false, { code = "refused", message = "never" } },
      c:exec("return { moonclave.try(command.refuse) }").result
    )
    for _, call in ipairs { "command.ad", "command.add, { m = 1 }" } do
      assert.equal("command_failed", select(2, c:exec("moonclave.try(" .. call .. ")")).code)
    end
  end)

  it("returns its output with an error", function()
    for _, code in ipairs { "error 'x'", "command.refuse()", "while true do end", "state.n = 1" } do
      local _, err = c:exec("print('n is', state.n) " .. code, { max_keys = 0 })
      assert.equal("n is 0\n", err.output, code)
    end
    local _, err = c:exec "for _ = 1, 9 do print(('é'):rep(5000)) end error 'x'"
    assert.equal(("é"):rep(5000) .. "\n" .. ("é"):rep(3191) .. " ...", err.output)
    assert.equal(7, select(2, c:exec "print(1) error { code = 'own', output = 7 }").output)
  end)

  it("cannot remove a module", function()
    for _, code in ipairs {
      "state.jobs = nil",
      "state._modules = nil",
      "state._modules.jobs = 0",
    } do
      assert.matches("use a deploy", select(2, c:exec(code)).message)
    end
  end)

  it("calls the commands of a module", function()
    assert(c:exec "command.jobs.push { body = 1 } command('jobs.push', { body = 2 })")
    assert.equal(1, c:command("jobs.take", {}).body)
    assert.equal(2, c:command("jobs.take", {}).body)
  end)

  it("changes nothing after a mistake, and names the line", function()
    local before = c:query "all"
    for code, wanted in pairs {
      ["local x = = 1"] = "unexpected symbol",
      ["state.none.x = 1"] = "attempt to index",
      ["while true do end"] = "endless loop.*%-%-each",
      ["x = 1"] = "the global 'x' cannot be set",
      ["os.time()"] = "not available",
      ["APP.commands.add = nil"] = "cannot",
      ["ctx.sql.put('orders', { id = 2, ref = 'A3' })"] = "by_ref",
      ["ctx.sql.put('lines', { id = 2, owner = 99 })"] = "orders",
      ["command.refuse()"] = "never",
      ["return command.refuse()"] = "never",
      ["command.add { n = 'x' }"] = "integer",
      ["command.none()"] = "no command 'none'",
      ["query.writes()"] = "query",
    } do
      local _, err = c:exec("state.n = 7 ctx.sql.delete('orders', { id = 1 })\n" .. code)
      assert.matches(wanted, err.message)
      assert.matches("exec:2: ", err.message .. (err.traceback or ""))
    end
    assert.same(before, c:query "all")
  end)

  it("advises batches if its changes are too large to compare", function()
    for i = 1, 2 do
      assert(
        c:exec(
          (
            "state.users[%d] = {} local text = ('x'):rep(1 << 20) "
            .. "for n = 1, 33 do state.users[%d][n] = text end"
          ):format(i, i)
        )
      )
    end
    assert.matches("too much at once.*%-%-each", select(2, c:exec "state.users = nil").message)
  end)

  it(
    "rejects a misspelt argument, which might have been meant to prevent the change",
    function()
      local _, err = c:command(
        "$exec",
        { code = "", dryrun = true },
        { caller = { role = "admin" } }
      )
      assert.matches("no argument `dryrun`", err.message)
    end
  )

  it("cannot be started by a lower role, or by a timer", function()
    local request = { code = "state.n = 1" }
    assert.equal(
      "forbidden",
      select(2, c:command("$exec", request, { caller = { role = "operate" } })).code
    )
    assert.is_nil(c:command("later", { name = "$exec", arguments = request }))
  end)
end)

describe("the entry of a one-off transaction", function()
  local function body_of(request) return native.body("$exec", request, nil, "admin.test") end
  local function batch_of(number, code)
    return body_of { code = code, each = "state.map", batch_size = 1, run = 1, batch = number }
  end
  local function machine_with_map()
    local machine = support.machine(support.app "")
    assert.equal("ok", (support.exec(machine, { code = "state.map = { a = 1, b = 2 }" })))
    return machine
  end

  it("is not charged for the text of the library, whose comments may change", function()
    local machine = support.machine(support.app "", { settings = { command_steps_max = 1000 } })
    local code, reply = machine:apply_bytes({ index = 2 }, body_of { code = "" })
    assert.equal("ok", code, reply.message)
  end)

  it("has a reply without line numbers of the library, whose comments may change", function()
    local machine = support.machine(support.app "")
    for i, code in ipairs {
      "return print",
      "error('x', 2)",
      "return nil, 'x'",
      "return debug.traceback()",
      "return 'line:' .. debug.getinfo(2).currentline",
      "return select(2, pcall(command, {}))",
      "return select(2, pcall(function() return command.a[true] end))",
    } do
      local _, _, bytes = machine:apply_bytes({ index = 1 + i }, body_of { code = code })
      assert.not_matches(":%d", (bytes:gsub("exec:1", "")))
    end
  end)

  it("stores the progress of a batch on a low disk, but no other data #extra", function()
    local machine = machine_with_map()
    local function apply(number, code)
      return (
        machine:apply_bytes({ index = 2 + number, no_growth = true }, batch_of(number, code))
      )
    end
    assert.same({ "ok", "state_full" }, { apply(1, ""), apply(2, "state.more = 1") })
  end)

  it("leaves a problem of health if its run stops, until that is ended #extra", function()
    local machine = machine_with_map()
    local function problems_at(time_ms)
      local status = { ready = true, tasks = {}, timers = {}, time_ms = time_ms, wall_ms = 0 }
      status.app_health = machine:health(time_ms)
      return monitor.problems(status)
    end
    machine:apply_bytes({ index = 3, time = 5000 }, batch_of(1, ""))
    assert.same({}, problems_at(14999))
    assert.matches("exec --abandon`", problems_at(15000)[1].text, 1, true)
    machine:apply_bytes({ index = 4, time = 15000 }, body_of { code = "", replaces = 1 })
    assert.same({}, problems_at(90000))
  end)

  it("is not applied if the server takes it for a dry run, and records no event", function()
    local body = body_of { code = "state.n = 1", dry_run = true, dry_rux = false }
    local machine = support.machine(support.app "")
    local _, reply = machine:apply_bytes({ index = 2 }, (body:gsub("dry_rux", "dry_run")))
    assert.is_false(reply.applied)
    assert.equal(support.machine(support.app ""):hash(), machine:hash())
  end)
end)
