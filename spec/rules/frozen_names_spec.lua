-- A deployed app has its own copy of the shipped modules (lua/moonclave/modules), and later
-- programs must still run that copy. These lists pin the names that the copies take from the
-- program, including private ones. A name stays here even when the current modules no longer use
-- it.
local bundles = require "moonclave.fsmcore"
local fsm = require "support.units.fsm"
local shell = require "support.shell"

local NAMES = [[
assert at copy count ctx ctx.after ctx.at ctx.caller ctx.caller.role ctx.cancel ctx.downtime
ctx.epoch ctx.every ctx.exceed_limit ctx.index ctx.is_rollback
ctx.new_id ctx.sql ctx.sql.delete ctx.sql.get ctx.sql.insert
ctx.sql.put ctx.sql.range ctx.sql.update ctx.term ctx.time
dates dates.date dates.time debug.getinfo debug.traceback error
expire expires ipairs json json.decode json.encode key load log math.abs math.ceil math.huge
math.max math.maxinteger math.min math.mininteger math.random math.tointeger math.type moonclave
moonclave._app_hash moonclave._hash
moonclave.array moonclave._as_app moonclave._limited moonclave.object moonclave.on_rollback
moonclave._pure moonclave._deferrable moonclave._report_bug moonclave._savepoint moonclave._stop
moonclave._stoppable moonclave.try moonclave._with_fresh_libraries next null os.date os.time
pairs pcall range rawset require select setmetatable sha256 sha256.digest sha256.hex string
string.byte string.find string.format string.gmatch string.gsub string.lower string.match
string.pack string.sub string.unpack table table.concat table.insert table.remove table.sort
table.unpack tonumber tostring type unkey utf8.len utf8.offset
]]
-- These fields of ctx are nil in an ordinary command, so they are looked up in the annotations.
local OPTIONAL_FIELDS = { "due", "timer", "user" }
local LIBRARIES = [[
moonclave.cluster moonclave.dates moonclave.json moonclave.sha256 moonclave.worker.attempts
moonclave.worker.classify_error
]]
-- The private functions that the worker halves call, and the results of classify_error.
local OF_ATTEMPTS = "begin_action define hold log now_ms report_error spawn start"
local OF_ATTEMPT = "cannot_start stop"
local ERROR_CLASSES = "bad_call failed_call not_executed other outage rejection"

local REMOVED = "the program no longer has %s, which the modules in deployed apps use. Those apps "
  .. "would fail after an upgrade: keep the old name working, even if you add a new one"
local UNPINNED = "the shipped modules use %s, which every later program would have to keep: avoid "
  .. "that, or add it to spec/rules/frozen_names_spec.lua"

local function set_of(text, pattern, set, prefix)
  set = set or {}
  for name in text:gmatch(pattern) do
    set[(prefix or "") .. name] = true
  end
  return set
end

local function assert_subset(part, whole, message)
  local missing = {}
  for name in pairs(part) do
    if not whole[name] then missing[#missing + 1] = name end
  end
  table.sort(missing)
  assert(not missing[1], message:format(table.concat(missing, ", ")))
end

-- Returns those of a set of dotted names that a command can use.
local function existing(names)
  return fsm.value(
    [[
    local roots = { ctx = ctx, json = require "moonclave.json", sha256 = require "moonclave.sha256" }
    roots.dates = require "moonclave.dates"
    local function find(name)
      local value = roots[name:match "^[^.]+"] and roots or _G
      for field in name:gmatch "[^.]+" do value = value[field] end
      return value
    end
    local found = {}
    for name in pairs(command) do
      local fine, value = pcall(find, name)
      if fine and value ~= nil then found[name] = true end
    end
    return found]],
    { arguments = names }
  )
end

-- Returns the code of all deployed files without comments, and the set of their module names.
local function deployed()
  local source, texts, names = "", {}, {}
  for name in pairs(bundles.public_names()) do
    source = source .. ("require %q\n"):format(name)
  end
  for path, text in pairs((bundles.files(bundles.bundle { ["fsm.lua"] = source }))) do
    local stem = path:match "/(moonclave/.*)%.lua$"
    if stem then
      names[stem:gsub("/init$", ""):gsub("/", ".")] = true
      if stem ~= "moonclave/timezones/data" then
        texts[#texts + 1] = ("\n" .. text):gsub("%s%-%-[^\n]*", "")
      end
    end
  end
  return table.concat(texts), names
end

describe("the names that deployed modules use", function()
  local pinned = set_of(NAMES, "%S+")
  local code, own = deployed()

  it("exist in the sandbox", function()
    assert_subset(pinned, existing(pinned), REMOVED)
    local annotations = shell.read "lua/moonclave/kit/meta/fsm.lua"
    local context = annotations:match "@class moonclave%.context.-\n\n"
    for _, field in ipairs(OPTIONAL_FIELDS) do
      assert(context:find("@field " .. field .. "%W"), REMOVED:format("ctx." .. field))
    end
  end)

  it("of the worker's attempts exist, and are all pinned", function()
    local source = shell.read "lua/moonclave/worker/attempts.lua"
    local defined = set_of(source, "\nM%.([%w_]+) =", set_of(source, "\nfunction M%.([%w_]+)"))
    assert_subset(set_of(OF_ATTEMPTS, "%S+"), defined, REMOVED)
    assert_subset(set_of(OF_ATTEMPT, "%S+"), set_of(source, "Attempt:([%w_]+)%("), REMOVED)
    assert_subset(set_of(code, "%sattempts%.([%w_]+)"), set_of(OF_ATTEMPTS, "%S+"), UNPINNED)
    assert_subset(set_of(code, "attempt:([%w_]+)"), set_of(OF_ATTEMPT, "%S+"), UNPINNED)
  end)

  it("for the classes of errors are those that classify_error returns", function()
    local classify_error, classes = require "moonclave.worker.classify_error", {}
    for _, error_code in ipairs { "timeout", "not_leader", "bad_request", "command_failed" } do
      for _, name in ipairs { "moonclave.error", "moonclave.rejection", "own" } do
        classes[classify_error(setmetatable({ code = error_code }, { __name = name }))] = true
      end
    end
    assert.same(set_of(ERROR_CLASSES, "%S+"), classes)
  end)

  -- Any word that also is a name in the sandbox counts as a use of it.
  it("are all pinned", function()
    local words = set_of(code, "%f[%w_.:][%a_][%w_.]*%f[^%w_]")
    set_of(code, "%.(ctx%.[%w_.]*[%w_])", words)
    set_of(code, ":([%a_]+)", words, "string.")
    assert_subset(existing(words), pinned, UNPINNED)
  end)

  it("include only the pinned Lua modules of the program", function()
    local required = set_of(code, 'require[ (]"([%w_.]+)"')
    for name in pairs(own) do
      required[name] = nil
    end
    assert_subset(required, set_of(LIBRARIES, "%S+"), UNPINNED)
  end)
end)
