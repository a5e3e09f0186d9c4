-- The parts of `upgrade check` that need no node. An edited app stands for one that an earlier
-- release has deployed.
local channel = require "moonclave.channel"
local check = require "moonclave.cli.upgrade.check"
local check_app = require "moonclave.cli.upgrade.app"
local fsm = require "moonclave.fsmcore"
local missing = require "moonclave.cli.check.rules.fsm.missing"

-- Only the program has this module, which returns the files that are built into it.
package.loaded["moonclave.library"] = {
  read = function(path)
    local file <close> = assert(io.open("lua/" .. path))
    return file:read "a"
  end,
}

local ROCKS = "lua_modules/share/lua/5.4/"

local function text_of(findings)
  local lines = {}
  for i, finding in ipairs(findings) do
    lines[i] = finding.kind .. ": " .. finding.text
  end
  return table.concat(lines, "\n")
end

describe("the search for functions that this program lacks", function()
  local function lacking(files)
    local names = {}
    for i, use in ipairs(missing.select(missing.uses(files), channel.level_max)) do
      names[i] = use.name
    end
    table.sort(names)
    return names
  end

  it("finds in the shipped modules only the names that are gone", function()
    local source = ""
    for name in pairs(fsm.public_names()) do
      local line = ("require %q\n"):format(name)
      local files = fsm.files(fsm.bundle { ["fsm.lua"] = line })
      if next(files, (next(files))) then source = source .. line end
    end
    local files = fsm.files(fsm.bundle { ["fsm.lua"] = source })
    for path, text in pairs(files) do
      files[path] = text
        :gsub("moonclave%._stoppable", "%0_old")
        :gsub("ctx%.new_id", "%0_old")
        :gsub("sha256%.hex", "%0_old")
    end
    assert.same(
      { "ctx.new_id_old", "moonclave._stoppable_old", 'require("moonclave.sha256").hex_old' },
      lacking(files)
    )
  end)

  it(
    "follows locals, and passes over names that the app tests for or defines",
    function()
      assert.same(
        { "ctx.sql.gone", "moonclave.gone", "table.gone" },
        lacking {
          ["fsm.lua"] = [[
        require "rock"
        local gone, unpack = table.gone, unpack or table.unpack
        return function(_, _, ctx)
          local sql = ctx.sql
          gone(unpack {}, ctx.user.id, jit, pcall(sql.gone), sql.get(), string.trim "")
          never() -- check: ignore
        end]],
          [ROCKS .. "rock.lua"] = "function string.trim() setfenv(moonclave.gone()) end",
          ["api.lua"] = "sleep(1)",
        }
      )
    end
  )
end)

