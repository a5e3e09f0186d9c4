-- api.lua runs in worker processes. These specs check how much damage a faulty handler can do, and
-- what a worker cannot access.
local base = require "native.base"
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local faults = require "support.apps.faulty_handlers"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

-- POST /run runs its body as the handler. `gate` waits until the cluster's key "open" is set.
local RUN = [[
local function gate()
  cluster.command("add", { key = "waiting" })
  while cluster.query("get", { key = "open" }) == 0 do sleep(10) end
end
routes["POST /run"] = function(request)
  return assert(load("local cluster, gate, uv = ... " .. request.body))(cluster, gate, require "luv")
end
]]
local DIE = "uv.kill(uv.os_getpid(), 'sigkill')"

local function node(flags, more)
  return faults.cluster({ nodes = 1, flags = flags }, RUN .. (more or ""))
end
local function run(c, code, name) return assert(c:http(name or "n1", "POST", "/run", code)) end
local function get(c, path, name) return assert(c:http(name or "n1", "GET", path)).body end
local function add(c, key)
  return c:http("n1", "POST", "/v1/command/add", ('{"key":"%s"}'):format(key))
end
local function pid(c) return math.tointeger(tonumber(run(c, "return 200, uv.os_getpid()").body)) end

local function await_text(c, path, pattern)
  cluster.eventually(
    path .. " has " .. pattern,
    function() return get(c, path):find(pattern) end
  )
end
local function await_metric(c, line) await_text(c, "/metrics", "\nmoonclave_" .. line .. "\n") end
local function await_log(c, pattern, name)
  cluster.eventually(
    pattern,
    function() return c:log(name or "n1"):find(pattern), c:log(name or "n1") end
  )
end

-- Returns the id of the fault to which the log leads from the id of a request that it has ended.
local function fault_id(c, answer, name)
  local id = assert(answer.body:match '"id":"(%x+)"', answer.body)
  assert.equal(answer.headers["x-request-id"], id)
  local line = "id " .. id .. ": the handler was ended by the fault with the id (%x+)"
  await_log(c, line, name)
  return c:log(name or "n1"):match(line)
end
local function await_end(id)
  cluster.eventually(
    id .. " ends",
    function() return not shell.output("cat /proc/" .. id .. "/stat 2>&1; true"):find "%) [^Z]" end,
    30000
  )
end

-- Runs `body` while a handler waits at the gate; returns that handler's answer.
local function while_waiting(c, body, name)
  local answer
  cluster.all {
    function() answer = run(c, "gate() return 200, 'done'", name) end,
    function()
      await_text(c, "/v1/query/get?key=waiting", "^1$")
      local ok, problem = pcall(body)
      add(c, "open")
      assert(ok, problem)
    end,
  }
  return answer
end

-- Passes the trial of a deploy, but does not load once it has replaced the app with this hash.
local BROKEN = "assert(require 'moonclave.cluster'.status().app.hash == %q, 'broken')"

local function deploy(c, more, ...)
  faults.write(c.app, RUN .. more)
  local code, text =
    cluster.moonclave("deploy", c.app, "--yes", "--force", "--addr", c:address "n1", ...)
  assert.equal(more:find "'broken'" and 1 or 0, code, text)
end

-- Gives the cluster a secret. Returns its file, and the token with the role write that HTTP
-- requests use.
local function secure(c)
  local file = c.folder .. "/secret"
  cluster.write_file(file, secret.make())
  assert(uv.fs_chmod(file, tonumber("600", 8)))
  table.insert(c.flags, "--secret-file=" .. file)
  local token = secret.token(file, "write", "w", 4102444800)
  c.headers = { authorization = "Bearer " .. token }
  return file, token
end

