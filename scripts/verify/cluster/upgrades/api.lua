-- The action of the upgrade specs' app, and a route that shows the secret of features.lua.
-- luacheck: read globals moonclave
local api = { actions = {}, routes = {}, secrets = { "UPGRADE_KEY" } }

function api.actions.echo(input) return input end

api.routes["POST /secret"] = function() return 200, { value = moonclave.secret "UPGRADE_KEY" } end

return api
