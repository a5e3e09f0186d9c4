-- Scripts in the REPL: from a pipe, with -f, \i and dofile, and at the start of a session. Also the
-- backslash commands for files and for the shell.
local cluster = require "support.cluster"
local expect = require "support.expect"
local screens = require "support.clients.screen"
local shell = require "support.shell"

-- These print the same in the REPL as in lua5.4.
local LUA = {
  ["a continued expression"] = "total = 100\n  - 20\nprint(total)\n",
  ["a call whose table is in the next line"] = "function f(t) print(t.a) end\nf\n{ a = 1 }\n",
  ["a chain of methods"] = 's = ("abc")\n  :upper() -- loud\n\n  :reverse()\nprint(s)\n',
  ["a local that hides a global"] = "x = 1\nlocal x = 2\nprint(x)\nlocal count = 3\nprint(count)\n",
  ["a local that a function shares"] = "local n = 0\nfunction add() n = n + 1 end\nadd()\nprint(n);\n",
  ["an early return"] = 'print "a"\nif true then return end\nprint "b"\n',
  ["a jump forwards"] = 'goto last\nprint "skipped"\n::last::\nprint "last"\n',
  ["a jump backwards"] = "n = 0\n::again::\nn = n + 1\nprint(n)\nif n < 3 then goto again end\n",
  ["a variable that is closed"] = 'local _ <close> = setmetatable({}, { __close = function() print "closed" end })\n'
    .. 'print "first" -- the end',
  ["a comment that ends with a semicolon"] = "total = 100 -- price;\n  - 20\nprint(total)\n",
  ["a local function named quit"] = 'local function quit() print "a" end\nquit()\nprint "b"\n',
  ["a value in the line after return"] = 'return\nprint "a"\n',
  ["code that it loads"] = 'x = 5\nprint(load "return x"())\n',
  ["a string of several lines"] = 'print("a\\z\n  b", [[\nc\nd]])\n',
}

