-- The guide's Markdown as the tree that cmark-gfm reads. A node is the list of its children, and
-- has cmark's name for its `kind`. These kinds have further fields:
--   heading                 level, anchor
--   text, code, code_block  text
--   link, image             target
--   list                    start, if it is numbered
local cmark = require "moonclave.cmark"
local collections = require "moonclave.base.collections"

local M = {}

local HAS_INLINES =
  collections.set { "paragraph", "heading", "table_cell", "emph", "strong", "link", "image" }

-- Returns the text of a node, or of a list of nodes. For each inline node, it uses the result of
-- style[kind](text, target) if that function exists. Blocks and cells are separated by a space.
function M.inline(node, style)
  local parts = { node.text or node.kind == "softbreak" and " " or nil }
  for i, child in ipairs(node) do
    parts[i] = M.inline(child, style)
  end
  local text = table.concat(parts, HAS_INLINES[node.kind] and "" or " ")
  return style[node.kind] and style[node.kind](text, node.target) or text
end

function M.plain(node) return M.inline(node, {}) end

-- Returns the list of blocks. Anchors are the same as on GitHub.
function M.parse(source)
  local blocks, seen = cmark.parse(source), {}
  for _, block in ipairs(blocks) do
    if block.level then
      local anchor = M.plain(block):lower():gsub("[^%w _-]", ""):gsub(" ", "-")
      block.anchor = seen[anchor] and anchor .. "-" .. seen[anchor] or anchor
      seen[anchor] = (seen[anchor] or 0) + 1
    end
  end
  return blocks
end

return M
