-- The real memory that a command needs for a long loop over the state.
local APP = [[
local fsm = { commands = {} }
function fsm.init() return { list = {}, map = {} } end
function fsm.commands.fill(state, command)
  for i = command[1], command[2] do
    state.list[i], state.map["k" .. i] = { n = i, name = "r" .. i }, { n = i }
  end
end
function fsm.commands.run(state, text) return assert(load("local state = ... " .. text))(state) end
return fsm]]

describe("the memory of the process", function()
  -- By default, AddressSanitizer keeps freed blocks, and adds large margins and a stack trace to
  -- each block.
  local LEAN =
    'ASAN_OPTIONS="$ASAN_OPTIONS:quarantine_size_mb=0:max_redzone=16:malloc_context_size=0"'
  local PROGRAM = [[
    local machine = require("support.units.fsm").machine(%q)
    local function peak() return 1024 * io.open "/proc/self/status":read "a":match "VmHWM:%%s*(%%d+)" end
    for i = 1, 100000, 500 do machine:apply({}, "fill", { i, i + 499 }) end
    for _, text in ipairs { %q, %q } do
      local before = peak()
      assert(machine:apply({}, "run", text) == "ok")
      print((peak() - before) // 100000)
    end]]

  -- Runs two commands, and returns by how many bytes per record each raises the peak memory of the
  -- process. There are 100,000 records.
  local function growth(first, second)
    local path = os.tmpname()
    finally(function() os.remove(path) end)
    assert(io.open(path, "w")):write(PROGRAM:format(APP, first, second)):close()
    local pipe <close> = io.popen(LEAN .. " lua5.4 " .. path)
    return pipe:read("n", "n")
  end
  local function walk(body) return "for _, r in pairs(state.map) do " .. body .. " end" end

  it("does not grow for a record that is read, and grows little for a changed one", function()
    local read, changed = growth(walk "local _ = r.n", walk "r.n = 0")
    assert.is_true(read < 50, read)
    assert.is_true(changed < 250, changed)
  end)

  it("does not grow by an undo record for each number that is appended", function()
    local _, appended = growth("state.new = {}", "for i = 1, 100000 do state.new[i] = i end")
    assert.is_true(appended < 60, appended)
  end)
end)
