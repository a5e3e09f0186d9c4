-- examples/consul in the test kit: time, faults and limits, which a comparison with Consul omits.
local fsm = require "native.machine"
local shell = require "support.shell"
local sim = require "moonclave.sim"

describe("examples/consul", function()
  local c, headers

  local function request(method, path, body)
    return { method = method, path = "/v1/" .. path, body = body, headers = headers }
  end
  local function get(path) return c:request(request("GET", path)) end
  local function put(path, body) return c:request(request("PUT", path, body)) end
  local function create(body) return put("session/create", body):json().ID end
  local function acquire(key, id) return put(("kv/%s?acquire=%s"):format(key, id)).body end
  local function index(path) return tonumber(get(path).headers["x-consul-index"]) end

  before_each(function()
    c = sim.cluster { app = "examples/consul", nodes = 1, secret = true }
    headers = { ["x-consul-token"] = c:token("write", "test") }
  end)
  after_each(function() c:close() end)

  it(
    "ends a session twice its TTL after the last renewal, and then delays its locks",
    function()
      local id, other = create '{"TTL":"10s"}', create()
      assert.equal("true", acquire("a", id))
      assert.equal("true", acquire("b", create '{"ttl":"10.0s","behavior":"delete"}'))
      c:run(15)
      assert.equal(200, put("session/renew/" .. id).status)
      c:run(19)
      assert.equal(id, get("kv/a"):json()[1].Session)
      assert.equal(404, get("kv/b").status)
      c:run(2)
      assert.is_nil(get("kv/a"):json()[1].Session)
      assert.equal(404, put("session/renew/" .. id).status)
      assert.equal("false", acquire("a", other))
      c:run(15)
      assert.equal("true", acquire("a", other))
    end
  )

  it("lets only the session that holds a lock release it", function()
    local holder, other = create(), create()
    assert.equal("true", acquire("a", holder))
    assert.equal("false", put("kv/a?release=" .. other).body)
    assert.equal("false", acquire("a", other))
    assert.equal("true", put("kv/a?release=" .. holder).body)
    assert.equal("true", acquire("a", other))
  end)

  it("does not count an outage towards a TTL", function()
    local path = "session/info/" .. create '{"TTL":"10s"}'
    c:crash "n1"
    c:run(60)
    c:restart "n1"
    c:run(15)
    assert.equal(1, #get(path):json())
    c:run(10)
    assert.equal("[]", get(path).body)
  end)

  it("blocks a query until its keys change or its time is up", function()
    put("kv/a/1", "x")
    acquire("a/2", create '{"TTL":"10s","Behavior":"delete"}')
    local path, began = "kv/a/?keys&index=" .. index "kv/a/?keys", c:now()
    put("kv/elsewhere", "x")
    assert.same({ "a/1", "a/2" }, get(path .. "&wait=2s"):json())
    assert.near(2, c:now() - began, 0.5)
    c:run(16)
    assert.same({ "a/1" }, get(path):json())
    assert.near(20, c:now() - began, 0.5)
  end)

  it("does not wake a watch on a missing key or a session for other writes #extra", function()
    put "kv/deleted"
    c:request(request("DELETE", "kv/deleted"))
    local id, watches = create(), {}
    local paths =
      { "kv/new?", "kv/deleted?", "kv/tree/?recurse&", "session/info/" .. id .. "?" }
    for _, path in ipairs(paths) do
      watches[path] = c:start_request(request("GET", path .. "index=" .. index(path)))
    end
    acquire("other", create())
    c:request(request("DELETE", "kv/other"))
    c:run(1)
    for i, change in ipairs { "kv/new", "kv/deleted", "kv/tree/a", "session/destroy/" .. id } do
      assert.is_false(watches[paths[i]].done, paths[i])
      put(change)
      c:run(1)
      assert.equal(200, watches[paths[i]].response.status)
    end
  end)

  it("fails a watch within 10 seconds without a majority, unless it is stale #extra", function()
    c:close()
    c, headers = sim.cluster { app = "examples/consul" }, nil
    put("kv/a", "x")
    local path = "kv/a?raw&wait=30s&index=" .. index "kv/a"
    local strict = c:start_request(request("GET", path))
    local stale = c:start_request(request("GET", path .. "&stale"))
    c:run(1)
    c:isolate(c:leader())
    c:run(10)
    assert.same({ true, false }, { strict.done, stale.done })
    c:run(20)
    assert.same({ 500, "x" }, { strict.response.status, stale.response.body })
  end)

  it("keeps a 503 from outside its handlers, which a proxy retries #extra", function()
    local app <close> = shell.folder()
    local files = { ["consul.lua"] = shell.read "examples/consul/api.lua" }
    for _, name in ipairs { "fsm.lua", "limits.lua", "wire.lua" } do
      files[name] = shell.read("examples/consul/" .. name)
    end
    -- The kit has no worker process to lose, so a first middleware raises the node's error.
    files["api.lua"] = [[local api = require "consul"
      table.insert(api.route_middleware, 1, function()
        error { code = "unavailable", status = 503, message = "no worker" }
      end)
      return api]]
    shell.write_files(app.path, files)
    assert(c:deploy(app.path))
    local response = get "kv/a"
    assert.same({ 503, "no worker" }, { response.status, response.body })
  end)

  it("limits the locks of a session, and keeps indexes growing without tombstones", function()
    local id = create '{"Behavior":"delete"}'
    for batch = 1, 20 do
      local operations = {}
      for i = 1, 50 do
        operations[i] = { verb = "lock", key = batch .. "/" .. i, session = id }
      end
      assert(c:command("transact", { operations = operations }))
    end
    assert.equal("a session can hold at most 1000 locks", acquire("more", id))
    put "kv/a/1"
    put "kv/a/2"
    local before = index "kv/a/?keys"
    c:request(request("DELETE", "kv/a/2"))
    put("session/destroy/" .. id)
    assert.is_nil(next(c:state("n1").tombstones))
    assert.is_true(index "kv/a/?keys" > before)
    assert.is_true(index "kv/a/2" > before)
    assert.same({ "a/1" }, get("kv/?keys"):json())
  end)

  it(
    "says `too large`, which OpenTofu looks for before it splits a state",
    function() assert.matches("too large", put("kv/a", ("x"):rep(512 * 1024 + 1)).body) end
  )

  it("sends the node's own errors as plain text too #extra", function()
    headers = nil
    local response = get "kv/a"
    assert.equal(401, response.status)
    assert.matches("^credentials", response.body)
  end)

  it("lists the top of a tree that is too large to read, and elects when it is full", function()
    local machine, files = fsm.new { value_bytes_max = 65536, state_bytes_max = 150000 }, {}
    for _, name in ipairs { "fsm.lua", "limits.lua" } do
      files[name] = shell.read("examples/consul/" .. name)
    end
    assert.equal("ok", machine:load(fsm.bundle(files)))
    local last = 1
    local function apply(...)
      last = last + 1
      return machine:apply({ index = last }, ...)
    end
    local function transact(op) return (apply("transact", { operations = { op } })) end
    for _, size in ipairs { 2000, 1 } do
      repeat
        local code = transact { verb = "set", key = "w/" .. ("k"):rep(size) .. last }
      until code ~= "ok"
    end
    local _, tree = machine:query("tree", { prefix = "", separator = "/" })
    assert.same({ "w/" }, tree.found)
    local _, session = apply("create_session", { node = "a" })
    assert.equal("ok", transact { verb = "lock", key = "leader", session = session.id })
  end)

  it("rejects a request for more data than one result can hold #extra", function()
    local gets = {}
    for i = 1, 33 do
      put("kv/t/" .. i, ("x"):rep(512 * 1024))
      gets[i] = ('{"KV":{"Verb":"get","Key":"t/%d"}}'):format(i)
    end
    for _, response in ipairs {
      get "kv/t/?recurse",
      get "kv/t/?recurse&index=1",
      put("txn", '[{"KV":{"Verb":"get-tree","Key":"t/"}}]'),
      put("txn", "[" .. table.concat(gets, ",") .. "]"),
    } do
      assert.equal(413, response.status)
      assert.matches("at most 15 MiB", response.body)
    end
    assert.equal(33, #get("kv/t/?keys"):json())
    assert.equal("true", c:request(request("DELETE", "kv/t/?recurse")).body)
  end)

  it("reaches its own limit on a request before the limit on steps #extra", function()
    -- Both limits are a hundredth of their defaults.
    local machine = fsm.new { command_steps_max = 100000 }
    local files = { ["fsm.lua"] = shell.read "examples/consul/fsm.lua" }
    files["limits.lua"] = shell.read("examples/consul/limits.lua"):gsub("15 %* 1024", "154")
    assert.equal("ok", machine:load(fsm.bundle(files)))
    local last = 1
    local function apply(...)
      last = last + 1
      return machine:apply({ index = last, seed = last }, ...)
    end
    for i = 1, 3000 do
      apply("transact", { operations = { { verb = "set", key = "t/" .. i } } })
      if i <= 90 then apply("create_session", { node = "a", name = ("n"):rep(2000) }) end
    end
    for _, verb in ipairs { "get-tree", "delete-tree" } do
      local _, err = apply("transact", { operations = { { verb = verb, key = "t/" } } })
      assert.equal("too_much_data", err.code, verb)
    end
    assert.equal("too_much_data", select(2, machine:query("sessions", {})).code)
    assert.equal(3000, #select(2, machine:query("tree", { prefix = "", separator = "" })).found)
  end)

  it("rejects what is unsupported, malformed or too large, and stores nothing", function()
    for _, case in ipairs {
      { 501, "acl/token" },
      { 501, "kv/a?dc=dc2" },
      { 501, "session/create", '{"Checks":["serfHealth"]}' },
      { 501, "txn", '[{"Node":{}}]' },
      { 400, "kv/" },
      { 400, "kv/%ff" },
      { 400, "kv/" .. ("k"):rep(2049) },
      { 400, "kv/a?cas=x" },
      { 400, "kv/a?cas=" },
      { 400, "kv/a?cas=0&acquire=x" },
      { 400, "kv/a?flags=18446744073709551616" },
      { 400, "session/create", '{"TTL":"15"}' },
      { 400, "session/create", "null" },
      { 400, "txn", "[1]" },
      { 400, "txn", '[{"KV":{"Verb":"set","Key":"a","Value":1234}}]' },
      { 409, "txn", '[{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"get","Key":"b"}}]' },
      { 413, "txn", "[" .. ("{},"):rep(64) .. "{}]" },
      { 413, "txn", "[" .. (" "):rep(512 * 1024) .. "]" },
      { 413, "kv/a", ("x"):rep(512 * 1024 + 1) },
    } do
      assert.equal(case[1], put(case[2], case[3]).status, case[2])
    end
    assert.equal("[]", get("kv/?keys").body)
    assert.equal("[]", get("session/list").body)
  end)
end)
