-- The machine remembers the values of recent documents. Release 1.1.0 parses a document each time,
-- so it shows what a node without those values gets.
local depth = require "support.depth"
local edits = require "search.script.document_edits"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local old
for _, release in ipairs(releases.list()) do
  if release.version == "1.1.0" then old = release end
end
local it_with_release = programs.has_commit(old.commit) and it or pending

local function lines_of_release(seed)
  local cpath = shell.quote(programs.machine_of_commit(old.commit))
  local play = ('require("search.script.document_edits").play(%d)'):format(seed)
  local code = ('print(table.concat(%s, "\\n"))'):format(play)
  return shell.lines(shell.must("LUA_CPATH=%s lua5.4 -e '%s'", cpath, code))
end

describe("commands that edit and read documents", function()
  it_with_release(
    "have the same results, errors, steps and hashes as in release 1.1.0",
    function()
      depth.each_seed(depth(4, 100), function(seed)
        local wanted, found, successes = lines_of_release(seed), edits.play(seed), 0
        assert.equal(#wanted, #found)
        for number, line in ipairs(wanted) do
          assert.equal(line, found[number])
          if line:find "^ok" then successes = successes + 1 end
        end
        assert.is_true(successes > 50 and successes < #wanted)
      end)
    end
  )
end)
