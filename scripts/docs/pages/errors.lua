-- The page on the error codes, from ERROR_TABLE.
local c_docs = require "support.source.c_docs"
local markdown = require "scripts.docs.support.markdown"

local INTRODUCTION = [[
# Error codes

This page is generated from the program's table of errors. Apps, [SQL tables](sql.md) and
[imports](data.md) reject commands with further codes. [The HTTP interface](http.md#errors) explains
how to handle an error.

## Errors by HTTP status

The column Applied says whether the request that received the error can have taken effect. It says
nothing about earlier attempts to send the same command.]]

local APPLIED = { DEFINITE = "no", UNKNOWN = "maybe" }

---@return string
return function()
  local rows = {}
  local pattern = 'X%([%u_]+, +%d+, "([%l_]+)", +([45]%d%d), (%u+)'
  for _, row in ipairs(c_docs.rows("src/base/error.h", pattern)) do
    local code, status, outcome = table.unpack(row)
    local text = assert(row.text, code .. " has no comment")
    table.insert(rows, { status, "`" .. code .. "`", APPLIED[outcome], text })
  end
  table.sort(rows, function(a, b) return a[1] .. a[2] < b[1] .. b[2] end)
  return markdown.page {
    INTRODUCTION,
    markdown.table({ "Status", "Code", "Applied", "Description" }, rows),
  }
end
