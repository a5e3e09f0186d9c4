-- The app of the specs of streams, which need no state.
return { commands = {}, queries = { one = function() return 1 end } }
