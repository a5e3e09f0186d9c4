-- Random commands that write, edit and read documents, for the machine of any release.
local documents = require "support.documents"
local fsm = require "native.machine"

local M = {}

local LEVEL, ENTRIES = 6, 250

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local json, types = require "moonclave.json", require "moonclave.types"
fsm.sql.tables.t = { key = { "id" }, columns = {
  id = "integer",
  doc = types.optional(types.map "any"),
  counts = types.optional(types.map(types.map "integer")),
} }
local FLOATS = { 0.1, -0.0, 2.0, 1e15, 1e19, 1e21, 2^53, 2^63, -2^63, 5e-324, 1.7976931348623157e308 }
local VALUES = {
  function() return {} end,
  function(n) return FLOATS[n % #FLOATS + 1] end,
  function(n) return { [("k"):rep(n % 200)] = n, ["é"] = 1, z = 2, ["$bytes"] = "eA==" } end,
  function(n) return { [2] = n } end,
  function() return "\255" end,
  function() return error end,
  function(n) return setmetatable({ n }, { __index = {} }) end,
  function(_, state) return state.kept end,
}
local function get(ctx, id) return ctx.sql.get("t", { id = id }) end
local run = {}
function run.put(state, args, ctx)
  local doc = json.decode(args.text)
  state.kept = json.decode(args.text)
  doc.padding = ("p"):rep(args.padding)
  ctx.sql.put("t", { id = args.id, doc = doc })
end
-- The type of this column turns whole floats into integers, and empty tables into maps.
function run.convert(_, args, ctx)
  local inner = args.n % 2 == 0 and {} or { n = args.n + 0.0 }
  ctx.sql.update("t", { id = args.id }, { counts = { [("c"):rep(300)] = inner } })
end
function run.edit(state, args, ctx)
  local doc = get(ctx, args.id).doc
  doc["field " .. args.n % 20] = VALUES[args.n % #VALUES + 1](args.n // 8, state)
  ctx.sql.update("t", { id = args.id }, { doc = doc })
  if args.n % 7 == 0 then error "planned failure" end
end
function run.spoil(_, args, ctx) get(ctx, args.id).doc.padding = nil end
function run.read() end
function fsm.commands.run(state, args, ctx)
  run[args.kind](state, args, ctx)
  local row = get(ctx, args.id)
  row.doc.padding = #row.doc.padding
  return json.encode(row)
end
return fsm]]

local KINDS = { "put", "convert", "edit", "edit", "edit", "spoil", "read" }

---Returns a line for each command of a seed, with all that must be equal in every release.
function M.play(seed)
  math.randomseed(seed)
  local random, lines = math.random, {}
  local machine = fsm.new({ command_steps_max = seed % 2 == 0 and 60000 or nil }, LEVEL)
  local loaded, why = machine:load(fsm.bundle { ["fsm.lua"] = APP }, {}, { index = 1 })
  assert(loaded == "ok", why)

  for index = 2, ENTRIES do
    -- The documents of the first row are so large that they displace others from the cache.
    local id = random(5)
    local args = {
      kind = index < 15 and "put" or KINDS[random(#KINDS)],
      id = id,
      n = random(10000),
      text = documents.random(random),
      padding = id == 1 and 150000 or random(600),
    }
    machine:steps()
    local code, reply = machine:apply({ index = index, time = index }, "run", args)
    local text = type(reply) == "table" and reply.message or reply
    local line = ("%s steps=%d hash=%s %q"):format(code, machine:steps(), machine:hash(), text)
    lines[#lines + 1] = line:gsub("\n", "n")
  end
  return lines
end

return M
