-- The data of the rows, and the usual kinds of work and of floors.
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local native = require "native.bench"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local M = { PEOPLE = kit.shrunk(40000), TEAMS = kit.shrunk(40) }
M.PEER = systems.current "valkey-server" and "Valkey" or "Redis"

---Raises an error unless a result is the wanted one.
---@param found any
---@param wanted any
function M.same(found, wanted)
  if found ~= wanted then error(("expected %s, but got %.300s"):format(wanted, found), 2) end
end

---@param text string
---@param pattern string
---@return integer
function M.occurrences(text, pattern) return select(2, text:gsub(pattern, "")) end

---Returns `count` records of about 150 bytes, with ids from `first` on.
---@param count integer
---@param first? integer
---@return table[]
function M.people(count, first)
  local list = {}
  for id = first or 1, (first or 1) + count - 1 do
    local team = id % M.TEAMS
    table.insert(list, {
      id = id,
      name = "Person " .. id,
      email = ("person.%d@example.com"):format(id * 7919 % 1000003),
      team = team,
      cents = id * 37 % 10000,
      note = ("Works in team%d and in squad%d, and likes long walks"):format(team, id % 4000),
    })
  end
  return list
end

---Returns the first id of `size` rows, and another one at each call, so that no cache has them.
---@param site features.Site
---@param size integer
---@return integer
function M.first_id(site, size) return site:next() * 197 % (M.PEOPLE - size + 1) + 1 end

local SCHEMA = [[
PRAGMA journal_mode = WAL;
CREATE TABLE people(id INTEGER PRIMARY KEY, name, email, team, cents, note);
CREATE INDEX by_team ON people(team);
CREATE VIRTUAL TABLE people_search USING fts5(note, content = people, content_rowid = id);
CREATE TABLE entries(id INTEGER PRIMARY KEY, name, email, team, cents, note);
CREATE TABLE documents(id INTEGER PRIMARY KEY, body);
INSERT INTO people SELECT %s FROM json_each(readfile(%s));
INSERT INTO people_search(people_search) VALUES ('rebuild');]]

---The columns of a record that json_each has returned.
M.FIELDS = ("id, name, email, team, cents, note"):gsub("%a+", "value ->> '%0'")

---Gives the table `people` its rows, in the node and in the database of the sqlite3 shell.
---@param site features.Site
function M.add_people(site)
  for first = 1, M.PEOPLE, 2000 do
    local rows = M.people(math.min(2000, M.PEOPLE - first + 1), first)
    site:command("insert", { table = "people", rows = rows })
  end
  M.same(site:query("total")[1].count, M.PEOPLE)
  shell.write(site:path "people.json", json.encode(M.people(M.PEOPLE)))
  site:sqlite(SCHEMA:format(M.FIELDS, shell.quote(site:path "people.json")))
  kit.settle(site.cluster)
end

---Stores a document of `size` records under the id `size`, in the node and for the sqlite3 shell.
---@param site features.Site
---@param size integer
function M.add_document(site, size)
  local body = M.people(size)
  site:command("insert", { table = "documents", rows = { { id = size, body = body } } })
  site:sqlite(("REPLACE INTO documents VALUES (%d, '%s');"):format(size, json.encode(body)))
  M.flush(site)
end

---Waits until the node has written all rows to its database, which a SELECT makes it do.
---@param site features.Site
function M.flush(site) site:send("/v1/sql", { sql = "SELECT 1 FROM pairs LIMIT 1" }) end

---Returns work that repeats one operation. `before` is not measured, and its result is passed on.
---@param operation fun(site: features.Site, size: integer, prepared: any)
---@param before? fun(site: features.Site, size: integer): any
---@return features.Work
function M.each(operation, before)
  return function(site, size, count)
    local prepared = before and before(site, size)
    return site:time(function()
      for _ = 1, count do
        operation(site, size, prepared)
      end
    end)
  end
end

---The floor of one sqlite3 shell that runs all repetitions, and prints their rows as JSON.
---@param statement fun(site: features.Site, size: integer): string, integer its SQL and its rows
---@return features.Floor
function M.sqlite(statement)
  ---@type features.Work
  local function work(site, size, count)
    local script, rows = {}, 0
    for i = 1, count do
      local sql, returned = statement(site, size)
      script[i], rows = sql .. ";\n", rows + returned
    end
    local before = native.ended_seconds()
    M.same(M.occurrences(site:sqlite(table.concat(script)), "}[,%]]\n"), rows)
    return native.ended_seconds() - before
  end
  return { name = "sqlite3 shell", work = work }
end

---The peer Valkey or Redis. Only its server is measured.
---@param commands fun(site: features.Site, size: integer): string lines for redis-cli
---@param success string a pattern that occurs once in the responses to those lines
---@return features.Floor
function M.redis(commands, success)
  ---@type features.Work
  local function work(site, size, count)
    local lines = {}
    for i = 1, count do
      lines[i] = commands(site, size) .. "\n"
    end
    local before = kit.processor_seconds(site:peer())
    M.same(M.occurrences(site:redis_cli(table.concat(lines)), success), count)
    site.overhead = 0
    return kit.processor_seconds(site:peer()) - before
  end
  return { name = M.PEER, work = work }
end

---A floor that runs in the benchmark's own lua5.4.
---@param name string
---@param prepare fun(size: integer): fun() returns the operation
---@return features.Floor
function M.lua(name, prepare)
  ---@type features.Work
  local function work(site, size, count)
    local operation = prepare(size)
    collectgarbage()
    local before = os.clock()
    for _ = 1, count do
      operation()
    end
    site.overhead = 0
    return os.clock() - before
  end
  return { name = name, work = work }
end

return M
