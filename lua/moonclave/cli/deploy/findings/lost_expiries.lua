-- Finds the keys that a deploy keeps without their expiries. Deleting an expiring key is no fault.
--
-- A key is kept if its path still exists. It is also kept if it returns in data that the deploy
-- adds: under its name in a table that is no larger than its old one, with its value, or in a table
-- whose keys are all renamed. A key that still expires in its old place counts only if its whole
-- table was copied, because an index of such keys has another size or other keys.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local printer = require "moonclave.base.printer"
local programs = require "moonclave.kit.source.program"
local system_root = require "moonclave.cli.stored.system_root"
local tree = require "moonclave.cli.stored.tree"

local M = {}

local SAMPLES_MAX = 100 -- the keys of one table that are searched for in the added data
local NEVER_MS = (1 << 53) - 1
local TEXT = "%s expires, but after the deploy %s would stay for ever. Assigning or copying a "
  .. "value drops its expiry: read `local time = expires(t, k)` first, and call "
  .. "`expire(u, k, time)` afterwards, or `expire(u, k, nil)` if the key is meant to stay"

-- ---- expiries as a tree ----

-- A *branch* has the branches below it by key, a list of those keys under KEYS, and the time of its
-- own expiry under TIME.
local KEYS, TIME = {}, {}

local function expiries_of(machine, now_ms)
  local root = {}
  for path, time_ms in system_root.expiries(machine) do
    local branch = root
    for _, key in ipairs(time_ms > now_ms and channel.unpack(path) or {}) do
      if not branch[key] then collections.add_to(branch, KEYS, key) end
      branch[key] = branch[key] or {}
      branch = branch[key]
    end
    if branch ~= root then branch[TIME] = time_ms end
  end
  return root
end

local NONE = {}

local function extended(path, key) return collections.append({ table.unpack(path) }, { key }) end

-- A *side* is { machine, value, count, expiries }: a value, its number of keys if it is a table,
-- and its branch.
local function child(side, key)
  local value, count = tree.get(side.machine, side.count ~= nil and side.value, key)
  local expiries = side.expiries[key] or NONE
  return { machine = side.machine, value = value, count = count, expiries = expiries }
end

-- Returns a key for the tables and the strings that are equal. Other values are too often alike.
local function identity_of(side)
  if (side.count or 0) > 0 then return side.machine:table_hash(side.value) end
  return type(side.value) == "string" and side.value or nil
end

-- ---- the old keys ----

-- Notes an expiring key of the table `old`, which the search may find in the added data.
local function note_wanted(search, path, key, old, is_gone)
  local wanted = { path = extended(path, key), count = old.count, is_gone = is_gone }
  wanted.time = old.expiries[key][TIME]
  if is_gone or not search.by_key[key] then search.by_key[key] = wanted end
  local identity = is_gone and identity_of(child(old, key))
  if identity then search.by_value[identity] = wanted end
  return wanted
end

-- Visits the expiries of the old state within the table at `path`. `noted` counts its expiring keys
-- that are gone, and the others.
local function visit_old(search, path, old, new)
  local noted, wanted = { gone = 0, others = 0 }, nil
  for _, key in ipairs(old.expiries[KEYS] or NONE) do
    if search.kept then return end
    local is = child(new, key)
    if old.expiries[key][TIME] then
      local is_gone = is.value == nil
      if not is_gone and is.expiries == NONE then search.kept = extended(path, key) end
      local kind = is_gone and "gone" or "others"
      noted[kind] = noted[kind] + 1
      if noted[kind] <= SAMPLES_MAX then
        wanted = note_wanted(search, path, key, old, is_gone)
      end
    elseif not is.expiries[TIME] then
      visit_old(search, extended(path, key), child(old, key), is)
    end
  end

  local are_renamed = noted.gone == old.count and new.count == old.count
  if are_renamed and new.expiries == NONE then
    wanted.found = false
    table.insert(search.found, wanted)
  end
end

-- ---- the added data ----

local function is_same_key(wanted, key, count)
  if wanted.is_gone and not math.type(key) then return count <= wanted.count end
  return count == wanted.count
end

-- A string may also stand in unrelated records, as the name of a session's user does.
local function is_same_value(wanted, key, count, side)
  return side.count or count == wanted.count or collections.contains(wanted.path, key)
end

