-- api.actions on real nodes: attempts that run during a deploy, a stop or a change of leader, and
-- attempts beside one that blocks. Every call has only one attempt, unless a spec gives it more.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.main(flow, action)
  local attempts = flow.id:find "twice" and 2 or 1
  return flow:call(action, nil, { attempts = attempts, compensation = false })
end
function fsm.commands.open(state) state.is_open = true return true end
function fsm.commands.enter(state) return state.is_open or error { code = "closed", status = 503 } end
return fsm]]

local API = [[
local function exists(name) return os.rename(FOLDER .. name, FOLDER .. name) end
local function note(text) io.open(FOLDER .. "notes", "a"):write(text, "\n"):close() end
local api = { actions = {}, routes = { ["GET /version"] = function() return 200, VERSION end } }
function api.start() assert(not exists "broken", "no database") end
function api.actions.quick() return VERSION end
function api.actions.faulty() return assert(VERSION == "new") end
function api.actions.enters()
  local command = require("moonclave.cluster").command
  note(not pcall(command, "enter", {}, { timeout_ms = 300 }) and "refused")
  return command "enter"
end
function api.actions.waits(_, call)
  note("waits " .. call.attempt)
  repeat sleep(10) until exists "go"
  return VERSION
end
function api.actions.blocks(_, call)
  note("blocks " .. call.attempt)
  os.execute("until [ -e " .. FOLDER .. "go ]; do sleep 0.02; done")
  return VERSION
end
return api]]

