-- Displays workflows in the REPL. The functions are those of the app's module, and return its
-- results unchanged. At a terminal, a decision about a workflow that was displayed applies only to
-- the revision that was displayed. `app` is the result of the RPC method `app`.
local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local printer = require "moonclave.base.printer"

local M = {}

local IDS_MAX = 100 -- the most ids that Tab offers
local DECISIONS = { cancel = true, rerun = true, retry = true }
local APP_S = 2.0 -- how long to wait for the app's lines; then the last known ones are shown

---Returns the sorted names of the app's modules whose kind is "workflows".
function M.modules(app)
  local names = {}
  for _, name in ipairs(collections.keys(app.kinds or {})) do
    if app.kinds[name] == "workflows" then names[#names + 1] = name end
  end
  return names
end

-- Returns the module and its own name for a command or query of such a module, or nil for any
-- other.
local function split(app, name)
  local module, own = name:match "^(.-)%.(.+)$"
  if (app.kinds or {})[module] == "workflows" then return module, own end
end

-- ---- texts ----

-- Clients choose ids and messages, so their control characters must not reach the terminal.
local function safe(text)
  return utf8.len(text) and not text:find "%c" and format.printable(text) or printer.quote(text)
end

local function date(ms) return os.date("%Y-%m-%d %H:%M:%S", ms // 1000) end

local function title(step)
  return step.name and step.kind .. " " .. printer.quote(step.name) or step.kind
end

local function status(run)
  return run.status
    .. (run.cancelling and ", cancelling" or "")
    .. (run.failing_calls and ", failing" or "")
end

-- Returns the source position of a wait and the text of that line. The step's title replaces
-- whatever is not known.
local function position(app, wait)
  if not wait.line then return title(wait) end
  local at = wait.file .. ":" .. wait.line
  return safe(at .. "  " .. ((app.waiting_lines or {})[at] or title(wait)):gsub("\t", " "))
end

local function progress(wait)
  local numbers = wait.progress
  return ("%d of %d done, %d open"):format(numbers.done, numbers.total, numbers.open)
end

local function list_text(module, app, query, page, style)
  local rows, has_results = {}, false
  for _, run in ipairs(page.workflows) do
    local row =
      { id = run.id, name = run.name, status = status(run), ["waits at"] = run.problem }
    row.started = date(run.started)
    local result = run.error or run.result
    if result ~= nil then
      row.result, has_results = printer.lua(result, { width = math.huge }), true
    end
    rows[#rows + 1] = row
    for i, wait in ipairs(run.problem and {} or run.waits) do
      if i > 1 then rows[#rows + 1] = { id = "", name = "", status = "", started = "" } end
      rows[#rows]["waits at"] = position(app, wait)
    end
  end

  local is_by_age = query.order
    or query.name
    or query.failing
    or query.min_age_ms
    or query.max_age_ms
  local columns = { "id", "name", "status", "waits at", has_results and "result" or nil }
  if is_by_age then table.insert(columns, 4, "started") end
  local text = printer.columns(rows, {
    columns = columns,
    colours = style.colours,
    width = style.width,
  }) or "no workflows"
  if not page.after then return text end

  local rest = collections.merge({}, query)
  rest.after = page.after
  return ("%s\nnext page: %s.list%s"):format(
    text,
    module,
    printer.lua(rest, { width = math.huge })
  )
end

local function outcome(step, waits)
  if step.failed then return "failed" end
  if step.error then return "rejected" end
  if step.dropped then return waits[step.place] and "stopping" or "dropped" end
  return step.done and "done"
    or (waits[step.place] or step.kind ~= "compensation") and "waits"
    or "registered"
end

local function steps_text(run, style)
  local rows, waits = {}, {}
  for _, wait in ipairs(run.waits) do
    waits[wait.place] = true
  end

  for i, step in ipairs(run.steps) do
    local value = step.error or step.result
    if value == nil then value = step.input end
    rows[i] = {
      step = step.place,
      kind = step.kind,
      name = step.compensation
          and ("%s (compensation: %s)"):format(step.name, step.compensation)
        or step.name,
      state = outcome(step, waits),
      value = value,
    }
  end

  return printer.columns(rows, {
    columns = { "step", "kind", "name", "state", "value" },
    colours = style.colours,
    width = style.width,
  })
end

local function run_text(module, app, _, run, style)
  local lines = {
    ("%s: %s, version %d, %s"):format(safe(run.id), safe(run.name), run.version, status(run)),
  }
  local function add(label, text) lines[#lines + 1] = ("%-9s %s"):format(label, text) end

  if run.parent then add("parent", safe(run.parent)) end
  add("started", date(run.started))
  if run.ended then add("ended", date(run.ended)) end
  for _, field in ipairs { "input", "result", "error", "unread" } do
    if run[field] ~= nil then
      add(field, printer.line(run[field], style.whole or field == "error"))
    end
  end
  for _, signal in ipairs(run.signals) do
    add("unread", safe(signal.name) .. ": " .. printer.line(signal.value))
  end

  for _, wait in ipairs(run.waits) do
    add("waits at", position(app, wait))
    if wait.due then add("", "until " .. date(wait.due)) end
    if wait.progress then add("", progress(wait)) end
    for _, id in ipairs(wait.children or {}) do
      add("", "child " .. safe(id))
    end
    if wait.leased then add("", ("a worker has attempt %d"):format(wait.attempt)) end
    if wait.key and not wait.leased then
      add("", ("attempt %d has not begun"):format(wait.attempt + 1))
    end
    if wait.failure then add("", "last failure: " .. safe(wait.failure)) end
  end

  if run.child_count then
    add(
      "children",
      ("%d: %s.list{ parent = %s }"):format(run.child_count, module, printer.quote(run.id))
    )
  end
  if run.problem then
    add("problem", printer.painter(style.colours)(safe(run.problem), "error"))
  end
  for frame in (run.traceback or ""):gmatch "[^\n]+" do
    add("", safe(frame))
  end

  lines[#lines + 1] = steps_text(run, style)
  return table.concat(lines, "\n")
end

-- ---- the functions ----

-- Replaces functions[name] by a function whose result is shown as
-- `text(app, arguments, result, style)`. `seen` gets the revision of each workflow that is shown.
local function show_as(session, functions, name, seen, text)
  local call = functions[name]
  functions[name] = function(...)
    local arguments, result = ..., call(...)
    local app = session:ask_app { timeout = APP_S } -- a deploy may just have moved the lines
    local runs = result.workflows or { result }
    for _, run in ipairs(runs) do
      seen[run.id] = nil
    end

    local function show(value, style)
      for _, run in ipairs(session.style.whole and {} or runs) do
        seen[run.id] = { revision = run.revision }
      end
      return text(app, arguments or {}, value, style)
    end
    session:hint(result, { text = show })
    return result
  end
end

-- Lets a decision pass the revision that was shown. The reply to a command shows a newer status, so
-- after one, only a repetition of that command still passes the revision.
local function guard(functions, name, own, seen)
  local call = functions[name]
  functions[name] = call
    and function(...)
      local given, options = ...
      local shown = type(given) == "table" and seen[given.id]
      if not shown then return call(...) end

      local command = ("%s %s %s"):format(own, given.skip, given.force)
      if DECISIONS[own] and (shown.command or command) == command then
        given = collections.merge({ if_revision = shown.revision }, given)
      end
      local result = call(given, options)
      shown.command = command
      return result
    end
end

-- Changes the functions in env.query and env.command.
function M.install(session, env, app)
  session.seen_workflows = session.seen_workflows or {}
  for _, module in ipairs(M.modules(app)) do
    local seen = session.seen_workflows[module] or {}
    session.seen_workflows[module] = seen
    for own, text in pairs { list = list_text, get = run_text } do
      local function text_of(...) return text(module, ...) end
      show_as(session, env.query, module .. "." .. own, seen, text_of)
    end
    for _, own in ipairs { "cancel", "rerun", "retry", "signal", "start" } do
      guard(env.command, module .. "." .. own, own, seen)
    end
  end
end

-- Returns ids that begin with `prefix` and need no escapes, or nil unless `name` takes the id of a
-- workflow.
function M.ids(session, app, name, prefix, timeout_s)
  local module, own = split(app, name)
  if not module or own == "start" then return nil end
  local page = session.client:query(
    module .. ".list",
    { prefix = prefix, limit = IDS_MAX },
    { timeout = timeout_s }
  )
  local ids = {}
  for _, run in ipairs(page and page.workflows or {}) do
    if printer.quote(run.id) == '"' .. run.id .. '"' then ids[#ids + 1] = run.id end
  end
  if page and page.after then ids[#ids + 1] = prefix end -- the other ids may have less in common
  return ids
end

return M
