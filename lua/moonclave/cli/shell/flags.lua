-- Parses a command line by the command's table of flags: --name VALUE or --name=VALUE. Names may
-- have `_` for `-`. `--` ends the flags. Everything else is an argument. A flag that is repeated
-- with another value is an error, except that lists are joined: those whose `value` has a comma, as
-- "A,B,C". Two values of --addr are not joined, because they may belong to different clusters.
-- White space around the items of a list is ignored, and so is the CR that a script or an
-- environment file with CRLF leaves at the end of a value.
--
-- A flag is either a boolean, or takes a string as its value:
--   { "force", "what it does" }
--   { "timeout", "how long to wait (60)", value = "SECONDS" }
--
-- A flag may also have these fields:
--   min, max   the value is a whole number within these limits, of which `max` is optional;
--              SECONDS may also have a unit
--   one_of     the value is a word of this list
--   default    the value if the flag is not given
--   short      a letter: with "e", -e is the same flag
--   list       true if the flag may be repeated; its value is then a list
--   unstable   true if any release may change or remove the flag, which its help then says
--   hidden     true if the flag is private, so that the help does not show it
local collections = require "moonclave.base.collections"
local environment = require "moonclave.base.environment"
local fail = require "moonclave.base.errors".fail
local program = require "moonclave.program"
local trim = require "moonclave.base.format".trim

local M = {}

local NAME_MAX = 64
local UNIT_S = { s = 1, min = 60, h = 3600, d = 86400 }
-- The values that name a file or a folder. An empty name usually comes from an unset variable.
local PATHS = { APP = true, DIR = true, FILE = true, ["FILE|DIR"] = true }
-- The values that are stored as text, or compared with it. A path may have any bytes.
local TEXTS = { NAME = true, QUERY = true, TEXT = true, ZONE = true }

-- Every command that talks to nodes has these two flags (client/credentials.lua).
M.SECRET = { "secret-file", "the cluster's secret (MOONCLAVE_SECRET_FILE)", value = "FILE" }
M.CONFIG =
  { "config", "a node's config file: use its secret_file and its address", value = "FILE" }

-- Every command that sets settings has this flag.
M.EXPERIMENTAL =
  { "experimental", "allow experimental settings, which any release may change or remove" }

-- The flag of the commands that can read from a node without a leader.
M.CONSISTENCY = {
  "consistency",
  "linearizable: includes everything that was acknowledged before (the default); stale: what the "
    .. "node has, even without a leader",
  value = "WORD",
  one_of = { "linearizable", "stale" },
  default = "linearizable",
}

-- Returns the description of a flag for the help and the manual pages.
function M.describe(row) return (row.unstable and "[unstable] " or "") .. row[2] end

function M.usage(text, ...) fail("usage", text, ...) end

-- Raises a usage error unless `text` has the form HOST:PORT. `remark` is an optional end of
-- the message.
function M.check_address(text, remark)
  if not text:find "^[^/]+:%d+$" then
    M.usage("%s: an address is HOST:PORT, as in 127.0.0.1:5001%s", text, remark or "")
  end
end

local usage = M.usage

-- Returns the seconds of a duration such as "15min", or nil if the text is not one. The units are
-- those of the settings.
function M.seconds(text)
  local count, unit = text:match "^(%d%d?%d?%d?%d?%d?)(%l+)$"
  return UNIT_S[unit] and tonumber(count) * UNIT_S[unit]
end

local function dashed(name) return (name:gsub("_", "-")) end

-- Returns the flag's row, or nil if the command has no such flag.
local function find(command, name)
  for _, row in ipairs(command.flags or {}) do
    if dashed(row[1]) == dashed(name) then return row end
  end
end

M.find = find

local function is_setting(command, name)
  if not command.settings then return false end
  for _, row in ipairs(program.settings()) do
    if dashed(row.name) == dashed(name) then return true end
  end
end

local function unknown(name, command, flag)
  local names = collections.pluck(command.flags or {}, 1)
  collections.append(
    names,
    collections.pluck(command.settings and program.settings() or {}, "name")
  )
  local bare = flag:gsub("^%-+", "")
  local meant = program.nearest(bare:match "^[^=]*", names)
  if bare == flag then flag = "--" .. flag end
  if meant then
    usage("there is no flag %s: did you mean --%s?", flag:sub(1, NAME_MAX + 2), dashed(meant))
  end
  usage("there is no flag %s: see `%s help %s`", flag:sub(1, NAME_MAX + 2), arg[0], name)
