-- A user without root, who has a new home folder and none of the specs' environment variables
-- except PATH. If the specs run as root, the user is `nobody`. Use it within `cluster.run`.
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local user = {}
user.__index = user

local IS_ROOT = uv.getuid() == 0
local DROP_ROOT = IS_ROOT and "setpriv --reuid=65534 --regid=65534 --clear-groups" or ""

-- Returns false if root is the only user, as in some containers.
function user.is_available() return shell.run(DROP_ROOT .. " true") == 0 end

-- Returns a user for a `<close>` variable. `prepare` receives the path of the home folder, and
-- fills it. The field `home` is that path, and `claims` is for `cluster.free_port`.
function user.new(prepare)
  -- Another user may be unable to enter TMPDIR.
  local home = assert(uv.fs_mkdtemp "/tmp/moonclave-home-XXXXXX")
  prepare(home)
  if IS_ROOT then shell.must("chown -R 65534:65534 %s", home) end
  return setmetatable({ home = home, claims = {}, jobs = {}, profile = "cd\n" }, user)
end

function user:__close()
  for _, job in ipairs(self.jobs) do
    cluster.signal(job, "sigterm")
    cluster.wait(job)
    os.remove(job.log)
  end
  for _, claim in ipairs(self.claims) do
    claim:close()
  end
  shell.remove(self.home)
end

-- Returns the arguments with which sh runs a command as this user.
local function arguments(self, command)
  local line = 'exec %s env -i USER=nobody HOME=%s PATH="$PATH" sh -ec %s'
  return { "-c", line:format(DROP_ROOT, self.home, shell.quote(self.profile .. command)) }
end

-- Repeats a command that changes the shell, such as `cd`, before all later commands.
function user:keep(command) self.profile = self.profile .. command .. "\n" end

-- Runs a command and returns its output. Raises if the command fails.
function user:run(command)
  local code, text = cluster.execute("sh", arguments(self, command), { limit_ms = 300000 })
  if code ~= 0 then error(("exit %d of: %s\n%s"):format(code, command, text), 2) end
  return text
end

-- Starts a program that runs until the user is closed. Returns the path of its output.
function user:start(command)
  local job = cluster.process("sh", arguments(self, "exec " .. command))
  table.insert(self.jobs, job)
  return job.log
end

return user
