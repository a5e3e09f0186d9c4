-- Every SELECT in the guide and the examples, with the SQLite that the script `run` chooses.
local cluster = require "support.cluster"
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- A statement ends with the quotation or the block that it is in.
local STATEMENTS = {
  '"(SELECT [^"]*)"',
  "%[%[%s*(SELECT .-)%]%]",
  "```sql\n(SELECT .-)```",
  "> (SELECT [^;]*);",
}

-- Returns the statements of a page, except those for other programs, and outlines with "...".
local function statements_of(page)
  local text, list = shell.read(page):gsub("\\\n", ""):gsub("\n[$ ]*sqlite3 [^\n]*", ""), {}
  for _, pattern in ipairs(STATEMENTS) do
    for statement in text:gmatch(pattern) do
      if not statement:find "%.%.%." then table.insert(list, statement) end
    end
  end
  return list
end

-- Many pages do not declare their tables. Returns an app with the tables that a statement names, in
-- which each of its lowercase words is a column.
local function app_for(statement)
  local columns, lines = {}, { 'local fsm = require "moonclave.fsm" { version = 1 }' }
  for word in (statement .. " id sku body"):gmatch "%f[%w_]%l[%l_]*" do
    if word ~= "rank" and not word:find "_search$" then
      table.insert(columns, ("[%q] = 'string'"):format(word))
    end
  end
  local declare =
    "fsm.sql.tables.%s = { columns = { %s }, key = { 'id', 'sku' }, search = { 'body' } }"
  for name in statement:gmatch "FROM (%l+)" do
    table.insert(lines, declare:format(name, table.concat(columns, ", ")))
  end
  return table.concat(lines, "\n") .. "\nfunction fsm.commands.nothing() end return fsm"
end

-- Runs a statement with the value 1 for each parameter.
local function run(c, statement)
  local arguments = statement:find "%?" and { 1 } or {}
  for name in statement:gmatch ":([%l_]+)" do
    if name ~= "user" then arguments[name] = 1 end
  end
  local rows, err = c:sql(statement, arguments)
  -- A feed rejects the made-up cursor while it runs.
  assert(rows or err.code == "cursor_invalid", err and statement .. ": " .. err.message)
end

cluster.it("a node has SQLite 3.54.1, and its health report says that it has ICU", function()
  assert.equal("3.54.1", fsm.SQLITE)
  local c <close> = cluster.new { app = "examples/warehouse" }
  c:start()
  local address = c:address(c:leader())
  cluster.eventually("the note about ICU", function()
    local _, text = cluster.moonclave("health", "--addr", address)
    return text:find "^healthy.*has an SQLite with ICU", text
  end)
  for _, call in ipairs { "'a' REGEXP 'a'", "icu_load_collation('tr_TR', 'turkish')" } do
    local _, text = cluster.moonclave("sql", "--addr", address, "SELECT " .. call)
    assert.matches("not allowed", text)
  end
end)

describe("the SELECTs of the documents", function()
  local count = 0
  local pages = "README.md src/guide/*.md examples/*/*.md scripts/verify/sqlite/selects.md"
  for _, page in ipairs(shell.lines(shell.must("ls %s", pages))) do
    for _, statement in ipairs(statements_of(page)) do
      count = count + 1
      it(("run, in %s: %s"):format(page, (statement:gsub("%s+", " "))), function()
        local folder <close> = shell.folder()
        shell.write(folder.path .. "/fsm.lua", app_for(statement))
        local c <close> = sim.cluster { app = folder.path, nodes = 1, seed = 1 }
        run(c, statement)
      end)
    end
  end

  it("are found", function() assert.is_true(count >= 20, count) end)
end)

describe("the declared SELECTs and feeds of the examples", function()
  local count = 0
  for _, file in ipairs(shell.lines(shell.must "ls examples/*/fsm.lua")) do
    local app, machine = file:match "(.*)/", fsm.new()
    assert.equal("ok", (machine:restore_begin((fsm.bundle(app)))))
    for name, statement in pairs((machine:sql() or {}).queries or {}) do
      count = count + 1
      it(("run, in %s: %s"):format(app, name), function()
        local c <close> = sim.cluster { app = app, nodes = 1, seed = 1 }
        run(c, statement)
      end)
    end
  end

  it("are found", function() assert.is_true(count >= 6, count) end)
end)
