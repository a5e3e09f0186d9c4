-- An app with signed-in users, for the specs of authentication.
local fsm = { commands = {}, queries = {} }

fsm.declare = { visit = { access = "public" }, sweep = { access = "internal" } }
for name in ("say caller sweep_soon crash inbox inbox_of me echo notice broken"):gmatch "%S+" do
  fsm.declare[name] = { access = "user" }
end

function fsm.init() return { inboxes = {}, sessions = {}, notice = "none" } end

function fsm.commands.say(state, message, ctx)
  state.inboxes[message.to] = state.inboxes[message.to] or {}
  table.insert(
    state.inboxes[message.to],
    (ctx.user and ctx.user.id or "nobody") .. ": " .. message.text
  )
  return #state.inboxes[message.to]
end

function fsm.commands.set(state, setting) state[setting.key] = setting.value end
function fsm.commands.sign_in(state, session) state.sessions[session.token] = session.id end
function fsm.commands.caller(_, _, ctx) return ctx.user or "nobody" end
function fsm.commands.sweep(state, _, ctx) state.swept_by = ctx.user and ctx.user.id or "nobody" end
function fsm.commands.sweep_soon(_, _, ctx) ctx.after(0, "sweep") end
function fsm.commands.visit(_, _, ctx) return ctx.index end
function fsm.commands.crash() error "private words" end -- check: ignore

function fsm.queries.inbox(state, _, ctx) return state.inboxes[ctx.user.id] or {} end
function fsm.queries.inbox_of(state, of) return state.inboxes[of.id] or {} end
function fsm.queries.me(_, _, ctx) return ctx.user or "nobody" end
function fsm.queries.echo(_, arguments) return arguments end
function fsm.queries.get(state, setting) return state[setting.key] end
function fsm.queries.session(state, session) return state.sessions[session.token] end
function fsm.queries.broken() error "private words" end -- check: ignore

-- It reads ctx.user only while `personal` is set.
function fsm.queries.notice(state, _, ctx)
  return state.personal and state.notice .. " for " .. ctx.user.id or state.notice
end

return fsm
