-- Turns a simulated run into one HTML page, which needs no network and no other file.
--
--   local page = require "moonclave.kit.sim.page"
--   local result = sim.run { app = "examples/kv", seed = 7, record = true }
--   local text = page.html(result, { title = "kv", replay = "moonclave sim ..." })
--
-- Keys, errors and log lines of the run are untrusted text. They are escaped, as HTML or within
-- JSON, and the page's script inserts them only as text.
--
-- Each step of the option `schedule` links to its moment. The URL's fragment does, too: #step=1234
-- or #t=1.234567. The page's HTML, CSS and JavaScript are in src/web/trace.
local format = require "moonclave.base.format"
local fsm = require "moonclave.fsmcore"
local records = require "moonclave.kit.sim.record"

local M = {}

---@class moonclave.sim.page.options
---@field title? string     the heading; default "simulated run"
---@field replay? string    the command that repeats the run
---@field schedule? { text: string, time_us: integer? }[]  the steps of a failing run

-- ---- text ----

local function escape(text)
  return (
    format
      .html(format.utf8(text))
      :gsub("'", "&#39;")
      :gsub("[\0-\8\11\12\14-\31\127]", "\u{fffd}")
  )
end

-- 12345678 -> "12,345,678"
local function grouped(number)
  local text = ("%d"):format(number):reverse():gsub("%d%d%d", "%0,"):reverse()
  return (text:gsub("^,", ""))
end

-- ---- the page ----

local SCRIPTS = { "model.js", "describe.js", "lanes.js", "strips.js", "panel.js", "input.js" }

local function read(name) return assert(fsm.library_text("src/web/trace/" .. name), name) end

local function outcome(result)
  local violation = result.violation
  if not violation then
    local word = result.cut and "cut, no violation" or "holds"
    return ('<span class="pill good">%s</span>'):format(word)
  end
  return ('<span class="pill bad">%s</span> does not hold'):format(escape(violation.invariant))
end

local function facts(result)
  local list = {
    { "seed", ("%d"):format(result.seed) },
    { "nodes", ("%d"):format(result.nodes) },
    { "virtual time", ("%.3f s"):format(result.virtual_us / 1e6) },
    { "steps", grouped(result.steps) },
    { "election timeout", ("%d ms"):format(result.election_us // 1000) },
    { "trace", result.trace_hash },
  }
  local parts = {}
  for i, fact in ipairs(list) do
    parts[i] = ("<div><dt>%s</dt><dd>%s</dd></div>"):format(fact[1], escape(fact[2]))
  end
  return table.concat(parts)
end

local function failing_step(result)
  local violation = result.violation
  if not violation then return "" end
  return ('<a class="button bad" id="failing" href="#step=%d">failing step %s, %.6f s</a>'):format(
    violation.step,
    grouped(violation.step),
    violation.time_us / 1e6
  )
end

local function replay(options)
  if not options.replay then return "" end
  return (
    '<div class="replay"><code id="replay">%s</code><button id="copy" '
    .. 'type="button">copy</button></div>'
  ):format(escape(options.replay))
end

local function about(result, options)
  local violation, schedule = result.violation, {}
  for i, item in ipairs(options.schedule or {}) do
    schedule[i] = { text = format.utf8(item.text), time_us = item.time_us }
  end

  return records.json {
    ok = result.ok,
    election_us = result.election_us,
    virtual_us = result.virtual_us,
    violation = violation and {
      invariant = format.utf8(violation.invariant),
      step = violation.step,
      time_us = violation.time_us,
    } or false,
    schedule = #schedule > 0 and schedule or false,
  }
end

-- Returns the page. `result` comes from sim.run { record = true }.
---@param result moonclave.sim.result
---@param options? moonclave.sim.page.options
---@return string
function M.html(result, options)
  options = options or {}
  if type(result.record) ~= "string" then
    error("the result has no record: run it with sim.run { record = true }", 2)
  end

  local title = options.title or "simulated run"
  local scripts = {}
  for i, name in ipairs(SCRIPTS) do
    scripts[i] = read(name)
  end

  local parts = {
    TITLE = escape(title),
    NAME = escape(
      ("%s, seed %d: %s"):format(
        title,
        result.seed,
        result.violation and result.violation.invariant or "holds"
      )
    ),
    STYLE = read "style.css",
    OUTCOME = outcome(result),
    DETAIL = result.violation and escape(result.violation.detail) or "",
    FACTS = facts(result),
    FAILING = failing_step(result),
    REPLAY = replay(options),
    ABOUT = about(result, options),
    RECORD = result.record,
    SCRIPT = table.concat(scripts, "\n"),
  }
  return (read("index.html"):gsub("{{(%u+)}}", parts))
end

-- Writes the page to a file.
---@param path string
---@param result moonclave.sim.result
---@param options? moonclave.sim.page.options
function M.write(path, result, options)
  local text = M.html(result, options)
  local file, why = io.open(path, "wb")
  if not file then error("cannot write the page: " .. why, 2) end
  local ok, trouble = file:write(text)
  ok = file:close() and ok
  if not ok then
    error(
      ("cannot write the page to %s: %s"):format(path, trouble or "the disk may be full"),
      2
    )
  end
end

return M
