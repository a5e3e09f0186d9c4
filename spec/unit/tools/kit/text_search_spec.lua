-- Text search in a simulated cluster. spec/system/node/storage has a spec for its files.
local depth = require "support.depth"
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local t = { columns = { box = "string", n = "integer", title = "string?", body = "string?" },
  key = { "box", "n" }, search = { "title", "body" } }
fsm.sql = { tables = { t = t }, queries = {} }
function fsm.commands.put(_, rows, ctx)
  for _, row in ipairs(rows) do
    row.box = row.box or "a"
    local range = t.key[2] and "all"
    if row.delete then ctx.sql.delete("t", row.delete, range) else ctx.sql.put("t", row) end
  end
end
%s
return fsm
]]

local function start(code)
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", APP:format(code or ""))
  return sim.cluster { app = folder.path, seed = 3 }
end

local function deploy(c, code)
  return c:deploy(
    { ["fsm.lua"] = APP:format(code) },
    { keep_data = true, shorten_retention = true }
  )
end
local function put(c, rows) assert.is_nil((select(2, c:command("put", rows)))) end

local function numbers(c, rest, text)
  local found = {}
  for i, row in ipairs(assert(c:sql("SELECT n FROM " .. rest, { text = text }))) do
    found[i] = row.n
  end
  return found
end

local function find(c, text, how, name)
  return numbers(
    c,
    ("%s_search(%s(:text)) ORDER BY rank, n"):format(name or "t", how or "words"),
    text
  )
end

