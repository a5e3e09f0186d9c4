-- The page on events, from the table in src/node/host/event.h.
local markdown = require "scripts.docs.support.markdown"
local shell = require "support.shell"

local INTRODUCTION = [[
This page is generated from the types of [events that a node reports](monitoring.md#events). Every
event has the fields `id`, `time_ms` (the wall-clock time), `node`, `type` and `data`. The ids count
up from 1 each time the node starts, and a node keeps its last 1,024 events (`events_max`). Clients
without the role `operate` see a placeholder instead of sensitive details. An app can react to
events with the unstable [`api.on_event`](lua-api.md#moonclaveapi).]]

local ROW = '\n +X%([%u_]+, +"([%l_]+)", +"([^\n]*): {([^\n]*)}"%)'

---@return string
return function()
  local rows = {}
  for name, text, fields in shell.read("src/node/host/event.h"):gmatch(ROW) do
    local data = fields == "" and "None" or fields:gsub("[%l_]+", "`%0`")
    table.insert(rows, { "`" .. name .. "`", data, text:gsub("^%l", string.upper) .. "." })
  end
  assert(#rows == #require("moonclave.program").event_types(), "event.h has a malformed row")
  local head = { "Type", "Data", "Description" }
  return markdown.page { "# Event types", INTRODUCTION, markdown.table(head, rows) }
end
