-- Draws throughput against latency as SVG. There is no background: the colours are legible on white
-- and on black.
local WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 720, 390, 64, 690, 66, 320
local GREY, COLOURS = "#78808a", { "#2f81f7", "#d9730d", "#1f9d55" }

-- The first of 0.001, 0.002, 0.005, 0.01 ... that is at least `n`.
local function round_up(n)
  for i = 0, math.maxinteger do
    local step = ({ 1, 2, 5 })[i % 3 + 1] * 10 ^ (i // 3 - 3)
    if step >= n then return step end
  end
end

-- curves: { { title = text, { rate, ms, label }, ... }, ... }, at most four. Returns the SVG.
return function(curves, title, footer)
  local max, low, high = 0, math.huge, 0
  for _, curve in ipairs(curves) do
    for _, point in ipairs(curve) do
      max, low, high =
        math.max(max, point.rate * 1.03), math.min(low, point.ms), math.max(high, point.ms)
    end
  end
  low, high = low / 1.3, high * 1.3
  local function x(rate) return LEFT + (RIGHT - LEFT) * rate / max end
  local function y(ms) return BOTTOM - (BOTTOM - TOP) * math.log(ms / low, high / low) end

  local lines = {}
  local function add(format, ...) lines[#lines + 1] = format:format(...) end
  local function text(at_x, at_y, words, attributes)
    add(
      '<text x="%.0f" y="%.0f" %s>\n%s</text>',
      at_x,
      at_y,
      attributes,
      (words:gsub("[&<]", { ["&"] = "&amp;", ["<"] = "&lt;" }))
    )
  end
  local function grid(path, ...)
    add('<path d="%s" stroke="%s" opacity=".25"/>', path:format(...), GREY)
  end

  add(
    '<svg xmlns="http://www.w3.org/2000/svg" width="%d" viewBox="0 0 %d %d"',
    WIDTH,
    WIDTH,
    HEIGHT
  )
  add(' font-family="sans-serif" font-size="13" fill="%s">', GREY)
  text(LEFT, 20, title, 'font-weight="bold"')
  text(RIGHT, HEIGHT - 8, footer, 'text-anchor="end" font-size="11"')
  text((LEFT + RIGHT) / 2, BOTTOM + 38, "thousand puts per second", 'text-anchor="middle"')
  text(
    -(TOP + BOTTOM) / 2,
    18,
    "median latency, ms",
    'text-anchor="middle" transform="rotate(-90)"'
  )
  for rate = 0, max, round_up(max / 9) do
    grid("M%.0f %dV%d", x(rate), TOP, BOTTOM)
    text(x(rate), BOTTOM + 18, ("%g"):format(rate / 1000), 'text-anchor="middle"')
  end
  local ms = round_up(low)
  while ms <= high do
    grid("M%d %.0fH%d", LEFT, y(ms), RIGHT)
    text(LEFT - 8, y(ms) + 4, ("%g"):format(ms), 'text-anchor="end"')
    ms = round_up(ms * 1.5)
  end
  local legend = LEFT
  for i, curve in ipairs(curves) do
    local path = {}
    add('<g fill="%s">', COLOURS[i])
    text(legend, 44, "● " .. curve.title, 'font-weight="bold"')
    legend = legend + 8 * #curve.title + 36
    for j, point in ipairs(curve) do
      path[j] = ("%.0f,%.0f"):format(x(point.rate), y(point.ms))
      add('<circle cx="%.0f" cy="%.0f" r="3.5"/>', x(point.rate), y(point.ms))
      if i == 1 or j == #curve then
        text(x(point.rate) + 6, y(point.ms) + 13, point.label, 'font-size="11"')
      end
    end
    add('<polyline points="%s" fill="none"', table.concat(path, " "))
    add(' stroke="%s" stroke-width="%g"/></g>', COLOURS[i], i == 1 and 3 or 1.5)
  end
  return table.concat(lines, "\n") .. "\n</svg>\n"
end
