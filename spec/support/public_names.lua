-- Collects Moonclave's public names for spec/rules/public_names.txt, which `make reference` writes.
-- A line is `KIND STABILITY NAME`. src/guide/reference/stability.md defines the stabilities.
--
-- The Lua names come from their annotations. A name is unstable if its description, or that of its
-- class, begins with "Unstable.". A name that begins with an underscore is private, and is omitted.
local commands = require "moonclave.cli.command"
local core = require "moonclave.fsmcore"
local fsm = require "support.fsm"
local program = require "moonclave.program"
local reference = require "moonclave.cli.docs.reference"
local remedies = require "moonclave.node.monitor.remedies"
local shell = require "support.shell"

local M = { PATH = "spec/rules/public_names.txt" }

local HEAD = [[
# Every public name of Moonclave: KIND STABILITY NAME. `make reference` writes this file.
# src/guide/reference/stability.md says what is promised for a stable name.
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
    add("require", promise == "unstable", name)
  end
  -- Several environments have a `log`, so a name follows that of its file.
  for path in shell.must("ls %s*.lua lua/moonclave/modules/*/meta.lua", META):gmatch "%S+" do
    local file = path:match "(%w+)/meta%.lua$" or path:match "(%w+)%.lua$"
    for _, one in ipairs(file == "editor" and {} or M.annotated(path)) do
      add("lua", one.is_unstable, file .. " " .. one.name)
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

local function add_shipped(add)
  for name, options in pairs(SHIPPED) do
    local before = ([[
      local module = require "moonclave.%s"
      if type(module) == "function" then module = module("m", %s) end]]):format(
      name,
      options
    )
    for _, own in ipairs(fsm.value(MODULE_NAMES, { before = before })) do
      add("module", false, name .. own)
    end
  end
end

-- The guide's tables describe what a module can define, and the fields that its ctx adds.
local function add_module_interface(add)
  local text = shell.read "src/guide/reference/modules.md":match "\n## The module interface\n.*"
  for names, description in text:gmatch "\n| (`[^|]*`) |([^\n]*)" do
    for name in names:gsub(" in .*", ""):gmatch "`([%w_.]+)" do
      add("module-interface", description:find "^ Unstable%.", name)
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
    for field, prefix in pairs { codes = "", module_codes = "MODULE." } do
      for code in (remedy[field] or ""):gmatch "%S+" do
        add("health-code", false, prefix .. code)
      end
    end
  end
end

-- spec/system/cli/guide_spec.lua compares these tables of the guide with the server's.
local function add_routes(add)
  for _, page in ipairs { "reference/http", "appendix/unstable-routes" } do
    local text = shell.read("src/guide/" .. page .. ".md") .. "\n## "
    for methods, path in text:match "\n## Routes\n(.-)\n## ":gmatch "\n| `([%u, ]+) (/%S*)`" do
      for method in methods:gmatch "%u+" do
        add("route", page:find "unstable", path .. " " .. method)
      end
    end
  end
end

-- ---- the list ----

---Returns all names as { kind, stability, name, line }, sorted by kind and name.
function M.collect()
  local list = {}
  local function add(kind, is_unstable, name)
    local one = { kind = kind, stability = stability(is_unstable), name = name }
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
  table.sort(list, function(a, b) return a.kind .. " " .. a.name < b.kind .. " " .. b.name end)
  return list
end

-- A flag that several commands have counts once, and is stable if it is stable in any of them.
local function print_counts(list)
  local kinds = {}
  for _, one in ipairs(list) do
    if not kinds[one.kind] then
      kinds[#kinds + 1], kinds[one.kind] = one.kind, {}
    end
    local names, name =
      kinds[one.kind], one.kind == "flag" and one.name:match "%S+$" or one.name
    names[name] = names[name] == "stable" and "stable" or one.stability
  end
  print(("%-16s %7s %9s %6s"):format("public names", "stable", "unstable", "all"))
  for _, kind in ipairs(kinds) do
    local counts = { stable = 0, unstable = 0 }
    for _, promise in pairs(kinds[kind]) do
      counts[promise] = counts[promise] + 1
    end
    local stable, unstable = counts.stable, counts.unstable
    print(("%-16s %7d %9d %6d"):format(kind, stable, unstable, stable + unstable))
  end
end

---Writes the file, and prints the number of names of each kind.
function M.update()
  local list, lines = M.collect(), {}
  for i, one in ipairs(list) do
    lines[i] = one.line .. "\n"
  end
  shell.write(M.PATH, HEAD .. table.concat(lines))
  print_counts(list)
end

return M
