-- `moonclave exec` on real nodes, and its entries in the other tools.
-- exec_each_spec.lua covers --each, and node/security/rules_spec.lua who may call it.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local screens = require "support.clients.screen"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local FSM = [[
local fsm = { commands = {}, queries = {}, declare = { add = { access = "internal" } } }
fsm.sql = { tables = { orders = { key = { "id" }, columns = { id = "integer", ref = "string" } } } }
function fsm.init(_, ctx)
  for id = 1, 3 do ctx.sql.put("orders", { id = id, ref = "A" }) end
  return { n = 0 }
end
function fsm.commands.add(state, args)
  state.n = state.n + args.n
end
function fsm.queries.all(state, _, ctx)
  local text = tostring(state.n)
  for row in ctx.sql.range("orders", "all") do text = text .. row.ref end
  return text
end
return fsm]]
local REPAIR = [[
local ref = "B"
command.add { n = 2 }
ctx.sql.update("orders", { id = 1 }, { ref = ref })]]

local folder, c

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part, text, 1, true)
  end
end

local function path(name) return folder.path .. "/" .. name end
local function address() return "--addr=" .. c:address "n1" end
local function must(...) return expect.exit(0, cluster.moonclave(...)) end
local function exec(code, ...) return cluster.moonclave("exec", address(), "-e", code, ...) end
local function apply(code, ...)
  local words = { "exec", address(), "-e", code, "--yes", "--json", ... }
  return json.decode((expect.exit(0, shell.moonclave(words))))
end
local function all() return json.decode(c:http("n1", "GET", "/v1/query/all").body) end

local function start(nodes) c = cluster.started { nodes = nodes, app = path "app" } end

before_each(function()
  folder = shell.folder()
  shell.write_files(path "app", { ["fsm.lua"] = FSM, ["api.lua"] = "return {}" })
end)

after_each(function()
  cluster.run(function() c:close() end)
  folder.remove()
end)

