-- Extracts help for an app's commands and queries from its source: the comment above each function,
-- and the fields of its arguments that the function uses. No code of the app runs. Fields are
-- missed if a function passes its arguments on as a whole.
--
-- `find(list, name)` returns a function's path, its first and last line, and the name of its
-- parameter. `files` maps paths to source text, and is nil if the node has no app yet.
local find, object, files = ...
files = files or {}
local FIELDS_MAX, COMMENT_MAX, LINE_MAX = 32, 2048, 200
local ROCKS = "lua_modules/share/lua/5.4/"
-- Caches the lines of each text. The key is the text's size, because the text itself would be
-- hashed again for each function.
local split = {}

local function lines_of(text)
  if not split[#text] or split[#text].text ~= text then
    local lines = { text = text }
    for line in (text .. "\n"):gmatch "(.-)\n" do
      lines[#lines + 1] = line
    end
    split[#text] = lines
  end
  return split[#text]
end

-- Returns the comment and the argument fields of the function in the lines `first` to `last` of a
-- file. `parameter` is the name of the function's arguments table, or nil.
local function read(path, first, last, parameter)
  local lines, comment, fields, seen, size = lines_of(files[path]), {}, {}, {}, 0
  last = math.min(last, #lines) -- the text may be of another version than the function
  for number = math.min(first - 1, last), 1, -1 do
    local words = lines[number]:match "^[ \t]*%-%-+ ?(.*)$"
    size = size + #lines[number] + 1
    if not words or size > COMMENT_MAX then break end
    table.insert(comment, 1, words)
  end
  local body = parameter and table.concat(lines, "\n", first, last) or ""
  for field in body:gmatch("%f[%w_.:]" .. (parameter or "") .. "%.([%a_][%w_]*)") do
    if not seen[field] and #fields < FIELDS_MAX then fields[#fields + 1] = field end
    seen[field] = true
  end
  return table.concat(comment, "\n"), fields
end

-- Returns the arguments that the app declares, in order.
local function names_of(declared)
  local names = {}
  for name in pairs(declared) do
    names[#names + 1] = name
  end
  table.sort(names)
  return names
end

-- Returns the parameters of a SELECT that callers supply, in order. Skips quoted text and comments.
local function parameters_of(sql)
  local ENDS = { ["'"] = "'", ['"'] = '"', ["--"] = "\n", ["/*"] = "*/" }
  local fields, seen, at = {}, { user = true }, 1
  while at <= #sql do
    local start, field =
      ENDS[sql:sub(at, at)] and sql:sub(at, at) or sql:sub(at, at + 1),
      sql:match("^:([%w_]+)", at)
    if field and not seen[field] then
      fields[#fields + 1], seen[field] = field, true
    end
    at = (ENDS[start] and (select(2, sql:find(ENDS[start], at + #start, true)) or #sql) or at)
      + 1
  end
  return fields
end

-- Adds a module's source to `found` under its path, and recursively the files that the module
-- requires by a literal name.
local function add_required(name, found)
  for _, form in ipairs { "%s.lua", "%s/init.lua", ROCKS .. "%s.lua", ROCKS .. "%s/init.lua" } do
    local path = form:format((name:gsub("%.", "/")))
    if files[path] and not found[path] and not path:find "/moonclave/" then
      found[path] = files[path]
      for other in files[path]:gmatch "require[%s(]*[\"']([%w_./-]+)" do
        add_required(other, found)
      end
    end
  end
  return found
end

-- Returns the source lines at which a workflow can wait, indexed by "FILE:LINE". No other source is
-- disclosed, and no line of a file that only api.lua uses.
local function waiting_lines()
  local WAITS, found =
    { call = true, child = true, map = true, sleep = true, wait = true }, object()
  for path, text in pairs(add_required("fsm", {})) do
    for number, line in ipairs(lines_of(text)) do
      for method in line:gmatch ":([%w_]+)" do
        if WAITS[method] and utf8.len(line) then
          local code = line:match "%S.*":match ".*%S"
          found[path .. ":" .. number] = code:sub(1, (utf8.offset(code, LINE_MAX + 1) or 0) - 1)
        end
      end
    end
  end
  return found
end

-- Adds these fields to `result`, from the declarations of the app's modules:
--   modules        the version of each module, by name
--   kinds          the kind of each module that declares one, by name
--   waiting_lines  the lines at which workflows can wait; nil if the app has no workflows
local function add_modules(result, list)
  result.modules, result.kinds = {}, object()
  for _, module in ipairs(list) do
    result.modules[module.name], result.kinds[module.name] = module.version, module.kind
    if module.kind == "workflows" then
      result.waiting_lines = result.waiting_lines or waiting_lines()
    end
  end
end

-- Returns the help for all commands and queries. The help for a SELECT is its statement.
--   names  { commands = { NAME ... }, queries = { NAME ... } }
--   declare  the result of fsm_declarations
--   sql    the result of fsm_sql, or nil
--   api    the report of worker/load.lua. Names that it closes to all clients are omitted. If it is
--          nil although the app has an API, the result has `roles_unknown`.
--   version  the version of the app
--   watches  the result of node/dependencies.lua, or nil
return function(names, declare, sql, api, version, watches)
  if sql then sql.dependencies = next(watches or {}) and watches end
  local rules = api and api.rules or {}
  local result = {
    about = object(),
    access = { commands = object(), queries = object(), routes = object() },
    arguments = object(),
    token_header = api and api.token_header,
    declare = declare,
    route_types = object(),
    sql = sql,
    version = version,
  }

  if names.modules then add_modules(result, names.modules.list) end
  local has_api = files["api.lua"] or names.modules or names.access
  if has_api and not api then result.roles_unknown = true end

  for pattern, rule in pairs(rules.routes or {}) do
    if rule ~= "internal" then
      result.access.routes[pattern] = rule
      result.route_types[pattern] = (api.route_types or {})[pattern]
    end
  end

  for kind, list in pairs { command = "commands", query = "queries" } do
    local open, about, arguments = {}, object(), object()
    for _, name in ipairs(names[list]) do
      local rule = (rules[list] or {})[name]
        or (names.access or {})[name] == "internal" and "internal"
        or kind == "command" and "write"
        or "read"
      if rule == "internal" then
        declare[name] = nil
      else
        open[#open + 1], result.access[list][name] = name, rule
      end
    end

    for _, name in ipairs(open) do
      local ok, comment, fields = pcall(function() return read(find(list, name)) end)
      if sql and sql.queries[name] then
        ok, comment, fields = true, sql.queries[name], parameters_of(sql.queries[name])
      end
      about[name] = ok and comment or ""
      local declared = (declare[name] or {}).arguments
      arguments[name] = declared and names_of(declared) or ok and fields or {}
    end
    result[list], result.about[kind], result.arguments[kind] = open, about, arguments
  end
  return result
end
