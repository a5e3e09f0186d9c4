-- Tests examples/streams on three nodes that have a secret and default settings. See `run`.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local APP, PACKAGES = shell.here .. "/examples/streams", shell.here .. "/build/streams"
local LIMIT_MS = 600000
local PROGRESS_BYTES = 1000000 -- appended between two faults

-- The suite sends no tokens, and expects pages of any origin to be allowed.
local PUBLIC_API = [[
local api = require "closed"
for _, route in pairs(api.routes) do route.access = "public" end
api.cors = { origins = { "*" }, headers = { "if-none-match" } }
return api
]]

local SUITE = [[
import { runConformanceTests } from "@durable-streams/server-conformance-tests";
runConformanceTests({ baseUrl: %q });
]]

-- Returns a running cluster, and a token with the role write.
local function start(app, folder)
  local path = folder .. "/secret"
  shell.write(path, secret.make())
  shell.must("chmod 600 %s", shell.quote(path))
  local options =
    { app = app, stable = true, patient = true, flags = { "--secret-file=" .. path } }
  return cluster.started(options), secret.token(path, "write", "verify", os.time() + 86400)
end

local function url(c, name) return "http://127.0.0.1:" .. c.nodes[name].http_port end

local sections = {}

-- Runs the tests whose names match a regular expression, or all tests.
-- A test may take longer than the default of 5 seconds, since a long poll alone waits for 3.
function sections.conformance(folder, pattern)
  shell.must(
    "cd %s && cp -r %s app && mv app/api.lua app/closed.lua && ln -s %s/node_modules .",
    shell.quote(folder),
    shell.quote(APP),
    shell.quote(PACKAGES)
  )
  shell.write(folder .. "/app/api.lua", PUBLIC_API)
  local c <close> = start(folder .. "/app", folder)
  shell.write(folder .. "/suite.test.mjs", SUITE:format(url(c, "n1")))
  local words =
    { "node_modules/.bin/vitest", "run", "--no-color", "--reporter=dot", "--testTimeout=30000" }
  words[#words + 1] = pattern and "--testNamePattern=" .. pattern
  return cluster.execute("node", words, { cwd = folder, limit_ms = LIMIT_MS })
end

function sections.kills(folder, count)
  local c <close>, token = start(APP, folder)
  local words = {
    "NODE_PATH=" .. PACKAGES .. "/node_modules",
    "node",
    "examples/streams/spec/client.cjs",
    token,
  }
  for _, name in ipairs(c.names) do
    words[#words + 1] = url(c, name)
  end
  local client = cluster.process("env", words, { log = folder .. "/client.log" })
  local _ <close> = setmetatable(
    {},
    { __close = function() cluster.signal(client, "sigkill") end }
  )
  local options = { headers = { authorization = "Bearer " .. token } }

  local function await_progress(name)
    local first
    cluster.eventually("the stream grows", function()
      local response = c:http(name, "HEAD", "/v1/stream/kills", nil, options)
      local offset = response and response.headers["stream-next-offset"]
      local size = offset and tonumber(offset:match "%d+$")
      first = first or size
      return size and size > first + PROGRESS_BYTES, cluster.read_file(client.log)
    end)
  end

  local function find_leader()
    for _, name in ipairs(c.names) do
      local response = c:http(name, "GET", "/v1/status", nil, options)
      if response and json.decode(response.body).role == "leader" then return name end
    end
  end

  await_progress "n1"
  for kill = 1, tonumber(count or 10) do
    local leader = cluster.eventually("a leader", find_leader)
    c:kill(leader)
    await_progress(c:others(leader)[1])
    c:start(leader)
    await_progress(leader)
    print(("kill %d: %s"):format(kill, leader))
  end
  cluster.signal(client, "sigterm")
  return cluster.wait(client, LIMIT_MS), cluster.read_file(client.log)
end

for _, name in ipairs(arg[1] and { arg[1] } or { "conformance", "kills" }) do
  local section = assert(sections[name], "usage: run [conformance [PATTERN] | kills [COUNT]]")
  cluster.run(function()
    local folder <close> = shell.folder()
    local code, output = section(folder.path, arg[2])
    print(output)
    assert(code == 0, "failed: " .. name)
  end)
end
