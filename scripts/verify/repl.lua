-- Types random inputs into the REPL through pseudo-terminals, while nodes are killed, frozen and
-- cut off. Usage: scripts/verify/repl [INPUTS (20000)] [CLUSTERS (8)] [SEED], after `make natives`.
-- PROGRAM names another program to test. The seed decides the inputs, but not where Ctrl-C arrives.
--
-- Each cluster is run by `moonclave dev` in one terminal, and has `moonclave repl` in another.
--   - Neither program may end, or print a traceback or an error of its own code.
--   - Ctrl-C must give a prompt, at which the next input runs.
--   - Once the cluster is healthy again, the first command must succeed.
--   - A command that is reported as done was applied once, and no command was applied twice.
local cluster = require "support.cluster"
local collections = require "moonclave.base.collections"
local json = require "moonclave.json"
local pty = require "native.pty"
local shell = require "support.shell"
local uv = require "luv"

local INPUTS = assert(math.tointeger(arg[1] or 20000), "INPUTS must be an integer")
local CLUSTERS = assert(math.tointeger(arg[2] or 8), "CLUSTERS must be an integer")
local SEED = assert(math.tointeger(arg[3] or os.time()), "SEED must be an integer")
local PROGRAM = os.getenv "PROGRAM" or cluster.program
local HANG_MS = 90000
local PROMPT = "\27%[%?2004h" -- The editor turns on bracketed paste for each input.
local OWN_ERRORS = { "stack traceback", "moonclave[/.][%w_/.]+:%d+:", "userdata: 0x" }

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql = { tables = { notes = { columns = { id = "integer" }, key = { "id" } } } }
function fsm.init() return { counts = {} } end
function fsm.commands.add(state, args)
  state.counts[args.id] = (state.counts[args.id] or 0) + 1
  return "added " .. args.id .. "."
end
function fsm.commands.fail() return nil, { code = "conflict", message = "no \27[31m\255" } end
function fsm.queries.list(state) return state.counts end
return fsm
]]

-- ---- the inputs ----

local function split(text, separators)
  return collections.matches(text, "[^" .. separators .. "]+")
end

