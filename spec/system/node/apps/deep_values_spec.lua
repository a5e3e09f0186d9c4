-- Documents of 100 levels on each path through real nodes, and the limits of both levels.
local cluster = require "support.cluster"
local depth = require "support.depth"
local documents = require "support.documents".deep
local expect = require "support.expect"
local generator = require "support.generator"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FILES = {
  ["fsm.lua"] = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local function innermost(t) return type(t.k or t[1]) == "table" and innermost(t.k or t[1]) or t end
function fsm.init() return { docs = {} } end
function fsm.commands.put(state, args) state.docs[args.key] = args.value return args.value end
function fsm.commands.reject(_, args) error { code = "no", value = args.value } end
function fsm.commands.later(_, args, ctx) ctx.after(1, "put", args) end
function fsm.commands.push(state, args) table.insert(innermost(state.docs[args.key]), 2) end
function fsm.commands.brief(state, args, ctx)
  expire(innermost(state.docs[args.key]), 2, ctx.time + 1)
end
function fsm.queries.get(state, args) return state.docs[args.key] end
function fsm.queries.wrapped(state, args) return { { state.docs[args.key] } } end
function fsm.queries.echo(_, args) return args.value end
function flows.define.pass(flow, value)
  return flow:query("echo", { value = flow:call("echo", value) })
end
function flows.define.make(flow, levels) return flow:call("make", levels) end
return fsm]],
  ["api.lua"] = [[
local cluster, json = require "moonclave.cluster", require "moonclave.json"
local api = { routes = {}, actions = {} }
function api.actions.echo(value) return value end
function api.actions.make(n) return json.decode(("["):rep(n) .. ("]"):rep(n)) end
api.routes["PUT /docs/:key"] = function(request)
  local value = assert(request:json())
  return 200, cluster.command("put", { key = request.params.key, value = value })
end
api.routes["GET /live/:key"] = function(request)
  return 200, cluster.live("wrapped", { key = request.params.key })()
end
return api]],
}

local function lists(levels) return ("["):rep(levels) .. ("]"):rep(levels) end
local function arguments(key, text) return ('{"key":"%s","value":%s}'):format(key, text) end

local function post(c, node, path, body)
  local response = assert(c:http(node, "POST", "/v1/" .. path, body))
  assert(response.status == 200, response.body)
  return response.body
end

local function get(c, node, key) return post(c, node, "query/get", arguments(key, "1")) end

local function assert_rejected(pattern, response)
  assert.equal(400, response.status, response.body)
  assert.matches(pattern, response.body)
end

