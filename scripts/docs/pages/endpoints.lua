-- The page on the HTTP routes and admin actions, from the comments in the server's tables.
local c_docs = require "support.source.c_docs"
local markdown = require "scripts.docs.support.markdown"

local INTRODUCTION = [[
# HTTP endpoints

This page is generated from the server's tables. Every node serves these routes, and an app can add
[its own](routes.md) at any path. If the cluster has a secret, a request needs a token with at least
the role that is shown. [The HTTP interface](http.md) explains requests, errors and retries.]]

local UNSTABLE = "These mainly serve Moonclave's own tools, and any release may change them."

local function routes(is_unstable)
  local rows = {}
  for _, route in ipairs(c_docs.routes()) do
    if route.is_unstable == is_unstable and not route.action then
      local name = ("`%s %s`"):format(route.methods, route.path)
      table.insert(rows, { name, route.role, route.text, key = route.path .. " " .. name })
    end
  end
  table.sort(rows, function(a, b) return a.key < b.key end)
  return markdown.table({ "Route", "Role", "Description" }, rows)
end

local function actions(is_unstable)
  local roles, rows = {}, {}
  for _, route in ipairs(c_docs.routes()) do
    roles[route.action or route.path] = route.role
  end
  for _, action in ipairs(c_docs.actions()) do
    if action.is_unstable == is_unstable then
      local role = roles[action.name] or roles["/v1/admin/ACTION"]
      local arguments = action.arguments:gsub("[%a_?]+", "`%0`"):gsub("`or`", "or")
      table.insert(rows, { "`" .. action.name .. "`", role, arguments, action.text })
    end
  end
  return markdown.table({ "Action", "Role", "Arguments", "Description" }, rows)
end

---@return string
return function()
  return markdown.page {
    INTRODUCTION,
    "## Stable routes",
    routes(false),
    c_docs.section "src/node/server/http/static.c",
    c_docs.section "src/node/server/live.c",
    c_docs.section "src/node/process/monitor/status.c",
    c_docs.section "src/node/host/status.c",
    c_docs.section "src/node/host/members/admin.c",
    actions(false),
    c_docs.section "src/replicated/fsm/features/failures.c",
    c_docs.section "src/replicated/fsm/features/exec.c",
    "## Unstable routes and admin actions",
    UNSTABLE,
    routes(true),
    actions(true),
  }
end
