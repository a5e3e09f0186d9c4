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

local old_commit
for _, release in ipairs(releases.list()) do
  if release.version == "1.0.0" then old_commit = release.commit end
end

---Returns the path of the program of 1.0.0.
function M.old_program() return programs.of_commit(old_commit) end

---Like cluster.it, for a spec that runs nodes of 1.0.0. It is pending if git lacks that release.
function M.it_with_old_nodes(title, body)
  local busted = require "busted"
  if not programs.has_commit(old_commit) then
    return busted.pending(title .. ": git lacks the commit of 1.0.0; use a full clone")
  end
  busted.it(title, function()
    programs.of_commit(old_commit) -- Building it would block the loop.
    cluster.run(body)
  end)
end

---Returns a cluster that is not yet started, with the proxy in front of each node in `links`.
---`options` are those of cluster.new, and `old`: the names of the nodes that run 1.0.0.
function M.new(options)
  local c = cluster.new(options)
  local program_of, peers = {}, {}
  for _, name in ipairs(c.options.old or {}) do
    program_of[name] = programs.of_commit(old_commit)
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
