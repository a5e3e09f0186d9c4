-- Columns with `fill` or `computed`: writes, batches, failures, and the deploys that may follow.
local backfills = require "moonclave.cli.deploy.trial.backfills"
local fsm = require "native.machine"
local monitor = require "moonclave.node.monitor.app"
local column_samples = require "moonclave.cli.deploy.trial.column_samples"
local pack = require "moonclave.channel".pack

local APP = [[
local t = { key = { "id" }, columns = { id = "integer", euros = "integer?", memo = "string?" } }
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql = { tables = { t = t } }
local function run(_, code, ctx) return load("local sql = ... " .. code)(ctx.sql) end
fsm.commands.run = run
%s
return fsm]]
local ROWS = 1100

local function filled(body, options)
  local text = "t.columns.cents = { type = 'integer?', %s fill = function(row) %s end } "
  return text:format(options or "", body)
end

local function computed(body) return (filled(body):gsub("fill =", "computed =")) end

local COMPUTED = computed "return row.euros * 100"
local ORDINARY = "t.columns.cents = 'integer?' "
local UNIQUE = "t.indexes = { by_cents = { 'cents', unique = true } } "
local CENTS = filled("return row.euros * 100", "fill_from = { 'euros' },")
local REQUIRED = "t.columns.cents = 'integer' "

local machine, index

local function app(text) return fsm.bundle { ["fsm.lua"] = APP:format(text) } end

local function entry()
  index = index + 1
  return { index = index, time = index, keeps_data = true, shortens_retention = true }
end

-- Returns nothing, or why the deploy is rejected.
local function try_deploy(text)
  local code, why = machine:upgrade(app(text), entry())
  if code ~= "ok" then return why end
end

local function deploy(text) assert.is_nil(try_deploy(text)) end
local function call(name, arguments) return (select(2, machine:apply(entry(), name, arguments))) end
local function run(code) return call("run", code) end
local function cents(id) return run(("return sql.get('t', { id = %d }).cents"):format(id)) end
local function step() assert.equal("ok", machine:build(entry())) end

local function steps()
  for _ = 1, 12 do
    step()
  end
end

local function missing()
  return run [[local n = 0
    for row in sql.range('t', 'all') do n = n + (row.cents and 0 or 1) end
    return n]]
end

local function failures(kind) return (select(2, machine:query("$failures", { kind = kind }))) end

-- Works like try_deploy.
local function try_rollback(text)
  local rollback = { index = entry().index, keeps_data = true, is_rollback = true }
  local code, why = machine:upgrade(app(text), rollback)
  if code ~= "ok" then return why end
end

local function import(...)
  local writes = {}
  for i, row in ipairs { ... } do
    writes[i] = { table = "t", row = row }
  end
  assert.equal("ok", (machine:apply_bytes(entry(), pack { ["$import"] = pack(writes) })))
end

local function complete(text)
  deploy(text)
  steps()
end

local function begin(settings)
  machine, index = fsm.new(settings), 0
  assert.equal("ok", machine:load(app "", {}, entry()))
  run(("for i = 1, %d do sql.put('t', { id = i, euros = i }) end"):format(ROWS))
end

-- Returns the dry run's warnings, one per line, for a deploy once all passes have finished.
local function warnings(from, to)
  begin()
  complete(from)
  local old = machine
  begin()
  complete(from)
  deploy(to)
  return table.concat(backfills.warnings(old, machine, {}), "\n")
end

local function advice()
  local status = { ready = true, tasks = {}, timers = {}, time_ms = 0, wall_ms = 0 }
  status.app_health = { fills = machine:fills() }
  return monitor.problems(status)[1].text
end

