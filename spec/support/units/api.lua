-- A fake node for the API VM. It collects the VM's requests to the cluster, and the spec decides
-- when and how each is answered.
local base = require "native.base"
local apivm = require "native.apivm"

local M = {}
M.__index = M

function M.bundle(files) return base.pack { version = 1, hash = 0, files = base.object(files) } end

-- Returns an API VM that serves `api`, which is the text of api.lua or a table of files. If `api`
-- is nil, nothing is loaded.
function M.new(api, config)
  local node = setmetatable({ waiting = {}, answers = {}, lines = {}, exchange = 0 }, M)
  node.vm = apivm.new {
    submit = function(request_id, request)
      local body = base.unpack(request.body)
      request.name, request.arguments, request.request_id = body[1], body[2], request_id
      table.insert(node.waiting, request)
    end,
    respond = function(exchange, response)
      assert(node.answers[exchange] == nil, "answered twice")
      if response.kind == "value" then response.value = base.unpack(response.body) end
      for _, header in ipairs(response.headers) do
        response.headers[header.name] = header.value
      end
      node.answers[exchange] = response
    end,
    status = function() return base.pack { role = "leader", term = 7 } end,
    members = function() return base.pack { { id = "n1" }, { id = "n2" } } end,
    log = function(level, text) table.insert(node.lines, level .. ": " .. text) end,
  }
  if api then assert(node:load(api, config)) end
  return node
end

-- Loads an app. Returns true, or nil, the error's code and its text.
function M:load(api, config)
  local files = type(api) == "table" and api or { ["api.lua"] = api }
  files["fsm.lua"] = files["fsm.lua"] or "return {}"
  return self.vm:load(M.bundle(files), base.pack(config))
end

-- Begins a request such as "GET /path?query". Returns its number, or nil and whether the path is
-- known. `own` holds further fields of the request.
function M:request(line, body, headers, own)
  local method, path, query = line:match "^(%S+) ([^?]*)%??(.*)$"
  local list = {}
  for name, value in pairs(headers or {}) do
    list[#list + 1] = { name = name, value = value }
  end
  self.exchange = self.exchange + 1
  local served, path_known = self.vm:serve(self.exchange, {
    method = method,
    path = path,
    query = query,
    body = body or "",
    headers = list,
    address = own and own.address,
    literals = own and own.literals,
  })
  if not served then return nil, path_known end
  return self.exchange
end

-- Returns the response to a request whose handler does not wait.
function M:answer(line, body, headers, own)
  local exchange = assert(self:request(line, body, headers, own), "no route")
  return assert(self.answers[exchange], "not answered yet")
end

-- Replies to the oldest pending request to the cluster.
function M:reply(value, code)
  local request = assert(table.remove(self.waiting, 1), "nothing waits")
  self.vm:reply(request.request_id, code or "ok", base.pack(value))
  return request
end

function M:logged(text)
  for _, line in ipairs(self.lines) do
    if line:find(text, 1, true) then return line end
  end
end

function M:close() self.vm:close() end

return M
