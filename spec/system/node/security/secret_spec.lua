-- A cluster with a secret: which clients are rejected, what works with the secret, and how to
-- change it without downtime.
local base = require "native.base"
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local secret = require "moonclave.secret"
local secure = require "native.secure"
local shell = require "support.shell"
local uv = require "luv"

local FOREIGN = "from another cluster, or was modified"
local FOREVER = 4102444800
local ROLES = { "read", "write", "operate", "admin" }
local RANK = { anybody = 0, read = 1, write = 2, operate = 3, admin = 4 }

-- Each row of src/node/server/operations.c: the role, the RPC method, the HTTP methods and the
-- path. `name` is appended to a method or path that ends in "/". These requests are harmless even
-- when the role is sufficient.
local OPERATIONS = {
  { "admin", "command/$exec", "POST", "/v1/exec" },
  { "operate", "command/$failures.retry", "POST", "/v1/failures/retry" },
  { "operate", "command/$failures.dismiss", "POST", "/v1/failures/dismiss" },
  { "operate", "query/$failures", "GET, HEAD", "/v1/failures" },
  { "read", nil, "POST", "/v1/command/$calls" },
  { "write", "command/", "POST", "/v1/command/", name = "none" },
  { "operate", "query/$sql", "POST", "/v1/sql" },
  { "read", "query/", "GET, HEAD, POST", "/v1/query/", name = "none" },
  { "read", "live/", "POST", "/v1/live" },
  { "write", "session/open", "POST", "/v1/sessions" },
  { "write", "session/renew", "POST", "/v1/sessions/", name = "999" },
  { "write", "session/close", "DELETE", "/v1/sessions/", name = "999" },
  { "read", "members", "GET, HEAD", "/v1/members" },
  { "read", "config", "GET, HEAD", "/v1/config" },
  { "admin", "admin/choose", "POST", "/v1/admin/choose" },
  { "admin", "admin/deploy", "POST", "/v1/admin/deploy" },
  { "admin", "admin/finalize", "POST", "/v1/admin/finalize" },
  { "admin", "admin/halt", "POST", "/v1/admin/halt" },
  { "admin", "admin/restore", "POST", "/v1/admin/restore" },
  { "admin", "admin/revoke", "POST", "/v1/admin/revoke" },
  { "admin", "admin/rewind", "POST", "/v1/admin/rewind" },
  { "admin", "admin/skip", "POST", "/v1/admin/skip" },
  { "admin", "admin/tables", "POST", "/v1/admin/tables" },
  { "operate", "admin/", "POST", "/v1/admin/", name = "none" },
  { "read", "status", "GET, HEAD", "/v1/status" },
  { "read", "health", "GET, HEAD", "/v1/health" },
  { "read", "app", "GET, HEAD", "/v1/app" },
  { "read", "app/stats", "GET, HEAD", "/v1/app/stats" },
  { "operate", "app/bundles" },
  { "operate", "app/http" },
  { "operate", "log/commands" },
  { "admin", "app/samples" },
  { "operate", "policy/view" },
  { "read", "events", "GET", "/v1/events" },
  { "read", "cluster/overview", "GET, HEAD", "/v1/overview" },
  { "operate", "cluster/errors", "GET, HEAD", "/v1/errors" },
  { "admin", "cluster/log" },
  { "read", "cluster/traffic", "GET, HEAD", "/v1/traffic" },
  { "operate", "state/page", "POST", "/v1/state" },
  { "admin", "state/import" },
  { "operate", "backup/open", "GET", "/v1/backup" },
  { "operate", "backup/read" },
  { "operate", "backup/history" },
  { "operate", "backup/log" },
  { "operate", "backup/archived" },
  { "admin", "secret/", name = "PAY_KEY" },
  { "admin", "console/eval" },
  { "read", nil, "GET, HEAD", "/v1/openapi.json" },
  { "anybody", "auth" },
  { "anybody", "cluster/expect" },
  { "anybody", nil, "GET, HEAD", "/healthz" },
  { "anybody", nil, "GET, HEAD", "/readyz" },
  { "anybody", nil, "GET, HEAD", "/readyz/voter" },
  { "read", nil, "GET, HEAD", "/metrics" },
}

local c, secrets, stranger -- the cluster, and two files: its secret, and another one

local function path(name) return c.folder .. "/" .. name end

local function write_secret(name, ...)
  local file = path(name)
  cluster.write_file(file .. ".new", table.concat({ ... }, "\n") .. "\n")
  assert(uv.fs_chmod(file .. ".new", tonumber("600", 8)))
  assert(uv.fs_rename(file .. ".new", file))
  return file
