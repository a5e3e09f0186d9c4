-- GET /metrics, parsed strictly according to the Prometheus text format (0.0.4). HELP and TYPE must
-- precede the samples of a family, names and labels must use only valid characters, no series may
-- appear twice, counters must end in _total, and histogram buckets must never decrease and must end
-- with +Inf.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local health = require "moonclave.node.monitor.health"
local json = require "moonclave.json"

local TYPES = { counter = true, gauge = true, histogram = true }

local function labels_of(text, line)
  local labels, at = {}, 1
  while at <= #text do
    local name, value, next = text:match('^([%a_][%w_]*)="([^"\\\n]*)"()', at)
    assert(name, "labels: " .. line)
    assert(labels[name] == nil, "a label twice: " .. line)
    labels[name] = value
    at = next
    if at <= #text then
      assert(text:sub(at, at) == ",", "labels: " .. line)
      at = at + 1
    end
  end
  return labels
end

-- Returns the family that a sample belongs to. Its name is the sample's name without any histogram
-- suffix.
local function family_of(families, name)
  local base = name:match "^(.*)_bucket$"
    or name:match "^(.*)_sum$"
    or name:match "^(.*)_count$"
  local of_histogram = base and families[base] and families[base].type == "histogram"
  return families[of_histogram and base or name]
end

