-- Backups of release 0.6.0 stay restorable with `restore --app`, although their apps do not run.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local moonclave = require "moonclave"
local nodes = require "support.kept.nodes"
local programs = require "support.upgrades.programs"
local readers = require "moonclave.cli.backups.reader"
local releases = require "support.releases"
local shell = require "support.shell"

local CONVERTED = "spec/support/converted"
local APP = CONVERTED .. "/app"

-- The names under which the backup's workflows, jobs, timers and leases report their end.
local OPEN_WORK = {
  "Agent",
  "Cancelled",
  "Cancelled compensated",
  "Faulty",
  "Fragile",
  "Late mail",
  "Late timer",
  "Orphan",
  "Parent",
  "Parent/1-0fc29072.1",
  "Parent/1-0fc29072.2",
  "Parent/1-0fc29072.3",
  "Postponed",
  "Refused",
  "Refused compensation",
  "Refused timer",
  "Report",
  "Retried timer",
  "Retrying",
  "Signalled",
  "Signalled/6-e9a4fd89",
  "Stocked",
  "Unlocked step",
  "Unlocked timer",
  "Waiting",
}

-- Returns a temporary folder that has the file `backup`, or another part of the kept data.
local function unpack_backup(part)
  local folder = shell.folder()
  local path = releases.FOLDER .. "/0.6.0/data.tar.xz"
  shell.must("tar -xf %s -C '%s' %s", path, folder.path, part or "backup")
  return folder
end

local function connect(c)
  return assert(moonclave.connect { addresses = { c:address "n1" }, timeout = 60 })
end

-- Runs `moonclave restore`. Returns the exit code, and all output.
local function restore(c, ...)
  return cluster.moonclave("restore", "--yes", "--addr=" .. c:address "n1", ...)
end

describe("the kept backup of release 0.6.0", function()
  cluster.it(
    "is restored with --app, and its workflows, jobs and timers finish once each",
    function()
      local kept <close> = unpack_backup()
      local _ <close> = nodes.use_zones(kept.path .. "/zones")
      local c <close> = cluster.started { nodes = 3 }

      -- A deploy with --keep-data had left this timer without its command.
      local code, output = restore(c, kept.path .. "/backup", "--app", APP)
      assert.equal(1, code)
      assert.matches(
        "nothing has changed: 1 pending timer of wake cannot run[^;]*; %-%-force",
        output
      )
      code, output = restore(c, kept.path .. "/backup", "--app", APP, "--force")
      assert(code == 0, output)
      -- The app that the new cluster ran before has no workflows, so it is no reason to warn.
      assert.not_matches("new idempotency keys", output)
      assert.matches("keys: +flows: a repeated call keeps its idempotency key", output)

      local client <close> = connect(c)
      code, output = cluster.moonclave("rollback", "--yes", "--addr=" .. c:address "n1")
      assert.equal(1, code)
      assert.matches("no previous", output)
      assert.equal(1, client:command("add", { amount = 1 }, { key = "Once" }))
      local _, err = client:command("add", { amount = 2 }, { key = "Once" })
      assert.equal("idempotency_conflict", err.code)

      nodes.run_steps(c, client, CONVERTED, dofile(CONVERTED .. "/steps.lua"))
      local times, once = assert(client:query "times"), {}
      times.Repeated, times.Scheduled = nil, nil -- These run every day.
      for _, name in ipairs(OPEN_WORK) do
        once[name] = 1
      end
      assert.same(once, times)
    end
  )

  cluster.it("is rejected without --app, and the cluster stays as it is", function()
    local kept <close> = unpack_backup()
    local c <close> = cluster.started { nodes = 1 }
    local code, output = restore(c, kept.path .. "/backup")
    assert.equal(1, code)
    assert.matches("is a backup of release 0.6.0.*%-%-app DIR", output)

    -- The tool of 0.6.0 would send it as it is.
    local reader <close> = readers.new(true)
    local client <close> = connect(c)
    local bytes = assert(reader:feed(shell.read(kept.path .. "/backup")))
    local origin, offset = reader:origin(true), 0
    local err
    local id = assert(client:admin("restore", { "begin", 1, origin.cluster, origin.meta })).id
    repeat
      local piece = bytes:sub(offset + 1, offset + 65536)
      err, offset =
        select(2, client:admin("restore", { "chunk", id, offset, piece })), offset + #piece
    until err or offset == #bytes
    assert.matches("nothing has changed: it has level 4.*%-%-app DIR", err.message)
    assert.equal(200, c:http("n1", "PUT", "/kv/a", "1").status)
  end)

  it(
    "is not restored with an app whose version differs from that in the backup's source",
    function()
      local kept <close> = unpack_backup()
      local _ <close> = nodes.use_zones(kept.path .. "/zones")
      shell.must(
        "cp -r %s '%s' && sed -i 's/version = 2/version = 3/' '%s/app/fsm.lua'",
        APP,
        kept.path,
        kept.path
      )
      local app, new = "--app=" .. kept.path .. "/app", kept.path .. "/new"
      local code, _, errors =
        shell.moonclave { "restore", kept.path .. "/backup", app, "--output", new, "--yes" }
      assert.equal(1, code)
      assert.matches("has version 3, but the backup's fsm.lua seems to have version 2", errors)
      assert.is_nil(io.open(new))
    end
  )

  it("has an archive whose moments need the old release, as the error says", function()
    local kept <close> = unpack_backup "archive"
    local archive, output = kept.path .. "/archive", "--output=" .. kept.path .. "/new"
    local code, _, errors =
      shell.moonclave { "restore", archive, "--to=latest", "--app", APP, output }
    assert.equal(1, code)
    assert.matches(
      "--to MOMENT --output FILE` with the release that has written the archive",
      errors,
      1,
      true
    )
  end)

  it("can be exported once --output has written it with the converted app", function()
    local kept <close> = unpack_backup()
    local _ <close> = nodes.use_zones(kept.path .. "/zones")
    local old, new = kept.path .. "/backup", kept.path .. "/new"
    local code, _, errors = shell.moonclave { "export", "-", "--backup", old }
    assert.equal(1, code)
    assert.matches("restore FILE --app DIR --output NEW_FILE", errors, 1, true)
    code, _, errors =
      shell.moonclave { "restore", old, "--app", APP, "--output", new, "--force" }
    assert.equal(2, code)
    assert.matches("takes the backup's data to be of version 2; add --yes", errors, 1, true)
    nodes.must("restore", old, "--app", APP, "--output", new, "--force", "--yes")
    assert.matches('"text":"second"', nodes.must("export", "-", "--backup", new))
  end)
end)

