-- pgbench's TPC-B-like transaction on Moonclave and on Postgres. Each system is a cluster of
-- spec/support/cluster.lua, not yet started, with these additions:
--   load()                       starts the nodes, and fills the tables
--   transact(clients, seconds)   runs transactions, and returns { count, rate }
--   sum(table, column)           returns the sum of a column, and the number of rows
--   transactions()               returns the number of rows in the history
--   wait_until_written()         waits until each node has written all rows, and is idle
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local native = require "native.bench"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"
local uv = require "luv"

local M = {}
local ACCOUNTS, TELLERS = 100000, 10 -- for each unit of the scale

-- Raises unless all accounts exist, the history has at least `count` rows, and all balances agree
-- with the history.
function M.verify(c, scale, count)
  local total, transactions = c.sum("history", "delta")
  assert(
    transactions >= count,
    ("the history has %d rows after %d transactions"):format(transactions, count)
  )
  for name, wanted in pairs {
    accounts = ACCOUNTS * scale,
    tellers = TELLERS * scale,
    branches = scale,
  } do
    local sum, rows = c.sum(name, "balance")
    assert(rows == wanted, ("there are %d %s instead of %d"):format(rows, name, wanted))
    assert(sum == total, ("the %s have %d, but the history has %d"):format(name, sum, total))
  end
end

-- ---- Moonclave ----

-- options: flags, tls; and in_sql, which keeps the accounts and the history in SQL tables.
function M.moonclave(scale, options)
  local c = systems.moonclave {
    app = "scripts/bench/apps/tpcb",
    secret = options.tls,
    flags = { "--state-bytes-max=0", table.unpack(options.flags) },
  }
  if options.in_sql then
    local text = shell.read(c.app .. "/fsm.lua"):gsub("IN_SQL = false", "IN_SQL = true")
    c.app = c.folder .. "/tpcb.lua"
    shell.write(c.app, text)
  end
  local function post(name, path, body)
    local answer = assert(c:http(name, "POST", path, body, { limit_ms = 610000 }))
    assert(answer.status == 200, answer.body)
    return answer.body
  end
  local function call(path, body) return post(c:leader(), path .. "?timeout=60", body) end
  local function applied(name) return tonumber(c:status(name):match '"applied_index":(%d+)') end
  function c.transactions() return (select(2, c.sum("history", "delta"))) end
  function c.wait_until_written()
    if options.in_sql then
      local last = applied(c:leader())
      for _, name in ipairs(c.names) do
        kit.time_until(
          name .. " has caught up",
          kit.now(),
          function() return applied(name) >= last end
        )
        -- A SELECT waits until the node has written the changes of its tables.
        post(
          name,
          "/v1/sql?timeout=60&consistency=stale",
          '{"sql":"SELECT 1 AS a FROM history CROSS JOIN accounts LIMIT 1"}'
        )
      end
    end
    kit.settle(c)
  end
  c.protocol = native.random_rpc
  function c.requests()
    local function between(name, min, max)
      return channel.pack(name) .. (">Bi4i4"):pack(0xd3, min, max)
    end
    return "\x94\0\0\xa8transact\x91\x84"
      .. between("account", 1, ACCOUNTS * scale)
      .. between("branch", 1, scale)
      .. between("delta", -5000, 5000)
      .. between("teller", 1, TELLERS * scale)
  end
  function c.load()
    c:start()
    repeat
      local loaded = tonumber(call("/v1/command/load", "{}"))
    until loaded == ACCOUNTS * scale
    c.wait_until_written()
  end
  function c.transact(clients, seconds)
    return kit.measure(c, { clients = clients, keys = 1, size = 0, seconds = seconds })
  end
  function c.sum(name, column)
    if options.in_sql and (name == "accounts" or name == "history") then
      local sum, rows = call(
        "/v1/sql",
        ('{"sql":"SELECT coalesce(sum(%s), 0) AS a, count(*) AS b FROM %s"}'):format(
          column,
          name
        )
      ):match '"a":(%-?%d+),"b":(%d+)'
      return tonumber(sum), tonumber(rows)
    end
    local total, rows = 0, 0
    repeat
      local after = rows
      local sum, last = call(
        "/v1/query/sum",
        ('{"table":"%s","column":"%s","after":%d}'):format(name, column, after)
      ):match "^%[(%-?%d+),(%d+)%]"
      total, rows = total + sum, tonumber(last)
    until rows == after
    return total, rows
  end
  return c
