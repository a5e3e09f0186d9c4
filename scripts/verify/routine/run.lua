-- Runs the routine operations of an operator on an idle cluster with a secret, while it polls the
-- health report of every node. Each operation may cause only the problems that are true during it,
-- and no node may log an ERROR line. The result depends on the machine, so this is not a spec.
--   scripts/verify/routine/run [TRANSFERS]
local cluster = require "support.cluster"
local json = require "dkjson"
local secret = require "moonclave.secret"

local TRANSFERS = tonumber(arg[1]) or 20
local FOREVER = 4102444800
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

local faults, step, watched, is_done = {}, {}, {}, false

local function note_fault(text) faults[("%s: %s"):format(step.name, text)] = true end

local function is_true_now(problem)
  local allowed = (step.notes or "")
    .. (problem.id == step.node and " " .. COMING_OR_GOING or "")
  return problem.note and problem.code == "slow_apply"
    or (" " .. allowed .. " "):find(" " .. problem.code .. " ", 1, true)
end

local function poll(c)
  while not is_done do
    for _, name in ipairs(c.names) do
      local asked_in = step
      local answer = watched[name] and c:http(name, "GET", "/v1/health")
      local report = answer and step == asked_in and json.decode(answer.body)
      for _, problem in ipairs(report and report.problems or {}) do
        if not is_true_now(problem) then
          note_fault(("%s reports %s of '%s'"):format(name, problem.code, problem.id))
        end
      end
    end
    cluster.sleep(2)
  end
end

local function operate(c, folder, secret_file)
  local function run(...)
    local addresses = ("%s,%s"):format(c:address "n1", c:address "n2")
    local arguments = { ... }
    table.move(
      { "--addr", addresses, "--secret-file", secret_file },
      1,
      4,
      #arguments + 1,
      arguments
    )
    local code, text = cluster.execute(cluster.program, arguments)
    return code == 0, text
  end
  local function must(...) assert(run(...)) end
  -- `more.node` is the node that the step starts or stops, and `more.notes` has other true codes.
  local function perform(name, more, body)
    step = { name = name, node = more.node, notes = more.notes }
    body()
    cluster.eventually("a healthy cluster after " .. name, function() return (run "health") end)
    cluster.sleep(500)
    print(name)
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
    for _ = 1, TRANSFERS do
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

local function read_logs(c)
  local audit_lines = 0
  step = { name = "the logs" }
  for _, name in ipairs(c.names) do
    for line in c:log(name):gmatch "[^\n]+" do
      if line:find " ERROR " then note_fault(name .. ": " .. line) end
      if line:find("asks for query/$sql", 1, true) then audit_lines = audit_lines + 1 end
    end
  end
  if audit_lines > AUDIT_LINES_MAX then
    note_fault(audit_lines .. " audit lines for SELECTs")
  end
end

cluster.run(function()
  cluster.in_folder(function(folder)
    for version, more in ipairs { "", UPGRADE } do
      cluster.execute("mkdir", { folder .. "/v" .. version })
      cluster.write_file(("%s/v%d/fsm.lua"):format(folder, version), FSM:format(version, more))
    end
    local secret_file = folder .. "/secret"
    cluster.write_file(secret_file, secret.make() .. "\n")
    cluster.execute("chmod", { "600", secret_file })
    local c <close> =
      cluster.new { app = folder .. "/v1", flags = { "--secret-file=" .. secret_file } }
    c.headers =
      { authorization = "Bearer " .. secret.token(secret_file, "write", "routine", FOREVER) }
    c:start()
    cluster.sleep(1000)
    watched = { n1 = true, n2 = true, n3 = true }
    cluster.all {
      function() poll(c) end,
      function()
        local _ <close> = setmetatable({}, { __close = function() is_done = true end })
        operate(c, folder, secret_file)
      end,
    }
    read_logs(c)
  end)
end)

local lines = {}
for line in pairs(faults) do
  lines[#lines + 1] = line
end
table.sort(lines)
print(table.concat(lines, "\n") .. (lines[1] and "\n" or "") .. #lines .. " false alarms")
os.exit(#lines == 0)
