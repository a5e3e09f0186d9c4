-- A reader keeps declared SELECTs prepared, which must never change their outcomes.
local channel = require "moonclave.channel"
local fsm = require "native.machine"
local new_node = require "search.script.rows_model.node"
local shell = require "support.shell"
local sql_file = require "native.sql_file"
local uv = require "luv"

local APP = [[
local fsm = { commands = {}, sql = { tables = {
  t = { key = { "id" }, columns = { id = "integer", %s } },
  u = { key = { "id" }, columns = { id = "integer", %s } },
} } }
function fsm.commands.put(_, row, ctx) ctx.sql.put("t", row) end
return fsm]]
local NAME = 'name = "string?",'

local function app(of_t, of_u)
  return fsm.bundle { ["fsm.lua"] = APP:format(of_t, of_u or NAME) }
end

describe("a declared SELECT that has run before", function()
  local folder, node, reader

  local function apply(step)
    local entry = { index = node.applied + 1, time = 0, keeps_data = true }
    node:apply(function(machine) assert.equal("ok", step(machine, entry)) end)
    node:write(node.applied)
  end

  local function put(row)
    apply(function(machine, entry) return (machine:apply(entry, "put", row)) end)
  end

  local function deploy(...)
    local bundle = app(...)
    apply(function(machine, entry) return machine:upgrade(bundle, entry) end)
  end

  -- Returns the rows, or the bytes of the error.
  local function ask(sql, arguments, user)
    local call = { name = "q", declared = true, sql = sql, arguments = arguments, user = user }
    local rows, _, why = sql_file.select(reader, channel.pack(call))
    return rows and channel.unpack(rows)[1] or why
  end

  local function close_reader() local _ <close> = reader end

  before_each(function()
    math.randomseed(1)
    local machine = fsm.new()
    assert.equal("ok", machine:load(app(NAME), {}, { index = 1, time = 0 }))
    folder = shell.must("mktemp -d"):match "%S+"
    node, reader = new_node(folder, machine, {}), sql_file.reader(folder)
    function node.lag() end
    put { id = 1, name = "ann" }
  end)

  after_each(function()
    close_reader()
    node:__close()
    shell.must("rm -r '%s'", folder)
  end)

  it("reads each page of the WAL with one system call, and keeps 3 MB of pages", function()
    local PAGES = 750
    local function reads_of_select()
      local function reads()
        local file <close> = assert(io.open "/proc/thread-self/io")
        return tonumber(file:read "a":match "syscr: (%d+)")
      end
      local before = reads()
      assert.same({ { n = 0 } }, ask "SELECT count(*) AS n FROM t WHERE name LIKE '%y'")
      return reads() - before
    end
    for id = 1, 10 do
      put { id = id, name = ("x"):rep(PAGES * 4096 // 10) }
    end
    assert.near(PAGES, reads_of_select(), PAGES / 10)
    assert.near(0, reads_of_select(), PAGES / 10)
  end)

  it("has neither the arguments nor the user of the previous call", function()
    local SQL = "SELECT id, :a AS a, :user AS user FROM t"
    assert.same({ { id = 1, a = 5, user = 7 } }, ask(SQL, { a = 5 }, 7))
    assert.same({ { id = 1 } }, ask(SQL))
  end)

  it("sees new rows and columns, and no dormant columns", function()
    assert.same({ { id = 1, name = "ann" } }, ask "SELECT * FROM t")
    assert.same({ { name = "ann" } }, ask "SELECT name FROM t")
    deploy 'age = "integer?"'
    put { id = 2, age = 30 }
    assert.same({ { id = 1 }, { id = 2, age = 30 } }, ask "SELECT * FROM t")
    assert.matches("no such column: name", ask "SELECT name FROM t")
  end)

  it("is rejected once its UNION ALL would mix up columns", function()
    local SQL = "SELECT * FROM t UNION ALL SELECT * FROM u"
    local A, B = 'a = "string?",', 'b = "string?",'
    assert.equal("ann", ask(SQL)[1].name)
    deploy(NAME .. A, NAME .. B)
    deploy(NAME .. A .. B, NAME .. A .. B)
    ask "SELECT 1"
    assert.matches("would mix up the columns", ask(SQL))
  end)

  it("is rejected again if it was rejected", function()
    for _ = 1, 2 do
      assert.matches("only SELECT", ask "VACUUM")
      assert.matches("one statement at a time", ask "SELECT 1; SELECT 2")
    end
  end)

  it("notices a deleted file", function()
    ask "SELECT id FROM t"
    shell.must("rm '%s'/*-wal", folder)
    assert.matches("was deleted or moved", ask "SELECT id FROM t")
  end)

  it("has its own result among more statements than are kept", function()
    for _ = 1, 200 do
      local n = math.random(50)
      assert.same({ { n = n } }, ask(("SELECT id * %d AS n FROM t"):format(n)))
    end
  end)

  it("does not keep the file open after its reader has closed", function()
    ask "SELECT id FROM t"
    close_reader()
    node:__close()
    for name in uv.fs_scandir_next, uv.fs_scandir "/proc/self/fd" do
      assert.is_nil((uv.fs_readlink("/proc/self/fd/" .. name) or ""):find(folder, 1, true))
    end
  end)
end)
