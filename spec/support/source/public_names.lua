-- Collects Moonclave's public names for spec/rules/public_names.txt, which `make reference` writes.
-- A line is `KIND STABILITY NAME`. src/guide/stability.md defines the stabilities. Each
-- name has an *owner*, which is "host" or a shipped module, and the file has a section for each.
--
-- The Lua names come from their annotations. A name is unstable if its description, or that of its
-- class, begins with "Unstable.". A name that begins with an underscore is private, and is omitted.
--
-- A new name must be unstable, unless someone has added its line to the file by hand.
local commands = require "moonclave.cli.command"
local core = require "moonclave.fsmcore"
local fsm = require "support.units.fsm"
local program = require "moonclave.program"
local reference = require "moonclave.cli.docs.reference"
local remedies = require "moonclave.node.monitor.remedies"
local shell = require "support.shell"

local M = { PATH = "spec/rules/public_names.txt" }

local HEAD = [[
# Every public name of Moonclave: KIND STABILITY NAME. `make reference` writes this file.
# src/guide/stability.md says what is promised for a stable name.
]]

local META = "lua/moonclave/kit/meta/"

-- The files of the test kit that annotate its interface beside the code.
local KIT =
  { "sim", "kit/sim/app", "kit/sim/cluster", "kit/sim/random", "kit/linearizable/model" }

-- These classes of the kit describe its own tables, which a test never receives.
local KIT_INTERNAL = { ["moonclave.sim.app"] = true }

-- The shipped modules, with the options that they need.
local SHIPPED = {
  leases = "{}",
  limiter = "{}",
  locks = "{}",
  queue = "{}",
  scheduler = "{ commands = {} }",
  workflows = "{}",
}

-- Returns the owner for the name of a module or of a file of annotations.
local function owner_of(name) return (SHIPPED[name] or name == "timezones") and name or "host" end

local function stability(is_unstable) return is_unstable and "unstable" or "stable" end

-- ---- Lua ----

---Returns the functions, values and fields that a file annotates, each as { name, is_unstable }.
---A field has the name of its class, as in "moonclave.context.time".
function M.annotated(path)
  local names = {}
  local function add(name, ...)
    local is_unstable = ("\n" .. table.concat({ ... }, "\n")):find "\nUnstable%." ~= nil
    table.insert(names, { name = name, is_unstable = is_unstable })
  end
  for _, entry in ipairs(reference.entries(shell.read(path))) do
    local is_alias = entry.signature and not entry.signature:find(entry.name .. "(", 1, true)
    if entry.class then
      for _, part in ipairs(KIT_INTERNAL[entry.name] and {} or entry.parts) do
        add(entry.name .. "." .. part.name:gsub("%?$", ""), entry.text, part.text)
      end
    elseif not is_alias then
      add(entry.name, entry.text)
    end
  end
  return names
end

local function add_lua(add)
  for name, promise in pairs(core.public_names()) do
    add("require", promise == "unstable", name, owner_of(name:match "%.(%l+)$"))
  end
  -- Several environments have a `log`, so a name follows that of its file.
  for path in shell.must("ls %s*.lua lua/moonclave/modules/*/meta.lua", META):gmatch "%S+" do
    local file = path:match "(%w+)/meta%.lua$" or path:match "(%w+)%.lua$"
    for _, one in ipairs(file == "editor" and {} or M.annotated(path)) do
      local owner = owner_of(one.name:match "^moonclave%.(queue)%." or file)
      add("lua", one.is_unstable, file .. " " .. one.name, owner)
    end
  end
  for library, names in shell.read(META .. "fsm.lua"):gmatch "\n%- (%w+): `(.-)`" do
    for name in names:gmatch "%S+" do
      add("standard-lua", false, (library == "globals" and "" or library .. ".") .. name)
    end
  end
  for _, file in ipairs(KIT) do
    for _, one in ipairs(M.annotated("lua/moonclave/" .. file .. ".lua")) do
      local name = file == "sim" and one.name:gsub("^M%.", "sim.") or one.name
      if not name:find "^M%." and not name:find "^app:" then
        add("test-kit", one.is_unstable, name)
      end
    end
  end
end

-- Lua that lists a module's exports, options, commands and queries, and the arguments of those.
local MODULE_NAMES = [[
local names = {}
for export in pairs(module.exports or {}) do table.insert(names, "." .. export) end
for _, option in ipairs(module.options or {}) do table.insert(names, " option " .. option) end
for _, functions in ipairs { module.commands, module.queries } do
  for own in pairs(functions) do
    local declared = module.declare[own] or {}
    if declared.access ~= "internal" then
      table.insert(names, "." .. own)
      for argument in pairs(declared.arguments or {}) do
        table.insert(names, "." .. own .. " " .. argument)
      end
    end
  end
end
return names]]

-- Returns the fields of an annotated class in a file of the modules, each with true if it is
-- unstable.
local function fields_of(file, class)
  local fields = {}
  for _, one in ipairs(M.annotated("lua/moonclave/modules/" .. file)) do
    local owner, field = one.name:match "^(.*)%.(.*)$"
    if owner == class then fields[field] = one.is_unstable end
  end
  return fields
end

---Returns the annotated arguments of a worker's command `work`, each with true if it is unstable.
function M.work_arguments() return fields_of("runner/init.lua", "runner.work") end

