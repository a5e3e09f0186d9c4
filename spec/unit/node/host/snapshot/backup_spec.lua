-- Tests which requests start a backup, and what a backup waits for.
local base = require "native.base"
local formats = require "native.formats"
local merged = require "support.merged"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local NEVER, lone, write = support.NEVER, support.lone, support.write
local ASKED = base.pack { "backup", base.object {} }

local function cluster_with_writes()
  local w = world.elected { nodes = 3, settings = NEVER }
  write(w, 2)
  w:advance(150)
  return w
end

local function ask(node, options)
  local o = merged({ kind = "admin", timeout_ms = 5000 }, options)
  return node:submit(o.body or ASKED, o)
end

local function cluster(settings)
  local w = world.elected { nodes = 3, settings = settings or NEVER }
  w:settle()
  return w
end

describe("a backup", function()
  it("is started only by a well-formed admin request named backup", function()
    local w <close> = lone()
    write(w, 1)
    local command, query = w.n1:submit(ASKED), w.n1:query(ASKED)
    local stale = w.n1:query(ASKED, { stale = true })
    w:settle()
    assert.equal("ok done 2 " .. ASKED, w.n1:answer(command))
    assert.matches("^ok answer %d ", w.n1:answer(query))
    assert.matches("^ok answer %d ", w.n1:answer(stale))
    for body, code in pairs {
      [base.pack { "backup" }] = "bad_request",
      [base.pack { "backups", base.object {} }] = "no_such_command",
      [base.pack { 7, base.object {} }] = "bad_request",
      [base.pack "backup"] = "bad_request",
      [base.pack(base.object { backup = 1 })] = "bad_request",
      [base.pack { "backup", base.object {}, 1 }] = "bad_request",
      [""] = "bad_request",
      ["\xc1"] = "bad_request",
    } do
      local request_id = ask(w.n1, { body = body })
      w:settle()
      assert.equal(code, w.n1:answer(request_id))
    end
    assert.is_nil(w.n1.disk.snapshot)
    local request_id = ask(w.n1)
    w:settle()
    local _, body = w.n1:reply_to(request_id)
    assert.equal(w.n1.disk.snapshot.size, body.size)
  end)

  it("is not started by a request that another node has forwarded", function()
    local w <close> = cluster_with_writes()
    w.n1.host:forwarded(w.n2:identity(), 4711, { kind = "admin", body = ASKED })
    w.n1:iterate()
    local reply =
      w:take(function(p) return p.kind == "forward_reply" and p.request_id == 4711 end)[1]
    assert.equal("no_such_command", reply.code)
    w:settle()
    assert.is_nil(w.n1.disk.snapshot)
  end)

  it("waits for a leader, unlike a stale backup or a snapshot", function()
    local w <close> = cluster_with_writes()
    for _, id in ipairs { "n1", "n3" } do
      w[id]:crash()
      w:lose("n2", id)
    end
    w:advance(4000) -- n2 has looked for a leader and found none.
    assert.equal("", w.n2.host:status().leader or "")
    local asked = ask(w.n2)
    w.n2:iterate()
    local reads = w.n2:counters().reads
    w:advance(900)
    assert.is_nil(w.n2:reply_to(asked))
    assert.equal(reads, w.n2:counters().reads)
    assert.is_nil(w.n2.disk.snapshot)
    local stale = ask(w.n2, { stale = true })
    w:settle()
    local code, body = w.n2:reply_to(stale)
    assert.equal("ok", code)
    local snapshot = ask(w.n2, { body = base.pack { "snapshot", base.object {} } })
    w:settle()
    assert.same({ "ok", { index = body.index, size = body.size } }, { w.n2:reply_to(snapshot) })
    w:advance(4200)
    code, body = w.n2:reply_to(asked)
    assert.equal("unavailable", code)
    assert.matches("no leader with the app was found in time", body.message, 1, true)
    asked = ask(w.n2)
    w.n1:start()
    w:connect("n1", "n2")
    w:advance(4000)
    assert.equal("ok", (w.n2:reply_to(asked)))
  end)

  it(
    "that is stale has all that the node committed before a restart, or is rejected",
    function()
      local w <close> = cluster_with_writes()
      w.n2:run_admin "snapshot"
      write(w, 5)
      w:advance(150)
      local committed = w.n2.host:status().applied_index
      w:kill "n2"
      w.n2:start()
      local asked = ask(w.n2, { stale = true })
      w:advance(3200)
      local code, body = w.n2:reply_to(asked)
      assert.equal("unavailable", code)
      assert.matches(
        ("would lack entries %d to %d of its log"):format(committed - 4, committed),
        body.message
      )
      asked = ask(w.n2, { stale = true })
      w:advance(500)
      w:connect_all()
      w:advance(1000)
      code, body = w.n2:reply_to(asked)
      assert.same({ "ok", committed }, { code, body.index })
    end
  )

  it("that is stale waits until a starting node has replayed its log", function()
    local w <close> = lone()
    w.n1:run_admin "snapshot"
    write(w, 5)
    local committed = w.n1.host:status().applied_index
    w.n1:restart()
    local asked = ask(w.n1, { stale = true })
    w:advance(2500)
    local code, body = w.n1:reply_to(asked)
    assert.equal("ok", code)
    assert.is_true(body.index >= committed)
  end)

  it("of an uninitialized node is rejected at its deadline for lack of a leader", function()
    local w <close> = world.new { nodes = 3, settings = NEVER }
    w.n1:start()
    local asked = ask(w.n1)
    w:settle()
    assert.is_nil(w.n1:reply_to(asked))
    w:advance(5001)
    local code, body = w.n1:reply_to(asked)
    assert.equal("unavailable", code)
    assert.matches("no leader with the app was found in time", body.message, 1, true)
  end)
end)

