-- Measures what the nodes of a system use, with all their threads and child processes (proc(5)).
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local uv = require "luv"

local M = {}
local TICKS_PER_SECOND = tonumber((shell.output "getconf CLK_TCK"))

-- Returns an empty string if the process or thread has ended.
local function proc(path, ...)
  local file <close> = io.open("/proc/" .. path:format(...))
  return file and file:read "a" or ""
end

local function add_process(used, pid)
  local counters = proc("%s/io", pid) -- these include the children that have ended
  used.disk_bytes = used.disk_bytes + (counters:match "\nwrite_bytes: (%d+)" or 0)
  used.call_bytes = used.call_bytes + (counters:match "wchar: (%d+)" or 0)
  local threads = uv.fs_scandir(("/proc/%s/task"):format(pid))
  if not threads then return end
  for thread in uv.fs_scandir_next, threads do
    for count in proc("%s/task/%s/status", pid, thread):gmatch "ctxt_switches:%s*(%d+)" do
      used.switches[thread] = (used.switches[thread] or 0) + count
    end
  end
end

-- Returns the processor time of the descendants of a process, or of "self", that have ended and
-- were waited for (cutime and cstime), such as Postgres' autovacuum workers.
function M.ended_children_seconds(pid)
  local user, system = proc("%s/stat", pid):match("^.*%)" .. (" %S+"):rep(13) .. " (%d+) (%d+)")
  return (user + system) / TICKS_PER_SECOND
end

local function read(c, name)
  local pid = c.nodes[name].process.pid
  local seconds = kit.processor_seconds(c, { name }) + M.ended_children_seconds(pid)
  local used = { us = seconds * 1e6, disk_bytes = 0, call_bytes = 0, switches = {} }
  add_process(used, pid)
  for child in proc("%d/task/%d/children", pid, pid):gmatch "%d+" do
    add_process(used, child)
  end
  return used
end

-- Returns a function that returns what the nodes have used since this call:
--   us           the user and system time of all nodes together
--   node_us      the same of one node. This and the other fields are the maximum over the nodes
--   disk_bytes   the bytes sent to the storage layer
--   call_bytes   the bytes passed to write(2) and its relatives, also for sockets
--   switches     the voluntary and involuntary context switches of the threads that still exist
function M.meter(c)
  local began = {}
  for _, name in ipairs(c.names) do
    began[name] = read(c, name)
  end
  return function()
    local used = { us = 0 }
    local function keep_max(field, value) used[field] = math.max(used[field] or 0, value) end
    for name, before in pairs(began) do
      local now, switches = read(c, name), 0
      for thread, count in pairs(now.switches) do
        switches = switches + count - (before.switches[thread] or 0)
      end
      used.us = used.us + now.us - before.us
      keep_max("node_us", now.us - before.us)
      keep_max("disk_bytes", now.disk_bytes - before.disk_bytes)
      keep_max("call_bytes", now.call_bytes - before.call_bytes)
      keep_max("switches", switches)
    end
    return used
  end
end

return M
