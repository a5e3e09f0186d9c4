-- The functions that a SELECT may call. These specs pass with any build of SQLite, and
-- scripts/verify/sqlite/run repeats them with a build that has ICU.
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local columns = { id = "integer", body = "string" }
fsm.sql.tables.docs = { columns = columns, key = { "id" }, search = { "body" } }
function fsm.commands.nothing() end
function fsm.init(_, ctx)
  ctx.sql.put("docs", { id = 1, body = "red apple" })
  return {}
end
return fsm]]

describe("a SELECT", function()
  local c, machine

  lazy_setup(function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP)
    c = sim.cluster { app = folder.path, nodes = 1, seed = 1 }
    machine = fsm.new()
    assert.equal("ok", (machine:restore_begin(fsm.bundle { ["fsm.lua"] = APP })))
  end)

  lazy_teardown(function() c:close() end)

  local function value_of(expression)
    local rows, err = c:sql(("SELECT (%s) AS value"):format(expression))
    return assert(rows, err and err.message)[1].value
  end

  -- Returns the error, which must be the same when the statement runs and when it is checked.
  local function error_of(expression)
    local rows, err = c:sql("SELECT " .. expression)
    assert.is_nil(rows)
    assert.equal("bad_request", err.code)
    assert.equal(err.message, select(3, machine:check_select("SELECT " .. expression)))
    return err.message
  end

  for _, case in ipairs {
    { [['{"a":"x"}' -> 'a']], '"x"' },
    { [['{"a":"x"}' ->> 'a']], "x" },
    { "'Abc' LIKE 'a%' AND 'a%' LIKE 'a!%' ESCAPE '!' AND 'abc' GLOB 'a*'", 1 },
    { "'ä' LIKE 'Ä'", 0 },
    { "UPPER('a') || \"Lower\"('B')", "Ab" },
    { "SELECT sum(value) FROM json_each('[1,2]')", 3 },
    { "SELECT count(*) FROM json_tree('[1,2]')", 3 },
    { "row_number() OVER () + lag(1, 1, 5) OVER ()", 6 },
    { "floor(sqrt(10))", 3.0 },
    { "length(date(0, 'unixepoch') || CURRENT_DATE)", 20 },
    { "SELECT id FROM docs_search WHERE docs_search MATCH words('apple')", 1 },
    { "SELECT bm25(docs_search) < 0 FROM docs_search(prefixes('app'))", 1 },
    { "SELECT id FROM docs_search(words('red')) WHERE rank MATCH 'bm25(9)' ORDER BY rank", 1 },
  } do
    it("can use " .. case[1], function() assert.equal(case[2], value_of(case[1])) end)
  end

  for _, call in ipairs {
    "icu_load_collation('tr_TR', 'turkish')",
    "soundex('a')",
    "sqlite_offset(id) FROM docs",
    "sqlite_log(1, 'a')",
    "fts5_source_id()",
    "fts3_tokenizer('simple')",
    "rtreedepth(x'0000')",
    "geopoly_area('[]')",
    "of_a_later_release(1)",
  } do
    local name = call:match "[%w_]+"
    it(
      ("cannot call %s, whether or not SQLite has it"):format(name),
      function()
        assert.matches("^the function " .. name .. " is unknown or not allowed", error_of(call))
      end
    )
  end

  it("gets advice about REGEXP and jsonb_patch, whether or not SQLite has them", function()
    assert.matches("^REGEXP is not allowed.*use LIKE", error_of "'a' REGEXP 'a'")
    assert.matches("^REGEXP is not allowed", error_of "regexp('a', 'a')")
    assert.matches("use json_set", error_of "jsonb_patch('{}', '{}')")
  end)

  it("cannot use ICU's locales", function()
    assert.matches("wrong number of arguments", error_of "upper('i', 'tr_TR')")
    assert.matches("wrong number of arguments", error_of "lower('I', 'tr_TR')")
    assert.matches("no such collation", error_of "'a' < 'b' COLLATE tr_TR")
  end)

  it("cannot use a pattern of more than 256 bytes", function()
    local _, err = c:sql("SELECT 'a' LIKE ?", { ("a"):rep(257) })
    assert.matches("pattern too complex", err.message)
  end)

  it("cannot define more than 100 tables with WITH, however long it is", function()
    local function with(count, keyword)
      local tables = {}
      for i = 1, count do
        tables[i] = ("t%d %s (SELECT '%s')"):format(i, keyword, (" AS ("):rep(400))
      end
      return c:sql("WITH " .. table.concat(tables, ", ") .. " SELECT 1 AS value")
    end

    for _, keyword in ipairs { "AS", "as not materialized" } do
      assert.same({ { value = 1 } }, with(100, keyword))
      local _, err = with(101, keyword)
      assert.matches("WITH defines more than 100 tables", err.message)
    end
  end)

  it("can call a newer function, or is told that this SQLite lacks it", function()
    local minor = tonumber(fsm.SQLITE:match "^3%.(%d+)")
    for call, since in pairs { ["octet_length('a')"] = 43, ["median(1)"] = 51 } do
      if minor >= since then
        assert.equal(1, value_of(call))
      else
        local text = ("SQLite %s lacks the function %s:"):format(
          fsm.SQLITE,
          call:match "[%w_]+"
        )
        assert.matches(text, error_of(call), 1, true)
      end
    end
  end)
end)
