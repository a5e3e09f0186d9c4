-- Finds the globals that handlers set, and those that they read although nothing sets them.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

-- The functions of api.lua that may set globals (worker/globals.lua).
local HOOKS = { start = true, stop = true, on_event = true }
-- The globals that a worker has before it loads api.lua.
-- stylua: ignore
local API_GLOBALS = collections.set {
  "_ENV", "_G", "_VERSION", "assert", "collectgarbage", "coroutine", "debug", "dofile", "error",
  "getmetatable", "io", "ipairs", "key", "load", "loadfile", "log", "math", "moonclave", "next",
  "null", "os", "package", "pairs", "pcall", "print", "rawequal", "rawget", "rawlen", "rawset",
  "require", "select", "setmetatable", "sleep", "string", "table", "tonumber", "tostring", "type",
  "unkey", "utf8", "warn", "xpcall",
}
local SHARED = "%s is a global, which all requests share: declare it `local`, or list it in "
  .. "api.globals"
local MISSING = "there is no variable %s here: correct the name, or `require` its module"

---@param app check.app
---@param report check.report
return function(app, report)
  local program, listed, assigned, hooks = app.program, {}, {}, {}
  for _, item in ipairs(program:values_under(program.api, "globals")) do
    listed[program:constant(item) or ""] = true
  end
  for _, node in ipairs(program.api.nodes) do
    if HOOKS[node.field] then hooks[program:resolve(node)] = true end
    local name = node.key and node.base.name == "_G" and node.key or tree.global_of(node)
    if name and node.new_value then assigned[name] = true end
  end

  for _, node in ipairs(program.api.nodes) do
    local name = not (program.fsm.has[node.path] or listed[node.name]) and tree.global_of(node)
    if name and node.new_value then
      if not program:only_loads(node.within, collections.merge({}, hooks)) then
        report(node, "global", SHARED:format(name))
      end
    elseif name and node.within.parent and not (API_GLOBALS[name] or assigned[name]) then
      -- A rock may set a global, so this is only a note.
      local is_tested = node.parent.operator == "or" and node.parent.left == node
      if not is_tested then
        report(node, "not there", MISSING:format(name), { unknown = name, note = true })
      end
    end
  end
end
