-- examples/chat on a real node with a secret and default settings, while anonymous clients and ten
-- accounts attack it. Each client has its own address. MOONCLAVE_FIGURES=1 prints the measurements.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"
local uv = require "luv"

local ACCOUNTS, LIVE_QUERIES, MIB = 10, 500, 1 << 20
local PASSWORD, LOGIN_KEY = "long enough", ("k"):rep(32)

local function form(name, password)
  return ('{"name":"%s","password":"%s"}'):format(name, password)
end
local function message(room, text) return ('{"room":%s,"text":"%s"}'):format(room, text) end
local function now() return uv.hrtime() / 1e9 end

-- Returns a token like that of /sign-in. It saves two password hashes for each attacker.
local function make_token(name)
  local function encode(text, filter)
    return (
      shell
        .must("printf %%s '%s' | %s | basenc --base64url", text, filter or "cat")
        :gsub("[=%s]", "")
    )
  end
  local claims = ('{"sub":"%s","iat":%d,"exp":%d}'):format(name, os.time(), os.time() + 3600)
  local signed = encode '{"alg":"HS256"}' .. "." .. encode(claims)
  return signed .. "." .. encode(signed, "openssl dgst -sha256 -binary -hmac " .. LOGIN_KEY)
end

local function start(c)
  local file = c.folder .. "/secret"
  cluster.write_file(file, secret.make() .. "\n")
  shell.must("chmod 600 '%s' && mkdir '%s/secrets'", file, c.folder)
  cluster.write_file(c.folder .. "/secrets/LOGIN_KEY", LOGIN_KEY)
  c.flags = { "--secret-file=" .. file, "--app-secrets=" .. c.folder .. "/secrets" }
  c.headers =
    { authorization = "Bearer " .. assert(secret.token(file, "admin", "spec", 4102444800)) }
  c:start()
  c:leader()
end

local function metric(c, name)
  return tonumber(c:http("n1", "GET", "/metrics").body:match("\n[%l_]-" .. name .. " (%S+)"))
end

local Client = {}
Client.__index = Client

local function new_client(c, address, name)
  return setmetatable({ port = c.nodes.n1.http_port, address = address, name = name }, Client)
end