describe("a handler on a leader under load", function()
  local function suffer(fault)
    -- On a busy machine, a leak takes longer than 3 s.
    local stall = fault.says == "stalled" and "3s" or "10min"
    local c <close> = faults.cluster({ flags = { "--api-stall-ms=" .. stall } }, RUN)
    local leader = c:start():leader()
    local term, answer = c:status(leader):match '"term":%d+', nil
    local waiter = while_waiting(c, function()
      cluster.with_clients(4, function(i, going)
        local client, count, unknown = c:client(leader), 0, 0
        repeat -- each request is served at most once; only one that the worker has begun may fail
          local path = i == 1 and "/v1/command/add" or "/add/k" .. i
          local reply = client:request("POST", path, '{"key":"k1"}')
          if reply.status == 200 then
            local added = tonumber(reply.body) - count
            assert.is_true(added >= 1 and added <= 1 + unknown, fault.name)
            count = count + added
          else
            assert.same({ 500, 0, true }, { reply.status, unknown, i > 1 }, reply.body)
            unknown = 1
          end
          if i == 1 then cluster.sleep(10) end
        until not going()
        client:close()
      end, function()
        await_text(c, "/v1/query/get?key=k4", "^%d%d")
        answer = c:http(leader, "GET", "/" .. fault.name)
      end)
    end, leader)
    assert.same({ 500, 500 }, { answer.status, waiter.status }, fault.name)
    local id = fault_id(c, answer, leader)
    await_log(
      c,
      ("id %s: a worker %s[^\n]* in GET /%s\n"):format(id, fault.says, fault.name),
      leader
    )
    if fault.traced then
      await_log(c, ("id %s: [^\n]*traceback:[^\n]*api.lua:%d:"):format(id, fault.line), leader)
    end
    if fault.says == "crashed" and os.getenv "SANITIZE" ~= "1" then
      await_log(c, id .. ": the signal was Segmentation fault", leader)
    end
    assert.equal(term, c:status(leader):match '"term":%d+')
    assert.matches(id, get(c, "/v1/health", leader))
    assert.matches(
      '\nmoonclave_api_worker_faults_total 1\n.*{type="worker_failed"} 1\n',
      get(c, "/metrics", leader)
    )
  end

  cluster.it(
    "that stalls, crashes or leaks fails only the requests in progress, and is logged",
    function()
      local bodies = {}
      for i, fault in ipairs(faults) do
        bodies[i] = function() suffer(fault) end
      end
      cluster.all(bodies)
    end
  )
end)

