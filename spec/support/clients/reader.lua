-- Follows a Markdown page as a person would: each command must print what the page shows. Only the
-- ports are replaced.
--
--   $ COMMAND                 is run; the lines below it are its output, in which `...` stands for
--                             any text
--   $ COMMAND & name=$!       runs until `kill $name`, or until the page ends
--   n1 leader t1 #2> INPUT    in a ```console block, is given to the REPL, and must print the lines
--                             below it
--   ```console varies         in this block, numbers, hashes and the width of columns may differ
--   ```text                   needs a fault or a package: the spec that has it uses `quotes` and
--                             `command`
--   ```lua fragment           is not a part of the example, and only has to compile
--   moonclave dev APP         in a ```sh block or in the text, starts three nodes. It may have the
--                             flag --no-reload. Without that flag, each
--                             command waits until the nodes serve the app's present files
--   NAME=value moonclave dev  sets the nodes' environment; the value may be $(moonclave secret)
--   Press Ctrl-D              in the text, stops those nodes
--   Create the folder `NAME`  in the text, creates that folder
--   Save this as `FILE`:      before any block, writes that file. A ```lua block needs this line or
--                             the next
--   Add this to `FILE`, before its last line:
local cluster = require "support.cluster"
local commands = require "moonclave.cli.command"
local fsm = require "moonclave.fsmcore"
local moonclave = require "moonclave"
local shell = require "support.shell"

local reader = {}
reader.__index = reader

-- The pattern of the REPL's prompt at the beginning of a line.
reader.PROMPT = "\nn%d leader t%d+ #%d+> "

-- The pattern of a fenced block. It captures the text before the block, the two words after the
-- fence, and the contents.
reader.BLOCK = "(.-)```(%l*) ?(%l*)\n(.-)```"

local PORTS = {
  "5001",
  "5002",
  "5003",
  "9091",
  "9092",
  "9093",
  "5004",
  "9094",
}
local READ_ONLY = { health = true, status = true, events = true }
local UNITS = { us = "", ms = "", s = "", bytes = "", kB = "", MB = "" }

-- Returns the path of a topic of the guide, such as "http".
function reader.path(topic) return ("src/guide/%s.md"):format(topic) end

function reader.new(folder)
  local self =
    setmetatable({ folder = folder, claims = {}, jobs = {}, real = {}, shown = {} }, reader)
  self.port = cluster.free_port(self.claims, #PORTS)
  for i, port in ipairs(PORTS) do
    local real = tostring(self.port + i - 1)
    self.real[port], self.shown[":" .. real] = real, ":" .. port
  end
  return self
end

local function stop(process, signal)
  cluster.signal(process, signal)
  cluster.wait(process)
  os.remove(process.log)
end

function reader:__close()
  if self.nodes then stop(self.nodes, "sigterm") end
  for _, job in pairs(self.jobs) do
    stop(job, "sigkill")
  end
  for _, claim in ipairs(self.claims) do
    claim:close()
  end
end

-- Runs `moonclave dev`. `variables` is the text of the shell's assignments before the command.
function reader:start(app, flags, variables)
  if self.nodes then stop(self.nodes, "sigterm") end
  local reloads = not flags:find "%-%-no%-reload"
  local line = ("%s exec '%s' dev %s --port=5001 --http-port=9091%s"):format(
    variables:gsub("build/moonclave", "moonclave"),
    cluster.program,
    app,
    reloads and "" or " --no-reload"
  )
  self.nodes = cluster.process("sh", self:shell(line), { cwd = self.folder })
  self.app = reloads and self.folder .. "/" .. app
  self.served = self.app and fsm.bundle(self.app)
  cluster.eventually("the cluster is ready", function()
    local output = cluster.read_file(self.nodes.log)
    return output:find "Ctrl%-C to stop", output
  end)
end

-- Waits until every node serves the app's present files.
function reader:await_reload()
  local bundle = self.app and fsm.bundle(self.app)
  if bundle == self.served then return end
  local hash = ("%016x"):format(select(2, fsm.files(bundle)))
  for port = self.port, self.port + 2 do
    local address = "127.0.0.1:" .. port
    local client <close> =
      assert(moonclave.connect { addresses = { address }, session = false })
    cluster.eventually("the saved files are deployed", function()
      local status = client:status { address = address }
      return status and status.ready and status.app.hash == hash,
        cluster.read_file(self.nodes.log)
    end)
  end
  self.served = bundle
end

-- Adds --addr after the name of a command that connects. `second` is the next word with its space,
-- which is a part of the name if `first` is a group.
local function with_address(first, second)
  local name, rest = first, second
  if commands.load(first .. second) then
    name, rest = first .. second, ""
  end
  local connects = (commands.load(name) or {}).connects or name .. rest == "repl -e"
  return connects and ("moonclave %s --addr 127.0.0.1:5001%s"):format(name, rest)
end

-- Returns the arguments of sh for a command, with the page's ports replaced by real ones. A command
-- that relies on the default address gets an explicit --addr.
function reader:shell(command)
  local line = command:find "%-%-addr" and command
    or command:gsub("moonclave (%l+)( ?[%l-]*)", with_address)
  if line:find "^busted" or line:find "^lua5" then -- they load modules that may need the sanitizers
    line = ("LD_PRELOAD='%s' %s"):format(os.getenv "LD_PRELOAD" or "", line)
  end
  return {
    "-c",
    "unset MOONCLAVE_INSECURE MOONCLAVE_FORCE_START; "
      .. ("PATH='%s':$PATH; curl() { command curl -s --noproxy '*' \"$@\"; }; %s"):format(
        cluster.program:match "^(.*)/",
        (line:gsub("%w+", self.real))
      ),
  }
end

local function without_numbers(text)
  return (
    text
      :gsub("%a+, %d+ %a+ %d+ [%d:]+ GMT", "0")
      :gsub(("%x"):rep(16) .. "+", "0")
      :gsub("%f[%w]t?%d+%.%d+", "0")
      :gsub("%f[%w]t?%d+", "0")
      :gsub("0 (%a+)", function(unit) return UNITS[unit] and "0" end)
      :gsub("%s+", " ")
  )
end

local function pattern_of(shown) return (shown:gsub("%p", "%%%0"):gsub("%%%.%%%.%%%.", ".*")) end

-- Returns the first ```text block of a guide's page that contains `part`.
local function block_with(topic, part)
  for block in cluster.read_file(reader.path(topic)):gmatch "```text(\n.-)```" do
    if block:find(part, 1, true) then return block end
  end
  error(("%s.md has no block with: %s"):format(topic, part))
