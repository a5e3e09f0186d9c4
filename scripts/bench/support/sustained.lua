-- The section `sustained` of peers.lua: one Node.js program with a token keeps 1,000 transfers in
-- flight. No attempt may be `overloaded`, and the memory of each node must stay level.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local program = require "scripts.bench.support.program"

local ROWS = 10
local SAMPLE_S = 10 -- the longest time between two samples
-- The most that memory may grow from the middle third of the time to the last. The allocator may
-- keep 4 MiB of free lists for a thread (src/guide/capacity.md).
local GROWTH_MIB_MAX = 4

---@param c table
---@param name string
---@param path string
---@return string
local function get(c, name, path) return assert(c:http(name, "GET", path)).body end

---Returns a node's resident memory, and how many of its HTTP responses were errors.
---@param c table
---@param name string
---@return { mib: number, errors: integer }
local function sample(c, name)
  local metrics, errors = get(c, name, "/metrics"), 0
  for count in metrics:gmatch '\nmoonclave_http_responses_total{class="[45]xx"} (%d+)' do
    errors = errors + count
  end
  local bytes = assert(metrics:match "\n[%a_]*process_resident_memory_bytes (%S+)")
  return { mib = bytes / 2 ^ 20, errors = errors }
end

---@param samples { mib: number }[]
---@param third integer from 1 to 3
---@return number
local function median_mib(samples, third)
  local size = #samples // 3
  return (kit.median({ table.unpack(samples, (third - 1) * size + 1, third * size) }, "mib"))
end

---@param subject bench.Subject
---@param minutes number
---@param new_table fun(caption: string, head: string[]): table
return function(subject, minutes, new_table)
  local group = kit.group()
  local _ <close> = group
  local c = program.system(group, setmetatable({ secret = true }, { __index = subject }))
  local caller, leader = program.new(group, c, { accounts = 10000 }), c:leader()
  local head, samples, first = { "minute", "transfers a second" }, {}, {}
  for _, name in ipairs(c.names) do
    table.insert(head, name .. (name == leader and ", the leader" or ""))
    samples[name], first[name] = {}, sample(c, name)
  end
  local rows =
    new_table("One program at full speed, and each node's resident memory in MiB.", head)

  local last = caller:order("start", { operation = "transfer", callers = kit.shrunk(1000) })
  local began, per_row = kit.now(), math.ceil(minutes * 60 / ROWS / SAMPLE_S)
  for i = 1, ROWS * per_row do
    local minute = minutes * i / (ROWS * per_row)
    cluster.sleep(math.ceil(math.max(began + 60 * minute - kit.now(), 0) * 1000))
    -- The library retries a rejected call, whose response has the status 200 if it was gathered.
    -- A node's health report names the last token that got `overloaded` in the past minute.
    local health = get(c, leader, "/v1/health")
    assert(not health:find "rejected_token", "an attempt was overloaded: " .. health)
    local row = { minute, 0 }
    for _, name in ipairs(c.names) do
      local now = sample(c, name)
      assert(
        now.errors == first[name].errors,
        "an attempt was overloaded, or failed, at " .. name
      )
      table.insert(samples[name], now)
      table.insert(row, now.mib)
    end
    if i % per_row == 0 then
      local now = caller:order "report"
      row[2], last = (now.calls - last.calls) / (now.seconds - last.seconds), now
      table.insert(rows, row)
      kit.say("  minute %s: %s transfers a second", kit.number(row[1]), kit.number(row[2]))
    end
  end
  caller:order "stop"
  caller:order "verify"

  for _, name in ipairs(c.names) do
    local middle, final = median_mib(samples[name], 2), median_mib(samples[name], 3)
    if final > middle + GROWTH_MIB_MAX then
      kit.problem("the memory of %s has grown from %.0f to %.0f MiB", name, middle, final)
    end
  end
end
