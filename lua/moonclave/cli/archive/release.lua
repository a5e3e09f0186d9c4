-- Stops `moonclave restore --release` if the held work may repeat an effect in a way that other
-- services cannot recognise. The modules report such work in their reviews for the occasion
-- "release" (../../modules/meta.lua).
--
-- A module cannot tell how the app has computed its work. So it reports as a mere warning the work
-- that has its old keys if the app's code has done the same as before. That is certain only if the
-- code uses nothing that a restore changes, such as the time.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local masks = require "moonclave.cli.deploy.mask"
local reader = require "moonclave.cli.check.reader"
local reviews = require "moonclave.cli.deploy.reviews"
local sorted_keys = require "moonclave.base.printer".sorted_keys
local source = require "moonclave.cli.check.source"

local M = {}

local ROCKS = "^lua_modules/share/lua/5%.4/"
-- The members of ctx, flow and math whose values differ when a timer runs again. A ctx may have
-- any name, so these count in every table.
local VARYING = collections.set {
  "downtime",
  "epoch",
  "index",
  "new_id",
  "now",
  "random",
  "term",
  "time",
}
local ADVICE = "Ask the other services which of this work they have done since the backup, and "
  .. "remove that. Then add --force to release the rest."

---Returns a place at which an app's state machine may use a value that a restore changes, or nil.
---@param bundle string
---@return string?
local function find_varying(bundle)
  local files, found = {}, nil
  for path, text in pairs((fsm.files(bundle))) do
    local short = path:gsub(ROCKS, "")
    if not short:find "^moonclave/" then files[short] = text end
  end

  for _, path in ipairs(sorted_keys((source.reached(files, "fsm.lua")))) do
    local function look(_, node)
      local name = node.key or node.method
      found = found
        or VARYING[name] and ("%s:%d uses `%s`"):format(path, node.line, name)
        or nil
    end
    reader.read(
      load(files[path], "=", "t") and files[path] or "",
      { index = look, call = look }
    )
  end
  return found
end

---Returns the problems that should stop a release, each as a text.
---@param bundle string The running app.
---@param level integer? The cluster's level.
---@param exec fun(request: table): table?, table? Sends the command "$exec" to the app.
---@return string[]
function M.objections(bundle, level, exec)
  local machine = fsm.new(nil, level)
  local code, text = machine:restore_begin(bundle)
  if code ~= "ok" then return { "the app's modules cannot review the work: " .. text } end

  -- No client may call a review, but a transaction may.
  local remote = { names = function() return machine:names() end }
  function remote.query(_, name, occasion)
    local report, err =
      exec { code = ("return query(%q, %q)"):format(name, occasion), dry_run = true }
    return err and err.code or "ok", err or report and report.result
  end

  local texts, varying = {}, find_varying(bundle)
  for _, problem in ipairs(reviews.run(remote, "release", masks.OFF)) do
    local is_doubtful = problem.severity == "warning" and varying
    if is_doubtful then
      problem.message = ("%s, because %s"):format(problem.message, varying)
    end
    if is_doubtful or problem.severity == "critical" then
      table.insert(texts, reviews.text(problem))
    end
  end
  return texts
end

---Raises the error "conflict" if a cluster holds work that the operator must look at first.
---@param cluster table
function M.check(cluster)
  local status = cluster:current_status()
  if not (status.work_held and status.app.loaded) then return end
  local function exec(request)
    return cluster.client:command("$exec", request, { session = false })
  end
  local texts =
    M.objections(cluster:ask_leader("app/bundles", true).running, status.level, exec)
  if not texts[1] then return end
  fail("conflict", "nothing was released:\n%s\n%s", table.concat(texts, "\n"), ADVICE)
end

return M
