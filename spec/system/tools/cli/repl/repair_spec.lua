-- Replays a terminal session in which an operator repairs data. An order has a duplicate reference,
-- which holds up a new unique index. It also lacks a price, so its billing timer has failed.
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

local SESSION = [[
n1 leader t1 #7> health()
app degraded: 3 of 3 voters, survives the loss of 1: the index orders.by_ref is not ready, because
rows are duplicates: correct or delete them, and the check continues (and 1 more)
id  address         role   state     ready  term  applied  behind
n1  127.0.0.1:5001  voter  leader    true      1        7       0
n2  127.0.0.1:5002  voter  follower  true      1        7       0
n3  127.0.0.1:5003  voter  follower  true      1        7       0
  [fix_app] the index orders.by_ref is not ready, because rows are duplicates: correct or delete
    them, and the check continues
    they begin with { id = 7 } like { id = 1100 }
  [fix_app] a timer of the command bill has failed: `moonclave failures timer:bill` shows why.
    Correct the cause and retry, or dismiss
remedy: fix_app. Correct the app, its data or a service that it uses. See
  `moonclave help problems/fix_app`.
next: See the work that has failed:
  moonclave failures
n1 leader t1 #7> failures "timer:bill"
1, due 2026-12-31T04:58:54Z, failed 2026-12-31T04:58:54Z
  arguments  { id = 1100 }
  error      "fsm.lua:10: the order has no price"
1 of 1 shown
Correct the data (see `moonclave help exec`), or the app with `moonclave deploy APP`.
Then `moonclave failures timer:bill --retry --all` runs the work again.
n1 leader t1 #7> SELECT id, ref, cents FROM orders WHERE id IN (7, 1100);
  id  ref  cents
   7  A-7   1200
1100  A-7      -
2 rows
n1 leader t1 #7> transaction "ticket 4711"
>>   ctx.sql.update("orders", { id = 1100 }, { ref = "A-7b", cents = 900 })
>> end
rows      orders: 1 changed
          ~ orders[1100].ref  "A-7" -> "A-7b"
          ~ orders[1100].cents  nil -> 900
the transaction may change up to 1 row and 0 keys
continue? [y/N] y
applied at index 10: 1 row and 0 keys
n1 leader t1 #10> failures("timer:bill", { retry = true, all = true })
retried: 1. Work that fails again returns to the list.
n1 leader t1 #17> health()
healthy: 3 of 3 voters, survives the loss of 1
id  address         role   state     ready  term  applied  behind
n1  127.0.0.1:5001  voter  leader    true      1       17       0
n2  127.0.0.1:5002  voter  follower  true      1       17       0
n3  127.0.0.1:5003  voter  follower  true      1       17       0
]]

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
local function steps() return SESSION:gsub(PROMPT, "\0"):gmatch "\0([^\0]+)" end

describe("a repair of data in the REPL", function()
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
