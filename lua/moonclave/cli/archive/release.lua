-- Stops `moonclave restore --release` if the held work may repeat an effect in a way that other
-- services cannot recognise. The modules report such work in their reviews for the occasion
-- "release" (../../modules/meta.lua).
--
-- A module cannot tell how the app has computed its work. So it reports as a mere warning the work
-- that has its old keys if the app's code has done the same as before. A restore changes the state,
-- the time and much else, so that is certain only if the timers do nothing but pass on arguments.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local masks = require "moonclave.cli.deploy.report.mask"
local programs = require "moonclave.kit.source.program"
local reviews = require "moonclave.cli.deploy.trial.reviews"
local tree = require "moonclave.kit.source.tree"

local M = {}

local SETS_TIMER = collections.set { "after", "at" }
-- All that the command of such a timer may call, and read from its ctx.
local PLAIN = collections.set { "after", "at", "cancel", "due", "push", "timer" }
local ADVICE = "Ask the other services which of this work they have done since the backup, and "
  .. "remove that. Then add --force to release the rest."

---Returns the first node of a command that may depend on more than its arguments, and its name.
---@param handler table
---@return table?, string?
local function find_varying_node(handler)
  local state, _, ctx = table.unpack(handler.scope.parameters)
  local found, name
  tree.walk(handler, function(node)
    local part = node.kind == "call" and not node.method and node.target
      or ctx and node.variable == ctx and (node.parent.base == node and node.parent or node)
      or (node.method or state and node.variable == state) and node
    if not found and part and not PLAIN[part.key] then
      found, name = part, part.key or part.method or part.name or "a function"
    end
  end)
  return found, name
end

---Returns a place at which the app's timers may use a value that a restore changes, or nil.
---@param files table<string, string>
---@param served table machine:names()
---@return string?
local function find_varying(files, served)
  local commands, has_timer = collections.set(served.commands), false
  local program = programs.of(files)
  for _, call in ipairs(program.fsm.calls) do
    if SETS_TIMER[call.callee.key] then
      local command = program:constant(call.arguments[2])
      local handler = commands[command] and program.handlers["command " .. command]
      if not handler then
        return ("%s:%d sets a timer"):format(call.node.path, call.node.line)
      end
      local node, name = find_varying_node(handler)
      if node then return ("%s:%d uses `%s`"):format(node.path, node.line, name) end
      has_timer = true
    end
  end
  return not has_timer and "the source does not show its timers" or nil
end

---Returns the problems that should stop a release, each as a text.
---@param bundle string The running app.
---@param level integer? The cluster's level.
---@param exec fun(request: table): table?, table? Sends the command "$exec" to the app.
---@param mask deploy.mask
---@return string[]
function M.objections(bundle, level, exec, mask)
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

  local texts, varying = {}, find_varying(fsm.files(bundle), machine:names())
  for _, problem in ipairs(reviews.run(remote, "release", mask)) do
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
---@param mask deploy.mask
function M.check(cluster, mask)
  local status = cluster:current_status()
  if not (status.work_held and status.app.loaded) then return end
  local function exec(request)
    return cluster.client:command("$exec", request, { session = false })
  end
  local bundle = cluster:ask_leader("app/bundles", true).running
  mask:add(bundle)
  local texts = M.objections(bundle, status.level, exec, mask)
  if not texts[1] then return end
  texts[#texts + 1] = mask.count > 0 and masks.NOTE or nil
  fail("conflict", "nothing was released:\n%s\n%s", table.concat(texts, "\n"), ADVICE)
end

return M
