-- Notices that an app was saved, deploys it, and checks it.
--
-- The files are polled instead of watched, so renames, new folders and shared folders of virtual
-- machines need no special handling. A child process deploys and checks, because api.lua and
-- sim.lua may hang or crash while they load.
local channel = require "moonclave.channel"
local credentials = require "moonclave.client.credentials"
local fsm = require "moonclave.fsmcore"
local inexact = require "moonclave.cli.deploy.cluster.inexact"
local process = require "moonclave.process"
local queries = require "moonclave.cli.deploy.calls.queries"
local shell_word = require "moonclave.base.format".shell_word

local reload = {}
reload.__index = reload

local PAUSE_S, SLOW_S = 0.1, 3
local ENTRIES = 300 -- how many entries a check replays

-- In a reloader, `bundle` is the app as last saved (nil if it cannot be read), and `running` is the
-- cluster's app. `deploy` takes the options of `moonclave deploy`, and returns its report.
function reload.new(app, app_config, show, deploy)
  return setmetatable(
    { app = app, app_config = app_config, show = show, deploy = deploy, read_at = 0 },
    reload
  )
end

-- Returns true if the app has changed. Two consecutive reads must agree, because an editor may be
-- in the middle of a save.
function reload:is_saved()
  local began = channel.clock()
  if began < self.read_at then return false end
  local bundle, _, problem = fsm.bundle(self.app)
  local sim <close> = io.open(
    self.app:find "%.lua$" and self.app:gsub("lua$", "sim.lua") or self.app .. "/sim.lua"
  )
  local read, before = (bundle or problem) .. (sim and sim:read "a" or ""), self.read
  self.read, self.read_at = read, began + math.min(PAUSE_S + 10 * (channel.clock() - began), 2)
  if read ~= before or read == self.saved then return false end
  self.saved, self.bundle = read, bundle
  if not bundle then self.show:say("error", problem) end
  return bundle ~= nil
end

-- ---- in the child ----

local function summary(report)
  local version, state = report.version or {}, report.state
  local versions = version.from ~= version.to
    and ("version %d -> %d"):format(version.from, version.to)
  -- An inconclusive dry run compares nothing, and lets only a lower version through.
  if not state then return versions .. "; the dry run was inconclusive" end

  local files = {}
  for i, file in ipairs(report.files) do
    files[i] = file.change == "changed" and file.path
      or ("%s (%s)"):format(file.path, file.change)
  end

  local rows = ""
  for _, text in ipairs(report.revived or {}) do
    rows = ("%s; %s returns with its dormant data"):format(rows, text)
  end
  for _, one in ipairs(report.rows or {}) do
    rows = rows .. "; rows of " .. require "moonclave.cli.deploy.report".row_counts(one)
  end

  return ("%s; %s%s%s"):format(
    table.concat(files, ", "),
    versions and versions .. ", " or "",
    state.added + state.removed + state.changed == 0 and "state kept"
      or ("state migrated: %d added, %d removed, %d changed"):format(
        state.added,
        state.removed,
        state.changed
      ),
    rows
  )
end

-- A save is never forced, so this returns the command with which the user can do that.
local function force_advice(app, addresses)
  local secret = credentials.secret_file
    and " --secret-file " .. shell_word(credentials.secret_file)
  local text = "\nTo force the deploy, run this in another terminal, in the same folder:\n"
    .. "  %s deploy %s --force --addr %s%s"
  return text:format(shell_word(arg[0]), shell_word(app), addresses, secret or "")
end

function reload:work(addresses, send)
  local options =
    { self.app, bundle = self.bundle, addr = addresses, yes = true, json = true, timeout = 60 }
  options.skips_source, options.only_shows_queries, options.show_calls = true, true, true
  local done, result = pcall(self.deploy, options)
  -- Retry if the deploy of the previous save was committed first.
  if not done and result.code == "conflict" then
    done, result = pcall(self.deploy, options)
  end

  if not done then
    local why = (result.message or result)
      :gsub("^.-nothing was sent: ", "")
      :gsub(": the file does not load on this machine", "")
      :gsub(";? %-%-force sends.*", "")
      :gsub("\nstack traceback:.*", "")
    if why:find " %[init%]" or why:find " %[timer%]" then
      why = why .. "\nOr type `reset` in the REPL, to start again with a new state."
    end
    -- No edit of the files removes the objection to a migration after an inexact rollback.
    local must_force = why:find(inexact.REMEDY, 1, true)
    return send("rejected " .. why .. (must_force and force_advice(self.app, addresses) or ""))
  end

  send(result.same and "same " or "reloaded " .. summary(result))
  if result.left_out then send("omitted " .. result.left_out) end
  for _, text in ipairs(result.asked and queries.objections(result.asked) or {}) do
    send("finding " .. text)
  end

  local flags = { app = self.app, app_config = self.app_config, entries = ENTRIES, seed = 1 }
  for _, one in ipairs((require "moonclave.cli.check.command".find(self.bundle, flags))) do
    local position = one.line > 0 and one.file .. ":" .. one.line or one.file
    if not one.note then send(("finding %s: %s [%s]"):format(position, one.text, one.rule)) end
  end
end

-- ---- in the parent ----

function reload:cancel()
  if self.child then self.child:kill() end
  self.child, self.deploying = nil, false
end

function reload:start(addresses)
  self:cancel()
  self.sent, self.deploying, self.slow_at = self.bundle, true, channel.clock() + SLOW_S
  self.child = process.start(function(send) self:work(addresses, send) end)
end

function reload:handle_message(kind, text)
  if kind == "finding" then return self.show:problem("warning", text, self.sent) end
  if kind == "omitted" then
    if text ~= self.left_out then self.show:say("warning", "left out: " .. text) end
    self.left_out = text
    return
  end
  if kind == "rejected" then
    self.show:problem("error", text, self.sent)
    self.show:say("waiting", "the old version keeps running")
  else
    self.running = self.sent
    if kind == "reloaded" then self.show:say(kind, text) end
    if kind == "same" and self.rejected then
      self.show:say("ready", "the files match the running version again")
    end
  end
  self.deploying, self.rejected = false, kind == "rejected"
end

-- Shows what the child has found since the last call.
function reload:listen()
  local child = self.child
  if not child then return end

  process.wait({ child }, 0)
  for message in child.take, child do
    self:handle_message(message:match "^(%l+) (.*)$")
  end

  if self.deploying and channel.clock() > self.slow_at then
    self.slow_at = math.huge
    self.show:say("waiting", "the new version is still loading: save another one to cancel it")
  end

  local ending = child:ended()
  if not ending then return end
  if self.deploying or ending.status ~= 0 then
    local how = ending.signal and "signal " .. ending.signal or "exit code " .. ending.status
    self:handle_message(
      self.deploying and "rejected" or "finding",
      ("the app ended the process that tried it (%s) %s"):format(how, ending.output)
    )
  end
  self.child = nil
end

return reload
