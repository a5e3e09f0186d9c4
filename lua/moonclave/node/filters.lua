-- Proves from the text of a SELECT that it reads only those rows of a table in which a column
-- equals a parameter, unless that parameter is NULL. It knows only the usual forms, so it fails for
-- some statements that have this property. It assumes valid SQL, because other text never runs.
local tokens_of = require "moonclave.sandbox.sql_tokens"

local M = {}

local function set_of(words)
  local set = {}
  for word in words:gmatch "%S+" do
    set[word] = true
  end
  return set
end

local CLAUSES = set_of "FROM WHERE GROUP HAVING WINDOW ORDER LIMIT UNION INTERSECT EXCEPT ;"
local JOIN_TYPES = set_of "CROSS FULL INNER LEFT NATURAL OUTER RIGHT"
local KEYWORDS = set_of "AND AS BETWEEN CASE COLLATE DISTINCT IN IS JOIN NULL ON OR USING"
local SUBQUERIES, EQUALS = set_of "SELECT VALUES WITH", set_of "= == IS"
local JOINS, CONSTRAINTS, OR = set_of ", JOIN", set_of "ON USING", set_of "OR"
-- See watch_value_slot in src/node/tables/control/watch.h.
local COLLATIONS = set_of "binary ignore_case nocase rtrim"

-- ---- parsing ----

-- Returns the keywords above in upper case, and other words and names in lower case. A string keeps
-- its first quote. A name or a string that no table or column can have becomes "?".
local function word_of(token)
  local name = token.kind == "w" and token.source:sub(2, -2) or token.kind ~= "P" and token.text
  if not name then return token.source end
  if not name:find "^[%w_]+$" then return "?" end
  local upper = token.kind == "word" and name:upper()
  if CLAUSES[upper] or JOIN_TYPES[upper] or KEYWORDS[upper] or SUBQUERIES[upper] then
    return upper
  end
  return (token.kind == "w" and "'" or "") .. name:lower()
end