end

-- ---- Postgres ----

-- The buffers hold all data, and no checkpoint begins during the run. A commit waits for the faster
-- standby's disk.
local SETTINGS = [[
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = %dMB
max_wal_size = 16GB
checkpoint_timeout = 1h
synchronous_standby_names = '%s'
ssl = %s
]]

local PROCEDURE = [[
CREATE PROCEDURE transact(account int, teller int, branch int, amount int, OUT balance int) LANGUAGE plpgsql AS $$
BEGIN
  UPDATE pgbench_accounts SET abalance = abalance + amount WHERE aid = account RETURNING abalance INTO balance;
  UPDATE pgbench_tellers SET tbalance = tbalance + amount WHERE tid = teller;
  UPDATE pgbench_branches SET bbalance = bbalance + amount WHERE bid = branch;
  INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES (teller, branch, account, amount, now());
END $$]]

local SCRIPT = [[
\set account random(1, 100000 * :scale)
\set teller random(1, 10 * :scale)
\set branch random(1, :scale)
\set delta random(-5000, 5000)
CALL transact(:account, :teller, :branch, :delta, NULL);
]]

-- The folder of the programs from conda-forge, or else of Debian's newest ones, or nil.
local servers = systems.current "postgres"
  or shell.output "ls -dv /usr/lib/postgresql/*/bin/postgres 2>/dev/null"
M.programs = servers:match "([^\n]+/)postgres\n?$"

-- Returns the program and the arguments that run a program of Postgres. The server does not run
-- as root.
local function command(name, ...)
  local program = assert(M.programs, "Postgres is not installed: run scripts/deps --bench")
    .. name
  if uv.getuid() ~= 0 then return program, { ... } end
  return "setpriv",
    { "--reuid=nobody", "--regid=nogroup", "--clear-groups", "--reset-env", program, ... }
end

local function spawn(...)
  local program, arguments = command(...)
  return cluster.process(program, arguments, { cwd = "/" })
end

local function run(...) return kit.output(spawn(...)) end