describe("moonclave exec", function()
  cluster.it("rejects an argument that ctx.sql.delete would ignore", function()
    start(1)
    local code = 'local limit = 1\nctx.sql.delete("orders", "all", "all", { limit = limit })'
    has(expect.exit(1, exec(code, "--yes")), "line 2: ctx.sql.delete(", "no further argument")
    assert.equal("0AAA", all())
  end)

  cluster.it(
    "rejects code that reads an unknown name, and accepts the app's globals",
    function()
      shell.write(path "app/fsm.lua", "LIMITS = { n = 7 } -- check: ignore\n" .. FSM)
      start(1)
      for problem, words in pairs {
        ["line 2: there is no name price. "] = { "\nstate.n = price" },
        ["there is no name rehearsal. "] = { "if not rehearsal then state.n = 1 end" },
        ["there is no name amount. "] = { "state.n = amount or 1" },
        ["there is no name math.maxint"] = { "state.n = math.maxint" },
        ["there is no name row without --each"] = { "state.n = row" },
        ["there is no name item for orders"] = { "state.n = item", "--each=orders" },
        ["as in command.add{ ... }"] = { "add { n = 1 }" },
        ["total is a global here"] = { "if state.n > 0 then total = 1 end state.n = total" },
        ["count is a function here"] = { "if count then state.n = 1 end" },
      } do
        has(expect.exit(1, exec(words[1], "--yes", words[2])), problem)
      end
      assert.equal("0AAA", all())

      for code, result in pairs {
        ["return LIMITS.none or LIMITS.n"] = 7,
        ["local unpack = table.unpack or unpack return (unpack { count(state) })"] = 1,
        ["local _ENV = { x = 2 } return x"] = 2,
        ["return ('1'):gsub('%d', tostring) .. select('#', null)"] = "11",
      } do
        assert.equal(result, apply(code).result)
      end
    end
  )

  cluster.it("previews a change, runs an internal command, and wakes live queries", function()
    start(1)
    assert.equal(403, c:http("n1", "POST", "/v1/command/add", '{"n":1}').status)
    local live <close> = streams.open(c, "n1", "/v1/query/all?live")
    live:sees 'data: "0AAA"'
    local preview = expect.exit(0, exec(REPAIR:gsub('"B"', '"dry"'), "--dry-run"))
    has(
      preview,
      "rows      orders: 1 changed\n",
      'orders[1].ref  "A" -> "dry"',
      "keys      1 changed"
    )
    has(select(2, exec(REPAIR)), "add --yes")
    assert.equal("0AAA", all())
    shell.write(path "repair.lua", REPAIR)
    has(
      must("exec", path "repair.lua", address(), "--yes", "--reason=ticket 7"),
      "applied at index"
    )
    assert.not_matches("dry", live:sees '.*data: "2BAA"')
    has(must("events", address(), "--once", "--type=exec"), "ticket 7")
    local report = apply 'ctx.sql.delete("orders", { id = 3 }) return state.n'
    assert.same({ true, 2, 1 }, { report.applied, report.result, report.rows.orders.removed })
    live:sees 'data: "2BA"'
  end)

  cluster.it("changes nothing if more rows match than in the preview", function()
    start(1)
    shell.write(path "wipe.lua", 'ctx.sql.delete("orders", "all")')
    local screen <close> = screens.open(
      { cluster.program, "exec", path "wipe.lua", address() },
      { columns = 250 }
    )
    screen:expect "orders: 3 removed.*y/N"
    apply 'ctx.sql.put("orders", { id = 4, ref = "C" })'
    screen:type "y\n"
    screen:expect "would be 4, but at most 3.*%-%-max%-rows"
    assert.equal(1, screen:ended())
    assert.equal("0AAAC", all())
  end)

  cluster.it("overwrites a value that has changed only with --skip-compare #extra", function()
    start(1)
    local function answer_after_change(...)
      local words = { cluster.program, "exec", "-e", "state.n = 100", address(), ... }
      local screen <close> = screens.open(words, { columns = 250 })
      screen:expect "%-> 100.*y/N"
      apply "command.add { n = 500 }"
      screen:type "y\n"
      return { screen:ended(), all() }
    end
    assert.same({ 1, "500AAA" }, answer_after_change())
    assert.same({ 1, "1000AAA" }, answer_after_change("--each", "orders"))
    assert.same({ 0, "100AAA" }, answer_after_change "--skip-compare")
  end)

  cluster.it("ignores an answer that was typed before the preview", function()
    start(1)
    shell.write(path "repair.lua", REPAIR)
    local wait = 'until [ -e "$0" ]; do sleep 0.01; done; exec "$@"'
    local screen <close> = screens.open {
      "sh",
      "-c",
      wait,
      path "typed",
      cluster.program,
      "exec",
      path "repair.lua",
      address(),
    }
    screen:type "yes\nyes again"
    screen:expect "again"
    shell.write(path "typed", "")
    screen:expect "y/N"
    screen:type "n\n"
    assert.same({ 1, "0AAA" }, { screen:ended(), all() })
  end)

  cluster.it("shortens the differences in its preview", function()
    start(1)
    apply "state.text = ('é'):rep(500)"
    local code = [[state.text = state.text:sub(1, -3) .. "è"
      state.big, state.huge = { ("x"):rep(21):byte(1, -1) }, ("x"):rep(5 << 20)
      for id = 11, 21 do ctx.sql.put("orders", { id = id, ref = "B" }) end]]
    local preview, same = expect.exit(0, exec(code, "--dry-run")), "... " .. ("é"):rep(10)
    has(
      preview,
      ('"%sé" -> "%sè"'):format(same, same),
      "{ 21 keys }",
      "a string of 5242880 bytes"
    )
    assert.matches("orders%[20%][^\n]*\n +%+ orders%[21%]", preview)
  end)

  cluster.it("shows the output and the line of code that fails", function()
    start(1)
    has(expect.exit(1, exec "print(6 * 7) error 'no'"), "output    42\n", "exec:1: no")
    has(expect.exit(1, exec "\ncommand.add {}"), "exec:2: fsm.lua:8: ")
    has(expect.exit(1, exec "\nerror { code = 'no', message = 'never' }"), "exec:2: never")
    has(select(2, exec "error '\\27[2J'"), "\\27[2J")
  end)
end)

