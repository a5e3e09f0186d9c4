-- Finds the modules of an app that hand out work to external workers, by the rule of
-- src/node/host/entries/work_hold.c.

---Returns the names of the modules that have the command `work` and the query `ready`.
---@param names? { commands: string[], queries: string[] }  the app's names
---@return string[]
return function(names)
  local modules, is_query = {}, {}
  for _, query in ipairs(names and names.queries or {}) do
    is_query[query] = true
  end
  for _, command in ipairs(names and names.commands or {}) do
    local module = command:match "^(.*)%.work$"
    if module and is_query[module .. ".ready"] then modules[#modules + 1] = module end
  end
  return modules
end