describe("the check of the deployed app", function()
  local EMPTY = "return { commands = {} }"

  local function problems(files)
    local report = {
      level = channel.level_min,
      level_max = channel.level_max,
      problems = {},
      warnings = {},
      not_covered = {},
    }
    check_app(report, { rpc = function() return {} end }, { bundle = fsm.bundle(files) })
    return text_of(report.problems), text_of(report.warnings)
  end

  it("reports each file that does not load, and does not run init", function()
    assert.matches(
      "^app: fsm.lua does not load: .*broken$",
      problems { ["fsm.lua"] = "error 'broken'" }
    )
    assert.matches(
      "^api: .*first.*\npolicy: .*second",
      problems {
        ["fsm.lua"] = EMPTY,
        ["api.lua"] = "error 'first'",
        ["policy.lua"] = "error 'second'",
      }
    )
    assert.equal(
      "",
      problems { ["fsm.lua"] = "return { commands = {}, init = function() error 'no' end }" }
    )
  end)

  it(
    "reports an api.lua that ends its process",
    function()
      assert.equal(
        "api: api.lua does not load: it ends its process with signal 9",
        problems { ["fsm.lua"] = EMPTY, ["api.lua"] = 'os.execute "kill -9 $PPID"' }
      )
    end
  )

  it(
    "reports a SELECT that this SQLite cannot prepare",
    function()
      assert.matches(
        "^select: SQLite [%d.]+ rejects sql.queries.q: .*gone",
        problems {
          ["fsm.lua"] = [[
      return { commands = {}, sql = {
        tables = { t = { columns = { n = "integer" }, key = { "n" } } },
        queries = { q = "SELECT gone(n) FROM t" } } }]],
        }
      )
    end
  )

  it("reports the options of jwt.verifier that 1.0.0-rc2 has ignored", function()
    local api = 'return { authenticate = require "moonclave.jwt".verifier { %s } }'
    local provider, own = 'issuer = "https://a", audience = "b", ', 'secret = ("s"):rep(32), '
    for options, expected in pairs {
      [provider .. 'claims = { role = "admin" }'] = "claims cannot require a value",
      [provider .. "lifetime_s = 60"] = "lifetime_s is for signing",
      [provider .. 'key_id = "a"'] = "key_id is for signing",
      [own .. 'ca_file = "a"'] = "ca_file has no effect",
    } do
      assert.matches(
        "^api: api.lua does not load: [^\n]*" .. expected,
        problems { ["fsm.lua"] = EMPTY, ["api.lua"] = api:format(options) }
      )
    end
    local shared = api:format(own .. 'claims = { "role" }, lifetime_s = 60, key_id = "a"')
    assert.equal("", problems { ["fsm.lua"] = EMPTY, ["api.lua"] = shared })
  end)

  it("reports the arguments in a handler that 1.0.0-rc2 has ignored", function()
    local function findings(call)
      local api = 'local http, jwt = require "moonclave.http", require "moonclave.jwt" '
        .. 'return { routes = { ["GET /"] = function(request) %s end } }'
      return table.concat(
        { problems { ["fsm.lua"] = EMPTY, ["api.lua"] = api:format(call) } },
        "|"
      )
    end
    for _, call in ipairs {
      'http.request({ url = "" }, { public_only = true })',
      'local more = { key = "a" } pcall(require "moonclave.cluster".query, "a", {}, nil, more)',
      'moonclave.cookie("a", "b", {}, { secure = true })',
      "jwt.sign({}, {}, { lifetime_s = 1 })",
      'jwt.verify("", { claims = { role = "admin" } })',
      'jwt.verifier { issuer = request.path, audience = "a", lifetime_s = 60 }',
      'local options = { issuer = "a", audience = "a", key_id = "a" } jwt.verifier(options)',
      'jwt.verifier { secret = request.path, ca_file = "a" }',
    } do
      assert.matches("^argument: .* raises an error at api.lua:1: .*|$", findings(call))
    end
    assert.matches("^|argument: .* may raise", findings "http.request({}, request.data)")
    assert.equal("|", findings 'http.request({}, 5) http.parse_query("", { max = 1 })')

    assert.matches("^|argument: .* may raise", findings "jwt.verifier { key_id = request.id }")
    for _, call in ipairs {
      'jwt.verifier { key = request.key, lifetime_s = 60, key_id = "a" }',
      'jwt.verifier { key = request.key, issuer = "a", audience = "a", ca_file = "a" }',
      'local options = { key_id = "a" } options.key = request.key jwt.verifier(options)',
      'jwt.verify("", { issuer = "a", audience = "a", key_id = "a" })',
    } do
      assert.equal("|", findings(call), call)
    end
  end)

  it("reports a rejected argument in a rock, and in a file that `check` ignores", function()
    local function findings(path, comment)
      return (
        problems {
          ["fsm.lua"] = EMPTY,
          ["api.lua"] = 'return { routes = { ["GET /"] = require "fetch" } }',
          [path] = 'return function() require "moonclave.http".request({}, { a = 1 }) end'
            .. comment,
        }
      )
    end
    assert.matches("^argument: .* at fetch.lua:1: ", findings(ROCKS .. "fetch.lua", ""))
    assert.matches(
      "^argument: .* at fetch.lua:1: ",
      findings("fetch.lua", "-- check: ignore file")
    )
    assert.equal("", findings("fetch.lua", "-- check: ignore"))
  end)

  it("reports a module whose worker half the app lacks", function()
    local files = fsm.files(fsm.bundle {
      ["fsm.lua"] = [[
      local app = require "moonclave.fsm" { version = 1 }
      app.use("jobs", require "moonclave.queue", { action = "work" })
      return app]],
    })
    local path = ROCKS .. "moonclave/queue/init.lua"
    files[path] = files[path]:gsub('"moonclave.queue.api"', '"moonclave.queue.gone"')
    assert.matches("^api: .* the app lacks moonclave.queue.gone", problems(files))
  end)
end)