end

local function is_list(row) return row.value ~= nil and row.value:find "," ~= nil end

-- Returns "setting" for the name of a setting, and for a flag what it takes: "boolean", "list" or
-- "value". Returns nil if the command has neither of that name.
function M.kind(command, name)
  local row = find(command, name)
  if not row then return is_setting(command, name) and "setting" or nil end
  return not row.value and "boolean" or is_list(row) and "list" or "value"
end

local function value_of(row, text)
  if not row.value then
    if text == nil or text == "true" then return true end
    if text == "false" then return false end
    usage("--%s=%s: must be true or false, or have no value", row[1], text)
  end

  if TEXTS[row.value] and row[1] ~= "grep" and not utf8.len(text) then
    usage("--%s is not UTF-8: set your terminal or your script to UTF-8", row[1])
  end
  if is_list(row) then return (text:gsub("[^,]+", trim)) end
  if text == "" and PATHS[row.value] then usage("--%s is empty: give a path", row[1]) end
  if collections.contains(row.one_of, text) then return text end
  if row.one_of then
    usage("--%s %s: must be %s", row[1], text:sub(1, 32), table.concat(row.one_of, " or "))
  end
  if not row.min then return text end

  local number = text:find "^%d+$" and math.tointeger(tonumber(text))
  if not number and row.value == "SECONDS" then
    number = M.seconds(text)
      or usage(
        "--%s %s: not a whole number of seconds, nor a duration such as 30s or 5min",
        row[1],
        text
      )
  end
  if not number then usage("--%s %s: not a whole number", row[1], text) end

  local max = row.max or math.maxinteger
  if number < row.min or number > max then
    usage("--%s %s: must be %d to %d", row[1], text, row.min, max)
  end
  return number
end

local function reject_repeated(flag)
  usage(
    "--%s is given twice, with different values: %s",
    dashed(flag),
    flag == "addr" and "separate the addresses of one cluster by commas"
      or "give one, or run the command once for each"
  )
end

-- Sets one flag in the options. `text` is its value, or nil if none was given. Settings go into
-- options.settings. Those that are set to "default" go into the set options.defaults, because a
-- default may depend on the node's memory.
function M.set(name, command, options, flag, text)
  local row, setting = find(command, flag), nil
  if not row then setting = is_setting(command, flag) end
  if not row and not setting then unknown(name, command, flag) end
  if text == nil and (setting or row.value) then
    usage("--%s needs a value: --%s %s", flag, flag, setting and "VALUE" or row.value)
  end
  if not row or row.value ~= "TEXT" then text = environment.without_cr(text) end

  if setting then
    local value, problem = program.setting(flag, text)
    if not value then usage("%s", problem) end
    local key = flag:gsub("-", "_")
    local earlier = options.defaults[key] and "default" or options.settings[key]
    if earlier and earlier ~= (text == "default" and text or value) then
      reject_repeated(flag)
    end
    options.settings[key], options.defaults[key] =
      text ~= "default" and value or nil, text == "default" or nil
    return
  end

  local key, value = row[1]:gsub("-", "_"), value_of(row, text)
  if row.list then
    options[key] = options[key] or {}
    table.insert(options[key], value)
  elseif options[key] and is_list(row) and key ~= "addr" then
    options[key] = options[key] .. "," .. value
  elseif options[key] ~= nil and options[key] ~= value then
    reject_repeated(flag)
  else
    options[key] = value
  end
end

-- Raises an error if `options` name an experimental setting, even to give it its default. `path`
-- is the config file from which the options were read, or nil for the command line.
function M.check_stable(options, path)
  for _, row in ipairs(program.settings()) do
    if row.experimental and (options.settings[row.name] or options.defaults[row.name]) then
      usage(
        "%s is an experimental setting, which any release may change or remove: to set it "
          .. "anyway, add %s",
        path and path .. ": " .. row.name or "--" .. dashed(row.name),
        path and "`experimental = true` to the file" or "--experimental"
      )
    end
  end
end

-- Raises an error if the settings (name -> value) are inconsistent with each other.
function M.check_settings(values)
  local valid, problem = program.check(values)
  if not valid then usage("%s", problem) end
end

local function short(command, letter)
  for _, row in ipairs(command.flags or {}) do
    if row.short == letter or (row[1] == "yes" and letter == "y") then return row end
  end
end

