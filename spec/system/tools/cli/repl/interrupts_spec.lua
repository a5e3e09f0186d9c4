-- Ctrl-C in the REPL ends the whole input, and leaves a session that works. The inputs send the
-- signal to their own process, so that it arrives at a known point.
local cluster = require "support.cluster"
local depth = require "support.depth"
local screens = require "support.clients.screen"
local shell = require "support.shell"
local uv = require "luv"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { items = { "tea" } } end
function fsm.commands.add(state, args) table.insert(state.items, args.name) end
function fsm.queries.list(state) return state.items end
return fsm]]

local PRESS = 'function press() io.popen "kill -INT $PPID":close() end'
local CANCELLED = "cancelled: a change that was already sent may still be applied"

-- Types an input, and returns its output. A second input marks the end of that output.
local function ask(screen, text)
  screen.asked = (screen.asked or 0) + 1
  screen:keys "C-l"
  screen:type(("%s\nprint('input' .. %d)\n"):format(text, screen.asked))
  local output = screen:expect(("\ninput%d\n"):format(screen.asked), 120000)

  -- The terminal echoes the second input when it arrives, which may be amid the first one's output.
  return (output:gsub("print%('input' %.%. %d+%)\n?", ""))
end

local function open(c, ...)
  local command = { cluster.program, "repl", c:address "n1", ... }
  local options = { columns = 200, rows = 50, environment = { MOONCLAVE_REPL_HISTORY = "" } }
  local screen = screens.open(command, options)
  screen:expect "n%d leader.*>$"
  ask(screen, PRESS)
  return screen
end

local function is_running(pid)
  local file <close> = io.open("/proc/" .. pid .. "/stat")
  return file ~= nil and (file:read "a" or ""):find "%) [RSD] " ~= nil
end

local function start(folder)
  shell.write_files(folder.path, { ["old/fsm.lua"] = APP, ["new/fsm.lua"] = APP .. " -- new" })
  return cluster.new { nodes = 1, app = folder.path .. "/old" }:start()
end

