-- `moonclave repl` without a terminal. The first specs cover how input is parsed, how results are
-- printed, and Tab completion. The others use a real cluster for -e, pipes, --json, exit codes, and
-- running Lua on a node over its Unix socket.
local cluster = require "support.cluster"
local completer = require "moonclave.cli.editor.completer"
local expect = require "support.expect"
local help = require "moonclave.cli.repl.help"
local printer = require "moonclave.base.printer"
local reader = require "moonclave.cli.repl.reader"
local shell = require "support.shell"
local uv = require "luv"
local voters = require "moonclave.cli.voters"

-- Runs the program with `input` in a pipe. Returns the exit code, standard output and standard
-- error.
local function run(arguments, input)
  local given = os.tmpname()
  shell.write(given, input or "")
  local code, printed, complaint = shell.moonclave({ "repl", table.unpack(arguments) }, given)
  os.remove(given)
  return code, printed, complaint
end

describe("REPL input", function()
  -- Each row has a text, and whether Enter ends the input.
  for _, row in ipairs {
    { "1 + 1", true },
    { "members()", true },
    { "", true },
    { "-- a remark", true },
    { "x = 1", true },
    { "put{", false },
    { "put{ key = 'a',", false },
    { "1 +", false },
    { "for i = 1, 2 do", false },
    { "for i = 1, 2 do\n  print(i)", false },
    { "for i = 1, 2 do\n  print(i)\nend", true },
    { "x =", false },
    { "function f()", false },
    { "[[ a long", false },
    { "--[[ a long", false },
    { "return", true },
    { "f(", false },
    { "if x then y() else", false },
    { "'not closed", true },
    { "foo bar", true },
    { "x y z(", true },
    { "\\watch 1 members()", true },
    { "\\use", true },
    { "put{\n", true },
    { "SELECT 1", false },
    { "SELECT 1\n", true },
    { "select 1; -- it's done", true },
    { "SELECT 1 -- not yet;", false },
    { "SELECT 'it''s;", false },
    { "-- a report\nwith t as (select 1)", false },
    { "/* a report */ SELECT 1", false },
    { "/* a report;", false },
    { "/* a report */", false },
    { "/* a\nreport */ -- of today\nselect(1);", true },
    { "/* a repair */ DELETE FROM t", true },
    { "select('#', 1)", true },
    { "with = 1", true },
    { "transaction", false },
    { "transaction 'why'\n  x = 1\n", false },
    { "transaction\nif x then\nend", false },
    { "transaction\n  x = = 1", false },
    { "transaction\n  x = = 1\nend", true },
    { "transaction return 1 end", true },
    { "transaction{ id = 1 }", true },
  } do
    it(
      ("%q is %s"):format(row[1], row[2] and "complete" or "incomplete"),
      function() assert.equal(row[2], reader.finished(row[1])) end
    )
  end

  it("from a file is not ended by an empty line", function()
    assert.is_true(reader.finished "function f()\n")
    assert.is_false(reader.finished("function f()\n", true))
    assert.is_true(reader.finished("function f()\n\nend", true))
  end)

  it("is compiled as an expression if possible", function()
    assert.equal(3, reader.compile("1 + 2", {})())
    assert.equal(4, reader.compile("local x = 4 return x", {})())
    local made, problem = reader.compile("a b", {}, 7)
    assert.is_nil(made)
    assert.same({ "syntax error near 'b'", 7, 1 }, { reader.split_position(problem) })
    assert.same({ "a plain text" }, { reader.split_position "a plain text" })
    for text, wanted in pairs {
      ["1 +"] = "unexpected symbol near <eof>",
      [")"] = "unexpected symbol near ')'",
      ["not x y"] = "<eof> expected near 'y'",
      ["x = ="] = "unexpected symbol near '='",
    } do
      assert.equal(wanted, (reader.split_position(select(2, reader.compile(text, {}, 1)))))
    end
    assert.equal("b", reader.line("a\nb\nc", 2))
    assert.is_true(reader.is_empty "  -- nothing\n")
    assert.is_false(reader.is_empty "x = 1 -- something")
    assert.same({ "watch", "1 members()" }, { reader.command "\\watch 1 members() " })
    assert.is_nil(reader.command "members()")
  end)
end)

