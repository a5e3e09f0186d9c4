-- The connection that reads rows for commands, and its read transaction
-- (node/tables/reading/lookups.c).
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local shell = require "support.shell"
local sql_file = require "native.sql_file"

local ROWS = 300
local COLUMNS = { { name = "n", type = "integer" }, { name = "text", type = "string" } }
local SCHEMA = channel.pack { 0, { t = { columns = COLUMNS, key = { "n" } } } }

local function text_of(letter, n) return ("<%s %d;"):format(letter:rep(100), n) end

local function puts(letter)
  local changes = {}
  for n = 1, ROWS do
    changes[n] = channel.pack { 1, "t", 1, n, n, text_of(letter, n) }
  end
  return table.concat(changes)
end

describe("a lookup on the event loop", function()
  local folder, path, writer

  local function look_up(index, n, may_block)
    local key = "t\0\1" .. (">i8"):pack(n ~ math.mininteger)
    local row, code = writer:look_up(index, key, key .. "\xff", may_block)
    return row and row:match "<.*" or code
  end
  -- Does what a node does, so the result is the same on a file system without RWF_NOWAIT.
  local function read(index, n) return look_up(index, n) or look_up(index, n, true) end

  before_each(function()
    folder = cluster.folder()
    path, writer = folder .. "/tables.db", sql_file.new(folder)
    assert(writer:run "open")
    assert(writer:run("write", { index = 1, bytes = SCHEMA .. puts "a" }))
    assert(writer:run "open") -- This moves the rows from the WAL to the database file.
    assert.is_nil(look_up(1, 1))
    assert.equal(text_of("a", 1), look_up(1, 1, true))
  end)
  after_each(function()
    writer:__close()
    cluster.remove(folder)
  end)

  it("needs a thread once after each write, and then sees the new rows", function()
    assert.equal(text_of("a", 2), look_up(1, 2))
    assert(writer:run("write", { index = 2, bytes = puts "b" }))
    assert.is_nil(look_up(2, 1))
    assert.equal(text_of("b", 1), look_up(2, 1, true))
    assert.equal(text_of("b", 2), look_up(2, 2))
    assert.equal(text_of("b", ROWS), read(2, ROWS))
  end)

  it("does not prevent a checkpoint", function()
    assert(writer:run("write", { index = 2, bytes = puts "b", copy = 1 }))
    assert.truthy(
      assert(writer:run("read", { copy = 1, size = 1 << 20 })):find(text_of("b", 9))
    )
  end)

  it("leaves a damaged page to the thread, and the writer keeps its lock", function()
    local at = shell.must("grep -abo 'a 200;' %s", path):match "%d+"
    shell.must(
      "lua5.4 -e %s",
      shell.quote(('require("support.faults.pages").flip(%q, %d)'):format(path, at * 8))
    )
    assert.is_nil(look_up(1, 200))
    assert.equal("corrupt", look_up(1, 200, true)) -- This closes the connection.
    local _, text = shell.run("sqlite3 %s 'PRAGMA journal_mode = DELETE'", path)
    assert.matches("database is locked", text)
  end)

  it("reads the new file after the old one was replaced", function()
    local has_nowait = look_up(1, ROWS) ~= nil
    assert(writer:run "discard")
    assert(writer:run("write", { index = 1, bytes = SCHEMA .. puts "c" }))
    assert.equal(text_of("c", 1), read(1, 1))
    assert.equal(text_of("c", ROWS), look_up(1, ROWS, not has_nowait))
  end)
end)
