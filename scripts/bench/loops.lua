-- Processor time of loops over the state, and of the same Lua text on plain tables in lua5.4.
--
--   local loops = require "scripts.bench.loops"
--   -- In a coroutine of cluster.run. This takes about 15 s for 500,000 records.
--   local times = loops(program, records)
--
-- Starts one node of `program`, which may be any build, and runs each loop once. Returns a table
-- that maps each name to { state_s, plain_s }. state_s is the time of the whole node for the
-- request, including the commit. plain_s is the time of the loop alone. The names are:
--   sum, add, read, append                   loops over `records` records with string keys
--   sum_list                                 the sum over a list, where plain Lua misses no cache
--   remove_long, insert_long, clear_long     one operation at the front of `records` numbers
--   remove_short, insert_short, clear_short  the same for a list of a hundredth of that length
local cluster = require "support.cluster"
local kit = require "scripts.bench.kit"
local systems = require "scripts.bench.systems"

local REPEATS = 5 -- of an operation on a list
local LIMIT_S = 60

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

function commands.fill_list(state, a)
  local rows = state.rows
  for i = a.from, a.to do rows[i] = { name = "customer " .. i, balance = i % 1000, branch = i % 10, active = true } end
end

function queries.sum_list(state) return queries.sum { accounts = state.rows } end

function commands.append(state, a)
  local list = state[a.list]
  for i = 1, a.count do list[#list + 1] = i end
end

function commands.remove(state, a) table.remove(state[a.list], 1) end
function commands.insert(state, a) table.insert(state[a.list], 1, 0) end
function commands.clear(state, a) state[a.list][1] = nil end
function commands.refill(state, a) state[a.list][1] = 0 end

local function init() return { accounts = {}, rows = {}, long = {}, short = {} } end
return { commands = commands, queries = queries, init = init }
]]

-- Prints the time and the result of each call. It needs a new process, because plain tables are
-- much slower in a heap that earlier work has fragmented.
local PLAIN = [[
local app = dofile(%q)
local state = app.init()
for _, call in ipairs { %s } do
  if call.settles then collectgarbage() end
  local run, before = app.queries[call.name] or app.commands[call.name], os.clock()
  local result = run(state, call.arguments)
  print(os.clock() - before, result or "")
end]]

-- Returns the calls in their order, each { name, arguments, figure, share, settles }. A call's
-- time, multiplied by its share, is added to its figure.
local function plan(records)
  local calls = {}
  local function add(call) calls[#calls + 1] = call end
  local function fill(name)
    for from = 1, records, 1000 do
      add { name = name, arguments = { from = from, to = math.min(from + 999, records) } }
    end
  end
  local function loop(name)
    add {
      name = name,
      arguments = { list = "long", count = records },
      figure = name,
      share = 1,
      settles = true,
    }
  end
  add { name = "append", arguments = { list = "short", count = records // 100 } }
  loop "append" -- before the records exist, which would double plain Lua's time
  fill "fill"
  for _, name in ipairs { "sum", "add", "read" } do
    loop(name)
  end
  for _, list in ipairs { "long", "short" } do
    for _ = 1, REPEATS do
      for _, name in ipairs { "remove", "insert", "clear" } do
        add {
          name = name,
          arguments = { list = list },
          figure = name .. "_" .. list,
          share = 1 / REPEATS,
        }
      end
      add { name = "refill", arguments = { list = list } }
    end
  end
  fill "fill_list"
  loop "sum_list"
  return calls
end

local function arguments_of(call, format)
  local fields = {}
  for key, value in pairs(call.arguments) do
    fields[#fields + 1] = format:format(key, value)
  end
  return "{" .. table.concat(fields, ",") .. "}"
end

-- Returns an iterator over the time and the result of each call.
local function run_plain(c, calls)
  local texts, path = {}, c.folder .. "/plain.lua"
  for i, call in ipairs(calls) do
    texts[i] = ("{ name = %q, settles = %s, arguments = %s }"):format(
      call.name,
      call.settles,
      arguments_of(call, "%s=%q")
    )
  end
  cluster.write_file(path, PLAIN:format(c.app, table.concat(texts, ",")))
  local code, text = cluster.execute("lua5.4", { path }, { limit_ms = LIMIT_S * 1000 })
  assert(code == 0, text)
  return text:gmatch "(%S+)\t(%S*)\n"
end

-- Returns the node's time and its answer.
local function run_in_node(c, call)
  local kind = APP:find("queries." .. call.name .. "(", 1, true) and "query" or "command"
  if call.settles then kit.settle(c) end
  local before = kit.processor_seconds(c)
  local answer, why = c:http(
    "n1",
    "POST",
    ("/v1/%s/%s?timeout=%d"):format(kind, call.name, LIMIT_S),
    arguments_of(call, "%q:%q")
  )
  assert(answer and answer.status == 200, answer and answer.body or why)
  return kit.processor_seconds(c) - before, answer.body
end

return function(program, records)
  local c <close> = systems.moonclave { nodes = 1, flags = {}, program = program }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, APP)
  local calls, times = plan(records), {}
  local next_plain = run_plain(c, calls)
  c:start()
  for _, call in ipairs(calls) do
    local plain_s, result = next_plain()
    local state_s, answer = run_in_node(c, call)
    assert(answer:find(result, 1, true), "the state and plain tables give different results")
    if call.figure then
      local sum = times[call.figure] or { state_s = 0, plain_s = 0 }
      sum.state_s, sum.plain_s =
        sum.state_s + state_s * call.share, sum.plain_s + plain_s * call.share
      times[call.figure] = sum
    end
  end
  return times
end
