-- The tools leave a connection after ten seconds of silence. Each response here takes longer.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local tools = require "system.node.silence.tools"

local BYTES_PER_SECOND = tools.VALUE_BYTES // 18

local function download()
  local node <close> = tools.node()
  node:put("large", ("x"):rep(tools.VALUE_BYTES))
  node.link.bytes_per_second = BYTES_PER_SECOND
  local code, output = node:run("backup", node.folder .. "/backup")
  assert.equal(0, code, output)
  assert.equal(1, node.link.accepted)
end

-- The proxy's TCP window stays closed for so long that Linux would end a connection with a
-- TCP_USER_TIMEOUT of ten seconds.
local function upload()
  local node <close> = tools.node()
  local client <close> =
    assert(moonclave.connect { addresses = { node.address }, loop = "luv" })
  node.link.bytes_per_second = BYTES_PER_SECOND
  local arguments = { key = "large", value = ("x"):rep(tools.VALUE_BYTES) }
  local _, err = client:command("put", arguments, { timeout = 60, session = false })
  assert.is_nil(err)
  assert.equal(1, node.link.accepted)
end

local function long_poll()
  local node <close> = tools.node()
  local events = node:launch "events"
  cluster.sleep(17000)
  node:put("a", "1")
  local event = tools.cause_event(node.cluster)
  cluster.eventually(
    "the event is printed",
    function() return cluster.read_file(events.log):find(event) end
  )
  assert.equal(1, node.link.accepted)
end

describe("the RPC client of the tools #extra", function()
  cluster.it(
    "keeps its connection during a slow download, a slow upload and a long poll",
    function() cluster.all { download, upload, long_poll } end
  )
end)
