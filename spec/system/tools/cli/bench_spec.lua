-- The scripts of `make bench` and related targets, with tiny sizes. The specs do not judge any
-- measurement.
local cluster = require "support.cluster"
local expect = require "support.expect"
local kit = require "scripts.bench.support.kit"
local pgbench = require "scripts.bench.support.pgbench"
local program = require "scripts.bench.support.program"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local function run(script, folder, more)
  return shell.run(
    "lua5.4 scripts/bench/%s.lua --folder=%s --rounds=1 --seconds=0.02 --shrink=5000 %s",
    script,
    shell.quote(folder),
    more
  )
end

describe("the benchmarks #deep", function()
  it("compare two builds", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(
        0,
        run("builds", folder, "--only=secret,handler --against=" .. cluster.program)
      )
      assert.equal(
        2,
        select(2, text:gsub(" clients? +| [%d,.]+ +| [%d,.]+ +| [%d.]+ ", "")),
        text
      )
    end)
  end)

  it("flood every surface that a stranger reaches, and get the expected responses", function()
    cluster.in_folder(function(folder)
      local _, text = run("strangers", folder, "--only=bounds --flood=0.05 --addresses=2")
      assert.matches("\n| heads +| 2 +| [%d,]+ +| 100 +| %-?%d", text)
      assert.not_matches("could not be measured", text)
      assert.not_matches("FAIL: responses", text)
    end)
  end)

  it("fail if a node admits more requests of strangers than their rate allows", function()
    cluster.in_folder(function(folder)
      local flags = "--only=bounds --rows=json --addresses=1 --flags=--user-rate-max=0"
      local text = expect.exit(1, run("strangers", folder, flags))
      assert.matches("json from 1: FAIL: [%a, ]*units", text)
    end)
  end)

  it("count elections during a flood, and compare the cost of public requests", function()
    cluster.in_folder(function(folder)
      local flags =
        "--only=elections,cost --rows=https --addresses=2 --endurance=0.1 --against="
      local _, text = run("strangers", folder, flags .. cluster.program)
      assert.matches("\n| https +| 2 +| [%d,]+ +| %d+ +| [1-9]", text)
      assert.matches("\n| a query, 1,000 users behind a proxy +| [%d,.]+ +| %d", text)
    end)
  end)

  it("measure every feature beside its floor", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("features", folder, "--against=" .. cluster.program))
      assert.matches(
        "\n| rows +| a Lua query of 1 rows +| [%d,.]+ +| [%d.]+ .-| sqlite3 shell",
        text
      )
      assert.matches("\n| longest wait beside a stream[^|]*| %d", text)
    end)
  end)

  it("measure a short command", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("operations", folder, "--only=status"))
      assert.matches("status: processor milliseconds | [%d.]*[1-9]", text)
    end)
  end)

  it("measure a query whose pattern backtracks", function()
    cluster.in_folder(function(folder)
      local text =
        expect.exit(0, run("operations", folder, "--only=trim --against=" .. cluster.program))
      assert.matches("\n| trim 65,000 inner spaces[^|]*| [%d,.]+ +| [%d,.]+ +| %d", text)
    end)
  end)

  it("measure writes beside live SELECTs", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("live", folder, "--only=subscribers"))
      assert.equal(1, select(2, text:gsub("| this program | %d", "")), text)
    end)
  end)

  it("measure reads at a distant follower", function()
    cluster.in_folder(function(folder)
      local flags = "--only=three --distance=10 --without=etcd"
      local text = expect.exit(0, run("regions", folder, flags))
      assert.equal(3, select(2, text:gsub("\n| 3 +| [^|]+| %-?%d", "")), text)
    end)
  end)

  it("measure a restore beside a writer, and distant tools", function()
    cluster.in_folder(function(folder)
      local flags = "--only=restore,distant --distance=2 --against=" .. cluster.program
      local text = expect.exit(0, run("operations", folder, flags))
      assert.equal(7, select(2, text:gsub(": seconds +| %d", "")), text)
      assert.equal(3, select(2, text:gsub("longest wait in ms +| %d", "")), text)
    end)
  end)

  it("measure a deploy and a new member", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("operations", folder, "--only=deploy,join"))
      assert.equal(5, select(2, text:gsub("\n| %a+: [%a ]+| %d", "")), text)
    end)
  end)

  it(
    "report the leader and a follower separately, with and without TLS, and leave no data",
    function()
      cluster.in_folder(function(folder)
        local text = expect.exit(
          0,
          run(
            "peers",
            folder,
            "--only=time,rates,pgbench,import,memory,renewals,failover "
              .. "--without=tarantool,etcd,postgres"
          )
        )
        for _, title in ipairs { "put", "insert", "pgbench" } do
          for _, tls in ipairs { "yes", "no" } do
            local costs = ("| [%d,.]+; [%d,.]+ +"):rep(2)
            assert.matches(("\n| %s +| %s +%s| %%d"):format(title, tls, costs), text)
          end
        end
        assert.matches("\n| Redis, equal script +| yes | %d", text)
        assert.matches("\n| all at once +| Moonclave | %d", text)
        assert.matches("\n| together, from one client | Moonclave | %d", text)
        assert.matches("\n| Import of 100 rows[^|]*| %*%*[%d.]+ s%*%* ", text)
        assert.matches("\n| Redis +| [%d.]+ +| [%d.]+ +|\n", text)
        assert.not_matches("per second", text:match "The summary.*")
        assert.equal(7, select(2, text:gsub("\n| Moonclave ", "")), text)
        assert.equal("", shell.output("ls " .. shell.quote(folder)))
      end)
    end
  )

  it("measure a program that uses the shipped client, and give the README's rows", function()
    cluster.in_folder(function(folder)
      local flags = "--only=calls,tls,follower,large --without=release,redis,etcd,postgres"
      local text = expect.exit(0, run("peers", folder, flags))
      assert.equal(18, select(2, text:gsub("| 1 +| [%d,.]+; [%d,.]+ +|\n", "")), text)
      assert.equal(6, select(2, text:gsub("per second[^|]*in flight +| %*%*%d", "")), text)
      assert.equal("", shell.output("ls " .. shell.quote(folder)))
    end)
  end)

  it("compare the leader's costs and the libraries with those of another program", function()
    cluster.in_folder(function(folder)
      local flags = "--only=engine,libraries --without=postgres --against=" .. cluster.program
      local text = expect.exit(0, run("peers", folder, flags))
      assert.equal(6, select(2, text:gsub("| [%d.]+: %a+ +|\n", "")), text)
      assert.equal(6, select(2, text:gsub("for a lone query +| %d", "")), text)
    end)
  end)

  it("notice a retried attempt that was overloaded during a sustained load", function()
    cluster.in_folder(function(folder)
      local flags =
        "--only=sustained --minutes=0.01 --shrink=10 --flags=--waiting-requests-max=8"
      assert.matches("an attempt was overloaded", expect.exit(1, run("peers", folder, flags)))
    end)
  end)

  for problem, fault in pairs {
    ["the sum of the balances is wrong"] = "cents[3] = cents[3] + 1",
    ["a transfer was lost or repeated"] = "cents[3], cents[4] = cents[3] + 1, cents[4] - 1",
    ["too_little"] = "error { code = 'too_little' }",
  } do
    cluster.it("fail with the message: " .. problem, function()
      local group <close> = kit.group()
      local c = program.system(group, { system = "moonclave", nodes = 1 }, function(c)
        local text = shell.read(c.app):gsub("  return left\n", fault .. "\n%0")
        c.app = c.folder .. "/faulty.lua"
        shell.write(c.app, text)
        c:start()
      end)
      local caller = program.new(group, c, { accounts = 4 })
      local _, err = pcall(function()
        caller:order("run", { operation = "transfer", callers = 1, count = 1 })
        caller:order "verify"
      end)
      assert.matches(problem, err)
    end)
  end

  it("compare work on whole tables, and notice an import that loses a line", function()
    cluster.in_folder(function(folder)
      local lossy = folder .. "/lossy"
      local script =
        '#!/bin/sh\n[ "$1" != import ] || sed -i "100{/path/d}" "$3"\nexec %s "$@"\n'
      shell.write(lossy, script:format(shell.quote(cluster.program)))
      shell.must("chmod +x %s", shell.quote(lossy))
      local flags = "--only=plain,state,ranges --without=postgres --against="
        .. shell.quote(lossy)
      local text = expect.exit(1, run("bulk", folder, flags))
      assert.matches("\n| add rules +| processor s[^|]*| [%d.]+ +| %d", text)
      assert.matches("\n| only reads +| processor ms[^|]*| [%d.]+ +| %d", text)
      assert.matches("section state failed: [^\n]*99 of 100 users were exported", text)
    end)
  end)

  it("measure the program that --program names", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(1, run("peers", folder, "--only=failover --program=/bin/false"))
      assert.matches("n1 has ended with code 1", text)
    end)
  end)

  for name, test in pairs {
    moonclave = cluster.it,
    postgres = pgbench.programs and cluster.it or pending,
  } do
    test(
      "find pgbench's transactions in " .. name .. ", and notice if some are missing",
      function()
        local c <close> = pgbench[name](2, { flags = {} })
        c.load()
        local count = c.transact(4, 0.1).count
        pgbench.verify(c, 2, count)
        assert.matches(
          "the history has %d+ rows",
          select(2, pcall(pgbench.verify, c, 2, 1 << 40))
        )
        local sum = c.sum
        function c.sum(table_name, column)
          local total, rows = sum(table_name, column)
          return table_name == "tellers" and total + 1 or total, rows
        end
        assert.matches("the tellers have", select(2, pcall(pgbench.verify, c, 2, count)))
      end
    )
  end

  it("measure pgbench with its accounts in an SQL table", function()
    cluster.in_folder(function(folder)
      local flags = "--only=accounts --without=tarantool,etcd,postgres"
      local text = expect.exit(0, run("peers", folder, flags))
      assert.matches("\n| processor time of a transaction on three nodes[^|]*| %d", text)
      assert.matches("\n| context switches[^|]*| %d", text)
    end)
  end)

  it("account for each order while a leader is killed", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("workflows", folder, "--only=orders --kills=1"))
      assert.matches("\n| orders: ended as they should[^|]*| 20 ", text)
    end)
  end)

  -- Valgrind cannot run a program that was built with AddressSanitizer.
  local with_valgrind = (os.getenv "SANITIZE" or "") == "" and it or pending
  with_valgrind("compare the instructions of two builds #deep", function()
    cluster.in_folder(function(folder)
      local text =
        expect.exit(0, run("instructions", folder, "--only=puts --against=" .. cluster.program))
      assert.matches("\n| put, leader +| [%d,]+ +| [%d,]+ +| [+-][%d.]+%% ", text)
    end)
  end)

  it("reject invalid options, and report a section that failed", function()
    cluster.in_folder(function(folder)
      assert.matches("no section putts", expect.exit(2, run("peers", folder, "--only=putts")))
      assert.matches(
        "not a valid option",
        expect.exit(2, run("peers", folder, "--rounds=many"))
      )
      assert.matches(
        "section failover failed",
        expect.exit(1, run("peers", folder, "--only=failover --flags=--nonsense"))
      )
    end)
  end)

  it("compute each ratio from figures of the same round", function()
    local ours, theirs =
      { { n = 10 }, { n = 20 }, { n = 90 } }, { { n = 1 }, { n = 40 }, { n = 30 } }
    assert.same({ 3, 0.5, 10 }, { kit.median(ours, "n", theirs) })
  end)

  for name, server in pairs {
    etcd = "etcd",
    redis = "redis-server",
    tarantool = systems.TARANTOOL[2],
  } do
    local test = shell.has(server) and cluster.it or pending
    test("count a get from " .. name .. " only if the key was written", function()
      local c <close> = systems[name] { tls = true }
      local work = { clients = 3, keys = 50, size = 256, gets = true, seconds = 0.05 }
      c:start()
      assert.matches("no request succeeded", select(2, pcall(kit.measure, c, work)))
      kit.fill(c, work.keys, work.size)
      assert.is_true(kit.measure(c, work).rate > 0)
    end)
  end
end)
