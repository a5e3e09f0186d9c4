-- The REPL's own functions. Each has one row, in one of the files of this folder:
--
--   { NAME, CALL, SUMMARY,   the name, how to call the function, and one line of help
--     details, examples,     optional: a paragraph of help, and a list of inputs
--     arguments_max,         optional: Lua would drop further arguments, such as { dry_run = true }
--     run(session, ...) }    the code; it raises tables with `code` and `message`
--
-- A global that is not a function has `value(session)` instead of `run`. A row with neither only
-- has the help for a keyword (../hints.lua) or for a command of the shell (../shell.lua).
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local nodes = require "moonclave.cli.repl.functions.nodes"

local M = {}

M.rows = {}
collections.append(M.rows, (require "moonclave.cli.repl.functions.cluster"))
collections.append(M.rows, (require "moonclave.cli.repl.functions.members"))
collections.append(M.rows, (require "moonclave.cli.repl.functions.data"))
collections.append(M.rows, (require "moonclave.cli.repl.functions.routes"))
collections.append(M.rows, (require "moonclave.cli.repl.functions.tools"))

-- Returns the function of a row. An address may follow an id, so that member.drain(leader()) works.
local function bind(session, row)
  local name = row[1]
  return function(...)
    local count = select("#", ...)
    for i = (row.arguments_max or count) + 1, count do
      local value = select(i, ...)
      local is_address = i == 2 and type(value) == "string" and value:find ":%d+$"
      if value ~= nil and not is_address then
        fail("usage", "%s takes no argument %d: see help %q", name, i, name)
      end
    end
    return row.run(session, ...)
  end
end

-- Puts the functions into `env`. ../session.lua describes `session`. In a local cluster, `folder`
-- has the mailbox of the process that runs the nodes.
function M.install(session, env, folder)
  if folder then
    nodes.connect(session, folder)
    collections.append(M.rows, nodes.rows)
  end

  for _, row in ipairs(M.rows) do
    local group, own = row[1]:match "^(%w+)%.(.+)$"
    if group then
      -- A group has the name of a command of the program, and its other functions run that command.
      env[group] = env[group] or setmetatable({}, { __index = session.shell[group] })
      env[group][own] = bind(session, row)
    elseif row.run then
      env[row[1]] = bind(session, row)
    elseif row.value then
      env[row[1]] = row.value(session)
    end
  end
end

return M
