-- luacheck: read globals sleep
local cluster = require "moonclave.cluster"
local jwt = require "moonclave.jwt"

local signing = { secret = ("s"):rep(32), lifetime_s = 86400 }
local api = { actions = {}, tasks = {}, routes = {}, authenticate = jwt.verifier(signing) }

local function note(what) cluster.command("note", { what = what }) end

function api.actions.report(input) note(input.what) end

function api.tasks.sleeper()
  sleep(9 * 86400000)
  note "sleep"
end

function api.tasks.expiry()
  for is_offered in cluster.live "offer" do
    if not is_offered then note "no offer" end
  end
end

function api.tasks.impatient()
  for _ in cluster.live("offer", {}, { timeout_ms = 120000 }) do
    note "result"
  end
  note "timeout"
end

api.routes["GET /token"] = function() return 200, jwt.sign({ sub = "ann" }, signing) end

api.routes["GET /time"] = {
  access = "user",
  handler = function() return 200, { os.time(), os.date "!%F %H:%M" } end,
}

return api
