-- Makes an app's folder .types, from which lua-language-server learns Moonclave's functions and the
-- app's declarations. That folder is hidden, so it is not a part of the deployed app.
local calls = require "moonclave.cli.types.calls"
local fail = require "moonclave.base.errors".fail
local lua = require "moonclave.cli.types.lua"
local names = require "moonclave.base.names"
local program = require "moonclave.program"

local M = {}

-- Only the program has moonclave.library, and a stock Lua must be able to load this file too.
local function read_embedded(path) return require "moonclave.library".read(path) end

-- The annotations of these modules are copied.
local ANNOTATED = {
  "kit.meta.api",
  "kit.meta.app",
  "kit.meta.cluster",
  "kit.meta.crypto",
  "kit.meta.editor",
  "kit.meta.fsm",
  "kit.meta.http",
  "kit.meta.jwt",
  "kit.meta.policy",
  "kit.meta.pure",
  "kit.meta.sim",
  "kit.meta.types",
  "modules.leases.meta",
  "modules.timezones.meta",
  "modules.workflows.meta",
  "sim",
  "kit.sim.app",
  "kit.sim.cluster",
  "kit.sim.random",
  "kit.linearizable.model",
}

-- The language server needs a file for each name that `require` gets. The annotations of these
-- modules only declare a class of the same name.
local CLASSES = { "base64", "json", "leases", "sha256", "timezones", "types", "workflows" }
local CLASS = "---@meta moonclave.$\n\n---@class moonclave.$\nlocal M = {}\n\nreturn M\n"

-- Returns a module without its code: the annotations, and the tables and functions that they
-- describe.
local function declarations(module, text)
  if text:find "^%-%-%-@meta" then return text end
  local parts = { ("---@meta moonclave.%s\nlocal M = {}"):format(module) }
  local notes = ""
  for line in text:gmatch "(.-)\n" do
    if line:find "^%-%-%-" then
      notes = notes .. line .. "\n"
    elseif notes ~= "" then
      local head = line:match "^function [%w_.:]+%b()"
      local code = head and head .. " end" or line:match "^local [%w_]+ = {}" or line:match "^$"
      parts[#parts + 1], notes = code and notes .. code, ""
    end
  end
  return table.concat(parts, "\n\n") .. "\n\nreturn M\n"
end

---Returns the text of each file, by its path within the app. `app` is as for calls.load.
function M.files(app)
  local files = { [".types/meta_declared.lua"] = lua.source((calls.load(app))) }
  for _, module in ipairs(ANNOTATED) do
    local text = read_embedded(("moonclave/%s.lua"):format(module:gsub("%.", "/")))
    local name =
      module:gsub("^modules%.(%a+)%.meta$", "meta.%1"):gsub("^kit%.", ""):gsub("%.", "_")
    files[".types/" .. name .. ".lua"] = declarations(module, text)
  end
  for _, name in ipairs(CLASSES) do
    files[".types/module_" .. name .. ".lua"] = CLASS:gsub("%$", name)
  end
  return files
end

local function check(path, done, why)
  return done or fail("io_error", "%s cannot be written: %s", path, why:match ":? ?([^:]+)$")
end

---Writes those files into the app's folder `path`, and adds .luarc.json if the app has no such
---settings. Raises { code, message } on failure, and changes nothing if the app does not load.
function M.write(path)
  local files = M.files(path)
  if not program.folder(path) then
    local text = "%s is a file, but --language lua needs the app's folder: "
      .. "name a folder that has this file as its fsm.lua"
    fail("usage", text, path)
  end
  local settings <close> = io.open(path .. "/.luarc.json") or io.open(path .. "/.luarc.jsonc")
  if not settings then files[".luarc.json"] = read_embedded "src/template/luarc.txt" end
  local made, why, number = program.make_folder(path .. "/.types")
  check(path .. "/.types", made or number == program.EEXIST, why)
  for _, name in ipairs(names.of(files)) do
    local target = path .. "/" .. name
    local file <close> = check(target, io.open(target, "wb"))
    check(target, file:write(files[name]))
    check(target, file:flush())
  end
end

return M
