-- Nodes that believe that they run in a container with little memory, and queries that try to
-- exceed it. Nothing enforces the limit, so `peak_mib` shows by how much a node has passed it.
local cluster = require "support.cluster"

local M = {}

-- Returns whether this machine lets users make the mount namespaces that `wrap` needs.
function M.is_available()
  return os.execute "unshare -rm mount -t tmpfs none /sys/fs/cgroup 2>/dev/null"
end

-- Returns the option `wrap` of cluster.new for nodes whose control group has this many MiB.
function M.wrap(mib)
  local script = "mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory && "
    .. ('echo %d | tee memory.max >memory/memory.limit_in_bytes && exec "$0" "$@"'):format(
      mib << 20
    )
  return function(_, _, program, arguments)
    return "unshare", { "-rm", "sh", "-c", script, program, table.unpack(arguments) }
  end
end

-- Makes a node's control group report that this many MiB are in use.
function M.use(c, name, mib)
  local groups = ("/proc/%d/root/sys/fs/cgroup/"):format(c.nodes[name].process.pid)
  cluster.write_file(groups .. "memory.stat", ("anon %d\n"):format(mib << 20))
  cluster.write_file(groups .. "memory/memory.stat", ("total_rss %d\n"):format(mib << 20))
end

-- Returns the most resident memory that a node has had, plus that of each of its workers.
function M.peak_mib(c, name)
  local pid, kib = c.nodes[name].process.pid, 0
  local children = cluster.read_file(("/proc/%d/task/%d/children"):format(pid, pid))
  for one in (pid .. " " .. children):gmatch "%d+" do
    kib = kib + cluster.read_file("/proc/" .. one .. "/status"):match "VmHWM:%s*(%d+)"
  end
  return kib // 1024
end

-- Lua source that adds to the variable `fsm`.
M.FSM = [[
local NUMBERS = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 20) "
local TEXT = "hex(zeroblob(1e6 + x))"
fsm.sql = {
  tables = { rows = { columns = { id = "integer" }, key = { "id" } } },
  queries = {
    many_values = NUMBERS .. "SELECT length(max(" .. TEXT:rep(15, ", ") .. ")) AS n FROM c LIMIT 1",
    large_result = NUMBERS .. "SELECT " .. TEXT .. " AS text FROM c",
  },
}
function fsm.commands.fill(state)
  state.items = state.items or {}
  local items = state.items
  for i = #items + 1, #items + 10000 do items[i] = { rank = i * 7919 % 10007 } end
end
function fsm.queries.sorted(state)
  local list = {}
  for i, item in ipairs(state.items) do list[i] = item end
  table.sort(list, function(a, b) return a.rank < b.rank end)
  return list[1]
end
function fsm.queries.sum(state)
  local sum = 0
  for _, item in ipairs(state.items) do sum = sum + item.rank end
  return sum
end
function fsm.queries.copied(state) return #copy(state.items) end
function fsm.queries.tables()
  local list
  while true do list = { list } end
end
function fsm.queries.strings()
  local list, text = {}, ("x"):rep(1000):rep(1000)
  for i = 1, math.huge do list[i] = text .. i end
end
function fsm.queries.whole(state) return state end
function fsm.queries.escaped() return ("\1"):rep(1000):rep(4000) end
]]

M.QUERIES = "many_values large_result sorted sum copied tables strings whole escaped"

-- Sends a query of M.QUERIES to a node, and returns the response.
function M.ask(c, name, query)
  return c:http(name, "GET", "/v1/query/" .. query .. "?timeout=30")
end

-- Fills the state until it rejects more.
function M.fill(c)
  repeat
    local answer = c:http("n1", "POST", "/v1/command/fill?timeout=30", "{}")
    assert(answer.status == 200 or answer.status == 507, answer.body)
  until answer.status == 507
end

return M
