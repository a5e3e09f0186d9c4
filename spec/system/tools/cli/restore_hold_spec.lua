-- After a restore or a recovery, actions, tasks, external workers and the timeouts of workflows
-- wait for `moonclave restore --release`.
local cluster = require "support.cluster"
local expect = require "support.expect"
local folders = require "moonclave.folders"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local FLAGS_AT, WORK_HELD = 3, 32 -- in the encoding of a log entry

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local jobs = fsm.use("jobs", require "moonclave.queue", { action = "pay" })
function fsm.commands.order(_, _, ctx) ctx.every(100, "due") end
function fsm.commands.due(state)
  if state.is_open then jobs.push { body = 1 } end
end
function fsm.commands.push() jobs.push { body = 1 } end
return fsm]]
local API = [[
return {
  tasks = { note = function() log "the task runs" end },
  actions = { pay = function() log "the action pays" end },
}]]
local OUTSIDE = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.order(flow) flow:call "pay" end
fsm.use("jobs", require "moonclave.queue")
fsm.use("quota", require "moonclave.limiter")
return fsm]]
local NESTED = [[
local fsm = require "moonclave.fsm" { version = 1 }
local jobs = fsm.use("jobs", require "moonclave.queue")
function fsm.commands.claim() return jobs.take { lease_ms = 3600000 } end
function fsm.commands.batch(_, command) return jobs.work(command) end
return fsm]]
local SWEEPER = [[
local fsm = require "moonclave.fsm" { version = 1 }
local jobs = fsm.use("jobs", require "moonclave.queue")
function fsm.commands.fill(_, _, ctx)
  jobs.push { body = 1 }
  ctx.every(1, "sweep")
end
function fsm.commands.sweep(state, _, ctx)
  if ctx.epoch > 0 and moonclave.try(jobs.take, {}) then state.has_taken = true end
end
function fsm.queries.has_taken(state) return state.has_taken or false end
return fsm]]
local SHOP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local jobs = fsm.use("jobs", require "moonclave.queue")
function fsm.init() return { orders = {} } end
function flows.define.checkout(flow, order)
  local is_shipped = flow:wait("shipped", order.wait_ms)
  flow:command("settle", { id = flow.id, status = is_shipped and "shipped" or "refunded" })
end
function fsm.commands.settle(state, order) state.orders[order.id] = order.status end
function fsm.commands.buy(state, order, ctx)
  state.orders[order.id] = "new"
  flows.start { name = "checkout", id = order.id, input = order }
  ctx.after(order.wait_ms, "remind", order)
end
function fsm.commands.remind(state, order)
  state.reminded = order.address
  jobs.push { body = order.id }
end
function fsm.queries.orders(state) return state.orders end
return fsm]]

local old_commit
for _, release in ipairs(releases.list()) do
  if release.version == "1.1.0" then old_commit = release.commit end
end

