-- The REPL as a user sees it: the specs send keystrokes and compare screens, against a real
-- cluster. The first test is a whole session that checks each screen exactly, except for the parts
-- that `alike` masks. Each of the other tests covers a few features.
local cluster = require "support.cluster"
local screens = require "support.clients.screen"

local PROMPT = "n%d leader t%d+ #%d+>"

local function addresses(c)
  local list = {}
  for _, name in ipairs(c.names) do
    list[#list + 1] = c:address(name)
  end
  return table.concat(list, ",")
end

local function open(c, options)
  options = options or {}
  options.environment = options.environment
    or { MOONCLAVE_REPL_HISTORY = c.folder .. "/history" }
  local command = { cluster.program, "repl", options.address or addresses(c) }
  if options.kept then
    -- Call the program by its short name, and save the terminal's settings before and after the run
    -- in the folder `kept`.
    options.environment.PATH = cluster.program:match "^(.*)/" .. ":" .. os.getenv "PATH"
    command = {
      "sh",
      "-c",
      'stty -g >"$0/terminal before"; "$@"; code=$?; stty -g >"$0/terminal after"; exit $code',
      options.kept,
      "moonclave",
      table.unpack(command, 2),
    }
  end
  local screen = screens.open(command, options)
  screen:expect(PROMPT .. "$")
  return screen
end

-- Types `text` and waits for the next prompt. Returns the screen after the input, and the screen
-- before it.
local function ask(screen, text)
  local before = screen:text()
  screen:type(text .. "\n")
  return screen:expect("\n" .. PROMPT .. "$"), before
end

-- Sends Ctrl-C to an endless loop, and repeats it if it came before the loop had begun.
local function cancel(screen, prompt)
  local pressed_at
  screen:type "while true do end"
  screen:expect "while true do end$"
  screen:keys "Enter"
  screen:expect_line_mode() -- Before that, Ctrl-C would discard the input.
  cluster.eventually("it is cancelled", function()
    local text = screen:text()
    if text:find("while true do end\n[C^]+\ncancelled: .*\n" .. prompt) then return true end
    if not pressed_at or os.time() > pressed_at + 2 then
      screen:keys "C-c"
      pressed_at = os.time()
    end
    return false, text
  end)
end

-- Returns a screen with the parts masked that vary between runs: the version, ports, the node that
-- is asked while there is no leader, terms, indexes, durations, and the numbers in a member's row.
local function alike(text)
  return (
    text
      :gsub("moonclave %d+%.%d+%.%d[-%w]*:", "moonclave VERSION:")
      :gsub("127%.0%.0%.1:%d+", "127.0.0.1:PORT")
      :gsub("n%d no leader t%d+ #%d+>", "ID no leader tTERM #INDEX>")
      :gsub("t%d+ #%d+>", "tTERM #INDEX>")
      :gsub("{ (%l+) = %d+ } +%-%-", "{ %1 = INDEX } --")
      :gsub("%-%- [%d.]+ [mu]?s", "-- TIME")
      :gsub(
        "(n%d  %S+ +%l+ +[%l.]+)([^\n]+)",
        function(head, numbers) return head .. numbers:gsub(" +%d+", " N") end
      )
  )
end

-- Waits until the screen ends with these lines, ignoring the parts that vary. Returns the screen.
local function see(screen, lines)
  local expected, text = "\n" .. alike(lines):gsub("%s+$", "")
  local ok = pcall(cluster.eventually, "the screen", function()
    text = screen:text()
    return ("\n" .. alike(text)):sub(-#expected) == expected
  end, 20000)
  if not ok then error(("never on the screen:\n%s\nbut:\n%s"):format(lines, text), 2) end
  return text
end

-- Transfers leadership to this node.
local function lead(c, id, dead)
  local first = c:leader(dead)
  if first ~= id then
    assert.equal(
      200,
      c:http(first, "POST", "/v1/admin/transfer", '{"id":"' .. id .. '"}').status
    )
  end
  cluster.eventually(id .. " leads", function() return c:leader(dead) == id end)
end

describe("moonclave repl at a terminal", function()
  cluster.it("cancels an input if Ctrl-C comes between reading and running it", function()
    local c <close> = cluster.started { nodes = 1 }
    local screen <close> = open(c)
    local history = c.folder .. "/history"
    os.remove(history)
    assert(os.execute("mkfifo " .. history)) -- Saving the input waits for a reader.
    screen:type "6 * 7\n"
    screen:expect_line_mode()
    screen:keys "C-c"
    screen:expect "%^C"
    local _ <close> = assert(io.open(history, "r+"))
    assert.not_matches("42 +%-%- ", screen:expect("\ncancelled.*\n" .. PROMPT .. "$"))
  end)

  cluster.it(
    "shows a whole session in which members join, lead, die and are removed #extra",
    function()
      local c <close> = cluster.started()
      lead(c, "n1")
      local screen <close> = open(c, { kept = c.folder })
      local function shows(text) return see(screen, text) end
      shows [[
moonclave 0.1.0: 3 members, n1 leads. help() explains more, Ctrl-D ends it.
n1 leader t1 #2>]]

      -- Commands and queries of the app; Tab knows their names, their arguments, and who is a
      -- member.
      screen:type 'put{ key = "a", value = "1" }\n'
      local text = shows [[
n1 leader t1 #2> put{ key = "a", value = "1" }
{ revision = 3 }                                                  -- 2.8 ms
n1 leader t1 #3>]]
      local revision, index = text:match "{ revision = (%d+) }.*#(%d+)>$"
      assert.equal(revision, index) -- the prompt shows it at once
      screen:type "get{ k"
      screen:keys "Tab"
      shows "n1 leader t1 #3> get{ key ="
      screen:type '"a" }.value\n'
      shows [[
n1 leader t1 #3> get{ key = "a" }.value
"1"                                                               -- 1.1 ms
n1 leader t1 #3>]]
      screen:type "he"
      screen:keys "Tab"
      shows [[
n1 leader t1 #3> he
health  help
n1 leader t1 #3> he]]
      screen:type "l"
      screen:keys "Tab"
      screen:type '"put")\n'
      shows [[
n1 leader t1 #3> help("put")
put{ key = bytes, value = bytes }    a command of the app
  key: a string of at least 1 byte; required
  value: a string; required
n1 leader t1 #3>]]
      screen:type 'help "watch"\n' -- the backslash may be forgotten
      shows [[
n1 leader t1 #3> help "watch"
\watch [SECONDS] EXPR    repeat an expression until Enter or Ctrl-C

  \watch 1 members()
n1 leader t1 #3>]]
      screen:type "memers()\n"
      shows [[
n1 leader t1 #3> memers()
error: there is no name memers: did you mean members?
  1 | memers()
n1 leader t1 #3>]]
      screen:type 'delete{ key = "none" }\n'
      shows [[
n1 leader t1 #3> delete{ key = "none" }
error: not_found: there is no such key
n1 leader t1 #4>]]

      -- A fourth server is added before it runs. It becomes a learner, then a voter.
      local port, http_port = cluster.free_port(c.claims), cluster.free_port(c.claims)
      screen:type 'member.add{id="n4", addr'
      screen:keys "Tab"
      screen:type(('"127.0.0.1:%d", learner=true}\n'):format(port))
      shows [[
n1 leader t1 #4> member.add{id="n4", address = "127.0.0.1:5004", learner=true}
n4 does not respond yet. Waiting for it; start it with
  moonclave start --join 127.0.0.1:5001 --id n4 \
    --addr 127.0.0.1:5004 --insecure --data EMPTY_DIR  # and its other flags]]
      c.names[4], c.nodes.n4 =
        "n4", { id = "n4", port = port, http_port = http_port, data = c.folder .. "/n4" }
      c:join("n4", "n1", "n2", "n3")
      shows [[
n4 is pinned as a learner, and will not vote
{ index = 5 }                                                     -- 1.92 s
n1 leader t1 #5>]]
      cluster.eventually("n4 has the log", function()
        local answer = c:http("n1", "GET", "/v1/members")
        return answer and answer.body:find '"id":"n4"[^}]*"lag":0,', answer and answer.body
      end)
      local function await_reason(reason)
        cluster.eventually("the policy has seen the pin", function()
          local answer = c:http("n1", "GET", "/v1/members")
          return answer and answer.body:find(reason, 1, true), answer and answer.body
        end)
      end
      await_reason "pinned it as a learner"
      screen:type "members()\n"
      shows [[
n1 leader t1 #5> members()
id  address          role     state     match  lag  contact  pin
n1  127.0.0.1:25001  voter    leader        5    0        -  -
n2  127.0.0.1:25002  voter    follower      5    0    86 ms  -
n3  127.0.0.1:25003  voter    follower      5    0    84 ms  -
n4  127.0.0.1:25004  learner  follower      5    0    40 ms  learner
n4: an operator has pinned it as a learner
-- 5.4 ms
n1 leader t1 #5>]]
      screen:type 'member.promote "n4"\n' -- which waits until it has caught up
      shows [[
n1 leader t1 #5> member.promote "n4"
{ index = 6 }                                                     -- 23.5 ms
n1 leader t1 #7>]]
      await_reason "pinned it as a voter"
      screen:type "members()\n"
      shows [[
n1 leader t1 #7> members()
id  address          role   state     match  lag  contact  pin
n1  127.0.0.1:25001  voter  leader        7    0        -  -
n2  127.0.0.1:25002  voter  follower      7    0    12 ms  -
n3  127.0.0.1:25003  voter  follower      7    0    12 ms  -
n4  127.0.0.1:25004  voter  follower      7    0    12 ms  voter
n4: an operator has pinned it as a voter
-- 5.4 ms
n1 leader t1 #7>]]
      screen:type 'member.unpin "n4"\n'
      shows [[
n1 leader t1 #7> member.unpin "n4"
{ index = 8 }                                                     -- 23.5 ms
n1 leader t1 #8>]]

      -- The new server becomes the leader, and dies while a line is typed. The line stays, and its
      -- prompt changes.
      screen:type 'member.transfer "n'
      screen:keys "Tab"
      shows [[
n1 leader t1 #7> member.transfer "n
n1  n2  n3  n4
n1 leader t1 #7> member.transfer "n]]
      screen:type "4"
      screen:keys "Tab"
      screen:type "\n"
      shows [[
n1 leader t1 #7> member.transfer "n4"
{ leader = "n4" }                                                 -- 14.9 ms
n4 leader t2 #8>]]
      screen:type 'put{ key = "b", '
      shows 'n4 leader t2 #8> put{ key = "b",'
      c:signal("n3", "sigstop") -- otherwise the election is over before the prompt can show it
      c:kill "n4"
      shows 'n2 no leader t2 #8> put{ key = "b",'
      c:signal("n3", "sigcont")
      lead(c, "n2", "n4") -- if another one of the three has taken over
      shows 'n2 leader t3 #9> put{ key = "b",'
      screen:type 'value = "2" }\n'
      shows [[
n2 leader t3 #9> put{ key = "b", value = "2" }
{ revision = 10 }                                                 -- 11.4 ms
n2 leader t3 #10>]]
      cluster.eventually("the leader counts both followers", function()
        local _, report = cluster.moonclave("health", "--addr", c:address "n2")
        return report:find "3 of 4 voters", report
      end)
      screen:type "health()\n"
      shows [[
n2 leader t3 #10> health()
degraded: 3 of 4 voters, no further failure can be survived: n4 has not answered
in this term
id  address          role   state     ready  term  applied  behind
n1  127.0.0.1:25001  voter  follower  true      3       10       0
n2  127.0.0.1:25002  voter  leader    true      3       10       0
n3  127.0.0.1:25003  voter  follower  true      3       10       0
n4  127.0.0.1:25004  voter  gone      false     -        -       -
n4: Connection refused
remedy: check_machine. Check that the process runs, and check its machine's
  network, disk and clock. See `moonclave help problems/check_machine`.
next: Start n4. If its machine or its data is lost, replace it with a node
  whose DIR is empty. FLAGS are the other settings in the members' commands or
  config files, such as --tls-cert, --tls-key, --public-http and --app-secrets:
  moonclave member remove n4
  moonclave start --join 127.0.0.1:25002 --id n4 --addr HOST:PORT --http-port PO
RT --data DIR --insecure FLAGS >>n4.log 2>&1 &
-- 20.3 ms
n2 leader t3 #10>]]

      -- The REPL says what will be left before it removes a server.
      screen:type 'member.remove "n1"\n'
      shows [[
n2 leader t3 #10> member.remove "n1"
removing n1 leaves 3 voters: n4 does not respond, so the cluster will not
survive a failure
continue? [y/N] ]]
      screen:type "n\n"
      shows [[
continue? [y/N] n
not done
n2 leader t3 #10>]]
      screen:type 'member.remove "n4"\n'
      shows [[
n2 leader t3 #10> member.remove "n4"
removing n4 leaves 3 voters: the cluster will survive one failure
continue? [y/N] ]]
      screen:type "y\n"
      shows [[
continue? [y/N] y
{ index = 11 }                                                    -- 353.8 ms
n2 leader t3 #11>]]
      screen:type "\\use n1\n"
      shows [[
n2 leader t3 #11> \use n1
everything goes to n1
n1 follower t3 #11>]]
      screen:type "\\use\n"
      shows [[
n1 follower t3 #11> \use
everything goes to the leader
n2 leader t3 #11>]]

      -- \watch repeats an expression, also after the window is resized. Leaving the REPL restores
      -- the terminal.
      screen:type "\\watch 0.2 members()\n"
      shows [[
every 0.2 s (Enter or Ctrl-C ends it): members()

id  address          role   state     match  lag  contact
n1  127.0.0.1:25001  voter  follower     11    0    17 ms
n2  127.0.0.1:25002  voter  leader       11    0        -
n3  127.0.0.1:25003  voter  follower     11    0    17 ms]]
      screen:resize(48, 24)
      shows [[
every 0.2 s (Enter or Ctrl-C ends it): members()

id  address  role   state    match  lag  contact
n1  127.0..  voter  follo..     11    0    17 ms
n2  127.0..  voter  leader      11    0        -
n3  127.0..  voter  follo..     11    0    17 ms]]
      screen:resize(80, 24)
      screen:keys "Enter"
      shows "n2 leader t3 #11>" -- A last redraw may erase the terminal's echo of Enter.
      screen:type "\\quit"
      screen:expect("\n" .. PROMPT .. " \\quit") -- An election may have changed the prompt.
      screen:keys "Enter"
      assert.equal(0, screen:ended())
      screen:expect("\n" .. PROMPT .. " \\quit") -- nothing after it, except for what tmux says
      assert.equal(
        cluster.read_file(c.folder .. "/terminal before"),
        cluster.read_file(c.folder .. "/terminal after")
      )
      assert.is_true(#cluster.read_file(c.folder .. "/terminal after") > 20)
    end
  )

  cluster.it(
    "supports multi-line editing, pasting, colours, history, search and cancelling",
    function()
      local c <close> = cluster.started { nodes = 1 }
      do
        local screen <close> = open(c)
        assert.matches("\27%[1mn1\27", screen:text(true))
        screen:type "for i = 1, 2 do\n  print(i * 11)\nend\n"
        screen:expect "> for i = 1, 2 do\n>>   print%(i %* 11%)\n>> end\n11\n22\nn1 leader"
        screen:keys "Up" -- the whole input comes back, and is changed in its middle
        screen:expect(
          "end\n11\n22\nn1 leader t%d+ #%d+> for i = 1, 2 do\n"
            .. ">>   print%(i %* 11%)\n>> end$"
        )
        screen:keys("Up", "End", "BSpace", "BSpace")
        screen:type "2)\n"
        screen:expect "print%(i %* 12%)\n>> end\n12\n24\nn1 leader t%d+ #%d+>$"

        screen:type '"painted"\n'
        screen:expect '\n"painted" +%-%- '
        assert.matches('\27%[32m"painted"\27', screen:text(true))

        screen:paste "function f(x)\n\tlocal y = x\n\n  return y * 3\nend\n"
        screen:expect "return y %* 3\n>> end$"
        screen:type "\nf(14)\n"
        screen:expect "> f%(14%)\n42 "

        screen:type "5 * 9"
        screen:resize(60, 24)
        screen:type "\n"
        screen:expect "> 5 %* 9\n45 +%-%- [%d.]+ [mu]?s\nn1 leader t%d+ #%d+>$"
        screen:resize(80, 24)

        cancel(screen, "n1 leader t%d+ #%d+>")
        screen:type "half a line"
        screen:expect "> half a line$"
        screen:keys "C-c"
        screen:expect "> half a line\nn1 leader t%d+ #%d+>$"
        screen:keys "C-r"
        screen:type "f(1"
        screen:expect "bck:f%(1"
        screen:keys "Enter"
        screen:expect "half a line\n[^\n]+> f%(14%)\n42 +%-%- [^\n]+\nn1 leader t%d+ #%d+>$"
        screen:keys "C-c"
        screen:expect "#%d+>\nCtrl%-D or exit ends it\nn1 leader t%d+ #%d+>$"
        screen:keys "C-d"
        assert.equal(0, screen:ended())
      end
      local stat = assert(require "luv".fs_stat(c.folder .. "/history"))
      assert.equal(384, stat.mode & 511) -- 0600
      local screen <close> = open(
        c,
        { environment = { NO_COLOR = "1", MOONCLAVE_REPL_HISTORY = c.folder .. "/history" } }
      )
      screen:type '"text"\n'
      screen:expect '\n"text" +%-%- '
      assert.is_nil(screen:text(true):find "\27%[")
      screen:type "\\history 3\n"
      screen:expect '\n +%d+  f%(14%)\n +%d+  "text"\n +%d+  \\history 3\n'
      screen:keys("Up", "Up", "Up")
      screen:expect "#%d+> f%(14%)$"
      screen:keys "C-c"
      screen:expect "> f%(14%)\nn1 leader t%d+ #%d+>$"
      screen:type "exit\n"
      assert.equal(0, screen:ended())
    end
  )

  cluster.it("shows all of a long or deep result in the pager, which Ctrl-C ends", function()
    local c <close> = cluster.started { nodes = 1 }
    local screen <close> =
      open(c, { environment = { PAGER = "less", LESS = "X", MOONCLAVE_REPL_HISTORY = "" } })
    screen:type "t = { z = {{{{{{{{{{ 6 * 7 }}}}}}}}}} } for i = 1, 20000 do t[i] = i end\n"
    screen:expect("end\n.*" .. PROMPT .. "$")

    screen:type "t\n"
    screen:expect "\n  22,\n:$"
    screen:type "G"
    screen:expect "\n  20000,\n  z = [{ ]+42[ }]+,\n}\n"
    screen:keys "C-c"
    screen:expect(PROMPT .. "$")

    screen:type "t\n" -- This time the REPL is still writing to the pager.
    screen:expect "\n  22,\n:$"
    screen:keys "C-c"
    screen:expect(PROMPT .. "$")
    screen:type "#t\n"
    screen:expect "\n20000 +%-%- "
  end)

  cluster.it("says that a local variable ends with its input", function()
    local c <close> = cluster.started { nodes = 1 }
    local screen <close> = open(c)
    screen:type "local x = 5\n"
    screen:expect("x = 5\nnote: a local variable ends with its input.*\n" .. PROMPT .. "$")
    screen:keys "C-l"
    screen:type "locale = 5\nlocal y = locale return y\n"
    assert.not_matches("note:", screen:expect("\n5 +%-%- .*\n" .. PROMPT .. "$"))
  end)

  cluster.it("supports multi-line editing in a terminal of an unknown type", function()
    local c <close> = cluster.started { nodes = 1 }
    local screen <close> =
      open(c, { environment = { TERM = "unheard-of", MOONCLAVE_REPL_HISTORY = "" } })
    assert.matches("^moonclave [^\n]+ends it.\nn1 leader", screen:text())
    screen:type "for i = 1, 2 do\n  print(i * 11)\nend\n"
    screen:expect "end\n11\n22\nn1 leader t%d+ #%d+>$"
    screen:keys("Up", "Up", "End", "BSpace", "BSpace")
    screen:type "2)\n"
    screen:expect(
      "22\n[^\n]+> for i = 1, 2 do\n>>   print%(i %* 12%)\n>> end\n12\n24\n"
        .. "n1 leader t%d+ #%d+>$"
    )
    screen:type(("#'%s'"):format(("x"):rep(100))) -- longer than the screen is wide
    screen:keys("Home", "Delete")
    screen:type "'y' .. "
    screen:keys("End", "BSpace")
    screen:type "z'\n"
    screen:expect "> 'y' .. 'x+\nx+z'\n\"yx+\nx*z\""
  end)

  cluster.it(
    "accepts non-ASCII input, and its locale does not affect a dry run's state machine",
    function()
      local c <close> = cluster.started { nodes = 1 }
      local screen <close> = open(c)
      assert.matches("revision", (ask(screen, 'put{ key = "ä", value = "日ö" }')))
      assert.matches('\n"日ö"', (ask(screen, 'get{ key = "ä" }.value')))
      assert.matches( -- This app's `get` rejects the call above, which needs `force`.
        "dry run: nothing has changed",
        (ask(screen, 'deploy("examples/counter", { dry_run = true, force = true })'))
      )
    end
  )

  cluster.it("lists, signals, cancels and retries workflows", function()
    cluster.in_folder(function(app)
      cluster.write_file(app .. "/fsm.lua", require "support.apps.flows_app")
      local c <close> = cluster.started { nodes = 1, app = app }
      local screen <close> = open(c, { columns = 100 })
      local function shows(input, pattern)
        screen:type(input .. "\n")
        screen:expect(pattern .. ".*\n" .. PROMPT .. "$")
      end
      shows('flows.start{ id = "\\27[2J", name = "trip" }', 'status = "running"')
      shows(
        "flows.list{ limit = 2 }",
        'waits at\n\\27%[2J +trip +running +fsm.lua:4  flow:all [^\n]*"hotel"[^\n]*\n'
          .. " +fsm.lua:5  function%(%) flow:sleep[^\n]*\n"
          .. "a01 +ask +running +fsm.lua:9  local answer = [^\n]*\n"
          .. 'next page: flows.list{ after = "a01", limit = 2 }'
      )
      screen:type 'flows.signal{ name = "answer", value = {}, id = "a6'
      cluster.eventually("Tab completes", function()
        -- Completion asks the node, and waits for at most half a second.
        screen:keys "Tab"
        return screen:text():find 'id = "a60"$' ~= nil, screen:text()
      end)
      shows("}", 'status = "suspended"')
      shows(
        'flows.get{ id = "a60" }',
        "\nproblem +fsm.lua:10: attempt to index[^\n]*\n +fsm.lua:10\n.*"
          .. "\n1 +now +%- +done +%d+\n2 +wait +answer +done"
      )
      shows('flows.cancel{ id = "a01" }.status', '\n"cancelled"')
      shows('flows.retry{ id = "a01" }', "has ended %(cancelled%): flows.rerun starts it again")
      shows('flows.rerun{ id = "a01" }.status', '\n"running"')

      -- Somebody else changes the workflow after the REPL has displayed it.
      shows('flows.get{ id = "a02" }', "a02: ask, version 1, running")
      c:http(
        "n1",
        "POST",
        "/v1/command/flows.signal",
        '{"id":"a02","name":"answer","value":{}}'
      )
      shows('flows.cancel{ id = "a02" }', "a02 has changed since you saw it")
      shows('flows.get{ id = "a02" }', "a02: ask, version 1, suspended")
      shows('flows.cancel{ id = "a02", force = true }', 'status = "cancelled"')
      shows('flows.rerun{ id = "a02" }.id', '\n"a02"')
      shows('flows.start{ id = "poll", name = "survey" }', 'status = "running"')
      shows(
        'flows.get{ id = "poll" }',
        "\nwaits at +fsm.lua:13 [^\n]*\n +0 of 3 done, %d open\n"
      )
      shows("flows.cancel", "force = boolean, id = bytes.*\nStops a workflow")
      shows('help "flows"', 'flows.retry{ id = "w1" }')
      screen:type "live flows.counts{}\n"
      screen:expect "suspended = 2"
    end)
  end)

  cluster.it(
    "attaches to a node's control socket, and shows when no node responds #extra",
    function()
      local c <close> = cluster.started { nodes = 1 }
      local screen <close> = open(c)
      ask(screen, 'put{ key = "deep", value = "1" }')
      screen:type(("\\attach %s\n"):format(c.nodes.n1.data))
      screen:expect "\nn1 inside leader t%d+ #%d+>$"
      screen:type "state.items.de"
      cluster.eventually("Tab completes", function()
        -- Completion asks the node, and waits for at most half a second.
        screen:keys "Tab"
        local text = screen:text()
        return text:find "> state.items.deep$" ~= nil, text
      end)
      screen:type ".value\n"
      screen:expect '> state.items.deep.value\n"1" '
      cancel(screen, "n1 inside leader t%d+ #%d+>")
      screen:type "\\detach\n"
      screen:expect "\nn1 leader t%d+ #%d+>$"
      screen:type 'get{ key = "deep" }.value\n'
      screen:expect '> get{ key = "deep" }.value\n"1" '
      c:kill "n1"
      screen:expect "\nno node responds>$"
      c:start "n1"
      screen:expect "\nn1 leader t%d+ #%d+>$"
    end
  )

  cluster.it("is opened by `moonclave dev`, and stops the cluster when it exits", function()
    local folder = cluster.folder()
    local port, http = cluster.free_port(), cluster.free_port()
    local screen <close> = screens.open({
      cluster.program,
      "dev",
      "--no-open",
      "examples/counter.lua",
      "--nodes",
      "1",
      "--port",
      tostring(port),
      "--http-port",
      tostring(http),
      "--data",
      folder .. "/data",
    }, { columns = 100, environment = { MOONCLAVE_REPL_HISTORY = "" } })
    screen:expect "\nn1 leader t%d+ #%d+>$"
    screen:type 'add{ name = "x", by = 3 }\n'
    screen:expect "\n3 +%-%- "
    cancel(screen, "n1 leader t%d+ #%d+>") -- Ctrl-C is the REPL's alone
    screen:keys "C-d"
    assert.equal(0, screen:ended())
    assert.equal(0, (cluster.moonclave("inspect", "log", folder .. "/data/n1")))
    cluster.remove(folder)
  end)
end)
