-- New nodes that have a secret, or no app, wait for `deploy --first` or `restore`.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local moonclave = require "moonclave"
local readers = require "moonclave.cli.backups.reader"
local screens = require "support.clients.screen"
local shell = require "support.shell"
local uv = require "luv"

local FAST = { "--heartbeat-ms=30", "--election-timeout-ms=400", "--policy-interval-ms=50" }
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init(config) return { greeting = assert(config.%s, "a setting is missing") } end
function fsm.queries.greeting(state) return state.greeting end
return fsm
]]

local function await_waiting(c, ...)
  for _, name in ipairs(select("#", ...) > 0 and { ... } or c.names) do
    cluster.eventually(
      name .. " waits",
      function() return (c:status(name) or ""):find '"waiting":true', c:log(name) end
    )
  end
end

-- Runs a command against n1, checks its exit code, and returns its output.
local function run(c, code, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return (expect.exit(code, cluster.moonclave(table.unpack(words))))
end

describe("a cluster without an app", function()
  cluster.it("answers 503, and every command that needs data fails", function()
    local c <close> = cluster.new { nodes = 1, app = false, flags = FAST }
    c:launch()
    await_waiting(c)
    assert.equal(200, c:http("n1", "GET", "/healthz").status)
    for _, path in ipairs { "/readyz", "/readyz/voter", "/v1/health" } do
      assert.equal(503, c:http("n1", "GET", path).status, path)
    end
    for _, path in ipairs { "/kv/a", "/v1/command/put", "/v1/query/get" } do
      local response = c:http("n1", "POST", path, "{}")
      assert.equal(503, response.status, path)
      assert.matches("waiting for its first app", response.body)
    end
    assert.matches("^unavailable: no app yet: .*restore.*deploy %-%-first", run(c, 3, "health"))
    local output = c.folder .. "/output"
    for _, words in ipairs {
      { "deploy", "examples/kv", "--yes" },
      { "rollback", "--yes" },
      { "exec", "-e", "return 1", "--yes" },
      { "export", output },
      { "import", "/dev/null", "--yes" },
      { "purge" },
      { "backup", output },
      { "backup", "--follow", c.folder .. "/archive" },
    } do
      assert.matches("no app.*restore.*deploy %-%-first", run(c, 1, table.unpack(words)))
    end
    for _, words in ipairs { { "repl", "-e", "state" }, { "failures", "--timeout=1" } } do
      assert.matches("waiting for its first app", run(c, 1, table.unpack(words)))
    end
    assert.is_nil(uv.fs_stat(output))
    assert.equal("lock\n", shell.must("ls '%s/archive'", c.folder))
  end)

  cluster.it("waits after a failed init, and takes the config of the next leader", function()
    local c <close> = cluster.new { nodes = 1, app = false, flags = { table.unpack(FAST) } }
    local app, config = c.folder .. "/app.lua", c.folder .. "/node.lua"
    cluster.write_file(app, APP:format "greeting")
    cluster.write_file(config, "return { session_timeout_ms = 50000 }")
    table.insert(c.flags, "--config=" .. config)
    c:launch()
    await_waiting(c)
    assert.matches("a setting is missing", run(c, 1, "deploy", app, "--first", "--yes"))
    local set = { "config", "set", "command_steps_max=20000000", "--timeout=1" }
    assert.matches("restart the nodes with it", run(c, 1, table.unpack(set)))
    c:kill "n1"
    cluster.write_file(
      config,
      'return { session_timeout_ms = 70000, app_config = { greeting = "hi" } }'
    )
    c:launch()
    await_waiting(c)
    run(c, 0, "deploy", app, "--first", "--dry-run")
    local misspelt = c.folder .. "/misspelt.lua"
    cluster.write_file(misspelt, (APP:format("greeting"):gsub("return state", "return stat")))
    assert.matches("nothing was sent.*stat", run(c, 1, "deploy", misspelt, "--first", "--yes"))
    assert.matches("deployed at index", run(c, 0, "deploy", app, "--first", "--yes"))
    assert.matches("has an app already", run(c, 1, "deploy", app, "--first", "--yes"))
    for _, has_snapshot in ipairs { false, true } do
      if has_snapshot then run(c, 0, "snapshot") end
      c:kill "n1"
      cluster.write_file(config, "return {}")
      c:start()
      assert.equal('"hi"', c:http("n1", "GET", "/v1/query/greeting").body)
      assert.matches("70s", run(c, 0, "config", "get", "session_timeout_ms"))
    end
  end)

  cluster.it("says what it lacks in `health` and in the REPL, and names a restore", function()
    local c <close> = cluster.new { nodes = 1, app = false, flags = FAST }
    c:launch()
    await_waiting(c)
    assert.matches("\nremedy: restore_or_deploy%. ", run(c, 3, "health"))
    local text = run(c, 1, "repl", "-e", 'get { key = "a" }')
    assert.matches("no app.*restore.*deploy %-%-first", text)

    local old <close> = cluster.started { nodes = 1, flags = FAST }
    run(old, 0, "backup", old.folder .. "/backup")
    local reader <close> = readers.new()
    local data, origin =
      reader:feed(cluster.read_file(old.folder .. "/backup")), reader:origin()
    local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
    local id = assert(client:admin("restore", { "begin", 1, origin.cluster, origin.meta })).id
    assert(client:admin("restore", { "chunk", id, 0, data:sub(1, 10) }))
    assert.matches("restore has begun.*10 bytes.*restore %-%-abort", run(c, 3, "health"))
    run(c, 0, "restore", "--abort")
    assert.matches("waiting for `moonclave restore`", run(c, 3, "health"))
  end)

  cluster.it("keeps an app that is deployed while a restore asks for confirmation", function()
    local c <close> = cluster.new { nodes = 1, app = false, flags = FAST }
    c:launch()
    local old <close> = cluster.started { nodes = 1, flags = FAST }
    local backup = old.folder .. "/backup"
    run(old, 0, "backup", backup)
    await_waiting(c)
    local script = '"$0" restore "$1" --addr "$2"; echo "exit code $?"; read -r _'
    local screen <close> = screens.open(
      { "sh", "-c", script, cluster.program, backup, c:address "n1" },
      { columns = 250, rows = 50 }
    )
    screen:expect "continue%?"
    run(c, 0, "deploy", "examples/kv", "--first", "--yes")
    run(c, 0, "repl", "-e", 'put { key = "a", value = "kept" }')
    screen:type "y\n"
    assert.matches("has got an app since.*exit code 1", screen:expect "exit code %d")
    assert.matches("kept", run(c, 0, "repl", "-e", 'get { key = "a" }'))
    run(c, 0, "restore", backup, "--yes")
  end)

  cluster.it("ends the archiver of the lost cluster that had its addresses", function()
    local c <close> = cluster.started { nodes = 1, flags = FAST }
    local archiver = cluster.process(
      cluster.program,
      { "backup", "--follow", c.folder .. "/archive", "--addr", c:address "n1" },
      { log = c.folder .. "/archiver.log" }
    )
    local stopper = { __close = function() cluster.signal(archiver, "sigkill") end }
    local _ <close> = setmetatable({}, stopper)
    local function await_output(pattern)
      cluster.eventually("the archiver prints " .. pattern, function()
        local text = cluster.read_file(archiver.log)
        return text:find(pattern), text
      end)
    end
    await_output "snapshot at"
    c:kill "n1"
    cluster.remove(c.nodes.n1.data)
    c.app = false
    c:launch()
    await_output "is the archive of cluster %x+, .* now belong to cluster %x+.* new archive"
    assert.equal(1, (cluster.wait(archiver)))
  end)

  -- A node that is cut off from the others still waits after they have got their app.
  cluster.it("does not keep `backup` from trying the next address", function()
    local c <close> = cluster.new { nodes = 1, app = false, flags = FAST }
    c:launch()
    local other <close> = cluster.started { nodes = 1, flags = FAST }
    await_waiting(c)
    local both = "--addr=" .. c:address "n1" .. "," .. other:address "n1"
    local text = expect.exit(0, cluster.moonclave("backup", c.folder .. "/backup", both))
    assert.matches("warning: " .. c:address "n1" .. " gave no backup", text, 1, true)
  end)

  cluster.it("takes none from `start` if it has a secret, but accepts a token's", function()
    local c <close> = cluster.new { nodes = 1 }
    local secret = c.folder .. "/secret"
    shell.must("umask 077 && '%s' secret >'%s'", cluster.program, secret)
    c.flags = { "--secret-file=" .. secret, "--insecure", "--force", table.unpack(FAST) }
    local _, token = cluster.moonclave("token", "--name=me", "--role=admin", c.flags[1])
    token = token:match "%S+"
    c.headers = { authorization = "Bearer " .. token }
    c:launch()
    await_waiting(c)
    assert.equal(503, c:http("n1", "PUT", "/kv/a", "1").status)
    assert.matches(("`moonclave deploy %s --first`"):format(c.app), c:log "n1", 1, true)
    local words = { "MOONCLAVE_TOKEN=" .. token, cluster.program, "deploy", "examples/kv" }
    table.move({ "--first", "--yes", "--addr", c:address "n1" }, 1, 4, #words + 1, words)
    expect.exit(0, cluster.execute("env", words))
    cluster.eventually("n1 is ready", function() return c:ready "n1" end)
    assert.equal(200, c:http("n1", "PUT", "/kv/a", "1").status)

    -- A wrong folder is empty at the first start, but not at the second.
    local right, wrong = c.nodes.n1.data, c.folder .. "/wrong"
    c.nodes.n1.data = wrong
    for _ = 1, 2 do
      c:kill "n1"
      c:launch()
      await_waiting(c)
      assert.equal(503, c:http("n1", "GET", "/kv/a").status)
    end
    assert.matches(uv.fs_realpath(wrong) .. " is the right folder", c:log "n1", 1, true)

    c:kill "n1"
    c.nodes.n1.data = right
    assert.equal("1", c:start():http("n1", "GET", "/kv/a").body)
  end)

  cluster.it("names the peers that keep `deploy --first` waiting", function()
    local c <close> = cluster.new { app = false, flags = FAST }
    c:launch "n1"
    cluster.eventually("n1 responds", function() return c:status "n1" end)
    local missing = ("n2 at %s cannot be reached"):format(c:address "n2")
    local text = run(c, 1, "deploy", "examples/kv", "--first", "--yes", "--timeout=1")
    local failure = assert(text:match "nothing was sent: .*", text)
    assert.matches(missing, failure, 1, true)
    assert.matches(("n3 at %s cannot be reached"):format(c:address "n3"), failure, 1, true)

    local log, output = c.folder .. "/deploy.log", c.folder .. "/deploy.json"
    local script = 'exec "$0" deploy examples/kv --first --yes --json --addr "$1" >"$2"'
    local words = { "-c", script, cluster.program, c:address "n1", output }
    local deploy = cluster.process("sh", words, { log = log })
    cluster.eventually(
      "the deploy names n2",
      function() return cluster.read_file(log):find(missing, 1, true) end
    )
    c:launch("n2", "n3")
    assert.equal(0, (cluster.wait(deploy)), cluster.read_file(log))
    assert.is_true(json.decode(cluster.read_file(output)).deployed)

    local formed <close> = cluster.new { nodes = 2, app = false, flags = FAST }
    formed:launch()
    await_waiting(formed)
    formed:kill "n2"
    cluster.eventually(
      "n1 has no leader",
      function() return formed:status("n1"):find '"leader":""' end
    )
    text = run(formed, 1, "deploy", "examples/kv", "--first", "--yes", "--timeout=1")
    assert.matches("nothing was sent: .*n2 at [%d.:]+ cannot be reached", text)
  end)

  cluster.it("makes `deploy --first` suspect --peers if all nodes respond", function()
    local c <close> = cluster.new { nodes = 2, app = false, flags = FAST }
    c:launch "n1"
    c.flags = { "--peers=127.0.0.1:1", table.unpack(FAST) }
    c:launch "n2"
    for _, name in ipairs(c.names) do
      cluster.eventually(name .. " responds", function() return c:status(name) end)
    end
    local text = cluster.eventually("n2 responds to the deploy in time", function()
      local output = run(c, 1, "deploy", "examples/kv", "--first", "--yes", "--timeout=1")
      return output:match "nothing was sent: .* responds, but .*", output
    end)
    assert.matches("the same %-%-peers", text)
    assert.not_matches("nodes that are down", text)
  end)

  cluster.it("names the members that the first app's `admit` would not accept", function()
    local flags = { "--policy-stable-ms=3600000", table.unpack(FAST) } -- Learners stay learners.
    local c <close> = cluster.new { nodes = 1, app = false, flags = flags }
    c:launch()
    await_waiting(c)
    c:join("n2", "n1")
    c:wait_for_members("n1", "n1 voter, n2 learner")
    local app = c.folder .. "/app"
    local function deploy(admit, flag)
      shell.write_files(app, {
        ["fsm.lua"] = 'return require "moonclave.fsm" { version = 1 }',
        ["policy.lua"] = ("return { admit = function(member) %s end }"):format(admit),
      })
      return run(c, 0, "deploy", app, "--first", flag, "--json")
    end
    assert.same({}, json.decode(deploy("return true", "--dry-run")).warnings)
    local warnings = json.decode(deploy('error "a typo"', "--dry-run")).warnings
    assert.matches("^the voter n1 .*`admit` fails .*a typo", warnings[1])
    assert.matches("^the learner n2 .*`admit` fails .*a typo", warnings[2])

    c:join("n3", "n1")
    c:wait_for_members("n1", "n1 voter, n2 learner, n3 learner")
    local admit = 'if member.id == "n3" then return nil, "it is a stranger" end return true'
    warnings = json.decode(deploy(admit, "--yes")).warnings
    assert.equal(1, #warnings)
    assert.matches("the learner n3 at " .. c:address "n3", warnings[1], 1, true)
    assert.matches("it is a stranger.*`moonclave member remove n3`", warnings[1])
    assert.equal("n1 voter, n2 learner, n3 learner", c:members "n1")
  end)

  cluster.it("gives `admit` the labels of founders that have only just started", function()
    local c <close> = cluster.new { app = false, flags = { "--label=zone=a" } }
    c:launch()
    cluster.eventually("n1 responds", function() return c:status "n1" end)
    assert.not_matches("admit", run(c, 0, "deploy", "examples/zones", "--first", "--dry-run"))
  end)

  cluster.it(
    "gives a backup's `admit` the labels of founders that have just started",
    function()
      local flags = { "--label=zone=a" }
      local old <close> = cluster.started { nodes = 1, app = "examples/zones", flags = flags }
      run(old, 0, "backup", old.folder .. "/backup")

      local c <close> = cluster.new { app = false, flags = flags }
      c:launch()
      cluster.eventually("n1 responds", function() return c:status "n1" end)
      assert.not_matches("admit", run(c, 0, "restore", old.folder .. "/backup", "--dry-run"))
    end
  )

  cluster.it("admits nodes, and a restore says that its policy changes the voters", function()
    local old <close> = cluster.new { nodes = 1, flags = FAST }
    old.app = old.folder .. "/app"
    shell.write_files(old.app, {
      ["fsm.lua"] = 'return require "moonclave.fsm" { version = 1 }',
      ["policy.lua"] = [[
        local policy = require "moonclave.policy" { voters = 3 }
        function policy.admit(member) return member.id ~= "n5" or nil, "it is a stranger" end
        return policy]],
    })
    local backup = old.folder .. "/backup"
    run(old:start(), 0, "backup", backup)
    old:stop "n1"

    local c <close> = cluster.new { app = false, flags = FAST }
    c:launch()
    await_waiting(c)
    c:join("n4", "n1")
    c:join("n5", "n1")
    c:wait_for_members("n1", "n1 voter, n2 voter, n3 voter, n4 voter, n5 voter")
    local rejected = run(c, 1, "restore", backup, "--settings=cluster", "--yes")
    assert.matches("no settings to keep", rejected)
    local text = run(c, 0, "restore", backup, "--yes")
    assert.matches("warning: +the voter n5 .*it is a stranger", text)
    assert.matches("voters: .* from n1, n2, n3, n4, n5 to n%d, n%d, n%d\n", text)
    cluster.eventually(
      "three voters are left",
      function() return select(2, (c:members "n1" or ""):gsub("voter", "")) == 3 end
    )
  end)
end)

cluster.it(
  "a node that has lost its disk does not wait, and takes no first app #extra",
  function()
    local c <close> = cluster.new { app = false, flags = { "--auto-join", table.unpack(FAST) } }
    c:launch()
    await_waiting(c)
    run(c, 0, "deploy", uv.cwd() .. "/examples/kv", "--first", "--yes")
    c:kill("n1", "n2", "n3")
    cluster.remove(c.nodes.n1.data)
    c:launch "n1"
    assert.not_matches(
      '"waiting":true',
      cluster.eventually("n1", function() return c:status "n1" end)
    )
    run(c, 1, "deploy", "examples/kv", "--first", "--yes", "--timeout=1")
    c:start("n2", "n3")
    expect.exit(0, cluster.moonclave("member", "remove", "n1", "-y", "--addr", c:address "n2"))
    cluster.eventually("n1 is ready", function() return c:ready "n1", c:log "n1" end)
  end
)
