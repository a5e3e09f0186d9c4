-- dqlite, measured by the benchmark of Debian's package go-dqlite. That program is a node, and the
-- first node also runs the client.
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local M = {}

---Returns the release of dqlite's library, or nil if it is not installed.
---@return string?
function M.version()
  local _, text = shell.run "dpkg-query -W libdqlite0"
  return text:match "%s(%d+%.%d+%.%d+)"
end

---Starts three new nodes, and lets one client insert rows, one at a time.
---@param size integer the bytes of a value
---@param seconds integer
---@return { rate: number }
function M.measure(size, seconds)
  local c <close>, addresses = cluster.new {}, {}
  for i, name in ipairs(c.names) do
    addresses[i] = c:address(name)
  end
  local client = {
    "--driver",
    "--cluster=" .. table.concat(addresses, ","),
    "--workers=1",
    "--value-size=" .. size,
    "--duration=" .. seconds + 2,
  }
  function c.options.wrap(_, name)
    local role = name == "n1" and client or { "--join=" .. addresses[1] }
    return "dqlite-benchmark",
      { "--db=" .. c:address(name), "--dir=" .. c.nodes[name].data, table.unpack(role) }
  end
  c:launch()
  -- The client begins while the first node is the only voter, so its first writes are not counted.
  cluster.eventually("dqlite has three voters", function()
    local _, members =
      cluster.execute("dqlite", { "-s", addresses[1], "benchmark", ".cluster" })
    return select(2, members:gsub("|voter", "")) == #addresses, members
  end)
  local began_ns = (uv.gettimeofday() + 1) * 1000000000
  assert(cluster.wait(c.nodes.n1.process, (seconds + 60) * 1000) == 0, c:log "n1")

  local report = shell.must("cat %s/*/results/0-exec-*", shell.quote(c.nodes.n1.data))
  local writes, failures = report:match "^(.*)\nerrors(.*)$"
  local times = {}
  for time in writes:gmatch "\n(%d+) " do
    if tonumber(time) >= began_ns then times[#times + 1] = tonumber(time) end
  end
  -- The write that is in flight at the end may be cancelled.
  assert(select(2, failures:gsub("\n%d+ ", "")) <= 1, "dqlite's writes fail:" .. failures)
  assert(#times > 1, "dqlite has written too little: raise --seconds")
  return { rate = (#times - 1) / (times[#times] - times[1]) * 1e9 }
end

return M
