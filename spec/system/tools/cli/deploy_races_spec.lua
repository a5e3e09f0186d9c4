-- `moonclave deploy` while clients write, or while somebody else rolls back.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local APP = [[
local fsm = { version = 1, commands = {}, sql = { tables = { t = { key = { "id" },
  columns = { id = "integer", n = "integer" }, indexes = { by_n = { "n", unique = true } } } } } }
function fsm.init() return { n = 0 } end
function fsm.commands.add(state, id, ctx)
  state.n = state.n + 1
  ctx.sql.put("t", { id = id or state.n, n = state.n })
end
function fsm.migrate(state, _, ctx) fsm.commands.add(state, 0, ctx) return state end
%s
return fsm]]

-- A script for the REPL. It deploys an app, after code that may wrap the methods of `client`.
local DEPLOY = [[
local deploy = require "moonclave.cli.command.deploy"
local options = { %q, addr = %q, yes = true, timeout = 60 }
local terminal = require("moonclave.cli.shell.terminal").connect(options)
local client, rpc, admin = terminal.client, terminal.client.rpc, terminal.client.admin
local function roll_back() assert(os.execute(%q .. " rollback -y --addr " .. options.addr)) end
%s
deploy.check(options)
local _, text, code = deploy.run(options, terminal)
print(text)
os.exit(code or 0)]]

-- The dry run asks for the log after it has fetched the state, and before it reads rows.
local WRITING = [[
function client.rpc(_, method, ...)
  if method == "log/commands" then command.add(false) end
  local result, err = rpc(client, method, ...)
  if method == "status" then result.tables_file.bytes = %d end
  return result, err
end ]]
local SMALL, LARGE, FORCE = WRITING:format(1), WRITING:format(1 << 40), "options.force = true"

describe("a deploy", function()
  local folder, c

  local function file(name, code)
    shell.write(folder.path .. name, APP:format(code))
    return folder.path .. name
  end
  local function running() return json.decode(c:http("n1", "GET", "/v1/status").body).app.hash end
  local function deploy(exit_code, change, code)
    local address, program = c:address "n1", shell.quote(cluster.program)
    local script = DEPLOY:format(file("/next.lua", change), address, program, code)
    return expect.exit(exit_code, cluster.moonclave("repl", address, "-e", script))
  end

  before_each(function()
    folder = shell.folder()
    cluster.run(function()
      c = cluster.started { nodes = 1, app = file("/first.lua", "") }
      c:leader()
    end)
  end)
  after_each(function()
    cluster.run(function() c:close() end)
    folder.remove()
  end)

  cluster.it(
    "does not take a row that is newer than its state for a duplicate",
    function() assert.matches("deployed at index", deploy(0, "fsm.version = 2", SMALL)) end
  )

  cluster.it("can be forced if the tables are too large to rule that out", function()
    assert.matches("duplicate.*%-%-force", deploy(1, "fsm.version = 2", LARGE))
    assert.matches("deployed at index", deploy(0, "fsm.version = 2", LARGE .. FORCE))
  end)

  cluster.it("cannot be forced if the duplicate is real", function()
    local wrong = [[fsm.version = 2
      function fsm.migrate(_, _, ctx) ctx.sql.put("t", { id = 0, n = 1 }) end]]
    assert.matches("would reject this app", deploy(1, wrong, SMALL .. FORCE))
    assert.matches("nothing has changed", deploy(1, wrong, LARGE .. FORCE))
    local idle = LARGE:gsub("command.add%(false%)", "")
    assert.matches("would reject this app", deploy(1, wrong, idle .. FORCE))
  end)

  -- The client's row has the key that the first repeated call draws, and a rejected call leaves the
  -- counter as it was, so all later calls would be rejected too.
  for counter, client in pairs {
    ["ctx.new_id()"] = LARGE,
    ["state.n"] = SMALL,
  } do
    cluster.it("finds a crash behind an insert whose key is " .. counter, function()
      local add = [[function fsm.commands.add(state, _, ctx)
        state.n = state.n + 1
        local id = %s
        ctx.sql.insert("t", { id = id, n = id })
        return state.%s + 1
      end]]
      deploy(0, add:format(counter, "n"), "")
      assert.equal(200, c:http("n1", "POST", "/v1/command/add", "false").status)
      local writing = client:gsub("command.add%(false%)", "for _ = 1, 5 do %0 end")
      assert.matches(
        "add fails with the new version",
        deploy(1, add:format(counter, "m"), writing)
      )
    end)
  end

  local LOST = "nil, { code = 'timeout', message = '' }"
  for when, case in pairs {
    ["its reply is lost"] = { LOST, "may have been applied" },
    ["its reply is late"] = { "response", "has replaced it" },
  } do
    cluster.it("fails if somebody rolls it back while " .. when, function()
      local before = running()
      local code = [[function client.admin(...)
        local response = assert(admin(...))
        client.admin = admin
        roll_back()
        return %s
      end]]
      assert.matches(case[2], deploy(1, "-- bad", code:format(case[1])))
      assert.equal(before, running())
    end)
  end
end)
