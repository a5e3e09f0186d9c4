return { actions = { add = function(n) return n + 1 end } }
