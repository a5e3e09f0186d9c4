-- Lists the members in a node's status, each as { id, address, votes }. A member also has `zone`,
-- `drained`, `version`, `level_min`, `level_max`, `lua` and `sqlite` if the node knows them.
return function(status)
  local servers = {}
  for i, server in ipairs(status.configuration or {}) do
    local one = { id = server.id, address = server.current_address, votes = server.votes }
    one.zone, one.drained = server.zone, server.drained
    local source = server.id == status.id and status or server
    if type(source.version) == "string" then
      one.version, one.lua, one.sqlite = source.version, source.lua, source.sqlite
      one.level_min, one.level_max = source.level_min, source.level_max
    end
    servers[i] = one
  end
  return servers
end
