-- Runs the code of a one-off transaction in the app's sandbox, and reports its effects.
-- src/script/fsm/features/exec.c provides `host`, and guide/reference/http.md describes the request
-- and the result.
-- luacheck: read globals copy moonclave
local request, state, ctx, host, is_dry_run = ...

local SHOWN_MAX = 10 -- differences in the state, and in each SQL table
local SHOWN_BYTES_MAX, SHOWN_KEYS_MAX = 200, 20 -- of one value in a difference
local SAME_BYTES_MAX, CONTEXT_BYTES = 60, 20 -- before the first difference between two strings
-- The parts of the system root (system_root.c) that a report counts, and its names for them. Lua
-- replaces a constant that has its own statement while it compiles, so these cost no steps.
local PART_TIMERS <const> = 2
local PART_EXPIRIES <const> = 3
local PART_FAILURES <const> = 9
local PART_DORMANT <const> = 10
local SYSTEM_PARTS = {
  [PART_TIMERS] = "timers",
  [PART_EXPIRIES] = "expiries",
  [PART_FAILURES] = "timers",
  [PART_DORMANT] = "timers",
}
-- This has no newline, so that the lines of the code keep their numbers. The to-be-closed variable
-- prevents tail calls, after which an error could not name the line.
local LOCALS = "local state, ctx, command, query, cursor, print = ...; local _exec <close>; "

local FIELDS = {
  code = "string",
  cursor = "any",
  dry_run = "boolean",
  epoch = "integer",
  max_keys = "integer",
  max_rows = "integer",
  reason = "string",
}

local function reject(code, format, ...) error { code = code, message = format:format(...) } end

local function check_request()
  -- The server checks the role too. This also stops calls that the app makes by name.
  if ctx.caller.role ~= "admin" then
    reject("forbidden", "a transaction needs the role admin")
  end
  if type(request) ~= "table" or not request.code then
    reject("bad_request", "the argument `code` is missing")
  end
  for name, value in pairs(request) do
    local wanted = FIELDS[name]
    if not wanted then reject("bad_request", "a transaction has no argument `%s`", name) end
    if wanted ~= "any" and (math.type(value) or type(value)) ~= wanted then
      reject("bad_request", "the argument `%s` must have the type %s", name, wanted)
    end
  end
end

-- ---- the locals of the code ----

-- A command may reject by returning nil and the error.
local function result_of(body, ...)
  local result, err = body(...)
  if not result and err ~= nil then error(err, 0) end
  return result
end

-- An error may refer to values of the state, which are about to be rolled back.
local function detach(err) return type(err) == "table" and copy(err) or err end

-- A rejection is raised, so that a repair cannot overlook it and continue.
local function call(kind, name, arguments)
  local body = host.find(kind == "query", name)
  if not body then reject("no_such_command", "the app has no %s '%s' in Lua", kind, name) end
  local root, checked = host.prepare(kind == "query", name, arguments)
  if not root then reject("bad_request", "%s", checked) end
  local protect = kind == "query" and host.read_only or moonclave.savepoint
  local is_done, result = protect(result_of, detach, body, root, checked, ctx)
  if not is_done then error(result, 0) end
  return result
end

-- Returns `command` or `query`, for calls such as command.jobs.push { ... }.
local function calls_of(kind, name)
  return setmetatable({}, {
    __index = function(_, part) return calls_of(kind, name and name .. "." .. part or part) end,
    __call = function(_, ...)
      if name then return call(kind, name, ...) end
      return call(kind, ...)
    end,
  })
end

-- ---- differences ----

-- Reduces the size of a proper prefix so that it does not end within a UTF-8 character.
local function whole_characters(text, bytes)
  for size = bytes, bytes - 3, -1 do
    if text:byte(size + 1) & 0xc0 ~= 0x80 then return size end
  end
  return bytes
end

local function cut(text, bytes_max)
  if #text <= bytes_max then return text end
  return text:sub(1, whole_characters(text, bytes_max)) .. " ..."
