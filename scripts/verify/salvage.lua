-- Damages random pages of a node's SQL tables, and checks the result of `repair salvage`: it has no
-- wrong row, and each missing row is listed as lost, or is in a range that is.
-- Usage: scripts/verify/salvage [ROUNDS (200)] [SEED].
--
-- The node is killed, so its newest pages are in the WAL. Its log has the last writes and a deploy
-- that changes the columns. Some rounds also get a backup that is older than the log. With an even
-- seed, the tables have the index on `_index`.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local uv = require "luv"

local ROUNDS = assert(math.tointeger(tonumber(arg[1] or 200)), "ROUNDS must be an integer")
local SEED = assert(math.tointeger(tonumber(arg[2] or os.time())), "SEED must be an integer")
local SECTOR_BYTES = 512
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local columns = { owner = "string", n = "integer", data = "bytes", share = "number", %s = "integer?" }
fsm.sql = { tables = {
  items = { columns = columns, key = { "owner", "n" }, indexes = { { "share" } } },
  marks = { columns = { n = "integer" }, key = { "n" }, indexes = {} },
} }
for _, declared in pairs(%s and fsm.sql.tables or {}) do
  table.insert(declared.indexes, { "_index", "_number" })
end
function fsm.init() return {} end
function fsm.commands.change(state, a, ctx)
  local seed = a.seed
  local function random(limit)
    seed = seed * 6364136223846793005 + 1442695040888963407
    return (seed >> 33) %% limit
  end
  for _ = 1, a.count do
    local owner, n = "é" .. random(30), random(200) - 100 << random(3) * 25
    if random(200) == 0 then
      ctx.sql.delete("items", { owner = owner }, { from = n, to = math.huge })
    else
      local data = string.char(random(256), 0):rep(random(40) == 0 and random(5000) or random(40))
      ctx.sql.put("items", { owner = owner, n = n, data = data, share = random(99) / 4, %s = n })
      ctx.sql.put("marks", { n = random(3000) })
    end
  end
end
return fsm
]]
local DUMP = [[
SELECT 'items ' || owner || ' ' || n, hex(data), quote(share), second, _index, _number FROM items;
SELECT 'marks ' || n, _index, _number FROM marks]]

local function must(program, ...)
  local code, text = cluster.execute(program, { ... })
  assert(code == 0, ("`%s` has failed:\n%s"):format(table.concat({ program, ... }, " "), text))
  return text
end

-- Returns the rows of a backup as a map from their table and key to their values.
local function rows_of(backup)
  local rows = {}
  os.remove(backup .. ".db")
  must(cluster.program, "restore", "--verify", backup, "--tables", backup .. ".db")
  local text = must("sqlite3", "file:" .. backup .. ".db?immutable=1", DUMP)
  for key, values in text:gmatch "([^|\n]+)|([^\n]*)" do
    rows[key] = values
  end
  return rows
end

-- Leaves the folder of a killed node, and the backups `old` and `truth`.
local function prepare(c)
  local address = c:address "n1"
  local function change(count)
    local call = ("command.change { seed = %d, count = %d }"):format(
      math.random(1 << 30),
      count
    )
    must(cluster.program, "repl", address, "-e", call)
  end
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, APP:format("first", SEED % 2 == 0, "first"))
  c:start()
  change(3000)
  must(cluster.program, "backup", c.folder .. "/old", "--addr", address)
  change(1500)
  must(cluster.program, "backup", c.folder .. "/unused", "--addr", address)
  change(100)
  cluster.write_file(c.app, APP:format("second", SEED % 2 == 0, "second"))
  must(
    cluster.program,
    "deploy",
    c.app,
    "--keep-data",
    "--shorten-retention",
    "--yes",
    "--addr",
    address
  )
  must(cluster.program, "dormant", "--drop", "--yes", "--addr", address)
  change(100)
  must(cluster.program, "sql", "SELECT count(*) FROM items", "--addr", address)
  c:kill "n1"
  must("cp", "-a", c.nodes.n1.data, c.folder .. "/intact")
  c:start()
  must(cluster.program, "backup", c.folder .. "/truth", "--addr", address)
  c:stop "n1"
end

local function damage(folder)
  for _ = 1, math.random(8) do
    local path = folder .. (math.random(4) == 1 and "/tables.db-wal" or "/tables.db")
    local file <close> = assert(io.open(path, "r+b"))
    local sectors = file:seek "end" // SECTOR_BYTES
    -- The first pages are the list of tables, the position and the roots.
    local sector = math.random(math.random(6) == 1 and math.min(sectors, 64) or sectors) - 1
    file:seek("set", sector * SECTOR_BYTES)
    file:write(string.char(math.random(0, 255)):rep(SECTOR_BYTES))
  end
end

local function is_before(one, other)
  if one.owner ~= other.owner then return one.owner < other.owner end
  return one.n < other.n
end

-- `key` is one of rows_of, and `ranges` has the lost ranges by table.
local function is_in_range(key, ranges)
  local row = { owner = key:match " (.*) ", n = tonumber(key:match "%S+$") }
  for _, range in ipairs(ranges[key:match "%l+"]) do
    local is_above = not range.after or is_before(range.after, row)
    if is_above and (not range.before or is_before(row, range.before)) then return true end
  end
  return false
end

local function play_round(c, truth, counts)
  local folder, output = c.folder .. "/damaged", c.folder .. "/salvaged"
  cluster.remove(folder)
  os.remove(output)
  os.remove(output .. ".lost")
  must("cp", "-a", c.folder .. "/intact", folder)
  damage(folder)
  local from = math.random(2) == 1 and "--from=" .. c.folder .. "/old" or nil
  local code, text = cluster.moonclave("repair", "salvage", folder, "--output", output, from)
  assert(text:find "a backup of index", text)
  if text:find "has wrong checksums" then return assert(code == 1, text) end
  local rows, lost, ranges = rows_of(output), {}, { items = {}, marks = {} }
  local list = uv.fs_stat(output .. ".lost") and cluster.read_file(output .. ".lost") or ""
  for line in list:gmatch "[^\n]+" do
    local loss = json.decode(line)
    if loss.range then
      table.insert(ranges[loss.table], loss.range)
    else
      local owner, n = loss.key.owner, loss.key.n
      local key = owner and ("items %s %s"):format(owner, n) or "marks " .. n
      assert(truth[key] and not rows[key], key .. " is listed as lost, but is not\n" .. text)
      lost[key], counts.lost = true, counts.lost + 1
    end
  end
  local is_exact = not text:find "further rows may be lost"
  assert(is_exact or code == 1, text)
  for key, values in pairs(rows) do
    assert(truth[key] == values, ("%s is wrong: %s\n%s"):format(key, values, text))
    counts.saved = counts.saved + 1
  end
  for key in pairs(truth) do
    assert(
      rows[key] or lost[key] or is_in_range(key, ranges),
      key .. " is missing, and not listed as lost\n" .. text
    )
  end
  counts.exact = counts.exact + (is_exact and 1 or 0)
end

cluster.run(function()
  print("seed " .. SEED)
  math.randomseed(SEED)
  local c <close> = cluster.new { nodes = 1, flags = { "--trailing-entries=0" } }
  prepare(c)
  local truth, counts = rows_of(c.folder .. "/truth"), { exact = 0, lost = 0, saved = 0 }
  for _ = 1, ROUNDS do
    play_round(c, truth, counts)
  end
  local summary =
    "%d rounds, %d with an exact list: %d rows saved, %d listed as lost, none wrong"
  print(summary:format(ROUNDS, counts.exact, counts.saved, counts.lost))
end)