describe("the check of a cluster whose level this program does not run", function()
  local function report_for(level, level_max, ...)
    local responses = {
      status = {
        id = "n0",
        level = level,
        level_max = level_max,
        app = { index = 1 },
        configuration = { ... },
      },
      health = { state = "healthy" },
    }
    local function ask(_, method) return responses[method] end
    local function current(self) return responses.status, self end
    return check {
      address = "",
      rpc = ask,
      ask_leader = ask,
      current_status = current,
      probe = function() end,
    }
  end

  it("says which step must come first", function()
    local low, high = channel.level_min - 1, channel.level_max + 1
    assert.matches("upgrade finalize", text_of(report_for(low, low + 1).problems))
    assert.matches(channel.upgrade_steps(low), text_of(report_for(low, low).problems), 1, true)
    assert.matches("move it to release 1.0.0%-rc1", text_of(report_for(3, 4).problems))
    assert.matches("use a newer release", text_of(report_for(high, high).problems))
  end)

  it(
    "has a problem with a member whose release is too old, but not with a later one",
    function()
      local function problems(version)
        return text_of(report_for(0, 0, { id = "n1", version = version }).problems)
      end
      assert.matches("release: n1 runs 1.0.0, which is too old", problems "1.0.0")
      for _, version in ipairs { "1.1.0", "1.2.0-rc1" } do
        assert.not_matches("too old", problems(version))
      end
    end
  )

  it("names the members that have other releases of Lua or SQLite", function()
    local n1 = { id = "n1", version = "1", lua = fsm.LUA .. "0", sqlite = fsm.SQLITE }
    local n2 = { id = "n2", version = "1", lua = fsm.LUA, sqlite = "3.0.0" }
    local report = report_for(0, 0, n1, n2, { id = "n3" })
    assert.matches(
      "^lua: .* but n1 has .*\nsqlite: .* but n2 has 3%.0%.0%.",
      text_of(report.warnings)
    )
    assert.matches("^member: n3", text_of(report.not_covered))
    n1.lua = "5.0.0"
    assert.matches("cannot be in one cluster", text_of(report_for(0, 0, n1).problems))
  end)
end)

describe("the check of a node that lags behind the leader", function()
  it("is rejected if the node has another app or level", function()
    local function answering(hash, level)
      local status = { id = "n2", level = level, app = { index = 1, hash = hash } }
      return function(self) return status, self end
    end
    for _, leader in ipairs { answering("new", 1), answering("old", 2) } do
      local _, err =
        pcall(check, { address = "", rpc = answering("old", 1), current_status = leader })
      assert.matches("n2 does not have the leader's app and level", err.message)
    end
  end)

  it("is rejected if no node can confirm the cluster's app", function()
    local function stale() return { level = 0, level_max = 0, app = { index = 1 } } end
    local _, err = pcall(check, { address = "", rpc = stale, current_status = stale })
    assert.equal("unavailable", err.code)
  end)
end)

describe("a dry run at a new level that is not possible", function()
  local OFF = require "moonclave.cli.deploy.report.mask".OFF
  local trial = require "moonclave.cli.upgrade.trial"

  it("is a problem if this program lacks one of the two levels", function()
    for _, level in ipairs { channel.level_min - 1, channel.level_max } do
      local problem = trial.of_cluster({}, level, level + 1, OFF).problems[1]
      assert.matches("cannot be checked: this program does not run", problem)
    end
  end)

  it("is a problem if the state cannot be fetched", function()
    for _, err in ipairs { { code = "forbidden", message = "no role" }, "not enough memory" } do
      local node = { address = "", rpc = function() error(err, 0) end }
      local problem =
        trial.of_cluster(node, channel.level_min, channel.level_max, OFF).problems[1]
      assert.matches("cannot be checked: " .. (err.message or err), problem)
    end
  end)
end)
