-- Live queries and tools, with an app that reads a named index. The tests share one node.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local APP = [[
local fsm = { commands = {}, queries = {} }
local indexes = { by_place = { "board", "done", "tag", "place", ignore_case = true } }
fsm.sql = { tables = { cards = { key = { "id" }, indexes = indexes, columns = {
  id = "integer", board = "string", done = "boolean", tag = "bytes?", place = "number" } } } }
function fsm.init(_, ctx)
  for id = 1, 40 do
    local tag = id > 20 and "\0" or nil
    ctx.sql.put("cards", { id = id, board = "Ä", done = false, tag = tag, place = -id / 2 })
  end
  return {}
end
function fsm.commands.put(_, a, ctx)
  ctx.sql.put("cards", { id = a.id, board = a.board, done = true, place = 0 })
end
function fsm.commands.delete(_, key, ctx) ctx.sql.delete("cards", key) end
function fsm.queries.list(_, prefix, ctx)
  local ids = {}
  for card in ctx.sql.range("cards.by_place", prefix) do ids[#ids + 1] = card.id end
  return ("%d cards from %s to %s"):format(#ids, ids[1], ids[#ids])
end
fsm.commands.list = fsm.queries.list
return fsm]]
local SECOND = [[
fsm.version, indexes.added = 1, { "place" }
function fsm.migrate(state, _, ctx)
  log(fsm.queries.list(state, { board = "ä" }, ctx) .. ", " .. ctx.sql.range("cards.added", "all")().id)
  return state
end
return fsm]]
local LISTED = "40 cards from 20 to 21"

describe("with an app that reads an index,", function()
  local c, address

  local function run(...) return expect.exit(0, cluster.moonclave(...)) end
  local function call(code) return run("repl", c:address "n1", "-e", code) end

  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1, exact_indexes = true }
      c.app, address = c.folder .. "/fsm.lua", "--addr=" .. c:address "n1"
      cluster.write_file(c.app, APP)
      c:start()
      assert.matches(LISTED, call "command.list { board = 'ä' }")
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("a live query runs again only when a row enters or leaves its range", function()
    local function runs()
      local metrics = c:http("n1", "GET", "/metrics").body
      return tonumber(metrics:match "\nmoonclave_live_query_runs_total (%d+)")
    end
    local stream <close> = streams.open(c, "n1", "/v1/query/list?board=a&live")
    stream:sees "0 cards"
    local before = runs()
    call "command.put { id = 51, board = 'A' }"
    stream:sees "1 cards from 51"
    call "command.put { id = 52, board = 'ab' } command.put { id = 53, board = 'b' }"
    call "command.delete { id = 53 } command.put { id = 52, board = 'a' }"
    stream:sees "2 cards from 51"
    call "command.put { id = 51, board = 'b' }"
    stream:sees "1 cards from 52"
    call "command.put { id = 51, board = 'c' } command.put { id = 54, board = 'a' }"
    stream:sees "2 cards from 52"
    call "command.delete { id = 52 }"
    stream:sees "1 cards from 54"
    assert.equal(before + 5, runs())
  end)

  cluster.it("a replay and a query on a backup get the rows of the node", function()
    local backup = c.folder .. "/cards.backup"
    assert.matches(LISTED, run("inspect", "replay", address))
    run("backup", backup, address)
    assert.matches(LISTED, run("inspect", "replay", backup, "--query=list { board = 'ä' }"))
    local unquoted = "--query=list { board = news }"
    assert.equal(2, (cluster.moonclave("inspect", "replay", backup, unquoted)))
  end)

  cluster.it("an expression in the debugger reads the index", function()
    call "command.list { board = 'ä' }"
    local input = c.folder .. "/input"
    cluster.write_file(input, "p 'id ' .. ctx.sql.range('cards.by_place', prefix)().id\nc\n")
    local line = "'%s' inspect replay %s --debug last <'%s'"
    assert.matches("id 20.*" .. LISTED, shell.must(line, cluster.program, address, input))
  end)

  cluster.it("a dry run reads the node's index, and one that the deploy adds", function()
    local second = c.folder .. "/second.lua"
    cluster.write_file(second, (APP:gsub("return fsm$", SECOND)))
    assert.matches(
      LISTED .. ", 40",
      run("deploy", second, "--dry-run", "--show-calls", address)
    )
  end)
end)
