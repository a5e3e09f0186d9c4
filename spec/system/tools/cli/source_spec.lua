-- `moonclave source`, `moonclave versions`, --diff, and the source lines of `moonclave errors`.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local versions = require "moonclave.cli.deploy.cluster.versions"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.queries.total(state)
  return state.%s.total -- check: ignore
end
return fsm
]]

local function has(text, part) assert.matches(part, text, 1, true) end

describe("what a cluster runs", function()
  local folder, c, token

  local function app(name)
    local path = folder .. "/" .. name
    shell.must("mkdir -p '%s/public'", path)
    shell.write(path .. "/fsm.lua", FSM:format(name))
    shell.write(path .. "/public/logo.png", "\0\27[2J" .. name)
    shell.write(path .. "/public/page.txt", "\27[2J " .. token .. "\n")
    return path
  end

  -- Runs a command as this user. Only ann has a token.
  local function run_as(user, code, ...)
    local words = { "-u", "SUDO_USER", "USER=" .. user }
    words[4] = user == "ann" and "MOONCLAVE_TOKEN=" .. token
      or "MOONCLAVE_SECRET_FILE=" .. folder .. "/secret"
    table.move({ cluster.program, ... }, 1, select("#", ...) + 1, 5, words)
    words[#words + 1] = "--addr=" .. c:address "n1"
    return (expect.exit(code, cluster.execute("env", words)))
  end
  local function run(...) return run_as("bob", 0, ...) end
  local function kept() return json.decode(run("versions", "--json")) end
  local function fail_query() assert.equal(500, c:http("n1", "GET", "/v1/query/total").status) end

  lazy_setup(function()
    folder = cluster.folder()
    shell.write(folder .. "/secret", secret.make() .. "\n")
    shell.must("chmod 600 '%s/secret'", folder)
    token = assert(secret.token(folder .. "/secret", "admin", "ci", 4102444800))
    cluster.run(function()
      local flags = { "--secret-file=" .. folder .. "/secret" }
      c = cluster.new { nodes = 1, app = app "first", flags = flags }
      c.headers = { authorization = "Bearer " .. token }
      c:start()
    end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)

  cluster.it(
    "is listed by file, and printed without binary data, controls or tokens",
    function()
      assert.matches("fsm.lua\n[^\n]*public/logo.png\n", run "source")
      assert.not_matches("fsm.lua", run("source", "public"))
      has(run("source", "fsm.lua"), '\n  1  local fsm = require "moonclave.fsm"')
      assert.matches(
        "%)\n  2  function[^\n]*\n> 3    return state.first[^\n]*\n  4  end\n$",
        run("source", "fsm.lua:3", "--context=1")
      )
      has(run("source", "public/logo.png"), "is a binary file of 10 ")
      assert.matches("1  [^\27]+%[2J mct1%.%*%*%*\n$", run("source", "public/page.txt"))

      has(run_as("bob", 1, "source", "fsm.lua:6"), "fsm.lua has 5 lines")
      has(run_as("bob", 1, "source", "fms.lua"), "did you mean fsm.lua?")
      has(run_as("bob", 1, "source", "--previous"), "keeps no previous version")
    end
  )

  cluster.it(
    "has a time but no author if it is the first app, and cannot be rolled back",
    function()
      assert.matches(
        "when    %d[^\n]*UTC\n  by      unknown\nNo previous version",
        run "versions"
      )
      fail_query()
      local text = run "errors"
      has(text, "\n  source     return state.first.total")
      has(text, "`moonclave source fsm.lua:3`")
      assert.not_matches("rollback", text)
    end
  )

  cluster.it("is compared with a new version, with or without the dry run", function()
    local path = app "second"
    local advice = ("`moonclave deploy %s --dry-run --diff`"):format(path)
    has(run("deploy", path, "--dry-run"), advice)
    local lines = "\n-  return state.first.total -- check: ignore\n+  return state.second.total"
    has(run("deploy", path, "--dry-run", "--diff"), lines)

    local first = kept().running
    local text = run_as("ann", 0, "deploy", path, "--diff", "--skip-dry-run", "--json", "-y")
    has(json.decode(text).diff, lines)
    assert.same(first, kept().previous)
    has(run "versions", "by      ann with the token ci\nprevious  version 1 (" .. first.hash)
    has(run("rollback", "--dry-run", "--diff"), "\n+  return state.first.total")
  end)

  cluster.it("gives each error the line of its own version, or none", function()
    local text = run "errors"
    has(text, "source     return state.first.total")
    has(text, "`moonclave source fsm.lua:3 --previous`")
    assert.not_matches("rollback", text)
    has(run("source", "fsm.lua:3", "--previous"), "> 3    return state.first.total")

    fail_query()
    assert.matches(
      "state.second.total.*state.first.total.*`moonclave rollback`[^\n]*\n$",
      run "errors"
    )

    run("deploy", app "third", "-y")
    local by_field = {}
    for _, group in ipairs(json.decode(run("errors", "--json")).errors) do
      by_field[group.message:match "field '(%l+)'"] = group.source or false
    end
    assert.same(
      { first = false, second = "return state.second.total -- check: ignore" },
      by_field
    )
  end)

  cluster.it(
    "keeps its times and authors through a restart, a rollback and a restore",
    function()
      local before = kept()
      assert.same({ "bob", "ann" }, { before.running.user, before.previous.user })
      run("backup", folder .. "/backup")
      run "snapshot"
      c:stop "n1"
      c:start "n1"
      assert.same(before, kept())

      run_as("eve:2", 0, "rollback", "-y")
      assert.matches(", in a rollback\n  by      eve_2\nNo previous", run "versions")

      run("restore", folder .. "/backup", "-y", "--force")
      before.running.restored = true
      assert.same(before, kept())
    end
  )

  cluster.it("advises no rollback to a version that has failed on the same line", function()
    run("deploy", app "same", "-y", "--force")
    fail_query()
    assert.matches("`moonclave rollback`", run "errors")
    shell.write(folder .. "/same/fsm.lua", "-- a remark\n" .. FSM:format "same")
    run_as("", 0, "deploy", folder .. "/same", "-y", "--force")
    fail_query()
    assert.not_matches("rollback", run "errors")
    assert.equal(shell.must "id -un":match "%S+", kept().running.user)
  end)

  it("has no author if another program has deployed it", function()
    local fsm = require "moonclave.fsmcore"
    local old, new =
      fsm.bundle { ["fsm.lua"] = "-- old" }, fsm.bundle { ["fsm.lua"] = "-- new" }
    local notes = ("@%016x,deploy,,ann,"):format(select(2, fsm.files(old)))
    assert.equal("ann", versions.read { running = old, inexact = notes }.running.user)
    for _, bundles in ipairs { { running = new }, { running = old, previous = new } } do
      bundles.inexact = notes
      assert.is_nil(versions.read(bundles).running.user)
    end

    -- `restore --app` has replaced the app to which the time belongs.
    local restored = { running = new, inexact = notes, restored = true, time_ms = 5 }
    assert.is_nil(versions.read(restored).running.time_ms)
  end)
end)
