-- The entry that closes a route also writes a secret, which no stream of that route may deliver.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local FSM = [[
local fsm = require "moonclave.fsm" {}
function fsm.on_deploy(state) state.text = %q end
function fsm.queries.text(state) return state.text end
fsm.declare.text = { access = "user" }
return fsm]]

local OPEN_API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {}, access = { ["GET /*"] = "public" } }
function api.authenticate(request) return request.headers.authorization and { id = "ann" } end

api.routes["GET /relayed"] = function() return 200, cluster.live "text" end
api.routes["GET /looped"] = function()
  return 200, function(send)
    for text in cluster.live "text" do send(text) end
  end
end
api.routes["GET /late"] = function()
  log "the handler waits"
  while not io.open %q do sleep(10) end
  return 200, cluster.live "text"
end
return api]]

-- Nobody can sign in, and there are no routes.
local CLOSED_API = "return { authenticate = function() end, start = function() %s end }"

describe("a stream delivers no result from the state after #extra", function()
  local folder, c

  local function run(code, ...)
    local words = { ... }
    table.insert(words, "--addr=" .. c:address "n1")
    return expect.exit(code, cluster.execute(cluster.program, words))
  end

  local function app(text, api)
    local path = folder .. "/" .. text
    shell.write_files(path, { ["fsm.lua"] = FSM:format(text), ["api.lua"] = api })
    return path
  end

  -- Opens each kind of stream, and calls `close`. Returns the text of the relayed stream.
  local function ends_streams(close)
    local relayed <close> = streams.open(c, "n1", "/relayed")
    local looped <close> = streams.open(c, "n1", "/looped")
    local direct <close> =
      streams.open(c, "n1", "/v1/query/text?live", "authorization: Bearer ann")
    local late <close> = streams.open(c, "n1", "/late")
    for _, stream in ipairs { relayed, looped, direct } do
      stream:sees "harmless"
    end
    cluster.eventually(
      "the handler runs",
      function() return c:log("n1"):find "handler waits" end
    )

    close()
    local as_admin = { headers = { authorization = "Bearer mct1.admin.dev" } }
    cluster.write_file(folder .. "/gate", "")
    assert.equal('"secret"', c:http("n1", "GET", "/v1/query/text", nil, as_admin).body)

    local all, leaks = { relayed = relayed, looped = looped, direct = direct, late = late }, {}
    for name, stream in pairs(all) do
      stream:sees "<end>"
      leaks[name] = stream.text:match '"?secret'
    end
    assert.same({}, leaks)
    return relayed.text
  end

  before_each(function()
    cluster.run(function()
      folder = cluster.folder()
      c = cluster.started { nodes = 1, app = app("first", CLOSED_API:format "") }
      run(0, "deploy", app("secret", CLOSED_API:format ""), "--yes")
      run(0, "backup", folder .. "/backup")
      run(0, "deploy", app("harmless", OPEN_API:format(folder .. "/gate")), "--yes")
    end)
  end)

  after_each(function()
    cluster.run(function() c:close() end)
    shell.remove(folder)
  end)

  cluster.it("a deploy, and tells its client to connect again at once", function()
    local text = ends_streams(function() run(0, "deploy", folder .. "/secret", "--yes") end)
    assert.matches("retry: 100\n", text)
  end)

  cluster.it("a rollback", function()
    ends_streams(function() run(0, "rollback", "--yes") end)
  end)

  cluster.it("a restore", function()
    ends_streams(function() run(0, "restore", folder .. "/backup", "--yes") end)
  end)

  cluster.it("a deploy whose api.lua passes its trial, but then does not load", function()
    local start = ("assert(require('moonclave.cluster').status().app.index == %d)"):format(
      json.decode(c:status "n1").app.index
    )
    local closed = app("secret", CLOSED_API:format(start))
    ends_streams(
      function() assert.matches("n1 cannot load api.lua", run(1, "deploy", closed, "--yes")) end
    )
  end)
end)
