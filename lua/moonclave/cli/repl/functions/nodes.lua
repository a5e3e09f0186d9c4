-- The additional functions that the REPL has in `moonclave dev`. The process that runs the nodes
-- does the work (../../nodes/faults.lua). init.lua describes the rows.
local channel = require "moonclave.channel"
local cluster = require "moonclave.cli.cluster"
local fail = require "moonclave.base.errors".fail
local mailboxes = require "moonclave.cli.nodes.mailbox"

local M = {}

local POLL_S, ASK_S = 0.01, 0.5
local REPLY_S, START_S = 30, 30

local requests = 0

-- Returns the lines that the parent has sent since the last call, or nil.
local function news(mailbox)
  local lines = {}
  for line in mailbox:lines "news" do
    lines[#lines + 1] = line
  end
  return lines[1] and table.concat(lines, "\n")
end

-- Returns a table of labels as the value of the flag --label.
local function flag_of(labels)
  local usage = 'labels map names to strings without commas, as in join("n4", { zone = "b" })'
  if type(labels) ~= "table" then fail("usage", usage) end
  local list = {}
  for name, value in pairs(labels) do
    local is_text = type(name) == "string" and type(value) == "string"
    if not (is_text and name:find "^[^%c,=]+$" and value:find "^[^%c,]*$") then
      fail("usage", usage)
    end
    list[#list + 1] = name .. "=" .. value
  end
  return table.concat(list, ",")
end

-- The parent has already escaped the app's text, and its own lines may have colours.
local function show(session, text)
  if text and text ~= "" then session.print_message(text) end
end

-- Replies have the number of their request, because Ctrl-C may have ended the wait for others.
local function ask(session, name, ids)
  local mailbox, deadline = session.mailbox, channel.clock() + REPLY_S
  requests = requests + 1
  mailbox:send("requests", ("%d %s %s"):format(requests, name, table.concat(ids, " ")))

  local outcome, text
  repeat
    if channel.clock() > deadline then
      fail("timeout", "the process that runs the nodes does not respond")
    end
    local reply = mailbox:receive "replies"
    if not reply then cluster.sleep(POLL_S) end
    outcome, text = (reply or ""):match("^" .. requests .. " (%l+) (.*)$")
  until outcome

  show(session, news(mailbox))
  if outcome ~= "done" then fail("usage", "%s", text) end
  return text
end

-- Addresses are left out, so that kill(leader()) works.
local function ids_of(name, ...)
  local ids = {}
  for i = 1, math.max(select("#", ...), 1) do
    local id = select(i, ...)
    if type(id) ~= "string" or not id:find(i == 1 and "^[%w_.-]+$" or "^%S+$") then
      fail("usage", '%s takes the ids of nodes, as in %s "n2"', name, name)
    end
    ids[#ids + 1] = not id:find ":%d+$" and id or nil
  end
  return ids
end

local function fault(name)
  return function(session, ...) show(session, ask(session, name, ids_of(name, ...))) end
end

-- Returns the set of the nodes that have ended by themselves since the last call.
local function take_ended(mailbox)
  local ended = {}
  for id in mailbox:lines "ended" do
    ended[id] = true
  end
  return ended
end

-- Sends a request that starts nodes, and waits until they respond.
local function launch(session, name, words)
  local mailbox, deadline = session.mailbox, channel.clock() + START_S
  take_ended(mailbox)
  for id, address in ask(session, name, words):gmatch "(%S+)=(%S+)" do
    while not session.client:rpc("status", nil, { address = address, timeout = ASK_S }) do
      local has_ended = take_ended(mailbox)[id]
      show(session, news(mailbox))
      if channel.clock() > deadline or has_ended then
        fail("unavailable", "%s does not respond after its start", id)
      end
      cluster.sleep(POLL_S)
    end
  end
end

M.rows = {
  {
    "kill",
    'kill "n2"',
    "crash a node; see also start, pause, partition and heal",
    details = "The node gets SIGKILL, and keeps its data.",
    examples = { 'kill "n2"', "kill(leader())", 'kill("n1", "n2")' },
    run = fault "kill",
  },
  {
    "start",
    'start "n2"',
    "restart a killed node, or resume a paused one",
    details = "The function returns when the node responds.",
    examples = { 'start "n2"' },
    run = function(session, ...) launch(session, "start", ids_of("start", ...)) end,
  },
  {
    "join",
    'join "n4"',
    "start a further node, optionally with labels",
    details = "The function returns when the node responds. "
      .. "The membership policy decides its role.",
    examples = { 'join "n4"', 'join("n4", { zone = "b" })' },
    arguments_max = 2,
    run = function(session, id, labels)
      launch(session, "join", { ids_of("join", id)[1], flag_of(labels or {}) })
    end,
  },
  {
    "pause",
    'pause "n2"',
    "freeze a node, as a stalled machine does",
    details = "The node gets SIGSTOP. Its connections stay open, but it does not respond.",
    examples = { "pause(leader())", "heal()" },
    run = fault "pause",
  },
  {
    "partition",
    'partition "n2"',
    "cut nodes off from the others",
    details = "The named nodes reach only each other. Clients still reach every node. "
      .. "Each further call creates another group.",
    examples = { "partition(leader())", 'partition("n1", "n2")', "heal()" },
    run = fault "partition",
  },
  {
    "heal",
    "heal()",
    "end all partitions and pauses",
    examples = { "heal()" },
    arguments_max = 0,
    run = function(session) show(session, ask(session, "heal", {})) end,
  },
  {
    "reset",
    "reset()",
    "start again with a fresh state",
    details = "All data is removed, and init runs again.",
    arguments_max = 0,
    run = function(session) ask(session, "reset", {}) end,
  },
}

-- Sets session.mailbox and session.news. `folder` has the mailbox.
function M.connect(session, folder)
  session.mailbox = mailboxes.open(folder)
  function session.news() return news(session.mailbox) end
end

return M
