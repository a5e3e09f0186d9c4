-- The three client libraries, beside the plainest HTTP and JSON of their languages. Only the
-- client's process is measured, without its start. The other program gets the libraries of 1.1.0.
local json = require "moonclave.json"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local work = require "scripts.bench.features.work"

local LANGUAGES = {
  { name = "Lua", program = "lua5.4", file = "client.lua", floor = "LuaSocket and cjson" },
  { name = "Python", program = "python3", file = "client.py", floor = "http.client" },
  { name = "JavaScript", program = "node", file = "client.mjs", floor = "fetch" },
}

---@param site features.Site
---@return string folder the tree that has the site's libraries
local function tree(site) return site.name == "this" and shell.here or site.cluster.folder end

---@type fun(language: table, way: string, operation: string): features.Work
local function calls(language, way, operation)
  return function(site, size, count)
    local arguments = { key = "k", value = work.people(size) }
    site:command("put", arguments)
    local task = {
      tree = tree(site),
      port = site.cluster.nodes.n1.http_port,
      library = way == "library",
      operation = operation,
      arguments = arguments,
      count = count,
    }
    shell.write(site:path "task.json", json.encode(task))
    local script = "scripts/bench/features/clients/" .. language.file
    local output = site:run(language.program, script, site:path "task.json")
    return assert(tonumber(output), output)
  end
end

---@type features.Section
local section = {
  prepare = function(site)
    for _, release in ipairs(releases.list()) do
      if release.version == "1.1.0" and site.name == "other" then
        local unpack = "git archive %s lua/moonclave_client src/clients | tar -xC %s"
        shell.must(unpack, release.commit, shell.quote(tree(site)))
      end
    end
  end,
}
for _, language in ipairs(LANGUAGES) do
  for _, operation in ipairs { "put", "get", "follow" } do
    for _, load in ipairs { { size = 10, count = 100 }, { size = 1000, count = 8 } } do
      table.insert(section, {
        ("%s: %s %%s records"):format(language.name, operation),
        sizes = { load.size },
        count = load.count,
        work = calls(language, "library", operation),
        floor = { name = language.floor, work = calls(language, "plain", operation) },
      })
    end
  end
end
return section
