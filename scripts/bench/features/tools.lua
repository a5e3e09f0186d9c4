-- The command line and the REPL. The time is that of the command and the node together.
local cjson = require "cjson"
local shell = require "support.shell"
local work = require "scripts.bench.features.work"

local each, same, occurrences = work.each, work.same, work.occurrences
local SELECT = "SELECT * FROM people ORDER BY id LIMIT "

---Returns work that runs a command, which must print `size` records.
---@param words fun(size: integer): ...
---@param before? fun(site: features.Site, size: integer)
---@return features.Work
local function printing(words, before)
  return each(
    function(site, size) same(occurrences(site:tool(words(size)), "@example"), size) end,
    before
  )
end

---@type fun(mode: string): features.Floor
local function sqlite(mode)
  return {
    name = "sqlite3 " .. mode,
    work = each(function(site, size)
      local output = site:run("sqlite3", mode, site:path "floor.db", SELECT .. size)
      same(occurrences(output, "@example"), size)
    end),
  }
end

---@type fun(site: features.Site, size: integer)
local function store(site, size) site:command("put", { key = "k", value = work.people(size) }) end

---@type features.Floor
local curl = {
  name = "curl",
  work = each(function(site, size)
    local url = ("http://127.0.0.1:%d/v1/query/get?key=k"):format(
      site.cluster.nodes.n1.http_port
    )
    same(occurrences(site:run("curl", "-s", "--noproxy", "*", url), "@example"), size)
  end, store),
}

---@type fun(name: string, command: string): features.Floor
local function sqlite_command(name, command)
  return {
    name = "sqlite3 " .. name,
    work = each(
      function(site) site:sqlite(command:format(shell.quote(site:path "copy.db"))) end
    ),
  }
end

---@type fun(site: features.Site)
local function back_up(site) assert(site:tool("backup", site:path "backup"):find "index %d+") end

---@type fun(command: fun(site: features.Site): ...): features.Work
local function piped(command)
  return each(
    function(site, size)
      same(
        tonumber(site:run("sh", "-c", 'exec "$@" <"$0"', site:path "input.lua", command(site))),
        size
      )
    end,
    function(site, size)
      local line = '  { id = 1, name = "Ann", email = "ann@example.com" },\n'
      shell.write(site:path "input.lua", "print(#{\n" .. line:rep(size) .. "})\n")
    end
  )
end

---@type features.Section
return {
  prepare = function(site)
    work.add_people(site)
    for first = 1, work.PEOPLE, 2000 do
      site:command(
        "register",
        { rows = work.people(math.min(2000, work.PEOPLE - first + 1), first) }
      )
    end
  end,
  {
    "sql --json, %s rows",
    sizes = { 400, 40000 },
    work = printing(function(size) return "sql", "--json", SELECT .. size end),
    floor = sqlite "-json",
  },
  {
    "sql, %s rows",
    sizes = { 400, 40000 },
    work = printing(function(size) return "sql", SELECT .. size end),
    floor = sqlite "-column",
  },
  {
    "export %s rows",
    sizes = { 40000 },
    work = printing(function() return "export", "--table=people" end),
    floor = sqlite "-json",
  },
  {
    "export %s records",
    sizes = { 40000 },
    work = printing(function() return "export", "--table=members" end),
    floor = work.lua("cjson", function(size)
      local list = work.people(size)
      return function()
        for id, person in ipairs(list) do
          assert(cjson.encode { path = { "members", id }, value = person })
        end
      end
    end),
  },
  {
    "back up %s rows and records",
    sizes = { 40000 },
    work = each(back_up),
    floor = sqlite_command(".backup", ".backup %s"),
  },
  {
    "verify a backup of %s rows and records",
    sizes = { 40000 },
    work = each(
      function(site)
        assert(
          site
            :run(site.program, "restore", "--verify", site:path "backup")
            :find "a complete backup"
        )
      end,
      back_up
    ),
    floor = sqlite_command("integrity_check", "PRAGMA integrity_check;"),
  },
  {
    "exec --each, %s rows",
    sizes = { 40000 },
    work = each(function(site)
      local code = ('row.cents = %d ctx.sql.put("people", row)'):format(site:next())
      site:tool("exec", "--yes", "--each=people", "-e", code)
      work.flush(site)
    end),
    floor = sqlite_command("UPDATE", "UPDATE people SET cents = cents + 1;"),
  },
  {
    "REPL: print %s records as JSON",
    sizes = { 10, 1000 },
    work = printing(function() return "repl", "--json", "-e", 'get{ key = "k" }' end, store),
    floor = curl,
  },
  {
    "REPL: print %s records",
    sizes = { 10, 1000 },
    work = each(
      function(site) assert(site:tool("repl", "-e", 'get{ key = "k" }'):find "@example") end,
      store
    ),
    floor = curl,
  },
  {
    "REPL: loop over %s records of the state",
    sizes = { 10, 1000 },
    work = printing(
      function() return "repl", "-e", "for _, p in pairs(state.values.k) do print(p.email) end" end,
      store
    ),
    floor = curl,
  },
  {
    "REPL: loop over a map of %s records",
    sizes = { 40000 },
    work = printing(
      function() return "repl", "-e", "for _, p in pairs(state.members) do print(p.email) end" end
    ),
    floor = sqlite "-json",
  },
  {
    "REPL: SELECT %s rows",
    sizes = { 400, 40000 },
    work = each(
      function(site, size)
        assert(site:tool("repl", "-e", SELECT .. size .. ";"):find "@example")
      end
    ),
    floor = sqlite "-column",
  },
  {
    "REPL: read a table of %s lines from a pipe",
    sizes = { 10, 1000 },
    work = piped(function(site) return site.program, "repl", site.cluster:address "n1" end),
    floor = { name = "lua5.4", work = piped(function() return "lua5.4", "-" end) },
  },
  {
    "status",
    sizes = { 1 },
    work = each(function(site) assert(site:tool("status"):find "leader") end),
    floor = curl,
  },
  {
    "restore %s rows and records",
    sizes = { 40000 },
    work = each(function(site) site:tool("restore", site:path "backup", "--yes") end, back_up),
    floor = sqlite_command("check and copy", "PRAGMA integrity_check;\n.backup %s"),
  },
}
