-- The app of the scenario `calls`: a counter that records which command has made each increment.
-- Every result is "ID:COUNT", so it shows both its call and that call's place in the order.
local fsm = { commands = {}, queries = {} }

local PAGE = 10000

function fsm.init() return { count = 0, ids = {} } end

function fsm.commands.add(state, args)
  if args.id % 97 == 0 then error { code = "declined" } end
  state.count = state.count + 1
  state.ids[state.count] = args.id
  return args.id .. ":" .. state.count
end

function fsm.queries.read(state, args) return args.id .. ":" .. state.count end

function fsm.queries.ids(state, args)
  local ids = {}
  for count = args.after + 1, math.min(state.count, args.after + PAGE) do
    ids[#ids + 1] = state.ids[count]
  end
  return ids
end

return fsm
