-- The page on the limits, from LIMITS_TABLE and from constants that have a comment for the guide.
local c_docs = require "support.source.c_docs"
local markdown = require "scripts.docs.support.markdown"

local INTRODUCTION = [[
# Limits

This page is generated from the program's table of limits, which keep a node from running out of
memory or disk space. `limits` in `GET /v1/status`, and the metrics `moonclave_limit_used` and
`moonclave_limit_max`, show how close a node is to each. You can raise a limit without a restart.

## Limits of a node or cluster

At 80% of one of these limits, `moonclave health` and the dashboard warn you and say what to change,
and the alert `LimitNear` fires. One client may use only
[its share](capacity.md#how-clients-share-a-cluster).]]

local PER_REQUEST = [[
## Limits on a single request

These apply to each command or query separately, and never affect `moonclave health`.]]

local UNTRACKED = [[
## Limits without a warning

You only notice these limits when something is rejected. The same holds for the limits of
[SQL tables](sql.md), and for the [settings](settings.md) `http_header_bytes_max` and
`http_body_bytes_max`.]]

local CONSTANTS = {
  "src/replicated/vm/bundle.h",
  "src/replicated/codecs/json.h",
  "src/node/server/client_memory.c",
  "src/node/server/subscribers.c",
}

local function tracked(is_per_request)
  local rows = {}
  local pattern = 'X%([%u_]+, +"([%l_]+)", +(%u+), +%u+, "(.-)"[^\n]*, "?([%a_]+)"?%)'
  for _, row in ipairs(c_docs.rows("src/base/limits.h", pattern)) do
    local name, scope, counts, setting = table.unpack(row)
    if (scope == "REQUEST") == is_per_request then
      local text = assert(row.text, name .. " has no comment")
      setting = setting == "NULL" and "None" or "`" .. setting .. "`"
      table.insert(
        rows,
        { "`" .. name .. "`", setting, counts:gsub("^%l", string.upper), text }
      )
    end
  end
  return markdown.table({ "Limit", "Setting", "Applies to", "Details" }, rows)
end

local function constants()
  local rows = {}
  for _, path in ipairs(CONSTANTS) do
    for _, row in ipairs(c_docs.rows(path, "#define [%u_]+ +([^\n]+)")) do
      if row.text then
        table.insert(rows, { row.text, tostring(load("return " .. row[1])()) })
      end
    end
  end
  return markdown.table({ "Applies to", "Limit" }, rows)
end

---@return string
return function()
  return markdown.page {
    INTRODUCTION,
    tracked(false),
    PER_REQUEST,
    tracked(true),
    UNTRACKED,
    constants(),
  }
end
