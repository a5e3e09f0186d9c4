-- Follows the pages under "Start here" in /guide, and then backups.md, in one home folder. Each
-- page begins in a new terminal. A command must print what the page shows, or succeed if the page
-- shows nothing. README.md lists the differences from what a person does.
local HOME = os.getenv "HOME"
package.path = ("/spec/?.lua;~/?.lua;~/?/init.lua;"):gsub(
  "~",
  HOME .. "/.luarocks/share/lua/5.4"
) .. package.path
package.cpath = HOME .. "/.luarocks/lib/lua/5.4/?.so;" .. package.cpath

local cluster = require "support.cluster"
local reader = require "support.clients.reader"
local shell = require "support.shell"

local CONFIG = " --config /etc/moonclave/n1.lua"
local LAST_FOLDER = os.tmpname()

local count = 0

-- ---- the terminal ----

-- Replaces reader:shell. The ports stay as they are, and only the user's profile sets PATH.
local function login_shell(_, command)
  local preamble = [[curl() { command curl -sS "$@"; }; trap 'pwd >%s' EXIT; ]]
  return { "-c", "exec bash -lc " .. shell.quote(preamble:format(LAST_FOLDER) .. command) }
end

local function open_terminal()
  local terminal = reader.new(HOME)
  terminal.shell, terminal.port, terminal.real, terminal.shown = login_shell, 5001, {}, {}
  return terminal
end

local function succeeds(terminal, command)
  local code, text = cluster.execute("sh", terminal:shell(command), { cwd = terminal.folder })
  if code ~= 0 then return false, ("$ %s\n%sexit code %d"):format(command, text, code) end
  terminal.folder = shell.read(LAST_FOLDER):match "[^\n]*"
  return true
end

local function announce(command)
  print("$ " .. command:gsub("%s+", " "))
  count = count + 1
end

-- Runs one command of a page.
local function enter(terminal, command, shown, block)
  announce(command)
  local app, flags = command:match "^moonclave dev (%S+)(.*)"
  if app then
    terminal:start(app, flags, "")
  elseif shown ~= "" or command:find "%$!$" or command:find "^kill %$" then
    terminal:type(command, shown, block.note == "varies")
  else
    assert(succeeds(terminal, command))
  end
end

-- ---- what the text of a page tells its reader to do ----

-- Each function takes the place of `enter` for one page.
local enter_on = {}

function enter_on.install(terminal, command, _, block)
  -- luarocks.sh has installed the rock, so only its `eval` command and the check remain.
  if block.section == "Install with LuaRocks" and command:find "^eval " then
    enter(terminal, ("echo %s >>~/.profile"):format(shell.quote(command)), "", block)
    terminal:type("moonclave --version", "moonclave ...")
  end
end

local function enter_on_each_machine(terminal, command, shown, block)
  for n = 1, 3 do
    enter(terminal, command:gsub("n1$", "n" .. n), shown, block)
  end
end

-- A command that ends with a node's id, such as those for systemd, is meant for each machine.
function enter_on.cluster(terminal, command, shown, block)
  if command:find "^moonclave start " then return end -- That is the alternative to systemd.
  local run = command:find "^sudo .*n1$" and enter_on_each_machine or enter
  run(terminal, command, shown, block)
end

-- The page on backups says how to run its commands on a machine of the production cluster.
local function enter_in_production(terminal, command, shown, block)
  if command:find "^sudo .*n1$" then
    return enter_on_each_machine(terminal, command, shown, block)
  end
  if command:find "^moonclave" then
    command = "sudo " .. command .. (command:find "^moonclave inspect" and "" or CONFIG)
  end
  if block.kind ~= "sh" then return enter(terminal, command, shown, block) end

  announce(command)
  if command:find "%-%-follow" then
    local options = { cwd = terminal.folder, output = 1 }
    cluster.process("sh", terminal:shell(command), options)
    command = "sudo moonclave restore --verify " .. command:match "/mnt/%S+" -- It must have begun.
  end
  -- The archive is up to a second behind the cluster.
  cluster.eventually("the command succeeds", function() return succeeds(terminal, command) end)
