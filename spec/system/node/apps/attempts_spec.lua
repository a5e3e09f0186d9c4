-- Attempts on real nodes (lua/moonclave/worker/attempts.lua): how they are stopped, and that one
-- that blocks or crashes its process harms no other. A route starts attempts, whose argument is
-- their Lua code. spec/system/modules/workflows/draining_spec.lua covers deploys and stops.
local cluster = require "support.cluster"
local json = require "moonclave.json"

local API = [[
local attempts = require "moonclave.worker.attempts"
local started, ends = {}, moonclave.object {}
local function path(name) return FOLDER .. "/" .. name end
local function exists(name) return os.rename(path(name), path(name)) end
local helpers = setmetatable({
  note = function(text) io.open(path "notes", "a"):write(text, "\n"):close() end,
  wait_for = function(name) while not exists(name) do sleep(10) end end,
  block_until = function(name)
    os.execute("until [ -e " .. path(name) .. " ]; do sleep 0.02; done")
  end,
  closing = function(f) return setmetatable({}, { __close = f }) end,
}, { __index = _G })
local function run(code) return assert(load(code, "=code", "t", helpers))() end
attempts.define("a", run)
attempts.define("b", run)
attempts.define("inline", run, { inline = true })
return {
  start = function() assert(not exists "broken", "no database") end,
  routes = {
    ["POST /start"] = function(request)
      for _, given in ipairs(request:json()) do
        ends[given.key] = nil
        started[given.key] = attempts.start {
          name = given.name or "a", argument = given.code, key = given.key,
          timeout_ms = given.timeout_ms,
          on_end = function(outcome, value)
            ends[given.key] = outcome .. (value and " " .. value or "")
          end,
        }
      end
      return 204
    end,
    ["POST /stop/:key"] = function(request) started[request.params.key]:stop() return 204 end,
    ["GET /ends"] = function() return 200, ends end,
  },
}]]

describe("an attempt", function()
  local folder, c
  local function it(title, body)
    cluster.it(title, function()
      folder = cluster.folder()
      local _ <close> = setmetatable({}, { __close = function() cluster.remove(folder) end })
      cluster.write_file(
        folder .. "/fsm.lua",
        "return { init = function() return {} end, commands = { put = function() end } }"
      )
      cluster.write_file(folder .. "/api.lua", ("local FOLDER = %q %s"):format(folder, API))
      cluster.write_file(folder .. "/notes", "")
      local nodes <close> =
        cluster.started { nodes = 1, app = folder, flags = { "--api-workers=1" } }
      c = nodes
      body()
      assert.matches('"faults":0', c:http("n1", "GET", "/v1/status").body)
    end)
  end
  local function start(list)
    assert.equal(204, c:http("n1", "POST", "/start", json.encode(list)).status)
  end
  local function stop(key) assert.equal(204, c:http("n1", "POST", "/stop/" .. key).status) end
  local function give(name) cluster.write_file(folder .. "/" .. name, "") end
  local function notes() return cluster.read_file(folder .. "/notes") end
  local function noted(text)
    cluster.eventually(text, function() return notes():find(text .. "\n"), notes() end)
  end
  local function end_of(key)
    return cluster.eventually(
      key .. " ends",
      function() return json.decode(c:http("n1", "GET", "/ends").body)[key] end
    )
  end

  it("is stopped where it waits, and closes its variables first", function()
    local silent = require("luv").new_tcp()
    local _ <close> = setmetatable({}, { __close = function() silent:close() end })
    silent:bind("127.0.0.1", 0)
    silent:listen(8, function() end)
    local waits = {
      sleep = "sleep(1e9)",
      http = ("require 'moonclave.http'.request { url = 'http://127.0.0.1:%d' }"):format(
        silent:getsockname().port
      ),
      cluster = "require 'moonclave.cluster'.command 'put'",
    }
    local CODE = "local _ <close> = closing(function() note 'closed KEY' end) "
      .. "note 'began KEY' while true do pcall(function() %s end) end"
    for _, name in ipairs { "a", "inline" } do
      for kind, wait in pairs(waits) do
        local key = name .. kind
        start { { name = name, key = key, code = CODE:gsub("KEY", key):format(wait) } }
        noted("began " .. key)
        stop(key)
        assert.equal("stopped", end_of(key))
        assert.matches("closed " .. key, notes())
      end
      start { { name = name, key = name, code = "sleep(1e9)", timeout_ms = 1 } }
      assert.equal("failed timed out after 1 ms", end_of(name))
    end
  end)

  it("that blocks holds up neither routes nor later attempts, and may still succeed", function()
    start {
      { key = "before", code = "note 'before' return 0" },
      { key = "blocks", code = "block_until 'go' return 1" },
      { key = "same", code = "note 'same' return 2" },
      { key = "other", name = "b", code = "return 3" },
    }
    assert.equal("returned 0", end_of "before")
    assert.equal("returned 2", end_of "same")
    assert.equal("returned 3", end_of "other")
    give "go"
    assert.equal("returned 1", end_of "blocks")
    start { { key = "last", code = "return 4" } }
    assert.equal("returned 4", end_of "last")
    -- Each has run once. They may have run in different processes, and so in either order.
    assert(notes() == "before\nsame\n" or notes() == "same\nbefore\n", notes())
  end)

  it("that loops or blocks is killed at its timeout, and only it fails", function()
    start {
      { key = "other", name = "b", code = "wait_for 'go' return 1" },
      { key = "same", code = "sleep(1e9)" },
      { key = "blocks", code = "block_until 'never'", timeout_ms = 100 },
      { key = "loops", code = "while true do pcall(math.abs, 1) end", timeout_ms = 100 },
    }
    assert.equal("failed timed out after 100 ms", end_of "blocks")
    assert.equal("failed timed out after 100 ms", end_of "loops")
    assert.equal("released", end_of "same")
    give "go"
    assert.equal("returned 1", end_of "other")
  end)

  it("that crashes its process fails, and its call's next attempt runs alone", function()
    local crash = { key = "crashes", code = "os.execute 'kill -SEGV $PPID; sleep 1'" }
    start {
      { key = "same", code = "sleep(1e9)" },
      crash,
      { key = "later", code = "note 'later' return 1" },
    }
    assert.equal("failed its process crashed", end_of "crashes")
    assert.equal("released", end_of "same")
    assert.equal("returned 1", end_of "later")
    assert.equal("later\n", notes())
    start { { key = "same", code = "wait_for 'go' return 2" }, crash }
    assert.equal("failed its process crashed", end_of "crashes")
    give "go"
    assert.equal("returned 2", end_of "same")
  end)

  it("is blamed for a lack of memory only if it ran alone", function()
    local hog = { key = "hog", code = "local s = ('x'):rep(1 << 30)" }
    start { { key = "same", code = "sleep(1e9)" }, hog }
    assert.equal("released", end_of "hog")
    assert.equal("released", end_of "same")
    start { hog }
    assert.matches("^failed its process ran out of memory", end_of "hog")
  end)

  it("waits until api.lua loads, and fails if its result is not plain data", function()
    give "broken"
    start { { key = "first", code = "return 1" } }
    cluster.eventually(
      "two loads fail",
      function() return c:log("n1"):find "no database.*\n.*no database" end
    )
    os.remove(folder .. "/broken")
    assert.equal("returned 1", end_of "first")
    start { { key = "second", code = "return print" } }
    assert.matches("^failed .*a function is not plain data", end_of "second")
  end)
end)
