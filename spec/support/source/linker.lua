-- What the linker sees: the symbols that the objects of src take from each other. A file is named
-- by the path of its source, such as "src/replicated/replica/app.c".
local shell = require "support.shell"

local linker = {}

local function sorted_keys(set)
  local list = {}
  for key in pairs(set) do
    list[#list + 1] = key
  end
  table.sort(list)
  return list
end

---Returns a list with a { from, to, symbol } for each symbol that a file in these folders takes
---from another. It reads only the objects of existing sources, because `build` may still have those
---of moved files.
function linker.references(build, folders)
  local sources = shell.must("find %s -name '*.c' -o -name '*.cpp' | sort", folders)
  local source_of = {}
  local objects = sources:gsub("(src/(%S+)%.%a+)\n", function(file, name)
    source_of[name] = file
    return name .. ".o "
  end)
  local defined_in, undefined, references = {}, {}, {}
  local symbols = shell.must("cd '%s' && nm -A -P -g %s", build, objects)
  for name, symbol, kind in symbols:gmatch "(%S+)%.o: (%S+) (%S)" do
    local file = source_of[name]
    if kind == "U" then
      undefined[#undefined + 1] = { from = file, symbol = symbol }
    else
      defined_in[symbol] = file
    end
  end
  for _, reference in ipairs(undefined) do
    reference.to = defined_in[reference.symbol]
    if reference.to then references[#references + 1] = reference end
  end
  return references
end

---Returns the sorted list of the C files in `folders`, of all files that they link to directly or
---not, and of the headers that any of those includes.
function linker.reach(build, folders)
  local uses, found = {}, {}
  for _, reference in ipairs(linker.references(build, "src")) do
    uses[reference.from] = uses[reference.from] or {}
    uses[reference.from][reference.to] = true
  end
  local function visit(file)
    if found[file] then return end
    found[file] = true
    for used in pairs(uses[file] or {}) do
      visit(used)
    end
    for header in shell.read(file):gmatch '\n#include "(.-)"' do
      visit("src/" .. header)
    end
  end
  for file in shell.must("find %s -name '*.c'", folders):gmatch "%S+" do
    visit(file)
  end
  return sorted_keys(found)
end

return linker
