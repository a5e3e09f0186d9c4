-- The tools know the columns that are lists or maps, and change no document.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local depth = require "support.depth"
local expect = require "support.expect"
local generator = require "support.generator"
local json = require "moonclave.json"
local nested = require "support.documents".nested
local pages = require "support.faults.pages"
local shell = require "support.shell"

-- The rows of `tree` refer to each other, so an export orders them in Lua.
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
fsm.sql.tables.docs = { key = { "id" }, indexes = { by_hash = { "hash" } }, columns = {
  id = "string", hash = "bytes?", counts = types.optional(types.list "integer"),
  grid = types.optional(types.list(types.list "number")), $COLUMNS } }
fsm.sql.tables.tree = { key = { "id" }, columns = {
  id = "string", parent = { type = "string?", references = "tree" }, body = types.map "any",
  size = { type = "integer", computed = function(row) return count(row.body) end } } }
fsm.feed("changes", { table = "docs" })
function fsm.commands.put(_, args, ctx)
  ctx.sql.put("docs", { id = args.id, hash = "\255", $BODY = args.body })
  ctx.sql.put("tree", { id = args.id, parent = args.id, body = args.body })
end
function fsm.commands.read(_, args, ctx)
  for row in ctx.sql.range("docs.by_hash", { hash = "\255" }) do
    if row.id == args.id then return { row.$BODY, ctx.sql.get("tree", { id = row.id }).body } end
  end
end
fsm.declare.put = { arguments = { id = "string", body = types.map "any" } }
fsm.declare.read = { arguments = { id = "string" } }
return fsm]]
local BODY = 'body = types.optional(types.map "any")'

-- ---- random documents, as JSON text with sorted keys ----

-- stylua: ignore
local SCALARS = {
  "null", "true", "false", "0", "-7", "1.0", "-0.0", "0.1", "0.30000000000000004", "1e+300",
  "2e-300", "9223372036854775807", "-9223372036854775808", '""', '"10"', '"YQ=="', '"nan"',
  '"undecided"', '"é\\"\\\\"', '"\\n\\u0001"', '"{\\"$bytes\\":1e-999}"', "[]", "{}",
}
-- stylua: ignore
local KEYS = {
  "", "$bytes", "$bytes:/w==", "$float", "$pairs", "$table", "1", "2", "_index", "a.b", "row",
  "table", "é",
}

local random_value

