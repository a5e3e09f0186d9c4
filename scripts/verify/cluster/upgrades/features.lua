-- A client that uses the features of the newest level throughout an upgrade: document columns with
-- defaults, ranges on optional columns, large rows in imports, and secrets that Windows has saved.
-- Each must behave as before until the level rises, and in the new way from then on. A release that
-- adds a level puts its own features here.
local assert = require "luassert"
local cluster = require "support.cluster"
local imports = require "scripts.verify.cluster.upgrades.imports"
local json = require "moonclave_client.json"
local uv = require "luv"
local work = require "scripts.verify.cluster.upgrades.work"

local M = { LEVEL = 7 }
local Features = {}
Features.__index = Features

local DEPTHS = { 25, 31, 32, 33, 64, 100 }
local PAUSE_MS = 2000
local LARGE_BYTES = 2200000 -- more than entry_bytes_max
local SECRET, WINDOWS_SECRET = "sesame", "\u{FEFF}sesame\r"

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

-- Calls `use`, which returns whether it has met the new level, and returns that. The level is
-- linearizable too: after any feature has met the new level, no later use may meet the old one.
local function observe(features, what, use)
  local was_risen = features.has_risen
  local is_new, detail = use()
  assert(is_new or not was_risen, ("%s has met the old level again: %s"):format(what, detail))
  assert(features.may_rise or not is_new, what .. " has met the new level before `finalize`")
  features.has_risen = features.has_risen or is_new
  features.t:count(("%s at level %d"):format(what, is_new and M.LEVEL or M.LEVEL - 1))
  return is_new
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

-- Deploys one more document column, and stores a deep value in it.
local function add_column(features)
  local t = features.t
  local id = t.columns + 1
  local is_accepted = observe(features, "a deploy of a document's default", function()
    local rejection = deploy(features, work.write_app(t, id))
    return not rejection, rejection
  end)
  if not is_accepted then return end

  local row = { id = id, ["document" .. id] = nest(id, pick(DEPTHS)) }
  t:call("command/insert_document", row)
  t.columns, features.documents[id] = id, row
end

-- The loan 1 has no end, and the loan 2 ends before 5.
local function sweep(features)
  local t = features.t
  assert.equal("2", t:call("command/sweep", { from = 0, to = 5 }))
  assert.equal("1 2", t:call("command/sweep", { from = "null", to = 5 }))
  observe(features, "a range without `from`", function()
    local outcome = t:call("command/sweep", { to = 5 })
    assert(outcome == "1 2" or outcome:find "`to` needs a `from`", outcome)
    return outcome ~= "1 2", outcome
  end)
end

local function secret_of(t, name) return t:call("/secret", nil, name).value end

local function use_all(features)
  add_column(features)
  sweep(features)
  local secret = secret_of(features.t)
  assert(secret == SECRET or secret == WINDOWS_SECRET and not features.has_risen, secret)
end

-- Each node must have exactly the accepted documents, with the defaults in the other columns, and
-- the last accepted large row.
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
    features:check_large_row("query/large?consistency=stale", name)
    assert.equal(SECRET, secret_of(t, name))
  end
  t:say(
    "the features of level %d have changed together, and %d deploys have used it",
    M.LEVEL,
    t.columns
  )
end

---Sets the app's secret for the nodes that start from now on.
---@param value string? by default one that all levels read in the same way
function M.set_secret(value) uv.os_setenv("UPGRADE_KEY", value or SECRET) end

---Runs `body` while the client works, and then checks the documents. Meanwhile the client is the
---testbed's `features`. Call its methods before and after `finalize`, and set its field
---`has_risen` as soon as that has succeeded.
---@param t table the testbed
---@param old string the program of the lower level
---@param new string the program of the newest level
---@param body fun()
function M.during(t, old, new, body)
  local features =
    setmetatable({ t = t, old = old, new = new, documents = {}, rounds = 0 }, Features)
  t.features = features
  cluster.with_clients(1, function(_, going)
    while going() and not features.problem do
      local ok, problem = xpcall(use_all, debug.traceback, features)
      features.problem, features.rounds = not ok and problem, features.rounds + 1
      cluster.sleep(PAUSE_MS)
    end
  end, body)
  t.features = nil
  assert(not features.problem, features.problem)
  audit(features)
  M.set_secret()
end

---Checks that `finalize` stops while it would change a node's secret. Then lets the level rise.
function Features:before_finalize()
  local t, name = self.t, pick(self.t.members)
  M.set_secret(WINDOWS_SECRET)
  t:restart(name, self.new)
  assert.equal(WINDOWS_SECRET, secret_of(t, name))
  local complaint = ("on %s the secret UPGRADE_KEY has a carriage return"):format(name)
  t:must_fail(complaint, self.new, "upgrade", "finalize", "--yes")

  M.set_secret()
  t:restart(name, self.new)
  assert.equal(SECRET, secret_of(t, name))
  self:progress()
  self:progress() -- No request that the node has served with the other secret is still open.
  self.may_rise = true
end

---Gives the secret that Windows has saved to one node, and to all that start later.
function Features:after_finalize()
  local t, name = self.t, pick(self.t.members)
  M.set_secret(WINDOWS_SECRET)
  t:restart(name, self.new)
  assert.equal(SECRET, secret_of(t, name))
  if t.import_rows > 0 then self:import_large_row() end
  self:progress()
end

---Raises an error unless the table `large` has exactly the last accepted row.
---@param path string of the query
---@param name string? the node to ask
function Features:check_large_row(path, name)
  local rows = self.t:call(path, nil, name)
  assert.equal(self.large and 1 or 0, #rows)
  assert(not self.large or rows[1].text == self.large, "the large row differs from its file")
end

---Imports a row that is larger than a command may be. No other import may run meanwhile.
function Features:import_large_row()
  local text = ("%09d "):format(math.random(999999999)):rep(LARGE_BYTES // 10)
  local import = { table = "large", extension = "jsonl", mode = "replace" }
  import.text = json.encode({ table = "large", row = { id = 1, text = text } }, "") .. "\n"
  import.rejection = "raise entry_bytes_max"
  local is_accepted = observe(self, "an import of a large row", function()
    local programs = self.may_rise and { self.new } or { self.old, self.new }
    local rejection = imports.send(self.t, programs, import)
    return not rejection, rejection
  end)
  if is_accepted then self.large = text end
  self:check_large_row "query/large"
end

---Waits until the client has used each feature again. Raises the error of the client.
function Features:progress()
  local before = self.rounds
  self.t:await("the features are used again", function()
    assert(not self.problem, self.problem)
    return self.rounds > before
  end)
end

return M
