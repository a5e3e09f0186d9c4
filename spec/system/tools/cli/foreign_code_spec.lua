-- An api.lua has no sandbox, so the tools leave one that comes from the cluster to the nodes.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local uv = require "luv"

local FSM = [[return {
  commands = { pay = function() end, wipe = function() end },
  declare = { wipe = { access = %q, arguments = {} } },
  sql = { tables = { %s = { key = { "id" }, columns = { id = "integer" } } } },
}]]

-- Notes the subcommand of each process that loads it. While the file `hold` exists, only the trial
-- of the other version lets it go on.
local API = [[
local folder, other = %q, %q
local command = io.open("/proc/self/cmdline"):read("a"):match "%%z(%%a+)"
io.open(folder .. "/loads", "a"):write(command, "\n"):close()
if io.open(folder .. "/hold") then
  io.open(folder .. "/" .. %q .. ".began", "w"):close()
  if other ~= "" then
    while not io.open(folder .. "/" .. other .. ".began") do os.execute "sleep 0.05" end
    os.execute "sleep 1"
  end
end
return { routes = { ["GET /hello"] = function() return 200, "hello" end } }]]

describe("the api.lua of the cluster #extra", function()
  local folder, c

  local function run(role, ...)
    local secret = "--secret-file=" .. folder .. "/secret"
    local _, token = cluster.moonclave("token", "--name=ann", "--role=" .. role, secret)
    local words = { "MOONCLAVE_TOKEN=" .. token:match "mct1%S+", cluster.program, ... }
    table.insert(words, "--addr=" .. c:address "n1")
    return (expect.exit(0, cluster.execute("env", words)))
  end

  local function app(name, rule, other)
    local files =
      { ["fsm.lua"] = FSM:format(rule, name), ["api.lua"] = API:format(folder, other, name) }
    shell.write_files(folder .. "/" .. name, files)
    return folder .. "/" .. name
  end

  local function loads_by_tools() return (shell.read(folder .. "/loads"):gsub("worker\n", "")) end

  before_each(function()
    cluster.run(function()
      folder = cluster.folder()
      shell.must("umask 077 && '%s' secret > '%s/secret'", cluster.program, folder)
      c = cluster.started {
        nodes = 1,
        app = app("old", "public", ""),
        flags = { "--secret-file=" .. folder .. "/secret", "--api-stall-ms=60000" },
      }
      run("admin", "deploy", app("new", "admin", "old"), "--yes", "--keep-data")
      shell.write(folder .. "/loads", "")
      shell.must("chmod 711 '%s' && chmod 666 '%s/loads'", folder, folder) -- for the user nobody
    end)
  end)

  after_each(function()
    cluster.run(function() c:close() end)
    shell.remove(folder)
  end)

  cluster.it("is loaded only by the nodes in a rollback, which shows what it opens", function()
    for _, words in ipairs { { "--dry-run" }, { "--skip-dry-run", "--yes" } } do
      local text = run("admin", "rollback", table.unpack(words))
      assert.matches("\nopens +admin %-> public: wipe\n", text)
      assert.equal("", loads_by_tools())
    end
  end)

  cluster.it("is not loaded at all in a dry run of a rollback with the role operate", function()
    local text = run("operate", "rollback", "--dry-run")
    assert.matches("needs the role admin\n.*changes to the access rules are not shown", text)
    assert.equal("", shell.read(folder .. "/loads"))
  end)

  cluster.it("is loaded only by the nodes for the other commands that fetch it", function()
    run("admin", "backup", folder .. "/backup")
    run("admin", "restore", folder .. "/backup", "--dry-run")
    shell.write(folder .. "/plain.lua", FSM:format("admin", "new"))
    run("admin", "deploy", folder .. "/plain.lua", "--dry-run")
    run("admin", "dormant", "--drop", "--yes")
    assert.equal("", loads_by_tools())
  end)

  cluster.it("is loaded by `upgrade check`, for which the role operate is enough", function()
    assert.matches("give the same results.*\npassed", run("operate", "upgrade", "check"))
    assert.equal("upgrade\n", loads_by_tools())
  end)

  cluster.it("is awaited if a node is still loading it, so that `opens` is true", function()
    run("admin", "snapshot") -- After a restart, the node then loads only the new version.
    shell.write(folder .. "/hold", "")
    c:kill "n1"
    c:launch "n1"
    cluster.eventually(
      "it is loading",
      function() return shell.read(folder .. "/loads") ~= "" end
    )
    local text = run("admin", "rollback", "--skip-dry-run", "--yes")
    assert.matches("\nopens +admin %-> public: wipe\n", text)
    assert.not_matches("nobody", text)
  end)
end)

describe("`upgrade check` loads the api.lua of the cluster #extra", function()
  -- In the check, this fails with a description of its process as the message.
  local DESCRIBING_API = [[
if not io.open("/proc/self/cmdline"):read("a"):find "%zupgrade%z" then return {} end
local facts = io.popen "id -u; id -G; echo token=$MOONCLAVE_TOKEN; ls -l /proc/self/fd | grep -c socket"
local pid, session = io.open("/proc/self/stat"):read("a"):match "^(%d+) .*%) %a %d+ %d+ (%d+)"
error(facts:read("a"):gsub("\n", " ") .. "detached=" .. tostring(pid == session), 0)]]

  -- Runs the check with a token, through the command in the arguments, if any. Returns its output.
  local function failed_check(...)
    local c <close> = cluster.new { nodes = 1 }
    local secret = "--secret-file=" .. c.folder .. "/secret"
    c.app, c.flags = c.folder .. "/app", { secret }
    shell.write_files(
      c.app,
      { ["fsm.lua"] = FSM:format("admin", "t"), ["api.lua"] = DESCRIBING_API }
    )
    shell.must("'%s' secret > '%s/secret'", cluster.program, c.folder)
    local _, token = cluster.moonclave("token", "--name=ann", "--role=operate", secret)
    local words = { "MOONCLAVE_TOKEN=" .. token:match "mct1%S+", ... }
    for _, word in ipairs { cluster.program, "upgrade", "check", "--addr=" .. c:address "n1" } do
      table.insert(words, word)
    end
    c:start()
    return (expect.exit(1, cluster.execute("env", words)))
  end

  cluster.it("without the token, the terminal, or the privileges of root", function()
    local text = failed_check()
    assert.matches("api.lua does not load: .* token= 0 detached=true", text)
    local user = uv.getuid() == 0 and "65534 65534 token" or uv.getuid() .. " "
    assert.matches("api.lua does not load: " .. user, text, 1, true)
  end)

  if not os.execute "unshare -r true 2>/dev/null" then
    return pending "not at all if root cannot become another user (there are no user namespaces)"
  end
  cluster.it("not at all if root cannot become another user", function()
    local text = failed_check("unshare", "-r")
    assert.matches("must not run as root.*run the check as another user", text)
    assert.not_matches("detached", text)
  end)
end)
