-- Finds the nodes that this program would not start with their present flags and files.
-- systemd does not restart a node after such an error, so `upgrade check` must say it first.
-- Nodes do not report their flags, which can only be read from /proc on their own machine.
local add = require "moonclave.cli.upgrade.report".add
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local flags = require "moonclave.cli.shell.flags"
local fsm = require "moonclave.fsmcore"
local program = require "moonclave.program"

local PROBE_S = 2

---@class upgrade.Process
---@field proc string its folder in /proc, with a final slash
---@field words string its command line, with a zero byte around each flag and each value
---@field arguments string[] the words after `start`, as they were given
---@field variables table<string, string> its environment
---@field config string the text of its config file, or ""

---@param path string
---@return string?
local function read(path)
  if program.is_special(path) then return nil end -- A pipe could block.
  local file <close> = io.open(path, "rb")
  return file and file:read "a"
end

---Returns this process's path for a file that another process knows as `path`.
---@param proc string
---@param path string
---@return string
local function path_as(proc, path) return proc .. (path:find "^/" and "root" or "cwd/") .. path end

---Returns the node's process, or nil if it is not on this machine or cannot be inspected.
---@param status table
---@return upgrade.Process?
local function find_process(status)
  local proc = ("/proc/%d/"):format(status.process.pid)
  local line = read(proc .. "cmdline") or ""
  local words = line:gsub("(\0%-%-[%w_-]+)=", "%1\0")
  if not words:find "^[^\0]*\0start\0" then return nil end

  local path = words:match "\0%-%-config\0([^\0]*)"
  local config = not path and "" or read(path_as(proc, path))
  if not config then return nil end
  config = config:gsub("%-%-[^\n]*", ""):gsub("app_config%s*=%s*%b{}", "")

  -- A node on another machine may have the same process id as a node on this one.
  local id = status.id:gsub("%p", "%%%0")
  if not (words:find("\0%-%-id\0" .. id .. "\0") or config:find("[\"']" .. id .. "[\"']")) then
    return nil
  end

  local process = { proc = proc, words = words, config = config, variables = {} }
  process.arguments = { table.unpack(collections.matches(line, "([^\0]*)\0"), 3) }
  for name, value in (read(proc .. "environ") or ""):gmatch "([^\0=]*)=([^\0]*)\0" do
    process.variables[name] = value
  end
  return process
end

---Raises an error if the APP of a node does not load, as the node does at each start.
---@param process upgrade.Process
---@param node table the options that `start` has returned for the node
local function load_app(process, node)
  local bundle, code, why = fsm.bundle(path_as(process.proc, node.app))
  if code == "not_found" and node.app:find "^examples/" then
    bundle = fsm.bundle(node.app) -- The program has some examples built in.
  end
  if bundle then
    local settings = {}
    for _, setting in ipairs(node.settings) do
      settings[setting[1]] = setting[2]
    end
    local config = node.config and channel.unpack(node.config)[1] or channel.object {}
    code, why = fsm.new(settings):load(bundle, config, { index = 1, term = 1 })
    if code == "ok" then return end
  end
  local text = "its APP %s does not load: %s. Correct it, or leave it out: a member needs none"
  flags.usage(text, node.app, why)
end

---Raises the error with which `start` would reject a process's flags, config file or APP. It passes
---over a missing secret or --data, because the other checks say how to add those to a running node.
---@param process upgrade.Process
---@param start table the command `start`
---@return string? app the node's APP
local function read_options(process, start)
  local options = flags.parse("start", start, process.arguments)
  options.config = options.config and path_as(process.proc, options.config)
  options.secret_file, options.data = "secret", "data"
  options.force = true -- The cluster exists, so APP is not checked.
  local node = select(4, start.run(options)).start -- This only returns the options for the node.
  -- Other users can read a process's command line, but not its files.
  if node.app and program.folder(process.proc .. "cwd") then load_app(process, node) end
  return node.app
end

---@param report table
---@param id string
---@param process upgrade.Process
---@param start table
---@return string? app the APP of a node that would start
local function check_options(report, id, process, start)
  local getenv = os.getenv
  rawset(os, "getenv", function(name) return process.variables[name] end)
  local is_valid, result = pcall(read_options, process, start)
  rawset(os, "getenv", getenv)
  if is_valid then return result end

  local err = result --[[@as { message: string? }]]
  local why = credentials.redact(err.message or tostring(err))
  why = why:gsub(process.proc .. "root/", "/"):gsub(process.proc .. "cwd/", "")
  add(report.problems, "start", "this program would not start %s: %s", id, why)
end

