-- The rows that the dry run of a deploy reads, while clients change the table.
local caches = require "moonclave.cli.rows.cache"
local channel = require "moonclave.channel"
local row_formats = require "moonclave.rows"

local KEYS = 60
local SCHEMA = {
  t = {
    columns = { { name = "id", type = "integer" }, { name = "text", type = "string" } },
    key = { "id" },
    named_indexes = { { name = "by_text", columns = { "text" } } },
  },
}

-- Returns a `select` for the statements of lookups. `texts` has the rows by id.
local function select_from(texts)
  return function(statement, arguments)
    local above, below = statement:match ">=?", statement:match "<=?"
    local first = above and arguments[1] + (above == ">" and 1 or 0) or 1
    local last = below and arguments[#arguments] - (below == "<" and 1 or 0) or KEYS
    local rows = {}
    for id = first, last do
      if texts[id] then
        table.insert(rows, statement:find "DESC" and 1 or #rows + 1, { 1, 1, id, texts[id] })
      end
    end
    return table.move(rows, 1, tonumber(statement:match "LIMIT (%d+)"), 1, {})
  end
end

-- Returns the texts of a range by id, which it reads with one lookup for each row.
local function scan(cache, first, last, reverse)
  local texts = {}
  repeat
    local _, bytes, has_more = cache:look_up {
      table = "t",
      low = row_formats.key("t", { first }),
      high = row_formats.key("t", { last }) .. row_formats.ABOVE,
      reverse = reverse,
      limit = 1,
    }
    if bytes == "" then break end
    local _, _, id, text = table.unpack(channel.unpack(bytes)[1])
    texts[id], first, last = text, reverse and first or id + 1, reverse and id - 1 or last
  until not has_more
  return texts
end

describe("the cache of a dry run's rows", function()
  it("keeps the first version of a row, whether a key or an index has found it", function()
    local texts = { "a", "b", "c", "d" }
    local cache = caches.new(select_from(texts))
    cache.schema = SCHEMA
    assert.same({ "a" }, scan(cache, 1, 1))
    cache.select = function() return { { 1, 1, 3, "c" }, { 2, 1, 2, "x" }, { 2, 2, 1, "y" } } end
    local low = row_formats.key("t.by_text", {})
    local _, bytes = cache:look_up {
      table = "t",
      index = "by_text",
      low = low,
      high = low .. row_formats.ABOVE,
      limit = 9,
    }
    assert.same({ { 1, 1, 3, "c" }, { 2, 1, 2, "x" } }, (channel.unpack(bytes)))
    cache.select = select_from(texts)
    assert.same({ "a", "x", "c", "d" }, scan(cache, 1, 4))
  end)

  it("reads ahead over the rows that an index has found, and keeps deleted ones", function()
    local rows, texts, selects = {}, {}, 0
    for id = 1, KEYS do
      texts[id] = ("%02d"):format(id)
      rows[id] = { 1, 1, id, texts[id] }
    end
    local cache, low = caches.new(function() return rows end), row_formats.key("t.by_text", {})
    cache.schema = SCHEMA
    local high = low .. row_formats.ABOVE
    cache:look_up { table = "t", index = "by_text", low = low, high = high, limit = 99 }
    function cache.select(...)
      selects = selects + 1
      return select_from { [7] = "changed" }(...)
    end
    assert.same({ [9] = "09" }, scan(cache, 9, 9))
    assert.equal(0, selects)
    local found, from = {}, row_formats.key("t", { 1 })
    high = row_formats.key("t", {}) .. row_formats.ABOVE
    for id = 1, KEYS do
      local _, bytes = cache:look_up { table = "t", low = from, high = high, limit = 1 }
      found[id] = channel.unpack(bytes)[1][4]
      from = row_formats.key("t", { id }) .. row_formats.ABOVE
    end
    assert.same(texts, found)
    assert.equal(1, selects)
  end)

  it("has a sorted map that finds the neighbours of keys that arrive in any order", function()
    local map, count = require "moonclave.cli.rows.sorted".new(), 1000
    local function key(i) return i >= 1 and i <= count and ("%04d"):format(i) or nil end
    for i = 1, count do
      map:insert(key(i * 387 % count + 1), true)
    end
    for i = 1, count do
      assert.same({ key(i - 1), key(i) }, { map:around(key(i)) })
      assert.same({ key(i), key(i + 1) }, { map:around(key(i) .. "x") })
    end
  end)

  it(
    "returns for each key a row that it has had, or its absence, and always the same",
    function()
      for seed = 1, 20 do
        math.randomseed(seed)
        local texts, had, seen = {}, {}, {}
        local function write(id)
          texts[id] = math.random(3) > 1 and ("x"):rep(math.random(4000))
          had[id] = had[id] or {}
          had[id][texts[id]] = true
        end
        for id = 1, KEYS do
          write(id)
        end
        local cache = caches.new(select_from(texts))
        cache.schema = SCHEMA
        for _ = 1, 40 do
          local first = math.random(KEYS)
          local last = math.min(first + math.random(0, 8), KEYS)
          local found = scan(cache, first, last, math.random(2) == 1)
          for id = first, last do
            local text = found[id] or false
            assert(had[id][text] and (seen[id] == nil or seen[id] == text), "seed " .. seed)
            seen[id] = text
          end
          write(math.random(first, last))
        end
      end
    end
  )
end)
