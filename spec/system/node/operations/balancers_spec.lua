-- Debian's HAProxy and nginx in front of three nodes, with the configurations of
-- examples/deploy. Only the addresses are replaced. The nodes have no secret, so their
-- HTTP port stands in for the public port.
local cluster = require "support.cluster"
local depth = require "support.depth"
local shell = require "support.shell"

local UNPACKED = shell.here .. "/build/unpacked"
local PAGE = shell.read "src/guide/containers.md"
local FILES = { haproxy = "examples/deploy/haproxy.cfg", nginx = "examples/deploy/nginx.conf" }

local FSM = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { counts = {}, nodes = {} } end
function fsm.commands.add(state, args)
  state.counts[args.id], state.nodes[args.id] = (state.counts[args.id] or 0) + 1, args.node
  return state.counts[args.id]
end
function fsm.commands.pay() end
function fsm.commands.echo(_, args) return args.text end
function fsm.queries.count(state, args) return state.counts[args.id] or 0 end
function fsm.queries.node(state, args) return state.nodes[args.id] end
function fsm.queries.counts(state) return state.counts end
return fsm]]

-- The first node that receives /held/ID applies its command, and never responds.
local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = { ["POST /orders"] = function() return 201 end } }
api.routes["GET /node"] = function() return 200, cluster.status().id end
api.routes["GET /count/:id"] = function(request)
  return 200, { cluster.query("count", { id = request.params.id }) }
end
api.routes["POST /pair/:id"] = function(request)
  cluster.command("add", { id = request.params.id .. "-first" })
  return 200, { cluster.command("add", { id = request.params.id }) }
end
api.routes["POST /unavailable"] = function()
  cluster.command("add", { id = "every-attempt" }, { key = false })
  cluster.command("add", { id = "first-attempt" })
  return 503
end
local function held(request)
  local id, node = request.params.id, cluster.status().id
  local count = cluster.command("add", { id = id, node = node }, { may_differ = { "node" } })
  if count == 1 and cluster.query("node", { id = id }) == node then sleep(3600 * 1000) end
  return 200, { count }
end
api.routes["PUT /held/:id"], api.routes["POST /held/:id"] = held, held
]] .. PAGE:match "```lua fragment\n(.-)```" .. "return api"