describe("a backup", function()
  local function ask_backup(node, stale)
    return node:submit(
      base.pack { "backup", {} },
      { kind = "admin", timeout_ms = 60000, stale = stale }
    )
  end

  it("of a follower contains every write that was acknowledged before the request", function()
    local w <close> = cluster()
    write(w, 2)
    w:isolate "n2"
    assert.matches("^ok", w.n1:request "put late") -- committed by n1 and n3
    local asked, stale = ask_backup(w.n2), ask_backup(w.n2, true)
    w.n2:iterate()
    w.n2:work()
    w:settle()
    assert.is_nil(w.n2:reply_to(asked)) -- n2 cannot learn the commit index.
    local _, older = w.n2:reply_to(stale)
    w:heal "n2"
    w:advance(1000)
    local code, body = w.n2:reply_to(asked)
    assert.equal("ok", code)
    assert.is_true(body.index > older.index)
    assert.equal(w.n1.host:status().applied_index, body.index)
    assert.same(formats.meta_encode(w.n2.disk.snapshot), body.meta)
    assert.equal(w.n2.disk.cluster, body.cluster)
  end)

  it("reuses the newest snapshot if nothing has changed, also after a restart", function()
    local w <close> = lone()
    write(w, 3)
    local first = ask_backup(w.n1)
    w:settle()
    local again = ask_backup(w.n1)
    w:settle()
    assert.same({ w.n1:reply_to(first) }, { w.n1:reply_to(again) })
    w.n1:restart()
    w:elect "n1"
    w:settle()
    local stale = ask_backup(w.n1, true)
    w:settle()
    local _, before = w.n1:reply_to(again)
    assert.is_nil(before)
    local code, body = w.n1:reply_to(stale)
    assert.equal("ok", code)
    assert.equal(formats.meta_encode(w.n1.disk.snapshot), body.meta)
  end)
end)

describe("the SQL tables of a backup that is never restored", function()
  it("are deleted after an hour, but not by a node that may have missed the restore", function()
    local w <close> = cluster()
    local function minutes(count)
      w:pass(count * 60000)
      w:advance(5000)
      return w.n3.has_upload
    end
    w.n3.has_upload = true
    w.n3:restart()
    w:connect_all()
    w:advance(500)
    assert.is_true(minutes(58))
    w:isolate "n3"
    w:advance(5000)
    assert.is_true(minutes(10))
    w:heal "n3"
    assert.is_false(minutes(0))
  end)
end)
