-- The leader dies during `upgrade finalize`, in a cluster of three nodes that 1.0.0 has founded.
local cluster = require "support.cluster"
local from_1_0 = require "support.compatibility.upgrades.from_1_0"
local json = require "moonclave.json"
local shim = require "support.faults.shim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.t = { key = { "id" }, columns = { id = "integer" } }
function fsm.commands.add(state, id, ctx)
  state.sum = (state.sum or 0) + id
  ctx.sql.put("t", { id = id })
end
function fsm.queries.sums(state, _, ctx)
  local sum = 0
  for row in ctx.sql.range("t", "all") do sum = sum + row.id end
  return { state.sum, sum }
end
return fsm]]
local STALLED_MS = 3600000

local function send_add(c, name, id)
  local headers = { ["idempotency-key"] = "add-" .. id }
  return c:http(name, "POST", "/v1/command/add", tostring(id), { headers = headers })
end

local function add(c, id)
  cluster.eventually("the command is applied", function()
    local response = send_add(c, c:leader(), id)
    return response and response.status == 200, response and response.body
  end)
end

-- Returns an upgraded cluster in which 1 was added, its leader, and the list of its followers.
-- With `previous`, the cluster is first finalized with that program.
local function upgraded(previous)
  local flags = { "--election-timeout-ms=400" }
  local c = from_1_0.cluster { fsm = APP, wrap = shim.wrap, flags = flags }
  add(c, 1)
  if previous then
    c:restart_with(previous)
    cluster.eventually(
      "the previous release has finalized",
      function() return c:run(previous, "upgrade", "finalize", "--yes") == 0 end
    )
  end
  c:restart_with(c.new)
  local leader = c:leader()
  return c, leader, c:others(leader)
end

local function set_disks(c, names, faults)
  for _, name in ipairs(names) do
    shim.set(c, name, faults)
  end
end

-- Calls `send` in the background, and waits until the log of each named node has grown. An election
-- on a busy machine may end the request before that.
local function append(c, names, send)
  local before, has_ended = c:facts(names[1]).last_index, false
  cluster.spawn(function()
    send()
    has_ended = true
  end)
  for _, name in ipairs(names) do
    cluster.eventually(
      name .. " has a new entry",
      function() return has_ended or c:facts(name).last_index > before end
    )
  end
end

local function finalize_at(c, name)
  return function() return c:http(name, "POST", "/v1/admin/finalize", "{}") end
end

-- Completes the upgrade, and checks that each node has added 1, 2 and 4 exactly once.
local function finish(c)
  cluster.eventually("the cluster is finalized", function()
    local code, text = c:run(c.new, "upgrade", "finalize", "--yes")
    return code == 0, text
  end)
  add(c, 2)
  add(c, 4)
  local hashes = {}
  for i, name in ipairs(c.names) do
    c:catch_up(name)
    local sums = cluster.eventually(name .. " serves", function()
      local response = c:http(name, "GET", "/v1/query/sums?consistency=stale")
      return response.status == 200 and response.body, response.body
    end)
    assert.same({ 7, 7 }, json.decode(sums))
    assert.equal(from_1_0.LEVEL, c:facts(name).level)
    assert.not_matches("diverged", c:log(name))
    hashes[i] = c:facts(name).state_hash
  end
  assert.same({ hashes[1], hashes[1], hashes[1] }, hashes)
end

describe("finalize loses nothing if the leader dies", function()
  from_1_0.it(
    "after the followers have received the entry, but before it is committed",
    function()
      local c <close>, leader, followers = upgraded()
      set_disks(c, followers, { sync_ms = STALLED_MS })
      append(c, { leader, table.unpack(followers) }, finalize_at(c, leader))
      c:kill(leader)
      set_disks(c, followers, {})

      add(c, 2)
      c:start(leader)
      finish(c)
    end
  )

  from_1_0.it_with_previous(
    "with the only copy of the entry, and returns with 1.1.0",
    function()
      local c <close>, leader, followers = upgraded(from_1_0.previous_program())
      -- The followers write nothing more while they wait for the sync of this command.
      set_disks(c, followers, { sync_ms = STALLED_MS })
      append(c, { leader, table.unpack(followers) }, function() send_add(c, leader, 2) end)
      append(c, { leader }, finalize_at(c, leader))
      c:kill(table.unpack(c.names))
      set_disks(c, followers, {})
      c:start(table.unpack(followers))
      add(c, 4)

      -- On a busy machine, a follower may have written both entries at once.
      if c:facts(c:leader()).level == 6 then
        c.programs[leader] = from_1_0.previous_program()
        c:start(leader)
        c:catch_up(leader)
        c:stop(leader)
      end
      c.programs[leader] = c.new
      c:start(leader)
      finish(c)
    end
  )

  from_1_0.it(
    "after the entry is applied, but before any node has its snapshot #deep",
    function()
      local c <close>, leader = upgraded()
      set_disks(c, c.names, { sql_write_ms = STALLED_MS })
      add(c, 2)
      cluster.eventually(
        "the level is raised",
        function() return finalize_at(c, leader)().status == 200 end
      )
      c:kill(leader)
      set_disks(c, c.names, {})

      add(c, 4)
      c:start(leader)
      finish(c)
    end
  )
end)
