-- Time zone databases for specs.
local shell = require "support.shell"
local uv = require "luv"

local M = {}

--- Makes a database in a folder from the input of zic. `size` is "fat" or "slim" (the default).
function M.make(folder, source, size, release)
  shell.write(folder .. "/tzdata.zi", ("# version %s\n%s"):format(release or "test", source))
  local command = "cd %s && PATH=$PATH:/usr/sbin zic -b %s -d . tzdata.zi"
  shell.must(command, shell.quote(folder), size or "slim")
end

--- Makes this process and its children use the database in a folder, until the result is closed.
function M.use(folder)
  local before = os.getenv "TZDIR"
  uv.os_setenv("TZDIR", folder)
  return setmetatable({}, {
    __close = function()
      return before and uv.os_setenv("TZDIR", before) or uv.os_unsetenv "TZDIR"
    end,
  })
end

return M
