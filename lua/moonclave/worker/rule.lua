-- Compares and combines effective access rules. A rule is either a word of M.LEVELS, or a table
-- { role, callers }, which admits admins, and tokens that have the role and one of the names.
-- `callers` is a sorted list of patterns: names of tokens, or prefixes followed by "*".
local M = {}

M.LEVELS = require("moonclave.sandbox.access").LEVELS

local function callers_of(rule) return type(rule) == "table" and rule.callers or { "*" } end

local function role_of(rule) return type(rule) == "table" and rule.role or rule end

-- Returns true if the rule lists every name that matches the pattern.
local function lists(rule, pattern)
  for _, listed in ipairs(callers_of(rule)) do
    local prefix = listed:match "^(.*)%*$"
    if listed == pattern or prefix and pattern:sub(1, #prefix) == prefix then return true end
  end
  return false
end

---Returns the rule for a role and a list of patterns, which is copied.
function M.new(role, patterns)
  local callers, seen = {}, {}
  for _, pattern in ipairs(patterns) do
    if not seen[pattern] then table.insert(callers, pattern) end
    seen[pattern] = true
  end
  table.sort(callers)
  return callers[1] and { role = role, callers = callers } or "admin"
end

---Returns the rank of the lowest role that the rule admits.
function M.level(rule) return M.LEVELS[role_of(rule)] end

---Returns true if `wide` admits every caller that `narrow` admits.
function M.includes(wide, narrow)
  if M.level(wide) > M.level(narrow) then return false end
  if M.level(narrow) >= M.LEVELS.admin then return true end
  for _, pattern in ipairs(callers_of(narrow)) do
    if not lists(wide, pattern) then return false end
  end
  return true
end

---Returns the rule that admits only the callers that both rules admit.
function M.intersection(a, b)
  if M.includes(a, b) then return b end
  if M.includes(b, a) then return a end
  local shared = {}
  for one, other in pairs { [a] = b, [b] = a } do
    for _, pattern in ipairs(callers_of(one)) do
      if lists(other, pattern) then table.insert(shared, pattern) end
    end
  end
  return M.new(role_of(M.level(a) > M.level(b) and a or b), shared)
end

---Returns the rule in words, such as "write" or "write named agent-* or ops".
function M.text(rule)
  if type(rule) == "string" then return rule end
  return ("%s named %s"):format(rule.role, table.concat(rule.callers, " or "))
end

return M
