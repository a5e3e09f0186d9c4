-- Tests restoring a snapshot: how it is read, what is checked, and what happens to waiting
-- commands.
local base = require "native.base"
local sessions = require "native.sessions"
local state = require "native.state"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local NEVER, lone, write = support.NEVER, support.lone, support.write
local PIECE = 131072

-- Returns a world whose single node is down, and that node's snapshot { meta, bytes }.
local function down(options)
  options = options or {}
  local w = world.new { nodes = 1, settings = NEVER }
  for k, v in pairs(options.node or {}) do
    w.n1.options[k] = v
  end
  w:bootstrap()
  w:elect "n1"
  write(w, options.count or 5, options.size)
  w.n1:run_admin "snapshot"
  w.n1:crash()
  return w, w.n1.disk.snapshots[w.n1.disk.snapshot.index]
end

-- Starts n1 from a snapshot with these bytes and these changes of its metadata. Returns the code
-- and text of its fatal error, if any.
local function ends(w, bytes, meta)
  local index = w.n1.disk.snapshot.index
  local changed = {}
  for k, v in pairs(w.n1.disk.snapshot) do
    changed[k] = v
  end
  changed.size = #bytes
  for k, v in pairs(meta or {}) do
    changed[k] = v
  end
  local intact = w.n1.disk.snapshots[index]
  w.n1.disk.snapshots[index] = { meta = changed, bytes = bytes }
  w.n1:start { durable = { snapshot = changed } }
  for _ = 1, 5 do
    if not w.n1.fatal then w:settle() end
  end
  local fatal = w.n1.fatal or {}
  w.n1:crash()
  w.n1.disk.snapshots[index] = intact
  return fatal.code, fatal.text
end

-- Applies `edit` to the snapshot's system tree, which has this hash. Returns the new bytes, and the
-- change of the metadata.
local function with_system(bytes, hash, edit)
  local restore, tree = state.restore(), state.new()
  local ok, used = restore:feed(bytes)
  assert(ok)
  assert(restore:finish(hash, tree))
  tree:begin()
  edit(tree:root())
  tree:commit()
  return tree:encode() .. bytes:sub(used + 1), { system_hash = tree:hash() }
end

