-- The page on health problems, from the table of remedies.
local collections = require "moonclave.base.collections"
local markdown = require "scripts.docs.support.markdown"
local remedies = require "moonclave.node.monitor.remedies"

local INTRODUCTION = [[
This page is generated from the remedies that [`moonclave health`](monitoring.md#health) names. Go
to the section of the remedy, and take the details, such as the node, from the problem's text.

Each problem also has a code. The codes are unstable, so scripts and alert rules should match the
state or the remedy instead. A few codes have several causes, and their remedy follows the cause.
`MODULE` stands for the name that your app gave a shipped module, as in `flows.suspended`. All other
codes that an app or a module reports have the remedy `fix_app`.]]

---Returns the paragraph that lists the codes of a remedy.
---@param remedy table
---@return string
local function list_codes(remedy)
  local codes, module_codes = {}, remedy.module_codes or {}
  for code in remedy.codes:gmatch "%S+" do
    table.insert(codes, "`" .. code .. "`")
  end
  table.sort(codes)
  for _, code in ipairs(collections.keys(module_codes)) do
    local owners = module_codes[code]:gsub(" ", ", ")
    table.insert(codes, ("`MODULE.%s` (%s)"):format(code, owners))
  end
  return "Codes: " .. table.concat(codes, ", ") .. "."
end

---@return string
return function()
  local blocks = { "# Health problems and their remedies", INTRODUCTION }
  for _, remedy in ipairs(remedies.LIST) do
    local heading = "## " .. remedy.name
    collections.append(blocks, { heading, remedy.advice, remedy.steps, list_codes(remedy) })
  end
  return markdown.page(blocks)
end
