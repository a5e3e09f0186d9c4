-- The columns on which a SELECT depends (lua/moonclave/node/dependencies.lua and filters.lua).
local dependencies = require "moonclave.node.dependencies"
local depth = require "support.depth"
local schema = require "moonclave.sandbox.schema"
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- Returns the watched columns as "t.b=b", and a table without any by its name.
local function watched(statement)
  local columns = { id = "integer", b = "integer?", s = "string", f = "boolean", raw = "bytes" }
  local t = { columns = columns, key = { "id" }, search = { "s" } }
  local u = { columns = columns, key = { "id" }, keep_ms = 1000 }
  local sql, found =
    schema.declare({ tables = { t = t, u = u }, queries = { q = statement } }, 6), {}
  for name, conditions in pairs(dependencies.find(sql).q or {}) do
    if not next(conditions) then table.insert(found, name) end
    for column, condition in pairs(conditions) do
      table.insert(found, ("%s.%s=%s"):format(name, column, condition.parameter))
    end
  end
  table.sort(found)
  return table.concat(found, " ")
end

local function is_watched(statement) return watched(statement):find "t%.b=b" ~= nil end

local WATCHED = [[
SELECT * FROM t WHERE b=:b;
SELECT * FROM t NOT INDEXED, t x NOT INDEXED WHERE t.b = :b AND x.b = :b
select * from main."T" as [x] where :b == `X`.B order by id limit 5
SELECT 't', id AS t FROM t /* , t */ WHERE id BETWEEN 1 AND 2 AND b IS :b ORDER BY t -- OR 1
SELECT * FROM t WHERE (id = 1 OR id = 2) AND (id > 0 AND (t.b COLLATE NOCASE = :b))
SELECT * FROM t WHERE (:b IS NULL OR b = :b) AND CASE WHEN id THEN 1 END
SELECT * FROM t WHERE b = :b AND id = 1 OR b = :b AND id IS DISTINCT FROM 2
SELECT (SELECT count(*) FROM t WHERE b = :b AND id = u.id) AS t FROM u
SELECT (SELECT count(*) FROM u WHERE b = :b AND id = t.id) AS u FROM t WHERE b = :b ORDER BY id
SELECT count(t.id) FROM u LEFT OUTER JOIN t ON t.id = u.id AND t.b = :b GROUP BY u.id
SELECT * FROM t x JOIN t y ON x.b = :b AND y.b = :b LEFT JOIN u USING (id)
SELECT * FROM u JOIN t USING (id), json_each(:list) WHERE t.b = :b
WITH w AS (SELECT id FROM t WHERE b = :b) SELECT * FROM w UNION SELECT id FROM t WHERE b = :b
SELECT rank() OVER w FROM t WHERE b = :b WINDOW w AS (ORDER BY id)
]]

local NOT_WATCHED = [[
SELECT * FROM t WHERE b = :b OR id = 1
SELECT * FROM t WHERE b = :b AND window OR id = 1
SELECT * FROM t WHERE b = :b AND id IS DISTINCT FROM 1 OR id = 1
SELECT * FROM t WHERE :c IS NULL OR b = :b
SELECT * FROM t WHERE NOT b = :b
SELECT * FROM t WHERE (b = :b) = 0
SELECT * FROM t WHERE id + b = :b
SELECT * FROM t WHERE b = :b + 1
SELECT * FROM t WHERE b = :b COLLATE other
SELECT * FROM t WHERE 'b' = :b AND b = ':b' AND b = :B -- AND b = :b
SELECT * FROM t WHERE id BETWEEN 1 AND b = :b
SELECT * FROM t WHERE CASE WHEN end AND b = :b AND 1 THEN 0 ELSE 1 END
SELECT * FROM t WHERE (SELECT 1 FROM u WHERE 1 AND b = :b)
SELECT count(*) FILTER (WHERE b = :b), count(*) FROM t GROUP BY id HAVING b = :b
SELECT (SELECT count(*) FROM 't') FROM t WHERE b = :b
SELECT (SELECT count(*) FROM t x WHERE t.b = :b) FROM t WHERE b = :b
SELECT * FROM t WHERE b = :b AND (1, 1, 1, 1) IN main.t
SELECT * FROM (SELECT * FROM t LIMIT 1) t WHERE b = :b
SELECT * FROM t UNION SELECT * FROM t WHERE b = :b
SELECT * FROM t, t x WHERE t.b = :b
SELECT (SELECT count(*) FROM t NOT INDEXED WHERE indexed.b = :b) FROM u AS indexed
SELECT * FROM t, (u JOIN t x) WHERE t.b = :b
WITH "values" AS (SELECT 1) SELECT * FROM t, ("values" JOIN t x) WHERE t.b = :b
SELECT * FROM t LEFT JOIN u ON t.b = :b
SELECT * FROM u RIGHT JOIN t ON t.b = :b
SELECT * FROM u FULL OUTER JOIN t ON t.b = :b
SELECT * FROM u NATURAL JOIN t WHERE b = :b
SELECT * FROM u t JOIN t USING (b) WHERE t.b = :b
SELECT * FROM t JOIN u ON 1. LEFT JOIN u x ON t.b = :b
]]

