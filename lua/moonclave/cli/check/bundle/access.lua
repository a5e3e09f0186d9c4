-- Shows who may call what, for `check`, `deploy` and `restore`. `rules` are an app's effective
-- access rules, from ../../../worker/access.lua: { commands, queries, routes }, each a rule by
-- name.
local Rule = require "moonclave.worker.rule"
local collections = require "moonclave.base.collections"
local is_review = require "moonclave.cli.stored.modules".is_review
local names = require "moonclave.base.names"
local reporter = require "moonclave.cli.check.reporter"

local M = {}

local KINDS = { "commands", "queries", "routes" }
local WIDTH = 100
local SHOWN_MAX = 30 -- names of one rule that needs a token

local function needs_token(rule) return Rule.level(rule) > Rule.LEVELS.user end

local function sort_key(rule) return Rule.level(rule) .. Rule.text(rule) end

-- Returns a list of { kind, name, rule }, in the order of kinds and names.
local function entries_of(rules)
  local entries = {}
  for _, kind in ipairs(KINDS) do
    for _, name in ipairs(names.of(rules[kind])) do
      if not is_review(name) then
        entries[#entries + 1] = { kind = kind, name = name, rule = rules[kind][name] }
      end
    end
  end
  return entries
end

-- Returns lists of the names that have the same `rule` and `was`, the most open first.
local function groups_of(entries, rules)
  local groups = {}
  for _, entry in ipairs(entries) do
    local key = sort_key(entry.rule) .. " " .. sort_key(entry.was or "internal")
    local is_ambiguous = entry.kind == "queries" and rules.commands[entry.name]
    groups[key] = groups[key] or { rule = entry.rule, was = entry.was }
    table.insert(groups[key], entry.name .. (is_ambiguous and " (the query)" or ""))
  end
  return collections.map(names.of(groups), function(key) return groups[key] end)
end

-- Adds the words to `lines`, after a heading. Only the first of all lines has the label.
local function add_wrapped(lines, label, heading, words)
  local line = ("%-9s %s"):format(lines[1] and "" or label, heading)
  local indent = (" "):rep(#line)
  for i, word in ipairs(words) do
    if i > 1 and #line + #word + 2 > WIDTH then
      lines[#lines + 1], line = line, indent
    end
    line = line .. " " .. word .. (i < #words and "," or "")
  end
  lines[#lines + 1] = line
end

---Returns lines that list the names by their rule. A long list is shortened, unless its names can
---be called without a token.
function M.lines(rules)
  local lines = {}
  for _, group in ipairs(groups_of(entries_of(rules), rules)) do
    local words = group
    if #group > SHOWN_MAX and needs_token(group.rule) then
      words = table.move(group, 1, SHOWN_MAX, 1, {})
      table.insert(words, ("and %d more (--json lists all)"):format(#group - SHOWN_MAX))
    end
    local heading = type(group.rule) == "table" and "%s:" or "%-9s"
    add_wrapped(lines, "access", heading:format(Rule.text(group.rule)), words)
  end
  return lines
end

---Returns the rules that the cluster enforces, from its response to the method `app`. If the node
---cannot tell, for example because its app does not load, nothing counts as open, so that a report
---shows too much rather than too little.
function M.running(app)
  return app and not app.roles_unknown and app.access
    or { commands = {}, queries = {}, routes = {} }
end

---Returns what more callers may call under the rules `after` than under `before`, as a list of
---{ kind, name, rule, was }. `was` is nil for a name that `before` lacks, which nobody could call.
function M.opened(before, after)
  return collections.filter(entries_of(after), function(entry)
    entry.was = before[entry.kind][entry.name]
    return not Rule.includes(entry.was or "internal", entry.rule)
  end)
end

---Returns what fewer callers may call under `after` than before, in the form of M.opened. A
---name that also gains callers is left to M.opened.
function M.closed(before, after)
  return collections.filter(entries_of(before), function(entry)
    entry.was, entry.rule = entry.rule, after[entry.kind][entry.name] or "internal"
    return Rule.includes(entry.was, entry.rule) and not Rule.includes(entry.rule, entry.was)
  end)
end

local function hides_fields(declared)
  return declared ~= nil and (declared.fields ~= nil or hides_fields(declared.items))
end

-- Adds to `paths` the fields that the type `old` removes from a result, and `new` does not. The
-- items of a list or a map have the path of that list or map.
local function add_revealed(paths, path, old, new)
  if not hides_fields(old) then return paths end
  if new and old.items and new.items then
    return add_revealed(paths, path, old.items, new.items)
  end
  if new and old.fields and new.fields then
    for _, name in ipairs(names.of(new.fields)) do
      local inner = path and path .. "." .. name or name
      if not old.fields[name] then table.insert(paths, inner) end
      add_revealed(paths, inner, old.fields[name], new.fields[name])
    end
  elseif not new or new.type == "any" or new.items or new.fields then
    table.insert(paths, path and "all fields of " .. path or "all fields")
  end
  return paths
end

---Returns the results that show more fields than before, as a list of { name, fields }. `before`
---and `after` each have an app's `declare` and `route_types`, which may be nil, and `rules` are the
---new rules. Internal commands and queries count too, because routes pass on their results.
function M.revealed(before, after, rules)
  local revealed = {}
  for _, kind in ipairs { "declare", "route_types" } do
    local old, new = before[kind] or {}, after[kind] or {}
    for _, name in ipairs(names.of(old)) do
      local fields = add_revealed({}, nil, old[name].result, (new[name] or {}).result)
      local exists = new[name]
        or rules.commands[name]
        or rules.queries[name]
        or rules.routes[name]
      if exists and fields[1] then table.insert(revealed, { name = name, fields = fields }) end
    end
  end
  return revealed
end

local function who(rule) return rule and rule ~= "internal" and Rule.text(rule) or "nobody" end

---Returns lines that list the whole result of M.opened or M.closed. `rules` are the new rules.
---`revealed` is an optional result of M.revealed.
function M.change_lines(label, changes, rules, revealed)
  local lines = {}
  for _, group in ipairs(groups_of(changes, rules)) do
    add_wrapped(lines, label, ("%s -> %s:"):format(who(group.was), who(group.rule)), group)
  end
  for _, result in ipairs(revealed or {}) do
    add_wrapped(lines, label, ("the result of %s:"):format(result.name), result.fields)
  end
  return lines
end

---Returns a note for each command that accepts any arguments from clients without a token.
---`declare` is that of machine:names(), and may be nil.
function M.undeclared(rules, declare)
  local text = "%s may call `%s` with any arguments, and they are written to the log: "
    .. "declare them in fsm.declare, as arguments = {} if there are none"
  local notes = {}
  for _, name in ipairs(names.of(rules.commands)) do
    local rule = rules.commands[name]
    local entry = declare and declare[name]
    if not needs_token(rule) and not (entry and entry.arguments) then
      local callers = rule == "user" and "every user" or "anybody"
      local more = { note = true, subject = name, cause = callers }
      table.insert(notes, reporter.finding(nil, "undeclared", text:format(callers, name), more))
    end
  end
  return notes
end

return M
