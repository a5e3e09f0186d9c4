-- Tests changes of membership while a member has stored the log, but has not applied it.
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local function admin(w, action, arguments)
  return members.done(w, w.n1, w.n1:admin(action, arguments))
end

local function listed(w, id)
  for _, member in ipairs(w.n1.host:members()) do
    if member.id == id then return member end
  end
end

-- Commits a command that the named nodes store, but apply only after their background_done().
local function leave_behind(w, ...)
  local behind = {}
  for _, id in ipairs { ... } do
    behind[id] = true
  end
  w.n1:request "long"
  w:advance(200)
  for _, node in ipairs(w.nodes) do
    if not behind[node.id] then node.host:background_done() end
  end
  w:advance(1500)
end

local function catch_up(w, id)
  w[id].host:background_done()
  w:advance(500)
end

local function expect_denied(w, id, action, arguments)
  local before = members.roles(w.n1)
  local code, answer = admin(w, action, arguments)
  assert.equal("membership_denied", code)
  assert.matches(id .. " has not applied the log yet", answer.message)
  assert.equal(before, members.roles(w.n1))
end

describe("a learner that has not applied the log", function()
  local function started(options)
    local w = world.cluster(options)
    assert.equal("ok", (admin(w, "demote", { id = "n3" })))
    leave_behind(w, "n3")
    return w
  end

  it("is listed with its unapplied entries, although it has no lag", function()
    local w <close> = started()
    assert.same({ 0, 1 }, { listed(w, "n3").lag, listed(w, "n3").unapplied })
    assert.same({}, { listed(w, "n1").unapplied, listed(w, "n2").unapplied })
    catch_up(w, "n3")
    assert.is_nil(listed(w, "n3").unapplied)
  end)

  it("gets the vote of `promote` when it has applied the log", function()
    local w <close> = started()
    assert.equal("ok", (admin(w, "promote", { id = "n3" })))
    w:advance(3000)
    assert.equal("learner", listed(w, "n3").role)
    catch_up(w, "n3")
    assert.equal("voter", listed(w, "n3").role)
  end)

  it("gets the vote of the policy when it has applied the log", function()
    local w <close> =
      started { policy = function() return { voters = { "n1", "n2", "n3" } } end }
    assert.equal("ok", (admin(w, "unpin", { id = "n3" })))
    w:advance(3000)
    assert.matches("n3 .* still applying the log", w.n1.host:status().policy.stuck_reason)
    catch_up(w, "n3")
    w:advance(3000)
    assert.equal("voter", listed(w, "n3").role)
  end)

  it("gets no vote from `set`, unless that is forced", function()
    local w <close> = started()
    expect_denied(w, "n3", "set", { voters = { "n1", "n2", "n3" } })
    assert.equal("ok", (admin(w, "set", { voters = { "n1", "n2", "n3" }, force = true })))
  end)

  it("is promoted at once while a voter is silent", function()
    local w <close> = started { nodes = 4 }
    w:kill "n4"
    w:advance(1500)
    assert.equal("ok", (admin(w, "promote", { id = "n3" })))
    assert.equal("voter", listed(w, "n3").role)
  end)
end)

describe("a learner that is always a few entries behind a busy leader", function()
  it("is promoted, and is not listed with unapplied entries", function()
    local w <close> = world.cluster()
    assert.equal("ok", (admin(w, "demote", { id = "n3" })))
    for _ = 1, 40 do
      w:advance(50)
      w.n1:request "x"
    end
    local status = w.n1.host:status()
    assert(status.peers[2].applied_index < status.applied_index)
    assert.is_nil(listed(w, "n3").unapplied)
    assert.equal("ok", (w.n1:run_admin("promote", { id = "n3" })))
    assert.equal("voter", listed(w, "n3").role)
  end)
end)

describe("while a voter has not applied the log", function()
  local function started(options)
    local w = world.cluster(options)
    leave_behind(w, "n3")
    return w
  end

  for _, row in ipairs {
    { "remove", { id = "n1" } },
    { "demote", { id = "n2" } },
    { "set", { voters = { "n3" } } },
  } do
    it(("`%s` takes no vote that the majority needs, until it has"):format(row[1]), function()
      local w <close> = started()
      expect_denied(w, "n3", table.unpack(row))
      catch_up(w, "n3")
      assert.equal("ok", (admin(w, table.unpack(row))))
    end)
  end

  it("a working voter is removed by `force`", function()
    local w <close> = started()
    assert.equal("ok", (admin(w, "remove", { id = "n2", force = true })))
  end)

  it("a working voter is removed if a majority of the rest has applied the log", function()
    local w <close> = started { nodes = 4 }
    assert.equal("ok", (admin(w, "remove", { id = "n2" })))
  end)

  it("a dead voter is removed, and is not listed with unapplied entries", function()
    local w <close> = started()
    w:kill "n2"
    w.n1:request "x"
    w:advance(1500)
    assert.is_nil(listed(w, "n2").unapplied)
    assert.equal("ok", (admin(w, "remove", { id = "n2" })))
  end)

  it("another voter that has not applied it is removed", function()
    local w <close> = world.cluster()
    leave_behind(w, "n2", "n3")
    assert.equal("ok", (admin(w, "remove", { id = "n2" })))
  end)
end)
