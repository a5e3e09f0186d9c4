-- Lists the files of an app's folder that are not deployed, for `moonclave check` and `deploy`.
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"

local NAMED_MAX = 5 -- if more files of a folder are left out, they are only counted
local COPIED_MODULES = "lua_modules/share/lua/5.4/moonclave: this copy of the built-in modules is "
  .. "ignored. To pin them, move it to moonclave/, beside fsm.lua"

-- Moonclave's own rock has that folder too, but keeps the modules in a subfolder.
local function has_copied_modules(path)
  for _, file in ipairs { "fsm.lua", "runner/init.lua" } do
    local copy <close> = io.open(path .. "/lua_modules/share/lua/5.4/moonclave/" .. file)
    if copy then return true end
  end
  return false
end

local function summary_of(files, folder)
  table.sort(files)
  return #files > NAMED_MAX and ("%d files in %s/"):format(#files, folder)
    or table.concat(files, ", ")
end

---Returns a message that lists the files of the app's folder that are not deployed, or nil.
---Markdown, tests, tools and hidden files are not listed.
---@param path string  of the app
---@return string?
return function(path)
  local groups, list, in_c, copies, texts = {}, {}, {}, {}, {}
  local bundle, lines = fsm.bundle(path, true)
  for file in (bundle and lines or ""):gmatch "[^\n]+" do
    local top = file:match "^[^/]*"
    local of_tool = file == "lua"
      or file == "luarocks"
      or top == "lua_modules"
      or file:find "%.rockspec$"
      or file:find "^luacov%.%l+%.out$"
    local module = file:match "^lua_modules/lib/lua/5%.4/(.*)%.so$"
    -- The modules of Moonclave's own rock are for tests and tools.
    if module and not module:find "^moonclave/" then in_c[#in_c + 1] = module end
    if file:find "^public/" then
      copies[#copies + 1] = file
    elseif not file:find "%.md$" and not of_tool then
      collections.add_to(groups, top, file)
    end
  end

  for i, top in ipairs(names.of(groups)) do
    list[i] = summary_of(groups[top], top)
  end
  table.sort(in_c)

  texts[1] = list[1] and table.concat(list, ", ") .. ": only Lua files and public/ are deployed"
  texts[#texts + 1] = copies[1]
    and summary_of(copies, "public") .. ": backups and editors' copies are not served"
  texts[#texts + 1] = in_c[1]
    and table.concat(in_c, ", "):gsub("/", ".")
      .. ": modules in C are not deployed. "
      .. "fsm.lua cannot use them. For api.lua, install them on every node"
  texts[#texts + 1] = has_copied_modules(path) and COPIED_MODULES or nil
  return texts[1] and table.concat(texts, "; ")
end
