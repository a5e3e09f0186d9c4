-- Makes the requests of one round from its seed. A round begins with empty databases, and keeps
-- mostly to one family of grammar.lua, so that its values grow. Some requests are spoiled, some are
-- wrapped in WATCH, MULTI and EXEC, and some in a script; such an EVAL has the request as `relays`.
local grammar = require "redis-diff.grammar"
local word_from = require "redis-diff.words"

local random = math.random

local generate = {}

local CLOSING = { ["("] = ")", ["["] = "]", ["{"] = "}" }

-- A form as a tree: a list of choices, each of them a list of words and of such trees.
local function read(tokens, opening)
  local tree = { {}, opening = opening }
  for token in tokens do
    if token == CLOSING[opening] then break end
    if token == "|" then
      tree[#tree + 1] = {}
    else
      table.insert(tree[#tree], CLOSING[token] and read(tokens, token) or token)
    end
  end
  return tree
end

local function tree_of(form) return read(form:gsub("[][(){}|;]", " %0 "):gmatch "%S+") end

-- A family from a list of forms with a `fill`, as in grammar.lua.
function generate.family(name, forms)
  local family = { name = name, fill = tree_of(forms.fill) }
  for i, form in ipairs(forms) do
    family[i] = tree_of(form)
  end
  return family
end

local families = {}
for name, forms in pairs(grammar) do
  families[#families + 1] = generate.family(name, forms)
end
table.sort(families, function(a, b) return a.name < b.name end)

local function expand(tree, round, requests, same)
  for _ = 1, tree.opening == "[" and random(0, 1) or tree.opening == "{" and random(3) or 1 do
    for _, part in ipairs(tree[random(#tree)]) do
      if type(part) == "table" then
        expand(part, round, requests, same)
      elseif part == ";" then
        requests[#requests + 1] = {}
      elseif part:find "^%$%l" then
        same[part] = same[part] or word_from(part:sub(2), round)
        table.insert(requests[#requests], same[part])
      else
        table.insert(requests[#requests], part:find "^%l" and word_from(part, round) or part)
      end
    end
  end
  return requests
end

local function has(request, word)
  for _, own in ipairs(request) do
    if own == word then return true end
  end
end

local function may_block(request) return request[1]:find "^B[LRZ]" or has(request, "BLOCK") end

local function spoil(request, round)
  local how, position = random(5), random(2, math.max(#request, 2))
  if how == 1 and #request > 1 then request[#request] = nil end
  if how == 2 then request[#request + 1] = word_from("junk", round) end
  if how == 3 or how == 4 then request[position] = word_from("junk", round) end
  if how == 5 and (request[position] or ""):find "^%u%u+$" then
    request[position] = request[position]:lower()
  end
end

local function set_of(names)
  local set = {}
  for name in names:gmatch "%S+" do
    set[name] = true
  end
  return set
end

-- In a transaction the node rejects subscriptions, and leaves wrong subcommands to EXEC
-- (differences.lua).
local NOT_QUEUED = set_of "DISCARD EXEC PSUBSCRIBE RESET SUBSCRIBE WATCH"
local NOT_RELAYED = set_of "CLIENT DISCARD EXEC HELLO RESET SELECT SUBSCRIBE UNWATCH WATCH"
local SUBCOMMANDS = set_of "FUNCTION SCRIPT XGROUP XINFO"
local CONNECTION = generate.family("connection in a transaction", {
  "SELECT database",
  "UNWATCH",
  "CLIENT SETNAME value; CLIENT GETNAME",
  "HELLO (2|3|4)",
  "PUBSUB NUMSUB member",
  fill = "SELECT database",
})
local RELAY = { "EVAL", "return redis.call(unpack(ARGV))", "0" }
local FRESH =
  { { "SELECT", "0" }, { "FLUSHALL" }, { "SCRIPT", "FLUSH" }, { "FUNCTION", "FLUSH" } }
local CLEARS_ERRNO = { "ZADD", "NOTHING", "XX", "0", "A" } -- findings/redis-sort-stale-errno.sh

local function draw(family, round, queued)
  local requests = expand(
    random(4) == 1 and family.fill or family[random(#family)],
    round,
    { {} },
    {}
  )
  if not requests[#requests][1] then requests[#requests] = nil end
  local name = requests[1][1]
  for _, request in ipairs(queued and requests or {}) do
    if NOT_QUEUED[request[1]] then return {} end
  end
  local spoilable = not (queued and (SUBCOMMANDS[name] or name == "PUBSUB"))
    and (queued or not may_block(requests[1]))
  if #requests == 1 and spoilable and random(10) == 1 then spoil(requests[1], round) end
  -- see differences.lua
  if name == "LPOS" and has(requests[1], tostring(math.mininteger)) then return {} end
  -- no cursor
  if name:find "SCAN$" and (requests[1][name == "SCAN" and 2 or 3] or ""):find "^%-" then
    return {}
  end
  if requests[#requests][1]:find "^SORT" then table.insert(requests, 1, CLEARS_ERRNO) end
  local relayable = not (
    NOT_RELAYED[name]
    or SUBCOMMANDS[name]
    or name == "PUBSUB"
    or has(requests[1], "BLOCK")
  )
  if #requests == 1 and relayable and random(20) == 1 then
    requests[1] = table.move(
      requests[1],
      1,
      #requests[1],
      #RELAY + 1,
      { relays = requests[1], table.unpack(RELAY) }
    )
  end
  return requests
end

-- The requests of one form, as they are.
function generate.form(form) return expand(tree_of(form), {}, { {} }, {}) end

-- Adds requests to the list until it has at least `size`. At most `gap` forms are between two
-- transactions. `choose(queued)` gives the family of each form.
function generate.fill(list, size, gap, choose)
  local round = {}
  local function add(times, queued)
    for _ = 1, times do
      local requests = draw(choose(queued), round, queued)
      table.move(requests, 1, #requests, #list + 1, list)
    end
  end
  while #list < size do
    add(random(0, gap))
    if random(2) == 1 then
      list[#list + 1] =
        { "WATCH", word_from("key", round), list[#list] and list[#list][2] or "" }
      add(random(0, 2))
    end
    list[#list + 1] = { "MULTI" }
    add(random(0, 4), true)
    if random(20) == 1 then
      list[#list + 1] = random(2) == 1 and { "MULTI" } or { "WATCH", "S1" }
    end
    list[#list + 1] = { random(10) == 1 and "DISCARD" or "EXEC" }
  end
  return list
end

-- A list of at least `size` requests.
function generate.round(seed, size)
  math.randomseed(seed)
  local main = families[seed % #families + 1]
  return generate.fill({ table.unpack(FRESH) }, size, 20, function(queued)
    if queued and random(10) == 1 then return CONNECTION end
    return random(12) == 1 and families[random(#families)] or main
  end)
end

return generate
