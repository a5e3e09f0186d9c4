-- A client that uses a feature of the newest level throughout an upgrade: it deploys document
-- columns with defaults. Each deploy must be rejected with a known message before the level rises,
-- and must succeed afterwards. A release that adds a level puts its own features here.
local assert = require "luassert"
local cluster = require "support.cluster"
local work = require "scripts.verify.cluster.upgrades.work"

local M = { LEVEL = 7 }
local Features = {}
Features.__index = Features

local DEPTHS = { 25, 31, 32, 33, 64, 100 }
local PAUSE_MS = 2000

local DEPLOY_FLAGS = { { "--yes" }, { "--yes", "--skip-dry-run", "--force" } }
local DEPLOY_REJECTIONS = {
  "needs level 7, the cluster runs level 6: .*upgrade finalize",
  "columns%.document%d+: remove `default`", -- of 1.1.0
}

local function pick(list) return list[math.random(#list)] end

local function nest(value, depth)
  for _ = 1, depth do
    value = { value }
  end
  return value
end

-- Returns the output if the deploy is rejected. A fault can make it fail in other ways, so it is
-- repeated until its outcome is one of the expected ones.
local function deploy(features, app)
  local t = features.t
  return t:await("a deploy of a document's default succeeds, or says why not", function()
    local program = features.may_rise and features.new or pick { features.old, features.new }
    local code, text = t:run(program, "deploy", app, table.unpack(pick(DEPLOY_FLAGS)))
    if code == 0 then return {} end
    for _, pattern in ipairs(DEPLOY_REJECTIONS) do
      if text:find(pattern) then return { rejection = text } end
    end
    return nil, text
  end).rejection
end

-- Deploys one more document column, and stores a deep value in it. The level is linearizable too:
-- no deploy that begins after a success may be rejected.
local function add_column(features)
  local t, was_risen = features.t, features.has_risen
  local id = t.columns + 1
  local rejection = deploy(features, work.write_app(t, id))
  if rejection then
    assert(not was_risen, "rejected after the level had risen: " .. rejection)
    features.rejected = features.rejected + 1
    return
  end
  assert(features.may_rise, "a deploy was accepted before `finalize`")

  local row = { id = id, ["document" .. id] = nest(id, pick(DEPTHS)) }
  t:call("command/insert_document", row)
  t.columns, features.documents[id], features.has_risen = id, row, true
end

-- Each node must have exactly the accepted documents, and the defaults in the other columns.
local function audit(features)
  local t = features.t
  for _, row in ipairs(features.documents) do
    for i = 1, t.columns do
      row["document" .. i] = row["document" .. i] or { i }
    end
  end
  for _, name in ipairs(t.members) do
    t.cluster:catch_up(name)
    assert.same(features.documents, t:call("query/documents?consistency=stale", nil, name))
  end
  local line = "%d deploys for level %d were rejected without effect, and then %d were accepted"
  t:say(line, features.rejected, M.LEVEL, t.columns)
end

---Runs `body` while the client works, and then checks the documents. Meanwhile the client is the
---testbed's `features`. Set its field `may_rise` before a `finalize` that can succeed, and
---`has_risen` after its success.
---@param t table the testbed
---@param old string the program of the lower level
---@param new string the program of the newest level
---@param body fun()
function M.during(t, old, new, body)
  local features =
    setmetatable({ t = t, old = old, new = new, documents = {}, rejected = 0 }, Features)
  t.features = features
  cluster.with_clients(1, function(_, going)
    while going() and not features.problem do
      local ok, problem = xpcall(add_column, debug.traceback, features)
      features.problem = not ok and problem
      cluster.sleep(PAUSE_MS)
    end
  end, body)
  t.features = nil
  assert(not features.problem, features.problem)
  audit(features)
end

---Waits until another deploy has been answered. Raises the error of the client.
function Features:progress()
  local before = self.rejected + #self.documents
  self.t:await("another deploy is answered", function()
    assert(not self.problem, self.problem)
    return self.rejected + #self.documents > before
  end)
end

return M
