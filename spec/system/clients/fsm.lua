-- The app of the conformance suite. Each client uses its own names in it.
local fsm = require "moonclave.fsm" { version = 1 }
local json = require "moonclave.json"
local ONE = { concurrency = 1 }
local flows = fsm.use("flows", require "moonclave.workflows", {
  actions = { javascript = ONE, python = ONE, lua = ONE },
})
fsm.use("locks", require "moonclave.locks")
fsm.use("leases", require "moonclave.leases")
for _, client in ipairs { "javascript", "python", "lua" } do
  fsm.use(client, require "moonclave.queue")
end

fsm.sql = {
  tables = {
    events = {
      columns = { name = "string", n = "integer", size = "integer" },
      key = { "name", "n" },
    },
  },
}
fsm.feed("events", {
  table = "events",
  columns = "n, hex(zeroblob(size / 2)) AS padding",
  where = "name = :name",
})
fsm.declare.events = { arguments = { name = "string?" } }

function fsm.init() return { counts = {} } end

function fsm.commands.add(state, args, ctx)
  for _ = 1, args.times or 1 do
    local n = (state.counts[args.name] or 0) + 1
    state.counts[args.name] = n
    ctx.sql.put("events", { name = args.name, n = n, size = args.size or 0 })
  end
  return state.counts[args.name]
end

function fsm.commands.echo(_, args) return args end

function fsm.commands.reject(_, fields) error(fields) end

function fsm.queries.count(state, args) return state.counts[args.name] or 0 end

-- Shows the type and the exact contents of a number or a string, and the first key of a table.
function fsm.queries.describe(_, args)
  local value = args.value
  if type(value) == "string" then
    return "bytes " .. table.concat({ value:byte(1, -1) }, " ")
  end
  if type(value) == "table" then return "table " .. next(value) end
  if math.type(value) == "float" then return ("float %.17g"):format(value) end
  return math.type(value) and "integer " .. value or type(value)
end

-- Without a `value`, returns real tags beside data that looks like them. Otherwise returns true if
-- they have come back unchanged.
function fsm.queries.tags(_, args)
  local tags = {
    "\255",
    -math.huge,
    { [args.is_lua and "a" or "\255"] = 1, ["$bytes:/g=="] = 2, ["$float"] = "inf" },
    { ["$bytes"] = "/w==" },
    { ["$bytes"] = "\255" },
    { "$bytes", '{"$bytes":"/w=="}', '$bytes:/w==":' },
  }
  if not args.value then return { value = tags, is_lua = args.is_lua } end
  return json.encode(args.value) == json.encode(tags)
end

function fsm.queries.echo(_, args) return args end

function flows.define.one(flow, args) return flow:call(args.action, args.input, args.options) end

return fsm
