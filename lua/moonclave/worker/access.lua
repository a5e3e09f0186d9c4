-- Resolves the declared access and api.access into one rule for each command, query and route of an
-- app. guide/security.md describes them, and the node enforces the result
-- (src/node/server/connections.c).
local Rule = require "moonclave.worker.rule"
local objection = require "moonclave.sandbox.access".objection

local M = {}

local MODULE_DEFAULT = "operate"
-- With these commands of a module, a client does the app's own work, and repairs nothing.
local WORK = { set = true, take = true, work = true }

local function fail(format, ...) error("api.lua: " .. format:format(...), 0) end

-- Returns a rule of api.access in the form of rule.lua. Named callers need the `usual` role.
local function effective(rule, usual)
  return type(rule) == "table" and Rule.new(usual, rule.callers) or rule
end

local function sorted_keys(map)
  local keys = {}
  for key in pairs(map) do
    keys[#keys + 1] = key
  end
  table.sort(keys)
  return keys
end

local function modules_of(names)
  local modules = {}
  for _, module in ipairs(names.modules and names.modules.list or {}) do
    modules[module.name] = module
  end
  return modules
end

-- Returns the keys that cover a route, the most specific first. For "GET /a/:b" they are that
-- pattern, "GET /a/*" and "GET /*".
local function keys_of_route(pattern)
  local keys, plain = { pattern }, pattern:gsub(" +", " ")
  for position in plain:gmatch "()/" do
    table.insert(keys, 2, plain:sub(1, position) .. "*")
  end
  return keys
end

-- Returns true if a module reports its events to this command. A client could forge such events.
local function is_callback(modules, name)
  for _, module in pairs(modules) do
    for _, callback in pairs(module.callbacks or {}) do
      if callback == name then return true end
    end
  end
  return false
end

-- Returns nil if no rule covers the name, so that tokens need the usual role. `default` is the rule
-- of a module that api.access does not name.
local function rule_of_name(access, modules, name, default)
  if access[name] then return access[name] end
  if is_callback(modules, name) then return "internal" end
  local prefix, own = name:match "^([^.]+)%.(.+)"
  local module = modules[prefix]
  if not module then return access["*"] end
  local opened, restricted = access[prefix .. ".*"] or default, (module.access or {})[own]
  if not restricted then return opened end
  if type(opened) == "table" and WORK[own] then
    return Rule.intersection("admin", restricted)
  end
  -- Naming the clients of a module does not take its repair commands from the operators.
  return type(opened) == "table" and restricted or Rule.intersection(opened, restricted)
end

-- `module` is the name of the module that has added the route, or nil. A prefix such as "GET /*"
-- can restrict a module's route, but does not open it. `default` is as for rule_of_name.
local function rule_of_route(access, pattern, module, default)
  local rule
  for _, key in ipairs(keys_of_route(pattern)) do
    rule = rule or access[key]
  end
  local usual = (pattern:find "^GET " or pattern:find "^HEAD ") and "read" or "write"
  rule = effective(rule, usual)
  if module and not access[pattern] then
    local opened = access[module .. ".*"] or default
    return Rule.intersection(
      rule or "public",
      opened == "read" and usual or effective(opened, usual)
    )
  end
  return rule or usual
end

local function is_privileged(rule)
  return rule ~= nil and Rule.level(effective(rule, "read")) >= Rule.LEVELS.operate
end

---Returns the effective rules, `{ commands = { NAME = rule }, queries = ..., routes = ... }`. The
---second result has the rules by name for the node, without those that are only defaults. There,
---the role read stands for the usual role, because a command and a query can share a name. The
---third result is the set of the names and routes that only a module's default restricts.
---@param api table what api.lua has returned, or an empty table
---@param names table the lists `commands` and `queries` of the state machine, its `modules`, and
---  in `access` the rules that fsm.declare gives to the app's own names
---@param owners? table<string, string> for each route that a module has added, the module's name
function M.resolve(api, names, owners)
  local access, modules = api.access or {}, modules_of(names)
  local rules = { commands = {}, queries = {}, routes = {} }
  local declared, by_default = {}, {}
  for list, usual in pairs { commands = "write", queries = "read" } do
    for _, name in ipairs(names[list] or {}) do
      local own = (names.access or {})[name]
      local rule = own or rule_of_name(access, modules, name, MODULE_DEFAULT)
      local without_default = own or rule_of_name(access, modules, name, "public")
      if is_privileged(rule) and not is_privileged(without_default) then
        by_default[name] = true
      end
      declared[name] = effective(rule, "read")
      rules[list][name] = rule ~= "read" and effective(rule, usual) or usual
    end
  end
  for pattern in pairs(api.routes or {}) do
    local module = (owners or {})[pattern]
    local rule = rule_of_route(access, pattern, module, MODULE_DEFAULT)
    local without_default = rule_of_route(access, pattern, module, "public")
    if is_privileged(rule) and not is_privileged(without_default) then
      by_default[pattern] = true
    end
    rules.routes[pattern] = rule
  end
  return rules, declared, by_default
end

-- Returns all keys that would cover something. The value is "command" for the name of a command.
local function valid_keys(api, names)
  local valid = { ["*"] = true }
  for _, name in ipairs(names.queries) do
    valid[name] = true
  end
  for _, name in ipairs(names.commands) do
    valid[name] = "command"
  end
  for name in pairs(modules_of(names)) do
    valid[name .. ".*"] = true
  end
  for pattern in pairs(api.routes or {}) do
    for _, key in ipairs(keys_of_route(pattern)) do
      valid[key] = true
    end
  end
  return valid
end

local function reject_unknown(key, valid, typo_rank)
  local meant, rank_min = nil, math.huge
  for _, known in ipairs(sorted_keys(valid)) do
    local rank = known == key .. ".*" and 0 or typo_rank(key, known)
    if rank and rank < rank_min then
      meant, rank_min = known, rank
    end
  end
  local is_route = key:find "/"
  fail(
    "api.access names `%s`, but the app has no such %s: %s",
    key,
    is_route and "route" or key:find "%.%*$" and "module" or "command or query",
    meant and ("did you mean `%s`?"):format(meant)
      or is_route and 'write the route as in api.routes, or a prefix such as "GET /reports/*"'
      or "correct or remove the name"
  )
end

-- Returns true for a command or query that belongs to no module.
local function is_own_name(names, key)
  if modules_of(names)[key:match "^([^.]+)%."] then return false end
  for _, list in ipairs { names.commands, names.queries } do
    for _, name in ipairs(list) do
      if name == key then return true end
    end
  end
  return false
end

-- `kind` is the key's value in the result of valid_keys.
local function check_rule(api, file, key, rule, kind)
  local wrong = objection(rule)
  if rule == "user" and not api.authenticate then
    wrong = "admits users, but the app has no api.authenticate to identify them"
  elseif rule == "read" and kind == "command" then
    wrong = 'gives a command to the role read, which cannot write: use "write"'
  end
  if wrong then error(("%s: the rule of `%s` %s"):format(file, key, wrong), 0) end
end

---Raises an error if api.access has a rule that is malformed, misplaced or without effect, or if
---a declared rule admits callers who cannot make the call.
---@param names? table as for M.resolve. If it is nil, the keys are not checked
---@param typo_rank fun(wrong: string, name: string): integer? lower if nearer; nil if not near
function M.check(api, names, typo_rank)
  local access, valid = api.access or {}, names and valid_keys(api, names)
  local declared = names and names.access or {}
  for key in pairs(access) do
    if type(key) ~= "string" then
      fail 'api.access has rules by name, as in { ["*"] = "user" }'
    end
  end

  for _, key in ipairs(sorted_keys(access)) do
    check_rule(api, "api.lua", key, access[key], valid and valid[key])
    if valid and not valid[key] then reject_unknown(key, valid, typo_rank) end
    if names and is_own_name(names, key) then
      fail(
        "api.access names `%s`, which is the app's own: move its rule to fsm.lua, as in "
          .. "fsm.declare%s = { access = ... }",
        key,
        key:find "^[%a_][%w_]*$" and "." .. key or ("[%q]"):format(key)
      )
    end
  end

  for _, name in ipairs(sorted_keys(declared)) do
    check_rule(api, "fsm.lua", name, declared[name], valid[name])
  end
end

return M
