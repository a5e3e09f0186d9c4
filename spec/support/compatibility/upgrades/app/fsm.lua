-- The app of the upgrade specs. It must also run on the previous release.
local json = require "moonclave.json"

local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")

fsm.sql = {
  tables = {
    registers = { key = { "name" }, columns = { name = "string", value = "string" } },
    changes = { key = { "id" }, columns = { id = "string" } },
  },
  queries = { rows = "SELECT count(*) AS count FROM changes" },
}

function fsm.init() return { counts = { changes = 0, timers = 0, workflows = 0 }, fired = {} } end

function fsm.commands.count(state, what) state.counts[what] = state.counts[what] + 1 end

-- Omits the state of the module, which its workers can change at any time.
function fsm.queries.state(state)
  local own = {}
  for _, name in ipairs { "counts", "json_error", "encoded", "caught", "fired" } do
    own[name] = state[name]
  end
  return own
end

function flows.define.order(flow, order)
  flow:sleep(50)
  if order.waits then flow:wait "finish" end
  flow:command("count", flow:call("echo", "workflows")) -- check: ignore, for older modules
end

local function read(ctx, name) return (ctx.sql.get("registers", { name = name }) or {}).value end

function fsm.queries.read(_, op, ctx)
  for _ = 1, op.steps or 0 do -- This makes it a long query.
  end
  return { value = read(ctx, op.key) }
end

-- Writes or appends to a register. The state also gets a text that the patch next_level changes.
function fsm.commands.change(state, op, ctx)
  local prefix = op.kind == "append" and read(ctx, op.key) or ""
  ctx.sql.put("registers", { name = op.key, value = prefix .. op.value })
  ctx.sql.insert("changes", { id = op.value })
  ctx.after(200, "count", "timers")
  state.counts.changes = state.counts.changes + 1
  state.json_error = select(2, json.decode "{")
end

-- The outcomes of the following commands depend on step costs and on the text of an error.

function fsm.commands.encode(state, args)
  for i = 1, args.calls do
    json.encode(i)
  end
  state.encoded = args.calls
end

function fsm.commands.catch(state) state.caught = select(2, pcall(moonclave._stop)) end

function fsm.commands.set_timers(_, args, ctx)
  for _ = 1, args.count do
    ctx.after(1, "fire", args)
  end
end

function fsm.commands.fire(state, args, ctx)
  fsm.commands.encode(state, args)
  state.fired[#state.fired + 1] = ctx.index
end

return fsm
