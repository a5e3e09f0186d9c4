-- api.tasks on real nodes: where and when they run, and that a stale leader's task changes nothing.
local cluster = require "support.cluster"
local depth = require "support.depth"

-- Extra time for which a paused leader stays paused.
local PAUSE_MS = depth(0, 1000) -- how long a leader stays paused after it has been replaced

local FSM = [[return {
  init = function() return { notes = {} } end,
  commands = { note = function(state, note) table.insert(state.notes, note.text) return true end },
  queries = { notes = function(state) return table.concat(state.notes, " ") end },
}]]

local HEAD = [[
local cluster = require "moonclave.cluster"
local api = { tasks = {}, routes = {} }
local function closing(f) return setmetatable({}, { __close = f }) end
local function take(name) return os.remove(FOLDER .. "/" .. name) end
local function block_until(name) while not take(name) do os.execute "sleep 0.02" end end
]]

describe("a task", function()
  local folder
  before_each(function() folder = cluster.folder() end)
  after_each(function() cluster.remove(folder) end)

  local function write(api)
    cluster.write_file(folder .. "/fsm.lua", FSM)
    cluster.write_file(
      folder .. "/api.lua",
      ("local FOLDER = %q %s%s return api"):format(folder, HEAD, api)
    )
  end
  local function start(nodes, api, flags)
    write(api)
    return cluster.started {
      nodes = nodes,
      app = folder,
      flags = flags or { "--api-stall-ms=120000" },
    }
  end
  local function give(name) cluster.write_file(folder .. "/" .. name, "") end
  local function logs(c, name, pattern)
    cluster.eventually(
      name .. " logs " .. pattern,
      function() return c:log(name):find(pattern), c:log(name) end
    )
  end
  local function logged(c, name)
    local words = {}
    for word in c:log(name):gmatch "<<(.-)>>" do
      words[#words + 1] = word
    end
    return table.concat(words, ", ")
  end
  local function status(c, name) return c:http(name, "GET", "/v1/status").body end
  local function printed(...) return (select(2, cluster.moonclave(...))) end

  cluster.it("spawns functions without a timer's delay, and they do not starve I/O", function()
    local c <close> = start(
      1,
      [[
      function api.tasks.work(task)
        local spawn = require "moonclave.worker.attempts".spawn
        local is_spinning, rounds = true, 0
        local function spin()
          rounds = rounds + 1
          if is_spinning then spawn(spin) end
        end
        for i = 1, 3 do spawn(function() print("<<" .. i .. ">>") end) end
        spin()
        repeat -- With a timer for each spawn, only two or three rounds would fit.
          rounds = 0
          sleep(1)
        until rounds > 5
        cluster.command("note", { text = "x" })
        is_spinning = false
        print "<<answered>>"
      end
    ]]
    )
    logs(c, "n1", "<<answered>>")
    assert.equal("1, 2, 3, answered", logged(c, "n1"))
  end)

  cluster.it("on a paused leader has its commands rejected when the leader resumes", function()
    local c <close> = start(
      3,
      [[
      local first
      function api.tasks.work(task)
        local _ <close> = closing(function() print "<<cancelled>>" end)
        repeat sleep(10) until take "chosen"
        first = task
        cluster.command("note", { text = "early" })
        print "<<blocks>>"
        block_until "go" -- so it does not hear that it is cancelled
        cluster.command("note", { text = "late" })
      end
      api.routes["POST /late"] = function()
        return 200, { cluster.command("note", { text = "late" }, { term = first.term }) }
      end
      api.routes["POST /own"] = function() return 200, cluster.command("note", { text = "handler" }) end
    ]]
    )
    give "chosen"
    local old = cluster.eventually("a task blocks", function()
      for _, name in ipairs(c.names) do
        if logged(c, name):find "blocks" then return name end
      end
    end)
    c:signal(old, "sigstop")
    cluster.eventually("the task runs on another node", function()
      for _, name in ipairs(c:others(old)) do
        if status(c, name):find '"state":"running"' then return true end
      end
    end)
    cluster.sleep(PAUSE_MS)
    c:signal(old, "sigcont")
    cluster.eventually(
      "it follows",
      function() return status(c, old):find '"role":"follower"' and c:ready(old) end
    )
    give "go"
    logs(c, old, "<<blocks>>.*<<cancelled>>")
    assert.matches(
      "not_leader.*does not lead in the request's term",
      c:http(old, "POST", "/late").body
    )
    assert.equal(200, c:http(old, "POST", "/own").status)
    assert.matches('"early handler"', c:http(old, "GET", "/v1/query/notes").body)
    assert.matches('"tasks":%[%]', status(c, old))
  end)

  cluster.it(
    "runs in one worker, and ends before its next version starts or the node stops",
    function()
      local API = [[function api.tasks.work()
      local _ <close> = closing(function() print "<<end V>>" end)
      print "<<start V>>"
      if V == 1 then block_until "go" end
      while true do coroutine.yield() sleep(1e9) end
    end
    api.routes["GET /version"] = function() return 200, "V" end]]
      local c <close> =
        start(1, API:gsub("V", "1"), { "--api-workers=3", "--api-stall-ms=60000" })
      logs(c, "n1", "<<start 1>>")
      write((API:gsub("V", "2")))
      assert.equal(0, (cluster.moonclave("deploy", folder, "--yes", "--addr", c:address "n1")))
      assert.equal("2", c:http("n1", "GET", "/version").body)
      give "go"
      logs(c, "n1", "<<start 2>>")
      c:stop "n1"
      assert.equal("start 1, end 1, start 2, end 2", logged(c, "n1"))
    end
  )

  cluster.it(
    "that raises an error restarts with backoff, and appears in status and health",
    function()
      local c <close> = start(
        1,
        [[function api.tasks.bad() if not take "mended" then n = 1 end end
      function api.tasks.good(task)
        local _ <close> = closing(function() cluster.command "note" end)
        print "<<once>>"
        sleep(1e9)
      end]]
      )
      logs(
        c,
        "n1",
        "task bad failed, and starts again in 100 ms: api.lua:6: "
          .. "n is a global.*in 200 ms.*in 400 ms"
      )
      assert.matches(
        "had an error in task bad: api.lua:6",
        c:http("n1", "GET", "/v1/health").body
      )
      give "mended"
      cluster.eventually(
        "it is done",
        function() return status(c, "n1"):find '"state":"done"' end
      )
      assert.matches(
        "task bad: done %(errors: %d+; the last: api.lua:6.*\ntask good: running\n",
        printed("status", "--addr", c:address "n1")
      )
      assert.equal("once", logged(c, "n1"))
      c:stop "n1"
      assert.matches(
        "__close of a cancelled handler or task failed: [^\n]*cluster.command waits",
        c:log "n1"
      )
    end
  )

  cluster.it("that stalls or kills its worker restarts in a new worker #extra", function()
    give "stall"
    give "kill"
    local c <close> = start(
      1,
      [[function api.tasks.work()
      if take "stall" then while true do end end
      if take "kill" then os.execute "kill -9 $PPID" end
      print "<<works>>"
    end]],
      { "--api-stall-ms=1000" }
    )
    logs(c, "n1", "stalled for api_stall_ms in task work.*crashed in task work.*<<works>>")
  end)

  cluster.it("can follow a live query", function()
    local c <close> = start(
      1,
      [[function api.tasks.work(task)
      for notes in cluster.live "notes" do
        if #notes == 5 then return print("<<" .. cluster.query "notes" .. ">>") end
        cluster.command("note", { text = "x" })
      end
    end]]
    )
    logs(c, "n1", "<<x x x>>")
  end)

  cluster.it("must be a function", function()
    write "api.tasks.work = {}"
    assert.matches(
      "api.tasks[work] is not a task",
      printed("check", folder, "--entries=0"),
      1,
      true
    )
  end)
end)