end

-- Raises unless `text` contains `shown`. Numbers, node names, data folders and line breaks may
-- differ.
function reader.contains(text, shown)
  local function plain(one)
    return without_numbers(
      (
        one
          :gsub(pattern_of(cluster.program), "moonclave")
          :gsub("%S*/n%d%f[%W]", "DATA")
          :gsub("%f[%w]n%d", "node")
      )
    )
  end
  assert(
    plain(text):find(pattern_of(plain(shown:match "^%s*(.-)%s*$"))),
    text .. "\nExpected:" .. shown
  )
end

-- Runs the command that begins with `start`, and returns its exit code and output. `adapt` adapts
-- the line to the spec. If it ends with `code` (default 0), it must have printed what is shown.
function reader.command(topic, start, adapt, code)
  local line, shown = block_with(topic, "\n$ " .. start)
    :gsub("\n%$ ", "\0")
    :match("\0(" .. pattern_of(start) .. "[^\n\0]*)([^\0]*)")
  local prelude =
    "unset MOONCLAVE_INSECURE MOONCLAVE_FORCE_START; moonclave() { '%s' \"$@\"; }; "
  local ended, text = cluster.execute(
    "sh",
    { "-c", prelude:format(cluster.program) .. adapt(line) },
    { limit_ms = 120000 }
  )
  if ended == (code or 0) then reader.contains(text, shown) end
  return ended, text
end

