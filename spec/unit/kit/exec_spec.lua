-- One-off transactions in the test kit: their effects, their reports, and their errors.
local json = require "moonclave.json"
local monitor = require "moonclave.node.monitor.app"
local native = require "native.machine"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local support = require "support.fsm"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
APP = fsm
fsm.use("jobs", require "moonclave.queue")
fsm.sql = { tables = {
  orders = { key = { "id" }, columns = { id = "integer", ref = "string" },
    indexes = { by_ref = { "ref", unique = true } } },
  lines = { key = { "id" }, columns = { id = "integer",
    owner = { type = "integer", references = "orders", on_delete = "cascade" } } },
  tasks = { key = { "list", "id" }, columns = { list = "integer", id = "integer",
    status = "string", rank = "integer" }, indexes = { by_status = { "status", "rank" } } },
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

  local function preview(code) return assert(c:exec(code, { dry_run = true })) end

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
    assert.same({ 10, true }, { #report.rows.orders.first, report.rows.orders.more })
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

  it("shows a new JSON type, the sign of a zero, and a change late in a string", function()
    assert(c:exec "state.empty, state.zero, state.text = {}, 0.0, ('é'):rep(500)")
    assert.same(
      { { change = "changed", path = { "empty" }, becomes = "array" } },
      preview("state.empty = moonclave.array {}").keys.first
    )
    assert.equal(1, preview("state.list = moonclave.object { 'a', 'b' }").total_keys)
    assert.equal(0, preview("state.list[1] = nil state.list = { 'a', 'b' }").total_keys)
    assert.equal(1, preview("state.zero = -0.0").total_keys)
    local text = preview("state.text = state.text:sub(1, -3) .. 'è'").keys.first[1]
    local same = "... " .. ("é"):rep(10)
    assert.same({ same .. "é", same .. "è" }, { text.before, text.after })
  end)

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

  describe("in a run of batches #extra", function()
    local CODE = "state.n = state.n + 1 return state.n < 3 and { n = state.n }"
    local function progress()
      local found = assert(c:exec("", { dry_run = true })).progress
      return { found.run, found.batches, found.cursor }
    end
    local function error_of(...) return select(2, c:exec(...)).code end

    it("is applied only if it is the next batch, also after a deploy", function()
      local run = assert(c:exec(CODE, { batch = 1 })).run
      assert(c:deploy { ["fsm.lua"] = APP .. "-- changed" })
      assert.equal("unfinished_run", error_of(CODE, { batch = 1 }))
      assert.equal("unfinished_run", error_of(CODE .. " -- corrected", { batch = 1 }))
      assert.equal("wrong_batch", error_of(CODE, { run = run, batch = 1 }))
      assert.equal("wrong_batch", error_of(CODE, { run = run, batch = 3 }))
      assert.equal("command_failed", error_of("error 'x'", { run = run, batch = 2 }))
      assert.same({ run, 1, { n = 1 } }, progress())
      assert(c:exec(CODE, { run = run, batch = 2 }))
      assert(c:exec(CODE, { run = run, batch = 3 }))
      assert.same({ run, 3 }, progress())
      assert.equal("wrong_batch", error_of(CODE, { run = run, batch = 4 }))
      assert(c:exec(CODE, { batch = 1 }))
    end)

    it("cannot move a row in an index that it iterates over, unless it is the last", function()
      local LOOP = [[for row in ctx.sql.range(%q, "all", { limit = 2 }) do
        ctx.sql.update("orders", { id = row.id }, { ref = row.ref .. %q })
      end return %s]]
      local function outcome(options, ...)
        options.dry_run = true
        local _, err = c:exec(LOOP:format(...), options)
        return err and err.code or "ok"
      end
      assert.equal("index_changed", outcome({ batch = 1 }, "orders.by_ref", "x", 1))
      assert.equal(
        "index_changed",
        error_of(LOOP:format("orders.by_ref", "x", 1), { batch = 1 })
      )
      assert.equal("ok", outcome({ batch = 1 }, "orders.by_ref", "", 1))
      assert.equal("ok", outcome({ batch = 1 }, "orders.by_ref", "x", "nil"))
      assert.equal("ok", outcome({ batch = 1 }, "orders", "x", 1))
      assert.equal("ok", outcome({}, "orders.by_ref", "x", 1))
    end)

    describe("that loops over tasks", function()
      local function outcome(range, body)
        assert(c:exec [[ctx.sql.put("tasks", { list = 1, id = 1, status = "open", rank = 1 })]])
        local code = [[for row in ctx.sql.range(%s) do
          local key = { list = row.list, id = row.id } %s
        end return 1]]
        local _, err = c:exec(code:format(range, body), { batch = 1, dry_run = true })
        return err and err.code or "ok"
      end
      local OPEN = '"tasks.by_status", { status = "open" }, { limit = 1 }'

      it("can move a row out of the prefix of its loop, but not within it", function()
        local UPDATE = 'ctx.sql.update("tasks", key, { %s })'
        assert.equal("ok", outcome(OPEN, UPDATE:format 'status = "opened", rank = 2'))
        assert.equal("index_changed", outcome(OPEN, UPDATE:format "rank = 2"))
      end)

      it("cannot insert a deleted row again where a later batch would meet it", function()
        local MOVE = 'ctx.sql.delete("tasks", key) row.%s = 9 ctx.sql.put("tasks", row)'
        local PAGE = '"tasks", { list = 1 }, { limit = 1 }'
        for _, range in ipairs { '"tasks", "all"', PAGE, OPEN } do
          assert.equal("index_changed", outcome(range, MOVE:format "id"), range)
        end
        assert.equal("ok", outcome(PAGE, MOVE:format "list"))
        assert.equal("ok", outcome(PAGE, MOVE:format "rank"))
        assert.equal("ok", outcome('"tasks", { list = 1 }', MOVE:format "id"))
      end)

      it("can insert a row behind its loop, but not ahead, even beyond its bounds", function()
        local PAGE = '"tasks", { list = 1 }, { limit = 1, %s }'
        for _, case in ipairs {
          { "index_changed", PAGE:format "", 9 },
          { "index_changed", PAGE:format "to = 9", 9 },
          { "index_changed", PAGE:format "reverse = true", 0 },
          { "index_changed", OPEN, 9 },
          { "index_changed", PAGE:format "to = 8", 9 },
          { "index_changed", PAGE:format "reverse = true, from = 1", 0 },
          { "ok", PAGE:format "", 0 },
          { "ok", PAGE:format "reverse = true, to = 8", 9 },
          { "ok", PAGE:format "reverse = true", 9 },
        } do
          local body = ('row.id = %d ctx.sql.put("tasks", row)'):format(case[3])
          assert.equal(case[1], outcome(case[2], body), case[2] .. case[3])
        end
        local UNLESS_FOUND = [[if not ctx.sql.range("orders.by_ref", { ref = "B" })() then
          ctx.sql.insert("orders", { id = 99, ref = "B" })
        end]]
        assert.equal("ok", outcome(OPEN, UNLESS_FOUND))
      end)
    end)

    it("can add a key behind its loop or outside its prefix, but not ahead", function()
      local LOOP = "for name in range(state.users, { limit = 1, %s }) do %s = 1 end return 1"
      for _, case in ipairs {
        { "index_changed", "", "state.users.bob" },
        { "index_changed", "to = 'bob'", "state.users.bob" },
        { "index_changed", "prefix = 'a'", "state.users.anna" },
        { "index_changed", "reverse = true", "state.users[7]" },
        { "index_changed", "to = 'b'", "state.users.bob" },
        { "index_changed", "reverse = true, from = 'a'", "state.users[7]" },
        { "ok", "", "state.users.al" },
        { "ok", "", "state.users.ann" },
        { "ok", "", "state.users.ann.bob" },
        { "ok", "", "state.bob" },
        { "ok", "reverse = true, to = 'b'", "state.users.bob" },
        { "ok", "prefix = 'a'", "state.users.bob" },
        { "ok", "reverse = true", "state.users.bob" },
      } do
        local code = LOOP:format(case[2], case[3])
        local _, err = c:exec(code, { batch = 1, dry_run = true })
        assert.equal(case[1], err and err.code or "ok", code)
      end
      assert(c:exec(LOOP:format("", "state.users.bob")))
      local _, err = c:exec("\nrange(state.users, { limt = 1 })", { batch = 1 })
      assert.matches("^exec:2: .*limt", err.message)
    end)

    it("cannot add a key ahead of a cursor that comes from pairs or next", function()
      assert(c:exec "state.t, state.other = { [2] = { 1, 2, 3, 4 }, [4] = {}, [6] = {} }, {}")
      local function outcome(code, cursor)
        local _, err = c:exec(code, { batch = 1, dry_run = true, cursor = cursor })
        return err and err.code or "ok"
      end
      local WALKS = {
        "local k, v = next(state.t, cursor) %s return k",
        "for k, v in next, state.t, cursor do %s return { last = k, none = null } end",
        "for k, v in pairs(state.t) do if k > (cursor or 0) then %s return k end end",
        [[local keys = {}
        for k in pairs(state.t) do keys[#keys + 1] = k > (cursor or 0) and k or nil end
        local k, v = keys[1], state.t[ keys[1] ] %s return k]],
      }
      for body, wanted in pairs {
        ["state.t[k + 1] = 1"] = "index_changed",
        ["state.t[k * 10] = copy(v) state.t[k] = nil"] = "index_changed",
        ["state.t[k + 1] = 1 k = next(state.t, k)"] = "index_changed",
        ["state.t[k - 1] = 1"] = "ok",
        ["state.t[k] = 1"] = "ok",
        ["state.t[k] = nil"] = "ok",
        ["for _ in pairs(v) do end v[#v + 1] = 1"] = "ok",
        ["state.other[k] = 1 for _ in pairs(state.other) do end"] = "ok",
      } do
        for _, walk in ipairs(WALKS) do
          local code = walk:format(body)
          assert.same({ wanted, wanted }, { outcome(code), outcome(code, 2) }, code)
        end
      end
      for _, code in ipairs {
        "for k, v in range(state.t) do for _ in pairs(v) do end v[5] = 1 return k end",
        "next(state.t) for k in range(state.t, { to = 2, reverse = true }) do state.t[9] = 1 "
          .. "return k end",
      } do
        assert.equal("ok", outcome(code), code)
      end
      local APPENDS = "for _ in %s do end table.insert(state.list, 'c') return { id = 2 }"
      local _, rejection = c:exec(APPENDS:format "pairs(state.list)", { batch = 1 })
      assert.matches("loop over copy(state.list)", rejection.message, 1, true)
      assert.equal("ok", outcome(APPENDS:format "pairs(copy(state.list))"))
      for _, name in ipairs { "pairs", "next" } do
        local _, err = c:exec(("\n%s(state.none)"):format(name), { batch = 1 })
        assert.matches("^exec:2: bad argument #1 to '" .. name, err.message)
      end
    end)

    it("changes nothing if it returns the cursor that it was given", function()
      for _, result in ipairs { "7", "{ id = 7, list = 'a' }", "{ [7] = true }" } do
        local code = "state.n = state.n + 1 return " .. result
        local first = assert(c:exec(code, { batch = 1 }))
        local before = c:query "all"
        local second = { run = first.run, batch = 2 }
        second.cursor = json.decode(json.encode(first.result))
        assert.equal("bad_request", error_of(code, second))
        assert.same(before, c:query "all")
        assert(c:exec("", second))
      end
      local first = { batch = 1, cursor = { id = 7 } }
      assert.equal("bad_request", error_of("return cursor", first))
      assert(c:exec("cursor.id = 8 return cursor", first))
    end)

    it("replaces only the run that it names, and only if it is applied", function()
      local old = assert(c:exec(CODE, { batch = 1 })).run
      assert.equal("unfinished_run", error_of(CODE, { batch = 1, replaces = old + 1 }))
      assert.equal("command_failed", error_of("error 'x'", { batch = 1, replaces = old }))
      assert(c:exec(CODE, { batch = 1, replaces = old, dry_run = true }))
      assert.same({ old, 1, { n = 1 } }, progress())
      local new = assert(c:exec(CODE, { batch = 1, replaces = old })).run
      assert.same({ new, 1, { n = 2 } }, progress())
      assert.equal("wrong_batch", error_of(CODE, { run = old, batch = 2 }))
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
      ["while true do end"] = "endless loop.*%-%-batches",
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
      assert.matches("^exec:2: .*" .. wanted, err.message)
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
    assert.matches(
      "too much at once.*%-%-batches",
      select(2, c:exec "state.users = nil").message
    )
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
    local machine = support.machine(support.app "")
    local function apply(index, code)
      local entry = { index = index, no_growth = true }
      return (machine:apply_bytes(entry, body_of { code = code, run = 1, batch = index - 1 }))
    end
    assert.same(
      { "ok", "state_full" },
      { apply(2, "return 1"), apply(3, "state.more = 1 return 1") }
    )
  end)

  it("leaves a problem of health if its run stops, until that is ended #extra", function()
    local machine = support.machine(support.app "")
    local function problems_at(time_ms)
      local status = { ready = true, tasks = {}, timers = {}, time_ms = time_ms, wall_ms = 0 }
      status.app_health = machine:health(time_ms)
      return monitor.problems(status)
    end
    machine:apply_bytes({ index = 2, time = 5000 }, body_of { code = "return 1", batch = 1 })
    assert.same({}, problems_at(14999))
    assert.matches("exec --abandon`", problems_at(15000)[1].text, 1, true)
    local last = body_of { code = "return", run = 2, batch = 2 }
    machine:apply_bytes({ index = 3, time = 15000 }, last)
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
