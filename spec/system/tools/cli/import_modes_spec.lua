-- What `moonclave import` does to the rows that a table has, or gets from a client meanwhile.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.staff = { key = { "id" }, indexes = { by_phone = { "phone", unique = true } },
  columns = { id = "integer", name = "string", phone = "string?",
    role = { type = "string", default = "user" },
    shout = { type = "string",
      computed = function(row) return row.name:upper() .. row.role end } } }
fsm.sql.tables.plain = { key = { "id" }, columns = { id = "integer", name = "string" } }
fsm.sql.tables.shifts = { key = { "id" }, columns = {
  id = "integer", who = { type = "integer", references = "staff", on_delete = "cascade" } } }
function fsm.commands.add(_, a, ctx) ctx.sql.insert(a.into, a.row) end
function fsm.commands.box(state, a)
  state.box = state.box or {}
  if a.key then state.box[a.key] = "client" end
end
function fsm.commands.clear(_, _, ctx)
  for _, name in ipairs { "shifts", "staff", "plain" } do ctx.sql.delete(name, "all") end
end
return fsm]]

-- A script for the REPL. It imports a file, and runs some code in place of the second batch.
local MEDDLING = [[
local options = { %q, addr = %q, table = %s, yes = true, timeout = 60, from = 1 }
local command = require "moonclave.cli.command.import"
command.check(options)
local terminal, nth = require("moonclave.cli.shell.terminal").connect(options), 0
local client, rpc = terminal.client, terminal.client.rpc
local GONE = { code = "timeout", message = "gone" }
function client.rpc(_, called, ...)
  if called == "state/import" then nth = nth + 1 end
  if called == "state/import" and nth == 3 then %s end
  return rpc(client, called, ...)
end
print(select(2, command.run(options, terminal)))]]

local STAFF = "id,name,phone,role\n1,Ann,111,admin\n2,Bob,222,blocked\n3,Cy,333,user\n"
local BEFORE = "1 Ann 111 ANNadmin,2 Bob 222 BOBblocked,3 Cy 333 CYuser"

local folder, c

local function path(name) return folder.path .. "/" .. name end

local function post(name, body)
  local answer = assert(c:http("n1", "POST", "/v1/" .. name, json.encode(body or {})))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function value(sql) return post("sql", { sql = sql })[1].v end

local function staff()
  return value [[SELECT ifnull(group_concat(id || ' ' || name || ' ' || ifnull(phone, '-') || ' '
    || shout), '') AS v FROM (SELECT * FROM staff ORDER BY id LIMIT 9)]]
end

local function import(name, text, ...)
  if text then shell.write(path(name), text) end
  return cluster.moonclave("import", "--addr=" .. c:address "n1", path(name), "--yes", ...)
end

local function load(text, mode)
  local name = text:find "^[%[{]" and "staff.json" or "staff.csv"
  if not mode then return import(name, text, "--table=staff") end
  return import(name, text, "--table=staff", "--mode=" .. mode)
end

local function says(code, wanted, ...) assert.matches(wanted, expect.exit(code, ...), 1, true) end

local function meddle(name, into, code)
  local address = c:address "n1"
  local script = MEDDLING:format(path(name), address, into and ("%q"):format(into), code)
  return cluster.moonclave("repl", address, "-e", script)
end

