-- The topics of the guide, their sections, and the search in them. A topic is the file
-- src/guide/PART/TOPIC.md, and its name is unique among all parts. The guide's README.md
-- lists the topics in the order of reading.
local collections = require "moonclave.base.collections"
local markdown = require "moonclave.cli.docs.markdown"

local M = {}

-- Only the program has the guide. In another Lua interpreter there are no topics.
local function read_file(path)
  local there, library = pcall(require, "moonclave.library")
  return there and library.read("src/guide/" .. path) or nil
end

local listed

-- Returns { name, title, path, part, group } for each topic. `part` and `group` are the headings
-- above it in the table of contents. The list also has each topic under its name.
function M.topics()
  if listed then return listed end
  listed = {}
  local part, group
  for line in (read_file "README.md" or ""):gmatch "[^\n]+" do
    part, group = line:match "^## (.*)" or part, line:match "^###? (.*)" or group
    local title, path, name = line:match "^%- %[(.*)%]%((%l+/([%l-]+)%.md)%)$"
    if title then
      listed[name] = { name = name, title = title, path = path, part = part, group = group }
      listed[#listed + 1] = listed[name]
    end
  end
  return listed
end

function M.has_topic(name) return M.topics()[name] ~= nil end

-- Returns the blocks of the table of contents.
function M.contents() return markdown.parse(read_file "README.md") end

-- Returns the heading at `from`, and the blocks up to the next heading of at most `level`.
local function section(blocks, from, level)
  local to = from
  while blocks[to + 1] and (blocks[to + 1].level or 7) > level do
    to = to + 1
  end
  return table.move(blocks, from, to, 1, {})
end

-- Returns the blocks of "TOPIC", "guide/TOPIC" or "TOPIC/ANCHOR", or nil if there is no such topic
-- or section.
function M.blocks(path)
  local name, anchor = path:gsub("^guide/", ""):match "^([^/#]*).?(.*)$"
  local topic = M.topics()[name]
  if not topic then return nil end
  local blocks = markdown.parse(read_file(topic.path))
  if anchor == "" then return blocks end
  for i, block in ipairs(blocks) do
    if block.anchor == anchor then return section(blocks, i, block.level) end
  end
end

-- Returns the reference's entries for a name, such as "expire", "ctx.after" or just "after"; or nil
-- if there is none.
function M.entries(name)
  local blocks, found = M.blocks "lua-api" or {}, {}
  for i, block in ipairs(blocks) do
    if block.level == 3 and (block.text == name or block.text:match "[%w_]+$" == name) then
      collections.append(found, section(blocks, i, 3))
    end
  end
  return found[1] and found
end

-- Classifies a link. Returns "topic" and [TOPIC][#ANCHOR], "web" and a URL, or "source" and a path
-- in the source tree.
function M.target(link)
  if link:find "^https?://" then return "web", link end
  if link:find "^#" then return "topic", link end
  local name, anchor = link:gsub("^%.%./", ""):gsub("^%l+/", ""):match "^([%l-]+)%.md(.*)"
  if name then return "topic", name .. anchor end
  local path, ups = "src/guide/part/" .. link:gsub("#.*", ""), 1
  while ups > 0 do
    path, ups = path:gsub("%w+/%.%./", "", 1)
  end
  return "source", path
end

-- ---- the search ----

local function text_of(value)
  if type(value) == "string" then return value end
  local parts = { value.text }
  for _, part in ipairs(value.lines or value.rows or value.items or value.blocks or value) do
    parts[#parts + 1] = text_of(part)
  end
  return table.concat(parts, " ")
end

-- Returns how often the rarest of the patterns occurs.
local function hits(value, patterns)
  local text, fewest = text_of(value):lower(), math.huge
  for _, pattern in ipairs(patterns) do
    fewest = math.min(fewest, select(2, text:gsub(pattern, "")))
  end
  return fewest
end

-- Makes patterns of the words' stems, so that "expire" also finds "expiry", and "servers" finds
-- "server".
local function patterns_of(words)
  local patterns = {}
  for word in words:lower():gmatch "%S+" do
    local stem = #word > 5 and word:gsub("ing$", ""):gsub("e?s?$", "", 1) or word
    if
      not (" a an the how to what do does i is mean means "):find(" " .. word .. " ", 1, true)
    then
      patterns[#patterns + 1] = (stem:find "^%w" and "%f[%w]" or "")
        .. stem:gsub("%p", "%%%0")
        .. (stem:find "%d$" and "%f[%D]" or "")
    end
  end
  return patterns
end

-- Returns true if the text contains all words of a search.
function M.has_words(text, words)
  local patterns = patterns_of(words)
  return patterns[1] ~= nil and hits(text, patterns) > 0
end

-- Keeps only the matching rows of a table that has some.
local function narrow(block, patterns)
  local rows = {}
  for i, row in ipairs(block.rows or {}) do
    if i == 1 or hits(row, patterns) > 0 then rows[#rows + 1] = row end
  end
  if rows[2] then block.rows = rows end
end

-- Returns the sections that have all the words, best first, as { section, blocks }. A heading that
-- equals the words ranks highest, then the title of a how-to guide that contains the words, then
-- any other such heading, preferably one that ends with the words.
function M.search(words)
  local patterns, found = patterns_of(words), {}
  for _, topic in ipairs(patterns[1] and M.topics() or {}) do
    local all = M.blocks(topic.name)
    for i, heading in ipairs(all) do
      local blocks = heading.level and section(all, i, 6)
      local count = blocks and hits(blocks, patterns) or 0
      local path = blocks and topic.name .. "/" .. heading.anchor
      if count > 0 then
        local titled = hits(heading, patterns) > 0
        local is_task = titled and i == 1 and topic.path:find "^howto/"
        if is_task then
          -- Parsed again, because the later sections narrow the tables in `all`.
          blocks, path = M.blocks(topic.name), topic.name
        end
        local rank = heading.text:lower() == words:lower() and 3
          or is_task and 2
          or titled and (heading.text:lower():sub(-#words) == words:lower() and 1.5 or 1)
          or 0

        for _, block in ipairs(titled and {} or blocks) do
          narrow(block, patterns)
        end
        found[#found + 1] =
          { section = path, blocks = blocks, score = rank * 1000 + count - #found / 1000 }
      end
    end
  end

  table.sort(found, function(a, b) return a.score > b.score end)
  return found
end

return M
