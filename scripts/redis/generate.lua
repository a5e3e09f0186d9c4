-- Makes the requests of one round from its seed. A round begins with empty databases, and keeps mostly to one family
-- of grammar.lua, so that its values grow. Some requests are spoiled, some are wrapped in WATCH, MULTI and EXEC,
-- and some in a script; such an EVAL has the request as `relays`.
local grammar = require "redis.grammar"
local word_from = require "redis.words"

local random = math.random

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

local families = {}
for name, forms in pairs(grammar) do
  local family = { name = name, fill = tree_of(forms.fill) }
  for i, form in ipairs(forms) do family[i] = tree_of(form) end
  families[#families + 1] = family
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
  local how, place = random(5), random(2, math.max(#request, 2))
  if how == 1 and #request > 1 then request[#request] = nil end
  if how == 2 then request[#request + 1] = word_from("junk", round) end
  if how == 3 or how == 4 then request[place] = word_from("junk", round) end
  if how == 5 and (request[place] or ""):find "^%u%u+$" then request[place] = request[place]:lower() end
end

-- The door refuses its own commands in a transaction, and leaves subcommands to EXEC (differences.lua).
local OUTSIDE = {}
for name in ("CLIENT DISCARD EXEC HELLO RESET SELECT SUBSCRIBE UNWATCH WATCH"):gmatch "%S+" do
  OUTSIDE[name] = true
end
local SUBCOMMANDS = { FUNCTION = true, SCRIPT = true, XGROUP = true, XINFO = true }
local RELAY = { "EVAL", "return redis.call(unpack(ARGV))", "0" }
local FRESH = { { "SELECT", "0" }, { "FLUSHALL" }, { "SCRIPT", "FLUSH" }, { "FUNCTION", "FLUSH" } }
local CLEARS_ERRNO = { "ZADD", "NOTHING", "XX", "0", "A" } -- findings/redis-sort-stale-errno.sh

local function draw(family, round, queued)
  local requests = expand(random(4) == 1 and family.fill or family[random(#family)], round, { {} }, {})
  if not requests[#requests][1] then requests[#requests] = nil end
  local name = requests[1][1]
  if queued and OUTSIDE[name] then return {} end
  local spoilable = not (queued and SUBCOMMANDS[name]) and (queued or not may_block(requests[1]))
  if #requests == 1 and spoilable and random(10) == 1 then spoil(requests[1], round) end
  if name == "LPOS" and has(requests[1], tostring(math.mininteger)) then return {} end -- see differences.lua
  if name:find "SCAN$" and (requests[1][name == "SCAN" and 2 or 3] or ""):find "^%-" then return {} end -- no cursor
  if requests[#requests][1]:find "^SORT" then table.insert(requests, 1, CLEARS_ERRNO) end
  local relayable = not (OUTSIDE[name] or SUBCOMMANDS[name] or has(requests[1], "BLOCK"))
  if #requests == 1 and relayable and random(20) == 1 then
    requests[1] = table.move(requests[1], 1, #requests[1], #RELAY + 1, { relays = requests[1], table.unpack(RELAY) })
  end
  return requests
end

-- A list of at least `size` requests.
return function(seed, size)
  math.randomseed(seed)
  local list, round, main = { table.unpack(FRESH) }, {}, families[seed % #families + 1]
  local function add(times, queued)
    for _ = 1, times do
      local requests = draw(random(12) == 1 and families[random(#families)] or main, round, queued)
      table.move(requests, 1, #requests, #list + 1, list)
    end
  end
  while #list < size do
    add(random(20))
    if random(2) == 1 then
      list[#list + 1] = { "WATCH", word_from("key", round), list[#list][2] or "" }
      add(random(0, 2))
    end
    list[#list + 1] = { "MULTI" }
    add(random(0, 4), true)
    if random(20) == 1 then list[#list + 1] = random(2) == 1 and { "MULTI" } or { "WATCH", "S1" } end
    list[#list + 1] = { random(10) == 1 and "DISCARD" or "EXEC" }
  end
  return list
end
