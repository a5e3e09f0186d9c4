-- Runs an app's policy: checks what policy.lua returns, and turns a view into its decision.
-- The policy VM (src/node/script/policy.c) loads this before any file of the app. defined_at(f)
-- says where a function is defined, and complete_view is view.lua. note_misuse() makes
-- policy_vm_is_misused true.
-- luacheck: globals rawset _G
local defined_at, complete_view, note_misuse = ...
rawset, _G = nil, _ENV
local error, ipairs, pairs, tostring, type = error, ipairs, pairs, tostring, type
local FUNCTIONS = { admit = true, plan = true }
local NAMES = "admit and plan"
local PLAN_FIELDS =
  { voters = true, leader = true, remove = true, replicas = true, reasons = true }
local policy -- the app's functions, and the default's for those that it does not define

local function fail(format, ...) error(format:format(...), 0) end

-- ---- loading ----

-- Returns the position of the first line that contains the name, for a field that is not a
-- function.
local function line_of(source, name)
  local _, lines = source:sub(1, (source:find(name, 1, true) or 1) - 1):gsub("\n", "")
  return "policy.lua:" .. lines + 1
end

-- Rejects unknown fields, because a misspelled function would never be called. `pairs` is ordered
-- in this VM, so the first mistake by name is reported.
local function check(own, source)
  if type(own) == "function" then
    fail(
      'policy.lua returned a function: call it, as in `return require "moonclave.policy" {}`'
    )
  elseif type(own) ~= "table" then
    fail("policy.lua must return a table with %s; it returned a %s", NAMES, type(own))
  end
  for name, value in pairs(own) do
    local is_function = type(value) == "function"
    local at = is_function and defined_at(value) or line_of(source, tostring(name))
    if not FUNCTIONS[name] then
      fail("%s: a policy has no `%s`: it has %s", at, tostring(name), NAMES)
    end
    if not is_function then
      fail("%s: `%s` must be a function, it is a %s", at, name, type(value))
    end
  end
end

-- `make_default` is a module of the library, which is a function of options.
local function load(make_default, own, source)
  check(own, source)
  local default = make_default {}
  policy = {}
  for name in pairs(FUNCTIONS) do
    policy[name] = own[name] or default[name]
  end
end

-- ---- from a view to a decision ----

local function show(value)
  if type(value) == "string" then return '"' .. value .. '"' end
  return (value == nil or type(value) == "boolean") and tostring(value) or "a " .. type(value)
end

local function fail_in(name, format, ...)
  fail("%s: " .. format, defined_at(policy[name]) or "policy.lua", ...)
end

-- Rejects a result that is wrong whatever the members are.
local function misuse(...)
  note_misuse()
  fail_in(...)
end

-- Returns true, or the reason for a rejection.
local function admit(candidate, view)
  local admitted, reason = policy.admit(candidate, view)
  if admitted == true then return true end
  if not admitted and type(reason) == "string" then return reason end
  local got = show(admitted) .. (admitted and "" or " and " .. show(reason))
  misuse("admit", "admit must return true, or nil and a reason; it returned %s", got)
end

local function check_id(id, field, is_member)
  if type(id) ~= "string" then
    misuse("plan", "the plan's `%s` must name members by their ids; it has %s", field, show(id))
  elseif not is_member[id] then
    fail_in("plan", "the plan's `%s` names %s, which is not a member", field, show(id))
  end
end

-- Returns a copy of a list of ids. `listed_in` has the field in which each id was found.
local function copy_ids(list, field, is_member, listed_in)
  if type(list) ~= "table" then
    misuse("plan", "the plan's `%s` must be a list of ids; it is %s", field, show(list))
  end

  local ids = {}
  for _ in pairs(list) do
    local id = list[#ids + 1]
    if id == nil then
      misuse("plan", "the plan's `%s` must be a list of ids, not a map", field)
    end
    check_id(id, field, is_member)
    if listed_in[id] then
      fail_in(
        "plan",
        "the plan's `%s` names %s, which is in `%s` already",
        field,
        id,
        listed_in[id]
      )
    end
    ids[#ids + 1], listed_in[id] = id, field
  end

  return ids
end

local function copy_reasons(reasons, is_member)
  if type(reasons) ~= "table" then
    misuse("plan", "the plan's `reasons` must map ids to texts; it is %s", show(reasons))
  end
  local copy
  for id, text in pairs(reasons) do
    check_id(id, "reasons", is_member)
    if type(text) ~= "string" then
      misuse("plan", "the plan's reason for %s must be a string; it is %s", id, show(text))
    end
    copy = copy or {}
    copy[id] = text
  end
  return copy
end

-- Returns the plan as plain data, without empty fields.
local function plan(view)
  local is_member, listed_in = {}, {}
  for _, member in ipairs(view.members) do
    is_member[member.id] = true
  end

  local given = policy.plan(view)
  if type(given) ~= "table" then
    misuse("plan", "plan must return a table with `voters`; it returned %s", show(given))
  end
  for name in pairs(given) do
    if not PLAN_FIELDS[name] then
      misuse(
        "plan",
        "a plan has no `%s`: it has voters, leader, remove, replicas and reasons",
        tostring(name)
      )
    end
  end

  local voters = copy_ids(given.voters, "voters", is_member, listed_in)
  local remove = copy_ids(given.remove or {}, "remove", is_member, listed_in)
  local replicas = copy_ids(given.replicas or {}, "replicas", is_member, listed_in)
  local leader = given.leader or nil

  if #voters == 0 then fail_in("plan", "the plan's `voters` is empty") end
  if leader then check_id(leader, "leader", is_member) end
  if leader and listed_in[leader] ~= "voters" then
    fail_in("plan", "the plan's `leader` is %s, which is not one of its `voters`", leader)
  end

  return {
    voters = voters,
    leader = leader,
    remove = remove[1] and remove,
    replicas = replicas[1] and replicas,
    reasons = copy_reasons(given.reasons or {}, is_member),
  }
end

local function decide(given)
  local view, candidate = complete_view(given, note_misuse)
  if candidate then return admit(candidate, view) end
  return plan(view)
end

return load, decide