describe("REPL output", function()
  it("is Lua with sorted keys, which can be loaded again", function()
    local value = {
      3,
      2,
      b = 'x\n"\0001',
      a = { c = true },
      [-1] = 0.5,
      ["no name"] = 1e100,
      ["end"] = 2.0,
    }
    local text = printer.lua(value)
    assert.equal(
      '{ 3, 2, [-1] = 0.5, a = { c = true }, b = "x\\n\\"\\0001", ["end"] = 2.0, '
        .. '["no name"] = 1e+100 }',
      text
    )
    assert.same(value, load("return " .. text)())
    assert.equal('"gr\u{fc}n"', printer.lua "gr\u{fc}n")
    assert.equal('"\\xff"', printer.lua "\xff")
    assert.equal("{}", printer.lua {})
    assert.equal("nil", printer.lua(nil))
    assert.equal("function", printer.lua(print))
    assert.equal("1.0", printer.lua(1.0))
    assert.equal("0.1", printer.lua(0.1))
  end)

  it("wraps wide values, truncates deep or long ones, and handles cycles", function()
    assert.equal(
      '{\n  a = "1234567890",\n  b = { "1234567890" },\n}',
      printer.lua({ a = "1234567890", b = { "1234567890" } }, { width = 30 })
    )
    assert.equal("{ { { ... } } }", printer.lua({ { { { 1 } } } }, { depth = 2 }))
    local t = {}
    t.t = t
    assert.equal("{ t = { a cycle } }", printer.lua(t))
    local long = {}
    for i = 1, 300 do
      long[i] = i
    end
    assert.matches("  200,\n  %-%- 100 more\n}$", printer.lua(long))
  end)

  it("shortens a cell only if the table is wider than the terminal", function()
    local plan = { { detail = ("x"):rep(150) } }
    assert.equal("detail\n" .. plan[1].detail, printer.columns(plan, { width = 150 }))
    assert.equal("detail\n" .. ("x"):rep(147) .. "..", printer.columns(plan, { width = 149 }))
  end)

  it("shows a list of records as aligned columns", function()
    local list = { { id = "n1", lag = 5, address = "h:1" }, { id = "n22", lag = 12 } }
    assert.equal(
      "id   address  lag\nn1   h:1        5\nn22  -         12",
      printer.columns(list)
    )
    assert.equal(
      "lag  id\n  5  n1\n 12  n22",
      printer.columns(list, { columns = { "lag", "id" } })
    )
    assert.is_nil(printer.columns { 1, 2 })
    assert.is_nil(printer.columns { { 1 }, { 2 } })
    assert.is_nil(printer.columns {})
    assert.equal(
      "id  address  lag",
      printer
        .columns({ { id = "n1", address = ("x"):rep(40), lag = 1 } }, { width = 20 })
        :match "^[^\n]+"
        :gsub("%s%s+", "  ")
    )
    for line in
      printer
        .columns({ { a = ("x"):rep(50), b = ("y"):rep(50) } }, { width = 40 })
        :gmatch "[^\n]+"
    do
      assert.is_true(#line <= 40, line)
    end
  end)

  it("is JSON on request", function()
    assert.equal(
      '{"a":[1,2.5,true],"b":null}',
      (printer.json({ a = { 1, 2.5, true } }):gsub("}$", ',"b":null}'))
    )
    assert.equal('"\\u0001\\n\\"\\\\"', printer.json '\1\n"\\')
    assert.equal(
      '[{"$bytes":"/w=="},{"$bytes":"/wA="},{"$bytes:/2Fi/g==":"\u{ff}"}]',
      printer.json { "\xff", "\xff\0", { ["\xffab\xfe"] = "\u{ff}" } }
    )
    assert.equal('{"\\u0024bytes:/w==":1}', printer.json { ["$bytes:/w=="] = 1 })
    assert.equal("[]", printer.json {})
    assert.equal("{}", printer.json(require "moonclave.channel".object {}))
    assert.equal('{"1":"a","3":"c"}', printer.json { "a", [3] = "c" })
    assert.equal("null", printer.json(nil))
    local t = {}
    t.t = t
    for what, value in pairs {
      ["contains itself"] = t,
      ["a function"] = print,
      ['both keys 1 and "1"'] = { true, ["1"] = false },
    } do
      assert.matches(what, select(2, pcall(printer.json, { value })).message, 1, true)
    end
  end)
end)

describe("Tab completion", function()
  local called = false
  local object = setmetatable({ field = 1 }, { __index = { method = function() end } })
  local trap = setmetatable({ seen = 1 }, { __index = function() called = true end })
  local context = {
    environment = {
      members = print,
      put = print,
      print = print,
      string = string,
      object = object,
      trap = trap,
      printer = {},
      text = "x",
      command = { put = print },
    },
    arguments = { put = { "key", "value" }, cas = { "key", "expected", "value" } },
    width = 40,
    strings = function(callee, which)
      return callee:find "put$" and which == "key" and { "apple" }
    end,
  }
  local function tab(text, cursor) return { completer.complete(context, text, cursor or #text) } end

  -- Each row has the text before the cursor, its completion (nil if it stays), and the names that
  -- are listed.
  for _, row in ipairs {
    { "mem", "members(" },
    { "x = mem", "x = members(" },
    { "pu", "put{" },
    { "pri", "print" },
    { "print", nil, "print    printer\n" },
    { "string.for", "string.format(" },
    { "text:for", "text:format(" },
    { "object.fi", "object.field" },
    { "object:me", "object:method(" },
    { "object:fi", nil },
    { "trap.se", "trap.seen" },
    { "trap.x.y", nil },
    { "put{ ke", "put{ key = " },
    { "put{ key = 1, va", "put{ key = 1, value = " },
    { "put{ key = 1, ", "put{ key = 1, value = " },
    { "put({ ", nil, "key    value\n" },
    { "put{ ", nil, "key    value\n" },
    { 'put{ key = "a', 'put{ key = "apple"' },
    { 'command.put({ key = "', 'command.put({ key = "apple"' },
    { 'put{ key = 1, value = "a', nil },
    { "put{ key = mem", "put{ key = members(" },
    { "command.pu", "command.put{" },
    { "fun", "function" },
    { "'mem", nil },
    { "-- mem", nil },
    { "[[ mem", nil },
    { "nothing_like_it", nil },
    { '("x"):rev', '("x"):reverse(' },
    { "put{}.", nil },
    { "members()[1].m", nil },
    { '"x" .. mem', '"x" .. members(' },
    { "f() .. pu", "f() .. put{" },
  } do
    it(
      ("turns %q into %s"):format(
        row[1],
        row[2] and ("%q"):format(row[2]) or row[3] and "a list of candidates" or "nothing new"
      ),
      function()
        local gone, instead, below = table.unpack(tab(row[1]), 1, 3)
        assert.equal(row[2] or row[1], row[1]:sub(1, #row[1] - gone) .. instead)
        assert.equal(row[3], below)
        assert.is_false(called)
      end
    )
  end

  it("works in the middle of a line, and does not duplicate the following text", function()
    assert.same({ 3, "members(" }, tab("x + mem + y", 7))
    assert.same({ 3, "members" }, tab("mem() + y", 3))
  end)

  it("asks for the keys of a node's state where a control socket is attached", function()
    local asked
    local inside = setmetatable({
      keys_of = function(path, prefix)
        asked = { path, prefix }
        return { "alpha", "alps", "beta" }
      end,
    }, { __index = context })
    assert.same({ 1, "alp" }, { completer.complete(inside, "count(state.items.a", 19) })
    assert.same({ "state.items", "a" }, asked)
  end)
end)

describe("the warning before a change of voters", function()
  -- Returns the members as the leader n1 lists them. The argument has their ids, with a suffix on
  -- those that are silent.
  local function members(ids, leader)
    local list = {}
    for i, id in ipairs(ids) do
      list[i] = {
        id = id:match "^%w+",
        role = "voter",
        state = i == 1 and "leader" or "follower",
        match = leader and 5,
        heard = leader and not id:find "!",
      }
    end
    return list
  end

  for _, row in ipairs {
    { { "n1", "n2", "n3" }, "n2", "2 voters: the cluster will not survive a failure" },
    { { "n1", "n2", "n3", "n4" }, "n2", "3 voters: the cluster will survive one failure" },
    { { "n1", "n2", "n3", "n4!" }, "n4", "3 voters: the cluster will survive one failure" },
    {
      { "n1", "n2", "n3", "n4!" },
      "n2",
      "3 voters: n4 does not respond, so the cluster will not survive a failure",
    },
    {
      { "n1", "n2", "n3", "n4!" },
      "n1",
      "3 voters: n4 does not respond, so the cluster will not survive a failure; "
        .. "n1 leads, and steps down first",
    },
    {
      { "n1", "n2", "n3!" },
      "n2",
      "2 voters: n3 does not respond, and 2 of them are needed: the cluster will have "
        .. "no quorum",
    },
    {
      { "n1", "n2", "n3", "n4!", "n5", "n6" },
      "n6",
      "5 voters: n4 does not respond, so the cluster will survive one failure",
    },
    { { "n1" }, "n1", "no voter: the cluster will reject" },
  } do
    it(
      ("in a cluster of %s explains what removing %s means"):format(
        table.concat(row[1], " "),
        row[2]
      ),
      function()
        assert.equal(
          ("removing %s leaves %s"):format(row[2], row[3]),
          (voters.consequence("removing", row[2], members(row[1], true)))
        )
      end
    )
  end

  it("warns of a zone that the new voters cannot lose", function()
    local list = members({ "n1", "n2", "n3", "n4" }, true)
    for i, zone in ipairs { "a", "a", "b", "c" } do
      list[i].zone = zone
    end
    local warning = "survive one failure; losing zone a would stop it$"
    assert.matches(warning, (voters.consequence_of_all({ "n1", "n2", "n3" }, list)))
    assert.matches(warning, (voters.consequence("demoting", "n4", list)))
    assert.not_matches("zone", (voters.consequence_of_all({ "n1", "n3", "n4" }, list)))
  end)

  it("calls nobody silent based on a follower's list, and names an unknown server", function()
    assert.equal(
      "removing n2 leaves 2 voters: the cluster will not survive a failure",
      (voters.consequence("removing", "n2", members { "n1", "n2", "n3" }))
    )
    local fine, err = pcall(voters.consequence, "removing", "n9", members({ "n1", "n2" }, true))
    assert.is_false(fine)
    assert.equal("not_found: there is no node n9: the members are n1, n2", tostring(err))
  end)
end)

describe("the REPL's help", function()
  it("has an entry for each global that Lua itself does not have", function()
    local session = require "moonclave.cli.repl.session".new {}
    for name, value in pairs(session.reserved) do
      if name == "member" or name == "repair" then
        for own in pairs(value) do
          assert.matches("\n  " .. name .. "%." .. own .. "%f[^%w_]", help.topic "repl")
        end
      elseif _G[name] == nil then
        assert.is_table(help.row(help.functions, name), name)
      end
    end
  end)

  it("has an entry with valid examples for each function and command", function()
    for _, row in ipairs(help.functions) do
      local text = help.topic(row[1])
      assert.is_truthy(text:find(row[3], 1, true))
      for _, example in ipairs(row.examples or {}) do
        local is_other = reader.command(example) or reader.shell_line(example)
        assert.is_truthy(is_other or reader.compile(example, {}), example)
        assert.is_truthy(text:find(example, 1, true))
      end
    end
    for _, row in ipairs(help.commands) do
      assert.is_truthy(help.topic("\\" .. row[1]))
    end
    assert.is_nil(help.topic "xyzzy")
    for _, width in ipairs { 60, 80, 100 } do
      for line in
        (
          help.overview({ commands = { "put", "remove_all" }, queries = { "get" } }, width)
          .. "\n"
          .. help.topic("repl", nil, width)
        ):gmatch "[^\n]+"
      do
        assert.is_true(#line <= width, line)
      end
    end
  end)

  it("describes an app's command with the comment from its source", function()
    local app = {
      commands = { "cas" },
      queries = {},
      arguments = { command = { cas = { "key", "value" } } },
      about = { command = { cas = "Only where it is expected." } },
    }
    assert.equal(
      "cas{ key = ..., value = ... }    a command of the app\nOnly where it is expected.",
      help.topic("cas", app)
    )
    local arguments = {
      key = { type = "string", max = 9 },
      value = { type = "list?", items = { n = { type = "integer", default = 1 } } },
    }
    app.declare = require "moonclave.sandbox.signatures" {
      declare = { cas = { arguments = arguments } },
    }.declare
    assert.equal(
      "cas{ key = string, value = list }    a command of the app\nOnly where it is expected.\n"
        .. "  key: a string of at most 9 characters; required\n  value: a list\n"
        .. "  value[]: a record\n"
        .. "  value[].n: an integer; default 1",
      help.topic("cas", app)
    )
  end)
end)

describe("moonclave repl", function()
  it("reports an invalid command line, and an address where no node responds", function()
    local _, complaint = expect.exit(2, run { "--jsn" })
    assert.is_truthy(complaint:find("did you mean --json?", 1, true), complaint)
    _, complaint = expect.exit(2, run { "-e" })
    assert.is_truthy(complaint:find("--eval needs a value", 1, true), complaint)
    _, complaint = expect.exit(1, run { "127.0.0.1:1", "-e", "1" })
    assert.is_truthy(complaint:find("moonclave: repl: ", 1, true), complaint)
    _, complaint = expect.exit(1, run { "/nowhere/data", "-e", "1" })
    assert.is_truthy(complaint:find("is this its data folder?", 1, true), complaint)
    _, complaint = expect.exit(1, run { "127.0.0.1:1", "--json", "-e", "1" })
    assert.matches('^{"error":{"code":"unavailable","message":".+"}}\n$', complaint)
  end)

  it("says that an address is HOST:PORT, unless a folder has that name", function()
    for _, wrong in ipairs { "10.0.0.1", "db", "10.0.0.1,127.0.0.1:1", "http://127.0.0.1:1" } do
      for _, words in ipairs { { "repl" }, { "repl", "--addr" }, { "status", "--addr" } } do
        local line = { table.unpack(words) }
        line[#line + 1] = wrong
        local _, complaint = expect.exit(2, shell.moonclave(line, "/dev/null"))
        assert.matches("an address is HOST:PORT", complaint, 1, true)
      end
    end
    expect.exit(2, run { "," })
    expect.exit(2, shell.moonclave { "repair", "doctor", "spec", "--peers", "n1=10.0.0.1" })
    local _, complaint = expect.exit(1, run { "spec", "-e", "1" })
    assert.matches("is this its data folder?", complaint, 1, true)
  end)

  cluster.it("names `transaction` when an input writes to the state", function()
    local c <close> = cluster.started { nodes = 1 }
    for _, where in ipairs { c:address "n1", c.nodes.n1.data } do
      local _, complaint = expect.exit(1, run { where, "-e", "state.items.a = 1" })
      assert.matches("use `transaction ... end`", complaint, 1, true)
    end
    local _, complaint = expect.exit(1, run { c:address "n1", "-e", "ctx.sql.put('t', {})" })
    assert.matches("only a transaction has it", complaint, 1, true)
  end)

  cluster.it("runs Lua on a node that has no app yet, because it has no leader", function()
    local c <close> = cluster.new { nodes = 3 }
    c:launch "n1"
    cluster.eventually("n1 answers", function() return c:status "n1" end)
    local long = "for _ = 1, 1e6 do end return count(state)"
    for input, output in pairs { ["status().id"] = "n1\n", [long] = "0\n" } do
      assert.equal(output, (expect.exit(0, run { c.nodes.n1.data, "-e", input })))
    end
  end)

  cluster.it("calls the app with NAME{}, whichever names Lua and the REPL have", function()
    cluster.in_folder(function(app)
      local names = "add transfer snapshot next status show config count state member command"
      cluster.write_file(
        app .. "/fsm.lua",
        ([[
        local fsm = require "moonclave.fsm" { version = 1 }
        fsm.use("events", require "moonclave.queue")
        for name in (%q):gmatch "%%l+" do
          fsm.commands[name] = function(_, arguments) return name .. arguments.id end
        end
        return fsm]]):format(names)
      )
      local c <close> = cluster.started { nodes = 1, app = app }
      local function eval(text) return (expect.exit(0, run { c:address "n1", "-e", text })) end
      assert.equal(
        names:gsub(" ", "7\n") .. "7\n",
        eval(names:gsub("%l+", "%0{id=7}"):gsub(" ", ","))
      )
      assert.equal(
        "n1\n0\n2\n{ 1 }\nfunction\n",
        eval(
          "status().id, events.counts{}.ready, repl.count{ 5, 6 }, repl.show{ 1 }, "
            .. "type(repl.member.add)"
        )
      )
      assert.equal("2\n_modules\n", eval "count(repl.state), (next(repl.state))")
      assert.matches("^config{.*\nrepl%.config%(%)", eval 'help "config"')
      assert.matches("events%.push", eval 'help "events"')
      local text = eval "help()"
      assert.matches("^The app's functions:\n  commands: add{.*\n  modules:  events ", text)
      assert.not_matches("events%.push", text)
      assert.is_true(select(2, text:gsub("\n", "")) < 24, text)
    end)
  end)

  cluster.it(
    "fails if a node cannot return a whole result, and explains how to get it #extra",
    function()
      cluster.in_folder(function(app)
        cluster.write_file(
          app .. "/fsm.lua",
          [[return { commands = {}, init = function()
        local many, deep = {}, 1
        for i = 1, 10001 do many[i] = { n = i } end
        for _ = 1, 9 do deep = { deep } end
        return { many = many, deep = deep }
      end }]]
        )
        local c <close> = cluster.started { nodes = 1, app = app }
        local data = c.nodes.n1.data
        for _, expression in ipairs {
          "state",
          "state.deep",
          "{ 1, print }",
          "('x'):rep(5 << 20)",
          "for i = 1, 20000 do print(i) end",
        } do
          for _, words in ipairs {
            { data, "-e", expression },
            { data, "-e", expression, "--json" },
          } do
            local _, complaint = expect.exit(1, run(words))
            assert.matches("too_large.*the result is not complete.*at%(INDEX%)", complaint)
          end
        end
        local index = expect.exit(0, run { data, "-e", "status().applied_index" })
        local text =
          expect.exit(0, run { data, "--json", "-e", ("at(%d)"):format(tonumber(index)) })
        assert.equal(10001, select(2, text:gsub('{"n":%d+}', "")))
      end)
    end
  )

  describe("against a cluster", function()
    local c, address, data
    lazy_setup(function()
      cluster.run(function()
        c = cluster.started { flags = { "--query-memory-max=16MiB" } }
        address = "127.0.0.1:" .. c.nodes.n1.port
        data = c.nodes.n2.data
      end)
    end)
    lazy_teardown(function()
      cluster.run(function() c:close() end)
    end)

    it("runs expressions, prints their results, and stops at the first error", function()
      local code, text, complaint = run {
        address,
        "-e",
        'put{ key = "a", value = "1" }',
        "-e",
        'get{ key = "a" }.value',
        "-e",
        "x = 4",
        "-e",
        "x, _2, nil",
        "-e",
        'get{ key = "none" }',
        "-e",
        "return",
      }
      assert.equal("", complaint)
      assert.equal(0, code)
      local revision = text:match "^{ revision = (%d+) }\n"
      assert.equal(("{ revision = %s }\n1\n4\n1\nnil\nnil\n"):format(revision), text)
      code, text, complaint = run { address, "-e", "1", "-e", "foo()", "-e", "2" }
      assert.equal(1, code)
      assert.equal("1\n", text)
      assert.equal(
        'moonclave: repl: there is no name foo: assign it first, or write "foo" if it is a text\n'
          .. "  1 | foo()\n",
        complaint
      )
    end)

    it("reports an error with the line that caused it #extra", function()
      -- Each row has expressions, and the error of the last one.
      for _, row in ipairs {
        { { "memberss()" }, "did you mean members?" },
        {
          { "local a = 1\na = a + nil" },
          "attempt to perform arithmetic on a nil value\n  2 | a = a + nil\n",
        },
        {
          { "function f()\n  return nil + 1\nend", "1 + f()" },
          "attempt to perform arithmetic on a nil value\n  2 |   return nil + 1\n",
        },
        { { "a b" }, "syntax error near 'b'\n  1 | a b\n" },
        { { 'delete{ key = "none" }' }, "not_found: there is no such key" },
        {
          { "put{ key = 1 }" },
          "bad_request: put: the argument 'key' must be a string of at least 1 byte",
        },
        { { 'error{ code = "mine", message = "said" }' }, 'code = "mine"' },
        {
          { 'member.remove "n3"' },
          "unconfirmed: removing n3 leaves 2 voters: the cluster will not survive a failure",
        },
        { { 'member.remove "n9"' }, "there is no node n9: the members are n1, n2, n3" },
        { { 'member.set_voters{ "n1", "n9" }' }, "there is no node n9 among the members" },
        {
          { "config{ command_steps_max = 1000000 }" },
          "unconfirmed: command_steps_max becomes 1000000 in the whole cluster",
        },
        {
          { "\\use n2", "config{ experimental = true, trailing_entries = 7 }" },
          "unconfirmed: trailing_entries becomes 7 on n2 only, until it restarts",
        },
        { { 'on("n9", status)' }, "there is no node n9: the members are n1, n2, n3" },
        { { 'help "xyzzy"' }, 'there is no help about "xyzzy"' },
        { { 'rpc "no/such"' }, "this node does not know `no/such`" },
        { { "inside '1'" }, "no control socket is attached" },
        { { "\\watch 1 members()" }, "\\watch needs a terminal" },
        { { "\\nothing" }, "there is no command \\nothing: there are \\!, \\?, \\all, " },
        { { "\\use n9" }, "there is no node n9; the members are n1, n2, n3" },
      } do
        local words = { address }
        for _, expression in ipairs(row[1]) do
          words[#words + 1], words[#words + 2] = "-e", expression
        end
        local _, complaint = expect.exit(1, run(words))
        assert.is_truthy(complaint:find(row[2], 1, true), complaint)
        assert.matches("^moonclave: repl: ", complaint)
      end
    end)

    it("accepts common shorthand, or shows the correct syntax #extra", function()
      -- Each row has an input, and what it prints.
      for _, row in ipairs {
        { "members", "id +address +role" },
        { "status", "^cluster %x+: leader n" },
        { "help", "The app's functions" },
        { "?", "The app's functions" },
        { "? transfer", "transfer leadership" },
        { "help put", "put{ key = " },
        { "put", "put{ key = bytes, value = bytes }    a command of the app" },
        { "member.transfer", "transfer leadership" },
        { "all 'leader'", 'n1 = "n%d"' },
      } do
        local code, text, complaint = run { address, "-e", row[1] }
        assert.same({ 0, "" }, { code, complaint }, row[1])
        assert.truthy(text:find(row[2]) or text:find(row[2], 1, true), row[1] .. ": " .. text)
      end
      -- Each row has an input, and the correct form that the error shows.
      for _, row in ipairs {
        { 'get "a"', 'get takes one table: get{ key = "a" }' },
        { "get(greeting)", 'write "greeting" if it is a text' },
        { "get(nil)", "get takes one table: get{ key = bytes }" },
        { 'put("a", 1)', "put takes one table: put{ key = bytes, value = bytes }" },
        { 'put{ "a", "1" }', "put takes one table: put{ key = bytes, value = bytes }" },
        { 'put({ key = "a", value = "1" }, 5)', "put takes one table" },
        { "put a 1", "write put{ key = bytes, value = bytes }" },
        { "get a", "write get{ key = bytes }" },
        { "remove n3", 'write member.remove "n4"' },
        { "use n2", "begins with a backslash: \\use" },
        { 'get{ kye = "a" }', "get has no argument 'kye': it takes key" },
        { 'put({ key = "a", value = "1" }, { timeuot = 1 })', "there is no option timeuot" },
        {
          'deploy("examples/kv", { dryrun = true })',
          "deploy has no option dryrun: did you mean dry_run",
        },
        { 'member.drain("n2", { dry_run = true })', "member.drain takes no argument 2" },
        { 'member.pause "n2"', "member.pause takes no argument 1" },
        { 'member.set_voters{ "n1", dry_run = true }', "has no option dry_run" },
        { 'snapshot{ id = "n2" }', "snapshot takes no argument 1" },
        { "config({ clients_max = 50 }, { dry_run = true })", "config takes no argument 2" },
        { 'admin("revoke", { name = "a" }, { dry_run = true })', "admin takes no argument 3" },
        { 'admin("revoke", { name = "a", dry_run = true })', "no argument `dry_run`" },
        { 'backup("none/x", { histroy = true })', "backup has no option histroy" },
        { 'member.remove("n9", { force = true })', "remove has no option force" },
      } do
        local code, _, complaint = run { address, "-e", row[1] }
        assert.equal(1, code, row[1])
        assert.truthy(complaint:find(row[2], 1, true), row[1] .. ": " .. complaint)
      end
      for _, last in ipairs { "exit", "quit", "exit()", "quit();", ":q", ".exit" } do
        assert.same({ 0, "1\n", "" }, { run({ address }, "1\n" .. last .. "\n2\n") }, last)
      end
      assert.same({ 0, "5\n", "" }, { run({ address }, "quit = 5\nquit\n") })
    end)

    it("skips a byte order mark and a shebang at the start of a pipe", function()
      local code, text = run({ address }, "\u{FEFF}#!/usr/bin/env -S moonclave repl\n#'ab'\n")
      assert.same({ 0, "2\n" }, { code, text })
    end)

    it(
      "reads Lua and backslash commands from a pipe, and runs none if one is unfinished",
      function()
        local code, text, complaint = run(
          { address },
          [[
-- a script
function double(x)

  return 2 * x
end
double(4)
\format json
{ double(1), "x" }
\use n2
status().id
\use
#members()
print("a", { 1 })
\quit
error "not reached"
]]
        )
        assert.equal("", complaint)
        assert.equal(0, code)
        assert.equal(
          '8\n[2,"x"]\neverything goes to n2\n"n2"\neverything goes to the leader\n3\na\t[1]\n',
          text
        )
        code, text, complaint = run({ address }, "1\nput{\n")
        assert.equal(1, code)
        assert.equal("", text)
        assert.is_truthy(complaint:find("near <eof>", 1, true), complaint)
      end
    )

    it("prints one line of JSON for each result or error with --json", function()
      local code, text, complaint = run {
        address,
        "--json",
        "-e",
        "members()",
        "-e",
        "1, nil, 'x'",
        "-e",
        "list{}[0]",
        "-e",
        "{}",
        "-e",
        "foo()",
      }
      assert.equal(1, code)
      local lines = {}
      for line in text:gmatch "[^\n]+" do
        lines[#lines + 1] = line
      end
      assert.equal(4, #lines)
      assert.matches('^%[{"address":"127.0.0.1:%d+",.*"id":"n1",', lines[1])
      assert.same({ '[1,null,"x"]', "null", "[]" }, { lines[2], lines[3], lines[4] })
      assert.equal(
        '{"error":{"code":"lua_error","line":1,"message":"there is no name foo: '
          .. "assign it first, or "
          .. 'write \\"foo\\" if it is a text"}}\n',
        complaint
      )
      complaint = select(3, run { address, "--json", "-e", 'delete{ key = "none" }' })
      assert.equal(
        '{"error":{"code":"not_found","message":"there is no such key"}}\n',
        (complaint:gsub(',"rejected":%a+', ""))
      )
    end)

    it("uses no colours if its output is not a terminal", function()
      local _, text = run { address, "-e", "members()", "-e", "status()", "-e", "help()" }
      assert.is_nil(text:find "\27")
      assert.matches("^id  address +role   state     match  lag  contact\nn1  ", text)
      assert.is_truthy(
        text:find(
          "  commands: append%b{}%s+cas%b{}%s+delete%b{}%s+put%b{}\n"
            .. "  queries:  get%b{}%s+list"
        ),
        text
      )
    end)

    it("can address one node or all nodes", function()
      local code, text = run {
        address,
        "-e",
        'on("n3", status).id',
        "-e",
        'on("n3", "status().id")',
        "-e",
        "all 'status().id'",
        "-e",
        'on("n2", function() return put{ key = "b", value = "2" } end) ~= nil',
        "-e",
        'on("n2", function() return get({ key = "b" }).value end)',
        "-e",
        "#health().members, health().members[1].ready",
      }
      assert.equal(0, code)
      assert.equal('n3\nn3\n{ n1 = "n1", n2 = "n2", n3 = "n3" }\ntrue\n2\n3\ntrue\n', text)
    end)

    it("needs -y for a change that requires confirmation", function()
      local code, _, complaint = run { address, "-e", 'member.demote "n3"' }
      assert.equal(1, code)
      assert.is_truthy(complaint:find("add -y to confirm", 1, true), complaint)
      code, _, complaint = run {
        address,
        "-y",
        "-e",
        'member.demote "n3"',
        "-e",
        'member.promote "n3"',
        "-e",
        'member.unpin "n3"',
      }
      assert.equal("", complaint)
      assert.equal(0, code)
    end)

    it("shows settings and health, and changes a node's setting on that node only", function()
      local code, text, complaint = run {
        address,
        "-y",
        "-e",
        "config()",
        "-e",
        "health()",
        "-e",
        "config{ experimental = true, session_timeout_ms = 7200000 }.index > 0",
        "-e",
        'config{ experimental = true, session_timeout_ms = "1h" }.index > 0',
        "-e",
        'on("n3", function() return config{ experimental = true, trailing_entries = 7777 } end).id',
        "-e",
        "all 'config().settings.trailing_entries.value'",
      }
      assert.equal("", complaint)
      assert.equal(0, code)
      assert.matches(
        "^name +value +default +scope +source +stability\ncommand_steps_max +10000000 +10000000 "
          .. "+cluster +cluster +stable\n",
        text
      )
      assert.matches(
        "\nhealthy: 3 of 3 voters, survives the loss of 1\nid  address +role +state +ready ",
        text
      )
      assert.matches("\ntrue\ntrue\nn3\n{ n1 = 10000, n2 = 10000, n3 = 7777 }\n$", text)
    end)

    cluster.it("shows the labels that `member label` sets, as `member list` does", function()
      local function member(...)
        local words = { "member", ... }
        words[#words + 1] = "--addr=" .. address
        return cluster.execute(cluster.program, words)
      end
      local heads, of_n1 = {}, "\nn1  [^\n]*  (%S+)\n"
      local rows = {
        { { "zone=b", "rack=7" }, "rack=7" },
        { { "zone=", "row=2" }, "rack=7,row=2" },
      }
      for i, row in ipairs(rows) do
        assert.same({ 0, "n1 is labelled\n" }, { member("label", "n1", table.unpack(row[1])) })
        local text = expect.exit(0, member "list")
        heads[i] = text:match "^[^\n]+"
        assert.equal(row[2], text:match(of_n1), text)
        local _, shown = run { address, "-e", "members()" }
        assert.equal(row[2], shown:match(of_n1), shown)
        local answer = c:http("n2", "GET", "/v1/members")
        assert.is_truthy(
          answer.body:find('"id":"n1","labels":{"rack":"7",', 1, true),
          answer.body
        )
      end
      assert.matches("contact  zone  labels$", heads[1])
      assert.matches("contact  labels$", heads[2])
      assert.same({ 0, "n1 is labelled\n" }, { member("label", "n1", "rack=", "row=") })
      local _, text = member "list"
      assert.matches("contact\n", text)
      assert.is_nil(c:http("n2", "GET", "/v1/members").body:find "labels")
      for _, row in ipairs {
        { { "n1" }, "NAME=TEXT is missing" },
        { { "n1", "zone" }, '"zone" is not NAME=TEXT' },
        { { "n1", "=b" }, '"=b" is not NAME=TEXT' },
      } do
        local problem = expect.exit(2, member("label", table.unpack(row[1])))
        assert.matches(row[2], problem, 1, true)
      end
      local code, problem = member("label", "n9", "zone=a")
      assert.is_true(code ~= 0 and problem:find "n9" ~= nil, problem)
      code, problem = member("label", "n1", "moonclave.pin=voter")
      assert.is_true(code ~= 0 and problem:find "reserved for the program" ~= nil, problem)
    end)

    it("knows the arguments and comments of the app's commands", function()
      local _, text = run { address, "--json", "-e", 'rpc "app"' }
      assert.is_truthy(
        text:find(
          '"arguments":{"command":{"append":["key","value"],"cas":["expected","key","value"],'
            .. '"delete":["key"],"put":["key","value"]},'
            .. '"query":{"get":["key"],"list":["after","limit","prefix"]}}',
          1,
          true
        ),
        text
      )
      assert.is_truthy(
        text:find('"cas":"Writes only if the current value is `expected`. Without', 1, true),
        text
      )
      assert.is_truthy(text:find('"queries":["get","list"]', 1, true), text)
      assert.is_truthy(text:find('"commands":["append","cas","delete","put"]', 1, true), text)
    end)

    cluster.it("runs Lua on a node, over a socket that only its owner may use", function()
      local socket = assert(uv.fs_stat(data .. "/control.sock"))
      assert.equal("socket", socket.type)
      assert.equal(384, socket.mode & 511) -- 0600
      run { address, "-e", 'for i = 1, 9 do put{ key = "k" .. i, value = ("v"):rep(i) } end' }
      cluster.eventually(
        "n2 has applied the commands",
        function() return run { data, "-e", "assert(state.items.k9)" } == 0 end
      )
      local code, text, complaint = run {
        data,
        "-e",
        "status().id",
        "-e",
        "state.items.k3.value",
        "-e",
        "count(range and state.items) >= 9, type(state), #state.items",
        "-e",
        'for k, v in range(state.items, { prefix = "k", from = "k2", '
          .. "limit = 2 }) do print(k, v.value) end",
        "-e",
        'for k in range(state.items, { to = "k9", reverse = true, limit = 1 }) do print(k) end',
        "-e",
        "n = 0; for key in pairs(state.items) do n = n + 1 end",
        "-e",
        "n == count(state.items)",
        "-e",
        "#members()",
        "-e",
        "tostring(state.items.k1)",
        "-e",
        "state.items.none, rawget(_G, 'io')",
        "-e",
        "next(state) ~= nil",
        "-e",
        "setmetatable({ 7 }, {})",
      }
      assert.equal("", complaint)
      assert.equal(0, code)
      assert.equal(
        "n2\nvvv\ntrue\ntable\n0\nk2\tvv\nk3\tvvv\nk9\ntrue\n3\nstate.items.k1 (2 keys)\n"
          .. "nil\nnil\ntrue\n{ 7 }\n",
        text
      )
      for target, items in pairs {
        [data] = "state.items",
        [address] = "at(status().applied_index).items",
      } do
        assert.same({ 0, "k2\nk1\nk2\tnil\tvv\n7\tvvv\t-1\ta\n", "" }, {
          run {
            target,
            "-e",
            "t = " .. items,
            "-e",
            'for k in range(t, { from = "k1", after = "k3", reverse = true }) do print(k) end',
            "-e",
            'k, v = at(t, rank(t, "k3"))',
            "-e",
            'print(range(t, { from = "k2", fields = { "none", "value" } })())',
            "-e",
            'print(count(t, { after = "k2", to = "k9" }), v.value, unkey(key(-1, "a")))',
          },
        })
      end
    end)

    it("prints a result in full for a pipe, however long, deep or wide it is", function()
      local make =
        "local t = {} for i = 1, 300 do t[i] = i end for _ = 1, 12 do t = { t } end return t"
      local text = expect.exit(0, run { address, "-e", make })
      assert.same(load(make)(), load("return " .. text)())
      text = expect.exit(
        0,
        run { address, "-e", '{ { key = ("k"):rep(99) .. "!", value = { { { 7 } } } } }' }
      )
      assert.matches(("k"):rep(99) .. "!  { { { 7 } } }", text, 1, true)
    end)

    cluster.it("fails if its output cannot be written, like every other command", function()
      for _, words in ipairs {
        { "repl", address, "--json", "-e", "status()" },
        { "status", "--addr", address },
      } do
        local text = expect.exit(
          74,
          cluster.execute(
            "/bin/sh",
            { "-c", '"$0" "$@" > /dev/full', cluster.program, table.unpack(words) }
          )
        )
        assert.matches("stdout cannot be written", text)
      end
    end)

    it("runs Lua on a node as a query, which cannot write and has limits", function()
      -- Each row has an input, and a part of its error.
      for _, row in ipairs {
        { "state.x = 1", "a query cannot change the state" },
        { "local a = 1\na()", "attempt to call a number value (local 'a')\n  2 | a()\n" },
        {
          "local s, t = ('x'):rep(100000), {} for i = 1, 1e9 do t[i] = s .. i end",
          "query_memory_max",
        },
        { "local function f() return 1 + f() end return f()", "stack overflow" },
        { "io.open 'x'", "io.open is not available" },
        { "string.upper = nil", "cannot be changed" },
        { "nothing", "there is no name nothing" },
        { "error { code = 'mine', message = 'my own' }", "my own" },
        { "a b", "syntax error near 'b'" },
      } do
        local _, complaint = expect.exit(1, run { data, "-e", row[1] })
        assert.is_truthy(complaint:find(row[2], 1, true), complaint)
      end
      local code, text = run { data, "-e", "status().id" }
      assert.same({ 0, "n2\n" }, { code, text })
    end)

    it("keeps the globals of Lua on a node from one input to the next", function()
      local function inputs(...)
        local words = { data }
        for _, text in ipairs { ... } do
          table.move({ "-e", text }, 1, 2, #words + 1, words)
        end
        return run(words)
      end
      assert.same({ 0, "1\t2.5\tx\ttrue\n", "" }, {
        inputs(
          "t = { 1, a = { 2.5 } }",
          "t[2], t.root = 'x', state",
          "print(t[1], t.a[1], t[2], t.root == state)"
        ),
      })
      assert.same(
        { 0, "12\n", "" },
        { inputs("function add(x) n = n + x end", "n = 5", "add(3)", "add(4)", "n") }
      )
      for text, why in pairs {
        ["t = { print }"] = "a function is kept only",
        ["t = {} t.t = t"] = "is within itself",
        ["t = ('x'):rep(300000)"] = "256 KiB",
      } do
        local _, complaint = expect.exit(1, inputs(text, "pcall(function() return t end)", "t"))
        assert.matches(
          "t was not kept after its input: .*" .. why,
          (complaint:gsub("%s+", " "))
        )
      end
    end)

    it("gives Lua on a node the time as ctx.time, as the error of os.time() advises", function()
      local _, complaint = expect.exit(1, run { data, "-e", "os.time()" })
      assert.matches("use ctx.time", complaint)
      assert.same({ 0, "integer\n", "" }, { run { data, "-e", "math.type(ctx.time)" } })
    end)

    it("cannot run Lua on a node over the network", function()
      local _, _, complaint = run { address, "-e", 'rpc("console/eval", { { text = "1" } })' }
      assert.is_truthy(complaint:find("unauthorized", 1, true), complaint)
      _, _, complaint = run { address, "-e", 'rpc("query/$console", { { text = "1" } })' }
      assert.is_truthy(complaint:find("no_such_command", 1, true), complaint)
    end)

    cluster.it(
      "gets an answer on the control socket after shutting down its sending side",
      function()
        local long =
          "(function() local n = 0 for _ = 1, 500000 do n = n + 1 end return n - 499958 end)()"
        for _, text in ipairs { "6 * 7", long } do
          local pipe, answer = uv.new_pipe(), ""
          cluster.await(function(resume) pipe:connect(data .. "/control.sock", resume) end)
          local params = "\x91\x81\xa4text\xd9" .. string.char(#text) .. text
          pipe:write("\x94\x00\x01\xacconsole/eval" .. params)
          pipe:shutdown()
          cluster.await(function(resume)
            pipe:read_start(function(problem, chunk)
              answer = answer .. (chunk or "")
              if problem or not chunk then resume() end
            end)
          end)
          pipe:close()
          assert.equal("\x94\x01\x01\xc0", answer:sub(1, 4)) -- a response to request 1, no error
          assert.matches("\xa6values\x91*", answer, 1, true) -- [42]
        end
      end
    )

    cluster.it("stops its Lua on a node when the client disconnects", function()
      local function ticks() -- of the node's processor time
        local file = assert(io.open("/proc/" .. c.nodes.n2.process.pid .. "/stat"))
        local fields = file:read "a":match "%) (.*)"
        file:close()
        local user, system = fields:match("^%S+" .. (" %S+"):rep(10) .. " (%d+) (%d+)")
        return user + system
      end
      expect.exit(0, run { address, "-y", "-e", "config{ query_steps_max = 100000000000 }" })
      local before = ticks()
      local client =
        cluster.process(cluster.program, { "repl", data, "-e", "while true do end" })
      cluster.eventually("it runs", function() return ticks() > before + 10 end)
      cluster.signal(client, "sigkill")
      cluster.wait(client)
      os.remove(client.log)
      cluster.eventually("it has ended", function()
        local now = ticks()
        cluster.sleep(200)
        return ticks() - now <= 2
      end, 3000) -- less than the timeout of its request
      assert.is_truthy(c:ready "n2")
    end)
  end)
end)
