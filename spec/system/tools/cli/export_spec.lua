-- `moonclave export` and `import` on one real cluster, and how the REPL exposes the state and the
-- CLI commands.
local cluster = require "support.cluster"
local expect = require "support.expect"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local APP = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { items = {} } end
function fsm.commands.wipe(state) for key in pairs(state) do state[key] = nil end end
function fsm.commands.fill(state, c)
  state.items = state.items or {}
  for i = 1, c.count do state.items[("k%05d"):format(i)] = { n = i } end
end
function fsm.commands.odd(state)
  state.odd = {
    bytes = { "\255\0", 'a"\\\n\0é' }, empty = { {}, moonclave.array {}, moonclave.object {} },
    floats = { 2.0, -0.0, 0.1 + 0.2, 5e-324, 1 / 0, 0 / 0 }, integers = { math.maxinteger, math.mininteger, -33, 300 },
    keys = { [-1] = false, [7] = { {} }, ["\255"] = moonclave.null }, nul = { ["a\0"] = 1 }, tag = { ["$bytes"] = "x" },
    numbered = moonclave.object { "a" }, [5] = true, ["\254"] = 1,
  }
  state.later, state.list, state.text = {}, { "a", "b" }, "plain"
  expire(state.odd.keys, 7, 4102444800000)
  expire(state, "text", 4102444800001)
end
function fsm.commands.large(state)
  local deep, plain, long = {}, { 1 }, {}
  for _ = 1, 125 do deep, plain = { [2] = deep }, { plain } end
  for i = 1, 20000 do long[i] = i * 1000 end
  state.large = { deep = deep, plain = plain, long = long, text = ("\255x"):rep(150000) }
end
function fsm.commands.remind(_, c, ctx) return ctx.after(86400000, c.command or "wipe") end
fsm.commands["items.wake"] = function() end
function fsm.commands.forget(_, c, ctx) ctx.cancel(c.timer) end
function fsm.commands.append(state)
  table.insert(state.later, 1)
  table.insert(state.odd.empty[1], 1)
  table.insert(state.odd.empty[3], 1)
  return { state.later, state.odd.empty }
end
function fsm.commands.turn(state, c) state.items.k00001.n, state.items.k09000.n = c.n, c.n end
function fsm.commands.echo(_, c) return c end
return fsm]]

local ODD = [=[
{"path":["items"],"value":{"$table":"undecided"}}
{"path":["later"],"value":{"$table":"undecided"}}
{"path":["list"],"value":[]}
{"path":["list",1],"value":"a"}
{"path":["list",2],"value":"b"}
{"path":["odd"],"value":{}}
{"path":["odd",5],"value":true}
{"path":["odd","bytes"],"value":[{"$bytes":"/wA="},"a\"\\\n\u0000é"]}
{"path":["odd","empty"],"value":[{"$table":"undecided"},[],{}]}
{"path":["odd","floats"],"value":[2.0,-0.0,0.30000000000000004,4.94065645841247e-324,{"$float":"inf"},{"$float":"nan"}]}
{"path":["odd","integers"],"value":[9223372036854775807,-9223372036854775808,-33,300]}
{"path":["odd","keys"],"value":{"$pairs":[[-1,false],[7,[{"$table":"undecided"}]],[{"$bytes":"/w=="},null]]}}
{"path":["odd","nul"],"value":{"$pairs":[["a\u0000",1]]}}
{"path":["odd","numbered"],"value":{"$pairs":[[1,"a"]]}}
{"path":["odd","tag"],"value":{"$pairs":[["$bytes","x"]]}}
{"path":["odd",{"$bytes":"/g=="}],"value":1}
{"path":["text"],"value":"plain"}
{"path":["odd","keys",7],"expires":4102444800000}
{"path":["text"],"expires":4102444800001}
{"end":true}
]=]

local folder, c

local function path(name) return folder.path .. "/" .. name end

-- Runs a command with a token of that role. Returns its exit code, its standard output and its
-- standard error.
local function as(role, ...)
  local words = { ... }
  for i, word in ipairs(words) do
    words[i] = shell.quote(word)
  end
  return shell.run_apart(
    ("MOONCLAVE_TOKEN=%s %s %s"):format(
      secret.token(path "secret", role, role, 4102444800),
      shell.quote(shell.program),
      table.concat(words, " ")
    )
  )
