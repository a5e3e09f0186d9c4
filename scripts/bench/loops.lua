-- Processor time of loops over the state, and of the same Lua text on plain tables in this interpreter.
--
--   local loops = require "scripts.bench.loops"
--   local times = loops(program, records) -- in a coroutine of cluster.run; about 10 s for 500,000 records
--
-- Starts one node of `program`, which may be any build, and runs each loop once. Returns { [name] = { state_s,
-- plain_s } }. state_s is the time of the whole node for the request, with the commit. plain_s is the time of the loop
-- alone. The names are:
--   sum, add, read, append                          the loops over `records` records
--   remove_long, insert_long, clear_long            one operation at the front of a list of `records` numbers
--   remove_short, insert_short, clear_short         the same for a hundredth of that length
local cluster = require "support.cluster"
local kit = require "scripts.bench.kit"
local systems = require "scripts.bench.systems"

local REPEATS = 5 -- of an operation on a list

local APP = [[
local commands, queries = {}, {}

function commands.fill(state, a)
  local accounts = state.accounts
  for i = a.from, a.to do
    accounts["account:" .. i] = { name = "customer " .. i, balance = i % 1000, branch = i % 10, active = true }
  end
end

function queries.sum(state)
  local sum = 0
  for _, account in pairs(state.accounts) do sum = sum + account.balance end
  return sum
end

function commands.add(state)
  for _, account in pairs(state.accounts) do account.balance = account.balance + 1 end
end

function queries.read(state, a)
  local accounts, sum = state.accounts, 0
  for i = 1, a.count do sum = sum + accounts["account:" .. i].balance end
  return sum
end

function commands.append(state, a)
  local list = state[a.list]
  for i = 1, a.count do list[#list + 1] = i end
end

function commands.remove(state, a) table.remove(state[a.list], 1) end
function commands.insert(state, a) table.insert(state[a.list], 1, 0) end
function commands.clear(state, a) state[a.list][1] = nil end
function commands.refill(state, a) state[a.list][1] = 0 end

return { commands = commands, queries = queries, init = function() return { accounts = {}, long = {}, short = {} } end }
]]

-- Returns a function that calls a command or query on both sides, and returns the two times.
local function caller(c)
  local app = assert(load(APP))()
  local plain = app.init()
  return function(name, arguments)
    local fields = {}
    for key, value in pairs(arguments) do fields[#fields + 1] = ("%q:%q"):format(key, value) end
    local path = (app.queries[name] and "/v1/query/" or "/v1/command/") .. name
    local before = kit.processor_seconds(c)
    local answer, why = c:http("n1", "POST", path, "{" .. table.concat(fields, ",") .. "}")
    local state_s = kit.processor_seconds(c) - before
    assert(answer and answer.status == 200, answer and answer.body or why)
    before = os.clock()
    local result = (app.queries[name] or app.commands[name])(plain, arguments)
    local plain_s = os.clock() - before
    assert(not result or answer.body:find(result, 1, true), "the state and plain tables give different results")
    return { state_s = state_s, plain_s = plain_s }
  end
end

local function measure_list(call, list, times)
  for _ = 1, REPEATS do
    for _, name in ipairs { "remove", "insert", "clear" } do
      local time, mean = call(name, { list = list }), times[name .. "_" .. list] or { state_s = 0, plain_s = 0 }
      for side, seconds in pairs(time) do mean[side] = mean[side] + seconds / REPEATS end
      times[name .. "_" .. list] = mean
    end
    call("refill", { list = list })
  end
end

return function(program, records)
  local c <close> = systems.moonclave { nodes = 1, flags = {}, program = program }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, APP)
  local call, times = caller(c:start()), {}
  for from = 1, records, 1000 do call("fill", { from = from, to = math.min(from + 999, records) }) end
  call("append", { list = "short", count = records // 100 })
  for _, name in ipairs { "sum", "add", "read", "append" } do
    collectgarbage()
    kit.settle(c)
    times[name] = call(name, { list = "long", count = records })
  end
  measure_list(call, "long", times)
  measure_list(call, "short", times)
  return times
end