-- Each <name> is replaced by one of its alternatives, which are separated by |.
local GRAMMAR = {
  select = "SELECT x.id FROM <table> x WHERE <if>|<joined>|<joined> WHERE <if>|<nested>",
  nested = "<select> UNION <select>|<select> EXCEPT <select>|"
    .. "SELECT * FROM (WITH u AS (SELECT * FROM t x WHERE <if>) <select>)|"
    .. "SELECT count(*) OVER () FROM t x WHERE <if> GROUP BY x.id HAVING <if>",
  joined = "SELECT x.id * 10 + ifnull(y.id, 0) FROM <table> x <join> <table> y <on>",
  table = "t|t|u|u|(SELECT * FROM t x WHERE <if>)",
  join = ",|JOIN|LEFT JOIN|LEFT JOIN|RIGHT JOIN|FULL JOIN",
  on = "ON <if>|ON x.id = y.id AND <if>|USING (id)|USING (b)",
  ["if"] = "<is>|<is>|<term>|<term> AND <is>|<is> AND <if>|<if> OR <term>",
  is = "x.b = :b|x.b = :b|y.b IS :b|:b = b|[x].`B` == :b COLLATE NOCASE",
  term = "<is>|x.id > 2|:b IS NULL|(<if>)|NOT <term>|x.id BETWEEN 0 AND <is>|<is> + 1|"
    .. "CASE WHEN <if> THEN 0 ELSE 1 END|x.id + 1 IN (<select>)|NOT EXISTS (<select>)|"
    .. "y.id IS NULL|1 /* AND <is> */|1 -- AND <is>\n|'1 AND <is> AND '",
}

local function generate(name)
  local alternatives = {}
  for text in GRAMMAR[name]:gmatch "[^|]+" do
    alternatives[#alternatives + 1] = text
  end
  return (alternatives[math.random(#alternatives)]:gsub("<(%l+)>", generate))
end

-- The table `watched` has the rows of `t` whose b is 1.
local APP = [[
local t = { columns = { id = "integer", b = "integer?" }, key = { "id" } }
local function fill(_, _, ctx)
  for id = 1, 6 do
    ctx.sql.put("t", { id = id, b = id < 6 and id % 3 or nil })
    ctx.sql.put("u", { id = id + 1, b = id % 2 })
    if id % 3 == 1 then ctx.sql.put("watched", { id = id, b = 1 }) end
  end
  return true
end
return { commands = { fill = fill }, sql = { tables = { t = t, u = t, watched = t } } }]]

describe("a column that a SELECT compares with a parameter", function()
  it("is watched in the usual forms", function()
    for statement in WATCHED:gmatch "[^\n]+" do
      assert.is_true(is_watched(statement), statement)
    end
  end)

  it("is not watched if the SELECT may read other rows", function()
    for statement in NOT_WATCHED:gmatch "[^\n]+" do
      assert.is_false(is_watched(statement), statement)
    end
  end)

  it("is watched only if the SELECT has the same result without the other rows", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP)
    local c <close> = sim.cluster { app = folder.path, nodes = 1, seed = 1 }
    assert(c:command "fill")
    local compared = 0
    for seed = 1, depth(1000, 3000) do
      math.randomseed(seed)
      local statement = generate "select" .. " ORDER BY 1"
      local rows = is_watched(statement) and c:sql(statement, { b = 1 })
      if rows then -- Some statements have unknown or ambiguous columns.
        assert.same(rows, c:sql(statement:gsub(" t ", " watched "), { b = 1 }), statement)
        compared = compared + 1
      end
    end
    assert.is_true(compared > 50)
  end)
end)

describe("the inferred watch of a SELECT", function()
  it("has the proven columns, and names the other tables", function()
    assert.equal("t.s=user u", watched "SELECT 1 FROM t JOIN u USING (id) WHERE t.s = :user")
    assert.equal("t.b=B u.id=a", watched "SELECT 1 FROM t, u WHERE t.b = :B AND :a = u.id")
    assert.equal("", watched "SELECT 1 FROM t x, t y WHERE x.b = :a AND y.b = :b")
    assert.equal("", watched "SELECT 1 FROM t WHERE raw = :a AND _index = :b")
    assert.equal("", watched "WITH t AS (SELECT 1 b FROM main.t) SELECT 1 FROM t WHERE b = :b")
  end)

  it("takes booleans and optional filters last", function()
    local statement = "SELECT 1 FROM t WHERE f = :f AND b = :b AND s = :s AND id = :id"
    assert.equal("t.b=b t.id=id t.s=s", watched(statement))
    assert.equal("t.b=b", watched "SELECT 1 FROM t WHERE (:a IS NULL OR b = :a) AND b = :b")
  end)

  it("omits a table whose search index or expired position is read", function()
    assert.equal("", watched "SELECT rank FROM t_search(:q), t WHERE b = :b")
    assert.equal("t u.b=b", watched "SELECT 1 FROM t_search_data, u WHERE b = :b")
    assert.equal("t.b=b u", watched "SELECT 1 FROM t, u, _expired WHERE t.b = :b AND u.b = :b")
  end)

  it(
    "is empty if the statement is very long",
    function() assert.equal("", watched("SELECT 1 FROM t WHERE b = :b" .. (" AND 1"):rep(2000))) end
  )

  it("is empty if the proof misreads the statement", function()
    for _, statement in ipairs {
      "SELECT id FROM t WHERE b = :b AND 1 \u{feff}OR 1",
      "SELECT id FROM t WHERE b = :b AND :b(--) OR 1",
      'SELECT (SELECT count(*) FROM t "x""y" WHERE y.b = :b) FROM u y',
      "SELECT (SELECT count(*) FROM t AS left JOIN u WHERE [as].b = :b) FROM u [as]",
    } do
      assert.equal("", watched(statement), statement)
    end
  end)
end)
