-- Runs the nodes of `moonclave dev` as child processes: starts them, shows their logs, opens a
-- REPL when all are ready, and stops them. Each node stops when its standard input ends. That input
-- is a pipe from this process, so no node outlives this process, even if this process is killed.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local faults = require "moonclave.cli.nodes.faults"
local mailboxes = require "moonclave.cli.nodes.mailbox"
local probe = require "moonclave.cli.cluster".probe
local program = require "moonclave.program"
local setup = require "moonclave.cli.nodes.setup"
local shell_word = require "moonclave.base.format".shell_word
local process = require "moonclave.process"

local M = {}

-- The interval for polling whether the nodes are ready, or the REPL has a request.
local POLL_S = 0.05
local ASK_S = 1.0 -- how long to wait for a node's response
local KILL_AFTER_S = 5.0 -- added to the nodes' own stop_timeout_ms
local NODES_MAX = 9
local SIGINT, SIGTERM = 2, 15

-- A relay needs two descriptors for each client of its node, so it raises its limit as the node
-- does.
local RELAY = 'ulimit -Sn "$(ulimit -Hn)" 2>/dev/null; exec "$0" dev --relay "$1"'

---@class moonclave.cli.nodes.children
---@field nodes { id: string, address: string, port: integer, words: string[] }[]
---  `words` is the node's command line
---@field app_folder string where the REPL's `require` searches
---@field stop_s number     how long a node may take to stop
---@field ready fun()       called when all nodes are ready
---@field has_repl boolean true to open a REPL once all nodes are ready, and stop them when it ends
---@field reset fun(self): string?, string? the REPL's reset(), which returns the same values as an
---  action of faults.lua
---@field joiner fun(labels: string?): table returns a further node for `nodes`, or raises an error
---@field news? file* is set while there is a REPL, which shows the lines that are written to it
---@field print fun(self, number: integer, line: string) receives the nodes' log lines
---@field tick fun(self)   called in each step while the cluster runs
---@field is_reset? boolean true if this cluster replaces one that reset() has stopped
---@field must_restart? boolean is set by `reset`, and cleared if a signal asks this process to end
local children = {}
children.__index = children

local function complain(text, ...)
  io.stdout:flush()
  io.stderr:write("moonclave: dev: ", text:format(...), "\n")
  return 1
end

-- ---- ending ----

function children:each(method)
  for _, node in ipairs(self.nodes) do
    if not node.over then node.child[method](node.child) end
  end
end

function children:stop()
  if self.kill_at then return end
  self.kill_at = channel.clock() + self.stop_s + KILL_AFTER_S
  if self.repl then self.repl:terminate() end
  if self.has_repl then faults.heal(self) end
  self:each "terminate"
end

