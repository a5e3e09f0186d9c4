-- Sends the same random requests to a real Consul, and to examples/consul on three nodes with a
-- secret. Stops with exit code 1 at the first difference. Run it from the top of the repository:
--   lua5.4 examples/consul/spec/compare.lua [OPERATIONS [SEED [APP]]]
--
-- Several rounds run at once, each with its own keys and sessions, and with requests that depend
-- only on the seed and its number. Each server chooses its own indexes and session ids, so those
-- must correspond one to one. Statuses and everything else in the bodies must be equal,
-- with the exceptions in `comparable_txn`.
local build = os.getenv "MOONCLAVE_BUILD" or "build"
package.path = "lua/?.lua;lua/?/init.lua;spec/?.lua;examples/consul/spec/?.lua;" .. package.path
package.cpath = ("%s/spec/?.so;%s/lua/?.so;%s"):format(build, build, package.cpath)

local cluster = require "support.cluster"
local json = require "moonclave.json"
local requests = require "requests"
local secret = require "moonclave.secret"
local uv = require "luv"

local OPERATIONS, SEED = tonumber(arg[1] or 100000), tonumber(arg[2] or 1)
local APP, CONSUL = arg[3] or "examples/consul", "build/consul/bin/consul"
local CLIENTS, ROUND_OPERATIONS = 16, 100
local ROUND_MS = 20000 -- A round must end before its first lock delay of 60 seconds does.
local FOREVER = 4102444800
local NULL = json.decode "null"
local UUID = "%f[%x]%x+%-%x+%-%x+%-%x+%-%x+"

local counts = {}
local function tally(kind) counts[kind] = (counts[kind] or 0) + 1 end

-- ---- one server, as one round sees it ----

local side = {}
side.__index = side

local function new_side(name, ports, headers, prefix)
  local self = { name = name, headers = headers, prefix = prefix, connections = {} }
  self.symbols, self.values, self.symbol_count = {}, {}, 0
  for i, port in ipairs(ports) do
    self.connections[i] = cluster.client(port)
  end
  return setmetatable(self, side)
end

function side:__close()
  for _, connection in ipairs(self.connections) do
    connection:close()
  end
end

-- Names indexes and ids in the order of their appearance, as <1>, <2> and so on.
function side:symbol(value)
  value = tostring(value)
  if not self.symbols[value] then
    self.symbol_count = self.symbol_count + 1
    local symbol = ("<%d>"):format(self.symbol_count)
    self.symbols[value], self.values[symbol] = symbol, value
  end
  return self.symbols[value]
end

-- Sends a request to the next node, with this server's values in place of the symbols.
function side:send(request)
  local connection = table.remove(self.connections, 1)
  local path = request.path:gsub("<%d+>", self.values)
  local body = request.body and request.body:gsub("<%d+>", self.values)
  local options = { headers = self.headers, chunked = true }
  local answer, why = connection:request(request.method, path, body, options)
  table.insert(self.connections, connection)
  if not answer then
    error(("%s: %s %s: %s"):format(self.name, request.method, path, why), 0)
  end
  answer.index = tonumber(answer.headers["x-consul-index"])
  return answer
end

