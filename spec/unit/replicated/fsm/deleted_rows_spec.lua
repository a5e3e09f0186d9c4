-- Reads that must pass deleted or expired rows which the file still has. That work differs between
-- nodes, so it costs no steps. At 3e2d4ac4 with SQLite 3.40.1, an index read after a range delete
-- of 200,000 rows made another command wait for 2.4 s.
local fsm = require "native.machine"
local new_node = require "search.script.rows_model.node"
local pack = require "moonclave.channel".pack
local shell = require "support.shell"

local ROWS = 10000
-- The machine counts its work in order to decide when a call moves to the background. These are
-- the limits for each passed row. Examining a row like a live one counts more than 60.
local DELETED_WORK, EXPIRED_WORK = 40, 55

local APP = [[
local fsm = { commands = {}, queries = {}, sql = { tables = {
  users = { key = { "id" }, columns = { id = "integer" } },
  t = { key = { "id" }, columns = {
    id = "integer", n = "integer", user = { type = "integer", references = "users" } },
    indexes = { by_n = { "n" }, partial = { "n", where = { user = 1 } } } },
  events = { key = { "id" }, keep_ms = 1000, indexes = { by_n = { "n" } },
    columns = { id = "integer", n = "integer" } },
} } }
function fsm.commands.run(_, code, ctx)
  local function ids(name, options)
    local list = {}
    for row in ctx.sql.range(name, "all", options) do list[#list + 1] = row.id end
    return table.concat(list, " ")
  end
  local function delete(from, to) ctx.sql.delete("t", "all", { from = from, to = to }) end
  return assert(load("local sql, ids, delete = ... " .. code))(ctx.sql, ids, delete)
end
fsm.queries.run = fsm.commands.run
return fsm]]

describe("a read that passes rows which the file still has", function()
  local folder, machine, node, index, time, is_long

  local function entry()
    index = index + 1
    return { index = index, time = time }
  end

  local function result(code, reply)
    assert.equal("ok", code, type(reply) == "table" and reply.message or nil)
    return reply
  end

  local function run(code) return result(machine:apply(entry(), "run", code)) end

  -- Runs `put` for each id, and writes those rows to the file. Later changes stay unwritten.
  local function fill(work, put)
    folder, machine, index, time, is_long = shell.folder(), fsm.new(), 0, 0, false
    assert.equal("ok", machine:load(fsm.bundle { ["fsm.lua"] = APP }, {}, entry()))
    node = new_node(folder.path, machine, {})
    local code = ("sql.put('users', { id = 1 }) for id = 1, %d do %s end"):format(ROWS, put)
    node:apply(function() run(code) end)
    node:write(2)
    machine:set_run_limits(work * ROWS)
    machine:follow_file(2, 2, function(is_in_background)
      is_long = is_long or is_in_background
      return node.file
    end)
  end

  after_each(function()
    local _ <close> = folder
    local _ <close> = node
  end)

  describe("after a range delete", function()
    before_each(
      function() fill(DELETED_WORK, "sql.put('t', { id = id, n = -id, user = 1 })") end
    )

    it("takes little work in the command that deletes", function()
      assert.equal("10000 1", run "delete(2, 9999) return ids 't.by_n'")
      assert.is_false(is_long)
    end)

    it("takes little work in a query, however many ranges were deleted", function()
      run "for id = 1, 10000, 50 do delete(id == 5001 and id + 1 or id, id + 49) end"
      run "sql.put('t', { id = 700, n = -700, user = 1 })"
      local code = "return ids('t.by_n', { reverse = true })"
      assert.equal("700 5001", result(machine:query("run", code)))
      assert.is_false(is_long)
    end)

    it("takes little work after each of many deletes, also between undone ones", function()
      machine:set_run_limits(3000 * 1000)
      run [[for id = 1, 3000 do
        delete(id, id)
        sql.put('t', { id = 1, n = 0, user = 1 })
        moonclave._savepoint(function()
          sql.delete('t', 'all')
          error(sql.get('t', { id = 1 }))
        end, tostring)
        assert(sql.get('t', { id = 1 }))
      end]]
      assert.equal(0, machine:set_run_limits(0)) -- No call was moved to the background.
    end)

    it("takes little work in the search for the children of a deleted row", function()
      run "delete(1, 10000) sql.delete('users', { id = 1 })"
      assert.is_false(is_long)
    end)

    it(
      "returns the whole row that follows the deleted ones, also in a partial index",
      function()
        run "delete(2, 10000)"
        for _, name in ipairs { "t.by_n", "t.partial" } do
          local row = run(("return sql.range(%q, 'all')()"):format(name))
          assert.same({ id = 1, n = -1, user = 1 }, row)
        end
      end
    )

    it("finds the rows again if the delete is rolled back", function()
      local code = [[delete(1, 5000) delete(5004, 10000)
        moonclave._savepoint(function() delete(5001, 5003) error(ids 't.by_n') end, tostring)
        delete(0, 0)
        return ids 't.by_n']]
      assert.equal("5003 5002 5001", run(code))
    end)

    it("finds the rows that the file has received in a range that was deleted", function()
      node:apply(
        function()
          run [[delete(1, 10000) ids 't.by_n'
          for id = 1, 100 do sql.put('t', { id = id, n = -id, user = 1 }) end]]
        end
      )
      node:write(3)
      machine:follow_file(3, 3, function() return node.file end)
      local _, count = run("delete(0, 0) return ids 't.by_n'"):gsub("%d+", "")
      assert.equal(100, count)
    end)
  end)

  describe("after their expiry", function()
    before_each(function() fill(EXPIRED_WORK, "sql.put('events', { id = id, n = -id })") end)

    for _, name in ipairs { "events", "events.by_n" } do
      it("takes little work in " .. name .. ", and finds only the newer rows", function()
        time = 900 -- This row would outlive the others, but its key exists.
        local ignored = { table = "events", row = { id = 5000, n = 0 }, absent = true }
        result(machine:apply_bytes(entry(), pack { ["$import"] = pack { ignored } }))
        time = 1500
        machine:advance(entry())
        run "sql.put('events', { id = 700, n = -700 })"
        assert.equal("700", run(("return ids %q"):format(name)))
        assert.is_false(is_long)
      end)
    end
  end)
end)
