-- A node shares its SQLite files with long SELECTs, and with programs that operators run on them.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local moonclave = cluster.moonclave

local FSM = [[
local fsm = { commands = {} }
fsm.sql = { tables = { entries = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
function fsm.init() return {} end
function fsm.commands.fill(_, a, ctx)
  for n = 1, a.rows do ctx.sql.put("entries", { n = n, text = a.letter:rep(a.bytes) }) end
end
return fsm
]]
local ENDLESS = [[WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r)
  SELECT max(n + i) AS m FROM entries, r]]

local function sqlite(path, ...)
  local code, text = cluster.execute("sqlite3", { "-batch", path, ".timeout 20000", ... })
  return (text:gsub("\n$", "")), code
end

-- Starts a cluster of one node. Returns it, and the path of its SQL file.
local function started()
  local c =
    cluster.new { nodes = 1, flags = { "--election-timeout-ms=300", "--heartbeat-ms=30" } }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, FSM)
  c:start()
  return c, c.nodes.n1.data .. "/tables.db"
end

local function post(c, path, body)
  local answer = assert(c:http("n1", "POST", path .. "?timeout=60", json.encode(body)))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function first_letter(c)
  return post(c, "/v1/sql", { sql = "SELECT substr(text, 1, 1) AS l FROM entries LIMIT 1" })[1].l
end

-- Overwrites the first rows, and returns when the file has them.
local function fill(c, letter, rows, bytes)
  post(c, "/v1/command/fill", { letter = letter, rows = rows or 1, bytes = bytes or 1 })
  assert.equal(letter, first_letter(c))
end

local function status(c) return json.decode(c:status "n1") end

-- Starts a program that is killed at the end of the caller's block.
local function background(c, name, program, arguments)
  local process =
    cluster.process(program, arguments, { log = c.folder .. "/" .. name .. ".log" })
  return setmetatable({ process = process }, {
    __close = function()
      cluster.signal(process, "sigkill")
      cluster.wait(process)
    end,
  })
end

describe("a backup that begins during a long SELECT", function()
  cluster.it("waits for it without delaying small SELECTs or repeating snapshots", function()
    local c <close>, file = started()
    local address, path = c:address "n1", c.folder .. "/backup"
    fill(c, "a")
    local long <close> = background(
      c,
      "long",
      cluster.program,
      { "sql", ENDLESS, "--timeout=60", "--addr", address }
    )
    cluster.eventually("the SELECT keeps a checkpoint from completing", function()
      fill(c, "b")
      local pages, copied = sqlite(file, "PRAGMA wal_checkpoint"):match "0|(%d+)|(%d+)"
      return pages and pages - copied > 20
    end)
    local backup <close> =
      background(c, "backup", cluster.program, { "backup", path, "--addr", address })
    cluster.eventually("the backup begins", function() return status(c).snapshot.taken > 0 end)
    -- If each attempt of the backup stopped the writer, these rounds would outlast the long SELECT.
    for round = 1, 100 do
      fill(c, round % 2 == 0 and "c" or "d")
    end
    assert.equal("", cluster.read_file(long.process.log))
    assert.equal(1, status(c).snapshot.taken)
    cluster.signal(long.process, "sigkill")
    assert.equal(0, cluster.wait(backup.process), cluster.read_file(backup.process.log))
    assert.equal(0, (moonclave("backup", "--verify", path)))
  end)
end)
