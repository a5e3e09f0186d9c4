-- Reads of SQL tables over HTTP: Lua queries, SELECTs, search, feeds and documents.
local work = require "scripts.bench.features.work"

local each, same, first = work.each, work.same, work.first_id
local PAGE = "SELECT * FROM people WHERE id >= %d ORDER BY id LIMIT %d"

---Returns a word that occurs in about `size` rows.
---@type fun(site: features.Site, size: integer): string
local function word(site, size)
  if size > 10 then return "team" .. site:next() % work.TEAMS end
  return "squad" .. site:next() % math.min(work.PEOPLE, 3999) + 1
end

---@type fun(query: string): features.Work
local function page(query)
  return each(
    function(site, size)
      same(#site:query(query, { from = first(site, size), count = size }), size)
    end
  )
end

local pages = work.sqlite(
  function(site, size) return PAGE:format(first(site, size), size), size end
)

---@type features.Section
return {
  prepare = work.add_people,
  { "a Lua query of %s rows", sizes = { 10, 1000 }, work = page "page", floor = pages },
  {
    "a declared SELECT of %s rows",
    sizes = { 10, 1000 },
    work = page "selected",
    floor = pages,
  },
  {
    "an ad hoc SELECT of %s rows",
    sizes = { 10, 1000 },
    work = each(
      function(site, size)
        same(#site:send("/v1/sql", { sql = PAGE:format(first(site, size), size) }), size)
      end
    ),
    floor = pages,
  },
  {
    "a Lua query of %s rows by an index",
    sizes = { 10, 1000 },
    work = each(
      function(site, size)
        same(
          #site:query(
            "team",
            { team = site:next() % work.TEAMS, count = size, serial = site.serial }
          ),
          size
        )
      end
    ),
    floor = work.sqlite(function(site, size)
      local sql = "SELECT * FROM people WHERE team = %d ORDER BY id LIMIT %d"
      return sql:format(site:next() % work.TEAMS, size), size
    end),
  },
  {
    "search for a word that %s rows have",
    sizes = { 10, 1000 },
    work = each(
      function(site, size) assert(#site:query("found", { text = word(site, size) }) > 0) end
    ),
    floor = work.sqlite(function(site, size)
      local sql = "SELECT rowid FROM people_search('%s') ORDER BY rank, rowid LIMIT 20"
      return sql:format(word(site, size)), math.min(size, 20)
    end),
  },
  {
    "a feed's page of %s rows",
    sizes = { 5, 500 },
    work = each(function(site, size) same(#site:query("arrivals", { limit = size }), size) end),
    floor = pages,
  },
  {
    "read a field of a document of %s records",
    sizes = { 2, 200 },
    work = each(
      function(site, size) same(site:query("field", { id = size, serial = site:next() }), 1) end,
      work.add_document
    ),
    floor = work.sqlite(
      function(_, size) return "SELECT body ->> '$[0].id' FROM documents WHERE id = " .. size, 1 end
    ),
  },
}
