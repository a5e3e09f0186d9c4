-- public_names.txt lists every public name, so that a review sees each one that is added, removed
-- or made unstable. reference_spec.lua compares the globals of fsm.lua and api.lua with their
-- annotations, and this file does so for the other Lua names.
local api_node = require "support.units.api"
local fsm = require "support.units.fsm"
local public_names = require "support.source.public_names"
local random = require "moonclave.kit.sim.random"
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- These stable names serve recovery, security or limits, so a spec and a reference entry suffice.
local SAFEGUARDS = [[
moonclave.context.is_rollback moonclave.policy.member.wiped moonclave.policy.options.replace_wiped
moonclave.policy.settings.dead_ms moonclave.workflows.compensated_step.outcome_unknown
cluster:disk_full cluster:dismiss cluster:failures cluster:retry

moonclave.cookie.options.domain moonclave.cookie.options.http_only
moonclave.cookie.options.same_site moonclave.cookie.options.secure moonclave.http.options.ca_file
moonclave.http.options.public_only moonclave.sim.answer.is_private moonclave.jwt.options.algorithm
moonclave.jwt.options.ca_file moonclave.jwt.options.key_id moonclave.jwt.options.keys_url
moonclave.jwt.options.skew_s base64.decode_url base64.encode_url sha256.digest sim.crypto
moonclave.request.cookies moonclave.sim.response.cookies cluster:token

moonclave.http.options.bytes_max moonclave.leases.options.caller_bytes_max
moonclave.leases.options.caller_leases_max moonclave.workflows.options.deploy_check_max
moonclave.workflows.options.instructions_max moonclave.workflows.options.remembered_max
moonclave.workflows.options.steps_max moonclave.sim.scenario_settings.model_steps
moonclave.sim.scenario_settings.duration moonclave.sim.scenario_settings.state_bytes_max
moonclave.workflows.action_options.lease_ms moonclave.workflows.retry_options.lease_ms
moonclave.setting.experimental moonclave.setting.help moonclave.setting.scope
moonclave.setting.started_with moonclave.setting.unit
]]

local CLIENT_WORKERS = "lua/moonclave_client/worker.lua src/clients/javascript/client.js "
  .. "src/clients/python/moonclave/_worker.py"

-- Returns the Lua of the examples, the template and the guide's blocks of code, without comments.
local function shown_code()
  local texts = {}
  local find = "find examples src/template src/guide -name '*.lua' -o -name '*.md'"
  for _, path in ipairs(shell.lines(shell.must(find))) do
    if path:find "%.lua$" then
      local is_check = path:find "^examples/[^/]+/spec/" and not path:find "_spec%.lua$"
      if not is_check then table.insert(texts, shell.read(path)) end
    else
      for block in shell.read(path):gmatch "```lua[^\n]*(.-)```" do
        table.insert(texts, block)
      end
    end
  end
  return (table.concat(texts, "\n"):gsub("%s%-%- [^\n]*", ""))
end

-- Returns the set of the words in some code. It also has ".word" for a field that is read or set,
-- ":word" for a method, and "table.word". Which class a field belongs to is not known.
local function words_of(code)
  local words = {}
  for _, pattern in ipairs { "[%w_]+", "[.:][%w_]+", "[%w_]+%.[%w_]+" } do
    for word in code:gmatch(pattern) do
      words[word] = true
    end
  end
  for field in code:gmatch "([%w_]+) = " do
    words["." .. field] = true
  end
  return words
end

local function occurs(name, words)
  if name:find "^moonclave%..*%." then
    return words[name:match "%.[%w_]+$"] or words[":" .. name:match "[%w_]+$"]
  end
  return words[name:match ":.*" or name:match "%.sql(%..*)" or name:match "^lu(assert.*)" or name]
end

-- Returns the keys of a table in the source, for the tables that the program keeps to itself.
local function keys_in(path, variable)
  local keys = {}
  local text = shell.read("lua/moonclave/" .. path):match("local " .. variable .. " =%s+(%b{})")
  for key in text:sub(2):gsub("%b{}", ""):gmatch "([%w_]+) =" do
    keys[key] = true
  end
  return keys
end

-- An app whose command returns the fields of `fsm`, of a module's ctx, and of a flow.
local PROBE = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function keys(t)
  local set = {}
  for key in pairs(t) do set[key] = true end
  return set
end
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.probe(flow) return { keys(flow), keys(getmetatable(flow).__index) } end
local probe = fsm.use("probe", { commands = { ctx = function(_, _, ctx) return keys(ctx) end } })
local inherited = getmetatable(fsm).__index
local own, calls = keys(inherited), keys(getmetatable(inherited).__index)
function fsm.commands.run()
  flows.start { id = "a", name = "probe" }
  return { own = own, calls = calls, ctx = probe.ctx {}, flow = flows.result { id = "a" }.result }
end
return fsm]]

local HANDLER = [[
local function keys(name)
  local set = {}
  for key in pairs(require("moonclave." .. name)) do set[key] = true end
  return set
end
return { routes = { ["GET /"] = function() return 200, { keys "crypto", keys "jwt" } end } }]]

