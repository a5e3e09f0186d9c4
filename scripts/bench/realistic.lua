-- `make bench WHAT=realistic`: JSON documents, commands that read many rows, and nested records,
-- against an earlier program (README.md).
local baseline = require "scripts.bench.support.baseline"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local requests = require "scripts.bench.support.requests"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local command, query, send = requests.command, requests.query, requests.send
local expect, fill, repeated = requests.expect, requests.fill, requests.repeated

local options = kit.options {
  { "rounds", 9, "how often requests are measured; memory and the deploy are measured once" },
  { "records", 3000000, "the number of records in the section deploy" },
  baseline.option "1.0.0-rc1",
}
local OTHER = baseline.choose(options)
local APP = "scripts/bench/apps/realistic"
local report = { { "work", "unit", "this program", OTHER, "ratio", "min to max" } }

local function add_row(work, unit, results, field)
  table.insert(report, { work, unit, kit.paired(results.this, results.other, field) })
end

-- ---- nodes and requests ----

-- Starts one node of each program, and adds them to the group.
local function start(group, app)
  for i, program in ipairs { cluster.program, options.against } do
    local flags = i == 1 and kit.split(options.flags) or {}
    table.insert(flags, "--api-workers=1")
    table.insert(flags, "--state-bytes-max=0")
    local c =
      systems.moonclave { nodes = 1, app = app or APP, program = program, flags = flags }
    c.name, c.program = i == 1 and "this" or "other", program
    group[i] = c
    c:start()
  end
end

-- After the snapshot, the node does not have to repeat the commands in its log.
local function restart(c)
  kit.run(c.program, "snapshot", "--addr=" .. c:address "n1")
  kit.settle(c)
  c:stop "n1"
  c:start()
end

