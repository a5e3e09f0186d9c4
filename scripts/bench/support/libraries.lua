-- Runs the programs of ../features/clients, each with a client library or with the plainest HTTP
-- and JSON of its language. Also has the section `libraries` of peers.lua.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local releases = require "support.compatibility.releases"
local requests = require "scripts.bench.support.requests"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local M = {}

---@alias bench.Language { name: string, program: string, file: string, floor: string }

---@type bench.Language[]
M.LANGUAGES = {
  { name = "Lua", program = "lua5.4", file = "client.lua", floor = "LuaSocket and cjson" },
  { name = "Python", program = "python3", file = "client.py", floor = "http.client" },
  { name = "JavaScript", program = "node", file = "client.mjs", floor = "node:http" },
}

---Writes the libraries of a release into a folder, at their paths in the repository.
---@param version string
---@param folder string
function M.unpack(version, folder)
  for _, release in ipairs(releases.list()) do
    if release.version == version then
      local unpack = "git archive %s lua/moonclave_client src/clients | tar -xC %s"
      shell.must(unpack, release.commit, shell.quote(folder))
    end
  end
end

---@class bench.ClientTask
---@field tree string the folder that has the libraries
---@field port integer
---@field library boolean
---@field operation "put"|"get"|"follow"|"gather" gather sends all puts as one list
---@field arguments { key: "k", value: any[] } of a put; a get expects this value
---@field count integer
---@field elapsed? boolean measure elapsed time instead of processor time, in Lua and Python

---Returns the seconds of a task, without the program's start.
---@param language bench.Language
---@param task bench.ClientTask
---@param folder string for a temporary file
---@return number
function M.run(language, task, folder)
  local script, path =
    "scripts/bench/features/clients/" .. language.file, folder .. "/task.json"
  shell.write(path, json.encode(task))
  local output = kit.output(cluster.process(language.program, { script, path }))
  return assert(tonumber(output), output)
end

---@param report bench.Comparison
---@param subjects bench.Subject[] this program and, optionally, the release
---@param version string the release whose libraries the second subject gets
---@param seconds number
function M.compare(report, subjects, version, seconds)
  local group = kit.group()
  local _ <close> = group
  local arguments, sites = { key = "k", value = { 1 } }, {}
  for i, subject in ipairs(subjects) do
    local app = "scripts/bench/features/app"
    local c =
      systems.moonclave { app = app, program = subject.program, flags = subject.flags or {} }
    group[i] = c
    local leader = c:start():leader()
    local client = c:client(leader)
    requests.command(client, "put", arguments)
    client:close()
    if i > 1 then M.unpack(version, c.folder) end
    local tree, port = i > 1 and c.folder or shell.here, c.nodes[leader].http_port
    sites[i] = { name = subject.name, title = subject.title, tree = tree, port = port }
  end

  for _, language in ipairs(M.LANGUAGES) do
    local function measure(site, operation, count, elapsed)
      local task = {
        tree = site.tree,
        port = site.port,
        library = site.name ~= "floor",
        operation = operation,
        arguments = arguments,
        count = math.ceil(count),
        elapsed = elapsed,
      }
      return { us = M.run(language, task, group[1].folder) * 1e6 / task.count }
    end
    local function add(title, list, body, targets)
      report:compare(
        language.name .. ": " .. title,
        list,
        kit.alternate(list, body),
        targets or {}
      )
    end
    local floor = setmetatable(
      { name = "floor", title = language.floor },
      { __index = sites[1] }
    )
    local all = { table.unpack(sites) }
    table.insert(all, floor)
    add(
      "the program's µs for a lone query",
      all,
      function(site) return measure(site, "get", 3000 * seconds) end
    )
    if language.name ~= "JavaScript" then -- The section `calls` has its commands.
      add(
        "the program's µs for a lone command",
        sites,
        function(site) return measure(site, "put", 500 * seconds) end
      )
      add("elapsed µs for each of 10,000 commands", sites, function(site)
        if site.name == "moonclave" then
          return measure(site, "gather", kit.shrunk(10000), true)
        end
        return measure(site, "put", 500 * seconds, true)
      end, { release = 0.1 })
    end
  end
end

return M
