-- The rule for background work that fails: it is kept until an operator retries or dismisses it,
-- and work that meets a temporary error waits.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("cron", require "moonclave.scheduler", { commands = { "work", "flows.start" } })
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("leases", require "moonclave.leases", { on_end = "work" })
fsm.expected_errors = { "already_paid", "busy" }
fsm.use("jobs", require "moonclave.queue")
fsm.sql = { tables = { rows = { columns = { id = "integer" }, key = { "id" } } } }
function fsm.init() return { runs = {} } end
function fsm.commands.set(state, values) state.how = values.how end
function fsm.commands.work(state, _, ctx)
  while state.how == "loop" do end
  if state.how == "add" then
    error(select(2, pcall(function() return 1 + setmetatable({}, { __add = 1 }) end)) .. " here")
  end
  if state.how == "insert" then
    for _ = 1, 2 do ctx.sql.insert("rows", { id = 1 }) end
  end
  if state.how then error(copy(state.how)) end
  table.insert(state.runs, ctx.due or 0)
end
function fsm.commands.after(_, args, ctx)
  local id
  for n = 1, args.count or 1 do id = ctx.after(1, "work", { n = n }) end
  return id
end
function fsm.commands.every(_, _, ctx) return ctx.every(10000, "work") end
function fsm.commands.cancel(_, args, ctx) return ctx.cancel(args.id) end
function fsm.queries.runs(state) return state.runs end
function flows.define.once(flow) flow:command("work", {}) end
function flows.define.overtaken(flow)
  local function unserved() flow:call("typo", {}, { compensation = false }) end
  flow:first { unserved, function() flow:sleep(1000) end }
end
function flows.define.undone(flow)
  flow:add_compensation("work", {})
  error { code = "given_up" }
end
return fsm
]]

