-- Explains that an app is too large to be deployed. Rocks that seem unused are never left out
-- instead, because `require` can compute a name.
local bytes = require "moonclave.base.format".bytes
local config = require "moonclave.cli.shell.config"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"
local program = require "moonclave.program"

local M = {}

local SETTING = "entry_bytes_max"
local OTHER_FIELDS_BYTES = 256 -- the space for a deploy's fields besides the bundle
local PARTS_SHOWN = 3

local function bytes_max(options)
  local given = (options.settings or {})[SETTING]
    or options.config and config.read(options.config)[SETTING]
  local value = given and program.setting(SETTING, tostring(math.tointeger(given) or given))
  for _, row in ipairs(program.settings()) do
    if row.name == SETTING then return value or row.initial end
  end
end

---Returns a text with the app's size, its largest rocks, folders or files, and how to shrink it.
function M.describe(bundle)
  local sizes, largest = {}, {}
  for path, text in pairs((fsm.files(bundle))) do
    local part = path:match "^lua_modules/share/lua/5%.4/[^/]+" or path:match "^[^/]*"
    sizes[part] = (sizes[part] or 0) + #text
  end
  local parts = names.of(sizes)
  table.sort(parts, function(a, b) return sizes[a] > sizes[b] end)
  for i = 1, math.min(#parts, PARTS_SHOWN) do
    largest[i] = ("%s (%s)"):format(parts[i], bytes(sizes[parts[i]]))
  end
  return (
    "the app has %s, and its largest parts are %s. All rocks in lua_modules are deployed, so "
    .. "keep development tools and large data outside the app's folder"
  ):format(bytes(#bundle), table.concat(largest, ", "))
end

---Returns why nodes would reject a deploy of the bundle, or nil if it fits. `options` are a
---command's flags, whose optional `settings` and `config` describe the nodes.
function M.problem(bundle, options)
  local max = bytes_max(options)
  if #bundle + OTHER_FIELDS_BYTES <= max then return nil end
  return ("a deploy is limited to %s, but %s, or raise %s in the nodes' --config"):format(
    bytes(max),
    M.describe(bundle),
    SETTING
  )
end

return M