local POLICY = [[
return { plan = function(view)
  local names = {}
  for prefix, t in pairs { view = view, member = view.members[1], settings = view.settings } do
    for key in pairs(t) do names[#names + 1] = prefix .. "." .. key end
  end
  log(table.concat(names, " "))
  return require "moonclave.policy" {}.plan(view)
end }]]

-- Returns pairs of a prefix and a table whose keys, after that prefix, must be public names.
local function existing()
  local code, app = fsm.machine(PROBE):apply({ index = 2, term = 1 }, "run", {})
  assert.equal("ok", code)
  -- These only explain what has replaced them, or are not specific to modules.
  app.calls.try, app.own.arguments = nil, nil
  for _, field in ipairs { "try", "at", "after", "every", "sql" } do
    app.ctx[field] = nil
  end
  -- These are fields of moonclave.state_machine.
  app.own.sql, app.own.declare, app.own.invariants = nil, nil, nil

  local node = api_node.new(HANDLER)
  local api = node.answers[node:request "GET /"].value

  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", "return { commands = { run = log } }")
  shell.write(folder.path .. "/policy.lua", POLICY)
  local cluster <close> =
    sim.cluster { app = folder.path, nodes = 1, labels = { { zone = "a" } } }
  cluster:run(5)
  local view = {}
  for name in cluster:log()[1]:gmatch "%l+%.[%l_]+" do
    view[name] = true
  end
  assert.is_true(view["member.healthy"])

  return {
    { "fsm.", app.own },
    { "fsm.", app.calls },
    { "ctx.", app.ctx },
    { "", keys_in("modules/fsm.lua", "FIELDS") },
    { "moonclave.flow.", app.flow[1] },
    { "flow:", app.flow[2] },
    { "moonclave.workflows.options.", keys_in("modules/workflows/options.lua", "MODULE") },
    { "moonclave.workflows.action_options.", keys_in("modules/runner/options.lua", "ACTION") },
    { "crypto.", api[1] },
    { "jwt.", api[2] },
    { "moonclave.policy.", view },
    { "moonclave.policy.plan.", keys_in("node/policy/run.lua", "PLAN_FIELDS") },
    { "moonclave.policy.options.", keys_in("node/policy/init.lua", "OPTIONS") },
    { "sim.", sim },
    { "cluster:", getmetatable(cluster) },
    { "moonclave.sim.cluster_options.", keys_in("kit/sim/cluster.lua", "OPTIONS") },
    { "random:", getmetatable(random.new(1)) },
  }
end

describe("the list of public names", function()
  local list = public_names.collect()

  it("accepts a new name only if it is unstable", function()
    public_names.check_promises { { stability = "unstable", line = "command unstable novel" } }
    for _, line in ipairs { "command stable novel", "command stable bench" } do
      local new = { { stability = "stable", line = line } }
      assert.error_matches(function() public_names.check_promises(new) end, line)
    end
  end)

  it("is up to date", function()
    public_names.check_promises(list)

    local listed, current, wrong = {}, {}, {}
    for _, line in ipairs(shell.lines(shell.read(public_names.PATH))) do
      listed[line] = not line:find "^#" or nil
    end
    for _, one in ipairs(list) do
      wrong[#wrong + 1] = not listed[one.line] and "+ " .. one.line or nil
      current[one.line] = true
    end
    for line in pairs(listed) do
      wrong[#wrong + 1] = not current[line] and "- " .. line or nil
    end
    table.sort(wrong)
    local message = "%s is old: run `make reference`, which changes these lines:\n%s"
    assert(not wrong[1], message:format(public_names.PATH, table.concat(wrong, "\n")))
    local is_same = shell.read(public_names.PATH) == public_names.text_of(list)
    assert(is_same, "a name is in the wrong section: run `make reference`")
  end)

  it("calls an argument of `work` stable if and only if a client library sends it", function()
    local sent = words_of(shell.must("cat %s", CLIENT_WORKERS))
    local arguments = public_names.work_arguments()
    for _, one in ipairs(list) do
      local name = one.name:match "^%l+%.work (.*)"
      if name then
        assert.is_not_nil(arguments[name], "no annotation describes " .. one.name)
        assert.equal(sent[name] and "stable" or "unstable", one.stability, one.name)
      end
    end
  end)

  it("has each name of the modules, the policy and the test kit that is not private", function()
    local listed, wrong = {}, {}
    for _, one in ipairs(list) do
      listed[one.name:match "%S+$"] = true
    end
    for _, pair in ipairs(existing()) do
      local prefix, keys = table.unpack(pair)
      assert(next(keys), "found no names after " .. prefix)
      for key in pairs(keys) do
        wrong[#wrong + 1] = not (listed[prefix .. key] or key:find "^_") and prefix .. key
          or nil
      end
    end
    local message = "document these names, or begin them with an underscore:\n%s"
    assert(not wrong[1], message:format(table.concat(wrong, "\n")))
  end)

  it("calls a Lua name stable only if an example or the guide uses it", function()
    local shown, excused, wrong = words_of(shown_code()), {}, {}
    for name in SAFEGUARDS:gmatch "%S+" do
      excused[name] = true
    end
    for _, one in ipairs(list) do
      local name = one.name:match "%S+$"
      if one.stability == "stable" and (one.kind == "lua" or one.kind == "test-kit") then
        wrong[#wrong + 1] = not (excused[name] or occurs(name, shown)) and name or nil
      end
    end
    local message = 'show these at work, or begin their descriptions with "Unstable.":\n%s'
    assert(not wrong[1], message:format(table.concat(wrong, "\n")))
  end)
end)
