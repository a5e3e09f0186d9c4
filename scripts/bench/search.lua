-- Measures a search for a word that occurs in 10 rows, with the search index and with LIKE. Each
-- request has another word, so that none profits from the previous one. The times include the HTTP
-- request. The run fails if the results differ, or if LIKE takes less than 100 times as much of the
-- node's processor time. It also compares one common prefix with 85 repetitions of it.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"

local options = kit.options {
  { "rounds", 5, "how often each search is measured" },
  { "rows", 1000000, "the size of the table" },
}

local BATCH_ROWS, MATCHES, RATIO_MIN = 2000, 10, 100
local REPEATS = 10 -- in each round, because one search is too short to measure reliably
local APP = [[
local fsm = require "moonclave.app" { version = 1 }
fsm.sql = {
  tables = { notes = {
    columns = { id = "integer", text = "string" }, key = { "id" }, search = { "text" },
  } },
  queries = {
    like = "SELECT id, text FROM notes WHERE text LIKE '%' || :word || '%' ORDER BY id",
    search = "SELECT id, notes.text FROM notes_search(words(:word)) JOIN notes USING (id) "
      .. "ORDER BY rank, id",
    prefixes = "SELECT id FROM notes_search(prefixes(:text)) ORDER BY rank, id LIMIT 20",
  },
}
fsm.arguments.like, fsm.arguments.search = { word = "string" }, { word = "string" }
fsm.arguments.prefixes = { text = "string" }
function fsm.commands.fill(_, a, ctx)
  for id = a.first, a.last do
    local text = ("order %d of customer c%d has some Item%dx in box b%d")
      :format(id, id % 9973, id % a.every, id % 101)
    ctx.sql.put("notes", { id = id, text = text })
  end
end
return fsm
]]

local rows = { { ("%d rows"):format(options.rows), "LIKE, ms", "search, ms", "times faster" } }
local repeated_rows = { { "a prefix", "once, ms", "85 times, ms", "ratio" } }

-- The prefix `c1` is in a ninth of the rows, and 85 repetitions are the longest text allowed.
local function compare_repeated(c, post)
  local texts = { { name = "once", text = "c1" }, { name = "often", text = ("c1 "):rep(85) } }
  local results = kit.alternate(texts, function(subject)
    local stop = kit.stopwatch(c)
    post("/v1/query/prefixes", ('{"text":"%s"}'):format(subject.text))
    return { ms = stop().n1 / 1000 }
  end)
  local once, often = kit.median(results.once, "ms"), kit.median(results.often, "ms")
  local ratio = kit.median(results.often, "ms", results.once)
  table.insert(repeated_rows, { "processor time", once, often, ratio })
end

local function measure(folder)
  cluster.write_file(folder .. "/fsm.lua", APP)
  local c <close> = cluster.started { nodes = 1, stable = true, app = folder .. "/fsm.lua" }
  local client = c:client "n1"
  local function post(path, body)
    return cluster.eventually(path, function()
      local answer = client:request("POST", path, body)
      return answer and answer.status == 200 and answer.body, answer and answer.body
    end, 120000)
  end
  -- Appends the responses to `subject`.
  local function search(subject)
    local stop, began = kit.stopwatch(c), kit.now()
    for _ = 1, REPEATS do
      local word = ('{"word":"item%dx"}'):format(#subject * 7919 % (options.rows // MATCHES))
      table.insert(subject, (post("/v1/query/" .. subject.name, word)))
    end
    local elapsed = (kit.now() - began) * 1000 / REPEATS
    return { elapsed = elapsed, processor = stop().n1 / 1000 / REPEATS }
  end
  for first = 1, options.rows, BATCH_ROWS do
    local last = math.min(first + BATCH_ROWS - 1, options.rows)
    post(
      "/v1/command/fill",
      ('{"first":%d,"last":%d,"every":%d}'):format(first, last, options.rows // MATCHES)
    )
  end
  post("/v1/query/search", '{"word":"none"}') -- This waits until all rows are written.
  local like, indexed = { name = "like" }, { name = "search" }
  local results = kit.alternate({ like, indexed }, search)
  compare_repeated(c, post)
  client:close()
  for i, found in ipairs(indexed) do
    if found ~= like[i] or select(2, found:gsub("Item", "")) ~= MATCHES then
      kit.problem("the search has a wrong result: %s", found)
    end
  end
  for _, time in ipairs { "processor", "elapsed" } do
    local ratio = kit.median(results.like, time, results.search)
    if time == "processor" and ratio < RATIO_MIN then
      kit.problem("the search is only %.0f times as fast", ratio)
    end
    rows[#rows + 1] = {
      time .. " time",
      kit.median(results.like, time),
      kit.median(results.search, time),
      ratio,
    }
  end
end

kit.main({ { "search", function() cluster.in_folder(measure) end } }, function()
  print(kit.machine())
  kit.markdown(rows)
  kit.markdown(repeated_rows)
end)
