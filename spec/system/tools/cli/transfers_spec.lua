-- Backups and restores put several pieces into one round trip. The first round trip of a transfer
-- has one piece, and on a fast link the second has two, so the faults here are aimed at the second.
local base = require "native.base"
local cluster = require "support.cluster"
local connect = require "moonclave".connect
local expect = require "support.expect"
local fake_nodes = require "support.faults.fake_nodes"
local json = require "moonclave.json"
local proxied_cluster = require "support.faults.proxied_cluster"
local readers = require "moonclave.cli.backups.reader"
local shell = require "support.shell"
local wire = require "native.wire"

local PIECE = 128 << 10 -- of a restore
local FSM = [[
local fsm = { commands = {}, queries = {} }
fsm.sql = { tables = { t = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
function fsm.commands.fill(state, args, ctx)
  for n = 1, args.count do
    state[n] = args.letter:rep(10000)
    ctx.sql.put("t", { n = n, text = state[n] })
  end
end
function fsm.queries.letters(state, _, ctx)
  local letters = {}
  for row in ctx.sql.range("t", "all") do
    letters[#letters + 1] = state[row.n]:sub(-1) .. row.text:sub(-1)
  end
  return table.concat(letters)
end
return fsm
]]
local COUNT = 120 -- The state and the rows then take 1.2 MB each.

local folder, app, backup

local function post(c, name, path, arguments)
  return cluster.eventually(path, function()
    local answer = c:http(name, "POST", "/v1/" .. path, json.encode(arguments))
    return answer and answer.status == 200 and answer.body, answer and answer.body
  end)
end

local function fill(c, letter, count)
  post(c, "n1", "command/fill", { letter = letter, count = count or COUNT })
end

-- Checks that each named node has this letter in all its values and rows.
local function expect_letter(c, names, letter)
  for _, name in ipairs(names) do
    local expected = json.encode(letter:rep(2 * COUNT))
    assert.equal(expected, post(c, name, "query/letters", { n = 0 }))
    cluster.eventually(
      name .. " has the data itself",
      function() return post(c, name, "query/letters?consistency=stale", { n = 0 }) == expected end
    )
  end
end

-- Returns a cluster behind proxies. Its leader is n1, and its data has the letter "b".
local function started(options)
  options.app = app
  options.flags = { "--election-timeout-ms=400", table.unpack(options.flags or {}) }
  local c = proxied_cluster.new(options)
  local ok, problem = pcall(function()
    proxied_cluster.start(c)
    fill(c, "b")
  end)
  if ok then return c end
  c:close()
  error(problem, 0)
end

local function run(program, c, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return expect.exit(0, cluster.execute(program, words))
end

-- The backup has the letter "a".
lazy_setup(function()
  folder = shell.folder()
  app, backup = folder.path .. "/fsm.lua", folder.path .. "/backup"
  shell.write(app, FSM)
  cluster.run(function()
    local c <close> = cluster.started { nodes = 1, app = app }
    fill(c, "a")
    run(cluster.program, c, "backup", backup)
  end)
end)
lazy_teardown(function() shell.remove(folder.path) end)

describe("backup/read", function()
  cluster.it("grants a size from 256 KiB to 2 MiB, within the client's memory", function()
    local c <close> =
      cluster.started { nodes = 1, app = app, flags = { "--client-memory-max=4MiB" } }
    fill(c, "a", 500)
    local client <close> = assert(connect { addresses = { c:address "n1" }, timeout = 20 })
    local function kib_read(bytes) -- The division drops the head and the checksums.
      return #assert(client:rpc("backup/read", { bytes and { bytes = bytes } })) // 65536 * 64
    end
    assert(client:rpc "backup/open")
    assert.equal(512, kib_read(2 << 20))
    post(c, "n1", "admin/config", { client_memory_max = 256 << 20 })
    assert.same(
      { 256, 256, 640, 2048 },
      { kib_read(nil), kib_read(1), kib_read(700000), kib_read(math.maxinteger) }
    )
  end)
end)

describe("a restore", function()
  -- Restores the backup into a node that accepts pieces only in order. `fault(offset, offsets)` may
  -- return an error for the first attempt of a piece; `offsets` is the set of those received so
  -- far. `rejections` is an optional list of errors, each of which adds a voter that answers the
  -- SQL tables with it. Returns the exit code, the output, and { data, rows = the sizes of their
  -- requests }.
  local function restore_into_fake(fault, rejections)
    local nodes <close> = fake_nodes.nodes(1 + #(rejections or {}))
    for i, err in ipairs(rejections or {}) do
      nodes[i + 1].fault = function(request)
        return request.method == "admin/tables" and { err = err } or nodes[1].fault(request)
      end
    end
    local got, offsets = { data = "", rows = {} }, {}
    local answers = {
      ["live/$failures"] = {},
      ["policy/view"] = { default = "" },
      status = {
        id = "n1",
        level = require("moonclave.channel").level_max,
        time_ms = 0,
        wall_ms = 0,
        applied_index = 9,
        workers = {},
      },
      config = { settings = { entry_bytes_max = { value = 2 << 20 } } },
      ["admin/restore"] = { id = 7, index = 9 },
      ["admin/tables"] = { bytes = 0 },
    }
    nodes[1].fault = function(request)
      local step = base.unpack(request.params)[1]
      if request.method == "admin/tables" then table.insert(got.rows, #step.bytes) end
      -- The node seems so distant that no delay of the first piece keeps the window from growing.
      if request.method == "admin/restore" and step[1] == "begin" then cluster.sleep(1000) end
      if request.method == "admin/restore" and step[1] == "chunk" then
        local offset, is_new = step[3], not offsets[step[3]]
        offsets[offset] = true
        local err = is_new and fault(offset, offsets) or offset > #got.data and "conflict"
        if err then return { err = err } end
        got.data = got.data .. step[4]:sub(#got.data - offset + 1)
      end
      local answer = answers[request.method]
      return answer and { bytes = wire.rpc_result(request.id, base.pack(answer)) }
    end
    local code, text = cluster.moonclave("restore", backup, "--yes", "--addr", nodes[1].address)
    return code, text, got
  end

  cluster.it("sends a piece before the previous one is answered, and repeats both", function()
    local has_overlapped = false
    local got = select(
      2,
      expect.exit(
        0,
        restore_into_fake(function(offset, offsets)
          if offset ~= PIECE then return nil end
          has_overlapped = cluster.eventually(
            "the next piece",
            function() return offsets[2 * PIECE] end
          )
          return "overloaded"
        end)
      )
    )
    local reader <close> = readers.new(true)
    assert.is_true(has_overlapped)
    assert.is_true(got.data == reader:feed(shell.read(backup)))
    assert.same({ 256 << 10, 512 << 10 }, { got.rows[1], got.rows[2] })
  end)

  cluster.it("reports why the cluster has given it up at one of several pieces", function()
    local text = expect.exit(
      1,
      restore_into_fake(
        function(offset)
          return offset == PIECE and { code = "state_full", message = "it does not fit" }
        end
      )
    )
    assert.matches("it does not fit", text)
  end)

  cluster.it("stops sending the SQL tables once no majority can take them", function()
    local text, got = expect.exit(
      1,
      restore_into_fake(function() end, {
        { code = "disk_full", message = "it is full" },
        { code = "conflict", message = "it has restarted" },
      })
    )
    assert.equal(1, #got.rows, text)
    assert.matches("no majority .*; n2: it is full; n3: it has restarted", text)
  end)

  cluster.it("fits its requests to the small limits of each node", function()
    local c <close> = started {}
    local function restore_with(names, settings)
      for _, name in ipairs(names) do
        post(c, name, "admin/config", settings)
      end
      assert.not_matches("did not take", run(cluster.program, c, "restore", backup, "--yes"))
      expect_letter(c, c.names, "a")
      fill(c, "b")
    end
    restore_with(c:others "n1", { entry_bytes_max = 300000 })
    restore_with(c.names, { entry_bytes_max = 40000, uncommitted_bytes_max = 50000 })
  end)
end)

describe("a restore with several pieces under way", function()
  -- Starts a restore whose link to the leader goes silent within the third piece, and waits until
  -- the leader has applied the second. Returns the tool's process.
  local function stalled_restore(c, ...)
    local link, reader <close> = c.links.n1, readers.new(true)
    reader:feed(shell.read(backup))
    link.affects = function(first) return first:byte() == 0x94 end -- a request of msgpack-RPC
    link:silence_after(reader:finish().tables + PIECE * 5 // 2, "swallowed")

    local words = { "restore", backup, "--yes", "--addr=" .. c:address "n2", ... }
    local process = cluster.process(cluster.program, words, { log = c.folder .. "/tool.log" })
    cluster.eventually("the second piece is applied", function()
      local staged = json.decode(c:status "n1").snapshot.staged
      return link.silences > 0 and staged >= 2 * PIECE, cluster.read_file(process.log)
    end)
    return process
  end

  local function expect_success(process)
    expect.exit(0, cluster.wait(process), cluster.read_file(process.log))
  end

  cluster.it("changes nothing if its tool is killed, and can be repeated", function()
    local c <close> = started {}
    local process = stalled_restore(c)
    cluster.signal(process, "sigkill")
    cluster.wait(process)
    expect_letter(c, c.names, "b")
    run(cluster.program, c, "restore", "--abort")
    expect_letter(c, c.names, "b")
    run(cluster.program, c, "restore", backup, "--yes")
    expect_letter(c, c.names, "a")
  end)

  cluster.it("makes the next restore name --abort if its tool is killed", function()
    local c <close> = started {}
    local process = stalled_restore(c)
    cluster.signal(process, "sigkill")
    cluster.wait(process)
    local function restore(...)
      return cluster.moonclave("restore", "--addr", c:address "n1", ...)
    end

    for _, command in ipairs { "health", "status" } do
      local _, text = cluster.moonclave(command, "--addr", c:address "n1")
      assert.matches("a restore is under way[^\n]* restore %-%-abort`", text)
    end

    -- The rows and the state take different ways to the nodes.
    for _, flags in ipairs { { "--yes" }, { "--yes", "--without-rows" } } do
      local text = expect.exit(1, restore(backup, table.unpack(flags)))
      assert.not_matches("will need a copy", text)
      assert.matches(
        "may still be running.* `moonclave restore %-%-abort`",
        text:match "[^\n]*\n$"
      )
      assert.not_matches("try again", text)
    end

    assert.matches("is cancelled", expect.exit(0, restore "--abort"))
    local text = expect.exit(1, restore "--abort")
    assert.matches("no restore is under way", text)
    assert.not_matches("begin again", text)
  end)

  cluster.it("is completed on all nodes if the leader is killed", function()
    local c <close> = started {}
    local process = stalled_restore(c)
    expect_letter(c, c.names, "b")
    c:kill "n1"
    c.links.n1:cut()
    expect_success(process)
    c.links.n1:heal()
    c:start "n1"
    expect_letter(c, c.names, "a")
  end)

  cluster.it("continues through a follower if the leader goes silent #extra", function()
    local c <close> = started {}
    local process = stalled_restore(c, "--timeout=16")
    c.links.n1.is_refusing = true -- The other nodes keep their connections.
    expect_success(process)
    expect_letter(c, c.names, "a")
  end)
end)

describe("backup, the dry run of a deploy and restore work", function()
  local function check(program, old)
    local c <close> = started { old = old, flags = { "--initial-level=5" } }
    local path, next_app = c.folder .. "/backup", c.folder .. "/next.lua"
    run(program, c, "backup", path)
    fill(c, "c")
    shell.write(next_app, FSM .. "-- a comment\n")
    assert.matches("\ntried ", run(program, c, "deploy", next_app, "--dry-run"))
    assert.not_matches("did not take", run(program, c, "restore", path, "--yes"))
    expect_letter(c, c.names, "b")
  end

  proxied_cluster.it_with_previous_nodes(
    "with this tool and nodes of 1.1.0",
    function() check(cluster.program, { "n1", "n2", "n3" }) end
  )
  proxied_cluster.it_with_previous_nodes(
    "with the tool of 1.1.0 and these nodes",
    function() check(proxied_cluster.previous_program()) end
  )
end)