-- Visits the keys of the new state that the old one lacks, within the table at `path`.
local function visit_new(search, path, old, new)
  if old.count and old.machine:table_hash(old.value) == new.machine:table_hash(new.value) then
    return
  end
  for key, value, count in new.machine:scan(new.value) do
    local was = child(old, key)
    local is = { machine = new.machine, value = value, count = count }
    is.expiries = new.expiries[key] or NONE

    local time = is.expiries[TIME]
    if time and time ~= was.expiries[TIME] then search.carried[time] = true end
    if was.value == nil then
      local wanted = search.by_key[key]
      if wanted and time then wanted.is_carried = true end
      if not (wanted and is_same_key(wanted, key, new.count)) then
        wanted = search.by_value[identity_of(is)]
        wanted = wanted and is_same_value(wanted, key, new.count, is) and wanted
      end
      if wanted and is.expiries == NONE and wanted.found == nil then
        wanted.found = extended(path, key)
        table.insert(search.found, wanted)
      end
    end
    if count and not time then visit_new(search, extended(path, key), was, is) end
  end
end

-- Returns { from, to } with the paths of a key that has lost its expiry, or nil. `to` is nil if the
-- path is the same, and false if the key's new name is unknown.
local function find_kept(old_machine, new_machine, now_ms)
  local function root_of(machine)
    return { machine = machine, count = math.huge, expiries = expiries_of(machine, now_ms) }
  end
  local old, new = root_of(old_machine), root_of(new_machine)
  local search = { by_key = {}, by_value = {}, carried = {}, found = {} }
  visit_old(search, {}, old, new)
  if search.kept then return { from = search.kept } end

  visit_new(search, {}, old, new)
  for _, wanted in ipairs(search.found) do
    if not (wanted.is_carried or search.carried[wanted.time]) then
      return { from = wanted.path, to = wanted.found }
    end
  end
end

-- ---- intent ----

-- This goes before a file's first line. The key may not exist, which only a time makes an error.
local LENIENT = (
  "local plain = expire local function expire(t, k, time) "
  .. "if time == %d then pcall(plain, t, k, time) else plain(t, k, time) end end "
):format(NEVER_MS)

-- Returns a bundle in which `expire(t, k, nil)` leaves an expiry that the search can see. A nil
-- that is computed shows no intent, so only the source can tell the two apart.
local function with_visible_intent(bundle)
  local files = fsm.files(bundle)
  local script, offsets = programs.of(files).loadable, {}
  for _, call in ipairs(script.calls) do
    local time = call.name == "expire" and call.arguments[3]
    if time and time.word == "nil" then
      offsets[time.path] =
        collections.merge(offsets[time.path] or {}, { [time.offset] = NEVER_MS })
    end
  end
  for path in pairs(script.has) do
    files[path] = LENIENT .. files[path]:gsub("()nil", offsets[path] or {})
  end
  return (fsm.bundle(files))
end

-- Returns the result of find_kept for a deploy of a bundle, apart from what it does on purpose.
local function find_unintended(deploy, bundle)
  local machine = deploy.copy_old()
  if machine:upgrade(with_visible_intent(bundle), deploy.entry) ~= "ok" then
    machine = deploy.new
  end
  return find_kept(deploy.old, machine, deploy.entry.time)
end

---Returns a list with at most one finding. It has `is_shared` if deploying the running version
---again would lose expiries too.
---@param deploy moonclave.cli.deploy.change
---@return table[]
function M.find(deploy)
  local old, new = deploy.old, deploy.new
  local is_unchanged = old:table_hash() == new:table_hash()
    and system_root.count_expiries(old) == system_root.count_expiries(new)
  if is_unchanged or system_root.count_expiries(old) == 0 then return {} end

  local kept = find_kept(old, new, deploy.entry.time) and find_unintended(deploy, deploy.bundle)
  if not kept then return {} end
  local from = printer.state_path(deploy.mask:path(kept.from))
  local to = kept.to and printer.state_path(deploy.mask:path(kept.to))
    or kept.to == false and "its renamed key"
    or "it"
  local text = TEXT:format(from, to)
  local finding = { file = "fsm.lua", line = 0, rule = "expiry", text = text }
  finding.is_shared = old:version() == new:version()
    and find_unintended(deploy, deploy.running) ~= nil
  return { finding }
end

return M
