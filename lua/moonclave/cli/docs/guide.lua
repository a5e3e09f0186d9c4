-- The topics of the guide and their sections. A topic is the file src/guide/TOPIC.md. The guide's
-- README.md lists the topics in the order of reading.
local collections = require "moonclave.base.collections"
local markdown = require "moonclave.cli.docs.markdown"

local M = {}

-- Only the program has the guide. In another Lua interpreter there are no topics.
local function read_file(path)
  local there, library = pcall(require, "moonclave.library")
  return there and library.read("src/guide/" .. path) or nil
end

local listed

-- Returns { name, title, part } for each topic. `part` is the heading above it in the table of
-- contents. The list also has each topic under its name.
function M.topics()
  if listed then return listed end
  listed = {}
  local part
  for line in (read_file "README.md" or ""):gmatch "[^\n]+" do
    part = line:match "^## (.*)" or part
    local title, name = line:match "^[-%d.]+ %[(.*)%]%(([%l-]+)%.md%)"
    if title then
      listed[name] = { name = name, title = title, part = part }
      listed[#listed + 1] = listed[name]
    end
  end
  return listed
end

function M.has_topic(name) return M.topics()[name] ~= nil end

-- Returns the Markdown of a topic, or that of the table of contents if there is no such topic.
function M.source(name) return read_file(M.has_topic(name) and name .. ".md" or "README.md") end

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
  if not M.has_topic(name) then return nil end
  local blocks = markdown.parse(M.source(name))
  if anchor == "" then return blocks end
  for i, block in ipairs(blocks) do
    if block.anchor == anchor then return section(blocks, i, block.level) end
  end
end

-- Returns the names of the sections of a topic, as "TOPIC/ANCHOR".
function M.sections(name)
  local names = {}
  for _, block in ipairs(M.blocks(name) or {}) do
    if (block.level or 1) > 1 then names[#names + 1] = name .. "/" .. block.anchor end
  end
  return names
end

-- Returns the reference's entries for a name, such as "expire", "ctx.after" or just "after"; or nil
-- if there is none.
function M.entries(name)
  local blocks, found =
    collections.append(M.blocks "lua-api" or {}, M.blocks "test-kit" or {}), {}
  for i, block in ipairs(blocks) do
    local title = block.level == 3 and markdown.plain(block)
    if title and (title == name or title:match "[%w_]+$" == name) then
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
  local name, anchor = link:match "^([%l-]+)%.md(.*)"
  if name then return "topic", name .. anchor end
  local path, ups = "src/guide/" .. link:gsub("#.*", ""), 1
  while ups > 0 do
    path, ups = path:gsub("%w+/%.%./", "", 1)
  end
  return "source", path
end

return M
