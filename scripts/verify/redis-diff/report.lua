-- Writes the text of examples/redis/COMMANDS.md. The names come from the real server, and the node
-- tells which of them it has. Raises if differences.lua does not agree with what the servers do.
local compare = require "redis-diff.compare"
local known = require "redis-diff.differences"

local HEAD = [[
# The commands of Redis 7.0

Which commands this app has, and where they differ. `make compare-redis` writes this page: it sends the same generated
requests to a real Redis and to a node, and compares the replies and the data
([how](../../scripts/verify/redis-diff/README.md)).

Last run: Redis %s, %d requests in RESP2 and RESP3, no unexpected difference.
Of %d commands, %d are the same, %d differ as described, and %d are missing.

*Same* means the same bytes, also in errors. Where Redis leaves an order open, chooses at random or reads its clock, the
reply is one that Redis could give. Some things hold for all commands:

- A request may have 2 MiB, and a reply 16 MiB ([limits](../../src/guide/appendix/redis.md#limits)).
- A command that walks a whole value is much slower than in Redis, and fails if it needs more than its budget.
- Keys are never evicted, and there are no keyspace notifications.
- `PUBLISH` and `PUBSUB` count the subscribers of all nodes that the asked node is connected to.
- A pattern of `PSUBSCRIBE`, and a channel that it is to match, may have 1 KiB.
- Items that were handed to a waiting client are [given back](README.md#waiting-clients) if it leaves without them, or
  if its node dies. Redis loses them. A waiting client is also served if a `STORE` replaces a key of another type.
- `EXEC` fails if its `WATCH` is older than an hour.

| command | here | requests | how, or why |
|---|---|---|---|
]]

local function names_of(reply)
  local names = {}
  for _, command in ipairs(reply.value) do
    names[command[1]:upper()] = true
  end
  return names
end

local function requests_of(script)
  local requests = {}
  for line in script:gmatch "[^;]+" do
    requests[#requests + 1] = {}
    for word in line:gmatch "[^ ]+" do
      table.insert(requests[#requests], word)
    end
  end
  return requests
end

local function demonstrate(pair, name, script, earlier)
  compare.ask(pair, { { "RESET" }, { "FLUSHALL" }, { "FUNCTION", "FLUSH" } })
  earlier = earlier and requests_of(earlier)[1]
  local second <close> = earlier and compare.second_client(pair, earlier)
  local differs = select(2, compare.replies(pair, requests_of((script:gsub("NAME", name)))))
    or second and compare.next_replies(second, earlier)
  assert(differs, name .. " no longer differs: change differences.lua")
end

-- `counts`: how many requests of each name were compared. Returns the text, and the names that were
-- never compared.
return function(pair, counts)
  local theirs, ours = compare.ask(pair, { { "RESET" }, { "COMMAND" }, { "INFO", "server" } })
  local all, served, rows = names_of(theirs[2]), names_of(ours[2]), {}
  for names, why in pairs(known.missing) do
    for name in names:gmatch "%S+" do
      rows[name] = { "missing", why }
    end
  end
  for _, difference in ipairs(known.different) do
    for name in difference[1]:gmatch "%S+" do
      demonstrate(pair, name, difference[3], difference[4])
      rows[name] = { "different", difference[2] }
    end
  end
  assert(not select(2, compare.replies(pair, { { "QUIT" } })), "QUIT differs")
  counts.QUIT = 1

  local lines, totals, untried, requests = {}, { same = 0, different = 0, missing = 0 }, {}, 0
  for name in pairs(all) do
    local status, text = table.unpack(rows[name] or { "same", "" })
    assert(
      (status == "missing") == not served[name],
      ("%s is not %s: change differences.lua"):format(name, status)
    )
    if status == "same" and not counts[name] then untried[#untried + 1] = name end
    totals[status] = totals[status] + 1
    lines[#lines + 1] = ("| %s | %s | %s | %s |\n"):format(
      name,
      status,
      counts[name] or "",
      text
    )
  end
  table.sort(lines)
  for _, count in pairs(counts) do
    requests = requests + count
  end
  local version = theirs[3].value:match "redis_version:(%S+)"
  return HEAD:format(version, requests, #lines, totals.same, totals.different, totals.missing)
    .. table.concat(lines),
    untried
end
