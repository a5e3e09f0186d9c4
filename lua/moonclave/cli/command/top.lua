local channel = require "moonclave.channel"
local cluster = require "moonclave.cli.cluster"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local nodes = require "moonclave.cli.top.nodes"
local plural = require "moonclave.base.format".plural
local screens = require "moonclave.cli.top.screen"
local terminal = require "moonclave.cli.shell.terminal"
local tty = require "moonclave.tty"

local INPUT_S = 60 -- how long a question waits for the user

-- ---- questions, in the last line ----

-- Reads a line, or returns nil if the user cancels. The cluster is not polled meanwhile.
local function ask_line(top, question)
  local line = ""
  while true do
    top.screen:draw(top, question .. line .. "_")
    local key, why = top.screen:key(1)
    if key == "\27" or why == "ended" then return nil end
    if key == "\r" or key == "\n" then return line ~= "" and line or nil end
    if key == "\127" or key == "\b" then line = line:sub(1, -2) end
    if key and key:find "^[ -~]$" then line = line .. key end
  end
end

local function ask_yes(top, question)
  local key, why
  repeat
    top.screen:draw(top, question)
    key, why = top.screen:key(INPUT_S)
  until why ~= "resized"
  return key == "y" or key == "Y"
end

-- ---- operations ----

local function show_message(top, text)
  top.message = text
  top.screen:draw(top)
end

-- Runs an operation and shows its outcome. Ctrl-C ends the waiting.
local function perform(top, doing, id, operation)
  show_message(top, ("%s %s ..."):format(doing, id))
  local done, err = tty.interruptible(operation)
  if err == tty.interrupted then err = "stopped waiting; it may still be applied" end
  show_message(
    top,
    ("%s %s: %s"):format(
      doing,
      id,
      done and "done" or type(err) == "table" and err.message or err
    )
  )
end

-- Describes the consequence of losing the selected member's vote. The text is empty if the member
-- does not vote.
local function describe_loss_of_vote(top)
  local stay, responsive, chosen = 0, 0, top.nodes[top.selected]
  if chosen.member.role ~= "voter" then return "" end
  for _, node in ipairs(top.nodes) do
    if node ~= chosen and node.member.role == "voter" then
      stay, responsive = stay + 1, responsive + (node.status and 1 or 0)
    end
  end
  return ("%s, %s, %d must "):format(
    plural(stay, "voter stays", "voters stay"),
    plural(responsive, "answers", "answer"),
    stay // 2 + 1
  )
end

local ACTIONS = {
  t = { "transfer leadership to", cluster.transfer },
  p = { "make a voter of", cluster.promote },
  d = { "make a learner of", cluster.demote, describe_loss_of_vote },
  x = { "remove", cluster.remove, describe_loss_of_vote },
}

local function act_on_selected(top, doing, operation, meaning)
  local id = top.nodes[top.selected].id
  if
    not ask_yes(top, ("%s %s? %s[y/N] "):format(doing, id, meaning and meaning(top) or ""))
  then
    return
  end
  perform(top, doing, id, function() operation(top.cluster, id) end)
end

local function add(top)
  local line = ask_line(top, "add (ID HOST:PORT of a node started with --join): ")
  if not line then return end
  local id, address = line:match "^(%S+) (.+)$"
  if not id then
    return show_message(top, "not done: type ID HOST:PORT, as in n4 127.0.0.1:5004")
  end
  perform(top, "add", id, function() top.cluster:add { id = id, address = address } end)
end

local STEPS = { k = -1, ["\27[A"] = -1, ["\27OA"] = -1, j = 1, ["\27[B"] = 1, ["\27OB"] = 1 }

local function handle_key(top, key)
  top.message = nil
  if STEPS[key] then
    top.selected = math.max(1, math.min(top.selected + STEPS[key], #top.nodes))
  end
  if ACTIONS[key] then act_on_selected(top, table.unpack(ACTIONS[key])) end
  if key == "a" then add(top) end
end

local function watch(top, interval)
  local due = channel.clock() + interval
  while true do
    top.screen:draw(top)
    local key, why = top.screen:key(due - channel.clock())
    if key == "q" or why == "ended" then return end
    if key then
      handle_key(top, key)
    elseif not why then
      top:ask()
      due = channel.clock() + interval
    end
  end
end

return {
  summary = "watch the cluster in a live, full-screen view",
  unstable = true,
  usage = "[--addr HOST:PORT] [--interval MS]",
  help = [[
Shows a full-screen view of the cluster, which is updated every second. The top of the screen has
the leader, the term, the number of elections since `top` started, and the rate and latency of
commits. Each member's log is drawn as a bar, in which # is committed, + is not yet committed, and .
is missing. Next to the bar are the member's lag, disk writes and response time. For the selected
member, the view also shows its snapshot, memory and CPU use.

The lower part lists the state's largest tables, and the busiest commands, queries and routes.
`busy` is the share of the last interval that was spent in each. For a route this includes waiting,
so it can exceed 100%.

Select a member with the arrow keys, or with j and k. Then press t to make it the leader, p to
promote it, d to demote it, or x to remove it. Press a to add a node, and q to quit. Each change
shows its effect on the voters, and asks for confirmation. Set NO_COLOR to turn colours off. In
scripts, use `moonclave status` instead.

  moonclave top --addr 127.0.0.1:5002
]],
  flags = {
    {
      "addr",
      "addresses of nodes; asks the first that responds (127.0.0.1:5001)",
      value = "HOST:PORT,...",
      default = "127.0.0.1:5001",
    },
    {
      "interval",
      "time between updates (1000)",
      value = "MS",
      min = 100,
      max = 60000,
      default = 1000,
    },
    flags.SECRET,
    flags.CONFIG,
  },
  run = function(options)
    local connected <close> = terminal.connect { addr = options.addr, timeout = 0, yes = true }
    connected.deadline = nil -- each operation has its own deadline
    local top = nodes.new(connected)
    function connected.print(_, text) show_message(top, text) end
    function connected.wait_text(_, text)
      if text then show_message(top, text) end
    end
    top:ask()
    local screen <close> = screens.open()
    if not screen then
      fail("usage", "stdout and stdin must be a terminal: use `%s status`", arg[0])
    end
    top.screen = screen
    watch(top, options.interval / 1000)
  end,
}
