-- Reads the comments in C that begin with two stars, which are Markdown for the guide. Such a
-- comment describes the row of a table that follows it, or is a section with a heading of its own.
-- A row is unstable if its description begins with "Unstable.".
local shell = require "support.shell"

local M = {}

-- Returns the text of each comment in order, and also under "at" and the position of what follows.
local function comments_of(source)
  local comments = { at = {} }
  for text, after in source:gmatch "/%*%*(%s.-)%s*%*/[%s\\]*()" do
    text = text:gsub("\n *%* ?", "\n"):gsub("^%s+", "")
    table.insert(comments, text)
    comments.at[after] = text
  end
  return comments
end

---Returns the captures of each match of a pattern in a file, with the comment above it as `text`.
---@param path string
---@param pattern string
---@return table[]
function M.rows(path, pattern)
  local source, rows = shell.read(path), {}
  local comments = comments_of(source)
  for at, match in source:gmatch("()(" .. pattern .. ")") do
    table.insert(rows, { text = comments.at[at], match:match(pattern) })
  end
  assert(rows[1], path .. " has no rows")
  return rows
end

---Returns the first comment of a file that has a heading, as a section of a page.
---@param path string
---@return string
function M.section(path)
  for _, text in ipairs(comments_of(shell.read(path))) do
    if text:find "^# " then return "#" .. text end
  end
  error(path .. " has no section")
end

local function described(entry, text)
  local rest, count = text:gsub("^Unstable%.%s+", "")
  entry.text, entry.is_unstable = rest, count > 0
  return entry
end

---Returns each admin action as { name, arguments, text, is_unstable }, also under its name.
---@return table
function M.actions()
  local actions = {}
  for _, row in ipairs(M.rows("src/node/host/members/admin.c", '{"([%l_]+)", [%lN]')) do
    local name = row[1]
    local arguments, text = assert(row.text, name .. " has no comment"):match "^%((.-)%)%s+(.*)"
    actions[name] = described({ name = name, arguments = arguments }, text)
    table.insert(actions, actions[name])
  end
  return actions
end

local PLACEHOLDERS = { ["/v1/admin/"] = "ACTION", ["/v1/sessions/"] = "ID" }

---Returns each HTTP route as { methods, path, role, text, is_unstable }. An admin action that needs
---a higher role has a route of its own, with the action's name as `action`.
---@return table[]
function M.routes()
  local actions, routes = M.actions(), {}
  local pattern = '{ROLE_(%u+), %S+, "([%u, ]+)",%s+"(/.-)"'
  for _, row in ipairs(M.rows("src/node/server/operations.c", pattern)) do
    local route = { role = row[1]:lower(), methods = row[2]:gsub(", HEAD", ""), path = row[3] }
    route.action = route.path:match "^/v1/admin/(.+)"
    if route.action then
      route.is_unstable = actions[route.action].is_unstable
    else
      described(route, (assert(row.text, route.path .. " has no comment")))
    end
    if route.path:find "/$" then
      route.path = route.path .. (PLACEHOLDERS[route.path] or "NAME")
    end
    table.insert(routes, route)
  end
  return routes
end

return M