end

local function run(command, ...) return as("admin", command, "--addr=" .. c:address "n1", ...) end

local function must(code, printed, complaint)
  assert.equal(0, code, complaint)
  return printed
end

local function repl(...)
  local words = { "repl", c:address "n1", "-y" }
  for _, text in ipairs { ... } do
    table.move({ "-e", text }, 1, 2, #words + 1, words)
  end
  return as("admin", table.unpack(words))
end

local function eval(...) return (must(repl(...)):gsub("\n$", "")) end

local function export(...) return (must(run("export", ...)):gsub('^{"export":%b{}}\n', "")) end

local function import(text, ...)
  shell.write(path "lines", text)
  return run("import", path "lines", "--yes", ...)
end

local function complaint(code, ...)
  local got, _, text = ...
  assert.equal(code, got, text)
  return text
end

local function records(from, to)
  local lines = {}
  for i = from, to do
    lines[#lines + 1] = ('{"path":["items","k%05d"],"value":{"n":%d}}\n'):format(i, i)
  end
  return table.concat(lines)
end

describe("a cluster's state", function()
  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", APP)
    shell.must("umask 077 && echo %s >'%s'", secret.make(), path "secret")
    cluster.run(
      function()
        c = cluster.started {
          nodes = 1,
          app = path "app.lua",
          flags = { "--secret-file=" .. path "secret" },
        }
      end
    )
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)
  before_each(function() eval("wipe{}", "fill{ count = 0 }") end)

  it("is exported exactly, and an import gives the same hash and behaviour", function()
    eval "odd{}"
    assert.equal(ODD, export())
    eval "large{}"
    local hash, lines = eval "status().state_hash", must(run "export")
    assert.matches('\n{"path":["large","long",20000],"value":20000000}\n', lines, 1, true)
    eval "wipe{}"
    assert.not_equal(hash, eval "status().state_hash")
    assert.matches("^imported 201%d%d lines from ", must(import(lines)))
    assert.equal(hash, eval "status().state_hash")
    assert.equal('[[1],[[1],[],{"1":1}]]', eval "json(append{})")
  end)

  it("is imported without its pending timers only on request #extra", function()
    local timer = eval "remind{}"
    local lines = must(run "export")
    eval(("forget{ timer = %s }"):format(timer), "fill{ count = 1 }")
    assert.matches(
      "pending timers %(1%).*%-%-without%-timers. Nothing was imported",
      complaint(1, import(lines))
    )
    assert.equal("1", eval "count(state.items)")
    must(import(lines, "--without-timers"))
    assert.equal("0", eval "count(state.items)")
    must(import(lines, "--table=items"))
  end)

  it("does not lose a module's timers silently when its table is imported #extra", function()
    eval "fill{ count = 1 }"
    local timer = eval 'remind{ command = "items.wake" }'
    local whole, part = must(run "export"), must(run("export", "--table=items"))
    eval(("forget{ timer = %s }"):format(timer))
    assert.matches("pending timers %(1%)", complaint(1, import(whole, "--table=items")))
    assert.matches("pending timers %(1%)", complaint(1, import(part, "--table=items")))
    assert.matches("pending timers %(1%)", complaint(1, import(part)))
    must(import(part, "--without-timers"))
  end)

  it("is exported and imported one table at a time", function()
    eval("odd{}", "fill{ count = 2 }")
    assert.equal(
      '{"path":["items"],"value":{}}\n' .. records(1, 2) .. '{"end":true}\n',
      export "--table=items"
    )
    assert.equal(
      '{"path":["odd","keys",7],"value":[]}\n'
        .. '{"path":["odd","keys",7,1],"value":{"$table":"undecided"}}\n'
        .. '{"path":["odd","keys",7],"expires":4102444800000}\n{"end":true}\n',
      export "--table=odd.keys[7]"
    )
    local lines = must(run "export")
    eval("wipe{}", "fill{ count = 3 }")
    assert.equal(
      "replaces: state.items, which has 3 keys\n",
      complaint(0, import(lines, "--table=items"))
    )
    assert.equal('{"items":{"k00001":{"n":1},"k00002":{"n":2}}}', eval "json(state)")
    assert.matches(
      "the state has no itmes",
      complaint(1, run("export", path "none", "--table=itmes"))
    )
    assert.is_nil(io.open(path "none") or io.open(path "none.partial") or nil)
    assert.matches("write the path as in Lua", complaint(2, run("export", "--table=my-table")))
  end)

  it("imports a map that only looks like a tag, as an HTTP response has it #extra", function()
    must(import [[{"path":["items","a"],"value":[{"\u0024bytes":"aGk="},{"$bytes":"aGk="}]}]])
    assert.matches('[{"$pairs":[["$bytes","aGk="]]},"hi"]', export "--table=items", 1, true)
    must(import [[{"path":["items","a"],"value":{"!":1,"\u0024bytes:/w==":2,"z":{}}}]])
    assert.matches('{"$pairs":[["!",1],["$bytes:/w==",2],', export "--table=items", 1, true)
  end)

  it("is exported under any key, and with integer keys at any depth", function()
    local lines = '{"path":["\\b\127"],"value":{}}\n'
      .. '{"path":["\\b\127","a"],"value":[{"b":"{"},{"c":{"$pairs":[[-2,1],["d",1]]}}]}\n'
      .. ('{"path":["\\b\127","%s"],"value":1}\n{"end":true}\n'):format(("k"):rep(1000))
    must(import(lines))
    assert.equal(lines, export [=[--table=["\b\127"]]=])
  end)

  it(
    "can import an inner table that the export holds within an outer table's line #extra",
    function()
      eval "odd{}"
      local wanted = export "--table=odd.keys[7]"
      must(import '{"path":["odd","keys"],"value":{"$pairs":[[7,["changed"]],[8,"kept"]]}}')
      assert.equal(
        "replaces: state.odd.keys[7], which has 1 key\n",
        complaint(0, import(ODD, "--table=odd.keys[7]"))
      )
      assert.equal(wanted, export "--table=odd.keys[7]")
      assert.equal("kept\nnil", eval "state.odd.keys[8], state.odd.keys[-1]")
      assert.matches("has no lines to import", complaint(1, import(ODD, "--table=odd.keys[8]")))
    end
  )

  it("is not replaced without a warning if an import has many tables", function()
    local lines = ("abcdefghij"):gsub(".", '{"path":["%0"],"value":1}\n')
      .. '{"path":["items"],"value":{}}'
    assert.equal("may replace: 1 more at the top of the state\n", complaint(0, import(lines)))
  end)

  it("is exported as of one moment while commands continue", function()
    eval "fill{ count = 9000 }"
    local pipe = assert(
      io.popen(
        ("'%s' export --addr=%s --secret-file='%s' 2>/dev/null"):format(
          shell.program,
          c:address "n1",
          path "secret"
        )
      )
    )
    local first = pipe:read "l" -- the command now waits, since the pipe is full
    eval "turn{ n = 0 }"
    assert.equal(
      '{"path":["items"],"value":{}}\n' .. records(1, 9000) .. '{"end":true}\n',
      pipe:read "a"
    )
    assert.matches('^{"export"', first)
    assert(pipe:close())
  end)

  it("is unchanged if any imported line is invalid, and the error names the line", function()
    for line, why in pairs {
      ['{"path":["a"],"value":'] = "this is not JSON: column 23: the text ends too early",
      ["[1]"] = "a line must be an object",
      ['{"path":"a","value":1}'] = '"path" must be a list',
      ['{"path":["a",1.5],"value":1}'] = "key 2 of",
      ['{"path":["\\"99999999999999999999"],"value":[-9223372036854775808,0.99999999999999999999,9223372036854775808]}'] = "the integer 9223372036854775808 does not fit",
      ['{"path":["a"]}'] = '"value" or "expires" is missing',
      ['{"path":["a"],"vaule":1}'] = 'there is no field "vaule"',
      ['{"path":["a"],"expires":"soon"}'] = '"expires" must be',
      ['{"path":[],"value":1}'] = '"path" must be a list',
      ['{"path":["a"],"value":{"$pairs":[[1,2],[1,3]]}}'] = '"$pairs" has the key 1 twice',
      ['{"path":["a"],"value":{"$pairs":[[1,2],["1",3]]}}'] = "value: the key 1 is there as an integer "
        .. "and as a string",
      ['{"path":["a"],"value":"' .. ("x"):rep(17900000) .. '"}'] = "it takes 17900",
    } do
      local text = complaint(1, import(records(1, 1) .. "\n" .. line .. "\n"))
      assert.matches("lines: line 3: " .. why, text, 1, true)
      assert.matches("Nothing was imported\n$", text)
    end
    assert.matches(
      "is cut short",
      complaint(1, import('{"export":{"index":1}}\n' .. records(1, 1)))
    )
    assert.matches("add %-%-yes", complaint(2, run("import", path "lines")))
    assert.equal("0", eval "count(state.items)")
  end)

  it(
    "is unchanged by a long file, whose first invalid line is the one that is named #extra",
    function()
      local before, wrong = records(1, 1000) .. " \r\n\n" .. records(1001, 2000), '{"path":1}\n'
      for lines, why in pairs {
        [wrong .. "{\n" .. before:rep(3)] = '"path" must be',
        ["{\n" .. wrong] = "this is not JSON",
        ["null"] = "a line must be an object",
      } do
        assert.matches("line 2003: " .. why, complaint(1, import(before .. lines)), 1, true)
      end
      assert.matches(
        "absent: No such file",
        complaint(1, run("import", path "absent", "--yes"))
      )
      assert.equal("0", eval "count(state.items)")
    end
  )

  it("is unchanged if the process that reads the imported file is killed", function()
    -- A launcher may pass on an ignored SIGCHLD, with which the kernel discards exit statuses.
    local script = [[cd %s && mkfifo input || exit
      env --ignore-signal=CHLD %s import input --yes --secret-file=secret --addr=%s &
      { cat lines; kill -KILL $(cat /proc/$!/task/$!/children); } >input
      wait $!]]
    shell.write(path "lines", records(1, 9000))
    assert.matches(
      "has ended %(signal 9%). Nothing was imported",
      expect.exit(
        74,
        shell.run(
          "sh -c %s",
          shell.quote(
            script:format(shell.quote(folder.path), shell.quote(shell.program), c:address "n1")
          )
        )
      )
    )
    assert.equal("0", eval "count(state.items)")
  end)

  it("gets no line that another program has already read from the import's stdin", function()
    local script =
      "cd %s && { read -r _; %s import - --yes --secret-file=secret --addr=%s; } <lines"
    shell.write(path "lines", records(1, 3))
    shell.must(script, shell.quote(folder.path), shell.quote(shell.program), c:address "n1")
    assert.equal("2", eval "count(state.items)")
  end)

  it("is imported from a non-blocking stdin", function()
    local uv = require "luv"
    local pipe = uv.pipe({ nonblock = true }, {})
    -- libuv would make the child's descriptor 0 blocking, so the pipe is passed as number 3.
    local script = "cd %s && exec %s import - --yes --secret-file=secret --addr=%s <&3"
    script = script:format(shell.quote(folder.path), shell.quote(shell.program), c:address "n1")
    local code
    local child = uv.spawn(
      "sh",
      { args = { "-c", script }, stdio = { nil, nil, nil, pipe.read } },
      function(status) code = status end
    )
    uv.fs_write(pipe.write, records(1, 3))
    cluster.run(function()
      cluster.eventually("the import has ended, or waits for more", function()
        local flags = shell.read("/proc/self/fdinfo/" .. pipe.read):match "flags:%s*(%d+)"
        return code or tonumber(flags, 8) & uv.constants.O_NONBLOCK == 0
      end)
      uv.fs_close(pipe.write)
      cluster.eventually("the import has ended", function() return code end)
    end)
    uv.fs_close(pipe.read)
    child:close()
    assert.same({ 0, "3" }, { code, eval "count(state.items)" })
  end)

  it(
    "rejects a path without a table before it imports anything, also in a dry run #extra",
    function()
      local first = records(1, 1) .. '{"path":["new"],"value":{"a":{},"n":1}}\n'
      for keys, name in pairs {
        ['"itmes"'] = "state.itmes",
        ['"new","b"'] = "state.new.b",
        ['"new","n"'] = "state.new.n",
        ['"items","k00001","n"'] = "state.items.k00001.n",
      } do
        for _, flag in ipairs { "--dry-run", "--mode=replace" } do
          local text =
            complaint(1, import(first .. ('{"path":[%s,"x"],"value":1}'):format(keys), flag))
          assert.matches("line 3: " .. name .. " is not a table.*Nothing was imported", text)
        end
      end
      local mistyped = '{"path":["itmes","x"],"value":1}'
      assert.matches(
        "state.itmes",
        complaint(1, import(mistyped, "--mode=missing", "--dry-run"))
      )
      must(import(first .. '{"path":["new","a","x"],"value":1}'))
    end
  )

  it("is not overwritten by an import without a note in the dry run", function()
    assert.not_matches("overwrites", complaint(0, import(records(1, 2))))
    assert.matches(
      "overwrites: any present values of 2 keys in state.items",
      complaint(0, import(records(2, 3), "--dry-run"))
    )
  end)

  it(
    "has exactly the lines before a rejected one, and --from resumes the import #extra",
    function()
      local lines = '{"path":["gone"],"value":{},"expires":1}\n'
        .. records(1, 2999)
        .. '{"path":["gone","a"],"value":1}\n'
        .. records(3000, 3009)
      assert.matches(
        "line 3001: the state has no table at the key 'gone' of the path. The lines before "
          .. "line 3001 are imported, and no others. To continue, add --from 3001",
        complaint(1, import(lines)),
        1,
        true
      )
      assert.equal("2999", eval "count(state.items)")
      assert.matches("^imported 10 lines", must(import(lines, "--from=3002")))
      assert.equal("3009", eval "count(state.items)")
    end
  )

  it("loses imported keys that have already expired, with their contents", function()
    assert.matches(
      "deletes: 2 keys whose expiry has passed, first in line 3",
      complaint(
        0,
        import(
          records(1, 2)
            .. '{"path":["items","k00001"],"expires":1}\n'
            .. '{"path":["items","k00001","n"],"expires":2}'
        )
      )
    )
    assert.equal('{"k00002":{"n":2}}', eval "json(state.items)")
  end)

  it("is not imported beyond state_bytes_max #extra", function()
    local limit = eval "status().state_bytes_max"
    eval "config{ state_bytes_max = 1048576 }"
    local code, _, text =
      import(('{"path":["items","a"],"value":"%s"}'):format(("x"):rep(1500000)))
    eval(("config{ state_bytes_max = %s }"):format(limit))
    assert.matches(
      "line 1: .*state_bytes_max.*Nothing was imported",
      complaint(1, code, nil, text)
    )
    assert.equal("0", eval "count(state.items)")
  end)

  it("is not changed by an export whose numbers are out of range", function()
    for _, numbers in ipairs { '"index":-1', '"index":1,"fence_offset":9007199254740991' } do
      local lines = ('{"export":{%s}}\n%s{"end":true}\n'):format(numbers, records(1, 1))
      assert.matches("line 1: the index and the fence_offset", complaint(1, import(lines)))
    end
  end)

  it("has a log that shows what an import wrote #extra", function()
    local index = eval "status().applied_index + 1"
    must(import '{"path":["items","fig"],"value":7}')
    local function replay(...)
      return must(as("admin", "inspect", "replay", "--addr", c:address "n1", ...))
    end
    assert.matches(
      '$import { { since = %d+ }, { path = { "items", "fig" }, value = 7 } }',
      replay("--from", index)
    )
    must(import('{"export":{"index":12}}\n' .. records(1, 1) .. '{"end":true}\n'))
    assert.matches("$import { { fence = 12,", replay("--from", index), 1, true)
    assert.matches(
      '"arguments":%[{"since":%d+},{"path":%["items","fig"%],"value":7}%]',
      replay("--from", index, "--json")
    )
  end)

  it("is exported through a symbolic link, but never over a pipe", function()
    shell.must("cd '%s' && mkfifo pipe && touch target && ln -s target link", folder.path)
    for _, command in ipairs { "export", "backup" } do
      assert.matches("pipe is not a regular file", complaint(2, run(command, path "pipe")))
      must(run(command, path "link"))
      shell.must(
        "cd '%s' && test -p pipe && test -L link && test -s target && : >target",
        folder.path
      )
    end
  end)

  it("is read with the role operate, and written only with admin", function()
    local address = c:address "n1"
    shell.write(path "lines", records(1, 1))
    assert.matches("operate", complaint(1, as("write", "export", "--addr=" .. address)))
    assert.matches("operate", complaint(1, as("write", "repl", address, "-e", "state.items")))
    must(as("operate", "export", "--addr=" .. address))
    assert.matches(
      "admin.*Nothing was imported",
      complaint(1, as("operate", "import", path "lines", "-y", "--addr", address))
    )
    assert.matches("no_such_command", complaint(1, repl 'rpc("command/$import", { "\\x90" })'))
  end)

  it("is not changed by a batch that `import` would never send #extra", function()
    local hash = eval "status().state_hash"
    for _, batch in ipairs {
      "-1",
      "pack{ { fence = 1 << 52, since = 1 << 52 } }",
      "pack{ { last_id = 1 << 52 } }",
      '"\\xc1"',
      "pack{ 1 }",
      "pack{ { path = {} } }",
      "pack{ { path = 1 } }",
      'pack{ { path = { "a" }, value = 1 }, { path = { "a", "b" }, value = 1 } }',
      'pack{ { path = { "a" }, value = 1, expires = "soon" } }',
      "pack{ { path = { true }, value = 1 } }",
    } do
      assert.matches(
        "repl: command_failed: ",
        complaint(
          1,
          repl(
            'pack = require "moonclave.channel".pack',
            ('rpc("state/import", { %s })'):format(batch)
          )
        )
      )
    end
    assert.equal(hash, eval "status().state_hash")
  end)

  it("is available as `state` in the REPL, with the helper functions of fsm.lua", function()
    eval("odd{}", "large{}", "fill{ count = 1200 }")
    for text, wanted in pairs {
      ["state.items.k00700.n, state.items.none, state.odd.keys[-1], #state.list, #state.large.text"] = "700\nnil\nfalse\n2\n300000",
      ["local sum = 0 for _, item in pairs(state.items) do sum = sum + item.n end return sum"] = "720600",
      ["count(state.items), count(state.items, { prefix = 'k011' }), rank(state.items, 'k00003')"] = "1200\n100\n3",
      ["for k in range(state.items, { reverse = true, after = 'k00900', limit = 2 }) do print(k) end"] = "k00899\nk00898",
      ["for k in range(state.items, { from = 'k01199', after = 'k00001' }) do print(k) end"] = "k01199\nk01200",
      ["(at(state.items, 2)), (next(state.items, 'k00004')), table.concat(state.list)"] = "k00002\nk00005\nab",
      ["require 'moonclave.json'.encode(state.odd.empty)"] = "[{},[],{}]",
      ["require 'moonclave.json'.decode_plain '[7]'[1]"] = "7",
      ["local list = copy(state.list) list[1] = 'x' return list[1], state.list[1]"] = "x\na",
      ["json(echo{ list = state.list })"] = '{"list":["a","b"]}',
      ["select(2, json(state.items):gsub('n', ''))"] = "1200",
    } do
      assert.equal(wanted, eval(text), text)
    end
    assert.matches("state.items cannot be written here", complaint(1, repl "state.items.a = 1"))
    assert.matches(
      "state.list no longer exists",
      complaint(1, repl("list = state.list", "wipe{}", "#list"))
    )
  end)

  it("keeps its nulls in the REPL, locally and over the control socket #extra", function()
    must(import '{"path":["items"],"value":{"a":null,"b":{"c":null,"d":[1,null]}}}')
    local wanted = '{"a":null,"b":{"c":null,"d":[1,null]}}'
    assert.equal(wanted .. "\ntrue", eval "json(state.items), state.items.a == null")
    local shown = "{ a = null, b = { c = null, d = { 1, null } } }"
    assert.equal(shown, eval "state.items")
    assert.equal(
      "nil\nnull\nnull\n" .. shown .. "\n",
      shell.must(
        "'%s' repl '%s' -e 'nil, null, state.items.a, state.items'",
        shell.program,
        c.nodes.n1.data
      )
    )
  end)

  it("is given recent commands with their nulls intact in a deploy's dry run #extra", function()
    eval "echo{ inner = { a = null } }"
    shell.write(
      path "next.lua",
      (APP:gsub("return c end", "assert(not (c.inner and c.inner.a), 'has a null') end"))
    )
    local _, printed, text = run("deploy", path "next.lua", "--dry-run")
    assert.matches("has a null", printed .. text)
  end)

  it(
    "is suggested by the REPL for a mistyped name, locally and over the control socket #extra",
    function()
      assert.matches(
        "there is no name stat: did you mean state%?",
        complaint(1, repl "stat.items")
      )
      assert.matches(
        "there is no name stauts: did you mean status%?",
        complaint(1, repl "stauts")
      )
      assert.matches(
        "`moonclave export` shows expiry times",
        complaint(1, repl "expires(state, 'items')")
      )
      assert.matches("only the REPL of `moonclave dev`", complaint(1, repl 'kill "n1"'))
      assert.equal("nil", eval("x = nil", "x"))
      assert.matches(
        "there is no name stat: did you mean state%?",
        expect.exit(1, shell.run("'%s' repl '%s' -e stat", shell.program, c.nodes.n1.data))
      )
    end
  )

  it("can be exported and imported in the REPL, which has every CLI command #extra", function()
    local file = ("%q"):format(path "it's.jsonl")
    assert.matches(
      "imported 3 lines.*\n2$",
      eval(
        "fill{ count = 2 }",
        ("export(%s, { table = 'items' })"):format(file),
        "wipe{}",
        "import " .. file,
        "count(state.items)"
      )
    )
    assert.matches(
      "\na$",
      eval('member.label("n1", "zone=a")', "shell.member.list{ json = true }[1].labels.zone")
    )
    for name in must(as("read", "help", "--commands")):gmatch "[^\n]+" do
      file = file .. ", assert(shell." .. name:gsub(" ", "."):gsub("-", "_") .. ")"
    end
    eval("local _ = " .. file)
    assert.matches(
      "export has no option tabel: did you mean table%?",
      complaint(1, repl "export{ tabel = 'items' }")
    )
  end)

  it("is explained by the REPL's help, which also searches the guide #extra", function()
    for word, wanted in pairs {
      restore = "usage: moonclave restore",
      ["flow:command"] = "flow:command(name, arguments",
      undecided = 'help "data/the-export-format"',
      ["dry-run"] = 'help "deploy"',
    } do
      assert.matches(wanted, eval(("help %q"):format(word)), 1, true)
    end
    for _, name in ipairs { "status", "fill", "state" } do
      assert.equal(eval(("help %q"):format(name)), eval(("help(%s)"):format(name)))
    end
  end)
end)

describe("an import #extra", function()
  cluster.it(
    "applies each line once while the leader is killed, and says where Ctrl-C stopped it",
    function()
      local nodes <close> = cluster.started { nodes = 3 }
      local file, leader = nodes.folder .. "/lines", nodes:leader()
      local other = nodes:others(leader)[1]
      local function count()
        local answer = nodes:http(other, "POST", "/v1/state", '{"path":["items"],"limit":1}')
        return answer and tonumber(answer.body:match '"count":(%d+)') or 0
      end
      local function begin(from)
        return cluster.process(
          cluster.program,
          { "import", file, "-y", "--from=" .. from, "--addr=" .. nodes:address(other) },
          { log = nodes.folder .. "/log" .. from }
        )
      end
      cluster.write_file(file, records(1, 60000))
      local process = begin(1)
      cluster.eventually("a batch is imported", function() return count() > 0 end)
      cluster.signal(process, "sigint")
      cluster.wait(process)
      local from = tonumber(cluster.read_file(process.log):match "interrupted.*%-%-from (%d+)")
        or 60001
      cluster.eventually(
        "the named lines are imported",
        function() return count() == from - 1 end
      )
      process = begin(math.min(from, 60000))
      cluster.eventually("it goes on", function() return count() >= math.min(from, 60000) end)
      local killed = nodes:leader()
      nodes:kill(killed)
      cluster.wait(process)
      assert.equal(0, process.code, cluster.read_file(process.log))
      local text = expect.exit(
        0,
        cluster.moonclave(
          "export",
          "--table=items",
          "--addr",
          nodes:address(nodes:others(killed)[1])
        )
      )
      assert.truthy(text:find(records(1, 60000) .. '{"end":true}', 1, true))
    end
  )
end)
