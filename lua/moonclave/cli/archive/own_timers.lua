-- Tries the overdue timers of a backup's app on a copy of its state. No hold stops the app's own
-- timers, so an operator must see before a restore what they will do.
local changes = require "moonclave.cli.stored.changes"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local differences = require "moonclave.cli.differences"
local fsm = require "moonclave.fsmcore"
local modules = require "moonclave.cli.stored.modules"
local offline = require "moonclave.cli.archive.offline"
local plural = require "moonclave.base.format".plural
local samples = require "moonclave.cli.deploy.calls.sample"
local system_root = require "moonclave.cli.stored.system_root"

local M = {}

local TRIED_MAX = 1000 -- for each command
local EPOCH_JUMP = 1 << 40 -- A restore raises ctx.epoch by about this much, or more.

---@class archive.timer_command
---@field name string
---@field overdue integer The number of its overdue timers.
---@field ran integer Those that have succeeded on the copy.
---@field failed integer
---@field error? string The first failure.
---@field untried integer Those beyond the limits, and those that read SQL rows.

---@class archive.timer_effects
---@field commands archive.timer_command[]
---@field state table The changes of the app's own state, as from differences.for_report.
---@field counts { module: string, name: string, before: integer, after: integer }[] The changes
---  in the query `counts` of the modules.
---@field writes_rows boolean

---Returns the earliest overdue timers of the app's own commands, and those commands by name.
---@param machine table
---@param is_module table<string, any>
---@param now_ms integer
---@return table[] timers
---@return table<string, archive.timer_command> commands
local function choose(machine, is_module, now_ms)
  local timers, commands = {}, {}
  for timer in system_root.timers(machine) do
    if timer.time > now_ms then break end
    local name = timer.command
    if not is_module[name:match "^(.-)%." or ""] then
      local one = commands[name]
        or { name = name, overdue = 0, ran = 0, failed = 0, untried = 0 }
      commands[name], one.overdue = one, one.overdue + 1
      if one.overdue <= TRIED_MAX then
        timers[#timers + 1] = timer
      else
        one.untried = one.untried + 1
      end
    end
  end
  return timers, commands
end

---A module's state is private, so its counts show what the timers have done to it.
---@param old table
---@param new table
---@return table[]
local function changed_counts(old, new)
  local function counts_of(machine, module)
    local code, counts = machine:query(module .. ".counts", {})
    return code == "ok" and type(counts) == "table" and counts or {}
  end

  local list = fsm.array {}
  for _, module in ipairs(modules.list(old)) do
    local before, after = counts_of(old, module.name), counts_of(new, module.name)
    for _, name in ipairs(module.kind and collections.keys(after) or {}) do
      if math.type(before[name]) and math.type(after[name]) and before[name] ~= after[name] then
        list[#list + 1] =
          { module = module.name, name = name, before = before[name], after = after[name] }
      end
    end
  end
  return list
end

---Runs the overdue timers of the app's own commands. Returns nil if there is none.
---@param machine table It has the backup's state, and is not changed.
---@param reader table The backup's reader, and `about` its description (../backups/).
---@param about table
---@param now_ms integer The replicated time of the restore.
---@param mask deploy.mask
---@return archive.timer_effects?
function M.try(machine, reader, about, now_ms, mask)
  local is_module = modules.versions(machine)
  local timers, commands = choose(machine, is_module, now_ms)
  if not timers[1] then return nil end

  local new, app = offline.load_app(reader, about), reader:system()
  new:restore_copy(app.last, machine)
  new:follow_rows(function() end, about.index) -- The rows are not at hand.

  local deadline, writes_rows = channel.clock() + samples.TOTAL_S, false
  for i, timer in ipairs(timers) do
    local one = commands[timer.command]
    local entry = {
      index = about.index + i,
      term = about.term,
      time = now_ms,
      downtime = app.last.downtime,
      fence_offset = app.fence_offset + EPOCH_JUMP,
      holds_work = true,
    }
    local reply = channel.clock() < deadline and samples.reply(new:try_timer(entry, timer.key))
    if not reply or reply.code == "timeout" then
      one.untried = one.untried + 1
    elseif reply.code == "ok" then
      one.ran, writes_rows = one.ran + 1, writes_rows or new:changes(entry.index)[1] ~= nil
    elseif reply.code then -- Otherwise an earlier timer has cancelled it.
      one.failed, one.error = one.failed + 1, one.error or mask:text(reply.body)
    end
  end

  local effects = {
    commands = {},
    state = differences.for_report(changes.between(machine, new, nil, is_module), mask),
    counts = changed_counts(machine, new),
    writes_rows = writes_rows,
  }
  for i, name in ipairs(collections.keys(commands)) do
    effects.commands[i] = commands[name]
  end
  new:close()
  return effects
end

---Returns the lines that describe the result of M.try.
---@param effects? archive.timer_effects
---@return string[]
function M.lines(effects)
  if not effects then return {} end
  local lines, ran = {}, {}
  local function add(text, ...) lines[#lines + 1] = text:format(...) end

  for _, one in ipairs(effects.commands) do
    local function timers(count) return ("%s of %s"):format(plural(count, "timer"), one.name) end
    if one.ran > 0 then ran[#ran + 1] = timers(one.ran) end
    if one.failed > 0 then
      add("effects:  %s will meet an error: %s", timers(one.failed), one.error)
    end
    if one.untried > 0 then
      local text = "effects:  unknown for %s, because the trial is short and has no SQL rows"
      add(text, timers(one.untried))
    end
  end
  if not ran[1] then return lines end

  local details = collections.append({}, effects.state.lines)
  for _, one in ipairs(effects.counts) do
    local text = "          ~ %s.counts().%s  %s -> %s"
    details[#details + 1] = text:format(one.module, one.name, one.before, one.after)
  end
  if effects.writes_rows then details[#details + 1] = "          ~ rows of SQL tables" end
  add(
    "effects:  no hold stops the app's own timers. On a copy, %s %s",
    table.concat(ran, " and "),
    details[1] and "changed this:" or "changed none of the app's own data"
  )
  return collections.append(lines, details)
end

return M
