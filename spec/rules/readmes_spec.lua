-- The READMEs outside the guide stay short enough to read. A word is any run of characters without
-- white space, also in tables and code.
local shell = require "support.shell"
local uv = require "luv"

local WORDS_MAX = 35000

local TOO_LONG = [[
the READMEs have %d words, but may have at most %d. Delete whole sentences that repeat the
header of a file, and describe a single file in its header. Do not compress the prose.]]

describe("the READMEs outside the guide", function()
  if not uv.fs_stat ".git" then return pending "this tree is not a clone" end

  it("have at most 35,000 words in all", function()
    local paths =
      shell.lines(shell.must "git ls-files -- README.md '*/README.md' ':!src/guide'")
    local words = 0
    for _, path in ipairs(paths) do
      -- Git still lists a deleted file until the deletion is staged.
      local text = uv.fs_stat(path) and shell.read(path) or ""
      words = words + select(2, text:gsub("%S+", ""))
    end

    assert.is_true(#paths > 1)
    assert(words <= WORDS_MAX, TOO_LONG:format(words, WORDS_MAX))
  end)
end)