local function tool(c, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return cluster.moonclave(table.unpack(words))
end

-- Returns the record of a workflow that has ended or is suspended.
local function run_workflow(c, id, name, input)
  local start = '{"id":"%s","name":"%s","input":%s}'
  post(c, "n1", "command/flows.start", start:format(id, name, input))
  return cluster.eventually("the workflow has ended", function()
    local run = json.decode(post(c, "n1", "query/flows.get", json.encode { id = id }))
    return (run.status ~= "running" or run.problem) and run
  end)
end

local app
lazy_setup(function()
  app = shell.folder()
  shell.write_files(app.path, FILES)
end)
lazy_teardown(function() shell.remove(app.path) end)

describe("at level 6", function()
  local c, texts

  local function assert_all_in(other, node)
    for key, text in pairs(texts) do
      assert.equal(text, get(other, node, key))
    end
  end

  lazy_setup(function()
    texts = {}
    for seed = 1, depth(4, 60) do
      texts["d" .. seed] = documents(generator(seed), 100)
    end
    cluster.run(function()
      c = cluster.started { nodes = 2, app = app.path }
      for key, text in pairs(texts) do
        assert.equal(
          text,
          post(c, c:others(c:leader())[1], "command/put", arguments(key, text))
        )
      end
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("documents come back equal through routes, timers and workflows", function()
    for key, text in pairs(texts) do
      assert.equal(text, c:http("n2", "PUT", "/docs/routed", text).body)
      post(c, "n1", "command/later", arguments("timed", text))
      cluster.eventually(
        "the timer has run",
        function() return get(c, "n2", "timed") == text end
      )
      assert.equal(text, json.encode(run_workflow(c, key, "pass", text).result))
    end
  end)

  cluster.it("a live query sees a change and an expiry in the innermost table", function()
    for _, text in pairs(texts) do
      post(c, "n1", "command/put", arguments("live", text))
      local function poll(after)
        local path = "/v1/query/get?key=live&wait=5s"
          .. (after and "&after=" .. after.tag or "")
        return (json.decode(c:http("n2", "GET", path).body))
      end
      local answer, pushed = poll(), text:gsub("%[1%]", "[1,2]")
      for _, step in ipairs { { "push", pushed }, { "brief", text } } do
        cluster.all {
          function() answer = poll(answer) end,
          function() post(c, "n2", "command/" .. step[1], arguments("live", "1")) end,
        }
        assert.equal(step[2], json.encode(answer.result))
      end
    end
  end)

  cluster.it("the REPL and the Lua client send and show documents", function()
    local script = [[local json = require "moonclave.json"
      local client = require("moonclave_client").connect { addresses = { %q } }
      io.write(json.encode(assert(client:query("echo", { value = json.decode(%q) }))))]]
    local url = "http://127.0.0.1:" .. c.nodes.n1.http_port
    local text = lists(100)
    assert.equal(text, shell.must("lua5.4 -e %s", shell.quote(script:format(url, text))))

    local function repl(target, ...)
      local printed = expect.exit(0, cluster.moonclave("repl", target, "--json", ...))
      return json.encode(json.decode(printed))
    end
    assert.equal(texts.d1, repl(c:address "n1", "-e", "get { key = 'd1' }"))
    post(c, "n1", "command/put", arguments("lists", text))
    assert.equal(text, repl(c.nodes.n1.data, "-e", "t = copy(state.docs.lists)", "-e", "t"))
  end)

  cluster.it("a replay finds the command that has changed a deep key", function()
    local text = ('{"k":'):rep(99) .. "[1]" .. ("}"):rep(99)
    post(c, "n1", "command/put", arguments("keys", text))
    post(c, "n1", "command/push", arguments("keys", "1"))
    local key = "docs.keys" .. (".k"):rep(99)
    assert.matches("push", expect.exit(0, tool(c, "inspect", "replay", "--key", key)))
  end)

  cluster.it("documents come back equal through a snapshot, a restart and a join", function()
    for _, node in ipairs(c.names) do
      post(c, node, "admin/snapshot", "{}")
    end
    c:kill "n2"
    c:start "n2"
    c:join("n3", "n1")
    c:ready "n3"
    for key, text in pairs(texts) do
      for _, node in ipairs { "n2", "n3" } do
        c:catch_up(node)
        local path = "/v1/query/get?consistency=stale&key=" .. key
        assert.equal(text, c:http(node, "GET", path).body)
      end
    end
  end)

  cluster.it("documents come back equal through an export and through a backup", function()
    local other <close> = cluster.started { nodes = 1, app = app.path }
    local export, backup = c.folder .. "/export.jsonl", c.folder .. "/backup"
    expect.exit(0, tool(c, "export", export))
    expect.exit(0, tool(other, "import", export, "--yes", "--mode=replace", "--without-timers"))
    assert_all_in(other, "n1")

    for key in pairs(texts) do
      post(other, "n1", "command/put", arguments(key, "0"))
    end
    expect.exit(0, tool(c, "backup", backup))
    expect.exit(0, tool(other, "restore", backup, "--yes", "--force"))
    assert_all_in(other, "n1")
  end)

  cluster.it("a value that is too deep gets 400 and the limit, also through a route", function()
    assert.equal(200, c:http("n1", "PUT", "/docs/deepest", lists(126)).status)
    for levels = 127, 129 do
      local body = arguments("a", lists(levels))
      assert_rejected("128", c:http("n1", "PUT", "/docs/a", lists(levels)))
      assert_rejected("128", c:http("n1", "POST", "/v1/command/put", body))
    end
    local start = ('{"id":"a","name":"pass","input":%s}'):format(lists(125))
    assert_rejected("128", c:http("n1", "POST", "/v1/command/flows.start", start))
  end)

  cluster.it("a rejection at the limit reaches the client inside its envelope", function()
    local response = c:http("n1", "POST", "/v1/command/reject", arguments("a", lists(127)))
    assert.equal(409, response.status, response.body)
    assert.matches(lists(127), response.body, 1, true)
  end)

  cluster.it("a live result at the limit reaches a handler inside its envelope", function()
    post(c, "n1", "command/put", arguments("limit", lists(126)))
    assert.equal(lists(128), c:http("n1", "GET", "/live/limit").body)
  end)

  cluster.it("a live result and a page of the state at the limit reach the REPL", function()
    post(c, "n1", "command/put", arguments("limit", lists(126)))
    local function repl(code)
      local printed = expect.exit(0, tool(c, "repl", "--json", "-e", code))
      return json.encode(json.decode(printed))
    end
    local live = 'require("moonclave").connect { addresses = { %q } }:live("wrapped", %s)()[1]'
    assert.equal(lists(127), repl(live:format(c:address "n1", '{ key = "limit" }')))
    assert.equal(lists(126), repl "state.docs.limit")
  end)

  it("a live result at the limit reaches a test of the kit", function()
    local simulated = sim.cluster { app = app.path, nodes = 1, seed = 1 }
    simulated:command("put", { key = "a", value = json.decode(lists(126)) })
    assert.equal(lists(128), json.encode((simulated:live("wrapped", { key = "a" })())))
  end)

  it("the test kit passes documents, and follows changes at their greatest depth", function()
    local simulated = sim.cluster { app = app.path, nodes = 3, seed = 1 }
    local value = json.decode(texts.d1)
    assert.equal(texts.d1, json.encode(simulated:command("put", { key = "a", value = value })))
    assert.equal(texts.d1, json.encode(simulated:query("get", { key = "a" })))

    local text = ('{"k":'):rep(99) .. "[1]" .. ("}"):rep(99)
    simulated:command("put", { key = "b", value = json.decode(text) })
    local next_result = simulated:live("get", { key = "b" })
    assert.equal(text, json.encode(next_result()))
    simulated:command("push", { key = "b" })
    assert.equal(text:gsub("%[1%]", "[1,2]"), json.encode(next_result() or "no change"))
  end)
end)

describe("at level 5, beside a node of 1.1.0,", function()
  local old = releases.list()[3]
  local it_with_release = programs.has_commit(old.commit) and cluster.it or pending
  local ADVICE = "24 .*upgrade finalize"

  it_with_release(
    "deep values are rejected until finalize, and connections stay open",
    function()
      assert.equal("1.1.0", old.version)
      local program_of = { n1 = cluster.program, n2 = programs.of_commit(old.commit) }
      local c <close> = cluster.started {
        nodes = 2,
        app = app.path,
        flags = { "--initial-level=5" },
        wrap = function(_, name, _, words) return program_of[name], words end,
      }
      local function lead(node)
        post(c, node, "admin/transfer", json.encode { id = node })
        cluster.eventually(node .. " leads", function() return c:leader() == node end)
      end

      for _, leader in ipairs { "n2", "n1" } do
        lead(leader)
        local log_size = #c:log "n2"
        assert.equal(lists(22), post(c, "n1", "command/put", arguments("a", lists(22))))
        assert.equal(lists(23), post(c, "n1", "query/echo", arguments("a", lists(23))))
        for _, levels in ipairs { 24, 32, 100 } do
          local body = arguments("a", lists(levels))
          assert_rejected(ADVICE, c:http("n1", "POST", "/v1/command/put", body))
          assert_rejected(ADVICE, c:http("n1", "PUT", "/docs/a", lists(levels)))
        end
        for _, path in ipairs { "query/echo", "query/echo?wait=1s" } do
          assert_rejected(
            ADVICE,
            c:http("n1", "POST", "/v1/" .. path, arguments("a", lists(40)))
          )
        end
        assert.equal(lists(22), get(c, "n2", "a"))
        assert.not_matches("protocol", c:log("n2"):sub(log_size))
      end
      assert_rejected(ADVICE, c:http("n1", "PUT", "/docs/a", lists(23))) -- too deep in the state
      assert.matches(ADVICE, json.encode(run_workflow(c, "early", "make", 40)))

      -- The last line is one of a run of similar lines, which the import checks together.
      local file, line = c.folder .. "/lines.jsonl", '{"path":["docs","%s"],"value":%s}\n'
      cluster.write_file(
        file,
        line:format("b", "[]") .. line:format("c", lists(22)) .. line:format("d", lists(23))
      )
      assert.matches("line 3.*" .. ADVICE, expect.exit(1, tool(c, "import", file, "--yes")))
      assert.equal("null", get(c, "n1", "b"))

      c:stop "n2"
      program_of.n2 = cluster.program
      c:start "n2"
      cluster.eventually(
        "the level is raised",
        function() return tool(c, "upgrade", "finalize", "--yes") == 0 end
      )
      expect.exit(0, tool(c, "import", file, "--yes"))
      assert.equal(lists(23), get(c, "n2", "d"))
      assert.equal(lists(100), c:http("n2", "PUT", "/docs/a", lists(100)).body)
    end
  )
end)