describe("the entry of a one-off transaction", function()
  cluster.it("is left out of the dry run of a deploy", function()
    start(1)
    apply(REPAIR)
    shell.write(path "app/fsm.lua", (FSM:gsub("%+ args.n", "+ args.missing")))
    assert.not_matches("$exec", must("deploy", path "app", address(), "--dry-run"), 1, true)
  end)

  cluster.it("gives the same state after a crash, in a replay, and from the archive", function()
    start(1)
    local archiver = cluster.process(
      cluster.program,
      { "backup", "--follow", path "archive", address() },
      { log = path "log" }
    )
    local stopper = { __close = function() cluster.signal(archiver, "sigkill") end }
    local _ <close> = setmetatable({}, stopper)
    local function archived(...) return cluster.moonclave("restore", path "archive", ...) end
    cluster.eventually(
      "the archive has a snapshot",
      function() return archived "--verify" == 0 end
    )
    apply(REPAIR)
    expect.exit(1, exec(REPAIR, "--yes", "--max-rows=0"))
    local index =
      apply('state.random = math.random(1 << 40) ctx.sql.delete("orders", { id = 2 })').index
    local function hash()
      return assert(
        must("inspect", "replay", address()):match "matches the node's state.*state hash (%x+)"
      )
    end
    local wanted = hash()
    cluster.eventually("the archive has the entries", function()
      local code, text = archived("--to=" .. index, "--output", path "backup")
      return code == 0, text
    end)
    has(must("restore", "--verify", path "backup", "--json"), wanted)
    has(must("inspect", "replay", path "archive"), "$exec", wanted)
    c:kill "n1"
    c:start()
    assert.same({ "2BA", wanted }, { all(), hash() })
    apply 'state.n = 9 ctx.sql.delete("orders", { id = 1 })'
    must("restore", path "backup", address(), "--yes")
    assert.equal("2BA", all())
  end)

  cluster.it("is erased by a purge, with the values that its preview has shown", function()
    start(3)
    local function markers()
      local paths = {}
      for i, name in ipairs(c.names) do
        paths[i] = shell.quote(c.nodes[name].data)
      end
      return shell.output(
        ("grep -rahoE 'MARK_(CODE|KEY|ROW|WHY)' %s | sort -u"):format(table.concat(paths, " "))
      )
    end
    apply 'state.name = "MARK_KEY" ctx.sql.put("orders", { id = 1, ref = "MARK_ROW" })'
    local code = 'state.name = nil ctx.sql.delete("orders", { id = 1 }) -- MARK_CODE'
    has(expect.exit(0, exec(code, "--yes", "--reason=MARK_WHY")), "MARK_KEY", "MARK_ROW")
    assert.equal("MARK_CODE\nMARK_KEY\nMARK_ROW\nMARK_WHY\n", markers())
    must("purge", address())
    assert.equal("", markers())
  end)

  cluster.it("shows its code in the log, the profiler and the debugger", function()
    start(1)
    local function debug(index, input)
      shell.write(path "input", input)
      return (
        expect.exit(
          0,
          shell.moonclave(
            { "inspect", "replay", address(), "--debug=" .. index },
            shell.quote(path "input")
          )
        )
      )
    end
    apply "state.one = { a = 41 }"
    local index = apply(REPAIR, "--each=state.one", "--batch-size=9").index
    local session = debug(index, "item + 1\nn\nlocals\ns\nbt\nbreak exec:3\nc\nstate.n\nc\n")
    local profile = must("inspect", "replay", address(), "--profile", "--json")
    has(
      session,
      'exec:1 in main chunk: local ref = "B"\ndebug> item + 1\n42\n',
      '\nref = "B"\ndebug> s\n',
      "* 0  fsm.lua:8 in fsm.commands.add\n  1  exec:2 in main chunk\ndebug>",
      "-- breakpoint 1\nexec:3 in main chunk: ctx.sql.update",
      "debug> state.n\n2\n"
    )
    assert.not_matches("_exec", session)
    has(profile, '"place":"exec:2","source":"command.add { n = 2 }"')
    assert.not_matches("sandbox", profile)
    expect.exit(1, exec("-- \27[2K\ncommand.none()", "--dry-run"))
    assert.matches("%-%- error: [^\n]*\nexec:2 in main chunk", debug("last", "c\n"))
    c:http("n1", "POST", "/v1/exec", '{"code":7}')
    c:stop "n1"
    local log = must("inspect", "log", c.nodes.n1.data)
    has(log, '\n     1 | local ref = "B"\n     2 | command.add', "$exec { code = 7 }")
    assert.not_matches("\27", log)
    has(
      must("inspect", "log", c.nodes.n1.data, '--grep=ref = "B"'),
      "$exec { batch = 1, batch_size = 9"
    )
  end)
end)
