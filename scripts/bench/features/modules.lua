-- Locks, leases, the rate limiter, queues and workflows, over HTTP.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local work = require "scripts.bench.features.work"

local each, same = work.each, work.same

local LOCK = "SET lock me NX PX 10000\n"
  .. "EVAL \"return redis.call('GET', 'lock') == 'me' and redis.call('DEL', 'lock')\" 0"
local LIMIT =
  "EVAL \"local n = redis.call('INCR', 'n') redis.call('PEXPIRE', 'n', 1e4, 'NX') return n\" 0"
local LEASE = 'EVAL "for k, v in pairs(cjson.decode(ARGV[1])) do '
  .. "redis.call('HSET', 'l', k, v) end redis.call('PEXPIRE', 'l', 1e4)\" 0 '%s'\nDEL l"
local JOB = "LPUSH ready '%s'\nLMOVE ready taken RIGHT LEFT\n"
  .. "EVAL \"redis.call('LTRIM', 'taken', 1, 0) return 'done'\" 0"

---@type fun(site: features.Site, size: integer): table<string, string>
local function addresses(_, size)
  local values = {}
  for i = 1, size do
    values["services/web-" .. i] = "10.0.0.1:" .. 8000 + i
  end
  return values
end

---A list of records whose JSON has about `size` bytes.
---@type fun(site: features.Site, size: integer): table[]
local function body(_, size) return work.people(math.ceil(size / 160)) end

---@type fun(count: integer): features.Floor
local function jobs(count)
  local floor = work.redis(
    function(site, size) return JOB:format(json.encode(body(site, size))) end,
    '"done"'
  )
  return {
    name = count == 1 and floor.name or ("%d jobs of %s"):format(count, floor.name),
    work = function(site, size, times) return floor.work(site, size, times * count) end,
  }
end

---Returns work that starts something, and waits until a counter has risen by one for each start.
---@param start fun(site: features.Site, input: table[])
---@param counter fun(site: features.Site): integer
---@param prepare fun(site: features.Site, size: integer): any returns the input
---@return features.Work
local function background(start, counter, prepare)
  return function(site, size, count)
    local input, wanted = prepare(site, size), counter(site) + count
    return site:time(function()
      for _ = 1, count do
        start(site, input)
      end
      cluster.eventually("the work ends", function() return counter(site) == wanted end)
    end)
  end
end

---@type fun(name: string, input: fun(site: features.Site, size: integer): any): features.Work
local function workflow(name, input)
  return background(
    function(site, prepared)
      site:command("flows.start", { id = "o" .. site:next(), name = name, input = prepared })
    end,
    function(site) return site:query "fired" end,
    input
  )
end

---@type features.Floor
local job_for_each = {
  name = "a job of " .. work.PEER .. " for each",
  work = function(site, size, count) return jobs(size).work(site, 1, count) end,
}

---@type features.Section
return {
  {
    "acquire and release a lock",
    sizes = { 1 },
    work = each(function(site)
      local token = site:command("locks.acquire", { name = "lock", owner = "me" }).token
      site:command("locks.release", { name = "lock", token = token })
    end),
    floor = work.redis(function() return LOCK end, "integer"),
  },
  {
    "count a request with the limiter",
    sizes = { 1 },
    work = each(
      function(site)
        assert(site:command("limits.take", { name = "n", limit = 1000000 }).left > 0)
      end
    ),
    floor = work.redis(function() return LIMIT end, "integer"),
  },
  {
    "grant and release a lease of %s values",
    sizes = { 2, 200 },
    work = each(
      function(site, _, values)
        site:command(
          "leases.release",
          { id = site:command("leases.grant", { values = values }).id }
        )
      end,
      addresses
    ),
    floor = work.redis(
      function(site, size) return LEASE:format(json.encode(addresses(site, size))) end,
      "integer%) 1"
    ),
  },
  {
    "push, take and acknowledge a job of %s bytes",
    sizes = { 160, 16000 },
    work = each(function(site, _, input)
      site:command("jobs.push", { body = input })
      local job = site:command "jobs.take"
      same(#job.body, #input)
      site:command("jobs.ack", { id = job.id, token = job.token })
    end, body),
    floor = jobs(1),
  },
  {
    "run a job of %s bytes with an action",
    sizes = { 160, 16000 },
    work = background(
      function(site, input) site:command("mail", { body = input }) end,
      function(site) return site:query("mails.counts").done end,
      body
    ),
    floor = jobs(1),
  },
  {
    "run a workflow of two calls with %s bytes",
    sizes = { 160, 16000 },
    work = workflow("order", body),
    floor = jobs(2),
  },
  {
    "run a workflow of %s calls",
    sizes = { 2, 200 },
    work = workflow("long", function(_, size) return size end),
    floor = job_for_each,
  },
  {
    "run a workflow of %s children",
    sizes = { 2, 200 },
    work = workflow("parent", function(_, size) return { ("x"):rep(size):byte(1, -1) } end),
    floor = job_for_each,
  },
}
