-- The same table of `count` users on Moonclave and on Postgres, for work on whole tables. "Rules"
-- are a unique index and a reference. Each system is a cluster of spec/support/cluster.lua, not yet
-- started, with these additions, which raise an error if they fail:
--   prepare()               starts the nodes, and writes the file to import
--   import(), export()      run the system's own command. Moonclave's import returns its peak MiB
--   add_rules()             returns when all rows are validated
--   read(query, seconds)    repeats "user" or "page" with random ids, and returns { us } for each
--   wait_until_written()    waits until each node has written everything
--   verify_count(), verify_export(), verify_rules()
local cluster = require "support.cluster"
local json = require "moonclave_client.json"
local kit = require "scripts.bench.support.kit"
local native = require "native.bench"
local pgbench = require "scripts.bench.support.pgbench"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"
local usage = require "scripts.bench.support.usage"

local M = { PAGE = 20 } -- as in the app
local APP, TEAMS, READERS = "scripts/bench/apps/bulk.lua", 1000, 4
local COLUMNS = "email,id,name,note,team,time"
local OBJECT = '{"email":"%s","id":%d,"name":"%s","note":"%s","team":%d,"time":%d}'

-- Returns the columns of a user, which have 150 bytes. The addresses are in random order.
local function user(id)
  local hash = ("%016x"):format(id * 0x9e3779b97f4a7c15)
  local name, team = ("Customer %09d"):format(id), id * 7919 % TEAMS + 1
  return hash .. "@example.com", id, name, hash:rep(5), team, 1700000000000 + id
end

local function as_object(id) return OBJECT:format(user(id)) end
local function as_csv(id) return table.concat({ user(id) }, ",") end
local function as_row(id) return ('{"table":"users","row":%s}'):format(as_object(id)) end
local function as_record(id)
  return ('{"path":["people","u%09d"],"value":%s}'):format(id, as_object(id))
end

local function write_lines(path, count, line_of, first, last)
  local file <close> = assert(io.open(path, "w"))
  assert(file:write(first or ""))
  for id = 1, count do
    assert(file:write(line_of(id), "\n"))
  end
  assert(file:write(last or ""))
end

-- By the extension of a file, the function that writes the users to it as plain rows.
local WRITERS = {}
function WRITERS.csv(path, count) write_lines(path, count, as_csv, COLUMNS .. "\n") end
function WRITERS.jsonl(path, count) write_lines(path, count, as_object) end
function WRITERS.json(path, count)
  local function as_element(id) return as_object(id) .. (id < count and "," or "") end
  write_lines(path, count, as_element, "[\n", "]\n")
end
function WRITERS.db(path, count)
  local create =
    "CREATE TABLE users (email, id INTEGER PRIMARY KEY, name, note, team INT, time INT)"
  write_lines(path .. ".csv", count, as_csv)
  local load = (".import --csv '%s.csv' users"):format(path)
  shell.must("sqlite3 %s %s %s", shell.quote(path), shell.quote(create), shell.quote(load))
end

-- Lines without a user, such as the header of an export, are ignored.
local function verify_lines(path, count, line_of)
  local found = 0
  for line in io.lines(path) do
    if line:find("@", 1, true) then
      found = found + 1
      if line ~= line_of(found) then
        error(("user %d was exported as %s"):format(found, line))
      end
    end
  end
  assert(found == count, ("%d of %d users were exported"):format(found, count))
end

-- Adds what both systems do alike. They supply count(node, table), and add_user(email, team), which
-- returns the text of the error. That text must contain `duplicate` or `orphan`.
local function add_checks(c, count, duplicate, orphan)
  function c.verify_count()
    for _, name in ipairs(c.names) do
      local found = c.count(name, "users")
      assert(found == count, ("%s has %d of %d users"):format(name, found, count))
    end
  end
  function c.verify_rules()
    assert(c.add_user(user(count), 1):find(duplicate), "a duplicate was not rejected")
    assert(c.add_user("new", TEAMS + 1):find(orphan), "an orphan was not rejected")
  end
  return c
end

