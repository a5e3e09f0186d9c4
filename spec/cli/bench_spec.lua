-- The scripts of `make bench` and related targets, with tiny sizes. The specs do not judge any
-- measurement.
local cluster = require "support.cluster"
local expect = require "support.expect"
local kit = require "scripts.bench.kit"
local pgbench = require "scripts.bench.pgbench"
local shell = require "support.shell"
local systems = require "scripts.bench.systems"

local function run(script, folder, more)
  return shell.run(
    "lua5.4 scripts/bench/%s.lua --folder=%s %s --seconds=0.02 --shrink=5000 %s",
    script,
    shell.quote(folder),
    script == "jobs" and "--kills=1" or "--rounds=1",
    more
  )
end

describe("the benchmarks #extra", function()
  it("compare two builds", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(
        0,
        run("builds", folder, "--only=secret,handler,script --against=" .. cluster.program)
      )
      assert.equal(
        3,
        select(2, text:gsub(" clients? +| [%d,.]+ +| [%d,.]+ +| [%d.]+ ", "")),
        text
      )
    end)
  end)

  it("measure the users of an app", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("users", folder, ""))
      assert.matches(
        "\n| reads ctx.user[^\n]+| 1 +|\n| is the same for all[^\n]+| 1 +|\n",
        text
      )
      assert.matches("\n| one user, with a JWT +| [%d,.]+ +| [%d.]+ ", text)
    end)
  end)

  it("compare each target with a baseline, and say whether it is reached", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(
        0,
        run(
          "targets",
          folder,
          "--only=loops,pipelined,puts,http,values,latency,pgbench "
            .. "--without=etcd,redis,postgres --against="
            .. cluster.program
        )
      )
      local judged = 0
      local pattern =
        "\n|[^|]+|[^|]+|[^|]+| ([%d.]+)x[ |]+[%d.]+x[ |]+(%S+) ([%d.]+)x[ |]+(%a+)"
      for ratio, sign, target, reached in text:gsub("(%d),(%d)", "%1%2"):gmatch(pattern) do
        judged = judged + 1
        if ratio ~= target then -- rounded
          assert.equal(
            (tonumber(ratio) > tonumber(target)) == (sign == "≥") and "yes" or "no",
            reached,
            text
          )
        end
      end
      assert.equal(12, judged, text)
      assert.matches("\n| pgbench's[^|]+| [%d,.]+[ |]+≥ 18x[ |]+not measured", text)
    end)
  end)

  it("keep the other figures if one system fails", function()
    cluster.in_folder(function(folder)
      local text =
        expect.exit(1, run("targets", folder, "--only=pipelined --against=/bin/false"))
      assert.matches(
        "\n| pipelined[^|]+| [%d,.]+[ |]+≥ 1.6x[ |]+not measured.*Error: baseline failed",
        text
      )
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

  it("compare every section with its target, draw the plot, and leave no data", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(
        0,
        run(
          "overview",
          folder,
          ("--kills=1 --without=etcd,redis --plot=%s"):format(
            shell.quote(folder .. "/puts.svg")
          )
        )
      )
      for _, title in ipairs {
        "comparing states against not",
        "at 200 keys against 1",
        "memory per item",
        "100 items: start",
        "180 items: start",
        "a node has ended",
        "fourth node",
        "kill %-9",
      } do
        local measured, sign, target, reached = text:gsub("(%d),(%d)", "%1%2"):match(
          title .. "[^|]*| ([-%d.e]+)[^|]*|[^|]*| (%S+) ([%d.]+)[^|]*| (%a+)"
        )
        assert(measured, title .. " is not in\n" .. text)
        if measured ~= target then -- rounded
          assert.equal(
            (tonumber(measured) > tonumber(target)) == (sign == "≥") and "yes" or "no",
            reached,
            title
          )
        end
      end
      assert.matches("with a secret against without", text)
      assert.matches("linearizable gets, 256 clients", text)
      assert.equal(5, select(2, shell.read(folder .. "/puts.svg"):gsub("<circle", "")))
      assert.equal("puts.svg\n", shell.output("ls " .. shell.quote(folder)))
    end)
  end)

  it("measure a large SQL table, and pgbench's history in one", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("tables", folder, "--rows=5000000 --without=postgres"))
      assert.matches("\n| rows +| 1,000 ", text)
      assert.equal(9, select(2, text:gsub("| [yesno]+ +|\n", "\n")), text)
    end)
  end)

  it("print a table for each dimension that grows", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("scale", folder, "--steps=1"))
      assert.equal(4, select(2, text:gsub("\n|" .. (" [%d.,]+ +|"):rep(9), "")), text)
    end)
  end)

  it("measure the latency of live queries from a write to its delivery", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("live", folder, "--only=hot,writes --without=etcd,redis"))
      assert.equal(5, select(2, text:gsub("| moonclave | %d", "")), text)
    end)
  end)

  it(
    "compare examples/redis with Redis, and account for each job while a leader is killed",
    function()
      cluster.in_folder(function(folder)
        local text =
          expect.exit(0, run("redis", folder, "--only=pipelined-get,bullmq,pipelined-bullmq"))
        assert.equal(
          3,
          select(2, text:gsub("| [%d.]+x +| [%d.]+ to [%d.]+ +| [%d.]+x +| [%d.]+x +|", "")),
          text
        )
        assert.matches(
          "never done%*%* +| 0 ",
          expect.exit(0, run("jobs", folder, "--only=moonclave"))
        )
      end)
    end
  )

  it("measure the memory of sleeping workflows", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("workflows", folder, "--only=sleeping"))
      assert.matches(
        "\n| sleeping: workflows +| 200 .*\n| sleeping: state_bytes each +| %d%d%d ",
        text
      )
    end)
  end)

  it("measure branches and maps of workflows", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("workflows", folder, "--only=parallel"))
      assert.matches("\n| parallel: flow:map of 2 calls, seconds +| %d", text)
    end)
  end)

  it("reject invalid options, and report a section that failed", function()
    cluster.in_folder(function(folder)
      assert.matches("no section putts", expect.exit(2, run("targets", folder, "--only=putts")))
      assert.matches(
        "not a valid option",
        expect.exit(2, run("scale", folder, "--rounds=many"))
      )
      assert.matches(
        "section nodes failed",
        expect.exit(1, run("scale", folder, "--only=nodes --flags=--nonsense"))
      )
    end)
  end)

  it("compute each ratio from figures of the same round", function()
    local ours, theirs =
      { { n = 10 }, { n = 20 }, { n = 90 } }, { { n = 1 }, { n = 40 }, { n = 30 } }
    assert.same({ 3, 0.5, 10 }, { kit.median(ours, "n", theirs) })
  end)

  local with_redis = shell.has "redis-server" and it or pending
  with_redis("pass every job through the queues of Moonclave and Redis", function()
    cluster.in_folder(function(folder)
      local text = expect.exit(0, run("overview", folder, "--only=queue"))
      assert.matches(
        "jobs, 256 clients, against one Redis with the same work[ |]+[%d.]+x[ |]+≥ 0.8x",
        text
      )
      assert.matches("against bare LPUSH", text)
    end)
  end)

  for name, program in pairs { etcd = "etcd", redis = "redis-server" } do
    local test = shell.has(program) and cluster.it or pending
    test("count a get from " .. name .. " only if the key was written", function()
      local c <close> = systems[name]()
      local work = { clients = 3, keys = 50, size = 256, gets = true, seconds = 0.05 }
      c:start()
      assert.matches("no request succeeded", select(2, pcall(kit.measure, c, work)))
      kit.fill(c, work.keys, work.size)
      assert.is_true(kit.measure(c, work).rate > 0)
    end)
  end
end)