-- Adds a row with the processor time of request(client, serial), which must check its response.
-- Each round has `count` requests. Both programs get the same serial numbers, from 1 on.
-- Returns the last of them.
local function compare(group, work, count, request)
  local serials = { this = 0, other = 0 }
  local function round(c, length)
    local stop, before = kit.stopwatch(c), serials[c.name]
    repeated(c, length, function(client, i) request(client, before + i) end)
    if c.wait_until_written then c.wait_until_written() end
    kit.settle(c)
    serials[c.name] = before + length
    return { us = stop().n1 / length }
  end
  count = kit.shrunk(count)
  kit.alternate(group, function(c) return round(c, count // 4 + 1) end, 1) -- the warm-up
  local results = kit.alternate(group, function(c) return round(c, count) end)
  add_row(work, "µs", results, "us")
  return serials.this
end

-- Returns a number from 1 to `max` that looks random, but depends only on `serial`.
local function pick(serial, max) return (serial * 0x9e3779b97f4a7c15 >> 33) % max + 1 end

-- ---- documents ----

local SLOTS = 20

local function compare_posts(group, work, count, path, content)
  local encoded = json.encode(content)
  local function post(client, serial)
    local body = '{"slot":"s%d","serial":%d,"content":%s}'
    expect(serial, send(client, path, body:format(serial % SLOTS, serial, encoded)))
  end
  local last = compare(group, work, count, post)
  for _, c in ipairs(group) do
    repeated(c, 1, function(client)
      local slot = "s" .. last % SLOTS
      local stored = query(client, "document", { slot = slot })
      expect({ slot = slot, serial = last, content = content }, stored)
    end)
  end
end

local function text()
  local group <close> = kit.group()
  start(group)
  local paragraph = ("The quick brown fox jumps over the lazy dog. "):rep(11) .. "Olé\n"
  compare_posts(group, "POST 100 kB of text", 30, "/v1/command/store", paragraph:rep(200))
end

local function customers(count)
  local list = {}
  for id = 1, count do
    list[id] = {
      id = id,
      name = "Customer " .. id,
      email = ("customer%d@example.com"):format(id),
      city = "Springfield",
      active = id % 3 > 0,
      balance = (id * 700 + 95) / 100,
      created = 1700000000 + id,
    }
  end
  return list
end

local function posts()
  local group <close> = kit.group()
  start(group)
  compare_posts(group, "POST 20 records", 100, "/v1/command/store", customers(20))
  compare_posts(group, "POST 200 records", 25, "/v1/command/store", customers(200))
  compare_posts(group, "POST 200 records to a route", 25, "/documents", customers(200))
end

-- ---- SQL tables ----

local DISTRICTS, ITEMS, WAREHOUSES = 10, 2000, 5

local function order(client, serial)
  local lines, total = {}, 0
  for i = 1, 10 do
    local stock, quantity = pick(serial * 10 + i, ITEMS * WAREHOUSES), (serial + i) % 10 + 1
    lines[i] = { item = stock % ITEMS + 1, stock = stock, quantity = quantity }
    total = total + (100 + lines[i].item) * quantity
  end
  expect(total, command(client, "order", { district = serial % DISTRICTS + 1, lines = lines }))
end

-- Returns { p99_ms } of a small command, while another client sends one order after the other.
local function small_commands(c)
  local times, serial = {}, 0
  local function send_orders(_, going)
    local client = c:client "n1"
    while going() do
      serial = serial + 1
      order(client, serial)
    end
    client:close()
  end
  cluster.with_clients(1, send_orders, function()
    repeated(c, kit.shrunk(200), function(client, i)
      local began = kit.now()
      c.visits = (c.visits or 0) + 1
      expect(c.visits, send(client, "/v1/command/visit", "{}"))
      times[i] = (kit.now() - began) * 1000
    end)
  end)
  kit.settle(c)
  table.sort(times)
  return { p99_ms = times[math.ceil(#times * 0.99)] }
end

local function orders()
  local group <close> = kit.group()
  start(group)
  for _, c in ipairs(group) do
    fill(c, "add_rows", "districts", DISTRICTS)
    fill(c, "add_rows", "items", ITEMS)
    fill(c, "add_rows", "stock", ITEMS * WAREHOUSES)
    restart(c) -- The rows that were just written must not be in a cache.
    -- Rows are written in the background, and a SELECT waits for that.
    function c.wait_until_written()
      local body = json.encode { sql = "SELECT item FROM lines LIMIT 1" }
      repeated(c, 1, function(client) expect(1, #send(client, "/v1/sql?timeout=60", body)) end)
    end
  end
  compare(group, "an order of ten lines", 100, order)
  local results = kit.alternate(group, small_commands)
  add_row("a small command beside the orders", "p99 ms", results, "p99_ms")
end

local function articles()
  local group <close> = kit.group()
  local AUTHORS, ARTICLES, PAGE = 50, 1000, 20
  start(group)
  for _, c in ipairs(group) do
    fill(c, "add_rows", "authors", AUTHORS)
    fill(c, "add_rows", "articles", ARTICLES)
    restart(c)
  end
  compare(group, "a route that lists 20 articles", 80, function(client, serial)
    local from = pick(serial, ARTICLES - PAGE)
    local list, id = send(client, "/articles?from=" .. from), from + PAGE - 1
    expect(PAGE, #list)
    expect("Author " .. id % AUTHORS + 1, list[PAGE].author.name)
    expect({ "lua", "raft", "topic" .. id % 20 }, list[PAGE].tags)
    expect(os.date("!%Y-%m-%dT%H:%M:%SZ", 1700000000 + id * 7207), list[PAGE].updated)
  end)
end

-- ---- mixed records ----

local KINDS = { "flat", "nested", "wide", "orders" }
local EACH, SCANNED = kit.shrunk(40000), kit.shrunk(1000)

local function add_records(c)
  for _, kind in ipairs(KINDS) do
    fill(c, "add_records", kind, EACH)
  end
end

local function resident_mib(c)
  kit.settle(c)
  local status = shell.read(("/proc/%d/status"):format(c.nodes.n1.process.pid))
  return status:match "VmRSS:%s*(%d+)" / 1024
end

local function memory()
  local group <close> = kit.group()
  start(group)
  local results = kit.alternate(group, function(c)
    local empty = resident_mib(c)
    add_records(c)
    local written = resident_mib(c) - empty
    restart(c)
    repeated(c, #KINDS, function(client, i)
      local record = query(client, "record", { kind = KINDS[i], id = EACH })
      expect(EACH, record.n)
    end)
    return { written = written, restarted = resident_mib(c) - empty }
  end, 1)
  local work = kit.number(EACH * #KINDS) .. " mixed records, "
  add_row(work .. "after a restart", "MiB", results, "restarted")
  add_row(work .. "after writing them", "MiB", results, "written")
end

local function start_with_records(group)
  start(group)
  local function prepare(c)
    return function()
      add_records(c)
      kit.settle(c)
    end
  end
  cluster.all { prepare(group[1]), prepare(group[2]) }
end

local function access()
  local group <close> = kit.group()
  start_with_records(group)
  local function chosen(serial)
    return { kind = KINDS[serial % #KINDS + 1], id = pick(serial, EACH) }
  end
  compare(group, "get one mixed record", 600, function(client, serial)
    local record = chosen(serial)
    expect(record.id, query(client, "record", record).n)
  end)
  local edits = {} -- by port, kind and id
  compare(group, "edit one mixed record", 200, function(client, serial)
    local record = chosen(serial)
    local key = client.port .. record.kind .. record.id
    edits[key] = (edits[key] or 0) + 1
    expect(record.id + edits[key], command(client, "edit", record))
  end)
end

local function scans()
  local group <close> = kit.group()
  start_with_records(group)
  -- The scanned field of each order is its id plus `offset`.
  local function scan(client, name, from, offset)
    local sum = SCANNED * (offset + from) + SCANNED * (SCANNED - 1) // 2
    expect(sum, query(client, name, { from = from, limit = SCANNED }))
  end
  local function outer(client) scan(client, "sum_outer", 1, 0) end
  local function nested(client, serial)
    scan(client, "sum_nested", serial % (EACH // SCANNED) * SCANNED + 1, 10000)
  end
  local work = ("scan %s orders for "):format(kit.number(SCANNED))
  compare(group, work .. "an outer field", 40, outer)
  compare(group, work .. "a nested field, cold", 40, nested)
end

-- ---- a pattern that backtracks ----

local function trim()
  local group <close> = kit.group()
  start(group, "scripts/bench/apps/patterns")
  local spaced = "x" .. (" "):rep(65000) .. "x"
  local body = json.encode { text = spaced }
  compare(group, "trim 65,000 inner spaces in a query", 4, function(client)
    local response = assert(client:request("POST", "/v1/query/trim?timeout=60", body))
    -- At level 5 the query runs out of steps, long before it has a result.
    local is_other = client.port == group[2].nodes.n1.http_port
    if is_other and response.body:find "query_steps_max" then return end
    expect(#spaced, json.decode(response.body))
  end)
end

-- ---- a deploy ----

local function deploy()
  local group <close> = kit.group()
  local app, count = "scripts/bench/apps/operations.lua", kit.shrunk(options.records)
  local TRIED_COMMANDS = 200 -- A deploy repeats at most so many commands from the end of the log.
  start(group, app)
  local results = kit.alternate(group, function(c)
    fill(c, "add_records", nil, count)
    repeated(c, TRIED_COMMANDS, function(client) send(client, "/v1/command/visit", "{}") end)
    kit.settle(c)
    local path, stop = c.folder .. "/operations.lua", kit.stopwatch(c)
    shell.write(path, shell.read(app) .. "\n")
    local used = kit.run(c.program, "deploy", path, "--yes", "--addr=" .. c:address "n1")
    assert(used.output:find "\ntried ", used.output)
    kit.settle(c)
    used.node_seconds = stop().n1 / 1e6
    c:kill "n1" -- This frees its memory for the other program.
    return used
  end, 1)
  local work = ("deploy with %s records, "):format(kit.number(count))
  add_row(work .. "the command", "s", results, "seconds")
  add_row(work .. "the command's peak", "MiB", results, "mib")
  add_row(work .. "the node", "s", results, "node_seconds")
end

kit.main({
  { "text", text },
  { "posts", posts },
  { "orders", orders },
  { "articles", articles },
  { "memory", memory },
  { "access", access },
  { "scans", scans },
  { "trim", trim },
  { "deploy", deploy },
}, function()
  print(("%s. One node with one worker."):format(kit.machine()))
  print(("Medians of %d rounds. Only the p99 is elapsed time."):format(options.rounds))
  kit.markdown(report)
end)
