-- Writes the metrics of metrics.lua in the text format of Prometheus (0.0.4).
local groups = require "moonclave.node.monitor.metrics"

local M = {}

---Returns the name under which a metric of metrics.lua is served. The metrics of the process have
---the standard names of Prometheus, which have no prefix.
---@param name string
---@return string
function M.full_name(name) return name:find "^process_" and name or "moonclave_" .. name end

-- The type of a metric follows from its name.
local function type_of(name)
  return name:find "_total$" and "counter"
    or name:find "_duration_seconds$" and "histogram"
    or "gauge"
end

-- Follows a path such as "counters.reads". The empty path leads to the value itself.
local function at_path(value, path)
  for key in path:gmatch "[^.]+" do
    value = value[key]
  end
  return value
end

-- Replaces the bytes that the format does not allow in a label, and "%" itself, with %XX.
local function escaped(text)
  local forbidden = utf8.len(text) and '[\0-\31"\\%%]' or '[\0-\31"\\%%\x80-\xff]'
  return (text:gsub(forbidden, function(byte) return ("%%%02X"):format(byte:byte()) end))
end

-- Returns the series of a metric: a sorted list of { labels = text, element = value }.
local function series_of(metric, status)
  if not metric.each then return { { labels = "", element = status } } end
  local each, list = metric.each, {}
  for key, element in pairs(type(each) == "string" and at_path(status, each) or each(status)) do
    local labels = {}
    for name in metric.labels:gmatch "[^,]+" do
      local value = type(key) == "string" and key or element[name] or element.id
      labels[#labels + 1] = ('%s="%s"'):format(name, escaped(value))
    end
    list[#list + 1] = { labels = table.concat(labels, ","), element = element }
  end
  table.sort(list, function(a, b) return a.labels < b.labels end)
  return list
end

local function seconds(microseconds) return ("%.6f"):format(microseconds / 1e6) end

local function number_text(value, source)
  if type(value) == "boolean" then return value and 1 or 0 end
  if type(source) == "string" and source:find "_us$" then return seconds(value) end
  if type(source) == "string" and source:find "_ms$" then return seconds(value * 1000) end
  return value
end

local function add_sample(lines, name, labels, value)
  lines[#lines + 1] = labels == "" and name .. " " .. value
    or ("%s{%s} %s"):format(name, labels, value)
end

-- The buckets of the format are cumulative, and those of base/histogram.h are not.
local function add_histogram(lines, name, labels, histogram)
  local prefix, total = labels == "" and "" or labels .. ",", 0
  for i, count in ipairs(histogram.counts) do
    local bound = i < #histogram.counts and seconds(histogram.first_bound_us << (i - 1))
      or "+Inf"
    total = total + count
    add_sample(lines, name .. "_bucket", ('%sle="%s"'):format(prefix, bound), total)
  end
  add_sample(lines, name .. "_sum", labels, seconds(histogram.sum_us))
  add_sample(lines, name .. "_count", labels, total)
end

local function add_metric(lines, metric, status)
  local name, source, help = M.full_name(metric[1]), metric[2], metric[3]
  local kind = type_of(name)
  lines[#lines + 1] = ("# HELP %s %s\n# TYPE %s %s"):format(name, help, name, kind)
  for _, series in ipairs(series_of(metric, status)) do
    local value
    if type(source) == "string" then
      value = at_path(series.element, source)
    else
      value = source(series.element)
    end
    if kind == "histogram" then
      add_histogram(lines, name, series.labels, value)
    elseif value ~= nil then
      add_sample(lines, name, series.labels, number_text(value, source))
    end
  end
end

---Returns the response to GET /metrics.
---@param status table  the node's status without its nulls, including `measurements`
---@return string
function M.text(status)
  local lines = {}
  for _, group in ipairs(groups) do
    for _, metric in ipairs(group) do
      add_metric(lines, metric, status)
    end
  end
  return table.concat(lines, "\n") .. "\n"
end

return M