-- options: flags, program; rules, which declares them from the start; in_state, which imports
-- records into the state instead of rows; random_keys, which makes the address the primary key; and
-- extension, a key of WRITERS, to import such a file instead of the lines of an export.
function M.moonclave(count, options)
  local c = systems.moonclave { flags = options.flags, program = options.program }
  local given = c.folder .. "/given" .. (options.extension and "." .. options.extension or "")
  local exported = c.folder .. "/exported"
  local line_of = options.in_state and as_record or as_row
  c.app, c.only_leader = c.folder .. "/bulk.lua", true
  c.protocol, c.over_http = native.random_json, true
  local function write_app(rules)
    local text = shell.read(APP):gsub("RULES = false", ("RULES = %s"):format(rules))
    shell.write(c.app, options.random_keys and text:gsub('KEY = "id"', 'KEY = "email"') or text)
  end
  local function run(name, ...)
    local address = "--addr=" .. c:address(c:leader())
    return kit.run(options.program or cluster.program, name, address, ...)
  end
  local function post(name, path, body)
    local answer = assert(c:http(name, "POST", path, json.encode(body, "body")))
    assert(answer.status == 200, answer.body)
    return json.decode(answer.body)
  end
  -- A SELECT waits until the node has written the changes of its tables.
  local function sql(name, text) return post(name, "/v1/sql?timeout=60", { sql = text }) end

  function c.prepare()
    write_app(options.rules)
    local write = WRITERS[options.extension] or write_lines
    write(given, count, line_of)
    post(c:start():leader(), "/v1/command/add_teams", { count = TEAMS })
  end
  function c.import()
    return run("import", given, "--yes", options.extension and "--table=users").mib
  end
  function c.export()
    run("export", exported, "--table=" .. (options.in_state and "people" or "users"))
  end
  function c.add_rules()
    write_app(true)
    run("deploy", c.app, "--yes")
    local leader = c:leader()
    kit.time_until("the rules are ready", kit.now(), function()
      cluster.sleep(50) -- each question costs the node some time
      local left = json.decode(assert(c:status(leader))).tables_indexes
      assert(not left or left.failed == 0, "the validation has failed")
      return not left
    end)
  end
  function c.read(query, seconds)
    local last = count - M.PAGE + 1
    local rows = post(c:leader(), "/v1/query/" .. query, { id = last })
    assert(#rows == (query == "page" and M.PAGE or 1), "a query returned too many or few rows")
    assert(rows[1].email == user(last), "a query returned the wrong user")
    function c.requests(key)
      return systems.keyed_post("/v1/query/" .. query, ('{"id":<1 %d>}'):format(last), key)
    end
    local work = { clients = READERS, keys = 1, size = 0, seconds = seconds }
    return { us = kit.measure(c, work).leader_us }
  end
  function c.wait_until_written()
    for _, name in ipairs(c.names) do
      c:catch_up(name)
      sql(name, "SELECT id FROM users LIMIT 1")
    end
  end
  function c.count(name, from) return sql(name, "SELECT count(*) AS n FROM " .. from)[1].n end
  function c.add_user(email, team)
    local body = OBJECT:format(email, 0, "", "", team, 0)
    return assert(c:http(c:leader(), "POST", "/v1/command/add_user", body)).body
  end
  function c.verify_export() verify_lines(exported, count, line_of) end
  return add_checks(c, count, '"duplicate"', '"missing_parent"')
end

local TABLES = [[
CREATE TABLE teams (id bigint PRIMARY KEY);
INSERT INTO teams SELECT generate_series(1, %d);
CREATE TABLE users (email text NOT NULL, id bigint PRIMARY KEY, name text NOT NULL,
  note text NOT NULL, team bigint NOT NULL, time bigint NOT NULL)]]

-- Moonclave indexes the column of each reference, so Postgres gets that index too.
local RULES = [[
CREATE UNIQUE INDEX ON users (email);
CREATE INDEX ON users (team);
ALTER TABLE users ADD FOREIGN KEY (team) REFERENCES teams]]

local QUERIES = {
  user = "SELECT * FROM users WHERE id = :id",
  page = "SELECT * FROM users WHERE id >= :id ORDER BY id LIMIT " .. M.PAGE,
}

-- options: nodes, rules.
function M.postgres(count, options)
  local c = pgbench.postgres(count // 50000 + 1, { nodes = options.nodes })
  local given, exported = c.folder .. "/given", c.folder .. "/exported"
  local wait_for_standbys = c.wait_until_written

  function c.prepare()
    write_lines(given, count, as_csv)
    shell.must("chmod a+r %s", shell.quote(given))
    c.create()
    c.sql(TABLES:format(TEAMS))
    if options.rules then c.add_rules() end
  end
  function c.import() c.sql(("\\copy users FROM '%s' CSV"):format(given)) end
  function c.export()
    c.sql(
      ("\\copy (SELECT row_to_json(users) FROM users ORDER BY id) TO '%s'"):format(exported)
    )
  end
  function c.add_rules() c.sql(RULES) end
  function c.read(query, seconds)
    c.use_script(("\\set id random(1, %d)\n%s;\n"):format(count - M.PAGE + 1, QUERIES[query]))
    local meter = usage.meter(c)
    local done = c.transact(READERS, seconds).count
    return { us = meter().node_us / done }
  end
  function c.wait_until_written()
    c.sql "CHECKPOINT"
    wait_for_standbys()
  end
  function c.count(name, from) return tonumber(c.sql("SELECT count(*) FROM " .. from, name)) end
  function c.add_user(email, team)
    local insert = "INSERT INTO users VALUES ('%s', 0, '', '', %d, 0)"
    return select(2, pcall(c.sql, insert:format(email, team)))
  end
  function c.verify_export() verify_lines(exported, count, as_object) end
  return add_checks(c, count, "violates unique", "violates foreign key")
end

return M
