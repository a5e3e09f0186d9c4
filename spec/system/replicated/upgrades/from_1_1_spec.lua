-- The way from 1.1.0 to this program, which has a further level and is stricter about its flags.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"

local commit
for _, release in ipairs(releases.list()) do
  if release.version == "1.1.0" then commit = release.commit end
end
if not programs.has_commit(commit) then
  return pending "nodes of 1.1.0: git lacks that commit; use a full clone"
end
local OLD, NEW = programs.of_commit(commit), cluster.program

-- An app that needs each of the steps that `upgrade check` looks for.
local STEPS = {
  ["fsm.lua"] = [[
local app = require "moonclave.fsm" { version = 1 }
local flows = app.use("flows", require "moonclave.workflows")
function flows.define.main(flow)
  flow:call("mail", {})
  error { code = "no_luck", message = "no luck" }
end
function app.commands.begin() flows.start { name = "main", id = "w" } end
function app.queries.status() return flows.get { id = "w" }.status end
function app.commands.tick() end
function app.on_deploy(_, ctx) ctx.every(60000, "tick") end
return app]],
  ["api.lua"] = [[
local cluster = require "moonclave.cluster"
local function user_of(key) return key and cluster.query "status" and { id = key } end
return {
  authenticate = function(request) return user_of(request.headers["x-key"]) end,
  access = { ["*"] = "public", ["flows.*"] = "write" },
  actions = { mail = function() return true end },
}]],
  ["Policy.lua"] = "return {}",
  ["public/app.js"] = "",
  ["public/app.js~"] = "",
}