describe("the hold after a restore", function()
  local folder, backup, c

  local function run_with(program, ...)
    local words, addresses = { ... }, {}
    for _, name in ipairs(c.names) do
      if not c.nodes[name].process.exited then table.insert(addresses, c:address(name)) end
    end
    table.insert(words, "--addr=" .. table.concat(addresses, ","))
    return cluster.execute(program, words)
  end
  local function run(...) return run_with(cluster.program, ...) end
  local function must(...) return (expect.exit(0, run(...))) end
  local function status() return json.decode(c:status(c:leader())) end

  local function count(text)
    local total = 0
    for _, name in ipairs(c.names) do
      total = total + select(2, c:log(name):gsub(text, ""))
    end
    return total
  end

  -- Without a hold, a ready leader starts its tasks as soon as the API has loaded.
  local function expect_held()
    cluster.eventually("the app has loaded", function()
      local now = status()
      return now.ready and not now.workers.loading and now.workers.serving > 0
    end)
    assert.matches("external workers are held", expect.exit(1, run "health"))
    assert.same({ true, 0 }, { status().work_held, #status().tasks })
    assert.same({ 0, 0 }, { count "the task runs", count "the action pays" })
  end

  local function expect_payment()
    cluster.eventually("a payment", function() return count "the action pays" > 0 end)
    assert.is_false(status().work_held)
  end

  local function start_empty(options)
    options.app = false
    c = cluster.new(options)
    c:launch()
    c:leader()
  end

  -- The backup has an open job, and a timer that is due. Without workers, the job cannot run.
  setup(function()
    folder = cluster.folder()
    backup = folder .. "/backup"
    shell.write_files(folder .. "/app", { ["fsm.lua"] = FSM, ["api.lua"] = API })
    if programs.has_commit(old_commit) then programs.of_commit(old_commit) end
    cluster.run(function()
      local flags = { "--api-workers=0", "--initial-level=6" } -- 1.1.0 reads this backup too.
      c = cluster.started { nodes = 1, app = folder .. "/app", flags = flags }
      must("repl", "-e", "push {}", "-e", "order {}")
      must("backup", backup)
      cluster.sleep(100)
      c:close()
    end)
  end)
  after_each(function()
    cluster.run(function() c:close() end)
  end)
  teardown(function() shell.remove(folder) end)

  cluster.it(
    "outlasts a failover, a deploy, a restart and a recovery, until its release",
    function()
      start_empty { nodes = 3 }
      local text = must("restore", backup, "--yes")
      assert.not_matches("gets a new idempotency key", text)
      assert.matches("\nhold: [^\n]*external workers will wait", text)
      assert.matches("\nheld: [^\n]*restore %-%-release", text)
      expect_held()

      must("member", "transfer")
      expect_held()
      shell.write_files(folder .. "/next", { ["fsm.lua"] = FSM, ["api.lua"] = API .. "\n" })
      must("deploy", folder .. "/next", "--yes", "--force")
      expect_held()

      local survivor = c:leader()
      c:kill "n1"
      c:kill("n2", "n3")
      local data = c.nodes[survivor].data
      expect.exit(0, cluster.moonclave("repair", "recover", data, "--yes", "--id", survivor))
      c:start(survivor)
      expect_held()

      assert.matches(
        "%-%-dry%-run needs FILE",
        expect.exit(2, run("restore", "--release", "--dry-run"))
      )
      must("restore", "--release")
      expect_payment()
      must("restore", "--release")
    end
  )

  cluster.it("passes to the members that replace all earlier ones", function()
    start_empty { nodes = 1 }
    must("restore", backup, "--yes")
    c:join("n2", "n1")
    cluster.eventually("n2 is ready", function() return c:ready "n2" end)
    c:wait_for_members("n1", "n1 voter, n2 learner")
    must("member", "set-voters", "n2", "--yes")
    must("member", "remove", "n1", "--yes")
    cluster.wait(c.nodes.n1.process)
    expect_held()
  end)

  cluster.it("ends at once with --release, and begins again with the next restore", function()
    start_empty { nodes = 1 }
    local text = must("restore", backup, "--yes", "--release")
    assert.matches("will act on the restored state at once", text)
    assert.not_matches("\nh[eo]ld:", text)
    expect_payment()

    -- A restore that fails must not stop the running app.
    local response = c:http("n1", "POST", "/v1/admin/restore", '["commit", 999]')
    assert.equal(404, response.status, response.body)
    assert.is_false(status().work_held)

    assert.is_true(
      json.decode(must("restore", backup, "--yes", "--json"):match "\n?({.*})").held
    )
    assert.equal(200, c:http("n1", "POST", "/v1/admin/restore", '["release"]').status)
    assert.is_false(status().work_held)
  end)

  cluster.it("does not apply to an app without actions or tasks", function()
    c = cluster.started { nodes = 1 }
    local function restore_plain()
      assert.not_matches("\nh[eo]ld:", must("restore", folder .. "/plain", "--yes"))
      assert.is_false(status().work_held)
    end
    must("backup", folder .. "/plain")
    local members_index = status().configuration_index
    restore_plain()
    assert.equal(assert(members_index), status().configuration_index)

    must("restore", backup, "--yes")
    expect_held()
    restore_plain()
  end)

  cluster.it("covers the app's own commands that take work, also in a replay", function()
    shell.write_files(folder .. "/nested", { ["fsm.lua"] = NESTED })
    c = cluster.started { nodes = 1, app = folder .. "/nested" }
    local function send(command, arguments)
      local path, headers = "/v1/command/" .. command, { ["Idempotency-Key"] = command }
      local response = c:http("n1", "POST", path, json.encode(arguments), { headers = headers })
      return response.status, json.decode(response.body)
    end
    must("repl", "-e", "jobs.push { body = 1 }", "-e", "jobs.push { body = 2 }")
    must("backup", folder .. "/nested.backup")
    local preview = must("restore", folder .. "/nested.backup", "--yes")
    assert.matches("workers: [^\n]*from jobs is held only from level 7", preview)

    local work = { actions = { "job" } }
    for _, command in ipairs { "claim", "batch" } do
      local code, err = send(command, work)
      assert.equal(503, code)
      assert.matches("unavailable.*restore %-%-release", json.encode(err))
    end
    must("repl", "-e", "batch { take = 0 }")

    must("restore", "--release")
    c:kill "n1"
    c:start "n1"
    c:leader()
    assert.equal(1, select(2, send("claim", work)).body)
    assert.equal(2, select(2, send("batch", work)).calls[1].input)
  end)

  local function recover(name)
    c:kill(name)
    local text =
      expect.exit(0, cluster.moonclave("repair", "recover", c.nodes[name].data, "--yes"))
    c:start(name)
    c:leader()
    return text
  end

  cluster.it("begins with a recovery, and outlasts a join, a restart and a restore", function()
    c = cluster.started { nodes = 2, app = folder .. "/app", flags = { "--api-workers=0" } }
    must("repl", "-e", "push {}")
    cluster.eventually(
      "n1 has the job",
      function() return json.decode(c:status "n1").applied_index >= status().applied_index end
    )
    c:kill("n1", "n2")
    local text =
      expect.exit(0, cluster.moonclave("repair", "recover", c.nodes.n1.data, "--yes"))
    assert.matches("\n  held .* restore %-%-release %-%-addr", text)
    c.flags = {}
    c:start "n1"
    expect_held()

    must("snapshot", "--wait")
    c:join("n3", "n1")
    c:wait_for_members("n1", "n1 voter, n3 learner")
    c:kill "n1"
    c:start "n1"
    expect_held()
    must("restore", backup, "--yes")
    expect_held()
    must("restore", "--release")
    expect_payment()
  end)

  cluster.it("does not follow the recovery of an app without work", function()
    c = cluster.started { nodes = 2 }
    c:kill "n2"
    recover "n1"
    cluster.eventually("nothing is held", function() return status().work_held == false end)
    must("deploy", folder .. "/app", "--yes", "--force")
    must("repl", "-e", "push {}")
    expect_payment()
  end)

  cluster.it("marks every kind of log entry, so that no timer takes work", function()
    shell.write_files(folder .. "/sweeper", { ["fsm.lua"] = SWEEPER })
    c = cluster.started { nodes = 1, app = folder .. "/sweeper" }
    must("repl", "-e", "fill {}")
    must("backup", folder .. "/sweeper.backup")
    c:close()

    -- This cluster has no level until the restore is applied.
    start_empty { nodes = 2 }
    local restored = json.decode(
      must("restore", folder .. "/sweeper.backup", "--yes", "--json"):match "\n?({.*})"
    ).index
    must("member", "label", "n1", "rack=a")
    must("member", "transfer")
    must("config", "set", "session_timeout_ms=99000", "--experimental")
    c:kill "n2"
    recover "n1"
    c:kill "n1"
    c:start "n1"
    c:leader()
    assert.equal("false\n", must("repl", "-e", "has_taken {}"))
    c:kill "n1"

    local data <close>, types, unmarked = folders.open(c.nodes.n1.data), {}, {}
    data:entries(restored + 1, data:about().last_entry, function(entry)
      types[entry.type] = true
      if entry.bytes:byte(FLAGS_AT) & WORK_HELD == 0 then table.insert(unmarked, entry.type) end
    end, false, true)
    assert.same({}, unmarked)
    assert.is_true(types.noop and types.configuration and types.settings)
  end)

  -- Returns the path of a backup with two orders, whose timeouts and reminders are due in an hour.
  local function back_up_shop(program)
    shell.write_files(folder .. "/shop", { ["fsm.lua"] = SHOP })
    c = cluster.started {
      nodes = 1,
      app = folder .. "/shop",
      wrap = function(_, _, _, arguments) return program, arguments end,
    }
    for _, id in ipairs { "a", "b" } do
      local order = { id = id, wait_ms = 3600000, address = "ann@example.com" }
      assert.equal(200, c:http("n1", "POST", "/v1/command/buy", json.encode(order)).status)
    end
    local path = folder .. "/shop.backup"
    os.remove(path)
    expect.exit(0, run_with(program, "backup", path))
    c:close()
    return path
  end

  local function start_later()
    c = cluster.new { nodes = 1, app = false, wrap = shim.wrap }
    shim.set(c, "n1", { clock_ms = 7200000 })
    c:launch()
    c:leader()
  end

  local function expect_only_b_refunded()
    must("repl", "-e", 'flows.signal { id = "a", name = "shipped" }')
    local function orders()
      return json.decode(c:http("n1", "POST", "/v1/query/orders", "{}").body)
    end
    assert.same({ a = "shipped", b = "new" }, orders())
    -- The app's timers read the state, so the release stops for their jobs.
    must("restore", "--release", "--force")
    cluster.eventually("b times out", function() return orders().b == "refunded" end)
    assert.equal("shipped", orders().a)
  end

  cluster.it("lets no workflow time out, and previews the app's own timers", function()
    local path = back_up_shop(cluster.program)
    start_later()
    local text = must("restore", path, "--yes")
    assert.matches("timeouts: 2 sleeps or timeouts of flows %(2 overdue%) will wait", text)
    assert.matches("2 timers of remind changed this:\n +%+ reminded +<text #%d>\n", text)
    assert.matches("jobs.counts%(%).pushed +0 %-> 2", text)
    assert.not_matches("example.com", text)
    assert.not_matches("fix_app", expect.exit(1, run "health"))
    expect_only_b_refunded()
  end)

  cluster.it("does not change what a command does at level 6, which 1.1.0 also runs", function()
    shell.write_files(folder .. "/nested", { ["fsm.lua"] = NESTED })
    c =
      cluster.started { nodes = 1, app = folder .. "/nested", flags = { "--initial-level=6" } }
    must("backup", folder .. "/level6.backup")
    must("restore", folder .. "/level6.backup", "--yes")
    assert.is_true(status().work_held)
    must("repl", "-e", "claim {}")
  end)

  if not programs.has_commit(old_commit) then
    return pending "with 1.1.0: git lacks that release; use a full clone"
  end

  cluster.it("also follows a restore by the program of 1.1.0", function()
    start_empty { nodes = 1, flags = { "--initial-level=6" } }
    expect.exit(0, run_with(programs.of_commit(old_commit), "restore", backup, "--yes"))
    expect_held()
  end)

  cluster.it("needs --app for the timeouts of an older workflows module", function()
    local path = back_up_shop(programs.of_commit(old_commit))
    start_later()
    assert.matches(
      "nothing was sent: 2 sleeps.*add %-%-app",
      expect.exit(1, run("restore", path, "--yes"))
    )
    must("restore", path, "--yes", "--app", folder .. "/shop")
    expect_only_b_refunded()
  end)

  cluster.it("covers an app of 1.1.0 that has only external workers", function()
    local old = programs.of_commit(old_commit)
    shell.write_files(folder .. "/outside", { ["fsm.lua"] = OUTSIDE })
    c = cluster.started {
      nodes = 1,
      app = folder .. "/outside",
      wrap = function(_, _, _, arguments) return old, arguments end,
    }
    local function send(name, command, arguments)
      local response = c:http(name, "POST", "/v1/command/" .. command, json.encode(arguments))
      return response.status, json.decode(response.body)
    end
    for n = 1, 2 do
      send("n1", "jobs.push", { body = n })
    end
    send("n1", "flows.start", { name = "order", id = "o" })
    local _, begun = send("n1", "jobs.work", { actions = { "job" }, lease_ms = 3600000 })
    expect.exit(0, run_with(old, "backup", folder .. "/outside.backup"))
    c:close()

    start_empty { nodes = 2 }
    local text = must("restore", folder .. "/outside.backup", "--yes")
    assert.matches("takes work from flows, jobs is held.*\nhold: .*\nheld: ", text)
    local TAKERS = {
      ["jobs.take"] = { lease_ms = 9000 },
      ["jobs.work"] = { actions = { "job" } },
      ["flows.work"] = { actions = { "pay" }, take = 5 },
    }
    for _ = 1, 2 do
      for command, arguments in pairs(TAKERS) do
        for _, name in ipairs(c.names) do
          cluster.eventually(command .. " is rejected", function()
            local code, err = send(name, command, arguments)
            assert.equal(503, code)
            return json.encode(err):find "restore %-%-release", json.encode(err)
          end)
        end
      end
      must("member", "transfer")
    end

    -- Neither an outcome nor another module's `take` is held.
    local answer = { key = begun.calls[1].key, token = begun.calls[1].token, result = true }
    local code, reply = send(c:leader(), "jobs.work", { answers = { answer }, take = 0 })
    assert.same({ 200, {} }, { code, reply.rejected })
    assert.equal(200, (send(c:leader(), "quota.take", { name = "ann", limit = 5 })))

    must("restore", "--release")
    assert.equal(2, select(2, send(c:leader(), "jobs.take", TAKERS["jobs.take"])).body)
    assert.equal(1, #select(2, send(c:leader(), "flows.work", TAKERS["flows.work"])).calls)
  end)

  cluster.it("is not promised beside a member of 1.1.0", function()
    start_empty {
      nodes = 2,
      wrap = function(_, name, program, arguments)
        return name == "n2" and programs.of_commit(old_commit) or program, arguments
      end,
    }
    local text = expect.exit(1, run("restore", backup, "--yes"))
    assert.matches("nothing was sent: the release on n2 would let", text)
    assert.not_matches("\nh[eo]ld:", text)
    assert.not_matches("\nh[eo]ld:", must("restore", backup, "--yes", "--release"))
    cluster.eventually("a payment", function() return count "the action pays" > 0 end)
  end)
end)
