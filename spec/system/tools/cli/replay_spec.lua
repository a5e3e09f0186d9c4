-- `moonclave inspect replay` on the folder of a real node.
local base = require "native.base"
local cluster = require "support.cluster"
local expect = require "support.expect"
local folders = require "moonclave.folders"
local formats = require "native.formats"
local fsm = require "moonclave.fsmcore"
local mirror = require "moonclave.cli.stored.mirror"
local replicas = require "moonclave.replica"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local store = require "native.store"

local run = cluster.moonclave

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.is_truthy(text:find(part, 1, true), text)
  end
end

local FSM = [[
local fsm = { version = %d, commands = {}, queries = {} }
function fsm.init() return { prices = {}, list = { 3, 1, 2 }, box = { inner = { n = 1 } } } end
function fsm.migrate(state, from) state.from = from return state end
function fsm.commands.add(state, c)
  state.prices[c.id] = math.min((state.prices[c.id] or 0) + c.by, %d)
  return state.prices[c.id]
end
function fsm.commands.mix(state)
  table.sort(state.list)
  local box = state.box
  box.inner.n, state.box = 2, nil
  state.moved, state.luck = box, math.random(1 << 40)
end
function fsm.commands.shake(state)
  local keys = { 1, 2, 3, "a", "b" }
  for _ = 1, 4 do
    local t, key, how = state, keys[math.random(5)], math.random(6)
    while type(t[key]) == "table" and math.random(4) > 1 do t, key = t[key], keys[math.random(5)] end
    if how == 1 then t[key], t.a = t.a, t[key]
    elseif how == 2 then table.insert(t, 1, { a = { 1 }, b = false })
    elseif how == 3 and #t > 0 then table.remove(t, 1)
    else t[key] = ({ math.random(9), { { a = 1 }, 2 } })[how - 3] end
  end
end
function fsm.commands.deep(state) state.moved.inner.n = 2.0 end
function fsm.commands.reject(state) state.undone = true error { code = "no", message = "no" } end
return fsm
]]

local function replay(...) return run("inspect", "replay", ...) end