describe("failed background work", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() getmetatable(folder).__close(folder) end)

  local function start(how, nodes)
    shell.write(folder.path .. "/fsm.lua", APP)
    local c = sim.cluster { app = folder.path, nodes = nodes or 1 }
    assert(c:command("set", { how = how }))
    return c
  end

  local function kinds(c)
    local list = {}
    for i, kind in ipairs(assert(c:failures())) do
      list[i] = kind.kind .. " " .. kind.count
    end
    return table.concat(list, ", ")
  end

  local function problems(c)
    local list = {}
    for i, problem in ipairs(c:health()) do
      list[i] = ("%s %s %d"):format(problem.code, problem.severity, problem.count)
    end
    return table.concat(list, ", ")
  end

  local function correct(c) assert(c:command("set", {})) end

  describe("of a timer", function()
    it("is kept with its arguments, and a retry runs it with its original due time", function()
      local c <close> = start("broken", 3)
      local id = c:command "after"
      c:run(1)
      local item = c:failures("timer:work")[1]
      assert.same({ id, { n = 1 }, 1 }, { item.id, item.arguments, item.count })
      assert.matches("^fsm.lua:%d+: broken$", item.error)
      assert.equal("timer_failed warning 1", problems(c))
      assert.equal(1, c:retry("timer:work", id))
      c:run(1)
      assert.equal("timer:work 1", kinds(c))
      correct(c)
      assert.equal(1, c:retry("timer:work", id))
      assert.equal("not_found", select(2, c:retry("timer:work", id)).code)
      c:run(1)
      assert.same({ { item.due }, "", "" }, { c:query "runs", kinds(c), problems(c) })
    end)

    it("is one line for many timers, which count towards the size of the state", function()
      local c <close> = start "broken"
      local empty = c:status("n1").state_bytes
      c:command("after", { count = 1200 })
      c:run(5)
      assert.equal("timer:work 1200", kinds(c))
      assert.is_true(c:status("n1").state_bytes > empty + 1200 * 50)
      assert.equal(1200, c:retry "timer:work") -- It ends although each of them fails again.
      c:run(5)
      assert.equal(1200, c:dismiss "timer:work")
      assert.is_true(c:status("n1").state_bytes < empty + 2000)
    end)

    it(
      "is only the latest failure if the timer repeats, and a retry keeps its rhythm",
      function()
        local c <close> = start "broken"
        c:command "every"
        c:run(35)
        correct(c)
        c:run(10)
        local items = c:failures "timer:work"
        assert.same({ 1, 3 }, { #items, items[1].count })
        c:retry "timer:work"
        c:run(10)
        local due = items[1].due
        assert.same({ due + 10000, due, due + 20000 }, c:query "runs")
      end
    )

    it("still lists the earlier runs of a repeating timer after a retry", function()
      local c <close> = start "broken"
      local id = c:command "every"
      c:run(42)
      assert.equal(1, c:retry "timer:work")
      c:run(1)
      assert.equal(4, c:failures("timer:work")[1].count)
      correct(c)
      assert.equal(1, c:retry "timer:work")
      c:run(1)
      local item = c:failures("timer:work")[1]
      assert.same({ 1, 3 }, { #c:query "runs", item.count })
      assert.matches("^these runs never happened", item.error)
      assert.equal("conflict", select(2, c:retry("timer:work", id)).code)
      assert.equal(1, c:dismiss "timer:work")
      c:run(10)
      assert.same({ "", 2 }, { kinds(c), #c:query "runs" })
    end)

    it("is not lost if its timer repeats, and its retry is rejected for a while", function()
      local c <close> = start "broken"
      c:command "every"
      c:run(11)
      local due = c:failures("timer:work")[1].due
      c:command("set", { how = { code = "busy", status = 429 } })
      c:run(18)
      c:retry "timer:work"
      c:run(15)
      correct(c)
      c:run(60)
      assert.equal(due, c:query("runs")[1])
    end)

    it("keeps its due time if its timer repeats and is rejected for several periods", function()
      local c <close> = start()
      c:command "every"
      c:run(11)
      c:command("set", { how = { code = "busy", status = 429 } })
      c:run(38)
      correct(c)
      c:run(12)
      local runs = c:query "runs"
      assert.same({ runs[1], runs[1] + 10000, runs[1] + 50000 }, runs)
    end)

    it("is forgotten when the app cancels the timer", function()
      local c <close> = start "broken"
      local id = c:command "after"
      c:run(1)
      assert.is_false(c:command("cancel", { id = id }))
      assert.equal("", kinds(c))
    end)

    it("repeats while its command is missing, until its failure is dismissed", function()
      local c <close> = start()
      local dismissed = c:command "every"
      c:command "every"
      local renamed = APP:gsub("work%f[%W]", "other")
      assert(c:deploy({ ["fsm.lua"] = renamed }, { keep_data = true }))
      c:run(25)
      assert.same({ "timer:work 2", 2 }, { kinds(c), c:failures("timer:work")[1].count })
      assert.equal(1, c:dismiss("timer:work", dismissed))
      assert(c:deploy { ["fsm.lua"] = APP })
      assert.equal(1, c:dismiss "timer:work")
      c:run(10)
      assert.same({ 1, 1 }, { #c:query "runs", c:status("n1").timers.pending })
    end)

    for _, err in ipairs { { code = "bank_down", status = 422 }, { code = "not_found" } } do
      it(
        ("includes the rejection %s, which health offers to declare"):format(err.code),
        function()
          local c <close> = start(err)
          c:command "after"
          c:run(1)
          assert.equal("timer:work 1", kinds(c))
          assert.matches(
            ('add "%s" to fsm.expected_errors'):format(err.code),
            c:health()[1].text
          )
        end
      )
    end

    it("includes a rejection that means a mistake of the app", function()
      local c <close> = start "insert"
      c:command "after"
      c:run(1)
      assert.matches("^duplicate: ", c:failures()[1].error)
    end)

    it("has a message that is the same under every release of Lua", function()
      local c <close> = start "add"
      c:command "after"
      c:run(1)
      c:command("set", { how = "loop" })
      c:command "after"
      c:run(1)
      local items = c:failures "timer:work"
      assert.matches("attempt to call a number value here$", items[1].error)
      assert.matches("^it has taken too many steps", items[2].error)
    end)
  end)

  describe(
    "does not include work that meets a temporary error, or an expected error:",
    function()
      local BEGIN = {
        ["a timer"] = { "after" },
        ["a scheduled run"] = {
          "cron.set",
          { name = "a", cron = "0 0 * * *", command = "work" },
        },
        ["the on_end of a lease"] = { "leases.grant", { ttl_ms = 1 } },
      }
      for name, call in pairs(BEGIN) do
        local function begin(how)
          local c = start(how)
          if call[1] == "cron.set" then
            call[2].cron = os.date("!%S %M %H * * *", c:time() // 1000 + 2)
          end
          assert(c:command(table.unpack(call)))
          c:run(20)
          return c
        end

        local is_hook = call[1] == "leases.grant"
        it(
          name .. (is_hook and " is kept despite" or " ends with") .. " an expected error",
          function()
            local c <close> = begin { code = "already_paid" }
            if is_hook then return assert.equal("leases 1", kinds(c)) end
            assert.same({ "", "" }, { kinds(c), problems(c) })
            correct(c)
            c:run(70)
            assert.same({}, c:query "runs")
          end
        )

        it(name .. " waits, and then runs once", function()
          local c <close> = begin { code = "busy", status = 429 }
          assert.not_matches("warning", problems(c))
          c:run(180)
          assert.equal("", kinds(c))
          assert.matches("timer_failed warning", problems(c))
          correct(c)
          c:run(70)
          assert.same({ 1, "" }, { #c:query "runs", problems(c) })
        end)
      end
    end
  )

  it("is previewed with the warnings of a dismissal, and stays listed", function()
    local own = [[fsm.use("own", {
      init = function() return { "a", "b" } end,
      failures = {
        items = function(state) return state end,
        describe = function() return {} end,
        retry = function() end,
        dismiss = function(state, id)
          state[id] = nil
          return { warning = "a letter is lost" }
        end,
      },
    })
    return fsm]]
    shell.write(folder.path .. "/fsm.lua", (APP:gsub("return fsm", own)))
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    assert.same({ "a letter is lost" }, c:preview_dismissal("own", 2))
    assert.same({ "a letter is lost" }, c:preview_dismissal "own")
    assert.equal("own 2", kinds(c))
  end)

  it("of a queue does not include a job that ends with an expected error", function()
    local c <close> = start()
    for _, code in ipairs { "already_paid", "no_stock" } do
      c:command("jobs.push", {})
      local job = c:command("jobs.work", { actions = { "job" } }).calls[1]
      local answer = { key = job.key, token = job.token, error = { code = code } }
      assert(c:command("jobs.work", { answers = { answer } }))
    end
    assert.same({ "jobs 1", "no_stock" }, { kinds(c), c:failures()[1].error })
  end)

  describe("of a schedule", function()
    it("is its latest run, which a retry repeats", function()
      local c <close> = start "broken"
      c:command("cron.set", { name = "a", cron = "* * * * *", command = "work" })
      c:run(180)
      local item = c:failures("cron")[1]
      assert.same({ "a", 3 }, { item.id, item.count })
      correct(c)
      c:retry("cron", "a")
      c:run(0.1)
      assert.same({ { item.due }, "", "" }, { c:query "runs", kinds(c), problems(c) })
    end)

    it("keeps its arguments, and the count of the earlier runs if all runs matter", function()
      local c <close> = start "broken"
      local schedule = { name = "a", cron = "* * * * *", command = "work", missed = "all" }
      c:command("cron.set", schedule)
      c:run(180)
      schedule.arguments = { is_new = true }
      c:command("cron.set", schedule)
      c:retry("cron", "a")
      c:run(0.1)
      local item = c:failures("cron")[1]
      assert.same({ 3, { command = "work" } }, { item.count, item.arguments })
      correct(c)
      c:retry("cron", "a")
      c:run(0.1)
      assert.same({ { item.due }, 2 }, { c:query "runs", c:failures("cron")[1].count })
      assert.matches(
        "only the latest failed run was kept",
        select(2, c:retry("cron", "a")).message
      )
      assert.same({ 1, "" }, { c:dismiss("cron", "a"), problems(c) })
    end)

    it("is listed once if its run has exceeded a limit", function()
      local c <close> = start "loop"
      c:command("cron.set", { name = "a", cron = "* * * * *", command = "work" })
      c:run(60)
      assert.equal("timer:cron.run 1", kinds(c))
      correct(c)
      c:run(60)
      assert.equal("cron 1", kinds(c))
    end)

    it("may be a failed workflow, which a retry begins again", function()
      local c <close> = start { code = "no_stock" }
      local schedule = { name = "a", command = "flows.start", arguments = { name = "once" } }
      schedule.cron = os.date("!%S %M %H * * *", c:time() // 1000 + 2)
      assert(c:command("cron.set", schedule))
      c:run(10)
      assert.equal("cron 1", kinds(c))
      assert.matches("new idempotency keys", c:failures("cron")[1].warning)
      correct(c)
      c:retry "cron"
      c:run(10)
      assert.same({ 1, "", 1 }, { #c:query "runs", kinds(c), c:query("flows.counts").done })
    end)
  end)

  it("of workflows is not dismissed while they are suspended", function()
    local c <close> = start "broken"
    c:command("flows.start", { id = "1", name = "undone" })
    c:command("flows.start", { id = "2", name = "once" })
    assert.equal("flows 2", kinds(c))
    assert.matches(
      "workflow 1 is suspended while it ends",
      select(2, c:dismiss "flows").message
    )
    c:run(1)
    assert.equal("suspended", c:query("flows.get", { id = "2" }).status)
    assert.equal("cancelled", c:command("flows.cancel", { id = "2" }).status)
    correct(c)
    assert.equal(1, c:retry("flows", 1))
    c:run(1)
    assert.same({ 1, "" }, { #c:query "runs", kinds(c) })
  end)

  it("is changed on all pages, although an item of the first is rejected #extra", function()
    local c <close> = start "broken"
    c:command("flows.start", { id = "a", name = "undone" })
    for i = 1, 60 do
      c:command("flows.start", { id = "b" .. i, name = "overtaken" })
    end
    c:run(5)
    assert.equal("flows 61", kinds(c))
    assert.matches("workflow a is suspended", select(2, c:dismiss "flows").message)
    c:run(1)
    assert.equal("flows 1", kinds(c))
  end)

  it("is changed only by valid arguments", function()
    local c <close> = start "broken"
    c:command "after"
    c:run(1)
    for _, case in ipairs {
      { { kind = "timer:work" }, "either the `id` of an item, or `all`" },
      { { kind = "timer:work", id = 1, all = true }, "either the `id` of an item, or `all`" },
      { { kind = "timer:work", all = true, ids = {} }, "there is no argument `ids`" },
      { { kind = "timer:work", all = true, limit = 501 }, "from 1 to 500" },
      { { kind = "timer:work", id = "x" }, "must be the id of an item" },
      { { all = true }, "`kind` must be" },
      { 7, "must be a map" },
    } do
      assert.matches(
        case[2],
        select(2, c:command("$failures.dismiss", case[1])).message,
        1,
        true
      )
    end
    assert.equal("no_such_command", select(2, c:query("$failures.dismiss", {})).code)
    assert.equal("timer:work 1", kinds(c))
  end)
end)
