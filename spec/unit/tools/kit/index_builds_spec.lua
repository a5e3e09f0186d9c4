-- The stages of indexes and references that a deploy adds to tables with rows.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local SOURCE = [[
local fsm = require "moonclave.fsm" { version = %d }
local t = { key = { "id" }, columns = { id = "integer", v = "integer", p = "integer?" } }
fsm.sql = { tables = { t = t, parents = { key = { "id" }, columns = { id = "integer" } } } }
local function run(state, a, ctx) return load("local sql, state = ... " .. a.code)(ctx.sql, state) end
fsm.commands.run, fsm.queries.ask = run, run
function fsm.migrate(state) return state end
%s
return fsm]]
local API = [[local cluster = require "moonclave.cluster"
return { actions = {
  echo = function(input) return input end,
  raise = function(input) error(input) end,
  find = function(input) return cluster.command("find", input) end,
} }]]
local PLAIN = "t.indexes = { by_v = { 'v' } } "
local UNIQUE = "t.indexes = { by_v = { 'v', unique = true } } "
local REFERS = "t.columns.p = { type = 'integer?', references = 'parents' } "
local GET = "return sql.get('t.by_v', { v = 9 }).id"
local RANGE = "return sql.range('t.by_v', 'all', { from = 9 })().id"

describe("a new index or reference", function()
  local c
  after_each(function() c:close() end)

  local function app(text, version, api)
    return { ["fsm.lua"] = SOURCE:format(version or 1, text), ["api.lua"] = api }
  end
  local function deploy(...) assert(c:deploy(app(...))) end
  local function run(code)
    local result, err = c:command("run", { code = code })
    assert.is_nil(err)
    return result
  end
  local function failure(code) return (select(2, c:command("run", { code = code }))) end
  local function start(rows, text, nodes, api)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", SOURCE:format(1, text or ""))
    if api then shell.write(folder.path .. "/api.lua", api) end
    c = sim.cluster { app = folder.path, nodes = nodes or 1 }
    run(("for i = 1, %d do sql.put('t', { id = i, v = i }) end"):format(rows))
    c:run(1)
  end
  local function stages(node) return c:status(node or c:leader()).tables_indexes end
  local function start_failed(nodes)
    start(1100, "", nodes)
    run "sql.put('t', { id = 1100, v = 600 })"
    deploy(UNIQUE)
    c:settle()
  end
  local FAILED = { building = 0, validating = 0, failed = 1 }

  it(
    "rejects the deploy for a small table's duplicates, unless migrate repairs them",
    function()
      start(1000)
      run "sql.put('t', { id = 1000, v = 600 })"
      local _, err = c:deploy(app(UNIQUE))
      assert.matches("t.by_v has duplicate rows.* { id = 600 } like { id = 1000 }", err.message)
      local migrate = [[function fsm.migrate(state, _, ctx)
      ctx.sql.update("t", { id = 600 }, { p = 1 })
      ctx.sql.delete("t", { id = ctx.sql.range("t.by_v", "all", { from = 600 })().id })
      return state
    end]]
      deploy(UNIQUE .. migrate, 2)
      assert.is_nil(stages())
      assert.equal(9, run(GET))
    end
  )

  it("rejects the deploy for a small table's rows without a parent", function()
    start(3)
    run "sql.update('t', { id = 2 }, { p = 5 })"
    local _, err = c:deploy(app(REFERS))
    assert.matches("t%(p%) has rows without a parent.* { id = 2 }", err.message)
  end)

  it("is not enforced while it is built, and timers wait for it", function()
    start(1001)
    local migrate = [[function fsm.migrate(state, _, ctx)
      ctx.sql.put("t", { id = 0, v = 1 })
      ctx.sql.delete("t", { id = 0 })
      ctx.after(0, "run", { code = "state.found = sql.get('t.by_v', { v = 9 }).id" })
      return state
    end]]
    deploy(UNIQUE .. migrate, 2)
    c:run(5)
    assert.same({ found = 9 }, c:state "n1")
    assert.same({}, c:health())
  end)

  it("names offending rows, and becomes ready when they are corrected", function()
    start_failed()
    assert.same(FAILED, stages())
    assert.equal("they begin with { id = 600 } like { id = 1100 }", c:health()[1].detail)
    assert.equal("duplicate", failure "sql.put('t', { id = 0, v = 1 })".code)
    local get_duplicate = GET:gsub("9", "600")
    assert.matches("is not ready: try again", failure(get_duplicate).message)
    assert.equal(9, run(GET))
    assert.equal(9, run(RANGE))
    local live = c:live("ask", { code = get_duplicate })
    assert.equal("index_not_ready", select(2, live()).code)
    run "sql.update('t', { id = 1100 }, { v = 0 })"
    assert.equal(600, (live()))
    c:run(3)
    assert.is_nil(stages())
  end)

  it("delays the work of modules and repeating timers, and loses none of it", function()
    local modules = [[
      function fsm.commands.find(state, a, ctx)
        local name = a.name or "lease"
        state.found[name] = (state.found[name] or 0) + ctx.sql.get("t.by_v", { v = 600 }).v // 600
      end
      function fsm.commands.undo(state, _, ctx) fsm.commands.find(state, { name = "undo" }, ctx) end
      local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.step(flow)
        flow:command("find", flow:call("echo", { name = "step" }))
      end
      function flows.define.undo(flow)
        flow:command("run", { code = "" }, { compensation = "undo" })
        flow:sleep(10)
        error { code = "no" }
      end
      local jobs = fsm.use("jobs", require "moonclave.queue", { action = "find", attempts = 1 })
      local cron = fsm.use("cron", require "moonclave.scheduler", { commands = { "find" } })
      local leases = fsm.use("leases", require "moonclave.leases", { on_end = "find" })
      function fsm.commands.begin(state, _, ctx)
        state.found = {}
        flows.start { id = "step", name = "step" }
        flows.start { id = "undo", name = "undo" }
        jobs.push { body = { name = "job" } }
        leases.grant { ttl_ms = 5000 }
        cron.set { name = "s", cron = os.date("!%M * * * *", ctx.time // 1000 + 60),
          command = "find", arguments = { name = "schedule" } }
        ctx.every(100000, "find", { name = "every" })
      end]]
    start(1100, modules, 1, API)
    run "sql.put('t', { id = 1100, v = 600 })"
    deploy(UNIQUE .. modules, 1, API)
    assert.is_nil(select(2, c:command "begin"))
    c:run(105)
    assert.same({}, c:state("n1").found)
    run "sql.delete('t', { id = 1100 })"
    c:run(90)
    local once = { step = 1, undo = 1, job = 1, lease = 1, schedule = 1, every = 1 }
    assert.same(once, c:state("n1").found)
    assert.same({}, c:health())
    c:run(7)
    assert.equal(2, c:state("n1").found.every)
  end)

  it("gives a job no further attempts because of the text of its error", function()
    local jobs =
      "fsm.use('jobs', require 'moonclave.queue', { action = 'raise', attempts = 1 })"
    start(0, jobs, 1, API)
    assert(c:command("jobs.push", { body = "the index t.by_v is not ready" }))
    c:run(5)
    assert.is_not_nil(next(c:state("n1").jobs.dead))
  end)

  it("makes a schedule miss runs, so that they do not pile up", function()
    local modules = [[
      fsm.use("cron", require "moonclave.scheduler", { commands = { "note" } })
      function fsm.commands.now(_, _, ctx) return ctx.time end
      function fsm.commands.note(state, a, ctx)
        ctx.sql.get("t.by_v", { v = 600 })
        state.first = state.first or {}
        state.first[a.name] = state.first[a.name] or ctx.due
        state[a.name] = (state[a.name] or "") .. (ctx.due - state.first[a.name]) // 600000 .. " "
      end]]
    start(1100, modules)
    run "sql.put('t', { id = 1100, v = 600 })"
    deploy(UNIQUE .. modules)
    local first_ms
    for _, missed in ipairs { "all", "latest" } do
      first_ms = assert(c:command("cron.set", {
        name = missed,
        missed = missed,
        cron = "*/10 * * * *",
        command = "note",
        arguments = { name = missed },
      }))
    end
    c:run((first_ms - c:command "now") // 1000 + 32 * 60)
    run "sql.delete('t', { id = 1100 })"
    c:run(180)
    local state = c:state "n1"
    assert.same({ "0 1 2 3 ", "0 3 " }, { state.all, state.latest })
    assert.same({}, c:health())
  end)

  for _, stage in ipairs { "building", "validating", "failed" } do
    it("is completed by a new leader and a new member from the stage " .. stage, function()
      start(3000, "", 3)
      run "sql.put('t', { id = 3000, v = 2900 })"
      deploy(UNIQUE)
      while stages()[stage] == 0 do
        c:run(0.001)
      end
      c:crash(c:leader())
      assert(c:join "n4")
      c:settle()
      assert.equal("they begin with { id = 2900 } like { id = 3000 }", c:health("n4")[1].detail)
      run "sql.delete('t', { id = 3000 })"
      c:run(3)
      assert.is_nil(stages "n4")
      assert.equal(9, c:query("ask", { code = GET }, { node = "n4" }))
    end)
  end

  it("keeps its stage through renames, snapshots and restarts, until it is dropped", function()
    start_failed(3)
    deploy [[t.renamed_from, fsm.sql.tables.u, fsm.sql.tables.t = "t", t, nil
      t.indexes = { other = { "v", unique = true } }]]
    assert.same(FAILED, stages())
    c:snapshot "n1"
    for _, node in ipairs { "n1", "n2", "n3" } do
      c:crash(node)
      c:restart(node)
      c:settle()
      assert.same(FAILED, stages(node))
    end
    assert.matches("u.other is not ready", c:health()[1].text)
    deploy(PLAIN)
    assert.is_nil(stages())
  end)

  it("keeps the rule that it replaces, also through snapshots and restarts", function()
    start(1100, "t.indexes = { by_v = { 'v', unique = true, where = { p = null } } }", 3)
    run "sql.put('t', { id = 1100, v = 600, p = 1 })"
    local migrate = [[function fsm.migrate(state, _, ctx)
      state.code = select(2, pcall(ctx.sql.put, "t", { id = 0, v = 1 })).code
      state.found = ctx.sql.get("t.by_v", { v = 9 }).id
      return state
    end]]
    deploy(UNIQUE .. migrate, 2)
    c:settle()
    assert.same({ code = "duplicate", found = 9 }, c:state "n1")
    for _, node in ipairs { "n1", "n2", "n3" } do
      c:snapshot(node)
      c:crash(node)
      c:restart(node)
      c:settle()
    end
    assert.same(FAILED, stages())
    assert.equal("duplicate", failure "sql.update('t', { id = 1100 }, { p = null })".code)
    assert.equal(9, run(GET))
  end)

  it("stays readable while it is made unique, and a new leader finishes the check", function()
    start(1100, PLAIN, 3)
    local migrate = [[function fsm.migrate(state, _, ctx)
      return { found = run(state, { code = %q }, ctx) }
    end]]
    deploy(UNIQUE .. migrate:format(RANGE), 2)
    assert.same({ found = 9 }, c:state(c:leader()))
    assert.equal(1, stages().validating)
    assert.matches("t.by_v is being validated$", c:health()[1].text)
    c:crash(c:leader())
    c:settle()
    assert.equal(9, run(GET))
    deploy(UNIQUE .. "t.columns.more = 'string?'", 2)
    assert.is_nil(stages())
  end)

  it("proposes nothing for a failed rule while its offending rows stay the same", function()
    start_failed()
    local before = c:status("n1").commit_index
    for id = 2001, 2010 do
      run(("sql.put('t', { id = %d, v = %d })"):format(id, id))
      c:run(2.5)
    end
    local others = c:status("n1").commit_index - before - 10
    assert(others < 10, others .. " further entries")
  end)

  it("finds a duplicate that the file lacks when the rule begins to be enforced", function()
    start(1100)
    c:disk_latency("n1", 0.02)
    -- Each run moves the duplicate, until the rule rejects that.
    local text = [[function fsm.migrate(_, _, ctx)
      ctx.after(1, "move", 1)
      return {}
    end
    function fsm.commands.move(state, v, ctx)
      if not pcall(ctx.sql.put, "t", { id = 1100, v = v }) then return end
      state.v = v
      ctx.after(1, "move", v + 1)
    end]]
    deploy(UNIQUE .. text, 2)
    c:settle()
    local detail = ("they begin with { id = %d } like { id = 1100 }"):format(c:state("n1").v)
    assert.equal(detail, c:health()[1].detail)
  end)

  it("ignores a verdict that a deploy has overtaken", function()
    start(1100, "", 3)
    run "for id = 1, 2 do sql.put('t', { id = id, v = 1, p = 1 }) end"
    deploy "t.indexes = { i = { 'v', unique = true }, other = { 'p' } }"
    c:settle()
    local recheck_at = c:now() + 2
    run "sql.update('t', { id = 2 }, { v = 2 })"
    c:run(recheck_at - 0.1 - c:now())
    for _, node in ipairs(c.names) do
      if node ~= c:leader() then c:disk_latency(node, 0.2) end
    end
    deploy "t.indexes = { i = { 'p', unique = true }, other = { 'v' } }"
    c:settle()
    assert.same(FAILED, stages())
  end)

  it(
    "allows an excepted value at once, while the retired index keeps the others unique",
    function()
      start(1001, UNIQUE)
      local change = [[t.indexes.by_v.where = { v = { except = 1 } }
    function fsm.migrate(_, _, ctx)
      ctx.sql.put("t", { id = 0, v = 1 })
      local _, err = pcall(ctx.sql.put, "t", { id = -1, v = 2 })
      return { code = err.code, is_left_out = not ctx.sql.get("t.by_v", { v = 1 }) }
    end]]
      deploy(UNIQUE .. change, 2)
      c:settle()
      assert.same({ code = "duplicate", is_left_out = true }, c:state "n1")
      assert.is_nil(stages())
    end
  )

  it("cascades to children in many pages of the file", function()
    start(0, REFERS .. "t.columns.p.on_delete = 'cascade'")
    run [[for i = 0, 3 do sql.put('parents', { id = i }) end
      for i = 1, 1200 do sql.put('t', { id = i, v = i, p = i % 4 }) end]]
    c:run(1)
    local left = run [[sql.update('t', { id = 1 }, { p = 0 })
      sql.delete('parents', 'all', { from = 1, to = 2 })
      local counts = { 0, 0, 0, 0 }
      for row in sql.range('t', 'all') do counts[row.p + 1] = counts[row.p + 1] + 1 end
      return counts]]
    assert.same({ 301, 0, 0, 300 }, left)
  end)

  for on_delete, left in pairs { cascade = "1 3", reject = "1 2 3" } do
    it("does not apply on_delete = " .. on_delete .. " to rows without a parent", function()
      start(1001)
      run "sql.put('parents', { id = 2 })"
      run "for i = 1, 3 do sql.update('t', { id = i }, { p = i }) end"
      deploy(REFERS .. ("t.columns.p.on_delete = %q"):format(on_delete))
      c:settle()
      run "sql.delete('parents', { id = 1 }) pcall(sql.delete, 'parents', 'all')"
      local list = [[local ids = {}
        for row in sql.range('t', {}, { to = 3 }) do ids[#ids + 1] = row.id end
        return table.concat(ids, ' ')]]
      assert.equal(left, run(list))
    end)
  end

  it("reports a large table's rows without a parent, until the parent is added", function()
    start(1001)
    run "sql.update('t', { id = 1001 }, { p = 5 })"
    deploy(REFERS)
    c:settle()
    assert.equal("they begin with { id = 1001 }", c:health()[1].detail)
    assert.truthy(failure "sql.put('t', { id = 0, v = 0, p = 6 })")
    run "sql.put('parents', { id = 5 })"
    c:run(3)
    assert.is_nil(stages())
    local function deploy_replaced(code)
      local text =
        [[t.indexes = { by_p = { "p", "v" } } function fsm.migrate(_, _, ctx) %s end]]
      return select(2, c:deploy(app(REFERS .. text:format(code), 2))).message
    end
    assert.matches(
      "the index t.by_p is not ready",
      deploy_replaced "ctx.sql.range('t.by_p', 'all')"
    )
    assert.matches(
      "would refer to a deleted row",
      deploy_replaced "ctx.sql.delete('parents', { id = 5 })"
    )
  end)
end)
