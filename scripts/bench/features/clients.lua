-- The three client libraries, beside the plainest HTTP and JSON of their languages. Only the
-- client's process is measured, without its start. The other program gets the libraries of 1.1.0.
local libraries = require "scripts.bench.support.libraries"
local shell = require "support.shell"
local work = require "scripts.bench.features.work"

---@param site features.Site
---@return string folder the tree that has the site's libraries
local function tree(site) return site.name == "this" and shell.here or site.cluster.folder end

---@type fun(language: bench.Language, way: string, operation: any): features.Work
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
    return libraries.run(language, task, site.cluster.folder)
  end
end

---@type features.Section
local section = {
  prepare = function(site)
    if site.name == "other" then libraries.unpack("1.1.0", tree(site)) end
  end,
}
for _, language in ipairs(libraries.LANGUAGES) do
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
