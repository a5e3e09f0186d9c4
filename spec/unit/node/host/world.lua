-- A cluster that a spec drives by hand: real hosts whose disk, network, clock and state machine are
-- Lua tables. Nothing happens by itself. Writes wait in node.writes, packets wait in world.wire,
-- and time stands still.
--
--   local w <close> = world.new { nodes = 3 }
--   w:bootstrap()  -- all nodes connect and store the first configuration; there is no leader yet
--   w:elect "n1"   -- fires n1's timer until it is the leader
--   local request_id = w.n1:submit "x"
--   w:settle()     -- runs the hosts, completes writes and delivers packets until nothing is left
--   local reply = w.n1.replies[request_id] -- { code =, body = }
local base = require "native.base"
local channel = require "moonclave.channel"
local formats = require "native.formats"
local files = require "unit.node.host.world_files"
local host = require "native.host"
local merged = require "support.merged"

local World = {}
World.__index = World
local Node = {}
Node.__index = Node

local M = { host = host }

function M.new(options)
  options = options or {}
  local w = setmetatable({
    now = 1000000,
    wall = 1700000000000,
    wire = {},
    links = {},
    nodes = {},
    request_id = 0,
    options = options,
    cut = {},
  }, World)
  w.peers = {}
  for i = 1, options.nodes or 1 do
    w.peers[i] = "127.0.0.1:" .. 5000 + i
  end
  for i = 1, options.nodes or 1 do
    w:add("n" .. i, { address = w.peers[i] })
  end
  return w
end

-- Returns the true wall-clock time in milliseconds. It starts at `wall` and advances with `now`.
function World:time() return self.wall + (self.now - 1000000) // 1000 end

-- Advances time without firing any timer.
function World:pass(ms) self.now = self.now + ms * 1000 end

World.__close = function(self)
  for _, node in ipairs(self.nodes) do
    node:crash()
  end
end

