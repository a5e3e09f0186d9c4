-- Runs the routine operations of an operator on an idle cluster with a secret, while it polls the
-- health report of every node. Each operation may cause only the problems that are true during it,
-- and no node may log an ERROR line. The result depends on the machine, so this is not a spec.
local cluster = require "support.cluster"
local harness = require "scripts.verify.cluster.harness"
local json = require "dkjson"
local shell = require "support.shell"

local options = harness.options { transfers = 20 }

local AUDIT_LINES_MAX = 10 -- of ad hoc SELECTs, in all logs together

local FSM = [[
local fsm = require "moonclave.fsm" { version = %d }
fsm.sql = { tables = { entries = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
fsm.declare.add = { arguments = { rows = "integer" } }
function fsm.init() return { count = 0 } end
function fsm.commands.add(state, args, ctx)
  for _ = 1, args.rows do
    state.count = state.count + 1
    ctx.sql.insert("entries", { n = state.count, text = "row" })
  end
end
%s
return fsm
]]
local UPGRADE = "function fsm.migrate(s) return s end fsm.rollback = { [2] = fsm.migrate }"

-- A node that starts, joins or stops has these problems for a moment.
local COMING_OR_GOING = "behind health_delayed installing lag learner no_workers restoring "
  .. "silent snapshot stopping tables uninitialized"

local step, alarms = {}, {}

local function is_true_now(problem)
  local allowed = (step.notes or "")
    .. (problem.id == step.node and " " .. COMING_OR_GOING or "")
  return problem.note and problem.code == "slow_apply"
    or (" " .. allowed .. " "):find(" " .. problem.code .. " ", 1, true)
end

local function poll(t, going)
  while going() do
    for _, name in ipairs(t.members) do
      local asked_in = step
      local answer = t.cluster:http(name, "GET", "/v1/health")
      local report = answer and step == asked_in and json.decode(answer.body)
      for _, problem in ipairs(report and report.problems or {}) do
        local alarm = ("%s: %s reports %s of '%s'"):format(
          step.name,
          name,
          problem.code,
          problem.id
        )
        if not is_true_now(problem) and not alarms[alarm] then
          alarms[alarm] = true
          t:fail("%s", alarm)
        end
      end
    end
    cluster.sleep(2)
  end
end

local function operate(t)
  local c, folder = t.cluster, t.cluster.folder
  local function must(...) assert(t:operate(...)) end
  -- `more.node` is the node that the step starts or stops, and `more.notes` has other true codes.
  local function perform(name, more, body)
    step = { name = name, node = more.node, notes = more.notes }
    body()
    t:must(cluster.program, "health")
    cluster.sleep(500)
    t:say("%s", name)
  end
  local backup, export = folder .. "/backup", folder .. "/export"
  perform("commands", {}, function()
    for _ = 1, 50 do
      assert(c:http("n1", "POST", "/v1/command/add", '{"rows":20}').status == 200)
    end
  end)
  perform(
    "deploy",
    { notes = "deploying" },
    function() must("deploy", folder .. "/v2", "--yes") end
  )
  perform(
    "rollback",
    { notes = "deploying" },
    function() must("deploy", folder .. "/v1", "--yes") end
  )
  perform("backup", {}, function() must("backup", backup) end)
  perform("export", {}, function() must("export", export) end)
  perform(
    "import",
    { notes = "importing" },
    function() must("import", export, "--mode", "replace", "--yes") end
  )
  perform("purge", { notes = "purge" }, function() must "purge" end)
  perform("restore", { notes = "restore" }, function() must("restore", backup, "--yes") end)
  perform("transfer", {}, function()
    for _ = 1, options.transfers do
      must("member", "transfer")
    end
  end)
  perform("add a node", { node = "n4" }, function()
    c:join("n4", "n1", "n2")
    c:ready "n4"
  end)
  perform("remove a node", { node = "n4" }, function()
    must("member", "remove", "n4", "--yes")
    cluster.wait(c.nodes.n4.process)
  end)
  for _, name in ipairs { "n1", "n2", "n3" } do
    perform("restart " .. name, { node = name }, function()
      c:stop(name)
      c:start(name)
    end)
  end
end

local function count_audit_lines(t)
  local count = 0
  for _, name in ipairs(t.cluster.names) do
    count = count + select(2, t.cluster:log(name):gsub("asks for query/%$sql", ""))
  end
  if count > AUDIT_LINES_MAX then t:fail("the logs have %d audit lines for SELECTs", count) end
end

harness.run({ role = "write" }, function(t)
  local c = t.cluster
  shell.write_files(
    c.folder,
    { ["v1/fsm.lua"] = FSM:format(1, ""), ["v2/fsm.lua"] = FSM:format(2, UPGRADE) }
  )
  c.app = c.folder .. "/v1"
  c:start()
  cluster.sleep(1000)
  cluster.with_clients(1, function(_, going) poll(t, going) end, function() operate(t) end)
  count_audit_lines(t)
  harness.read_logs(t)
end)
