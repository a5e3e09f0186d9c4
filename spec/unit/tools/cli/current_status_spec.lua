-- The commands that decide by the cluster's level or app must not use those of a node that lags.
local channel = require "moonclave.channel"
local clusters = require "moonclave.cli.cluster"
local fsm = require "moonclave.fsmcore"

local BUNDLE = fsm.bundle { ["fsm.lua"] = "return { commands = {} }" }
local HASH = ("%016x"):format(select(2, fsm.files(BUNDLE)))

-- Returns a cluster whose leader is named as `leaders` says, one for each question. The node "old"
-- is cut off. The node "new" has the status `current` only after a linearizable query. The
-- node "lagging" forwards ordinary queries to it.
local function cluster_with(leaders, stale, current, address)
  local client, has_caught_up = {}, false
  function client.members() return {} end
  function client.leader() return "id", leaders[2] and table.remove(leaders, 1) or leaders[1] end
  function client.rpc(_, method, params, where)
    local is_new = where.address == "new"
    if method == "status" then return is_new and has_caught_up and current or stale end
    if method == "app/bundles" then
      return { hash = "1", previous = is_new and BUNDLE or nil }
    end
    if not method:find "/%$failures" then error({ code = "went_on", message = method }, 0) end
    assert.equal("linearizable", params[2].consistency)
    has_caught_up = is_new
    if is_new or where.address == "lagging" and method:find "^query/" then return {} end
    return nil, { code = "timeout" }
  end
  return setmetatable({ client = client, address = address }, clusters)
end

local function outcome(cluster, command)
  local options = { ".", bundle = BUNDLE, skip_dry_run = true }
  local is_done, result =
    pcall(require("moonclave.cli.command." .. (command or "deploy")).run, options, cluster)
  return is_done and "nothing to do" or result.code or result
end

describe("a deploy", function()
  local current = { level = channel.level_max, app = { hash = "1", index = 9 }, workers = {} }
  for what, stale in pairs {
    level = { level = channel.level_min - 1, app = current.app, workers = {} },
    app = { level = channel.level_max, app = { hash = HASH, index = 1 }, workers = {} },
  } do
    it("is not stopped by the outdated " .. what .. " of a node that lags", function()
      assert.equal("went_on", outcome(cluster_with({ "new" }, stale, current)))
      assert.equal("went_on", outcome(cluster_with({ "old", "new" }, stale, current)))
    end)

    it(
      "says so if no node can confirm the " .. what,
      function() assert.equal("unavailable", outcome(cluster_with({ "old" }, stale, current))) end
    )
  end
end)

describe("through a follower that lags,", function()
  local current = { level = channel.level_max, app = { hash = "1", index = 9 }, workers = {} }
  local stale = { level = channel.level_max, app = { hash = HASH, index = 1 }, workers = {} }
  for _, command in ipairs { "deploy", "rollback" } do
    it(
      command .. " asks the leader",
      function()
        assert.equal(
          "went_on",
          outcome(cluster_with({ "new" }, stale, current, "lagging"), command)
        )
      end
    )
  end

  for _, command in ipairs { "deploy", "rollback", "dormant", "import" } do
    it(
      command .. " fails if it cannot reach the leader",
      function()
        assert.equal(
          "unavailable",
          outcome(cluster_with({ "old" }, stale, current, "lagging"), command)
        )
      end
    )
  end
end)
