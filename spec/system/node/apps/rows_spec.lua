-- The rows that commands write into SQL tables, as SELECTs see them on a real node: values,
-- deletes, retention, schema changes, export, import and replay.
local cluster = require "support.cluster"
local expect = require "support.expect"
local schema = require "moonclave.sandbox.schema"
local shell = require "support.shell"

local APP = [[
local fsm = { commands = {} }
fsm.sql = { tables = {
  items = { key = { "owner", "order" }, columns = { owner = "string", order = "integer", data = "bytes?",
    rate = "number?", seen = "boolean?", text = "string?" } },
  recent = { key = { "id" }, columns = { id = "integer" }, keep_ms = 200 },
} }
function fsm.commands.run(_, a, ctx) load("local put, delete = ... " .. a.code)(ctx.sql.put, ctx.sql.delete) end
return fsm]]

local ODD = [[
put("items", { owner = "", order = math.mininteger, data = "", rate = -0.0, seen = false, text = "" })
put("items", { owner = "1", order = math.maxinteger, data = "\255\0", rate = 0.1 + 0.2, seen = true, text = "é\n" })
put("items", { owner = "1.0", order = 1.0, data = "text", rate = 2 })]]
local ODD_LINES = [[
{"table":"items","row":{"data":"","order":-9223372036854775808,"owner":"","rate":0.0,"seen":false,"text":""}}
{"table":"items","row":{"data":{"$bytes":"/wA="},"order":9223372036854775807,"owner":"1","rate":0.30000000000000004,]] .. [["seen":true,"text":"é\n"}}
{"table":"items","row":{"data":"text","order":1,"owner":"1.0","rate":2.0}}
]]

local folder, c

local function moonclave(command, ...)
  local words = { shell.program, command, "--addr=" .. c:address "n1", ... }
  for i, word in ipairs(words) do
    words[i] = shell.quote(word)
  end
  return shell.run_apart(
    ("TMPDIR=%s %s"):format(shell.quote(folder.path), table.concat(words, " "))
  )
end

local function must(code, printed, complaint)
  assert.equal(0, code, complaint)
  return printed
end

local function run(code)
  must(
    shell.run_apart(
      ("%s repl %s -e %s"):format(
        shell.quote(shell.program),
        c:address "n1",
        shell.quote(("run { code = %q }"):format(code))
      )
    )
  )
end

local function keys()
  return must(moonclave(
    "sql",
    "--json",
    [[SELECT group_concat(k, ' ') AS k
    FROM (SELECT owner || "order" AS k FROM items ORDER BY owner, "order")]]
  )):match '"k":"(.-)"'
end

-- Returns the lines of an export that have rows.
local function export(...)
  local lines = must(moonclave("export", ...)):match '^.-\n(.*){"end":true}\n$'
  return (lines:gsub('{"table":"%l+","rows":%[%]}\n', ""))
end

local function deploy(source, ...)
  shell.write(folder.path .. "/app.lua", source)
  return moonclave("deploy", folder.path .. "/app.lua", "--yes", ...)
end

