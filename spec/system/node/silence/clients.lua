-- Scenarios for the client libraries and the dashboard. A client's program holds a lock, follows a
-- live query and a feed, runs a worker, and has many idle connections when all of them go silent.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local json = require "moonclave.json"
local packages = require "support.clients.packages"
local proxy = require "support.faults.proxy"
local shell = require "support.shell"
local tools = require "system.node.silence.tools"

local M = {}

local LOCK_MS = 10000 -- the default ttl
local ROW_BYTES = 200000
local LUA_HOSTS = { "cqueues", "nginx", "neovim", "tarantool", "haproxy" }

-- Each program uses its own name for its lock, its counter, its rows and its action.
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("locks", require "moonclave.locks")
local columns = { name = "string", n = "integer", text = "string" }
fsm.sql = { tables = { rows = { columns = columns, key = { "name", "n" } } } }
fsm.feed("rows", { table = "rows", columns = "n, text", where = "name = :name" })
fsm.declare.rows = { arguments = { name = "string" } }
function fsm.init() return { values = {} } end
function fsm.commands.add(state, args, ctx)
  state.values[args.name] = { n = args.n, text = ("x"):rep(args.size) }
  ctx.sql.put("rows", { name = args.name, n = args.n, text = ("x"):rep(args.size) })
end
function fsm.queries.get(state, args) return state.values[args.name] or { n = 0 } end
function flows.define.one(flow, args) return flow:call(args.action, {}) end
return fsm
]]

local JAVASCRIPT = [[
async function run({ connect }, url, name, say) {
  const client = connect({ addresses: url });
  await client.lock(name, { onLost: () => say("lost") });
  client.live("get", { name }, value => say("live " + value.n));
  (async () => { for await (const { row } of client.feed("rows", { name })) say("row " + row.n) })();
  client.worker({ [name]: () => "done" }).run();
  // Node.js keeps idle connections for only five seconds, so they are made just before a renewal.
  await new Promise(resume => setTimeout(resume, 1700));
  // Calls with similar timeouts would share one.
  const get = (_, i) => client.query("get", { name }, { timeout: 40 / 1.07 ** i });
  await Promise.all(Array.from({ length: 24 }, get));
  say("ready");
}]]

-- The page of the app that runs JAVASCRIPT in a browser, and the code that shows it in a frame.
local PAGE = [[<script type="module">
(%s)(await import("/v1/client.js"), origin, "chromium", line => parent.postMessage(line, "*"))
</script>]]
local ADD_FRAME = [[[
  window.said = "",
  addEventListener("message", ({ data }) => window.said += data + "\n"),
  document.body.appendChild(document.createElement("iframe")).src = "http://127.0.0.1:%d/client.html",
] ]]

local PYTHON = [[
import moonclave, os, sys, threading
url, name = sys.argv[1:]
client = moonclave.connect(url)
def say(text): os.write(1, f"{text}\n".encode())
def start(body):
    thread = threading.Thread(target=body)
    thread.start()
    return thread
lock = client.lock(name, on_lost=lambda error: say("lost"))
start(lambda: [say(f"live {value['n']}") for value in client.live("get", {"name": name})])
start(lambda: [say(f"row {row['n']}") for row, _ in client.feed("rows", {"name": name})])
for thread in [start(lambda: client.query("get", {"name": name})) for _ in range(24)]:
    thread.join()
say("ready")
client.worker({name: lambda given, call: "done"}).run()
]]

local LUA = [[
local url, name = %q, %q
local client, answered = require "moonclave_client".connect { addresses = { url } }, 0
local lock = assert(client:lock(name, { on_lost = function() say "lost" end }))
spawn(function() for value in client:live("get", { name = name }) do say("live", value.n) end end)
spawn(function() for row in client:feed("rows", { name = name }) do say("row", row.n) end end)
spawn(function() client:worker({ [name] = function() return "done" end }):run() end)
for _ = 1, 24 do
  spawn(function()
    assert(client:query("get", { name = name }))
    answered = answered + 1
    if answered == 24 then say "ready" end
  end)
end
while true do
  lock:held()
  client.host.sleep(1)
end
]]

local function new_node()
  local c = cluster.new { nodes = 1 }
  c.app = c.folder .. "/app"
  shell.must("mkdir -p '%s/public'", c.app)
  cluster.write_file(c.app .. "/public/client.html", PAGE:format(JAVASCRIPT))
  cluster.write_file(c.app .. "/fsm.lua", APP)
  return c
end

local function ask(c, path, arguments)
  local response = assert(c:http("n1", "POST", "/v1/" .. path, json.encode(arguments)))
  assert(response.status == 200, response.body)
  return response.body
end

-- Like cluster.eventually, but cheap enough for the many long waits of these scenarios.
local function await(what, condition)
  cluster.eventually(what, function()
    local value, detail = condition()
    if not value then cluster.sleep(250) end
    return value, detail
  end)
end

local function await_line(name, output, pattern)
  await(name .. " prints " .. pattern, function()
    local text = output()
    return text:find(pattern), text
  end)
end

