-- The page on the test kit, from the annotations of `moonclave.sim` and its cluster.
local collections = require "moonclave.base.collections"
local markdown = require "scripts.docs.support.markdown"
local reference = require "moonclave.cli.docs.reference"
local shell = require "support.shell"

local HEAD = [[
# The test kit

This page is generated from the annotations of the Lua module `moonclave.sim`.
[Test an app](testing.md) shows how to use it. A `?` after a name or type means that the value is
optional or can be nil. Any release may change a name whose description begins with "Unstable.".]]

local SECTION = "\n%-%- %-%-%-%- ([^\n]*) %-%-%-%-\n"

-- Returns a chapter { title, source } for the module, and for each section of cluster.lua. The
-- functions of that file's own table `M` are private.
local function chapters()
  local module = shell.read("lua/moonclave/sim.lua"):gsub("%f[%w]M%.", "sim.")
  local cluster = shell.read("lua/moonclave/kit/sim/cluster.lua"):gsub("%f[%w]M%.", "M._")
  local list = { { "The module", module } }
  local marked = "\0the cluster\0" .. cluster:gsub(SECTION, "\0%1\0")
  for title, source in marked:gmatch "\0([^\0]*)\0([^\0]*)" do
    table.insert(list, { title:gsub("^%l", string.upper), source })
  end
  return list
end

---@return string
return function()
  local blocks, is_here = { HEAD }, {}
  for _, chapter in ipairs(chapters()) do
    local stable, unstable = {}, {}
    for _, entry in ipairs(reference.entries(chapter[2])) do
      is_here[entry.name:gsub("[.:]", "")] = true
      table.insert(entry.text:find "^Unstable%." and unstable or stable, entry)
    end
    reference.add_chapter(blocks, "## " .. chapter[1], collections.append(stable, unstable))
  end

  local function link_elsewhere(anchor)
    return not is_here[anchor] and ("](lua-api.md#%s)"):format(anchor)
  end
  return (markdown.page(blocks):gsub("%]%(#(.-)%)", link_elsewhere))
end
