-- Finds the nodes of 1.1.0 and earlier that this program would not start with their present flags.
-- systemd does not restart a node after such an error, so `upgrade check` must say it first.
-- Those nodes do not report their flags, which can only be read from /proc on their own machine.
local add = require "moonclave.cli.upgrade.report".add
local credentials = require "moonclave.client.credentials"
local program = require "moonclave.program"

local PROBE_S = 2

---@class upgrade.Process
---@field words string the command line, with a zero byte around each word, and each value as a word
---@field config string the text of the config file, or ""
---@field folder string the working folder

---@param path string
---@return string?
local function read(path)
  if program.is_special(path) then return nil end -- A pipe could block.
  local file <close> = io.open(path, "rb")
  return file and file:read "a"
end

---Returns the node's process, or nil if it is not on this machine or cannot be inspected.
---@param status table
---@return upgrade.Process?
local function find_process(status)
  local proc = ("/proc/%d/"):format(status.process.pid)
  local words = (read(proc .. "cmdline") or ""):gsub("(\0%-%-[%w_-]+)=", "%1\0")
  if not words:find "^[^\0]*\0start\0" then return nil end

  local path, config = words:match "\0%-%-config\0([^\0]*)", "" ---@type string?, string?
  if path then config = read(proc .. (path:find "^/" and "root" or "cwd/") .. path) end
  if not config then return nil end

  -- A node on another machine may have the same process id as a node on this one.
  local id = status.id:gsub("%p", "%%%0")
  if words:find("\0%-%-id\0" .. id .. "\0") or config:find("[\"']" .. id .. "[\"']") then
    return { words = words, config = config, folder = proc .. "cwd" }
  end
end

---@param report table
---@param status table
local function check_insecure(report, status)
  local process = find_process(status)
  local variables = process and read(("/proc/%d/environ"):format(status.process.pid)) or ""
  if status.insecure or process and process.words:find "\0%-%-insecure\0" then return end
  if ("\0" .. variables):find("\0MOONCLAVE_INSECURE=1\0", 1, true) then return end
  local text = "%s has neither a secret nor --insecure, so this program would not start it. Give "
    .. "the cluster a secret (`moonclave help security`). Or, if every client may have full "
    .. "control, restart the node with MOONCLAVE_INSECURE=1 in its environment, or with --insecure"
  add(report.problems, "start", text, status.id)
end

---Returns false if it cannot tell whether the node has --data.
---@param report table
---@param status table
---@return boolean
local function check_data(report, status)
  local process = find_process(status)
  if not process then return false end
  if process.words:find "\0%-%-data\0" then return true end
  local settings = process.config:gsub("%-%-[^\n]*", ""):gsub("app_config%s*=%s*%b{}", "")
  if settings:find "%f[%w_]data[\"'%]%s]*=" then return true end
  local folder = program.path(process.folder) or "."
  local text = "%s has a secret but no --data, so this program would not start it: restart it with "
    .. "--data %s/data/%s"
  add(report.problems, "start", text, status.id, folder, status.id)
  return true
end

---@param version string? nil if the member's release is not known
---@return boolean
local function may_be_old(version) return not version or version:find "^1%.[01]%." ~= nil end

---Adds the findings to the report.
---@param report table
---@param cluster table
---@param asked table the status of the node at --addr
---@param leader table the leader's status
return function(report, cluster, asked, leader)
  local has_secret, unknown, has_archiver = credentials.given(), {}, false
  local known = { [asked.id] = asked, [leader.id] = leader }
  for _, member in ipairs(leader.configuration) do
    if may_be_old((known[member.id] or member).version) then
      local status = known[member.id] or cluster.probe(member.address, PROBE_S)
      if status and not has_secret then
        check_insecure(report, status)
      elseif not (status and check_data(report, status)) then
        unknown[#unknown + 1] = member.id
      end
      has_archiver = has_archiver or status and status.archive.expected
    end
  end

  if unknown[1] then
    local needed = has_secret and "--data, which the supplied unit and manifests pass"
      or "a secret, --insecure or MOONCLAVE_INSECURE=1"
    local text =
      "the flags of %s cannot be read from here. This program starts a node only with %s"
    add(report.warnings, "start", text, table.concat(unknown, ", "), needed)
  end
  if has_archiver then
    local text = "this program's `backup --follow` needs --keep once if an earlier release has "
      .. "begun the archive, and it reaches back more than 7 days"
    add(report.warnings, "archive", "%s", text)
  end
end
