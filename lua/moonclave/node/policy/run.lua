-- Runs an app's policy: checks what policy.lua returns, and turns a view into a list of actions.
-- The policy VM (src/script/policy.c) loads this before any file of the app. defined_at(f) says
-- where a function is defined, and complete_view is view.lua. note_misuse() makes
-- policy_vm_is_misused true.
-- luacheck: globals rawset _G
local defined_at, complete_view, note_misuse = ...
rawset, _G = nil, _ENV
local error, ipairs, pairs, tostring, type = error, ipairs, pairs, tostring, type
local FUNCTIONS = {
  admit = true,
  promote = true,
  demote = true,
  evict = true,
  replace = true,
  prefer_leader = true,
}
local NAMES = "admit, promote, demote, evict, replace and prefer_leader"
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
  if type(own) ~= "table" then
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

local function load(default, own, source)
  check(own, source)
  policy = {}
  for name in pairs(FUNCTIONS) do
    policy[name] = own[name] or default[name]
  end
end

-- ---- from a view to actions ----

local function reject(name, expected, got)
  note_misuse()
  local shown = type(got) == "string" and '"' .. got .. '"'
    or got == nil and "nil"
    or "a " .. type(got)
  fail(
    "%s: %s must return %s; it returned %s",
    defined_at(policy[name]) or "policy.lua",
    name,
    expected,
    shown
  )
end

local function admit(candidate, view)
  local expected = '"learner", "voter", or nil and a reason'
  local role, reason = policy.admit(candidate, view)
  if role == "learner" or role == "voter" then return { { "admit", role } } end
  if role then reject("admit", expected, role) end
  if type(reason) ~= "string" then reject("admit", expected, reason) end
  return { { "reject", reason } }
end

-- Calls a policy function for every member in the list except the leader, which runs this code.
-- Learners that an operator wants to keep as learners are not promotable. Only a member that has
-- lost its data can be replaced.
local function ask(name, members, view, actions)
  for _, member in ipairs(members) do
    if
      not member.leader
      and (name ~= "promote" or member.promotable)
      and (name ~= "replace" or member.wiped)
    then
      local answer = policy[name](member, view)
      if answer ~= nil and type(answer) ~= "boolean" then
        reject(name, "true or false", answer)
      end
      if answer then actions[#actions + 1] = { name, member.id } end
    end
  end
end

local function decide(given)
  local view, candidate = complete_view(given, note_misuse)
  if candidate then return admit(candidate, view) end
  local actions = {}
  ask("promote", view.learners, view, actions)
  -- The default `demote` needs this for an exchange. The host promotes only a healthy learner.
  view.promoting = false
  for _, learner in ipairs(view.learners) do
    for _, action in ipairs(actions) do
      view.promoting = view.promoting or action[2] == learner.id and learner.healthy
    end
  end
  ask("replace", view.members, view, actions)
  ask("evict", view.voters, view, actions)
  ask("evict", view.learners, view, actions)
  ask("demote", view.voters, view, actions)
  local leader = policy.prefer_leader(view)
  if leader and type(leader) ~= "string" then
    reject("prefer_leader", "a member's id or nil", leader)
  end
  if leader then actions[#actions + 1] = { "leader", leader } end
  return actions
end

return load, decide
