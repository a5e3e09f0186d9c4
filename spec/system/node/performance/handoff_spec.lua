-- The leader hands long queries to other members. The evidence is a metric, or an endless query,
-- which would hold up all commands if the leader kept it.
local cluster = require "support.cluster"
local delays = require "support.faults.delays"
local json = require "moonclave_client.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local ACCOUNTS, BALANCE = 200, 100

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.declare = { audit = { access = "public" } }
fsm.sql = { tables = { accounts = {
  columns = { id = "integer", balance = "integer", moves = "integer" },
  key = { "id" },
  indexes = { by_balance = { "balance" } },
} } }

function fsm.init() return { moves = 0, balances = {} } end

function fsm.commands.open(state, a, ctx)
  for id = 1, a.accounts do
    state.balances[id] = a.balance
    ctx.sql.put("accounts", { id = id, balance = a.balance, moves = 0 })
  end
end

function fsm.commands.transfer(state, _, ctx)
  for _, amount in ipairs { -7, 7 } do
    local id = math.random(#state.balances)
    local row = ctx.sql.get("accounts", { id = id })
    ctx.sql.put("accounts", { id = id, balance = row.balance + amount, moves = row.moves + 1 })
    state.balances[id] = state.balances[id] + amount
    state.moves = state.moves + 1
  end
  return state.moves
end

-- Transfers have time to arrive between the three sums. With `pause` = -1, the query never ends.
function fsm.queries.audit(state, a, ctx)
  local function pause() local i = 0 while i ~= a.pause do i = i + 1 end end
  local found = { state = 0, rows = 0, index = 0, row_moves = 0, moves = state.moves }
  for _, balance in ipairs(state.balances) do found.state = found.state + balance end
  pause()
  for row in ctx.sql.range("accounts", "all") do
    found.rows, found.row_moves = found.rows + row.balance, found.row_moves + row.moves
  end
  pause()
  for row in ctx.sql.range("accounts.by_balance", "all") do
    found.index = found.index + row.balance
  end
  found.user = ctx.user and ctx.user.id
  return found
end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
return { routes = { ["POST /audit"] = function(request)
  return 200, cluster.query("audit", request:json())
end } }]]

local function must(c, name, method, path, body, headers)
  local answer = assert(c:http(name, method, path, body, { headers = headers }))
  assert.equal(200, answer.status, answer.body)
  return answer.body
end

local function metric(c, name, key)
  return tonumber(must(c, name, "GET", "/metrics"):match("\nmoonclave_" .. key .. " (%d+)"))
    or 0
end

local function handed(c, name) return metric(c, name, "handed_queries_total") end
local function long_calls(c, name) return metric(c, name, "debug_long_calls_total") end

local function lead(c, name)
  cluster.eventually(name .. " is the leader", function()
    local leader = c:leader()
    if leader == name then return true end
    c:http(leader, "POST", "/v1/admin/transfer", ('{"id":"%s"}'):format(name))
  end)
end

-- Returns a cluster that is not yet started. `c.moves` is the newest result of a transfer.
local function new(options)
  local c = cluster.new(options)
  c.app, c.moves = c.folder .. "/app", 0
  c.flags = { "--query-steps-max=100000000000", "--request-timeout-ms=10min" }
  shell.write_files(c.app, { ["fsm.lua"] = FSM, ["api.lua"] = API })
  return c
end

local function start(c)
  lead(c:start(), "n1")
  local arguments = ('{"accounts":%d,"balance":%d}'):format(ACCOUNTS, BALANCE)
  must(c, "n1", "POST", "/v1/command/open", arguments)
end

local function transfer(c, name)
  local moves = tonumber(must(c, name, "POST", "/v1/command/transfer", "{}"))
  c.moves = math.max(c.moves, moves)
end

-- Runs one audit, asserts that it is exact and fresh, and returns it.
local function audit(c, name, pause, path, headers)
  local acknowledged, total = c.moves, ACCOUNTS * BALANCE
  local body = ('{"pause":%d}'):format(pause)
  local found = json.decode(must(c, name, "POST", path or "/v1/query/audit", body, headers))
  assert.same(
    { total, total, total, found.moves },
    { found.state, found.rows, found.index, found.row_moves }
  )
  assert.is_true(found.moves >= acknowledged, "the audit is older than a transfer")
  return found
end

-- Runs longer and longer audits at the leader, until it has handed one over and another member has
-- run it. Returns that audit.
local function handed_audit(c, path, headers)
  local pause = 125000
  local function calls_elsewhere(leader)
    local sum = 0
    for _, name in ipairs(c:others(leader)) do
      if not c.nodes[name].process.exited then sum = sum + long_calls(c, name) end
    end
    return sum
  end
  return cluster.eventually("the leader hands an audit over", function()
    local leader = c:leader()
    local count, calls = handed(c, leader), calls_elsewhere(leader)
    pause = math.min(2 * pause, 8000000)
    local found = audit(c, leader, pause, path, headers)
    return handed(c, leader) > count and calls_elsewhere(leader) > calls and found
  end)
