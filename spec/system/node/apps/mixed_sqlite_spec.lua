-- Apps whose SELECTs a node cannot prepare: because n3 has an older SQLite
-- (spec/support/faults/old_sqlite.c), or because they call a function that is not allowed.
local base64 = require "moonclave.base64"
local cluster = require "support.cluster"
local expect = require "support.expect"
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"

local APP = [[
return { commands = { add = function() end }, sql = {
  tables = { t = { columns = { n = "integer", s = "string" }, key = { "n" }, search = %s } },
  queries = { q = %q },
} }]]
local PLAIN = "SELECT n FROM t"
local NEWER = PLAIN:rep(6, " UNION ")

describe("a member with an older SQLite", function()
  cluster.it("is reported, objects to a SELECT, and starts if that was deployed", function()
    local app <close> = shell.folder()
    local function write(sql, search)
      shell.write(app.path .. "/fsm.lua", APP:format(search, sql))
    end
    write(PLAIN)
    local c <close> = cluster.new {
      app = app.path,
      flags = { "--election-timeout-ms=1000" },
      wrap = function(self, name, program, arguments)
        if name ~= "n3" then return program, arguments end
        local asan = "ASAN_OPTIONS=verify_asan_link_order=0:"
          .. (os.getenv "ASAN_OPTIONS" or "")
        return "env",
          { "LD_PRELOAD=" .. self.folder .. "/old.so", asan, program, table.unpack(arguments) }
      end,
    }
    shell.must(
      "env -u LD_PRELOAD cc -shared -fPIC -o '%s/old.so' spec/support/faults/old_sqlite.c -ldl",
      c.folder
    )
    c:start()
    local function run(command, ...)
      return cluster.moonclave(command, "--addr", c:address "n1", ...)
    end
    local function shows(command, pattern)
      cluster.eventually(command .. " shows " .. pattern, function()
        local _, text = run(command)
        return text:find(pattern), text
      end)
    end
    local function deploy(sql, search)
      write(sql, search)
      return run("deploy", app.path, "-y", "--skip-dry-run")
    end
    local function deploys(sql)
      cluster.eventually("the app is deployed", function()
        local code, text = deploy(sql)
        return code == 0, text
      end)
    end

    if c:leader() == "n3" then -- A leader would object before the trial.
      c:stop "n3"
      c:leader "n3"
      c:start "n3"
    end
    shows("health", "^healthy: 3 of 3.* has SQLite .*the results of SELECTs may differ")
    shows("health", "n3 has an SQLite with ICU")
    assert.not_matches("n[12] has an SQLite with ICU", (select(2, run "health")))
    for _, command in ipairs { "status", "health" } do
      shows(command, "\nn3: Moonclave %S+, level[^,]+, Lua 5%.4%.%d+, SQLite 3%.0%.0")
      shows(command, "\nn1, n2: Moonclave ")
    end
    cluster.eventually("n3 objects", function()
      deploys(PLAIN) -- An earlier attempt succeeds if n3 is silent for a while.
      local code, text = deploy(NEWER)
      local objection = "n3 cannot load it: fsm.lua: sql.queries.q: .*%(SQLite 3%.0%.0%)"
      return code == 1 and text:find(objection), text
    end)
    cluster.eventually("n3 objects to a search index", function()
      deploys(PLAIN)
      local code, text = deploy(PLAIN, '{ "s" }')
      return code == 1 and text:find "n3 cannot load it: .* without FTS5", text
    end)

    c:stop "n3"
    deploys(NEWER)
    c:start "n3"
    shows("health", "^degraded: 3 of 3.*n3 cannot prepare a SELECT.*sql.queries.q")
    deploys(PLAIN)
    shows("health", "^healthy")
  end)
end)

describe("an app whose SELECT calls a function that is not allowed", function()
  cluster.it("cannot be deployed, but is restored and runs without that SELECT", function()
    local good <close> = shell.folder()
    local bad <close> = shell.folder()
    shell.write(good.path .. "/fsm.lua", APP:format(nil, PLAIN))
    shell.write(bad.path .. "/fsm.lua", APP:format(nil, "SELECT soundex(s) FROM t"))
    local c <close> = cluster.started { app = good.path }
    local function run(command, ...)
      return cluster.moonclave(command, "--addr", c:address(c:leader()), ...)
    end
    local REASON = "q: the function soundex is unknown or not allowed"
    assert.matches(REASON, expect.exit(1, run("deploy", bad.path, "--yes", "--force")))
    local bundle = ('{"bundle":{"$bytes":"%s"}}'):format(base64.encode((fsm.bundle(bad.path))))
    assert.matches(REASON, c:http(c:leader(), "POST", "/v1/admin/deploy", bundle).body)
    local data = "--data=" .. c.folder .. "/new"
    local _, refusal = cluster.moonclave(
      "start",
      bad.path,
      "--id=n1",
      data,
      "--addr=127.0.0.1:1",
      "--peers=n1=127.0.0.1:1"
    )
    assert.matches(REASON, refusal)

    -- This makes a backup like that of a release which has allowed the function.
    local first, second = c.folder .. "/first.backup", c.folder .. "/second.backup"
    expect.exit(0, run("backup", first))
    expect.exit(0, cluster.moonclave("restore", first, "--app", bad.path, "--output", second))
    assert.matches("warning: [^\n]*" .. REASON, expect.exit(0, run("restore", second, "--yes")))

    c:stop "n1"
    c:start "n1"
    cluster.eventually("the restarted node reports the SELECT", function()
      local _, text = run "health"
      return text:find("n1 cannot prepare a SELECT[^\n]*" .. REASON), text
    end)
    assert.equal(200, c:http(c:leader(), "POST", "/v1/command/add", "{}").status)
    assert.matches(REASON, c:http(c:leader(), "GET", "/v1/query/q").body)
    expect.exit(0, run("deploy", good.path, "--yes"))
  end)
end)
