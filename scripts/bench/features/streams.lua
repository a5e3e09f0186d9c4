-- Live queries and static files, over HTTP.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local uv = require "luv"
local work = require "scripts.bench.features.work"

local FILE_SIZES = { 2000, 200000 }
local PUBLISH = "EVAL \"redis.call('SET', 'k', ARGV[1]) "
  .. "redis.call('PUBLISH', 'k', ARGV[1])\" 0 '%s'\n"

---Opens connections that each send `request`, and calls `publish` `count` times. All of them
---must receive each call's mark. Returns the processor seconds that `server` uses for those calls.
---@param server table a cluster
---@param port integer
---@param request string
---@param clients integer
---@param count integer
---@param publish fun(mark: string)
---@return number
local function broadcast(server, port, request, clients, count, publish)
  local sockets <close>, mark, waiting = kit.group(), "", clients
  for i = 1, clients do
    local socket, tail, seen = uv.new_tcp(), "", nil
    sockets[i] = socket
    local problem = cluster.await(function(done) socket:connect("127.0.0.1", port, done) end)
    assert(not problem, problem)
    socket:write(request)
    socket:read_start(function(_, bytes)
      local text = tail .. (bytes or "")
      if seen ~= mark and text:find(mark, 1, true) then
        seen, waiting = mark, waiting - 1
      end
      tail = text:sub(-20)
    end)
  end
  local function arrived() return waiting == 0 end
  cluster.eventually("all clients have subscribed", arrived)
  kit.settle(server)

  local before = kit.processor_seconds(server)
  for _ = 1, count do
    mark, waiting = ("mark %d."):format(math.random(1 << 40)), clients
    publish(mark)
    cluster.eventually("all clients have the update", arrived)
  end
  return kit.processor_seconds(server) - before
end

---@type fun(records: integer, mark: string): table
local function value(records, mark) return { people = work.people(records), zmark = { mark } } end

---@alias features.Shape fun(size: integer): integer, integer returns the clients and the records

---@type fun(path: string, shape: features.Shape): features.Work
local function live(path, shape)
  return function(site, size, count)
    local clients, records = shape(size)
    local function publish(mark)
      site:command("put", { key = "k", value = value(records, mark) })
    end
    local request = ("GET %s HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"):format(path)
    return broadcast(
      site.cluster,
      site.cluster.nodes.n1.http_port,
      request,
      clients,
      count,
      publish
    )
  end
end

---@type fun(shape: features.Shape): features.Floor
local function published(shape)
  ---@type features.Work
  local function run(site, size, count)
    local clients, records = shape(size)
    local server = site:peer()
    local function publish(mark)
      local text = json.encode(value(records, mark))
      site:redis_cli(PUBLISH:format(text))
    end
    return broadcast(server, server.nodes.n1.port, "SUBSCRIBE k\r\n", clients, count, publish)
  end
  return { name = work.PEER .. " PUBLISH", work = run }
end

---@type features.Shape
local function many(size) return size, 1 end

---@type features.Shape
local function large(size) return 10, size end

local QUERY = "/v1/query/get?key=k&live"

---@type features.Section
return {
  prepare = function(site)
    local app = site:path "app"
    shell.must("cp -R scripts/bench/features/app %s", shell.quote(app))
    for _, size in ipairs(FILE_SIZES) do
      local text = json.encode(work.people(size // 100)):sub(1, kit.shrunk(size))
      shell.write_files(app, { [("public/%d.json"):format(#text)] = text })
      site:redis_cli(("SET %d '%s'\n"):format(#text, text))
    end
    site:tool("deploy", app, "--yes", "--force")
  end,
  {
    "update %s clients of a live query",
    sizes = { 10, 1000 },
    count = 10,
    work = live(QUERY, many),
    floor = published(many),
  },
  {
    "update ten clients of %s records",
    sizes = { 10, 1000 },
    count = 10,
    work = live(QUERY, large),
    floor = published(large),
  },
  {
    "update %s clients through a route",
    sizes = { 10, 1000 },
    count = 10,
    work = live("/follow", many),
    floor = { name = "without the route", work = live(QUERY, many) },
  },
  {
    "update ten clients of %s records through a route",
    sizes = { 10, 1000 },
    count = 10,
    work = live("/follow", large),
    floor = { name = "without the route", work = live(QUERY, large) },
  },
  {
    "serve a static file of %s bytes",
    sizes = FILE_SIZES,
    work = work.each(
      function(site, size)
        work.same(#assert(site.client:request("GET", ("/%d.json"):format(size))).body, size)
      end
    ),
    floor = work.redis(function(_, size) return "GET " .. size end, '"\n'),
  },
}
