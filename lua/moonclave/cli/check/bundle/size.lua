-- Explains that an app is too large to be deployed. Rocks that seem unused are never left out
-- instead, because `require` can compute a name. Also finds routes that allow too large a body.
local bytes = require "moonclave.base.format".bytes
local config = require "moonclave.cli.shell.config"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"
local program = require "moonclave.program"

local M = {}

local SETTING = "entry_bytes_max"
local OTHER_FIELDS_BYTES = 256 -- the space for a deploy's fields besides the bundle
local PARTS_SHOWN = 3

-- The settings that a route's limits.body_bytes does not replace, each with its effect.
local BODY_LIMITS = {
  { SETTING, "a command", "store a large body in pieces or outside the cluster" },
  { "http_body_bytes_max", "a request", "lower body_bytes" },
}

local function setting_of(options, name)
  local given = (options.settings or {})[name]
    or options.config and config.read(options.config)[name]
  local value = given and program.setting(name, tostring(math.tointeger(given) or given))
  for _, row in ipairs(program.settings()) do
    if row.name == name then return value or row.initial end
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
  local max = setting_of(options, SETTING)
  if #bundle + OTHER_FIELDS_BYTES <= max then return nil end
  return ("a deploy is limited to %s, but %s, or raise %s in the nodes' --config"):format(
    bytes(max),
    M.describe(bundle),
    SETTING
  )
end

---Adds a note for each route whose limits.body_bytes exceeds a setting of the nodes. The route may
---still be right, because its handler need not put the body into a command.
---@param api table  the report of worker/load.lua
---@param options table  as for M.problem
function M.check_bodies(api, options, findings)
  local text = "%s allows a body of %d bytes, but %s of more than %d bytes gets status 413: "
    .. "%s, or raise %s in the nodes' --config"
  for _, pattern in ipairs(names.of(api.limits or {})) do
    local allowed, file, line =
      api.limits[pattern].body_bytes, table.unpack(api.routes[pattern])
    for _, limit in ipairs(allowed and BODY_LIMITS or {}) do
      local name, what, advice = table.unpack(limit)
      local max = setting_of(options, name)
      local note = { file = file, line = line, rule = "body", note = true }
      note.text = text:format(pattern, allowed, what, max, advice, name)
      if allowed > max then table.insert(findings, note) end
    end
  end
end

return M
