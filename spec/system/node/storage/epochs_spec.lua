-- A restore undoes commands that running handlers, attempts and tasks have sent. Their later
-- commands must not be applied, or the data would have the second half of their work alone.
local cluster = require "support.cluster"
local depth = require "support.depth"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("jobs", require "moonclave.queue", { action = "pay", attempts = 2 })
fsm.declare = { credit = { arguments = { id = "string", by = "string" } } }
function fsm.init() return { debits = {}, credits = {}, unmatched = {} } end
local function count(counts, name) counts[name] = (counts[name] or 0) + 1 end
function fsm.commands.debit(state, payment) count(state.debits, payment.id) end
function fsm.commands.credit(state, payment)
  count(state.debits[payment.id] and state.credits or state.unmatched, payment.by)
end
function fsm.queries.get(state, arguments) return moonclave.object(copy(state[arguments.name])) end
return fsm]]

-- Each payment leaves a file when it has reached its middle, and waits there for the file `go`.
local PAUSING_API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {}, actions = {}, tasks = {} }
local function exists(name) return os.rename(FOLDER .. name, FOLDER .. name) end
local function pause(name)
  io.open(FOLDER .. name, "w"):close()
  while not exists "go" do sleep(10) end
end
local function debit(name) cluster.command("debit", { id = name }) end
local function credit(name, options) cluster.command("credit", { id = name, by = name }, options) end
function api.start() assert(not exists "broken" or VERSION == "new", "no database") end
api.routes["POST /pay/:name"] = function(request)
  debit(request.params.name)
  pause(request.params.name)
  moonclave.try(credit, request.params.name)
  return 204
end
api.routes["POST /reads"] = function()
  cluster.query("get", { name = "debits" })
  pause "reads"
  credit("reads", { key = false })
  return 204
end
api.routes["POST /catches"] = function()
  debit "catches"
  pause "catches"
  local _, first = pcall(credit, "catches")
  local _, second = pcall(credit, "catches", { key = "its own" })
  local _, third = pcall(cluster.command, "credit", { of_a_newer_app = true })
  return 200, { first and first.code, second and second.code, third.code }
end
function api.actions.pay(name)
  debit(name)
  pause(name)
  pcall(credit, name)
end
function api.tasks.pay()
  if not exists "with task" then return end
  debit "task"
  pause "task"
  while not pcall(credit, "task") do sleep(10) end
end
return api]]

local BUSY_API = [[
local cluster = require "moonclave.cluster"
local crypto = require "moonclave.crypto"
local api = { routes = {}, actions = {}, tasks = {} }
local function pay(by, pause_ms)
  local payment = { id = crypto.token(), by = by }
  cluster.command("debit", payment)
  if pause_ms then sleep(pause_ms) end
  cluster.command("credit", payment)
end
api.routes["POST /pay"] = function() pay("route", 20) return 204 end
function api.actions.pay()
  while true do pay("action", 20) end
end
for i = 1, 4 do
  api.tasks["pay" .. i] = function()
    while true do pcall(pay, "task") end
  end
end
return api]]

