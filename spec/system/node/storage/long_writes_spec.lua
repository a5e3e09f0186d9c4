-- SELECTs while one write occupies the file of the SQL tables. A stalled disk stands in for a large
-- table.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shim = require "support.faults.shim"
local streams = require "support.clients.streams"

-- The app runs without its api.lua, which identifies users.
local FSM = cluster.read_file("spec/support/apps/notes/fsm.lua"):gsub('access = "user"', "")
local EVENTS = 'events = { columns = { n = "integer", padding = "string?" }, key = { "n" } },'
local INDEXED = EVENTS:gsub("key =", 'indexes = { { "padding" } }, key =')
local NARROWED = EVENTS:gsub(', padding = "string%?"', "")

describe("a long write to the SQL tables:", function()
  local c

  local function post(path, body) return c:http("n1", "POST", "/v1/" .. path, json.encode(body)) end

  local function selects(expected, statement)
    assert.same(expected, json.decode(post("sql", { sql = statement }).body))
  end

  -- On a busy machine, the timeout may also pass before the SELECT has begun to wait.
  local function waits(cause, statement)
    cluster.eventually("the error gives the cause", function()
      local answer = post("sql?timeout=0.05", { sql = statement })
      assert(answer.status >= 503, answer.body)
      return answer.body:find("not written yet, because this node is " .. cause), answer.body
    end)
  end

  local function health_reports(pattern)
    cluster.eventually(pattern, function()
      local _, text = cluster.moonclave("health", "--addr", c:address "n1")
      return text:find(pattern), text
    end)
  end

  -- Deploys the app with another declaration in place of the table `events`. Returns the output.
  local function deploy(declaration, ...)
    local path = c.folder .. "/next.lua"
    local source = FSM:gsub(EVENTS:gsub("%p", "%%%0"), declaration)
    cluster.write_file(path, source)
    local code, text = cluster.moonclave(
      "deploy",
      path,
      "--yes",
      "--keep-data",
      "--shorten-retention",
      "--addr",
      c:address "n1",
      ...
    )
    assert.equal(0, code, text)
    return text
  end

  local function drop_dormant(...)
    local code, text = cluster.moonclave(
      "dormant",
      "--drop",
      "--yes",
      "--skip-dry-run",
      "--addr",
      c:address "n1",
      ...
    )
    assert.equal(0, code, text)
    return text
  end

  local function stall() shim.set(c, "n1", { sql_write_ms = 600000 }) end
  local function resume() shim.set(c, "n1", {}) end

  before_each(function()
    cluster.run(function()
      c = cluster.new { nodes = 1, wrap = shim.wrap }
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, FSM)
      c:start()
      c:leader()
      post("command/note", { owner = "ann", n = 1 })
      post("command/emit", { count = 1 })
      selects({ { n = 1 } }, "SELECT n FROM events")
    end)
  end)

  after_each(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("a new index delays only the SELECTs of tables with unwritten rows", function()
    stall()
    deploy(INDEXED, "--skip-dry-run")
    health_reports "is building the indexes or changing the columns of events\n"
    selects({ { n = 1 } }, "SELECT n FROM events JOIN notes USING (n)")
    waits("building an index", "SELECT name FROM sqlite_schema")
    waits("building an index", 'SELECT n FROM events INDEXED BY "index:1"')
    local events <close> = streams.open(c, "n1", "/v1/query/events?live")
    events:sees '"count":1'

    post("command/emit", { count = 1 })
    health_reports "of events: SELECTs of events wait meanwhile"
    selects({ { n = 1 } }, "SELECT n FROM notes")
    waits("building an index", 'SELECT n FROM notes JOIN main."Events" USING (n)')
    cluster.eventually("a live SELECT gives the cause", function()
      local body = c:http("n1", "GET", "/v1/query/joined?wait=1s&timeout=0.05").body
      return body:find "not written yet, because this node is building an index", body
    end)

    resume()
    events:sees '"count":2'
    selects({ { n = 1 }, { n = 2 } }, 'SELECT n FROM events INDEXED BY "index:1"')
  end)

  cluster.it(
    "a live SELECT that ignores other rows does not keep reporting no change #extra",
    function()
      c:close()
      c = cluster.new { nodes = 1, wrap = shim.wrap, flags = { "--request-timeout-ms=500" } }
      c.app = c.folder .. "/fsm.lua"
      local watched = [[%0 owned = "SELECT n FROM notes WHERE owner = :owner",]]
      cluster.write_file(c.app, (FSM:gsub("\n  queries = {", watched)))
      c:start()
      cluster.eventually(
        "the file is open",
        function() return post("query/events", {}).status == 200 end
      )
      local path = "/v1/query/owned?owner=ann&wait=1s"
      local function answers(pattern)
        return cluster.eventually(pattern, function()
          local body = c:http("n1", "GET", path).body
          return body:match(pattern), body
        end)
      end
      path = path .. "&after=" .. answers '"tag":"(.-)"'
      stall()
      post("command/note", { owner = "ann", n = 1 })
      answers "not written yet, because this node is writing"
      resume()
      answers '"n":1'
    end
  )

  cluster.it("a SELECT waits for a dropped column, a new table and a dropped table", function()
    local other = EVENTS:gsub("events", "other")
    deploy(EVENTS .. other, "--skip-dry-run")
    selects({}, "SELECT n FROM other")
    stall()
    deploy(NARROWED .. other:gsub("other", "added"), "--skip-dry-run")
    drop_dormant "--force"
    for _, name in ipairs { "events", "added", "other" } do
      waits("building an index or changing a table", "SELECT padding FROM " .. name)
    end
    selects({ { n = 1 } }, "SELECT n FROM notes")
    resume()
    selects({}, "SELECT n FROM added")
  end)

  cluster.it("many rows of one table do not delay the SELECTs of another", function()
    stall()
    post("command/emit", { count = 1 })
    health_reports "many rows, or has a slow disk: SELECTs of events wait"
    post("command/emit", { count = 3, padding = 1 << 20 }) -- These go to the queue on the disk.
    waits("writing or deleting many rows", "SELECT n FROM events")
    selects({ { n = 1 } }, "SELECT n FROM notes")
    resume()
    selects({ { count = 5 } }, "SELECT count(*) AS count FROM events")
  end)

  cluster.it("the dry run estimates the time for a new index or a dropped column", function()
    assert.matches("\nbuilds    events, 1 row: ", deploy(INDEXED, "--dry-run"))
    local expiring = EVENTS:gsub("key =", "keep_ms = 1000000, key =")
    assert.matches("\nbuilds    events, 1 row: ", deploy(expiring, "--dry-run"))
    assert.not_matches("builds", deploy(EVENTS .. " ", "--dry-run"))
    post("command/emit", { count = 3, padding = 1000000 })
    deploy(NARROWED, "--skip-dry-run")
    local build = json.decode(drop_dormant "--json").builds[1]
    assert.same({ "events", 4 }, { build.table, build.rows })
    assert.is_true(build.takes_ms > 30) -- the time for writing 3 MB
  end)
end)
