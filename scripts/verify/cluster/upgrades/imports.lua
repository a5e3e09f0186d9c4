-- Imports new rows again and again during a fault. An import that the fault has stopped is
-- abandoned and repeated. After each import that succeeds, the table must have exactly all rows.
local cluster = require "support.cluster"
local shell = require "support.shell"

local PAUSE_MS = 500
local ROW = '{"table":"imported","row":{"id":%d,"text":"row %d"}}\n'

local function import(t, programs)
  local path, lines, before =
    t.cluster.folder .. "/rows.jsonl", {}, t.counts["rows imported"] or 0
  for i = 1, t.import_rows do
    lines[i] = ROW:format(before + i, before + i)
  end
  shell.write(path, table.concat(lines))

  t:await("an import succeeds", function()
    local program = programs[math.random(#programs)]
    local code, text = t:run(program, "import", path, "--mode=missing", "--yes", "--timeout=10")
    if code == 0 then return true end
    t:count "imports that failed, and were repeated"
    t:must(program, "import", "--abandon", "--yes", "--timeout=10")
    return false, text
  end)
  t:count("rows imported", #lines)
  local found = t:call("query/imported")[1].count
  assert(
    found == before + #lines,
    ("%d of %d imported rows exist"):format(found, before + #lines)
  )
end

---Calls `fault` while imports of the testbed's `import_rows` run, and returns its result.
---@param t table the testbed
---@param programs string[] those that may import
---@param fault fun(t: table, ...): any
---@param ... any the further arguments of `fault`
---@return any
return function(t, programs, fault, ...)
  local arguments, result = { ... }, nil
  cluster.with_clients(t.import_rows > 0 and 1 or 0, function(_, going)
    while going() do
      import(t, programs)
      cluster.sleep(PAUSE_MS)
    end
  end, function() result = fault(t, table.unpack(arguments)) end)
  return result
end
