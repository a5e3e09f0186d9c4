-- `moonclave config` and /v1/config against real nodes: their input and output, and which changes
-- survive a restart.
local base = require "native.base"
local expect = require "support.expect"
local http = require "native.http"
local cluster = require "support.cluster"

local FAST = { "--election-timeout-ms=400", "--heartbeat-ms=60", "--log-level=info" }

-- Runs the program against one node of the cluster. Returns the exit code and all output.
local function config(c, name, ...)
  local words = { "config", ... }
  words[#words + 1] = "--addr=127.0.0.1:" .. c.nodes[name].port
  return cluster.execute(cluster.program, words)
end

local function done(c, name, ...)
  local text = expect.exit(0, config(c, name, ...))
  return text
end

local function json(text) return (base.unpack(assert(http.json_to_value(text)))) end

local function get(c, node, name)
  local settings = json(done(c, node, "get", name, "--json")).settings
  assert.same({ [name] = settings[name] }, settings)
  return settings[name]
end

local function value(c, node, name) return get(c, node, name).value end

local function everywhere(c, name, wanted)
  for _, node in ipairs(c.names) do
    cluster.eventually(node .. " has " .. name, function()
      local is = value(c, node, name)
      return is == wanted, is
    end)
  end
end

describe("moonclave config", function()
  cluster.it("reports invalid arguments or an unreachable node in one line", function()
    for words, part in pairs {
      ["frob"] = '"frob" is not list, get or set',
      ["get"] = "name the settings",
      ["set"] = "name the settings",
      ["list x"] = "list takes no names",
      ["set x"] = "set x: must be NAME=VALUE",
      ["set =5"] = "must be NAME=VALUE",
      ["set waiting_requests_max="] = "must be NAME=VALUE",
      ["--frob"] = "no flag --frob",
    } do
      local list = { "config" }
      for word in words:gmatch "%S+" do
        list[#list + 1] = word
      end
      local text = expect.exit(2, cluster.execute(cluster.program, list))
      assert.is_truthy(text:find(part, 1, true), text)
      assert.are.equal(1, select(2, text:gsub("\n", "")))
    end
    local text =
      expect.exit(1, cluster.execute(cluster.program, { "config", "--addr=127.0.0.1:1" }))
    assert.is_truthy(text:find("config: 127.0.0.1:1: no node responds", 1, true), text)
    text = expect.exit(0, cluster.execute(cluster.program, { "help", "config" }))
    assert.is_truthy(text:find("moonclave config set command_steps_max=1000000", 1, true), text)
  end)

  cluster.it(
    "changes cluster settings permanently on all nodes, and node settings until a restart",
    function()
      local c <close> = cluster.new { flags = FAST }
      c:launch("n1", "n3")
      local file = c.folder .. "/n2.lua"
      cluster.write_file(
        file,
        'return { http_idle_ms = "30s", client_memory_max = "1GiB", session_window = 99 }'
      )
      local ordinary = c.arguments
      function c:arguments(name, extra) -- n2 alone has a file, and a flag that is the cluster's
        if name ~= "n2" then return ordinary(self, name, extra) end
        return ordinary(
          self,
          name,
          { "--config=" .. file, "--request-timeout-ms", "3s", "--command-steps-max=77000" }
        )
      end
      c:launch "n2"
      for _, name in ipairs(c.names) do
        cluster.eventually(name .. " is ready", function() return c:ready(name) end)
      end
      local cluster_has = value(c, "n1", "command_steps_max") -- the first leader's value applies

      -- The tables have this form.
      local text = done(c, "n2", "list")
      for line in text:gmatch "[^\n]+" do
        assert.is_true(#line <= 80 or line:find("no effect", 1, true) ~= nil, line)
        assert.is_nil(line:find " $", line)
      end
      assert.is_truthy(text:find "settings of the cluster, as n2 has them at index %d+\n")
      assert.is_truthy(text:find "\nname +value +default +limits +from\n")
      assert.is_truthy(text:find "\nvalue_bytes_max +16MiB +16MiB +64KiB%.%.1GiB +cluster\n")
      assert.is_truthy(text:find "\nheartbeat_ms +60ms +100ms +1ms%.%.1min +flag +restart\n")
      assert.is_truthy(text:find "\nrequest_timeout_ms +3s +5s +1ms%.%.10min +flag\n")
      assert.is_truthy(text:find "\nhttp_idle_ms%* +30s +1min +100ms%.%.1h +file\n")
      assert.is_truthy(text:find "\nclients_max +20000 +20000 +1%.%.1000000 +default\n")
      local changed = done(c, "n2", "list", "--changed")
      assert.is_truthy(changed:find "\nclient_memory_max +1GiB +%d+MiB")
      assert.is_nil(changed:find("clients_max", 1, true))
      changed = json(done(c, "n2", "list", "--changed", "--json")).settings
      assert.same({ 1 << 30 }, { changed.client_memory_max.value, changed.clients_max })
      local all = json(done(c, "n1", "list", "--json"))
      assert.are.equal("n1", all.id)
      assert.are.same(
        { "cluster", "node" },
        { all.settings.session_window.scope, all.settings.waiting_requests_max.scope }
      )

      -- A setting of the cluster can be changed through a follower or the leader.
      local told = done(c, "n3", "set", "command_steps_max=1000000", "query-memory-max=64MiB")
      local index = tonumber(
        told:match "^command_steps_max is 1000000 in the cluster, from index (%d+) on\n"
      )
      assert.is_truthy(index, told)
      assert.is_truthy(
        told:find("query_memory_max is 64MiB in the cluster, from index " .. index, 1, true),
        told
      )
      everywhere(c, "command_steps_max", 1000000)
      text = done(c, "n2", "get", "command_steps_max")
      assert.is_truthy(
        text:find("command_steps_max = 1000000 (VM instructions)", 1, true),
        text
      )
      assert.is_truthy(text:find("the cluster's, changed at index " .. index, 1, true), text)
      assert.is_truthy(
        text:find("n2 was started with 77000, which has no effect", 1, true),
        text
      )
      assert.is_truthy(
        done(c, "n2", "list"):find("n2 was started with command_steps_max = 77000", 1, true)
      )
      if cluster_has ~= 77000 then
        assert.is_truthy(
          c:log("n2"):find("started with command_steps_max=77000, the cluster has", 1, true)
        )
      end
      assert.is_truthy(c:log("n1"):find("command_steps_max is 1000000, was ", 1, true))

      -- A node's own setting changes on that node only.
      told =
        done(c, "n2", "set", "http_body_bytes_max=2000", "follower_reads=off", "--experimental")
      assert.is_truthy(
        told:find(
          "http_body_bytes_max is 2000 on n2 until it is restarted; to keep it",
          1,
          true
        ),
        told
      )
      assert.is_truthy(told:find("\n  follower_reads = 0\n", 1, true), told)
      assert.are.equal(413, assert(c:http("n2", "PUT", "/kv/a", ("x"):rep(2500))).status)
      assert.are.equal(200, assert(c:http("n1", "PUT", "/kv/a", ("x"):rep(2500))).status)

      -- A rejected change prints one line, and changes nothing.
      local function settings()
        c:catch_up "n1"
        return json(done(c, "n1", "list", "--json")).settings
      end
      local before = settings()
      for words, part in pairs {
        ["comand_steps_max=5"] = "did you mean command_steps_max?",
        ["heartbeat_ms=50"] = "start with --heartbeat-ms=50",
        ["waiting_requests_max=5k"] = 'waiting_requests_max is "5k"',
        ["query_memory_max=1MiB"] = "it must be at least 16777216",
        ["request_timeout_ms=9min,idempotency_min_ms=1min"] = "one after the other",
      } do
        local list = { "set" }
        for word in words:gmatch "[^,]+" do
          list[#list + 1] = word
        end
        local out = expect.exit(1, config(c, "n1", table.unpack(list)))
        assert.is_truthy(out:find(part, 1, true), out)
        assert.are.equal(1, select(2, out:gsub("\n", "")))
      end
      local out = expect.exit(2, config(c, "n1", "get", "waiting_requests_mx"))
      assert.is_truthy(out:find("did you mean waiting_requests_max?", 1, true), out)
      assert.are.same(before, settings())

      -- HTTP
      local answer =
        c:http("n2", "POST", "/v1/admin/config", '{"experimental":true,"session_window": 7}')
      assert.are.equal(200, answer.status)
      assert.is_truthy(json(answer.body).index > index)
      everywhere(c, "session_window", 7)
      answer = c:http("n3", "POST", "/v1/admin/config", '{"waiting_requests_max": "77"}')
      assert.are.same({ 200, { id = "n3" } }, { answer.status, json(answer.body) })
      assert.are.equal(
        77,
        json(c:http("n3", "GET", "/v1/config").body).settings.waiting_requests_max.value
      )
      answer = c:http("n3", "POST", "/v1/admin/config", '{"waiting_requests_max": 0}')
      assert.are.same({ 400, "bad_request" }, { answer.status, json(answer.body).error.code })
      answer = c:http("n3", "DELETE", "/v1/config")
      assert.are.same({ 405, "GET, HEAD" }, { answer.status, answer.headers.allow })

      -- A restarted node has the cluster's settings again, and takes its own settings from its
      -- flags and file. The same holds for a node that starts from a snapshot.
      assert.are.equal(
        0,
        (
          cluster.execute(
            cluster.program,
            { "snapshot", "--addr=127.0.0.1:" .. c.nodes.n2.port }
          )
        )
      )
      c:kill "n2"
      c:launch "n2"
      cluster.eventually("n2 is ready", function() return c:ready "n2" end)
      assert.are.same({ 1000000, 7, 64 << 20, 1, 3000 }, {
        value(c, "n2", "command_steps_max"),
        value(c, "n2", "session_window"),
        value(c, "n2", "query_memory_max"),
        value(c, "n2", "follower_reads"),
        value(c, "n2", "request_timeout_ms"),
      })
      assert.are.equal("changed", get(c, "n2", "session_window").source)
    end
  )

  cluster.it("has an equivalent that handlers in api.lua can call", function()
    local removed = { __close = function(f) cluster.remove(f.path) end }
    local folder <close> = setmetatable({ path = cluster.folder() }, removed)
    cluster.write_file(folder.path .. "/fsm.lua", "return { commands = {} }")
    cluster.write_file(
      folder.path .. "/api.lua",
      [[
      local cluster = require "moonclave.cluster"
      local api = { routes = {} }
      api.routes["PUT /window/:n"] = function(request)
        local change = { experimental = true, session_window = tonumber(request.params.n) }
        local told = cluster.admin("config", change)
        return 200, { index = told.index, value = cluster.config().settings.session_window.value }
      end
      return api]]
    )
    local c <close> = cluster.started { nodes = 1, app = folder.path, flags = FAST }
    local answer = c:http("n1", "PUT", "/window/5")
    assert.are.equal(200, answer.status, answer.body)
    assert.are.equal(5, json(answer.body).value)
    answer = c:http("n1", "PUT", "/window/5000")
    assert.are.same({ 400, "bad_request" }, { answer.status, json(answer.body).error.code })
    assert.are.equal(5, value(c, "n1", "session_window"))
  end)
end)

describe("settings in flags and config files", function()
  cluster.it(
    "return to the default if a flag says `default`, even if the file sets them",
    function()
      local c <close> = cluster.new { nodes = 1 }
      cluster.write_file(c.folder .. "/node.lua", "return { client_memory_max = '1GiB' }")
      c.flags = { "--config=" .. c.folder .. "/node.lua", "--client-memory-max=default" }
      c:start()
      local setting = get(c, "n1", "client_memory_max")
      assert.are.same({ "default", setting.default }, { setting.source, setting.value })
    end
  )

  cluster.it("accept values with units, and reject an ambiguous unit", function()
    local c <close> = cluster.started {
      nodes = 1,
      flags = {
        "--election-timeout-ms=400ms",
        "--heartbeat-ms=60ms",
        "--http-body-bytes-max=1KiB",
        "--lease-reads=on",
        "--snapshot-log-bytes=default",
      },
    }
    assert.are.equal(413, assert(c:http("n1", "PUT", "/kv/a", ("x"):rep(1025))).status)
    assert.are.same({ 400, 1024, 1 }, {
      value(c, "n1", "election_timeout_ms"),
      value(c, "n1", "http_body_bytes_max"),
      value(c, "n1", "lease_reads"),
    })
    assert.are.equal("default", get(c, "n1", "snapshot_log_bytes").source)
    local text = expect.exit(
      2,
      cluster.execute(cluster.program, { "start", "--id=n1", "--client-memory-max=64MB" })
    )
    assert.is_truthy(text:find("or with a unit: B, KiB, MiB, GiB, TiB", 1, true), text)
  end)
end)

describe("an experimental setting", function()
  cluster.it("is rejected by start and dev, as a flag and in a config file", function()
    cluster.in_folder(function(folder)
      local file = folder .. "/node.lua"
      cluster.write_file(file, "return { trailing_entries = 0 }")
      for _, command in ipairs { "start", "dev" } do
        for flag, message in pairs {
          ["--append-window=4"] = "%-%-append%-window is an .* add %-%-experimental\n$",
          ["--session_window=default"] = "%-%-session%-window is an experimental setting",
          ["--config=" .. file] = "node.lua: trailing_entries is an .* `experimental = true`",
        } do
          assert.matches(
            message,
            expect.exit(2, cluster.moonclave(command, "examples/kv", flag))
          )
        end
      end
    end)
  end)

  cluster.it("is allowed by a config file at the start, but not for later requests", function()
    local c <close> = cluster.new { nodes = 1, stable = true }
    local file = c.folder .. "/node.lua"
    cluster.write_file(file, "return { experimental = true, trailing_entries = 5 }")
    c.flags = { "--config=" .. file, "--append-window=4" }
    c:start()
    local text = expect.exit(1, config(c, "n1", "set", "trailing_entries=6"))
    assert.matches("trailing_entries is an experimental setting.* add %-%-experimental", text)
    assert.equal(400, c:http("n1", "POST", "/v1/admin/config", '{"append_window":6}').status)
    assert.same(
      { 5, 4 },
      { value(c, "n1", "trailing_entries"), value(c, "n1", "append_window") }
    )
    assert.matches("\n  experimental: needs", done(c, "n1", "get", "append_window"))
    assert.matches("\nappend_window%* .*\n%* experimental: needs", done(c, "n1", "list"))
  end)

  cluster.it("of the cluster needs no flag to restart, join or restore a backup", function()
    local c <close> = cluster.started { nodes = 1, stable = true, flags = FAST }
    local backup = c.folder .. "/backup"
    local function restart()
      c:kill "n1"
      c:start "n1"
      assert.equal(7, value(c, "n1", "session_window"))
    end
    done(c, "n1", "set", "session_window=7", "--experimental")
    restart() -- from the log
    expect.exit(0, cluster.moonclave("snapshot", "--addr", c:address "n1"))
    restart()
    expect.exit(0, cluster.moonclave("backup", backup, "--addr", c:address "n1"))
    c:join("n2", "n1")
    cluster.eventually("n2 is ready", function() return c:ready "n2" end)
    everywhere(c, "session_window", 7)

    local other <close> = cluster.started { nodes = 1, stable = true, flags = FAST }
    expect.exit(0, cluster.moonclave("restore", backup, "--yes", "--addr", other:address "n1"))
    everywhere(other, "session_window", 7)
  end)
end)
