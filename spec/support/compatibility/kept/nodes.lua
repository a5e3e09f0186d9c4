-- Runs a scenario on a real node: first to make kept data, and later to continue from that data.
-- All functions must be called within cluster.run.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local fsm = require "moonclave.fsmcore"
local json = require "moonclave.json"
local moonclave = require "moonclave"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local tzdata = require "support.units.tzdata"

local M = {}

-- The data is made at noon on 2020-01-01. A node that continues from it gets that time too, and so
-- behaves in the same way on the day of the release as years later.
M.MADE_AT_MS = 1577880000000

local ZONES = [[
R K 2000 ma - Mar lastSu 1u 1 S
R K 2000 ma - O lastSu 1u 0 -
Z Kept/Zone 1 K CE%sT
]]

---Runs the program, and returns its standard output. Raises an error if it fails.
function M.must(...)
  local code, output, errors = shell.moonclave { ... }
  if code == 0 then return output end
  error(
    ("`moonclave %s` failed:\n%s%s"):format(
      table.concat({ ... }, " "),
      output:sub(-999),
      errors
    ),
    0
  )
end

---Makes bundles take the scenario's only time zone from `folder`, until the result is closed.
function M.use_zones(folder)
  shell.make_folders(folder)
  tzdata.make(folder, ZONES)
  return tzdata.use(folder)
end

---Makes all nodes and commands run another program, until the result is closed.
---@param program string
---@return table
function M.use_program(program)
  local own = shell.program
  local function set(path)
    shell.program, cluster.program = path, path
  end
  set(program)
  return setmetatable({}, { __close = function() set(own) end })
end