-- Returns the lines for the ids from `first` to 5000.
local function lines(pattern, first)
  local list = {}
  for id = first or 1, 5000 do
    list[#list + 1] = pattern:format(id)
  end
  return table.concat(list, "\n") .. "\n"
end

local function with_node(...)
  local flags = { ... }
  setup(function()
    folder = shell.folder()
    shell.write(path "fsm.lua", APP)
    cluster.run(function()
      c = cluster.started { nodes = 1, app = path "fsm.lua", flags = flags }
      c:leader()
    end)
  end)
  before_each(function()
    cluster.run(function()
      post "command/clear"
      expect.exit(0, load(STAFF))
    end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
    folder.remove()
  end)
end

local SIGN_UP = [[client:command("add", { into = %q, row = { id = 4000, name = "mine" } })]]

describe("an import", function()
  with_node()

  cluster.it("updates only the columns that the file has", function()
    says(1, "--mode update changes", load "id,name\n1,Anna\n")
    says(0, "keep their values: phone, role", load("id,name\n1,Anna\n4,Di\n", "update"))
    expect.exit(0, load("id,phone\n2,\n", "update"))
    expect.exit(0, load('[{"id":3,"role":"boss"}]', "update"))
    assert.equal(
      "1 Anna 111 ANNAadmin,2 Bob - BOBblocked,3 Cy 333 CYboss,4 Di - DIuser",
      staff()
    )
  end)

  cluster.it("changes nothing if an update is incomplete or unclear", function()
    says(1, "line 3: staff has no row with this key", load("id,phone\n1,9\n7,7\n", "update"))
    says(1, "only some rows", load('{"id":1,"phone":"9"}\n{"id":2,"name":"B"}', "update"))
    says(1, "lacks the key id", load("name\nAnn\n", "update"))
    says(2, "use --mode replace", import("export", '{"end":true}', "--mode=update"))
    assert.equal(BEFORE, staff())
  end)

  cluster.it("mirrors a file, also if unique values change hands", function()
    says(0, "replaces: the SQL table", load("id,name,phone\n1,Ann,333\n3,Cy,222\n", "mirror"))
    assert.equal("1 Ann 333 ANNuser,3 Cy 222 CYuser", staff())
    says(1, "has no rows", import("staff.json", "\n", "--table=staff", "--mode=mirror"))
    says(1, "would delete all", load("id,name\n", "mirror"))
    assert.equal("1 Ann 333 ANNuser,3 Cy 222 CYuser", staff())
  end)

  cluster.it("mirrors a table that others refer to, but deletes no parent", function()
    post("command/add", { into = "shifts", row = { id = 1, who = 3 } })
    post("command/add", { into = "shifts", row = { id = 0, who = 1 } })
    says(1, "the row { id = 1 } of shifts", load("id,name\n1,Ann\n", "mirror"))
    assert.equal(BEFORE, staff())
    post("command/add", { into = "staff", row = { id = 4999, name = "late" } })
    post("command/add", { into = "shifts", row = { id = 2, who = 4999 } })
    expect.exit(0, load("id,name\n" .. lines "%d,n", "mirror"))
    assert.equal(5000, value "SELECT count(*) AS v FROM staff")
    assert.equal(3, value "SELECT count(*) AS v FROM shifts")
  end)

  cluster.it("replaces rows only if updating and mirroring would agree", function()
    says(1, "lacks the column phone", load("id,name\n1,A\n2,B\n3,C\n", "replace"))
    says(1, "lacks some rows", load(STAFF:gsub("2,[^\n]*", "9,Di,9,user"), "replace"))
    local uneven = '{"id":1,"name":"A","phone":"1","role":"r"}\n{"id":2,"name":"B","phone":"2"}'
    says(1, "lacks the column role", load(uneven, "replace"))
    assert.equal(BEFORE, staff())
    expect.exit(0, load(STAFF:gsub("Bob", "Rob") .. "4,Di,,user\n", "replace"))
    assert.equal(
      "1 Ann 111 ANNadmin,2 Rob 222 ROBblocked,3 Cy 333 CYuser,4 Di - DIuser",
      staff()
    )
  end)

  cluster.it("continues no import that has not begun, even below the header", function()
    for _, mode in ipairs { "--mode=mirror", "--mode=replace" } do
      local text = "id,name\n1,z\n"
      says(
        1,
        "no import of this file",
        import("a.csv", text, "--table=staff", "--from=2", mode)
      )
    end
    assert.equal(BEFORE, staff())
  end)

  for _, into in ipairs { "plain", "staff" } do
    cluster.it(
      "keeps and lists a row that a client adds to " .. into .. " meanwhile",
      function()
        shell.write(path "many.csv", "id,name\n" .. lines("%d,n", 10))
        local _, text = meddle("many.csv", into, SIGN_UP:format(into))
        assert.matches(
          "skipped line 3992: a command has written.*4990 of 4991 rows.*%s1%s*$",
          text
        )
        assert.equal("mine", value(("SELECT name AS v FROM %s WHERE id = 4000"):format(into)))
      end
    )
  end

  cluster.it("keeps a client's row when it is continued, and accepts its own", function()
    shell.write(path "many.csv", "id,name\n" .. lines "%d,n")
    local _, text = meddle("many.csv", "plain", "rpc(client, called, ...) return nil, GONE")
    assert.matches("may or may not be imported", text)
    post("command/add", { into = "plain", row = { id = 4500, name = "mine" } })
    local from = "--from=" .. text:match "%-%-from (%d+)"
    text = expect.exit(1, import("many.csv", nil, "--table=plain", from))
    assert.same(
      { "4501" },
      { text:match "skipped line (%d+)", text:match "skipped l.*skipped l" }
    )
    assert.equal(4999, value "SELECT count(*) AS v FROM plain WHERE name = 'n'")
  end)

  cluster.it("locks an empty table of the state while it adds keys", function()
    post "command/box"
    shell.write(path "keys", lines '{"path":["box","k%d"],"value":1}')
    local code = [[local _, err
      repeat _, err = client:command("box", { key = "k4000" }, { timeout = 0.2 })
      until not err or err.code ~= "timeout" and err.code ~= "unavailable"
      print(err and err.code)]]
    assert.matches("importing\nimported", expect.exit(0, meddle("keys", nil, code)))
  end)

  for name, case in pairs {
    ["f.csv"] = { "id,name\n", "%d,n" },
    ["f.jsonl"] = { "", '{"id":%d,"name":"n"}' },
    ["f.export"] = { "", '{"table":"plain","row":{"id":%d,"name":"n"}}' },
  } do
    cluster.it("is not continued if " .. name .. " has changed", function()
      local whole = case[1] .. lines(case[2])
      shell.write(path(name), whole)
      local _, text = meddle(name, "plain", "return nil, GONE")
      local from = "--from=" .. text:match "%-%-from (%d+)"
      for _, changed in ipairs {
        case[1] .. lines(case[2], 101),
        (whole:gsub('n("?}*\n)', "m%1", 1)),
      } do
        says(1, "the file has changed", import(name, changed, "--table=plain", from))
      end
      if name ~= "f.export" then
        says(1, "other flags", import(name, whole, "--table=plain", from, "--mode=mirror"))
      end
      expect.exit(0, import(name, whole, "--table=plain", from))
      assert.equal(5000, value "SELECT count(*) AS v FROM plain")
    end)
  end
end)

describe("an import at level 7", function()
  with_node "--initial-level=7"

  cluster.it("erases no column, and overwrites no client's row", function()
    says(1, "upgrade finalize", load("id,name\n1,Anna\n", "update"))
    assert.equal(BEFORE, staff())
    shell.write(path "many.csv", "id,name\n" .. lines "%d,n")
    meddle("many.csv", "plain", SIGN_UP:format "plain")
    assert.equal("mine", value "SELECT name AS v FROM plain WHERE id = 4000")
    assert.equal(5000, value "SELECT count(*) AS v FROM plain")
  end)
end)
