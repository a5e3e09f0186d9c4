-- The right answers to SELECTs, from the program sqlite3. It has the rows in tables without keys,
-- indexes or statistics, and all its optimizations are off. An answer is a text with a line for
-- each row. The values have no brackets or quotes, and letters outside ASCII only in lower case.
local data = require "support.workloads.selects.tables"
local shell = require "support.shell"

local M = {}

-- It is the system's program, even if the node has another library.
local PROGRAM = "env -u LD_LIBRARY_PATH sqlite3 -batch -bail -init /dev/null"

-- sqlite3 prints 21.0 as 20.999999999999999999.
local function rounded(float) return ("%.12g"):format(float) end

local function answer_of(rows, is_ordered)
  local lines = {}
  for line in rows:gsub("%d+%.%d+", rounded):gmatch "[^\n]+" do
    lines[#lines + 1] = line
  end
  if not is_ordered then table.sort(lines) end
  return table.concat(lines, "\n")
end

-- Sets the field `answer` of each statement { plain, is_ordered }.
function M.answer(tables, statements)
  local lines = { data.plain_sql(tables), "PRAGMA automatic_index = OFF;", ".mode quote" }
  table.insert(lines, ".testctrl optimizations 0xffffffff")
  for _, one in ipairs(statements) do
    table.insert(lines, one.plain:gsub("ignore_case", "NOCASE") .. ";\n.print END")
  end
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/script", table.concat(lines, "\n") .. "\n")

  -- From 3.42 on, .testctrl needs this option, which earlier releases reject.
  local option = shell.run("%s -unsafe-testing :memory: ''", PROGRAM) == 0 and "-unsafe-testing"
    or ""
  local output = shell.must("%s %s <'%s/script'", PROGRAM, option, folder.path)
  local next_rows = output:gmatch "(.-)END"
  for _, one in ipairs(statements) do
    one.answer = answer_of(assert(next_rows()), one.is_ordered)
  end
end

-- Turns a node's response to /v1/sql with `columns` into such an answer.
function M.from_json(body, is_ordered)
  local rows = body
    :match('"rows":%[(.*)%]}')
    :gsub("%],?", "\n")
    :gsub('[["]', { ["["] = "", ['"'] = "'" })
    :gsub("%l+", { null = "NULL", ["true"] = "1", ["false"] = "0" })
  return answer_of(rows, is_ordered)
end

-- Does the same for a declared query, whose rows are maps of these columns, without their NULLs.
function M.from_maps(body, columns)
  local function as_list(map)
    local values = {}
    for i, column in ipairs(columns) do
      values[i] = "null"
      map = map:gsub('"' .. column.name .. '":([^,}]+)', function(value)
        values[i] = value
        return ""
      end)
    end
    return "[" .. table.concat(values, ",") .. map:gsub("[{,}]", "") .. "]"
  end
  return M.from_json('"rows":' .. body:gsub("%b{}", as_list) .. "}")
end

return M
