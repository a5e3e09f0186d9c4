-- Warns about going back to an earlier app: the errors that it had, and the data that it needs and
-- that `moonclave dormant --drop` deletes, or has deleted.
local by_name = require "moonclave.sandbox.declaration".by_name
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local rows = require "moonclave.cli.deploy.trial.rows"
local schema = require "moonclave.sandbox.schema"

local M = {}

local HAD_ERRORS = "the app that returns (version %d, %s) had %s, most recently %s%s: %s. "
  .. "`moonclave errors` lists them. To go back further, deploy the files of an earlier version "
  .. "with `moonclave deploy --keep-data`, and add --force if recent commands need the newer code"

local function warn(found, text, ...) table.insert(found.report.warnings, text:format(...)) end

-- ---- errors ----

local function check_errors(cluster, found)
  local answered, report = pcall(cluster.rpc, cluster, "cluster/errors")
  if not answered then
    if type(report) ~= "table" then error(report, 0) end
    return warn(found, "it is unknown whether this app had errors before: %s", report.message)
  end

  local count, latest = 0, nil
  for _, group in ipairs(report.errors) do -- The newest comes first.
    if group.app_hash == found.report.hash then
      count, latest = count + group.count, latest or group
    end
  end
  if not latest then return end

  warn(
    found,
    HAD_ERRORS,
    latest.app_version,
    latest.app_hash,
    plural(count, "error"),
    latest.file and ("at %s:%d "):format(latest.file, latest.line) or "",
    ("in %s %s"):format(latest.kind, latest.name),
    found.mask:text(latest.message)
  )
end

-- ---- dropped data ----

local function effect_on(column)
  if column.fill then return "its fill will give every row a new value" end
  return "all rows will read "
    .. (column.default == nil and "NULL" or printer.line(column.default))
end

-- Returns { text, effect, is_stored } for each table, column and module of the app in `machine`.
-- `text` is as in dormant.list, and `effect` says what the app finds without that data. `running`
-- is the response of the RPC method `app`.
local function needs_of(machine, running, dormant)
  local needs, declared = {}, schema.without_tombstones(rows.schema(machine))
  local stored = schema.with_names_of((running.sql or {}).tables or {}, declared)
  local function add(text, effect, is_stored)
    needs[#needs + 1] = { text = text, effect = effect, is_stored = is_stored }
  end

  for _, name in ipairs(printer.sorted_keys(declared)) do
    local old = stored[name]
    add("the table " .. (old and old.old_name or name), "it will be empty", old ~= nil)
    local columns = old and by_name(old.columns)
    for _, column in ipairs(old and declared[name].columns or {}) do
      local was = columns[column.name]
      local path = old.old_name .. "." .. (was and schema.own_name(was.old_name) or column.name)
      if not column.computed then add("the column " .. path, effect_on(column), was ~= nil) end
    end
  end

  for _, module in ipairs((machine:names().modules or {}).list or {}) do
    local is_stored = (running.modules or {})[module.name]
      or dormant and dormant.modules[module.name]
    local effect = "it will start without its data, if it had any"
    add("the module " .. module.name, effect, is_stored)
  end
  return needs
end

-- Returns the result of needs_of for the previous app, or adds a warning if that does not load.
local function find_needs(cluster, found, bundle)
  local machine = fsm.new(found.about and found.about.settings, found.status.level)
  local code, text = machine:restore_begin(bundle, found.app and found.app.init)
  if code == "ok" then return needs_of(machine, cluster:rpc "app", found.status.dormant) end
  warn(
    found,
    "it is unknown which data the previous app needs, because it does not load: %s",
    text
  )
  return {}
end

---Adds warnings to found.report. `options` are those of ../../command/deploy.lua, and
---../report/init.lua describes `found`.
function M.check(options, cluster, found)
  if options.rollback or options.keep_data then check_errors(cluster, found) end
  local bundle = options.rollback and found.bundle or options.previous
  local is_dropped = collections.set(options.drops)
  for _, need in ipairs(bundle and find_needs(cluster, found, bundle) or {}) do
    if options.rollback and not need.is_stored then
      warn(found, "%s was dropped; %s", need.text, need.effect)
    elseif need.is_stored and is_dropped[need.text] then
      warn(found, "the previous app needs %s: after a rollback, %s", need.text, need.effect)
    end
  end
end

return M
