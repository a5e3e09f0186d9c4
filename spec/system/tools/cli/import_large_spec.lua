-- The shortcuts of `moonclave import` for large tables: it sorts their rows, and suspends their
-- indexes. The script below lowers the sizes at which it does so.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function columns() return { id = "integer", mail = "string", team = "integer" } end
local tables = fsm.sql.tables
tables.teams = { key = { "id" }, columns = { id = "integer" } }
tables.plain = { key = { "id" }, columns = columns() }
tables.users = { key = { "id" }, columns = columns() }
tables.users.indexes = { by_mail = { "mail", unique = true } }
tables.users.columns.team = { type = "integer", references = "teams" }
function fsm.commands.add(_, a, ctx) ctx.sql.insert(a.into, a.row) end
function fsm.commands.leave(_, id, ctx) ctx.sql.delete("teams", { id = id }) end
function fsm.commands.reset(_, _, ctx)
  for _, name in ipairs { "users", "plain", "teams" } do ctx.sql.delete(name, "all") end
  for id = 1, 3 do ctx.sql.insert("teams", { id = id }) end
end
function fsm.queries.find(_, mail, ctx)
  return ctx.sql.get("users.by_mail", { mail = mail }).id
end
return fsm]]

-- A script for the REPL. It imports a file, and runs some code in place of the third batch.
local SCRIPT = [[
require "moonclave.cli.import.order".SORTED_BYTES_MIN = 1
require "moonclave.cli.import.plan".CHECKED_ROWS_MIN = 1
local options = { %q, addr = %q, yes = true, timeout = 60, from = 1 }
for name, value in pairs { %s } do options[name] = value end
local command = require "moonclave.cli.command.import"
command.check(options)
local terminal, nth = require("moonclave.cli.shell.terminal").connect(options), 0
local client, rpc = terminal.client, terminal.client.rpc
function client.rpc(_, called, ...)
  if called == "state/import" then nth = nth + 1 end
  if called == "state/import" and nth == 4 then %s end
  return rpc(client, called, ...)
end
print(select(2, command.run(options, terminal)))]]
local STOP = 'return nil, { code = "forbidden", message = "stop" }'

local COUNT = 9000
local folder, c

local function path(name) return folder.path .. "/" .. name end
local function address() return c:address(c:leader()) end
local function run(name, ...) return cluster.moonclave(name, "--addr=" .. address(), ...) end

-- Returns the result of a request, or the code of its error.
local function post(name, body, node)
  local answer =
    assert(c:http(node or c:leader(), "POST", "/v1/" .. name, json.encode(body or {})))
  local decoded = json.decode(answer.body)
  return answer.status == 200 and decoded or type(decoded) == "table" and decoded.error.code
end

local function value(sql, node) return post("sql", { sql = sql }, node)[1].v end
local function count(name) return value("SELECT count(*) AS v FROM " .. name) end

local function count_indexes(node)
  return value("SELECT count(*) AS v FROM sqlite_master WHERE name GLOB 'users.*'", node)
end

-- The ids are a permutation, and each address has the number of its line.
local function id_at(line) return line * 5569 % 9011 end

local function write_file(changes)
  local lines = { "id,mail,team" }
  for line = 2, COUNT + 1 do
    lines[line] = (changes or {})[line] or ("%d,m%d,%d"):format(id_at(line), line, line % 2 + 1)
  end
  shell.write(path "f.csv", table.concat(lines, "\n") .. "\n")
end

local function import(options, code, name)
  local script = SCRIPT:format(path(name or "f.csv"), address(), options, code or "")
  return select(2, cluster.moonclave("repl", address(), "-e", script))
end

local function says(wanted, text) assert.matches(wanted, text, 1, true) end

local function user(mail, team)
  return { into = "users", row = { id = 0, mail = mail, team = team } }
end

local function add_user(mail, team) return post("command/add", user(mail, team)) end

-- A command waits for a locked table until its time ends, perhaps before the node has tried it.
local function verify_locked(name, body)
  local code = cluster.eventually("the node tries the command", function()
    local outcome = post("command/" .. name .. "?timeout=0.2", body)
    return outcome ~= "timeout" and outcome ~= "unavailable" and { outcome }
  end)[1]
  assert.equal("importing", code)
end

-- Line 2 is among the first that are sent.
local function verify_rules()
  assert.same({ "duplicate", "missing_parent" }, { add_user("m2", 1), add_user("new", 9) })
  assert.equal("has_children", post("command/leave", 1))
  assert.equal(id_at(2), post("query/find", "m2"))
  for _, node in ipairs(c.names) do
    assert.equal(2, count_indexes(node))
  end
end

local function verify_rows(name)
  local sql = "SELECT count(*) AS v FROM %s WHERE id = substr(mail, 2) * 5569 %% 9011"
  assert.equal(COUNT, value(sql:format(name)))
end

