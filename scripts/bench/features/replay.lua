-- The tools that apply the log again, beside the node that applied the same commands.
local kit = require "scripts.bench.support.kit"
local work = require "scripts.bench.features.work"

local ROWS = kit.shrunk(60000)
local applied = {} ---@type table<features.Site, number>

---@type features.Floor
local node =
  { name = "the node", work = function(site, _, count) return applied[site] * count end }

---@type features.Section
return {
  prepare = function(site)
    applied[site] = site:time(function()
      for first = 1, ROWS, 100 do
        site:command("scatter", { count = math.min(100, ROWS - first + 1) })
      end
      work.flush(site)
    end)
  end,
  {
    "inspect replay, %s rows",
    sizes = { 60000 },
    count = 1,
    work = work.each(function(site) site:tool("inspect", "replay") end),
    floor = node,
  },
  {
    "upgrade check, %s rows",
    sizes = { 60000 },
    count = 1,
    work = work.each(function(site) site:tool("upgrade", "check") end),
    floor = node,
  },
}
