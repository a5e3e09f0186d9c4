-- Many or large calls in the replay of recent queries (lua/moonclave/cli/deploy/calls/queries.lua).
local queries = require "moonclave.cli.deploy.calls.queries"

-- Tries each name `count` times on two machines whose queries are `run`.
local function try(names, count, run)
  local machine, calls = { query = run, apply = function() end, limit = function() end }, {}
  function machine.names() return { queries = names } end
  function machine.sql() end
  for _, name in ipairs(names) do
    for i = 1, count do
      calls[#calls + 1] = { name = name, arguments = i }
    end
  end
  local job = {
    old = machine,
    new = machine,
    cache = require("moonclave.cli.rows.cache").new(),
    rows = {},
  }
  job.mask = require "moonclave.cli.deploy.report.mask".OFF
  return queries.try({ calls = calls, lacking = {} }, job, {})
end

describe("the replay of recent queries", function()
  it("keeps no result once it is compared", function()
    local results = setmetatable({}, { __mode = "k" })
    local summary, try_again = try({ "all" }, 3, function()
      local result = { "large" }
      results[result] = true
      return "ok", result
    end)
    collectgarbage()
    assert.is_function(try_again) -- It has the calls.
    assert.same({ 3, {} }, { summary.compared, results })
  end)

  it("reports many queries that it had no time for in one line", function()
    local function lines(names)
      return queries.skipped_lines(try(names, 2, function() return "timeout" end).skipped)
    end
    assert.same({ "2 calls of a: out of time" }, lines { "a" })
    assert.same({ "8 calls of 4 queries: out of time" }, lines { "a", "b", "c", "d" })
  end)
end)
