-- Counts how often the lines and functions of an app's state machine run, and writes that in lcov's
-- format.
--
-- Counts are a flat table of numbers, so that the counts of several processes are easy to send and
-- to add up. The key "PATH:DEFINED:LINE" counts a line of the function that begins at line DEFINED,
-- and "PATH:DEFINED" counts the calls of that function.
local calls = require "moonclave.kit.observe.calls"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"
local sources = require "moonclave.kit.observe.sources"

local M = {}
M.__index = M

-- `apps` is a list of { path, bundle }. Their rocks are left out.
function M.new(apps)
  local paths = {} -- where each file is on the disk
  for _, app in ipairs(apps) do
    local folder = program.folder(app.path) and app.path:gsub("/*$", "/", 1)
    for path, file in pairs(sources.of(app.bundle)) do
      if not path:find "^lua_modules/" then
        paths[file] = paths[file] or folder and folder .. path or app.path
      end
    end
  end
  return setmetatable({ paths = paths }, M)
end

-- Calls `body`, and returns its first result and the counts.
function M:count(body)
  local functions, counts = {}, {}
  local result = calls.observe({
    begin = function() return true end,
    enter = function(_, frame)
      local counted = functions[frame.fn] or { calls = 0, lines = {} }
      functions[frame.fn], counted.calls, frame.lines =
        counted, counted.calls + 1, counted.lines
    end,
    line = function(_, frame) frame.lines[frame.line] = (frame.lines[frame.line] or 0) + 1 end,
  }, body)

  for fn, counted in pairs(functions) do
    if self.paths[fn.file] then
      local key = self.paths[fn.file] .. ":" .. fn.defined
      counts[key] = counted.calls
      for line, count in pairs(counted.lines) do
        counts[key .. ":" .. line] = count
      end
    end
  end
  return result, counts
end

-- A line that several functions share gets the lowest of their counts. Otherwise a one-line
-- function would seem to have run when it was only defined.
local function report_file(file, path, counts)
  local report, by_line = { path = path, functions = {}, lines = {}, missed = {} }, {}
  for _, defined in ipairs(printer.sorted_keys(file:code())) do
    local key = path .. ":" .. defined
    local name = file:function_at(defined).name
    if defined > 0 then
      table.insert(report.functions, { line = defined, name = name, count = counts[key] or 0 })
    end
    for line in pairs(file:code()[defined]) do
      by_line[line] =
        math.min(by_line[line] or math.maxinteger, counts[key .. ":" .. line] or 0)
    end
  end
  for i, line in ipairs(printer.sorted_keys(by_line)) do
    report.lines[i] = { line = line, count = by_line[line] }
    if by_line[line] == 0 then table.insert(report.missed, line) end
  end
  return report
end

-- Returns a list of the files that the state machine has loaded. Each has its `path`, the lists
-- `lines` and `functions` of { line, count }, and the numbers of the `missed` lines. Functions also
-- have a `name`.
function M:report(counts)
  local files = {}
  for file, path in pairs(self.paths) do
    if counts[path .. ":0"] then files[#files + 1] = report_file(file, path, counts) end
  end
  table.sort(files, function(a, b) return a.path < b.path end)
  return files
end

-- Returns a report as an lcov tracefile (see geninfo(1)). That format requires the function names
-- in a file to be unique.
function M.lcov(files)
  local out = {}
  local function add(format, ...) out[#out + 1] = format:format(...) .. "\n" end
  for _, file in ipairs(files) do
    local called = 0
    add("TN:\nSF:%s", file.path)

    for _, fn in ipairs(file.functions) do
      add("FN:%d,%s:%d", fn.line, fn.name, fn.line)
    end
    for _, fn in ipairs(file.functions) do
      add("FNDA:%d,%s:%d", fn.count, fn.name, fn.line)
      called = called + math.min(fn.count, 1)
    end
    add("FNF:%d\nFNH:%d", #file.functions, called)

    for _, line in ipairs(file.lines) do
      add("DA:%d,%d", line.line, line.count)
    end
    add("LF:%d\nLH:%d\nend_of_record", #file.lines, #file.lines - #file.missed)
  end
  return table.concat(out)
end

-- Returns a readable one-line summary of a file in a report.
function M.summary(file)
  local ranges, first = {}, nil
  for i, line in ipairs(file.lines) do
    local following = file.lines[i + 1]
    first = line.count == 0 and (first or line.line)
    if first and not (following and following.count == 0) then
      ranges[#ranges + 1] = first == line.line and first or first .. "-" .. line.line
    end
  end
  return ("%s: %d of %d lines ran%s"):format(
    file.path,
    #file.lines - #file.missed,
    #file.lines,
    ranges[1] and "; not " .. table.concat(ranges, ", ") or ""
  )
end

return M
