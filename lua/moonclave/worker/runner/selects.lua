-- The actions behind flow:select. The action "select:NAME" runs the app's SELECT of that name.

-- The errors of the cluster that another attempt would get again. The field `select` marks them as
-- bugs (values.is_bug).
local FINAL = { bad_request = true, too_large = true }

-- Returns a new table with the functions of `actions`, and an action for each SELECT in the list
-- `selects`, which may be nil. `query` behaves like cluster.query.
return function(actions, selects, query)
  local all = {}
  for name, action in pairs(actions) do
    all[name] = action
  end
  for _, name in ipairs(selects or {}) do
    all["select:" .. name] = function(arguments, call)
      local is_done, result = pcall(query, name, arguments, { timeout_ms = call.timeout_ms })
      if is_done then return result end
      local is_of_check = (getmetatable(result) or {}).__name == "moonclave.rejection"
      if FINAL[result.code] and not is_of_check then
        error { code = result.code, message = result.message, select = name }
      end
      error(result, 0)
    end
  end
  return all
end
