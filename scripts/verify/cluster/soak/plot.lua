-- Draws the samples of the soak test as SVG, in panels over one time axis. There is no background:
-- the colours are legible on white and on black.
local WIDTH, LEFT, RIGHT, TOP, PANEL, GAP = 720, 52, 706, 46, 100, 38
local GREY, COLOURS = "#78808a", { "#2f81f7", "#d9730d", "#1f9d55" }

-- Returns the first of 1, 2, 5, 10 ... that is at least `n`.
local function round_up(n)
  for i = 0, math.maxinteger do
    local step = ({ 1, 2, 5 })[i % 3 + 1] * 10 ^ (i // 3)
    if step >= n then return step end
  end
end

-- panels: { { title = text, { title = text or nil, { time, value }, ... }, ... }, ... }, with up to
-- three series each. marks: { { time, text }, ... }, drawn as lines through all panels. The axis
-- runs from 0 to `duration`.
local function draw(panels, duration, marks, footer)
  local bottom = TOP + #panels * (PANEL + GAP) - GAP
  local lines = {}
  local function add(format, ...) lines[#lines + 1] = format:format(...) end
  local function text(at_x, at_y, words, attributes)
    add('<text x="%.0f" y="%.0f" %s>%s</text>', at_x, at_y, attributes, words)
  end
  local function x(time) return LEFT + (RIGHT - LEFT) * time / duration end

  add(
    '<svg xmlns="http://www.w3.org/2000/svg" width="%d" viewBox="0 0 %d %d"',
    WIDTH,
    WIDTH,
    bottom + 46
  )
  add(' font-family="sans-serif" font-size="12" fill="%s">', GREY)
  for _, mark in ipairs(marks) do
    text(x(mark[1]), 16, mark[2], 'text-anchor="middle"')
  end
  for time = 0, duration, round_up(duration / 12) do
    text(x(time), bottom + 18, ("%g"):format(time), 'text-anchor="middle"')
  end
  text((LEFT + RIGHT) / 2, bottom + 38, footer, 'text-anchor="middle"')
  for number, panel in ipairs(panels) do
    local top, max = TOP + (number - 1) * (PANEL + GAP), 1
    for _, series in ipairs(panel) do
      for _, point in ipairs(series) do
        max = math.max(max, point[2])
      end
    end
    local step = round_up(max / 4)
    max = math.ceil(max / step) * step
    local function y(value) return top + PANEL * (1 - value / max) end
    text(LEFT, top - 10, panel.title, 'font-weight="bold"')
    for value = 0, max, step do
      add('<path d="M%d %.0fH%d" stroke="%s" opacity=".25"/>', LEFT, y(value), RIGHT, GREY)
      text(LEFT - 8, y(value) + 4, ("%g"):format(value), 'text-anchor="end"')
    end
    for _, mark in ipairs(marks) do
      add(
        '<path d="M%.0f %dv%d" stroke="%s" opacity=".4" stroke-dasharray="2"/>',
        x(mark[1]),
        top,
        PANEL,
        GREY
      )
    end
    for i, series in ipairs(panel) do
      local legend = ('fill="%s" text-anchor="end"'):format(COLOURS[i])
      if series.title then
        text(RIGHT - 70 * (#panel - i), top - 10, "● " .. series.title, legend)
      end
      add('<polyline fill="none" stroke="%s" points="', COLOURS[i])
      for j, point in ipairs(series) do
        local pair = ("%.1f,%.0f"):format(x(point[1]), y(point[2]))
        if j % 10 == 1 then
          add("%s", pair)
        else
          lines[#lines] = lines[#lines] .. " " .. pair
        end
      end
      add '"/>'
    end
  end
  return table.concat(lines, "\n") .. "\n</svg>\n"
end

---Returns the text of the plot.
---@param samples table[]
---@param kills { time_s: number, leader: boolean }[]
---@param minutes number
---@return string
return function(samples, kills, minutes)
  local function series(title, field, node)
    local points = { title = title }
    for i, sample in ipairs(samples) do
      points[i] = { sample.time_s / 60, node and sample[field][node] or sample[field] }
    end
    return points
  end
  local function of_nodes(title, field)
    return {
      title = title,
      series("n1", field, 1),
      series("n2", field, 2),
      series("n3", field, 3),
    }
  end

  local marks = {}
  for i, kill in ipairs(kills) do
    marks[i] = { kill.time_s / 60, kill.leader and "L" or "F" }
  end
  return draw({
    of_nodes("resident memory, MiB", "memory"),
    of_nodes("data folder, MiB", "disk"),
    { title = "keyed commands a second", series(nil, "commands_per_s") },
    {
      title = "delay of a command, ms",
      series("median", "median_ms"),
      series("longest", "longest_ms"),
    },
  }, minutes, marks, "minutes; L and F mark a kill of the leader and of a follower")
end
