-- Real clusters whose commands read SQL rows, for stalling tables.db with support.faults.shim.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shim = require "support.faults.shim"

local M = { ROWS = 1000, STALLED_MS = 3600000 }

local FSM = [[
local fsm = { commands = {} }
fsm.sql = { tables = { rows = { columns = { id = "integer", text = "string" }, key = { "id" } } } }
function fsm.init(_, ctx)
  for id = 1, %d do
    ctx.sql.put("rows", { id = id, text = ("x"):rep(500) })
  end
  return {}
end
function fsm.commands.read(_, key, ctx) return ctx.sql.get("rows", key).id end
function fsm.commands.write(_, key, ctx) ctx.sql.put("rows", { id = key.id, text = "new" }) end
return fsm
]]

-- Starts a cluster that has the option `wrap = shim.wrap`, and waits until all rows are written.
function M.start(c)
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, FSM:format(M.ROWS))
  c:start()
  for _, name in ipairs(c.names) do
    M.await_rows(c, name)
  end
end

-- Waits until a node has written the rows of all commands so far.
function M.await_rows(c, name)
  cluster.eventually(name .. " has written the rows", function()
    local answer = c:http(name, "POST", "/v1/sql", '{"sql":"SELECT max(id) FROM rows"}')
    return answer and answer.status == 200, answer and answer.body
  end)
end

-- Runs the command `read` or `write` on a row, and returns true if it has succeeded.
function M.call(c, name, command, id)
  local answer = c:http(name, "POST", "/v1/command/" .. command, json.encode { id = id })
  return answer and answer.status == 200 and (command == "write" or tonumber(answer.body) == id)
end

-- Waits until a node's health report has a problem with this text that is more than a note.
function M.await_problem(c, name, text)
  cluster.eventually(text, function()
    local body = assert(c:http(name, "GET", "/v1/health")).body
    for _, problem in ipairs(json.decode(body).problems) do
      if problem.text:find(text, 1, true) and not problem.note then return true end
    end
    return false, body
  end)
end

-- Stalls a node's writer, and then all reads that may block. In between, a command makes the node
-- begin a read transaction. With `cached`, the system's page cache has all pages.
function M.stall(c, name, cached)
  shim.set(c, name, { sql_write_ms = M.STALLED_MS })
  assert(M.call(c, name, "write", 0))
  M.await_problem(c, name, "the disk does not respond")
  assert(M.call(c, name, "read", 1))
  local index = json.decode(c:status(c:leader())).commit_index
  cluster.eventually(
    name .. " has read the row",
    function() return json.decode(c:status(name)).applied_index >= index end
  )
  shim.set(
    c,
    name,
    { sql_write_ms = M.STALLED_MS, sql_read_ms = M.STALLED_MS, sql_cached = cached }
  )
end

return M
