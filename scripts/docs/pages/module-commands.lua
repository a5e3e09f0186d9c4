-- The page on the shipped modules and the module interface. The names and types of commands,
-- queries and arguments come from the loaded modules. A function's description is the comment above
-- it, and the annotated class `MODULE.NAME`, if there is one, describes its arguments.
local collections = require "moonclave.base.collections"
local fsm = require "support.units.fsm"
local markdown = require "scripts.docs.support.markdown"
local reference = require "moonclave.cli.docs.reference"
local shell = require "support.shell"

local FOLDER = "lua/moonclave/modules"

local INTRODUCTION = [[
This page is generated from the declarations and annotations of the shipped [modules](modules.md).
It ends with the interface that a module of your own can define.

The prefix of a command or query is the name that your app has passed to `fsm.use`. A `?` marks what
is optional, and the type `bytes` is any string. Any release may change a name whose description
begins with "Unstable.".]]

-- A section has a heading, and optionally a `module` with the `prefix` of its commands and the
-- class of its `options`. Its other items are the headings and names of further classes.
local SECTIONS = {
  {
    heading = "Workflows",
    module = "workflows",
    prefix = "flows",
    options = "moonclave.workflows.options",
    { "Options of an action", "moonclave.workflows.action_options" },
    { "Simulator settings of workflows", "workflows.sim" },
  },
  { heading = "Queue", module = "queue", options = "moonclave.queue.options" },
  {
    heading = "The protocol for workers",
    module = "runner",
    prefix = "flows",
    { "Reporting outcomes", "runner.answer" },
  },
  { heading = "Scheduler", module = "scheduler", options = "scheduler.options" },
  { heading = "Locks", module = "locks" },
  {
    heading = "Leases",
    module = "leases",
    options = "moonclave.leases.options",
    { "Simulator settings of leases", "leases.sim" },
  },
  { heading = "Limiter", module = "limiter", options = "limiter.options" },
  {
    heading = "The module interface",
    { "Fields of a module", "moonclave.module" },
    { "Declarations of a module", "moonclave.module.declaration" },
    { "The context of a module", "moonclave.module.context" },
    { "Failed work of a module", "moonclave.module.failures" },
    { "Reviews of a module", "moonclave.module.occasion" },
    { "Routes and tasks of a module", "moonclave.module.api" },
    { "Simulator tests of a module", "moonclave.module.sim" },
  },
}

-- Returns the declarations of a module's public commands and queries, and the names of its options.
-- The runner is not a module, but adds its commands to workflows and queues.
local PROBE = [[
local found = { commands = {}, queries = {}, options = module.options or {} }
for _, kind in ipairs { "commands", "queries" } do
  for name in pairs(module[kind]) do
    local declared = module.declare[name] or {}
    if declared.access ~= "internal" and (module == mounted or not mounted[kind][name]) then
      found[kind][name] = declared
    end
  end
end
return found]]
local LOAD = [[
local name, mounted = %q, { commands = {}, queries = {}, declare = {} }
require "moonclave.runner".mount(mounted)
local module = name == "runner" and mounted or require "moonclave.%s"
local options = name == "scheduler" and { commands = {} } or {}
if type(module) == "function" then module = module("m", options) end]]

---Returns the annotated classes of all modules by name.
---@return table<string, table>
local function read_classes()
  local classes = {}
  for _, path in ipairs(shell.lines(shell.must("find %s -name '*.lua'", FOLDER))) do
    for _, entry in ipairs(reference.entries(shell.read(path))) do
      if entry.class then classes[entry.name] = entry end
    end
  end
  return classes
end

---Returns the description of each field of a class, which may be nil.
---@param class table?
---@return table<string, string>
local function texts_of(class)
  local texts = {}
  for _, part in ipairs(class and class.parts or {}) do
    texts[part.name:match "[%w_]+"] = part.text
  end
  return texts
end

