-- Adapts Lua for the console (src/script/console), which runs this in each new Lua state.
-- luacheck: globals dofile loadfile collectgarbage warn os load print next type status members null
-- luacheck: read globals count
local write, report, null_value, handle, name_of, next_in = ...
local error, select, tostring, load_any, next_plain, type_plain =
  error, select, tostring, load, next, type
local count_keys, getmetatable = count, getmetatable

dofile, loadfile, collectgarbage, warn = nil, nil, nil, nil
os = { time = os.time, clock = os.clock, date = os.date, difftime = os.difftime }

null = null_value

function status() return report "status" end

function members() return report "members" end

-- Only text is accepted, because invented bytecode could crash the node.
function load(text, name, _, ...) return load_any(text, name or "=load", "t", ...) end

function print(...)
  local values = { ... }
  for i = 1, select("#", ...) do
    if not write((i > 1 and "\t" or "") .. tostring(values[i])) then return end
  end
  write "\n"
end

-- Reading a global that was never assigned is an error.
local assigned, rawset = {}, rawset
setmetatable(_G, {
  __index = function(_, name)
    if type_plain(name) == "string" and not assigned[name] then
      error("there is no name " .. name, 2)
    end
  end,
  __newindex = function(globals, name, value)
    assigned[name] = true
    rawset(globals, name, value)
  end,
})

-- ---- handles to the tables of the state: this is their metatable ----

handle.__metatable = "state"

local function is_handle(value)
  return type_plain(value) == "userdata" and getmetatable(value) == "state"
end

function handle:__newindex()
  error(
    name_of(self) .. " cannot be written here: only commands of the app change the state",
    2
  )
end

function handle:__tostring() return name_of(self) .. " (" .. count_keys(self) .. " keys)" end

function handle:__pairs() return next_in, self, nil end

function next(t, key) return (is_handle(t) and next_in or next_plain)(t, key) end

function type(...) return is_handle((...)) and "table" or type_plain(...) end
