-- Runs the specs of SQL tables with a program that gives every table the layout of large_rows. The
-- tag #layout marks a test of one of the other layouts.
local programs = require "support.compatibility.upgrades.programs"

local FILES = {
  "search/script/large_deletes",
  "search/script/rows_model",
  "search/sim/cached",
  "search/sim/copies",
  "search/sim/reads",
  "search/sim/selects",
  "search/sim/tables",
  "system/tools/cli/import",
  "system/tools/cli/lost_data",
  "system/node/apps/fills",
  "system/node/apps/index_builds",
  "system/node/apps/index_reads",
  "system/node/apps/row_tools",
  "system/node/apps/rows",
  "system/node/apps/selects",
  "system/node/storage/differing_rows",
  "system/node/storage/flips",
  "system/node/storage/lost_writes",
  "system/node/storage/purge",
  "system/node/storage/row_reads",
  "system/node/storage/salvage_feeds",
  "system/node/storage/salvage_ranges",
  "system/node/storage/salvage",
  "system/node/storage/tables",
  "system/node/storage/text_search",
  "system/node/store/accents",
  "system/node/store/collated_joins",
  "system/node/store/index_file",
  "system/node/store/lookups",
  "system/node/store/read_records",
  "system/node/store/renames",
  "system/node/store/select_cache",
  "system/node/store/sql_file",
  "system/node/store/sql_writes",
  "system/node/store/statistics",
  "unit/tools/cli/scans",
  "unit/tools/kit/dormant",
  "unit/tools/kit/index_builds",
  "unit/tools/kit/set_null",
  "unit/tools/kit/text_search",
}

describe("a program that stores all tables with large_rows #deep #plain", function()
  local tree
  lazy_setup(function()
    tree = programs.patched { "large_rows" }
    tree:make "all natives"
  end)
  lazy_teardown(function() tree:remove() end)

  it("fails a test that expects another layout", function()
    local code, output = tree:busted "--tags=layout spec/system/node/store/sql_writes_spec.lua"
    assert.not_equal(0, code, output)
  end)

  for _, name in ipairs(FILES) do
    it("passes " .. name, function()
      local code, output =
        tree:busted(("--exclude-tags=deep,layout spec/%s_spec.lua"):format(name))
      assert.equal(0, code, output)
    end)
  end
end)