describe("a column with a fill", function()
  before_each(function() begin() end)

  it("is filled in batches, which keep the values that commands have written", function()
    deploy(CENTS)
    run "sql.update('t', { id = 900 }, { cents = 7 })"
    step()
    assert.same({ ["t.cents"] = { checked_rows = 500 } }, machine:fills())
    assert.equal(ROWS - 501, missing())
    steps()
    assert.same({}, machine:fills())
    assert.same({ 0, 100, 7, ROWS * 100 }, { missing(), cents(1), cents(900), cents(ROWS) })
  end)

  it("gets its value at once in every write of a command, also behind the pass", function()
    deploy(CENTS)
    step()
    run [[sql.put('t', { id = -1, euros = 1.0 }) sql.insert('t', { id = -2, euros = 2 })
      sql.update('t', { id = 1000 }, { euros = 3 })]]
    assert.same({ 100, 200, 100000 }, { cents(-1), cents(-2), cents(1000) })
    assert.matches("arithmetic on a nil value", run("sql.put('t', { id = 0 })").message)
    assert.is_true(
      run "pcall(sql.put, 't', { id = 0 }) sql.delete('t', { id = 1 }) return true"
    )
  end)

  it("does not stop an import at a row for which its function fails", function()
    complete(CENTS)
    import({ id = -1 }, { id = 0, euros = 3 })
    steps()
    assert.same({ 300, 1 }, { cents(0), failures("fill:t.cents").count })
  end)

  it("may return from being dormant without its fill", function()
    complete(CENTS)
    assert.is_nil(try_rollback "")
    deploy(ORDINARY)
    assert.equal(100, cents(1))
  end)

  it("keeps the position and the age of each row", function()
    local kept = "t.keep_ms = 100000 "
    deploy(kept)
    local marks = machine:get(machine:system_root(), 7)
    local function last_mark()
      local last
      for _, at in machine:scan(machine:get(marks, "t")) do
        last = at
      end
      return last
    end
    deploy(kept .. CENTS)
    local before = last_mark()
    step()
    assert.same({ 1, "t", 2, 5, 500, 5, 5 }, { table.unpack(machine:changes(index)[5], 1, 7) })
    assert.equal(before, last_mark())
  end)

  it("waits while a disk is almost full", function()
    deploy(CENTS)
    assert.equal("ok", machine:build { index = entry().index, no_growth = true })
    assert.equal(ROWS, missing())
  end)

  for what, case in pairs {
    ["an error"] = { "error 'no'", "fsm.lua:6: no" },
    ["a value of another type"] = {
      "return 'x'",
      "t.cents must be an integer, but it is a string",
    },
    ["a function as its value"] = { "return type", "must return an integer" },
    ["an endless loop"] = { "while true do end", "too many steps" },
    ["a huge string"] = { "return #('x'):rep(1 << 30)", "value_bytes_max" },
    ["an unknown column"] = { "return row.pounds", "row.pounds, but the table has no such" },
    ["a column outside fill_from"] = { "return row.memo", "add that column to its fill_from" },
    ["a duplicate"] = { "return 1", "duplicate in the unique index by_cents" },
  } do
    it("stops at a row with " .. what .. ", and continues when the row is corrected", function()
      local body = ("if row.euros == 600 then %s end return row.euros"):format(case[1])
      deploy(
        filled(body, "fill_from = { 'euros' },")
          .. "t.indexes = { by_cents = { 'cents', unique = true } }"
      )
      for _ = 1, 3 do
        steps()
      end
      local item = failures("fill:t.cents").items[1]
      assert.same({ 600, 1, { id = 600 } }, { item.id, item.count, item.arguments })
      assert.matches(case[2], item.error, 1, true)
      assert.equal(ROWS - 599, missing())
      run "sql.update('t', { id = 600 }, { euros = -1 })"
      steps()
      assert.same({ 0, {} }, { missing(), failures().kinds })
    end)
  end

  it("does not block other edits of a row for which its function fails", function()
    deploy(filled "assert(row.euros ~= 2, 'two') return row.euros")
    step()
    assert.equal(
      "y",
      run [[sql.update('t', { id = 2 }, { memo = 'x' })
      sql.put('t', { id = 2, euros = 2, memo = 'y' }) return sql.get('t', { id = 2 }).memo]]
    )
    assert.matches("two", run("sql.put('t', { id = 0, euros = 2 })").message)
  end)

  it("is retried by an operator, and continues with a corrected function", function()
    deploy(filled "assert(row.id ~= 2) return 1")
    step()
    assert.equal("fill:t.cents", failures().kinds[1].kind)
    assert.equal(1, call("$failures.retry", { kind = "fill:t.cents", id = "2" }).count)
    step()
    assert.equal(2, failures("fill:t.cents").items[1].count)
    deploy(CENTS)
    steps()
    assert.same({ 0, 1, 200 }, { missing(), cents(1), cents(2) })
  end)

  it("cannot lose an input or become required until it has finished", function()
    deploy(CENTS)
    step()
    local refusal = "the fill of t.cents has not finished, and needs the column euros"
    assert.matches(refusal, try_deploy "t.columns.cents, t.columns.euros = 'integer?', nil")
    assert.matches(refusal, try_deploy(filled "return 1" .. "t.columns.euros = nil"))
    assert.matches("required before its fill has finished", try_deploy(REQUIRED))
    deploy(CENTS .. "t.columns.memo = nil")
    steps()
    deploy(REQUIRED .. "t.columns.euros, t.columns.memo = nil")
    assert.equal(0, missing())
  end)

  it(
    "needs all columns if it has no fill_from, and may be abandoned with its column",
    function()
      deploy(filled "return 1")
      assert.matches(
        "needs the column memo",
        try_deploy(filled "return 1" .. "t.columns.memo = nil")
      )
      deploy "t.columns.memo = nil"
      assert.same({}, machine:fills())
    end
  )

  for how, leave in pairs {
    ["a batch"] = function() deploy(filled "return row.id ~= 7 and 1 or nil") end,
    ["a write"] = function()
      deploy(filled "return row.euros")
      steps()
      run "sql.delete('t', { id = 7 }) sql.put('t', { id = 7 })"
    end,
    ["an operator"] = function()
      deploy(filled "assert(row.id ~= 7) return 1")
      step()
      call("$failures.dismiss", { kind = "fill:t.cents", all = true })
    end,
  } do
    it("cannot become required if " .. how .. " has left a row without a value", function()
      leave()
      steps()
      assert.same({ 1, {} }, { missing(), machine:fills() })
      assert.matches("without a value, first { id = 7 }", try_deploy(REQUIRED))
      deploy "t.columns.cents = 'integer?'"
      assert.matches("cannot change", try_deploy(REQUIRED))
      deploy(filled "return 0")
      steps()
      deploy(REQUIRED)
      assert.equal(0, missing())
    end)
  end

  it("cannot lose an input to dormancy either, until it has finished", function()
    deploy(CENTS)
    local without = app "t.columns.cents, t.columns.euros = 'integer?', nil"
    local _, why = machine:upgrade(without, { index = entry().index, keeps_data = true })
    assert.matches("needs the column euros", why)
  end)

  it("can be rolled back in the middle if the column is older than its input", function()
    local first = "t.columns.cents = 'integer?' "
    deploy(first)
    deploy(filled "return row.rate" .. "t.columns.rate = { type = 'integer', default = 3 }")
    step()
    local rollback = { index = entry().index, keeps_data = true, is_rollback = true }
    assert.equal("ok", machine:upgrade(app(first), rollback))
    assert.same({ 3, {} }, { cents(1), machine:fills() })
  end)

  it("keeps its cursor when its table and its column are renamed", function()
    deploy(CENTS)
    step()
    deploy(CENTS .. [[t.renamed_from, t.columns.cents.renamed_from = 't', 'cents'
      t.columns.price, t.columns.cents, fsm.sql.tables = t.columns.cents, nil, { u = t }]])
    step()
    assert.same({ ["u.price"] = { checked_rows = 1000 } }, machine:fills())
  end)

  it("gives the same state and rows if its batches are interrupted and repeated", function()
    local function play(limits)
      begin()
      deploy(filled "assert(row.id ~= 700) return math.random(1000)")
      if limits then machine:set_run_limits(limits) end
      steps()
      return { machine:hash(), cents(699) }
    end
    assert.same(play(), play(5000))
    assert.is_true(machine:set_run_limits(0) >= 2)
  end)

  it(
    "makes a deploy warn that the parents of its reference cannot be deleted yet",
    function()
      assert.equal(
        "until all rows have their t.cents, deleting a row of t gets the status 503",
        warnings("", filled("return 1", "references = 't',"))
      )
    end
  )

  it(
    "makes the deploy that adds the fill warn that cleared values are filled too",
    function()
      assert.matches("t.cents gets a value .* has cleared it", warnings(ORDINARY, CENTS))
    end
  )

  it("makes a deploy warn if the function may read a column that it no longer gets", function()
    local all = filled "return row.euros"
    for _, change in ipairs {
      "t.columns.euros = nil",
      "t.columns.price, t.columns.euros = { type = 'integer?', renamed_from = 'euros' }",
      "t.columns.euros = { type = 'integer?', fill = function() return 1 end }",
    } do
      assert.matches("t.cents can no longer read row.euros:", warnings(all, all .. change))
      assert.matches("reads row.euros", run("sql.put('t', { id = 0 })").message)
    end
    assert.equal("", warnings(all, all .. "t.columns.more = 'integer?'"))
    assert.equal("", warnings(CENTS, CENTS .. "t.columns.memo = nil"))
  end)

  it("works in the table of a module", function()
    local module = [[fsm.use("m", {
      sql = { tables = { t = { key = { "id" }, columns = { id = "integer", %s } } } },
      commands = {
        put = function(_, id, ctx) ctx.sql.put("t", { id = id }) end,
        get = function(_, id, ctx) return ctx.sql.get("t", { id = id }).twice end,
      },
    })]]
    deploy(module:format "")
    call("m.put", 4)
    deploy(module:format "twice = { type = 'integer?', fill = function() return 8 end }")
    step()
    assert.equal(8, call("m.get", 4))
  end)

  it("is rejected with a clear error if its declaration is wrong", function()
    for text, why in pairs {
      ["t.columns.a = { type = 'integer?', fill = 1 }"] = "a.fill must be a function",
      ["t.columns.a = { type = 'integer?', fill = true }"] = "a.fill must be a function",
      ["t.columns.a = { type = 'integer?', fill_from = { 'id' } }"] = "a.fill must be a function",
      ["t.columns.a = { type = 'integer', default = 1, fill = type }"] = "a default and a fill",
      ["t.columns.a = { type = 'integer', fill = type }"] = "existing rows have no value",
      ["t.columns.id = { type = 'integer', fill = type }"] = "`id` cannot have a fill",
      ["t.columns.a = { type = 'integer?', computed = 1 }"] = "a.computed must be a function",
      [filled("", "computed = type,")] = "is computed, so it cannot have a fill",
      ["t.columns.id = { type = 'integer', computed = type }"] = "`id` cannot be computed",
      [filled("", "fill_from = { 'x' },")] = "has no column `x`",
      [filled("", "fill_from = { 'cents' },")] = "`cents` has a fill itself",
      ["local n = 0 " .. filled "n = n + 1 return n"] = "'n'",
    } do
      assert.matches(why, try_deploy(text), 1, true)
    end
  end)
end)

