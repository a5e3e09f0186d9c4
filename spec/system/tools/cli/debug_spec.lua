-- The profiler and the debugger of `moonclave inspect replay` on the history of a running node, and
-- the guide's page about them.
local cluster = require "support.cluster"
local expect = require "support.expect"
local reader = require "support.clients.reader"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.is_truthy(text:find(part, 1, true), text)
  end
end

local FSM = [[
local rates = require "lib.rates"
local fsm = { commands = {}, queries = {} }
function fsm.init() return { sums = {} } end
function fsm.commands.add(state, command, ctx)
  local n, seen = 0, {}
  for name, amount in pairs(command) do
    n = n + rates.taxed(amount)
    seen[#seen + 1] = name
  end
  state.sums[#state.sums + 1] = n
  log("added", n)
  return { n, #seen, math.random(1 << 40) }
end
function fsm.commands.spin(state)
  for i = 1, math.huge do
    state.last = i
  end
end
function fsm.commands.later(_, _, ctx) ctx.after(1, "add", { t = 5 }) end
function fsm.queries.first(state, query) return state.sums[query.n] end
function fsm.queries.who(_, query, ctx) return query.text or ctx.user.id end
return fsm
]]
local RATES = [[
local M = {}
function M.taxed(amount, ...)
  local tax = amount // %d
  return amount + tax, "net"
end
return M
]]

describe("replay of a running node", function()
  local folder, c
  local ADD, SPIN, LATER = 3, 4, 5

  local function app(name, divisor)
    shell.must("mkdir -p %s/%s/lib", folder, name)
    cluster.write_file(("%s/%s/fsm.lua"):format(folder, name), FSM)
    cluster.write_file(("%s/%s/lib/rates.lua"):format(folder, name), RATES:format(divisor))
    return folder .. "/" .. name
  end
  local function replay(...)
    return cluster.moonclave("inspect", "replay", "--addr", c:address "n1", ...)
  end
  local function debug(flags, ...)
    cluster.write_file(folder .. "/input", table.concat({ ... }, "\n"))
    return cluster.execute("sh", {
      "-c",
      ("'%s' inspect replay --addr %s --debug %s <%s/input"):format(
        cluster.program,
        c:address "n1",
        flags,
        folder
      ),
    })
  end
  local function outcome(text)
    return (assert(text:match "\n    [lt=].*", text):gsub("\n%-%- .*", "\n"))
  end

  lazy_setup(function()
    cluster.run(function()
      folder = cluster.folder()
      c = cluster.started {
        nodes = 1,
        app = app("v1", 10),
        exact_indexes = true,
        flags = { "--command-steps-max=100000" },
      }
      c:http("n1", "POST", "/v1/command/add", '{"a":10,"b":20,"c":30}')
      c:http("n1", "POST", "/v1/command/spin", "{}")
      c:http("n1", "POST", "/v1/command/later", "{}")
      cluster.eventually(
        "the timer has fired",
        function() return select(2, replay()):find "timer 1" end
      )
    end)
  end)

  lazy_teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  cluster.it(
    "shows what commands logged, and suggests --addr if the data folder is in use",
    function()
      has(expect.exit(0, replay()), "    log: added 66\n", "matches the node's state")
      has(expect.exit(0, replay("--app", app("v2", 5))), "log of the next app: added 72")
      has(
        expect.exit(1, cluster.moonclave("inspect", "replay", c.nodes.n1.data)),
        "give its --addr"
      )
    end
  )

  cluster.it("profiles the selected entries, a query, or another app", function()
    local text =
      expect.exit(0, replay("--flame", folder .. "/f.svg", "--folded", folder .. "/f.txt"))
    assert.matches("\n *100 +%d+ +1 +%d+ +4  spin\n +0 +%d+ +2 +%d+ +3  add\n", text)
    assert.matches("fsm.lua:16  state.last = i\n", text)
    assert.matches(
      "\nadd;fsm.commands.add fsm.lua:4;M.taxed lib/rates.lua:2;lib/rates.lua:3 %d+\n",
      cluster.read_file(folder .. "/f.txt")
    )
    has(cluster.read_file(folder .. "/f.svg"), "<title>fsm.commands.spin fsm.lua:14: ")
    text = expect.exit(0, replay("--profile", "--to", ADD, "--app", app("v2", 5), "--json"))
    has(text, '"source":"local tax = amount // 5"', '"calls":[{"calls":1,"index":3,')
    assert.is_nil(text:find "// 10" or text:find "spin")
    has(
      expect.exit(0, replay("--profile", "--query", "first { n = 1 }")),
      "=> 66",
      "fsm.queries.first"
    )
    has(expect.exit(1, replay("--profile", "--to", 2)), "nothing to profile")
    has(expect.exit(1, replay("--query", "second")), "no query 'second'")
    has(expect.exit(2, replay("--query", "first {")), "is not a query")
    has(expect.exit(74, replay("--flame", folder .. "/no/f.svg")), "cannot be written")
  end)

  cluster.it("runs a query as a given user", function()
    has(expect.exit(0, replay("--query", 'who {} as { id = "ann" }')), '=> "ann"')
    has(expect.exit(0, replay("--query", 'who as { id = "ann" }')), '=> "ann"')
    has(expect.exit(0, replay("--query", 'who { text = "as {" }')), '=> "as {"')
    has(expect.exit(2, replay("--query", "who {} as ann")), "is not a query")
  end)

  cluster.it(
    "steps, stops at breakpoints, and shows frames and values",
    function()
      has(
        expect.exit(
          0,
          debug(
            ADD,
            "n",
            "next",
            "step",
            "bt",
            "up",
            "locals",
            "p n",
            "n + 1",
            "down",
            "finish",
            "break taxed if amount == 30",
            "b fsm.lua:9",
            "c",
            "amount, select('#', ...)",
            "delete 1",
            "c",
            "seen",
            "n",
            "state",
            "list",
            "c"
          )
        ),
        [[
-- command add
fsm.lua:5 in fsm.commands.add: local n, seen = 0, {}
debug> n
fsm.lua:6 in fsm.commands.add: for name, amount in pairs(command) do
debug> next
fsm.lua:7 in fsm.commands.add: n = n + rates.taxed(amount)
debug> step
lib/rates.lua:3 in M.taxed: local tax = amount // 10
debug> bt
* 0  lib/rates.lua:3 in M.taxed
  1  fsm.lua:7 in fsm.commands.add
]],
        [[
n = 0
seen = {}
name = "a"
amount = 10
debug> p n
0
debug> n + 1
1
]],
        '-- M.taxed returns 11, "net"\nfsm.lua:8 ',
        "breakpoint 2 at fsm.lua:10",
        "-- breakpoint 1\nlib/rates.lua:3 ",
        "\n30\n0\n",
        "-- breakpoint 2\nfsm.lua:10 ",
        '{ "a", "b", "c" }',
        "{ sums = { 66 } }",
        '>   11    log("added", n)',
        "sums[1]: (none) -> 66"
      )
    end
  )

  cluster.it(
    "gives the same result and budget although the debugger evaluates expressions",
    function()
      local text = expect.exit(
        0,
        debug(
          ADD,
          "n",
          "n",
          "rawset(state, 'x', 1)",
          "math.random(9)",
          "table.insert(seen, 'x')",
          "rawset(command, 'c', 0)",
          "log 'looked'",
          "state.x"
        )
      )
      has(text, "{ sums = {}, x = 1 }", "state.x\nnil\n")
      assert.equal(outcome(expect.exit(0, replay("--from", ADD, "--to", ADD))), outcome(text))
      local last = expect.exit(0, debug(SPIN, "c", "i")):match "debug> i\n(%d+)\n"
      text = expect.exit(
        0,
        debug(
          SPIN,
          "#('x'):rep(4000000)",
          "(function() for _ = 1, 300000 do end end)()",
          "c",
          "i"
        )
      )
      has(
        text,
        "\n4000000\n",
        "-- error: fsm.lua:",
        "more than 100000 steps",
        "debug> i\n" .. last .. "\n"
      )
      assert.equal(outcome(expect.exit(0, replay("--from", SPIN, "--to", SPIN))), outcome(text))
    end
  )

  cluster.it("debugs timers, queries and another app", function()
    has(
      expect.exit(0, debug(LATER + 1, "print(1, command)")),
      "-- timer add\n",
      "\n1\n{ t = 5 }\n"
    )
    has(
      expect.exit(0, debug(ADD .. " --query 'first { n = 1 }'", "query.n")),
      "-- query first\n",
      "=> 66"
    )
    has(
      expect.exit(0, debug(ADD .. " --app " .. app("v2", 5), "b taxed", "c")),
      "amount // 5",
      "next app: 72"
    )
  end)

  cluster.it(
    "stops at the app's line for a bug within moonclave.try or a nested call",
    function()
      for i, call in ipairs { "broken", 'fsm.command, "broken"' } do
        local path = app("try" .. i, 5)
        cluster.write_file(
          path .. "/fsm.lua",
          ([[
local fsm = require "moonclave.fsm" {}
local function broken() local inner = 42 return inner.field end
fsm.commands.broken = broken
function fsm.commands.add() moonclave.try(error, { code = "no" }) moonclave.try(%s) end
function fsm.commands.spin() end
function fsm.commands.later() end
return fsm]]):format(call)
        )
        local _, text = debug(ADD .. " --app " .. path, "c", "inner + 1")
        has(text, "error: fsm.lua:2: attempt to index", "\n43\n")
      end
    end
  )

  cluster.it("explains invalid debugger input, and continues", function()
    has(
      expect.exit(
        1,
        debug(
          ADD,
          "nope",
          "n = 1",
          "command.a.b",
          "b none",
          "b x.lua:1",
          "b 99",
          "delete 7",
          "up",
          "b 7 if nope",
          "c"
        )
      ),
      "no variable nope",
      "not a command or an expression",
      "attempt to index a number",
      "no function none",
      "it has fsm.lua, lib/rates.lua",
      "no code from line 99",
      "no breakpoint 7",
      "outermost",
      "it uses\n-- breakpoint 1\n",
      "=> { 66, 3, "
    )
    has(expect.exit(0, debug(ADD, "b rates.lua:3")), "breakpoint 1 at lib/rates.lua:3")
    has(expect.exit(1, debug(1)), "runs no code")
    has(expect.exit(1, debug(99)), "cannot be replayed")
    has(expect.exit(2, debug "3 --profile"), "--debug cannot be used with --profile")
  end)

  cluster.it(
    "has a debugger that completes, repeats and cancels input in a terminal",
    function()
      local address = "--addr=" .. c:address "n1"
      local function processes() -- pgrep has hung under the sanitizers' preload
        return shell.must("LD_PRELOAD= pgrep -cf '^[^ ]*moonclave inspect replay %s'", address)
      end
      local screen <close> =
        screens.open { cluster.program, "inspect", "replay", address, "--debug=3" }
      screen:expect "debug>"
      screen:type "n\n\n"
      screen:expect "fsm.lua:7 in .*debug>"
      screen:type "state.su\t\n"
      screen:expect "debug> state.sums\n{}\ndebug>"
      screen:type "(function() while true do end end)()\n"
      cluster.eventually(
        "a child evaluates it",
        function() return tonumber(processes()) == 2 end
      )
      screen:keys "C-c"
      screen:expect "error: cancelled\ndebug>"
      assert.equal(1, tonumber(processes()))
      screen:keys "C-d"
      screen:expect "=> { 66, 3, "
    end
  )
end)

-- Returns a reader (support/clients/reader.lua) that can also check `top`, type commands into the
-- debugger, and debug the entry that replay has shown.
local function debugging_reader(folder)
  local someone = reader.new(folder)
  function someone:type(command, shown, varies)
    if command == "moonclave top" then
      local screen <close> = screens.open(
        { "sh", table.unpack(self:shell(command .. " --addr 127.0.0.1:5001")) },
        { rows = 40 }
      )
      for line in shown:gmatch "%f[^\n]%l[^\n]*" do
        -- The name and the calls do not vary.
        screen:expect((line:gsub("(%d+) .*", "%1 "):gsub("  +", " +")))
      end
      return
    elseif command:find "%-%-debug" then
      local _, log =
        cluster.execute("sh", self:shell "moonclave inspect replay --key balances.a1")
      local inputs = {}
      for input in shown:gmatch "debug> ([^\n]*)" do
        inputs[#inputs + 1] = shell.quote(input)
      end
      command = ("printf '%%s\\n' %s | %s"):format(
        table.concat(inputs, " "),
        command:gsub("%d+$", log:match "(%d+) [^\n]* close ")
      )
      varies = false
    end
    return reader.type(self, command, shown, varies)
  end
  return someone
end

cluster.it(
  "the commands of the page on debugging print the output that it shows #extra",
  function()
    cluster.in_folder(function(folder)
      local someone <close> = debugging_reader(folder)
      assert.equal(7, someone:follow(reader.path "debugging"))
    end)
  end
)
