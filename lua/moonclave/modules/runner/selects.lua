-- The actions behind flow:select. The action "select:NAME" runs the app's SELECT of that name.

-- Returns a new table with the functions of `actions`, and an action for each SELECT in the list
-- `selects`, which may be nil. `query` behaves like cluster.query.
return function(actions, selects, query)
  local all = {}
  for name, action in pairs(actions) do
    all[name] = action
  end
  for _, name in ipairs(selects or {}) do
    all["select:" .. name] = function(arguments, call)
      return query(name, arguments, { timeout_ms = call.timeout_ms })
    end
  end
  return all
end
