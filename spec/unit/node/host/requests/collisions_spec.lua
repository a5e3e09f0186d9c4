-- Tests the rejection of maps that Lua would take quadratic time to decode.
local world = require "unit.node.host.world"

local ONE, NULL = "\1", "\xc0"

local function pair(key, value)
  local is_text = type(key) == "string"
  return (is_text and "\xd9" .. ("s1"):pack(key) or (">Bi8"):pack(0xd3, key)) .. (value or ONE)
end

-- Returns the pairs that `make` gives for the numbers from 1 to `count`.
local function run(count, make)
  local list = {}
  for i = 1, count do
    list[i] = pair(make(i))
  end
  return list
end

local function multiples(count, step, first)
  return run(count, function(i) return (first or 0) + i * step end)
end

-- Returns a msgpack map with the pairs of all runs, in their order.
local function map(...)
  local count, parts = 0, {}
  for i, list in ipairs { ... } do
    count, parts[i] = count + #list, table.concat(list)
  end
  return (">BI4"):pack(0xdf, count) .. table.concat(parts)
end

local function call(arguments) return "\x92\xa1c" .. arguments end

local function names(count)
  return run(count, function(i) return "name" .. i end)
end

describe("a request", function()
  local function assert_rejected(pattern, arguments, options)
    local w <close> = world.lone()
    local proposals = w.n1:counters().proposals
    function w.n1.on_query() error "the query has reached the machine" end
    local request_id = w.n1:submit(call(arguments), options)
    w:settle()
    assert.equal("bad_request", w.n1.replies[request_id].code)
    assert.matches(pattern, select(2, w.n1:reply_to(request_id)).message)
    assert.equal(proposals, w.n1:counters().proposals)
  end

  local few = map(multiples(1000, 1023))

  for title, make in pairs {
    ["all fall into one slot"] = function() return map(multiples(32000, 32767)) end,
    ["are negative"] = function() return map(multiples(1000, -1023, -1)) end,
    ["are in a nested map"] = function() return "\x91" .. map { pair("v", "\x91" .. few) } end,
    ["are in a value of a large map"] = function() return map(names(500), { pair(1, few) }) end,
    ["are in the last of many maps"] = function()
      return "\x9f" .. map(multiples(1000, 1)):rep(14) .. few
    end,
    ["are among strings that enlarge the table"] = function()
      return map(names(1500), multiples(500, 2047))
    end,
    ["collide only until the table grows"] = function()
      return map(multiples(4096, 4095), multiples(5000, 1, 1 << 40))
    end,
    ["follow keys that Lua moves to the table's array"] = function()
      return map(multiples(4096, 1), multiples(1000, 1023, 1 << 40))
    end,
    ["follow keys whose null values may be dropped"] = function()
      local nulls = run(5000, function(i) return (1 << 40) + i, NULL end)
      return map(nulls, multiples(4000, 4095, 1 << 20))
    end,
    ["precede a key that is not valid"] = function()
      return map(multiples(1000, 2047), { (">Bd"):pack(0xcb, 0.5) .. ONE }, names(1000))
    end,
  } do
    it(
      "is rejected if its colliding integer keys " .. title,
      function() assert_rejected("integer keys that collide.*send the keys as strings", make()) end
    )
  end

  it("is rejected for colliding keys as a query or an admin action too", function()
    assert_rejected("collide", few, { kind = "query" })
    assert_rejected("collide", few, { kind = "query", stale = true })
    assert_rejected("collide", few, { kind = "admin" })
  end)

  it("is rejected if repeated keys hide the colliding ones", function()
    local other = multiples(2048, 1, 1 << 40)
    assert_rejected("same key twice", map(other, other, multiples(2048, 4095, 1 << 20)))
  end)

  it("is rejected if it keeps adding and deleting a key of a full table", function()
    local churn = run(
      2000,
      function(i) return "x" .. (i - 1) // 2, i % 2 == 0 and NULL or ONE end
    )
    assert_rejected("same key twice", map(names(4095), churn))
  end)

  it("is rejected by the leader if an older follower has forwarded it", function()
    local w <close> = world.cluster()
    local request_id = w.n2:submit "x"
    w.n2:iterate()
    local packet = w:take_forwards("n2")[1]
    packet.request.body = call(few)
    w:deliver(packet)
    w:settle()
    assert.equal("bad_request", w.n2:answer(request_id))
    assert.same({}, w.n1.machine.commands)
  end)

  for title, make in pairs {
    ["consecutive ids"] = function(i) return i end,
    ["scattered ids in no order"] = function(i) return i * 2654435761 % (1 << 32) end,
    ["ids with a time in their upper bits"] = function(i) return (1700000000000 + 7 * i) << 22 end,
    ["negative numbers"] = function(i) return -i end,
    ["multiples of 1000"] = function(i) return i * 1000 end,
    ["multiples of 1024"] = function(i) return i * 1024 end,
    ["hours in seconds"] = function(i) return 1700000000 + i * 3600 end,
    ["days in milliseconds"] = function(i) return i * 86400000 end,
    ["weeks in seconds"] = function(i) return i * 604800 end,
    ["ids with null values"] = function(i) return 1000000 + i, NULL end,
    ["names"] = function(i) return "name" .. i end,
  } do
    it("is accepted if its keys are " .. title, function()
      local w <close> = world.lone()
      for _, count in ipairs { 400, 4096, 33000 } do
        local request_id = w.n1:submit(call(map(run(count, make))))
        w:settle()
        assert.equal("ok", w.n1.replies[request_id].code, count)
      end
    end)
  end

  it("is applied in spite of colliding keys if it is in the log already", function()
    local w <close> = world.lone()
    w.n1:crash()
    w.n1:plant { type = 4, payload = call(few) }
    w.n1:start()
    w:settle()
    assert.equal(call(few), w.n1.machine.commands[1].body)
  end)
end)
