-- `make bench WHAT=features`: the processor time of each feature, beside a release and beside a
-- floor or a peer that does the same work. Each section is the file of that name in features/, and
-- returns a features.Section.
local baseline = require "scripts.bench.support.baseline"
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local sites = require "scripts.bench.features.site"
local waits = require "scripts.bench.features.waits"

---Does the work `count` times, checks the results, and returns the processor seconds that count.
---@alias features.Work fun(site: features.Site, size: integer, count: integer): number

---@class features.Floor
---@field name string
---@field work features.Work

---@class features.Row
---@field [1] string the title, in which %s stands for the size
---@field sizes integer[]
---@field work features.Work
---@field floor features.Floor
---@field count? integer the repetitions in a round; by default as many as take a tenth of --seconds

---@class features.Section
---@field [integer] features.Row
---@field app? string the default is features/app
---@field prepare? fun(site: features.Site) runs once for each program, and is not measured

local SECTIONS =
  { "state", "modules", "rows", "writes", "routes", "streams", "clients", "tools", "replay" }

local options = kit.options {
  { "rounds", 3, "how often each figure is measured" },
  { "rows", "", "run only the rows whose titles contain one of these texts: A,B" },
  baseline.option "1.1.0",
}
local other = baseline.choose(options)
local programs = {
  { name = "this", program = cluster.program },
  { name = "other", program = options.against },
}
local costs = {
  {
    "section",
    "one operation",
    "µs",
    "to " .. other,
    "min to max",
    "to floor",
    "floor or peer",
  },
}
local delays = { { "three nodes, elapsed ms", "this program", other, "ratio", "min to max" } }

---@param title string
---@return boolean
local function is_chosen(title)
  for _, text in ipairs(kit.split(options.rows)) do
    if title:find(text, 1, true) then return true end
  end
  return options.rows == ""
end

---Warms the work up, and returns how often it can be repeated in a tenth of --seconds.
---@param work features.Work
---@param site features.Site
---@param size integer
---@return integer
local function calibrate(work, site, size)
  local count, wanted = 1, options.seconds / 10
  while true do
    local began = kit.now()
    local used = work(site, size, count)
    local took = math.max(kit.now() - began - site.overhead, used)
    if took > wanted / 4 then return math.ceil(count * wanted / took) end
    count = count * 8
  end
end

---Returns the cells of a row from its time on.
---@param row features.Row
---@param size integer
---@param this features.Site
---@param old features.Site
---@return (string|number)[]
local function measure(row, size, this, old)
  local count = row.count and kit.shrunk(row.count)
  local subjects = {
    { name = "this", site = this, work = row.work },
    { name = "other", site = old, work = row.work },
    { name = "floor", site = this, work = row.floor.work },
  }
  for _, subject in ipairs(subjects) do
    subject.count = count or calibrate(subject.work, subject.site, size)
  end
  subjects[1].count = math.min(subjects[1].count, subjects[2].count)
  subjects[2].count = subjects[1].count

  local results = kit.alternate(
    subjects,
    function(subject)
      return { us = subject.work(subject.site, size, subject.count) * 1e6 / subject.count }
    end
  )
  local us, _, ratio, range = kit.paired(results.this, results.other, "us")
  return { us, ratio, range, (kit.median(results.this, "us", results.floor)), row.floor.name }
end

---@param name string
local function run_section(name)
  local section = require("scripts.bench.features." .. name) ---@type features.Section
  local group = kit.group()
  local _ <close> = group
  for _, row in ipairs(section) do
    for _, full_size in ipairs(row.sizes) do
      local size = kit.shrunk(full_size)
      local title = row[1]:format(kit.number(size))
      if is_chosen(title) then
        for i = #group + 1, #programs do
          group[i] = sites.new(programs[i], section.app, kit.split(options.flags))
          group[i].cluster:start()
          if section.prepare then section.prepare(group[i]) end
        end
        local ok, cells = pcall(measure, row, size, group[1], group[2])
        if not ok then error(("%s: %s"):format(title, cells), 0) end
        table.insert(costs, { name, title, table.unpack(cells) })
      end
    end
  end
end

local function run_waits()
  for _, row in ipairs(waits) do
    if is_chosen(row[1]) then
      local results = kit.alternate(
        programs,
        function(subject) return { ms = waits.measure(row, subject.program, options) } end
      )
      table.insert(delays, { row[1], kit.paired(results.this, results.other, "ms") })
    end
  end
end

local sections = {}
for i, name in ipairs(SECTIONS) do
  sections[i] = { name, function() run_section(name) end }
end
table.insert(sections, { "waits", run_waits })

kit.main(sections, function()
  print(kit.machine())
  kit.markdown(costs)
  kit.markdown(delays)
end)