-- n1 is the primary, and the other nodes are its standbys. options: nodes (default 3), and tls for
-- all connections. For other work than pgbench's, the result also has:
--   create()           starts the nodes without any table
--   sql(text, node)    returns what psql prints, or raises an error. The default node is n1
--   use_script(text)   sets the script that `transact` runs
function M.postgres(scale, options)
  local tls = options and options.tls
  local c = cluster.new {
    nodes = options and options.nodes,
    wrap = function(c, name)
      return command("postgres", "-D", c.nodes[name].data, "-p", tostring(c.nodes[name].port))
    end,
  }
  local function address(name)
    return ("host=127.0.0.1 port=%d user=postgres sslmode=%s"):format(
      c.nodes[name].port,
      tls and "require" or "disable"
    )
  end
  local function sql(text, name) return run("psql", "-XAtc", text, address(name or "n1")) end
  local function wait_for_standbys()
    kit.time_until(
      "the standbys have caught up",
      kit.now(),
      function()
        return sql(
          "SELECT count(*) FROM pg_stat_replication WHERE replay_lsn >= "
            .. "pg_current_wal_flush_lsn()"
        ) == #c.names - 1 .. "\n"
      end
    )
    kit.settle(c)
  end
  local script, close = c.folder .. "/transact.sql", c.close
  local suspended -- the pgbench of `warm`

  function c:ready(name)
    assert(not self.nodes[name].process.exited, self:log(name))
    return self:log(name):find "ready to accept"
  end
  c.sql = sql
  function c.use_script(text)
    cluster.write_file(script, text)
    shell.must("chmod a+r %s", shell.quote(script))
  end
  function c.create()
    if uv.getuid() == 0 then
      shell.must("chown nobody %s", shell.quote(c.folder))
      assert(
        shell.run("runuser -u nobody -- test -w %s", shell.quote(c.folder)) == 0,
        "Postgres runs as the user nobody, who cannot reach "
          .. c.folder
          .. ": choose another --folder"
      )
    end
    local data = c.nodes.n1.data
    run("initdb", "--username=postgres", "--auth=trust", "--locale=C", "--no-sync", data)
    cluster.write_file(
      data .. "/postgresql.auto.conf",
      SETTINGS:format(
        128 + 20 * scale,
        #c.names > 1 and "ANY 1 (*)" or "",
        tls and "on" or "off"
      )
    )
    if tls then
      c.certificate = systems.certificate(data)
      shell.must("cd %s && chown --reference=. server.*", shell.quote(data))
    end
    c:start "n1"
    for _, name in ipairs(c:others "n1") do
      run(
        "pg_basebackup",
        "-d",
        address "n1",
        "-D",
        c.nodes[name].data,
        "--write-recovery-conf",
        "--checkpoint=fast",
        "--create-slot",
        "--slot=" .. name,
        "--no-sync"
      )
      c:start(name)
    end
  end
  function c.load()
    c.create()
    c.use_script(SCRIPT)
    run("pgbench", "--initialize", "--quiet", "--scale=" .. scale, address "n1")
    sql(PROCEDURE)
    sql(
      "CREATE EXTENSION pg_prewarm; SELECT pg_prewarm('pgbench_accounts'), "
        .. "pg_prewarm('pgbench_accounts_pkey')"
    )
    wait_for_standbys()
    shell.must "sync"
  end
  local function pgbench(clients, seconds)
    return spawn(
      "pgbench",
      "--no-vacuum",
      "--protocol=prepared",
      "--file=" .. script,
      "--scale=" .. scale,
      "--client=" .. clients,
      "--time=" .. math.ceil(seconds),
      address "n1"
    )
  end
  c.wait_until_written = wait_for_standbys
  function c.transactions() return tonumber(sql "SELECT count(*) FROM pgbench_history") end
  -- Runs at least `count` transactions, and then suspends the clients. They stay connected, because
  -- each new connection costs Postgres a process whose caches are cold.
  function c.warm(clients, count)
    suspended = pgbench(clients, 86400)
    repeat
      c.resume(2)
    until c.transactions() >= count
    wait_for_standbys()
  end
  -- Lets the clients of `warm` run for a while. Returns { seconds }, the time that they really had.
  function c.resume(seconds)
    local began = kit.now()
    cluster.signal(suspended, "sigcont")
    cluster.sleep(math.ceil(seconds * 1000))
    cluster.signal(suspended, "sigstop")
    local log = cluster.read_file(suspended.log)
    assert(not suspended.exited and not log:find "error", log)
    return { seconds = kit.now() - began }
  end
  function c.transact(clients, seconds)
    local text = kit.output(pgbench(clients, seconds))
    wait_for_standbys()
    local count = tonumber(text:match "actually processed: (%d+)")
    assert(count > 0, "pgbench's time ended while its clients connected: raise --seconds")
    return { count = count, rate = tonumber(text:match "tps = ([%d.]+)") }
  end
  function c.sum(name, column) -- pgbench calls the balances abalance, tbalance and bbalance
    local prefix = column == "balance" and name:sub(1, 1) or ""
    local sum, rows = sql(
      ("SELECT sum(%s%s), count(*) FROM pgbench_%s"):format(prefix, column, name),
      "n2"
    ):match "^(%-?%d+)|(%d+)"
    return tonumber(sum), tonumber(rows)
  end
  function c:close() -- SIGKILL would leave shared memory behind
    if suspended then
      cluster.signal(suspended, "sigkill")
      cluster.wait(suspended)
      os.remove(suspended.log)
    end
    for _, node in pairs(self.nodes) do
      if node.process then
        cluster.signal(node.process, "sigquit")
        cluster.wait(node.process)
      end
    end
    close(self)
  end
  return c
end

return M
