-- Sorts the settings of a node into the sections of `moonclave help settings`. The settings
-- themselves, with their defaults and descriptions, come from the table in
-- src/base/settings/settings.h.
local program = require "moonclave.program"

local M = {}

M.INTRODUCTION = [[
Each setting is a flag of `start` and `dev`, and a name in a config file (with _ for -). `moonclave config`
shows and changes the settings of a running cluster. The defaults suit most clusters.

  moonclave start --config node.lua --request-timeout-ms 2s --state-bytes-max 4GiB

A value is a whole number in the setting's unit, or has a unit: B KiB MiB GiB TiB, ms s min h d. Brackets show the
default and the unit. A setting that is marked "cluster" is equal on all nodes: its flag counts only when the cluster
is created, and after that `moonclave config set` changes it.

The settings in the last section are experimental: any release may change or remove them, so they
need the flag --experimental. The others are stable, as `moonclave help stability` explains.

The guide has more: `moonclave help capacity`.
]]

local function one_of(names)
  return function(row) return (" " .. names .. " "):find("%s" .. row.name .. "%s") end
end

local is_common = one_of [[election_timeout_ms heartbeat_ms request_timeout_ms lease_reads
  snapshot_log_bytes clients_max client_memory_max api_workers command_steps_max query_memory_max
  state_bytes_max]]

-- Describes a setting in the form of a flag (flags.lua). The guide's page uses its `setting`.
local function as_flag(row)
  local scope = row.scope == "cluster" and "; cluster" or ""
  local text = ("%s (%s; %s%s)"):format(row.help, row.text, row.unit, scope)
  return { row.name, text, value = "N", setting = row }
end

-- Returns the sections in the order of the help. Each is a list of flags with a `heading`.
function M.sections()
  local common, node = { heading = "The most common settings" }, { heading = "Tuning a node" }
  local cluster = { heading = "Limits of the app, of sessions and of idempotency keys" }
  local policy = { heading = "The membership policy" }
  local experimental = { heading = "Experimental settings" }
  for _, row in ipairs(program.settings()) do
    local section = row.experimental and experimental
      or is_common(row) and common
      or row.name:find "^policy_" and policy
      or row.scope == "cluster" and cluster
      or node
    section[#section + 1] = as_flag(row)
  end
  return { common, node, cluster, policy, experimental }
end

-- Returns a section that has only the setting with this name, or nil if there is no such setting.
-- The name may have dashes instead of underscores.
function M.section_of(name)
  name = name:gsub("-", "_")
  for _, row in ipairs(program.settings()) do
    if row.name == name then
      return {
        as_flag(row),
        heading = row.experimental and "An experimental setting, which needs --experimental"
          or "A setting",
      }
    end
  end
end

return M
