-- Values that pass their declarations, but that a row, the state or a SELECT cannot take.
local json = require "moonclave.json"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local posts = { key = { "title" }, columns = { title = "string", score = "number?" } }
fsm.sql = { tables = { posts = posts }, queries = {
  like = "SELECT title FROM posts WHERE title LIKE '%' || :title || '%'",
  escaped = "SELECT title FROM posts WHERE title LIKE 'f%' ESCAPE :title",
  listed = "SELECT value FROM json_each(coalesce(:title, '[]'))",
  path = "SELECT json_extract('{}', :title) AS value",
  absolute = "SELECT abs(:score) AS value",
  bytes = "SELECT length(CAST(:title AS BLOB)) AS value",
  stored = "SELECT json_extract(title, '$.a') AS value FROM posts WHERE title = :title",
} }
local function post(_, a, ctx) ctx.sql.put("posts", a) return true end
fsm.use("blog", { sql = { tables = { posts = posts } }, commands = { post = post } })
function fsm.init(_, ctx) post(nil, { title = "first" }, ctx) return {} end
fsm.commands.post = post
function fsm.commands.nested(_, a) return fsm.command("post", a) end
function fsm.commands.remove(_, a, ctx) ctx.sql.delete("posts", a) end
function fsm.queries.get(_, a, ctx) return ctx.sql.get("posts", a) end
function fsm.queries.from(_, a, ctx) return ctx.sql.range("posts", "all", { from = a.title })() end
function fsm.commands.store(state, a) state.a = { b = { c = a.value } } end
function fsm.commands.later(_, a, ctx) ctx.after(1, "store", { { a } }) end
function fsm.queries.echo(_, a) return { { a } } end
function fsm.commands.cut(_, a, ctx) post(nil, { title = a.title:sub(1, 1) }, ctx) end
function fsm.commands.divide(_, a, ctx) post(nil, { title = "t", score = a.score / 0 }, ctx) end
function fsm.commands.cycle(_, a) a.self = a return a end
function fsm.commands.crash(_, a) return a.no.such end
for name in ("like escaped listed path bytes"):gmatch "%l+" do
  fsm.declare[name] = { arguments = { title = "bytes?" } }
end
fsm.declare.absolute = { arguments = { score = "integer?" } }
fsm.declare.post = { arguments = { title = "bytes?", score = "number?" } }
return fsm]]

local ZERO, BINARY = '{"title":"a\\u0000b"}', '{"title":{"$bytes":"/w=="}}'
local DEEP = '{"value":' .. ("["):rep(126) .. ("]"):rep(126) .. "}"

local function title(text) return ('{"title":"%s"}'):format(text) end

describe("the status of a request", function()
  local c

  lazy_setup(function()
    local path = os.tmpname()
    assert(io.open(path, "w")):write(FSM):close()
    c = sim.cluster { app = path, nodes = 1, seed = 1 }
    os.remove(path)
  end)

  lazy_teardown(function() c:close() end)

  for _, case in ipairs {
    { 400, "a zero byte", ZERO, "'title'", "command/post command/nested command/blog.post" },
    {
      400,
      "a zero byte",
      ZERO,
      "title.*zero byte",
      "command/remove query/get query/from query/like",
    },
    { 400, "invalid UTF-8", BINARY, "title.*UTF%-8", "command/post query/get query/like" },
    {
      400,
      "a huge number",
      '{"title":"t","score":9007199254740993}',
      "'score'",
      "command/post",
    },
    {
      400,
      "a deep value",
      DEEP,
      "'value' is nested",
      "command/store command/later query/echo",
    },
    { 400, "a long pattern", title(("x"):rep(300)), "shorter", "query/like" },
    { 400, "malformed text", title "[1,", "", "query/listed query/path query/escaped" },
    {
      400,
      "the lowest integer",
      '{"score":-9223372036854775808}',
      "overflow",
      "query/absolute",
    },
    {
      200,
      "a long key",
      title(("x"):rep(100000)),
      "",
      "command/post query/get command/remove",
    },
    { 200, "bytes", ZERO, '"value":3', "query/bytes" },
    {
      500,
      "the app's own bad value",
      '{"title":"é","score":1}',
      "",
      "command/cut command/divide command/cycle",
    },
    { 500, "an unrelated bug", ZERO, "attempt to index", "command/crash" },
    { 500, "malformed JSON in a row", title "first", "malformed JSON", "query/stored" },
  } do
    local status, what, body, pattern, paths = table.unpack(case)
    for path in paths:gmatch "%S+" do
      it(("is %d for %s in %s"):format(status, what, path), function()
        local response = c:request { path = "/v1/" .. path, body = body }
        assert.equal(status, response.status, response.body:sub(1, 200))
        assert.matches(pattern, response.body)
        if status == 400 then assert.not_matches("fsm.lua", response.body) end
      end)
    end
  end
end)

