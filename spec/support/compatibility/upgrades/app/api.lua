return { actions = { echo = function(input) return input end } }
