-- Each client library keeps a copy of a table by following a feed with deletions, while real nodes
-- are killed, deployed to and purged. The oracle is a SELECT of the table.
local cluster = require "support.cluster"
local depth = require "support.depth"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"
local support = require "system.clients.conformance_support"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.people = { columns = { id = "integer" }, key = { "id" } }
fsm.sql.tables.notes = {
  columns = {
    n = "integer",
    color = "integer",
    text = "string",
    owner = { type = "integer?", references = "people", on_delete = "cascade" },
    helper = { type = "integer?", references = "people", on_delete = "set_null" },
  },
  key = { "n" },
}
fsm.feed("notes", { table = "notes", columns = "n, text", where = %q, deletions = %s })
fsm.declare.notes = { arguments = { color = "integer" } }
function fsm.commands.run(_, calls, ctx)
  for _, call in ipairs(calls) do moonclave.try(ctx.sql[call[1] ], table.unpack(call, 2)) end
end
return fsm -- %s]]
local WHERES = { "color = :color", "color = :color AND (helper NOT NULL OR n < 20)" }
local LAST = 0 -- The row with this key is written after all others of a round.

local function play(installed, seed, rounds)
  math.randomseed(seed)
  local folder <close> = shell.folder()
  local where, serial, readers = 1, 0, {}
  local function write_app(deletions)
    shell.write(folder.path .. "/fsm.lua", APP:format(WHERES[where], deletions, serial))
    return folder.path
  end
  local flags = { "--heartbeat-ms=50", "--election-timeout-ms=500" }
  local c <close> = cluster.started { app = write_app(true), flags = flags }

  local function tool(...)
    local words = { ... }
    words[#words + 1] = "--addr=" .. c:address(c:leader())
    return expect.exit(0, cluster.execute(cluster.program, words))
  end
  local function run(calls)
    serial = serial + 1
    local options = { headers = { ["idempotency-key"] = "key" .. serial } }
    cluster.eventually("a command", function()
      local response =
        c:http(c:leader(), "POST", "/v1/command/run", json.encode(calls), options)
      return response and response.status == 200, response and response.body
    end)
  end
  local function change()
    local n, person, kind = math.random(40), math.random(4), math.random(12)
    if kind <= 7 then
      local row = { n = n, color = math.random(2), text = "text" .. math.random(999) }
      row.owner, row.helper = person, math.random(4)
      return { "put", "notes", row }
    end
    return kind <= 9 and { "put", "people", { id = person } }
      or kind == 10 and { "delete", "notes", "all", { from = n, to = n + 2 } }
      or { "delete", "notes", { n = n } }
  end
  local function write_randomly()
    for _ = 1, 8 do
      run { change(), change(), change(), change() }
    end
  end

  local function stop(reader)
    local _ <close> = reader.driver
    reader.driver = nil
  end
  local function resume(reader)
    local order = { verb = "changes", name = "notes", args = { color = 1 }, addresses = {} }
    order.options, reader.taken = { cursor = reader.cursor }, 0
    for i, name in ipairs(c.names) do
      order.addresses[i] = "http://127.0.0.1:" .. c.nodes[name].http_port
    end
    if not reader.cursor then order.options = nil end
    reader.driver = support.driver(reader.client, installed, order)
  end
  -- Applies what the reader has printed. After it has begun again, it crashes at its second row.
  local function follow(reader)
    local failure = reader.driver:events "error"[1]
    for _, event in ipairs { table.unpack(reader.driver:events "change", reader.taken + 1) } do
      local row = event[1]
      assert.is_nil(row._checked or row._index)
      reader.copy[row.n] = row._deleted ~= true and row.text or nil
      reader.taken, reader.cursor = reader.taken + 1, event[2]
      if reader.crashes and reader.taken == 2 then
        reader.crashes = false
        stop(reader)
        return resume(reader)
      end
    end
    if not failure then return end
    assert.equal("cursor_expired", failure.code)
    reader.copy, reader.cursor, reader.crashes = {}, nil, true
    reader.restarts = reader.restarts + 1
    stop(reader)
    resume(reader)
  end

  -- Each returns true if the readers must begin again.
  local events = {
    function() -- The leader dies.
      local leader = c:leader()
      c:kill(leader)
      write_randomly()
      c:start(leader)
    end,
    function() -- The readers are away during an erasure.
      for _, reader in ipairs(readers) do
        stop(reader)
      end
      run { { "delete", "people", { id = math.random(4) } } }
      assert.matches("The feed notes keeps the columns n, color", tool "purge")
      for _, reader in ipairs(readers) do
        resume(reader)
      end
    end,
    function() tool("deploy", write_app(true), "--yes") end,
    function()
      where = 3 - where
      tool("deploy", write_app(true), "--yes")
      return true
    end,
    function()
      tool("deploy", write_app(false), "--yes")
      write_randomly()
      tool("rollback", "--yes")
      return true
    end,
    function()
      local file = c.folder .. "/notes.csv"
      shell.write(file, "n,color,text\n1,1,one\n2,1,two\n3,2,three\n4,1,four\n")
      tool("import", file, "--table=notes", "--mode=mirror", "--yes")
    end,
  }

  local _ <close> = setmetatable({}, {
    __close = function()
      for _, reader in ipairs(readers) do
        stop(reader)
      end
    end,
  })
  for i, client in ipairs { "javascript", "python", "lua" } do
    readers[i] = { client = client, copy = {} }
    resume(readers[i])
  end
  for round = 0, rounds do
    write_randomly()
    local event = events[round <= #events and round or math.random(#events)]
    local expires = event and event()
    write_randomly()
    local mark = "round" .. round
    run { { "put", "notes", { n = LAST, color = 1, text = mark } } }

    local rows, condition = {}, WHERES[where]:gsub(":color", "1")
    local text = tool("sql", "--json", "SELECT n, text FROM notes WHERE " .. condition)
    for _, row in ipairs(json.decode(text)) do
      rows[row.n] = row.text
    end
    for _, reader in ipairs(readers) do
      reader.restarts = 0
      cluster.eventually(reader.client .. " has read all rows", function()
        follow(reader)
        return reader.copy[LAST] == mark, reader.driver:output():sub(-1000)
      end)
      local place = ("%s in round %d"):format(reader.client, round)
      assert.same(rows, reader.copy, place)
      assert.equal(expires and 1 or 0, reader.restarts, place)
    end
  end

  -- An export has only the app's tables, and a restore keeps the feed working.
  assert.not_matches("deleted_", tool "export")
  tool("backup", c.folder .. "/backup")
  tool("restore", c.folder .. "/backup", "--yes")
  local function read(at)
    return json.decode(c:http(c:leader(), "POST", "/v1/query/notes", json.encode(at)).body)
  end
  local last = table.remove((read { color = 1 }))
  run { { "delete", "notes", { n = LAST } } }
  local at = { color = 1, epoch = last._epoch, index = last._index, number = last._number }
  at.checked = last._checked
  assert.same({ true, LAST }, { read(at)[1]._deleted, read(at)[1].n })
  tool("repair", "doctor", "--rows")
end

describe("a copy that follows a feed with deletions #extra", function()
  local installed
  setup(function() installed = support.install() end)
  teardown(function() cluster.remove(installed) end)

  cluster.it("equals the table after kills, deploys, an import and an erasure", function()
    depth.each_seed(1, function(seed) play(installed, seed, 6) end)
  end)

  cluster.it("equals the table in longer random runs #deep", function()
    depth.each_seed(depth(1, 4), function(seed) play(installed, 100 + seed, 25) end)
  end)
end)
