-- Collects the mistakes that show only when a new version is compared with the running one, or with
-- the cluster's data. Each function returns texts that say what is wrong and what to do.
local bounded = require "moonclave.cli.check.bounded"
local collections = require "moonclave.base.collections"
local doubled_timers = require "moonclave.cli.check.doubled_timers"
local fsm = require "moonclave.fsmcore"
local gate = require "moonclave.cli.check.gate"
local lost_expiries = require "moonclave.cli.deploy.lost_expiries"
local names = require "moonclave.base.names"
local new_fields = require "moonclave.cli.deploy.new_fields"
local new_steps = require "moonclave.cli.deploy.new_steps"

local M = {}

---@class moonclave.cli.deploy.change
---@field running string  the running bundle
---@field bundle string  the new one
---@field old table  the machine before the deploy
---@field new table  the machine after it
---@field copy_old fun(): table  returns a copy of `old`
---@field entry table  the entry of the deploy
---@field about table  has the cluster's `settings` and `level`
---@field config table  the argument of `init`
---@field mask deploy.mask
---@field is_rollback? boolean

local function texts_of(findings)
  local texts, shared = {}, {}
  for _, one in ipairs(findings) do
    table.insert(one.is_shared and shared or texts, gate.text_of(one))
  end
  return texts, shared
end

-- Matches the SELECT of a feed (../../modules/fsm.lua), and captures the name of its table.
local FEED_TABLE = 'FROM "([^"]+)" WHERE %(_index, _number%) > %(:index, :number%)'
local FEED_MOVED = "the feed `%s` would read the table %s instead of %s, so its readers would skip "
  .. "the rows that are older than their cursors: give the feed another name"

-- A cursor does not record its table. A new or renamed table has no rows that it would skip.
---@param deploy moonclave.cli.deploy.change
---@return string[]
local function moved_feeds(deploy)
  local old, new, texts = deploy.old:sql() or {}, deploy.new:sql() or {}, {}
  for _, name in ipairs(names.of(new.queries or {})) do
    local from = ((old.queries or {})[name] or ""):match(FEED_TABLE)
    local to = new.queries[name]:match(FEED_TABLE)
    if from and to and from ~= to and old.tables[to] then
      texts[#texts + 1] = FEED_MOVED:format(name, to, from)
    end
  end
  return texts
end

---Compares the migrations of two bundles, which needs no state.
---@param running string
---@param bundle string
---@param from table<string, integer>  the versions of the data, as in inexact.lua
---@param to table<string, integer>  those of the new app
---@return string[]
function M.in_source(running, bundle, from, to)
  local old, new = fsm.files(running), fsm.files(bundle)
  return (texts_of(bounded.run("migrations", new_steps.find, old, new, from, to)))
end

---Examines a deploy, and changes neither of its machines.
---@param deploy moonclave.cli.deploy.change
---@return string[] objections
---@return string[] warnings  the mistakes that the running version shares
function M.in_deploy(deploy)
  local findings = deploy.is_rollback and {} or new_fields.find(deploy)
  collections.append(findings, lost_expiries.find(deploy))
  -- Each such deploy adds a timer, so it does not help that the running version has done the same.
  collections.append(findings, doubled_timers.in_deploy(deploy))
  local objections, warnings = texts_of(findings)
  collections.append(deploy.is_rollback and warnings or objections, moved_feeds(deploy))
  return objections, warnings
end

---Examines the substitute of `restore --app`, which has been deployed over itself.
---@param deploy moonclave.cli.deploy.change  with `old` equal to `new`, which is spoiled
---@return string[]
function M.in_substitute(deploy)
  local findings = new_fields.find(deploy)
  collections.append(
    findings,
    doubled_timers.in_each_deploy(deploy.new, deploy.bundle, deploy.entry)
  )
  return (texts_of(findings))
end

return M