describe("a worker", function()
  cluster.it(
    "that is killed fails its requests in progress, and leaves the rest to its successor",
    function()
      local c <close> = node { "--api-stall-ms=10min", "--client-memory-max=8MiB" }
      local first = pid(c:start())
      local begun = while_waiting(c, function()
        uv.kill(first, "sigstop")
        cluster.all {
          function() assert.equal("1", c:http("n1", "POST", "/add/a", ("x"):rep(5 << 20)).body) end,
          function()
            await_metric(c, "api_waiting_requests 2")
            assert.equal(429, c:http("n1", "POST", "/add/a").status, "the queue is bounded")
            assert.equal("1", add(c, "b").body, "the node commits meanwhile")
            uv.kill(first, "sigkill")
          end,
        }
      end)
      assert.same({ 500, "1" }, { begun.status, get(c, "/v1/query/get?key=waiting") })
    end
  )

  for name, code in pairs {
    ["a crash in C"] = "require 'native.crash' ()",
    ["a stall in C"] = "uv.sleep(600000)",
    ["a stall in a pattern"] = "('a'):rep(1000000):find '(a)%1a*b'",
    ["a stall in Lua"] = "while true do end",
    ["a lack of memory"] = "local _ = ('x'):rep(1 << 30)",
  } do
    cluster.it("lets no waiting handler commit half-modified data after " .. name, function()
      local c <close> =
        node({ "--api-stall-ms=2s" }, "package.loaded.pair = { a = 50, b = 50 }")
      local waiter
      c:start()
      cluster.all {
        function()
          waiter = run(
            c,
            [[gate() local pair = require "pair"
          return 200, cluster.command("add", { key = "sum" .. pair.a + pair.b })]]
          )
        end,
        function()
          await_text(c, "/v1/query/get?key=waiting", "^1$")
          local faulty = run(
            c,
            "local pair = require 'pair' pair.a = pair.a - 10; "
              .. code
              .. "; pair.b = pair.b + 10"
          )
          add(c, "open")
          assert.equal(500, faulty.status)
        end,
      }
      assert.same({ "0", 500 }, { get(c, "/v1/query/get?key=sum90"), waiter.status })
      assert.matches('"code":"internal","id":"%x+".*may have been applied', waiter.body)
      assert.equal("50", run(c, "return 200, require 'pair'.a").body)
    end)
  end

  cluster.it(
    "gets fast replies in order, whether or not they fit its reply box, and then sleeps",
    function()
      local c <close> = node {}
      assert.equal(
        "1000",
        run(
          c:start(),
          [[
      local function long(i) return ("k"):rep(i % 100 == 0 and 9000 or 1) end
      for i = 1, 1000 do
        if i % 250 == 0 then assert(cluster.command("add", { key = "n" }) == i // 250 and cluster.status().id) end
        assert(cluster.query("get", { key = "n", padding = long(i) }) == i // 250)
      end
      return 200, 1000]]
        ).body
      )
      local stat = "/proc/" .. pid(c) .. "/stat"
      cluster.eventually(
        "the worker sleeps",
        function() return cluster.read_file(stat):find "%) S" end
      )
    end
  )

  cluster.it("provides key and unkey", function()
    local c <close> = node {}
    assert.equal('["a",-7]', run(c:start(), "return 200, { unkey(key('a', -7)) }").body)
  end)

  cluster.it(
    "is restarted with backoff, even if the program's file has been deleted",
    function()
      local c <close> = node { "--log-json" }
      function c.options.wrap(_, _, program, arguments)
        assert(uv.fs_copyfile(program, c.folder .. "/program"))
        return c.folder .. "/program", arguments
      end
      assert(os.remove(c:start().folder .. "/program"))
      for _ = 1, 4 do
        assert.equal(500, run(c, DIE).status)
      end
      assert.matches(
        '"pause_ms":0,.*"pause_ms":50,.*"pause_ms":100,.*"pause_ms":200,',
        c:log "n1"
      )
      assert.is_number(pid(c))
    end
  )

  cluster.it(
    "that sends an invalid message fails its request, and the node logs that",
    function()
      local function message(kind, body, number)
        return ("=I8I8I8I8"):pack(kind, #body, 0, number or 0) .. body
      end
      local kinds, count = {}, 0
      for name in
        cluster
          .read_file "src/node/worker/link.h"
          :match "enum link_type (%b{})"
          :gmatch "\n    LINK_(%u+),"
      do
        kinds[name], count = count, count + 1
      end
      local c <close> = node {}
      c:start()
      for _, bytes in ipairs {
        ("\xff"):rep(32),
        message(kinds.RESPOND, ("\xff"):rep(99)),
        message(kinds.LOG, "x", 9),
        message(kinds.SUBMIT, ("\0"):rep(200)),
        message(kinds.GET, "backup/open"),
        message(kinds.LOADED, "\x80\xc2"),
      } do
        local answer = run(c, ("uv.fs_write(3, %q) return 200"):format(bytes))
        await_log(c, fault_id(c, answer) .. ": a worker sent a message that is not valid")
      end
      c:stop "n1"
    end
  )

  for _, how in ipairs { "stop", "kill" } do
    cluster.it("exits with its node, as do its children, after a " .. how, function()
      local c <close> =
        node({}, "function api.stop() log 'warning: stops' print('good', 'bye') end")
      local worker = pid(c:start())
      local child = run(c, "return 200, io.popen 'sleep 60 >/dev/null & echo $!':read()").body
      if how == "kill" then
        cluster.spawn(
          function() c:http("n1", "POST", "/run", "print 'spins' while true do end") end
        )
        await_log(c, "spins")
      end
      c[how](c, "n1")
      await_end(worker)
      await_end(assert(tonumber(child)))
      assert.equal(how == "stop", c:log "n1":find "good bye" ~= nil)
    end)
  end

  cluster.it("is told by a stopping node that its command was not applied", function()
    local c <close> = node {}
    c:start()
    cluster.all {
      function()
        assert.equal(
          503,
          run(
            c,
            ([[print "waits"
        repeat sleep(5); local log <close> = io.open %q until log:read "a":find "told to stop"
        for _ = 1, 20 do sleep(1); cluster.query("get", { key = "a" }) end
        return 200, cluster.command("add", { key = "a" })]]):format(
              c.nodes.n1.process.log
            )
          ).status
        )
      end,
      function()
        await_log(c, "waits")
        c:stop "n1"
      end,
    }
  end)

  cluster.it("has resource limits, and none of the node's files or credentials", function()
    local root = uv.getuid() == 0
    local c <close> = node {
      "--api-files-max=77",
      "--api-user=" .. (root and "nobody" or uv.os_get_passwd().username),
    }
    function c.options.wrap(_, _, program, arguments)
      return "sh",
        {
          "-c",
          'MOONCLAVE_TOKEN=x exec "$@" 9>"$0"',
          c.folder .. "/inherited",
          program,
          table.unpack(arguments),
        }
    end
    c:start()
    assert.equal("77", run(c, "return 200, io.popen 'ulimit -Hn':read()").body)
    assert.equal(
      0,
      (
        cluster.moonclave(
          "config",
          "set",
          "api_files_max=99",
          "--experimental",
          "--addr",
          c:address "n1"
        )
      )
    )
    cluster.eventually(
      "a new worker has the raised limit",
      function() return run(c, "return 200, io.popen 'ulimit -Hn':read()").body == "99" end
    )
    assert.equal("none", run(c, "return 200, os.getenv 'MOONCLAVE_TOKEN' or 'none'").body)
    local files = run(
      c,
      [[local all = {}
      for i = 3, 99 do all[#all + 1] = uv.fs_readlink("/proc/self/fd/" .. i) end
      return 200, table.concat(all, " ")]]
    ).body
    assert.same(
      { 1 },
      { select(2, files:gsub("socket:", "")), (files:find(c.folder, 1, true)) },
      files
    )
    local reads =
      run(c, ("return 200, io.open %q ~= nil"):format(c.nodes.n1.data .. "/moonclave.db"))
    assert.equal(tostring(not root), reads.body)
  end)

  cluster.it("runs luv's event loop, whose callbacks can resume a handler", function()
    local c <close> = node {}
    assert.equal(
      "[7,1,true]",
      run(
        c:start(),
        [[
      local co, timer, began = coroutine.running(), uv.new_timer(), uv.hrtime()
      sleep(20)
      local slept = uv.hrtime() - began >= 20e6
      timer:start(5, 0, function()
        uv.spawn("sh", { args = { "-c", "exit 7" } }, function(code)
          coroutine.resume(co, code)
          coroutine.resume(co, "not the reply")
        end)
      end)
      return 200, { coroutine.yield(), cluster.command("add", { key = "a" }), slept }]]
      ).body
    )
  end)
end)

describe("workers", function()
  cluster.it(
    "of an old version finish their requests, and stay if the new version does not load",
    function()
      local c <close> = node { "--api-workers=2" }
      await_metric(c:start(), "api_workers 2")
      local old = pid(c)
      assert.equal(
        "done",
        while_waiting(c, function()
          assert.not_equal(old, pid(c), "the idle worker serves")
          deploy(c, "routes['GET /new'] = function() return 200, 'new' end")
          assert.equal("new", get(c, "/new"))
        end).body
      )
      await_end(old)
      deploy(c, BROKEN:format(c:status("n1"):match '"app":{.-"hash":"(%x+)"'))
      await_text(c, "/v1/health", "cannot load api.lua")
      assert.equal(503, c:http("n1", "GET", "/readyz").status)
      for _ = 1, 2 do
        run(c, DIE)
      end
      assert.equal("new", get(c, "/new"))
    end
  )

  cluster.it("that cannot load a new version end the long polls that need its roles", function()
    local c <close> = node {}
    local file, token = secure(c)
    local open = assert(channel.open(c:start():address "n1", token))
    local function send(method, ...) open:send(method, base.pack { ... }) end
    local function next_answer()
      return cluster.eventually("an answer", function()
        open:work()
        local _, err, result = open:next()
        return err or result
      end)
    end

    send("live/get", { key = "a" })
    send("live/get", { key = "a" }, { after = next_answer().tag, wait = 600 })
    send "status"
    deploy(c, BROKEN:format(next_answer().app.hash), "--secret-file", file)

    c.headers = { authorization = "Bearer " .. secret.token(file, "admin", "a", 4102444800) }
    assert.equal("1", add(c, "a").body)
    assert.matches("api.lua does not load on this node", next_answer().message)
    open:close()
  end)

  cluster.it(
    "that are still loading make RPC requests and long polls wait for the new roles",
    function()
      local c <close> = node { "--api-stall-ms=10min" }
      local file, token = secure(c)
      local open, answers = assert(channel.open(c:start():address "n1", token)), {}
      local function send(method, ...) return (open:send(method, base.pack { ... })) end
      local function answer(id)
        cluster.eventually("an answer", function()
          open:work()
          for its, err, result in function() return open:next() end do
            answers[its] = err and err.code or result
          end
          return answers[id]
        end)
        return answers[id]
      end
      local poll = send(
        "live/get",
        { key = "a" },
        { after = answer(send("live/get", { key = "a" })).tag, wait = 600 }
      )
      answer(send "status")
      local fifo = c.folder .. "/fifo"
      shell.output("mkfifo " .. fifo)
      deploy(
        c,
        (
          "api.access = { ['*'] = 'admin' } if io.open '/proc/self/comm':read() == "
          .. "'moonclave-api' and require 'moonclave.cluster'.status().workers.loading then "
          .. "io.open %q end"
        ):format(fifo),
        "--secret-file",
        file
      )
      local admin =
        { authorization = "Bearer " .. secret.token(file, "admin", "a", 4102444800) }
      assert.equal(
        "1",
        c:http("n1", "POST", "/v1/command/add", '{"key":"a"}', { headers = admin }).body
      )
      local status, query, command =
        send "status", send("get", { key = "a" }), send("add", { key = "a" })
      answer(status)
      cluster.write_file(fifo, "")
      assert.same(
        { 1, "forbidden", 1 },
        { answer(query), answer(command), answer(poll).result }
      )
      open:close()
    end
  )

  cluster.it("that cannot start leave api.access in force", function()
    local c <close> = node {}
    local broken = c.folder .. "/broken"
    faults.write(
      c.app,
      RUN .. ("api.access = { ['*'] = 'admin' } assert(not io.open %q)"):format(broken)
    )
    secure(c)
    c:start()
    cluster.write_file(broken, "")
    assert.same(
      { 500, 503, 403 },
      { run(c, DIE).status, run(c, "").status, add(c, "a").status }
    )
    assert.matches(
      '"note":false,"remedy":"fix_app","text":"cannot load api.lua: api.lua:',
      get(c, "/v1/health")
    )
    os.remove(broken)
    await_metric(c, "api_workers 1")
    c:stop "n1"
    table.insert(c.flags, "--api-workers=0")
    assert.equal(404, run(c:start(), "").status)
    assert.matches("unavailable.*started with %-%-api%-workers 0", add(c, "a").body)
  end)
end)

describe("a handler that has sent a command", function()
  local LATER =
    'cluster.command("add", { key = "bill" }) return 200, cluster.command("add", { key = "bill" })'

  -- Sends the handler's code, and resets the connection when its first command has been applied.
  local function abandon(c, code)
    local socket = uv.new_tcp()
    socket:connect(
      "127.0.0.1",
      c.nodes.n1.http_port,
      function()
        socket:write(
          "POST /run HTTP/1.1\r\nhost: localhost\r\nidempotency-key: 0123456789abcdef\r\n"
            .. ("content-length: %d\r\n\r\n%s"):format(#code, code)
        )
      end
    )
    await_text(c, "/v1/query/get?key=waiting", "^1$")
    socket:close_reset()
    pid(c)
  end

  cluster.it("runs to its end after its client has left, also across a deploy", function()
    local c <close> = node():start()
    abandon(c, "gate() " .. LATER)
    deploy(c, "-- another version")
    add(c, "open")
    await_text(c, "/v1/query/get?key=bill", "^2$")
    await_text(c, "/v1/status", '"requests":0,"serving"')
  end)

  cluster.it("finishes before its node stops", function()
    local c <close> = node():start()
    abandon(c, "gate() " .. LATER)
    cluster.all {
      function() c:stop "n1" end,
      function()
        await_log(c, "told to stop")
        assert.equal(503, run(c, "return 200").status)
        add(c, "open")
      end,
    }
    assert.equal("2", get(c:start(), "/v1/query/get?key=bill"))
  end)

  cluster.it("is dropped if it returns a stream to a client that has left", function()
    local c <close> = node():start()
    abandon(c, "gate() return 200, function() sleep(1000000) end")
    add(c, "open")
    await_text(c, "/v1/status", '"requests":0,"serving"')
  end)
end)
