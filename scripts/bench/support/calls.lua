-- The sections `calls`, `tls`, `follower` and `large` of peers.lua: what one Node.js program gets
-- from each system through its usual client (README.md).
local kit = require "scripts.bench.support.kit"
local program = require "scripts.bench.support.program"

local M = {}
local ACCOUNTS = 10000

---@class bench.Work
---@field [1] string the title
---@field [2] string the operation of program.mjs
---@field [3] integer the calls in flight
---@field target? number the least rate, as a multiple of Valkey's
---@field without? string the name of a subject that is left out
---@field in_rows? boolean the balances are in an SQL table, which only Moonclave and Postgres have

---@class bench.Variant
---@field [integer] bench.Work
---@field caption string
---@field tls? boolean
---@field follower? boolean

---@type table<string, bench.Variant>
M.VARIANTS = {
  calls = {
    caption = "at the leader, without TLS",
    { "transfer", "transfer", 1000, target = 1.1 },
    { "transfer", "transfer", 64, target = 1 },
    { "transfer", "transfer", 1 },
    { "transfer in SQL tables", "transfer", 64, in_rows = true },
    { "linearizable read", "read", 1000, target = 1.5 },
    { "linearizable read", "read", 64, target = 0.8 },
  },
  tls = {
    caption = "at the leader, with TLS",
    tls = true,
    -- The client of 1.2.0 opens a connection for each call in flight. On two cores, 1,000
    -- handshakes at once can outlast its time limit.
    { "transfer", "transfer", 1000, without = "release" },
    { "transfer", "transfer", 64 },
    { "linearizable read", "read", 1000, without = "release" },
    { "linearizable read", "read", 64 },
  },
  follower = {
    caption = "through a follower of Moonclave and of etcd, without TLS",
    follower = true,
    { "transfer", "transfer", 1000 },
    { "transfer", "transfer", 64 },
    { "linearizable read", "read", 1000 },
    { "linearizable read", "read", 64 },
  },
  large = {
    caption = "with values of 16 kB, at the leader, without TLS",
    { "put", "put", 1000 },
    { "put", "put", 64 },
    { "get", "get", 1000 },
    { "get", "get", 64 },
  },
}

---@class bench.Subject : bench.Setup
---@field name string
---@field title string

---Returns the cells that compare Moonclave's rate with Valkey's.
---@param work bench.Work
---@param results table<string, table[]>
---@return (string|number)[]
local function against_valkey(work, results)
  if not results.redis then return { "", "", "" } end
  local _, _, ratio, range = kit.paired(results.moonclave, results.redis, "rate")
  local verdict = work.target
    and ("%.1f: %s"):format(work.target, ratio >= work.target and "met" or "missed")
  return { ratio, range, verdict or "" }
end

---Starts a system, and returns its programs: for work in the state, and for work in SQL tables.
---@param group table
---@param subject bench.Subject
---@param variant bench.Variant
---@return { usual: bench.Program, in_rows?: bench.Program }
local function start(group, subject, variant)
  local setup = setmetatable({ tls = variant.tls }, { __index = subject })
  local c, accounts = program.system(group, setup), 10 * kit.shrunk(ACCOUNTS // 10)
  local follower = variant.follower and (c.system == "moonclave" or c.system == "etcd")
  local programs =
    { usual = program.new(group, c, { accounts = accounts, follower = follower }) }
  if c.system == "postgres" then programs.in_rows = programs.usual end
  for _, work in ipairs(c.system == "moonclave" and variant or {}) do
    if work.in_rows then
      programs.in_rows = program.new(group, c, { accounts = accounts, in_rows = true })
    end
  end
  return programs
end

---Measures a variant, and adds its rows to two new tables of the report.
---@param variant bench.Variant
---@param subjects bench.Subject[]
---@param seconds number the length of one measurement
---@param new_table fun(caption: string, head: string[]): table
---@return { work: bench.Work, results: table<string, table[]> }[]
function M.measure(variant, subjects, seconds, new_table)
  local group = kit.group()
  local _ <close> = group
  local programs, head, measured, is_warm = {}, { "", "in flight" }, {}, {}
  for _, subject in ipairs(subjects) do
    programs[subject.name] = start(group, subject, variant)
    table.insert(head, subject.title)
  end
  local rates = new_table(
    ("Calls a second of one Node.js program, %s."):format(variant.caption),
    table.move(
      { "against Valkey", "min to max", "target" },
      1,
      3,
      #head + 1,
      { table.unpack(head) }
    )
  )
  local costs =
    new_table("Processor time in µs for one of those calls: program; leader.", head)

  for _, work in ipairs(variant) do
    local callers, able = kit.shrunk(work[3]), {}
    for _, subject in ipairs(subjects) do
      local own = programs[subject.name][work.in_rows and "in_rows" or "usual"]
      if own and subject.name ~= work.without then
        table.insert(able, { name = subject.name, program = own })
      end
    end
    for _, one in ipairs(able) do -- The compiler of Node.js must warm up to each operation.
      local pair = one.name .. work[1]
      is_warm[pair] = is_warm[pair] or one.program:measure(work[2], kit.shrunk(64), seconds)
    end
    local results = kit.alternate(
      able,
      function(one) return one.program:measure(work[2], callers, seconds) end
    )
    table.insert(measured, { work = work, results = results })

    local rate_row, cost_row = { work[1], callers }, { work[1], callers }
    for _, subject in ipairs(subjects) do
      local own = results[subject.name]
      local function median(field) return kit.number((kit.median(own, field))) end
      table.insert(rate_row, own and median "rate" or "")
      table.insert(cost_row, own and median "program_us" .. "; " .. median "leader_us" or "")
    end
    table.insert(
      rates,
      table.move(against_valkey(work, results), 1, 3, #rate_row + 1, rate_row)
    )
    table.insert(costs, cost_row)
    kit.say("  %s", table.concat(rate_row, " | ", 1, #head))
  end
  for _, own in pairs(programs) do
    for _, one in pairs(own) do
      one:order "verify"
    end
  end
  return measured
end

return M
