-- Tests the compatibility level in clusters whose nodes support different ranges of levels. The
-- host takes its range from its platform, so these nodes have levels that no release has yet.
local base = require "native.base"
local crashes = require "unit.node.host.crash_support"
local formats = require "native.formats"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local OLD, NEW = { level_min = 5, level_max = 5 }, { level_min = 5, level_max = 6 }
local LATER = { level_min = 6, level_max = 7 }
local FIRST = { settings = { initial_level = 5 } }

-- Returns a cluster of one node for each release, led by n1. With options.checks, the leader checks
-- apps before it proposes them.
local function cluster(releases, options)
  local w = world.new { nodes = #releases }
  for i, node in ipairs(w.nodes) do
    node.options = merged(merged(node.options, releases[i]), options)
    node.trials = node.options.checks and {}
  end
  w:bootstrap()
  w:elect "n1"
  w:advance(200)
  return w
end

local function levels(w)
  local found = {}
  for i, node in ipairs(w.nodes) do
    found[i] = node.host:status().level
  end
  return found
end

local function restart(w, id, release)
  w:kill(id)
  w[id]:start(release)
  w:connect_all()
  w:advance(500)
end

-- Runs an admin action on n1, and lets the time pass that the action needs.
local function run(w, action, arguments)
  local id = w.n1:admin(action, arguments)
  w:advance(3000)
  if not w.n1:reply_to(id) then
    w.n1.host:background_done()
    w:advance(200)
  end
  return w.n1:reply_to(id)
end

local function finalize(w)
  local code, body = run(w, "finalize")
  assert.equal("ok", code, body.message)
  return body
end

local function rejected(w, code, text, action, arguments)
  local last = w.n1.host:status().last_index
  local found, body = run(w, action or "finalize", arguments)
  assert.equal(code, found)
  assert.matches(text, body.message, 1, true)
  assert.equal(last, w.n1.host:status().last_index)
end

local function stopped(node, pattern)
  assert.equal("version", node.fatal.code)
  assert.matches(pattern, node.fatal.text)
end

local function join(w, release)
  w:add("n4", merged({ address = "127.0.0.1:5004", join = { w.peers[1] } }, release)):start()
  w:connect_all()
  w:advance(1000)
end

describe("a new cluster", function()
  it("starts at the highest level that all founders support, or at initial_level", function()
    for _, case in ipairs {
      { 6, { NEW, NEW, LATER } },
      { 5, { NEW, NEW, OLD } },
      { 5, { NEW, NEW, NEW }, FIRST },
      { 6, { NEW, NEW, LATER }, FIRST },
    } do
      local w <close> = cluster(case[2], case[3])
      assert.same({ case[1], case[1], case[1] }, levels(w))
    end
  end)
end)

describe("a call with arguments that only level 6 allows", function()
  -- These are the MessagePack bytes of 40 nested arrays.
  local DEEP = ("\x91"):rep(40) .. "\x01"

  it("is rejected by each node at level 5, and does not reach the log", function()
    local w <close> = cluster({ NEW, NEW, OLD }, FIRST)
    local last = w.n1.host:status().last_index
    for _, node in ipairs { w.n1, w.n2 } do
      local command, query = node:submit(DEEP), node:query(DEEP)
      w:advance(200)
      assert.same(
        { "bad_request", "bad_request" },
        { node:answer(command), node:answer(query) }
      )
    end
    assert.same({ last, 0 }, { w.n1.host:status().last_index, w.n2:counters().forwards })
  end)

  it("is not rejected by a follower that has missed the change of the level", function()
    local w <close> = cluster({ NEW, NEW, NEW }, FIRST)
    local last = w.n1.host:status().last_index
    w.n1:admin "finalize"
    while w.n1.host:status().last_index == last do
      w:pass(10)
      w.n1:fire_timer()
      w.n1:iterate()
      if w.n1.host:status().last_index == last then w:settle() end
    end
    w:isolate "n3"
    w:advance(200)
    assert.same({ 6, 6, 5 }, levels(w))

    local hasty = w.n3:submit(DEEP, { timeout_ms = 100 })
    local command, query = w.n3:submit(DEEP), w.n3:query(DEEP)
    w:advance(200)
    assert.equal("unavailable", w.n3:answer(hasty))
    w:heal "n3"
    w:advance(3000)
    assert.equal("ok done 1 " .. DEEP, w.n3:answer(command))
    assert.matches("^ok answer", w.n3:answer(query))
  end)
end)

describe("finalize", function()
  it("reloads the app and takes a snapshot on every node, and may be repeated", function()
    local w <close> = cluster({ NEW, NEW, NEW }, FIRST)
    local reply = finalize(w)
    assert.same({ level = 6, previous_level = 5, index = 3 }, reply)
    for _, node in ipairs(w.nodes) do
      assert.same(
        { entry = node.machine.loaded_at, bundle = "BUNDLE", level = 6 },
        node.machine.reloaded
      )
      assert.equal(reply.index, node.disk.snapshot.index)
    end
    assert.same({ level = 6, previous_level = 6, index = 3 }, finalize(w))
    restart(w, "n3", LATER)
    assert.same({ 6, 6, 6 }, levels(w))
  end)

  it("raises the level by one at a time, as far as all members run", function()
    local THIRD = { level_min = 5, level_max = 7 }
    local w <close> = cluster({ THIRD, THIRD, NEW }, FIRST)
    assert.equal(6, finalize(w).level)
    rejected(w, "conflict", "n3 runs a release that supports only levels 5 to 6")
    restart(w, "n3", THIRD)
    assert.equal(7, finalize(w).level)
    assert.same({ 7, 7, 7 }, levels(w))
  end)

  it("proposes one entry for two simultaneous requests", function()
    local w <close> = cluster({ NEW, NEW, NEW }, FIRST)
    w.n1:admin "finalize"
    assert.equal(6, finalize(w).level)
    assert.equal(3, w.n1.host:status().last_index)
  end)

  it("is rejected if app_index is not that of the running app", function()
    local w <close> = cluster({ NEW, NEW, NEW }, FIRST)
    local index = w.n1.host:status().app.index
    rejected(w, "conflict", "has not been tried", "finalize", { app_index = index - 1 })
    rejected(w, "bad_request", "`app_index` is", "finalize", { app_index = tostring(index) })
    assert.equal("ok", (run(w, "finalize", { app_index = index })))
    assert.same({ 6, 6, 6 }, levels(w))
  end)

  it("names a member that is too old, also if it leads or has just gone back", function()
    local w <close> = cluster({ NEW, NEW, NEW }, FIRST)
    restart(w, "n3", OLD)
    assert.equal(5, w.n1.host:status().configuration[3].level_max)
    rejected(w, "conflict", "n3 runs a release that supports only level 5")
    local other <close> = cluster { OLD, NEW, NEW }
    rejected(other, "conflict", "n1 runs a release that supports only level 5")
  end)

  it("names a member that has not responded since the request", function()
    local w <close> = cluster({ NEW, NEW, NEW }, FIRST)
    w:isolate "n3"
    rejected(w, "conflict", "n3 does not respond")
  end)

  it("counts learners", function()
    local w <close> = cluster { NEW, NEW, OLD }
    assert.equal("ok", (run(w, "demote", { id = "n3" })))
    rejected(w, "conflict", "n3 runs a release")
  end)

  it("is not proposed if the app fails the leader's check at the new level", function()
    local w <close> = cluster({ NEW }, merged(FIRST, { checks = true, bundle = "LEVEL 5" }))
    rejected(w, "script_error", "the app does not load at level 6")
  end)

  it(
    "leaves a level that the old release can run if the app fails to load at the entry",
    function()
      local w <close> = cluster({ NEW }, FIRST)
      w.n1.on_reload = function() return "script_error", "it is broken" end
      assert.equal("script_error", (run(w, "finalize")))
      restart(w, "n1", OLD)
      assert.equal("ok done 1 x", w.n1:request "x")
    end
  )

  it("works in a cluster whose app has not loaded", function()
    local w <close> = cluster({ NEW }, merged(FIRST, { bundle = "BROKEN" }))
    assert.equal(6, finalize(w).level)
    assert.is_nil(w.n1.machine.reloaded)
  end)

  it("can be skipped if its entry crashes the node", function()
    local w <close> = cluster({ NEW }, FIRST)
    w.n1:crash()
    local index = w.n1:plant { type = 11, payload = base.pack { level = 6 } }
    restart(w, "n1", { crash_index = index, crashes = 2 })
    crashes.agree(w)
    assert.equal("ok", (run(w, "skip", { index = index })))
    assert.same({ 5 }, levels(w))
  end)
end)

describe("a node that cannot run the cluster's level", function()
  it("stops before the entry, and continues after an upgrade", function()
    local w <close> = cluster({ NEW }, FIRST)
    w.n1:crash()
    w.n1:plant { type = 11, payload = base.pack { level = 6 } }
    restart(w, "n1", OLD)
    stopped(w.n1, "^entry 3 raises the cluster to level 6, .* use a newer release")
    restart(w, "n1", NEW)
    assert.same({ 6 }, levels(w))
  end)

  it("stops at a snapshot that it receives, and continues after an upgrade", function()
    local w <close> = cluster(
      { NEW, NEW, NEW },
      { settings = { initial_level = 5, trailing_entries = 0 } }
    )
    w.n3.held = true
    finalize(w)
    w.n3.held = false
    restart(w, "n3", OLD)
    stopped(w.n3, "^the snapshot at index 3 .* level 6, .* use a newer release")
    restart(w, "n3", NEW)
    assert.same({ 6, 6, 6 }, levels(w))
  end)

  it("stops at a log or a snapshot of a level that is too low", function()
    local w <close> = cluster { OLD }
    for _, what in ipairs { "^the log begins at", "^the snapshot .* has" } do
      restart(w, "n1", LATER)
      stopped(w.n1, what .. " level 5, .* only levels 6 to 7.* an older release")
      restart(w, "n1", OLD)
      assert.equal("ok", (run(w, "snapshot")))
    end
  end)

  it(
    "stops if it has the entry of finalize but no snapshot after it, until it has one",
    function()
      local w <close> = cluster({ NEW }, FIRST)
      assert.equal("ok", (run(w, "snapshot")))
      w.n1:crash()
      w.n1:plant { type = 11, payload = base.pack { level = 6 } }
      restart(w, "n1", LATER)
      stopped(w.n1, "has level 5, .*`moonclave snapshot`")
      restart(w, "n1", NEW)
      restart(w, "n1", LATER)
      assert.same({ 6 }, levels(w))
    end
  )

  it("cannot join", function()
    for level, release in pairs { [5] = LATER, [6] = OLD } do
      local w <close> = cluster({ NEW }, { settings = { initial_level = level } })
      join(w, release)
      stopped(w.n4, "the cluster runs level " .. level .. ", and n4 supports only")
      assert.equal(1, #w.n1.host:status().configuration)
    end
  end)

  it("cannot join while the entry is being applied", function()
    local w <close> = cluster({ NEW }, FIRST)
    w.n1.on_reload = function() return "timeout", "it is long" end
    w.n1:admin "finalize"
    join(w, OLD)
    w.n1.on_reload = nil
    w.n1.host:background_done()
    w:advance(500)
    stopped(w.n4, "the cluster runs level 6, and n4")
  end)
end)

describe("a deploy that does not load", function()
  it("is not proposed, and its error says whether a higher level would help", function()
    local w <close> = cluster({ NEW, NEW, OLD }, { checks = true })
    local needs = "it needs level 6, the cluster runs level 5: "
    rejected(w, "script_error", "unknown feature", "deploy", { bundle = "LEVEL 7" })
    rejected(w, "script_error", needs .. "upgrade n3,", "deploy", { bundle = "LEVEL 6" })
    restart(w, "n3", NEW)
    rejected(
      w,
      "script_error",
      needs .. "run `moonclave upgrade finalize`",
      "deploy",
      { bundle = "LEVEL 6", trial_only = true }
    )
  end)
end)

describe("a restore", function()
  local function step(w, ...)
    local id = w.n1:submit(base.pack { "restore", { ... } }, { kind = "admin" })
    w:advance(200)
    return w.n1:reply_to(id)
  end

  -- Sends a backup that was made by this release. Returns the restore's id and the last reply.
  local function stage(w, release)
    local from <close> = cluster { release }
    from.n1:run_admin "snapshot"
    local backup = from.n1.disk.snapshots[from.n1.disk.snapshot.index]
    local _, begun = step(w, "begin", 7, 1, formats.meta_encode(backup.meta))
    return begun.id, step(w, "chunk", begun.id, 0, backup.bytes)
  end

  it("of a backup below level_min keeps the cluster's level, also without an app", function()
    for _, bundle in ipairs { "BUNDLE", "" } do
      local w <close> = cluster({ LATER, LATER, NEW }, { bundle = bundle })
      assert.equal("ok", (step(w, "commit", (stage(w, OLD)))))
      assert.same({ 6, 6, 6 }, levels(w))
    end
  end)

  it(
    "of a backup from before 1.0.0-rc1 is rejected, with the advice to use that release",
    function()
      local w <close> = cluster { OLD }
      local _, code, body = stage(w, { level_min = 4, level_max = 4 })
      assert.equal("bad_request", code)
      assert.matches("nothing has changed: it has level 4, .* release 1.0.0%-rc1", body.message)
    end
  )

  it("of a backup above the cluster's level is rejected alike by old and new nodes", function()
    local w <close> = cluster { NEW, NEW, OLD }
    local _, code, body = stage(w, NEW)
    assert.equal("bad_request", code)
    assert.matches("it needs level 6, the cluster runs level 5", body.message)
    assert.equal(w.n1.host:status().chain, w.n3.host:status().chain)
  end)

  it("prevents finalize until it has ended", function()
    local w <close> = cluster({ NEW }, FIRST)
    local id = stage(w, OLD)
    rejected(w, "conflict", "a backup is being restored")
    assert.equal("ok", (step(w, "commit", id)))
    assert.equal(6, finalize(w).level)
  end)
end)
