-- What deploys, removals and restores report about open workflows. The program may use only the
-- module interface, so the deep run repeats each test with renamed copies of the modules.
local cluster = require "support.cluster"
local expect = require "support.expect"
local renamed = require "support.units.renamed_modules"
local shell = require "support.shell"

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part, text, 1, true)
  end
end

local FSM = [[local fsm = require "moonclave.fsm" { version = %d }; %s
fsm.rollback = { [2] = function(state) return state end }
function fsm.commands.idle() end
return fsm]]
local API = [[return { actions = { ship = function() return "shipped" end } }]]

-- The workflow waits for a worker that never comes.
local function paying(who)
  local call = 'flow:call("pay", %q, { irreversible = true })'
  return ("function flows.define.main(flow) " .. call .. " end"):format(who)
end

for module, files in pairs { ["moonclave.workflows"] = {}, [renamed.NAME] = renamed.files() } do
  -- Each deploy analyses a renamed copy as the app's own code, which takes seconds.
  local tag = module == renamed.NAME and " #deep" or ""
  describe(("with the module %s,%s"):format(module, tag), function()
    local folder, c
    -- The lines of a renamed copy count as the app's own.
    local position = module == renamed.NAME and "fork/engine/replay.lua:" or "fsm.lua:1"

    -- Writes the app. Without `source`, it lacks the module.
    local function write(source, version)
      local use = ('local flows = fsm.use("flows", require %q) '):format(module)
      shell.write(
        folder.path .. "/app/fsm.lua",
        FSM:format(version or 2, source and use .. source or "")
      )
      shell.write(folder.path .. "/app/api.lua", source and API or "return {}")
    end

    local function tool(code, command, ...)
      return expect.exit(code, cluster.moonclave(command, "--addr=" .. c:address "n1", ...))
    end

    local function deploy(code, ...)
      return tool(code, "deploy", folder.path .. "/app", "--yes", ...)
    end

    local function send(command, body)
      local answer = c:http("n1", "POST", "/v1/command/flows." .. command, body)
      assert.equal(200, answer.status, answer.body)
    end

    -- Starts a cluster, and workflows with the ids w1, w2 and so on.
    local function start(source, total)
      write(source)
      c = cluster.started { nodes = 1, app = folder.path .. "/app" }
      for i = 1, total do
        send("start", ('{"id":"w%d","name":"main","input":{"id":"n"}}'):format(i))
      end
      return c
    end

    local function reaches(status)
      cluster.eventually("the workflow is " .. status, function()
        local body = c:http("n1", "GET", "/v1/query/flows.get?id=w1").body
        return body:find('"status":"' .. status)
      end)
    end

    before_each(function()
      folder = shell.folder()
      shell.write_files(folder.path .. "/app", { ["fsm.lua"] = "" })
      shell.write_files(folder.path .. "/app", files)
    end)
    after_each(function() folder.remove() end)

    cluster.it(
      "a deploy that would suspend workflows needs --force, unless it is a rollback",
      function()
        local _ <close> = start(paying "ann", 5)
        write(paying "abe")
        local text = deploy(1)
        has(
          text,
          "critical  flows: 5 open workflows would be suspended",
          "! <text #1>: " .. position,
          ': step 1, call "pay", had the input "ann", and now has "abe"',
          " commands of the module flows\n",
          "nothing was sent: flows: 5 open workflows would be suspended",
          "`moonclave help change-a-workflow`"
        )
        assert.not_matches("only the new version", text)
        reaches "running"
        deploy(0, "--force")
        reaches "suspended"
        write(paying "ann")
        deploy(0)
        reaches "running"
        write(paying "abe", 1)
        has(deploy(0), "critical  flows: 5 open workflows would be suspended")
        reaches "suspended"
        write(paying "amy", 1)
        has(
          deploy(0, "--show-calls"),
          "flows: the deploy leaves 5 workflows suspended",
          "! w1: " .. position
        )
      end
    )

    cluster.it("a dry run warns of a bug in a command that only a workflow runs", function()
      local source = [[
fsm.sql = { tables = { notes = { columns = { id = "string", text = "string?" }, key = { "id" } } } }
function flows.define.main(flow, input) flow:command("save", input) end
function flows.define.broken(_, input) return input.missing.field end
function fsm.commands.save(_, given, ctx) ctx.sql.put("notes", { id = given.id, %s = "" }) end]]
      local _ <close> = start(source:format "text", 1)
      send("start", '{"id":"b","name":"broken","input":{}}')
      write(source:format "txet")
      local text = deploy(1, "--dry-run") -- The command always fails, which stops the deploy.
      has(
        text,
        "only the new version has this problem in flows: workflows named main are suspended"
      )
      assert.matches("\n +! [^\n]*txet", text)
      assert.not_matches("named broken", text)
      write(source:format '["text"]')
      assert.not_matches("only the new version", deploy(0, "--dry-run"))
    end)

    cluster.it("a dry run warns of such a bug beside the workflows that do not fit", function()
      local source = "%s function flows.define.other(flow) %s end"
      local _ <close> = start(source:format(paying "ann", ""), 2)
      send("start", '{"id":"o","name":"other"}')
      write(source:format(paying "abe", "typo()"))
      local text = deploy(0, "--dry-run", "--force")
      has(text, "2 open workflows would be suspended", "flows: workflows named other are")
    end)

    cluster.it(
      "a removal warns of the open workflows, which finish when it is undone",
      function()
        local source = 'function flows.define.main(flow) flow:wait "go" '
          .. 'flow:call("ship", nil, { irreversible = true }) end'
        local _ <close> = start(source, 2)
        write(nil)
        has(deploy(0, "--keep-data"), "warning   flows: 2 open workflows will not continue")
        has(tool(1, "health"), "the module flows is dormant")
        write(source)
        assert.not_matches("review", deploy(0))
        send("signal", '{"id":"w1","name":"go"}')
        reaches "done"
      end
    )

    cluster.it("a restore lists the repeated work, and checks the code of --app", function()
      local _ <close> = start(paying "ann", 2)
      local backup, app = folder.path .. "/backup", "--app=" .. folder.path .. "/app"
      tool(0, "backup", backup)
      has(
        tool(0, "restore", backup, "--dry-run"),
        "warning:  flows: 2 calls will be made",
        "warning:  flows: 2 workflows will continue from the backup",
        "note:     flows: a repeated call keeps its idempotency key only if"
      )
      write(paying "abe")
      has(
        tool(1, "restore", backup, app, "--yes", "--show-calls"),
        "nothing has changed: flows: 2 open workflows would be suspended",
        "! w1: " .. position
      )
      has(
        tool(0, "restore", backup, app, "--yes", "--force", "--json"),
        '"forced":["flows: 2 open'
      )
      reaches "suspended"
    end)

    cluster.it("the REPL has its help for workflows", function()
      local _ <close> = start(paying "ann", 1)
      local text =
        expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", 'help "flows"'))
      has(text, "the app's workflows")
    end)
  end)
end