-- Adds a node without starting it. `options` are passed to host.new.
function World:add(id, options)
  local node =
    setmetatable({ world = self, id = id, options = options or {}, disk = nil }, Node)
  self.nodes[#self.nodes + 1] = node
  self[id] = node
  node:wipe()
  return node
end

-- ---- one node ----

local incarnations = 100

-- Gives the node a new, uninitialized disk.
function Node:wipe()
  incarnations = incarnations + 1
  self.disk = {
    incarnation = incarnations,
    cluster = 0,
    configuration = "",
    term = 0,
    vote = "",
    entries = {},
    base = { index = 0, term = 0, chain = 0 },
    snapshots = {},
  }
  self.page = { applying = 0, suspect = 0, count = 0 }
end

-- Appends an entry { type, payload, time_ms } to the log on the disk, without telling the host.
-- Returns its index.
function Node:plant(entry)
  local entries = self.disk.entries
  local last = formats.entry_decode(entries[#entries])
  entry.index, entry.term, entry.time_ms =
    last.index + 1, last.term, entry.time_ms or last.time_ms
  entry.chain = formats.entry_chain(entry, last.chain)
  entries[#entries + 1] = formats.entry_encode(entry)
  return entry.index
end

-- Reads the crash marker that the previous process left (node/process/disk/crash_marker.c). Returns
-- the index of the suspect entry and the number of crashes in it.
local function count_crashes(page)
  if page.applying ~= 0 then
    page.count = page.suspect == page.applying and page.count + 1 or 1
    page.suspect, page.applying = page.applying, 0
  end
  return page.suspect, page.count
end

local function machine_of(node)
  local machine = { commands = {}, hash_value = 0 }
  node.machine = machine
  -- A command or query that begins with "long" runs in the background until the spec calls
  -- host:background_done().
  local function postponed() return machine.runs_in == "foreground" or node.host:interrupted() end
  return {
    configure = not node.options.no_configure and function(settings)
      machine.settings = settings
    end or nil,
    load = function(entry, bundle, config)
      machine.load_count = (machine.load_count or 0) + 1
      machine.bundle, machine.config, machine.loaded_at = bundle, config, entry
      if node.on_load then return node.on_load() end
      return bundle:match "BROKEN" and "fsm.lua:1: it is broken" or nil
    end,
    apply = function(entry, body)
      if body:match "^\x92?\xA4?long" and postponed() then return "", "timeout" end
      if node.lacks_record and body == "read" then
        node.host:look_up()
        return "", "timeout"
      end
      local other = node.on_apply and node.on_apply(entry, body)
      machine.commands[#machine.commands + 1] = { entry = entry, body = body }
      machine.hash_value = machine.hash_value * 31 + #body + entry.index
      if body:match "^exhaust" and not node.strong then return "", "internal" end
      if body:match "^reject" then return "rejected " .. body, "rejected" end
      if body:match "^grow" and machine.settings.state_bytes_max > 0 then
        return other or "full " .. body, "state_full"
      end
      return other or ("done %d %s"):format(#machine.commands, body)
    end,
    query = function(body)
      -- The body of a live query is a packed list.
      if body:match "^\x91?\xA4?long" and postponed() then return "", "timeout" end
      if node.on_query then node.on_query(body) end
      if body:match "^exhaust" then return "", "internal" end
      return ("answer %d %s"):format(#machine.commands, body)
    end,
    hash = function() return machine.hash_value end,
    bytes = function() return 1000 * #machine.commands end,
    changes = function() return node.row_changes or "" end,
    last_id = function() return machine.last_id or 0 end,
    -- With the option `expiries`, a spec sets `expiry_ms` to make one expiry due at that time.
    due_ms = node.options.expiries and function() return machine.expiry_ms end or nil,
    expire = function() machine.expiry_ms = nil end,
    snapshot_begin = function() return files.machine_begin(machine) end,
    snapshot_step = function(work) return files.machine_step(machine, work) end,
    snapshot_sum = function()
      assert(machine.writing == "", "the sum of a snapshot that is not whole")
      return machine.damaged or machine.sum -- A spec sets `damaged` to report a wrong checksum.
    end,
    snapshot_end = function() machine.writing = nil end,
    restore_begin = function(entry, bundle)
      machine.bundle, machine.loaded_at, machine.commands, machine.hash_value =
        bundle, entry, {}, 0
      machine.load_count = (machine.load_count or 0) + 1
      machine.reading, machine.damaged = "", nil
      if node.on_load and node.on_load() then return "script_error", node.on_load() end
    end,
    restore_feed = function(bytes) return files.machine_feed(machine, bytes) end,
    restore_finish = function(entry, hash) return files.machine_finish(machine, entry, hash) end,
    set_run_limits = function(where) machine.runs_in = where end,
    -- A bundle with "N steps" runs in the background for N calls of Node:migrate.
    upgrade = function(entry, bundle)
      assert(not machine.staged, "an upgrade begins while a state is staged")
      local from, steps = machine.version or 1, math.tointeger(bundle:match "(%d+) steps")
      local to = math.tointeger(bundle:match "version (%d+)") or from
      if bundle:match "BROKEN" then
        return "script_error", "fsm.lua:1: it is broken", from, to
      end
      machine.upgrade = steps and machine.runs_in == "foreground" and { left = steps } or nil
      if steps and postponed() then return "timeout", "it is long", from, to end
      if not steps and node.on_upgrade then node.on_upgrade() end
      if bundle:match "EXHAUST" and not node.strong then
        return "internal", "no memory", from, to
      end
      if bundle:match "RAISES" then return "script_error", "migrate: it raises", from, to end
      machine.bundle, machine.loaded_at, machine.version = bundle, entry, to
      machine.hash_value = machine.hash_value * 31 + to
      return nil, nil, from, to
    end,
    reload = function(entry, bundle, level)
      if node.on_reload then return node.on_reload() end
      machine.reloaded = { entry = entry, bundle = bundle, level = level }
    end,
    -- A spec can make stage_feed or stage_take fail by returning an error code and a message from
    -- `node.on_stage`.
    stage_begin = function(entry, bundle, settings)
      machine.staged_under = settings
      assert(not machine.staged, "a state is staged before the last one was ended")
      if bundle:match "BROKEN" then return "script_error", "fsm.lua:1: it is broken" end
      machine.staged =
        { commands = {}, hash_value = 0, reading = "", bundle = bundle, loaded_at = entry }
    end,
    stage_feed = function(bytes)
      local code, text
      if node.on_stage then
        code, text = node.on_stage "feed"
      end
      return code and 0 or files.machine_feed(machine.staged, bytes), code, text
    end,
    stage_take = function(entry, bundle, last, hash, settings)
      machine.taken_under = settings
      if node.on_stage and node.on_stage "take" then return node.on_stage "take" end
      local staged = machine.staged
      assert(not machine.writing, "it is taken in the middle of a snapshot")
      assert(
        staged.bundle == bundle and staged.loaded_at.index == entry.index,
        "loaded otherwise than tried"
      )
      local code, text = files.machine_finish(staged, last, hash)
      if code then return code, text end
      machine.replaced = #machine.commands
      machine.bundle, machine.loaded_at, machine.commands = bundle, entry, staged.commands
      machine.hash_value, machine.taken_at = staged.hash_value, last
      machine.load_count = (machine.load_count or 0) + 1
    end,
    stage_end = function() machine.staged = nil end,
    stage_sweep = function() -- Frees the replaced state, one command per call.
      machine.replaced = machine.replaced - 1
      return machine.replaced > 0
    end,
  }
end

local function ports_of(node)
  local world = node.world
  local function packet(kind, to, fields)
    fields.kind, fields.from, fields.to = kind, node.id, to
    fields.identity = node:identity()
    world.wire[#world.wire + 1] = fields
  end
  return {
    now_us = function() return world.now end,
    -- `node.clock_ms` is how far this node's wall clock is ahead.
    wall_ms = function() return world:time() + (node.clock_ms or 0) end,
    slept_us = function() return (node.slept_ms or 0) * 1000 end,
    persist = function(write) node.writes[#node.writes + 1] = write end,
    bootstrap = function(configuration, cluster)
      node.writes[#node.writes + 1] = { configuration = configuration, cluster = cluster }
    end,
    log_read = function(token, first, last, max_bytes)
      node.log_reads[#node.log_reads + 1] =
        { token = token, first = first, last = last, max_bytes = max_bytes }
    end,
    snapshot = function(job) node.jobs[#node.jobs + 1] = job end,
    -- This port exists only if the node has a file of SQL tables, or the uploaded tables of a
    -- backup (`node.has_upload`).
    tables = (node.disk.tables or node.has_upload)
        and function(job)
          if job.kind == "delete" and job.of_backup then node.has_upload = false end
          if node.disk.tables then
            node.jobs[#node.jobs + 1] = { kind = "tables", tables = job }
          end
        end
      or nil,
    -- This port exists only if the world has `disk_bytes`, the size of each disk. `node.disk_bytes`
    -- overrides that size.
    measure_disk = world.options.disk_bytes and function(short)
      node.short_of_space = short
      node.jobs[#node.jobs + 1] = { kind = "measure" }
    end or nil,
    send = function(to, frame, name) packet("message", to, { frame = frame, name = name }) end,
    forward = function(to, request_id, request)
      packet("forward", to, { request_id = request_id, request = request })
    end,
    forward_reply = function(to, request_id, code, body)
      packet("forward_reply", to, { request_id = request_id, code = code, body = body })
    end,
    send_clock_request = function(to) packet("clock_request", to, {}) end,
    send_state_note = function(to, note) packet("state_note", to, { note = note }) end,
    -- Deploys have a trial only if the spec gives the node a list for their ids.
    try_app = node.trials and function(id) table.insert(node.trials, id) end,
    peers = function(peers)
      node.peers = peers
      node.peers_updates = node.peers_updates + 1
      node.says_hello_again = node.peers_updates > 1
    end,
    applying = function(index)
      local page = node.page
      if index == 0 and page.applying >= page.suspect then
        page.suspect, page.count = 0, 0
      end
      page.applying = index
    end,
    store_halt = function(index)
      if node.fails_to_store_halt then return 0 end
      node.page.halt = index
      return 1
    end,
    store_hash = function(record) node.disk.last_hash = record end,
    store_consistency = function(consistency) node.disk.consistency = consistency end,
    evidence = not node.options.no_records and function(evidence) node.evidence = evidence end
      or nil,
    timer = function(at) node.timer = at end,
    reply = function(request_id, code, body)
      assert(not node.within_submit, "answered from within host_submit")
      assert(node.asked[request_id], "an answer to nobody")
      assert(not node.replies[request_id], "answered twice")
      node.replies[request_id] = { code = code, body = body }
      node.reply_order[#node.reply_order + 1] = request_id
    end,
    readmit = function() return node.on_readmit() end,
    role = function(role, term, leader)
      node.role, node.term, node.leader = role, term, leader
    end,
    loaded = function(bundle, config)
      node.loaded[#node.loaded + 1] = { bundle = bundle, config = config }
    end,
    settings = function(settings) node.settings = settings end,
    -- This port exists only if the world has a membership policy. The views are queued here, and
    -- Node:decide answers them.
    policy = world.options.policy and function(request_id, view)
      node.views[#node.views + 1] =
        { request_id = request_id, bytes = view, view = (base.unpack(view)) }
    end or nil,
    stopped = function() node.stopped = node.stopped + 1 end,
    fatal = function(code, text) node.fatal = { code = code, text = text } end,
    log = function(level, text) node.log[#node.log + 1] = level .. " " .. text end,
    event = function(kind, bytes)
      local data, size = base.unpack(bytes)
      assert(size == #bytes, "an event's data is one value")
      node.events[#node.events + 1] = { type = kind, data = data }
    end,
  }
end

-- Starts a process on the node's disk.
function Node:start(overrides)
  assert(not self.host, self.id .. " runs")
  local world, o = self.world, {}
  for k, v in pairs(self.options) do
    o[k] = v
  end
  for k, v in pairs(overrides or {}) do
    o[k] = v
  end
  local settings =
    merged({ election_timeout_ms = 1000, heartbeat_ms = 100 }, world.options.settings)
  for k, v in pairs(o.settings or {}) do
    settings[k] = v
  end
  self.writes, self.log_reads, self.replies, self.asked, self.log, self.loaded =
    {}, {}, {}, {}, {}, {}
  self.jobs = files.open(self.disk)
  self.reply_order, self.events = {}, {}
  self.heard, self.stopped, self.fatal, self.timer, self.views = {}, 0, nil, 0, {}
  self.peers, self.peers_updates, self.says_hello_again = {}, 0, false
  self.role, self.term, self.leader = nil, nil, nil
  local crash_index, crashes = count_crashes(self.page)
  self.host = host.new {
    id = self.id,
    crash_index = o.crash_index or crash_index,
    crashes = o.crashes or crashes,
    incarnation = self.disk.incarnation,
    cluster = self.disk.cluster,
    first_configuration = self.disk.configuration,
    consistency = self.disk.consistency,
    halt_index = self.page.halt,
    last_hash = self.disk.last_hash,
    redact_state = o.redact_state,
    address = o.address,
    peers = (o.auto_join or not o.join) and (o.peers or world.peers) or nil,
    join = o.join,
    was_removed = o.was_removed,
    has_upload = self.has_upload,
    auto_join = o.auto_join,
    labels = o.labels,
    bundle = o.bundle or "BUNDLE",
    config = o.config or "\xC0",
    lua_release = o.lua_release or "5.4.4",
    level_min = o.level_min or channel.level_max,
    level_max = o.level_max or channel.level_max,
    memory_bytes = o.memory_bytes,
    seed = o.seed or #self.id * 1000 + self.disk.incarnation,
    apply_slice_us = o.apply_slice_us or 0,
    settings = settings,
    ports = ports_of(self),
    machine = machine_of(self),
  }
  self.host:start(merged({
    term = self.disk.term,
    vote = self.disk.vote,
    promise_us = self.disk.promise_us,
    configuration = self.disk.configuration,
    entries = table.move(
      self.disk.entries,
      self.disk.base.index + 1,
      #self.disk.entries,
      1,
      {}
    ),
    base = self.disk.base,
    snapshot = self.disk.snapshot,
  }, o.durable))
  return self
end

-- Ends the process, and loses its pending writes. The other nodes notice only after World:lose.
function Node:crash()
  if not self.host then return end
  self.host:close()
  self.host = nil
  for link in pairs(self.world.links) do
    if link:match("^" .. self.id .. "%-") or link:match("%-" .. self.id .. "$") then
      self.world.links[link] = nil
    end
  end
end

function Node:restart(overrides)
  self:crash()
  return self:start(overrides)
end

function Node:identity()
  return {
    id = self.id,
    incarnation = self.disk.incarnation,
    cluster = self.host:hello().cluster,
  }
end

-- Does one step of the upgrade that is in the background. Returns false if there is none.
function Node:migrate()
  local upgrade = self.machine.upgrade
  if not upgrade then return false end
  if self.on_upgrade then self.on_upgrade() end
  upgrade.left = upgrade.left - 1
  if upgrade.left == 0 or self.host:interrupted() then self.host:background_done() end
  return true
end

function Node:iterate()
  local iterations = 0
  while self.host and not self.fatal and (self.host:iterate() or self:migrate()) do
    iterations = iterations + 1
    assert(iterations < 10000, "the iterations do not end")
  end
end

-- Advances time until the node's timer is due, and fires only that timer.
function Node:fire_timer()
  self.world.now = math.max(self.world.now, self.timer)
  self.host:timer()
end

local function carry_out(disk, write)
  if write.configuration then
    disk.configuration, disk.cluster = write.configuration, write.cluster
    return
  end
  if write.term then
    disk.term, disk.vote, disk.promise_us = write.term, write.vote, write.promise_us
  end
  if write.truncate_from > 0 then
    for i = #disk.entries, write.truncate_from, -1 do
      disk.entries[i] = nil
    end
  end
  for _, bytes in ipairs(write.entries) do
    assert(
      formats.entry_decode(bytes).index == #disk.entries + 1,
      "a write that does not follow what is on the disk"
    )
    disk.entries[#disk.entries + 1] = bytes
  end
end

-- Completes the pending writes, or only the first `count`, and reports them to the host. Returns
-- true if there were any.
function Node:flush(count)
  local done = 0
  while #self.writes > 0 and done < (count or math.huge) and not self.fatal do
    local write = table.remove(self.writes, 1)
    carry_out(self.disk, write)
    if write.configuration then
      self.host:bootstrapped()
    else
      self.host:persisted(write.sequence)
    end
    done = done + 1
  end
  return done > 0
end

-- Runs the host, completes the writes that it requests, and runs it again. No packet is delivered.
function Node:persist()
  self:iterate()
  self:flush()
  self:iterate()
end

-- Reports a full disk: the first pending write and all later ones are rolled back.
function Node:reject()
  local write = assert(self.writes[1], "nothing to reject")
  self.writes = {}
  if write.configuration then
    self.host:bootstrapped("disk_full")
  else
    self.host:persisted(write.sequence, "disk_full")
  end
end

-- Completes and reports up to `max` pending file jobs. A job that is ordered with the log first
-- completes the pending writes. Returns true if there were any jobs.
function Node:work(max)
  local done = 0
  while #self.jobs > 0 and done < (max or math.huge) and not self.fatal do
    local job = table.remove(self.jobs, 1)
    if files.in_log_order[job.kind] then self:flush() end
    if job.kind == "measure" then
      self.host:disk_measured(
        files.free_bytes(self.disk, self.disk_bytes or self.world.options.disk_bytes)
      )
    elseif job.kind == "receive" and self.rejects_chunks and #(job.bytes or "") > 0 then
      self.host:snapshot_done { kind = job.kind, token = job.token, code = "disk_full" }
    elseif job.kind == "tables" then
      self.host:tables_done(job.tables.handle, files.carry_out_tables(self.disk, job.tables))
    else
      local report = files.carry_out(self.disk, job)
      if report then self.host:snapshot_done(report) end
    end
    done = done + 1
  end
  return done > 0
end

-- Answers the pending views by calling options.policy(view, node, bytes). The policy returns a plan
-- or true, an answer's encoded bytes, nil and an error message, or false to give no answer.
function Node:decide()
  local views = self.views
  self.views = {}
  for _, asked in ipairs(views) do
    local answer, problem = self.world.options.policy(asked.view, self, asked.bytes)
    if type(answer) == "table" or answer == true then answer = base.pack(answer) end
    if answer or problem then
      self.host:policy_decided(asked.request_id, answer or "", problem)
    end
  end
  return #views > 0
end

-- Answers the pending log reads, with at most `max` entries each.
function Node:read_log(max)
  local reads = self.log_reads
  self.log_reads = {}
  for _, read in ipairs(reads) do
    local entries = {}
    local last = math.min(read.last, #self.disk.entries, read.first + (max or math.huge) - 1)
    for i = read.first, last do
      if i <= self.disk.base.index then break end
      entries[#entries + 1] = self.disk.entries[i]
    end
    self.host:log_read(read.token, entries)
  end
  return #reads > 0
end

-- Submits a client's request, and returns its request id.
function Node:submit(body, options)
  local world = self.world
  world.request_id = world.request_id + 1
  local request = merged({ body = body, kind = "command" }, options)
  self.asked[world.request_id] = true
  self.within_submit = true
  self.host:submit(world.request_id, request)
  self.within_submit = false
  return world.request_id
end

function Node:query(body, options)
  options = options or {}
  options.kind = "query"
  return self:submit(body, options)
end

-- Submits an admin request, such as node:admin("add", { id = "n4", address = ... }).
function Node:admin(action, arguments, options)
  local o = merged({ kind = "admin", timeout_ms = 60000 }, options)
  return self:submit(base.pack { action, base.object(arguments or {}) }, o)
end

-- Returns the reply's code and decoded body, or nil if there is no reply yet.
function Node:reply_to(request_id)
  local reply = self.replies[request_id]
  if not reply then return nil end
  return reply.code, (base.unpack(reply.body))
end

-- Returns the reply as text, such as "ok done 1 x" or "timeout", or nil if there is no reply yet.
function Node:answer(request_id)
  local reply = self.replies[request_id]
  if not reply then return nil end
  return reply.code == "ok" and "ok " .. reply.body or reply.code
end

-- Submits a request and lets the world settle. Returns the same as Node:answer.
function Node:request(body, options)
  local request_id = self:submit(body, options)
  self.world:settle()
  return self:answer(request_id)
end

-- Runs `count` commands at once, which raises this leader's burst limit (backlog.c).
function Node:warm_up(count)
  for _ = 1, count do
    self:submit "warm"
  end
  self.world:settle()
end

-- Submits an admin request and lets the world settle. Returns the same as Node:reply_to.
function Node:run_admin(action, arguments, options)
  local request_id = self:admin(action, arguments, options)
  self.world:settle()
  return self:reply_to(request_id)
end

function Node:logged(pattern)
  local found = 0
  for _, line in ipairs(self.log) do
    if line:find(pattern) then found = found + 1 end
  end
  return found
end

-- Returns the data of the node's events of one type.
function Node:events_of(kind)
  local found = {}
  for _, event in ipairs(self.events) do
    if event.type == kind then found[#found + 1] = event.data end
  end
  return found
end

function Node:counters() return self.host:status().counters end

-- ---- connections ----

local function link_name(a, b) return a < b and a .. "-" .. b or b .. "-" .. a end

-- Sends a hello from a to b. Returns true, or nil, an error code and a message if b rejects it. In
-- that case a is notified.
function World:hello(a, b, change)
  local from, to = self[a], self[b]
  local hello = from.host:hello()
  for k, v in pairs(change or {}) do
    hello[k] = v
  end
  local ok, code, text = to.host:receive_hello(hello)
  if ok then
    to.heard[a] = { id = hello.id, incarnation = hello.incarnation, cluster = hello.cluster }
    return true
  end
  from.host:rejected(b, code, text)
  return nil, code, text
end

-- Exchanges hellos in both directions. Returns true, or nil and the code and message of the first
-- rejection.
function World:connect(a, b)
  local ok, code, text = self:hello(a, b)
  if ok then
    ok, code, text = self:hello(b, a)
  end
  if ok then self.links[link_name(a, b)] = true end
  return ok, code, text
end

function World:connect_all()
  for i, a in ipairs(self.nodes) do
    for j = i + 1, #self.nodes do
      local b = self.nodes[j]
      if a.host and b.host and not self.links[link_name(a.id, b.id)] then
        self:connect(a.id, b.id)
      end
    end
  end
end

-- Breaks a connection. Its packets are lost, and the running nodes at its ends are notified.
function World:lose(a, b)
  self.links[link_name(a, b)] = nil
  for i = #self.wire, 1, -1 do
    local p = self.wire[i]
    if link_name(p.from, p.to) == link_name(a, b) then table.remove(self.wire, i) end
  end
  if self[a].host then self[a].host:peer_lost(b) end
  if self[b].host then self[b].host:peer_lost(a) end
end

-- Crashes a node, and notifies all others.
function World:kill(id)
  self[id]:crash()
  for _, other in ipairs(self.nodes) do
    if other.id ~= id then self:lose(id, other.id) end
  end
end

-- Silently drops all packets to and from a node until World:heal is called.
function World:isolate(id) self.cut[id] = true end
function World:heal(id) self.cut[id] = nil end

-- ---- delivering packets and advancing time ----

-- Delivers one packet, or drops it if the receiver is down or unreachable.
function World:deliver(p)
  local to = self[p.to]
  if not to or not to.host or to.fatal then return end
  if self.cut[p.from] or self.cut[p.to] or not self.links[link_name(p.from, p.to)] then
    return
  end
  local identity = to.heard[p.from]
  if p.kind == "message" then
    assert(to.host:receive(identity, p.frame))
  elseif p.kind == "forward" then
    to.host:forwarded(identity, p.request_id, p.request)
  elseif p.kind == "forward_reply" then
    to.host:forward_reply(identity, p.request_id, p.code, p.body)
  elseif p.kind == "clock_request" then
    to.host:receive_clock_request(identity)
  elseif identity then -- a state note may be sent before the hello is accepted
    to.host:receive_state_note(identity, p.note)
  end
end

-- Removes and returns the packets for which `wanted` returns true (by default, all packets).
function World:take(wanted)
  local taken, left = {}, {}
  for _, p in ipairs(self.wire) do
    local list = (not wanted or wanted(p)) and taken or left
    list[#list + 1] = p
  end
  self.wire = left
  return taken
end

-- Removes and returns the requests that a node has forwarded.
function World:take_forwards(from)
  return self:take(function(p) return p.kind == "forward" and p.from == from end)
end

function World:deliver_all(wanted)
  local packets = self:take(wanted)
  for _, p in ipairs(packets) do
    self:deliver(p)
  end
  return #packets > 0
end

local function say_hello_again(self)
  for _, node in ipairs(self.nodes) do
    if node.host and node.says_hello_again then
      node.says_hello_again = false
      for _, other in ipairs(self.nodes) do
        if self.links[link_name(node.id, other.id)] then self:hello(node.id, other.id) end
      end
    end
  end
end

-- Runs the hosts, completes their disk operations and delivers packets until nothing is left to do.
-- Time stands still. The writes and file jobs of a node that has `held` set stay pending.
function World:settle()
  for _ = 1, 1000 do
    local moved = false
    for _, node in ipairs(self.nodes) do
      if node.host and not node.fatal then
        node:iterate()
        if not node.held then moved = node:flush() or moved end
        moved = node.host and node:read_log() or moved
        moved = node.host and node:decide() or moved
        if not node.held then moved = node.host and node:work() or moved end
        node:iterate()
      end
    end
    say_hello_again(self)
    moved = self:deliver_all() or moved
    if not moved then return end
  end
  error("the world does not come to rest", 2)
end

-- Advances time, fires every timer that becomes due, and lets the world settle after each.
function World:advance(ms)
  self:settle()
  local until_us = self.now + ms * 1000
  while true do
    local first
    for _, node in ipairs(self.nodes) do
      local live = node.host and not node.fatal and not node.frozen
      if
        live
        and node.timer > 0
        and node.timer <= until_us
        and (not first or node.timer < first.timer)
      then
        first = node
      end
    end
    if not first then break end
    self.now = math.max(self.now, first.timer)
    first.timer = 0
    first.host:timer()
    first:iterate()
    self:settle()
  end
  self.now = until_us
end

-- Fires only this node's timer until the node is the leader.
function World:elect(id)
  local node = self[id]
  for _ = 1, 50 do
    if node.host:is_leader() then
      self:settle()
      return node
    end
    self.now = math.max(self.now, node.timer)
    node.timer = 0
    node.host:timer()
    node:iterate()
    self:settle()
  end
  error(id .. " is not elected", 2)
end

-- Starts and connects all nodes, so that they form one cluster.
function World:bootstrap()
  for _, node in ipairs(self.nodes) do
    if not node.host then node:start() end
  end
  self:connect_all()
  self:settle()
  for _, node in ipairs(self.nodes) do
    assert(node.disk.cluster ~= 0, node.id .. " is uninitialized")
  end
  return self
end

-- Returns a cluster (by default of three nodes) that has just elected n1. No time has passed since.
function M.elected(options)
  options = options or {}
  options.nodes = options.nodes or 3
  local w = M.new(options)
  w:bootstrap()
  w:elect "n1"
  return w
end

-- Returns a cluster one heartbeat after the election, when all nodes know that n1 is the leader.
function M.cluster(options)
  local w = M.elected(options)
  w:advance(150)
  return w
end

-- Returns a world with a single node, started with these options.
function M.lone(options)
  local w = M.new { nodes = 1 }
  w.n1:start(options)
  w:settle()
  return w
end

-- Returns a world whose single node was restarted after `count` commands, and is waiting to read
-- them from its disk.
function M.restarted(count, body)
  local w = M.lone()
  for i = 1, count do
    w.n1:submit(body or "c" .. i)
  end
  w:settle()
  w.n1:restart()
  for _ = 1, 10 do
    w.n1.host:iterate()
    if #w.n1.log_reads > 0 then return w end
    w.n1:flush()
  end
  error "the log is not read"
end

return M
