-- merged(defaults, changes): a new table with the fields of both. `changes` wins, and may be nil.
return function(defaults, changes)
  local all = {}
  for name, value in pairs(defaults) do
    all[name] = value
  end
  for name, value in pairs(changes or {}) do
    all[name] = value
  end
  return all
end