-- These errors are recognized by their texts, which were seen in SQLite 3.40.1 and 3.54.1.
describe("a SELECT that fails while it runs", function()
  local LONG = ("x"):rep(300)
  local CASES = {
    { 500, "json_extract('{}', 'name') FROM docs WHERE id = :v", "name" },
    { 500, "json_extract(:v, 'name')", "{}" },
    { 500, "json_set('{}', 'name', :v)", "name" },
    { 500, "json_extract('{}', id) FROM docs WHERE id = :v", "name" },
    { 500, "json_extract('{}', :v), json_extract('{}', 'name')", "$.a" },
    { 500, "'{}' ->> '$name' = :v", "name" },
    { 500, "json_extract(id, :v) FROM docs", "$.a" },
    { 500, "json_extract('{a:', '$.a'), :v", "name" },
    { 500, "json_group_array(json_object('a', json(id), 'b', id = :v)) FROM docs", "name" },
    { 500, "json(coalesce(:user, '[')), :v", "name" },
    { 500, "id FROM docs WHERE id LIKE :v ESCAPE 'ab' AND :v = id", "name" },
    { 500, "id FROM docs WHERE id LIKE body AND id = :v", "name" },
    { 500, "id FROM docs WHERE id = :v LIMIT 1.5", "name" },
    { 500, "id FROM docs LIMIT 'ten'" },
    { 500, "ntile(0) OVER (), :v", "name" },
    { 500, "count(*) OVER (ROWS -1 PRECEDING), :v", "name" },
    { 500, "id FROM docs_search(words((SELECT body FROM docs))) WHERE id = :v", "name" },
    { 400, "json_extract(coalesce(NULL, '{}'), '$' || lower(:v))", "name" },
    { 400, "json_object('name', json_extract('{}', :v))", "name" },
    { 400, "json_set('{}', '$.a', 1, :v, 2)", "name" },
    { 400, "'{}' ->> :v", "$name" },
    { 400, "json_extract(:v, '$.a')", "[" },
    { 400, "json_array(1, json(:v))", "[" },
    { 400, ":v ->> 'a'", "[" },
    { 400, "'a' like lower('%''') || /* or */ :v", LONG },
    { 400, "'a' GLOB CASE WHEN 1 = 1 THEN :v END", LONG },
    { 400, "id FROM docs LIMIT 1 OFFSET 2 * :v", 0.25 },
    { 400, "id FROM docs LIMIT 1, :v", "ten" },
    { 400, "ntile(:v) OVER ()", 0 },
    { 400, "count(*) OVER (ROWS :v PRECEDING)", -1 },
    { 400, "id FROM docs_search(words(:v))", LONG },
  }
  local c

  lazy_setup(function()
    local path = os.tmpname()
    local file = assert(io.open(path, "w")):write [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local columns = { id = "string", body = "string" }
      local docs = { key = { "id" }, columns = columns, search = { "body" } }
      fsm.sql = { tables = { docs = docs }, queries = {} }
      function fsm.init(_, ctx)
        ctx.sql.put("docs", { id = "name", body = ("x"):rep(300) })
        return {}
      end
    ]]
    for i, case in ipairs(CASES) do
      file:write(("fsm.sql.queries.q%d = %q\n"):format(i, "SELECT " .. case[2]))
      local kind = math.type(case[3]) == "integer" and "integer" or type(case[3])
      if case[3] then
        file:write(("fsm.declare.q%d = { arguments = { v = %q } }\n"):format(i, kind))
      end
    end
    file:write("return fsm"):close()
    c = sim.cluster { app = path, nodes = 1, seed = 1 }
    os.remove(path)
  end)

  lazy_teardown(function() c:close() end)

  for i, case in ipairs(CASES) do
    local status, sql, value = table.unpack(case)
    local culprit = status == 400 and "caller" or "app"
    it(("blames the %s in SELECT %s"):format(culprit, sql), function()
      local response = c:request { path = "/v1/query/q" .. i, body = json.encode { v = value } }
      assert.equal(status, response.status, response.body)
    end)
  end
end)