function side:own_sessions(sessions)
  local own = {}
  for _, session in ipairs(sessions) do
    if session.Name == self.prefix then own[#own + 1] = session end
  end
  table.sort(own, function(a, b) return a.CreateIndex < b.CreateIndex end)
  return own
end

-- For a write that changes nothing, Consul 1.7.3 reports an index that it does not store.
-- The ModifyIndex of results without a value is therefore compared only by later reads.
local function comparable_txn(response)
  for _, result in ipairs(response.Results ~= NULL and response.Results or {}) do
    if result.KV.Value == NULL then result.KV.ModifyIndex = nil end
  end
  return { Results = response.Results, Errors = response.Errors }
end

-- The X-Consul-Index of other reads also depends on other rounds. `watch` checks how it behaves.
local function has_own_index(request, answer)
  return request.kind == "get" and answer.status == 200
end

-- Returns the status and the body as text, with sorted fields and with symbols.
function side:normalize(request, answer)
  local function symbol(value) return self:symbol(value) end
  local text = answer.body
  if answer.headers["content-type"] == "application/json" then
    local value = json.decode((text:gsub('("Flags":%s*)(%d+)', '%1"#%2"')))
    if request.kind == "session list" then value = self:own_sessions(value) end
    if request.kind == "txn" then value = comparable_txn(value) end
    text = json.encode(value)
  end
  text = text
    :gsub(UUID, symbol)
    :gsub('("CreateIndex":)(%d+)', function(name, index) return name .. symbol(index) end)
    :gsub('("ModifyIndex":)(%d+)', function(name, index) return name .. symbol(index) end)
    :gsub("(%d+) != (%d+)", function(a, b) return symbol(a) .. " != " .. symbol(b) end)
  if has_own_index(request, answer) then text = text .. " at " .. symbol(answer.index) end
  return answer.status .. " " .. text
end

-- Repeats a blocking query until its result differs from `last`. Both servers may wake it without a
-- change, but only with a higher index. A missed change ends in the timeout of `send`.
function side:wait_for_change(request, last)
  local path = ("%s&wait=10m&index=%d"):format(request.path, last.index)
  local answer = self:send { method = "GET", path = path }
  assert(answer.index > last.index, self.name .. " did not block: " .. path)
  if answer.status ~= last.status or answer.body ~= last.body then return answer end
  if has_own_index(request, answer) then return answer end -- A raw value can stay the same.
  return self:wait_for_change(request, answer)
end

-- ---- a round ----

-- Compares the answers that ask(side) returns. Returns their common text, and the answers by side.
local function compare(round, request, ask)
  local answers = {}
  local function asker(server)
    return function() answers[server] = (ask or side.send)(server, request) end
  end
  cluster.all { asker(round.consul), asker(round.app) }
  local expected = round.consul:normalize(request, answers[round.consul])
  local actual = round.app:normalize(request, answers[round.app])
  table.insert(round.log, ("%s %s %s"):format(request.method, request.path, request.body or ""))
  if expected ~= actual then
    local text = "%s\nthe answers to the last request differ:\n  Consul: %s\n  app:    %s"
    text = text:format(table.concat(round.log, "\n"), expected, actual)
    error(text:gsub("\0", "\\0"), 0)
  end
  round.requests:observe(request, expected)
  tally(request.kind .. " " .. (expected:match "^200 false" or expected:sub(1, 3)))
  return expected, answers
end

-- Sends random writes until they change the result of a blocking query.
local function watch(round)
  local request = round.requests:watch()
  local before, answers = compare(round, request)
  -- Only the app waits here: under load, Consul occasionally overlooks the end of a short wait.
  local path = ("%s&wait=5ms&index=%d"):format(request.path, answers[round.app].index)
  local brief = { kind = "blocking, no change", method = "GET", path = path }
  local function ask(server) return server:send(server == round.app and brief or request) end
  compare(round, brief, ask)
  local function waiter(server)
    return function() answers[server] = server:wait_for_change(request, answers[server]) end
  end
  local function writer()
    repeat
      compare(round, round.requests:write(request))
    until compare(round, request) ~= before
  end
  -- Unlike cluster.all, this reports a difference at once, while the queries are still waiting.
  local left = 3
  local problem = cluster.await(function(resume)
    for _, body in ipairs { waiter(round.consul), waiter(round.app), writer } do
      cluster.spawn(function()
        local ok, trouble = pcall(body)
        left = left - 1
        if not ok or left == 0 then resume(trouble) end
      end)
    end
  end)
  if problem then error(problem, 0) end
  request.kind = "blocking, woken"
  compare(round, request, function(server) return answers[server] end)
end

-- Returns the number of random operations, which leaves out the additional requests of `watch`.
local function run_round(number, operations, consul_port, c)
  local prefix, ports = ("r%d/"):format(number), {}
  for i, name in ipairs(c.names) do
    ports[i] = c.nodes[name].http_port
  end
  local consul <close> = new_side("Consul", { consul_port, consul_port }, {}, prefix)
  local app <close> = new_side("the app", ports, c.headers, prefix)
  local generator = requests.new(SEED << 32 | number, prefix)
  local round = { consul = consul, app = app, requests = generator, log = {} }
  local done, deadline = 0, uv.now() + ROUND_MS
  while done < operations and uv.now() < deadline do
    done = done + 1
    if done % 25 == 0 then
      watch(round)
    else
      compare(round, generator:any())
    end
  end
  for _, request in ipairs(generator:clean_up()) do
    compare(round, request)
  end
  return done
end

-- ---- the servers ----

local function start_consul(c)
  local ports = { dns = -1, grpc = -1, serf_wan = -1 }
  ports.http, ports.server = cluster.free_port(c.claims), cluster.free_port(c.claims)
  ports.serf_lan = cluster.free_port() -- A claim would occupy the UDP port, which Consul needs.
  local file = c.folder .. "/consul.json"
  local config = { ports = ports, node_name = "moonclave", log_level = "err" }
  config.disable_update_check = true
  cluster.write_file(file, json.encode(config))
  local arguments = { "agent", "-dev", "-config-file=" .. file }
  local process = cluster.process(CONSUL, arguments, { log = c.folder .. "/consul.log" })
  local function stop()
    cluster.signal(process, "sigkill")
    cluster.wait(process)
  end
  return setmetatable({ port = ports.http, log = process.log }, { __close = stop })
end

local function main(folder)
  local secret_file = folder .. "/secret"
  cluster.write_file(secret_file, secret.make() .. "\n")
  assert(uv.fs_chmod(secret_file, tonumber("600", 8)))
  -- On a busy machine, a change of leader would fail requests that Consul answers.
  local flags = { "--secret-file=" .. secret_file, "--election-timeout-ms=5000" }
  table.move({ "--slow-disk-ms=600000", "--slow-apply-ms=600000" }, 1, 2, #flags + 1, flags)
  local c <close> = cluster.new { app = APP, flags = flags }
  local consul <close> = start_consul(c)
  c:start()
  c.headers = { ["x-consul-token"] = secret.token(secret_file, "write", "compare", FOREVER) }
  cluster.eventually("Consul accepts a session", function()
    local connection = cluster.client(consul.port)
    local answer = connection:request("PUT", "/v1/session/create", "")
    connection:close()
    return answer and answer.status == 200, cluster.read_file(consul.log)
  end)

  local left, done, rounds, clients, problem = OPERATIONS, 0, 0, {}, nil
  for i = 1, CLIENTS do
    clients[i] = function()
      while left > 0 and not problem do
        local share = math.min(left, ROUND_OPERATIONS)
        left, rounds = left - share, rounds + 1
        local ok, result = pcall(run_round, rounds, share, consul.port, c)
        if ok then
          left, done = left + share - result, done + result
          if done % 5000 < result then io.stderr:write(done, " operations agree\n") end
        else
          problem = problem or result
        end
      end
    end
  end
  cluster.all(clients)
  if problem then error(problem, 0) end
end

assert(OPERATIONS and SEED, "usage: compare.lua [OPERATIONS [SEED [APP]]]")
assert(
  uv.fs_stat(CONSUL),
  CONSUL .. " is missing: install micromamba, and run scripts/deps --all"
)
local ok, problem = pcall(cluster.run, function() cluster.in_folder(main) end)
if not ok then
  print(("%s\nfailed with seed %d"):format(problem:gsub("\nstack traceback.*", ""), SEED))
  os.exit(1)
end
local lines, total = {}, 0
for kind, count in pairs(counts) do
  lines[#lines + 1], total = ("%-28s %7d"):format(kind, count), total + count
end
table.sort(lines)
print(table.concat(lines, "\n"))
print(("%d operations, %d answers compared, no difference"):format(OPERATIONS, total))
