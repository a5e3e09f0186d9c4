-- Random commands with many range deletes, nested rollbacks and reads by index, against the state
-- machine of release 1.0.0, which tests each unwritten deletion in turn.
local depth = require "support.depth"
local new_node = require "search.script.rows_model.node"
local programs = require "support.compatibility.upgrades.programs"
local ranges = require "search.script.rows_model.ranges"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local old = releases.list()[2]
local it_with_release = programs.has_commit(old.commit) and it or pending

local function lines_of_release(seed)
  local cpath = shell.quote(programs.machine_of_commit(old.commit))
  local code = ('require("search.script.rows_model.ranges").print(%d)'):format(seed)
  return shell.lines(shell.must("LUA_CPATH=%s lua5.4 -e '%s'", cpath, code))
end

-- Returns the text around the first difference of two lines, because they are long.
local function difference(wanted, found)
  local at = 1
  while wanted:byte(at) == found:byte(at) do
    at = at + 1
  end
  local from, to = math.max(at - 100, 1), at + 100
  return ("expected\n%s\ngot\n%s"):format(wanted:sub(from, to), found:sub(from, to))
end

local function play(seed, counts)
  local wanted, folder <close> = lines_of_release(seed), shell.folder()
  local machine, bodies = ranges.draw(seed)
  local node <close> = new_node(folder.path, machine, counts)
  for number = 1, #bodies do
    node.pace = 1 << seed % 4 * 4 -- The file is written at once, or almost never.
    node:apply(function()
      local found = ranges.apply(machine, bodies, number)
      if found ~= wanted[number] then
        error(("command %d: %s"):format(number, difference(wanted[number], found)), 0)
      end
    end)
    if number == 3 then node:write(node.applied) end
  end
end

describe("random commands with range deletes", function()
  it_with_release("have the same results, steps and hashes as in release 1.0.0", function()
    assert.equal("1.0.0", old.version)
    local counts = {}
    depth.each_seed(depth(4, 100), function(seed) play(seed, counts) end)
    if depth.is_replay then return end
    for _, what in ipairs { "lookups", "overtaken", "interrupted" } do
      assert.is_true((counts[what] or 0) > 0, what)
    end
  end)
end)