---Returns a heading, the text of a class, and the list of its fields.
---@param heading string
---@param class table
---@return string
local function show_class(heading, class)
  local lines = { "### " .. heading, "", class.text }
  for _, part in ipairs(class.parts) do
    assert(part.text ~= "", ("describe the field %s of %s"):format(part.name, class.name))
    table.insert(lines, ("- `%s: %s` - %s"):format(part.name, part.type, part.text))
  end
  return (table.concat(lines, "\n"):gsub("\n$", ""))
end

---Returns the item of a list for an argument.
---@param name string
---@param declared string|table
---@param text string?
---@return string
local function show_argument(name, declared, text)
  ---@type table
  local rule = type(declared) == "table" and declared or { type = declared }
  local kind, mark = rule.type:match "^(%l+)(%??)$"
  local notes = { rule.one_of and "`" .. table.concat(rule.one_of, "`, `") .. "`" }
  notes[#notes + 1] = rule.default and ("default `%s`"):format(rule.default)
  notes[#notes + 1] = rule.max and rule.max < 1 << 32 and "at most " .. rule.max or nil
  return ("- `%s%s: %s`%s%s"):format(
    name,
    rule.default and "?" or mark,
    kind,
    notes[1] and " (" .. table.concat(notes, "; ") .. ")" or "",
    text and " - " .. text or ""
  )
end

---Returns the comment above a module's function, and raises an error if there is none.
---@param module string
---@param kind "commands"|"queries"
---@param name string
---@return string
local function comment_of(module, kind, name)
  local source = shell.must("cd %s/%s && cat init.lua *.lua", FOLDER, module)
  -- If the function is not defined in the table of its kind, another file exports it.
  for _, owner in ipairs { "[%w.]*" .. kind, "M" } do
    local head, comment = ("^ *function %s%%.%s%%("):format(owner, name), {}
    for line in source:gmatch "(.-)\n" do
      if comment[1] and line:find(head) then return table.concat(comment, "\n") end
      local text = line:match "^ *%-%-+ ?(.*)"
      if text then
        table.insert(comment, text)
      else
        comment = {}
      end
    end
  end
  error(("write a comment above the function %s of %s"):format(name, module))
end

---Adds the options, commands and queries of a section's module to `blocks`.
---@param blocks string[]
---@param section table
---@param classes table<string, table>
local function add_module(blocks, section, classes)
  local module, options = section.module, classes[section.options]
  local found = fsm.value(PROBE, { before = LOAD:format(module, module) })
  for _, option in ipairs(found.options) do
    assert(texts_of(options)[option], ("describe the option %s of %s"):format(option, module))
  end
  blocks[#blocks + 1] = options and show_class("Options of moonclave." .. module, options)

  for _, kind in ipairs { "commands", "queries" } do
    for _, name in ipairs(collections.keys(found[kind])) do
      local declared, texts = found[kind][name], texts_of(classes[module .. "." .. name])
      local role = declared.access and (" for the role `%s`"):format(declared.access) or ""
      local title = (kind == "commands" and "Command" or "Query") .. role
      local items = {}
      for i, argument in ipairs(collections.keys(declared.arguments or {})) do
        items[i] = show_argument(argument, declared.arguments[argument], texts[argument])
      end
      table.insert(blocks, ("### %s.%s"):format(section.prefix or module, name))
      table.insert(blocks, title .. ". " .. comment_of(module, kind, name))
      blocks[#blocks + 1] = items[1] and table.concat(items, "\n")
    end
  end
end

---@return string
return function()
  local blocks, classes = { "# Module commands", INTRODUCTION }, read_classes()
  for _, section in ipairs(SECTIONS) do
    table.insert(blocks, "## " .. section.heading)
    if section.module then add_module(blocks, section, classes) end
    for _, class in ipairs(section) do
      table.insert(blocks, show_class(class[1], classes[class[2]]))
    end
  end
  return markdown.page(blocks)
end
