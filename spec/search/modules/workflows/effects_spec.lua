-- Short runs of `scripts/verify/workflows/run`, which describes the checks.
local depth = require "support.depth"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local SEARCH = "scripts/verify/workflows/run "

local folder <close> = shell.folder()
local it_with_1_1 = releases.pin_modules("1.1.0", folder.path) and it or pending

describe("random workflows with children, branches, cancels and retries", function()
  it("finish, refund or list each effect, and are not listed without a reason", function()
    local report = shell.must(SEARCH .. "seeds=%d", depth(150, 10000))
    assert.matches("\neffects: finished %d+, .*listed %d+, .*refunded %d+", report)
    assert.matches("\nordinary workflows: listed 0, played [1-9]", report)
  end)

  it("pass the seeds that have found gaps in the listing and in retries", function()
    for _, seed in ipairs { 407, 925, 943, 1036, 6469 } do
      assert.matches("\npassed", shell.must(SEARCH .. "seed=%d", seed))
    end
  end)

  it_with_1_1(
    "lose nothing if they have begun with the module of 1.1.0",
    function()
      assert.matches("\npassed", shell.must(SEARCH .. "from=1.1.0 seeds=%d", depth(40, 3000)))
    end
  )

  it_with_1_1("lose effects with the module of 1.1.0, which the search reports", function()
    local code, report = shell.run(SEARCH .. "release=1.1.0 seeds=30")
    assert.equal(1, code)
    assert.matches("effect lost", report)
  end)
end)
