-- The dry run repeats recent queries with both versions, and compares answers and replies.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local moonclave = require "moonclave"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { keys = { sk_live_1 = "ann" }, total = 0 } end
fsm.sql.tables.notes = { columns = { id = "integer", owner = "string" }, key = { "id" } }
fsm.sql.queries.mine = "SELECT id FROM notes WHERE owner = :user AND id > coalesce(:after, 0)"
fsm.sql.queries.note = "SELECT id, owner FROM notes WHERE owner > :above"
fsm.declare = { mine = { access = "user", arguments = { after = "integer?" } } }
function fsm.commands.add(state, a, ctx)
  state.total = state.total + 1
  ctx.sql.put("notes", { id = a.id, owner = a.owner })
  return { id = ctx.new_id(), at = ctx.time, dice = math.random(1000000) }
end
function fsm.queries.owner(state, a)
  return { name = state.keys[a.key] or error { code = "not_found", message = "no key " .. a.key } }
end
function fsm.queries.total(state, _, ctx) return { state.total, ctx.time, math.random(1000000) } end
-- more
return fsm]]
local API = "return { authenticate = function() end }"
local TOTAL_API = [[
local cluster = require "moonclave.cluster"
local route = { access = "public", handler = function() return 200, cluster.query("total", 1) end }
return { authenticate = function() end, routes = { ["GET /total"] = route } }]]
-- This fails only for a real key, so `moonclave check` does not find it.
local BROKEN = { "state.keys[a.key]", "#(a.key or {}) == 9 and state.kyes[a.key]" }
local HARMLESS = { "-- more", "-- a comment" }

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part, text, 1, true)
  end
end

