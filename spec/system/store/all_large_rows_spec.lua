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
  "system/cli/import",
  "system/cli/lost_data",
  "system/cluster/apps/fills",
  "system/cluster/apps/index_builds",
  "system/cluster/apps/index_reads",
  "system/cluster/apps/row_tools",
  "system/cluster/apps/rows",
  "system/cluster/apps/selects",
  "system/cluster/storage/differing_rows",
  "system/cluster/storage/flips",
  "system/cluster/storage/lost_writes",
  "system/cluster/storage/purge",
  "system/cluster/storage/row_reads",
  "system/cluster/storage/salvage_feeds",
  "system/cluster/storage/salvage_ranges",
  "system/cluster/storage/salvage",
  "system/cluster/storage/tables",
  "system/cluster/storage/text_search",
  "system/store/accents",
  "system/store/collated_joins",
  "system/store/index_file",
  "system/store/lookups",
  "system/store/read_records",
  "system/store/renames",
  "system/store/select_cache",
  "system/store/sql_file",
  "system/store/sql_writes",
  "system/store/statistics",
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
    local code, output = tree:busted "--tags=layout spec/system/store/sql_writes_spec.lua"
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