-- This app must run on release 0.6.0, so it never changes.
local PAYMENTS_OF_0_6 = {
  ["fsm.lua"] = [[
local fsm = require "moonclave.app" { version = 3 }
function fsm.init() return { paid = 0 } end
function fsm.commands.pay(state, args)
  state.paid = state.paid + args.amount
  return state.paid
end
function fsm.queries.paid(state) return state.paid end
return fsm
]],
  ["api.lua"] = [[
local cluster = require "moonclave.cluster"
local api = { routes = {} }
api.routes["POST /pay"] = function(request)
  assert(cluster.command("pay", { amount = 1 }))
  return 200, { paid = assert(cluster.command("pay", request:json())) }
end
return api
]],
}

-- The same app, for the present interfaces.
local PAYMENTS = {
  ["fsm.lua"] = PAYMENTS_OF_0_6["fsm.lua"]:gsub("moonclave%.app", "moonclave.fsm"),
  ["api.lua"] = PAYMENTS_OF_0_6["api.lua"]:gsub(
    "assert(%b())",
    function(call) return call:sub(2, -2) end
  ),
}

describe("a route's idempotency key from a real node of release 0.6.0", function()
  local commit = releases.list()[1].commit
  local title = "gives its result or a conflict after the restore, and never runs again #extra"
  if not programs.has_commit(commit) then return pending(title) end

  cluster.it(title, function()
    local folder <close> = shell.folder()
    shell.write_files(folder.path .. "/old", PAYMENTS_OF_0_6)
    shell.write_files(folder.path .. "/new", PAYMENTS)
    local function pay(c, amount)
      local options = { headers = { ["Idempotency-Key"] = "k1" } }
      return c:http("n1", "POST", "/pay", json.encode { amount = amount }, options)
    end
    local program, backup = programs.of_commit(commit), folder.path .. "/backup"
    local old <close> = cluster.started {
      nodes = 1,
      app = folder.path .. "/old",
      wrap = function(_, _, _, arguments) return program, arguments end,
    }
    assert.equal('{"paid":11}', pay(old, 10).body)
    assert.equal(
      0,
      (cluster.execute(program, { "backup", backup, "--addr", old:address "n1" }))
    )

    local code, output = restore(old, backup, "--app", folder.path .. "/new")
    assert.equal(1, code)
    assert.matches("the cluster runs level 4.* start a new cluster with this release", output)

    local new <close> = cluster.started { nodes = 1 }
    code, output = restore(new, backup, "--app", folder.path .. "/new")
    assert(code == 0, output)
    cluster.eventually("the route is served", function() return pay(new, 10).status == 200 end)
    assert.equal('{"paid":11}', pay(new, 10).body)
    assert.equal(409, pay(new, 20).status)
    assert.equal("11", new:http("n1", "GET", "/v1/query/paid").body)
  end)
end)
