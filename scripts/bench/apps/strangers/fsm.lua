-- A store that anybody may read and write, for `make bench WHAT=strangers`.
local fsm = require "moonclave.fsm" { version = 1 }

function fsm.init() return { items = {} } end

fsm.declare = { put = { access = "public" }, get = { access = "public" } }

function fsm.commands.put(state, item) state.items[item.key] = item.value end

function fsm.queries.get(state, item) return state.items[item.key] or "" end

return fsm
