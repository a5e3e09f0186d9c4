-- Both followers need 4 ms for each read of tables.db, while every command reads a random row.
-- After a period of load the leader is killed, and the next command must succeed within 5 s.
local cluster = require "support.cluster"
local shim = require "support.faults.shim"
local uv = require "luv"

local SECONDS, ROWS, CLIENTS, FAILOVER_SECONDS_MAX = tonumber(arg[1]), 60000, 32, 5
local FSM = [[
local fsm = { commands = {} }
fsm.sql = { tables = { rows = { columns = { id = "integer", text = "string" }, key = { "id" } } } }
function fsm.init() return {} end
function fsm.commands.fill(_, range, ctx)
  for id = range.first, range.last do
    ctx.sql.put("rows", { id = id, text = ("x"):rep(900) })
  end
end
function fsm.commands.read(_, key, ctx) return #ctx.sql.get("rows", key).text end
return fsm
]]

local function read(client)
  local body = ('{"id":%d}'):format(math.random(ROWS))
  local answer = client:request("POST", "/v1/command/read", body)
  return answer and answer.status == 200
end

cluster.run(function()
  local c <close> = cluster.new { wrap = shim.wrap, stable = true }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, FSM)
  local leader = c:start():leader()
  local followers = c:others(leader)
  for first = 1, ROWS, 1000 do
    local range = ('{"first":%d,"last":%d}'):format(first, first + 999)
    assert(c:http(leader, "POST", "/v1/command/fill", range).status == 200)
  end
  for _, name in ipairs(followers) do
    -- A SELECT waits until the node has written all rows.
    cluster.eventually(
      name .. " has the rows",
      function()
        return cluster.moonclave("sql", "SELECT 1 FROM rows LIMIT 1", "--addr", c:address(name))
          == 0
      end
    )
    shim.set(c, name, { sql_read_ms = 4 })
  end

  local succeeded, failed, pending, health, killed_ns = 0, 0, {}, nil, nil
  cluster.with_clients(CLIENTS, function(_, going)
    local client = c:client(leader)
    while going() and not killed_ns do
      if read(client) then
        succeeded = succeeded + 1
      elseif not killed_ns then
        failed = failed + 1
      end
    end
    client:close()
  end, function()
    cluster.sleep(SECONDS * 1000)
    health = c:http(leader, "GET", "/v1/health").body:match '.*"text":"(.-)"'
    for i, name in ipairs(followers) do
      pending[i] = c:http(name, "GET", "/v1/status").body:match '"apply_pending":(%d+)'
    end
    killed_ns = uv.hrtime()
    c:kill(leader)
  end)

  local client = c:client(followers[1])
  cluster.eventually("a command after the failover", function() return read(client) end)
  local seconds = (uv.hrtime() - killed_ns) / 1e9
  client:close()
  print(("%d commands succeeded and %d failed; %s"):format(succeeded, failed, health))
  local figures = "the followers had %d and %d entries to apply; the failover took %.2f s"
  print(figures:format(pending[1], pending[2], seconds))
  assert(failed == 0 and seconds <= FAILOVER_SECONDS_MAX, "the promise is broken")
end)