-- Sends a POST on a new connection, and returns that connection.
function Client:open(crowd, path, body, header)
  local lines = { "POST " .. path .. " HTTP/1.1", "host: localhost", "connection: close" }
  lines[#lines + 1] = "content-length: " .. #body
  lines[#lines + 1] = header
  lines[#lines + 1] = self.token and "authorization: Bearer " .. self.token
  return crowd:open(self.port, table.concat(lines, "\r\n") .. "\r\n\r\n" .. body, self.address)
end

-- Returns the status and the body of the answer.
function Client:post(...)
  local crowd <close> = sockets.crowd()
  return self:open(crowd, ...):read_until():match "^HTTP/1.1 (%d+).-\r\n\r\n(.-)%s*$"
end

function Client:must(path, body)
  local status, answer = self:post(path, body)
  assert.equal("200", status, answer)
  return answer
end

function Client:sign_in()
  self:enter(self:must("/sign-in", form(self.name, PASSWORD)):match '"token":"(.-)"')
end

function Client:enter(token)
  self.token = token
  self:must("/v1/command/here", "{}")
  self.room = self:must("/v1/command/create", '{"title":"tea"}')
end

-- Follows as many different SELECTs as one user may, and discards their results.
local function follow_many(account, crowd)
  local list = {}
  for i = 1, LIVE_QUERIES do
    list[i] = ('{"query":"messages","arguments":{"room":%s,"before":%d}}'):format(
      account.room,
      1000000 + i
    )
  end
  local live = account:open(crowd, "/v1/live", "[" .. table.concat(list, ",") .. "]")
  assert.matches("data: []", live:read_until "data: []", 1, true)
  live.stream:read_start(function() end)
end

-- Returns the requests that the attackers repeat: { status, client, path, body, header }. Each path
-- must answer with its status at least once, which shows that the attack has reached its target.
local function list_attacks(c, accounts)
  cluster.write_file(c.folder .. "/body", form(("a"):rep(2000000), PASSWORD))
  local packed = shell.output("gzip -nc " .. c.folder .. "/body")
  local function stranger(number) return new_client(c, "127.0.2." .. number) end
  local attacks = {
    { "413", stranger(1), "/sign-in", packed, "content-encoding: gzip" },
    { "400", stranger(2), "/sign-in", form(("a"):rep(60000), PASSWORD) },
    { "401", stranger(3), "/v1/command/here", "{}", "authorization: Bearer a.b.c" },
  }
  local function add(...) attacks[#attacks + 1] = { ... } end
  for _ = 1, 12 do
    add("429", stranger(4), "/sign-in", form("ann", "a wrong guess"))
  end
  for i = 1, 70 do
    add("503", stranger(5), "/sign-in", form("nobody" .. i, PASSWORD))
  end
  for i, account in ipairs(accounts) do
    -- Long messages fill the memory for live results. With short ones, more queries keep running.
    add(
      "200",
      account,
      "/v1/command/say",
      message(account.room, ("x"):rep(i <= 2 and 1000 or 1))
    )
    add("200", account, "/v1/command/invite", ('{"room":%s,"name":"ann"}'):format(account.room))
    add("404", account, "/v1/command/say", message(0, "x"))
    add("400", account, "/v1/command/say", message('{"$float":"nan"}', "x"))
  end
  return attacks
end

-- Signs in, posts, and sees each message in two live queries. Returns each step's longest time.
local function use_chat(ann)
  local crowd <close> = sockets.crowd()
  local seconds = {}
  local function step(name, action, ...)
    local began = now()
    action(...)
    seconds[name] = math.max(seconds[name] or 0, now() - began)
  end
  step("sign in", ann.sign_in, ann)
  local room = ('{"room":%s}'):format(ann.room)
  local live = ann:open(
    crowd,
    "/v1/live",
    ('[{"query":"room","arguments":%s},{"query":"messages","arguments":%s}]'):format(room, room)
  )
  local function sees(text) assert.matches(text, live:read_until(text), 1, true) end
  step("first result", sees, '"said":0')
  for i = 1, 5 do
    step("post", ann.must, ann, "/v1/command/say", message(ann.room, "hello " .. i))
    step("live query", sees, '"said":' .. i)
    step("live SELECT", sees, "hello " .. i)
    step("SELECT", ann.must, ann, "/v1/query/messages", room)
  end
  return seconds
end

-- The lines that the attack causes for as long as it lasts. The node logs each of them at most once
-- a second, after a line that says how many it has left out.
local REPEATED = { "a request got the status", "exceed user_rate_max", "the route .* is slow" }

local function check_log(log, seconds)
  local lines = shell.lines(log)
  local others = #lines
  for _, pattern in ipairs(REPEATED) do
    local count = 0
    for i, line in ipairs(lines) do
      if line:find(pattern) then
        count = count + 1
        others = others - (lines[i - 1]:find "were left out" and 2 or 1)
      end
    end
    assert.is_true(
      count < 2 + seconds,
      ("%d lines with `%s` in:\n%s"):format(count, pattern, log)
    )
  end
  assert.is_true(others < 150 + 2 * seconds, log)
end

describe("the chat example under attack", function()
  cluster.it("serves an honest user, and its logs and memory stay bounded #extra", function()
    local c <close> = cluster.new { nodes = 1, app = "examples/chat" }
    local crowd <close> = sockets.crowd()
    start(c)
    local began, accounts = now(), {}
    local ann = new_client(c, "127.0.0.2", "ann")
    ann:must("/sign-up", form("ann", PASSWORD))
    for i = 1, ACCOUNTS do
      accounts[i] = new_client(c, "127.0.1." .. i, "mallory" .. i)
      accounts[i]:enter(make_token(accounts[i].name))
      follow_many(accounts[i], crowd)
    end

    local attacks, seen, figures, log = list_attacks(c, accounts), {}, nil, nil
    cluster.with_clients(#attacks, function(number, going)
      local status, client, path, body, header = table.unpack(attacks[number])
      while going() do
        local _, got = pcall(client.post, client, path, body, header)
        if got == status then seen[status .. path] = true end
        cluster.sleep(80)
      end
    end, function()
      for _, attack in ipairs(attacks) do
        local status, _, path = table.unpack(attack)
        cluster.eventually(
          path .. " answers " .. status,
          function() return seen[status .. path] end
        )
      end
      figures = use_chat(ann)
      figures.live_queries = metric(c, "live_queries")
      figures.live_runs = metric(c, "live_query_runs_total")
      figures.raft_bytes = metric(c, "disk_written_bytes_total")
      figures.resident_bytes = metric(c, "process_resident_memory_bytes")
      log = c:log "n1"
      figures.log_lines = #shell.lines(log)
      figures.seconds = now() - began
      c:kill "n1" -- so that the attackers do not wait for their password hashes
    end)
    for name, value in pairs(os.getenv "MOONCLAVE_FIGURES" and figures or {}) do
      print(name, value)
    end
    -- The limits are rates, so these bounds grow with the time that the test has taken.
    assert.is_true(figures.raft_bytes < MIB + figures.seconds * MIB / 4, figures.raft_bytes)
    check_log(log, figures.seconds)
    if (os.getenv "SANITIZE" or "") == "" then
      assert.is_true(figures.resident_bytes < 512 * MIB, figures.resident_bytes)
    end
  end)
end)