-- Makes the link silent, at once or in the middle of a new large value for the program `name`.
local function interrupt(c, link, name, silence, moment)
  local before = link.silences
  if moment == "idle" then
    link:silence(silence)
  else
    link:silence_after(ROW_BYTES // 2, silence)
  end
  ask(c, "command/add", { name = name, n = 1, size = moment == "idle" and 1 or ROW_BYTES })
  cluster.eventually("the link goes silent", function() return link.silences > before end)
end

-- Waits until a program is ready, makes its connections silent, and checks that its work goes on.
-- output() returns what the program has printed.
local function check_program(c, link, name, output, silence, moment)
  cluster.eventually(name .. " is ready", function()
    local text = output()
    return text:find "ready" and text:find "live 0", text
  end)
  link.bytes_per_second = nil
  interrupt(c, link, name, silence, moment)
  ask(c, "command/flows.start", { name = "one", id = name, input = { action = name } })

  cluster.all {
    function()
      cluster.sleep(LOCK_MS) -- Without a renewal on a new connection, the lock has now expired.
      assert(not output():find "lost", name .. " has lost its lock")
      assert(ask(c, "query/locks.holder", { name = name }) ~= "null", name .. " has no lock")
    end,
    function()
      await_line(name, output, "row 1")
      await(name .. " has run its action", function()
        local workflow = ask(c, "query/flows.get", { id = name })
        return workflow:find '"result":"done"', workflow .. output()
      end)
      await_line(name, output, "live 1")
    end,
  }
  assert(not output():find "lost", name .. " has lost its lock")
end

-- Starts the program for "node", "python" or a host of the Lua client, and returns its process.
local function launch(name, folder, url)
  shell.must("mkdir '%s'", folder)
  if name ~= "node" and name ~= "python" then
    return hosts.launch(name, folder, LUA:format(url, name))
  end

  packages.link(folder)
  local options = { cwd = folder, log = folder .. "/output" }
  if name == "python" then
    return cluster.process("/usr/bin/python3", { "-c", PYTHON, url, name }, options)
  end
  local script = ('(%s)(await import("moonclave"), %q, "node", console.log)'):format(
    JAVASCRIPT,
    url
  )
  return cluster.process("node", { "--input-type=module", "-e", script }, options)
end

---Runs the client for Node.js, the one for Python, and the Lua client in each host with threads.
function M.libraries(silence, moment)
  local c <close> = new_node()
  c:start()

  local names, checks = { "node", "python" }, {}
  for _, host in ipairs(LUA_HOSTS) do
    if hosts.has(host) then names[#names + 1] = host end
  end
  for i, name in ipairs(names) do
    checks[i] = function()
      -- The link is slow at first, so that requests overlap, and leave many idle connections.
      local link <close> = proxy.to(c.nodes.n1.http_port, c.claims)
      link.bytes_per_second = 100000
      local process = launch(name, c.folder .. "/" .. name, "http://127.0.0.1:" .. link.port)
      local _ <close> = setmetatable({}, {
        __close = function()
          cluster.signal(process, "sigkill")
          cluster.wait(process)
        end,
      })
      local function output() return cluster.read_file(process.log) end
      check_program(c, link, name, output, silence, moment)
    end
  end
  cluster.all(checks)
end

---Runs the dashboard in Chromium. The JavaScript client runs in a frame with its own
---proxy, because the dashboard's requests would use up its silent connections.
function M.browser(silence, moment)
  if not browser.exists() then return require "busted".pending "there is no chromium" end
  local c <close> = new_node()
  local page_link <close> = proxy.to(c.nodes.n1.http_port, c.claims)
  local client_link <close> = proxy.to(c.nodes.n1.http_port, c.claims)
  c:start()

  local page <close> = browser.open(c.folder, "about:blank")
  page:call("Page.enable", "")
  page:call("Page.setBypassCSP", '"enabled":true') -- The dashboard allows no frames.
  page:go(("http://127.0.0.1:%d/ui/#/app/query/get"):format(page_link.port))
  page:sees("#call", "Watch")
  page:reach "name"
  page:type "dashboard"
  page:choose "Watch"
  page:sees("#result", '"n": 0')

  page:eval(ADD_FRAME:format(client_link.port))

  -- A page answers one call at a time, so only this coroutine reads it.
  local said, shown, events = "", "", ""
  local function read_page(_, going)
    while going() do
      said = page:eval "window.said"
      shown = page:eval "document.getElementById('result').textContent.slice(0, 50)"
      events = page:eval "document.getElementById('latest').textContent"
      cluster.sleep(200)
    end
  end
  local function check_client()
    check_program(c, client_link, "chromium", function() return said end, silence, moment)
  end
  local function check_dashboard()
    interrupt(c, page_link, "dashboard", silence, moment)
    local event = tools.cause_event(c)
    await_line("the dashboard", function() return shown end, '"n": 1')
    await_line("the dashboard", function() return events end, event)
  end
  cluster.with_clients(
    1,
    read_page,
    function() cluster.all { check_client, check_dashboard } end
  )
end

return M
