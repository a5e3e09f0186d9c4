local collections = require "moonclave.base.collections"
local errors = require "moonclave.base.errors"
local flags = require "moonclave.cli.shell.flags"
local format = require "moonclave.base.format"
local plural = format.plural
local printer = require "moonclave.base.printer"

local BATCH = 200 -- how many items one command retries or dismisses
local REJECTED_SHOWN, WARNINGS_SHOWN = 10, 10
local DONE = { retry = "retried", dismiss = "dismissed" }
local WORKFLOW_FILTERS = { failing = "failing = true", failed = 'status = "failed"' }
local UNTIL_CORRECTED = { index = true, reference = true } -- These kinds need no retry.

local function call(cluster, how, name, arguments)
  local result, err =
    cluster.client[how](cluster.client, name, arguments, { timeout = cluster:left() })
  if not err then return result end
  error(errors.of(err), 0)
end

local function date(ms) return ms and os.date("!%FT%TZ", ms // 1000) end

-- A warning may quote users' data, whose control characters must not reach the terminal.
local function printable(text) return text:find "%c" and printer.quote(text) or text end

local function is_workflows(cluster, kind)
  return (cluster:rpc "app".kinds or {})[kind] == "workflows"
end

-- ---- listing ----

-- Returns the command line for a kind, followed by these words.
local function command_for(kind, words)
  return ("`%s failures %s%s`"):format(arg[0], format.argument(kind), words or "")
end

-- Returns a line for the failed and for the failing workflows of each module. Most of those are not
-- kept as items.
local function workflow_lines(cluster)
  local lines, kinds = {}, cluster:rpc "app".kinds or {}
  for _, module in ipairs(collections.keys(kinds)) do
    local counts = kinds[module] == "workflows"
      and cluster.client:query(module .. ".counts", {}, { timeout = cluster:left() })
    for _, status in ipairs(counts and { "failing", "failed" } or {}) do
      if (counts[status] or 0) > 0 then
        local list = ("%s.list{ %s }"):format(module, WORKFLOW_FILTERS[status])
        local count = plural(counts[status], status .. " workflow")
        lines[#lines + 1] = ("%s: see `%s repl -e '%s'`"):format(count, arg[0], list)
      end
    end
  end
  return lines
end

local function list_kinds(cluster, options)
  local result = call(cluster, "query", "$failures", {})
  local lines = options.json and {} or workflow_lines(cluster)
  if not result.kinds[1] then
    lines[#lines + 1] = ("no %sbackground work has failed"):format(lines[1] and "other " or "")
  else
    local example = command_for(result.kinds[1].kind)
    table.insert(
      lines,
      1,
      printer.columns(result.kinds, { columns = { "kind", "count", "error" } })
    )
    table.insert(lines, 2, example .. " lists the items of a kind.")
  end
  return result, table.concat(lines, "\n")
end

local function item_text(item)
  local head = { printer.line(item.id, true) }
  if item.due then head[#head + 1] = "due " .. date(item.due) end
  if item.failed then head[#head + 1] = "failed " .. date(item.failed) end
  if item.count > 1 then head[#head + 1] = item.count .. " failures" end
  return ("%s\n  arguments  %s\n  error      %s"):format(
    table.concat(head, ", "),
    item.arguments_omitted and "(too large or too deep to list)" or printer.line(item.arguments),
    printer.line(item.error, true)
  ) .. (item.warning and "\n  warning    " .. printable(item.warning) or "")
end

local function list_items(cluster, options)
  local asked = { kind = options[1], after = options.after, limit = options.limit }
  local result, lines = call(cluster, "query", "$failures", asked), {}
  for i, item in ipairs(result.items) do
    lines[i] = item_text(item)
  end
  lines[#lines + 1] = ("%d of %d shown"):format(#result.items, result.count)
  if result.after then
    local words = " --after " .. format.argument(tostring(result.after))
    lines[#lines] = ("%s: continue with %s"):format(
      lines[#lines],
      command_for(options[1], words)
    )
  end
  local has_open = false -- The entry of a workflow that has ended has advice of its own.
  for _, item in ipairs(result.items) do
    has_open = has_open or not item.failed
  end
  local may_retry = has_open or result.items[1] and not is_workflows(cluster, options[1])
  if may_retry and not UNTIL_CORRECTED[options[1]:match "^(%l+):"] then
    local text = "Correct the data (see `%s help exec`), or the app with `%s deploy APP`."
    lines[#lines + 1] = text:format(arg[0], arg[0])
    lines[#lines + 1] = ("Then %s runs the work again."):format(
      command_for(options[1], " --retry --all")
    )
  end
  return result, table.concat(lines, "\n")
end

-- ---- retrying and dismissing ----

local function distinct(texts) return collections.keys(collections.set(texts)) end

local function add_page(total, page)
  total.count = total.count + page.count
  collections.append(total.rejected, page.rejected)
  collections.append(total.warnings, page.warnings)
end

local function change_each(cluster, name, options, total, is_dry)
  for i = 2, #options do
    local asked = { kind = options[1], id = options[i], dry_run = is_dry }
    local is_done, page = pcall(call, cluster, "command", name, asked)
    if is_done then
      add_page(total, page)
    elseif #options > 2 and (page.code == "not_found" or page.code == "conflict") then
      table.insert(total.rejected, { id = options[i], message = page.message })
    else
      error(page, 0)
    end
  end
end

-- An item that fails again keeps its id, so the cursor has passed it, and the loop ends. A batch
-- that exceeds a limit of commands changes nothing, and is sent again in halves.
local function change_all(cluster, name, options, total, is_dry)
  local asked = { kind = options[1], all = true, limit = BATCH, dry_run = is_dry }
  while asked do
    local is_done, page = pcall(call, cluster, "command", name, asked)
    if is_done then
      add_page(total, page)
      cluster:wait_text(page.after and ("%d so far"):format(total.count))
      asked.after = page.after
      asked = page.after and asked
    elseif page.code == "command_failed" and asked.limit > 1 then
      asked.limit = asked.limit // 2
    else
      error(page, 0)
    end
  end
end

-- Returns the `count` of the changed items, those that were `rejected`, and the module's
-- `warnings`.
local function change_chosen(cluster, action, options, is_dry)
  local total = { count = 0, rejected = {}, warnings = {} }
  local apply = options.all and change_all or change_each
  apply(cluster, "$failures." .. action, options, total, is_dry)
  total.warnings = distinct(total.warnings)
  return total
end

-- Returns the text of a question, followed by the first of the warnings.
local function with_warnings(text, warnings)
  local parts = { text }
  for i = 1, math.min(#warnings, WARNINGS_SHOWN) do
    parts[#parts + 1] = "Warning: " .. printable(warnings[i])
  end
  if #warnings > WARNINGS_SHOWN then
    local more = plural(#warnings - WARNINGS_SHOWN, "more warning")
    parts[#parts + 1] = ("Choose fewer items to see %s"):format(more)
  end
  return table.concat(parts, ". ")
end

-- Returns the chosen items as they are now. Only the items of a module have warnings, or can come
-- to mean other work under the same id.
local function chosen_items(cluster, options)
  local kind, chosen, items, page = options[1], {}, {}, {}
  if kind:find ":" then return items end
  for i = 2, #options do
    chosen[tostring(options[i])] = true
  end
  repeat
    page =
      call(cluster, "query", "$failures", { kind = kind, after = page.after, limit = BATCH })
    for _, item in ipairs(page.items) do
      if options.all or chosen[tostring(item.id)] then
        items[#items + 1], chosen[tostring(item.id)] = item, nil
      end
    end
  until not page.after or not (options.all or next(chosen))
  return items
end

-- An app keeps its modules until its next deploy. Up to 1.2.0, the workflows module cancels a
-- suspended workflow that is dismissed, and has a warning only for that.
local function check_nothing_is_cancelled(cluster, options)
  if not (options.all and is_workflows(cluster, options[1])) then return end
  if not change_chosen(cluster, "dismiss", options, true).warnings[1] then return end
  errors.fail(
    "conflict",
    "not done: the app has an older workflows module, with which --all would cancel the suspended "
      .. "workflows. Deploy the app again, or name the items"
  )
end

local function describe_dismissal(cluster, options)
  local tried = change_chosen(cluster, "dismiss", options, true)
  local text = ("this gives up %s of %s"):format(plural(tried.count, "item"), options[1])
  if tried.rejected[1] then text = ("%s, and leaves %d"):format(text, #tried.rejected) end
  local command = options[1]:match "^timer:(.*)"
  if command and not collections.set(cluster:rpc "app".commands)[command] then
    text = text .. ", and ends those of the timers that repeat"
  end
  local module = options[1]:match "^timer:([%w_]+)%."
  if module then
    text = ("%s. If the module %s waits for these timers, its work stops for good"):format(
      text,
      module
    )
  end

  -- The entry of a workflow may name other calls than when the operator has listed it.
  local is_named = not options.all and is_workflows(cluster, options[1])
  for _, item in ipairs(is_named and chosen_items(cluster, options) or {}) do
    text = ("%s. %s: %s"):format(
      text,
      printer.line(item.id, true),
      printer.line(item.error, true)
    )
  end
  return with_warnings(text, tried.warnings)
end

local function retry_warnings(cluster, options)
  local warnings = {}
  for _, item in ipairs(chosen_items(cluster, options)) do
    warnings[#warnings + 1] = item.warning
  end
  return warnings
end

local function describe_retry(cluster, options)
  local warnings = retry_warnings(cluster, options)
  local text = "this retries %s of %s with a warning"
  return with_warnings(text:format(plural(#warnings, "item"), options[1]), distinct(warnings))
end

local function change(cluster, action, options)
  -- A warning may ask for something to be done after the retry, so it is also shown with --yes.
  local warnings = action == "retry" and retry_warnings(cluster, options) or {}
  if action == "dismiss" then check_nothing_is_cancelled(cluster, options) end
  if action == "dismiss" and not options.yes then
    cluster:confirm_unchanged(function() return describe_dismissal(cluster, options) end)
  elseif warnings[1] then
    cluster:confirm_unchanged(function() return describe_retry(cluster, options) end)
  end

  local total = change_chosen(cluster, action, options)
  total.warnings = distinct(collections.append(warnings, total.warnings))
  local lines = { ("%s: %d"):format(DONE[action], total.count) }
  if action == "retry" and total.count > 0 then
    lines[1] = lines[1] .. ". Work that fails again returns to the list."
  end

  for i = 1, math.min(#total.rejected, REJECTED_SHOWN) do
    lines[#lines + 1] = ("not %s: %s"):format(
      DONE[action],
      printer.line(total.rejected[i].message, true)
    )
  end
  if #total.rejected > REJECTED_SHOWN then
    lines[#lines + 1] = ("and %d more"):format(#total.rejected - REJECTED_SHOWN)
  end
  return total, table.concat(lines, "\n"), total.rejected[1] and 1 or 0
end

return {
  summary = "list, retry or dismiss background work that has failed",
  usage = "[KIND [ID...]] [--retry | --dismiss] [--all] [flags]",
  help = [[
Background work that fails is kept, with its arguments and its error, until you retry or dismiss it.
Without arguments, this command prints one line for each kind of such work. A kind is the name of a
module, such as a queue, `timer:` and the name of a timer's command, or `fill:TABLE.COLUMN` for a
row that cannot be filled or computed. The kinds `index:TABLE.INDEX` and `reference:TABLE.COLUMN`
show duplicates and rows without a parent, until you correct those rows. With a KIND, the command
lists the items of that kind.

  moonclave failures
  moonclave failures timer:close_month
  moonclave failures timer:close_month --retry --all
  moonclave failures emails 17 18 --dismiss

A retry runs the work again in the background, with the app's current code. Dismissing gives the
work up for good, and ends a repeating timer if the app no longer has its command. It never cancels
a workflow, so a suspended one stays listed. You need the role `operate`.
]],
  topic = "timers",
  connects = true,
  arguments = { "KIND", "ID..." },
  flags = {
    { "retry", "run the items again" },
    { "dismiss", "give the items up" },
    { "all", "retry or dismiss all items of the kind" },
    { "after", "list the items after this one", value = "ID", unstable = true },
    {
      "limit",
      "how many items to list (20)",
      value = "N",
      min = 1,
      max = 500,
      default = 20,
      unstable = true,
    },
    { "yes", "do not ask for confirmation" },
  },
  excludes = { retry = "after limit", dismiss = "after limit" },
  requires = { limit = "KIND" },
  check = function(options)
    local changes = options.retry or options.dismiss
    if options.retry and options.dismiss then
      flags.usage "give either --retry or --dismiss"
    elseif not options[1] and (changes or options.after) then
      flags.usage("KIND is missing: `%s failures` lists the kinds", arg[0])
    elseif changes and (options.all or false) == (options[2] ~= nil) then
      flags.usage "give either the ids of the items, or --all"
    elseif not changes and (options.all or options[2]) then
      flags.usage "ids and --all need --retry or --dismiss"
    end
  end,
  run = function(options, cluster)
    if options.retry then return change(cluster, "retry", options) end
    if options.dismiss then return change(cluster, "dismiss", options) end
    return (options[1] and list_items or list_kinds)(cluster, options)
  end,
}
