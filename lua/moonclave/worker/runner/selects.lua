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
      local rows, err = query(name, arguments, { timeout_ms = call.timeout_ms })
      local is_of_check = (getmetatable(err) or {}).__name == "moonclave.rejection"
      if err and FINAL[err.code] and not is_of_check then
        err = { code = err.code, message = err.message, select = name }
      end
      return rows, err
    end
  end
  return all
end
