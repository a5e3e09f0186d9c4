-- One token repeats a command that adds up 5,000 rows of 200 bytes, and is then rejected.
local cluster = require "support.cluster"
local greedy = require "degraded.greedy"
local uv = require "luv"

local TABLE_BYTES = 1e6

local FSM = [[
fsm.sql = { tables = { items = {
  columns = { id = "integer", cents = "integer", text = "string" }, key = { "id" },
} } }
function fsm.commands.fill(_, _, ctx)
  for id = 1, 5000 do ctx.sql.put("items", { id = id, cents = 1, text = ("x"):rep(190) }) end
end
function fsm.commands.spend(_, _, ctx)
  local sum = 0
  for row in ctx.sql.range("items", "all") do sum = sum + row.cents end
  error { code = "too_little", message = "the items add up to " .. sum }
end
]]

local function spend(c)
  local answer = assert(c:http("n1", "POST", "/v1/command/spend", "{}"))
  assert(answer.body:find "add up to 5000", answer.body)
end

-- A backup also moves the WAL into tables.db. `written` includes the node's sockets.
local function measure(c)
  local node, options = c.nodes.n1, { headers = c.bearer("operator", "operate") }
  local backup = assert(c:http("n1", "GET", "/v1/backup", nil, options))
  assert(backup.status == 200, backup.body)
  return {
    backup = #backup.body,
    file = uv.fs_stat(node.data .. "/tables.db").size,
    written = cluster.read_file("/proc/" .. node.process.pid .. "/io"):match "wchar: (%d+)",
  }
end

local before

greedy.run {
  fsm = FSM,
  prepare = function(c)
    assert(c:http(c:leader(), "POST", "/v1/command/fill", "{}").status == 200)
    spend(c)
    before = measure(c)
  end,
  greedy = function(c, going)
    local calls = 0
    local function client()
      while going() do
        spend(c)
        calls = calls + 1
      end
    end
    cluster.all { client, client }
    local after = measure(c)
    local each = (after.written - before.written - after.backup) / calls
    print(
      ("%d calls wrote %.0f kB each; tables.db: %.1f to %.1f MB; a backup: %.1f to %.1f MB"):format(
        calls,
        each / 1e3,
        before.file / 1e6,
        after.file / 1e6,
        before.backup / 1e6,
        after.backup / 1e6
      )
    )
    assert(each < TABLE_BYTES / 10, "a call writes more than a tenth of what it reads")
    assert(after.file < before.file + TABLE_BYTES, "tables.db grows")
    assert(after.backup < before.backup + TABLE_BYTES / 2, "backups grow")
  end,
}
