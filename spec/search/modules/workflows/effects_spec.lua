-- Short runs of `scripts/verify/workflows/run`, which describes the checks.
local depth = require "support.depth"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local SEARCH = "scripts/verify/workflows/run "

local folder <close> = shell.folder()
local it_with_1_1 = releases.pin_modules("1.1.0", folder.path) and it or pending

describe("random workflows with children, branches, cancels and retries", function()
  it("finish, refund or list each effect, and are not listed without a reason", function()
    local report = shell.must(SEARCH .. "seeds=%d", depth(100, 10000))
    assert.matches("\neffects: finished %d+, .*listed %d+, .*refunded %d+", report)
    assert.matches("bulk dismissal %d+, .*recovery %d+, .*restore %d+", report)
    assert.matches("\nordinary workflows: listed 0, played [1-9]", report)
  end)

  it("pass the seeds that have found gaps in races, restores and dismissals", function()
    for _, seed in ipairs { 49, 65, 72, 100, 111, 132 } do
      assert.matches("\npassed", shell.must(SEARCH .. "seed=%d", seed))
    end
  end)

  it_with_1_1(
    "lose nothing if they have begun with the module of 1.1.0",
    function()
      assert.matches("\npassed", shell.must(SEARCH .. "from=1.1.0 seeds=%d", depth(40, 3000)))
    end
  )

  it_with_1_1("show each such gap with the module of 1.2.0", function()
    for seed, problem in pairs {
      [65] = "timeout during the hold",
      [72] = "effect lost",
      [111] = "cancelled by a bulk dismissal",
    } do
      assert.matches(problem, (select(2, shell.run(SEARCH .. "release=1.2.0 seed=%d", seed))))
    end
  end)

  it_with_1_1("lose effects with the module of 1.1.0, which the search reports", function()
    local code, report = shell.run(SEARCH .. "release=1.1.0 seeds=30")
    assert.equal(1, code)
    assert.matches("effect lost", report)
  end)
end)
