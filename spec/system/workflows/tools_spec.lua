-- How an app with workflows appears in the log, in the debugger and to the clients of a real node.
local apps = require "support.workflows"
local cluster = require "support.cluster"
local expect = require "support.expect"
local moonclave = require "moonclave"
local shell = require "support.shell"

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part, text, 1, true)
  end
end

local FSM = apps.source [[
function flows.define.main(flow, input)
  flow:command("half", input)
  return input.missing.field
end
function fsm.commands.half(_, given) return given.n / 2 end
fsm.use("quota", require "moonclave.limiter", { limit = 5, window_ms = 1000 })
fsm.sql = { tables = { t = { columns = { id = "string" }, key = { "id" } } }, queries = { ids = "SELECT id FROM t" } }]]

describe("a node with suspended workflows", function()
  local folder, c
  local IN_WORKFLOW, IN_COMMAND = 3, 4 -- the entries with the two bugs

  local function debug(index, ...)
    cluster.write_file(folder .. "/input", table.concat({ ... }, "\n"))
    return expect.exit(
      0,
      cluster.execute("sh", {
        "-c",
        ("'%s' inspect replay --addr %s --debug %d <%s/input"):format(
          cluster.program,
          c:address "n1",
          index,
          folder
        ),
      })
    )
  end

  lazy_setup(function()
    cluster.run(function()
      folder = cluster.folder()
      cluster.write_file(folder .. "/fsm.lua", FSM)
      cluster.write_file(
        folder .. "/api.lua",
        'return { access = { ["quota.take"] = "internal" } }'
      )
      c = cluster.started { nodes = 1, app = folder, exact_indexes = true }
      c:http(
        "n1",
        "POST",
        "/v1/command/flows.start",
        '{"id":"a","name":"main","input":{"n":42}}'
      )
      c:http(
        "n1",
        "POST",
        "/v1/command/flows.start",
        '{"id":"b","name":"main","input":{"m":43}}'
      )
      cluster.eventually(
        "api.lua is loaded",
        function() return c:log "n1":find "the app is loaded" end
      )
    end)
  end)

  lazy_teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  cluster.it("logs a warning", function()
    cluster.eventually(
      "it is logged",
      function() return c:log "n1":find "WARN +fsm +the workflow a .main. is suspend" end
    )
  end)

  cluster.it("can be debugged in the app's own files, up to the bug", function()
    local text = debug(IN_WORKFLOW, "break 5", "continue", "continue", "input.n")
    has(
      text,
      "-- command flows.start\nfsm.lua:2 in",
      "breakpoint 1 at fsm.lua:5",
      "-- error: fsm.lua:3: attempt to",
      "input.n\n42\n"
    )
    has(
      debug(IN_COMMAND, "continue", "given.m"),
      "-- error: fsm.lua:5: attempt to",
      "given.m\n43\n"
    )
  end)

  cluster.it(
    "explains that a SELECT cannot be replayed",
    function()
      has(
        expect.exit(
          1,
          cluster.moonclave("inspect", "replay", "--addr", c:address "n1", "--query=ids")
        ),
        "is a SELECT"
      )
    end
  )

  cluster.it("explains in the REPL that a command is internal", function()
    local function repl(text) return cluster.moonclave("repl", c:address "n1", "-e", text) end
    has(expect.exit(1, repl "quota.take{}"), "quota.take does not exist, or is internal")
    for _, text in ipairs { 'help "quota"', "quota", "query" } do
      has(expect.exit(0, repl(text)), "used")
    end
  end)

  cluster.it("rejects the internal commands of modules over RPC", function()
    local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
    for _, name in ipairs { "flows.wake", "quota.take" } do
      assert.equal("forbidden", select(2, client:command(name, { name = "a" })).code)
    end
  end)
end)

describe("moonclave deploy", function()
  cluster.it(
    "names the workflows that it would suspend, and needs --force unless it is a rollback",
    function()
      local folder <close> = shell.folder()
      local function write(version, who)
        shell.write(
          folder.path .. "/fsm.lua",
          apps.source(
            ([[
          function flows.define.main(flow) flow:call("pay", %q) end
          fsm.version, fsm.rollback = %d, { [2] = function(state) return state end }]]):format(
              who,
              version
            )
          )
        )
      end
      write(2, "ann")
      local c <close> = cluster.started { nodes = 1, app = folder.path }
      local function deploy(...)
        return cluster.moonclave("deploy", folder.path, "--addr", c:address "n1", "--yes", ...)
      end
      local function reaches(status)
        cluster.eventually(
          "the workflow is " .. status,
          function()
            return c:http("n1", "GET", "/v1/query/flows.get?id=w").body
              :find('"status":"' .. status)
          end
        )
      end
      c:http("n1", "POST", "/v1/command/flows.start", '{"id":"w","name":"main"}')
      reaches "running"
      write(2, "abe")
      has(
        expect.exit(1, deploy()),
        '! "w"  fsm.lua:1: step 1, call "pay", had the input "ann", and now has "abe"',
        " commands of the module flows\n",
        "nothing was sent: 1 open workflow would be suspended",
        "`moonclave help change-a-workflow`"
      )
      expect.exit(0, deploy "--force")
      reaches "suspended"
      write(2, "ann")
      expect.exit(0, deploy())
      reaches "running"
      write(1, "abe")
      has(expect.exit(0, deploy()), "suspends  1 open workflow")
      reaches "suspended"
      write(1, "amy")
      has(
        expect.exit(0, deploy()),
        "leaves    1 suspended workflow",
        '! "w"  fsm.lua:1: step 1'
      )
    end
  )
end)

describe("the dry run of a deploy", function()
  cluster.it("warns of a bug in a command that only a workflow runs", function()
    local folder <close> = shell.folder()
    local source = apps.source [[
fsm.sql = { tables = { notes = { columns = { id = "string", text = "string?" }, key = { "id" } } } }
function flows.define.main(flow, input) flow:command("save", input) end
function flows.define.broken(_, input) return input.missing.field end
function fsm.commands.save(_, given, ctx) ctx.sql.put("notes", { id = given.id, %s = "" }) end]]
    local function write(column) shell.write(folder.path .. "/fsm.lua", source:format(column)) end
    write "text"
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    local function start(body) c:http("n1", "POST", "/v1/command/flows.start", body) end
    local function dry_run(column)
      write(column)
      local address = c:address "n1"
      return expect.exit(
        0,
        cluster.moonclave("deploy", folder.path, "--addr", address, "--dry-run")
      )
    end
    start '{"id":"b","name":"broken","input":{}}'
    start '{"id":"w","name":"main","input":{"id":"n"}}'
    local text = dry_run "txet"
    assert.matches(
      'warning   a workflow "main" [^\n]* only with the new version: [^\n]*txet',
      text
    )
    assert.not_matches('"broken"', text)
    assert.not_matches("only with the new version", dry_run '["text"]')
  end)
end)
