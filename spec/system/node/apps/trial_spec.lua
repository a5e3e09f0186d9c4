-- The members load a new api.lua before it replaces the running app.
local base64 = require "moonclave.base64"
local cluster = require "support.cluster"
local fsm = require "moonclave.fsmcore"
local uv = require "luv"

local REJECTED = "the app is rejected, nothing has changed: "
-- Only the nodes have the variable NODE, and n3 lacks DB_URL.
local NEEDS_URL =
  [[if os.getenv "NODE" and not os.getenv "DB_URL" then error "DB_URL is not set" end]]

describe("the trial of an app on the members", function()
  local c, folder
  local count = 0

  -- Returns the folder of a new app, whose route answers with that folder.
  local function app(code)
    count = count + 1
    local path = ("%s/app%d"):format(folder, count)
    assert(uv.fs_mkdir(path, tonumber("755", 8)))
    cluster.write_file(path .. "/fsm.lua", "return { commands = { add = function() end } }")
    local api =
      "local api = {} %s\napi.routes = { ['GET /app'] = function() return 200, %q end } return api"
    cluster.write_file(path .. "/api.lua", api:format(code, path))
    return path
  end

  local function deploy(path, ...)
    return cluster.moonclave("deploy", path, "--addr", c:address "n1", ...)
  end

  local function post(name, path, more)
    local body = ('{"bundle":{"$bytes":"%s"}%s}'):format(
      base64.encode((fsm.bundle(path))),
      more or ""
    )
    return c:http(name, "POST", "/v1/admin/deploy?timeout=60", body, { limit_ms = 60000 })
  end

  local function served(name) return c:http(name, "GET", "/app").body end

  lazy_setup(function()
    cluster.run(function()
      folder = cluster.folder()
      c = cluster.started {
        app = app "",
        -- A trial leaves out a member that is silent for two election timeouts.
        flags = { "--election-timeout-ms=3000" },
        wrap = function(_, name, program, arguments)
          local url = name == "n3" and "-uDB_URL" or "DB_URL=x"
          return "env", { url, "NODE=" .. name, program, table.unpack(arguments) }
        end,
      }
    end)
  end)

  lazy_teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  cluster.it("rejects an app that one member cannot load, whatever the flags", function()
    local before, path = served "n3", app(NEEDS_URL)
    for _, flags in ipairs { { "--dry-run" }, { "-y" }, { "-y", "--force", "--skip-dry-run" } } do
      local code, text = deploy(path, table.unpack(flags))
      assert.matches(REJECTED .. "n3 cannot load it: api.lua:1: DB_URL is not set", text)
      assert.equal(1, code)
    end
    assert.equal(before, served "n3")
  end)

  cluster.it("rejects a restore that one member cannot load, unless it is forced", function()
    local backup, config = folder .. "/backup", folder .. "/node.lua"
    cluster.write_file(config, "return { app_config = { needs_url = true } }")
    local other <close> = cluster.started {
      nodes = 1,
      app = app(
        "function api.start(config) if config.needs_url then " .. NEEDS_URL .. " end end"
      ),
      flags = { "--config=" .. config },
    }
    assert.equal(0, (cluster.moonclave("backup", backup, "--addr", other:address "n1")))
    local function restore(...)
      return cluster.moonclave("restore", backup, "--addr", c:address "n1", ...)
    end
    local before = served "n3"
    for _, flag in ipairs { "--dry-run", "--yes" } do
      local code, text = restore(flag)
      assert.matches(
        "n3 cannot load it: api.lua:1: DB_URL is not set; %-%-force restores",
        text
      )
      assert.equal(1, code)
    end
    assert.equal(before, served "n3")
    assert.equal(0, (restore("--dry-run", "--force")))
    assert.equal(400, post("n1", app "", ',"config":{}').status)

    local empty <close> = cluster.new {
      nodes = 1,
      app = false,
      wrap = function(_, _, program, arguments)
        return "env", { "-uDB_URL", "NODE=n1", program, table.unpack(arguments) }
      end,
    }
    empty:launch "n1"
    empty:leader()
    local _, text = cluster.moonclave("restore", backup, "--addr", empty:address "n1", "--yes")
    assert.matches("n1 cannot load it: api.lua:1: DB_URL is not set", text)
    assert.equal(
      0,
      (cluster.moonclave("restore", backup, "--addr", empty:address "n1", "-y", "--force"))
    )
  end)

  -- Returns an app whose module names a worker half that only the program has.
  local function without_worker_half()
    local path = app ""
    cluster.write_file(
      path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("flows", { api = "moonclave" .. ".workflows.api" })
      return fsm]]
    )
    return path
  end

  cluster.it("rejects an app that lacks the worker half of a module", function()
    local before = served "n1"
    assert.matches(
      REJECTED
        .. "n%d cannot load it: .*the app lacks moonclave.workflows.api, the worker half of its "
        .. "module flows",
      post("n1", without_worker_half()).body
    )
    assert.equal(before, served "n1")
  end)

  cluster.it("leaves the missing worker half of a starting node to health #extra", function()
    local single <close> = cluster.new { nodes = 1, app = without_worker_half() }
    single:launch "n1"
    cluster.eventually("health names the module", function()
      local health = single:http("n1", "GET", "/v1/health")
      return health
        and health.body:find "cannot load api.lua: the app lacks moonclave.workflows.api"
    end)
    assert.is_false(single:ready "n1")
  end)

  cluster.it("gives each of several deploys over HTTP its own verdict", function()
    local before, bodies = served "n1", {}
    for code, reason in pairs {
      ["function api.start() error 'no database' end"] = "api.lua:1: no database",
      ["api.access = { ['missing.*'] = 'admin' }"] = ".*missing",
      ["os.execute 'kill -KILL $PPID'"] = "api.lua has crashed its process",
    } do
      local path, name = app(code), c.names[#bodies + 1]
      bodies[#bodies + 1] = function()
        assert.matches(REJECTED .. "n%d cannot load it: " .. reason, post(name, path).body)
      end
    end
    cluster.all(bodies)
    for _, name in ipairs(c.names) do
      assert.equal(before, served(name))
      assert.matches('"faults":0', c:status(name))
    end
  end)

  cluster.it("calls api.stop on every member, and deploys nothing with trial_only", function()
    local before = served "n1"
    local path = app(
      ("function api.stop() io.open(%q .. os.getenv 'NODE', 'w') end"):format(folder .. "/")
    )
    assert.equal(400, post("n1", path, ',"trial_only":1').status)
    assert.equal(400, post("n1", path, ',"dry_run":true').status)
    assert.matches('"untried":[]}', post("n1", path, ',"trial_only":true').body, 1, true)
    for _, name in ipairs(c.names) do
      assert(uv.fs_stat(folder .. "/" .. name))
      assert.equal(before, served(name))
    end
  end)

  cluster.it("rejects an api.lua that hangs while it loads #extra", function()
    local response = post("n1", app "os.execute 'sleep 600'")
    assert.matches(
      "cannot load it: api.lua was still loading after api_stall_ms",
      response.body
    )
  end)

  cluster.it("continues without a member that stops, and leaves no process there", function()
    local file = folder .. "/pid"
    local hangs = "if os.getenv 'NODE' == 'n3' then os.execute 'echo $PPID > %s; sleep 600' end"
    local path = app(hangs:format(file))
    cluster.all {
      function() assert.matches('"index":', post("n1", path).body) end,
      function()
        local pid = cluster.eventually(
          "n3 loads the app",
          function() return uv.fs_stat(file) and cluster.read_file(file):match "(%d+)\n" end
        )
        c:stop "n3"
        assert.is_nil((uv.fs_stat("/proc/" .. pid)))
      end,
    }
    local code, text = deploy(app(NEEDS_URL), "--dry-run")
    assert.matches("the app was not tried on n3, which the leader cannot reach", text)
    assert.equal(0, code)
  end)
end)
