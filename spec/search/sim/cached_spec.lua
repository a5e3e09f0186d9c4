-- Libraries in fsm.reset_after_each_call, in simulated clusters.
local depth = require "support.depth"
local search = require "search.sim.search"
local shell = require "support.shell"
local sim = require "moonclave.sim"

describe("a library that writes to itself", function()
  it(
    "takes the same steps on nodes that restart, install snapshots or serve queries",
    function()
      local found = search.seeds {
        first = 1,
        last = depth(1, 2),
        app = "spec/search/sim/cached",
      }
      assert.same({}, found.violations)
      for _, name in ipairs { "crashes", "snapshots_installed", "queries_ok" } do
        assert.is_true(found.sums["coverage." .. name] > 0, name)
      end
    end
  )

  it(
    "is reset after a fill and a rollback, and is read-only in a version without it",
    function()
      local function version(number, column, names)
        return {
          ["ids.lua"] = "local n = 0 return function() n = n + 1 return n end",
          ["fsm.lua"] = ([[
          local id = require "ids"
          local function convert(state) state.id = id() return state end
          return {
            version = %d, migrate = convert, rollback = { [2] = convert },
            sql = { tables = { t = { key = { "k" }, columns = { k = "integer", %s } } } },
            reset_after_each_call = { %s },
            init = function(_, ctx) ctx.sql.put("t", { k = 1 }) return {} end,
            commands = { id = function() return id() end },
          }]]):format(number, column, names),
        }
      end
      local folder <close> = shell.folder()
      for name, text in pairs(version(1, "", "")) do
        shell.write(folder.path .. "/" .. name, text)
      end
      local c <close> = sim.cluster { app = folder.path }
      local column = "n = { type = 'integer?', fill = function() return id() end }"
      assert(c:deploy(version(2, column, "'ids'")))
      c:run(2)
      assert.equal(1, c:command "id")
      assert.same({ { n = 1 } }, c:sql "SELECT n FROM t")
      assert(c:deploy(version(1, "", ""), { keep_data = true }))
      assert.equal(1, c:state(c:leader()).id)
      assert.matches("outside the state", select(2, c:command "id").message)
    end
  )
end)