local function random_map(draw, levels)
  local members, is_alone = {}, draw(2) == 1 and draw(#KEYS)
  for i, key in ipairs(KEYS) do
    if i == is_alone or not is_alone and draw(5) == 1 then
      members[#members + 1] = ('"%s":%s'):format(key, random_value(draw, levels - 1))
    end
  end
  return "{" .. table.concat(members, ",") .. "}"
end

function random_value(draw, levels)
  local kind, items = levels > 0 and draw(4), {}
  if kind == 1 then return random_map(draw, levels) end
  if kind ~= 2 then return SCALARS[draw(#SCALARS)] end
  for i = 1, draw(3) do
    items[i] = random_value(draw, levels - 1)
  end
  return "[" .. table.concat(items, ",") .. "]"
end

local DOCUMENTS = {
  '{"$bytes":"YQ=="}',
  '{"$bytes":"no base64"}',
  '{"$float":"nan"}',
  '{"a":[{"$bytes":"/w=="},{"$pairs":[[1,2]]},{"$table":"undecided"},{"$bytes:/w==":1}]}',
  "{}",
  nested(100),
}
for seed = 1, depth(60, 400) do
  table.insert(DOCUMENTS, random_map(generator(seed), 4))
end

local function id_of(i) return ("d%03d"):format(i) end

-- Unlike assert.same, this tells 1 from 1.0, and [] from {}.
local function assert_document(text, value)
  assert.equal(json.encode(json.decode_plain(text)), json.encode(value))
end

-- ---- a node ----

local folder, c

local function path(name) return folder.path .. "/" .. name end

local function online(command, ...)
  return cluster.moonclave(command, "--addr=" .. c:address "n1", ...)
end

local function must(...) return expect.exit(0, online(...)) end

local function post(name, body)
  local answer = assert(c:http("n1", "POST", "/v1/" .. name, json.encode(body)))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function write_app(columns, body, more)
  local text = APP:gsub("%$(%u+)", { COLUMNS = columns or BODY, BODY = body or "body" })
  shell.write(path "app/fsm.lua", (text:gsub("return fsm$", (more or "") .. " return fsm")))
  return path "app"
end

local function import(lines, ...)
  shell.write(path "lines", lines)
  return online("import", path "lines", "--yes", ...)
end

local function line_of(fields) return '{"row":{' .. fields .. '},"table":"docs"}\n' end

-- Compares the stored texts of a column with DOCUMENTS.
local function assert_stored(name, column)
  local sql = ("SELECT '' || %s AS text FROM %s ORDER BY id"):format(column or "body", name)
  local rows = post("sql", { sql = sql })
  assert.equal(#DOCUMENTS, #rows)
  for i, row in ipairs(rows) do
    assert.equal(DOCUMENTS[i], row.text)
  end
end

local function export_and_import(...)
  must("export", path "export", ...)
  must("exec", "--yes", "-e", 'ctx.sql.delete("docs", "all")')
  must("import", path "export", "--mode=replace", "--yes")
end

-- The spec gets a node whose tables have DOCUMENTS.
local function with_node(title, body, flags)
  cluster.it(title, function()
    local new_folder <close> = shell.folder()
    folder = new_folder
    shell.must("mkdir '%s'", path "app")
    local node <close> = cluster.started { nodes = 1, app = write_app(), flags = flags }
    c = node
    for i, text in ipairs(DOCUMENTS) do
      post("command/put", { id = id_of(i), body = json.decode_plain(text) })
    end
    assert_stored "docs"
    body()
  end)
end

describe("documents", function()
  with_node("are the same after an export and an import, in each mode", function()
    export_and_import()
    assert_stored "docs"
    assert_stored "tree"

    must("exec", "--yes", "-e", 'ctx.sql.delete("docs", "all", { from = "d", to = "d050" })')
    must("import", path "export", "--mode=missing", "--yes")
    assert_stored "docs"

    must("backup", path "backup")
    expect.exit(0, cluster.moonclave("export", path "offline", "--backup", path "backup"))
    must("import", path "offline", "--mode=replace", "--yes")
    assert_stored "docs"
  end)

  with_node("of another program are imported as plain JSON, beside tagged bytes", function()
    local lines = { '{"table":"docs","rows":[]}\n' }
    for i, text in ipairs(DOCUMENTS) do
      local fields = '"hash": {"$bytes": "/w=="}, "body" : %s, "id": "%s"'
      lines[i + 1] = line_of(fields:format(text, id_of(i)))
    end
    expect.exit(0, import(table.concat(lines), "--mode=replace"))
    assert_stored "docs"
    local sql = "SELECT count(*) AS n FROM docs WHERE hash = x'ff'"
    assert.equal(#DOCUMENTS, post("sql", { sql = sql })[1].n)

    local numbers =
      '"id":"n","counts":[1.0,2e3],"grid":[[1.50000000000000000000,1E-100,1e22],[]]'
    expect.exit(0, import(line_of(numbers)))
    assert.same(
      { { text = "[1,2000][[1.5,1e-100,1e+22],[]]" } },
      post("sql", { sql = "SELECT counts || grid AS text FROM docs WHERE id = 'n'" })
    )
  end)

  with_node("are imported with floats as JavaScript, Postgres and C print them", function()
    for i, number in ipairs {
      "5e-324",
      "5.684341886080802e-14", -- 2^-44, which rounds to 5.684341886080801e-14
      "9.999999999999999e+22", -- 1e23 in Postgres
      "0.10000000000000001",
      "-123456789012345680000",
      "1" .. ("0"):rep(300),
    } do
      local fields = '"id":"n%d","body":{"$a":%s,"$b":%s}'
      expect.exit(0, import(line_of(fields:format(i, number, number))))
      local body =
        post("sql", { sql = ("SELECT body FROM docs WHERE id = 'n%d'"):format(i) })[1].body
      assert.same({ ["$a"] = tonumber(number), ["$b"] = tonumber(number) }, body)
    end
  end)

  with_node("that an import would change or cannot write leave the table as it is", function()
    local before = '{"table":"docs","rows":[]}\n' .. line_of '"id":"a"' .. line_of '"id":"b"'
    for fields, message in pairs {
      ['"body":{"é":[1,0.1234567890123456789]}'] = 'docs.body["é"][2]: the number 0.1234567890123456789 '
        .. "would be stored as 0.12345678901234568",
      ['"grid":[[],[9007199254740993.0]]'] = "docs.grid[2][1]: the number 9007199254740993.0 would",
      ['"grid":[[1e-400]]'] = "docs.grid[1][1]: the number 1e-400 would be stored as 0.0",
      ['"grid":[[1,1e400]]'] = "grid[1][2]: the number is too large",
      ['"grid":[[3e-324]]'] = "docs.grid[1][1]: the number 3e-324 would be stored as 4.94",
      ['"grid":[[0.30000000000000005]]'] = "would be stored as 0.30000000000000004",
      ['"body":{"n":9223372036854775808}'] = "docs.body.n: the number 9223372036854775808 would",
      ['"counts":[10000000000000000000]'] = "docs.counts[1] must be an integer",
      ['"body":{"n":[123456789012345678901234]}'] = "body.n[1]: too big integer",
      ['"body":{"é":"\\"","a":[{"k":1,"k":2}]}'] = "body.a[1].k: duplicate object key",
      ['"counts":[1,"10"]'] = "docs.counts[2] must be an integer, but it is a string",
      ['"counts":[1,null]'] = "docs.counts[2] must be an integer, but it is null",
      ['"grid":[[],{}]'] = "docs.grid[2] must be a list, but it is an object",
      ['"grid":[[{"$float":"inf"}]]'] = "docs.grid[1][1] must be a number, but it is an object",
      ['"body":{"a":"\\'] = "this is not JSON",
      ['"body":[]'] = "docs.body must be a map, but it is a list",
      ['"body":"{}"'] = "docs.body must be a map, but it is a string",
      ['"body":{"a":"\\u0000"}'] = "docs.body.a cannot be stored as JSON",
      ['"grid":[[' .. ("0.5,"):rep(120000) .. "1]]"] = "too large for a command",
      ['"body":{"a":"' .. ("\\u0001"):rep(400000) .. '"}'] = "value_bytes_max",
    } do
      local code, text = import(before .. line_of('"id":"c",' .. fields), "--mode=replace")
      assert.equal(1, code, message)
      assert.matches("line 4: .*Nothing was imported", text)
      assert.matches(message, text, 1, true)
    end
    local _, missing = import '{"table":"tree","row":{"id":"x"}}\n'
    assert.matches("tree.body must be a map, but it is missing", missing, 1, true)
    assert_stored "docs"
  end, { "--value-bytes-max=2097152" })

  with_node("are imported although their row exceeds each limit of one command", function()
    local function update(column, value)
      local code = "local t = {} %s ctx.sql.update('docs', { id = 'd001' }, { %s = t })"
      must("exec", "--yes", "-e", code:format(value, column))
    end
    update("grid", "for i = 1, 140000 do t[i] = i <= 55000 and { 0.5 } or {} end")
    update(
      "body",
      [[t["$bytes"], t.text, t.list = "YQ==", ("x"):rep(2 << 20), {}
      for i = 1, 140000 do t.list[i] = i <= 55000 and { 0.5 } or {} end]]
    )

    local sql = "SELECT length(grid) AS grid, length(body) AS body FROM docs WHERE id = 'd001'"
    local before = post("sql", { sql = sql })
    export_and_import("--table=docs")
    assert.same(before, post("sql", { sql = sql }))
    assert.not_matches("entry_bytes_max", (select(2, online "health")))
  end)

  with_node("are imported if their row has nearly the largest size #deep", function()
    local code = [[ctx.sql.update("docs", { id = "d001" },
      { body = { text = ("x"):rep((16 << 20) - 200) } })]]
    must("exec", "--yes", "-e", code)
    export_and_import("--table=docs")
    local sql = "SELECT length(body ->> '$.text') AS bytes FROM docs WHERE id = 'd001'"
    assert.same({ { bytes = (16 << 20) - 200 } }, post("sql", { sql = sql }))
  end, { "--command-steps-max=100000000" })

  with_node("can be exported and imported after each deploy and rollback", function()
    local renamed = 'text = types.optional(types.map("any", { renamed_from = "body" }))'
    must("deploy", write_app(renamed, "text"), "--yes")
    export_and_import()
    assert_stored("docs", "text")

    must("rollback", "--yes")
    export_and_import()
    assert_stored "docs"

    must("deploy", write_app(BODY .. ', tags = types.optional(types.list "string")'), "--yes")
    must("exec", "--yes", "-e", 'ctx.sql.update("docs", { id = "d001" }, { tags = { "a" } })')
    must("rollback", "--yes") -- `tags` is dormant now.
    export_and_import()
    assert_stored "docs"

    local without_body =
      "fsm.sql.tables.tree.columns.body, fsm.sql.tables.tree.columns.size = nil"
    must("deploy", write_app(nil, nil, without_body), "--keep-data", "--force", "--yes")
    export_and_import() -- The required column tree.body is dormant.
    assert_stored "docs"
  end)

  with_node("are the same in a feed, in `sql`, in the REPL and in a replay", function()
    local statement = "SELECT id, body FROM docs ORDER BY id"
    local function printed(...) return json.decode(must(...)) end
    must("backup", path "backup")
    local offline =
      expect.exit(0, cluster.moonclave("sql", "--backup", path "backup", "--json", statement))
    for _, rows in ipairs {
      post("query/changes", {}),
      printed("sql", "--json", statement),
      printed("repl", "--json", "-e", statement),
      json.decode(offline),
    } do
      assert.equal(#DOCUMENTS, #rows)
      for i, row in ipairs(rows) do
        assert_document(DOCUMENTS[i], row.body)
      end
    end

    assert.matches('{ %["$bytes"%] = "YQ==" }', must("repl", "-e", statement .. " LIMIT 1"))
    assert.matches("grid +list of list of number", must("repl", "-e", "\\d docs"))
    assert.matches("body map of any?, counts list of integer?", must "sql", 1, true)

    local replayed = 0
    local lines = expect.exit(
      0,
      cluster.moonclave("inspect", "replay", "--json", "--addr=" .. c:address "n1")
    )
    for line in lines:gmatch "%f[^\n\0]{[^\n]+" do
      local change = (json.decode(line).rows or {})[1]
      if change then
        replayed = replayed + 1
        assert_document(DOCUMENTS[replayed], change.row.body)
      end
    end
    assert.equal(#DOCUMENTS, replayed)
  end)

  with_node("are shown as JSON in the dashboard #extra", function()
    local text = '{"a":[1.0,9223372036854775807,null,{},[]]}'
    post("command/put", { id = "last", body = json.decode(text) })
    local page <close> =
      browser.open(c.folder, ("http://127.0.0.1:%d/#/sql"):format(c.nodes.n1.http_port))
    page:sees("#declared", "tree")
    page:choose "tree"
    page:sees("#found", (text:gsub("%p", "%%%0")))
  end)

  with_node("are read and compared by the dry run of a deploy", function()
    for i = 1, #DOCUMENTS, 7 do
      post("command/read", { id = id_of(i) })
    end
    local migration = [[fsm.version = 2
      function fsm.migrate(state, _, ctx)
        local json = require "moonclave.json"
        for row in ctx.sql.range("docs.by_hash", "all") do
          assert(json.encode(row.body) == json.encode(ctx.sql.get("tree", { id = row.id }).body))
          if row.id == "d003" then row.body.n = { 1 } end
          ctx.sql.put("docs", row)
        end
        return state
      end]]
    local app = write_app(nil, nil, migration)
    local report = must("deploy", app, "--dry-run", "--show-calls", "--json")
    local found = json.decode(report).rows[1]
    assert.same({ 1, "docs.d003.body" }, { found.changed, found.first[1].path })
    assert.matches(":[1]}", found.first[1].after, 1, true)
  end)

  with_node("are the same after a salvage", function()
    must "purge" -- The rows must come from the damaged file, and not from the log.
    post("command/read", { id = "d001" })
    c:stop "n1"
    local data = c.nodes.n1.data
    pages.flip(data .. "/tables.db", pages.BYTES * 8) -- a page without rows
    expect.exit(0, cluster.moonclave("repair", "salvage", data, "--yes"))
    c:start()
    cluster.eventually("the node serves", function() return online("sql", "SELECT 1") == 0 end)
    assert_stored "docs"
    assert_stored "tree"
  end, { "--trailing-entries=0" })
end)

describe("an app with documents", function()
  local function run(command, more, ...)
    local new_folder <close> = shell.folder()
    folder = new_folder
    shell.must("mkdir '%s'", path "app")
    local code, text, problem = shell.moonclave { command, write_app(nil, nil, more), ... }
    assert.equal(0, code, text .. problem)
    return text
      .. problem
      .. select(2, shell.run("cat '%s'/.types/meta_declared.lua", path "app"))
  end

  it("passes `check` and `sim` with generated arguments", function()
    assert.not_matches("never done", run("check", nil, "--entries=200"))
    run("sim", nil, "--seeds=2", "--jobs=1")
  end)

  it("is not told to index a document", function()
    local select = [[fsm.sql.queries.find = "SELECT id FROM docs WHERE body ->> 'a' LIKE 'x'"]]
    assert.matches(
      "no index can have the list or map `body`",
      run("check", select, "--entries=0")
    )
  end)

  it("has their types in the annotations of its rows", function()
    local text = run("types", nil, "--language=lua")
    assert.matches("grid ((number)[])[]?\n", text, 1, true)
    assert.matches("body table<string, any>\n", text, 1, true)
  end)
end)