-- Misconfigured servers, on other ports, that send the wrong Host headers which nginx.conf
-- describes.
local MISTAKES = [[
server { listen 127.0.0.1:%d; location / { proxy_pass http://moonclave; } }
server { listen 127.0.0.1:%d; location / { proxy_pass http://moonclave; proxy_set_header Host $host; } }]]

describe("#extra with a load balancer in front of three nodes,", function()
  local c, folder
  local fronts = {}

  -- Returns the configuration for `program`, with the addresses of the nodes and of this load
  -- balancer filled in.
  local function block(program, front)
    return (
      shell
        .read(FILES[program])
        :gsub("10%.0%.0%.(%d):8081", "127.0.0.%1:" .. c.http_port)
        :gsub("port 8081", "port " .. c.http_port)
        :gsub("( :?)8080%f[%D]", " 127.0.0.1:" .. front.http)
    )
  end

  -- Returns the section for HAProxy without the directives that make HAProxy retry.
  local function section_without_retries()
    return (
      block("haproxy", fronts.no_retries)
        :match("listen moonclave.*")
        :gsub("listen moonclave", "listen no_retries")
        :gsub(" *acl .*retry%-on[^\n]*\n", "")
    )
  end

  local function launch(name, configuration, ...)
    local libraries =
      shell.must("printf %%s:%%s '%s'/usr/lib/*-linux-* '%s'/lib/*-linux-*", UNPACKED, UNPACKED)
    cluster.write_file(("%s/%s.conf"):format(folder, name), configuration)
    fronts[name].process = cluster.process(
      "env",
      { "LD_LIBRARY_PATH=" .. libraries, UNPACKED .. "/usr/sbin/" .. name, ... },
      { cwd = folder, log = ("%s/%s.log"):format(folder, name) }
    )
  end

  local function request(port, method, path, body, headers)
    local client = cluster.client(port)
    local answer, why = client:request(method, path, body, { headers = headers })
    client:close()
    return answer or { body = why }
  end

  -- Returns the status that curl gets, and the body. This sends the Host that a browser would.
  local function curl(port, path, ...)
    local _, text = cluster.execute("curl", {
      "-s",
      "--noproxy",
      "*",
      "-w",
      " %{http_code}",
      ("http://127.0.0.1:%d%s"):format(port, path),
      ...,
    })
    return text:match "%d+$", text
  end

  local function query(path)
    return cluster.eventually(path .. " is answered", function()
      local answer = request(fronts.haproxy.http, "GET", "/v1/query/" .. path)
      return answer.status == 200 and answer.body, answer.body
    end)
  end

  -- Returns how often each id was added, as text.
  local function all_counts()
    local counts = {}
    for id, count in query "counts":gmatch '"([^"]+)":(%d+)' do
      counts[id] = count
    end
    return counts
  end

  local function host_of(name) return "127.0.0." .. name:match "%d" end

  -- The guide gives all nodes the same HTTP port. Each node opens it on its own address, and
  -- support.cluster finds n1 there.
  local function start(...)
    c:launch(...)
    for _, name in ipairs { ... } do
      cluster.eventually(name .. " is ready", function()
        local url = ("http://%s:%d/readyz"):format(host_of(name), c.http_port)
        return cluster.execute("curl", { "-sf", "--noproxy", "*", url }) == 0, c:log(name)
      end)
    end
  end

  setup(function()
    cluster.run(function()
      c = cluster.new { flags = { "--election-timeout-ms=300" } }
      folder, c.app, c.http_port = c.folder, c.folder .. "/app", c.nodes.n1.http_port
      shell.must("mkdir '%s'", c.app)
      cluster.write_file(c.app .. "/fsm.lua", FSM)
      cluster.write_file(c.app .. "/api.lua", API)
      for _, name in ipairs { "haproxy", "no_retries", "nginx", "plain", "portless" } do
        fronts[name] = { http = cluster.free_port(c.claims) }
      end
      table.insert(c.flags, "--http-origins=http://shop.test:" .. fronts.nginx.http)
      c.options.wrap = function(_, name, program, arguments)
        for i, word in ipairs(arguments) do
          arguments[i] =
            word:gsub("^%-%-http%-port=.*", ("--http=%s:%d"):format(host_of(name), c.http_port))
        end
        return program, arguments
      end
      start("n1", "n2", "n3")
      local debian = shell
        .read(UNPACKED .. "/etc/haproxy/haproxy.cfg")
        :match "\ndefaults.*"
        :gsub("errorfile[^\n]*", "")
      launch(
        "haproxy",
        table.concat({
          "global\n maxconn 200",
          debian,
          block("haproxy", fronts.haproxy),
          section_without_retries(),
        }, "\n"),
        "-db",
        "-f",
        "haproxy.conf"
      )
      launch(
        "nginx",
        ([[
        daemon off; master_process off; pid pid; error_log stderr;
        events {}
        http {
          access_log off; gzip on;
          client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
          %s
          %s
        }]]):format(
          block("nginx", fronts.nginx),
          MISTAKES:format(fronts.plain.http, fronts.portless.http)
        ),
        "-p",
        folder,
        "-c",
        "nginx.conf",
        "-e",
        "stderr"
      )
      for _, name in ipairs { "haproxy", "nginx" } do
        cluster.eventually(
          name .. " serves",
          function()
            return request(fronts[name].http, "GET", "/readyz").status == 200,
              cluster.read_file(fronts[name].process.log)
          end
        )
      end
    end)
  end)

  teardown(function()
    cluster.run(function()
      for _, front in pairs(fronts) do
        if front.process then
          cluster.signal(front.process, "sigkill")
          cluster.wait(front.process)
        end
      end
      c:close()
    end)
  end)

  local function add_over_http(front, id)
    cluster.eventually(id .. " is added", function()
      local answer = request(
        front.http,
        "POST",
        "/v1/command/add",
        ('{"id":"%s"}'):format(id),
        { ["idempotency-key"] = id }
      )
      return answer.status == 200, answer.body
    end)
  end

  for _, name in ipairs { "haproxy", "nginx" } do
    cluster.it(
      name .. " streams live queries without delay, and only same-origin requests succeed",
      function()
        local port, id = fronts[name].http, name .. "-live"
        local listener = cluster.process("curl", {
          "-sN",
          "--noproxy",
          "*",
          "--compressed",
          ("http://127.0.0.1:%d/v1/query/count?live&id=%s"):format(port, id),
        }, { log = folder .. "/" .. id })
        local _ <close> = setmetatable(
          {},
          { __close = function() cluster.signal(listener, "sigkill") end }
        )
        cluster.eventually(
          "the first result",
          function() return cluster.read_file(listener.log):find "data: 0" end
        )
        add_over_http(fronts[name], id)
        cluster.eventually(
          "the next result",
          function() return cluster.read_file(listener.log):find "data: 1" end
        )
        local function order(origin)
          return (
            curl(port, "/orders", "-d", "", "-HIdempotency-Key: k", "-HOrigin: " .. origin)
          )
        end
        assert.equal("201", order("http://127.0.0.1:" .. port))
        assert.equal("403", order("http://127.0.0.1:1"))
        assert.equal("403", (curl(port, "/v1/status", "-HHost: evil.example")))
      end
    )

    cluster.it(
      name .. " loses no acknowledged command, and repeats none, while nodes are killed",
      function()
        local front, sent = fronts[name], {}
        local function wait_for_writes()
          local before = #sent
          cluster.eventually("commands are applied", function() return #sent > before + 5 end)
        end
        cluster.with_clients(4, function(number, going)
          for sequence = 1, 100000 do
            local id = ("%s-%d-%d"):format(name, number, sequence)
            if not going() then return end
            add_over_http(front, id)
            sent[#sent + 1] = id
            cluster.sleep(5)
          end
        end, function()
          for _, node in ipairs(c.names) do -- one of them leads when it is killed
            wait_for_writes()
            c:kill(node)
            wait_for_writes()
            start(node)
          end
        end)
        local counts = all_counts()
        for _, id in ipairs(sent) do
          assert.equal("1", counts[id], id)
        end
      end
    )
  end

  cluster.it("haproxy passes on no 503 from a node that restarts quickly", function()
    local served, rejections = {}, {}
    cluster.with_clients(4, function(_, going)
      while going() do
        local answer = request(fronts.haproxy.http, "GET", "/node")
        if answer.status == 200 then served[answer.body] = true end
        if answer.status == 503 then rejections[#rejections + 1] = answer.body end
      end
    end, function()
      for _, node in ipairs(c.names) do
        c:kill(node)
        start(node)
        served[node] = nil
        cluster.eventually(node .. " serves again", function() return served[node] end)
      end
    end)
    assert.equal(0, #rejections, rejections[1])
  end)

  local function wait_for_all_nodes(front)
    local seen = {}
    cluster.eventually("all nodes are in use again", function()
      seen[request(front.http, "GET", "/node").body] = true
      return seen.n1 and seen.n2 and seen.n3
    end)
  end

  local function find_leader()
    return cluster.eventually("a leader", function()
      local status = request(fronts.haproxy.http, "GET", "/v1/status").body
      return status:find '"role":"leader"' and status:match '"leader":"(n%d)"', status
    end)
  end

  -- Each function sends one request, on a connection that may have been used before.
  local SENDERS = {
    command = function(client, id)
      return client:request("POST", "/v1/command/add", ('{"id":"%s"}'):format(id))
    end,
    route = function(client, id) return client:request("POST", "/pair/" .. id, "") end,
  }

  cluster.it(
    "haproxy hides leader kills from clients that send no key and never retry",
    function()
      local kills, runs = depth(2, 20), {}
      for _, front in ipairs { "haproxy", "no_retries" } do
        for _, kind in ipairs { "command", "route" } do
          runs[#runs + 1] = { front = front, kind = kind, done = {}, errors = {} }
        end
      end

      -- Each run has two clients. One keeps its connection, and the other always opens a new one.
      local function send_requests(number, going)
        local run = runs[(number + 1) // 2]
        local client, sequence = cluster.client(fronts[run.front].http), 0
        while going() do
          sequence = sequence + 1
          local id = ("kills-%d-%d"):format(number, sequence)
          local answer, why = SENDERS[run.kind](client, id)
          if answer and answer.status == 200 then
            table.insert(run.done, id)
          elseif why ~= "refused" then -- That request was not sent, not even to HAProxy.
            table.insert(run.errors, answer and answer.status .. " " .. answer.body or why)
          end
          if number % 2 == 0 then client:close() end
        end
        client:close()
      end

      local function wait_for_writes()
        for _, run in ipairs(runs) do
          local before = #run.done
          cluster.eventually(
            "commands are applied",
            function() return #run.done > before + 5 end
          )
        end
      end

      cluster.with_clients(2 * #runs, send_requests, function()
        for _ = 1, kills do
          wait_for_all_nodes(fronts.haproxy)
          wait_for_writes()
          local leader = find_leader()
          c:kill(leader)
          wait_for_writes()
          start(leader)
        end
      end)

      local counts = all_counts()
      for _, run in ipairs(runs) do
        for _, id in ipairs(run.done) do
          assert.equal("1", counts[id], id)
          if run.kind == "route" then assert.equal("1", counts[id .. "-first"], id) end
        end
        if run.front == "haproxy" then assert.same({}, run.errors) end
        if depth.is_deep then
          local line = "%s, %s: %d leader kills, %d requests applied once, %d errors"
          print(line:format(run.front, run.kind, kills, #run.done, #run.errors))
          if run.front == "no_retries" then assert.is_true(#run.errors > 0) end
        end
      end
    end
  )

  -- Kills the node that holds the request of `send`. After `send` has returned, returns how often
  -- its command was applied.
  local function count_after_kill(front, id, send)
    local node
    wait_for_all_nodes(front)
    cluster.all {
      send,
      function()
        node = cluster.eventually(
          "a node holds the request",
          function() return query("node?id=" .. id):match "n%d" end
        )
        c:kill(node)
      end,
    }
    start(node)
    return query("count?id=" .. id)
  end

  -- Sends a POST whose node is killed after it has applied the command. Returns the status, and how
  -- often the command was applied.
  local function post_through_kill(front, id, body)
    local answer
    local function send() answer = request(front.http, "POST", "/held/" .. id, body) end
    local count = count_after_kill(front, id, send)
    return { answer.status, count }
  end

  cluster.it(
    "haproxy repeats a POST without a key only if it has the example's directives",
    function()
      assert.same({ 502, "1" }, post_through_kill(fronts.no_retries, "not-repeated", ""))
      local body = ("x"):rep(14000)
      assert.same({ 200, "1" }, post_through_kill(fronts.haproxy, "repeated", body))
    end
  )

  cluster.it(
    "haproxy runs a handler up to four times, and its key covers the commands",
    function()
      wait_for_all_nodes(fronts.haproxy)
      assert.equal("503", (curl(fronts.haproxy.http, "/unavailable", "-d{}")))
      assert.same(
        { "4", "1" },
        { query "count?id=every-attempt", query "count?id=first-attempt" }
      )
    end
  )

  cluster.it("haproxy does not repeat a request that is larger than its buffer", function()
    local body = ("x"):rep(17000)
    assert.same({ 502, "1" }, post_through_kill(fronts.haproxy, "large", body))
  end)

  cluster.it(
    "haproxy's key satisfies require_key, but does not protect a client's retry",
    function()
      assert.equal("200", (curl(fronts.haproxy.http, "/v1/command/pay", "-d{}")))
      assert.equal("201", (curl(fronts.haproxy.http, "/orders", "-d{}")))
      for _, name in ipairs { "no_retries", "nginx" } do
        local _, text = curl(fronts[name].http, "/v1/command/pay", "-d{}")
        assert.matches("needs the header Idempotency%-Key.* 400$", text)
      end

      for _ = 1, 2 do
        assert.equal("200", (curl(fronts.haproxy.http, "/v1/command/add", '-d{"id":"twice"}')))
      end
      assert.equal("2", query "count?id=twice")
    end
  )

  cluster.it("haproxy leaves a client's own key or session in effect", function()
    local port = fronts.haproxy.http
    local session = request(port, "POST", "/v1/sessions", "").body:match '"session":"?(%d+)'
    for id, headers in pairs {
      key = { ["idempotency-key"] = "own" },
      session = { ["moonclave-session"] = session, ["moonclave-sequence"] = 1 },
    } do
      for _ = 1, 2 do
        local answer =
          request(port, "POST", "/v1/command/add", ('{"id":"%s"}'):format(id), headers)
        assert.same({ 200, "1" }, { answer.status, answer.body })
      end
    end
  end)

  cluster.it(
    "haproxy's keys store each command's result, until there is no space left",
    function()
      local port = fronts.haproxy.http
      local function echo(size)
        return request(
          port,
          "POST",
          "/v1/command/echo",
          ('{"text":"%s"}'):format(("x"):rep(size))
        )
      end
      local function set_limit(bytes)
        local body = ('{"idempotency_bytes_max":%d}'):format(bytes)
        assert.equal(200, request(port, "POST", "/v1/admin/config", body).status)
      end

      -- Returns the size of all keys on n1. The query makes n1 apply all committed commands.
      local function stored_bytes()
        assert.equal(200, c:http("n1", "GET", "/v1/query/count?id=none").status)
        return tonumber(
          c:http("n1", "GET", "/metrics").body:match "\n%S*idempotency_bytes%f[%s{]%S* (%d+)"
        )
      end
      local function read()
        assert.equal("200", (curl(port, "/v1/query/count?id=none")))
        assert.equal("200", (curl(port, "/v1/query/count?id=none&wait=1s")))
        assert.equal("200", (curl(port, "/count/none")))
      end

      local before = stored_bytes()
      read()
      assert.equal(before, stored_bytes())
      assert.equal(200, echo(2000).status)
      assert.near(2000 + 50, stored_bytes() - before, 25)

      set_limit(1024)
      local _ <close> = setmetatable({}, { __close = function() set_limit(160 << 20) end })
      local answer = echo(1)
      assert.equal(429, answer.status)
      assert.matches("idempotency_bytes_max", answer.body)
      read()
      assert.equal(
        "200",
        (curl(fronts.no_retries.http, "/v1/command/add", '-d{"id":"no-key"}'))
      )
    end
  )

  cluster.it("a PUT that nginx repeats on another node is applied once", function()
    assert.equal(
      "1",
      count_after_kill(fronts.nginx, "put", function()
        local status, text = curl(fronts.nginx.http, "/held/put", "-XPUT")
        -- The response must come from a node, not from nginx.
        assert.is_true(status == "200" or status == "503" or status == "504", text)
      end)
    )
  end)

  cluster.it("a POST with a key that curl repeats through haproxy is applied once", function()
    local url = ("http://127.0.0.1:%d"):format(fronts.no_retries.http)
    assert.equal(
      "1",
      count_after_kill(fronts.no_retries, "post", function()
        cluster.eventually("the POST is answered", function()
          -- curl repeats a request only on a connection that it has used before.
          local _, text = cluster.execute("curl", {
            "-s",
            "--noproxy",
            "*",
            url .. "/healthz",
            "--next",
            "-s",
            "--noproxy",
            "*",
            "-d",
            "",
            "-HIdempotency-Key: post",
            url .. "/held/post",
          })
          return text:find "%[%d+%]", text
        end)
      end)
    )
  end)

  cluster.it(
    "a misconfigured nginx passes probes, and other requests are told the fix",
    function()
      local cure = "proxy_set_header Host %$http_host.* 403$"
      cluster.eventually(
        "/readyz is answered",
        function() return curl(fronts.plain.http, "/readyz") == "200" end
      )
      assert.matches(
        'moonclave\\" is not a name of this node.*' .. cure,
        select(2, curl(fronts.plain.http, "/v1/status"))
      )
      assert.matches(
        "cross%-site request rejected.*" .. cure,
        select(
          2,
          curl(
            fronts.portless.http,
            "/orders",
            "-d",
            "",
            "-HOrigin: http://127.0.0.1:" .. fronts.portless.http
          )
        )
      )
      assert.equal(
        "200",
        (curl(fronts.nginx.http, "/v1/status", "-HHost: shop.test:" .. fronts.nginx.http))
      )
    end
  )
end)