describe("a fill", function()
  before_each(function() begin() end)

  it("keeps a value when its input changes, and when a put names or omits it", function()
    complete(CENTS)
    run [[sql.update('t', { id = 1 }, { euros = 9 }) sql.put('t', { id = 2, euros = 9, cents = 200 })
      sql.put('t', { id = 3, euros = 9 }) sql.update('t', { id = 4 }, { euros = null })
      sql.insert('t', { id = 0, euros = 9, cents = null })]]
    assert.same(
      { 100, 200, 300, 400, 900 },
      { cents(1), cents(2), cents(3), cents(4), cents(0) }
    )
  end)

  it("uses the row as it was if a write comes before the pass", function()
    deploy(CENTS)
    run "sql.update('t', { id = 1 }, { euros = 9 })"
    step()
    run "sql.put('t', { id = 900 })"
    import { id = 901, euros = 9 }
    steps()
    assert.same({ 100, 90000, 90100 }, { cents(1), cents(900), cents(901) })
  end)

  it("rejects a write that clears the column", function()
    deploy(CENTS)
    step()
    for _, code in ipairs {
      "sql.update('t', { id = 1 }, { cents = null })",
      "sql.update('t', { id = 900 }, { id = 900, cents = null })",
      "sql.put('t', { id = 1, euros = 1, cents = null })",
    } do
      assert.matches("t.cents has a fill, so it cannot be cleared", run(code).message)
    end
  end)

  it("does not return to a row for which it gave nil, after a write or an import", function()
    complete(filled "return row.euros > 1 and row.euros or nil")
    run "sql.update('t', { id = 1 }, { euros = 9 })"
    import({ id = 0, euros = 5 }, { id = 2, euros = 9 }, { id = -1 })
    steps()
    assert.same({ id = -1 }, failures("fill:t.cents").items[1].arguments)
    run "sql.update('t', { id = -1 }, { euros = 4 })"
    steps()
    assert.same({ 1, 4, 5, 2 }, { missing(), cents(-1), cents(0), cents(2) })
  end)

  it("leaves dormant values alone, and fills only the newer rows when it returns", function()
    complete(CENTS)
    assert.is_nil(try_rollback "")
    run "sql.put('t', { id = 1, euros = 9 }) sql.put('t', { id = 0, euros = 9 })"
    complete(filled "return row.euros")
    assert.same({ 100, 9 }, { cents(1), cents(0) })
  end)

  local function decide(verb)
    assert.matches("--" .. verb, advice(), 1, true)
    assert.matches("may have cleared", failures("fill:t.cents").items[1].error)
    call("$failures." .. verb, { kind = "fill:t.cents", all = true })
    steps()
    assert.same({}, machine:fills())
  end

  -- After `batches` of the pass, a version without the fill clears a row, and is rolled back.
  local function clear_and_roll_back(batches)
    deploy(CENTS)
    for _ = 1, batches do
      step()
    end
    deploy(ORDINARY)
    run "sql.update('t', { id = 900 }, { cents = null })"
    assert.is_nil(try_rollback(CENTS))
    run "sql.update('t', { id = 900 }, { euros = 9 })"
    steps()
  end

  for batches, left in pairs { [1] = ROWS - 500, [3] = 1 } do
    local title = ("that a rollback brings back after %d of 3 batches "):format(batches)

    it(title .. "leaves all missing values if it is dismissed", function()
      clear_and_roll_back(batches)
      decide "dismiss"
      assert.equal(left, missing())
      assert.matches("cannot become required", try_deploy(REQUIRED))
    end)

    it(title .. "fills the missing values only if it is retried", function()
      clear_and_roll_back(batches)
      complete(CENTS .. UNIQUE)
      assert.equal(left, missing())
      assert.is_true(run "return not sql.get('t.by_cents', { cents = 1 })")
      complete(CENTS)
      decide "retry"
      assert.equal(0, missing())
      deploy(REQUIRED)
    end)
  end

  it("needs no decision after a rollback if every row has a value", function()
    complete(CENTS)
    deploy(ORDINARY)
    assert.is_nil(try_rollback(CENTS))
    steps()
    deploy ""
    run "sql.put('t', { id = 0, euros = 9 })"
    complete(CENTS)
    assert.equal(0, missing())
  end)

  it("keeps a cleared value and lists a newer row when its dormant column returns", function()
    clear_and_roll_back(3)
    decide "dismiss"
    deploy ""
    run "sql.put('t', { id = 0, euros = 9 })"
    deploy "fsm.sql = nil"
    complete(CENTS)
    assert.same({ 2, { id = 0 } }, { missing(), failures("fill:t.cents").items[1].arguments })
  end)

  it("keeps a cleared value between two imported rows that are left to the pass", function()
    clear_and_roll_back(3)
    decide "dismiss"
    import({ id = 0 }, { id = ROWS + 1 })
    run "sql.delete('t', { id = 0 })"
    steps()
    assert.equal(2, missing())
  end)

  it("leaves a cleared value alone when its dormant table returns #extra", function()
    clear_and_roll_back(3)
    complete "fsm.sql = nil"
    complete "fsm.sql = nil -- another version"
    complete(CENTS)
    assert.equal(1, missing())
  end)

  it("finishes its pass when its dormant table returns #extra", function()
    deploy(CENTS)
    step()
    complete "fsm.sql = nil"
    complete(CENTS)
    assert.equal(0, missing())
  end)
end)

