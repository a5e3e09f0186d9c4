-- Tests examples/mcp on three nodes with default settings. See `run`.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local APP, PACKAGES = shell.here .. "/examples/mcp", shell.here .. "/build/mcp"
local LIMIT_MS = 600000
local BOOKINGS = 6 -- as in client.cjs

local function url(c, name) return "http://127.0.0.1:" .. c.nodes[name].http_port end

local sections = {}

-- The suite sends no tokens, so this cluster has no secret. Each fixture wraps the example's file
-- of the same name.
function sections.conformance(folder)
  local app = shell.quote(folder .. "/app")
  shell.must("cp -r examples/mcp/spec/fixtures %s", app)
  shell.must("mkdir %s/example && cp %s/*.lua %s/example", app, shell.quote(APP), app)
  shell.must("mv %s/example/fsm.lua %s", app, app)
  local c <close> = cluster.started { app = folder .. "/app", stable = true, patient = true }
  local suite = PACKAGES .. "/node_modules/.bin/conformance"
  local words = { suite, "server", "--suite", "all", "--url", url(c, "n1") .. "/mcp" }
  return cluster.execute("node", words, { cwd = folder, limit_ms = LIMIT_MS })
end

-- Returns a copy of the example in which `book` has a typo after its question.
local function with_typo(folder)
  local app = folder .. "/typo"
  shell.must("cp -r %s %s", shell.quote(APP), shell.quote(app))
  local text, found =
    shell.read(app .. "/tools.lua"):gsub("answer%.action", "answer.reslt.action")
  assert(found == 1, "the tool book has changed")
  shell.write(app .. "/tools.lua", text)
  return app
end

function sections.kills(folder, count)
  local path = folder .. "/secret"
  shell.write(path, secret.make())
  shell.must("chmod 600 %s", shell.quote(path))
  local flag = "--secret-file=" .. path
  local c <close> =
    cluster.started { app = APP, stable = true, patient = true, flags = { flag } }
  local function token(role) return secret.token(path, role, "verify", os.time() + 86400) end
  local options = { headers = { authorization = "Bearer " .. token "operate" } }

  local words = {
    "NODE_PATH=" .. PACKAGES .. "/node_modules",
    "node",
    "examples/mcp/spec/client.cjs",
    token "write",
  }
  for _, name in ipairs(c.names) do
    words[#words + 1] = url(c, name)
  end
  local client = cluster.process("env", words, { log = folder .. "/client.log" })
  local _ <close> = setmetatable(
    {},
    { __close = function() cluster.signal(client, "sigkill") end }
  )

  local function await_line(line)
    cluster.eventually(line, function()
      local log = cluster.read_file(client.log)
      return log:find(line, 1, true), log
    end)
  end

  local function get(name, target)
    local response = c:http(name, "GET", target, nil, options)
    return response and json.decode(response.body) or {}
  end

  local function find_leader()
    for _, name in ipairs(c.names) do
      if get(name, "/v1/status").role == "leader" then return name end
    end
  end

  local function operate(...)
    local code, output = cluster.moonclave(...)
    assert(code == 0, output)
  end

  await_line "bookings running"
  for kill = 1, tonumber(count or 10) do
    cluster.signal(client, "sigusr2")
    await_line(("countdowns %d running"):format(kill))
    local leader = cluster.eventually("a leader", find_leader)
    c:kill(leader)
    await_line(("countdowns %d finished"):format(kill))
    c:start(leader)
    print(("kill %d: %s"):format(kill, leader))
  end

  operate("deploy", with_typo(folder), "--yes", flag, "--addr", c:address "n1")
  cluster.signal(client, "sigterm")
  cluster.eventually(
    "the typo suspends every booking",
    function()
      return get("n1", "/v1/query/flows.counts").suspended == BOOKINGS,
        cluster.read_file(client.log)
    end
  )
  print(("a deploy with a typo has suspended %d calls: rolling back"):format(BOOKINGS))
  operate("rollback", "--yes", flag, "--addr", c:address "n1")
  return cluster.wait(client, LIMIT_MS), cluster.read_file(client.log)
end

for _, name in ipairs(arg[1] and { arg[1] } or { "conformance", "kills" }) do
  local section = assert(sections[name], "usage: run [conformance | kills [COUNT]]")
  cluster.run(function()
    local folder <close> = shell.folder()
    local code, output = section(folder.path, arg[2])
    print(output)
    assert(code == 0, "failed: " .. name)
  end)
end
