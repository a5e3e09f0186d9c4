-- Measures the leader's processor time for a write while 8,000 of its clients each follow the
-- SELECT of their own board. One client writes at full speed to three nodes: before the streams are
-- opened, then to boards that nobody follows, and then to the followed boards.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local streams = require "support.clients.streams"
local systems = require "scripts.bench.support.systems"

local BOARDS = 8000

local APP = [[
local fsm = { commands = {} }
local sql = "SELECT id, revision FROM cards WHERE board = :board ORDER BY id"
local cards = {
  columns = { id = "integer", board = "integer", revision = "integer" },
  key = { "id" },
  indexes = { { "board" } },
}
fsm.sql = { tables = { cards = cards }, queries = { board = sql } }
fsm.declare = { board = { arguments = { board = "integer" } } }
function fsm.commands.put(_, arguments, ctx)
  local board = arguments.value + tonumber(arguments.key:sub(-8), 16)
  ctx.sql.put("cards", { id = board, board = board, revision = ctx.index })
end
return fsm
]]

local function measure(app, program)
  local boards = kit.shrunk(BOARDS)
  local flags = { "--user-streams-max=" .. BOARDS }
  local c <close> = systems.moonclave { nodes = 3, app = app, program = program, flags = flags }
  c:start()
  local leader, requests = c:leader(), c.requests
  local function write_us(first_board)
    function c.requests(key) return requests(key, first_board) end
    return kit.measure(c, { clients = 1, keys = boards, size = 0 }).leader_us
  end
  local alone = write_us(boards)
  local clients, sockets <close> = {}, kit.group()
  for i = 1, boards do
    clients[i] = streams.open(c, leader, "/v1/query/board?live&board=" .. i - 1)
    sockets[i] = clients[i].socket
  end
  for _, client in ipairs(clients) do
    client:sees "data: %[%]"
  end
  kit.settle(c)
  local beside, followed = write_us(boards), write_us(0)
  -- The figures count only if the streams have stayed open and current.
  for i = 1, boards, 100 do
    local rows = c:http(leader, "GET", "/v1/query/board?board=" .. i - 1).body:match "%b[]"
    clients[i]:sees("data: " .. rows:gsub("%p", "%%%0"))
  end
  return { alone = alone, beside = beside, followed = followed, ratio = beside / alone }
end

local M = {
  rows = {
    { "program", "µs per write", "beside bystanders", "ratio", "to followed rows" },
  },
}

local function add_row(title, results, others)
  local row = { title }
  for _, field in ipairs { "alone", "beside", "ratio", "followed" } do
    row[#row + 1] = kit.median(results, field, others)
  end
  M.rows[#M.rows + 1] = row
end

-- Adds to M.rows. `against` is the path of another program to measure, or "".
function M.compare(against)
  local subjects = { { name = "this", program = cluster.program } }
  if against ~= "" then subjects[2] = { name = "other", program = against } end
  cluster.in_folder(function(folder)
    local app = folder .. "/fsm.lua"
    cluster.write_file(app, APP)
    local results = kit.alternate(
      subjects,
      function(subject) return measure(app, subject.program) end
    )
    add_row("this program", results.this)
    if results.other then
      add_row("the other program", results.other)
      add_row("this against the other", results.this, results.other)
    end
  end)
end

return M
