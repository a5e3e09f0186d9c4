-- The check of unique indexes and references before an import.
local channel = require "moonclave.channel"
local places = require "moonclave.cli.import.places"
local rules = require "moonclave.cli.import.rules"

local SCHEMA = {
  users = {
    key = { "id" },
    columns = {
      { name = "id", type = "integer" },
      { name = "name", type = "string", optional = true },
      { name = "rank", type = "number", default = 1.0 },
    },
    named_indexes = {
      {
        name = "by_name",
        columns = { "name" },
        unique = true,
        ignore_case = true,
        where = { rank = { 1.0 } },
      },
    },
  },
  posts = {
    key = { "id" },
    columns = {
      { name = "id", type = "integer" },
      { name = "user", type = "integer", optional = true, references = "users" },
    },
  },
}

local NO_USERS, NO_POSTS, NEXT_BATCH = { "users" }, { "posts" }, {}

local function user(id, name, rank) return { "users", { id = id, name = name, rank = rank } } end
local function post(id, owner) return { "posts", { id = id, user = owner } } end

-- The cluster has the user 100.
local function find_rows(_, _, _, rows)
  local found = {}
  for i, row in ipairs(rows) do
    found[i] = row.id == 100
  end
  return found
end

-- Returns "ok", or the error's code and the numbers of the lines that it names.
local function outcome(lines)
  local check = rules.new {
    name = "file",
    places = places.new(),
    schema = SCHEMA,
    existing = { find_rows = find_rows },
    batch_lines = 4,
    keeps_first = lines.keeps_first,
    has_distinct_keys = function() return lines.is_distinct end,
  }
  local fine, err = pcall(function()
    for number, line in ipairs(lines) do
      if line == NEXT_BATCH then
        check:end_batch()
      elseif line[2] then
        local checker = check.tables[line[1]].checker
        check:add_rows(line[1], checker:check(channel.pack { row = line[2] }, number))
      else
        check:add_emptying(number, line[1])
      end
    end
    check:end_batch()
    check:check_duplicates()
  end)
  if fine then return "ok" end
  local text = assert(err.code, err)
  for number in err.message:gmatch "line( %d+)" do
    text = text .. number
  end
  return text
end

describe("the check before an import", function()
  it("compares rows with case folding, defaults, partial indexes and NULL", function()
    assert.equal("duplicate 3 1", outcome { user(1, "Ä"), NEXT_BATCH, user(2.0, "ä", 1) })
    assert.equal("ok", outcome { user(1, "a"), user(2, "a", 2), user(3), user(4) })
  end)

  it("finds the first duplicate, also before an orphan, if no row replaces another", function()
    local lines =
      { user(1, "Ä"), user(2, "b"), NEXT_BATCH, user(3), user(4), is_distinct = true }
    assert.equal("ok", outcome(lines))
    table.move({ user(5, "B"), user(6, "ä"), post(1, 2), post(2, 7) }, 1, 4, 6, lines)
    assert.equal("duplicate 6 2", outcome(lines))
    lines[6], lines[7] = user(5, "c"), user(6, "ä", 2)
    assert.equal("missing_parent 9", outcome(lines))
  end)

  it("frees the values of rows that are replaced or deleted", function()
    local a, b = user(1, "a"), user(1, "b")
    assert.equal("ok", outcome { a, a, b, user(2, "a"), NO_USERS, user(3, "a") })
    assert.equal("duplicate 4 3", outcome { a, b, user(2, "a"), a })
    assert.equal(
      "duplicate 4 1",
      outcome { a, b, user(2, "b"), user(3, "a"), keeps_first = true }
    )
  end)

  it("needs a parent by the end of its child's batch", function()
    assert.equal("ok", outcome { post(1, 1.0), user(1), NEXT_BATCH, post(2, 1), post(3) })
    assert.equal("missing_parent 1", outcome { post(1, 1), NEXT_BATCH, user(1) })
    assert.equal("missing_parent 3", outcome { user(1), NO_USERS, post(1, 1) })
  end)

  it("finds parents in the cluster until their table is emptied", function()
    local lines = {}
    for id = 1, 900 do
      lines[id] = post(id, id == 801 and 7 or 100)
    end
    assert.equal("missing_parent 801", outcome(lines))
    assert.equal("missing_parent 2", outcome { NO_USERS, post(1, 100) })
  end)

  it("rejects emptying a table only if children of the file lose their parents", function()
    local child = post(1, 100)
    assert.equal("has_children 3 1", outcome { child, NEXT_BATCH, NO_USERS })
    for _, remedy in ipairs { NO_POSTS, user(100), post(1) } do
      assert.equal("ok", outcome { child, NO_USERS, remedy })
    end
  end)
end)
