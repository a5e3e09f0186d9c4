local channel = require "moonclave.channel"
local flags = require "moonclave.cli.shell.flags"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"

local COLUMNS = { "name", "value", "default", "limits", "from", "" }
local EXPERIMENTAL =
  "experimental: needs --experimental, and any release may change or remove it"
local SOURCES = {
  default = "the default",
  file = "from its config file",
  flag = "from its command line",
  cluster = "set when the cluster was created",
  changed = "changed while running, until it is restarted",
}

-- Formats a setting's value in its largest exact unit, or as a plain number if this program does
-- not know the setting.
local function shown(name, value)
  return value and (program.format(name, value) or tostring(value))
end

-- ---- the table ----

local function row_of(name, setting)
  return {
    setting.experimental and name .. "*" or name,
    shown(name, setting.value),
    shown(name, setting.default),
    shown(name, setting.min) .. ".." .. shown(name, setting.max),
    setting.index and "index " .. setting.index or setting.source,
    setting.restart and "restart" or "",
  }
end

local function aligned(rows)
  local widths, lines = {}, {}
  for _, row in ipairs(rows) do
    for c, cell in ipairs(row) do
      widths[c] = math.max(widths[c] or 0, #cell)
    end
  end
  for r, row in ipairs(rows) do
    local cells = {}
    for c, cell in ipairs(row) do
      cells[c] = cell .. (" "):rep(widths[c] - #cell)
    end
    lines[r] = table.concat(cells, "  "):gsub(" +$", "")
  end
  return table.concat(lines, "\n")
end

local function scope_text(response, scope)
  local rows, ignored = { COLUMNS }, {}
  for _, name in ipairs(printer.sorted_keys(response.settings)) do
    local setting = response.settings[name]
    if setting.scope == scope then
      rows[#rows + 1] = row_of(name, setting)
      if setting.started_with then
        ignored[#ignored + 1] = string.format(
          "\n%s was started with %s = %s, which has no effect: the cluster's applies",
          response.id,
          name,
          shown(name, setting.started_with)
        )
      end
    end
  end

  local head = scope == "node" and ("\nsettings of %s"):format(response.id)
    or ("settings of the cluster, as %s has them at index %d"):format(
      response.id,
      response.applied_index
    )
  if #rows == 1 then return head .. ": the defaults" end
  return head .. "\n" .. aligned(rows) .. table.concat(ignored)
end

local function list(options, cluster)
  local response = cluster:rpc "config"
  local listed = channel.object {}
  for name, setting in pairs(response.settings) do
    local is_changed = setting.value ~= setting.default or setting.started_with
    if is_changed or not options.changed then listed[name] = setting end
  end
  response.settings = listed
  local text = scope_text(response, "cluster") .. "\n" .. scope_text(response, "node")
  return response, text:find "%*" and text .. "\n\n* " .. EXPERIMENTAL or text
end

-- ---- one setting ----

local function setting_text(response, name, setting)
  local value, lines = shown(name, setting.value), {}
  local plain = value ~= tostring(setting.value) and setting.value .. " " or ""
  lines[1] = ("%s = %s (%s%s)"):format(name, value, plain, setting.unit)
  lines[2] = "  " .. setting.help
  lines[3] = ("  from %s to %s; the default is %s"):format(
    shown(name, setting.min),
    shown(name, setting.max),
    shown(name, setting.default)
  )

  lines[4] = ("  %s, %s"):format(
    setting.scope == "cluster" and "the cluster's" or "this node's own",
    setting.index and "changed at index " .. setting.index
      or SOURCES[setting.source]
      or "from elsewhere"
  )

  if setting.started_with then
    lines[5] = ("  %s was started with %s, which has no effect: the cluster's applies"):format(
      response.id,
      shown(name, setting.started_with)
    )
  end
  if setting.restart then
    lines[#lines + 1] = "  changes only with a restart: " .. setting.restart
  end
  if setting.experimental then lines[#lines + 1] = "  " .. EXPERIMENTAL end
  return table.concat(lines, "\n")
end

local function get(options, cluster)
  local response, named, texts = cluster:rpc "config", {}, {}
  for i = 2, #options do
    local name = options[i]:gsub("-", "_")
    local setting = response.settings[name]
    if not setting then
      local meant = program.nearest(name, printer.sorted_keys(response.settings))
      if meant then flags.usage("there is no setting %s: did you mean %s?", name, meant) end
      flags.usage("there is no setting %s: `%s config list` shows them all", name, arg[0])
    end
    named[name], texts[i - 1] = setting, setting_text(response, name, setting)
  end
  response.settings = named
  return response, table.concat(texts, "\n")
end

-- ---- changes ----

-- Splits each "NAME=VALUE" of the command line into { name, value }.
local function check_set(options)
  local texts = {}
  for i = 2, #options do
    local name, text = options[i]:match "^([^=]+)=(.+)$"
    if not name then
      flags.usage(
        "set %s: must be NAME=VALUE, as in config set request_timeout_ms=2s",
        options[i]
      )
    end
    name = name:gsub("-", "_")
    if (texts[name] or text) ~= text then
      flags.usage("%s is given twice, with different values: give one", name)
    end
    options[i], texts[name] = { name, text }, text
  end
end

local function set(options, cluster)
  local changes, lines = { experimental = options.experimental }, {}
  for i = 2, #options do
    changes[options[i][1]] = options[i][2]
  end
  local response = cluster:admin("config", changes)

  for i = 2, #options do
    local name, text = table.unpack(options[i])
    local value = program.setting(name, text)
    lines[i - 1] = ("%s is %s %s"):format(
      name,
      value and program.format(name, value) or text,
      response.index and ("in the cluster, from index %d on"):format(response.index)
        or ("on %s until it is restarted; to keep it, add to its config file:\n  %s = %s"):format(
          response.id,
          name,
          value or ""
        )
    )
  end

  if options.experimental and not response.index then
    lines[#lines + 1] = "  experimental = true"
  end
  return response, table.concat(lines, "\n")
end

return {
  topic = "capacity",
  summary = "show and change the settings of a running cluster",
  usage = "[list | get NAME ... | set NAME=VALUE ...] [flags]",
  help = [[
Shows or changes the settings of a running cluster. A setting belongs either to the whole cluster or
to one node, and `list` shows the two kinds separately, with the source of each value. It marks
experimental settings with *.

You can change a cluster setting through any node. The change is permanent, and takes effect on all
nodes at the same log index. A node setting changes only on the node at --addr, and only until that
node restarts, so also put it into the node's config file or command line. If a change needs a
restart, or is unsafe in combination with other settings, it is rejected with an explanation.

  moonclave config list --changed
  moonclave config get command_steps_max
  moonclave config set command_steps_max=1000000 query_memory_max=64MiB
  moonclave config set request_timeout_ms=2s --addr 127.0.0.1:5002
  moonclave config set snapshot_log_bytes=default
  moonclave config set trailing_entries=50000 --experimental

Values are whole numbers in the setting's unit, or have a unit: B KiB MiB GiB TiB, ms s min h d. The
config file and the flags of `start` accept the same.
]],
  connects = true,
  arguments = { "list|get|set", "NAME..." },
  flags = {
    { "changed", "list: only settings that differ from the default" },
    flags.EXPERIMENTAL,
    {
      "timeout",
      "how long to wait (10)",
      value = "SECONDS",
      min = 1,
      max = 86400,
      default = 10,
    },
  },
  check = function(options)
    local action = options[1] or "list"
    if action ~= "list" and action ~= "get" and action ~= "set" then
      flags.usage('"%s" is not list, get or set: see `%s help config`', action, arg[0])
    end
    if action == "list" and options[2] then
      flags.usage "list takes no names: `moonclave config get NAME` shows one"
    end
    if action ~= "list" and not options[2] then
      flags.usage "name the settings: config get NAME ..., config set NAME=VALUE ..."
    end
    if options.changed and action ~= "list" then flags.usage "--changed goes with list" end
    if options.experimental and action ~= "set" then
      flags.usage "--experimental goes with set"
    end
    if action == "set" then check_set(options) end
  end,
  run = function(options, cluster)
    if options[1] == "get" then return get(options, cluster) end
    if options[1] == "set" then return set(options, cluster) end
    return list(options, cluster)
  end,
}
