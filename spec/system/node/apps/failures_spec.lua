-- Background work that fails on real nodes, and `moonclave failures`.
local cluster = require "support.cluster"
local releases = require "support.compatibility.releases"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local APP = "spec/support/apps/failing"
local KINDS = { "cron", "flows", "jobs", "leases", "outbox", "timer:work" }

local function has(text, part) assert.matches(part, text, 1, true) end

-- Runs a command of the program on the cluster, and returns its output and exit code.
local function run(c, ...)
  local words = { ... }
  words[#words + 1] = "--addr=" .. c:address "n1"
  local code, output = cluster.moonclave(table.unpack(words))
  return output, code
end

local function kinds(c)
  local names = {}
  for name, count in run(c, "failures"):gmatch "\n(%S+) +(%d+)  " do
    names[#names + 1] = count == "1" and name or name .. " x" .. count
  end
  return table.concat(names, " ")
end

local function await_kinds(c, wanted)
  cluster.eventually("the failures are " .. wanted, function()
    local listed = kinds(c)
    return listed == wanted, listed
  end)
end

local function deploy(c, from, to)
  local copy = c.folder .. "/next"
  shell.must("rm -rf '%s' && cp -r %s '%s'", copy, APP, copy)
  shell.write(copy .. "/fsm.lua", (shell.read(APP .. "/fsm.lua"):gsub(from, to)))
  has(run(c, "deploy", copy, "--yes"), "deployed at index")
end

describe("background work that fails", function()
  cluster.it("survives a deploy, a restart and a restore, and a retry runs it once", function()
    local all = table.concat(KINDS, " ")
    local old <close> = cluster.started { nodes = 1, app = APP }
    assert.equal(200, old:http("n1", "POST", "/v1/command/begin", "{}").status)
    await_kinds(old, all)
    deploy(old, "An app in which", "A comment that has changed:")
    assert.equal(all, kinds(old))
    has(run(old, "health"), "`moonclave failures timer:work` shows why")
    old:kill "n1"
    old:start()
    await_kinds(old, all)
    run(old, "backup", old.folder .. "/backup")
    has(run(old, "export", old.folder .. "/export"), "not exported")

    local c <close> = cluster.started { nodes = 3, app = APP }
    run(c, "restore", old.folder .. "/backup", "--yes", "--release")
    await_kinds(c, all)
    local names = { "schedule", "workflow", "job", "lease", "letter", "timer" }
    for i, kind in ipairs(KINDS) do
      assert.matches("error .*the " .. names[i] .. " is broken", (run(c, "failures", kind)))
    end
    has(run(c, "failures", "timer:work"), 'arguments  { name = "timer" }')

    deploy(c, "IS_CORRECTED = false", "IS_CORRECTED = true")
    -- The job has one attempt, and may have been retried since the backup.
    has(run(c, "failures", "jobs", "--retry", "--all"), "send jobs.retry with its id")
    run(c, "repl", "-e", "jobs.retry { id = jobs.dead {}.jobs[1].id }")
    for _, kind in ipairs(KINDS) do
      assert.equal(0, select(2, run(c, "failures", kind, "--retry", "--all")))
    end
    local once = '{"job":1,"lease":1,"letter":1,"schedule":1,"timer":1,"workflow":1}'
    cluster.eventually("all work is done once", function()
      local done = c:http("n2", "GET", "/v1/query/done").body
      return done == once, done
    end)
    await_kinds(c, "")
    for _, kind in ipairs(KINDS) do
      has(run(c, "failures", kind, "--retry", "--all"), "retried: 0")
    end
    assert.equal(once, c:http("n1", "GET", "/v1/query/done").body)
  end)

  cluster.it("is dismissed only with confirmation, in the shell and in the REPL", function()
    local c <close> = cluster.started { nodes = 1, app = APP }
    c:http("n1", "POST", "/v1/command/begin", "{}")
    await_kinds(c, table.concat(KINDS, " "))
    has(run(c, "failures", "cron", "report", "--dismiss"), "add --yes to confirm")
    has(run(c, "failures", "cron", "--dismiss"), "give either the ids of the items, or --all")
    has(run(c, "failures", "timer:wrok", "--retry", "--all"), "there is no kind 'timer:wrok'")
    has(run(c, "failures", "flows", "--dismiss", "--all"), "0 items of flows, and leaves 1")
    has(
      run(c, "failures", "flows", "--dismiss", "--all", "--yes"),
      "give it up with flows.cancel"
    )
    c:http("n1", "POST", "/v1/command/flows.cancel", '{"id":"order-1"}')
    assert.not_matches("workflow", (run(c, "failures", "jobs", "--dismiss", "--all")))
    has(run(c, "failures", "work"), "write timer:work")
    local output, code = run(c, "failures", "cron", "other", "report", "--dismiss", "--yes")
    assert.equal(1, code)
    has(output, 'dismissed: 1\nnot dismissed: "the kind cron has no failed item other"')
    local input = 'failures("timer:work", 1, { dismiss = true, yes = true })'
    has(select(2, cluster.moonclave("repl", c:address "n1", "-e", input)), "dismissed: 1")
    for _, kind in ipairs { "jobs", "leases", "outbox" } do
      has(run(c, "failures", kind, "--dismiss", "--all", "--yes"), "dismissed: 1")
    end
    await_kinds(c, "")
    assert.not_matches("fix_app", (run(c, "health")))
  end)

  cluster.it(
    "is named by the deploy that leaves it, and by a dismissal that leaves it",
    function()
      local folder <close> = shell.folder()
      local app = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.invoice(flow, n)
        if n == 3 then flow:call("mail", n, { attempts = 1 }) end
      end
      function flows.define.bill(flow) flow:map("invoice", { 1, 2, 3 }) end
      return fsm]]
      shell.write(folder.path .. "/fsm.lua", app)
      shell.write(
        folder.path .. "/api.lua",
        'return { actions = { mail = function() error "x" end } }'
      )
      local c <close> = cluster.started { nodes = 1, app = folder.path }
      c:http("n1", "POST", "/v1/command/flows.start", '{"id":"w","name":"bill"}')
      await_kinds(c, "flows")
      shell.write(folder.path .. "/fsm.lua", app .. " -- A comment.")
      local report = run(c, "deploy", folder.path, "--yes"):gsub("%s+", " ")
      has(
        report,
        "does not resume 1 suspended workflow, because an action has no attempts left"
      )
      has(report, "moonclave failures flows --retry --all")
      has(run(c, "failures", "flows", "--dismiss", "--all", "--yes"), "(bill) with 3 children")
    end
  )

  cluster.it("is not all dismissed if the module of 1.2.0 would cancel a workflow", function()
    local folder <close> = shell.folder()
    if not releases.pin_modules("1.2.0", folder.path) then return pending "no history" end
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("flows", require "moonclave.workflows").define.order = function() error "a bug" end
      return fsm]]
    )
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    c:http("n1", "POST", "/v1/command/flows.start", '{"id":"w","name":"order"}')
    has(run(c, "failures", "flows", "--dismiss", "--all", "--yes"), "an older workflows module")
    assert.not_matches("cancel", c:http("n1", "GET", "/v1/query/flows.get?id=w").body)
    assert.matches('"w": ".*a bug.*cancels it', (run(c, "failures", "flows", "w", "--dismiss")))
  end)

  cluster.it("asks before a retry restarts a schedule's workflow #extra", function()
    local folder <close> = shell.folder()
    local app = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
      function flows.define.bill() error { code = "declined" } end
      return fsm]]
    shell.write(folder.path .. "/fsm.lua", app)
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    local schedule =
      '{"name":"a","cron":"* * * * * *","command":"flows.start","arguments":{"name":"bill"}}'
    assert.equal(200, c:http("n1", "POST", "/v1/command/cron.set", schedule).status)
    await_kinds(c, "cron")
    has(run(c, "failures", "cron"), "a retry starts the workflow again")
    for _, which in ipairs { "a", "--all" } do
      assert.matches(
        "listed calls are dismissed.*add %-%-yes",
        (run(c, "failures", "cron", which, "--retry"))
      )
    end
    has(run(c, "failures", "cron", "other", "--retry"), "no failed item other")
    shell.write(folder.path .. "/fsm.lua", app .. " -- changed")
    local report = run(c, "deploy", folder.path, "--dry-run")
    has(report, "Read `moonclave failures cron` before you retry")
    assert.not_matches("--retry --all", report, 1, true)
    has(run(c, "failures", "cron", "a", "--retry", "--yes"), "retried: 1")
  end)

  cluster.it("warns that a restarted workflow does not receive its signals again", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
      function flows.define.order(flow, order)
        flow:command("flows.signal", { id = flow.id, name = "paid" })
        flow:wait("paid", 100)
        flow:child("order", order, { id = flow.id }) -- This fails, because the id is in use.
      end
      return fsm]]
    )
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    for _, name in ipairs { "a", "b" } do
      local schedule = ('{"name":"%s","cron":"* * * * * *","command":"flows.start",'):format(
        name
      ) .. '"arguments":{"name":"order","input":{}}}'
      assert.equal(200, c:http("n1", "POST", "/v1/command/cron.set", schedule).status)
    end
    cluster.eventually(
      "each schedule has a failed run",
      function() return run(c, "failures", "cron"):find "2 of 2 shown" end
    )

    local warning = "that its children had received, must be sent again"
    local question = run(c, "failures", "cron", "--all", "--retry")
    has(question, "add --yes")
    assert.equal(1, select(2, question:gsub(warning, "")))
    has(run(c, "failures", "flows", "--all", "--retry"), warning)

    has(run(c, "failures", "cron", "a", "--retry", "--yes"), warning)
    local output = run(c, "failures", "cron", "b", "--retry", "--yes", "--json")
    has(require "moonclave.json".decode(output).warnings[1], warning)
  end)

  cluster.it("shows the warnings of an app's own module before it asks", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("own", {
        init = function() return { 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12 } end,
        failures = {
          items = function(state) return state end,
          describe = function(_, id)
            return { error = "the workflow x has failed: y", warning = id == 2 and "it\27 costs" }
          end,
          retry = function() end,
          dismiss = function(_, id) return { warning = "letter " .. id .. " is lost" } end,
        },
      })
      return fsm]]
    )
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    has(run(c, "failures", "own", "1", "--retry"), "retried: 1")
    for _, which in ipairs { "2", "--all" } do
      local output = run(c, "failures", "own", which, "--retry")
      assert.matches('Warning: "it\\%w+ costs".*add %-%-yes', output)
    end
    has(run(c, "failures", "own", "3", "--dismiss"), "Warning: letter 3 is lost")
    has(run(c, "failures", "own", "--all", "--dismiss"), "to see 2 more warnings")
  end)

  cluster.it("is retried in smaller batches if one exceeds the limit of steps", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("slow", {
        init = function() return { a = 1, b = 2, c = 3, d = 4, e = 5 } end,
        failures = {
          items = function(state) return state end,
          describe = function() return {} end,
          retry = function(state, id) for _ = 1, 400000 do end state[id] = nil end,
          dismiss = function() end,
        },
      })
      return fsm]]
    )
    local flags = { "--command-steps-max=1000000" }
    local c <close> = cluster.started { nodes = 1, app = folder.path, flags = flags }
    assert.equal(
      500,
      c:http("n1", "POST", "/v1/failures/retry", '{"kind":"slow","all":true}').status
    )
    has(run(c, "failures", "slow", "--retry", "--all"), "retried: 5")
  end)

  cluster.it("is available over HTTP, and only to operators", function()
    cluster.in_folder(function(folder)
      local file = folder .. "/secret"
      cluster.write_file(file, secret.make() .. "\n")
      shell.must("chmod 600 '%s'", file)
      local c <close> =
        cluster.new { nodes = 1, app = APP, flags = { "--secret-file=" .. file } }
      local function ask(role, ...)
        c.headers = { authorization = "Bearer " .. secret.token(file, role, role, 4102444800) }
        return ... and c:http("n1", ...)
      end
      ask "admin"
      c:start()
      ask("write", "POST", "/v1/command/begin", "{}")
      cluster.eventually(
        "the timer has failed",
        function()
          return ask("operate", "GET", "/v1/failures?kind=timer:work").body:find '"name":"timer"'
        end
      )
      local item = '{"kind":"timer:work","id":1}'
      for _, path in ipairs { "/v1/failures/dismiss", "/v1/command/%24failures.dismiss" } do
        assert.equal(403, ask("write", "POST", path, item).status)
      end
      assert.equal(403, ask("write", "GET", "/v1/failures").status)
      assert.equal(403, ask("write", "GET", "/v1/query/%24failures").status)
      assert.equal(500, ask("write", "POST", "/run", '{"name":"$failures.dismiss"}').status)
      has(c:log "n1", "only an operator can")
      assert.equal(
        '{"count":1,"rejected":[]}',
        ask("operate", "POST", "/v1/failures/dismiss", item).body
      )
      assert.equal(404, ask("operate", "POST", "/v1/failures/retry", item).status)
    end)
  end)
end)
