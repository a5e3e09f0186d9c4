-- Flips single bits at random places in the SQL file of one real node.
local cluster = require "support.cluster"
local depth = require "support.depth"
local pages = require "support.faults.pages"

local ROWS = 1000
-- `fill` always writes the same rows, so every correct answer is the same.
local FSM = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = {
  columns = { n = "integer", tag = "integer", text = "string" },
  key = { "n" },
  indexes = { { "_index", "_number" }, { "tag" } },
} } }
function fsm.commands.fill(_, a, ctx)
  for n = 1, a.rows do
    local text = ("x"):rep(n % 100 == 0 and 5000 or n % 50) .. n
    ctx.sql.put("t", { n = n, tag = n * 7919 % 10007, text = text })
  end
end
function fsm.commands.trim(_, a, ctx)
  for n = a.from, a.to do
    ctx.sql.delete("t", { n = n })
  end
end
return fsm
]]
local FLAGS = { "--election-timeout-ms=300", "--heartbeat-ms=40", "--trailing-entries=2" }
-- It reads the table and both of its indexes.
local SELECT = "SELECT n, tag || text AS value FROM t UNION ALL SELECT n, tag FROM t "
  .. "INDEXED BY `index:2` UNION ALL SELECT n, 0 FROM t INDEXED BY `index:1` ORDER BY 1, 2"

describe("a flipped bit in the SQL file of a node #extra", function()
  cluster.it("is never served, copied or backed up, and the node recovers by itself", function()
    local c <close> = cluster.new { flags = FLAGS }
    local right_answer, right_rows
    local counts = { answers = 0, backups = 0, failed_backups = 0, found = 0 }

    local function file(name) return c.nodes[name].data .. "/tables.db" end
    local function post(name, path, body)
      return cluster.eventually(name .. path, function()
        local answer = c:http(name, "POST", path, body or "{}")
        return answer and answer.status == 200 and answer.body, answer and answer.body
      end)
    end
    local function rows_in(path)
      local _, text = cluster.execute(
        "sqlite3",
        { "-readonly", path, ".timeout 20000", "PRAGMA integrity_check", SELECT }
      )
      return text
    end
    -- A stale SELECT is answered from the node's own file or not at all.
    local function answers(name)
      local answer =
        c:http(name, "POST", "/v1/sql?consistency=stale", ('{"sql":"%s"}'):format(SELECT))
      if not answer or answer.status ~= 200 then return false, answer and answer.body end
      right_answer = right_answer or answer.body
      assert(answer.body == right_answer, name .. " has served a wrong answer")
      counts.answers = counts.answers + 1
      return true
    end
    local function await_sound(name)
      cluster.eventually(name .. " has a sound file", function()
        local bytes = cluster.read_file(file(name))
        return bytes and #bytes > 0 and not pages.damaged(bytes)[1] and answers(name),
          c:log(name)
      end)
    end
    local function times_set_aside() return select(2, c:log "n1":gsub("is set aside", "")) end

    -- What happens directly after the flip, unless the node's own scan comes first.
    local uses = {
      function() answers "n1" end,
      function()
        post("n2", "/v1/command/fill", ('{"rows":%d}'):format(ROWS))
        -- The write may replace a cached page in the WAL. The flipped one is then never read, and
        -- stays in the file until a checkpoint, which a backup makes.
        cluster.eventually("the flipped page is replaced", function()
          c:http("n1", "GET", "/v1/backup")
          return not pages.damaged(cluster.read_file(file "n1") or "")[1]
        end)
      end,
      function()
        local path, answer = c.folder .. "/backup", c:http("n1", "GET", "/v1/backup")
        cluster.write_file(path, answer and answer.body or "")
        os.remove(path .. ".db")
        local code, text =
          cluster.moonclave("restore", "--verify", path, "--tables", path .. ".db")
        assert(not text:find "already damaged", text)
        local outcome = code == 0 and "backups" or "failed_backups"
        counts[outcome] = counts[outcome] + 1
        if code ~= 0 then return end
        assert.same({}, pages.damaged(cluster.read_file(path .. ".db")))
        assert(rows_in(path .. ".db") == right_rows, "a backup has wrong rows")
      end,
      function() -- n2 asks the leader for a copy first.
        assert(os.remove(file "n2"))
        answers "n2"
      end,
      function() end,
    }
    local COPY = 4

    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, FSM)
    c:start()
    post("n1", "/v1/command/fill", ('{"rows":%d}'):format(ROWS + 200))
    post("n1", "/v1/command/trim", ('{"from":%d,"to":%d}'):format(ROWS + 1, ROWS + 200))
    for _, name in ipairs(c.names) do -- A backup writes all rows from the WAL to the file.
      cluster.eventually("a backup of " .. name, function()
        local answer = c:http(name, "GET", "/v1/backup")
        return answer and answer.status == 200
      end)
    end
    right_rows = rows_in(file "n3")
    assert.equal(3 * ROWS + 1, select(2, right_rows:gsub("\n", "")))
    await_sound "n3"

    local random, flips = 1, depth(#uses, #uses)
    for round = 1, flips do
      local use, stops, before = (round - 1) % #uses + 1, round % 3 == 1, times_set_aside()
      if use == COPY then
        stops = false
        cluster.eventually("n1 leads", function()
          c:http("n1", "POST", "/v1/admin/transfer", '{"id":"n1"}')
          return c:leader() == "n1"
        end)
      end
      if stops then c:stop "n1" end
      random = random * 6364136223846793005 + 1442695040888963407
      pages.flip(file "n1", (random >> 20) % (8 * #cluster.read_file(file "n1")))
      if stops then
        c:launch "n1"
        cluster.eventually(
          "n1 listens",
          function() return c:http("n1", "GET", "/v1/status") end
        )
      end
      uses[use]()
      await_sound "n1"
      await_sound "n2"
      if times_set_aside() > before then
        counts.found = counts.found + 1
        cluster.eventually("health names the page", function()
          local _, text = cluster.moonclave("health", "--addr", c:address "n1")
          return text:find "n1 has all rows again; it had set .* aside: .*tables.db: page %d+",
            text
        end)
      end
    end

    for _, name in ipairs(c.names) do
      await_sound(name)
      assert(rows_in(file(name)) == right_rows, name .. " has wrong rows")
      assert(name == "n1" or not c:log(name):find "wrong checksum", c:log(name))
    end
    assert.is_true(counts.found > 0)
    print(
      ("    %d flips: %d found and repaired with a copy, %d overwritten before any read"):format(
        flips,
        counts.found,
        flips - counts.found
      )
    )
    print(
      ("    %d answers and %d backups were right, %d backups failed"):format(
        counts.answers,
        counts.backups,
        counts.failed_backups
      )
    )
  end)
end)
