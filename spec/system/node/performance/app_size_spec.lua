-- A request must not pay for the rest of its app. This counts the instructions of a node and its
-- worker under callgrind, in a small app and in one with more functions, routes and tables.
local callgrind = require "support.measure.callgrind"
local cluster = require "support.cluster"
local uv = require "luv"

local GROWTH_MAX, REQUESTS_COUNTED = 1.15, 100

if (os.getenv "SANITIZE" or "") ~= "" then
  return pending "the cost of an app's size (valgrind cannot run a program with sanitizers)"
end

-- The names of the additions sort before the names that the requests use.
local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function add(name, has_table)
  local arguments = { id = "integer", text = "string" }
  fsm.commands[name .. "_put"] = function(state, args) state[args.id] = args.text end
  fsm.queries[name .. "_get"] = function(state, args) return state[args.id] end
  fsm.declare[name .. "_put"] = { arguments = arguments, access = "write" }
  fsm.declare[name .. "_get"] = { arguments = arguments, access = "read" }
  if not has_table then return end
  fsm.sql.tables[name] = { columns = arguments, key = { "id" } }
  fsm.sql.queries[name .. "_select"] = "SELECT :text FROM " .. name .. " WHERE id = :id"
  fsm.declare[name .. "_select"] = { arguments = arguments, access = "read" }
end
add("used", true)
for i = 1, ADDED // 2 do add("more" .. i, i % 2 == 0) end
function fsm.commands.insert(_, args, ctx) ctx.sql.put("used", args) end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
local routes = {}
local function add(name)
  routes["GET /api/" .. name .. "/:id"] = function(request)
    return 200, { cluster.query(name .. "_get", { id = request.params.id, text = "" }) }
  end
  routes["POST /api/" .. name .. "/:id"] = function(request)
    return 200, { cluster.command(name .. "_put", { id = request.params.id, text = "a" }) }
  end
end
add "used"
for i = 1, ADDED // 2 do add("more" .. i) end
return { routes = routes }]]

local REQUESTS = {
  { "POST", "/v1/command/used_put", '{"id":1,"text":"a"}' },
  { "GET", "/v1/query/used_get?id=1&text=a" },
  { "POST", "/api/used/1" },
  { "GET", "/api/used/1" },
  { "GET", "/v1/query/used_select?id=1&text=a" },
  { "POST", "/v1/command/insert", '{"id":1,"text":"a"}' },
}

-- Returns the instructions of each of the requests, in an app with `added` more functions and
-- routes, and a quarter as many more tables.
local function costs_with(added)
  local c <close> = callgrind.attach(cluster.new { nodes = 1, count_workers = true })
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, tonumber("700", 8)))
  cluster.write_file(c.app .. "/fsm.lua", (FSM:gsub("ADDED", added)))
  cluster.write_file(c.app .. "/api.lua", (API:gsub("ADDED", added)))
  local client, costs = c:client(callgrind.start(c)), {}
  for i, request in ipairs(REQUESTS) do
    local function send()
      for _ = 1, REQUESTS_COUNTED do
        local answer = assert(client:request(table.unpack(request)))
        assert.equal(200, answer.status, answer.body)
      end
    end
    -- The first count fills pools and caches, and any count may include a full garbage collection.
    local function count() return callgrind.count(c, send) // REQUESTS_COUNTED end
    costs[i] = math.min(count(), count(), count())
  end
  client:close()
  return costs
end

cluster.it(
  "a request costs about the same in a large app as in a small one #deep #plain",
  function()
    local small, large = costs_with(0), costs_with(100)
    local largest, lines = 0, {}
    for i, request in ipairs(REQUESTS) do
      largest = math.max(largest, large[i] / small[i])
      lines[i] = ("%s %s: %d against %d"):format(request[1], request[2], large[i], small[i])
    end
    assert(largest <= GROWTH_MAX, table.concat(lines, "\n"))
  end
)
