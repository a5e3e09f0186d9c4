-- Replays the terminal session of the guide "Repair data by hand". The inputs come from the page,
-- and the screen must show what the page shows.
local cluster = require "support.cluster"
local expect = require "support.expect"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local columns = { id = "integer", ref = "string", cents = "integer?" }
fsm.sql = { tables = { orders = { key = { "id" }, columns = columns, indexes = %s } } }
function fsm.commands.fill(_, _, ctx)
  for id = 1, 1099 do ctx.sql.put("orders", { id = id, ref = "A-" .. id, cents = 1200 }) end
  ctx.sql.put("orders", { id = 1100, ref = "A-7" })
  ctx.after(1, "bill", { id = 1100 })
end
function fsm.commands.bill(state, args, ctx)
  state.billed = assert(ctx.sql.get("orders", { id = args.id }).cents, "the order has no price")
end
return fsm]]

local PROMPT = "n%d leader t%d+ #%d+> ?"

-- Masks the parts that vary between runs: the leader, ports, terms, indexes, times, and the spaces
-- and line breaks that depend on them.
local function alike(text)
  return (
    text
      :gsub(PROMPT, "> ")
      :gsub("%-%- [%d.]+ [mu]?s", "")
      :gsub("127%.0%.0%.1:%d+ +voter +%l+ +true[ %d]+", "MEMBER")
      :gsub("index %d+", "index N")
      :gsub("%s+", " ")
      :gsub("[%d-]+T[%d:]+Z", "TIME")
  )
end

-- Returns the text that follows each prompt of the session: an input and its output.
local function steps()
  local session =
    shell.read "src/guide/howto/repair-data.md":match("```text\n(" .. PROMPT .. ".-)```")
  return session:gsub(PROMPT, "\0"):gmatch "\0([^\0]+)"
end

describe("the guide's session on repairing data", function()
  cluster.it("makes the cluster healthy without a deploy", function()
    local c <close> = cluster.new()
    local function run(name, ...) return cluster.moonclave(name, "--addr", c:address "n1", ...) end
    local function call(code)
      return (expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", code)))
    end
    c.app = c.folder .. "/fsm.lua"
    shell.write(c.app, APP:format "nil")
    c:start()
    call "fill{}"
    shell.write(c.app, APP:format "{ by_ref = { 'ref', unique = true } }")
    expect.exit(0, run("deploy", c.app, "--yes"))

    local screen <close> = screens.open(
      { cluster.program, "repl", c:address "n1" },
      { columns = 100, rows = 40, environment = { MOONCLAVE_REPL_HISTORY = "" } }
    )
    screen:expect(PROMPT .. "$")

    local function enter(input, answer)
      screen:keys "C-l"
      screen:expect("^" .. PROMPT .. "$")
      screen:type(input)
      if answer then
        screen:expect "%[y/N%]$"
        screen:type(answer)
      end
      return alike(screen:expect("\n" .. PROMPT .. "$"))
    end

    for step in steps() do
      local input = step:gsub("\n>> ", "\r"):match("^.-\n"):gsub("\r", "\n")
      local wanted = alike("> " .. step .. "> ")
      if input == "health()\n" then -- Indexes are checked and timers run in the background.
        cluster.eventually(wanted, function()
          local shown = enter(input)
          return shown == wanted, shown
        end)
      else
        assert.equal(wanted, enter(input, step:match "%[y/N%] (y\n)"))
      end
    end
    cluster.eventually(
      "the timer has run",
      function() return call "state.billed" == "900\n" end
    )
  end)
end)
