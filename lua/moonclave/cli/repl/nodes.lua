-- The additional functions that the REPL has in `moonclave dev`. The
-- process that runs the nodes does the work (../nodes/faults.lua).
local channel = require "moonclave.channel"
local cluster = require "moonclave.cli.cluster"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local help = require "moonclave.cli.repl.help"
local mailboxes = require "moonclave.cli.nodes.mailbox"

local M = {}

local POLL_S, ASK_S = 0.01, 0.5
local REPLY_S, START_S = 30, 30

local ROWS = {
  {
    "kill",
    'kill "n2"',
    "crash a node; see also start, pause, partition and heal",
    "The node gets SIGKILL, and keeps its data.",
    { 'kill "n2"', "kill(leader())", 'kill("n1", "n2")' },
  },
  {
    "start",
    'start "n2"',
    "restart a killed node, or resume a paused one",
    "The function returns when the node responds.",
    { 'start "n2"' },
  },
  {
    "join",
    'join "n4"',
    "start a further node, optionally with labels",
    "The function returns when the node responds. The membership policy decides its role.",
    { 'join "n4"', 'join("n4", { zone = "b" })' },
  },
  {
    "pause",
    'pause "n2"',
    "freeze a node, as a stalled machine does",
    "The node gets SIGSTOP. Its connections stay open, but it does not respond.",
    { "pause(leader())", "heal()" },
  },
  {
    "partition",
    'partition "n2"',
    "cut nodes off from the others",
    "The named nodes reach only each other. Clients still reach every node. "
      .. "Each further call creates another group.",
    { "partition(leader())", 'partition("n1", "n2")', "heal()" },
  },
  { "heal", "heal()", "end all partitions and pauses", nil, { "heal()" } },
  {
    "reset",
    "reset()",
    "start again with a fresh state",
    "All data is removed, and init runs again.",
  },
}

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

-- Puts the functions into `env`, and sets session.news. `folder` has the mailbox.
function M.install(session, env, folder)
  local mailbox, requests = mailboxes.open(folder), 0
  function session.news() return news(mailbox) end
  local function show(text)
    if text and text ~= "" then session:print(text) end
  end

  -- Replies have the number of their request, because Ctrl-C may have ended the wait for others.
  local function ask(name, ids)
    local deadline = channel.clock() + REPLY_S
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

    show(news(mailbox))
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

  for _, name in ipairs { "kill", "pause", "partition" } do
    env[name] = function(...) show(ask(name, ids_of(name, ...))) end
  end

  -- Returns the set of the nodes that have ended by themselves since the last call.
  local function take_ended()
    local ended = {}
    for id in mailbox:lines "ended" do
      ended[id] = true
    end
    return ended
  end

  -- Sends a request that starts nodes, and waits until they respond.
  local function launch(name, words)
    local deadline = channel.clock() + START_S
    take_ended()
    for id, address in ask(name, words):gmatch "(%S+)=(%S+)" do
      while not session.client:rpc("status", nil, { address = address, timeout = ASK_S }) do
        local has_ended = take_ended()[id]
        show(news(mailbox))
        if channel.clock() > deadline or has_ended then
          fail("unavailable", "%s does not respond after its start", id)
        end
        cluster.sleep(POLL_S)
      end
    end
  end

  function env.start(...) launch("start", ids_of("start", ...)) end

  function env.join(id, labels) launch("join", { ids_of("join", id)[1], flag_of(labels or {}) }) end

  function env.heal() show(ask("heal", {})) end

  function env.reset() ask("reset", {}) end

  collections.append(help.functions, ROWS)
end

return M