describe("running attempts", function()
  local folder, c
  before_each(function() folder = cluster.folder() end)
  after_each(function() cluster.remove(folder) end)

  local function write(version)
    os.execute("mkdir -p " .. folder .. "/app")
    cluster.write_file(folder .. "/app/fsm.lua", FSM)
    cluster.write_file(
      folder .. "/app/api.lua",
      ("local FOLDER, VERSION = %q, %q %s"):format(folder .. "/", version, API)
    )
  end
  local function post(node, path, value)
    return cluster.eventually(path, function()
      local answer = c:http(node, "POST", path, json.encode(value))
      return answer and answer.status == 200 and json.decode(answer.body),
        answer and answer.body
    end)
  end
  local function start(node, action, id)
    post(node, "/v1/command/flows.start", { id = id or action, name = "main", input = action })
  end
  local function get(node, id) return post(node, "/v1/query/flows.get", { id = id }) end
  local function result_of(node, id)
    return cluster.eventually(id .. " has a result", function()
      local run = get(node, id)
      assert.is_nil(run.error)
      return run.result, json.encode(run)
    end)
  end
  local function notes()
    local lines = {}
    for line in cluster.read_file(folder .. "/notes"):gmatch "[^\n]+" do
      lines[#lines + 1] = line
    end
    table.sort(lines)
    return table.concat(lines, ", ")
  end
  local function noted(text)
    cluster.eventually(text, function() return notes() == text, notes() end)
  end
  local function go() cluster.write_file(folder .. "/go", "") end

  -- Starts a cluster with an attempt that waits and one that blocks.
  local function begin(nodes, stop_timeout_ms)
    write "old"
    cluster.write_file(folder .. "/notes", "")
    c = cluster.started {
      nodes = nodes,
      app = folder .. "/app",
      flags = { "--stop-timeout-ms=" .. stop_timeout_ms },
    }
    start("n1", "waits")
    start("n1", "blocks")
    noted "blocks 1, waits 1"
    return c
  end
  local function deploy()
    write "new"
    local code, output =
      cluster.moonclave("deploy", folder .. "/app", "--yes", "--addr", c:address "n1")
    assert(code == 0, output)
    assert.equal("new", c:http("n1", "GET", "/version").body)
  end
  local function assert_finish(node)
    go()
    assert.same({ "old", "old" }, { result_of(node, "waits"), result_of(node, "blocks") })
    assert.equal("blocks 1, waits 1", notes())
  end
  local function assert_interrupted()
    for _, id in ipairs { "waits", "blocks" } do
      local err = cluster.eventually(id .. " fails", function() return get("n1", id).error end)
      assert.same({ "call_failed", true }, { err.code, err.outcome_unknown })
    end
  end

  cluster.it("finish after a deploy, while the new version takes new calls", function()
    local _ <close> = begin(1, 60000)
    deploy()
    start("n1", "quick")
    assert.equal("new", result_of("n1", "quick"))
    assert_finish "n1"
  end)

  cluster.it("use the new version when they are retried after a deploy #extra", function()
    local _ <close> = begin(1, 60000)
    start("n1", "faulty")
    cluster.eventually("it is suspended", function() return get("n1", "faulty").problem end)
    deploy()
    post("n1", "/v1/command/flows.retry", { id = "faulty" }) -- It has no attempts left.
    assert.is_true(result_of("n1", "faulty"))
    assert_finish "n1"
  end)

  cluster.it("wait for a command that meets a temporary error #extra", function()
    local _ <close> = begin(1, 60000)
    start("n1", "enters")
    noted "blocks 1, refused, waits 1"
    post("n1", "/v1/command/open", {})
    assert.is_true(result_of("n1", "enters"))
    go()
  end)

  cluster.it("that outlast a deploy's stop timeout are repeated, or else fail", function()
    local _ <close> = begin(1, 100)
    start("n1", "waits", "waits twice")
    start("n1", "blocks", "blocks twice")
    noted "blocks 1, blocks 1, waits 1, waits 1"
    deploy()
    assert_interrupted()
    noted "blocks 1, blocks 1, blocks 2, waits 1, waits 1, waits 2"
    go()
    assert.equal("new", result_of("n1", "waits twice"))
    assert.equal("new", result_of("n1", "blocks twice"))
  end)

  cluster.it("that cannot load api.lua are reported, and follow the leader #extra", function()
    write "old"
    local nodes <close> = cluster.started { app = folder .. "/app" }
    c = nodes
    local old = c:leader()
    cluster.write_file(folder .. "/broken", "")
    start(old, "quick")
    cluster.eventually(
      "health reports the call",
      function() return c:http(old, "GET", "/v1/health").body:find "flows.not_started" end
    )
    cluster.eventually(
      "the leader hands over, and another node tries",
      function() return c:log(c:leader(old)):find "no database" end
    )
    assert.matches("for an action", c:http(old, "GET", "/v1/health").body)
    os.remove(folder .. "/broken")
    assert.equal("old", result_of(old, "quick"))
  end)

  cluster.it("finish after SIGTERM, while a new leader takes new calls", function()
    local _ <close> = begin(3, 60000)
    local old = c:leader()
    c:signal(old, "sigterm")
    local new = c:leader(old)
    start(new, "quick")
    assert.equal("old", result_of(new, "quick"))
    assert_finish(new)
    assert.equal(0, (cluster.wait(c.nodes[old].process)))
  end)

  cluster.it("are answered before a node ends after SIGINT, and fail only if begun", function()
    local _ <close> = begin(1, 60000)
    start("n1", "waits", "waits twice")
    noted "blocks 1, waits 1, waits 1"
    cluster.write_file(folder .. "/broken", "")
    start("n1", "quick")
    cluster.eventually("it cannot begin", function() return c:log "n1":find "no database" end)
    c:signal("n1", "sigint")
    assert.equal(0, (cluster.wait(c.nodes.n1.process)))
    os.remove(folder .. "/broken")
    c:launch "n1"
    -- A call that was not handed back would still be leased for its first attempt.
    local call = get("n1", "waits twice").waits[1]
    assert(not call.leased or call.attempt > 1, json.encode(call))
    assert_interrupted()
    go()
    assert.same({ "old", "old" }, { result_of("n1", "waits twice"), result_of("n1", "quick") })
  end)

  cluster.it("finish after a transfer of leadership", function()
    local _ <close> = begin(3, 60000)
    local new = c:others(c:leader())[1]
    post(new, "/v1/admin/transfer", { id = new })
    start(new, "quick")
    assert.equal("old", result_of(new, "quick"))
    assert_finish(new)
  end)
end)

describe("attempts in the test kit", function()
  it("finish after a deploy, or are handed back after the stop timeout", function()
    local folder <close> = shell.folder()
    local function write(version, short_ms, long_ms)
      shell.write(folder.path .. "/fsm.lua", FSM)
      shell.write(
        folder.path .. "/api.lua",
        ([[local function after(ms) return function() sleep(ms) return %q end end
        return { actions = { short = after(%d), long = after(%d) } }]]):format(
          version,
          short_ms,
          long_ms
        )
      )
    end
    write("old", 5000, 60000)
    local c <close> = sim.cluster { app = folder.path }
    for _, action in ipairs { "short", "long" } do
      c:command("flows.start", { id = action .. " twice", name = "main", input = action })
    end
    c:run(1)
    write("new", 0, 0)
    assert(c:deploy(folder.path))
    c:run(11)
    assert.equal("old", c:query("flows.get", { id = "short twice" }).result)
    assert.equal("new", c:query("flows.get", { id = "long twice" }).result)
  end)
end)
