-- The versions of the app that a cluster keeps, and who has deployed them when.
--
-- The cluster itself knows only the time of the last deploy. This program notes the rest in the
-- text that the cluster stores for inexact.lua. So the notes are in snapshots and backups. Each
-- is a word "@HASH,ACTION,TIME_MS,USER,TOKEN", in which only the hash cannot be empty. The first is
-- about the running app, and the second about the previous one.
--
-- A deploy by another program deletes the notes, or leaves them as they were. They therefore count
-- only if their hashes are those of the kept versions.
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local environment = require "moonclave.base.environment"
local fsm = require "moonclave.fsmcore"

local M = {}

---Below this compatibility level, a deploy writes no notes, so that its entry stays as it was.
M.NOTES_LEVEL = 7

local NAME_BYTES_MAX = 64

---@class versions.Note
---@field hash string
---@field action? string "deploy" or "rollback"
---@field time_ms? integer
---@field user? string The login name of whoever ran the command.
---@field token? string The name of the token that the command used.

---@class versions.Version: versions.Note
---@field bundle string
---@field files table<string, string> The contents of the files, by their paths.

---@class versions.Kept
---@field running? versions.Version
---@field previous? versions.Version
---@field index? integer The log entry that has installed the running app.
---@field is_restored? boolean True if that entry was a restore.

---@param record string
---@return versions.Note[]
local function notes_in(record)
  local notes = {}
  for hash, action, time_ms, user, token in record:gmatch "@(%x+),(%l*),(%d*),([^%s,]*),(%S*)" do
    notes[#notes + 1] = {
      hash = hash,
      action = action:match ".+",
      time_ms = math.tointeger(tonumber(time_ms)),
      user = user:match ".+",
      token = token:match ".+",
    }
  end
  return notes
end

---A word has no colon, because inexact.lua would take it for one of its own.
---@param note versions.Note
---@return string
local function word_of(note)
  local function name(text) return ((text or ""):sub(1, NAME_BYTES_MAX):gsub("[%s%c,:]", "_")) end
  local head = ("@%s,%s,%s"):format(note.hash, note.action or "", note.time_ms or "")
  return ("%s,%s,%s"):format(head, name(note.user), name(note.token))
end

---@param bundle? string
---@return versions.Version?
local function version_of(bundle)
  if not bundle or bundle == "" then return nil end
  local files, hash = fsm.files(bundle)
  return { bundle = bundle, files = files, hash = ("%016x"):format(hash) }
end

---Returns the kept versions, with what is known about their deploys.
---@param bundles table the response of the RPC method `app/bundles`
---@return versions.Kept
function M.read(bundles)
  local running, previous = version_of(bundles.running), version_of(bundles.previous)
  if not running then return {} end

  local notes = notes_in(bundles.inexact or "")
  local are_current = (notes[1] or {}).hash == running.hash
    and (notes[2] or {}).hash == (previous or {}).hash
  if are_current then
    collections.merge(running, notes[1])
    collections.merge(previous or {}, notes[2] or {})
  end

  -- `restore --app` keeps the time of the app that it replaces.
  if are_current or not bundles.restored then
    running.time_ms = running.time_ms or bundles.time_ms
  end
  return {
    running = running,
    previous = previous,
    index = bundles.index,
    is_restored = bundles.restored,
  }
end

---Containers often set no variable with the user's name.
---@return string?
local function login_name()
  local name = environment.get "SUDO_USER" or environment.get "USER" or ""
  if name ~= "" then return name end
  local pipe <close> = assert(io.popen "id -un 2>/dev/null")
  return pipe:read()
end

---Like `read`, but asks the cluster, and raises an error if it has no app.
---@param cluster table
---@return versions.Kept
function M.fetch(cluster)
  local kept = M.read(cluster:ask_leader "app/bundles")
  cluster.require_app { app = { waiting = not kept.running } }
  return kept
end

---Returns the notes that the cluster is to store with a deploy.
---@param kept versions.Kept the versions before the deploy
---@param hash string the hash of the new app
---@param options { rollback?: boolean, drop_dormant?: boolean }
---@param is_loaded boolean false if the running app does not load, so that it will not be kept
---@return string
function M.next_notes(kept, hash, options, is_loaded)
  ---@type versions.Note?, versions.Note?
  local running, previous = kept.running, kept.previous
  if not options.drop_dormant then
    if is_loaded then previous = not options.rollback and running or nil end
    running = {
      hash = hash,
      action = options.rollback and "rollback" or "deploy",
      user = login_name(),
      token = (credentials.token or ""):match "^mct1%.%l+%.([%w_-]+)%.",
    }
  end
  return word_of(assert(running)) .. (previous and " " .. word_of(previous) or "")
end

return M
