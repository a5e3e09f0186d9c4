-- Moves three nodes of release 0.6.0, which run that release's examples/orders, to this program.
-- The commands are those of steps 2 to 5 in the guide's page. No acknowledged write may be lost,
-- every workflow must finish, and each repeated call must have its old idempotency key.
-- Usage: scripts/verify/move [ORDERS (500)], which the clients place before the move.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local programs = require "support.upgrades.programs"
local releases = require "support.releases"
local shell = require "support.shell"
local uv = require "luv"

local ORDERS = assert(math.tointeger(tonumber(arg[1] or 500)), "ORDERS must be an integer")
local PAGE = "src/guide/howto/old-releases.md"
local COMMIT = releases.list()[1].commit
local CLIENTS, SMALL_CENTS, LARGE_CENTS, LIMIT_MS = 32, 450, 200000, 300000

-- Step 1 of the page, as patterns and their replacements.
local CONVERSION = {
  ["fsm.lua"] = {
    { "required = true, ", "" },
    {
      "fsm%.arguments =%s+{ stock = (%b{}), order = (%b{}) }",
      [[
fsm.declare.stock = { arguments = %1 }
fsm.declare.order = { arguments = %2 }
fsm.declare.hold = { access = "internal" }
fsm.declare.release = { access = "internal" }
fsm.declare.sell = { access = "internal" }]],
    },
    { "moonclave%.app", "moonclave.fsm" },
  },
  ["api.lua"] = { { "api%.access = %b{}", "api.access = {}" } },
}

-- The orders that are open at the backup, by id. Large orders wait for an approval.
--   holds    the paths whose response the service holds back, until the "backup" or the "stop"
--   is_busy  the service asks the old cluster to try again later
--   cancel   the cluster that cancels the order, "old" or "new"
--   approve  the cluster that approves it
--   repeats  the paths that both clusters must call
local OPEN = {
  sleeping = { is_busy = true, repeats = { "/charges" } },
  running = { holds = { ["/charges"] = "stop" }, repeats = { "/charges" } },
  finishing = { holds = { ["/charges"] = "backup" }, repeats = { "/charges" } },
  waiting = { is_large = true, approve = "new" },
  approved_early = {
    is_large = true,
    holds = { ["/charges"] = "stop" },
    approve = "old",
    repeats = { "/charges" },
  },
  cancelled_later = { is_large = true, cancel = "new" },
  refunding = {
    is_large = true,
    holds = { ["/refunds"] = "stop" },
    cancel = "old",
    repeats = { "/refunds" },
  },
  -- Its refund begins after the backup, so each release derives the key by itself.
  refunded_twice = {
    holds = { ["/charges"] = "backup" },
    cancel = "old",
    repeats = { "/charges", "/refunds" },
  },
}

local function now_s() return uv.hrtime() / 1e9 end

-- ---- the payment service ----

-- `calls[id][path]` lists an order's calls, each as { key, by }, where `by` is "old" or "new".
-- `passed.backup` is true after the final backup, and `passed.stop` after the old nodes' stop.
local service = { calls = {}, passed = {} }

-- Records a request. Returns the status line, any further headers, and the body of the response.
function service.respond(head, body)
  local path, id = head:match "^POST (%S+)", body.id or body.receipt
  service.calls[id] = service.calls[id] or { ["/charges"] = {}, ["/refunds"] = {} }
  table.insert(service.calls[id][path], {
    key = assert(head:lower():match "\nidempotency%-key: (%x+)"),
    by = service.passed.stop and "new" or "old",
  })
  local order = OPEN[id] or {}
  while order.holds and order.holds[path] and not service.passed[order.holds[path]] do
    cluster.sleep(10)
  end
  if order.is_busy and not service.passed.stop then return "503 Busy\r\nretry-after: 15", "" end
  return "200 OK", json.encode { receipt = id }
end

