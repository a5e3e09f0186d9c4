-- Reads the part of GitHub's Markdown that the guide uses: headings, paragraphs, fenced and
-- indented code, lists, quotes and tables; code spans, links, images, *emphasis* and **strong
-- emphasis**. HTML is text.
local collections = require "moonclave.base.collections"

local M = {}

-- ---- within a line ----

-- Calls style.text(text), code(text), strong(inner), emphasis(inner), link(inner, target) and
-- image(inner, target), and joins what they return. A function that is missing returns its first
-- argument.
function M.inline(source, style)
  local parts, at = {}, 1
  local function add(kind, ...) parts[#parts + 1] = (style[kind] or tostring)(...) end

  -- Markup characters do not count within code, or when they are escaped.
  local bare = source
    :gsub("(`+)(.-)%1", function(ticks, code) return ticks .. ("x"):rep(#code) .. ticks end)
    :gsub("\\%p", "\\x")

  local function take(kind, pattern)
    local _, last, from, to, target = bare:find(pattern, at)
    if not last then return false end
    local inner = source:sub(from, to - 1)
    add(
      kind,
      (kind == "code" or kind == "text") and inner or M.inline(inner, style),
      target or inner
    )
    at = last + 1
    return true
  end

  while at <= #source do
    assert(
      take("text", "^()[^`*<[!\\]+()")
        or take("code", "^``()x+()``")
        or take("code", "^`()x+()`")
        or take("strong", "^%*%*()%S.-()%*%*")
        or take("emphasis", "^%*()[^%s*][^*]-()%*")
        or take("link", "^%[()[^][]*()%]%(([^%s)]*)%)")
        or take("image", "^!%[()[^]]*()%]%(([^%s)]*)%)")
        or take("link", "^<()https?://[^%s>]*()>")
        or source:find("^\\%p", at) and take("text", "^.().()")
        or take("text", "^().()")
    )
  end
  return table.concat(parts)
end

function M.plain(source) return M.inline(source, {}) end

-- ---- blocks ----

local function marker(line) return line:match "^[-*] +" or line:match "^%d+%. +" end

local function ends_paragraph(line)
  return line == ""
    or line:find "^#+ "
    or line:find "^```"
    or line:find "^[-*>|] "
    or line:find "^1%. "
end

local function cells(line)
  local row = {}
  for cell in line:gsub("\\|", "\0"):sub(2):gmatch " *(.-) *|" do
    row[#row + 1] = cell:gsub("\0", "|")
  end
  return row
end

local function blocks_of(lines)
  local blocks, at = {}, 1

  -- Skips a line. Returns a list of `first` and the results of `keep` for the following lines, up
  -- to the first line that `keep` rejects.
  local function take(first, keep)
    local kept = { first }
    repeat
      at = at + 1
      local line = lines[at] and keep(lines[at]) or nil
      kept[#kept + 1] = line
    until not line
    return kept
  end

  local function indented(width)
    return function(line)
      return (line == "" or line:find("^" .. (" "):rep(width))) and line:sub(width + 1)
    end
  end

  while lines[at] do
    local first, block = lines[at], nil
    if first == "" then
      at = at + 1
    elseif first:find "^#+ " then
      block, at =
        { kind = "heading", level = #first:match "#+", text = first:match " (.*)" }, at + 1
    elseif first:find "^```" then
      block =
        { kind = "code", lines = take(nil, function(line) return line ~= "```" and line end) }
      at = at + 1
    elseif first:find "^    " then
      block = { kind = "code", lines = take(first:sub(5), indented(4)) }
      while block.lines[#block.lines] == "" do
        table.remove(block.lines)
      end
    elseif first:find "^|" then
      at = at + 1
      block = {
        kind = "table",
        rows = take(cells(first), function(line) return line:find "^|" and cells(line) end),
      }
    elseif first:find "^> " then
      local quoted = take(first:sub(3), function(line) return line:match "^> ?(.*)" end)
      block = { kind = "quote", blocks = blocks_of(quoted) }
    elseif marker(first) then
      block = { kind = "list", start = tonumber(first:match "^%d*"), items = {} }
      while marker(lines[at] or "") do
        local width = #marker(lines[at])
        table.insert(block.items, blocks_of(take(lines[at]:sub(width + 1), indented(width))))
      end
    else
      local text = take(
        first,
        function(line) return not ends_paragraph(line) and line:match "^ *(.*)" end
      )
      block = { kind = "paragraph", text = table.concat(text, " ") }
    end
    blocks[#blocks + 1] = block
  end
  return blocks
end

-- Returns a list of blocks. Anchors are the same as on GitHub. A block's fields depend on its
-- `kind`:
--   heading    level, text, anchor
--   paragraph  text
--   code       lines
--   table      rows
--   quote      blocks
--   list       start, items
function M.parse(source)
  local seen = {}
  local blocks = blocks_of(collections.matches(source, "([^\n]*)\n"))
  for _, block in ipairs(blocks) do
    if block.kind == "heading" then
      local anchor = M.plain(block.text):lower():gsub("[^%w _-]", ""):gsub(" ", "-")
      block.anchor = seen[anchor] and anchor .. "-" .. seen[anchor] or anchor
      seen[anchor] = (seen[anchor] or 0) + 1
    end
  end
  return blocks
end

return M