-- Returns a list of words for the statement, and one for each pair of parentheses. An inner list
-- is the word "(N)" in the list around it, and is also stored under that key.
local function groups_of(statement)
  local tokens, group = tokens_of(statement), {}
  local groups = { group }
  for i, token in ipairs(tokens) do
    local word = word_of(token)
    if word == "FROM" and group[#group] == "DISTINCT" then word = "from" end
    if word == "WINDOW" and word_of(tokens[i + 2] or token) ~= "AS" then word = "window" end

    if word == "(" then
      local key, inner = ("(%d)"):format(#groups), { outer = group }
      table.insert(group, key)
      table.insert(groups, inner)
      groups[key], group = inner, inner
    elseif word == ")" then
      group = group.outer or group
    elseif group[#group] == "COLLATE" and COLLATIONS[word] then
      table.remove(group)
    else
      table.insert(group, word)
    end
  end

  return groups
end

-- Returns the lists of words between the separators. Each has the separator before it as `after`.
local function split(words, separators)
  local parts = { {} }
  for _, word in ipairs(words) do
    if separators[word] then
      table.insert(parts, { after = word })
    else
      table.insert(parts[#parts], word)
    end
  end
  return parts
end

-- Returns the name of the table that begins at words[at], and the position after it. SQLite also
-- accepts a string, and some keywords.
local function table_at(words, at)
  if words[at + 1] == "." then at = at + 2 end
  return (words[at] or ""):lower():match "^'?(.*)", at + 1
end

-- Returns the alias that begins at words[at], or nil. NOT INDEXED may follow it.
local function alias_at(words, at)
  local last = #words
  if words[last - 1] == "not" and words[last] == "indexed" then last = last - 2 end
  return last >= at and table_at(words, last) or nil
end

-- Returns the tables and subqueries of a FROM clause, each as { name, alias, ON, USING }, and with
-- the words of its JOIN_TYPES as keys.
local function sources_of(from)
  local sources, source = {}, {}
  local parts = split(from, JOINS)
  for i, part in ipairs(parts) do
    local following, name, at = {}, table_at(part, 1)
    while parts[i + 1] and #part >= at and JOIN_TYPES[part[#part]] do
      following[table.remove(part)] = true
    end
    local head, constraint = table.unpack(split(part, CONSTRAINTS), 1, 2)
    source.name, source.alias = name, alias_at(head, at) or name
    if constraint then source[constraint.after] = constraint end
    sources[i], source = source, following
  end
  return sources
end

-- Returns the conditions that a row of sources[at] must meet to affect the result, or nil if
-- they are unknown. The ON of a LEFT JOIN does not remove rows of the tables before it.
local function conditions_of(sources, at, where)
  local conditions = { where }
  for i, source in ipairs(sources) do
    if source.RIGHT or source.FULL or i ~= at and source.alias == sources[at].alias then
      return nil
    end
    if i == at or i > at and not source.LEFT then conditions[#conditions + 1] = source.ON end
  end
  return conditions
end

local function add_uses(uses, groups, group, name)
  for i, word in ipairs(group) do
    if word == "IN" and table_at(group, i + 1) == name then table.insert(uses, {}) end
  end
  local clauses = split(group, CLAUSES)
  for i, clause in ipairs(clauses) do
    local sources = clause.after == "FROM" and sources_of(clause) or {}
    local where = (clauses[i + 1] or {}).after == "WHERE" and clauses[i + 1] or nil
    for at, source in ipairs(sources) do
      if source.name == name then
        source.conditions, source.groups = conditions_of(sources, at, where), groups
        table.insert(uses, source.conditions and source or {})
      elseif groups[source.name] and not SUBQUERIES[groups[source.name][1]] then
        table.insert(uses, {}) -- A join in parentheses may read any table.
      end
    end
  end
end

---Returns a list of the places at which a statement may read the table `name`, for `requires`.
---Each has the `alias` of the table there, unless its form is not supported.
function M.uses_of(statement, name)
  local uses, groups = {}, groups_of(statement)
  for _, group in ipairs(groups) do
    add_uses(uses, groups, group, name)
  end
  return uses
end

-- ---- conditions ----

-- Returns the operands of AND, up to the first CASE, whose END looks like the name of a column.
local function terms_of(words)
  local terms, betweens = { {} }, 0
  for _, word in ipairs(words) do
    if word == "AND" and betweens == 0 then
      table.insert(terms, {})
    else
      table.insert(terms[#terms], word)
      if word == "AND" then betweens = betweens - 1 end
      if word == "BETWEEN" then betweens = betweens + 1 end
      if word == "CASE" then break end
    end
  end
  return terms
end

-- Returns true if each operand of OR has a term whose text is in the set `wanted`.
local function implies(condition, wanted, groups)
  if SUBQUERIES[condition[1]] then return false end
  for _, alternative in ipairs(split(condition, OR)) do
    local is_found = false
    for _, term in ipairs(terms_of(alternative)) do
      local text = table.concat(term, " ")
      is_found = is_found
        or wanted[text]
        or groups[text] and implies(groups[text], wanted, groups)
    end
    if not is_found then return false end
  end
  return true
end

---Returns true if a use of a table ignores the rows whose `column` differs from `parameter`, which
---begins with its colon.
function M.requires(use, column, parameter)
  if not use.alias or use.alias == "?" then return false end
  local names, wanted = { use.alias .. " . " .. column }, { [parameter .. " IS NULL"] = true }
  -- A name that two tables have is an error, except in these joins, where it means the first table.
  if not use.USING and not use.NATURAL then names[2] = column end
  for _, name in ipairs(names) do
    for equals in pairs(EQUALS) do
      wanted[("%s %s %s"):format(name, equals, parameter)] = true
      wanted[("%s %s %s"):format(parameter, equals, name)] = true
    end
  end
  for _, condition in ipairs(use.conditions) do
    if implies(condition, wanted, use.groups) then return true end
  end
  return false
end

return M
