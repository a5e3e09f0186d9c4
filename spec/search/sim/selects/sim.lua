local function nothing() return {} end
local function only_row() return { id = 1 } end

return {
  commands = { add = nothing },
  queries = { rows = nothing, fourths = nothing, even = nothing, total = only_row },
  model = {
    init = function() return 0 end,
    step = function(count, operation)
      if operation.name == "add" then
        return operation.unknown or operation.result == count + 1, count + 1
      end
      if operation.name == "even" then
        if operation.error then return count % 2 == 1 end
        return count % 2 == 0 and operation.result[1].count == count
      end
      if operation.name == "total" then
        return (operation.result[1] or { count = 0 }).count == count
      end
      if operation.name == "fourths" then return operation.result[1].count == count // 4 end
      return operation.result[1].count == count and operation.result[1].last == count
    end,
  },
  settings = { clients = 3 },
}
