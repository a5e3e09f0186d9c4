-- The data of `moonclave top`: the members, their last responses, and recent events.
local channel = require "moonclave.channel"

local M = {}
M.__index = M

local RESPONSE_S = 0.7
-- After 3 timeouts a node is polled only every 5th time, because each timeout costs RESPONSE_S.
local TIMEOUTS_MAX, RETRY_EVERY = 3, 5
local EVENTS = 16

-- Returns { nodes, selected, leader, term, elections, events, message, calls, tables }. A node has
-- `id`, `member` (its row in the leader's list) and, if it answers, `status` and `seconds` (its
-- response time). `calls` and `tables` are as in app/stats, for the whole cluster and the largest
-- first. A call also has its `rate` and the share of time `busy`.
function M.new(cluster)
  return setmetatable({
    cluster = cluster,
    nodes = {},
    selected = 1,
    elections = 0,
    events = {},
    calls = {},
    tables = {},
  }, M)
end

local function event(self, text, ...)
  table.insert(self.events, os.date "%H:%M:%S  " .. text:format(...))
  if #self.events > EVENTS then table.remove(self.events, 1) end
end

local function take_members(self, members)
  local known, chosen = {}, self.nodes[self.selected]
  for _, node in ipairs(self.nodes) do
    known[node.id] = node
  end
  self.nodes = {}
  for i, member in ipairs(members) do
    if not known[member.id] and self.leader ~= nil then
      event(self, "%s is a member", member.id)
    end
    local node = known[member.id] or { id = member.id, silent = 0, counters = {} }
    self.nodes[i], node.member, known[member.id] = node, member, nil
    if node == chosen then self.selected = i end
  end
  for id in pairs(known) do
    event(self, "%s is no longer a member", id)
  end
  self.selected = math.min(self.selected, #members)
end

-- Sets how much a counter grows per second. If the counter is smaller than before, the node has
-- restarted.
local function take_rate(node, name, value, now)
  local last = node.counters[name]
  node.counters[name] = { value = value, at = now }
  node[name] = last and value >= last.value and (value - last.value) / (now - last.at) or 0
end

local function take_response(self, node, response)
  local status, now = response.result, channel.clock()
  if status and node.silent > 0 then event(self, "%s answers again", node.id) end
  if not status and node.silent == 0 then event(self, "%s does not respond", node.id) end
  node.status, node.seconds, node.silent =
    status, response.seconds, status and 0 or node.silent + 1
  if not status then
    node.counters = {}
    return
  end
  self.id = status.cluster
  take_rate(node, "commits", status.commit_index, now)
  take_rate(node, "disk", status.node_counters.disk_bytes, now)
  take_rate(node, "processor", status.process.cpu_us / 1e6, now)
end

local function ask_nodes(self)
  local nodes, addresses = {}, {}
  for _, node in ipairs(self.nodes) do
    if node.silent < TIMEOUTS_MAX or node.silent % RETRY_EVERY == 0 then
      nodes[#nodes + 1], addresses[#addresses + 1] = node, node.member.address
    else
      node.silent = node.silent + 1
    end
  end
  for i, response in ipairs(self.cluster.client:ask_each(addresses, "status", RESPONSE_S)) do
    take_response(self, nodes[i], response)
  end
end

-- Adds one node's row to the cluster's. Every node runs every command, but only one serves a query
-- or a route.
local function merge_call(all, row)
  for _, field in ipairs {
    "calls",
    "errors",
    "rejections",
    "time_us",
    "longest_us",
    "rate",
    "busy",
  } do
    local overlaps = row.kind == "command" or field == "longest_us"
    all[field] = overlaps and math.max(all[field] or 0, row[field])
      or (all[field] or 0) + row[field]
  end
end

local function take_stats(self, node, stats, by_name)
  local before, now = node.calls or {}, channel.clock()
  node.calls = {}
  for _, row in ipairs(stats.calls) do
    local key = row.kind .. " " .. row.name
    local last = before[key] and before[key].calls <= row.calls and before[key]
    node.calls[key], row.at = row, now
    row.rate = last and (row.calls - last.calls) / (now - last.at) or 0
    row.busy = last and math.max(row.time_us - last.time_us, 0) / 1e6 / (now - last.at) or 0
    if row.calls > 0 then
      if not by_name[key] then
        by_name[key] = { kind = row.kind, name = row.name }
        table.insert(self.calls, by_name[key])
      end
      merge_call(by_name[key], row)
    end
  end
  if node.id == self.leader or not self.tables[1] then self.tables = stats.tables end
end

local function ask_app(self)
  local nodes, addresses, by_name = {}, {}, {}
  for _, node in ipairs(self.nodes) do
    if node.status then
      nodes[#nodes + 1], addresses[#addresses + 1] = node, node.member.address
    end
  end
  self.calls, self.tables = {}, {}
  for i, response in ipairs(self.cluster.client:ask_each(addresses, "app/stats", RESPONSE_S)) do
    if response.result then take_stats(self, nodes[i], response.result, by_name) end
  end
  table.sort(self.calls, function(a, b)
    if a.busy ~= b.busy then return a.busy > b.busy end
    return a.time_us > b.time_us
  end)
  table.sort(self.tables, function(a, b) return a.bytes > b.bytes end)
end

-- Notices elections. Returns the highest term, or nil if no node responds.
local function notice_leader(self)
  local leader, term
  for _, node in ipairs(self.nodes) do
    local status = node.status
    if status and status.term >= (term or 0) then
      if status.term > (term or 0) then leader = nil end
      term, leader = status.term, status.role == "leader" and node.id or leader
    end
  end
  if term and term > (self.term or 0) then
    self.elections, self.term = self.elections + (self.term and term - self.term or 0), term
  end
  if leader and leader ~= self.leader then event(self, "%s leads in term %d", leader, term) end
  if self.leader and not leader then
    event(self, "no leader: %s does not lead any more", self.leader)
  end
  self.leader = leader or false
  return term
end

-- Polls all members once. Raises an error if the first member list cannot be fetched.
function M:ask()
  local members = self.nodes[1] and self.cluster.client:members { timeout = RESPONSE_S }
  if not self.nodes[1] then members = self.cluster:members() end
  if members and members[1] then take_members(self, members) end
  ask_nodes(self)
  if not notice_leader(self) then self.message = "no member answers" end
  ask_app(self)
end

return M
