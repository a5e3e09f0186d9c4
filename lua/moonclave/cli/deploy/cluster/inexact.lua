-- The cluster's record of the migrations that a rollback has not undone exactly. Running one of
-- them again needs --force, because the data may still be in its migrated form.
--
-- Only the dry run can test a rollback (round_trip.lua), so this program keeps the record, and
-- sends it with a deploy. The cluster stores it beside the app without reading it, and so backups
-- have it too. It is a text such as ":2 :3 jobs:2". Each word is the name of a module, which is
-- empty for the app, and the version that the migration leads to. It has none of the app's data.
-- The notes of versions.lua follow in the same text.
--
-- *Versions* are maps from those names to version numbers.
local collections = require "moonclave.base.collections"
local modules = require "moonclave.cli.stored.modules"

local M = {}

---The end of each objection.
M.REMEDY = "check the data, and repair it with `moonclave exec` before you force the deploy"

local APP = ""
local WORD = "([^%s:]*):(%d+)"
local OBJECTION = "the migration of %s to version %s has run before, and its rollback was inexact "
  .. "or unchecked, so running it again may convert data twice. Correcting the rollback function "
  .. "does not repair the data: "
  .. M.REMEDY

local function word(name, version) return ("%s:%d"):format(name, version) end

---Returns the versions of a machine's app.
function M.versions(machine)
  return collections.merge({ [APP] = machine:version() }, modules.versions(machine))
end

---Returns the versions of a cluster's data. `running` is the response of the RPC method `app`, and
---`dormant` is that field of the status. It lacks the versions of the dormant modules, so they
---count as 0, which is below all their recorded migrations.
function M.stored_versions(running, dormant)
  local versions = collections.merge({ [APP] = running.version }, running.modules or {})
  for name in pairs(dormant and dormant.modules or {}) do
    versions[name] = 0
  end
  return versions
end

---Returns a list of texts about the recorded migrations that lie between the versions.
function M.objections(record, from, to)
  local repeated, list = {}, {}
  for name, digits in record:gmatch(WORD) do
    local version = tonumber(digits)
    if version > (from[name] or version) and version <= (to[name] or 0) then
      collections.add_to(repeated, name, version)
    end
  end
  for i, name in ipairs(collections.keys(repeated)) do
    table.sort(repeated[name])
    local owner = name == APP and "the app" or "the module " .. name
    list[i] = OBJECTION:format(owner, table.concat(repeated[name], " and "))
  end
  return list
end

---Returns the record after a deploy between the versions. It loses the migrations that have run
---again, and those of modules whose data is gone. With `is_inexact`, it gains all migrations that
---the deploy undoes, because the test cannot tell which of their rollback functions is wrong.
function M.next_record(record, from, to, is_inexact)
  local words = {}
  for name, version in record:gmatch(WORD) do
    if from[name] and tonumber(version) > math.max(from[name], to[name] or 0) then
      words[word(name, version)] = true
    end
  end
  for name, lower in pairs(is_inexact and to or {}) do
    for version = lower + 1, from[name] or 0 do
      words[word(name, version)] = true
    end
  end
  return table.concat(collections.keys(words), " ")
end

return M
