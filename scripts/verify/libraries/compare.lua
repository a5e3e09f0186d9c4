-- Runs a job for a real library in plain Lua and in commands, and compares the outcomes.
--
-- A job has these fields:
--   module  the module that the job's code knows as `lib`
--   reset   true if the library must be in `reset_after_each_call`
--   top     optional code for the top of fsm.lua
--   data    the constructor of the table that `body` knows as `data`
--   body    code that may change `data`, and that returns plain values
local shell = require "support.shell"
local support = require "support.units.fsm"

local ROCKS = "lua_modules/share/lua/5.4/"

local APP = [[
local lib = require "$module"
$top
local function job(data) $body end

local function show(value)
  if type(value) ~= "table" then return ("%q"):format(value) end
  local fields = {}
  for key, item in next, value do fields[#fields + 1] = show(key) .. "=" .. show(item) end
  table.sort(fields)
  return "{" .. table.concat(fields, ",") .. "}"
end
local function outcome(data) return show { job(data) } .. " " .. show(data) end

return {
  reset_after_each_call = $reset,
  commands = {
    plain = function() return outcome($data) end,
    store = function(state) state.data = $data end,
    stored = function(state) return outcome(state.data) end,
  },
}]]

-- Returns the files of a library and its submodules, from the first folder that has any.
local function files_of(name, folders)
  for _, folder in ipairs(folders) do
    local files = {}
    local _, paths = shell.run("cd %s && find -L . -name '*.lua'", shell.quote(folder))
    for path in paths:gmatch "%./([^\n]+)" do
      if path:match "^[^./]+" == name then
        files[ROCKS .. path] = shell.read(folder .. "/" .. path)
      end
    end
    if next(files) then return files, folder end
  end
  error(("%s is not in %s"):format(name, table.concat(folders, " or ")), 0)
end

-- Plain Lua runs in a process of its own, because libraries change globals.
local function outcome_in_lua(app, folder)
  local temporary <close> = shell.folder()
  shell.write(temporary.path .. "/fsm.lua", app)
  return shell.must(
    "cd %s && TZ=UTC LUA_PATH_5_4='?.lua;?/init.lua' lua5.4 -e %s",
    shell.quote(folder),
    shell.quote(("io.write(dofile(%q).commands.plain())"):format(temporary.path .. "/fsm.lua"))
  )
end

-- Raises an error unless the job has Lua's outcome, both with an ordinary table and with a table
-- of the state. `folders` lists the places to search for the library. Returns the outcome as text.
return function(job, folders)
  local name = job.module:match "^[^.]+"
  local files, folder = files_of(name, folders)
  files["fsm.lua"] = APP:gsub("%$(%a+)", {
    module = job.module,
    top = job.top or "",
    data = job.data,
    body = job.body,
    reset = job.reset and ("{ %q }"):format(name) or "nil",
  })
  local expected = outcome_in_lua(files["fsm.lua"], folder)
  local machine = support.machine(files)
  for at, command in ipairs { "plain", "store", "stored" } do
    local code, reply = machine:apply({ index = at + 1 }, command)
    if code ~= "ok" then error(("%s: %s"):format(command, reply.message), 0) end
    if command ~= "store" and reply ~= expected then
      error(("%s: %s\nlua5.4: %s"):format(command, reply, expected), 0)
    end
  end
  return expected
end
