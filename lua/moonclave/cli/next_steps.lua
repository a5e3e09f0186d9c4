-- Turns a health report into the commands that an operator can run next. They are the same in a
-- shell and in the REPL. A word in capitals stands for a value that only the operator knows.
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local format = require "moonclave.base.format"
local printer = require "moonclave.base.printer"
local start_lines = require "moonclave.cli.start_lines"

local M = {}

local RESPONSE_S = 2.0
local TABLES_SHOWN = 3
local ABSENCES = collections.set { "no_answer", "silent" }
local FLAGS = ". FLAGS are the other settings in the members' commands or config files, such as "
  .. "--tls-cert, --tls-key, --public-http and --app-secrets"

---@class next_steps.Step
---@field text string  when and why to run the commands
---@field commands string[]

---@param steps next_steps.Step[]
---@param text string
---@param ... string  the command lines, without the program's name
local function add(steps, text, ...)
  local commands = {}
  for i, line in ipairs { ... } do
    commands[i] = "moonclave " .. line
  end
  steps[#steps + 1] = { text = text, commands = commands }
end

---Returns the members that respond to nobody, other than the drained ones, and the others.
---@param report table
---@return table[] absent
---@return table[] present
local function split_members(report)
  local is_absent, absent, present = {}, {}, {}
  for _, problem in ipairs(report.problems) do
    if ABSENCES[problem.code] and not problem.note then is_absent[problem.id] = true end
  end
  for _, server in ipairs(report.servers) do
    table.insert(is_absent[server.id] and not server.responds and absent or present, server)
  end
  return absent, present
end

---@param servers table[]
---@return string
local function ids_of(servers) return table.concat(collections.pluck(servers, "id"), ", ") end

---Returns false if a majority responds. A leader stays in office for a moment without one.
---@param steps next_steps.Step[]
---@param report table
---@return boolean
local function add_for_lost_majority(steps, report)
  local absent, present = split_members(report)
  local absent_voters = 0
  for _, server in ipairs(absent) do
    absent_voters = absent_voters + (server.votes and 1 or 0)
  end
  if absent_voters == 0 or 2 * absent_voters < report.voters then return false end

  local text = "Start %s if you can, because that loses nothing. If the majority is lost for good, "
    .. "stop %s, and recover from the data folder of %s, on its machine"
  local survivor = present[2] and "the one with the newest log" or "that node"
  add(steps, text:format(ids_of(absent), ids_of(present), survivor), "repair recover DATA")
  return true
end

---@param steps next_steps.Step[]
---@param report table
---@param cluster table
---@param connection string
local function add_for_members(steps, report, cluster, connection)
  local function join(id)
    local _, leader = cluster.client:leader()
    return start_lines.line(
      start_lines.unknown(nil, credentials.given()),
      { id = id },
      "DIR",
      leader or "LEADER",
      "FLAGS"
    )
  end

  local reasons = {}
  for _, server in ipairs((split_members(report))) do
    reasons[server.id] = "Start %s. If its machine or its data is lost, replace it"
  end
  for _, problem in ipairs(report.problems) do
    if problem.remedy == "replace_node" then
      reasons[problem.id] = "Stop %s, and check its --data and its mount. If they were wrong, "
        .. "start it on the right folder. Otherwise replace it"
    end
  end
  for _, id in ipairs(collections.keys(reasons)) do
    local text = reasons[id]:format(id) .. " with a node whose DIR is empty" .. FLAGS
    add(steps, text, "member remove " .. format.argument(id) .. connection, join(id))
  end

  if #report.servers < 3 and report.remedy == "add_capacity" and not next(reasons) then
    add(steps, "Add nodes until there are three" .. FLAGS, join "ID")
  end
end

---@param steps next_steps.Step[]
---@param report table
---@param cluster table
---@param connection string
local function add_for_full_state(steps, report, cluster, connection)
  local stats = cluster.client:rpc("app/stats", nil, cluster:where(RESPONSE_S))
  local tables, sizes = stats and stats.tables or {}, {}
  table.sort(tables, function(a, b) return a.bytes > b.bytes end)
  report.largest_tables = table.move(tables, 1, math.min(#tables, TABLES_SHOWN), 1, {})
  for i, one in ipairs(report.largest_tables) do
    local name, keys = printer.state_path { one.name }, format.plural(one.keys, "key")
    sizes[i] = ("%s (%s, %s)"):format(name, format.bytes(one.bytes), keys)
  end

  local text = "Delete data with the app's commands or a transaction (see `moonclave help exec`), "
    .. "or raise the limit if the nodes have the memory"
  if sizes[1] then
    text = "The largest tables are " .. table.concat(sizes, ", ") .. ". " .. text
  end
  add(steps, text, "config set state_bytes_max=SIZE" .. connection)
end

---Returns the steps for a report of the command `health`. For a full state, also sets the report's
---`largest_tables`.
---@param report table  its `servers` have `responds` if they have responded to this program
---@param cluster table  see cluster.lua
---@param connection string  the flags with which a command reaches that cluster
---@return next_steps.Step[]
function M.of(report, cluster, connection)
  local steps, codes = {}, collections.set(collections.pluck(report.problems, "code"))
  if not add_for_lost_majority(steps, report) and report.leads then
    add_for_members(steps, report, cluster, connection)
  end

  if codes.state then add_for_full_state(steps, report, cluster, connection) end
  if codes.call_failing then
    add(
      steps,
      "See the failing lines, and whether a rollback is advised",
      "errors" .. connection
    )
  end
  if codes.timer_failed then
    add(steps, "See the work that has failed", "failures" .. connection)
  end
  return steps
end

---Returns the lines that show the steps. Each command has a line of its own.
---@param steps next_steps.Step[]
---@return string[]
function M.lines(steps)
  local lines = {}
  for _, step in ipairs(steps) do
    lines[#lines + 1] = "next: " .. step.text .. ":"
    for _, command in ipairs(step.commands) do
      lines[#lines + 1] = "  " .. command
    end
  end
  return lines
end

return M
