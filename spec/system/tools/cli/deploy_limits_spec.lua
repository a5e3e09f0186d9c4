-- The dry run limits its work on commands and timers that read many rows, and says what it skipped.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local APP = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { columns = { id = "integer" }, key = { "id" } } } }
function fsm.commands.bulk(state, from, ctx)
  state.is_unfinished = true
  for id = from, from + 19 do ctx.sql.get("t", { id = id }) end
  state.is_unfinished = nil
end
function fsm.commands.small(state, _, ctx)
  assert(not state.is_unfinished)
  for i = 1, 2 do ctx.after(3600000, "bulk", 1000 * i) end
end
%s
return fsm]]
-- The tests set the limits, so that they do not depend on the speed of the machine.
local DRY_RUN = [[
local limits = require "moonclave.cli.deploy.calls.sample"
limits.TOTAL_S, limits.CALL_S, limits.FETCHES_MIN = math.huge, math.huge, 0
limits.%s
local deploy = require "moonclave.cli.command.deploy"
local options = { %q, addr = %q, dry_run = true, timeout = 60 }
deploy.check(options)
deploy.run(options, require("moonclave.cli.shell.terminal").connect(options))]]

describe("the dry run of a deploy", function()
  local c

  local function check(exit_code, limit, change, parts)
    cluster.write_file(c.app, APP:format(change))
    local script = DRY_RUN:format(limit, c.app, c:address "n1")
    local text = expect.exit(exit_code, cluster.moonclave("repl", c:address "n1", "-e", script))
    for _, part in ipairs(parts) do
      assert.matches(part, text, 1, true)
    end
  end

  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, APP:format "-- the first version")
      c:start()
      local calls = "for i = 1, 3 do command.bulk(100 * i) end command.small {}"
      expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", calls))
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it(
    "does not repeat a command that reads many rows, but tries the others",
    function()
      check(1, "LOOKUPS_MAX = 10", "function fsm.commands.small() error 'bug' end", {
        "tried     2 of the log's last 4 commands: 1 succeeded, 1 failed\n",
        "skipped   2 calls of bulk: reads many rows",
        "skipped   1 timer of bulk: reads many rows",
        "small fails with the new version",
      })
    end
  )

  cluster.it(
    "abandons a call that reads for too long, and undoes its writes",
    function()
      check(0, "CALL_S = -1", "", {
        "1 of the log's last 4 commands: 1 succeeded\nskipped   3 calls of bulk: out of time\n",
        "2 pending; 0 tried\nskipped   2 timers of bulk: out of time\n",
        "rollback  possible",
      })
    end
  )

  cluster.it(
    "only reports a broken command whose running version is too slow to try",
    function()
      check(0, "CALL_S = -1", "function fsm.commands.bulk() error 'bug' end", {
        "! bulk  3 of 3: fsm.lua:12: bug\n            the running version was too slow",
        "2 pending; 2 tried\n          ! bulk  2 of 2",
      })
    end
  )

  cluster.it("does not count a rejection that the running version may share", function()
    local rejects = "function fsm.commands.bulk(_, from) "
      .. "if from < 1000 then error { code = 'no', message = 'no' } end end"
    check(
      0,
      "CALL_S = -1",
      rejects,
      { "1 succeeded, 3 rejected\nrejected  3 calls of bulk: no\n" }
    )
  end)

  cluster.it(
    "tries the first call of each command, however slowly the cluster reads",
    function()
      check(0, "FETCHES_MIN, limits.TOTAL_S, limits.CALL_S = 50, -1, -1", "", {
        "2 of the log's last 4 commands: 2 succeeded\nskipped   2 calls of bulk: out of time\n",
      })
    end
  )

  cluster.it(
    "does not claim that commands work if it has tried none",
    function()
      check(0, "TOTAL_S = -1", "", {
        "0 of the log's last 4 commands: 0 succeeded\n",
        "1 call of small: out of",
        "here: bulk, small\n",
      })
    end
  )
end)

describe("a node's warnings about its app", function()
  cluster.it("name an app that is too large, but not a deploy from elsewhere #extra", function()
    local app <close> = shell.folder()
    local large, small = app.path .. "/large.lua", app.path .. "/small.lua"
    shell.write(large, "return { commands = {} }" .. (" "):rep(20000))
    shell.write(small, "return { commands = {} }")
    local c <close> =
      cluster.started { nodes = 1, app = large, flags = { "--entry-bytes-max=10000" } }
    cluster.eventually(
      "a warning",
      function() return c:log "n1":find "too large for a deploy" end
    )
    assert.equal(0, (cluster.moonclave("deploy", small, "--yes", "--addr", c:address "n1")))
    local _, text = cluster.moonclave("deploy", large, "--yes", "--addr", c:address "n1")
    assert.matches("its largest parts are fsm.lua", text)
    assert.not_matches("is not the cluster's", c:log "n1")
  end)
end)
