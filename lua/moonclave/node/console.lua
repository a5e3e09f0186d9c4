-- Evaluates one input of the REPL on a node, as a query in the app's sandbox
-- (src/replicated/fsm/features/console.c).
--
-- The request is { text, saved?, status?, members? }. The last two are the results of status() and
-- members(). A query leaves nothing behind on the node, so the REPL carries the globals from one
-- input to the next: `saved` maps the name of each global to a Lua statement that assigns it again.
--
-- The result is { count, values, nils, output, cut, saved }. `nils` says for each value whether it
-- is nil rather than null, `output` is the printed text, and `cut` is true if something was left
-- out. If the input fails because it reads an undefined global, the error has `unknown_name`.
-- luacheck: read globals copy count null
local request, root, path_of, ctx = ...

local OUTPUT_BYTES_MAX = 64 << 10
local RESULT_BYTES_MAX = 4 << 20
local STATE_KEYS_MAX, STATE_DEPTH_MAX = 10000, 8 -- how much of the state a result may have
local DEPTH_MAX = 120 -- of the input's own tables
local SAVED_BYTES_MAX = 256 << 10 -- of all globals together

if type(request) ~= "table" or type(request.text) ~= "string" then
  error('the params are [{"text": the Lua to run}]', 0)
end

-- ---- globals ----

local saved = request.saved or {}
local output, output_bytes, is_cut = {}, 0, false
local environment = {}
local values, is_known = {}, {} -- the globals that this input has assigned or restored
local restored = {} -- their values when they were restored
local unknown_names = {} -- by the messages of the errors that they have caused
local builtins = { state = root, ctx = ctx, _G = environment }

function builtins.status() return request.status end

function builtins.members() return request.members end

-- Describes a table of the state, as in "state.items.a (2 keys)".
function builtins.tostring(value)
  local path, name = path_of(value), "state"
  if not path then return tostring(value) end
  for i = #path, 1, -1 do
    local key = path[i]
    local is_name = type(key) == "string" and key:find "^[%a_][%w_]*$"
    name = name .. (is_name and "." .. key or ("[%q]"):format(key))
  end
  return ("%s (%d keys)"):format(name, count(value))
end

