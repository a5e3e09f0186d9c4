-- Queries that need more memory than the system has free fail, and their node goes on.
local cluster = require "support.cluster"
local container = require "support.faults.container"
local shell = require "support.shell"

local APP = "local fsm = { commands = {}, queries = {} } "
  .. container.FSM
  .. [[
local json = require "moonclave.json"
fsm.sql.queries.large_row = NUMBERS .. "SELECT hex(zeroblob(1e5)) AS text FROM c"
function fsm.queries.medium()
  local list = {}
  for i = 1, 50000 do list[i] = { i } end
  return #list
end
function fsm.queries.encoded() return #json.encode(("\1"):rep(1000):rep(9000)) end
function fsm.queries.shared()
  local list, text = {}, ("x"):rep(1000):rep(100)
  for i = 1, 150 do list[i] = text end
  return list
end
]]

-- A node with SQL tables maps and unmaps large stacks, so `leave_free` needs an app without them.
local function start(options, has_tables)
  local c = cluster.new(options)
  c.app = c.folder .. "/app.lua"
  cluster.write_file(c.app, APP .. (has_tables and "" or "fsm.sql = nil ") .. "return fsm")
  c:start()
  return c
end

-- Lets a running node allocate only this much more, as `ulimit -d` does.
local function leave_free(c, name, mib)
  local pid = c.nodes[name].process.pid
  local used_kib = cluster.read_file(("/proc/%d/status"):format(pid)):match "VmData:%s*(%d+)"
  shell.must("prlimit --pid %d --data=%d", pid, (used_kib + mib * 1024) * 1024)
end

local function assert_lacks_memory(c, name, query)
  local answer = assert(container.ask(c, name, query))
  assert.matches("more memory than this node has free", answer.body:sub(1, 300))
end

-- AddressSanitizer reserves address space in its own way.
describe("a query that needs more memory than is free #plain", function()
  cluster.it("fails on a helper and on a follower, and stops no node", function()
    local c <close> = start { nodes = 3 }
    local leader = c:leader()
    for _, name in ipairs(c.names) do
      leave_free(c, name, 60)
    end
    for _, name in ipairs { leader, c:others(leader)[2] } do
      assert_lacks_memory(c, name, "tables")
      assert.equal("50000", container.ask(c, name, "medium").body)
    end
    assert.equal(200, c:http(leader, "POST", "/v1/command/fill", "{}").status)
    c:stop(table.unpack(c.names))
  end)

  cluster.it("fails wherever it needs that memory", function()
    local c <close> = start { nodes = 1 }
    leave_free(c, "n1", 24)
    for query in ("strings shared escaped encoded"):gmatch "%S+" do
      assert_lacks_memory(c, "n1", query)
    end
    assert.equal(200, c:http("n1", "POST", "/v1/command/fill", "{}").status)
    c:stop "n1"
  end)

  if not container.is_available() then return end

  cluster.it("fails before its control group is full, where the kernel would kill", function()
    local c <close> = start({ nodes = 1, wrap = container.wrap(2048) }, true)
    container.use(c, "n1", 2040)
    assert_lacks_memory(c, "n1", "medium")
    for query in ("many_values large_row"):gmatch "%S+" do
      assert.matches("the SELECT needs too much memory", container.ask(c, "n1", query).body)
    end
    container.use(c, "n1", 2048 - 60) -- The query ends, but its result is too large as JSON.
    assert.equal(429, container.ask(c, "n1", "escaped").status)
    container.use(c, "n1", 500)
    for query in ("medium many_values large_row escaped"):gmatch "%S+" do
      assert.equal(200, container.ask(c, "n1", query).status, query)
    end
  end)
end)