local function with_cluster(options)
  setup(function()
    folder = shell.folder()
    options.app = path "fsm.lua"
    shell.write(options.app, APP)
    cluster.run(function() c = cluster.started(options) end)
  end)
  before_each(function()
    write_file()
    cluster.run(function() post "command/reset" end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
    folder.remove()
  end)
end

-- Stops an import into `users` halfway, and returns the options that continue it.
local function stop_halfway()
  local text = import('table = "users"', STOP)
  says("locks: the empty SQL table users", text)
  assert.same({ 4000, 0 }, { count "users", count_indexes() })
  cluster.eventually("the import in `health`", function()
    local report = select(2, run "health")
    assert.not_matches("is being built", report)
    return report:find "4002", report
  end)
  verify_locked("add", user("m2", 1))
  verify_locked("leave", 3)
  return 'table = "users", from = ' .. text:match "%-%-from (%d+)"
end

local function crash_halfway()
  local options, leader = stop_halfway(), c:leader()
  c:kill(leader)
  if c.names[2] then c:leader(leader) end
  c:start(leader)
  verify_locked("add", user("m2", 1))
  says("imported 5000 rows", import(options))
  verify_rules()
  verify_rows "users"
end

describe("a large import", function()
  with_cluster { nodes = 1 }

  cluster.it("names the file's own lines, although it sorts them", function()
    write_file { [7000] = "9500,m8000,1" }
    assert.matches(
      "line 7000: the row is a duplicate of line 8000.*Nothing was imported",
      import 'table = "users"'
    )
    write_file { [7000] = "9500,new,9" }
    says("line 7000: users.team = 9 refers to a missing row", import 'table = "users"')

    write_file()
    local line = COUNT
    repeat
      line = line - 1
    until id_at(line) > 8000
    local add =
      'client:command("add", { into = "plain", row = { id = %d, mail = "", team = 0 } })'
    says(("skipped line %d:"):format(line), import('table = "plain"', add:format(id_at(line))))
    assert.equal(0, value("SELECT team AS v FROM plain WHERE id = " .. id_at(line)))
    assert.equal(COUNT, count "plain")
  end)

  cluster.it("is continued exactly, and only in the same order", function()
    local text = import('table = "plain"', STOP)
    says("before position 4002 of the sorted file are imported, and no others", text)
    says("reached position 4002", select(2, run "health"))
    says(
      "the file has changed",
      expect.exit(1, run("import", path "f.csv", "--table=plain", "--from=4002", "--yes"))
    )
    says("use --from 4002", import 'table = "plain", from = 4004')
    says("imported 5000 rows", import 'table = "plain", from = 4002')
    verify_rows "plain"
  end)

  cluster.it(
    "builds the indexes at its end, in an empty table or one that it empties",
    function()
      says("imported 9000 rows", import 'table = "users"')
      verify_rules()
      expect.exit(0, run("export", path "all.jsonl"))
      says("imported", import('mode = "replace"', "", "all.jsonl"))
      verify_rules()
      says("imported", import 'table = "users", mode = "mirror"')
      verify_rules()
      verify_rows "users"
    end
  )

  cluster.it("keeps the indexes if the file empties the parents' table later", function()
    local team = '{"table":"teams","row":{"id":1}}\n'
    local lines = { '{"table":"users","rows":[]}\n' }
    for id = 1, 2500 do
      lines[id + 1] = ('{"table":"users","row":{"id":%d,"mail":"%d","team":1}}\n'):format(
        id,
        id
      )
    end
    shell.write(path "late", table.concat(lines) .. '{"table":"teams","rows":[]}\n' .. team)
    says("imported 2503 lines", import('mode = "replace"', "", "late"))
  end)

  cluster.it("keeps its table locked through a crash", crash_halfway)

  cluster.it("enforces the rules once it is abandoned, also in a restored backup", function()
    stop_halfway()
    expect.exit(0, run("backup", path "backup"))
    for _ = 1, 2 do
      expect.exit(0, run("import", "--abandon", "--yes"))
      verify_rules()
      expect.exit(0, run("restore", path "backup", "--yes"))
      verify_locked("add", user("m2", 1))
    end
    says("imported 5000 rows", import 'table = "users", mode = "missing"')
    verify_rules()
    verify_rows "users"
  end)

  cluster.it("lets no other import add a duplicate to its table", function()
    stop_halfway()
    shell.write(path "other.csv", "id,mail,team\n0,m2,1\n")
    says("would be a duplicate", import('table = "users"', "", "other.csv"))
    expect.exit(0, run("import", "--abandon", "--yes"))
    verify_rules()
  end)
end)

describe("a large import into three nodes #deep", function()
  with_cluster { nodes = 3 }
  cluster.it("keeps its table locked through a failover", crash_halfway)
end)

describe("a large import at level 7", function()
  with_cluster { nodes = 1, flags = { "--initial-level=7" } }

  cluster.it("is sorted, but keeps the indexes and locks nothing", function()
    says("--from 4002", import('table = "users"', STOP))
    verify_rules()
    says("imported 5000 rows", import 'table = "users", from = 4002')
    verify_rows "users"
  end)
end)