end

-- Sends a query that never ends, and returns its connection.
local function send_endless(crowd, c, name, parameters)
  local body = '{"pause":-1}'
  local head =
    "POST /v1/query/audit%s HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: %d\r\n\r\n"
  return crowd:open(c.nodes[name].http_port, head:format(parameters or "", #body) .. body)
end

describe("long queries at the leader", function()
  cluster.it("are exact and fresh during transfers, a change of leader and kills", function()
    local c <close> = new()
    start(c)
    cluster.with_clients(2, function(_, going)
      while going() do
        transfer(c, "n3")
        cluster.sleep(2)
      end
    end, function()
      handed_audit(c)
      lead(c, "n2")
      handed_audit(c)

      -- Each audit begins before the kill. It is rejected only if the killed node had it.
      for _, name in ipairs { "n1", "n2" } do
        cluster.all {
          function()
            local is_answered, problem = pcall(audit, c, "n3", 500000)
            if is_answered then return end
            assert.matches("a member was lost while it had this query", tostring(problem))
            audit(c, "n3", 500000)
          end,
          function() c:kill(name) end,
        }
        c:start(name)
        handed_audit(c)
      end
    end)
  end)

  cluster.it("hold up no request at any node, and end with their clients", function()
    local c <close> = new()
    start(c)
    handed_audit(c)
    local crowd <close>, count = sockets.crowd(), handed(c, "n1")
    local endless = send_endless(crowd, c, "n1")
    cluster.eventually("it is handed over", function() return handed(c, "n1") > count end)

    for _, name in ipairs(c.names) do
      transfer(c, name)
      audit(c, name, 0)
      must(c, name, "POST", "/v1/query/audit?consistency=stale", '{"pause":0}')
      local rows = must(c, name, "POST", "/v1/sql", '{"sql":"SELECT sum(moves) FROM accounts"}')
      assert.matches(("%%f[%%d]%d%%f[%%D]"):format(c.moves), rows)
    end

    endless.stream:close_reset()
    for _, name in ipairs(c.names) do
      c:catch_up(name)
    end
  end)

  cluster.it("are handed over among five nodes with TLS, for a user and a route", function()
    local c <close> = new { nodes = 5 }
    local file = c.folder .. "/secret"
    shell.must("'%s' secret > '%s'", cluster.program, file)
    table.insert(c.flags, "--secret-file=" .. file)
    local token = "Bearer " .. assert(secret.token(file, "admin", "bob", os.time() + 86400))
    c.headers = { authorization = token }
    start(c)
    transfer(c, "n5")

    local ann = { authorization = token, ["moonclave-user"] = '{"id":"ann"}' }
    assert.equal("ann", handed_audit(c, nil, ann).user)
    handed_audit(c, "/v1/query/audit?consistency=lease")
    handed_audit(c, "/audit")
  end)

  cluster.it("are handed to a distant follower", function()
    local links <close> = delays.links(40)
    local c <close> = new()
    local addresses, peers = {}, {}
    for i, name in ipairs(c.names) do
      addresses[name] = "127.0.0.1:" .. links.to(c.nodes[name].port, c.claims)
      peers[i] = name .. "=" .. addresses[name]
    end
    function c.peers() return table.concat(peers, ",") end
    function c.options.wrap(_, name, program, arguments)
      table.insert(arguments, "--advertise=" .. addresses[name])
      return program, arguments
    end
    start(c)
    transfer(c, "n1")
    handed_audit(c)
  end)
end)

describe("long queries beside a node of 1.1.0", function()
  local commit
  for _, release in ipairs(releases.list()) do
    if release.version == "1.1.0" then commit = release.commit end
  end
  if not programs.has_commit(commit) then
    return pending "are answered: git lacks the commit of 1.1.0; use a full clone"
  end

  it("go to a new follower, and are answered without one and under an old leader", function()
    local old = programs.of_commit(commit) -- Building it would block the loop.
    cluster.run(function()
      local c <close> = new {
        wrap = function(_, name, program, arguments)
          return name == "n2" and old or program, arguments
        end,
      }
      start(c)
      transfer(c, "n2")
      c:catch_up "n2"
      local old_calls = long_calls(c, "n2")
      handed_audit(c)
      assert.equal(old_calls, long_calls(c, "n2"))

      -- The old leader gets the requests that a query holds up at n3.
      lead(c, "n2")
      do
        local crowd <close>, calls = sockets.crowd(), long_calls(c, "n3")
        local endless = send_endless(crowd, c, "n3", "?consistency=stale")
        cluster.eventually("n3 runs it", function() return long_calls(c, "n3") > calls end)
        transfer(c, "n3")
        audit(c, "n3", 500000)
        endless.stream:close_reset()
      end

      lead(c, "n1")
      c:stop "n3"
      transfer(c, "n1")
      audit(c, "n1", 1000000)
    end)
  end)
end)
