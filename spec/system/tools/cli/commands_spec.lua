-- The command line as a user sees it: help, usage errors, and the commands that talk to a node,
-- tested against a fake node.
local expect = require "support.expect"
local uv = require "luv"
local base = require "native.base"
local wire = require "native.wire"
local cluster = require "support.cluster"
local run = cluster.moonclave

-- A fake node that answers each RPC request with the return values of
-- `answer(method, params, number)`: a result, or nil and an error number. The result "close" closes
-- the connection. If `raw` is given, the node sends those bytes instead.
local function fake_node(answer, raw)
  local server, open, number = uv.new_tcp(), {}, 0
  assert(server:bind("127.0.0.1", 0))
  assert(server:listen(128, function()
    local client, input = uv.new_tcp(), ""
    server:accept(client)
    open[client] = true
    client:read_start(function(problem, chunk)
      if client:is_closing() then return end
      if problem or not chunk then
        open[client] = nil
        return client:close()
      end
      if raw then return client:write(raw) end
      local found, left = wire.rpc_parse(input .. chunk, #input + #chunk)
      input = left > 0 and (input .. chunk):sub(-left) or ""
      local out = {}
      for _, request in ipairs(found) do
        number = number + 1
        local result, code = answer(request.method, base.unpack(request.params), number)
        if result == "close" then
          open[client] = nil
          return client:close()
        end
        out[#out + 1] = code and wire.rpc_error_code(request.id, code)
          or wire.rpc_result(request.id, base.pack(result))
      end
      client:write(out)
    end)
  end))
  return setmetatable({ address = "127.0.0.1:" .. server:getsockname().port }, {
    __close = function()
      for client in pairs(open) do
        if not client:is_closing() then client:close() end
      end
      server:close()
    end,
  })
end

describe("the command line", function()
  cluster.it(
    "reports a missing argument of `member`, and an address where no node responds",
    function()
      for name, missing in pairs {
        add = "ID",
        remove = "ID",
        promote = "ID",
        demote = "ID",
        unpin = "ID",
        address = "ID",
      } do
        local text = expect.exit(2, run("member", name))
        assert.is_truthy(
          text:find("member " .. name .. ": " .. missing .. " is missing", 1, true),
          text
        )
      end
      local code, text = run("member", "sett", "n1")
      assert.are_not.equal(0, code)
      assert.is_truthy(text:find("member sett", 1, true), text)
      text = expect.exit(1, run("member", "transfer", "n2", "--addr", "127.0.0.1:1"))
      assert.is_truthy(text:find("transfer: ", 1, true), text)
    end
  )

  cluster.it("prints help for each command, and its version", function()
    local text = expect.exit(0, run "help")
    for _, name in ipairs {
      "start",
      "status",
      "export",
      "rollback",
      "member",
      "inspect",
      "repair",
      "snapshot",
      "bench",
      "dormant",
      "failures",
    } do
      assert.is_truthy(text:find("\n  " .. name .. " ", 1, true), text)
      local help_code, help = run("help", name)
      assert.are.equal(0, help_code)
      assert.is_truthy(help:find("usage: moonclave " .. name, 1, true), help)
      local flag_code, flag_help = run(name, "--help")
      assert.are.same({ 0, help }, { flag_code, flag_help })
    end
    text = expect.exit(0, run "--version")
    assert.is_truthy(text:match "^moonclave %d+%.%d+%.%d[-%w]* %(commit [%w, ]+%)\n$", text)
  end)

  -- Each row has the command line, and a part of the error.
  local mistakes = {
    { {}, "usage: moonclave COMMAND" },
    { { "benhc" }, 'there is no command "benhc": did you mean bench?' },
    { { "zzzzzzzz" }, 'there is no command "zzzzzzzz": `PROGRAM help` lists them' },
    { { "add", "n4" }, 'there is no command "add": did you mean member add?' },
    { { "members" }, 'there is no command "members": did you mean member list?' },
    { { "docter" }, 'there is no command "docter": did you mean repair doctor?' },
    { { "member", "ad" }, 'there is no command "member ad": did you mean member add?' },
    { { "repair", "log" }, 'there is no command "repair log": did you mean inspect log?' },
    {
      { "member", "zzzzzzzz" },
      'there is no command "member zzzzzzzz": `PROGRAM help member` lists them',
    },
    {
      { "help", "member", "nope" },
      'help: there is no command or topic "member nope": `PROGRAM help member` lists them',
    },
    {
      { "help", "member", "promotte" },
      'help: there is no command or topic "member promotte": did you mean member promote?',
    },
    {
      { "member", "--json", "list" },
      "flags go after the command: PROGRAM member list [flags]",
    },
    {
      { "member", "list", "n1" },
      'member list: unexpected argument "n1": see `PROGRAM help member list`',
    },
    { { "member", "add", "n4", "nowhere" }, "member add: nowhere: an address is HOST:PORT" },
    {
      { "member", "address", "n4", "nowhere" },
      "member address: nowhere: an address is HOST:PORT",
    },
    { { "bench", "--sise", "3" }, "bench: there is no flag --sise: did you mean --size?" },
    {
      { "bench", "--qqqqqqqq" },
      "bench: there is no flag --qqqqqqqq: see `PROGRAM help bench`",
    },
    { { "bench", "-c", "3" }, "bench: there is no flag -c: see `PROGRAM help bench`" },
    { { "bench", "--clients" }, "bench: --clients needs a value: --clients N" },
    { { "bench", "--clients", "many" }, "bench: --clients many: not a whole number" },
    { { "bench", "--clients", "-1" }, "bench: --clients -1: not a whole number" },
    { { "bench", "--clients=0" }, "bench: --clients 0: must be 1 to 20000" },
    { { "bench", "--clients=99999999999999999999" }, "not a whole number" },
    {
      { "bench", "--json=perhaps" },
      "bench: --json=perhaps: must be true or false, or have no value",
    },
    { { "bench", "extra" }, 'bench: unexpected argument "extra": see `PROGRAM help bench`' },
    { { "bench", "--addr", "nowhere" }, "bench: --addr nowhere: an address is HOST:PORT" },
    { { "bench", "--addr", "," }, "bench: --addr: no address given" },
    {
      { "start", "--id", "n1", "--addr", "127.0.0.1:1", "--label", "moonclave.pin=voter" },
      "start: --label moonclave.pin=voter: names that begin with moonclave. are reserved",
    },
    {
      { "start", "--id", "n1", "--addr", "127.0.0.1:1", "--label", "a=" .. ("x"):rep(128) },
      "start: --label a=" .. ("x"):rep(128) .. ": a name or a text has at most 127 bytes",
    },
    {
      {
        "start",
        "--id=n1",
        "--addr=127.0.0.1:1",
        "--join=a:1",
        "--label=zone",
        "--label=rack=7",
      },
      "start: --label zone,rack=7: labels are NAME=TEXT",
    },
    {
      {
        "start",
        "--id",
        "n1",
        "--addr",
        "127.0.0.1:1",
        "--join",
        "127.0.0.1:2",
        "--label",
        "zone",
      },
      "start: --label zone: labels are NAME=TEXT",
    },
    { { "status", "--addr", "nowhere" }, "status: nowhere: an address is" },
    { { "dev", "app", "--nods", "3" }, "dev: there is no flag --nods: did you mean --nodes?" },
    { { "dev", "app", "--election-timeut-ms", "3" }, "did you mean --election-timeout-ms?" },
    { { "dev", "app", "--heartbeat-ms", "900" }, "a heartbeat may take at most a third" },
  }
  for _, mistake in ipairs(mistakes) do
    cluster.it(
      "reports a usage error for: moonclave " .. table.concat(mistake[1], " "),
      function()
        local text = expect.exit(2, run(table.unpack(mistake[1])))
        -- Messages name the program by the path with which it was called.
        local expected = mistake[2]:gsub("PROGRAM", (cluster.program:gsub("%%", "%%%%")))
        assert.is_truthy(text:find(expected, 1, true), text)
        if #mistake[1] > 0 then assert.is_truthy(text:match "^moonclave: [^\n]+\n$", text) end
      end
    )
  end
end)

describe("the program's name", function()
  it("appears as it was invoked in every suggested command line", function()
    local shell = require "support.shell"
    local folder <close> = shell.folder()
    local path = folder.path .. "/a place"
    shell.must("mkdir '%s' && ln -s '%s' '%s/moonclave'", path, cluster.program, path)
    for _, row in ipairs {
      {
        "'%s/moonclave' bench extra",
        { path },
        ": see `'" .. path .. "/moonclave' help bench`\n",
      },
      { "cd '%s' && ./moonclave bench extra", { path }, ": see `./moonclave help bench`\n" },
      { "PATH='%s':$PATH; moonclave bench extra", { path }, ": see `moonclave help bench`\n" },
      {
        "cd '%s' && ./moonclave new shop",
        { path },
        "\nNext: ./moonclave dev shop    # its README",
      },
      { "cd '%s' && ./moonclave sim", { path }, "which app? `./moonclave sim APP`" },
    } do
      local _, text = shell.run(row[1], table.unpack(row[2]))
      assert.matches(row[3], text, 1, true)
    end
  end)
end)

describe("an operator's custom commands", function()
  local shell = require "support.shell"

  it("are loaded only from the folder that MOONCLAVE_COMMANDS names", function()
    local folder <close> = shell.folder()
    local function write(name, text)
      local file = assert(io.open(folder.path .. "/" .. name .. ".lua", "w"))
      assert(file:write(text):close())
    end
    write(
      "greet",
      'return { summary = "greets", arguments = { "NAME" }, flags = { { "loud", "louder" } },\n'
        .. '  run = function(options) return nil, "hello " .. options[1] .. '
        .. '(options.loud and "!" or "") end }'
    )
    write("version", 'return { run = function() return nil, "planted" end }')
    write("broken", "return 5")
    local function run_own(words)
      return shell.run(
        "cd '%s' && MOONCLAVE_COMMANDS='%s' '%s' %s",
        folder.path,
        folder.path,
        cluster.program,
        words
      )
    end
    assert.same({ 0, "hello you!\n" }, { run_own "greet you --loud" })
    assert.matches("\n  greet +greets\n", select(2, run_own "help"))
    assert.matches("  %-%-loud +louder", select(2, run_own "greet --help"))
    assert.matches("^moonclave %d", select(2, run_own "version"))
    assert.same({
      2,
      ("moonclave: broken: %s/broken.lua: it must return a table with a function `run`\n"):format(
        folder.path
      ),
    }, { run_own "broken" })
    local code, text = shell.run("cd '%s' && '%s' greet you", folder.path, cluster.program)
    assert.same({ 2, true }, { code, text:find('there is no command "greet"', 1, true) ~= nil })
    code, text = shell.run("MOONCLAVE_COMMANDS=/nowhere '%s' greet", cluster.program)
    assert.same(
      { 2, "moonclave: MOONCLAVE_COMMANDS: /nowhere: No such file or directory\n" },
      { code, text }
    )
  end)
end)

describe("moonclave snapshot", function()
  cluster.it("requests a snapshot, and prints its index and size", function()
    local asked
    local node <close> = fake_node(function(method, params)
      asked = { method, params }
      return { index = 1234, size = 56789 }
    end)
    local code, text = run("snapshot", "--addr", node.address, "--timeout", "3")
    assert.are.same({ 0, "snapshot at index 1234, 56789 bytes\n" }, { code, text })
    assert.are.equal("admin/snapshot", asked[1])
    assert.are.equal(0, #asked[2][1])
    assert.is_nil(next(asked[2][1]))
    assert.is_true(asked[2][2].timeout > 0 and asked[2][2].timeout <= 3)
    code, text = run("snapshot", "--addr", node.address, "--json", "--timeout=10min")
    assert.are.same({ 0, '{"index":1234,"size":56789}\n' }, { code, text })
    assert.is_true(asked[2][2].timeout > 60 and asked[2][2].timeout <= 600)
  end)

  cluster.it("reports the node's error, and rejects arguments", function()
    local node <close> = fake_node(function() return nil, 4 end)
    local text = expect.exit(1, run("snapshot", "--addr", node.address))
    assert.is_truthy(text:match "^moonclave: snapshot: [^\n]+\n$", text)
    text = expect.exit(2, run("snapshot", "n2"))
    assert.is_truthy(text:find('unexpected argument "n2"', 1, true), text)
  end)
end)

describe("a change of voters", function()
  -- The cluster has five members, and the leader knows that n5 is dead. The program connects to
  -- these addresses, so they must not be those of the demo.
  local function members(silent)
    local list = {}
    for i = 1, 5 do
      local id = "n" .. i
      list[i] = {
        id = id,
        address = "127.9.9.9:" .. 5000 + i,
        role = "voter",
        state = i == 1 and "leader" or "follower",
        match = 42,
        lag = 0,
        heard = not silent:find(id),
        contact_ms = 500,
      }
    end
    return list
  end

  local UNKNOWN = "the policy's next changes are not known: see `moonclave member list`\n"

  -- Runs the program against such a cluster. Returns the exit code, the output, and the request
  -- that it has sent.
  local function change_members(silent, ...)
    local asked
    local node <close> = fake_node(function(method, params)
      if method == "members" then return members(silent) end
      if method == "health" then return { state = "healthy" } end
      if method == "status" then return { id = "n1", leader = "n1", leader_address = "" } end
      if method == "policy/view" or method == "app/bundles" then return {} end
      asked = { method, params[1] }
      return { index = 43 }
    end)
    local words = { ... }
    table.insert(words, 3, "--addr=" .. node.address)
    local code, text = run(table.unpack(words))
    return code, text, asked
  end

  cluster.it("exits with 1 if the user declines at a terminal", function()
    local node <close> = fake_node(
      function(method) return method == "members" and members "" or { state = "healthy" } end
    )
    local terminal <close> = require "support.clients.screen".open {
      cluster.program,
      "member",
      "remove",
      "n4",
      "--addr=" .. node.address,
    }
    terminal:expect "continue%?"
    terminal:keys("n", "Enter")
    assert.equal(1, terminal:ended())
    terminal:expect "not done"
  end)

  cluster.it(
    "says which failures the cluster will survive, counting the servers that answer",
    function()
      local code, text, asked = change_members("n5", "member", "remove", "n4", "--yes")
      assert.are.same({
        0,
        "removing n4 leaves 4 voters: n5 does not respond, so the cluster will not survive a "
          .. "failure\nn4 is removed\n"
          .. UNKNOWN,
      }, { code, text })
      assert.are.same({ "admin/remove", { id = "n4", force = false } }, asked)
      code, text = change_members("", "member", "demote", "n4", "--yes")
      assert.are.same({
        0,
        "demoting n4 leaves 4 voters: the cluster will survive one failure\n"
          .. "n4 is a learner, and is pinned\n"
          .. UNKNOWN,
      }, { code, text })
    end
  )

  cluster.it("is rejected if a voter is named twice", function()
    local text, asked =
      expect.exit(2, change_members("", "member", "set-voters", "n1", "n1", "n2", "--yes"))
    assert.are.equal("moonclave: member set-voters: n1 is named twice\n", text)
    assert.is_nil(asked)
  end)

  cluster.it("says which node it is waiting for, and how to start it", function()
    local code, text, asked =
      change_members("", "member", "add", "n9", "127.0.0.1:1", "--learner")
    assert.are.same({
      0,
      "n9 does not respond yet. Waiting for it; start it with\n  "
        .. cluster.program
        .. " start --join 127.9.9.9:5001 --id n9 \\\n    --addr 127.0.0.1:1 "
        .. "--insecure --data EMPTY_DIR  # and its other flags\n"
        .. "n9 is added\n"
        .. UNKNOWN,
      "admin/add",
    }, { code, text, asked[1] })
  end)

  cluster.it("needs --yes when there is no terminal to ask for confirmation", function()
    for _, words in ipairs {
      { "member", "remove", "n4" },
      { "member", "demote", "n4" },
      { "member", "set-voters", "n1", "n2", "n3" },
      { "member", "remove", "n4", "--json" },
    } do
      local text, asked = expect.exit(2, change_members("n5", table.unpack(words)))
      assert.is_truthy(text:find("; add --yes to confirm\n", 1, true), text)
      assert.is_nil(asked)
    end
  end)

  cluster.it("is sent to a member, not to a node that hangs or has not joined yet", function()
    local unjoined <close> = fake_node(function(method)
      if method == "health" then
        return { state = "unavailable", servers = {}, voters = 0, leader = "" }
      end
      return method == "members" and {} or { id = "n9", role = "uninitialized", leader = "" }
    end)
    local node <close> = fake_node(function(method)
      if method == "members" then return members "" end
      if method == "health" then return { state = "healthy" } end
      return method == "status" and { id = "n1", role = "leader", leader = "n1" }
        or { index = 43 }
    end)
    local hangs <close> = fake_node(nil, "")
    local addresses = table.concat({ hangs.address, unjoined.address, node.address }, ",")
    local code, text = run("member", "remove", "n4", "--yes", "--addr", addresses)
    assert.are.equal(0, code)
    assert.is_truthy(text:find("n4 is removed\n", 1, true), text)
    for _, words in ipairs { { "member", "list" }, { "member", "remove", "n4", "--yes" } } do
      table.insert(words, "--addr=" .. unjoined.address .. "," .. unjoined.address)
      code, text = run(table.unpack(words))
      assert.are.same({
        1,
        "moonclave: member "
          .. words[2]
          .. ": n9 has not joined a cluster yet: ask a member, "
          .. "with --addr HOST:PORT\n",
      }, { code, text })
    end
  end)

  cluster.it("that leaves no majority is forced only by --force", function()
    for _, force in ipairs { false, true } do
      local flag = force and "--force" or "--timeout=60"
      local text, asked =
        expect.exit(0, change_members("n4 n5", "member", "remove", "n3", "--yes", flag))
      assert.is_truthy(
        text:find(
          "n4, n5 do not respond, and 3 of them are needed: the cluster will have no "
            .. "quorum\n",
          1,
          true
        ),
        text
      )
      -- The leader rejects the request unless it is forced.
      assert.are.same({ "admin/remove", { id = "n3", force = force } }, asked)
    end
    local text, asked =
      expect.exit(0, change_members("n4 n5", "member", "set-voters", "n1", "n4", "--yes"))
    local meaning = "only n1, n4 will vote, 2 voters: n4 does not respond, and 2"
    assert.is_truthy(text:find(meaning, 1, true), text)
    assert.are.same({ "admin/set", { force = false, voters = { "n1", "n4" } } }, asked)
  end)
end)

describe("moonclave status", function()
  local members = {
    {
      id = "n1",
      address = "127.9.9.9:5001",
      role = "voter",
      state = "leader",
      match = 42,
      lag = 0,
    },
    {
      id = "node-2",
      address = "127.0.0.1:15002",
      role = "voter",
      state = "follower",
      match = 39,
      lag = 3,
      contact_ms = 12,
    },
  }
  local function answer(method)
    if method == "members" then return members end
    return {
      id = "n1",
      leader = "n1",
      leader_address = "127.9.9.9:5001",
      term = 7,
      commit_index = 42,
      cluster = "00ab",
      role = "leader",
    }
  end

  cluster.it("prints a line about the cluster and an aligned row for each member", function()
    local node <close> = fake_node(answer)
    local text = expect.exit(0, run("status", "--addr", node.address))
    assert.are.equal(
      [[
cluster 00ab: leader n1 (127.9.9.9:5001), term 7, commit 42
id      address          role   state     match  lag  contact
n1      127.9.9.9:5001   voter  leader       42    0        -
node-2  127.0.0.1:15002  voter  follower     39    3    12 ms
]],
      text
    )
  end)

  it("shows a member as silent if it has not answered the leader for seconds", function()
    local rows = require("moonclave.cli.shell.view").member_rows {
      { state = "follower", heard = false },
      { state = "follower", heard = false, contact_ms = 3000 },
      { state = "follower", heard = false, contact_ms = 5 },
      { state = "follower", heard = true, contact_ms = 3000 },
      { state = "follower" },
      { state = "leader" },
    }
    for i = 1, 5 do
      assert.are.equal(i <= 2 and "silent" or "follower", rows[i].state)
    end
  end)

  it("shows zones, pins, drains, roles that are still wanted, and the reasons", function()
    local list = {
      {
        zone = "a",
        labels = { zone = "a" },
        state = "leader",
        wanted = "voter",
        pin = "voter",
      },
      { zone = "b", labels = { zone = "b" }, wanted = "learner", drained = true },
      { role = "learner", wanted = "learner", reason = "a spare" },
      { role = "learner", wanted = "learner", reason = "a spare" },
      { role = "learner", wanted = "replica" },
      { wanted = "replica" },
    }
    for i, member in ipairs(list) do
      member.id, member.role = "n" .. i, member.role or "voter"
    end
    assert.are.equal(
      [[
id  address  role     state   match  lag  contact  zone  pin    drained  wanted
n1        -  voter    leader      -    -        -  a     voter  -        -
n2        -  voter    -           -    -        -  b     -      yes      learner
n3        -  learner  -           -    -        -  -     -      -        -
n4        -  learner  -           -    -        -  -     -      -        -
n5        -  learner  -           -    -        -  -     -      -        -
n6        -  voter    -           -    -        -  -     -      -        replica
n3, n4: a spare]],
      require("moonclave.cli.shell.view").members(list)
    )
  end)

  it("gives `top` a line with a member's zone, pin and reason, if it has them", function()
    local line = require("moonclave.cli.shell.view").member_line
    local member = { address = "a:1", role = "voter", wanted = "voter" }
    assert.are.equal("a:1", line(member))
    member.zone, member.labels = "eu", { zone = "eu" }
    member.pin, member.reason = "voter", "it is near"
    assert.are.equal("a:1   zone: eu   pin: voter   it is near", line(member))
  end)

  cluster.it("shows the commit latency that the leader measures", function()
    local latency = { count = 9, p50_us = 1234, p99_us = 45678 }
    local leader <close> = fake_node(function(method)
      if method == "members" then return {} end
      local status = answer(method)
      status.commit_latency = latency
      return status
    end)
    local node <close> = fake_node(function(method)
      if method == "members" then return {} end
      return {
        id = "node-2",
        leader = "n1",
        leader_address = leader.address,
        term = 7,
        commit_index = 42,
        commit_latency = { count = 1, p50_us = 1, p99_us = 1 },
      } -- from when this node was the leader
    end)
    for _, address in ipairs { leader.address, node.address } do
      local text = expect.exit(0, run("status", "--addr", address))
      assert.are.equal(
        "commits of the last seconds: p50 1.2 ms, p99 46 ms\n",
        text:match "\n(.*)$"
      )
    end
    latency = nil
    local _, text = run("status", "--addr", leader.address)
    assert.is_nil(text:find "commits of")
  end)

  cluster.it("shows the node's snapshot, and whether it is taking a new one", function()
    local snapshot
    local node <close> = fake_node(function(method)
      if method == "members" then return {} end
      local status = answer(method)
      status.snapshot, status.first_index = snapshot, 31
      return status
    end)
    for _, row in ipairs {
      {
        { index = 40, term = 7, size = 1234, taken_ms = 3, taking = false },
        "n1: snapshot at index 40, 1234 bytes; its log begins at 31\n",
      },
      {
        { index = 40, term = 7, size = 1234, taken_ms = 3, taking = true },
        "n1: snapshot at index 40, 1234 bytes; its log begins at 31; taking a new snapshot now\n",
      },
      {
        { index = 0, term = 0, size = 0, taken_ms = 0, taking = true },
        "n1 takes a snapshot now\n",
      },
      { { index = 0, term = 0, size = 0, taken_ms = 0, taking = false }, "" },
    } do
      snapshot = row[1]
      local text = expect.exit(0, run("status", "--addr", node.address))
      assert.are.equal(
        "cluster 00ab: leader n1 (127.9.9.9:5001), term 7, commit 42\n" .. row[2],
        text
      )
    end
  end)

  cluster.it(
    "gets the members' progress from the leader when it is run against a follower",
    function()
      local leader <close> = fake_node(answer)
      local node <close> = fake_node(function(method)
        if method == "members" then
          return { { id = "n1", address = "a:1", role = "voter", state = "leader" } }
        end
        return {
          id = "node-2",
          leader = "n1",
          leader_address = leader.address,
          term = 7,
          commit_index = 42,
        }
      end)
      local text = expect.exit(0, run("status", "--addr=" .. node.address))
      assert.is_truthy(
        text:find("node-2  127.0.0.1:15002  voter  follower     39    3    12 ms", 1, true),
        text
      )
    end
  )

  cluster.it("says that there is no leader", function()
    local node <close> = fake_node(
      function(method)
        return method == "members" and {}
          or {
            id = "n3",
            leader = "",
            term = 0,
            commit_index = 0,
            cluster = "",
            role = "uninitialized",
          }
      end
    )
    local text = expect.exit(0, run("status", "--addr", node.address))
    assert.is_truthy(text:find("no leader is known to n3", 1, true), text)
    assert.is_truthy(
      text:find("n3 waits until every node of its --peers has answered", 1, true),
      text
    )
  end)

  cluster.it("prints JSON with --json", function()
    local node <close> = fake_node(answer)
    local text = expect.exit(0, run("status", "--json", "--addr", node.address))
    assert.is_truthy(
      text:match '^{"members":%[{.*"match":42.*"contact_ms":12.*%],"status":{.*"term":7.*}}\n$',
      text
    )
  end)

  cluster.it(
    "fails with a clear error if nothing answers, or the server is not a node",
    function()
      local code, text = run("status", "--addr", "127.0.0.1:" .. cluster.free_port())
      assert.are.equal(1, code)
      assert.is_truthy(text:find("no node responds (Connection refused)", 1, true), text)
      local web <close> =
        fake_node(nil, "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n")
      code, text = run("status", "--addr", web.address)
      assert.is_true(code ~= 0)
      assert.is_truthy(text:find("does not speak msgpack-RPC", 1, true), text)
      local rude <close> = fake_node(function() return "close" end)
      text = expect.exit(1, run("status", "--addr", rude.address))
      assert.is_truthy(text:find("no node responds (it closed the connection)", 1, true), text)
    end
  )
end)

describe("moonclave bench", function()
  local function bench(node, ...)
    return run(
      "bench",
      "--addr",
      node.address,
      "--seconds=1",
      "--warmup=0",
      "--clients=4",
      "--keys=50",
      ...
    )
  end

  cluster.it("puts values of the requested size under the requested number of keys", function()
    local seen, keys, wrong = 0, {}, 0
    local node <close> = fake_node(function(method, params)
      if method ~= "put" or #params[1].value ~= 100 then wrong = wrong + 1 end
      if not keys[params[1].key] then
        keys[params[1].key] = true
        seen = seen + 1
      end
      return { revision = 1 }
    end)
    local text = expect.exit(0, bench(node, "--size=100", "--pipeline", "3"))
    assert.are.same({ 0, 50 }, { wrong, seen })
    local row = text:match "\n(put [^\n]+)\n$"
    local clients, pipeline, size, throughput, _, _, _, _, errors =
      row:match("put" .. ("%s+([%d.]+)"):rep(9))
    assert.are.same({ "4", "3", "100", "0" }, { clients, pipeline, size, errors })
    assert.is_true(tonumber(throughput) > 10, row)
    assert.matches("\noperation ", "\n" .. text)
  end)

  cluster.it(
    "writes every key before it reads any, and reports reads and writes separately #extra",
    function()
      local written, early = {}, 0
      local node <close> = fake_node(function(method, params)
        local key = params[1].key
        if method == "put" then
          written[key] = params[1].value
          return { revision = 1 }
        end
        if not written[key] then early = early + 1 end
        return written[key]
      end)
      local text = expect.exit(0, bench(node, "--reads=50", "--json"))
      assert.are.equal(0, early)
      assert.is_truthy(text:match '"operation":"put".*\n.*"operation":"get".*\n$', text)
      assert.is_truthy(text:match '"errors":0', text)
    end
  )

  cluster.it("counts errors by their code and fails", function()
    local node <close> = fake_node(function(_, _, number)
      if number % 10 == 0 then return nil, 3 end
      if number % 35 == 0 then return "close" end
      return { revision = 1 }
    end)
    local text = expect.exit(1, bench(node))
    assert.is_truthy(text:match "errors: .*timeout: %d+", text)
    assert.is_truthy(text:match "connection_lost: %d+", text)
  end)

  cluster.it("counts a missing key as an error, because all keys were written", function()
    local node <close> = fake_node(
      function(method) return method == "put" and { revision = 1 } or base.null end
    )
    local text = expect.exit(1, bench(node, "--reads", "100"))
    assert.is_truthy(text:match "errors: not_found: %d+", text)
    assert.is_truthy(text:find("no request succeeded", 1, true), text)
  end)

  cluster.it("reports that nothing answers, or that the server is not a node", function()
    local code, text = bench { address = "127.0.0.1:" .. cluster.free_port() }
    assert.are.equal(1, code)
    assert.is_truthy(text:find("no node responds (connection refused)", 1, true), text)
    local web <close> = fake_node(nil, "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n")
    code, text = bench(web)
    assert.is_true(code ~= 0)
    assert.is_truthy(
      text:find("does not speak msgpack-RPC: HTTP addresses need --http", 1, true),
      text
    )
  end)
end)