describe("the commands of api.lua", function()
  local folder, c
  before_each(function() folder = cluster.folder() end)
  after_each(function() cluster.remove(folder) end)

  local function touch(name) cluster.write_file(folder .. "/" .. name, "") end
  local function write_app(api, version)
    local head = ("local FOLDER, VERSION = %q, %q "):format(folder .. "/", version or "old")
    shell.write_files(folder .. "/app", { ["fsm.lua"] = FSM, ["api.lua"] = head .. api })
    return folder .. "/app"
  end
  local function start(nodes, api)
    c = cluster.started { nodes = nodes, app = write_app(api) }
    return c
  end
  local function run(command, ...)
    return expect.exit(0, cluster.moonclave(command, "--addr", c:address "n1", ...))
  end
  local function back_up() run("backup", folder .. "/backup") end
  local function restore(...) run("restore", folder .. "/backup", "--yes", "--release", ...) end

  local function call(path, arguments)
    return cluster.eventually(path, function()
      local answer = c:http("n1", "POST", path, json.encode(arguments))
      return answer and answer.status == 200 and json.decode(answer.body),
        answer and answer.body
    end)
  end
  local function get(name) return call("/v1/query/get", { name = name }) end
  local function push(name) call("/v1/command/jobs.push", { body = name }) end
  local function await_credit(name)
    cluster.eventually(name .. " has paid", function() return get("credits")[name] end)
  end
  local function await_pause(name)
    cluster.eventually(name .. " waits", function() return os.remove(folder .. "/" .. name) end)
  end

  -- Sends a request whose idempotency key is its path.
  local function post(node, path)
    return c:http(node, "POST", path, "", { headers = { ["idempotency-key"] = path } })
  end
  -- Begins a request, and lets its handler pause. Returns a function that waits for the response.
  local function begin(node, path)
    local response
    cluster.spawn(function() response = post(node, path) end)
    await_pause(path:match "[^/]+$")
    return function()
      return cluster.eventually("a response to " .. path, function() return response end)
    end
  end

  cluster.it("are rejected after a restore, and a new attempt then does the rest", function()
    local _ <close> = start(2, PAUSING_API)
    local early = begin("n1", "/pay/early")
    push "job"
    await_pause "job"
    back_up()
    local late, reads, catches =
      begin("n2", "/pay/late"), begin("n1", "/reads"), begin("n2", "/catches")
    restore()
    touch "go"
    for _, response in ipairs { early(), late(), reads() } do
      assert.equal(504, response.status)
      assert.equal("timeout", json.decode(response.body).error.code)
      assert.matches("a restore has replaced the data", response.body)
    end
    assert.same({ "timeout", "timeout", "timeout" }, json.decode(catches().body))
    await_credit "job"
    assert.same({ early = 1, job = 2 }, get "debits")

    for _, path in ipairs { "/pay/early", "/pay/late" } do
      assert.equal(204, post("n1", path).status)
    end
    assert.same({ early = 1, late = 1, job = 2 }, get "debits")
    assert.same({ early = 1, late = 1, job = 1 }, get "credits")
    assert.same({}, get "unmatched")
  end)

  cluster.it("are applied after a deploy, a rollback and an import", function()
    local _ <close> = start(1, PAUSING_API)
    local response = begin("n1", "/pay/route")
    run("deploy", write_app(PAUSING_API, "new"), "--yes")
    run("rollback", "--yes")
    local lines = run("export", "--table=debits"):match "^.*}\n" -- A summary follows them.
    -- Only an export of another cluster raises ctx.epoch.
    cluster.write_file(folder .. "/export", (lines:gsub('"cluster":"', "%0other")))
    run("import", folder .. "/export", "--mode=replace", "--yes")
    assert.is_true(call("/v1/exec", { code = "return ctx.epoch", dry_run = true }).epoch > 0)
    touch "go"
    assert.equal(204, response().status)
    assert.same({ route = 1 }, get "credits")
  end)

  cluster.it("are applied again if the restored api.lua does not load #deep", function()
    touch "with task"
    local _ <close> = start(1, PAUSING_API)
    await_pause "task"
    back_up()
    run("deploy", write_app(PAUSING_API, "new"), "--yes")
    await_pause "task"
    touch "broken"
    restore "--force"
    await_pause "task"
    touch "go"
    await_credit "task"
    assert.equal(204, post("n1", "/pay/route").status)
  end)

  cluster.it("are never applied without the earlier ones, in restores under load", function()
    local _ <close> = start(2, BUSY_API)
    back_up()
    local is_done, unmatched = false, {}
    local function send_requests(node)
      return function()
        while not is_done do
          c:http(node, "POST", "/pay", "")
        end
      end
    end
    -- Each restore removes the jobs, and erases the counts.
    local function resume_work()
      for _ = 1, 4 do
        push "job"
      end
      local before = get "credits"
      cluster.eventually("all kinds of work continue", function()
        local now = get "credits"
        local function grows(by) return (now[by] or 0) >= (before[by] or 0) + 8 end
        return grows "route" and grows "action" and grows "task", json.encode(now)
      end)
    end
    local function restore_repeatedly()
      local _ <close> = setmetatable({}, { __close = function() is_done = true end })
      resume_work()
      for _ = 1, depth(2, 50) do
        restore()
        resume_work()
        for by, count in pairs(get "unmatched") do
          unmatched[by] = (unmatched[by] or 0) + count
        end
      end
    end
    local n1, n2 = send_requests "n1", send_requests "n2"
    cluster.all { restore_repeatedly, n1, n1, n1, n2, n2, n2 }
    assert.same({}, unmatched)
  end)
end)
