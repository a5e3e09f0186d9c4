local api = { actions = {} }

function api.authenticate() end

function api.actions.double(number) return 2 * number end

function api.actions.mail(body) require("moonclave.cluster").command("finish", body) end

return api