end

-- The archive is restored to the time before the page's mistake.
local time_before_mistake
function enter_on.backups(terminal, command, shown, block)
  if command:find "%-%-via" then return end
  if block.section == "Restore a backup" then
    time_before_mistake = time_before_mistake or shell.must "date -u +%FT%T.%3NZ":match "%S+"
    command = command:gsub("%-%-to %d%S+Z", "--to " .. time_before_mistake)
  end
  enter_in_production(terminal, command, shown, block)
end

-- Installs the config file of cluster.md for each node. The nodes share one machine, so
-- each also gets its own address for the public port.
local function configure(terminal, path, text)
  for n = 1, 3 do
    local own = text
      :gsub('id = "n1"', ('id = "n%d"'):format(n))
      :gsub('addr = "10%.0%.0%.1', 'addr = "10.0.0.' .. n)
      :gsub("0%.0%.0%.0", "10.0.0." .. n)
    local command = "printf %%s %s | sudo tee %s"
    assert(succeeds(terminal, command:format(shell.quote(own), (path:gsub("n1", "n" .. n)))))
  end
end

-- Runs `systemctl edit` for each node, in a pseudo-terminal, with an editor that enters the text.
local function edit_units(terminal, command, text)
  local entered = os.tmpname()
  shell.write(entered, text)
  for n = 1, 3 do
    local own = command:gsub("n1$", "n" .. n)
    announce(own)
    own = own:gsub("^sudo", "sudo SYSTEMD_EDITOR='cp --no-preserve=mode " .. entered .. "'")
    assert(succeeds(terminal, ("script -qec %s /dev/null"):format(shell.quote(own))))
  end
end

-- ---- the pages ----

local function follow_block(terminal, topic, block)
  local before = block.before:gsub("\n", " ")
  local folder = before:match "Create the folder `(.-)`"
  if folder then enter(terminal, "mkdir " .. folder, "", block) end
  local dev = before:match "[Rr]un `(moonclave dev [^`]*)`"
  if dev and topic ~= "backups" then enter(terminal, dev, "", block) end

  if terminal:save(before, block.text) then return end
  local config = before:match "create the config file `(.-)`"
  if config then return configure(terminal, config, block.text) end
  local edit = before:match "`(sudo systemctl edit .-)`"
  if edit then return edit_units(terminal, edit, block.text) end

  local is_shell = block.kind == "console" or block.kind == "text" or block.kind == "sh"
  assert(is_shell, "this block is not saved:\n" .. block.text)
  local text = block.text:gsub("\\\n", "")
  if block.kind == "sh" then text = text:gsub("[^\n]+", "$ %0") end
  text = ("\n" .. text):gsub(reader.PROMPT .. "([^\n]*)", "\n$ moonclave repl -e '%1'")
  for command, shown in reader.commands(text) do
    (enter_on[topic] or enter)(terminal, command, shown, block)
  end
end

local function follow(path, topic)
  print("== " .. path)
  local terminal <close> = open_terminal()
  local section
  local required = shell.read("/guide/" .. path):gsub("\n## Next steps\n.*", "")
  for before, kind, note, text in required:gmatch(reader.BLOCK) do
    section = before:match ".*\n## ([^\n]*)" or section
    local block = { section = section, before = before, kind = kind, note = note, text = text }
    follow_block(terminal, topic, block)
  end
end

io.stdout:setvbuf "line"
cluster.program = "moonclave"
cluster.run(function()
  local list = shell.read("/guide/README.md"):match "\n## Start here\n(.-)\n## "
  for path, topic in list:gmatch "%]%((([%l-]+)%.md)%)" do
    follow(path, topic)
  end
  follow("backups.md", "backups")
end)
print(count .. " commands did what the pages show")
