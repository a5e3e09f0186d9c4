-- The advice of `moonclave check` for SELECTs. Each case also follows its advice.
local fsm = require "moonclave.fsmcore"
local selects = require "moonclave.cli.check.rules.sql.selects"

local APP = [[return { commands = {}, sql = { queries = { q = %q }, tables = { t = {
  columns = { id = "integer", name = "string", status = "string", open = "boolean", x = "bytes",
    z = "integer?" },
  key = { "id" }, %s } } },
  declare = { q = { arguments = { text = "string?", id = "integer?" } } } }]]
local PLAIN, SEARCH = 'indexes = { { "name" } }', 'search = { "name" }'
local FOLDED = 'indexes = { by = { "name", ignore_case = true } }'
local PARTIAL = [[indexes = { by = { "name",
  where = { open = true, status = { "b", "a" }, x = "k", z = null } } }]]
local EXCEPT = [[indexes = { by = { "name", where = { name = { except = "" },
  status = { except = { "b", "a" } }, z = { except = null } } } }]]
local NEGATED = "name != '' AND status NOT IN ('a', 'b') AND z IS NOT NULL"
local JOIN = "JOIN t_search(prefixes(:text)) USING (id)"
local SELF_JOIN = "JOIN t AS y ON y.name = x.name COLLATE ignore_case"
local COLLATED = "WHERE name = :text COLLATE ignore_case"
local CONDITION = "open = 1 AND status IN ('a', 'b') AND x = x'6b' AND z IS NULL"

local function first_finding(source)
  local files = { ["fsm.lua"] = source }
  local machine = fsm.new()
  assert.equal(
    "ok",
    (machine:restore_begin(assert(fsm.bundle(files)), { index = 1, term = 1 }))
  )
  return selects.check(machine, files)[1]
end

local function note(declared, rest)
  local finding = first_finding(APP:format("SELECT x.status FROM t AS x " .. rest, declared))
  return finding and finding.text
end

describe("check advises", function()
  for advice, case in pairs {
    [NEGATED] = { EXCEPT, "WHERE name = :text", EXCEPT, "WHERE name = :text AND " .. NEGATED },
    ['add "name" to the table\'s `search`'] = { PLAIN, "WHERE name LIKE :text", SEARCH, JOIN },
    ["words, join t_search(prefixes(:text)) USING (id)"] = {
      SEARCH,
      "WHERE lower(x.name) LIKE :text",
      SEARCH,
      JOIN,
    },
    ["pass the text through words()"] = {
      SEARCH,
      "JOIN t_search(:text) USING (id)",
      SEARCH,
      JOIN,
    },
    ["add an index that begins with `name`"] = {
      "",
      "WHERE name = :id",
      PLAIN,
      "WHERE name = :id",
    },
    ["`name` is indexed"] = { PLAIN, "WHERE trim(name) = :text", PLAIN, "WHERE name = :text" },
    ['{ "name", ignore_case = true }'] = {
      PLAIN,
      "WHERE lower(name) = :text",
      FOLDED,
      COLLATED,
    },
    ["by, write `name = :value COLLATE ignore_case`"] = {
      FOLDED,
      "WHERE name = :text",
      FOLDED,
      COLLATED,
    },
    ["by, write `name COLLATE ignore_case`"] = {
      FOLDED,
      "ORDER BY name LIMIT 9",
      FOLDED,
      "ORDER BY name COLLATE ignore_case LIMIT 9",
    },
    ["begins with `name`"] = { "", "ORDER BY name LIMIT 9", PLAIN, "ORDER BY name LIMIT 9" },
    ["unless it needs every row"] = { "", "GROUP BY name", "", "WHERE id = :id GROUP BY name" },
    ["ORDER BY and LIMIT"] = { PLAIN, "ORDER BY name", PLAIN, "ORDER BY name LIMIT 9" },
    ["select by the key or by an indexed column"] = {
      FOLDED,
      SELF_JOIN,
      FOLDED,
      SELF_JOIN .. " WHERE x.id = :id",
    },
    [CONDITION] = {
      PARTIAL,
      "WHERE name = :text",
      PARTIAL,
      "WHERE name = :text AND " .. CONDITION,
    },
  } do
    it(advice, function()
      assert.matches(advice, note(case[1], case[2]), 1, true)
      assert.is_nil(note(case[3], case[4]))
    end)
  end
end)

it(
  "check names a scanned table, and advises no index that only its result would use",
  function()
    for _, selected in ipairs {
      "(SELECT y.z FROM t AS y WHERE y.id = e.z)",
      "(SELECT y.z FROM t AS y WHERE id = :id), name",
      "count(*) FILTER (WHERE name = :text), status",
      "rank() OVER (ORDER BY name)",
    } do
      local text =
        first_finding(APP:format("SELECT " .. selected .. " FROM t e LIMIT 9", "")).text
      assert.matches("it reads all of t, .*unless it needs every row", text)
    end
    local after_subquery = "WHERE (SELECT 1 FROM t AS y WHERE y.id = :id) AND (name = :text)"
    assert.matches("begins with `name`", note("", after_subquery))
  end
)

it("check reports the line of a SELECT, not of a column with its name #extra", function()
  for _, text in ipairs { '"SELECT id FROM t"', "[=[\n  SELECT id FROM t]=]" } do
    local source = [[return { commands = {}, sql = {
      tables = { t = { columns = { id = "integer", room = "string" }, key = { "id" } } },
      queries = { room = %s } } }]]
    assert.equal(3, first_finding(source:format(text)).line)
  end
end)

it("check does not advise a comparison that the SELECT already has #extra", function()
  for rest, advice in pairs {
    ["WHERE id = :id UNION ALL SELECT count(status) FROM t"] = "unless it needs every row",
    ["WHERE 1 + id = :id"] = "`id` is indexed",
    ["WHERE id = :id OR :id IS NULL"] = "`id` is indexed",
  } do
    assert.matches(advice, note("", rest), 1, true)
  end
end)

it("check reads neither comments nor strings as part of a SELECT", function()
  for _, rest in ipairs {
    "-- it's not WHERE status LIKE :text\nWHERE name = :text AND z != 'a'",
    "WHERE /* status LIKE */ [x] . `name` = 'it''s status LIKE'",
  } do
    assert.matches("begins with `name`", note("", rest), 1, true)
  end
end)