function builtins.print(...)
  local texts = table.pack(...)
  for i = 1, texts.n do
    texts[i] = builtins.tostring(texts[i])
  end
  local line = table.concat(texts, "\t") .. "\n"
  output_bytes = output_bytes + #line
  is_cut = is_cut or output_bytes > OUTPUT_BYTES_MAX
  if output_bytes <= OUTPUT_BYTES_MAX then output[#output + 1] = line end
end

function builtins.load(text, name, mode, own) return load(text, name, mode, own or environment) end

-- Runs the saved statement of a global. Its assignments to other globals are ignored, but a
-- function that it defines has the ordinary globals afterwards.
local function restore(name)
  local is_restoring = true
  local scope = setmetatable({}, {
    __index = environment,
    __newindex = function(_, key, value)
      if key == name or not is_restoring then environment[key] = value end
    end,
  })
  assert(load(saved[name], "=" .. name, "t", scope))(root)
  is_restoring, restored[name] = false, values[name]
end

setmetatable(environment, {
  __index = function(_, name)
    if saved[name] and not is_known[name] then restore(name) end
    if is_known[name] then return values[name] end
    local value = builtins[name] or _G[name]
    if value ~= nil then return value end
    local _, message = pcall(error, "there is no name " .. tostring(name), 3)
    unknown_names[message] = tostring(name)
    error(message, 0)
  end,
  __newindex = function(_, name, value)
    values[name], is_known[name] = value, true
  end,
})

-- ---- saving the globals ----

local TOO_LARGE = "the globals may have 256 KiB together"
local saved_bytes = 0

-- Returns an expression for a value. A table of the state is saved as its path, so the next input
-- sees its current contents. Raises the reason if the value cannot be saved.
local function source_of(value, depth)
  local path, parts = path_of(value), {}
  saved_bytes = saved_bytes + (type(value) == "string" and #value or 0) + 4
  if saved_bytes > SAVED_BYTES_MAX then error(TOO_LARGE, 0) end

  if path then
    for i = #path, 1, -1 do
      parts[#parts + 1] = ("[%s]"):format(source_of(path[i]))
    end
    return "(...)" .. table.concat(parts)
  elseif type(value) == "table" then
    if getmetatable(value) or depth > DEPTH_MAX then
      error("it has a metatable, or is within itself", 0)
    end
    for key, item in pairs(value) do
      parts[#parts + 1] = ("[%s]=%s"):format(source_of(key), source_of(item, depth + 1))
    end
    return "{" .. table.concat(parts, ",") .. "}"
  elseif type(value) == "function" then
    error("a function is kept only if an input consists of its definition", 0)
  end

  return value == null and "null" or value ~= value and "0/0" or ("%q"):format(value)
end

local function statement_for(name, value)
  local defined = request.text:match "^%s*function%s+([%w_]+)%s*%("
    or request.text:match "^%s*([%w_]+)%s*=%s*function%f[%W]"
  if type(value) == "function" and name == defined then return request.text end
  if type(value) == "function" and value == restored[name] then return saved[name] end
  local before = saved_bytes
  local is_saved, source = pcall(source_of, value, 1)
  if is_saved and before + #source > SAVED_BYTES_MAX then
    is_saved, source = false, TOO_LARGE
  end
  saved_bytes = before + #source
  if is_saved then return ("_ENV[%q]=%s"):format(name, source) end
  return ("error(%q, 0)"):format(("%s was not kept after its input: %s"):format(name, source))
end

local function save_globals()
  for name, statement in pairs(saved) do
    if not is_known[name] then saved_bytes = saved_bytes + #statement end
  end
  for name in pairs(is_known) do
    if type(name) == "string" then saved[name] = statement_for(name, values[name]) end
  end
end

-- ---- the result ----

local result_bytes, state_keys, is_open = 0, 0, {}

-- Returns the value as plain data within the limits. Anything else is replaced by its text.
local function plain(value, depth)
  local kind = type(value)
  result_bytes = result_bytes + (kind == "string" and #value or 0) + 1
  if kind == "function" then
    is_cut = is_cut or depth > 1
    return kind
  end
  if kind == "string" and result_bytes > RESULT_BYTES_MAX or is_open[value] then
    is_cut = true
    return "..."
  end
  if kind ~= "table" then return value end

  local is_state = path_of(value) ~= nil
  if not is_state and getmetatable(value) then
    local text = tostring(value)
    if text ~= "table" and not text:find ": 0x%x+$" then return text end
  end

  -- The copy stays a list or an object.
  if is_state and count(value) == 0 then return copy(value) end

  local result = {}
  is_open[value] = true
  for key, item in pairs(value) do
    local is_full = is_state and (state_keys >= STATE_KEYS_MAX or depth > STATE_DEPTH_MAX)
    if is_full or depth > DEPTH_MAX or result_bytes > RESULT_BYTES_MAX then
      is_cut = true
      break
    end

    if is_state then state_keys = state_keys + 1 end
    if type(key) ~= "string" and math.type(key) ~= "integer" then key = tostring(key) end
    result_bytes = result_bytes + #tostring(key)
    result[key] = plain(item, depth + 1)
  end
  is_open[value] = nil
  return result
end

local chunk, problem = load("return " .. request.text, "=input", "t", environment)
if not chunk then
  chunk, problem = load(request.text, "=input", "t", environment)
end
if not chunk then error(problem, 0) end
local results = table.pack(pcall(chunk))
if not results[1] then
  local err = results[2]
  if unknown_names[err] then
    error { code = "command_failed", message = err, unknown_name = unknown_names[err] }
  end
  error(tostring(type(err) == "table" and err.message or err), 0)
end
local reply = { count = results.n - 1, values = {}, nils = {}, saved = saved }
for i = 1, reply.count do
  local value = results[i + 1]
  reply.nils[i], reply.values[i] = value == nil, value == nil and null or plain(value, 1)
end
save_globals()
reply.output, reply.cut = table.concat(output), is_cut
return reply