-- In an input, $ID stands for a new id of a command, and $NODE for a node.
local COMMANDS = {
  "add{ id = $ID }",
  "pcall(add, { id = $ID })",
  "on($NODE, function() return add{ id = $ID } end)",
  "print(add{ id = $ID })\nprint(add{ id = $ID })",
  "for _, id in ipairs { $ID, $ID, $ID } do\n  print(pcall(add, { id = id }))\nend",
}
local OTHERS = split(
  [[
list{};fail{};add(7);state;state.counts;more;state.x = 1;count(state.counts);at(2);x = list{};_
status();members();health();leader();config();all(status);on($NODE, status);snapshot();help()
help "repl";member.transfer($NODE);deploy "app";exec "return 1";shell.status();as("ann", list)
("long\n"):rep(20000);error();error({});error("é\0\255");local y;1 +* 2;sql "SELECT * FROM notes"
\?;\dt;\d notes;\x;\timing;\format json;\format table;\history;\use n2;\use;\all leader();\nothing]],
  ";\n"
)
local ENDLESS = split(
  [[
while true do end;while true do pcall(list, {}) end;repeat xpcall(status, type) until false
live list{};events();\watch 0.1 members();top();io.read();os.execute "sleep 1";for i = 1, 2 do]],
  ";\n"
)
local FAULTS = split(
  [[
kill($NODE);kill(leader());kill("n1", "n2", "n3");pause($NODE);pause(leader());start($NODE)
pause("n1", "n2", "n3");partition($NODE);partition(leader());heal()]],
  ";\n"
)
local WORDS = split(
  [[list status state member. on all help SELECT FROM notes transaction end function ( ) { } [ ] "
' , . : ; .. # \ -- 1 nil "n1" é 漢]],
  " \n"
)
-- Enter is missing here, because it could repeat a command from the history.
local KEYS = split(
  "\t \t \t \18 \18 \19 \7 \1 \5 \2 \6 \8 \11 \12 \14 \16 \20 \21 \22 \23 \25 \27 \27[A "
    .. "\27[B \27[3~ \27b \27d \27u \27[200~ \27[201~ \128 \195 \255 \237\160\128 "
    .. 'state. add{ member.remove" li',
  " "
)

local totals = { inputs = 0, interrupts = 0, done = 0, outages = 0, resets = 0, saves = 0 }
local function count(name) totals[name] = totals[name] + 1 end

-- ---- a terminal ----

local terminal = {}
terminal.__index = terminal

-- Runs the program in a new terminal. `unread` is its output since the last text that was awaited.
local function open(world, seed, ...)
  local master, path = pty.open()
  local self = setmetatable({ world = world, seed = seed, master = master }, terminal)
  self.name, self.unread, self.recent, self.pipe = ..., "", "", uv.new_pipe()
  -- The master would read the end of the file while nothing has the terminal open.
  self.device = assert(uv.fs_open(path, uv.constants.O_RDWR | uv.constants.O_NOCTTY, 0))
  pty.resize(master, 80, 24)

  self.pipe:open(master)
  self.pipe:read_start(function(_, bytes)
    bytes = bytes or ""
    local seen = self.recent:sub(-100) .. bytes
    for _, pattern in ipairs(OWN_ERRORS) do
      self.own_error = self.own_error or seen:match(pattern .. "[^\n]*")
    end
    self.unread, self.recent = self.unread .. bytes, self.recent:sub(-20000) .. bytes
    if self.wake then self.wake() end
  end)

  local line = 'exec setsid --ctty env -u NO_COLOR "$@" <"$0" >"$0" 2>&1'
  local words = { "-c", line, path, "TERM=xterm", "PAGER=cat", "MOONCLAVE_REPL_HISTORY=" }
  for _, word in ipairs { "TMPDIR=" .. world.folder, PROGRAM, ... } do
    words[#words + 1] = word
  end
  self.process =
    cluster.process("sh", words, { cwd = world.folder, log = world.folder .. "/log" })
  world[self.name] = self
  self:expect(PROMPT)
  return self
end

function terminal:close()
  self.world[self.name] = nil
  local _, children = cluster.execute("pgrep", { "-P", tostring(self.process.pid) })
  for pid in children:gmatch "%d+" do -- A frozen node would not notice the end of `dev`.
    uv.kill(tonumber(pid), "sigkill")
  end
  uv.kill(-self.process.pid, "sigkill")
  cluster.wait(self.process)
  self.pipe:close()
  uv.fs_close(self.device)
end

function terminal:random(limit)
  self.seed = self.seed * 6364136223846793005 + 1442695040888963407
  return (self.seed >> 33) % limit + 1
end

function terminal:pick(list) return list[self:random(#list)] end

function terminal:check(is_fine, problem)
  if is_fine then return end
  local screen =
    self.recent:gsub("[^\n]*\r\27%[J", ""):gsub("\27%[[%d;?]*%a", ""):gsub("\r", "")
  error(("%s: %s, after %q:\n%s"):format(self.name, problem, self.input, screen:sub(-1500)), 0)
end

-- Waits up to `ms` for output that matches, and returns the output up to there, or else nil.
-- Answers questions meanwhile.
function terminal:await(pattern, ms)
  local deadline = uv.hrtime() + ms * 1000000
  while true do
    self:check(not self.own_error, self.own_error)
    local text, _, last = self.unread, self.unread:find(pattern)
    if last then
      self.unread = text:sub(last + 1)
      for id in text:gmatch "added (c%d+)%." do
        self.world.done[id] = true
      end
      return text:sub(1, last)
    end

    self:check(not self.process.exited, ("ended with code %s"):format(self.process.code))
    if uv.hrtime() >= deadline then return nil end
    if text:find "%[y/N%] $" and text ~= self.question then
      self.question = text
      self.pipe:write(self:pick { "y\r", "n\r" })
    end
    local timer = uv.new_timer()
    cluster.await(function(resume)
      self.wake = resume
      timer:start(math.min(math.max(deadline - uv.hrtime(), 0) // 1000000 + 1, 500), 0, resume)
    end)
    timer:close()
  end
end

function terminal:expect(pattern)
  local text = self:await(pattern, HANG_MS)
  self:check(text, "hangs")
  return text
end

-- Types or pastes an input, and presses Enter.
function terminal:enter(text)
  self.input, self.question = text, nil
  text = text:gsub("%$NODE", function() return ('"n%d"'):format(self:random(3)) end)
  text = text:gsub("%$ID", function()
    self.world.ids = self.world.ids + 1
    return ('"c%d"'):format(self.world.ids)
  end)
  local is_pasted = text:find "\n" or self:random(4) == 1
  self.pipe:write((is_pasted and "\27[200~" .. text .. "\27[201~" or text) .. "\r")
end

function terminal:ask(text)
  self:enter(text)
  return self:expect(PROMPT)
end

-- Checks that an input runs, and skips all earlier prompts.
function terminal:synchronize()
  local number = self:random(1000000)
  self.pipe:write(('print("mark" .. %d)\r'):format(number))
  self:expect("mark" .. number)
  self:expect(PROMPT)
end

-- Presses Ctrl-C up to three times, and waits for a prompt.
function terminal:interrupt()
  for _ = 1, self:pick { 0, 0, 1, 2 } do
    self.pipe:write "\3"
    cluster.sleep(self:random(4) - 1)
  end
  self:await(".*", 0)
  self.pipe:write "\3"
  count "interrupts"

  -- A program that is just starting can miss the signal, as it can in a shell.
  for _ = 1, self.input:find "^top" and 10 or 0 do
    if self:await(PROMPT, 1000) then return end
    self.pipe:write "\3"
  end
  self:expect(PROMPT)
end

function terminal:mix(list, separator)
  local parts = {}
  for i = 1, self:random(12) do
    parts[i] = self:pick(list)
  end
  return table.concat(parts, separator)
end

-- Gives one random input, and perhaps interrupts it. During an outage, few inputs are left to reach
-- the usual timeout of 5 s, and none to reach a longer one.
function terminal:play(is_outage)
  local kind = self:random(20)
  local is_patient = self:random(10) > (is_outage and 9 or 3)
  if is_outage and self.name == "dev" and self:random(2) == 1 then
    self:enter(self:pick(FAULTS))
  elseif kind <= 15 then
    self:enter(self:pick(kind <= 7 and COMMANDS or OTHERS))
  elseif kind <= 18 then
    self:enter(kind == 16 and self:pick(ENDLESS) or self:mix(WORDS, " "))
    is_patient = false
  else
    self.input, is_patient = self:mix(KEYS, ""), false
    self.pipe:write(self.input)
  end
  count "inputs"

  if self:random(20) == 1 then pty.resize(self.master, self:random(200), self:random(60)) end
  if is_patient and not is_outage then return self:expect(PROMPT) end
  local ms = is_patient and 6000 or self:random(1 << self:random(is_outage and 10 or 7)) - 1
  self:await(PROMPT, ms)
  self:interrupt()
  self:synchronize()
end

-- ---- a cluster ----

-- A `world` has the cluster's `folder`, its first `port` and its `addresses`; the terminals `dev`
-- and `repl`; the number of `ids` so far; and the set of the ids that were reported as `done`.

-- Returns how often each command was applied, as a new process reads it; or nil.
local function read_counts(world)
  local code, text =
    cluster.execute(PROGRAM, { "repl", world.addresses, "--json", "-e", "list{}" })
  return code == 0 and json.decode(text), text
end

-- Kills or freezes a node behind the back of `dev`, so that its REPL is in the middle of an input.
local function strike(world, number, signal, ms)
  local pattern = ("start .*--id.n%d"):format(number)
  local parent = tostring(world.dev.process.pid)
  local pid = tonumber((select(2, cluster.execute("pgrep", { "-P", parent, "-f", pattern }))))
  if not pid then return end
  uv.kill(pid, signal)
  cluster.sleep(ms)
  if signal == "sigstop" then uv.kill(pid, "sigcont") end
end

local function save(world, ending)
  shell.write_files(world.folder, { ["app/fsm.lua"] = APP .. ending })
  count "saves"
end

-- Ends all faults, and checks the first command of each terminal once the nodes are ready.
local function recover(world)
  local dev = world.dev
  save(world, "") -- A node does not start while the app has an error.
  dev:ask "\\use"
  dev:check(dev:ask("heal()"):find "no node is paused", "heal() fails")
  cluster.eventually("all nodes are ready", function()
    local problem
    for i = 1, 3 do
      local client = cluster.client(world.port + 2 + i)
      local answer, why = client:request("GET", "/readyz")
      client:close()
      if why == "refused" then dev:ask(('start "n%d"'):format(i)) end
      if not answer or answer.status ~= 200 then problem = why or answer.body end
    end
    return not problem, problem
  end, HANG_MS)

  world.repl:ask "\\use"
  for _, one in ipairs { dev, world.repl } do
    local output = one:ask "print(add({ id = $ID }, { timeout = 60 }))"
    one:check(output:find "added c", "a command fails in a healthy cluster")
  end
end

local function audit(world)
  local counts = cluster.eventually("the counts", function() return read_counts(world) end)
  for id, times in pairs(counts) do
    assert(times == 1, id .. " was applied more than once")
  end
  for id in pairs(world.done) do
    assert(counts[id], id .. " was reported as done, but was not applied")
    count "done"
  end
  world.done = {}
end

-- Ctrl-C may come before or after the request. Requests are served in order, so a reply to heal()
-- shows that the reset is over. The REPL that is being replaced may take that input with it.
local function reset(dev)
  dev:enter "reset()"
  for _ = 1, dev:random(8) - 1 do
    cluster.sleep(dev:random(1 << dev:random(9)))
    dev.pipe:write "\3"
  end
  dev:interrupt()
  repeat
  until dev:ask("heal()"):find "no node is paused"
  dev:synchronize()
  count "resets"
end

-- Both terminals get inputs at once, first in a healthy cluster and then during an outage.
local function play_round(world)
  local dev = world.dev
  for _, is_outage in ipairs { false, true } do
    local function play(one)
      for _ = 1, is_outage and 10 or math.min(INPUTS // 4, 100) do
        one:play(is_outage)
      end
    end
    local ending = dev:pick { "-- " .. world.ids, "-- " .. world.ids, "syntax error" }
    local number, signal = dev:random(3), dev:pick { "sigkill", "sigstop" }
    local ms = dev:random(1000)
    cluster.all {
      function() play(dev) end,
      function() play(world.repl) end,
      function()
        cluster.sleep(ms)
        save(world, ending)
        if is_outage then strike(world, number, signal, ms) end
      end,
    }
  end
  count "outages"
  recover(world)
  audit(world)
end

local function quit(one)
  one.pipe:write "\4"
  one:check(cluster.wait(one.process, HANG_MS) == 0, "Ctrl-D gives an exit code other than 0")
  one:close()
end

local function run_cluster(world, seed)
  save(world, "")
  local port = cluster.free_port(world.claims, 6)
  world.port = port
  world.addresses = ("127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d"):format(port, port + 1, port + 2)
  local flags = { "--no-open", "--port=" .. port, "--http-port=" .. port + 3 }
  local dev = open(world, seed, "dev", "app", table.unpack(flags))

  repeat
    open(world, dev:random(1 << 30), "repl", world.addresses)
    repeat
      play_round(world)
    until totals.inputs >= INPUTS or dev:random(3) == 1
    quit(world.repl)
    reset(dev)
  until totals.inputs >= INPUTS
  quit(dev)
end

local failures, bodies = 0, {}
for i = 1, CLUSTERS do
  bodies[i] = function()
    local world = { folder = cluster.folder(), claims = {}, done = {}, ids = 0 }
    local ok, problem = pcall(run_cluster, world, SEED * 100 + i)
    if not ok then
      failures = failures + 1
      io.stdout:write(("FAILED in cluster %d: %s\n\n"):format(i, problem)):flush()
    end

    if world.repl then world.repl:close() end
    if world.dev then world.dev:close() end
    for _, claim in ipairs(world.claims) do
      claim:close()
    end
    cluster.remove(world.folder)
  end
end
cluster.run(function() cluster.all(bodies) end)

local SUMMARY = "$inputs inputs, $interrupts interrupts, $done commands done once, "
  .. "$outages outages, $saves saves, $resets resets"
print(("seed %d: %s; %d failures"):format(SEED, (SUMMARY:gsub("%$(%l+)", totals)), failures))
os.exit(failures == 0)
