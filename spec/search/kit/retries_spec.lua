-- Random handlers with loops, clocks, salts and the answers of other services are interrupted, and
-- retried on other nodes and across deploys. No command may be applied twice, and no command may
-- get the result of another.
--
-- Each command has an `id`, which a handler uses once in an attempt, and returns its arguments.
-- The handler logs an error if a result is not that of its own command.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local ROUTES, ATTEMPTS_MAX = 12, 6

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { applied = {} } end
for _, name in ipairs { "pay", "book" } do
  fsm.commands[name] = function(state, arguments)
    state.applied[arguments.id] = (state.applied[arguments.id] or 0) + 1
    return { name = name, id = arguments.id, value = arguments.value }
  end
end
function fsm.queries.applied(state) return state.applied end
return fsm]]

local HEAD = [[
local cluster, crypto = require "moonclave.cluster", require "moonclave.crypto"
local http = require "moonclave.http"
local api = { routes = {} }
local function outside() return http.request { url = "https://a.test" }:json() end
local function send(name, arguments, options)
  local result = cluster.command(name, arguments, options)
  if result.name ~= name or result.id ~= arguments.id or result.value ~= arguments.value then
    print("WRONG", arguments.id, "got the result of", result.id)
  end
end
]]

-- The statements of a handler, in which @ stands for an id and NAME for a command. A handler of
-- only STEADY statements must succeed in the end.
local STEADY = {
  "send(NAME, { id = @, value = 1 })",
  "for k, v in pairs(request:json()) do send(NAME, { id = @ .. k, value = v }) end",
  'send(NAME, { id = @, salt = crypto.token() }, { may_differ = { "salt" } })',
  'send(NAME, { id = @, at = { s = os.time() } }, { may_differ = { "at.s" } })',
  'send(NAME, { id = @, salt = outside()[2] }, { may_differ = { "salt" } })',
  'send(NAME, { id = @, salt = math.random() }, { may_differ = { "salt" }, key = @ })',
}
local UNSTEADY = {
  "send(NAME, { id = @, value = crypto.token() })",
  "send(NAME, { id = @, value = os.time() })",
  "for _, k in ipairs(outside()) do send(NAME, { id = @ .. k }) end",
  [[for _, k in ipairs(outside()) do
    send(NAME, { id = @ .. k, salt = math.random() }, { may_differ = { "salt" } }) end]],
  "if os.time() % 2 == 0 then send(NAME, { id = @ }) end",
  'if not cluster.query "applied"[@] then send(NAME, { id = @ }) end',
  'send(outside()[1] == "a" and "pay" or "book", { id = @ })',
  [[if not pcall(send, NAME, { id = @, value = #outside() }) then
    send(NAME, { id = @ }, { key = false }) end]],
}

local function pick(list) return list[math.random(#list)] end

local function shuffled(list)
  for i = #list, 2, -1 do
    local j = math.random(i)
    list[i], list[j] = list[j], list[i]
  end
  return list
end

local function new_handler(number)
  local handler = { is_steady = number % 2 == 0 }
  for i = 1, math.random(5) do
    local text = pick((handler.is_steady or math.random(2) == 1) and STEADY or UNSTEADY)
    handler[i] =
      text:gsub("@", ('"%d.%d"'):format(number, i)):gsub("NAME", pick { '"pay"', '"book"' })
  end
  return handler
end

-- Returns a version of the app, in which the unsteady handlers have their statements in a new
-- order, and may lack one.
local function version_of(handlers)
  local lines = { HEAD, "-- " .. math.random(1 << 40) }
  for number, handler in ipairs(handlers) do
    local steps = table.move(handler, 1, #handler, 1, {})
    if not handler.is_steady and math.random(2) == 1 then table.remove(shuffled(steps)) end
    lines[#lines + 1] = ('api.routes["POST /%d"] = function(request)\n%s\nreturn 204 end'):format(
      number,
      table.concat(steps, "\n")
    )
  end
  return { ["fsm.lua"] = FSM, ["api.lua"] = table.concat(lines, "\n") .. "\nreturn api" }
end

local function outside()
  return { json = { table.unpack(shuffled { "a", "b", "c" }, 1, math.random(3)) } }
end

local function play(seed, met)
  math.randomseed(seed)
  local handlers = {}
  for number = 1, ROUTES do
    handlers[number] = new_handler(number)
  end
  local folder <close> = shell.folder()
  shell.write_files(folder.path, version_of(handlers))
  local c <close> = sim.cluster { app = folder.path, seed = seed, http = outside }
  for number, handler in ipairs(handlers) do
    local attempts = math.random(2, ATTEMPTS_MAX)
    for attempt = 1, attempts do
      local response = assert(c:request {
        path = "/" .. number,
        json = { w = 1, x = 2, y = 3, z = 4 },
        headers = { ["idempotency-key"] = number },
        node = "n" .. math.random(3),
        interrupt_after = attempt < attempts and math.random(6) or nil,
      })
      local status = response.status
      assert(met[status] and not (handler.is_steady and status == 409), response.body)
      met[status] = met[status] + 1
      c:run(math.random(0, 1))
      if math.random(8) == 1 then
        assert(c:deploy(version_of(handlers)))
        c:settle()
        met.deploys = met.deploys + 1
      end
    end
  end
  for id, times in pairs(c:query "applied") do
    assert(times == 1, ("the command %s was applied %d times"):format(id, times))
  end
  for _, line in ipairs(c:log()) do
    assert(not line:find "WRONG", line)
  end
end

describe("random handlers that are interrupted and retried", function()
  it("never apply a command twice, or get the result of another command", function()
    local met = { [204] = 0, [409] = 0, [504] = 0, deploys = 0 }
    depth.each_seed(depth(3, 20), function(seed) play(seed, met) end)
    if depth.is_deep then
      local summary = "%d attempts finished, %d were interrupted, %d met a conflict; %d deploys"
      print(summary:format(met[204], met[504], met[409], met.deploys))
    end
    for what, count in pairs(depth.is_replay and {} or met) do
      assert(count > 0, what)
    end
  end)
end)