describe("a node that starts from a snapshot", function()
  it("reads it in consecutive pieces, and nothing beyond its end", function()
    local w <close> = lone()
    write(w, 60, 8000)
    w.n1:run_admin "snapshot"
    local size = w.n1.disk.snapshot.size
    w.n1:restart()
    local offsets = {}
    for _ = 1, 20 do
      for _, job in ipairs(w.n1.jobs) do
        offsets[#offsets + 1] = job.offset
      end
      if not w.n1:work(1) then break end
    end
    local wanted = {}
    for offset = 0, size - 1, PIECE do
      wanted[#wanted + 1] = offset
    end
    assert.same(wanted, offsets)
    assert.is_true(#wanted > 3)
    assert.is_false(w.n1.host:status().snapshot.restoring)
  end)

  it("ignores the result of a read that it is not waiting for", function()
    local w <close>, snapshot = down { count = 60, size = 8000 }
    w.n1:start()
    local first = w.n1.jobs[1]
    w.n1.host:snapshot_done { kind = "read", token = first.token + 1, bytes = "nonsense" }
    assert.is_nil(w.n1.fatal)
    w:settle()
    assert.equal(60, #w.n1.machine.commands)
    w.n1.host:snapshot_done {
      kind = "read",
      token = first.token,
      bytes = snapshot.bytes:sub(1, 10),
    }
    assert.is_nil(w.n1.fatal)
    assert.equal(60, #w.n1.machine.commands)
  end)

  it("stops if a read fails, returns nothing, or returns too much", function()
    for _, report in ipairs {
      { code = "unavailable", bytes = "\x81" },
      { bytes = "" },
      { more = true },
    } do
      local w <close>, snapshot = down()
      w.n1:start()
      local job = w.n1.jobs[1]
      w.n1.host:snapshot_done {
        kind = "read",
        token = job.token,
        code = report.code,
        bytes = report.more and snapshot.bytes .. "x" or report.bytes,
      }
      assert.equal("corrupt", w.n1.fatal.code)
      assert.matches("its file is incomplete", w.n1.fatal.text)
    end
  end)

  it("stops if the data is truncated, too long, malformed, or has the wrong hash", function()
    local w <close>, snapshot = down()
    local code, text = ends(w, snapshot.bytes:sub(1, 20))
    assert.same({ "corrupt", true }, { code, text:find("ends in the middle", 1, true) ~= nil })
    code, text = ends(w, snapshot.bytes .. "x")
    assert.same({ "corrupt", true }, { code, text:find("bytes after it", 1, true) ~= nil })
    assert.matches("malformed msgpack", (select(2, ends(w, "\xC1"))))
    assert.equal("version", (ends(w, snapshot.bytes, { system_hash = 1 })))
    assert.equal("version", (ends(w, snapshot.bytes, { state_hash = 1 })))
    assert.is_nil((ends(w, snapshot.bytes)))
  end)

  it("stops if a field of the system tree is missing or invalid", function()
    local w <close>, snapshot = down()
    local function says(edit)
      local bytes, meta = with_system(snapshot.bytes, snapshot.meta.system_hash, edit)
      return (ends(w, bytes, meta))
    end
    assert.is_nil(says(function() end))
    for _, key in ipairs {
      "app",
      "settings",
      "level",
      "clock_ms",
      "chain",
      "sessions",
      "entry",
    } do
      assert.equal("corrupt", says(function(root) root:put(key, nil) end), key)
      assert.equal("corrupt", says(function(root) root:put(key, "a text") end), key)
    end
    for _, key in ipairs { "bundle", "config", "hash", "index", "entry" } do
      assert.equal("corrupt", says(function(root) root:get("app"):put(key, nil) end), key)
      assert.equal("corrupt", says(function(root) root:get("app"):put(key, true) end), key)
    end
    assert.equal("corrupt", says(function(root) root:get("app"):put("failed", 5) end))
    for _, where in ipairs { "root", "app" } do
      local function entry(root) return (where == "app" and root:get "app" or root):get "entry" end
      for _, key in ipairs { "index", "seed", "sequence", "session", "term", "time_ms" } do
        assert.equal(
          "corrupt",
          says(function(root)
            entry(root):put(key, nil)
            entry(root):put("other", 1) -- This keeps the number of fields the same.
          end),
          key
        )
      end
      assert.equal("corrupt", says(function(root) entry(root):put("other", 1) end))
    end
    for _, only in ipairs { "id", "index" } do
      assert.equal("corrupt", says(function(root) root:make("restored"):put(only, 1) end), only)
    end
    assert.equal("version", says(function(root) root:put("sessions", 1) end))
    for level, code in pairs {
      [0] = "corrupt",
      [3] = "version",
      [4] = "version",
      [99] = "version",
    } do
      assert.equal(code, says(function(root) root:put("level", level) end))
    end
    assert.equal("corrupt", says(function(root) root:get("settings"):put(1, 5) end))
    assert.equal(
      "corrupt",
      says(function(root) root:get("settings"):put("session_window", "x") end)
    )
    assert.equal(
      "version",
      says(function(root) root:get("settings"):put("session_window", 0) end)
    )
    assert.equal(
      "version",
      says(function(root) root:get("settings"):put("request_timeout_ms", 5000) end)
    )
    assert.equal("version", says(function(root) root:get("settings"):put(("s"):rep(64), 1) end))
    assert.equal("version", says(function(root) root:get("settings"):put(("s"):rep(63), 1) end))
  end)

  it("uses its replicated settings, or their defaults, and not the node's own flags", function()
    local w <close>, snapshot = down()
    local bytes, meta = with_system(snapshot.bytes, snapshot.meta.system_hash, function(root)
      root:get("settings"):put("session_window", 77)
      root:get("settings"):put("session_timeout_ms", nil)
    end)
    local index = snapshot.meta.index
    local changed = {}
    for k, v in pairs(snapshot.meta) do
      changed[k] = v
    end
    changed.size, changed.system_hash = #bytes, meta.system_hash
    w.n1.disk.snapshots[index] = { meta = changed, bytes = bytes }
    w.n1:start {
      durable = { snapshot = changed },
      settings = { session_window = 5, session_timeout_ms = 9000, request_timeout_ms = 777 },
    }
    w:settle()
    local now = w.n1.machine.settings
    assert.same(
      { 77, 3600000, 777 },
      { now.session_window, now.session_timeout_ms, w.n1.settings.request_timeout_ms }
    )
  end)

  it("expects no state in it if the app had not loaded", function()
    local w <close>, snapshot = down { node = { bundle = "BROKEN" }, count = 0 }
    assert.equal("corrupt", (ends(w, snapshot.bytes .. "\x90")))
    assert.is_nil((ends(w, snapshot.bytes)))
  end)

  it("stops if the app loaded where the snapshot was taken, but does not load here", function()
    local w <close>, snapshot = down()
    w.n1.on_load = function() return "another Lua" end
    local code, text = ends(w, snapshot.bytes)
    assert.equal("corrupt", code)
    assert.matches("cannot be restored: .*another Lua", text)
  end)
end)

describe("proposed commands that a new leader's snapshot covers", function()
  it("have an unknown outcome unless they are in a session; later ones keep waiting", function()
    local w <close> = world.cluster { nodes = 3, settings = NEVER }
    local opened = w.n1:submit(sessions.body "open", { kind = "session" })
    w:settle()
    local session = base.unpack(w.n1.replies[opened].body).session
    w:advance(150)
    w:isolate "n1"
    local plain = w.n1:submit "first"
    w.n1:iterate()
    local once = w.n1:submit("second", { session = session, sequence = 1, timeout_ms = 60000 })
    w.n1:iterate()
    local behind = w.n1:submit("third", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1:flush()
    local at = w.n1.host:status().last_index - 2 -- the index of `plain`
    w:elect "n2" -- The first entry of n2 has the index of `plain`.
    write(w, 1, 20, w.n2)
    assert.equal(at + 1, w.n2.host:status().applied_index)
    w.n2:run_admin "snapshot"
    assert.equal(at + 1, w.n2.disk.base.index)
    w:heal "n1"
    for _ = 1, 30 do
      w:advance(100)
      if w.n1.machine.restored_at then break end
    end
    w:settle()
    assert.equal("timeout", w.n1.replies[plain].code)
    for _ = 1, 20 do
      w:advance(100)
    end
    assert.equal("ok", w.n1.replies[once].code)
    assert.matches("second$", w.n1.replies[once].body)
    -- Another entry has replaced it, so it was sent to the new leader.
    assert.equal("ok", w.n1.replies[behind].code)
    local count = 0
    for _, command in ipairs(w.n1.machine.commands) do
      if command.body == "second" then count = count + 1 end
    end
    assert.equal(1, count)
  end)
end)
