-- The sections `gathered` and `engine` of peers.lua: the leader's costs once the transport is
-- cheap. Each function adds rows to a bench.Comparison.
local callgrind = require "support.measure.callgrind"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local native = require "native.bench"
local program = require "scripts.bench.support.program"
local systems = require "scripts.bench.support.systems"

local M = {}
local ADMIN = "Bearer mct1.admin.dev" -- a token for a node without a secret

---Counts the instructions of transfers that the client gathers into one request after another.
---@param report bench.Comparison
---@param subject bench.Subject
function M.instructions(report, subject)
  local group = kit.group()
  local _ <close> = group
  local c = program.system(group, subject, function(c) callgrind.start(callgrind.attach(c)) end)
  local caller, leader = program.new(group, c, { accounts = 1024 }), c:leader()
  local order = { operation = "transfer", callers = 128, count = 128 * kit.shrunk(32) }
  local function run()
    caller:order("run", order)
    callgrind.await_idle(c)
  end
  run()
  local _, _, nodes = callgrind.count(c, run)
  caller:order "verify"
  local count = nodes[leader].instructions / order.count
  report:add("instructions of a gathered transfer in the state", count, 30000)
end

---@param report bench.Comparison
---@param subject bench.Subject
---@param seconds number
function M.rows(report, subject, seconds)
  local group = kit.group()
  local _ <close> = group
  local c = program.system(group, subject)
  local subjects = {
    { name = "moonclave", caller = program.new(group, c, { accounts = 1000, in_rows = true }) },
    { name = "state", caller = program.new(group, c, { accounts = 1000 }) },
  }
  subjects[2].title = "in the state"
  local count = 250 * math.ceil(160 * seconds)
  local function measure(one) return { us = one.caller:cost("transfer", 250, count) / count } end
  kit.alternate(subjects, measure, 1)
  local results = kit.alternate(subjects, measure)
  for _, one in ipairs(subjects) do
    one.caller:order "verify"
  end
  report:compare("µs of a transfer between two SQL rows", subjects, results, { state = 1.5 })
end

---Each system has one node, because every node of Moonclave does this work.
---@param report bench.Comparison
---@param subjects bench.Subject[]
---@param seconds number
function M.ledger(report, subjects, seconds)
  local group = kit.group()
  local _ <close> = group
  local callers, count = {}, math.ceil(15 * seconds)
  for _, subject in ipairs(subjects) do
    local c =
      program.system(group, setmetatable({ app = "ledger", nodes = 1 }, { __index = subject }))
    callers[subject.name] = program.new(group, c, { accounts = 2 * kit.shrunk(5000) })
    callers[subject.name]:cost("post", 1, kit.shrunk(5))
  end
  local results = kit.alternate(
    subjects,
    function(one) return { us = callers[one.name]:cost("post", 1, count) / count / 1000 } end
  )
  for _, caller in pairs(callers) do
    caller:order "verify"
  end
  report:compare(
    "µs of a ledger's transfer, 1,000 in a command",
    subjects,
    results,
    { release = 0.6 }
  )
end

---Four connections send one SELECT in each request, so that gathering plays no part.
---@param report bench.Comparison
---@param subjects bench.Subject[]
function M.selects(report, subjects)
  local group = kit.group()
  local _ <close> = group
  local clusters, count = {}, kit.shrunk(10000)
  for i, subject in ipairs(subjects) do
    local c = systems.moonclave {
      nodes = 1,
      app = "scripts/bench/apps/selects",
      program = subject.program,
      flags = { "--user-rate-max=0", table.unpack(subject.flags or {}) },
    }
    group[i], clusters[subject.name] = c, c
    c.title, c.protocol, c.over_http = subject.title, native.random_json, true
    c.headers = { authorization = ADMIN }
    local fill = json.encode { count = count, owner = "ann" }
    local response = assert(c:start():http("n1", "POST", "/v1/command/fill", fill))
    assert(response.status == 200, response.body)
  end

  for _, case in ipairs {
    { "µs of a declared SELECT by key", query = "user", authorization = ADMIN },
    { "µs of the same with `:user`", query = "note", authorization = "User ann" },
  } do
    local path, headers = "/v1/query/" .. case.query, { authorization = case.authorization }
    local header = "authorization: " .. case.authorization .. "\r\n"
    local results = kit.alternate(subjects, function(subject)
      local c = clusters[subject.name]
      local body = assert(c:http("n1", "POST", path, '{"id":1}', { headers = headers })).body
      assert((json.decode(body)[1] or {}).name == case.query .. " 1", body)
      function c.requests(key)
        local post = systems.keyed_post(path, ('{"id":<1 %d>}'):format(count), key)
        return (post:gsub("\r\n", "\r\n" .. header, 1))
      end
      return { us = kit.measure(c, { clients = 4, keys = 1, size = 0 }).leader_us }
    end)
    report:compare(case[1], subjects, results, { release = 0.6 })
  end
end

return M
