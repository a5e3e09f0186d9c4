-- Collects the tests of known bugs ("stories") from the files of this folder. bugs_spec.lua runs
-- them, and mutants_spec.lua runs them again with a check disabled. A story is { number =, title =,
-- mutants =, run = }. `number` is the bug's position in the list in bugs_spec.lua, or nil for an
-- unnumbered rule. `mutants` names the mutants of scripts/verify/mutants/named.lua that must make
-- the story fail. No title may be contained in another, because titles are used as filters.
--
-- A file of stories returns function(bug), which calls bug(number, title, mutants, run) for each.
-- If the check is in the host or the store, the story uses that layer instead of the core.
local FILES = {
  "replication",
  "reads",
  "elections",
  "membership",
  "transfer",
  "snapshots",
  "disks",
  "host",
  "store",
}

local M = { stories = {} }

-- Returns the stories of one bug, in order. Number 0 returns the unnumbered stories.
function M.of(number)
  local found = {}
  for _, story in ipairs(M.stories) do
    if (story.number or 0) == number then found[#found + 1] = story end
  end
  return found
end

-- Returns the title of a story's test, with its number: "24. a follower ...".
function M.name(story) return (story.number and story.number .. ". " or "") .. story.title end

for _, file in ipairs(FILES) do
  require("unit.raft.bugs." .. file)(
    function(number, title, mutants, run)
      M.stories[#M.stories + 1] =
        { number = number, title = title, mutants = mutants, run = run }
    end
  )
end

return M
