-- Finds help for one of an app's commands or queries in its source: the comment above the function, and the fields of
-- its arguments that it uses. Nothing is run. Fields are missed if the function passes its arguments on as a whole.
local find, object = ...
local FIELDS_MAX, COMMENT_MAX = 32, 2048
local split = {} -- the lines of each text, by its size: as a key, the text would be hashed again for each function

local function lines_of(text)
  if not split[#text] or split[#text].text ~= text then
    local lines = { text = text }
    for line in (text .. "\n"):gmatch "(.-)\n" do lines[#lines + 1] = line end
    split[#text] = lines
  end
  return split[#text]
end

-- `text` is the file, and the function is in its lines `first` to `last`. `parameter` is the function's name for its
-- arguments, or nil.
local function read(text, first, last, parameter)
  local lines, comment, fields, seen, size = lines_of(text), {}, {}, {}, 0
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
  for name in pairs(declared) do names[#names + 1] = name end
  table.sort(names)
  return names
end

-- `names` is { commands = { NAME ... }, queries = { NAME ... } }. `types` has what the app declares, by NAME.
return function(names, types)
  local result = { about = object(), arguments = object(), types = types }
  for kind, list in pairs { command = "commands", query = "queries" } do
    local about, arguments = object(), object()
    for _, name in ipairs(names[list]) do
      local ok, comment, fields = pcall(function() return read(find(list, name)) end)
      about[name] = ok and comment or ""
      arguments[name] = types[name] and names_of(types[name]) or ok and fields or {}
    end
    result[list], result.about[kind], result.arguments[kind] = names[list], about, arguments
  end
  return result
end
