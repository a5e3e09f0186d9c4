-- Real clusters whose nodes reach each other through the proxies of support/faults/proxy.lua.
--
--   local c <close> = proxied_cluster.new { old = { "n3" } }
--   proxied_cluster.start(c)
--   c.links.n2:silence "swallowed" -- the connections that the other nodes have opened to n2
local cluster = require "support.cluster"
local programs = require "support.compatibility.upgrades.programs"
local proxy = require "support.faults.proxy"
local releases = require "support.compatibility.releases"

local M = {}

local commits = {}
for _, release in ipairs(releases.list()) do
  commits[release.version] = release.commit
end

---Returns the path of the program of 1.0.0, whose data this program opens.
function M.old_program() return programs.of_commit(commits["1.0.0"]) end

---Returns the path of the program of 1.1.0, whose nodes can share a cluster with this program.
function M.previous_program() return programs.of_commit(commits["1.1.0"]) end

---Returns a function like cluster.it, for specs that run the releases with these versions. Such a
---spec is pending if git lacks one of them.
function M.it_with(...)
  local versions = { ... }
  return function(title, body)
    local busted = require "busted"
    for _, version in ipairs(versions) do
      if not programs.has_commit(commits[version]) then
        return busted.pending(
          ("%s: git lacks release %s; use a full clone"):format(title, version)
        )
      end
    end
    busted.it(title, function()
      for _, version in ipairs(versions) do
        programs.of_commit(commits[version]) -- Building it would block the loop.
      end
      cluster.run(body)
    end)
  end
end

M.it_with_old_nodes, M.it_with_previous_nodes = M.it_with "1.0.0", M.it_with "1.1.0"

---Returns a cluster that is not yet started, with the proxy in front of each node in `links`.
---`options` are those of cluster.new, and `old`: the names of the nodes that run 1.1.0.
function M.new(options)
  local c = cluster.new(options)
  local program_of, peers = {}, {}
  for _, name in ipairs(c.options.old or {}) do
    program_of[name] = M.previous_program()
  end

  c.links = {}
  for i, name in ipairs(c.names) do
    c.links[name] = proxy.to(c.nodes[name].port, c.claims)
    peers[i] = ("%s=127.0.0.1:%d"):format(name, c.links[name].port)
  end
  function c.peers() return table.concat(peers, ",") end
  function c.options.wrap(_, name, program, arguments)
    table.insert(arguments, "--advertise=127.0.0.1:" .. c.links[name].port)
    return program_of[name] or program, arguments
  end

  local close = c.close
  function c.close()
    close(c)
    for _, link in pairs(c.links) do
      link:close()
    end
  end
  return c
end

---Makes a node the leader.
function M.lead(c, name)
  cluster.eventually(name .. " is the leader", function()
    local leader = c:leader()
    if leader == name then return true end
    c:http(leader, "POST", "/v1/admin/transfer", ('{"id":"%s"}'):format(name))
  end)
end

---Starts the cluster, and waits until every node is connected to all others and n1 is the leader.
function M.start(c)
  c:start()
  for _, name in ipairs(c.names) do
    for _, other in ipairs(c:others(name)) do
      cluster.eventually(
        name .. " is connected to " .. other,
        function() return c:log(name):find("connected to " .. other, 1, true) end
      )
    end
  end
  M.lead(c, "n1")
end

---Returns the proxy in front of node `to`, whose faults now affect only the connections of node
---`from`. The cluster must have no secret, because the id is read from the first hello.
function M.link(c, from, to)
  local id_at = 24 -- after the magic, a frame's header and the header of its array
  local id = string.char(0xa0 + #from) .. from
  c.links[to].affects = function(first) return first:sub(id_at, id_at + #id - 1) == id end
  return c.links[to]
end

return M