end

local function address(name) return "127.0.0.1:" .. c.nodes[name].port end

local function token(role, name, until_s)
  return assert(secret.token(secrets, role, name or role, until_s or FOREVER))
end

local function bearer(text) return { headers = { authorization = "Bearer " .. text } } end

-- Runs a command against n1. Returns its exit code and all of its output.
local function run(command, ...)
  local words = { command, ... }
  words[#words + 1] = "--addr=" .. address "n1"
  return cluster.execute(cluster.program, words)
end

-- Sends all requests at once on one connection. Returns the responses in order, each as { code or
-- nil, result or message }, or false if none arrived.
local function ask(name, proof, requests)
  local set, open = channel.set(), assert(channel.open(address(name), proof))
  local answers, numbers, left = {}, {}, #requests
  set:add(open)
  for i, request in ipairs(requests) do
    numbers[open:send(request[1], base.pack(request[2] or {}))], answers[i] = i, false
  end
  while left > 0 and open:state() ~= "closed" do
    set:wait(10)
    for id, err, result in function() return open:next() end do
      answers[numbers[id]], left =
        err and { err.code, err.message } or { nil, result }, left - 1
    end
  end
  local _, why = open:state()
  open:close()
  set:close()
  return answers, why
end

-- Sends `bytes`, and returns what the node answers until it closes the connection or `enough`
-- returns true.
local function talk(port, bytes, enough)
  local socket, heard, closed = uv.new_tcp(), "", false
  cluster.await(function(resume)
    local function finish()
      if not socket:is_closing() then socket:close() end
      resume()
    end
    socket:connect("127.0.0.1", port, function(problem)
      assert(not problem, problem)
      socket:read_start(function(failure, chunk)
        heard = heard .. (chunk or "")
        closed = failure ~= nil or chunk == nil
        if closed or enough and enough(heard) then finish() end
      end)
      socket:write(bytes)
    end)
  end)
  return heard, closed
end

-- Counts the `denied` events that a node has recorded since the last call.
local seen = {}
local function denied(name)
  local count = 0
  repeat
    local options = { after = seen[name] or 0, types = { "denied" } }
    local events = ask(name, token "read", { { "events", { options } } })[1][2].events
    if events[1] then seen[name] = events[#events].id end
    count = count + #events
  until not events[1]
  return count
end

-- Repeats `act` until the node records a `denied` event. A node records only a few of them per
-- second.
local function is_denied(name, act)
  denied(name)
  cluster.eventually("a rejection is noted", function()
    act()
    return denied(name) > 0
  end)
end

setup(function()
  cluster.run(function()
    c = cluster.new {
      nodes = 3,
      wrap = function(self, name, program, arguments)
        if name == "n3" then
          return "/usr/bin/env",
            {
              "MOONCLAVE_SECRET_FILE=" .. self.folder .. "/n3.secret",
              program,
              table.unpack(arguments),
            }
        end
        local file = self.nodes[name].secret
        if name == "n1" then
          table.insert(arguments, "--config=" .. self.folder .. "/n1.lua")
        end
        if file then table.insert(arguments, "--secret-file=" .. file) end
        return program, arguments
      end,
    }
    c.nodes.n2.secret = path "n2.secret"
    local first = secret.make()
    for _, name in ipairs { "n1.secret", "n2.secret", "n3.secret", "secret" } do
      write_secret(name, first)
    end
    cluster.write_file(
      path "n1.lua",
      ("return { secret_file = %q, addr = %q }"):format(path "n1.secret", address "n1")
    )
    secrets, stranger = path "secret", write_secret("stranger", secret.make())
    c.headers = bearer(token "read").headers
    c:start()
    c:leader()
  end)
end)

teardown(function()
  cluster.run(function() c:close() end)
end)

describe("a cluster with a secret", function()
  it("requires the expected role for each operation", function()
    local rows = {}
    for role, rest in
      cluster.read_file "src/node/server/operations.c":gmatch "\n    {ROLE_(%u+), ([^}]*)"
    do
      local fields = { role:lower() }
      for field in rest:match "^(.-)%s%.":gsub("NULL", '"NULL"'):gmatch '"(.-)"' do
        fields[#fields + 1] = field
      end
      rows[#rows + 1] = table.concat(fields, " ")
    end
    local listed = {}
    for i, row in ipairs(OPERATIONS) do
      listed[i] = ("%s %s %s %s"):format(
        row[1],
        row[2] or "NULL",
        row[3] or "NULL",
        row[4] or "NULL"
      )
    end
    assert.are.same(listed, rows)
  end)

  cluster.it(
    "enforces the roles over msgpack-RPC, for tokens sent through TLS or `auth`",
    function()
      local requests = {}
      for _, row in ipairs(OPERATIONS) do
        if row[2] then
          requests[#requests + 1] =
            { row[2] .. (row[2]:find "/$" and row.name or ""), {}, row[1] }
        end
      end
      local function check(role, answers, first)
        for i, request in ipairs(requests) do
          local answer = answers[first + i]
          local may, what = RANK[role] >= RANK[request[3]], role .. ": " .. request[1]
          assert.is_truthy(answer, what)
          local rejected = tostring(answer[2]):find "^this needs .*the role "
          assert.are.equal(not may, rejected ~= nil, what .. ": " .. tostring(answer[2]))
          if not may then
            assert.are.equal(
              role == "anybody" and "unauthorized" or "forbidden",
              answer[1],
              what
            )
          end
        end
      end
      for _, role in ipairs(ROLES) do
        check(role, ask("n1", token(role), requests), 0)
        check(role, ask("n1", nil, { { "auth", { token(role) } }, table.unpack(requests) }), 1)
      end
      check("anybody", ask("n1", nil, requests), 0)
    end
  )

  cluster.it("enforces the roles over HTTP", function()
    local function check(role, row, verb)
      local target, what = row[4] .. (row.name or ""), ("%s: %s %s"):format(role, verb, row[4])
      local may = RANK[role] >= RANK[row[1]]
      if may and row[4] == "/v1/events" then return end -- this stream never ends
      local answer = c:http(
        "n1",
        verb,
        target,
        nil,
        role == "anybody" and { headers = {} } or bearer(token(role))
      )
      assert.is_truthy(answer, what)
      local status = role == "anybody" and 401 or 403
      if may then
        assert.is_true(answer.status ~= 401 and answer.status ~= 403, what)
      else
        assert.are.equal(status, answer.status, what)
      end
    end
    for _, role in ipairs { "anybody", table.unpack(ROLES) } do
      for _, row in ipairs(OPERATIONS) do
        for verb in (row[3] or ""):gmatch "%u+" do
          check(role, row, verb)
        end
      end
    end
  end)

  cluster.it(
    "lets users call only the names that are open to them, and no client the internal ones",
    function()
      local app <close> = cluster.new {
        nodes = 1,
        app = uv.cwd() .. "/spec/support/apps/inboxes",
        flags = { "--secret-file=" .. secrets },
      }
      app.headers = c.headers
      app:start()
      local function status(role, verb, target, body)
        local options = role == "anybody" and { headers = {} }
          or bearer(role == "user" and "ann" or token(role))
        return assert(app:http("n1", verb, target, body, options)).status
      end
      for _, row in ipairs(OPERATIONS) do
        for verb in (row[3] or ""):gmatch "%u+" do
          local wanted = row[1] == "anybody" and 200
            or row.name == "none" and RANK[row[1]] <= RANK.write and 403
            or (row[4] == "/v1/sql" or row[4] == "/v1/exec" or row[4]:find "^/v1/failures") and 403
            or row[4] == "/v1/command/$calls" and 403
            or row[4] == "/v1/live" and 400
            or 401
          assert.equal(
            wanted,
            status("user", verb, row[4] .. (row.name or "")),
            verb .. " " .. row[4]
          )
        end
      end
      -- The requests are a query and a command for users, an internal command, and an ordinary
      -- query.
      for role, wanted in pairs {
        anybody = { 401, 401, 401, 401 },
        user = { 200, 200, 403, 403 },
        read = { 200, 403, 403, 200 },
        write = { 200, 200, 403, 200 },
        operate = { 200, 200, 403, 200 },
        admin = { 200, 200, 403, 200 },
      } do
        assert.same(wanted, {
          status(role, "GET", "/v1/query/me"),
          status(role, "POST", "/v1/command/caller"),
          status(role, "POST", "/v1/command/sweep"),
          status(role, "GET", "/v1/query/get?key=a"),
        }, role)
      end
    end
  )
end)

-- Returns the bytes that a client sends, as recorded by a small proxy in front of a node.
local function record(name, act, port)
  local server, sent = uv.new_tcp(), {}
  assert(server:bind("127.0.0.1", 0))
  assert(server:listen(8, function()
    local client, node = uv.new_tcp(), uv.new_tcp()
    server:accept(client)
    local function finish()
      for _, socket in ipairs { client, node } do
        if not socket:is_closing() then socket:close() end
      end
    end
    node:connect("127.0.0.1", c.nodes[name][port or "port"], function()
      client:read_start(function(_, chunk)
        if not chunk then return finish() end
        sent[#sent + 1] = chunk
        node:write(chunk)
      end)
      node:read_start(function(_, chunk)
        if not chunk then return finish() end
        client:write(chunk)
      end)
    end)
  end))
  act("127.0.0.1:" .. server:getsockname().port)
  server:close()
  return table.concat(sent)
end

-- Like `talk`, but over TLS with a key of a secret. Returns the plain text. `enough` may also
-- return more to send.
local function talk_tls(port, file, identity, plain, enough)
  local tls = assert(secure.read(file)):connect(identity)
  local socket, heard, why = uv.new_tcp(), "", nil
  cluster.await(function(resume)
    local function finish()
      if not socket:is_closing() then socket:close() end
      resume()
    end
    socket:connect("127.0.0.1", port, function(problem)
      assert(not problem, problem)
      socket:read_start(function(_, chunk)
        if not chunk then return finish() end
        local text, _, problem_text = tls:open(chunk)
        heard, why = heard .. (text or ""), problem_text
        local done, more
        if enough then
          done, more = enough(heard)
        end
        socket:write(tls:seal(more))
        if why or done then finish() end
      end)
      socket:write(tls:seal(plain))
    end)
  end)
  return heard, why
end

describe("a client without the secret", function()
  cluster.it(
    "is told why its CLI commands are rejected, and the node records an event",
    function()
      local backup = path "rejected.backup"
      assert.are.equal(0, (run("backup", backup, "--secret-file=" .. secrets)))
      for _, words in ipairs {
        { "status" },
        { "deploy", "examples/kv" },
        { "backup", path "none" },
        { "restore", backup, "--yes" },
      } do
        is_denied("n1", function()
          local code, text = run(table.unpack(words))
          assert.are_not.equal(0, code, words[1])
          assert.is_truthy(text:find "secret" or text:find "token", text)
        end)
        is_denied("n1", function()
          words[#words + 1] = "--secret-file=" .. stranger
          local code, text = run(table.unpack(words))
          assert.are_not.equal(0, code, words[1])
          assert.matches("does not accept this secret", text)
        end)
      end
      assert.are.equal("", cluster.read_file(path "none"))
    end
  )

  cluster.it(
    "is told that the secret is the problem, and not that no node responds #extra",
    function()
      local backup, at = path "told.backup", "--addr=" .. address "n1"
      assert.are.equal(0, (run("backup", backup, "--secret-file=" .. secrets)))
      for flag, reason in pairs {
        ["--secret-file=" .. stranger] = "does not accept this secret",
        ["--secret-file=" .. path "absent"] = "cannot read the secret file",
        ["--"] = "asks for the cluster's secret",
      } do
        for _, words in ipairs {
          { "restore", backup, "--yes", at },
          { "health", at },
          { "top", at },
          { "status", "--addr=127.0.0.1:1," .. address "n1" },
          { "repl", address "n1", "-e", "1" },
          { "bench", "--seconds=1", "--warmup=0", "--clients=1", at },
        } do
          words[#words + 1] = flag
          local code, text = cluster.execute(cluster.program, words)
          assert.are_not.equal(0, code, text)
          assert.matches(reason, text, 1, true)
          assert.is_nil(text:find "answers", text)
        end
      end
    end
  )

  cluster.it("cannot join the cluster", function()
    for _, why in ipairs {
      "the cluster has a secret: start the node with --secret-file",
      "does not accept this secret",
    } do
      is_denied("n1", function()
        os.remove(path "n4.log") -- left by an attempt that caused no event
        c:join("n4", "n1")
        cluster.eventually(
          "n4 is told",
          function() return c:log "n4":find(why, 1, true), c:log "n4" end
        )
        c:kill "n4"
      end)
      c.nodes.n4.secret = stranger
    end
  end)

  cluster.it("cannot pose as a node, or replay recorded traffic", function()
    local port = c.nodes.n1.port
    local sent = record("n1", function(proxy)
      local code = cluster.execute(
        cluster.program,
        { "status", "--addr=" .. proxy, "--secret-file=" .. secrets }
      )
      assert.are.equal(0, code)
    end)
    assert.is_true(#sent > 300)
    for _, bytes in ipairs {
      "MCN1" .. ("\0"):rep(200),
      sent,
      sent:sub(1, 200) .. "\0" .. sent:sub(202),
      "\x16\x03\x01\x02\0" .. ("x"):rep(1 << 20),
      sent:sub(1, 300) .. ("x"):rep(1 << 20),
    } do
      is_denied("n1", function()
        local heard, closed = talk(port, bytes)
        assert.is_true(closed)
        assert.is_falsy(heard:find "voter")
      end)
    end
    is_denied("n1", function() -- a client is not a node
      local heard = talk_tls(port, secrets, "operator", "MCN1" .. ("\0"):rep(64))
      assert.matches("^MCN1.*start the node with %-%-secret%-file", heard)
    end)
  end)

  cluster.it(
    "gets no access with a token that is expired, modified or from another cluster",
    function()
      local good = token "read"
      local wrong = {
        [token("admin", "old", os.time() - 10)] = "this token has expired",
        [good:gsub("read", "admin", 1)] = "from another cluster, or was modified",
        [good:sub(1, -2) .. (good:sub(-1) == "0" and "1" or "0")] = FOREIGN,
        [assert(secret.token(stranger, "admin", "x", FOREVER))] = FOREIGN,
        hello = "this is not a token",
      }
      for text, why in pairs(wrong) do
        is_denied("n1", function()
          local answer = c:http("n1", "GET", "/v1/status", nil, bearer(text))
          assert.are.equal(401, answer.status)
          assert.matches(why, answer.body)
        end)
        is_denied("n1", function()
          local answers = ask("n1", nil, { { "auth", { text } }, { "status" } })
          assert.are.same({ "unauthorized", "unauthorized" }, { answers[1][1], answers[2][1] })
          assert.matches(why, answers[1][2])
        end)
      end
    end
  )

  cluster.it(
    "cannot borrow the role of another request, or evade a role check with an odd path",
    function()
      local admin, line = bearer(token "admin"), c:client "n1"
      for _ = 1, 2 do
        assert.are.equal(200, line:request("GET", "/v1/status", nil, admin).status)
        assert.are.equal(401, line:request("GET", "/v1/status").status)
        assert.are.equal(
          403,
          line:request("POST", "/v1/admin/deploy", "{}", bearer(token "operate")).status
        )
      end
      line:close()
      for _, target in ipairs {
        "/v1/admin/%64eploy",
        "/v1/admin//deploy",
        "/v1//admin/deploy",
        "//v1/admin/deploy",
        "/v1/%61dmin/deploy",
        "/v1/admin/deploy/",
        "/v1/admin/./deploy",
        "/v1/admin/x/../deploy",
        "/v1/admin/DEPLOY",
        "/v1/admin/deploy%00",
        "/v1/admin/deploy?x=1",
        "http://x/v1/admin/deploy",
      } do
        local answer = c:http("n1", "POST", target, "{}", bearer(token "operate"))
        assert.is_true(
          answer.status >= 400 and answer.status < 500,
          target .. " " .. answer.status
        )
        assert.is_falsy(answer.body:find "bundle", target .. answer.body)
      end
      -- Try two tokens in one request, and a request smuggled in the body of another.
      local two = "GET /v1/status HTTP/1.1\r\nhost: x\r\nconnection: close\r\n"
        .. "authorization: Bearer %s\r\n"
        .. "authorization: Bearer %s\r\n\r\n"
      assert.matches(
        "^HTTP/1.1 40[01]",
        (talk(c.nodes.n1.http_port, two:format(token "read", token "admin")))
      )
      local inner = "POST /v1/admin/deploy HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n{}"
      local both = (
        "POST /v1/command/none HTTP/1.1\r\nhost: x\r\nauthorization: Bearer %s\r\n"
        .. "content-length: %d\r\n"
        .. "transfer-encoding: chunked\r\n\r\n0\r\n\r\n%s"
      ):format(token "admin", #inner + 5, inner)
      local heard = talk(
        c.nodes.n1.http_port,
        both,
        function(text) return select(2, text:gsub("HTTP/1.1 ", "")) == 2 end
      )
      assert.matches("^HTTP/1.1 400", heard)
    end
  )
end)

describe("with the secret", function()
  cluster.it(
    "CLI commands work, given a flag, an environment variable or a node's config file",
    function()
      assert.are.same(
        { 0, "1\n" },
        { cluster.execute(cluster.program, { "repl", c.nodes.n1.data, "-e", "1" }) }
      )
      assert.are.equal("drwx------", shell.must("stat -c %%A '%s'", c.nodes.n1.data):sub(1, 10))
      local backup, at = path "good.backup", "--addr=" .. address "n1"
      for _, words in ipairs {
        { "status", at },
        { "member", "list", at },
        { "health", at },
        { "config", "list", at },
        { "events", "--once", at },
        { "repl", address "n1", "-e", "put{key='a', value='1'}" },
        { "snapshot", at },
        { "bench", "--seconds=1", "--warmup=0", "--clients=2", at },
        { "backup", backup, at },
        { "restore", backup, "--yes", at },
        { "deploy", "examples/kv", at },
      } do
        local function run_with(flag)
          return cluster.execute(
            cluster.program,
            table.move(words, 1, #words, 1, { [#words + 1] = flag })
          )
        end
        local code, text = run_with("--secret-file=" .. secrets)
        assert.are.equal(0, code, words[1] .. ": " .. text)
        code, text = cluster.execute(
          "/usr/bin/env",
          { "MOONCLAVE_SECRET_FILE=" .. secrets, cluster.program, table.unpack(words) }
        )
        assert.are.equal(0, code, words[1] .. ": " .. text)
        table.remove(words, words[1] == "repl" and 2 or #words) -- the address
        code, text = run_with("--config=" .. path "n1.lua")
        assert.are.equal(0, code, words[1] .. ": " .. text)
      end
      local by_token = { "MOONCLAVE_TOKEN=" .. token "read", cluster.program, "status", at }
      assert.are.equal(0, (cluster.execute("/usr/bin/env", by_token)))
      by_token[1] = "MOONCLAVE_TOKEN=" .. token("read", "old", 1)
      assert.are.equal(1, (cluster.execute("/usr/bin/env", by_token)))
      by_token[5] = "--secret-file=" .. secrets -- what is given counts, not the environment
      assert.are.equal(0, (cluster.execute("/usr/bin/env", by_token)))
    end
  )

  cluster.it("bench sends its own token over HTTP", function()
    local sent = record(
      "n1",
      function(proxy)
        assert.are.equal(0, (cluster.execute(cluster.program, {
          "bench",
          "--http",
          "--seconds=1",
          "--warmup=0",
          "--clients=1",
          "--addr=" .. proxy,
          "--secret-file=" .. secrets,
        })))
      end,
      "http_port"
    )
    assert.matches("Bearer mct1.write.bench.", sent, 1, true)
  end)

  cluster.it("the Lua client works, also with a token and in coroutines", function()
    for _, proof in ipairs { { secret_file = secrets }, { token = token "write" } } do
      for _, loop in ipairs { false, "luv" } do
        local client <close> = assert(moonclave.connect {
          addresses = { address "n2" },
          loop = loop or nil,
          secret_file = proof.secret_file,
          token = proof.token,
        })
        local done, err = client:command("put", { key = "b", value = loop or "alone" })
        assert.is_truthy(done, tostring(err))
        assert.is_truthy((client:query("get", { key = "b" })))
        local _, rejection = client:admin "deploy"
        assert.are.equal(proof.token and "forbidden" or "bad_request", rejection.code)
      end
    end
    local _, err =
      moonclave.connect { addresses = { address "n2" }, secret_file = stranger, timeout = 1 }
    assert.matches("^unauthorized: .*does not accept this secret", tostring(err))
  end)

  cluster.it(
    "a request is answered when its last bytes arrive in a separate TLS record",
    function()
      local request = "\x94\0\1\xa4auth\x91\xa1x"
      local pieces = { request:sub(-1) .. request:sub(1, -2), request:sub(-1) }
      local heard = talk_tls(
        c.nodes.n1.port,
        secrets,
        "operator",
        request .. request:sub(1, -2),
        function(text)
          local answers = select(2, text:gsub("is not a token", ""))
          return answers == 3, pieces[answers]
        end
      )
      assert.are.equal(3, select(2, heard:gsub("is not a token", "")))
    end
  )

  cluster.it("curl can use a token to read the status, metrics and events", function()
    local function curl(target)
      return cluster.execute("/usr/bin/env", {
        "curl",
        "-sS",
        "--fail-with-body",
        "--max-time",
        "10",
        "-H",
        "authorization: bearer " .. token "read",
        ("http://127.0.0.1:%d%s"):format(c.nodes.n1.http_port, target),
      })
    end
    assert.are.equal(0, (curl "/v1/status"))
    assert.matches("moonclave_", select(2, curl "/metrics"))
    local sent =
      "GET /v1/events?after=0 HTTP/1.1\r\nhost: x\r\nauthorization: Bearer %s\r\n\r\n"
    local heard = talk(
      c.nodes.n1.http_port,
      sent:format(token "read"),
      function(text) return text:find "event: ready" end
    )
    assert.matches("^HTTP/1.1 200", heard)
  end)
end)

describe("unauthenticated clients", function()
  cluster.it("that try ten thousand tokens do not lock out other clients", function()
    local right, ended = token "read", false
    local wrong = right:sub(1, -2) .. (right:sub(-1) == "0" and "1" or "0")
    local request = string.format(
      "GET /v1/status HTTP/1.1\r\nhost: x\r\nauthorization: Bearer %s\r\n\r\n",
      wrong
    )
    cluster.spawn(function()
      local count, from = 0, 1
      talk(c.nodes.n1.http_port, request:rep(10000), function(text)
        for at in text:gmatch("()HTTP/1.1 401 ", from) do
          count, from = count + 1, at + 1
        end
        return count == 10000
      end)
      ended = true
    end)
    repeat
      assert.are.equal(200, c:http("n1", "GET", "/v1/status").status)
      assert.are.equal(401, c:http("n1", "GET", "/v1/status", nil, bearer(wrong)).status)
    until ended
    assert.is_true(denied "n1" < 10000)
  end)

  cluster.it("that use up clients_max do not lock out other clients", function()
    local function limit(value)
      assert.are.equal(0, (cluster.execute(cluster.program, {
        "config",
        "set",
        "clients_max=" .. value,
        "--addr=" .. address "n2",
        "--secret-file=" .. secrets,
      })))
    end
    limit "4"
    local sockets, heard, count = {}, {}, 0
    for i = 1, 60 do
      sockets[i] = uv.new_tcp()
      sockets[i]:connect("127.0.0.1", c.nodes.n2.port, function()
        sockets[i]:read_start(function() -- an answer, or the end
          if not heard[i] then
            heard[i], count = true, count + 1
          end
        end)
        sockets[i]:write("\x94\0\1\xa4auth\x91\xa1x")
      end)
    end
    cluster.eventually("all have been heard", function() return count == 60 end)
    local client <close> =
      assert(moonclave.connect { addresses = { address "n2" }, secret_file = secrets })
    assert.is_truthy((client:command("put", { key = "c", value = "1" })))
    assert.are.equal(200, c:http("n2", "PUT", "/kv/c", "2", bearer(token "write")).status)
    for _, socket in ipairs(sockets) do
      socket:close()
    end
    limit "default"
  end)

  cluster.it("cannot fill the node's memory with large requests", function()
    local much = ("x"):rep(1 << 20)
    local heard, closed = talk(c.nodes.n1.port, "\x94\0\1\xa4auth\x91\xc6\0\x10\0\0" .. much)
    assert.is_true(closed)
    assert.matches("before `auth`", heard)
    for _, more in ipairs { "", "expect: 100-continue\r\n", "authorization: Bearer x\r\n" } do
      heard, closed = talk(
        c.nodes.n1.http_port,
        "POST /v1/command/put HTTP/1.1\r\nhost: x\r\n"
          .. more
          .. "content-length: 8000000\r\n\r\n"
          .. (more:find "expect" and "" or much)
      )
      assert.is_true(closed)
      assert.matches("^HTTP/1.1 401", heard)
    end
    assert.are.equal(
      200,
      c:http("n1", "PUT", "/kv/big", much:sub(1, 500000), bearer(token "write")).status
    )
  end)

  cluster.it(
    "that never finish their handshake do not lock out other clients #extra",
    function()
      local hello = secure.read(secrets):connect "operator":seal ""
      local sockets, connected = {}, 0
      for i = 1, 300 do
        sockets[i] = uv.new_tcp()
        sockets[i]:connect("127.0.0.1", c.nodes.n1.port, function(problem)
          assert(not problem, problem)
          local part = hello:sub(1, i % 3 == 0 and #hello or i % #hello + 1)
          sockets[i]:write(part, function() connected = connected + 1 end)
        end)
      end
      cluster.eventually("all are there", function() return connected == 300 end)
      local before = c:leader()
      assert.are.equal(0, (run("status", "--secret-file=" .. secrets)))
      c:kill "n2"
      c:start "n2"
      cluster.eventually("n2 is heard", function()
        local _, output = run("member", "list", "--json", "--secret-file=" .. secrets)
        return output:find '"id":"n2"'
      end)
      assert.is_truthy(before)
      for _, socket in ipairs(sockets) do
        socket:close()
      end
    end
  )
end)

describe("a token", function()
  cluster.it("also expires on connections that are already open", function()
    local open, set = assert(channel.open(address "n1")), channel.set()
    set:add(open)
    local function call(method, params)
      open:send(method, base.pack(params))
      open:flush()
      while true do
        set:wait(10)
        local id, err = open:next()
        if id then return err and err.code end
        assert.are_not.equal("closed", (open:state()))
      end
    end
    local short
    cluster.eventually("a token counts for a moment", function()
      short = token("read", "short", os.time() + 2)
      return call("auth", { short }) == nil
    end)
    cluster.eventually("it ends", function() return call("status", {}) == "unauthorized" end)
    assert.are.equal("unauthorized", call("auth", { short }))
    assert.is_nil(call("auth", { token "read" }))
    assert.is_nil(call("status", {}))
    open:close()
    set:close()
  end)
end)

describe("changing the secret", function()
  local function terms()
    local list = {}
    for i, name in ipairs { "n1", "n2", "n3" } do
      list[i] = c:status(name):match '"term":(%d+)'
    end
    return table.concat(list, " ")
  end

  -- Gives these secrets to all nodes and clients, and waits until every node has noticed.
  local function change(...)
    local count, noticed = select("#", ...), {}
    for _, name in ipairs { "n1", "n2", "n3" } do
      noticed[name] = select(2, c:log(name):gsub("secret has changed", ""))
      write_secret(name .. ".secret", ...)
      c:signal(name, "sighup")
    end
    write_secret("secret", ...)
    for name, before in pairs(noticed) do
      cluster.eventually(
        name .. " has " .. count .. " secrets",
        function()
          return select(2, c:log(name):gsub("secret has changed", "")) > before, c:log(name)
        end
      )
    end
    c.headers = bearer(token "read").headers
  end

  cluster.it(
    "fails no request and causes no election, and the old secret stops working",
    function()
      local old, new = cluster.read_file(secrets):match "%S+", secret.make()
      local before, leader = terms(), c:leader()
      local proof, stale = assert(secret.operator(secrets)), token "admin"
      -- These connections are opened before the change.
      local open, ended, set = assert(channel.open(address "n1", proof)), {}, channel.set()
      set:add(open)
      local function status()
        open:send("status", "\x90")
        open:flush()
        while true do
          set:wait(10)
          local id, err = open:next()
          if id or open:state() == "closed" then return err and err.code end
        end
      end
      assert.is_nil(status())
      cluster.spawn(function()
        local request = "GET /v1/events HTTP/1.1\r\nhost: x\r\nauthorization: Bearer %s\r\n\r\n"
        talk(c.nodes.n1.http_port, request:format(stale))
        ended.stream = true
      end)
      cluster.write_file(path "old", old .. "\n")
      assert(uv.fs_chmod(path "old", tonumber("600", 8)))
      cluster.spawn(function()
        talk_tls(c.nodes.n1.port, path "old", "node", "MCN1")
        ended.node = true
      end)
      -- These clients write continuously, through each node and over both protocols.
      local writing, counts, problems, left = true, {}, {}, 0
      local _ <close> = setmetatable({}, { __close = function() writing = false end })
      local function writer(what, write)
        left, counts[what] = left + 1, 0
        cluster.spawn(function()
          while writing do
            local done, err = write(counts[what])
            if not done then problems[#problems + 1] = what .. ": " .. tostring(err) end
            counts[what] = counts[what] + 1
          end
          left = left - 1
        end)
      end
      for _, name in ipairs { "n1", "n2", "n3" } do
        local client = assert(moonclave.connect {
          addresses = { address(name) },
          secret_file = secrets,
          loop = "luv",
          session = false,
        })
        writer(
          "client of " .. name,
          function(i) return client:command("put", { key = name, value = tostring(i) }) end
        )
        writer("HTTP of " .. name, function(i)
          local answer, why =
            c:http(name, "PUT", "/kv/" .. name, tostring(i), bearer(token "write"))
          return answer and answer.status < 300, why or answer.body
        end)
      end
      for _, step in ipairs { { old, new }, { new, old }, { new } } do
        change(table.unpack(step))
        local now = {}
        for what, count in pairs(counts) do
          now[what] = count
        end
        cluster.eventually("all go on", function()
          for what, count in pairs(now) do
            if counts[what] < count + 10 then return false, what end
          end
          return true
        end)
      end
      cluster.eventually(
        "connections from before end",
        function() return ended.stream and ended.node end
      )
      writing = false
      cluster.eventually("all writers end", function() return left == 0 end)
      assert.are.equal("", table.concat(problems, "\n", 1, math.min(#problems, 5)))
      assert.are.equal(before, terms())
      assert.are.equal(leader, c:leader())
      assert.are.equal("unauthorized", status())
      set:close()
      assert.are.equal(401, c:http("n1", "GET", "/v1/status", nil, bearer(stale)).status)
      assert.matches(
        "does not accept this secret",
        select(2, run("status", "--secret-file=" .. path "old"))
      )
      assert.are.equal(0, (run("status", "--secret-file=" .. secrets)))
    end
  )
end)
