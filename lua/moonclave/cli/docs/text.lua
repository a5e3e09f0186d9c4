-- Blocks of the guide as text for a terminal. Code is never wrapped, so that it can be copied.
local format = require "moonclave.base.format"
local guide = require "moonclave.cli.docs.guide"
local markdown = require "moonclave.cli.docs.markdown"

local M = {}

local COLUMN_MIN = 18 -- a table that would need narrower columns is shown as a list

-- Each word has its own colour codes, so that lines can break anywhere.
local function paint(colours, code, text)
  return colours and text:gsub("%S+", "\27[" .. code .. "m%0\27[0m") or text
end

local function hang(head, text)
  return head .. text:gsub("\n([^\n])", "\n" .. (" "):rep(#head) .. "%1")
end

-- Returns `text` after `head`, wrapped and indented.
function M.entry(head, text, width)
  return hang(head, table.concat(format.wrap(text, width - #head), "\n"))
end

-- Formats a link for readers who cannot click.
function M.link(text, link)
  local kind, target = guide.target(link)
  if kind == "topic" then
    target = "help " .. (target:find "#" and target:gsub("#", "/") or "guide/" .. target)
  end
  return (link:find "^#" or text:find(target, 1, true)) and text
    or ("%s (%s)"):format(text, target)
end

local function inline(node, colours)
  return markdown.inline(node, {
    code = function(text) return colours and paint(colours, 36, text) or "`" .. text .. "`" end,
    strong = function(text) return paint(colours, 1, text) end,
    link = M.link,
  })
end

-- ---- tables ----

-- Narrows the widest column until the table fits. Returns nil if it cannot fit.
local function widths_of(rows, width)
  local widths, widths_min, total = {}, {}, -2
  for i in ipairs(rows[1]) do
    widths[i], widths_min[i] = 0, COLUMN_MIN
    for _, row in ipairs(rows) do
      widths[i] = math.max(widths[i], format.width(row[i]))
      for word in row[i]:gmatch "%S+" do
        widths_min[i] = math.max(widths_min[i], format.width(word))
      end
    end
    total = total + widths[i] + 2
  end

  for _ = width + 1, total do
    local widest
    for i, its in ipairs(widths) do
      if its > widths_min[i] and its > (widths[widest] or 0) then widest = i end
    end
    if not widest then return nil end
    widths[widest] = widths[widest] - 1
  end
  return widths
end

local function add_row(lines, row, widths)
  local before, column = #lines, 0
  for i, cell in ipairs(row) do
    for n, part in ipairs(format.wrap(cell, widths[i])) do
      local line = lines[before + n] or ""
      lines[before + n] = line .. (" "):rep(column - format.width(line)) .. part
    end
    column = column + widths[i] + 2
  end
end

local function add_record(lines, row, head, width)
  for i, cell in ipairs(row) do
    local label = i > 1 and head[i] ~= "" and head[i] .. ": " or ""
    if cell ~= "" then
      lines[#lines + 1] = M.entry(i == 1 and "- " or "  ", label .. cell, width)
    end
  end
end

-- ---- blocks ----

local show = {}

function show.table(block, width, colours)
  local rows, lines, rule = {}, {}, {}
  for n, row in ipairs(block) do
    rows[n] = {}
    for i, cell in ipairs(row) do
      rows[n][i] = inline(cell, colours)
    end
  end

  local widths = widths_of(rows, width)
  if widths then
    for i, its in ipairs(widths) do
      rule[i] = paint(colours, 2, ("-"):rep(its))
    end
    table.insert(rows, 2, rule)
    for _, row in ipairs(rows) do
      add_row(lines, row, widths)
    end
  else
    for n = 2, #rows do
      add_record(lines, rows[n], rows[1], width)
    end
  end
  return table.concat(lines, "\n")
end

function show.heading(block, width, colours)
  return paint(colours, 1, M.entry(("#"):rep(block.level) .. " ", markdown.plain(block), width))
end

function show.paragraph(block, width, colours) return M.entry("", inline(block, colours), width) end
function show.code_block(block) return hang("    ", block.text:sub(1, -2)) end
function show.block_quote(block, width, colours)
  return hang("  ", M.render(block, width - 2, colours))
end

function show.list(block, width, colours)
  local items = {}
  for i, item in ipairs(block) do
    local head = block.start and block.start + i - 1 .. ". " or "- "
    items[i] = hang(head, M.render(item, width - #head, colours))
  end
  return table.concat(items, "\n")
end

function M.render(blocks, width, colours)
  local parts = {}
  for i, block in ipairs(blocks) do
    parts[i] = show[block.kind](block, width, colours)
  end
  return table.concat(parts, "\n\n")
end

return M
