-- Tests the action `halt`, which `moonclave repair skip` sends to every member, and the report of
-- an entry that runs for long. skip_spec.lua tests the skip itself.
local crashes = require "unit.node.host.crash_support"
local world = require "unit.node.host.world"

local function status(node) return node.host:status() end

-- Returns the code of the node's response to `halt`, and its message or result.
local function halt(node, index, arguments)
  arguments = arguments or {}
  arguments.index = index
  local code, body = node:run_admin("halt", arguments)
  return code, body.message or body
end

-- Has n1 propose a command that runs in the background on every node. Returns its index.
local function block(w)
  w.n1:submit "\x92\xA4long\x80"
  w:settle()
  w:advance(150)
  return #w.n1.disk.entries
end

describe("a request to halt before an entry", function()
  it("makes only that node halt, also after a crash", function()
    local w <close> = world.cluster()
    local index = #w.n1.disk.entries + 1
    assert.same({ "ok", { halts = true, running = false } }, { halt(w.n2, index) })
    crashes.again(w, w.n2)
    w.n1:submit "x"
    w:advance(300)
    assert.same(
      { 0, index, 0 },
      { status(w.n1).halted_at, status(w.n2).halted_at, status(w.n3).halted_at }
    )
    assert.equal("halted", status(w.n2).fitness)
  end)

  it("is kept although the node crashes on an earlier entry", function()
    local w <close> = world.lone()
    local index = #w.n1.disk.entries + 3
    assert.equal("ok", (halt(w.n1, index)))
    w.n1:submit "exhaust it"
    w:settle()
    w.n1.strong = true
    crashes.again(w, w.n1)
    w:advance(5000)
    w.n1:submit "x"
    w:settle()
    assert.equal(index, status(w.n1).halted_at)
  end)

  it("changes nothing in a dry run", function()
    local w <close> = world.lone()
    local index = #w.n1.disk.entries + 1
    assert.same(
      { "ok", { halts = false, running = false } },
      { halt(w.n1, index, { dry_run = true }) }
    )
    w.n1:submit "x"
    w:settle()
    assert.equal(index, status(w.n1).applied_index)
  end)

  it("is withdrawn by `cancel`, and by the skip", function()
    for _, action in ipairs { "halt", "skip" } do
      local w <close> = world.lone()
      local index = #w.n1.disk.entries + 1
      halt(w.n1, index)
      w.n1:submit "x"
      w:settle()
      halt(w.n1, index + 1, { cancel = true })
      assert.same({ index, index }, { status(w.n1).halted_at, w.n1.page.halt })

      w.n1:run_admin(action, { index = index, cancel = action == "halt" or nil })
      assert.same({ 0, 0 }, { status(w.n1).halted_at, w.n1.page.halt })
      assert.equal(action == "halt" and 1 or 0, #w.n1.machine.commands)
    end
  end)

  it("is refused, even by force, if the node has applied the entry", function()
    local w <close> = world.lone()
    local index = status(w.n1).applied_index
    assert.same(
      { "conflict", "it has applied that entry" },
      { halt(w.n1, index, { force = true }) }
    )
  end)

  it("needs force if the node has applied the entry before it crashed on it twice", function()
    local w <close> = world.lone()
    w.n1:submit "x"
    w:settle()
    local index = status(w.n1).applied_index
    crashes.again(w, w.n1, { crash_index = index, crashes = 2 })
    w:advance(5000)
    assert.same(
      { "conflict", "it has applied that entry before its restart" },
      { halt(w.n1, index) }
    )
    assert.equal("conflict", (w.n1:run_admin("skip", { index = index })))

    assert.equal("ok", (halt(w.n1, index, { force = true })))
    assert.equal("ok", (w.n1:run_admin("skip", { index = index })))
    assert.same({ "ok", { skipped = index } }, { halt(w.n1, index) })
    assert.is_nil(w.n1.fatal)
  end)

  it("needs force if the node does not record what it has applied", function()
    local w <close> = world.lone { settings = { compare_states = 0 } }
    local index = #w.n1.disk.entries + 1
    assert.matches("has no record", select(2, halt(w.n1, index)))
    assert.equal("ok", (halt(w.n1, index, { force = true })))
  end)

  it("needs force if the node has started without its last hash", function()
    local w <close> = world.lone()
    w.n1:submit "x"
    w:settle()
    local index = status(w.n1).applied_index
    w.n1.disk.last_hash = nil
    crashes.again(w, w.n1, { crash_index = index, crashes = 2 })
    w:advance(5000)
    assert.matches("has no record", select(2, halt(w.n1, index)))
  end)

  it("needs force if the node has heard that the leader has applied the entry", function()
    local w <close> = world.cluster()
    local index = block(w)
    w.n1.host:background_done()
    w:advance(300)
    assert.matches("another node has applied", select(2, halt(w.n2, index)))
  end)

  it("needs force if a member was removed after the entry", function()
    local w <close> = world.cluster()
    local index = block(w)
    assert.is_nil(select(2, halt(w.n2, index, { dry_run = true })).risk)
    w.n1:admin("remove", { id = "n3" })
    w:advance(300)
    assert.matches("has been removed since", select(2, halt(w.n2, index)))
  end)

  it("is required before a leader accepts a skip", function()
    local w <close> = world.lone()
    w.n1:submit "exhaust it"
    w:settle()
    crashes.die_twice(w)
    local _, error = w.n1:run_admin("skip", { index = status(w.n1).halted_at })
    assert.matches("the members were not asked to halt", error.message)
  end)

  it("is rejected if it cannot be stored, or if one for another entry is pending", function()
    local w <close> = world.lone()
    local index = #w.n1.disk.entries + 1
    w.n1.fails_to_store_halt = true
    assert.matches("cannot store the request", select(2, halt(w.n1, index)))
    w.n1.fails_to_store_halt = false
    assert.equal("ok", (halt(w.n1, index)))
    assert.matches("before another entry", select(2, halt(w.n1, index + 1)))
    assert.equal(index, status(w.n1).halt_requested_at)
  end)

  it("makes a node that is running the entry exit without a response", function()
    local w <close> = world.lone()
    local index = block(w)
    local request_id = w.n1:admin("halt", { index = index })
    w.n1:iterate()
    assert.same({ "unavailable", index }, { w.n1.fatal.code, w.n1.page.halt })
    assert.is_nil(w.n1.replies[request_id])
  end)
end)

describe("an entry that runs for long", function()
  it("is named in the status and once in the log, from five seconds on", function()
    local w <close> = world.lone()
    local index = block(w)
    w:advance(4700)
    assert.is_nil(status(w.n1).long_entry)
    w:advance(1000)
    local entry = status(w.n1).long_entry
    assert.same(
      { index, "the command long", true },
      { entry.index, entry.work, entry.skippable }
    )
    assert.equal(1, w.n1:logged("warn has been running entry " .. index))

    w.n1.host:background_done()
    assert.is_nil(status(w.n1).long_entry)
  end)

  it("is not offered for a skip if the leader has applied it", function()
    local w <close> = world.cluster()
    block(w)
    w.n1.host:background_done()
    w:advance(6000)
    assert.is_false(status(w.n2).long_entry.skippable)
  end)
end)
