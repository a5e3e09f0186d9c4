-- Checks the app with which `moonclave start` would found a cluster, as `deploy --first` does.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local gate = require "moonclave.cli.check.gate"
local loading = require "moonclave.cli.check.bundle.loading"
local process = require "moonclave.process"

local M = {}

-- api.lua has no steps, and may block. A worker gives it the same time to load (api_stall_ms).
local API_S = 5
local ENOENT = 2
-- These give no wrong result in a new cluster. Its level rejects the range, and only a deploy would
-- set the timer a second time.
local WARNINGS = collections.set { "null in range", "timer" }

---Returns true if no node has ever run in a data folder. The node reports one that it cannot read.
---@param path string
---@return boolean
function M.is_empty(path)
  for _, name in ipairs { "moonclave.db", "acknowledged" } do
    local _ <close>, _, errno = io.open(path .. "/" .. name)
    if errno ~= ENOENT then return false end
  end
  return true
end

-- Returns the result of `body`, or nil if it has none in time. The node will run in this process,
-- and must inherit neither the memory nor the threads of a check.
local function in_child(body, seconds)
  local child = process.start(function(send) send(channel.pack(body())) end)
  local deadline = channel.clock() + seconds
  local message
  repeat
    process.wait({ child }, 0.1)
    message = child:take()
  until message or child:ended() or channel.clock() > deadline
  child:kill()
  return message and channel.unpack(message)[1]
end

-- Returns the declarations of api.lua, which has no sandbox, and so does not run as root.
local function declarations_of(app)
  if not process.confine() then return {} end
  local config = channel.pack(app.config)
  local _, _, report = loading.load_scripts(app.bundle, config, app.machine:names(), {}, print)
  return { route_types = report and report.route_types }
end

local function texts_of_findings(app)
  local texts = {}
  for _, one in ipairs((gate.find(app))) do
    local kind = WARNINGS[one.rule] and "warnings" or gate.stops(one) and "objections"
    if kind then collections.add_to(texts, kind, gate.text_of(one)) end
  end
  return texts
end

---Returns the texts of an app's findings. The node reports an app that does not load.
---@param path string  of the app
---@param config? string  the app_config, as msgpack
---@param loads_api boolean  false if api.lua must not run with this process's rights
---@return string[] objections  the findings that stop the app
---@return string[] warnings
function M.objections(path, config, loads_api)
  local texts = in_child(function()
    local bundle = fsm.bundle(path)
    if not bundle or fsm.verify(bundle) ~= "ok" then return {} end
    local app = gate.load {
      bundle = bundle,
      path = path,
      config = config and channel.unpack(config)[1] or channel.object {},
    }
    if not app.machine then return {} end
    if loads_api and app.files["api.lua"] then
      app.api = in_child(function() return declarations_of(app) end, API_S)
    end
    return texts_of_findings(app)
  end, math.huge) or { objections = { "the source cannot be checked: run `moonclave check`" } }
  return texts.objections or {}, texts.warnings or {}
end

return M
