-- Imports again and again during a fault, from an export's lines and from CSV. It adds rows to one
-- table, and replaces those of another. An import that the fault has stopped is abandoned and
-- repeated. After each import that succeeds, the table must have exactly the expected rows.
local assert = require "luassert"
local cluster = require "support.cluster"
local json = require "moonclave_client.json"
local shell = require "support.shell"

local M = {}

local PAUSE_MS = 500
local CSV_LEVEL = 7 -- The releases that have this level read CSV, at any level of the cluster.

---Repeats an import of one table until it succeeds, or until its output matches `rejection`.
---Only one import may run at a time, because `--abandon` ends all.
---@param t table the testbed
---@param programs string[] those that may import
---@param import table the `table`, the `mode`, the file's `extension` and `text`, and `rejection`
---@return string? output of a rejected import
function M.send(t, programs, import)
  local path = ("%s/%s.%s"):format(t.cluster.folder, import.table, import.extension)
  local flags =
    { "--table=" .. import.table, "--mode=" .. import.mode, "--yes", "--timeout=10" }
  shell.write(path, import.text)
  return t:await("an import succeeds", function()
    local program = programs[math.random(#programs)]
    local code, text = t:run(program, "import", path, table.unpack(flags))
    if text:find "replace is ambiguous" then -- 1.2.0 takes it for an update.
      code, text =
        t:run(program, "import", path, flags[1], "--mode=update", table.unpack(flags, 3))
    end
    if code == 0 then return {} end
    if import.rejection and text:find(import.rejection) then return { rejection = text } end
    t:count "imports that failed, and were repeated"
    t:must(program, "import", "--abandon", "--yes", "--timeout=10")
    return false, text
  end).rejection
end

-- Returns the text of a file with these rows. The first line of an export empties the table.
local function encode(extension, name, rows)
  local is_csv = extension == "csv"
  local lines = { is_csv and "\u{FEFF}Text,ID\r" or ('{"table":"%s","rows":[]}'):format(name) }
  for i, row in ipairs(rows) do
    lines[i + 1] = is_csv and ('"%s",%d\r'):format(row.text:gsub('"', '""'), row.id)
      or json.encode({ table = name, row = row }, "")
  end
  return table.concat(lines, "\n") .. "\n"
end

-- Imports the rows that follow the id `after`, and returns them.
local function send_rows(t, programs, import, after, word)
  local rows = {}
  for i = 1, t.import_rows do
    rows[i] = { id = after + i, text = ('%s, "№ %d"'):format(word, after + i) }
  end
  import.text = encode(import.extension, import.table, rows)
  M.send(t, programs, import)
  t:count(("imports of .%s with --mode=%s"):format(import.extension, import.mode))
  return rows
end

local function add(t, programs, extension)
  local import = { table = "imported", extension = extension, mode = "missing" }
  t:count("rows added", #send_rows(t, programs, import, t.counts["rows added"] or 0, "row"))
  local total = t.counts["rows added"]
  assert.same({ { count = total, correct = total, last = total } }, t:call "query/imported")
end

-- Each import begins at the next id. An export deletes the rows before that id, and CSV keeps them.
local function replace(t, programs, extension)
  local import = { table = "replaced", extension = extension, mode = "replace" }
  local number, expected = t.replacements or 0, {}
  for _, row in ipairs(extension == "csv" and t.replaced or {}) do
    expected[#expected + 1] = row.id <= number and row or nil
  end
  local rows = send_rows(t, programs, import, number, "import " .. number)
  t.replacements, t.replaced = number + 1, table.move(rows, 1, #rows, #expected + 1, expected)
  assert.same(expected, t:call "query/replaced")
end

local function import(t, releases)
  local programs = { jsonl = {}, csv = {} }
  for _, release in ipairs(releases) do
    table.insert(programs.jsonl, release.program)
    if release.level >= CSV_LEVEL then table.insert(programs.csv, release.program) end
  end
  local extension = programs.csv[1] and math.random(2) == 1 and "csv" or "jsonl"
  local send = math.random(2) == 1 and add or replace
  send(t, programs[extension], extension)
end

---Calls `fault` while imports of the testbed's `import_rows` run, and returns its result. The first
---import is that of the testbed's `features`.
---@param t table the testbed
---@param releases { level: integer, program: string }[] those that may import
---@param fault fun(t: table, ...): any
---@param ... any the further arguments of `fault`
---@return any
function M.during(t, releases, fault, ...)
  local arguments, result = { ... }, nil
  cluster.with_clients(t.import_rows > 0 and 1 or 0, function(_, going)
    if t.features then t.features:import_large_row() end
    repeat
      import(t, releases)
      cluster.sleep(PAUSE_MS)
    until not going()
  end, function() result = fault(t, table.unpack(arguments)) end)
  return result
end

return M
