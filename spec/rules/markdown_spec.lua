-- Every file, heading, command and flag that the Markdown files refer to must exist.
local commands = require "moonclave.cli.command"
local shell = require "support.shell"
local uv = require "luv"

local PAGES = shell.lines(
  shell.must "find *.md examples lua scripts spec src -name '*.md' ! -path '*/node_modules/*'"
)

local function prose(page) return (shell.read(page):gsub("```.-```", "")) end

local function has_heading(page, anchor)
  for title in ("\n" .. prose(page)):gmatch "\n#+ ([^\n]+)" do
    if title:lower():gsub("[^%w _-]", ""):gsub(" ", "-") == anchor then return true end
  end
end

local function has_flag(command, flag)
  for _, row in ipairs(command.flags or {}) do
    if row[1]:gsub("_", "-") == flag then return true end
  end
  for _, row in ipairs(command.settings and require "moonclave.program".settings() or {}) do
    if row.name:gsub("_", "-") == flag then return true end
  end
  return flag == "help"
end

-- Checks each "`moonclave COMMAND --flags" in a text, and adds what does not exist to `wrong`.
-- Returns their number.
local function check_commands(file, text, wrong)
  local count = 0
  for name, rest in
    text:gsub("(`moonclave %l+)\n(%l)", "%1 %2"):gmatch "`moonclave%s(%l+)([^`\n#|&;]*)"
  do
    -- A node starts `moonclave worker` by itself, so the command is not in the table.
    local command = name == "worker" and {} or commands.load(name)
    local subcommand = command and command.subcommands and rest:match "^ (%l[%l-]*)"
    if subcommand then
      name = name .. " " .. subcommand
      command = commands.load(name)
    end
    if not command then wrong[#wrong + 1] = ("%s: %s"):format(file, name) end
    for flag in rest:gmatch " %-%-([%w-]+)" do
      if not has_flag(command or {}, flag) then
        wrong[#wrong + 1] = ("%s: %s --%s"):format(file, name, flag)
      end
    end
    count = count + 1
  end
  return count
end

describe("the messages, help texts and comments in the source", function()
  it("name commands and flags that the program has", function()
    local wrong, count = {}, 0
    local files = shell.must(
      "find src lua examples -type f | grep -E '[.]([ch]|lua|js)$' | grep -v node_modules"
    )
    for _, file in ipairs(shell.lines(files)) do
      -- Join strings that continue on the next line.
      local text = shell
        .read(file)
        :gsub('"%s*\n%s*"', "")
        :gsub('"%s*%.%.%s*"', "")
        -- Join comments and examples that continue on the next line.
        :gsub(
          "\n %* ",
          "\n"
        )
        :gsub("\n *%-%- ", "\n")
        :gsub("\\\n", "")
      if file:find "^lua/moonclave/cli/" then
        -- %s and $program stand for the program's name as it was called
        text = text
          :gsub("\n  moonclave ", "`moonclave ")
          :gsub("%$program", "`moonclave")
          :gsub("`%%s (%l)", "`moonclave %1")
          :gsub('step%("%%s (%l[^"(]*)', "`moonclave %1`")
      end
      count = count + check_commands(file, text, wrong)
    end
    assert.equal("", table.concat(wrong, "\n"))
    assert.is_true(count > 100)
  end)
end)

describe("the Markdown files", function()
  it("link to files and headings that exist", function()
    local wrong, count = {}, 0
    for _, page in ipairs(PAGES) do
      for file, anchor in prose(page):gsub("`[^`]*`", ""):gmatch "%]%(([^):#]*)#?([^):]*)%)" do
        local target = file == "" and page or page:gsub("[^/]*$", "") .. file
        if not uv.fs_stat(target) or anchor ~= "" and not has_heading(target, anchor) then
          wrong[#wrong + 1] = ("%s: %s#%s"):format(page, file, anchor)
        end
        count = count + 1
      end
    end
    assert.equal("", table.concat(wrong, "\n"))
    assert.is_true(count > 100)
  end)

  it("name commands and flags that the program has", function()
    local wrong, count = {}, 0
    for _, page in ipairs(PAGES) do
      local text = shell
        .read(page)
        :gsub("\\\n", "")
        :gsub("[$\n] ?moonclave", "`moonclave")
        :gsub("build/moon", "`moon")
      count = count + check_commands(page, text, wrong)
    end
    assert.equal("", table.concat(wrong, "\n"))
    assert.is_true(count > 100)
  end)
end)

describe("the guide's reading path", function()
  local section = shell.read "src/guide/README.md":match "\n## Start here\n(.-)\n## "
  local paths = {}
  for path in section:gmatch "\n%d+%. [^\n]-%]%((.-)%)" do
    paths[#paths + 1] = "src/guide/" .. path
  end

  it("has at most 10,000 words", function()
    local text = section
    for _, path in ipairs(paths) do
      text = text .. "\n" .. shell.read(path)
    end
    local _, words = text:gsub("%S+", "")
    assert.is_true(#paths > 1)
    assert(words <= 10000, ("the path has %d words"):format(words))
  end)

  it("leads from each page to the next", function()
    for i = 2, #paths do
      local steps = shell.read(paths[i - 1]):match "\n## Next steps\n.*" or ""
      local first_link = steps:match "([%l-]+%.md)%)"
      assert.equal(paths[i]:match "[^/]+$", first_link, paths[i - 1])
    end
  end)
end)