---@param report table
---@param id string
---@param process upgrade.Process
local function check_unit(report, id, process)
  if not (read(process.proc .. "mountinfo") or ""):find "[ ,]subset=pid" then return end
  local text =
    "%s cannot check the machine's overcommit: remove ProcSubset=pid from its systemd unit"
  add(report.warnings, "start", text, id)
end

---@param report table
---@param status table
---@param process upgrade.Process?
local function check_insecure(report, status, process)
  if status.insecure or process and process.words:find "\0%-%-insecure\0" then return end
  if process and process.variables.MOONCLAVE_INSECURE == "1" then return end
  local text = "%s has neither a secret nor --insecure, so this program would not start it. Give "
    .. "the cluster a secret (`moonclave help security`). Or, if every client may have full "
    .. "control, restart the node with MOONCLAVE_INSECURE=1 in its environment, or with --insecure"
  add(report.problems, "start", text, status.id)
end

---@param report table
---@param id string
---@param process upgrade.Process
local function check_data(report, id, process)
  if process.words:find "\0%-%-data\0" or process.config:find "%f[%w_]data[\"'%]%s]*=" then
    return
  end
  local text = "%s has a secret but no --data, so this program would not start it: restart it with "
    .. "--data %s/data/%s"
  add(report.problems, "start", text, id, program.path(process.proc .. "cwd") or ".", id)
end

---@param report table
---@param id string
---@param process upgrade.Process?
local function check_key(report, id, process)
  local path = process
    and (
      process.words:match "\0%-%-tls[_-]key\0([^\0]*)"
      or process.config:match "tls_key%s*=%s*[\"']([^\"']*)[\"']%s*[,;}]"
    )
  local key = process and path and read(path_as(process.proc, path))
  if not key then
    add(report.not_covered, "start", "the TLS key of %s, which must have no passphrase", id)
  elseif key:find "[ ,]ENCRYPTED%s" then
    local text = "the TLS key of %s has a passphrase, so this program would not start that node: "
      .. "remove the passphrase from %s with `openssl pkey`"
    add(report.problems, "start", text, id, path)
  end
end

---@param version string? nil if the member's release is not known
---@param minor integer
---@return boolean
local function may_precede(version, minor)
  return not version or (tonumber(version:match "^1%.(%d+)") or minor) < minor
end

---Adds the findings to the report.
---@param report table
---@param cluster table
---@param asked table the status of the node at --addr
---@param leader table the leader's status
---@param start table the command `start`
return function(report, cluster, asked, leader, start)
  local has_secret, has_archiver = credentials.given(), false
  local unknown, unread, founders = {}, {}, {}
  local known = { [asked.id] = asked, [leader.id] = leader }
  for _, member in ipairs(leader.configuration) do
    local version = (known[member.id] or member).version
    local status = known[member.id] or cluster.probe(member.address, PROBE_S)
    local process = status and find_process(status)
    if may_precede(version, 2) then
      if status and not has_secret then
        check_insecure(report, status, process)
      elseif process then
        check_data(report, member.id, process)
      end
      if process then check_unit(report, member.id, process) end
      if status and status.certificate_expires_ms then check_key(report, member.id, process) end
      has_archiver = has_archiver or status and status.archive.expected
    end

    if not process then
      table.insert(may_precede(version, 2) and unknown or unread, member.id)
    elseif check_options(report, member.id, process, start) and may_precede(version, 3) then
      founders[#founders + 1] = member.id
    end
  end

  if founders[1] and has_secret then
    local text = "the app in the flags or config file of %s will no longer fill a new cluster, "
      .. "because of the secret. Restarts do not change, but a script that sets up a new cluster "
      .. "needs `moonclave deploy APP --first`"
    add(report.warnings, "first_app", text, table.concat(founders, ", "))
  end
  if unread[1] then
    local text = "the flags of %s: run this check as root on each machine"
    add(report.not_covered, "start", text, table.concat(unread, ", "))
  end
  if unknown[1] then
    local needed = has_secret and "--data, which the supplied unit and manifests pass"
      or "a secret, --insecure or MOONCLAVE_INSECURE=1"
    local text = "the flags of %s cannot be read from here. This program starts a node only with "
      .. "%s. It is also stricter about config files, --http-origins and --label, so run this "
      .. "check as root on each machine"
    add(report.warnings, "start", text, table.concat(unknown, ", "), needed)
  end
  if has_archiver then
    local text = "this program's `backup --follow` needs --keep once if an earlier release has "
      .. "begun the archive, and it reaches back more than 7 days"
    add(report.warnings, "archive", "%s", text)
  end
end
