-- `require` in the REPL, and libraries that receive tables of the state.
local cluster = require "support.cluster"
local shell = require "support.shell"

-- Reads tables as inspect.lua does, without metamethods.
local DUMP = [[
local function dump(value)
  if type(value) ~= "table" then return tostring(value) end
  local parts = { getmetatable(value) and "<metatable>" }
  for key, inner in next, value do parts[#parts + 1] = key .. "=" .. dump(inner) end
  table.sort(parts)
  return "{" .. table.concat(parts, ",") .. "}"
end
return dump]]
local ROCK = [[
return setmetatable({ dump = require "dump" }, { __call = function(m, t) return m.dump(t) end })]]
local FSM = [[
return { commands = { set = function(state, args) state.t = args end } }]]

describe("a rock in the REPL", function()
  cluster.it("is found in lua_modules, and gets current copies of the state", function()
    local folder <close> = shell.folder()
    local rocks = folder.path .. "/lua_modules/share/lua/5.4"
    shell.must("mkdir -p '%s/rock'", rocks)
    shell.write(rocks .. "/dump.lua", DUMP)
    shell.write(rocks .. "/rock/init.lua", ROCK)
    shell.write(folder.path .. "/fsm.lua", FSM)
    local c <close> = cluster.new { nodes = 1, app = folder.path }
    c:start()
    c:leader()
    local input = [[
      local rock = require "rock"
      set{ a = { 7 } } print(rock(state), rock.dump { state.t.a })
      set{ b = false } print(rock(state), require "dump"(state.t), rock == require "rock")]]
    local _, text = shell.run(
      "cd '%s' && '%s' repl %s -e %s",
      folder.path,
      shell.program,
      c:address "n1",
      shell.quote(input)
    )
    assert.matches("{t={a={1=7}}}\t{1={1=7}}\n{t={b=false}}\t{b=false}\ttrue", text, 1, true)
  end)
end)