local function ask(c, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return M.must(table.unpack(words))
end

local function connect(c)
  return assert(moonclave.connect { addresses = { c:address "n1" }, timeout = 60 })
end

-- Deploys the scenario's app with the file `name` as its fsm.lua, which extends the module `base`.
local function deploy_variant(client, scenario, name)
  local app <close> = shell.folder()
  shell.must("cp -r '%s/app/.' '%s'", scenario, app.path)
  shell.write_files(app.path, {
    ["base.lua"] = shell.read(scenario .. "/app/fsm.lua"),
    ["fsm.lua"] = shell.read(scenario .. "/" .. name),
  })
  -- `moonclave deploy` would spend seconds on checks, and then need --force, because a variant may
  -- bring back a filled column together with its readers.
  local bundle, running = assert(fsm.bundle(app.path)), assert(client:status()).app
  return client:admin("deploy", { bundle = bundle, replaces = running.hash })
end

-- Sends what `moonclave import` sends if it is interrupted after one batch
-- (src/replicated/request/import.h).
local function begin_import(client, record, writes)
  local function submit(...) return client:rpc("state/import", { channel.pack { ... } }) end
  local header = { fence = 0, since = assert(client:status()).applied_index }
  local index = assert(submit(header, { unfinished = record })).index
  return submit({ since = index, line = record.line + #writes }, table.unpack(writes))
end

-- Applies the changelog's step for the calls of workflows to the app of an older scenario.
local function declare_calls(scenario)
  local text = shell.read(scenario .. "/app/fsm.lua")
  text = text:gsub('(flow:call%("%w+", %w+)%)', "%1, {})")
  text = text:gsub(
    '(flow[:.]call[^\n]-"%w+", %w+, {)([%w%s=_]*})',
    function(start, rest)
      return not rest:find "compensation"
          and not rest:find "irreversible"
          and start .. " irreversible = true," .. rest
        or nil
    end
  )
  shell.write(scenario .. "/app/fsm.lua", text)
end

local function join(c, name)
  c:join(name, "n1")
  cluster.eventually(
    name .. " is a member",
    function() return ask(c, "member", "list", "--json"):find('"' .. name .. '"') end
  )
end

local function send(c, client, scenario, step)
  if step.run then return ask(c, table.unpack(step.run)) end
  if step.join then return join(c, step.join) end
  if step.variant then return deploy_variant(client, scenario, step.variant) end
  if step.deploy then return ask(c, "deploy", scenario .. "/app", table.unpack(step.deploy)) end
  if step.import then return begin_import(client, step.import, step.writes) end
  if step.indexes then
    return (assert(client:status()).tables_indexes or {})[step.indexes] or 0
  end
  if step.query then return client:query(step.query, step.arguments) end
  local options = { key = step.key, user = step.user }
  local result, err = client:command(step[1], step[2], options)
  -- The changelog's step for an older scenario that starts an ended workflow again.
  if step[1] == "flows.retry" and err and err.message:find "flows.rerun starts" then
    return client:command("flows.rerun", step[2], options)
  end
  return result, err
end

---Sends the steps of the scenario in the folder `scenario` to n1, and checks their results.
function M.run_steps(c, client, scenario, steps)
  for _, step in ipairs(steps) do
    local request = json.encode(step[1] and { step[1], step[2] } or step)
    local function attempt()
      local result, err = send(c, client, scenario, step)
      if step.field and result then result = result[step.field] end
      local found = err and tostring(err) or json.encode { result }
      return (err and err.code) == step.rejects and (step.gives == nil or found == json.encode {
        step.gives,
      }),
        ("%s unexpectedly gives %s"):format(request, found)
    end
    if step.query or step.indexes or step.repeats then
      cluster.eventually("the scenario's work ends", attempt)
    else
      assert(attempt())
    end
  end
end

---Sets the clocks of a cluster that has the shim to the time at which the data was made.
function M.set_clocks_back(c)
  for _, name in ipairs(c.names) do
    shim.set(c, name, { clock_ms = M.MADE_AT_MS - os.time() * 1000 })
  end
end

---Corrects those clocks, and moves the cluster's time to the present.
function M.jump_to_present(c)
  for _, name in ipairs(c.names) do
    shim.set(c, name, {})
  end
  cluster.eventually(
    "the time has moved forward",
    function() return ask(c, "repair", "time", "--forward", "--yes"):find "has moved forward" end
  )
end

local function await_archive(path, index)
  cluster.eventually("the archive has entry " .. index, function()
    local code, text = shell.moonclave { "inspect", "log", path, "--from=" .. index, "--json" }
    return code == 0 and text ~= ""
  end)
end

---Runs `folder`/scenario on a new cluster of this level, and leaves `backup`, `archive` and two
---data folders beside it: `killed`, which has a journal and a WAL, and `data`, after a clean stop.
function M.record(folder, level)
  local scenario, archive = folder .. "/scenario", folder .. "/archive"
  local steps = dofile(scenario .. "/steps.lua")
  declare_calls(scenario)
  local c <close> = cluster.new {
    nodes = 1,
    app = scenario .. "/first.lua",
    flags = { "--initial-level=" .. level },
    wrap = shim.wrap,
  }
  local _ <close> = M.use_zones(c.folder .. "/zones")
  c.nodes.n1.data = folder .. "/data"
  M.set_clocks_back(c)
  local client <close> = connect(c:start())
  M.run_steps(c, client, scenario, steps.before_deploy)

  local follow = { "backup", "--follow", archive, "--addr", c:address "n1" }
  local archiver =
    cluster.process(cluster.program, follow, { log = c.folder .. "/archiver.log" })
  local function stop_archiver()
    cluster.signal(archiver, "sigterm")
    cluster.wait(archiver)
  end
  local _ <close> = setmetatable({}, { __close = stop_archiver })
  cluster.eventually(
    "the archive has a snapshot",
    function()
      return shell.run("ls %s/*.backup", shell.quote(archive)) == 0, shell.read(archiver.log)
    end
  )

  ask(c, "deploy", scenario .. "/app", "--yes", "--force") -- Its fill fails for one row on purpose.
  ask(c, "config", "set", "sessions_max=500")
  M.run_steps(c, client, scenario, steps.before_backup)
  ask(c, "backup", folder .. "/backup") -- This also takes the data folder's last snapshot.
  M.run_steps(c, client, scenario, steps.after_backup)
  await_archive(archive, assert(client:status()).applied_index)
  stop_archiver()
  c:kill "n1"
  shell.must("cd '%s' && cp -a data killed && rm -f killed/control.sock", folder)
  c:start("n1"):stop "n1"
end

---Starts a node from `folder`/`source`, one of the results of M.record, and finishes the open work
---of the scenario. With `upgrades`, it first raises the level and deploys the current modules.
---With `rolls_back` too, it then goes back to the release's modules.
function M.continue(folder, source, upgrades, rolls_back)
  local scenario, path = folder .. "/scenario", folder .. "/" .. source
  local steps = dofile(scenario .. "/steps.lua")
  declare_calls(scenario)
  local c <close> = cluster.new { nodes = 1, wrap = shim.wrap }
  M.set_clocks_back(c)
  local _ <close> = M.use_zones(c.folder .. "/zones")
  if source == "data" or source == "killed" then
    c.app = false
    shell.must("cp -a '%s' '%s'", path, c.nodes.n1.data)
  end
  c:start()
  if source == "backup" then ask(c, "restore", path, "--yes", "--release") end
  if source == "archive" then ask(c, "restore", path, "--to=latest", "--yes", "--release") end
  local client <close> = connect(c)
  M.run_steps(c, client, scenario, steps.before_upgrade or {})
  if upgrades then
    repeat
      local raised = assert(client:admin("finalize", moonclave.object()))
    until raised.level == raised.previous_level
    -- The additional file makes this a new app, even if no module has changed.
    local app = c.folder .. "/app"
    shell.must("cp -r '%s/scenario/app' '%s' && echo >'%s/new.lua'", folder, app, app)
    assert(json.decode(ask(c, "deploy", app, "--yes", "--json")).deployed)
    -- The current modules list the failed work that those of the release have left.
    assert(assert(client:query("$failures", { kind = "jobs" })).count == 1)
  end
  if rolls_back then ask(c, "rollback", "--yes") end
  M.run_steps(c, client, scenario, steps.after_upgrade)
  M.jump_to_present(c)
  M.run_steps(c, client, scenario, steps.after_jump)
end

return M
