-- After a write that has rewritten many pages, the writer of the SQL tables sorts the rows of the
-- next batch by their keys. No SELECT may be able to tell.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local sql_file = require "native.sql_file"

local SCHEMA, PUT, DELETE, EXPIRE, ADD, RECORD = 0, 1, 2, 3, 4, 5

local function table_of(key_type, options)
  options.columns = { { name = "id", type = key_type }, { name = "text", type = "string" } }
  options.key, options.indexes = { "id" }, options.indexes or {}
  return options
end

local function schema(indexes)
  return channel.pack {
    SCHEMA,
    {
      ballast = table_of("integer", {}),
      numbered = table_of("integer", { indexes = indexes }),
      named = table_of("string", { indexes = { { "_index", "_number" } }, keep_ms = 1000 }),
      large = table_of("string", { large_rows = true }),
      searched = table_of("string", { search = { "text" } }),
    },
  }
end

-- Returns changes that write `count` pages of the table `ballast`.
local function ballast(count, letter)
  local changes = {}
  for id = 1, count do
    changes[id] = channel.pack { PUT, "ballast", 1, id, id, letter:rep(3000) }
  end
  return table.concat(changes)
end

local function random_changes(seed)
  math.randomseed(seed)
  local changes, names = {}, { "numbered", "named", "large", "searched" }
  for index = 1, 1500 do
    local name, dice, number =
      names[math.random(#names)], math.random(200), math.random(-99, 99)
    local id = name == "numbered" and number or "key " .. number
    local change
    if dice == 1 then
      change = channel.pack { EXPIRE, "named", math.max(index - 300, 0) }
    elseif dice == 2 then
      change = channel.pack { DELETE, "numbered", number, number + 20 }
    elseif dice <= 5 then
      change = "\x95"
        .. channel.pack(DELETE)
        .. channel.pack(name)
        .. "\xc0\xc0"
        .. channel.pack(id)
    elseif dice <= 30 then
      change = channel.pack { RECORD, "_reads", index, "a record" }
    else
      change = channel.pack { dice <= 80 and ADD or PUT, name, index, 1, id, "word " .. index }
    end
    changes[index] = index == 750 and schema { { "text" } } or change
  end
  return table.concat(changes)
end

describe("the writer of the SQL tables", function()
  local folders
  before_each(function() folders = {} end)
  after_each(function()
    for _, folder in ipairs(folders) do
      cluster.remove(folder)
    end
  end)

  -- Fills a new file, rewrites so many of its pages, and makes the changes. Returns its folder.
  local function write_after(rewritten, changes)
    local folder = cluster.folder()
    folders[#folders + 1] = folder
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    assert(writer:run("write", { index = 1, bytes = schema() .. ballast(300, "a") }))
    if rewritten > 0 then
      assert(writer:run("write", { index = 2, bytes = ballast(rewritten, "b") }))
      assert(writer:run("write", { index = 2, bytes = "" })) -- as for the statistics
    end
    assert(writer:run("write", { index = 3, bytes = changes }))
    return folder
  end

  local function query(folder, sql)
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    local reply, code, details = sql_file.select(folder, channel.pack { sql = sql })
    return channel.unpack((assert(reply, code and code .. details)))[1]
  end

  it("sorts rows only after a write that has rewritten many pages", function()
    local changes = {}
    for i = 1, 1008 do
      changes[i] = channel.pack { PUT, "numbered", 1, i, i * 389 % 1009, ("x"):rep(390) }
    end
    -- SQLite leaves pages full only if rows arrive in ascending order.
    local function size_after(rewritten)
      return #cluster.read_file(write_after(rewritten, table.concat(changes)) .. "/tables.db")
    end
    local unsorted = size_after(0)
    assert.equal(unsorted, size_after(100))
    assert.is_true(size_after(300) < unsorted)
  end)

  for seed = 1, 2 do
    it("gives sorted rows the same results, with the seed " .. seed, function()
      local changes = random_changes(seed)
      local unsorted, sorted = write_after(0, changes), write_after(300, changes)
      for _, sql in ipairs {
        "SELECT * FROM numbered",
        "SELECT id FROM numbered ORDER BY text",
        "SELECT * FROM named",
        "SELECT * FROM large",
        "SELECT id FROM searched_search WHERE searched_search MATCH 'word'",
      } do
        local expected = query(unsorted, sql)
        assert.is_true(#expected > 10, sql)
        assert.same(expected, query(sorted, sql), sql)
      end
    end)
  end
end)
