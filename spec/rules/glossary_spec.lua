-- In the glossary of src/README.md, an answer is what a worker reports about a call of an action.
-- The verb may still be part of any name, as in `answer_error` and `is_answered`.
local shell = require "support.shell"

-- The files and folders whose identifiers may contain the noun.
local EXCEPTIONS = {
  "lua/moonclave/cli/command/deploy.lua", -- for the flag --same-answers
  "lua/moonclave/cli/command/inspect/replay.lua", -- for a field of the output of --json
  "lua/moonclave/cli/repl/functions/data.lua", -- for the option same_answers
  "lua/moonclave/modules/",
  "lua/moonclave/node/monitor/health.lua", -- for the public code no_answer
  "lua/moonclave/worker/attempts.lua",
  "lua/moonclave_client/worker.lua",
  "src/node/process/node.c",
  "src/node/server/http/routes.c",
}

-- The patterns of comments and strings, for a source from which escape sequences are removed.
local PROSE = {
  c = { "^/%*.-%*/()", '^".-"()', "^'.-'()" },
  lua = { "^%-%-[^\n]*()", "^%[%[.-%]%]()", "^%[=+%[.-%]=+%]()", '^".-"()', "^'.-'()" },
}

local function is_exception(path)
  for _, prefix in ipairs(EXCEPTIONS) do
    if path:sub(1, #prefix) == prefix then return true end
  end
  return false
end

local function is_noun(name)
  local words = "_" .. name:lower() .. "_"
  return words:find "_answers_" or words:find "_answer_$"
end

-- Returns the position after the comment or string that begins at `at`, or nil if none does.
local function skip_prose(source, at, language)
  for _, pattern in ipairs(PROSE[language]) do
    local after = source:match(pattern, at)
    if after then return after end
  end
end

-- Returns the first identifier that has the word "answers", or that ends with the word "answer".
local function find_noun(source, language)
  source = source:gsub("\\[\\\"']", "")
  local at = 1
  while at do
    local name = source:match("^[%w_]+", at)
    if name and is_noun(name) then return name end
    local after = name and at + #name or skip_prose(source, at, language) or at + 1
    at = source:find("[%w_/[\"'-]", after)
  end
end

describe("the noun 'answer'", function()
  it(
    "is in no identifier, except for a worker's answers: use a term of the glossary",
    function()
      local command = "grep -rli answer src lua --include='*.[ch]' --include='*.lua'"
      local found = {}
      for _, path in ipairs(shell.lines(shell.must(command))) do
        if not is_exception(path) then
          found[path] = find_noun(shell.read(path), path:find "%.lua$" and "lua" or "c")
        end
      end
      assert.same({}, found)
    end
  )

  it("is found in code, and not in comments, strings or verbs", function()
    assert.equal("row_answer", find_noun([[/* it's */ f('"', "\"", row_answer);]], "c"))
    assert.equal("ANSWERS_MAX", find_noun("-- it's\nlocal ANSWERS_MAX", "lua"))
    assert.is_nil(find_noun('answer_error(is_answered, "no answer"); /* an answer */', "c"))
    assert.is_nil(find_noun("f([[\nan answer]], 'answers') -- an answer", "lua"))
  end)
end)