local function add_shipped(add)
  local is_unstable = M.work_arguments()
  for name, options in pairs(SHIPPED) do
    local before = ([[
      local module = require "moonclave.%s"
      if type(module) == "function" then module = module("m", %s) end]]):format(
      name,
      options
    )
    for _, own in ipairs(fsm.value(MODULE_NAMES, { before = before })) do
      add("module", is_unstable[own:match "^%.work (.*)"], name .. own, name)
    end
  end
end

-- Adds what a module can define, and the fields that its ctx adds.
local function add_module_interface(add)
  for _, class in ipairs { "", ".declaration", ".context", ".api" } do
    for name, is_unstable in pairs(fields_of("meta.lua", "moonclave.module" .. class)) do
      add("module-interface", is_unstable, class == ".context" and "ctx." .. name or name)
    end
  end
end

-- ---- the program ----

local function add_command_line(add)
  for _, name in ipairs(commands.names()) do
    local command = commands.load(name)
    add(name:find " " and "subcommand" or "command", command.unstable, name)
    for _, flag in ipairs(command.flags or {}) do
      if not flag.hidden then
        local dashed = flag[1]:gsub("_", "-")
        add("flag", command.unstable or flag.unstable, name .. " --" .. dashed)
      end
    end
  end
  for _, setting in ipairs(program.settings()) do
    add("setting", setting.experimental, setting.name)
  end
end

local function add_codes(add)
  local errors = shell.read "src/base/error.h":match "#define ERROR_TABLE(.-)\n\n"
  for code in errors:gmatch 'X%([%u_]+, +[1-9]%d*, "([%l_]+)"' do
    add("error-code", false, code)
  end
  for _, remedy in ipairs(remedies.LIST) do
    for code in remedy.codes:gmatch "%S+" do
      add("health-code", true, code)
    end
    for code, owners in pairs(remedy.module_codes or {}) do
      for owner in owners:gmatch "%S+" do
        add("health-code", true, "MODULE." .. code, owner)
      end
    end
  end
end

local function add_routes(add)
  for _, route in ipairs(require "support.source.c_docs".routes()) do
    for method in route.methods:gmatch "%u+" do
      add("route", route.is_unstable, route.path .. " " .. method)
    end
  end
end

-- ---- the list ----

local function sort_key(one)
  return ("%s %s %s"):format(one.owner == "host" and "" or one.owner, one.kind, one.name)
end

---Returns all names as { owner, kind, stability, name, line }. The host's come first, and then each
---module's. Those of one owner are sorted by kind and name.
function M.collect()
  local list = {}
  local function add(kind, is_unstable, name, owner)
    local one = { kind = kind, stability = stability(is_unstable), name = name }
    one.owner = owner or "host"
    one.line = ("%s %s %s"):format(kind, one.stability, name)
    table.insert(list, one)
  end
  for _, source in ipairs {
    add_lua,
    add_shipped,
    add_module_interface,
    add_command_line,
    add_codes,
    add_routes,
  } do
    source(add)
  end
  table.sort(list, function(a, b) return sort_key(a) < sort_key(b) end)
  return list
end

-- Prints a row for the host, for each kind of its names, for each module, and for all. Each line of
-- the file counts, so a flag counts once for each command that has it.
local function print_counts(list)
  local titles, rows = {}, {}
  local function count(title, one)
    if not rows[title] then
      titles[#titles + 1], rows[title] = title, { stable = 0, unstable = 0 }
    end
    rows[title][one.stability] = rows[title][one.stability] + 1
  end
  for _, one in ipairs(list) do
    count(one.owner, one)
    if one.owner == "host" then count("  " .. one.kind, one) end
  end
  for _, one in ipairs(list) do
    count("total", one)
  end
  print(("%-18s %7s %9s %6s"):format("public names", "stable", "unstable", "all"))
  for _, title in ipairs(titles) do
    local stable, unstable = rows[title].stable, rows[title].unstable
    print(("%-18s %7d %9d %6d"):format(title, stable, unstable, stable + unstable))
  end
end

---Returns the text of the file for the result of M.collect.
function M.text_of(list)
  local lines, owner = { HEAD }, nil
  for _, one in ipairs(list) do
    if one.owner ~= owner then
      owner = one.owner
      table.insert(lines, ("#\n# ---- %s ----\n"):format(owner))
    end
    table.insert(lines, one.line .. "\n")
  end
  return table.concat(lines)
end

local UNPROMISED = [[
New names are unstable by default, but these are not marked as unstable:
%s
Mark each as CONTRIBUTING.md describes. To promise that it stays, add its line to %s instead.]]

---Raises an error if `list` has a stable name that the file does not list as stable.
function M.check_promises(list)
  local text, new = shell.read(M.PATH), {}
  for _, one in ipairs(list) do
    if one.stability == "stable" and not text:find("\n" .. one.line .. "\n", 1, true) then
      table.insert(new, one.line)
    end
  end
  if new[1] then error(UNPROMISED:format(table.concat(new, "\n"), M.PATH), 0) end
end

---Writes the file, and prints the numbers of names.
function M.update()
  local list = M.collect()
  M.check_promises(list)
  shell.write(M.PATH, M.text_of(list))
  print_counts(list)
end

return M
