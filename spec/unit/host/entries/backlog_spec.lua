-- Backpressure from applying, and the order of the commands that it holds back.
-- spec/search/sim/slow_apply_spec.lua has whole clusters under load.
local base = require "native.base"
local files = require "unit.host.world_files"
local world = require "unit.host.world"

describe("commands that are held back", function()
  it("are proposed in turns by client, and in order for each client", function()
    local w <close> = world.lone()
    w:elect "n1"
    local order = {}
    function w.n1.on_apply(_, body)
      order[#order + 1] = body
      w:pass(1000)
    end
    w.n1:request "first"
    for _, body in ipairs { "a1", "a2", "a3", "a4", "b1", "b2", "c1" } do
      w.n1:submit(body, { client = body:byte(), timeout_ms = 60000 })
    end
    w:settle()
    assert.equal("first a1 b1 c1 a2 b2 a3 a4", table.concat(order, " "))
  end)

  it("include most of a sudden burst, so that another client does not wait for it", function()
    local w <close> = world.lone()
    w:elect "n1"
    w.n1:warm_up(500)
    assert.same({ 500, false }, { #w.n1.machine.commands, w.n1.host:status().backpressure })
    w:advance(30000)
    for _ = 1, 500 do
      w.n1:submit("expensive", { client = 1, timeout_ms = 60000 })
    end
    function w.n1.on_apply() w:pass(15) end
    w.n1:iterate()
    local position = w.n1:request("other", { client = 2, timeout_ms = 60000 }):match "%d+" - 500
    assert(position < 100, position)
  end)

  it("do not include a burst that waits only for a slow commit", function()
    local w <close> = world.cluster()
    local before = w.n1:counters().proposals
    w:isolate "n1"
    for _ = 1, 500 do
      w.n1:submit "x"
    end
    w:advance(400)
    assert.equal(500, w.n1:counters().proposals - before)
  end)

  it("are released when one of two slow followers catches up, without a heartbeat", function()
    local w <close> = world.cluster()
    w.n1:request "long"
    w.n1.host:background_done()
    w:advance(2000)
    local last
    for _ = 1, 3 do
      last = w.n1:submit "short"
      w:advance(100)
    end
    assert.is_nil(w.n1:answer(last))
    w.n2.host:background_done()
    w:settle()
    assert.equal("ok done 4 short", w.n1:answer(last))
  end)

  it("wait for the SQL writers of both followers, but not for one of them", function()
    local w <close> = world.cluster { settings = { uncommitted_bytes_max = 16000 } }
    for _, node in ipairs(w.nodes) do
      node.disk.tables = files.tables_file(0, "")
      node:restart()
    end
    w:connect_all()
    w:elect "n1"
    w:advance(100)
    for _, node in ipairs(w.nodes) do
      node.row_changes = base.pack { 0, ("x"):rep(2000) }
    end
    for _, node in ipairs { w.n2, w.n3 } do
      node.work = function(self)
        local job = self.jobs[1]
        return job and not (job.tables and job.tables.kind == "write") and w.n1.work(self, 1)
      end
    end
    assert.equal("ok done 1 a", w.n1:request "a")
    w:advance(200)
    local held = w.n1:submit "b"
    w:settle()
    assert.is_nil(w.n1:answer(held))
    w.n2.work = nil
    w:settle()
    assert.equal("ok done 2 b", w.n1:answer(held))
  end)
end)

describe("a leader that runs a long command", function()
  it("keeps the leadership although its followers have finished that command", function()
    local w <close> = world.cluster()
    w.n1:submit("long", { timeout_ms = 60000 })
    w:advance(500)
    w.n2.host:background_done()
    w.n3.host:background_done()
    w:advance(10000)
    local status = w.n1.host:status()
    assert.same({ "leader", "fit", 1 }, { status.role, status.fitness, status.apply_pending })
  end)
end)
