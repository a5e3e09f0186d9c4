-- Gives the editor's completer the names that Tab offers in the REPL.
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.repl.commands"
local completer = require "moonclave.cli.editor.completer"
local help = require "moonclave.cli.repl.help"
local sql = require "moonclave.cli.repl.sql"
local state = require "moonclave.cli.repl.state"
local words = require "moonclave.cli.editor.words"
local workflows = require "moonclave.cli.repl.workflows"

local M = {}

local WAIT_S = 0.5 -- how long Tab waits for a node before it offers the last known names

-- The first argument of these functions is the id of a node, or a file. The tables of the
-- program's commands say what the other functions take.
local TAKES_ID = collections.set { "on", "kill", "start", "pause", "partition" }
local TAKES_FILE = collections.set { "dofile", "loadfile", "io.open", "io.lines" }

---The REPL loads the help of the program only when Tab needs it.
local function arguments() return require "moonclave.cli.repl.arguments" end

---Returns the names that `help` explains. Those of a page's sections follow its name and a slash.
---@param app table?
---@param prefix string
---@return string[]
local function topics_of(app, prefix)
  local guide = require "moonclave.cli.docs.guide"
  local names, page = { "repl" }, prefix:match "^(.*)/"
  if page then collections.append(names, guide.sections(page)) end
  for _, block in ipairs(not page and guide.blocks "lua-api" or {}) do
    if block.level == 3 then names[#names + 1] = block[1].text end
  end

  collections.append(names, collections.pluck(help.functions, 1))
  collections.append(names, require "moonclave.cli.command".names())
  collections.append(names, require "moonclave.cli.command.help.text".topic_names())
  if app then
    collections.append(names, app.commands)
    collections.append(names, app.queries)
    collections.append(names, collections.keys(app.modules or {}))
  end
  return names
end

---What is known about the cluster during one completion.
---@class moonclave.cli.repl.known
---@field session table
---@field app table?
---@field schema table  the app's SQL tables by name
---@field responds boolean  false if the prompt says that no node responds, so none is asked
---@field ids fun(): string[]  returns the ids of the members

---Returns the last word of an input that is not Lua, and its candidates.
---@param known moonclave.cli.repl.known
---@param text string
---@return moonclave.cli.editor.word?
---@return string[]?
local function offer_line(known, text)
  local line = text:match "^%s*moonclave%s+([%a%s].*)" or text:match "^%s*moonclave( )$"
  local shell = text:match "^%s*\\!(.*)"
  if line or shell then
    local word, earlier = words.shell(line or shell)
    if line or earlier[1] == "moonclave" and table.remove(earlier, 1) then
      return word, arguments().of_line(word, earlier, known.ids)
    end
    return word, words.files(word)
  end

  local typed = text:match "^%s*\\(%a*)$"
  if typed then
    return collections.merge(words.plain(typed), { closer = " " }), commands.names
  end

  local name, rest = text:match "^%s*\\(%a+)%s+(.*)"
  local topic = name == "help" and rest
    or text:match "^%s*%?%s*(.*)"
    or text:match "^%s*help%s+(%a.*)"
  if topic then return words.plain(topic), topics_of(known.app, topic) end

  local quote, inner = (rest or ""):match "^([\"']?)(.*)"
  local word = collections.merge(words.plain(inner), { closer = quote })
  if name == "i" or name == "o" or name == "attach" then return word, words.files(word) end
  if name == "use" then return word, known.ids() end
  if name == "d" or name == "dt" then return word, collections.keys(known.schema) end
  if name == "format" then return word, { "table", "lua", "json", "csv" } end
end

---Returns the candidates for a string in a call.
---@param known moonclave.cli.repl.known
---@param callee string
---@param which string|integer  the name of the field, or the number of the argument
---@param word moonclave.cli.editor.word
---@return string[]?
local function offer_string(known, callee, which, word)
  local app, own = known.app, callee:gsub("^command%.", ""):gsub("^query%.", "")
  if help.call(app, own) and type(which) == "string" then
    local declared = help.record(app, own).fields[which]
    if declared and declared.type == "string" and declared.one_of then
      return declared.one_of
    end
    local is_id = declared and which == "id" and known.responds
    return is_id and workflows.ids(known.session, app, own, word.text, WAIT_S) or nil
  end

  local name = callee:gsub("^repl%.", "")
  if name == "help" then return topics_of(app, word.text) end
  if TAKES_ID[name] and (which == 1 or name == "partition") then return known.ids() end
  if TAKES_FILE[name] and which == 1 then return words.files(word) end
  name = name:gsub("^shell%.", ""):gsub("%.", " "):gsub("_", "-")
  return arguments().values(name, which, word, known.ids)
end

---Adds the names of Lua that runs on a node.
---@param context table
---@param session table
local function add_inside(context, session)
  local environment = {}
  for _, name in ipairs(help.INSIDE) do
    environment[name] = _G[name] or function() end
  end
  environment.state, environment.os = {}, { time = os.time, date = os.date }
  context.environment = environment

  function context.keys_of(path, prefix)
    local list = {}
    local text = (
      "local keys = {} for k in range(%s, { prefix = %q, limit = 200 }) do "
      .. "keys[#keys + 1] = k end "
      .. "return keys"
    ):format(path, prefix)
    local result = session:eval_on_node(text, WAIT_S)
    for _, key in ipairs(result and result.values[1] or {}) do
      if key:find "^[%a_][%w_]*$" then list[#list + 1] = key end
    end
    return list
  end
end

---Adds the names of Lua that runs in the REPL.
---@param context table
---@param known moonclave.cli.repl.known
local function add_local(context, known)
  local session, app, fields = known.session, known.app, context.arguments
  local settings = collections.pluck(require "moonclave.program".settings(), "name")
  context.results = { config = { settings = collections.set(settings) } }
  fields.config = collections.append({ "experimental" }, settings)
  fields["member.set_voters"] = {}
  fields["member.drain"], fields["member.undrain"] = { "zone" }, { "zone" }
  fields["member.add"] = { "id", "address", "learner", "labels" }
  -- The app's names replace those of the REPL, as they do in the environment.
  for _, kind in ipairs { "query", "command" } do
    for _, name in ipairs(app and (kind == "query" and app.queries or app.commands) or {}) do
      fields[name] = help.fields(app, kind, name)
    end
  end

  context.environment = session.environment
  function context.strings(...) return offer_string(known, ...) end
  function context.keys_of(path, prefix)
    return known.responds and state.names_at(session, path, prefix) or {}
  end
end

---@param console table
---@return table  the context of `completer.complete`
local function context_of(console)
  local session, responds = console.session, console.follower:view() ~= nil
  local app = responds and session:ask_app { timeout = WAIT_S } or session.app_known
  ---@type moonclave.cli.repl.known
  local known = {
    session = session,
    app = app,
    schema = app and app.sql and app.sql.tables or {},
    responds = responds,
    ids = function()
      local members = responds and session.client:members { timeout = WAIT_S }
      return collections.pluck(members or console.follower.members, "id")
    end,
  }

  local context = { arguments = {}, width = session.style.width }
  function context.line(text) return offer_line(known, text) end
  function context.sql_names(text, after)
    if sql.is_select(text) then return sql.candidates(known.schema, text .. after, #text) end
  end
  if session.is_inside then
    add_inside(context, session)
  else
    add_local(context, known)
  end
  return context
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
