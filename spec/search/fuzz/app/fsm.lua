-- The app of the fuzz target `public`. No client of that target may see the text "for-operators".
local fsm = require "moonclave.fsm" {}

fsm.declare.visit = { access = "public", arguments = {} }
function fsm.commands.visit(state) state.count = (state.count or 0) + 1 end

fsm.declare.count = { access = "public" }
function fsm.queries.count(state) return state.count end

fsm.declare.note = { access = "user", arguments = { text = { type = "string", max = 100 } } }
function fsm.commands.note(state, note) state.note = note.text end

fsm.declare.mine = { access = "user" }
function fsm.queries.mine(_, _, ctx) return ctx.user end

fsm.declare.wipe = { access = "operate" }
function fsm.commands.wipe() return "for-operators" end

fsm.declare.hidden = { access = "operate" }
function fsm.queries.hidden() return "for-operators" end

return fsm