describe("a computed column", function()
  before_each(function()
    begin()
    complete(COMPUTED)
  end)

  it("follows a write that omits it, or gives the stored or the new value", function()
    run [[sql.update('t', { id = 1 }, { euros = 9 }) sql.put('t', { id = 2, euros = 8 })
      sql.put('t', { id = 3, euros = 7, cents = 300 }) sql.put('t', { id = 4, euros = 6, cents = 600.0 })]]
    assert.same({ 900, 800, 700, 600 }, { cents(1), cents(2), cents(3), cents(4) })
  end)

  it("rejects any other value", function()
    for _, code in ipairs {
      "sql.update('t', { id = 1 }, { cents = 7 })",
      "sql.update('t', { id = 1 }, { cents = null })",
      "sql.put('t', { id = 1, euros = 1, cents = null })",
      "sql.insert('t', { id = 0, euros = 1, cents = 7 })",
    } do
      assert.matches("t.cents is computed", run(code).message)
    end
  end)

  it("ignores the values of an import, which a failing row does not stop", function()
    import({ id = 1, euros = 9, cents = 7 }, { id = 2, cents = 7 })
    steps()
    assert.same({ 900, 1, 1 }, { cents(1), missing(), failures("fill:t.cents").count })
  end)

  it("follows a corrected helper, and writes only the rows that differ", function()
    local text = "local function f(n) return n == 2 and %d or n * 100 end "
      .. computed "return f(row.euros)"
    complete(text:format(5))
    deploy(text:format(6))
    step()
    assert.equal(1, #machine:changes(index))
    assert.equal(6, cents(2))
    assert.is_nil(try_rollback(text:format(5)))
    steps()
    assert.equal(5, cents(2))
  end)

  it(
    "keeps and lists the rows for which a new function fails, and corrects the others",
    function()
      complete(computed "assert(row.euros ~= 2 and row.euros ~= 700) return row.euros")
      assert.same({ 200, 3, 70000, ROWS }, { cents(2), cents(3), cents(700), cents(ROWS) })
      assert.is_true(run "sql.update('t', { id = 2 }, { memo = 'x' }) return true")
      for _, id in ipairs { 2, 700 } do
        assert.same({ id = id }, failures("fill:t.cents").items[1].arguments)
        assert.matches("until all its rows are current", try_deploy(ORDINARY))
        run(("sql.update('t', { id = %d }, { euros = 1 })"):format(id))
        steps()
      end
      deploy(REQUIRED)
    end
  )

  it("treats a write outside the state like any other failure of one row", function()
    complete(computed "if row.euros == 2 then table.insert(t, 1) end return row.euros")
    assert.same({ 200, 3 }, { cents(2), cents(3) })
    assert.matches("outside the state", failures("fill:t.cents").items[1].error)
    assert.is_true(run "sql.update('t', { id = 2 }, { memo = 'x' }) return true")
    assert.matches(
      "outside the state",
      run("pcall(sql.put, 't', { id = 0, euros = 2 })").message
    )
  end)

  it("lets commands edit a row whose failure was dismissed", function()
    complete(computed "assert(row.id ~= 2) return 1")
    call("$failures.dismiss", { kind = "fill:t.cents", all = true })
    steps()
    assert.is_true(run "sql.update('t', { id = 2 }, { memo = 'x' }) return true")
    assert.equal(200, cents(2))
  end)

  it("cannot become ordinary after a dismissal, until another pass succeeds", function()
    complete(computed "assert(row.id ~= 2) return 1")
    call("$failures.dismiss", { kind = "fill:t.cents", all = true })
    steps()
    assert.matches("rows were dismissed.*or the function$", try_deploy(ORDINARY))
    complete(computed "return row.id ~= 2 and 1 or nil")
    deploy(ORDINARY)
  end)

  it("may be required, and deployed again during a check", function()
    deploy((COMPUTED:gsub("%?", "")))
    complete((computed("return row.euros"):gsub("%?", "")))
    assert.equal(ROWS, cents(ROWS))
  end)

  it("cannot be read by the migration of the deploy that discards it", function()
    complete(COMPUTED)
    local reads = [[fsm.version = 2
      function fsm.migrate(_, _, ctx) return { ctx.sql.get("t", { id = 1 }).cents } end]]
    assert.matches("discards the column t.cents before migrate runs", try_deploy(reads))
  end)

  it("cannot use math.random", function()
    deploy(computed "return math.random(9)")
    assert.matches("cannot use math.random", run("sql.put('t', { id = 0 })").message)
  end)

  it("is discarded by a rollback, and computed again when it returns", function()
    assert.is_nil(try_rollback "")
    assert.is_nil(machine:dormant())
    deploy(computed "return row.euros")
    assert.equal(ROWS, missing())
    steps()
    assert.equal(ROWS, cents(ROWS))
  end)

  it(
    "does not keep a migration from reading the table from which it is removed",
    function()
      deploy [[fsm.version = 2
      function fsm.migrate(state, _, ctx) return ctx.sql.get("t", { id = 1 }) and state end]]
    end
  )

  it("cannot become required as its dormant table returns #extra", function()
    complete(computed "return nil")
    complete "fsm.sql = nil"
    assert.matches("still computed and optional", try_deploy((COMPUTED:gsub("%?", ""))) or "")
    complete(COMPUTED)
    deploy(REQUIRED)
  end)

  it("is computed again when its dormant table returns", function()
    assert.is_nil(try_rollback "fsm.sql = nil")
    steps()
    assert.matches("still computed", try_deploy(ORDINARY))
    complete(computed "return row.euros")
    assert.equal(ROWS, cents(ROWS))
  end)

  for name, text in pairs { ["an ordinary column"] = ORDINARY, ["a fill"] = CENTS } do
    it("can become " .. name .. ", but never computed again", function()
      deploy(text)
      assert.matches("cannot become computed", try_deploy(COMPUTED))
      assert.matches("cannot become computed", try_rollback(COMPUTED))
      assert.is_nil(try_rollback "")
      assert.matches("cannot become computed", try_deploy(COMPUTED))
    end)
  end

  it("leaves its index ready while it is checked", function()
    complete(COMPUTED .. UNIQUE)
    deploy(COMPUTED .. UNIQUE)
    assert.is_true(
      run "sql.put('t', { id = 0, euros = 0 }) return not sql.get('t.by_cents', { cents = 1 })"
    )
  end)

  it("has advice that works if its new values collide with outdated unique ones", function()
    local shifted = computed "return row.euros * 100 + 100" .. UNIQUE
    complete(COMPUTED .. UNIQUE)
    complete(shifted)
    assert.matches("outdated value.*another name, without renamed_from", advice())
    complete((shifted:gsub("cents", "price")))
    assert.same({}, machine:fills())
    assert.equal(1, run "return sql.get('t.by_price', { price = 200 }).id")
  end)
end)

for kind, text in pairs { fill = CENTS, ["computed column"] = COMPUTED } do
  describe("a unique index during the first pass of a " .. kind, function()
    local REGISTER = "sql.insert('t', { id = 0, euros = 900 })"
    before_each(function() begin() end)

    it("rejects a miss, a range and a new value, but allows other reads and writes", function()
      for _ = 1, 2 do
        deploy(text .. UNIQUE)
        step()
      end
      for _, code in ipairs {
        "sql.get('t.by_cents', { cents = 90000 })",
        "sql.range('t.by_cents', 'all')",
        REGISTER,
      } do
        assert.equal("index_not_ready", run(code .. " return {}").code)
      end
      assert.equal(
        1,
        run [[sql.put('t', { id = 1, euros = 1 }) sql.update('t', { id = 900 }, { memo = 'x' })
        return sql.get('t.by_cents', { cents = 100 }).id]]
      )
      steps()
      assert.equal("duplicate", run(REGISTER).code)
    end)

    it("lets a command correct the duplicate at which the pass has stopped", function()
      run(REGISTER)
      complete(text .. UNIQUE)
      assert.equal(
        "index_not_ready",
        run("sql.put('t', { id = -1, euros = -1 }) return {}").code
      )
      run "sql.update('t', { id = 900 }, { euros = -1 })"
      steps()
      assert.same({ -100, {} }, { cents(900), machine:fills() })
    end)
  end)
end

describe("the dry run of a deploy with a filled or computed column", function()
  local TOTAL = "fsm.sql.queries = { total = 'SELECT sum(cents) AS n FROM t' } "
  local RENAMED =
    "t.columns.euros, t.columns.eur = nil, { type = 'integer?', renamed_from = 'euros' } "
  local DOUBLED = computed "return row.euros * (row.id > 1000 and 200 or 100)"
  local SHRINK = "for i = %d, 1100 do sql.delete('t', { id = i }) end"
  local CLEAR = "sql.update('t', { id = 7 }, { euros = null })"

  -- Returns the objections and the warnings of a deploy, each as one text. `options` may have
  -- `code` to run first, `is_unfinished` for passes that have not run, and `is_rollback`.
  local function risks(from, to, options)
    options = options or {}
    local function version(text)
      begin()
      run(options.code or "")
      deploy(from)
      if not options.is_unfinished then steps() end
      return { machine = machine, files = { ["fsm.lua"] = APP:format(text) } }
    end
    local old, new, cache = version(from), version(to), { bytes = 0 }
    deploy(to)
    local sampled = column_samples.take(old, new, cache)
    local fills = backfills.try_fills(old.machine, new.machine, entry(), cache, sampled)
    local objections, others = backfills.risks(sampled, fills, options.is_rollback)
    return table.concat(objections, "\n"), table.concat(others, "\n")
  end

  it("objects to a new or changed function that fails, even beyond the first batch", function()
    local late = "return row.id == 900 and row.memo.x or 1"
    assert.matches("t.cents fails for the row { id = 900 }", (risks("", filled(late))))
    assert.matches("{ id = 900 }", (risks(COMPUTED, computed(late))))
    assert.matches("must be an integer", (risks(CENTS, filled "return 'x'")))
  end)

  it(
    "objects to a function that reads a renamed column, even if its fill has finished",
    function()
      for _, column in ipairs { COMPUTED, filled "return row.euros" } do
        assert.matches(
          "reads row.euros, but the table has no",
          (risks(column, column .. RENAMED))
        )
      end
      assert.equal("", (risks(COMPUTED, computed "return row.eur * 100" .. RENAMED .. UNIQUE)))
    end
  )

  it("warns of a renamed input if the table has no row on which to try the function", function()
    local function version()
      begin()
      run(SHRINK:format(1))
      complete(COMPUTED)
      return machine
    end
    local old, new = version(), version()
    deploy(COMPUTED .. RENAMED)
    assert.matches("can no longer read row.euros", backfills.warnings(old, new, {})[1])
  end)

  it("accepts a row for which the running function fails too, and looks beyond it", function()
    assert.equal("", (risks(COMPUTED, COMPUTED .. "-- edited", { code = CLEAR })))
    assert.matches(
      "100 of 1100",
      (risks(COMPUTED .. TOTAL, DOUBLED .. TOTAL, { code = CLEAR }))
    )
  end)

  it("objects to new readers of a column whose first pass has not finished", function()
    local LUA =
      "function fsm.commands.get(_, _, ctx) return ctx.sql.get('t', { id = 1 }).cents end"
    assert.matches(
      "read by the SELECT `total`: first deploy the column",
      (risks("", CENTS .. TOTAL))
    )
    assert.matches("read by fsm.lua:6", (risks("", COMPUTED .. LUA)))
    assert.matches("`total`", (risks(CENTS, CENTS .. TOTAL, { is_unfinished = true })))
    assert.equal("", (risks(CENTS, CENTS .. TOTAL)))
    assert.equal("", (risks(ORDINARY .. TOTAL, CENTS .. TOTAL)))
  end)

  it("does not take a writer, an index or SELECT * for a reader of a new column", function()
    local others = "fsm.sql.queries = { all = 'SELECT * FROM t' } "
      .. "function fsm.commands.set(_, args) local row = {} row.cents = args.cents end"
    assert.equal("", (risks("", CENTS .. UNIQUE .. others)))
  end)

  it("objects to a changed computed column that is in use", function()
    assert.matches(
      "changes in 100 of 1100 sampled rows.*the unique index by_cents: first add a new column",
      (risks(COMPUTED .. UNIQUE, DOUBLED .. UNIQUE))
    )
    assert.equal("", (risks(COMPUTED, DOUBLED)))
    local sparse = computed "return row.id > 5 and 100 * row.euros or nil" .. UNIQUE
    assert.equal("", (risks(sparse, sparse .. TOTAL)))
  end)

  describe("whose sample lacks the rows in the middle", function()
    local LARGE = { code = "for i = 1101, 2100 do sql.put('t', { id = i, euros = i }) end" }
    local HELPED = "local RARE, lib = 0, {} "
      .. "function lib.rate(id) return id == RARE and 7 or 100 end "
      .. computed "return row.euros * lib.rate(row.id)"
    local function edited(from, to, rest)
      return (risks(HELPED .. UNIQUE, HELPED:gsub(from, to) .. (rest or UNIQUE), LARGE))
    end

    it("objects to an edit of the function, of its helper or of a constant", function()
      local wanted =
        "code of the computed column t.cents has changed.*index by_cents: first add"
      assert.matches(wanted, edited("rate%(row.id%)", "rate(row.id == 1050 and 0 or 1)"))
      assert.matches(wanted, edited("id == RARE", "id - 1050 == RARE"))
      assert.matches(wanted, edited("lib = 0", "lib = 1050"))
    end)

    it("accepts other edits, renamings, and any edit of a column that nothing uses", function()
      assert.equal("", edited("RARE", "ODD", UNIQUE .. "function lib.other() end " .. TOTAL))
      assert.equal("", edited("row.euros", "-- net\nrow.eur", RENAMED .. UNIQUE))
      assert.equal("", edited("lib = 0", "lib = 1050", ""))
    end)
  end)

  it("accepts any readers if the pass ends with its first batch", function()
    local small = { code = SHRINK:format(400) }
    assert.equal("", (risks("", CENTS .. TOTAL, small)))
    assert.equal("", (risks(COMPUTED .. TOTAL, computed "return row.id" .. TOTAL, small)))
  end)

  it("only warns in a rollback", function()
    local objections, texts = risks(DOUBLED .. TOTAL, COMPUTED .. TOTAL, { is_rollback = true })
    assert.equal("", objections)
    assert.matches("changes in 100 of 1100 sampled rows.*`total`$", texts)
  end)
end)
