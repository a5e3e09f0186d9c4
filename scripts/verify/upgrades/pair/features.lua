-- Clients that use the features of the newest level throughout an upgrade: they send deep values,
-- and deploy document columns. Each request must be rejected with a known message before the level
-- rises, and must succeed afterwards. A release that adds a level puts its own features here.
local assert = require "luassert"
local cluster = require "support.cluster"
local json = require "moonclave_client.json"
local shell = require "support.shell"

local M = { LEVEL = 6, FAILING_COMMAND = "build_deep" }
local Features = {}
Features.__index = Features

local DEPTHS = { 25, 31, 32, 33, 64, 100 }
local VALUE_PAUSE_MS, DEPLOY_PAUSE_MS = 100, 2000

local VALUE_PATHS =
  { "command/keep_deep", "command/build_deep", "command/catch_deep", "query/echo_deep" }
local VALUE_REJECTION = "nested too deep"

local DEPLOY_FLAGS = { { "--yes" }, { "--yes", "--skip-dry-run", "--force" } }
local DEPLOY_REJECTIONS = {
  "needs level 6, the cluster runs level 5: .*upgrade finalize",
  "columns%.document%d+: a type is .* Store a list, a map or a record as JSON text", -- of 1.0.0
}

local function pick(list) return list[math.random(#list)] end

local function nest(value, depth)
  for _ = 1, depth do
    value = { value }
  end
  return value
end

-- Writes the app with this number of document columns, and returns its folder.
local function write_app(service, columns)
  local base, folder = "spec/support/compatibility/upgrades/app", service.cluster.folder
  shell.write_files(folder .. "/app" .. columns, {
    ["api.lua"] = shell.read(base .. "/api.lua"),
    ["base.lua"] = shell.read(base .. "/fsm.lua"),
    ["fsm.lua"] = shell.read "scripts/verify/upgrades/pair/fsm.lua",
    ["columns.lua"] = "return " .. columns,
  })
  return folder .. "/app" .. columns
end

-- The level is linearizable too: no request that begins after a success may be rejected.
local function record(features, kind, was_risen, rejection)
  if rejection then
    assert(not was_risen, "rejected after the level had risen: " .. rejection)
  else
    assert(features.may_rise, "one of the " .. kind .. " was accepted before `finalize`")
    features.has_risen = true
  end
  local counts = rejection and features.rejected or features.accepted
  counts[kind] = counts[kind] + 1
end

local function send_value(features)
  features.last_id = features.last_id + 1
  local id, depth, path = features.last_id, pick(DEPTHS), pick(VALUE_PATHS)
  local value, was_risen = nest(id, depth), features.has_risen
  local is_built = path:find "build" or path:find "catch"
  local arguments = is_built and { id = id, depth = depth } or { id = id, value = value }

  local answer = features.service:request(path, arguments)
  if answer.body:find(VALUE_REJECTION) then
    return record(features, "values", was_risen, path .. ": " .. answer.body)
  end
  assert.same(value, json.decode(answer.body))
  record(features, "values", was_risen)
  if path:find "^command/" then features.ids[id] = true end
end

-- Returns the output if the deploy is rejected. A fault can make it fail in other ways, so it is
-- repeated until its outcome is one of the expected ones.
local function deploy(features, app)
  local service = features.service
  return cluster.eventually(
    "a deploy of a document column succeeds, or says why not",
    function()
      local program = features.may_rise and features.new or pick { features.old, features.new }
      local code, text = service:run(program, "deploy", app, table.unpack(pick(DEPLOY_FLAGS)))
      if code == 0 then return {} end
      for _, pattern in ipairs(DEPLOY_REJECTIONS) do
        if text:find(pattern) then return { rejection = text } end
      end
      return nil, text
    end
  ).rejection
end

-- Deploys one more document column, and stores a deep value in it.
local function add_column(features)
  local id, was_risen = #features.documents + 1, features.has_risen
  local rejection = deploy(features, write_app(features.service, id))
  record(features, "deploys", was_risen, rejection)
  if rejection then return end

  local row = { id = id, ["document" .. id] = nest(id, pick(DEPTHS)) }
  features.service:call("command/insert_document", row)
  features.documents[id] = row
end

---Returns the clients for a service that is not yet started, and gives that service their app.
---`old` and `new` are the programs of the two releases.
---Set the field `may_rise` before a `finalize` that can succeed, and `has_risen` after its success.
function M.new(service, old, new)
  service.cluster.app = write_app(service, 0)
  return setmetatable({
    service = service,
    old = old,
    new = new,
    last_id = 0,
    ids = {},
    documents = {},
    accepted = { values = 0, deploys = 0 },
    rejected = { values = 0, deploys = 0 },
  }, Features)
end

---Runs `body` while the clients work. One client deploys, and three send values.
function Features:during(body)
  cluster.with_clients(4, function(client, going)
    while going() and not self.problem do
      local ok, problem =
        xpcall(client == 1 and add_column or send_value, debug.traceback, self)
      if not ok then self.problem = self.problem or problem end
      cluster.sleep(client == 1 and DEPLOY_PAUSE_MS or VALUE_PAUSE_MS)
    end
  end, body)
  assert(not self.problem, self.problem)
end

---Waits until another value and another deploy have been answered. Raises the error of a client.
function Features:progress()
  for _, kind in ipairs { "values", "deploys" } do
    local counts = self.has_risen and self.accepted or self.rejected
    local before = counts[kind]
    cluster.eventually("more " .. kind .. " are answered", function()
      assert(not self.problem, self.problem)
      return counts[kind] > before
    end)
  end
end

---Raises an error unless each node has exactly the accepted values and documents, and so none of
---the rejected ones. The nodes must have applied all commands.
function Features:audit()
  local expected = {}
  for id in pairs(self.ids) do
    table.insert(expected, id)
  end
  table.sort(expected)

  for _, name in ipairs(self.service.cluster.names) do
    local ids = self.service:call("query/deep_ids?consistency=stale", nil, name)
    table.sort(ids)
    assert.same(expected, ids)
    assert.same(
      self.documents,
      self.service:call("query/documents?consistency=stale", nil, name)
    )
  end
end

return M