describe("text search", function()
  it("finds words and prefixes in any case, and ranks the rows", function()
    local c <close> = start()
    put(c, {
      { n = 1, title = "Ärger mit dem neuen Drucker", body = "AB-12" },
      { n = 2, body = "ÄRGER, Ärger" },
      { n = 3, title = "ärgerlich" },
    })
    assert.same({ 2, 1 }, find(c, "ärger"))
    assert.same({}, find(c, "ärg"))
    assert.equal(3, #find(c, "ärg", "prefixes"))
    assert.same({ 1 }, find(c, "ab-1 dru", "prefixes"))
    assert.same({ 2, 1 }, numbers(c, "t_search(words(:text)) ORDER BY rank", "ärger"))
    assert.same(
      { 2, 1 },
      numbers(c, "t_search(words(:text)) ORDER BY bm25(t_search)", "ärger")
    )
    local weighted = "t_search(words(:text)) WHERE rank MATCH 'bm25(100, 0.1)' ORDER BY rank"
    assert.same({ 1, 2 }, numbers(c, weighted, "ärger"))
  end)

  it("advises a JOIN for a column that only the searched table has", function()
    local TAGS = 't.columns.tags = "string?" '
    local ADVICE = "t_search has only the key, the searched columns and rank: add JOIN t USING"
    local c <close> = start(TAGS)
    for statement, is_advised in pairs {
      ["SELECT tags FROM t_search('a')"] = true,
      ["SELECT \"tags\" FROM t_search('a')"] = true,
      ["SELECT n FROM T_Search('a') AS hit ORDER BY hit.Tags"] = true,
      ["SELECT tag FROM t_search('a')"] = false,
      ["SELECT hit.title FROM t_search('a')"] = false,
      ["SELECT hit.tags FROM t"] = false,
      ["SELECT t.tags FROM t_search('a') JOIN t AS other USING (box, n)"] = false,
    } do
      local message = select(2, c:sql(statement)).message
      assert.matches("no such column", message)
      assert.equal(is_advised, message:find(ADVICE, 1, true) ~= nil, message)
    end
    assert.same({}, c:sql "SELECT t.tags FROM t_search('a') JOIN t USING (box, n)")
    local machine = fsm.new()
    machine:load(fsm.bundle { ["fsm.lua"] = APP:format(TAGS) }, {})
    local _, _, wrong = machine:check_select "SELECT tags FROM t_search('a')"
    assert.matches(ADVICE, wrong, 1, true)
  end)

  it("keeps combining marks in words, but not the variation selector of an emoji", function()
    local c <close> = start()
    put(c, {
      { n = 1, title = "दिल" },
      { n = 2, title = "दाल", body = "\u{2764}\u{fe0f}soup" },
    })
    assert.same({ 1 }, find(c, "दिल"))
    assert.same({ 2 }, find(c, "दा", "prefixes"))
    assert.same({ 2 }, find(c, "soup"))
  end)

  it("splits the input at spaces and punctuation outside ASCII", function()
    local c <close> = start()
    put(c, { { n = 1, title = "red wooden chair" } })
    for _, separator in ipairs { "\u{a0}", "\u{3000}", "\u{60c}", "—" } do
      assert.same({ 1 }, find(c, "chair" .. separator .. "red"))
      assert.same({ 1 }, find(c, "woo" .. separator .. "cha", "prefixes"))
    end
  end)

  -- The tokenizer of SQLite 3.40.1 counts all characters after Unicode 6.1 as letters.
  it("finds a word next to a newer symbol", function()
    for _, code in ipairs { "", "t.search.ignore_accents = true" } do
      local c <close> = start(code)
      put(
        c,
        { { n = 1, title = "great🥰 ₽100 👍🏽ok \u{2068}ann\u{2069} new\u{1fae9}" } }
      )
      for _, text in ipairs { "great", "100", "ok", "ann", "new", "₽100", "ok🥰great 🥰" } do
        assert.same({ 1 }, find(c, text), text)
      end
      assert.same({ 1 }, find(c, "gre🥰10", "prefixes"))
    end
  end)

  -- With SQLite 3.40.1 and 30,000 rows, 128 times the prefix `s` took over 10 s.
  it("merges redundant words, and limits the number of the others", function()
    local c <close> = start [[for _, how in ipairs { "words", "prefixes" } do
      fsm.sql.queries[how] = "SELECT " .. how .. "(:text) AS q"
      fsm.declare[how] = { arguments = { text = "string" } }
    end]]
    local function query(how, text)
      local rows, err = c:query(how, { text = text })
      return rows and rows[1].q or err
    end
    assert.equal('"s"* ', query("prefixes", ("s S "):rep(64)))
    assert.equal('"s"* ', query("prefixes", ("s₽"):rep(64)))
    assert.equal('"sun"* "sä"* ', query("prefixes", "s sun SÄ su sä"))
    assert.equal('"s" "sun" ', query("words", "s sun S"))
    local sixteen = "a b c d e f g h i j k l m n o p "
    for _, how in ipairs { "words", "prefixes" } do
      assert.is_string(query(how, sixteen:rep(2)))
      local err = query(how, sixteen .. "q")
      assert.equal("bad_request", err.code)
      assert.matches("16 different words: search for a shorter text", err.message)
      assert.matches("256 bytes: search for a shorter text", query(how, ("x"):rep(257)).message)
    end
  end)

  it("takes any input as plain words", function()
    local c <close> = start()
    put(c, { { n = 1, title = "this and not that" } })
    for _, how in ipairs { "words", "prefixes" } do
      for _, text in ipairs {
        '"this',
        "AND",
        "NOT that",
        "(this:",
        "-^that*",
        "— this — that —",
      } do
        assert.same({ 1 }, find(c, text, how), text)
      end
      for _, text in ipairs { "", " ", '"', "*", "—", "— —", "this OR x", 7 } do
        assert.same({}, find(c, text, how), text)
      end
    end
    local _, err = c:sql("SELECT n FROM t_search(words(?))", { ("x"):rep(257) })
    assert.matches("limited to 256 bytes", err.message)
  end)

  for _, key in ipairs { '"box", "n"', '"n"', '"box"' } do
    it("agrees with LIKE after random writes and faults, with the key " .. key, function()
      local c <close> = start(("t.key, t.search[3] = { %s }, 'box'"):format(key))
      math.randomseed(1)
      local function word() return ({ "red", "green", "blue" })[math.random(4)] end
      for round = 1, depth(12, 60) do
        local rows = {}
        for i = 1, 20 do
          local n, box = math.random(9), "b" .. math.random(5)
          local delete = i % 7 == 0 and (key == '"n"' and { n = n } or { box = box })
          rows[i] = { box = box, n = n, title = word(), body = word(), delete = delete or nil }
        end
        put(c, rows)
        if round % 4 == 2 then
          c:disk_full(c:leader(), 1)
          c:run(5)
        end
        if round % 4 == 0 then
          local node = c:leader()
          c:crash(node)
          c:restart(node)
          c:settle()
        end
        assert.same(
          numbers(c, "t WHERE title LIKE :text OR body LIKE :text ORDER BY n", "red"),
          numbers(
            c,
            ("t_search(words(:text)) LEFT JOIN t USING (%s) ORDER BY n"):format(key),
            "red"
          )
        )
      end
    end)
  end

  it("wakes a live SELECT that names only the search index, also when rows expire", function()
    local c <close> = start [[t.keep_ms = 5000
      fsm.sql.queries.red = "SELECT n FROM t_search('red')"]]
    local live = c:live("red", {}, { timeout = 120 })
    assert.same({}, live())
    put(c, { { n = 1, title = "red" } })
    assert.same({ { n = 1 } }, live())
    assert.same({}, live())
  end)

  it("follows deploys that add, change, rename and drop it", function()
    local c <close> = start "t.search = nil"
    put(c, { { n = 1, title = "red" }, { n = 2, body = "red" } })
    assert(deploy(c, "t.search = { 'body' }"))
    assert.same({ 2 }, find(c, "red"))
    assert(deploy(c, "t.search, t.columns.body = { 'title' }, nil"))
    assert.same({ 1 }, find(c, "red"))
    assert(
      deploy(
        c,
        [[t.columns.name = { type = "string?", renamed_from = "title" }
      t.search, t.columns.title, t.renamed_from, fsm.sql.tables = { "name" }, nil, "t", { u = t }]]
      )
    )
    assert.same({ 1 }, find(c, "red", "words", "u"))
    assert(deploy(c, "fsm.sql.tables = { u = t } t.search = nil"))
    assert.same({}, c:sql "SELECT name FROM sqlite_schema WHERE name LIKE '%search%'")
  end)

  it("allows no write, and rejects names that its index needs", function()
    local c <close> = start()
    put(c, { { n = 1, title = "x" } })
    for statement, text in pairs {
      ["INSERT INTO t_search (t_search) VALUES ('delete-all')"] = "only SELECT",
      ["UPDATE sqlite_master SET sql = ''"] = "may not be modified",
      ["SELECT highlight(t_search, 0, '', '') FROM t_search('x')"] = "not supported",
      ["SELECT rank FROM t_search('x') WHERE rank MATCH 'highlight(0, 1, 2)'"] = "not supported",
    } do
      assert.matches(text, select(2, c:sql(statement)).message)
    end
    for code, text in pairs {
      ["fsm.sql.tables.t_search = t"] = "rename the table `t_search`",
      ["fsm.sql.tables.t_search_data = t"] = "rename the table `t_search_data`",
      ["t.columns.rank, t.search = 'string?', { 'rank' }"] = "rename the column `rank`",
      ["t.columns['true'], t.search = 'string?', { 'true' }"] = "rename the column `true`",
      ["fsm.sql.tables.sqlite = t"] = "reserves the name sqlite_search",
      ["fsm.sql.tables[('x'):rep(49)] = t"] = "at most 48 characters",
    } do
      assert.matches(text, select(2, deploy(c, code)).message)
    end
  end)
end)

describe("text search with ignore_accents", function()
  local OPTION = "t.search.ignore_accents = true"

  it("keeps vowel signs and voicing marks, and finds nothing for an accent alone", function()
    local c <close> = start(OPTION)
    for n, word in ipairs { "दिल", "दाल", "दल", "ดี", "ดู", "が", "か" } do
      put(c, { { n = n, title = word } })
      assert.same({ n }, find(c, word))
    end
    assert.same({}, find(c, "\u{301}", "prefixes"))
    assert.same({ 2 }, find(c, "\u{301} दा \u{302}", "prefixes"))
  end)

  it("follows deploys that turn the option on and off", function()
    local c <close> = start()
    put(c, { { n = 1, title = "São🥰" }, { n = 2, title = "São" } })
    assert.same({}, find(c, "sao"))
    assert(deploy(c, OPTION))
    assert.same({ 1, 2 }, find(c, "sa", "prefixes"))
    put(c, { { n = 2, title = "Rio" } })
    assert.same({ 1 }, find(c, "sao"))
    assert(deploy(c, "t.search.ignore_accents = false"))
    assert.same({}, find(c, "sao"))
    assert.same({ 1 }, find(c, "são"))
  end)

  it(
    "has tables of characters that never change, because existing indexes need them",
    function()
      local sum = 0
      for rows in
        shell
          .read "src/node/tables/search/characters.c"
          :gmatch "\nstatic const struct [^=(]*= (%b{})"
      do
        for character in rows:gmatch "%S" do
          sum = (sum * 31 + character:byte()) % 1000000007
        end
      end
      assert.equal(461854459, sum)
    end
  )
end)
