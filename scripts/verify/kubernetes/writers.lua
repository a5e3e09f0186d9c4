-- Six writers behind the Service. Each puts new keys, one at a time, each on a new connection and
-- without retries.
local Cluster = require "cluster"
local tasks = require "tasks"

local M = {}
M.__index = M

local WRITERS = 6
local PAUSE_S = 0.04
local PAGE = 1000

local function note_gap(self)
  local now = tasks.now()
  self.gap_s, self.last = math.max(self.gap_s, now - self.last), now
end

local function write(self, writer)
  for n = 1, math.huge do
    if self.stopping then return end
    local key = ("%s%d.%d"):format(self.prefix, writer, n)
    local status, body = tasks.http {
      ip = self.cluster.ip,
      port = Cluster.HTTP_PORT,
      token = self.cluster.token,
      method = "PUT",
      path = "/kv/" .. key,
      body = key,
    }
    if status == 200 then
      self.keys[#self.keys + 1] = key
      note_gap(self)
    else
      self.failed = self.failed + 1
      self.log:write(os.date "!%T ", key, " ", status or "-", " ", body:match "[^\n]*", "\n")
    end
    tasks.sleep(PAUSE_S)
  end
end

-- Starts the writers. The result has `keys` (those acknowledged), `failed` (a count), and `gap_s`:
-- the longest time in which no write was acknowledged. The failed writes are listed in a log with
-- the scenario's name.
function M.start(cluster, scenario)
  local self = setmetatable({
    cluster = cluster,
    prefix = scenario .. ".",
    keys = {},
    failed = 0,
    gap_s = 0,
    last = tasks.now(),
    log = assert(io.open("/run/cache/logs/" .. scenario .. ".failed", "w")),
    joins = {},
  }, M)
  for writer = 1, WRITERS do
    self.joins[writer] = tasks.start(write, self, writer)
  end
  return self
end

function M:stop()
  self.stopping = true
  for _, join in ipairs(self.joins) do
    join()
  end
  note_gap(self)
  self.log:close()
end

local function values_at(self, ordinal)
  local values, after = {}, self.prefix
  repeat
    local page = tasks.await(
      "a pod lists its keys",
      function()
        return self.cluster:ask(
          ordinal,
          ("/kv?prefix=%s&after=%s&limit=%d"):format(self.prefix, after, PAGE)
        )
      end
    )
    for _, item in ipairs(page) do
      values[item.key], after = item.value, item.key
    end
  until #page < PAGE
  return values
end

-- Returns the number of acknowledged writes that at least one of the three pods lacks.
function M:lost()
  local a, b, c, lost = values_at(self, 0), values_at(self, 1), values_at(self, 2), 0
  for _, key in ipairs(self.keys) do
    if a[key] ~= key or b[key] ~= key or c[key] ~= key then lost = lost + 1 end
  end
  return lost
end

return M
