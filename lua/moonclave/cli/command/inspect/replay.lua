local archive = require "moonclave.archive"
local backups = require "moonclave.cli.backups"
local fail = require "moonclave.cli.cluster".fail
local folders = require "moonclave.folders"
local fsm = require "moonclave.fsm"
local history = require "moonclave.cli.history"
local log = require "moonclave.cli.command.inspect.log"
local mirror = require "moonclave.cli.shell.mirror"
local printer = require "moonclave.cli.printer"
local replicas = require "moonclave.replica"
local tty = require "moonclave.tty"

local SHOWN = 20 -- how many changes of one entry are shown without --all

-- Splits a path like prices.7, list[3] or items["a.b"] into a list of texts.
local function parse_key(path)
  local keys, rest = {}, path:find "^%[" and path or "." .. path
  while rest ~= "" do
    local key, after
    for _, pattern in ipairs { "^%.([^.[]+)(.*)", "^%[(%-?%d+)%](.*)", '^%["(.-)"%](.*)' } do
      if not key then key, after = rest:match(pattern) end
    end
    if not key then fail("usage", '--key %s is not a path: write prices.7, list[3] or items["a.b"]', path) end
    keys[#keys + 1], rest = key, after
  end
  return keys
end

local function read_app(path)
  local bundle, code, text = fsm.bundle(path)
  if bundle then code, text = fsm.verify(bundle) end
  if code ~= "ok" then fail(code, "--app: %s", text) end
  return bundle
end

-- ---- the state to start from: { name, index, meta, pieces } ----

local function read_backup(path, first, last)
  local reader <close>, pieces, about = archive.reader(), {}, nil
  backups.each_piece({ wait_text = function() end }, "reading", path, function(bytes)
    local result, code, text = reader[bytes and "feed" or "finish"](reader, bytes)
    if not bytes then about = result elseif result ~= "" then pieces[#pieces + 1] = result end
    return result, code, text
  end)
  if about.index < first - 1 or about.index >= last then
    fail("usage", "%s is of index %d, and the log holds entries %d to %d: use a backup of index %d to %d", path,
      about.index, first, last, first - 1, last - 1)
  end
  return { name = "the backup", index = about.index, meta = select(2, reader:origin()), pieces = pieces }
end

local function find_base(folder, about, options)
  local first
  folder:entries(1, math.maxinteger, function(entry) first = entry.index return true end)
  if not first then fail("not_found", "the log of %s is empty: there is nothing to replay", options[1]) end
  if options.backup then return read_backup(options.backup, first, about.last_entry) end
  local index = about.snapshot and about.snapshot.index
  if not index or first == 1 and (options.from or 1) <= index then return { name = "the start", index = 0 } end
  local early = (options.from or 1) <= index
  local meta, pieces
  index, meta, pieces = folder:snapshot(early)
  local more = first <= index and (not early and "without --from the replay begins as early as it can" or
    ("entries %d to %d need an older state: give --backup FILE, of index %d to %d"):format(first, index, first - 1,
      index - 1))
  return { name = "the snapshot", index = index, meta = meta, pieces = pieces, more = more }
end

-- Returns the history in a backup, a description like that of a data folder, and the state to start from.
local function open_backup(path, options)
  if options.backup then fail("usage", "--backup needs a data folder, and %s is a backup", path) end
  local reader <close>, about = backups.read({ wait_text = function() end }, path)
  local past = history.decode(backups.history(reader) or
    fail("usage", "%s holds a state and no entries: make a backup with `%s backup FILE --history`", path, arg[0]))
  local index, meta, pieces = past:snapshot()
  return past, { last_entry = about.index, committed = about.index, snapshot = about },
    { name = meta and "the snapshot" or "the start", index = index, meta = meta, pieces = pieces }
end

-- Returns the first and the last entry to show, and a text that says which entries could be shown.
local function find_range(base, last, options)
  local from, to = options.from or base.index + 1, math.min(options.to or last, last)
  local text = base.index >= last and ("no entry follows %s at index %d"):format(base.name, base.index) or
    ("entries %d to %d can be replayed from %s"):format(base.index + 1, last, base.name)
  if base.more then text = text .. "; " .. base.more end
  if from <= base.index or from > to then fail("not_found", "that range cannot be replayed: %s", text) end
  return from, to, text
end

-- ---- printing ----

local Run = {}
Run.__index = Run

function Run:note(format, ...) (self.options.json and io.stderr or io.stdout):write("-- ", format:format(...), "\n") end

function Run:text(value) return value == nil and "(none)" or printer.line(value, self.options.all) end

function Run:answer(outcome)
  return (outcome.code == "ok" and "" or outcome.code .. " ") .. self:text(outcome.answer)
end

-- The answer to a batch of the Redis port becomes a list, with the answer to each call that has run.
local function unpack_batch(entry, outcome)
  if not outcome or outcome.code ~= "ok" or type(entry.payload) ~= "table" then return end
  if entry.payload.command == fsm.BATCH then outcome.answer = fsm.batch_replies(outcome.bytes) end
end

-- Returns the changes that --key selects, each one once.
function Run:select(changes)
  local list, seen = {}, {}
  for _, whole in ipairs(changes) do
    local change = mirror.within(whole, self.key or {})
    local path = change and printer.path(change.keys)
    if path and not seen[path] then list[#list + 1], change.path, seen[path] = change, path, true end
  end
  return list
end

function Run:print_changes(changes, between)
  for i, change in ipairs(changes) do
    if i > SHOWN and not self.options.all then return io.write("    and ", #changes - SHOWN, " more (--all)\n") end
    io.write("    ", change.path, ": ", self:text(change.before), between, self:text(change.after), "\n")
  end
end

-- Prints an entry. With --app, `other` is the outcome with the next app, and `changes` are the differences between the
-- two apps.
function Run:print(entry, outcome, changes, other)
  local command, committed = entry.type == "command", entry.index <= self.committed
  self.shown = self.shown + 1
  unpack_batch(entry, outcome)
  unpack_batch(entry, other)
  if self.options.json then
    local payload = command and type(entry.payload) == "table" and entry.payload or {}
    return io.write(printer.json { index = entry.index, term = entry.term, type = entry.type, time_ms = entry.time_ms,
      session = entry.session, sequence = entry.sequence, key = entry.key, command = payload.command,
      arguments = payload.arguments, code = outcome.code, answer = outcome.answer, ran = outcome.ran,
      took_us = outcome.took_us, known_committed = committed, state_hash = self.real:hash(), changes = changes,
      timers = outcome.timers[1] and outcome.timers,
      next = other and { code = other.code, answer = other.answer, took_us = other.took_us } }, "\n")
  end
  if not committed and not self.warned then
    self.warned = true
    self:note("this folder does not tell whether the entries after %d were committed", self.committed)
  end
  io.write(log.line_of(entry, 0, self.options.all), ("  [%.3f ms]\n"):format(outcome.took_us / 1000))
  for i, one in ipairs(outcome.timers) do
    if i > SHOWN and not self.options.all then
      io.write("    and ", #outcome.timers - SHOWN, " more timers (--all)\n")
      break
    end
    io.write(("    timer %d, %d ms late: %s %s => %s\n"):format(one.timer, one.late_ms, one.body[1],
      self:text(one.body[2]), self:answer(one)))
  end
  if outcome.bytes ~= "" or outcome.code ~= "ok" then
    io.write("    => ", self:answer(outcome), other and other.differs and ", next app: " .. self:answer(other) or "",
      command and not outcome.ran and "  (not run: a duplicate, or refused)" or "", "\n")
  end
  self:print_changes(changes, other and ", next app: " or " -> ")
end

-- ---- applying ----

-- Switches the second replica to the next app, after that entry, unless there is no app yet.
function Run:migrate(index)
  local copy = mirror.new(self.next)
  local from, to = self.next:upgrade(self.bundle)
  if not from then return end
  self.next_copy = copy
  local changes = self:select(copy:update())
  self:note("the next app takes over after entry %d (version %d to %d)", index, from, to)
  if not self.options.json then return self:print_changes(changes, " -> ") end
  io.write(printer.json { type = "migrate", index = index, changes = changes }, "\n")
end

-- Compares the answers, and the values that either app has changed.
function Run:compare(entry, outcome, changes, other)
  local differences = {}
  for _, list in ipairs { changes, self.next_copy:update(other.written) } do
    for _, change in ipairs(list) do
      mirror.compare(change.keys, self.copy:get(change.keys), self.next_copy:get(change.keys), differences)
    end
  end
  differences = self:select(differences)
  other.differs = entry.type == "command" and (other.code ~= outcome.code or other.bytes ~= outcome.bytes)
  if differences[1] or other.differs and not self.key then self:print(entry, outcome, differences, other) end
end

function Run:step(entry)
  if entry.index == self.from then
    self.copy = mirror.new(self.real)
    if self.next then self:migrate(entry.index - 1) end
  end
  local outcome, other = self.real:apply(entry.bytes), self.next and self.next:apply(entry.bytes)
  if not self.copy then return end
  local changes = self.copy:update(not outcome.loaded and outcome.written or nil)
  if not other then
    changes = self:select(changes)
    local is_app = entry.type == "command" or entry.type == "deploy" or entry.type == "init" or outcome.timers[1]
    if changes[1] or is_app and not self.key then self:print(entry, outcome, changes) end
  elseif other.loaded then
    self:migrate(entry.index)
  elseif self.next_copy then
    if outcome.loaded then self:note("entry %d deploys an app: the next app is compared with that", entry.index) end
    self:compare(entry, outcome, changes, other)
  end
end

function Run:check(snapshot)
  if self.real:hash() ~= snapshot.state_hash then
    fail("corrupt", "the replayed state at index %d has the hash %s, the node's snapshot has %s: the node computed " ..
      "something else. In a data folder, --from %d starts from the snapshot", snapshot.index, self.real:hash(),
      snapshot.state_hash, snapshot.index + 1)
  end
  self:note("the state at index %d matches the node's snapshot", snapshot.index)
end

local function replay(options)
  options.all = options.all or not tty.isatty(1)
  local run = setmetatable({ options = options, shown = 0, key = options.key and parse_key(options.key),
    bundle = options.app and read_app(options.app), real = replicas.new(), next = options.app and replicas.new() }, Run)
  local file <close> = io.open(options[1], "rb")
  local folder <close> = not (file and file:read(1)) and folders.open(options[1])
  local source, about = folder, folder and folder:about()
  local base
  if folder then
    base = find_base(folder, about, options)
  else
    source, about, base = open_backup(options[1], options)
  end
  local snapshot = about.snapshot or { index = 0 }
  local from, to, range = find_range(base, about.last_entry, options)
  run.from, run.committed = from, math.max(about.committed, snapshot.index)
  run:note("%s", range)
  for _, replica in ipairs { run.real, run.next } do
    if base.meta then replica:restore(base.meta, base.pieces) end
    source:entries(base.index + 1, math.maxinteger, function(entry)
      if entry.type == "skip" then replica:skip(entry.bytes) end
    end, false, true)
  end
  base.pieces = nil
  source:entries(base.index + 1, to, function(entry)
    if entry.damaged then
      fail("corrupt", "entry %d is damaged: see `%s repair doctor %s`", entry.index, arg[0], options[1])
    end
    run:step(entry)
    if entry.index == snapshot.index then run:check(snapshot) end
    io.flush() -- the next entry may kill the process
  end, false, true)
  run:note("replayed entries %d to %d, %d %s; state hash %s%s", from, to, run.shown,
    run.next and "with differences" or "shown", run.real:hash(), run.next and ", next app " .. run.next:hash() or "")
end

return {
  summary = "run the log of a stopped node or a backup again",
  usage = "DATA [--from INDEX] [--to INDEX] [--key PATH] [--app NEXT] [flags]",
  help = [[
Applies the log of a stopped node again. Prints each command with its answer, the old and new values of
what it changed, and the processor time that it takes here. DATA is the node's data folder, or a file
from `moonclave backup --history`; nothing in it is changed. The replay starts at the oldest state that the
node has kept. The first line tells which entries there are.

  moonclave inspect replay data/n1 --key prices.7
  moonclave inspect replay data/n1 --app shop-v2 --from 5000
]],
  arguments = { "DATA" }, needs = 1,
  flags = {
    { "from", "show entries from this index on", value = "INDEX", min = 1, max = math.maxinteger },
    { "to", "stop after this index", value = "INDEX", min = 1, max = math.maxinteger },
    { "key", "only changes at or below this key of the state", value = "PATH" },
    { "app", "show the answers and values that differ with this app", value = "APP" },
    { "backup", "start from the state in this backup", value = "FILE" },
    { "all", "print all changes, and values in full, at a terminal too" },
    { "json", "one JSON object a line" },
  },
  run = replay,
}
