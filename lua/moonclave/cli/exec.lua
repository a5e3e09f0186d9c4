-- Runs one-off transactions for `moonclave exec` and the REPL: shows their effect, asks for
-- confirmation, and applies them.
local differences = require "moonclave.cli.differences"
local errors = require "moonclave.base.errors"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local json = require "moonclave.json"
local printer = require "moonclave.base.printer"

local M = {}

local plural = format.plural

local SQL_VERBS = { SELECT = true, INSERT = true, UPDATE = true, DELETE = true }
local UNKNOWN = { timeout = true, commit_unknown = true, internal = true }

-- ---- the report ----

local function counts_of(effects)
  local parts = {}
  for _, change in ipairs { "added", "removed", "changed" } do
    if effects[change] > 0 then
      parts[#parts + 1] = ("%d %s"):format(effects[change], change)
    end
  end
  return parts[1] and table.concat(parts, ", ")
end

local function add(lines, label, text) lines[#lines + 1] = ("%-9s %s"):format(label, text) end

local function add_effects(lines, label, prefix, effects)
  if not counts_of(effects) then return end
  add(lines, label, prefix .. counts_of(effects))
  if effects.first then differences.add_lines(lines, differences.texts(effects)) end
  if effects.more then add(lines, "", "...") end
end

-- Output and errors may contain users' data, whose control characters must not reach the terminal.
local function printable(line)
  return utf8.len(line) and not line:find "[^\t%C]" and line or printer.quote(line)
end

-- Returns the lines for the output and the result of the code.
local function lines_of_code(report)
  local lines = {}
  for line in report.output:gmatch "[^\n]+" do
    add(lines, lines[1] and "" or "output", printable(line))
  end
  if report.result ~= nil then add(lines, "result", printer.line(report.result, true)) end
  return lines
end

local function preview_text(report)
  local lines = lines_of_code(report)
  for i, name in ipairs(printer.sorted_keys(report.rows)) do
    add_effects(lines, i == 1 and "rows" or "", name .. ": ", report.rows[name])
  end
  for _, name in ipairs { "keys", "timers", "expiries" } do
    add_effects(lines, name, "", report[name])
  end
  if report.total_rows + report.total_keys == 0 then
    add(lines, "changes", "no row, and no value in the state")
  end
  return table.concat(lines, "\n")
end

local function totals_text(report)
  return plural(report.total_rows, "row") .. " and " .. plural(report.total_keys, "key")
end

-- ---- running ----

-- Returns the report, or nil and an error. The session lets the client send a real run again after
-- a failover. A dry run needs none, and its reply has old values, which no session should keep.
local function send(cluster, request, seconds)
  local how = { timeout = seconds, session = not request.dry_run }
  local report, err = cluster.client:command("$exec", request, how)
  if report then return report end
  if type(err.output) == "string" then
    cluster:print(table.concat(lines_of_code { output = err.output }, "\n"))
  end
  err.message = tostring(err.message):gsub("[^\n]+", printable)
  if err.code == "too_many_changes" and not request.dry_run then
    err.message = err.message
      .. ". Run it again for a new preview, or allow more with --max-rows or --max-keys"
      .. (request.fingerprint and ", and --skip-compare" or "")
  elseif err.code == "data_changed" then
    err.message = err.message
      .. ". Run it again for a new preview. If the data keeps changing, add --skip-compare"
  elseif err.code == "wrong_batch" then
    err.message = err.message
      .. ". Another command has continued, restarted or abandoned the run"
  elseif
    err.message:find "^exec:1: " and SQL_VERBS[request.code:match("^%s*(%a*)"):upper()]
  then
    err.message = err.message
      .. ". A transaction is Lua, not SQL: see `moonclave help repair-data`"
  elseif UNKNOWN[err.code] and request.dry_run then
    err = errors.new(
      "unavailable",
      "the preview got no response, and nothing was changed: try again"
    )
  elseif UNKNOWN[err.code] then
    err.message = err.message:gsub("%$exec", "the transaction")
      .. (request.run and "" or ". Look at the data before you run the transaction again")
  end
  return nil, errors.of(err)
end

local function must(report, err) return report or error(err, 0) end

-- ---- batches ----

local CHOICES = [[
Choose one of these flags (in the REPL, an option such as { resume = true }):
  --resume   continues after its last batch, also with corrected code
  --restart  starts again from the beginning, and undoes nothing
  --abandon  ends it, and undoes nothing; give no code]]

-- Adds how to go on to the error of a batch.
local function advise_on_batches(err, request)
  local advice
  if err.code == "data_replaced" and request.cursor ~= nil then
    advice = "The earlier batches may be undone: look at the data before you start again"
  elseif request.batch == 1 and UNKNOWN[err.code] then
    advice = "The first batch may be applied: --resume --dry-run shows where the latest run is"
  elseif request.batch > 1 and err.code ~= "wrong_batch" then
    advice = "The earlier batches stay applied: continue with --resume"
  end
  if advice then
    err.message, err.cursor = err.message .. ". " .. advice, request.cursor
  end
end

-- Returns the progress of the unfinished run, or else nil and a text about the latest run.
local function find_unfinished(cluster, seconds)
  local progress = must(send(cluster, { code = "", dry_run = true }, seconds)).progress
  if progress and progress.cursor then return progress end
  local latest = progress and ("the latest one ended at " .. format.utc(progress.time))
  return nil, latest or "the cluster has no record of one"
end

local function describe(progress)
  return ("%s applied, the last at %s, next cursor %s"):format(
    plural(progress.batches, "batch", "batches"),
    format.utc(progress.time),
    printer.json(progress.cursor)
  )
end

local function require_unfinished(cluster, seconds)
  local progress, why = find_unfinished(cluster, seconds)
  return progress
    or fail(
      "not_found",
      "nothing was changed, because no run of batches is unfinished: %s",
      why
    )
end

-- Makes `request` the first batch of a new run, or the next batch of the unfinished one.
local function choose_batch(cluster, request, options, seconds)
  if options.resume then
    local progress = require_unfinished(cluster, seconds)
    request.run, request.batch = progress.run, progress.batches + 1
    request.cursor = json.decode(printer.json(progress.cursor))
    return
  end
  local progress = find_unfinished(cluster, seconds)
  if progress and not options.restart then
    local text = "nothing was changed, because a run of batches is unfinished: %s. %s"
    fail("unfinished_run", text, describe(progress), CHOICES)
  end
  request.batch, request.replaces = 1, progress and progress.run
end

-- Returns the lines that say what a preview has to do with earlier batches.
local function lines_of_progress(preview, options)
  local lines, progress = {}, preview.progress
  local is_unfinished = progress and progress.cursor
  if options.resume then
    add(lines, "resumes", describe(progress))
    if not progress.same_code then add(lines, "warning", "its last batch ran other code") end
    if progress.epoch ~= preview.epoch then
      add(lines, "warning", "a restore or an import has come after its last batch")
    end
    if progress.version and progress.version ~= preview.version then
      local text = "its last batch ran in version %d of the app, which now has version %d"
      add(lines, "warning", text:format(progress.version, preview.version))
    end
  elseif options.restart then
    if is_unfinished then add(lines, "replaces", describe(progress)) end
    add(lines, "warning", "nothing is undone, so what earlier batches changed may change again")
  elseif is_unfinished then
    add(lines, "warning", "this does not resume the unfinished batches: " .. describe(progress))
  end
  return lines
end

-- Replaces the unfinished run by one that does nothing.
local function abandon(cluster, options, seconds)
  local progress = require_unfinished(cluster, seconds)
  local what = ("the unfinished run (%s). Its batches stay applied"):format(describe(progress))
  if not options.dry_run then cluster:confirm("this abandons " .. what) end
  local request = { code = "", batch = 1, replaces = progress.run }
  request.dry_run, request.reason = options.dry_run, options.reason
  local report = must(send(cluster, request, seconds))
  return report, options.dry_run and "dry run: this would abandon " .. what or "abandoned"
end

local function run_batches(cluster, request, seconds)
  local sum = { applied = true, batches = 0, total_rows = 0, total_keys = 0 }
  -- The progress is shown with --json too, because an interrupted run needs it.
  io.stderr:write "if this is interrupted, continue with --resume\n"
  repeat
    local report, err = send(cluster, request, seconds)
    if err then advise_on_batches(err, request) end
    must(report, err)
    sum.batches, sum.index = sum.batches + 1, report.index
    sum.total_rows = sum.total_rows + report.total_rows
    sum.total_keys = sum.total_keys + report.total_keys
    local reached = report.result and printer.json(report.result)
    -- The next batch gets exactly what --cursor would give it.
    request.cursor, report.result = reached and json.decode(reached), nil
    local lines = lines_of_code(report)
    local number = request.batch
    request.batch, request.fingerprint, request.replaces = number + 1, nil, nil
    add(lines, "batch " .. number, totals_text(report))
    io.stderr:write(table.concat(lines, "\n"), "\n")
  until not reached
  return sum, "applied: " .. totals_text(sum)
end

local function check_options(code, options)
  if options.abandon and (code ~= "" or options.resume or options.restart) then
    fail(
      "usage",
      "--abandon only ends the unfinished run: leave out the code, --resume and --restart"
    )
  elseif options.resume and options.restart then
    fail("usage", "give either --resume or --restart")
  elseif options.resume and options.cursor ~= nil then
    fail("usage", "--resume takes the cursor from the cluster: leave out --cursor")
  end
end

---Previews a transaction, and applies it if the user agrees. Returns the result of POST /v1/exec,
---or the totals of the batches, and the text that remains to be printed. Raises any error.
---@param cluster table  as in cluster.lua. Each request gets the time that it has left now
---@param code string
---@param options { dry_run: boolean?, reason: string?, max_rows: integer?, max_keys: integer?,
---  batches: boolean?, cursor: any, resume: boolean?, restart: boolean?, abandon: boolean?,
---  skip_compare: boolean? }
function M.run(cluster, code, options)
  check_options(code, options)
  local seconds = cluster:left()
  if options.abandon then return abandon(cluster, options, seconds) end
  local request = { code = code, dry_run = true, cursor = options.cursor }
  request.max_rows, request.max_keys = options.max_rows, options.max_keys
  local has_batches = options.batches or options.resume or options.restart
  if has_batches then choose_batch(cluster, request, options, seconds) end
  local preview = must(send(cluster, request, seconds))
  local shown = lines_of_progress(preview, options)
  table.insert(shown, preview_text(preview))
  if options.dry_run then return preview, table.concat(shown, "\n") end
  cluster:print(table.concat(shown, "\n"))
  request.run, request.version = preview.run, preview.version
  if not options.skip_compare then request.fingerprint = preview.fingerprint end
  request.dry_run, request.reason, request.epoch = nil, options.reason, preview.epoch
  request.max_rows = options.max_rows or preview.total_rows
  request.max_keys = options.max_keys or preview.total_keys
  local limits = totals_text { total_rows = request.max_rows, total_keys = request.max_keys }
  local subject = has_batches
      and "later batches are neither previewed nor compared, and each batch"
    or "the transaction"
  cluster:confirm(("%s may change up to %s"):format(subject, limits))
  if has_batches then return run_batches(cluster, request, seconds) end
  local report = must(send(cluster, request, seconds))
  local lines = lines_of_code(report)
  if table.concat(lines) == table.concat(lines_of_code(preview)) then lines = {} end
  lines[#lines + 1] = ("applied at index %d: %s"):format(report.index, totals_text(report))
  return report, table.concat(lines, "\n")
end

return M
