-- The parameters of named SELECTs (lua/moonclave/sandbox/parameters.lua).
local fsm = require "native.machine"

-- Returns why an app with this query does not load, or nil.
local function rejection(statement, arguments)
  local code, text = fsm.check(fsm.bundle {
    ["fsm.lua"] = ([[return { commands = {}, declare = { q = { arguments = %s } }, sql = {
    tables = { t = { columns = { k = "string", n = "integer", done = "boolean", raw = "bytes" }, key = { "k" } },
      other = { columns = { total = "string" }, key = { "total" } } },
    queries = { q = %q } } }]]):format(arguments, statement),
  })
  return code ~= "ok" and text or nil
end

describe("a parameter of a named SELECT", function()
  it("needs no declared type where a string from a URL is correct or is rejected", function()
    for _, rest in ipairs {
      "WHERE k = :k AND n < 5 ORDER BY n LIMIT :limit OFFSET :skip",
      'WHERE T."k">=:k;',
      "WHERE (k, k) > (:a, :b)",
      "WHERE (k BETWEEN :low AND :high OR k IN (:a, :b))",
      "WHERE k LIKE :k -- n + :n",
      "WHERE lower(k) = :user /* ? */ AND k <> ':n?'",
      "JOIN other ON total = :n",
    } do
      assert.is_nil(rejection("SELECT n FROM t " .. rest), rest)
    end
  end)

  it(
    "needs a declared type where a string would silently match nothing or everything",
    function()
      for _, statement in ipairs {
        "SELECT n FROM t WHERE n + 0 = :x",
        "SELECT n FROM t WHERE 0 + n = :x",
        "SELECT n FROM t WHERE abs(n) = :x",
        "SELECT n FROM t WHERE k = :n AND done = :x",
        "SELECT max(1, :x)",
        "SELECT k, sum(n) k FROM t GROUP BY 1 HAVING (k > :x)",
        "SELECT k FROM (SELECT n + 1 AS k FROM t) WHERE k = :x",
        "SELECT n + 1 AS total FROM t WHERE total = :x",
        "SELECT n FROM t WHERE (n + 0, k) > (:x, :x)",
        "SELECT n FROM t WHERE n < :x",
        "SELECT n FROM t WHERE (_index, _number) > (:x, :x)",
        "SELECT n FROM t WHERE k + 0 = :x",
        "SELECT n FROM t WHERE 0 + k = :x",
        "SELECT n FROM t WHERE length(k) = :x",
      } do
        assert.matches(
          "^fsm.lua: sql.queries.q: :x needs a type.*fsm.declare%. If .* its table$",
          rejection(statement) or statement
        )
        assert.is_nil(rejection(statement, '{ x = "integer", n = "integer" }'))
      end
    end
  )

  it("gets advice about a misspelled column or table #extra", function()
    for _, rest in ipairs { "t WHERE kk = :k", "tt WHERE k = :k" } do
      assert.matches("check the names of that column and", rejection("SELECT n FROM " .. rest))
    end
  end)

  it("is rejected if no argument could supply it", function()
    for rest, text in pairs {
      ["k = ?"] = "write the parameter ? with a name",
      ["k = @key"] = "write the parameter @key with a name",
      ["k = :kye"] = ":kye is not among the query's arguments",
      ["k = :user"] = "remove `user`",
      ["raw = :key"] = "write CAST(:key AS BLOB)",
    } do
      assert.matches(
        text,
        rejection("SELECT n FROM t WHERE " .. rest, '{ key = "string", user = "string" }'),
        1,
        true
      )
    end
    assert.is_nil(
      rejection("SELECT n FROM t WHERE raw = CAST(:key AS BLOB)", '{ key = "string" }')
    )
  end)
end)
