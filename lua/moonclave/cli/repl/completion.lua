-- Gives the editor's completer the names that Tab offers in the REPL.
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.repl.commands"
local completer = require "moonclave.cli.editor.completer"
local help = require "moonclave.cli.repl.help"
local sql = require "moonclave.cli.repl.sql"
local state = require "moonclave.cli.repl.state"
local workflows = require "moonclave.cli.repl.workflows"

local M = {}

-- How long Tab waits for the member list before it offers the last known members.
local IDS_S = 0.5

local function schema_of(app) return app and app.sql and app.sql.tables or {} end

local function sql_names_of(session)
  return function(text, after)
    if not sql.is_select(text) then return end
    return sql.candidates(schema_of(session:app()), text .. after, #text)
  end
end

local function inside_context(session)
  local environment = {}
  for _, name in ipairs(help.INSIDE) do
    environment[name] = _G[name] or function() end
  end
  environment.state, environment.os = {}, { time = os.time, date = os.date }

  return {
    environment = environment,
    arguments = {},
    takes_table = {},
    commands = commands.names,
    width = session.style.width,
    ids = function() return {} end,
    schema = function() return schema_of(session:app()) end,
    sql_names = sql_names_of(session),
    topics = function() return {} end,
    keys_of = function(path, prefix)
      local list = {}
      local text = (
        "local keys = {} for k in range(%s, { prefix = %q, limit = 200 }) do "
        .. "keys[#keys + 1] = k end "
        .. "return keys"
      ):format(path, prefix)
      local result = session:eval_on_node(text, 0.5)
      for _, key in ipairs(result and result.values[1] or {}) do
        if key:find "^[%a_][%w_]*$" then list[#list + 1] = key end
      end
      return list
    end,
  }
end

local function context_of(console)
  local session = console.session
  if session.is_inside then return inside_context(session) end

  local app = session:app()
  local arguments, takes_table = {}, { config = true }
  arguments["member.set_voters"] = {}
  arguments["member.drain"], arguments["member.undrain"] = { "zone" }, { "zone" }
  arguments["member.add"] = { "id", "address", "learner", "labels" }
  -- The app's names replace those of the REPL, as they do in the environment.
  for _, kind in ipairs { "query", "command" } do
    for _, name in ipairs(app and (kind == "query" and app.queries or app.commands) or {}) do
      arguments[name] = help.fields(app, kind, name)
    end
  end

  return {
    environment = session.environment,
    arguments = arguments,
    takes_table = takes_table,
    commands = commands.names,
    width = session.style.width,
    schema = function() return schema_of(app) end,
    sql_names = sql_names_of(session),
    topics = function() return help.topics(app) end,
    keys_of = function(path, prefix) return state.names_at(session, path, prefix) end,
    values_of = function(name, argument, prefix)
      local declared = help.record(app, name).fields[argument]
      if declared and declared.type == "string" and declared.one_of then
        return declared.one_of
      end
      return declared and argument == "id" and workflows.ids(session, app, name, prefix, IDS_S)
    end,
    ids = function()
      local members = session.client:members { timeout = IDS_S } or console.follower.members
      return collections.pluck(members, "id")
    end,
  }
end

---Completes the text at the cursor, with the results of `completer.complete`.
---@param console table the console of terminal.lua
---@param text string
---@param cursor integer the number of bytes before the cursor
---@return integer deleted
---@return string inserted
---@return string? listing
function M.complete(console, text, cursor)
  return completer.complete(context_of(console), text, cursor)
end

return M
