-- An earlier version of a page, with its valid checksum, returns to the SQL file of a real node.
local cluster = require "support.cluster"
local expect = require "support.expect"
local pages = require "support.faults.pages"
local moonclave = cluster.moonclave

local LOST = "the file has a wrong checksum: the disk has lost a write"
local FSM = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
function fsm.commands.put(_, a, ctx)
  for n = a.from, a.to do
    ctx.sql.put("t", { n = n, text = ("<%s %d>"):format(a.word, n) .. ("x"):rep(100) })
  end
end
return fsm
]]
local FLAGS = { "--election-timeout-ms=500", "--heartbeat-ms=60", "--trailing-entries=0" }

local function file(c, name) return c.nodes[name].data .. "/tables.db" end

local function request(c, name, method, path, body)
  return cluster.eventually(name .. path, function()
    local answer = c:http(name, method, path, body)
    return answer and answer.status == 200 and answer.body, answer and answer.body
  end)
end

-- The backup moves the rows from the WAL to the file, and shortens the log. Returns the file.
local function put(c, name, word, from, to)
  local body = ('{"word":"%s","from":%d,"to":%d}'):format(word, from, to)
  request(c, name, "POST", "/v1/command/put", body)
  pages.await_statistics(c, name)
  request(c, name, "GET", "/v1/backup")
  return cluster.read_file(file(c, name))
end

local function word_on(c, name)
  local body = '{"sql":"SELECT text FROM t WHERE n = 7"}'
  return request(c, name, "POST", "/v1/sql?consistency=stale", body):match "<(%a+) 7>"
end

-- Returns a cluster, its leader, and a function that undoes the leader's last write of row 7.
local function start(nodes)
  local c = cluster.new { nodes = nodes, flags = FLAGS }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, FSM)
  c:start()
  local leader = c:leader()
  local older = put(c, leader, "old", 1, 300)
  put(c, leader, "new", 7, 7)
  return c,
    leader,
    function()
      local at = older:find "<old 7>" // pages.BYTES * pages.BYTES
      local out <close> = assert(io.open(file(c, leader), "r+b"))
      assert(out:seek("set", at))
      assert(out:write(older:sub(at + 1, at + pages.BYTES)))
    end
end

local function await_log(c, name, text)
  cluster.eventually(text, function() return c:log(name):find(text, 1, true), c:log(name) end)
end

local function await_lack(c, name)
  cluster.eventually(
    name .. " lacks rows",
    function() return (c:status(name) or ""):find '"tables":"lacking"', c:log(name) end
  )
end

describe("a lost write in the SQL file", function()
  cluster.it(
    "of the leader reaches no follower that has fallen behind, and is repaired",
    function()
      local c <close>, leader, lose_write = start(3)
      for _, name in ipairs(c.names) do
        if name ~= leader then
          c:stop(name)
          put(c, leader, "more", 300, 301)
          put(c, leader, "more", 300, 302)
          if lose_write then lose_write() end
          lose_write = nil
          c:start(name)
          await_log(c, leader, LOST)
          await_log(c, leader, "has a copy of the SQL tables")
        end
      end
      for _, name in ipairs(c.names) do
        request(c, name, "GET", "/v1/backup") -- It waits until the node has caught up.
        assert.equal("new", word_on(c, name))
      end
      assert.matches(
        LOST,
        (select(2, moonclave("health", "--addr", c:address(leader))):gsub("%s+", " "))
      )
    end
  )

  cluster.it("keeps the last member with a sound file from being removed #extra", function()
    local c <close>, _, lose_write = start(1)
    c:join("n2", "n1")
    cluster.eventually("n2 is ready", function() return c:ready "n2", c:log "n2" end)
    request(c, "n1", "POST", "/v1/admin/demote", '{"id":"n2"}')
    c:stop "n2"
    lose_write()
    await_lack(c, "n1")
    local text =
      expect.exit(1, moonclave("member", "remove", "n2", "--yes", "--addr", c:address "n1"))
    assert.matches("n2 may have the last intact SQL tables", text)
    c:start "n2"
    assert.equal("new", word_on(c, "n1"))
    request(c, "n1", "POST", "/v1/admin/remove", '{"id":"n2"}')
  end)

  cluster.it(
    "of a single node fails its backup, and is salvaged as not verified #extra",
    function()
      local c <close>, _, lose_write = start(1)
      local data = c.nodes.n1.data
      put(c, "n1", "more", 300, 300)
      c:stop "n1"
      lose_write()
      assert.matches(LOST, expect.exit(70, moonclave("repair", "doctor", data)))
      c:launch "n1"
      await_lack(c, "n1")
      assert.are_not.equal(200, c:http("n1", "GET", "/v1/backup").status)
      c:stop "n1"
      local text = expect.exit(1, moonclave("repair", "salvage", data, "--yes"))
      assert.matches("t: 300 rows saved, not verified", text)
      c:start "n1"
      assert.equal("old", word_on(c, "n1"))
    end
  )
end)