describe("rows in SQL tables", function()
  lazy_setup(function()
    folder = shell.folder()
    shell.write(folder.path .. "/app.lua", APP)
    cluster.run(
      function() c = cluster.started { nodes = 1, app = folder.path .. "/app.lua" } end
    )
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)
  before_each(function() run 'delete("items", "all")' end)

  it("are exported by key, or in the order of the writes if that has an index", function()
    local function assert_order(first, step)
      local expected = first
      for order in export():gmatch '"order":(%d+)' do
        assert.equal(expected, tonumber(order))
        expected = expected + step
      end
      assert.equal(first + 2500 * step, expected)
    end
    run 'for n = 2500, 1, -1 do put("items", { owner = tostring(n // 350), order = n }) end'
    assert_order(1, 1)
    must(deploy((APP:gsub("items = {", '%0 indexes = { { "_index", "_number" } },'))))
    assert_order(2500, -1)
    must(deploy(APP))
  end)

  it("are exported exactly as they were written, and can be imported again", function()
    run(ODD)
    assert.equal(ODD_LINES, export())
    local file = folder.path .. "/lines"
    assert.matches(", 3 rows, ", must(moonclave("export", file)))
    run 'delete("items", "all")'
    assert.equal("", export "--table=items")
    must(moonclave("import", file, "--yes", "--table=items"))
    assert.equal(ODD_LINES, export "--table=items")
    assert.equal("app.lua\nlines\n", shell.output("ls " .. shell.quote(folder.path)))
  end)

  it("are not imported at all if one of them does not fit its table #extra", function()
    local file = folder.path .. "/lines"
    local function row(rest, name)
      return ('{"table":"%s","row":{"owner":"a"%s}}\n'):format(name or "items", rest)
    end
    local good = row ',"order":1.0,"rate":-9007199254740992,"text":null'
    for line, why in pairs {
      [row ""] = "items.order must be an integer, but it is missing",
      [row ',"order":1.5'] = "items.order must be an integer, but it is 1.5",
      [row ',"order":434.99999999999994'] = "items.order .* but it is 434.99999999999994",
      [row ',"order":9007199254740993.0'] = "items.order .* may have been rounded",
      [row ',"order":"1"'] = "items.order must be an integer, but it is a string",
      [row ',"order":1,"seen":1'] = "items.seen must be true or false",
      [row ',"order":1,"data":[]'] = "items.data must be a string",
      [row ',"order":1,"rate":9007199254740993'] = "items.rate must be a finite number",
      [row ',"order":1,"rate":{"$float":"nan"}'] = "items.rate must be a finite number",
      [row ',"order":1,"text":"\\u0000"'] = "items.text must be a string of UTF",
      [row ',"order":1,"text":{"$bytes":"/w=="}'] = "items.text must be a string of UTF",
      [row ',"order":1,"_index":1'] = 'items has no column "_index"',
      [row("", "item")] = 'the app has no SQL table "item"',
    } do
      shell.write(file, good .. line)
      local code, _, complaint = moonclave("import", file, "--yes")
      assert.matches(
        "line 2: " .. why .. ".*Nothing was imported",
        expect.exit(1, code, complaint)
      )
    end
    assert.is_nil(keys())
    shell.write(file, good)
    must(moonclave("import", file, "--yes"))
    assert.equal("a1", keys())
  end)

  it("can be deleted by key, by key prefix and by range", function()
    run(
      'for owner in ("a ab b c"):gmatch "%S+" do for n = 1, 4 do put("items", '
        .. "{ owner = owner, order = n }) end end"
    )
    run [[delete("items", { owner = "a" }, "all") delete("items", { owner = "ab", order = 2 })
      delete("items", { owner = "b" }, { from = 2, to = 3 })
      delete("items", { owner = "c" }, { from = -math.huge, to = 3 })]]
    assert.equal("ab1 ab3 ab4 b1 b4 c4", keys())
  end)

  it(
    "appear in a replay, even if they are the only difference between two apps #extra",
    function()
      run(
        'put("items", { owner = "r", order = 1, seen = false }) delete("items", '
          .. '{ owner = "s" }, { from = -math.huge, to = 5 })'
      )
      local lines = '    sql: put items { order = 1, owner = "r", seen = false }\n'
        .. '    sql: delete items { owner = "s" } { to = 5 }\n'
      local replay = ("%s inspect replay --addr %s"):format(
        shell.quote(shell.program),
        c:address "n1"
      )
      assert.matches(lines, must(shell.run_apart(replay)), 1, true)
      shell.write(folder.path .. "/app.lua", (APP:gsub("ctx.sql.put,", "type,")))
      assert.matches(
        lines .. '    sql of the next app: delete items { owner = "s" } { to = 5 }\n',
        must(shell.run_apart(("%s --app %s/app.lua"):format(replay, shell.quote(folder.path)))),
        1,
        true
      )
    end
  )

  cluster.it("expire without another command", function()
    run 'put("recent", { id = 1 }) put("items", { owner = "kept", order = 1 })'
    cluster.eventually(
      "the row has expired",
      function() return export "--table=recent" == "" end
    )
    assert.equal("kept1", keys())
  end)

  it(
    "keep their values when a deploy renames a column, and when the next renames it back",
    function()
      run 'put("items", { owner = "a", order = 1, text = "x" })'
      local renamed =
        APP:gsub('text = "string%?"', 'note = { type = "string?", renamed_from = "text" }')
      -- The recent calls of `run` contain the old name of the column, so they fail in the dry run.
      local report = must(deploy(renamed, "--force"))
      assert.matches("\nsql +~ renames the column items.text to note\n", report)
      assert.not_matches("builds", report)
      assert.matches('"note":"x"', export())
      must(deploy(APP))
      assert.matches('"text":"x"', export())
    end
  )

  it("have the schema changes that lose no data listed by a deploy", function()
    local report = must(deploy(APP:gsub(", keep_ms = 200", ""), "--dry-run"))
    assert.matches("~ drops the index on recent (_index, _number)", report, 1, true)
    assert.matches("~ keeps the rows of recent forever, instead of 200 ms", report)

    local function changes(before, after)
      local function with(column)
        column.name, column.type = "v", "integer"
        return { t = { key = {}, indexes = {}, columns = { column } } }
      end
      return schema.compare(with(before), with(after)).changes
    end
    assert.same({}, changes({ default = 1 }, { default = 1 }))
    assert.same(
      { "changes the default of the column t.v, but not the existing rows" },
      changes({ default = 1 }, {})
    )
    assert.same({ "makes the column t.v optional" }, changes({}, { optional = true }))
  end)

  it(
    "hide a column only with --keep-data, and survive the addition of a column #extra",
    function()
      run 'put("items", { owner = "a", order = 1, text = "x", rate = 1 })'
      local without = APP:gsub('text = "string%?"', 'note = "string?"')
      for _, flag in ipairs { "--dry-run", "--skip-dry-run" } do
        local code, _, complaint = deploy(without, flag)
        assert.matches("lacks the column items.text", expect.exit(1, code, complaint), 1, true)
      end
      assert.matches('"text":"x"', export())
      assert.matches(
        "\nsql +%+ the column items.note\n.*dormant %-%-drop items.text`",
        must(deploy(without, "--keep-data", "--force"))
      )
      run 'put("items", { owner = "a", order = 2, note = "y" })'
      assert.equal(
        '{"table":"items","row":{"order":1,"owner":"a","rate":1.0}}\n'
          .. '{"table":"items","row":{"note":"y","order":2,"owner":"a"}}\n',
        export()
      )
      must(deploy(APP, "--keep-data", "--force"))
    end
  )
end)
