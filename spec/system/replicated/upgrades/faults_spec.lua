-- Programs with changes that could break an upgrade (support/compatibility/upgrades/patches.lua).
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave_client.json"
local loads = require "support.compatibility.upgrades.load"
local programs = require "support.compatibility.upgrades.programs"
local services = require "support.compatibility.upgrades.service"

local OLD = cluster.program
local DIFFERS = "the replay gives a different state"

-- Builds the patched program for the specs of the enclosing `describe`.
local tree
local function with_patches(names)
  lazy_setup(function() tree = programs.patched(names) end)
  lazy_teardown(function() tree:remove() end)
end

-- Runs `body` while an archiver follows the cluster, and returns the archive's path.
local function archived(service, body)
  local c = service.cluster
  local path, log = c.folder .. "/archive", c.folder .. "/archiver.log"
  local archiver =
    cluster.process(OLD, service:arguments("backup", "--follow", path), { log = log })
  local function catch_up()
    local index = service:status("n1").commit_index
    cluster.eventually("the archive is complete", function()
      local metrics = c:http("n1", "GET", "/metrics").body
      return tonumber(metrics:match "\nmoonclave_archive_index (%d+)") >= index,
        cluster.read_file(log)
    end)
  end
  local ok, problem = xpcall(function()
    catch_up()
    body(service)
    catch_up()
  end, debug.traceback)
  cluster.signal(archiver, "sigterm")
  cluster.wait(archiver)
  assert(ok, problem)
  return path
end

-- Returns the set of the kinds of problems for which the patched program fails `upgrade check`.
local function problems_of_check(service)
  local text = expect.exit(1, service:run(tree.program, "upgrade", "check", "--json"))
  local kinds = {}
  for _, problem in ipairs(json.decode(text).problems) do
    kinds[problem.kind] = true
  end
  return kinds
end

-- The failure must match `pattern`, so that it is known to come from the patch.
local function it_fails_the_test_suite(pattern)
  it("fails the test suite", function()
    tree:make "build/lua/moonclave/fsmcore.so build/spec/native/machine.so"
    local text = expect.exit(1, tree:busted "spec/rules/behaviour --filter=matches")
    assert.matches(pattern, text)
  end)
end

-- `write` sends commands to which the patched program gives another outcome.
local function it_cannot_change_the_past(write)
  cluster.it("is stopped by upgrade check, by a restore and by a node's replay", function()
    -- By default, four seconds of applying lead to a snapshot, which would leave nothing to replay.
    local flags = { "--snapshot-log-bytes=4GiB" }
    local service <close> = services.new(OLD, { nodes = 1, flags = flags })
    local c = service.cluster:start()
    local archive = archived(service, function()
      write(service)
      service:call("command/change", { kind = "write", key = "k", value = "last" })
      cluster.eventually(
        "the timer has run",
        function() return service:call("query/state").counts.timers == 1 end
      )
    end)
    local function data()
      local workflows = service:call "query/flows.counts"
      return { service:call "query/state", service:call "query/rows", workflows }
    end
    local before = data()

    service:must(OLD, "upgrade", "check")
    assert.is_true(problems_of_check(service).replay)

    service:must_fail(DIFFERS, tree.program, "restore", archive, "--to=latest", "--yes")
    assert.same(before, data())

    for _, stop in ipairs { c.kill, c.stop } do
      stop(c, "n1")
      assert.matches(DIFFERS, service:failed_start("n1", tree.program))
      c:start()
      assert.same(before, data())
    end
    assert.not_matches("set aside", c:log "n1")

    expect.exit(0, service:run(OLD, "restore", archive, "--to=latest", "--yes"))
    assert.same(before, data())
  end)
end

describe("a program that charges 20 more steps for a JSON call #deep", function()
  with_patches { "json_steps" }

  it_fails_the_test_suite "json%.encode"

  it_cannot_change_the_past(function(service)
    local fits, exceeds = 0, 1 << 17
    while exceeds - fits > exceeds // 50 do
      local calls = (fits + exceeds) // 2
      if service:request("command/encode", { calls = calls }).status == 200 then
        fits = calls
      else
        exceeds = calls
      end
    end
  end)

  cluster.it("agrees with this program about 600 timers that are due at once", function()
    local service <close> = services.new(OLD, {})
    service.programs.n2 = tree.program
    service.cluster:start()
    for round, leader in ipairs { "n1", "n2" } do
      service:lead(leader)
      service:call("command/set_timers", { count = 600, calls = 200 })
      local fired = cluster.eventually("all timers have run", function()
        local indexes = service:call("query/state").fired
        return #indexes == 600 * round and indexes
      end)
      assert.not_equal(fired[#fired - 599], fired[#fired], "one entry has run all timers")
      service:check_agreement()
    end
    service:must(tree.program, "upgrade", "check")
    service:restart("n1", tree.program)
    service:restart("n2", OLD)
    service:check_agreement()
  end)
end)

describe("a program that rewords an error which the app stores #deep", function()
  with_patches { "error_text" }

  it_fails_the_test_suite "is valid only"

  it_cannot_change_the_past(function(service) service:call "command/catch" end)
end)

describe("a program without a function that a deployed module calls #deep", function()
  with_patches { "removed_function" }

  it_fails_the_test_suite "probe run return moonclave%._stoppable"

  it_cannot_change_the_past(
    function(service)
      service:call(
        "command/flows.start",
        { id = "w", name = "order", input = { waits = true } }
      )
    end
  )

  cluster.it("fails upgrade check even if no command in the log has called it", function()
    local service <close> = services.new(OLD, { nodes = 1 })
    service.cluster:start()
    assert.same({ missing = true }, problems_of_check(service))
  end)
end)

describe("a program with a new FORWARD field and replicated setting #deep #plain", function()
  with_patches { "next_level", "forward_field", "new_setting" }

  cluster.it(
    "works beside this program, and accepts the setting only after finalize",
    function()
      local service <close> = services.new(OLD, {})
      local new = tree.program
      service.cluster:start()
      loads.during(service, function(load)
        service:restart("n1", new)
        service:restart("n2", new)
        for leader, follower in pairs { n1 = "n3", n3 = "n1" } do
          service:lead(leader)
          service:call("command/catch", nil, follower)
          load:progress()
        end
        cluster.eventually("the leader names the old node", function()
          service:lead "n1"
          local code, text = service:run(new, "config", "set", "novelties_max=7")
          assert.not_equal(0, code)
          return text:find "novelties_max needs level.*upgrade n3", text
        end)

        service:snapshot "n1"
        service:restart("n1", OLD)
        load:progress()

        service:restart("n1", new)
        service:restart("n3", new)
        service:must_fail("upgrade finalize", new, "config", "set", "novelties_max=7")
        service:must(new, "upgrade", "finalize", "--yes")
        service:must(new, "config", "set", "novelties_max=7")
        load:progress()
      end)
    end
  )
end)