-- Returns a cluster of 1.1.0 that is not yet started. Its nodes run in its folder, without --data
-- and without MOONCLAVE_INSECURE. `c.extras[name]` has further flags, and the `variable` and the
-- `program` of a node.
local function old_cluster(extras, nodes)
  local c = cluster.new {
    nodes = nodes,
    wrap = function(c, name, _, arguments)
      local extra = c.extras[name] or {}
      local words = { "-C", c.folder, "MOONCLAVE_INSECURE=" .. (extra.variable or "") }
      words[#words + 1] = "OF_NODE=.example"
      words[#words + 1] = extra.program or OLD
      for _, word in ipairs(arguments) do
        if not word:find "^%-%-data=" then words[#words + 1] = word end
      end
      return "env", table.move(extra, 1, #extra, #words + 1, words)
    end,
  }
  c.extras = extras
  return c
end

-- Runs `upgrade check`. Returns its verdict, and its problems and warnings of one kind, or all.
local function check(c, kind)
  local words = { "upgrade", "check", "--json", "--addr=" .. c:address "n1", c.flags[1] }
  local report = cluster.eventually("a report", function()
    local _, text = cluster.execute(NEW, words)
    return text:find '"passed"' and json.decode(text), text
  end)
  local found = { passed = report.passed }
  for _, list in ipairs { "problems", "warnings" } do
    found[list] = {}
    for _, finding in ipairs(report[list]) do
      if finding.kind == (kind or finding.kind) then table.insert(found[list], finding.text) end
    end
  end
  return found
end

local function add_secret(c)
  shell.must("'%s' secret >'%s/secret'", NEW, c.folder)
  c.flags = { "--secret-file=" .. c.folder .. "/secret" }
end

-- Asserts that this program rejects the flags of n1, and accepts those of the other nodes.
local function assert_only_n1_is_rejected(c)
  for _, name in ipairs { "n2", "n3" } do
    c:stop(name)
    c.extras[name].program = NEW
    c:start(name)
  end
  c:stop "n1"
  c.extras.n1 = { program = NEW }
  c:launch "n1"
  assert.equal(2, (cluster.wait(c.nodes.n1.process)))
end

describe("`upgrade check` on a cluster of 1.1.0 #extra", function()
  cluster.it("names the node that has neither a secret nor --insecure", function()
    local c <close> = old_cluster { n2 = { "--insecure" }, n3 = { variable = "1" } }
    local found = check(c:start(), "start")
    assert.same({ false, 1, {} }, { found.passed, #found.problems, found.warnings })
    assert.matches("^n1 has neither a secret nor %-%-insecure", found.problems[1])
    assert_only_n1_is_rejected(c)

    c.extras.n1 = { variable = "1" }
    assert.is_true(check(c:start "n1", "start").passed)
  end)

  cluster.it("names the node that has a secret but no --data, and its folder", function()
    local c <close> = old_cluster {
      n1 = { "--config=n1.lua" },
      n2 = { "--data", "data/n2" },
      n3 = { "--config", "n3.lua" },
    }
    shell.write_files(c.folder, {
      ["n1.lua"] = 'return { app_config = { data = 1 } } -- data = "elsewhere"',
      ["n3.lua"] = 'return { data = "third" }',
    })
    add_secret(c)
    local found = check(c:start(), "start")
    assert.same({ false, 1, {} }, { found.passed, #found.problems, found.warnings })
    local flag = found.problems[1]:match "^n1 has a secret but no %-%-data.* %-%-data (/.*)"
    assert_only_n1_is_rejected(c)

    c.extras.n1 = { "--data=" .. flag, program = NEW }
    assert.is_true(check(c:start "n1", "start").passed)
    assert.not_matches("removed", c:log "n1")
  end)

  cluster.it("names the flags and config files that only 1.1.0 accepts", function()
    local c <close> = old_cluster {
      n1 = { "--config", "n1.lua", variable = "1" },
      n2 = { "--http-origins=https://*.example", variable = "1" },
      n3 = { "--label", "Zone=a", variable = "1" },
    }
    shell.write(c.folder .. "/n1.lua", "return { policy = statefulset }")
    local found = check(c:start(), "start")
    table.sort(found.problems)
    assert.same({ false, 3 }, { found.passed, #found.problems })
    assert.matches("not start n1: .*n1.lua:1: statefulset is not defined", found.problems[1])
    assert.matches("not start n2: .*there are no wildcards", found.problems[2])
    assert.matches("not start n3: .*does not set the zone", found.problems[3])

    -- The file is read with the node's variables, which the check lacks.
    local source = 'return { http_origins = { "https://a" .. os.getenv "OF_NODE" } }'
    shell.write(c.folder .. "/n1.lua", source)
    assert.equal(2, #check(c, "start").problems)
  end)

  cluster.it("warns of the steps that the app and the labels need", function()
    local c <close> = old_cluster({ n1 = { "--label=zone=a, rack=1", variable = "1" } }, 1)
    c.app = c.folder .. "/app"
    shell.write_files(c.app, STEPS)
    c:start()
    assert.equal(200, c:http("n1", "POST", "/v1/command/begin", "{}").status)
    cluster.eventually(
      "the workflow has failed",
      function() return c:http("n1", "GET", "/v1/query/status").body == '"failed"' end
    )
    cluster.eventually(
      "the labels are stored",
      function() return c:http("n1", "GET", "/v1/members").body:find "rack" end
    )

    local found = check(c)
    assert.same({ true, {} }, { found.passed, found.problems })
    local text = table.concat(found.warnings, "\n")
    for _, expected in ipairs {
      'the label " rack=1" of n1 will become "rack=1"',
      "editors' copies: public/app.js~%. ",
      "set api.authenticate_cache_ms = 5000",
      "could found no new cluster: Policy.lua: ",
      "next deploy will close flows.work, because ",
      "next deploy would stop: fsm.lua:4: the call of `mail` does not say",
      "next deploy would stop: fsm.lua:%d+: .* timer for `tick`",
    } do
      assert.matches(expected, text)
    end
    assert.equal(8, #found.warnings, text) -- One node also gets a warning about health.
  end)

  -- A node of 1.1.0 reads the passphrase from its standard input if it has no terminal.
  cluster.it("names a node whose TLS key has a passphrase", function()
    local c <close> = cluster.new {
      nodes = 1,
      flags = { "--config=n1.lua" },
      wrap = function(c, _, _, arguments)
        local script = 'cd "$0" && exec setsid "$@" <passphrase'
        return "sh", { "-c", script, c.folder, OLD, table.unpack(arguments) }
      end,
    }
    shell.write_files(c.folder, {
      ["n1.lua"] = 'return { tls_cert = "tls.crt", tls_key = "tls.key" }',
      passphrase = ("sesame\n"):rep(9),
    })
    shell.must(
      "cd '%s' && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -days 90 "
        .. "-subj /CN=n1 -passout file:passphrase -keyout tls.key -out tls.crt",
      c.folder
    )
    c:launch()
    c.flags = {}
    assert.matches("^the TLS key of n1 has a passphrase", check(c, "start").problems[1])

    shell.must(
      "cd '%s' && openssl pkey -passin file:passphrase -in tls.key -out k && mv k tls.key",
      c.folder
    )
    assert.is_true(check(c, "start").passed)
  end)

  cluster.it("warns of a node that it cannot inspect, of APP, and of the archiver", function()
    local c <close> = old_cluster {}
    for _, name in ipairs(c.names) do
      c.extras[name] = { "--data=" .. name }
    end
    add_secret(c)
    c:start():stop "n3"
    assert.same({}, check(c, "archive").warnings)
    assert.matches("of n1, n2 will no longer fill", check(c, "first_app").warnings[1])
    local found = check(c, "start")
    assert.is_true(found.passed)
    assert.matches("^the flags of n3 cannot be read.* %-%-data", found.warnings[1])

    local words =
      { "backup", "--follow", c.folder .. "/a", "--addr=" .. c:address "n1", c.flags[1] }
    local archiver = cluster.process(OLD, words, { log = c.folder .. "/archiver.log" })
    local _ <close> = setmetatable({}, {
      __close = function()
        cluster.signal(archiver, "sigkill")
        cluster.wait(archiver)
      end,
    })
    local text = cluster.eventually(
      "a warning",
      function() return check(c, "archive").warnings[1] end
    )
    assert.matches("needs --keep once", text, 1, true)
  end)
end)

cluster.it("nodes of 1.1.0 and of this program run together, whichever leads #extra", function()
  local service <close> = services.new(OLD, {})
  local c = service.cluster:start()
  assert.matches("\npassed", service:must(NEW, "upgrade", "check"))
  service:restart("n1", NEW)

  local written = ""
  for leader, program in pairs { n1 = OLD, n2 = NEW } do
    service:lead(leader)
    for _, name in ipairs(c.names) do
      local value = " " .. leader .. "/" .. name
      service:call("command/change", { kind = "append", key = "k", value = value }, name)
      written = written .. value
    end
    service:must(program, "backup", c.folder .. "/" .. leader .. ".backup")
    service:check_agreement()
    service:must(program, "health")
  end

  assert.equal(written, service:call("query/read", { key = "k" }, "n1").value)

  -- The way back is open too.
  service:snapshot "n1"
  service:restart("n1", OLD)
  service:check_agreement()
  expect.exit(0, cluster.execute(OLD, { "restore", "--verify", c.folder .. "/n2.backup" }))
end)
