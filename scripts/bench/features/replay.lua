-- The tools that apply the log again, beside the node that applied the same commands. Each command
-- looks up and writes 100 rows with random keys. A site's log only grows, so the sizes ascend.
local work = require "scripts.bench.features.work"

local ROWS_PER_COMMAND = 100
local logs = {} ---@type table<features.Site, { rows: integer, commands: integer, seconds: number }>

---Extends the site's log to `size` rows, and adds the node's time to the log's.
---@type fun(site: features.Site, size: integer)
local function fill(site, size)
  local log = logs[site] or { rows = 0, commands = 0, seconds = 0 }
  logs[site] = log
  if log.rows == size then return end
  log.seconds = log.seconds
    + site:time(function()
      while log.rows < size do
        local count = math.min(ROWS_PER_COMMAND, size - log.rows)
        site:command("scatter", { count = count })
        log.rows, log.commands = log.rows + count, log.commands + 1
      end
      work.flush(site)
    end)
end

---@type features.Floor
local node = {
  name = "the node",
  work = function(site, size, count)
    fill(site, size)
    return logs[site].seconds * count
  end,
}

-- Each tool must have replayed the whole log, or a snapshot would favour one of the programs.
---@type [string, fun(site: features.Site, size: integer)][]
local TOOLS = {
  {
    "inspect replay --last 1, %s rows",
    function(site) assert(site:tool("inspect", "replay", "--last=1"):find "from the start") end,
  },
  {
    "inspect replay, printing %s rows",
    function(site, size)
      work.same(work.occurrences(site:tool("inspect", "replay"), "sql: put pairs"), size)
    end,
  },
  {
    "upgrade check, %s rows",
    function(site)
      local commands =
        site:tool("upgrade", "check"):match "entries 1 to %d+, with (%d+) command"
      assert(tonumber(commands) >= logs[site].commands)
    end,
  },
}

local section = {} ---@type features.Section
for _, size in ipairs { 20000, 60000 } do
  for _, tool in ipairs(TOOLS) do
    local measured = work.each(tool[2], fill)
    table.insert(
      section,
      { tool[1], sizes = { size }, count = 1, work = measured, floor = node }
    )
  end
end
return section