-- A command that only reads is repeated until it prints what is shown: people type more slowly than
-- a spec.
function reader:type(command, shown, varies)
  self:await_reload()
  local job, name = command:match "^(.*) & (%w+)=%$!$"
  if job then
    assert(not self.jobs[name], command)
    self.jobs[name] = cluster.process("sh", self:shell("exec " .. job), { cwd = self.folder })
    return
  end
  local hard, killed = command:match "^kill (%-?9?) ?%$(%w+)$"
  if killed then
    stop(self.jobs[killed], hard == "-9" and "sigkill" or "sigterm")
    self.jobs[killed] = nil
    return
  end
  local plain = varies and without_numbers or tostring
  local pattern = "^" .. pattern_of(plain(shown)) .. "%s*$"
  local function prints_it()
    -- The limit only ends a hang. A generator of clients can take minutes on a busy machine.
    local options = { cwd = self.folder, limit_ms = 300000 }
    local _, text = cluster.execute("sh", self:shell(command), options)
    text = text
      :gsub(":%d+", self.shown)
      :gsub(self.folder:gsub("%p", "%%%0"), "/srv")
      :gsub("\r\n", "\n")
    return plain(text):find(pattern), ("$ %s\n%s"):format(command, text)
  end
  local only_reads = READ_ONLY[command:gsub("^sudo ", ""):match "^moonclave (%l+)"]
    or command:find "^moonclave member list"
    or command:find "^moonclave inspect replay"
    or command:find "^curl %S+/v1/state " -- a POST that reads a node's own state, which may lag
  if only_reads or command:find "^curl" and not command:find " %-[dX] " then
    return cluster.eventually(shown, prints_it)
  end
  -- A node that has just started may not listen yet, and rejects requests until it has caught up.
  local printed, output
  cluster.eventually("the node has caught up", function()
    printed, output = prints_it()
    local is_starting = output:find "does not have the app yet"
      or output:find "has not caught up since its start"
      or output:find "no node responds %(Connection refused%)"
    return printed or not is_starting, output
  end)
  assert(printed, output)
end

-- Writes the block to the file that the text before it names. Returns whether it names one.
function reader:save(before, block)
  before = before:gsub("\n", " ")
  local added = before:match "Add this to `([^`]*)`, before its last line:%s*$"
  local name = added or before:match "Save this as `([^`]*)`:%s*$"
  if not name then return false end
  local path = self.folder .. "/" .. name
  if added then
    block = cluster.read_file(path):gsub("[^\n]*\n$", function(last) return block .. last end)
  end
  cluster.write_file(path, (block:gsub("%w+", self.real)))
  return true
end

-- Iterates over the commands in a block that begins with a newline, and the output shown for each.
function reader.commands(block)
  local next_command = block:gsub("\n%$ ", "\0"):gmatch "\0([^\n\0]+)([^\0]*)"
  return function()
    local command, shown = next_command()
    return command, shown and shown:match "^%s*(.-)%s*$"
  end
end

-- Follows the page, and returns the number of commands that it has run.
function reader:follow(page)
  local count = 0
  for before, kind, note, block in cluster.read_file(page):gmatch(reader.BLOCK) do
    local text = kind == "sh" and block:gsub("\\\n", "") or before
    local head, app, flags = text:match "([^`\n]*)moonclave dev (%l[%w/._-]*%w)([^`\n]*)"
    if self.nodes and before:find "Press Ctrl%-D" then
      stop(self.nodes, "sigterm")
      self.nodes, self.app, self.served = nil, nil, nil
    end
    local folder = before:match "Create the folder `([^`]*)`"
    if folder then shell.must("mkdir '%s/%s'", self.folder, folder) end
    if app then self:start(app, flags, head:match "^[%u%d_]+=.* " or "") end
    if note == "fragment" then
      assert(load(block))
    else
      assert(self:save(before, block) or kind ~= "lua", "this snippet is not saved:\n" .. block)
    end
    local typed = kind == "text" and "" or "\n" .. block:gsub("\\\n", "")
    if kind == "console" then
      typed =
        typed:gsub(reader.PROMPT .. "([^\n]*)", "\n$ moonclave repl 127.0.0.1:5001 -e '%1'")
    end
    for command, shown in reader.commands(typed) do
      self:type(command, shown, note == "varies")
      count = count + 1
    end
  end
  return count
end

return reader
