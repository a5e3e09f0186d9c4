-- Installs the client packages into a folder. `scripts/deps --all` installs npm and pip.
local shell = require "support.shell"

local M = {}

---Installs copies of the three packages with their own tools, so that a file which a package omits
---is missing. The rock's files are copied as its rockspec lists them. The packages are then in
---node_modules, python and lua.
function M.install(folder)
  local rockspec = {}
  assert(loadfile("lua/moonclave_client/moonclave-client-scm-1.rockspec", "t", rockspec))()
  for _, file in pairs(rockspec.build.modules) do
    local path = "lua/moonclave_client/" .. file
    shell.must("install -D '%s' '%s/%s'", path, folder, path)
  end
  shell.must(
    "npm install --prefix '%s' --install-links --offline --no-audit '%s/src/clients/javascript'",
    folder,
    shell.here
  )
  -- pip builds inside the source folder, which other specs may be reading.
  shell.must(
    "cp -r src/clients/python '%s/source' && cd '%s' && rm -rf source/build && "
      .. "/usr/bin/python3 -m pip install --no-index --no-build-isolation --target python ./source",
    folder,
    folder
  )
end

---Lets JavaScript and Python programs in a folder import their packages from the source tree.
function M.link(folder)
  shell.must(
    "cd '%s' && mkdir -p node_modules moonclave"
      .. " && ln -sfn '%s/src/clients/javascript' node_modules/moonclave"
      .. " && ln -sf '%s'/src/clients/python/moonclave/*.py moonclave",
    folder,
    shell.here,
    shell.here
  )
end

return M
