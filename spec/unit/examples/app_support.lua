-- Runs a whole app in one process, without a cluster: its api.lua in an API VM, connected to its
-- fsm.lua. Requests and responses are JSON and bytes, as clients see them. `fail_next` injects the
-- failures that a real cluster adds.
local base = require "native.base"
local fsm = require "native.machine"
local http = require "native.http"
local node_of = require "support.units.api"

local M = {}
M.__index = M

function M.new(path, config)
  local app = setmetatable({ index = 1, machine = fsm.new(), node = node_of.new() }, M)
  local bundle = assert(fsm.bundle(path))
  local code, text = app.machine:load(bundle, config or {}, { index = 1, term = 1 })
  assert(code == "ok", text)
  assert(app.node.vm:load(bundle, base.pack(config or {})))
  return app
end

-- Makes the next command or query fail with this code instead of being executed.
function M:fail_next(code) self.failure = code end

-- Executes the commands and queries that handlers wait for, until none is left.
function M:serve()
  while #self.node.waiting > 0 do
    local request = table.remove(self.node.waiting, 1)
    local code, _, bytes
    if self.failure then
      code, bytes =
        self.failure, base.pack { code = self.failure, message = "as the spec wants it" }
      self.failure = nil
    elseif request.kind == "command" then
      self.index = self.index + 1
      code, _, bytes = self.machine:apply_bytes({ index = self.index, term = 1 }, request.body)
    else
      code, _, bytes = self.machine:query(request.name, request.arguments)
      self.consistency = request.consistency
    end
    self.node.vm:reply(request.request_id, code, bytes)
  end
end

-- Sends a request, and returns { status, body }.
function M:pair(line, body)
  local status, text = self:request(line, body)
  return { status, text }
end

-- Sends a request, and returns the status, the body and the headers.
function M:request(line, body)
  local exchange = assert(self.node:request(line, body), "no route: " .. line)
  self:serve()
  local answer = assert(self.node.answers[exchange], "no answer")
  if answer.kind == "value" then
    return answer.status, assert(http.json_from_value(answer.body)), answer.headers
  end
  return answer.status, answer.body, answer.headers
end

function M:close() self.node:close() end

return M
