-- How an app with workflows appears in the log, in the debugger and to the clients of a real node.
local apps = require "support.units.workflows"
local cluster = require "support.cluster"
local expect = require "support.expect"
local moonclave = require "moonclave"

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

  cluster.it("leads from `moonclave failures` to the failing workflows", function()
    local address = c:address "n1"
    local text = expect.exit(0, cluster.moonclave("failures", "--addr", address))
    local advice = assert(text:match "2 failing workflows: see (`.-`)", text)
    has(expect.exit(0, cluster.moonclave("repl", address, "-e", advice)), "\na ", "\nb ")
  end)

  cluster.it("explains in the REPL that a command is internal", function()
    local function repl(text) return cluster.moonclave("repl", c:address "n1", "-e", text) end
    has(expect.exit(1, repl "quota.take{}"), "quota.take is an internal command")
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