-- Returns the command that starts the node again.
local function command_line(node)
  local words = { program.path() }
  for i = 2, #node.words do
    local word = node.words[i]
    local plain = not word:find "[^%w_./,:=@%%+-]"
    if word ~= "--stop-with-stdin" then
      words[#words + 1] = plain and word or shell_word(word)
    end
  end
  return table.concat(words, " ")
end

function children:explain(node, ending)
  -- the node was asked to stop
  if self.kill_at and (ending.status == 0 or ending.signal == SIGTERM) then return end

  local how = ending.signal and "by signal " .. ending.signal
    or "with exit code " .. ending.status
  if self.kill_at then
    self.status = complain("%s ended %s", node.id, how)
  elseif not self.all_ready then
    self.status =
      complain("%s ended %s before all nodes were ready: its log above says why", node.id, how)
    self:stop()
  elseif self.repl then
    local why = ending.status and node.last_line and ("\n  %s"):format(node.last_line) or ""
    self.mailbox:send(
      "news",
      ('%s ended %s; start "%s" starts it again%s'):format(node.id, how, node.id, why)
    )
    self.mailbox:send("ended", node.id)
  else
    self.status = 1
    io.stdout:flush()
    io.stderr:write(
      ("%s ended %s; to start it again, type in another terminal:\n  %s\n"):format(
        node.id,
        how,
        command_line(node)
      )
    )
  end
end

-- ---- the logs ----

-- A node whose relay has ended cannot be reached, so it is stopped.
function children:check_relay(node)
  if not node.relay or not node.relay:ended() then return end
  local text = ("the relay of %s ended: %s"):format(
    node.id,
    node.relay:printed():match "[^\n]*"
  )
  if self.repl then
    self.mailbox:send("news", text)
  else
    complain("%s", text)
  end
  node.relay = nil
  node.child:kill()
end

function children:listen(node)
  local number, ending = node.number, node.child:ended()
  local text = (node.rest or "") .. node.child:printed()
  for line in text:gmatch "([^\n]*)\n" do
    self:print(number, line)
    node.last_line = line
    -- A restarted node `replays` its log, during which its state machine prints old lines again.
    node.replays = node.replays and line:match "^%S+ %u+ +(%S+)" ~= "replay"
  end
  node.rest = text:match "[^\n]*$"
  if ending and node.rest ~= "" then self:print(number, node.rest) end
  if not ending then return end
  if node.relay then node.relay:kill() end
  node.over, node.relay, node.rest, node.is_paused = true, nil, nil, false
  self.running = self.running - 1
  self:explain(node, ending)
end

-- Returns when a node that was killed has ended.
function children:await_end(node)
  while not node.over do
    process.wait({ node.child }, POLL_S)
    self:listen(node)
  end
end

-- ---- starting ----

function children:launch(node)
  node.child, node.over, self.running =
    process.run(program.path(), node.words), false, self.running + 1
  node.relay = self.has_repl
    and process.run("/bin/sh", {
      "sh",
      "-c",
      RELAY,
      program.path(),
      ("%d,%d,%s"):format(node.port, node.child:pid(), self.partition_file),
    })
end

local function is_ready(node)
  local status = probe(node.address, ASK_S)
  return status and status.ready
end

function children:await()
  for _, node in ipairs(self.nodes) do
    node.ready = node.ready or is_ready(node)
    if not node.ready then return end
  end
  self.all_ready = true
  self.ready()
  if self.has_repl then self:open_repl() end
end

function children:open_repl()
  local addresses = collections.pluck(self.nodes, "address")
  self.repl = process.run(program.path(), {
    arg[0],
    "repl",
    table.concat(addresses, ","),
    "--app=" .. self.app_folder,
    "--nodes=" .. self.folder,
    credentials.secret_file and "--secret-file=" .. credentials.secret_file or nil,
  }, true)
  self.news = self.mailbox.news
end

-- ---- requests from the REPL ----

-- Starts a further node. During a partition, it is on the side of the nodes that were not named.
function children:join(id, labels)
  local number = #self.nodes + 1
  if number > NODES_MAX then
    return nil, ("this command runs at most %d nodes"):format(NODES_MAX)
  end
  if id ~= "n" .. number then
    return nil, ("the next new node is n%d, not %s"):format(number, id)
  end
  local planned, node = pcall(self.joiner, labels ~= "" and labels or nil)
  if not planned then return nil, node.message or node end
  node.number, node.over, node.side = number, true, self.nodes[1].side and 0
  self.nodes[number] = node
  return faults.start(self, { node })
end

function children:serve(request)
  local name, ids = request:match "^(%l+) (.*)$"
  if name == "join" then return self:join(ids:match "^(%S+) (.*)$") end
  local named = {}
  for id in ids:gmatch "%S+" do
    local node = self.nodes[tonumber(id:match "^n([1-9])$")]
    if not node then
      local text =
        'there is no node %s: this command runs n1 to n%d, and join "n%d" adds a node'
      return nil, text:format(id, #self.nodes, #self.nodes + 1)
    end
    if not named[id] then
      named[#named + 1], named[id] = node, true
    end
  end
  return (faults[name] or self.reset)(self, named)
end

-- A request that stops the cluster gets no reply, because the REPL ends.
function children:serve_all()
  for line in self.mailbox:lines "requests" do
    local number, request = line:match "^(%d+) (.*)$"
    local text, why = self:serve(request)
    if self.kill_at then return end
    self.mailbox:send("replies", number .. (text and " done " .. text or " failed " .. why))
  end
end

-- ---- the loop ----

-- Returns a signal that asks this process to end, or nil. Ctrl-C is meant for the REPL, even while
-- reset() replaces that.
function children:take_signal()
  local signal = process.take_signal()
  local is_resetting = self.must_restart or self.is_reset and not self.kill_at
  if not signal or signal == SIGINT and (self.repl or is_resetting) then return nil end
  self.must_restart = false
  return signal
end

function children:step()
  local signal, all = self:take_signal(), { self.repl }
  if signal and self.kill_at then
    self:each "kill" -- this is the second signal
  elseif signal then
    self:stop()
  end
  if self.repl and not self.kill_at then self:serve_all() end

  for _, node in ipairs(self.nodes) do
    if not node.over then
      all[#all + 1] = node.child
      all[#all + 1] = node.relay or nil
      self:check_relay(node)
      self:listen(node)
    end
  end

  local ending = self.repl and self.repl:ended()
  if ending and ending.signal == SIGINT and not self.kill_at then
    self:open_repl() -- Ctrl-C has come before the REPL could handle it.
  elseif ending then
    self.repl, self.news = nil, nil
    if ending.status ~= 0 and not self.kill_at then self.status = 1 end
    self:stop()
  end

  if not self.all_ready and not self.kill_at then self:await() end
  if self.all_ready and not self.kill_at then self:tick() end

  if self.running == 0 and not self.kill_at and not self.repl then
    self.status, self.kill_at = complain "all nodes have ended", math.huge
  elseif self.running > 0 and self.kill_at and channel.clock() > self.kill_at then
    self.status, self.kill_at =
      complain "killing the nodes that did not stop in time", math.huge
    self:each "kill"
  end

  process.wait(all, POLL_S)
end

-- Runs the nodes until all have ended. They are stopped by Ctrl-C, SIGTERM or the end of the REPL,
-- or when one ends before all are ready.
---@param plan moonclave.cli.nodes.children
---@return integer status  the exit code
function M.run(plan)
  local self = setmetatable(plan, children)
  self.status, self.running = 0, 0
  if self:take_signal() then return 0 end
  local folder <close> = self.has_repl and setup.make_folder() or nil
  if folder then
    self.folder, self.mailbox = folder.path, mailboxes.open(folder.path)
    self.partition_file = folder.path .. "/partition"
  end
  for number, node in ipairs(self.nodes) do
    node.number = number
    self:launch(node)
  end
  while self.running > 0 or self.repl do
    self:step()
  end
  return self.status
end

return M