end

local function new_effects() return { added = 0, removed = 0, changed = 0 } end

local function total_of(effects) return effects.added + effects.removed + effects.changed end

local function change_of(old, new)
  return old == nil and "added" or new == nil and "removed" or "changed"
end

-- Counts the values in a table at any depth. An empty table counts as one.
local function count_values(value)
  if type(value) ~= "table" then return 1 end
  local total = 0
  for _, inner in pairs(value) do
    total = total + count_values(inner)
  end
  return math.max(total, 1)
end

-- Returns a value of bounded size, or nil for a table that is too deep for that.
local function shorten(value, depth)
  if type(value) == "string" then return cut(value, SHOWN_BYTES_MAX) end
  if type(value) ~= "table" then return value end
  if depth == 0 then return nil end
  local short = {}
  for key, inner in pairs(value) do
    key, inner = shorten(key), shorten(inner, depth - 1)
    if inner == nil then return nil end
    short[key] = inner
  end
  return short
end

local function show_value(difference, side, value)
  local values = count_values(value)
  if values <= SHOWN_KEYS_MAX then difference[side] = shorten(value, 3) end
  if value ~= nil and difference[side] == nil then difference[side .. "_keys"] = values end
end

-- Leaves out a long common prefix of two strings, which would look equal once they are cut.
local function from_first_difference(old, new)
  local same, limit = 0, math.min(#old, #new)
  while same < limit do
    local middle = (same + limit + 1) // 2
    if old:sub(same + 1, middle) == new:sub(same + 1, middle) then
      same = middle
    else
      limit = middle - 1
    end
  end
  if same <= SAME_BYTES_MAX then return old, new end
  local first = whole_characters(old, same - CONTEXT_BYTES) + 1
  return "... " .. old:sub(first), "... " .. new:sub(first)
end

-- Only a dry run has a list of differences. The reply of a real run is kept for retries, and must
-- not preserve the values that the transaction has erased.
local function show(effects, change, path, old, new, becomes)
  if not effects.first then return end
  effects.more = #effects.first == SHOWN_MAX
  if effects.more then return end
  local difference = { change = change, path = shorten(path, 1), becomes = becomes }
  if type(old) == "string" and type(new) == "string" then
    old, new = from_first_difference(old, new)
  end
  show_value(difference, "before", old)
  show_value(difference, "after", new)
  table.insert(effects.first, difference)
end

-- A decoded table has a tag unless its keys reveal its type.
local function json_type(value)
  local tag = host.tag_of(value)
  if tag then return tag end
  if value[1] == nil then return "object" end
  for key in pairs(value) do
    if type(key) == "string" then return "object" end
  end
  return "array"
end

local function is_same(old, new)
  if old ~= new then return old ~= old and new ~= new end
  return math.type(old) == math.type(new) and (old ~= 0 or 1 / old == 1 / new)
end

-- Calls visit(old, new) for each difference between two values, while `path` has its keys. For a
-- table that changes its JSON type, it also calls visit(nil, nil, the new type).
local function each_difference(path, old, new, visit)
  if type(old) ~= "table" or type(new) ~= "table" then
    if not is_same(old, new) then visit(old, new) end
    return
  end
  local was, becomes = json_type(old), json_type(new)
  if was ~= becomes then visit(nil, nil, becomes) end
  local depth = #path + 1
  for key, value in pairs(old) do
    path[depth] = key
    each_difference(path, value, new[key], visit)
  end
  for key, value in pairs(new) do
    path[depth] = key
    if old[key] == nil then visit(nil, value) end
  end
  path[depth] = nil
end

-- ---- the report ----

-- The last key of a path whose value says whether the table before it is an array.
local ARRAY_MARK = true
local TAGS = { array = { __jsontype = "array" }, object = { __jsontype = "object" } }

-- If `path` extends that of `outer`, gives outer.old the earlier value `old`, and returns true.
local function restore_within(outer, path, old)
  for i, key in ipairs(outer.path) do
    if path[i] ~= key then return false end
  end
  local parent = outer.old
  for i = #outer.path + 1, #path - 1 do
    parent = parent[path[i]]
  end
  local key = path[#path]
  setmetatable(parent, TAGS[key == ARRAY_MARK and "array" or json_type(parent)])
  if key ~= ARRAY_MARK then parent[key] = old end
  return true
end

-- Adds `keys`, `timers` and `expiries` to the report, and returns their sum.
local function add_keys(report)
  report.keys, report.timers, report.expiries = new_effects(), new_effects(), new_effects()
  report.keys.first = is_dry_run and moonclave.array {} or nil
  local writes = {}
  host.each_written_key(function(is_in_app, path, old, new)
    local name, last =
      is_in_app and "keys" or path[2] and SYSTEM_PARTS[path[1]], writes[#writes]
    if not name or last and last.name == name and restore_within(last, path, old) then
      return
    end
    writes[#writes + 1] = { name = name, path = path, old = old, new = new }
  end)
  for _, write in ipairs(writes) do
    local effects = report[write.name]
    if write.path[#write.path] == ARRAY_MARK then -- Two empty tables differ only in their type.
      table.remove(write.path)
      write.old, write.new = moonclave.array {}, write.new and moonclave.array {} or {}
    end
    each_difference(write.path, write.old, write.new, function(old, new, becomes)
      local change = becomes and "changed" or change_of(old, new)
      effects[change] = effects[change] + math.max(count_values(old), count_values(new))
      show(effects, change, write.path, old, new, becomes)
    end)
  end
  return total_of(report.keys) + total_of(report.timers) + total_of(report.expiries)
end

-- Adds `rows` to the report, and returns their number. A row that gets the same values again counts
-- as changed, because feeds and keep_ms see that write.
local function add_rows(report)
  local total = 0
  report.rows = moonclave.object {}
  host.each_written_row(function(path, old, new)
    if not old and not new then return end
    local effects, change = report.rows[path[1]], change_of(old, new)
    if not effects then
      effects = new_effects()
      report.rows[path[1]], effects.first = effects, is_dry_run and moonclave.array {} or nil
    end
    effects[change], total = effects[change] + 1, total + 1
    if effects.first and not effects.more then
      each_difference(path, old, new, function(...) show(effects, change, path, ...) end)
    end
  end)
  return total
end

local function check_total(what, total, max)
  if not max or total <= max then return end
  local text =
    "the number of changed %s would be %d, but at most %d may change: nothing was changed"
  reject("too_many_changes", text, what, total, max)
end

-- Returns a text that changes if a module loses its table or its version (../modules/app.lua).
local function outline_of_modules()
  local parts = {}
  for name, version in pairs(type(state._modules) == "table" and state._modules or {}) do
    parts[#parts + 1] = ("%q %s %s"):format(name, tostring(version), type(state[name]))
  end
  return table.concat(parts)
end

check_request()
if request.epoch and request.epoch ~= ctx.epoch then
  reject(
    "data_replaced",
    "a restore or an import has come after the preview: nothing was changed"
  )
end
local modules = outline_of_modules()
local code, problem = load(LOCALS .. request.code, "@exec")
if not code then reject("bad_request", "%s", problem) end
local result =
  result_of(code, state, ctx, calls_of "command", calls_of "query", request.cursor, host.print)
local report = { applied = not is_dry_run }
report.result, report.output = host.begin_report(result)
report.published = host.count_published()
report.index, report.epoch = ctx.index - ctx.epoch, ctx.epoch
if outline_of_modules() ~= modules then
  reject(
    "bad_request",
    "a transaction cannot remove a module or change its version: use a deploy"
  )
end
report.total_rows, report.total_keys = add_rows(report), add_keys(report)
check_total("rows", report.total_rows, request.max_rows)
check_total("keys", report.total_keys, request.max_keys)
return report
