-- Sorts the settings of a node into the sections of `moonclave help settings`. The settings
-- themselves, with their defaults and descriptions, come from the table in
-- src/host/settings.h.
local program = require "moonclave.program"

local M = {}

M.INTRODUCTION = [[
Each setting is a flag of `start`, `cluster` and `dev`, and a name in a config file (with _ for -). `moonclave config`
shows and changes the settings of a running cluster. The defaults suit most clusters.

  moonclave start --config node.lua --request-timeout-ms 2s --state-bytes-max 4GiB

A value is a whole number in the setting's unit, or has a unit: B KiB MiB GiB TiB, ms s min h d. Brackets show the
default and the unit. A setting that is marked "cluster" is equal on all nodes: its flag counts only when the cluster
is created, and after that `moonclave config set` changes it.
]]

local function one_of(names)
  return function(row) return (" " .. names .. " "):find("%s" .. row.name .. "%s") end
end

local is_common =
  one_of [[election_timeout_ms heartbeat_ms request_timeout_ms leases follower_reads snapshot_log_bytes
  clients_max client_memory_max api_workers command_steps_max query_memory_max state_bytes_max]]

local is_internal =
  one_of [[append_bytes_max append_window uncommitted_bytes_max log_cache_bytes_max
  snapshot_idle_entries snapshot_chunk_bytes snapshot_window trailing_entries disk_retry_ms events_max
  waiting_requests_max frame_bytes_max http_head_bytes_max api_files_max block_bytes_max session_window
  user_streams_max user_stream_ms]]

-- Returns the sections in the order of the help. Each has a `heading`, and rows in the form of
-- flags (flags.lua).
function M.sections()
  local common, node = { heading = "The most common settings" }, { heading = "Tuning a node" }
  local cluster = { heading = "Limits of the app, of sessions and of idempotency keys" }
  local policy = { heading = "The membership policy" }
  local internal = { heading = "Internal limits, which tests lower to reach rare cases" }
  for _, row in ipairs(program.settings()) do
    local section = is_common(row) and common
      or is_internal(row) and internal
      or row.name:find "^policy_" and policy
      or row.scope == "cluster" and cluster
      or node
    local text = ("%s (%s; %s%s)"):format(
      row.help,
      row.text,
      row.unit,
      row.scope == "cluster" and "; cluster" or ""
    )
    section[#section + 1] = { row.name, text, value = "N" }
  end
  return { common, node, cluster, policy, internal }
end

return M