describe("the dry run of a deploy", function()
  local folder, c

  -- Writes the app with an edit, which is a list of texts and their replacements.
  local function write(edit)
    local source = APP
    for i = 1, #edit, 2 do
      assert(source:find(edit[i], 1, true), edit[i])
      source = source:gsub(edit[i]:gsub("%p", "%%%0"), { [edit[i]] = edit[i + 1] })
    end
    shell.write_files(folder.path, { ["fsm.lua"] = source, ["api.lua"] = API })
  end

  local function start(options)
    write {}
    options = options or {}
    options.app, options.nodes = folder.path, options.nodes or 1
    c = cluster.started(options)
    c:leader()
    return c
  end

  local function call(kind, name, arguments, options)
    local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
    return client[kind](client, name, arguments, options)
  end

  local function send_traffic()
    call("command", "add", { id = 1, owner = "ann" })
    call("command", "add", { id = 2, owner = "bob" })
    call("query", "owner", { key = "sk_live_1" })
    call("query", "total", {})
    call("query", "mine", {}, { user = { id = "ann" } })
    call("query", "note", { above = "" })
  end

  local function tool(code, ...)
    local words = { ... }
    words[#words + 1] = "--addr=" .. c:address "n1"
    return expect.exit(code, cluster.execute(cluster.program, words))
  end

  local function try(code, edit, ...)
    write(edit)
    return tool(code, "deploy", folder.path, "--dry-run", ...)
  end

  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  cluster.it("stops at a query that newly fails, but lets a rollback pass", function()
    local _ <close> = start()
    send_traffic()
    has(
      try(1, BROKEN),
      "! owner  1 of 1: fsm.lua:13:",
      "the query owner fails with the new version"
    )
    has(
      try(1, { "return { state.total,", "while a do end return {", "(state, _,", "(_, a," }),
      "the query total fails"
    )
    local rejects = { "state.keys[a.key] or", "state.keys[a] or" }
    has(try(1, rejects), "the query owner never succeeds, and is rejected")

    write(BROKEN)
    has(tool(0, "deploy", folder.path, "-y", "--force"), "forced    the query owner fails")
    has(try(0, { BROKEN[1], BROKEN[2] .. " " }), "the running version fails too")
    has(try(0, {}), "repaired")
    assert.not_matches("answers ", tool(0, "rollback", "-y"))
  end)

  cluster.it("repeats a query that clients only follow live", function()
    local _ <close> = start()
    call("rpc", "live/owner", { { key = "sk_live_1" } })
    has(try(1, BROKEN), "the query owner fails")
  end)

  cluster.it("does not stop for a client that the new access rule keeps out", function()
    local _ <close> = start()
    local function deploy(code, rule, result, flag)
      local declared = ("fsm.declare.total = { access = %q }"):format(rule)
      write { "-- more", declared, "return { state.total,", "return { " .. result .. "," }
      shell.write(folder.path .. "/api.lua", TOTAL_API)
      return tool(code, "deploy", folder.path, flag or "--dry-run")
    end
    deploy(0, "public", "state.total", "--yes")
    cluster.eventually(
      "anybody may ask",
      function() return c:http("n1", "GET", "/v1/query/total").status == 200 end
    )
    has(deploy(1, "public", "ctx.user.id"), "the query total fails")
    has(deploy(0, "user", "ctx.user.id"), "! total", "keep these callers out")

    -- No rule applies to the query of a handler.
    assert.equal(200, c:http("n1", "GET", "/total").status)
    has(deploy(1, "user", "ctx.user.id"), "the query total fails")
  end)

  cluster.it("gives both versions the same time, ids and random numbers", function()
    local _ <close> = start()
    send_traffic()
    local text = try(0, HARMLESS, "--same-answers")
    has(text, "2 succeeded\n", "answers   4 recent calls of queries: 4 with the same answer\n")
    assert.not_matches("were not run", text)
  end)

  cluster.it("shows other answers and replies, which stop it with --same-answers", function()
    local _ <close> = start()
    send_traffic()
    for line, edit in pairs {
      ['~ owner  1 of 1: result.name  "ann" -> <text #1>'] = {
        "state.keys[a.key]",
        "state.keys[a.key]:upper()",
      },
      ["~ add  2 of 2: result.dice  "] = { ", dice = math.random(1000000)", "" },
      ["write other data:\n          ~ total  1 of 1: result[1]  "] = {
        "total + 1",
        "total + 2",
      },
      ["1 call of total: the new version has no such query"] = {
        "queries.total",
        "queries.sum",
      },
    } do
      has(try(0, edit), line)
      has(try(1, edit, "--same-answers"), "nothing was sent: --same-answers: ")
    end
    has(
      try(0, { "{ name =", "{ admin = false, name =" }, "--same-answers"),
      "+ owner  1 of 1: result.admin"
    )

    write { "total + 1", "total + 2" }
    local script = "deploy(%q, { dry_run = true, same_answers = true })"
    local text = expect.exit(
      1,
      cluster.moonclave("repl", c:address "n1", "-e", script:format(folder.path))
    )
    has(text, "--same-answers: total answers differently")
    for _, flag in ipairs { "--first", "--skip-dry-run" } do
      tool(2, "deploy", folder.path, "--same-answers", flag)
    end
  end)

  cluster.it("runs a changed SELECT with its user, optional arguments and result", function()
    local _ <close> = start()
    send_traffic()
    has(try(0, { "owner = :user", "owner <> :user" }), "~ mine  1 of 1: result[1].id  1 -> 2")
    has(try(0, { "coalesce", "ifnull" }, "--same-answers"), "4 with the same answer")
    has(
      try(1, { ":above", ":number" }),
      "note never succeeds",
      "the argument number is missing"
    )
    has(
      try(1, { "SELECT id, owner", "SELECT id, json(owner)" }),
      "the query note fails",
      "malformed JSON"
    )
    local result =
      'fsm.declare.note = { result = require "moonclave.types".list { owner = "integer" } }'
    has(try(1, { "-- more", result }), "the query note fails", "the result of note")

    local migrate =
      'function fsm.migrate(s, _, ctx) ctx.sql.delete("notes", { id = 1 }) return s end'
    local edit = { "version = 1", "version = 2", "-- more", migrate }
    has(try(0, edit), "1 call of note: the migration changes rows that it reads")
    has(try(1, edit, "--same-answers"), "the answers of note cannot be compared")
  end)

  cluster.it("prints arguments only on request, and users' text only as text", function()
    local _ <close> = start()
    local forged = "\27[2J\u{9b}\nforced    by a user"
    call("query", "owner", { key = "sk_live_2" })
    call("command", "add", { id = 1, owner = forged })
    call("query", "note", { above = "" })
    local edit = { '"no key "', '"unknown: "' }
    local hidden = try(1, edit, "--same-answers") .. try(0, edit, "--json")
    has(hidden, '"no key <text #1>" -> "unknown: <text #1>"')
    assert.not_matches("sk_live", hidden)
    has(try(0, edit, "--show-calls"), 'called with { key = "sk_live_2" }')

    local text = try(1, {
      "SELECT id, owner",
      "SELECT id, owner || '!' AS owner",
      "state.total = state.total + 1",
      "error(a.owner)",
    }, "--same-answers", "--show-calls")
    has(text, "~ note", "! add", "\\nforced")
    for _, raw in ipairs { "\27", "\u{9b}", "\nforced" } do
      assert.is_nil(text:find(raw, 1, true), text)
    end
  end)

  cluster.it(
    "says why it has no samples, and does not pass with --same-answers then",
    function()
      local _ <close> = start()
      local function check(why)
        has(
          try(0, BROKEN),
          "no recent call of a query was repeated",
          "no samples from n1: " .. why,
          "queries were not run: mine, note, owner, total"
        )
        has(
          try(1, HARMLESS, "--same-answers"),
          "--same-answers: no call of a query could be compared"
        )
      end
      send_traffic()
      tool(0, "purge")
      check "no query within a day, or since a restart or purge"

      call("query", "total", {})
      tool(0, "config", "set", "query_samples=off")
      call("query", "total", {})
      check "query_samples is off"
    end
  )

  cluster.it("reads the samples only with the role admin", function()
    local secret = folder.path .. "/.secret"
    shell.must("'%s' secret >'%s'", cluster.program, secret)
    write {}
    local _ <close> =
      cluster.new { nodes = 1, app = folder.path, flags = { "--secret-file=" .. secret } }
    c = _
    c:start()
    local token = expect.exit(
      0,
      cluster.moonclave("token", "--name=ci", "--role=operate", "--secret-file=" .. secret)
    )
    c.headers = { authorization = "Bearer " .. token:match "%S+" }
    assert.equal(200, c:http("n1", "GET", "/v1/query/owner?key=sk_live_1").status)
    has(try(1, BROKEN, "--secret-file=" .. secret), "the query owner fails")
    local words =
      { "MOONCLAVE_TOKEN=" .. token:match "%S+", cluster.program, "deploy", folder.path }
    table.move({ "--dry-run", "--addr=" .. c:address "n1" }, 1, 2, #words + 1, words)
    has(expect.exit(0, cluster.execute("env", words)), "n1: reading them needs the role admin")
  end)

  cluster.it("takes samples from every member, and names those of 1.1.0 #extra", function()
    local commit
    for _, release in ipairs(releases.list()) do
      if release.version == "1.1.0" then commit = release.commit end
    end
    if not programs.has_commit(commit) then return pending "git lacks the commit of 1.1.0" end
    local old = programs.of_commit(commit)
    local _ <close> = start {
      nodes = 3,
      wrap = function(_, name, program, arguments)
        return name == "n1" and old or program, arguments
      end,
    }
    for node, name in pairs { n2 = "total", n3 = "owner" } do
      c:catch_up(node)
      local options = { address = c:address(node), consistency = "stale" }
      assert(call("query", name, { key = "sk_live_1" }, options))
    end
    local report = json.decode(try(1, BROKEN, "--json"):match "^[^\n]*")
    assert.same({ 2, "owner" }, { report.asked.calls, report.asked.findings[1].name })
    assert.same(
      { { nodes = { "n1" }, why = "releases before 1.2.0 keep none" } },
      report.asked.lacking
    )
  end)
end)
