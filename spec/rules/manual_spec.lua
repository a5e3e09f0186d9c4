-- The guide stays short enough to read, and its generated pages agree with the program.
local generated = require "scripts.docs.support.generated"
local shell = require "support.shell"

local WORDS_MAX, PAGES_MAX = 55000, 32

it("the guide has at most 55,000 written words on 32 pages", function()
  local words, pages, is_generated = 0, 0, generated.pages()
  for _, path in ipairs(shell.lines(shell.must "ls src/guide/*.md")) do
    if not is_generated[path] then
      words, pages = words + select(2, shell.read(path):gsub("%S+", "")), pages + 1
    end
  end
  assert.is_true(pages > 1)
  assert(words <= WORDS_MAX, words .. " words: see CONTRIBUTING.md, Changing the guide")
  assert(pages <= PAGES_MAX, pages .. " pages: add the subject to the page of its topic")
end)

describe("a generated page of the guide", function()
  for path, text in pairs(generated.pages()) do
    it(path .. " is up to date, and says that it is generated", function()
      assert(text == shell.read(path), path .. " is old: run `make reference`")
      assert.matches("generated", text:match(("[^\n]*\n"):rep(5)))
    end)
  end
end)

it("no page of the guide loses text as HTML, or in a cell too many", function()
  for _, page in ipairs(shell.lines(shell.must "ls src/guide/*.md")) do
    local text = shell.read(page) .. "\n"
    assert(not require("moonclave.cmark").html(text):find "raw HTML omitted", page)
    for rows in text:gsub("```.-```", ""):gsub("\\|", ""):gmatch "\n\n(|.-|)\n\n" do
      local bars = rows:match("[^\n]*"):gsub("[^|]", "")
      for row in rows:gmatch "[^\n]+" do
        assert.equal(bars, (row:gsub("[^|]", "")), page .. ": " .. row)
      end
    end
  end
end)

it("the Lua fragments in the guide compile", function()
  local count = 0
  for _, page in ipairs(shell.lines(shell.must "ls src/guide/*.md")) do
    for block in shell.read(page):gmatch "```lua fragment\n(.-)```" do
      assert(load(block, "@" .. page))
      count = count + 1
    end
  end
  assert.is_true(count > 10)
end)
