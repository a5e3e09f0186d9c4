-- Each user and each anonymous address has a share of the memory for live results, and each user
-- also of the time.
local cluster = require "support.cluster"
local streams = require "support.clients.streams"
local uv = require "luv"

local FSM = [[
local fsm = { commands = {}, queries = {} }
local USER = { access = "user" }
fsm.declare = { text = { access = "public" }, own = USER, slow = USER, grow = USER }
function fsm.init() return { size = 1 } end
function fsm.commands.grow(state) state.size = 20000 end
function fsm.queries.text(state) return ("~"):rep(state.size) .. state.size end
function fsm.queries.own(_, _, ctx) return ("~"):rep(ctx.user.id == "ann" and 1 or 1 << 20) end
function fsm.queries.slow(state, _, ctx)
  local x = 1
  for i = 1, 100000 do x = x % 3 + i end
  return ctx.user.id .. state.size
end
return fsm]]

local API = [[
return {
  routes = {},
  authenticate = function(request)
    return request.headers.authorization and { id = request.headers.authorization:sub(8) }
  end,
}]]

describe("the memory for live results", function()
  cluster.it("remains available to a user while the results of greedy clients grow", function()
    local folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", FSM)
    cluster.write_file(folder .. "/api.lua", API)
    local c <close> =
      cluster.started { nodes = 1, app = folder, flags = { "--client-memory-max=16MiB" } }
    cluster.remove(folder)
    local function open(user, path, body)
      return streams.open(c, "n1", path, user and "authorization: Bearer " .. user, body)
    end

    local greedy = {}
    for client = 1, 11 do
      local list = {}
      for i = 1, 50 do
        list[i] = ('{"query":"text","arguments":{"n":"%d-%d"}}'):format(client, i)
      end
      greedy[client] = open(
        client > 1 and "u" .. client or nil,
        "/v1/live",
        "[" .. table.concat(list, ",") .. "]"
      )
      greedy[client]:sees "id: 49/"
    end
    local shared <close> = open("ann", "/v1/query/text?live&n=2-50")
    shared:sees 'data: "1"'
    local _ <close> = open("ann", "/v1/command/grow", "{}")
    shared:sees 'data: "20000"'
    for _, stream in ipairs(greedy) do
      local _ <close> = stream
      stream:sees "its share"
    end
    local new <close> = open("ann", "/v1/query/text?live")
    new:sees 'data: "20000"'

    local large <close> = open("bob", "/v1/query/own?live")
    large:sees "its share"
    local small <close> = open("ann", "/v1/query/own?live")
    small:sees 'data: ""'
  end)
end)

describe("the live queries of one user", function()
  cluster.it("all run again, but only 50 a second after a burst of 50 #extra", function()
    local folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", FSM)
    cluster.write_file(folder .. "/api.lua", API)
    -- On a busy machine, the first runs can take longer than the default timeout.
    local flags = { "--request-timeout-ms=60000" }
    local c <close> = cluster.started { nodes = 1, app = folder, flags = flags }
    cluster.remove(folder)
    local list, header = {}, "authorization: Bearer ann"
    for i = 1, 120 do
      list[i] = ('{"query":"slow","arguments":{"n":%d}}'):format(i)
    end
    local live <close> =
      streams.open(c, "n1", "/v1/live", header, "[" .. table.concat(list, ",") .. "]")
    local function all_show(text)
      cluster.eventually(
        text,
        function() return select(2, live.text:gsub(text, "")) == #list end
      )
    end
    all_show "ann1"
    local began = uv.hrtime()
    local _ <close> = streams.open(c, "n1", "/v1/command/grow", header, "{}")
    all_show "ann20000"
    -- This is a lower bound, so a busy machine cannot break it.
    assert.is_true(uv.hrtime() - began > 1e9)
  end)
end)
