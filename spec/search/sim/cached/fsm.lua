-- An app whose state records the steps that a library takes. Nodes that disagree on those steps
-- therefore disagree on the hash.
local words = require "words"

local fsm = { commands = {}, queries = {}, reset_after_each_call = { "words" } }

function fsm.init() return { sum = words.weigh "a", spare = 0 } end

function fsm.commands.add(state, args)
  local spare = 0
  moonclave._limited(3000, function()
    words.weigh(args.word)
    while ("x"):rep(80) do
      spare = spare + 1
    end
  end, tostring)
  state.sum, state.spare = state.sum + words.weigh(args.word), state.spare + spare
end

function fsm.commands.later(_, args, ctx) ctx.after(20, "add", args) end

function fsm.commands.reject(_, args) error { code = "heavy", weight = words.weigh(args.word) } end

function fsm.queries.weigh(_, args) return words.weigh(args.word) end

return fsm
