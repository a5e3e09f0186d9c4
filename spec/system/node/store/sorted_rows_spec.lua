-- The writer of the SQL tables sorts the rows of each batch by their keys. No SELECT may be able to
-- tell.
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
      numbered = table_of("integer", { indexes = indexes }),
      named = table_of("string", { indexes = { { "_index", "_number" } }, keep_ms = 1000 }),
      large = table_of("string", { large_rows = true }),
      searched = table_of("string", { search = { "text" } }),
    },
  }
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
  return changes
end

describe("the writer of the SQL tables", function()
  local folders
  before_each(function() folders = {} end)
  after_each(function()
    for _, folder in ipairs(folders) do
      cluster.remove(folder)
    end
  end)

  -- Writes each of the batches to a new file. Returns its folder.
  local function write(batches)
    local folder = cluster.folder()
    folders[#folders + 1] = folder
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    assert(writer:run("write", { index = 1, bytes = schema() }))
    for i, bytes in ipairs(batches) do
      assert(writer:run("write", { index = 1 + i, bytes = bytes }))
    end
    return folder
  end

  local function query(folder, sql)
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    local reply, code, details = sql_file.select(folder, channel.pack { sql = sql })
    return channel.unpack((assert(reply, code and code .. details)))[1]
  end

  it("writes the rows of a batch in the order of their keys", function()
    local changes = {}
    for i = 1, 1008 do
      changes[i] = channel.pack { PUT, "numbered", 1, i, i * 389 % 1009, ("x"):rep(390) }
    end
    -- SQLite leaves pages full only if rows arrive in ascending order.
    local function size_after(batches) return #cluster.read_file(write(batches) .. "/tables.db") end
    assert.is_true(size_after { table.concat(changes) } < size_after(changes))
  end)

  it("inserts groups of new rows with the same result as single rows", function()
    math.randomseed(1)
    local old, changes = {}, {}
    for i = 1, 6000 do
      local name, number = i % 3 == 0 and "named" or "numbered", i
      if i % 700 == 0 then number = i - 3 end -- This key is in the batch twice.
      local id, kind =
        name == "named" and "key " .. number or number, math.random(2) == 1 and ADD or PUT
      changes[i] = channel.pack { kind, name, 2, i, id, "new " .. i }
      if i % 1300 < 2 then old[#old + 1] = channel.pack { PUT, name, 1, i, id, "old" } end
    end
    local small = { table.concat(old) }
    for first = 1, #changes, 500 do
      small[#small + 1] = table.concat(changes, "", first, first + 499)
    end
    local singly, grouped = write(small), write { small[1], table.concat(changes) }
    for _, name in ipairs { "numbered", "named" } do
      local sql = "SELECT _index, _number, id, text FROM " .. name .. " ORDER BY id"
      assert.same(query(singly, sql), query(grouped, sql))
    end
  end)

  for seed = 1, 2 do
    it("gives sorted rows the same results, with the seed " .. seed, function()
      local changes = random_changes(seed)
      local unsorted, sorted = write(changes), write { table.concat(changes) }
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
