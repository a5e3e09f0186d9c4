-- Whether the node's reply agrees with Redis'. Replies must have the same bytes, except where Redis
-- leaves the order open, chooses at random or reads its clock. Each such command has a rule here,
-- which checks what can be checked.
local resp = require "support.resp"

local CLOCKS_MS = 60000 -- how much later one server may run a request than the other

local function items(reply)
  return type(reply) == "table" and (reply.set or reply.map or reply) or { reply }
end

local function flat(reply, list)
  list = list or {}
  for _, item in ipairs(items(reply)) do
    if type(item) == "table" and item ~= resp.null then
      flat(item, list)
    else
      list[#list + 1] = item
    end
  end
  return list
end

local function sorted_lines(bytes)
  local lines = {}
  for line in bytes:gmatch ".-\r\n" do
    lines[#lines + 1] = line
  end
  table.sort(lines)
  return table.concat(lines)
end

-- A rule gets `theirs` and `ours`, each with `bytes` and the decoded `value`; the request; and
-- Redis' previous reply.
local rules = {}

local function any_order(theirs, ours, request)
  return request[2] ~= "INTEGERS" and sorted_lines(theirs.bytes) == sorted_lines(ours.bytes)
end

for name in ("KEYS SCAN SDIFF SINTER SMEMBERS SSCAN SUNION"):gmatch "%S+" do
  rules[name] = any_order
end

-- A large hash has no order, but each value must follow its field.
for name, first in pairs { HGETALL = 1, HSCAN = 2, HKEYS = math.huge, HVALS = math.huge } do
  rules[name] = function(theirs, ours, request)
    local a, b, values = flat(theirs.value), flat(ours.value), {}
    for i = math.min(first, #a + 1), #a, 2 do
      values[a[i]] = a[i + 1]
    end
    for i = math.min(first, #b + 1), #b, 2 do
      if values[b[i]] ~= b[i + 1] then return false end
    end
    return request[2] == "LARGE" and any_order(theirs, ours, request)
  end
end

local function same_size(theirs, ours)
  local head = theirs.bytes:match "^[*~]%d+" or theirs.bytes:match "^%$%f[%d]"
  return head and ours.bytes:sub(1, #head) == head and #flat(theirs.value) == #flat(ours.value)
end

-- The previous reply lists what there is to choose from, with a value after each name if `width` is
-- 2.
local function chosen_from(width)
  return function(theirs, ours, request, probe)
    local all, there, seen, chosen = flat(probe), {}, {}, flat(ours.value)
    for i = 1, #all, width do
      there[all[i]] = all[i + width - 1]
    end
    for i = 1, #chosen, request[4] and 2 or 1 do
      local name = chosen[i]
      if not there[name] or request[4] and there[name] ~= chosen[i + 1] then return false end
      if seen[name] and tonumber(request[3]) > 0 then return false end
      seen[name] = true
    end
    return same_size(theirs, ours)
  end
end

rules.RANDOMKEY, rules.SPOP, rules.SRANDMEMBER = chosen_from(1), chosen_from(1), chosen_from(1)
rules.HRANDFIELD, rules.ZRANDMEMBER = chosen_from(2), chosen_from(2)

-- Without an order of its own, or between equal weights, members are listed in any order. The probe
-- is their TYPE.
function rules.SORT(theirs, ours, _, probe)
  return probe and probe.ok == "set" and same_size(theirs, ours)
end
function rules.SORT_RO(theirs, ours, request, probe)
  return probe
    and (probe.ok == "set" or probe.ok == "zset")
    and any_order(theirs, ours, request)
end

local function near(a, b, unit)
  return math.type(a)
    and math.type(b)
    and a >= 0
    and b >= 0
    and math.abs(a - b) <= CLOCKS_MS // unit
end

-- Times from the year 2096 on were given as such, and must be exact.
for name, unit in pairs { TTL = 1000, PTTL = 1, EXPIRETIME = 1000, PEXPIRETIME = 1 } do
  rules[name] = function(theirs, ours)
    return near(theirs.value, ours.value, unit)
      and (name:find "TTL" or theirs.value * unit < 4e12)
  end
end

-- Redis also counts keys that have expired, until it has collected them. The probe lists the
-- others.
function rules.DBSIZE(theirs, ours, _, probe)
  return ours.value == #probe and theirs.value > ours.value
end

-- Only the line of a syntax error is the same.
for name in ("EVAL EVAL_RO SCRIPT"):gmatch "%S+" do
  rules[name] = function(theirs, ours)
    local head = theirs.bytes:match "^%-ERR Error compiling script.-:%d+: "
    return head and ours.bytes:sub(1, #head) == head
  end
end

function rules.TIME(theirs, ours)
  return same_size(theirs, ours)
    and near(tonumber(theirs.value[1]), tonumber(ours.value[1]), 1000)
    and tonumber(ours.value[2]) < 1000000
end

function rules.XADD(theirs, ours, request)
  local function ms(reply) return tonumber(reply.bytes:match "^%$%d+\r\n(%d+)%-0\r\n") end
  return request[2] == "NOW" and near(ms(theirs), ms(ours), 1)
end

-- The replies differ only in integers, and `may_differ(theirs, ours, position, list)` accepts each
-- difference.
local function but_for(may_differ)
  return function(theirs, ours)
    local a, b = flat(theirs.value), flat(ours.value)
    for i = 1, #a do
      if a[i] ~= b[i] and not may_differ(a[i], b[i], i, a) then return false end
    end
    return theirs.bytes:gsub("\n:%d+", "\n:") == ours.bytes:gsub("\n:%d+", "\n:")
  end
end

rules.HELLO = but_for(function(_, _, i, list) return list[i - 1] == "id" end)
rules.XPENDING = but_for(function(a, b, i) return i % 4 == 3 and near(a, b, 1) end)
rules.XINFO = but_for(
  function(a, b, i, list)
    return list[i - 1] == "radix-tree-nodes"
      or near(a, b, 1) and (list[i - 1] == "idle" or a > 1e12)
  end
)

-- The replies within EXEC's.
local function elements(bytes)
  local list, at = {}, bytes:match "^%*%d+\r\n()"
  while at and at <= #bytes do
    local after, value = resp.decode(bytes, at)
    list[#list + 1], at = { value = value, bytes = bytes:sub(at, after - 1) }, after
  end
  return list
end

local function agree(theirs, ours, request, probe)
  request = request.relays or request
  local rule = rules[request[1]]
  return theirs.bytes == ours.bytes or rule and rule(theirs, ours, request, probe)
end

-- Takes a list of requests and the two lists of their replies. Returns the first request whose
-- replies disagree, its position, and both replies; or nothing.
local function first_difference(requests, theirs, ours)
  local queued = {}
  for i, request in ipairs(requests) do
    local inner = request[1] == "EXEC" and elements(theirs[i].bytes) or {}
    if #inner > 0 and #inner == #elements(ours[i].bytes) then
      local wrong, _, a, b = first_difference(queued, inner, elements(ours[i].bytes))
      if wrong then return wrong, i, a, b end
    elseif not agree(theirs[i], ours[i], request, theirs[i - 1] and theirs[i - 1].value) then
      return request, i, theirs[i].bytes, ours[i].bytes
    end
    if request[1] == "MULTI" and theirs[i].bytes == "+OK\r\n" then queued = {} end
    if theirs[i].bytes == "+QUEUED\r\n" then queued[#queued + 1] = request end
  end
end

return first_difference
