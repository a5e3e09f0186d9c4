-- Flame graphs. Both functions take the steps of each stack, whose names have `;` between them
-- (profile.lua).
local escape = require "moonclave.base.format".html
local printer = require "moonclave.base.printer"

local M = {}

local WIDTH, MARGIN, ROW, LETTER, HEADING = 1200, 10, 18, 7.3, 40 -- in pixels
local WIDTH_MIN = 0.2 -- A narrower box is not drawn.

local PAGE = [[
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="monospace" font-size="12">
<style>g:hover rect { stroke: black }</style>
<rect width="100%%" height="100%%" fill="white"/>
<text x="%d" y="24" font-size="15">%s</text>
%s</svg>
]]
local BOX = '<g><title>%s: %d steps, %.1f%%</title><rect x="%.1f" y="%d" width="%.1f" '
  .. 'height="%d" rx="2" '
  .. 'fill="rgb(245,%d,%d)"/><text x="%.1f" y="%d">%s</text></g>\n'

-- Returns folded stacks: a line for each stack, with its steps. FlameGraph and speedscope read this
-- format.
function M.folded(stacks)
  local lines = {}
  for i, stack in ipairs(printer.sorted_keys(stacks)) do
    lines[i] = ("%s %d\n"):format(stack, stacks[stack])
  end
  return table.concat(lines)
end

local function as_utf8(text) return utf8.len(text) and text or (text:gsub("[\128-\255]", "?")) end

local function shortened(name, width)
  local letters = math.floor((width - 6) / LETTER)
  if utf8.len(name) <= letters then return name end
  return letters < 4 and "" or name:sub(1, utf8.offset(name, letters - 1) - 1) .. ".."
end

-- Returns the stacks as a tree of { steps, above = { [name] = tree } }, and the most names in a
-- stack.
local function merged(stacks)
  local root, height = { steps = 0, above = {} }, 0
  for stack, steps in pairs(stacks) do
    local node, level = root, 0
    root.steps = root.steps + steps
    for name in as_utf8(stack):gmatch "[^;]+" do
      node.above[name] = node.above[name] or { steps = 0, above = {} }
      node, level = node.above[name], level + 1
      node.steps = node.steps + steps
    end
    height = math.max(height, level)
  end
  return root, height
end

-- Returns an SVG picture that needs no other file. A box is as wide as its steps, and stands on its
-- caller's box.
function M.svg(stacks, title)
  local root, height = merged(stacks)
  local boxes, scale = {}, (WIDTH - 2 * MARGIN) / root.steps
  local function draw(name, node, x, y)
    local width, shade = node.steps * scale, 0
    if width < WIDTH_MIN then return end

    for i = 1, #name do
      shade = (shade * 31 + name:byte(i)) % 101
    end
    boxes[#boxes + 1] = BOX:format(
      escape(name),
      node.steps,
      100 * node.steps / root.steps,
      x,
      y,
      width,
      ROW - 1,
      120 + shade,
      60 + shade // 3,
      x + 3,
      y + ROW - 5,
      escape(shortened(name, width))
    )

    for _, callee in ipairs(printer.sorted_keys(node.above)) do
      draw(callee, node.above[callee], x, y - ROW)
      x = x + node.above[callee].steps * scale
    end
  end

  draw("all", root, MARGIN, HEADING + height * ROW)
  return PAGE:format(
    WIDTH,
    HEADING + (height + 1) * ROW + MARGIN,
    MARGIN,
    escape(as_utf8(title)),
    table.concat(boxes)
  )
end

return M