describe("Ctrl-C in the REPL", function()
  cluster.it("passes every kind of protected call, and ends the loop around it", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    for _, call in ipairs {
      "pcall(press)",
      'xpcall(press, function() return "another error" end)',
      "pcall(function() local _ <close> = setmetatable({}, { __close = error }) press() end)",
      "all(press)",
      'as("ann", press)',
      'os.execute "kill -INT $$"',
    } do
      local output = ask(screen, ("for _ = 1, 2 do %s went_on = true end"):format(call))
      assert.matches(CANCELLED, output, 1, true)
      assert.matches("\nnil", ask(screen, 'rawget(_G, "went_on")'), 1, true)
    end

    -- A transaction cannot run while `as` is in effect.
    assert.not_matches("error", ask(screen, 'exec("return 1", { dry_run = true })'))
  end)

  cluster.it("ends the input even if a command of the shell handles the signal", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    screen:keys "C-l"
    local input = "pcall(shell.backup, { follow = %q }) went_on = true\n"
    screen:type(input:format(folder.path .. "/archive"))
    screen:expect "\n%d+%-%d+%-%d+T" -- The archiver logs only after it has installed its handler.
    screen:keys "C-c"
    assert.matches(CANCELLED, screen:expect "\nn1 leader[^\n]*>$", 1, true)
    assert.matches("\nnil", ask(screen, 'rawget(_G, "went_on")'), 1, true)
  end)

  cluster.it("stops no background job, and neither does the terminal's hang-up", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    local pids = {}
    local function end_jobs()
      for _, pid in ipairs(pids) do
        uv.kill(pid, "sigkill")
      end
    end
    local _ <close> = setmetatable({}, { __close = end_jobs })

    -- An archiver handles Ctrl-C itself, as a node does, and `sleep` ends at a hang-up.
    local archive = shell.quote(folder.path .. "/archive")
    for _, input in ipairs {
      ("moonclave backup --follow %s >/dev/null 2>&1 & echo job $! # it's on"):format(archive),
      "\\! for i in 1; do sleep 600 & echo job $!; done",
      'os.execute "sleep 600 & echo job $!"',
    } do
      pids[#pids + 1] = tonumber((assert(ask(screen, input):match "job (%d+)")))
    end
    screen:keys "C-l"
    screen:type "\\! sleep 600 & sh -c 'echo job '$!'; exec sleep 600'\n"
    pids[#pids + 1] = tonumber(screen:expect("\njob %d+$"):match "job (%d+)$")
    screen:keys "C-c"
    screen:expect(CANCELLED .. "\nn1 leader[^\n]*>$")
    screen:keys "C-l"
    screen:expect "^[^\n]*>$"
    screen:type "live list{}\n"
    screen:expect "tea"
    screen:keys "C-c"
    screen:expect(CANCELLED)

    local repl = tonumber(ask(screen, "\\! echo repl $PPID"):match "repl (%d+)")
    screen:tmux "kill-server"
    cluster.eventually("the REPL has ended", function() return not is_running(repl) end)
    for i, pid in ipairs(pids) do
      assert(is_running(pid), ("job %d has ended"):format(i))
    end
  end)

  cluster.it("does not warn of a pending change after the input has finished", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    local stopped = "cancelled: only the display was stopped"
    assert.matches(stopped, ask(screen, "setmetatable({}, { __tostring = press })"), 1, true)
    assert.matches(CANCELLED, ask(screen, "press()"), 1, true)

    screen:type "\\watch 600 1 + 1\n"
    screen:expect "every 600 s"
    screen:keys "C-c"
    screen:expect(stopped)
  end)

  cluster.it("leaves a client that works after an outage", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    c:kill "n1"
    assert.matches(CANCELLED, ask(screen, "press()"), 1, true)
    screen:type 'member.remove "n\t' -- This asks the cluster for its members.
    screen:expect '> member.remove "n1'
    screen:keys "C-u"

    c:start "n1"
    cluster.eventually(
      "the query works",
      function() return ask(screen, "list{}"):find "tea" end
    )
  end)

  cluster.it("keeps a deploy from being sent, wherever it stops its checks", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c, "-y")
    local app = ("%q"):format(folder.path .. "/new")

    -- A deploy does at least the work of its dry run before it sends the app. The first dry run
    -- also loads code, so the second one is counted, in thousands of instructions.
    local count = "n = 0 debug.sethook(function() n = n + 1 end, '', 1000) "
      .. "deploy(%s, { dry_run = true }) debug.sethook() hash = status().app.hash"
    ask(screen, count:format(app))
    ask(screen, count:format(app))

    -- A hook cannot be interrupted, so the signal takes effect just after it.
    local attempt = "debug.sethook(press, '', n * 900 * %d // %d) deploy(%s)"
    local total = depth(20, 100)
    for i = 1, total do
      assert.matches("\ncancelled", ask(screen, attempt:format(i, total, app)))
    end
    assert.matches("\ntrue", ask(screen, "hash == status().app.hash"))
    assert.matches("deployed at index", ask(screen, ("deploy(%s)"):format(app)))
  end)

  cluster.it("does not end the program by ending the pager, or another reader", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    assert.matches("Broken pipe", ask(screen, 'io.popen("true", "w"):write(("x"):rep(1e6))'))
  end)

  it("is reported before keys that have arrived in the same wait #plain", function()
    local code =
      'local tty = require "moonclave.tty" tty.survive_interrupts() print(tty.keys(1))'
    local strace = "strace -o /dev/null -e inject=/poll:signal=INT"
    assert.equal("nil\tinterrupted\n", shell.must("%s lua5.4 -e '%s' </dev/zero", strace, code))
  end)

  it("does not hide an earlier SIGTERM from the process that runs the nodes", function()
    local code = 'local take = require "moonclave.process".take_signal take() '
      .. 'io.popen "kill -TERM $PPID":close() io.popen "kill -INT $PPID":close() print(take())'
    assert.equal("15\n", shell.must("lua5.4 -e '%s'", code))
  end)
end)

describe("the REPL", function()
  cluster.it("takes a stale backup without a leader, and names a node that is down", function()
    local c <close> = cluster.started { nodes = 2 }
    local screen <close> = open(c)
    ask(screen, "\\use n2")
    c:kill "n2"
    screen:expect "n2 does not respond>$"
    ask(screen, "\\use n1")
    local input = ('backup(%q, { consistency = "stale" })'):format(c.folder .. "/backup")
    assert.matches("backup: index %d+", ask(screen, input))
  end)

  cluster.it("shows the chosen node in the prompt, although its address was unknown", function()
    local c <close> = cluster.started { nodes = 2 }
    local follower = require("moonclave.cli.repl.follower").new { c:address "n1" }
    follower:follow "n2"
    cluster.eventually("the prompt shows n2", function()
      follower:tick()
      return follower:view() == "n2"
    end)
    follower:close()
  end)

  cluster.it("warns without a leader that `state` is stale, and why an input waits", function()
    local c <close> = cluster.started { nodes = 2 }
    local screen <close> = open(c)
    c:kill "n2"
    screen:expect "n1 no leader[^\n]*>$"
    local warning = "warning: n1 knows no leader, so "
    local output = ask(screen, "#state, #state")
    assert.equal(1, select(2, output:gsub(warning .. "`state` may be out of date", "")))

    for name, input in pairs {
      transaction = 'exec "return 1"',
      backup = ("backup %q"):format(c.folder .. "/backup"),
    } do
      screen:type(input .. "\n")
      screen:expect(warning .. "the " .. name .. " waits")
      screen:keys "C-c"
      screen:expect(name .. " waits.*>$")
    end
  end)

  cluster.it("goes on, and ends with code 0, if a signal makes a write fail", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    local failing = "local real = io.stdout io.stdout = "
      .. "{ write = function(_, ...) real:write(...) end, flush = function() real:flush() end }"
    ask(screen, "io.stdout:read()") -- This sets the stream's error indicator.
    assert.not_matches("error", ask(screen, failing))
    screen:keys "C-d"
    assert.equal(0, screen:ended())
  end)

  cluster.it("survives a search for a byte that is not UTF-8, and errors in Tab", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    screen:keys("-H", "12", "80")
    screen:expect "bck:%?"
    screen:keys "C-g"

    ask(
      screen,
      'local sort = table.sort function table.sort() table.sort = sort error "no names" end'
    )
    screen:type "x\t"
    screen:expect "\nerror: no names"
    assert.matches("\n42", ask(screen, "6 * 7"))
  end)

  cluster.it("lets a command of the shell read from the terminal", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    local file = ("%q"):format(folder.path .. "/backup")
    ask(screen, ("backup(%s) add{ name = 'milk' }"):format(file))
    screen:type(("restore(%s)\n"):format(file))
    screen:expect "continue%? %[y/N%]$"
    screen:type "y\n"
    screen:expect("%[y/N%] y\n.*\nn1 leader[^\n]*>$", 120000)
    assert.matches('\n{ "tea" }', ask(screen, "list{}"), 1, true)
  end)

  cluster.it("goes on after Ctrl-D has ended a \\watch", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    screen:type "\\watch 60 1 + 1\n"
    screen:expect "every 60 s"
    screen:keys "C-d"
    screen:expect "\nn1 leader[^\n]*>$"
    assert.matches("\n42", ask(screen, "6 * 7"))
  end)

  cluster.it("survives an error that cannot be described", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c)
    local text = "error(setmetatable({}, { __index = function(self) error(self) end }))"
    assert.matches("error: the error cannot be shown", ask(screen, text))
  end)

  cluster.it("keeps a variable that has the name of one of the app's functions", function()
    local folder <close> = shell.folder()
    local c <close> = start(folder)
    local screen <close> = open(c, "-y")
    ask(screen, "list, command = list{}, 7")
    ask(screen, ("deploy %q"):format(folder.path .. "/new"))
    assert.matches('"tea7"', ask(screen, "list[1] .. command"))
  end)
end)