describe("moonclave inspect replay", function()
  local folder, c, data, hash

  local function app(version, limit)
    local path = folder .. "/v" .. version
    shell.must("mkdir -p %s", path)
    cluster.write_file(path .. "/fsm.lua", FSM:format(version, limit))
    return path
  end

  -- Makes a stopped node with a history. Returns its cluster and its state hash.
  local function history(backup, flags)
    local node =
      cluster.started { nodes = 1, app = app(1, 1000), exact_indexes = true, flags = flags }
    local function ask(command, ...)
      expect.exit(0, run(command, "--addr", node:address "n1", ...))
    end
    local function send(name, body, key)
      node:http(
        "n1",
        "POST",
        "/v1/command/" .. name,
        body or "{}",
        { headers = { ["Idempotency-Key"] = key } }
      )
    end
    send("add", '{"id":7,"by":10}', "once")
    ask("backup", folder .. backup)
    send("add", '{"id":7,"by":10}', "once")
    for _, name in ipairs { "mix", "deep", "reject" } do
      send(name)
    end
    ask("deploy", app(2, 1000), "--yes", "--skip-dry-run")
    send("add", '{"id":7,"by":90}')
    ask("restore", folder .. backup, "--yes")
    send "mix"
    ask "snapshot"
    send("add", '{"id":8,"by":1}')
    local state_hash = assert(node:status "n1":match '"state_hash":"(%x+)"')
    node:stop "n1"
    return node, state_hash
  end

  lazy_setup(function()
    cluster.run(function()
      folder = cluster.folder()
      c, hash = history "/backup"
      data = c.nodes.n1.data
    end)
  end)

  lazy_teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  cluster.it(
    "reaches the node's state across a duplicate, a deploy and a restore, and writes no file",
    function()
      local files = shell.must("cksum %s/*", data)
      local text = expect.exit(0, replay(data))
      has(
        text,
        "state hash " .. hash,
        "matches the node's snapshot",
        "=> 10  (not run",
        "prices[7]: 10 -> 100",
        "list[1]: 3 -> 1",
        "box: { inner = { n = 1 } } -> (none)",
        "moved.inner.n: 2 -> 2.0",
        "from: (none) -> 1",
        "prices[7]: 100 -> 10",
        "=> rejected"
      )
      assert.is_nil(text:find "undone")
      assert.are.equal(files, (shell.must("cksum %s/*", data)))
    end
  )

  cluster.it("prints long values in full if its output is not a terminal", function()
    local node <close> = cluster.started { nodes = 1, exact_indexes = true }
    node:http("n1", "PUT", "/kv/a", ("x"):rep(300) .. "!")
    node:stop "n1"
    has(
      expect.exit(0, replay(node.nodes.n1.data)),
      '-> { revision = 3, value = "' .. ("x"):rep(300) .. '!" }'
    )
  end)

  cluster.it("selects the newest commands, or changes of a key, with --last", function()
    local function last(...) return expect.exit(0, replay(data, "--last", ...)) end
    has(last "1", "prices[8]: (none) -> 1", ", 1 shown")
    has(last "2", "mix", ", 2 shown")
    has(last "1000", "replayed entries 1 to")
    local text = last("2", "--key=prices.7")
    assert.matches("10 %-> 100.*100 %-> 10.*, 2 shown", text)
    assert.not_matches("%(none%) %-> 10", text)
    has(last("1", "--to", text:match "\n(%d+) [^\n]*by = 90"), "10 -> 100", ", 1 shown")
    assert.not_matches("mix", last("1", "--profile"))
    has(last("1", "--app", app(3, 0)), "prices[8]: 1, next app: 0", ", 1 with differences")
    has(
      shell.must("echo c | %s inspect replay %s --debug last", cluster.program, data),
      "-- command add",
      "prices[8]"
    )
    has(expect.exit(2, replay(data, "--last=1", "--debug=3")), "--debug last")
    has(expect.exit(2, replay(data, "--debug=first")), "--debug")
    has(expect.exit(2, replay(data, "--last=1", "--from=3")), "cannot be used with")
  end)

  cluster.it("filters by key and by index", function()
    has(expect.exit(0, replay(data, "--key", "prices.7")), ", 3 shown")
    has(expect.exit(0, replay(data, "--key", "box.inner.n")), "box.inner.n: 1 -> (none)")
    local index = expect.exit(0, replay(data)):match "\n(%d+) [^\n]*by = 90"
    has(
      expect.exit(0, replay(data, "--from", index, "--to", index, "--json")),
      ", 1 shown",
      '"changes":[{"after":100,"before":10,"keys":["prices",7],"path":"prices[7]"}]'
    )
    has(expect.exit(2, replay(data, "--key", "a..b")), "is not a path")
  end)

  cluster.it("does not take the hash of the next app for a difference", function()
    local source = require "support.units.workflows".source [[
      function flows.define.main(flow) flow:wait "go" end]]
    local first, next_app = folder .. "/flows.lua", folder .. "/next.lua"
    cluster.write_file(first, source)
    cluster.write_file(next_app, source .. " -- another version")
    local node <close> = cluster.started { nodes = 1, app = first }
    local started =
      node:http("n1", "POST", "/v1/command/flows.start", '{"id":"w","name":"main"}')
    assert.equal(200, started.status)
    node:stop "n1"
    has(expect.exit(0, replay(node.nodes.n1.data, "--app", next_app)), ", 0 with differences")
  end)

  cluster.it(
    "shows which results and writes differ with the next app",
    function()
      has(
        expect.exit(0, replay(data, "--app", app(3, 50))),
        "(version 1 to 3)",
        "=> 100, next app: 50",
        "prices[7]: 100, next app: 50",
        ", 1 with differences"
      )
    end
  )

  cluster.it("starts from a backup, with its idempotency keys", function()
    has(
      expect.exit(0, replay(data, "--backup", folder .. "/backup")),
      "from the backup",
      "10  (not run",
      hash
    )
    has(expect.exit(2, replay(folder .. "/backup")), "no entries", "--history")
  end)

  -- Makes a folder whose log has an INIT, and then these entries: { type, payload }.
  local function forged(name, list)
    table.insert(list, 1, {
      2,
      {
        bundle = fsm.bundle(app(1, 1000)),
        config = {},
        level = require("moonclave.channel").level_min,
        settings = { session_window = 128 },
      },
    })
    for i, given in ipairs(list) do
      list[i] = {
        type = given[1],
        payload = base.pack(given[2]),
        flags = 0,
        term = 1,
        index = i,
        time_ms = i,
        seed = i,
        session = 0,
        sequence = 0,
      }
      list[i].chain = formats.entry_chain(list[i], i > 1 and list[i - 1].chain or 0)
    end
    local s = assert(store.open { folder = folder .. name, id = "n1", incarnation = 1 })
    assert(s:persist { { hard_state = { term = 1, vote = "n1" }, entries = list } })
    s:close()
    return folder .. name
  end

  cluster.it(
    "honours a later skip entry, and marks entries that may not be committed",
    function()
      local add = { 4, { "add", { id = 1, by = 5 } } }
      local text =
        expect.exit(0, replay(forged("/skip", { add, add, { 7, { index = 2 } } }), "--to", "3"))
      has(text, "had it skipped", "prices[1]: (none) -> 5", "does not tell whether")
      assert.is_nil(text:find "5 %-> 10")
    end
  )

  cluster.it(
    "stops at a recorded hash that it does not reproduce, as a restore does",
    function()
      local function log_with(name, digits)
        return forged(name, { { 4, { "shake", {} } }, { 0, { hash = digits, index = 2 } } })
      end
      local wrong = log_with("/wrong-hash", "00000000000000ff")
      local code, text = replay(wrong)
      assert.not_equal(0, code)
      local right = assert(text:match "after entry 2 is (%x+), but 0+ff was recorded", text)
      expect.exit(0, replay(log_with("/right-hash", right)))

      local log <close>, replica, bytes = folders.open(wrong), replicas.new(), ""
      log:entries(1, 3, function(entry) bytes = bytes .. entry.bytes end, false, true)
      local _, problem = pcall(replica.advance, replica, bytes, 3, math.maxinteger, 3, folder)
      has(problem.message, "the replay gives a different state")
    end
  )

  cluster.it("reports every change made by random writes, moves and shifts", function()
    local list, replica, count = {}, replicas.new(), 0
    for i = 1, 400 do
      list[i] = { 4, { "shake", {} } }
    end
    local log <close>, copy = folders.open(forged("/random", list)), mirror.new(replica)
    log:entries(1, #list, function(entry)
      local outcome = replica:apply(entry.bytes)
      count = count + #copy:update(not outcome.loaded and outcome.written or nil)
      assert.are.same(replica:get {}, copy.root)
    end, false, true)
    assert.is_true(count > 1000, count)
  end)

  cluster.it(
    "starts from the snapshot of a compacted log, and rejects an unrelated backup",
    function()
      local other <close>, its_hash = history("/other", { "--trailing-entries=2" })
      local short = other.nodes.n1.data
      has(
        expect.exit(0, replay(short)),
        "from the snapshot",
        "prices[7]: 10 -> 100",
        "matches the node's",
        "prices[8]: (none) -> 1",
        its_hash
      )
      has(expect.exit(1, replay(short, "--from", "1")), "cannot be replayed")
      has(expect.exit(70, replay(data, "--backup", folder .. "/other")), "another history")
    end
  )

  describe("uses a history that", function()
    local node, saved -- `saved` has the indexes of the snapshots that `start` has taken

    local function ask(command, ...) return run(command, "--addr", node:address "n1", ...) end
    local function eval(text) return run("repl", node:address "n1", "-e", text) end
    local function applied() return tonumber(node:status "n1":match '"applied_index":(%d+)') end
    local function files()
      return tonumber((shell.must("ls %s | grep -c snapshot-", node.nodes.n1.data)))
    end

    -- Adds 1 `count` times, with entries that are large enough to need several reads and to start
    -- the journal.
    local function add(count)
      local body = ('{"id":1,"by":1,"pad":"%s"}'):format(("x"):rep(20000))
      for _ = 1, count do
        assert.are.equal(200, node:http("n1", "POST", "/v1/command/add", body).status)
      end
    end

    -- Takes a snapshot after each count. Returns the index at which the price was 0.
    local function start(counts, ...)
      node = cluster.started {
        nodes = 1,
        app = app(1, 1000),
        wrap = shim.library() and shim.wrap or nil,
        exact_indexes = true,
        flags = { "--trailing-entries=5", ... },
      }
      local sum = 0
      saved = {}
      for i, count in ipairs(counts) do
        add(count)
        sum = sum + count
        saved[i] = tonumber(expect.exit(0, ask "snapshot"):match "at index (%d+)")
      end
      return applied() - sum
    end

    local function restart()
      node:start "n1"
      expect.exit(0, eval "command.add{ id = 2, by = 1 }")
    end

    cluster.it(
      "survives a stop with a snapshot, a restart and a kill, and is not loaded by Raft #extra",
      function()
        local zero, _ <close> = start { 10, 10 }, node
        add(30)
        expect.exit(0, ask("config", "set", "snapshot_idle_entries=20", "--experimental"))
        node:stop "n1"
        has(
          expect.exit(0, replay(node.nodes.n1.data)),
          "prices[1]: 20 -> 21",
          ", 30 shown",
          ("index %d matches"):format(zero + 50)
        )
        restart()
        has(node:status "n1", ('"first_index":%d,'):format(zero + 46))
        add(60)
        expect.exit(0, ask "snapshot")
        node:kill "n1"
        restart()
        has(expect.exit(0, eval(("at(%d).prices[1] == 50"):format(zero + 50))), "true")
        has(expect.exit(1, eval "at(1)"), ("from %d to %d"):format(zero + 50, applied()))
        cluster.eventually("two snapshots are left", function() return files() == 2 end)
      end
    )

    cluster.it(
      "begins at the newest snapshot once the log after it exceeds history_bytes #extra",
      function()
        -- With this election timeout, the node does not count as idle during the spec. It deletes
        -- files when it measures its disk, at intervals that are counted in heartbeats.
        start(
          { 10, 10 },
          "--history-bytes=400KiB",
          "--election-timeout-ms=60000",
          "--heartbeat-ms=100"
        )
        local _ <close> = node
        add(10)
        has(expect.exit(1, eval "at(1)"), ("from %d to"):format(saved[1]))
        add(15)
        cluster.eventually("one snapshot is left", function() return files() == 1 end)
        has(expect.exit(1, eval "at(1)"), ("from %d to"):format(saved[2]))
      end
    )

    cluster.it("gives every state to at(), however often snapshots are taken #extra", function()
      local zero, _ <close> = start { 10, 1, 1, 1, 1 }, node
      local every = "for i = %d, %d do assert(at(%d + i).prices[1] == i) end"
      expect.exit(
        0,
        eval(
          every:format(1, 14, zero)
            .. " command.add{ id = 1, by = 1 } snapshot() "
            .. every:format(1, 15, zero)
        )
      )
      has(
        expect.exit(1, eval(("at(%d)"):format(zero + 16))),
        ("from %d to %d"):format(zero + 10, zero + 15)
      )
      cluster.eventually("three snapshots are left", function() return files() == 3 end)
      has(select(2, eval "at(1.5)"), "takes an index")
      has(
        expect.exit(
          0,
          run("repl", node.nodes.n1.data, "-e", ("at(%d).prices[1] == 12"):format(zero + 12))
        ),
        "true"
      )
    end)

    cluster.it(
      "can be included in a backup, which is verified and restored like any other",
      function()
        local zero, path, _ <close> = start { 10 }, folder .. "/past", node
        add(20)
        local range = ("entries %d to %d"):format(zero + 11, zero + 30)
        has(expect.exit(0, ask("backup", path, "--history")), range)
        has(expect.exit(0, run("restore", "--verify", path)), range)
        has(
          expect.exit(0, replay(path)),
          range,
          "prices[1]: 29 -> 30",
          ", 20 shown",
          "matches the node's"
        )
        has(expect.exit(0, replay(path, "--app", app(3, 29))), "=> 30, next app: 29")
        add(1)
        expect.exit(0, ask("restore", path, "--yes"))
        has(expect.exit(0, eval "at(status().applied_index).prices[1] == 30"), "true")
        local file <close> = assert(io.open(path, "rb"))
        local bytes = file:read "a"
        local past = require "moonclave.cli.history".decode(bytes:match "mcH1........(.*)")
        past.state_hash = ("0"):rep(16)
        has(select(2, pcall(past.state, past, zero + 11)).message, "ask another node")
        for _, damaged in ipairs { bytes:sub(1, -2), (bytes:gsub("xxxxxx", "xxxxxy", 1)) } do
          cluster.write_file(path, damaged)
          has(expect.exit(70, run("restore", "--verify", path)), "its history is damaged")
        end
      end
    )

    for what, faults in pairs {
      ["is nearly full"] = { free_mib = 400 },
      ["rejects a write"] = { full = true },
    } do
      (shim.library() and cluster.it or pending)("is deleted when the disk " .. what, function()
        -- The node measures its disk at intervals that are counted in heartbeats.
        start({ 10 }, "--heartbeat-ms=100", "--election-timeout-ms=1000")
        local _ <close> = node
        os.remove(folder .. "/early") -- the backup of the previous cluster
        expect.exit(0, ask("backup", folder .. "/early"))
        add(10)
        local newest = tonumber(expect.exit(0, ask "snapshot"):match "at index (%d+)")
        add(1)
        assert.are.equal(2, files())
        shim.set(node, "n1", faults)
        if faults.full then assert.are_not.equal(0, (ask "snapshot")) end
        cluster.eventually("one snapshot is left", function() return files() == 1 end)
        shim.set(node, "n1", {})
        cluster.eventually(
          "the log is cut",
          function()
            return tonumber(node:status "n1":match '"disk_rows_trimmed":(%d+)') == newest - 5
          end
        )
        node:stop "n1"
        local its = node.nodes.n1.data
        has(expect.exit(0, replay(its)), "give --backup", ", 1 shown")
        has(
          expect.exit(2, replay(its, "--backup", folder .. "/early")),
          "use a backup of index"
        )
      end)
    end
  end)
end)
