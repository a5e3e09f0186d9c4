-- Finds the declared arguments that a SELECT does not use. A caller who passes `owner` to such a
-- query gets everybody's rows, and no error. This is no rule of the state machine, because an app
-- that is already deployed must keep loading.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local reader = require "moonclave.cli.check.reader"
local source = require "moonclave.cli.check.source"
local tokens_of = require "moonclave.sandbox.sql_tokens"
local warnings = require "moonclave.cli.check.warnings"

local UNUSED = "%s:%d: sql.queries.%s: the SELECT does not use the argument `%s`, so its value has "
  .. "no effect on the rows: use :%s in the statement, or remove it from fsm.declare [unused]"

local function escaped(text) return (text:gsub("%p", "%%%0")) end

local function parameters_of(statement)
  local parameters = {}
  for _, token in ipairs(tokens_of(statement)) do
    if token.kind == "P" then parameters[token.text:sub(2)] = true end
  end
  return parameters
end

-- Returns the set of the fields that a check may read. A check can pass its arguments to any
-- function, so every field counts, unless it is only named within commands.
local function fields_for_checks(files)
  local fields, listener = {}, {}
  function listener:index(node)
    local is_in_command = (reader.scope(self).name or ""):find "%f[%w_]commands%."
    if node.key and not is_in_command then fields[node.key] = true end
  end
  for _, text in pairs(files) do
    if load(text, "=", "t") then reader.read(text, listener) end
  end
  return fields
end

-- Returns the file and the line that declare an argument, or else those that declare its query.
local function declaration_of(files, query, argument)
  local entry = "%f[%w_]" .. escaped(query:match "[^.]*$") .. "[\"']?%]?%s*=%s*()(%b{})"
  for _, path in ipairs(names.of(files)) do
    for at, text in files[path]:gmatch(entry) do
      local list = text:find "%f[%w_]arguments%s*="
      if list then
        local offset = text:find("%f[%w_]" .. escaped(argument) .. "%s*=", list) or 1
        return path, select(2, files[path]:sub(1, at + offset - 1):gsub("\n", "")) + 1
      end
    end
  end
  return "fsm.lua", 0
end

---Returns a finding for each declared argument that neither its SELECT nor that query's check uses.
---@param machine table  one of moonclave.fsmcore that has loaded the app
---@param files table<string, string>
---@return { file: string, line: integer, rule: string, text: string }[]
return function(machine, files)
  local sql, declare = machine:sql() or {}, machine:names().declare or {}
  local own, has_check = source.own_files(files), collections.set(sql.checked or {})
  local checked_fields = sql.checked and fields_for_checks(own)

  local findings = {}
  for _, query in ipairs(names.of(sql.queries or {})) do
    local parameters = parameters_of(sql.queries[query])
    for _, name in ipairs(names.of((declare[query] or {}).arguments or {})) do
      -- The check of a module's query may be in a rock, whose source is not read.
      local is_checked = has_check[query] and (checked_fields[name] or query:find "%.")
      if not parameters[name] and not is_checked then
        local file, line = declaration_of(own, query, name)
        findings[#findings + 1] =
          warnings.finding(UNUSED:format(file, line, query, name, name), files)
      end
    end
  end
  return findings
end