-- Returns the addresses in a config file's `peers`, separated by commas, or nil if there are none.
local function addresses_of(peers)
  local addresses = {}
  for i, peer in ipairs(type(peers) == "table" and peers or { peers }) do
    addresses[i] = tostring(peer):gsub("[^,=]*=", ""):gsub("[^,]+", trim)
  end
  return addresses[1] and table.concat(addresses, ",")
end

-- Takes the secret and the address from a node's config file, unless flags have given them.
local function read_config(options)
  local config, file = require "moonclave.cli.shell.config".read(options.config), {}
  for name, value in pairs(config) do
    file[dashed(tostring(name))] = environment.without_cr(tostring(value))
  end
  local address = file.advertise or file.addr
  if options.http then -- `bench --http` needs the node's HTTP address
    address = file.http
      or address and file["http-port"] and address:gsub("%d+$", "") .. file["http-port"]
  elseif not address then -- a file that all nodes share
    address = addresses_of(config.peers)
  end
  options.addr, options.secret_file =
    options.addr or address, options.secret_file or file["secret-file"]
end

-- If the REPL has started this command (../repl/shell.lua), sets the addresses of the REPL's
-- cluster, and its id as `expected_cluster`.
local function use_cluster_of_repl(options)
  options.addr = os.getenv "MOONCLAVE_REPL_ADDR"
  options.expected_cluster = options.addr
    and (os.getenv "MOONCLAVE_REPL_CLUSTER" or ""):match ".+"
  if options.addr and options.http then usage "--http needs --addr with the HTTP addresses" end
end

-- Raises an error if the options break the command's `excludes` or `requires`. It runs before the
-- defaults are filled in.
local function check_combinations(command, options)
  local positions = {}
  for i, argument in ipairs(command.arguments or {}) do
    positions[argument] = i
  end
  local function is_given(name) return options[positions[name] or name:gsub("-", "_")] end
  local function shown(name) return positions[name] and name or "--" .. name end

  for _, row in ipairs(command.flags or {}) do
    local flag = row[1]
    if is_given(flag) then
      for other in ((command.excludes or {})[flag] or ""):gmatch "%S+" do
        if is_given(other) then usage("%s cannot be used with --%s", shown(other), flag) end
      end
      local needed = (command.requires or {})[flag]
      if needed and not is_given(needed) then usage("--%s needs %s", flag, shown(needed)) end
    end
  end
end

-- Parses `words`, which is everything after the command's name. Returns the options: flags by name,
-- with `_` for `-`, and arguments by number.
function M.parse(name, command, words)
  local options, flags_ended =
    command.settings and { settings = {}, defaults = {} } or {}, false
  local at, count, arguments = 1, 0, command.arguments or {}
  local count_max = arguments[#arguments] and arguments[#arguments]:find "%.%.%.$" and math.huge
    or #arguments

  while at <= #words do
    local word = words[at]
    -- An SQL statement of several lines may begin with a comment.
    local is_statement = arguments[count + 1] == "STATEMENT" and word:find "\n"
    if not flags_ended and word == "--" then
      flags_ended = true
    elseif not flags_ended and not is_statement and word:find "^%-." then
      if not word:find "=" then word = trim(word) end
      local flag, value = word:match "^%-%-([^=]+)=?(.*)$"
      local row = word:find "^%-%a$" and short(command, word:sub(2)) or nil
      if row then
        flag = row[1]
      elseif not flag or #flag > NAME_MAX then
        unknown(name, command, word)
      end
      if row or not word:find("=", 1, true) then value = nil end

      row = find(command, flag)
      local takes = row and row.value
      if not row then takes = is_setting(command, flag) end
      if takes and value == nil and at < #words then
        at = at + 1
        value = words[at]
      end
      M.set(name, command, options, flag, value)
    elseif count < count_max then
      count = count + 1
      options[count] = word
    else
      usage('unexpected argument "%s": see `%s help %s`', word, arg[0], name)
    end
    at = at + 1
  end

  check_combinations(command, options)
  if options.config and find(command, "config") == M.CONFIG then read_config(options) end
  local connects = find(command, "secret-file") == M.SECRET and find(command, "addr")
  if connects and not options.addr then use_cluster_of_repl(options) end
  for _, row in ipairs(command.flags or {}) do
    local key = row[1]:gsub("-", "_")
    if options[key] == nil then options[key] = row.default end
  end

  for i = count + 1, command.needs or 0 do
    usage(
      "%s is missing: %s %s %s",
      arguments[i]:gsub("%.%.%.$", ""),
      arg[0],
      name,
      command.usage
    )
  end
  return options
end

return M