local function parse(text)
  assert.equal("\n", text:sub(-1))
  local families, order, seen, last = {}, {}, {}, nil
  for line in text:gmatch "([^\n]*)\n" do
    local help = line:match "^# HELP ([%a_:][%w_:]*) .+$"
    local name, kind = line:match "^# TYPE ([%a_:][%w_:]*) (%a+)$"
    if help then
      assert(not families[help], "twice: " .. help)
      last = { name = help, samples = {} }
      families[help], order[#order + 1] = last, last
    elseif name then
      assert(
        last and last.name == name and not last.type and #last.samples == 0,
        "TYPE out of place: " .. line
      )
      assert(TYPES[kind], line)
      last.type = kind
    else
      local sample, inner, value = line:match "^([%a_:][%w_:]*){([^}]*)} (%S+)$"
      if not sample then
        sample, value = line:match "^([%a_:][%w_:]*) (%S+)$"
      end
      assert(sample, "no line of the format: " .. line)
      local number = tonumber(value)
      local is_signed = sample == "moonclave_peer_clock_offset_seconds" -- A clock may be behind.
      assert(number and (number >= 0 or is_signed), line)
      local family = family_of(families, sample)
      assert(family and family == last and family.type, "a sample outside its family: " .. line)
      local series = sample .. "{" .. (inner or "") .. "}"
      assert(not seen[series], "twice: " .. series)
      seen[series] = true
      family.samples[#family.samples + 1] =
        { name = sample, labels = labels_of(inner or "", line), value = number }
    end
  end
  return families, order
end

local function check_names(order)
  for _, family in ipairs(order) do
    assert(family.name:find "^moonclave_" or family.name:find "^process_", family.name)
    assert.equal(family.type == "counter", family.name:match "_total$" ~= nil, family.name)
    assert.is_nil(
      family.name:match "_ms$" or family.name:match "_us$" or family.name:match "milli",
      family.name
    )
    local may_be_empty = family.name:match "^moonclave_peer_"
      or family.name:match "^moonclave_app_"
      or family.name == "moonclave_disk_free_bytes" -- only a member measures its disk
      or family.name:match "_remaining_seconds$" -- these nodes have no certificate and no tokens
      or family.name == "moonclave_certificate_notice_seconds"
    assert(#family.samples > 0 or may_be_empty, family.name .. " has no samples")
  end
end

-- Checks the buckets of each kind of request, in the order in which they appear.
local function check_histogram(family)
  local groups = {}
  for _, sample in ipairs(family.samples) do
    local key = sample.labels.kind or ""
    local group = groups[key] or { buckets = {} }
    groups[key] = group
    if sample.name:match "_bucket$" then
      group.buckets[#group.buckets + 1] = sample
    else
      group[sample.name:match "_(%a+)$"] = sample.value
    end
  end
  for key, group in pairs(groups) do
    local bound, count = -1, 0
    for _, bucket in ipairs(group.buckets) do
      local le = bucket.labels.le == "+Inf" and math.huge or tonumber(bucket.labels.le)
      assert(
        le > bound and bucket.value >= count,
        family.name .. " " .. key .. " " .. bucket.labels.le
      )
      bound, count = le, bucket.value
    end
    assert.equal(math.huge, bound)
    assert.equal(count, group.count)
    assert(group.sum >= 0 and (group.sum > 0 or group.count == 0), family.name .. " " .. key)
  end
end

local function value(families, name, labels)
  for _, sample in ipairs(families[name].samples) do
    local same = true
    for key, wanted in pairs(labels or {}) do
      same = same and sample.labels[key] == wanted
    end
    if same then return sample.value end
  end
  error(name .. " has no such sample")
end

local function metrics(c, name)
  local answer = assert(c:http(name, "GET", "/metrics"))
  assert.same(
    { 200, "text/plain; version=0.0.4; charset=utf-8" },
    { answer.status, answer.headers["content-type"] }
  )
  return parse(answer.body)
end

describe("the spec's parser of metrics", function()
  it("rejects text that violates the format", function()
    for _, row in ipairs {
      { "moonclave_a 1\n", "outside" },
      { "# HELP a x\n# TYPE a gauge\na 1\na 2\n", "twice" },
      { '# HELP a x\n# TYPE a gauge\na{b="c",b="d"} 1\n', "twice" },
      { "# HELP a x\na 1\n", "outside" },
      { "# HELP a x\n# TYPE a gauge\na x\n", "a x" },
      { "# HELP a x\n# TYPE a gauge\na{b=c} 1\n", "labels" },
      { "# HELP a x\n# TYPE a gauge\n# HELP b x\n# TYPE b gauge\na 1\n", "outside" },
    } do
      assert.error_matches(function() parse(row[1]) end, row[2])
    end
    local broken = {
      type = "histogram",
      name = "h",
      samples = {
        { name = "h_bucket", labels = { le = "1" }, value = 2 },
        { name = "h_bucket", labels = { le = "+Inf" }, value = 1 },
        { name = "h_sum", labels = {}, value = 1 },
        { name = "h_count", labels = {}, value = 1 },
      },
    }
    assert.has_error(function() check_histogram(broken) end)
  end)
end)

describe("the metrics", function()
  cluster.it("match the table in the guide exactly", function()
    local c <close> = cluster.started { nodes = 1 }
    local families, order = metrics(c, "n1")
    local told = {}
    for name in cluster.read_file("src/guide/metrics.md"):gmatch "\n| `([%l_]+)" do
      told[name] = true
    end
    for _, family in ipairs(order) do
      local name = family.name:gsub("^moonclave_", "")
      assert(told[name], family.name .. " is not in the guide: run `make reference`")
      told[name] = nil
    end
    for name in pairs(told) do
      local known = families["moonclave_" .. name]
      assert(known, name .. " is in the guide only")
    end
  end)

  cluster.it(
    "of leaders and followers are valid, count the requests, and have no counter that falls",
    function()
      local c <close> = cluster.started()
      local leader = c:leader()
      local follower = leader == "n1" and "n2" or "n1"
      local before = metrics(c, leader)
      for i = 1, 20 do
        assert.equal(200, c:http(leader, "PUT", "/kv/a", tostring(i)).status)
        assert.equal(
          200,
          c:http(leader, "POST", "/v1/command/put", '{"key":"b","value":"1"}').status
        )
        assert.equal(200, c:http(leader, "GET", "/v1/query/get?key=b").status)
        assert.equal(200, c:http(follower, "GET", "/kv/a").status)
      end
      assert.equal(404, c:http(leader, "GET", "/nothing").status)
      for _, name in ipairs { leader, follower } do
        local families, order = metrics(c, name)
        check_names(order)
        for _, family in ipairs(order) do
          if family.type == "histogram" then check_histogram(family) end
        end
        assert.equal(
          1,
          value(
            families,
            "moonclave_role",
            { role = name == leader and "leader" or "follower" }
          )
        )
        assert.equal(0, value(families, "moonclave_role", { role = "candidate" }))
        assert.equal(3, value(families, "moonclave_voters"))
        assert.is_true(value(families, "process_open_fds") > 5)
        assert.is_true(value(families, "process_resident_memory_bytes") > 1048576)
        assert.equal(1, value(families, "moonclave_events_total", { type = "started" }))
        assert.is_true(
          value(families, "moonclave_disk_persist_duration_seconds", { le = "+Inf" })
            >= value(families, "moonclave_debug_disk_commits_total") // 2
        )
      end
      local after = metrics(c, leader)
      local function grew(name, labels)
        return value(after, name, labels) - value(before, name, labels)
      end
      assert.equal(40, grew "moonclave_proposals_total")
      assert.equal(
        20,
        grew("moonclave_http_request_duration_seconds", { kind = "command", le = "+Inf" })
      )
      assert.equal(
        20,
        grew("moonclave_http_request_duration_seconds", { kind = "query", le = "+Inf" })
      )
      -- This includes the request that got 404.
      assert.equal(
        21,
        grew("moonclave_http_request_duration_seconds", { kind = "app", le = "+Inf" })
      )
      assert.equal(40, grew("moonclave_command_duration_seconds", { le = "+Inf" }))
      assert.is_true(grew("moonclave_commit_duration_seconds", { le = "+Inf" }) >= 1)
      assert.equal(40, grew("moonclave_apply_duration_seconds", { le = "+Inf" }))
      assert.is_true(grew("moonclave_read_round_duration_seconds", { le = "+Inf" }) >= 20)
      assert.equal(1, grew("moonclave_http_responses_total", { class = "4xx" }))
      local peers = {}
      for _, sample in ipairs(after.moonclave_peer_lag_entries.samples) do
        peers[#peers + 1] = sample.labels.peer
      end
      assert.equal(2, #peers)
      for name, family in pairs(before) do
        if family.type == "counter" then
          for i, sample in ipairs(family.samples) do
            assert(after[name].samples[i].value >= sample.value, name)
          end
        end
      end
    end
  )

  cluster.it("are also served by an uninitialized node that waits for its peers", function()
    local c <close> = cluster.new()
    c:launch "n1"
    local families, order
    cluster.eventually("it answers", function()
      local answer = c:http("n1", "GET", "/metrics")
      if answer then
        families, order = parse(answer.body)
      end
      return answer
    end)
    check_names(order)
    assert.equal(0, value(families, "moonclave_role", { role = "follower" }))
    assert.equal(0, value(families, "moonclave_ready"))
  end)
end)

describe("the health rules", function()
  -- A rule that reads a missing key would never fire. These keys are absent while all is well.
  local OPTIONAL = " error long_entry rejected_token rejected_user slow_apply snapshot_transfer "
    .. "dormant tables_copy tables_damage tables_delay tables_fills tables_indexes "
    .. "slow_live_query tables_wait waiting warning "

  -- Removes the nulls as the node does, and makes it an error to read a key that was not there.
  local function strict(map)
    local was_null = {}
    for key, field in pairs(map) do
      if field == channel.null then
        map[key], was_null[key] = nil, true
      elseif type(field) == "table" then
        strict(field)
      end
    end
    return setmetatable(map, {
      __index = function(_, key)
        local may_lack = was_null[key] or math.type(key) or OPTIONAL:find(" " .. key .. " ")
        if not may_lack then error("the status has no key " .. key, 2) end
      end,
    })
  end

  cluster.it("read only keys that the status of a leader and of a follower has", function()
    local c <close> = cluster.started()
    for _, name in ipairs { "n1", "n2", "n3" } do
      local status = strict(json.decode(c:status(name)))
      -- The node adds these keys for the report, but never serves them.
      status.app_health, status.failing_calls = { time_ms = status.time_ms }, {}
      status.invariants = {}
      assert.equal(3, #health.report(status, channel.null).servers)
    end
  end)
end)

describe("the metrics of the app", function()
  local FSM = [[
local fsm = { commands = {}, queries = {}, declare = { add = { arguments = { name = "string?" } } } }
function fsm.init() return { items = { a = { 1 }, b = { 2 } }, count = 1 } end
function fsm.commands.add(state, command) state[command.name] = { "x" } end
function fsm.commands.reject() error { code = "no" } end
function fsm.commands.fail() error "wrong" end
function fsm.commands.crawl() for _ = 1, 5000000 do end end
function fsm.commands.later(_, _, ctx) ctx.after(0, "crawl") end
fsm.commands['odd"\\\n%\255'] = function() end
function fsm.queries.peek() return 1 end
return fsm]]
  local API = [[
local cluster = require "moonclave.cluster"
return { routes = {
  ["GET /status/:code"] = function(request) return tonumber(request.params.code) end,
  ["PUT /wrong"] = { result = { id = "integer" }, handler = function() return 200, "a" end },
  ["GET /raise"] = function() error "planted" end,
  ["GET /forward"] = function() return 200, cluster.command "reject" end,
} }]]
  local c, folder
  setup(function()
    cluster.run(function()
      folder = cluster.folder()
      cluster.write_file(folder .. "/fsm.lua", FSM)
      cluster.write_file(folder .. "/api.lua", API)
      c = cluster.started { nodes = 1, app = folder, flags = { "--slow-apply-ms=1" } }
    end)
  end)
  teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  local function command(name, body)
    return c:http("n1", "POST", "/v1/command/" .. name, body).status
  end
  local function get(path) return c:http("n1", "GET", path) end
  local function counts(families, kind, name)
    local found = {}
    for i, what in ipairs { "calls", "errors", "rejections" } do
      found[i] =
        value(families, "moonclave_app_" .. what .. "_total", { kind = kind, name = name })
    end
    return found
  end

  cluster.it(
    "count the calls, errors and rejections of each command, query and route",
    function()
      assert.same({ 200, 400, 500, 409 }, {
        command("add", '{"name":"item"}'),
        command("add", '{"name":[]}'),
        command "fail",
        get("/forward").status,
      })
      for _, path in ipairs {
        "/v1/query/peek",
        "/status/200",
        "/status/404",
        "/status/503",
        "/raise",
      } do
        get(path)
      end
      assert.equal(200, c:http("n1", "PUT", "/wrong").status)
      local families = metrics(c, "n1")
      assert.same({ 1, 1, 0 }, counts(families, "route", "PUT /wrong"))
      assert.same({ 2, 0, 1 }, counts(families, "command", "add"))
      assert.same({ 1, 1, 0 }, counts(families, "command", "fail"))
      assert.same({ 1, 0, 1 }, counts(families, "command", "reject"))
      assert.same({ 0, 0, 0 }, counts(families, "command", "odd%22%5C%0A%25%FF"))
      assert.same({ 1, 0, 0 }, counts(families, "query", "peek"))
      assert.same({ 3, 1, 1 }, counts(families, "route", "GET /status/:code"))
      assert.same({ 1, 1, 0 }, counts(families, "route", "GET /raise"))
      assert.same({ 1, 0, 1 }, counts(families, "route", "GET /forward"))
      assert.is_true(
        value(families, "moonclave_app_call_seconds_total", { name = "GET /forward" }) > 0
      )
    end
  )

  cluster.it("have no series for names that clients make up", function()
    assert.same({ 404, 404, 404, 200 }, {
      command "unheard",
      get("/v1/query/unheard").status,
      get("/unheard").status,
      command("add", '{"name":"unheard"}'),
    })
    assert.is_nil(get("/metrics").body:find "unheard")
    assert.matches(
      '"tables":%[{"bytes":%d+,"keys":2,"name":"items"}%]}$',
      get("/v1/app/stats").body
    )
    assert.equal(2, value(metrics(c, "n1"), "moonclave_app_table_keys", { name = "items" }))
  end)

  cluster.it(
    "show a slow command, which counts once although it is rerun in the background",
    function()
      assert.equal(200, command "later")
      local families = cluster.eventually("the timer has run", function()
        local now = metrics(c, "n1")
        return counts(now, "command", "crawl")[1] > 0 and now
      end)
      assert.same({ 1, 0, 0 }, counts(families, "command", "crawl"))
      -- loading the app also counts
      assert.is_true(value(families, "moonclave_debug_long_calls_total") > 1)
      local longest = value(families, "moonclave_app_call_longest_seconds", { name = "crawl" })
      assert.is_true(
        longest > 0.001
          and longest
            < value(families, "moonclave_app_call_seconds_total", { name = "crawl" })
      )
      cluster.eventually("health names the command", function()
        -- On a busy machine, another entry may have been slower.
        if get("/v1/health").body:find "applies slowly: the command crawl took %d+ ms" then
          return true
        end
        assert.equal(200, command "crawl")
      end)
    end
  )
end)
