-- What users notice of the cures for SQLite's faults. select_answers_spec.lua tests the answers.
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.users = {
  columns = { id = "integer", email = "string", name = "string" },
  key = { "id" },
  indexes = {
    by_email = { "email", ignore_case = true },
    by_name = { "name", ignore_case = true },
  },
  search = { "name" },
}
fsm.sql.queries.pairs = "SELECT * FROM users WHERE (id, name) IN (VALUES (1, 'Ann'))"
function fsm.commands.nothing() end
function fsm.init(_, ctx)
  ctx.sql.put("users", { id = 1, email = "ann@example.com", name = "Ann" })
  return {}
end
return fsm]]

describe("a SELECT", function()
  local c, machine

  local function new_cluster()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP)
    return sim.cluster { app = folder.path, nodes = 1, seed = 1 }
  end

  lazy_setup(function()
    c, machine = new_cluster(), fsm.new()
    assert.equal("ok", (machine:restore_begin(fsm.bundle { ["fsm.lua"] = APP })))
  end)

  lazy_teardown(function() c:close() end)

  local function rows_of(sql, arguments)
    local rows, err = c:sql(sql, arguments)
    return (assert(rows, err and err.message))
  end

  it("that is amended names its columns as it was written", function()
    local column =
      "name = 'x' COLLATE ignore_case OR (id, name) IN (SELECT id, name FROM users)"
    assert.same({ { [column] = 1 } }, rows_of("SELECT " .. column .. " FROM users"))
    assert.same({ { id = 1, email = "ann@example.com", name = "Ann" } }, c:query "pairs")
  end)

  it("that is amended keeps its texts, comments and quoted names", function()
    local sql = [[SELECT 'it''s a OR b' AS "or" -- or (
      FROM users WHERE name = ? COLLATE ignore_case /* or */ OR(id, 1)IN(VALUES(?, 1));]]
    assert.same({ { ["or"] = "it's a OR b" } }, rows_of(sql, { "x", 1 }))
  end)

  it(
    "searches an index for each alternative of an OR with a collation, if SQLite can",
    function()
      local plan = machine:check_select [[SELECT id FROM users
      WHERE email = :text COLLATE ignore_case OR name = :text COLLATE ignore_case]]
      assert.equal(fsm.SQLITE < "3.54" and "MULTI-INDEX OR" or "SCAN users", plan[1].detail)
    end
  )

  it("matches a text search on the right of a RIGHT JOIN", function()
    local sql = [[SELECT u.id, rank() OVER () AS n
      FROM users u RIGHT JOIN users_search('ann') s ON s.id = u.id]]
    assert.same({ { id = 1, n = 1 } }, rows_of(sql))
  end)

  it("reports its own mistakes in its own words", function()
    for _, sql in ipairs { "SELECT (1, 2) IN (", "SELECT 1 ) ) OR (", "(((", "SELECT json_set(" } do
      assert.matches("syntax error", select(2, c:sql(sql .. " FROM")).message)
    end
  end)

  -- Each is { the first release that is right, statement, advice, what to write instead, result }.
  for title, case in pairs {
    ["a constant condition before a RIGHT JOIN"] = {
      "3.42",
      [[SELECT count(*) AS n FROM users a JOIN users b ON a.id = b.id AND 1 = 2
        RIGHT JOIN users c ON c.id = a.id]],
      "move the earlier join into a subquery",
      [[SELECT count(*) AS n FROM (SELECT a.id FROM users a JOIN users b ON a.id = b.id AND 1 = 2) a
        RIGHT JOIN users c ON c.id = a.id]],
      1,
    },
    ["the rank of a search after a RIGHT JOIN"] = {
      "3.42",
      "SELECT count(u.id + rank) AS n FROM users u RIGHT JOIN users_search('ann') USING (id)",
      "use LEFT JOIN",
      "SELECT count(u.id + rank) AS n FROM users_search('ann') LEFT JOIN users u USING (id)",
      1,
    },
    ["a JSON key of digits"] = {
      "3.47",
      [[SELECT '{"2026":5}' ->> '2026' AS n]],
      [['$."2026"']],
      [[SELECT '{"2026":5}' ->> '$."2026"' AS n]],
      5,
    },
    ["a ? in the key of json_group_object"] = {
      "3.54",
      "SELECT json_group_object(coalesce(name, ?), id) ->> '$.Ann' AS n FROM users",
      "write ? as ?1",
      "SELECT json_group_object(coalesce(name, ?1), id) ->> '$.Ann' AS n FROM users",
      1,
    },
  } do
    local fixed_in, sql, advice, instead, result = table.unpack(case)
    it("with " .. title .. " is right, or is rejected with advice that works", function()
      assert.same({ { n = result } }, rows_of(instead, { "x" }))
      if fsm.SQLITE >= fixed_in then
        return assert.same({ { n = result } }, rows_of(sql, { "x" }))
      end
      local _, err = c:sql(sql, { "x" })
      assert.equal("bad_request", err.code)
      assert.matches(advice, err.message, 1, true)
      assert.equal(err.message, select(3, machine:check_select(sql)))
    end)
  end

  it("is rejected before a RIGHT JOIN only for a condition that names no column", function()
    local from = "SELECT count(*) AS n FROM users a JOIN users b ON %s RIGHT JOIN users c ON 1"
    for _, condition in ipairs {
      "a.id BETWEEN 0 AND 2 AND lower(b.name) = 'ann'",
      "a.id = b.id AND (b.id = 1 OR (?1 > 0 AND ?1 < 5))",
      "true",
      "a.id = b.id LEFT JOIN users d ON 0",
    } do
      assert.same({ { n = 1 } }, rows_of(from:format(condition), { 0 }))
    end
    for _, condition in ipairs { "CAST(? AS INTEGER)", "? = 'a' COLLATE ignore_case", "(?)" } do
      local rows, err = c:sql(from:format("a.id = b.id AND " .. condition), { 0 })
      assert.same(fsm.SQLITE >= "3.42" and { { n = 1 } } or "bad_request", rows or err.code)
    end
  end)

  it("finds a JSON key of digits that is an argument", function()
    local sql = [[SELECT '{"2026":5}' ->> ? AS a, '{"2026":6}' -> ?1 AS b, '[7]' ->> ? AS c]]
    assert.same({ { a = 5, b = "6", c = 7 } }, rows_of(sql, { "2026", 0 }))
  end)

  it("keeps the indexes of an OR, and of an IN, that no fault concerns", function()
    for _, sql in ipairs {
      [[WITH u AS (SELECT id, (SELECT count(*) FROM users WHERE id = x.id) AS n FROM users x)
        SELECT n FROM u WHERE id = 1 OR id = 2]],
      "SELECT * FROM users WHERE id IN (SELECT id FROM users WHERE name = ? COLLATE ignore_case)",
    } do
      assert.matches("^SEARCH", machine:check_select(sql:gsub("?", ":a"))[1].detail)
    end
  end)
end)