describe("a script in the REPL", function()
  local c, folder

  local function file(name, text)
    shell.write(folder .. "/" .. name, text)
    return folder .. "/" .. name
  end
  local function run(...) return shell.moonclave { "repl", c:address "n1", ... } end
  local function piped(text, ...)
    return shell.moonclave({ "repl", c:address "n1", ... }, file("piped", text))
  end
  local function stored(key)
    return (expect.exit(0, run("-e", ("(get{ key = %q } or {}).value"):format(key))))
  end

  lazy_setup(function()
    cluster.run(function() c = cluster.started { nodes = 1 } end)
    folder = c.folder
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  for name, text in pairs(LUA) do
    it("means what Lua means, with " .. name, function()
      local path = file("script.lua", text)
      local wanted = { 0, shell.must("lua5.4 %s", path), "" }
      assert.same(wanted, { piped(text) })
      assert.same(wanted, { run("-f", path) })
      assert.same(wanted, { run("-e", "\\i " .. path) })
      assert.same(wanted, { run("-e", ("dofile %q"):format(path)) })
      assert.same(wanted, { shell.moonclave { "repl", c.nodes.n1.data, "-f", path } })
      local from_windows = "\u{FEFF}#!/usr/bin/env -S moonclave repl -f\n" .. text
      assert.same(
        wanted,
        { run("-f", file("a script.lua", (from_windows:gsub("\n", "\r\n")))) }
      )
    end)
  end

  it("stores the value of a statement that goes on in the next line", function()
    expect.exit(
      0,
      piped 'total = 100\n  - 20\nput\n{ key = "total", value = tostring(total) }\n'
    )
    assert.equal("80\n", stored "total")
  end)

  it("shows each value and runs other inputs, also after a local variable", function()
    local text =
      "local n = 2\nn * 3 -- six\n\\format json\n{ n };\nn = n + 1 return n\nexit\nn\n"
    assert.same({ 0, "6\n[2]\n3\n", "" }, { piped(text) })
    assert.matches("^id  address", (expect.exit(0, piped "local n = 2\nmembers\n")))
  end)

  it("stops at an error, and names the file and the line", function()
    for _, head in ipairs { "x = 1\n", "local x = 1\n" } do
      local path = file("bad.lua", head .. "\nprint(x)\ny = x\n  + nil\nprint(2)\n")
      local printed, complaint = expect.exit(1, run("-f", path))
      assert.equal("1\n", printed)
      assert.matches("\n  " .. path .. ":5 |   + nil\n", complaint, 1, true)
      assert.equal("", (expect.exit(1, piped(head .. "\\use n9\nprint(2)\n"))))
    end
  end)

  it("is not run in part if a later line is not Lua", function()
    local path = file("half.lua", 'put{ key = "half", value = "1" }\nx = = 2\n')
    assert.matches("half.lua:2 | x = = 2", select(2, expect.exit(1, run("-f", path))), 1, true)
    assert.equal("nil\n", stored "half")
  end)

  it("cannot use its variables in a transaction, but can pass their values", function()
    local function block(head, value)
      local text =
        '%s\ntransaction\n  command.put { key = "price", value = "is " .. %s }\nend\n'
      return piped(text:format(head, value), "-y")
    end
    for problem, parts in pairs {
      ['exec(("local price = %q; ..."):format(price))'] = { "local price = 4", "(price or 1)" },
      ["line 3: there is no name rehearsal"] = { "rehearsal = true", "tostring(rehearsal)" },
      ["type is a built-in name"] = { 'local type = "a"', 'tostring(type == "a")' },
      ["log is a built-in name"] = { "log = false", "(log and 1 or 2)" },
      ["state is a built-in name"] = { 'local state = "a"', 'tostring(state == "a")' },
      ["key is a built-in name"] = { "local function key(id) return id end", 'key("a")' },
    } do
      assert.matches(problem, select(2, expect.exit(1, block(parts[1], parts[2]))), 1, true)
    end
    for _, head in ipairs { "local price = 4", "price = 4" } do
      for _, value in ipairs { "price", "error('no')" } do
        local _, text = expect.exit(1, block(head, value))
        assert.matches("line 3: .*\n  3 |   command.put", text)
      end
    end
    assert.equal("nil\n", stored "price")

    local head = "local count, tostring, state = 3, tostring, { 1 }"
    expect.exit(0, block(head, "tostring(count(state) > 0)"))
    assert.equal("is true\n", stored "price")
    local call =
      [[exec(("local price = %q; command.put { key = 'price', value = price }"):format(price))]]
    expect.exit(0, piped('local price = "4"\n' .. call, "-y"))
    assert.equal("4\n", stored "price")
  end)

  it("keeps its own variable `_`, and does not go on after a bare return", function()
    assert.same({ 0, "2\n2\n3\n5\n", "" }, { piped "1 + 1\n_\n_ = 5\n1 + 2\n_\n" })
    assert.equal("", (expect.exit(1, piped "print(1)\nreturn\nprint(2)\nprint(3)\n")))
  end)

  it("runs nothing if a flag would be a comment, wherever the call stands", function()
    for _, call in ipairs {
      'local app = "examples/queue"\ndeploy(app) --dry-run',
      'if true then\n  x = deploy "examples/queue" --dry-run\nend',
    } do
      local printed, complaint = expect.exit(1, piped("print(1)\n" .. call .. "\n", "-y"))
      assert.equal("", printed)
      assert.matches("begins a comment in Lua", complaint)

      local path = file("flag.lua", "print(1)\n" .. call)
      printed, complaint = expect.exit(1, run("-y", "-e", ("dofile %q"):format(path)))
      assert.equal("", printed)
      assert.matches("begins a comment in Lua", complaint)
    end
    assert.equal("deploy 'a' --force\n", (expect.exit(0, piped [[print "deploy 'a' --force"]])))
  end)

  it("sends no command line to another cluster at the REPL's address", function()
    local line = "\\! MOONCLAVE_REPL_CLUSTER=00000000000000ab moonclave snapshot"
    assert.matches("not to 00000000000000ab", select(2, expect.exit(1, run("-e", line))))
    local id = expect.exit(0, run("-e", "status().cluster"))
    assert.equal(id, (expect.exit(0, run("-e", "\\! echo $MOONCLAVE_REPL_CLUSTER"))))
  end)

  cluster.it(
    "that is pasted may mix command lines with Lua, and stops if one is declined",
    function()
      local screen <close> = screens.open(
        { cluster.program, "repl", c:address "n1" },
        { environment = { HOME = folder .. "/none" } }
      )
      screen:expect "#%d+>$"
      screen:paste(
        "6 * 7\nmoonclave exec -e 'state.a = 1\nstate.b = 2' # it's asked\n"
          .. "moonclave config set clients_max=77"
      )
      screen:keys "Enter"
      screen:expect "\n42 .*%[y/N%]$"
      screen:type "n\n"
      screen:expect "\nnot done\n[^\n]*>$"
      assert.not_equal(
        "77\n",
        (expect.exit(0, run("-e", "config().settings.clients_max.value")))
      )
    end
  )

  it("is rejected if it is missing, is not UTF-8, or keeps including itself", function()
    for path, why in pairs {
      [folder .. "/none.lua"] = "No such file",
      [folder] = "Is a directory",
      [file("wide.lua", "\xff\xfex\0")] = "save it as UTF%-8",
      [file("loop.lua", "\\i " .. folder .. "/loop.lua")] = "keep running each other",
    } do
      assert.matches(why, select(2, expect.exit(1, run("-f", path))))
    end
    assert.matches("\\i FILE", select(2, expect.exit(2, run("-f", "a", "-e", "1"))), 1, true)
  end)

  it("stores nothing if it is in Windows-1252, but may have any bytes as escapes", function()
    local text =
      'put{ key = "name", value = "Ann" }\r\nput{ key = "name", value = "Zo\xeb" }\r\n'
    local path, address = file("ansi.lua", text), "--addr=" .. c:address "n1"
    local transaction = file("exec.lua", (text:gsub("put", "command.put")))
    for _, case in ipairs {
      { "ansi.lua:2", run("-f", path) },
      { "ansi.lua:2", run("-e", "\\i " .. path) },
      { "ansi.lua:2", run("-e", ("dofile %q"):format(path)) },
      { "line 2", run("-e", text) },
      { "line 2", piped(text) },
      { "exec.lua:2", shell.moonclave { "exec", transaction, address, "-y" } },
      { "line 2", shell.moonclave({ "exec", "-", address, "-y" }, transaction) },
    } do
      assert.not_equal(0, case[2])
      assert.matches(case[1] .. ": the script is not UTF-8", case[4], 1, true)
    end
    assert.equal("nil\n", stored "name")
    assert.equal("3\t4\n", (expect.exit(0, piped 'print(#"Zo\\xeb", #"Zoë")')))
  end)

  it("answers a program that waits for each value before it sends more", function()
    local code = [[mkfifo %s/in %s/out && { env -u LD_PRELOAD %s repl %s <%s/in >%s/out &
      exec 3>%s/in 4<%s/out; echo 'x = 6' >&3; echo 'x * 7' >&3; read a <&4
      echo "$a + 1" >&3; read b <&4; exec 3>&-; wait; echo "$b"; }]]
    local f = folder
    assert.equal("43\n", shell.must(code, f, f, shell.program, c:address "n1", f, f, f, f))
  end)

  it("appends results to a file with \\o, and times them with \\timing", function()
    local path = file("my results", "earlier\n")
    local text = ('\\o "%s"\n{ 1 }\nprint "a"\n\\timing on\n"b"\n\\timing\n\\o\n"shown"\n'):format(
      path
    )
    local printed, times = expect.exit(0, piped(text))
    assert.equal("shown\n", printed)
    assert.matches("^%-%- [%d.]+ [mu]?s\n$", times)
    assert.equal("earlier\n{ 1 }\na\nb\n", shell.read(path))
    assert.matches("cannot be written", select(2, expect.exit(1, piped "\\o /dev/full\n1\n")))
  end)

  it("runs lines of the shell on the REPL's cluster, and stops if one fails", function()
    local text = "\\! echo a | tr a b\n"
      .. "moonclave config get clients_max | grep -c '^clients_max'\n\\! exit 3\n1\n"
    local printed, complaint = expect.exit(1, piped(text))
    assert.equal("b\n1\n", printed)
    assert.matches("`exit 3` ended with exit code 3", complaint, 1, true)
  end)

  cluster.it(
    "runs at the start of a session at a terminal, but not before another script",
    function()
      local path = file(
        ".moonclave_repl.lua",
        "1 + 1\n\\timing off\nlocal n = 6\nfunction f() return n * 7 end\n"
      )
      local screen <close> = screens.open(
        { cluster.program, "repl", c:address "n1" },
        { environment = { HOME = folder } }
      )
      screen:expect "#%d+>$"
      screen:type "f()\n"
      screen:expect "\n42\n[^\n]*>$"
      screen:type(("\\o %s.out\nmembers()\n\\o\n"):format(path))
      screen:expect "results are shown here"
      assert.matches("^id  address[^\27]*\nn1 [^\27]*$", shell.read(path .. ".out"))
      local command = "env -u LD_PRELOAD HOME=%s %s repl %s -e 'f()'"
      assert.equal(1, (shell.run(command, folder, shell.program, c:address "n1")))
    end
  )
end)