local function serve(socket)
  local buffer = ""
  socket:read_start(function(_, bytes)
    if not bytes then return socket:close() end
    buffer = buffer .. bytes
    local head, body = buffer:match "^(.-)\r\n\r\n(.*)"
    if not head or #body < tonumber(head:lower():match "\ncontent%-length: (%d+)") then
      return
    end
    buffer = ""
    cluster.spawn(function()
      local status, text = service.respond(head, json.decode(body))
      if socket:is_closing() then return end
      socket:write(("HTTP/1.1 %s\r\ncontent-length: %d\r\n\r\n%s"):format(status, #text, text))
    end)
  end)
end

-- Returns the service's URL.
function service.start()
  local server = uv.new_tcp()
  assert(server:bind("127.0.0.1", 0))
  server:listen(128, function()
    local socket = uv.new_tcp()
    server:accept(socket)
    serve(socket)
  end)
  return "http://127.0.0.1:" .. server:getsockname().port
end

function service.count(id, path) return #((service.calls[id] or {})[path] or {}) end

-- ---- the machines ----

local function write_apps(folder)
  for name, edits in pairs(CONVERSION) do
    local text = shell.must("git show %s:examples/orders/%s", COMMIT, name)
    shell.write_files(folder .. "/old-shop", { [name] = text })
    for _, edit in ipairs(edits) do
      assert(text:find(edit[1]), edit[1])
      text = text:gsub(edit[1], edit[2])
    end
    shell.write_files(folder .. "/shop", { [name] = text })
  end
end

-- Returns a cluster that is not yet started. Its field `installed` has the nodes' `program` and the
-- `app` of their config files, and its field `programs` has the paths of the page's two programs.
local function new_cluster()
  local c = cluster.new {
    -- A busy machine must not fail the page's `moonclave health`.
    flags = { "--slow-disk-ms=600000", "--slow-apply-ms=600000" },
    patient = true,
    app = false,
    wrap = function(self, name)
      return self.installed.program, self:arguments(name, { self.installed.app })
    end,
  }
  local old = programs.of_commit(COMMIT)
  c.programs = { moonclave = cluster.program, ["moonclave-old"] = old }
  c.installed = { program = old, app = c.folder .. "/old-shop" }
  write_apps(c.folder)
  local secret = c.folder .. "/cluster.secret"
  shell.must("umask 077 && '%s' secret >'%s'", c.installed.program, secret)
  uv.os_setenv("MOONCLAVE_SECRET_FILE", secret)
  local token = shell.must("'%s' token --name shop --role operate", c.installed.program)
  c.headers = { authorization = "Bearer " .. token:match "%S+" }
  return c
end

-- Does what a line of the page that ends in "on each machine" does for the node `name`.
local function run_on_machine(c, name, line)
  line = line:gsub("n1", name):gsub("/var/lib/private/moonclave", c.folder)
  if line == "sudo systemctl stop moonclave@" .. name then return c:stop(name) end
  if line == "sudo systemctl start moonclave@" .. name then return c:launch(name) end
  shell.must((assert(line:match "^sudo (mv .*)", "there is no stand-in for: " .. line)))
end

-- Runs a line of the page that calls one of the two programs. --yes stands in for the operator.
local function run_program(c, line)
  local words = {}
  for word in line:gsub("n1:5001", c:address "n1"):gmatch "%S+" do
    words[#words + 1] = word
  end
  local program =
    assert(c.programs[table.remove(words, 1)], "there is no stand-in for: " .. line)
  if words[1] == "restore" then words[#words + 1] = "--yes" end
  local code, text = cluster.execute(program, words, { cwd = c.folder, limit_ms = LIMIT_MS })
  io.write((text:gsub("[^\n]+", "    %0")))
  assert(code == 0, "the command has failed")
end

-- Runs the shell commands of one step of the page. Calls `after(line)`, if given, after each.
local function run_step(c, number, after)
  local section = assert(shell.read(PAGE):match("\n## " .. number .. "%. (.-)\n## "))
  for _, line in ipairs(shell.lines(assert(section:match "```sh\n(.-)```"))) do
    print("$ " .. line)
    local began, on_each = now_s(), line:match "^(.-) +# on each machine$"
    if on_each then
      local bodies = {}
      for i, name in ipairs(c.names) do
        bodies[i] = function() run_on_machine(c, name, on_each) end
      end
      cluster.all(bodies)
    else
      run_program(c, line)
    end
    print(("    (%.1f s)"):format(now_s() - began))
    if after then after(line) end
  end
end

-- ---- the clients ----

-- Returns the result of a request with the token of release 0.6.0. Raises an error if it fails.
local function call(c, path, arguments, key, client)
  local options = { headers = { ["idempotency-key"] = key } }
  options.headers.authorization = c.headers.authorization
  local body = json.encode(arguments)
  local answer, why
  if client then
    answer, why = client:request("POST", "/v1/" .. path, body, options)
  else
    answer, why = c:http("n2", "POST", "/v1/" .. path, body, options)
  end
  assert(answer and answer.status == 200, path .. ": " .. (answer and answer.body or why))
  return json.decode(answer.body)
end

-- `model` has the acknowledged writes: the `cents` of the orders by id, the number of orders
-- `placed`, the number of items `stocked`, and the time `written_s` of the last write.
local function place(c, model, id, cents, client)
  call(c, "command/stock", { item = "tea", count = 2 }, "stock-" .. id, client)
  model.stocked = model.stocked + 2
  call(c, "command/order", { id = id, item = "tea", cents = cents }, nil, client)
  model.cents[id], model.placed, model.written_s = cents, model.placed + 1, now_s()
end

-- Runs `body` while the clients place orders.
local function under_load(c, model, prefix, body)
  cluster.with_clients(CLIENTS, function(number, going)
    local client, count = c:client(c.names[number % 3 + 1]), 0
    while going() do
      count = count + 1
      place(c, model, ("%s-%d-%d"):format(prefix, number, count), SMALL_CENTS + count, client)
    end
    client:close()
  end, body)
end

local function wait_for_orders(model, count)
  cluster.eventually(count .. " orders", function() return model.placed >= count end, LIMIT_MS)
end

local function status_of(c, id, client)
  return call(c, "query/flows.get", { id = id }, nil, client).status
end

-- Sends the approvals and cancellations that are meant for the cluster `by`.
local function decide(c, by)
  for id, order in pairs(OPEN) do
    if order.approve == by then
      call(c, "command/flows.signal", { id = id, name = "approved" })
    end
    if order.cancel == by then call(c, "command/flows.cancel", { id = id }) end
  end
end

local function open_workflows(c, model)
  for id, order in pairs(OPEN) do
    place(c, model, id, order.is_large and LARGE_CENTS or SMALL_CENTS)
  end
  for id in pairs(OPEN) do
    cluster.eventually(
      "the charge of " .. id,
      function() return service.count(id, "/charges") > 0 end
    )
  end
  decide(c, "old")
  cluster.eventually(
    "a refund",
    function() return service.count("refunding", "/refunds") > 0 end
  )
end

-- Lets the old cluster finish two workflows that are open in the backup.
local function work_after_backup(c)
  service.passed.backup = true
  cluster.eventually(
    "the work after the backup",
    function()
      return status_of(c, "finishing") == "done"
        and status_of(c, "refunded_twice") == "cancelled"
    end
  )
end

-- ---- the checks ----

-- Waits until every order has ended as expected, and compares the totals with the model.
local function check_writes(c, model)
  local client, sold, cents = c:client(c:leader()), 0, 0
  for id, price in pairs(model.cents) do
    local wanted = (OPEN[id] or {}).cancel and "cancelled" or "done"
    cluster.eventually(id .. " is " .. wanted, function()
      local status = status_of(c, id, client)
      return status == wanted, status
    end)
    if wanted == "done" then
      sold, cents = sold + 1, cents + price
    end
  end
  -- A client that repeats an old request must not add stock again.
  call(c, "command/stock", { item = "tea", count = 2 }, "stock-waiting")
  local totals = call(c, "query/totals", {})
  assert(
    totals.sold == sold and totals.cents == cents and totals.held == 0,
    "the sales are wrong"
  )
  assert(totals.left.tea == model.stocked - sold, "the stock is wrong")
end

-- Checks that each charge and refund has one key of its own, in all its attempts. Returns the
-- number of those that both clusters have sent.
local function check_keys(model)
  local owners, repeated, count = {}, {}, 0
  for id in pairs(model.cents) do
    assert(service.count(id, "/charges") > 0, id .. " was not charged")
    local is_refunded, order = service.count(id, "/refunds") > 0, OPEN[id] or {}
    assert(is_refunded == (order.cancel ~= nil), "the refund of " .. id .. " is wrong")
    for path, calls in pairs(service.calls[id]) do
      local name = path .. " of " .. id
      for _, one in ipairs(calls) do
        assert(one.key == calls[1].key, name .. " has got a new key")
        assert((owners[one.key] or name) == name, name .. " has the key of another call")
        owners[one.key] = name
      end
      if calls[1] and calls[1].by ~= calls[#calls].by then
        repeated[name], count = true, count + 1
      end
    end
    for _, path in ipairs(order.repeats or {}) do
      assert(repeated[path .. " of " .. id], path .. " of " .. id .. " was not repeated")
    end
  end
  return count
end

cluster.run(function()
  uv.os_setenv("PAY_URL", service.start())
  local c <close> = new_cluster()
  local model = { cents = {}, placed = 0, stocked = 0 }
  c:start()
  under_load(c, model, "old", function()
    wait_for_orders(model, ORDERS)
    run_step(c, 2)
    open_workflows(c, model)
  end)
  local moved, stopped_s = model.placed, model.written_s
  run_step(c, 3, function(line)
    if line:find " backup " then work_after_backup(c) end
  end)
  service.passed.stop = true
  c.installed = { program = c.programs.moonclave }
  run_step(c, 4)
  place(c, model, "first", SMALL_CENTS)
  local resumed_s = model.written_s
  under_load(c, model, "new", function()
    decide(c, "new")
    wait_for_orders(model, moved + 100)
  end)
  check_writes(c, model)
  print(
    ("%d orders were moved: no write is lost, and all workflows have finished"):format(moved)
  )
  print(
    ("%d calls were repeated after the move, each with its old key"):format(check_keys(model))
  )
  print(("downtime: %.1f s"):format(resumed_s - stopped_s))
  run_step(c, 5)
end)
