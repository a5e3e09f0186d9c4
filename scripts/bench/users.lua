-- `make bench WHAT=users`: what the users of an app cost (README.md).
local cluster = require "support.cluster"
local kit = require "scripts.bench.kit"
local listen = require "scripts.bench.listeners"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local systems = require "scripts.bench.systems"
local uv = require "luv"

local options = kit.options { { "rounds", 5, "how often each rate is measured" } }
local USERS, WRITES = kit.shrunk(10000), kit.shrunk(200)
local streams = { { "live query", "users", "bytes for each", "runs for each write" } }
local rates = { { "credentials", "commands/s", "of the token's", "min", "max", "target" } }

local function request(method, path, token, body)
  return (
    systems
      .http(method, path, body)
      :gsub("\r\n", "\r\nauthorization: Bearer " .. token .. "\r\n", 1)
  )
end

-- ---- live queries: each user has a connection to one node ----

local function follow(title, query, write)
  local flags = kit.split(options.flags .. ",--clients-max=20000,--user-rate-max=0")
  local c <close> = systems.moonclave {
    nodes = 1,
    secret = true,
    app = uv.cwd() .. "/spec/support/inboxes",
    flags = flags,
  }
  c:start()
  kit.settle(c)
  local function runs()
    return c:http("n1", "GET", "/metrics").body:match "\nmoonclave_live_runs_total (%d+)"
  end
  local wishes, ready, before = {}, false, kit.resident(c)
  for i = 1, USERS do
    wishes[i] = {
      c.nodes.n1.http_port,
      request("GET", "/v1/query/" .. query .. "?live", "u" .. i),
      "data: ",
    }
  end
  local listeners <close> = listen(wishes, function() ready = true end, true)
  cluster.eventually("all users listen", function() return ready end, 300000)
  kit.settle(c)
  local bytes, runs_before = (kit.resident(c) - before) / USERS, runs()
  local writes = query == "inbox" and WRITES or math.min(WRITES, 5)
  for number = 1, writes do
    local command, body, readers = write(number)
    assert(c:http("n1", "POST", "/v1/command/" .. command, body).status == 200)
    cluster.eventually("the write is received", function()
      listeners:parse(function(_, heard) readers = readers - (heard == number and 1 or 0) end)
      return readers == 0
    end)
  end
  streams[#streams + 1] = { title, USERS, bytes, (runs() - runs_before) / writes }
end

local function live()
  follow(
    "reads ctx.user",
    "inbox",
    function(number)
      return "say", ('{"to":"u%d","text":"<#%d>"}'):format(number * 37 % USERS + 1, number), 1
    end
  )
  follow(
    "is the same for all",
    "notice",
    function(number) return "set", ('{"key":"notice","value":"<#%d>"}'):format(number), USERS end
  )
end

-- ---- commands: the puts of examples/kv, over HTTP, on three nodes with a secret ----

local API = [[
local jwt = require "moonclave.jwt"
local OPTIONS = { secret = ("k"):rep(32), issuer = "https://login.example", audience = "bench" }
local verify = jwt.verifier(OPTIONS)
return {
  access = { put = "user" },
  authenticate = function(request)
    local id = request.headers.authorization:match "^Bearer (kv:.+)$"
    if id then return { id = id } end
    return verify(request)
  end,
  routes = { ["GET /token"] = function() return 200, jwt.sign({ sub = "ann" }, OPTIONS) end },
}]]

local function commands()
  local c <close> = systems.moonclave {
    nodes = 3,
    secret = true,
    flags = kit.split(options.flags .. ",--user-rate-max=0"),
  }
  c.app, c.title, c.over_http, c.token = c.folder .. "/app", "moonclave", true, nil
  shell.must("mkdir '%s' && cp examples/kv/fsm.lua '%s'", c.app, c.app)
  cluster.write_file(c.app .. "/api.lua", API)
  c:start()
  local token = assert(secret.token(c.folder .. "/secret", "write", "bench", os.time() + 86400))
  -- The load replaces only the first key in a request. So with many users, all write the same key.
  local subjects = {
    { name = "a token of the cluster", token = token },
    { name = "one user, with a JWT", token = c:http("n1", "GET", "/token").body },
    { name = kit.number(USERS) .. " users, each request another", token = kit.KEY },
  }
  local results = kit.alternate(subjects, function(subject)
    function c.requests(key, value)
      return request(
        "POST",
        "/v1/command/put",
        subject.token,
        ('{"key":"%s","value":"%s"}'):format(key, value)
      )
    end
    return kit.measure(c, { clients = 64, keys = USERS, size = 16 })
  end)
  for i, subject in ipairs(subjects) do
    local own = results[subject.name]
    local ratio, min, max = kit.median(own, "rate", results[subjects[1].name])
    rates[i + 1] =
      { subject.name, kit.median(own, "rate"), ratio, min, max, i > 1 and "≥ 0.85" or "" }
  end
end

kit.main({ { "live", live }, { "commands", commands } }, function()
  print(kit.machine() .. ".")
  kit.markdown(streams)
  kit.markdown(rates)
end)
