-- Finds the commands of handlers whose arguments differ in every attempt, because they contain a
-- random value or the time, and which lack the option may_differ. It follows only local variables.
local reader = require "moonclave.cli.check.reader"

-- The value is the greatest number of arguments with which the function's result varies.
local VARYING = {
  ["crypto.hash_password"] = math.huge,
  ["crypto.random"] = math.huge,
  ["crypto.token"] = math.huge,
  ["math.random"] = math.huge,
  ["moonclave.time_ms"] = math.huge,
  ["os.date"] = 1,
  ["os.time"] = 0,
}
local ADVICE = "the argument '%s' comes from %s, so a retry of the request gets a conflict: "
  .. 'give cluster.command the option { may_differ = { "%s" } }'

local function name_of(target)
  return target.kind == "index" and target.key and (target.base.name or "") .. "." .. target.key
end

-- Returns the initial value of a function's local, or else the expression itself. A local of the
-- file is followed only if it is a table, such as shared options.
local function value_of(node)
  local value = node.variable and node.variable.value
  if not value or not (node.variable.scope.parent or value.kind == "table") then return node end
  return value_of(value)
end

-- Returns the name of the function from which an expression varies, or nil.
local function source_of(node)
  node = node and value_of(node)
  if not node then return nil end
  if node.kind ~= "call" then return source_of(node.left) or source_of(node.right) end
  local name = name_of(node.target)
  if #node.arguments <= (VARYING[name] or -1) then return name end
  if name == "crypto.hex" or node.target.name == "tostring" then
    return source_of(node.arguments[1])
  end
end

-- Tasks and actions have no request, and so no idempotency key unless they choose one.
local function is_in_background(scope)
  local name = scope.name or ""
  return name:find "%f[%w_]tasks%f[^%w_]"
    or name:find "%f[%w_]actions%f[^%w_]"
    or scope.parent and is_in_background(scope.parent)
end

-- Returns true if the options have may_differ or key, or cannot be read.
local function is_considered(options, field_names)
  if not options then return false end
  options = value_of(options)
  for _, item in ipairs(options.items or {}) do
    if field_names[item] == "may_differ" or field_names[item] == "key" then return true end
  end
  return options.kind ~= "table"
end

---Returns a note for each such argument in a file of the API. The file must compile.
---@return moonclave.cli.check.finding[]
return function(file, text)
  local listener, field_names, found = {}, {}, {}
  function listener.field(_, name, _, item) field_names[item] = name end

  function listener:call(node)
    if name_of(node.target) ~= "cluster.command" or not node.arguments[2] then return end
    if is_in_background(reader.scope(self)) then return end
    if is_considered(node.arguments[3], field_names) then return end

    for _, item in ipairs(value_of(node.arguments[2]).items or {}) do
      local name, source = field_names[item], source_of(item)
      if name and source then
        local advice = ADVICE:format(name, source, name)
        table.insert(
          found,
          { file = file, line = node.line, rule = "retry", note = true, text = advice }
        )
      end
    end
  end

  local comments, findings = reader.read(text, listener), {}
  for _, one in ipairs(text:find "check: ignore file" and {} or found) do
    if not (comments[one.line] or ""):find "check: ignore" then table.insert(findings, one) end
  end
  return findings
end
