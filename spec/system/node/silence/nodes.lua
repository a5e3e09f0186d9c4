-- The scenarios of silence_spec.lua for the connections between nodes.
local assert = require "luassert"
local cluster = require "support.cluster"
local proxied_cluster = require "support.faults.proxied_cluster"

local M = {}

local LARGE = ("x"):rep(500000)

local function write_eventually(c, name)
  cluster.eventually(name .. " accepts a write", function()
    local answer = c:http(name, "PUT", "/kv/after", "1")
    return answer and answer.status == 200, answer and answer.body
  end)
end

-- The leader's connection to n2 goes silent, and n3 stops, so that every write needs n2.
function M.leader_to_follower(silence, moment)
  local c <close> = proxied_cluster.new()
  proxied_cluster.start(c)
  local link = proxied_cluster.link(c, "n1", "n2")

  if moment == "idle" then
    link:silence(silence)
  else
    link:silence_after(#LARGE // 2, silence)
    assert.equal(200, c:http("n1", "PUT", "/kv/large", LARGE).status)
    cluster.eventually("the entry is cut off", function() return link.silences == 1 end)
  end
  c:kill "n3"

  write_eventually(c, "n2")
  if moment == "transfer" then
    assert.is_true(#c:http("n2", "GET", "/kv/large").body >= #LARGE)
  end
end

-- One follower's connection to the other goes silent, and the leader dies. An election needs that
-- connection, for a request or for a vote. The transfer is the follower's part of a report.
function M.follower_to_follower(silence, moment)
  local c <close> = proxied_cluster.new()
  proxied_cluster.start(c)
  local link = proxied_cluster.link(c, "n2", "n3")

  if moment == "idle" then
    link:silence(silence)
  else
    link:silence_after(20, silence)
    cluster.eventually("the report is cut off", function()
      c:http("n3", "GET", "/v1/errors")
      return link.silences == 1
    end)
  end
  c:kill "n1"

  write_eventually(c, "n3")
end

return M
