-- The payment provider of charges.lua. It honours idempotency keys, keeps its connections open, and
-- has faults at random. Its books are what the cluster's records are compared with.
--
--   POST /charges {order}  responds with 201 and {receipt}, or with 402 if the card is declined
--   POST /refunds {key}    refunds the charge with this key, or prevents it if it comes later
local cluster = require "support.cluster"
local json = require "moonclave.json"
local uv = require "luv"

local DECLINED_PERCENT = 5
local LATE_MS = 1500 -- longer than the timeout in charges/api.lua

local M = {}
local provider = {}
provider.__index = provider

local function happens(percent) return math.random(100) <= percent end

local function response_of(status, value)
  local body = json.encode(value or {})
  return ("HTTP/1.1 %d X\r\ncontent-length: %d\r\n\r\n%s"):format(status, #body, body)
end

function provider:charge(key, body)
  if self.refunds[key] or happens(DECLINED_PERCENT) then return response_of(402) end
  local charge = { key = key, order = body.order, receipt = "r" .. #self.charges + 1 }
  table.insert(self.charges, charge)
  return response_of(201, { receipt = charge.receipt })
end

function provider:refund(body)
  self.refunds[body.key] = (self.refunds[body.key] or 0) + 1
  return response_of(200)
end

-- Executes a request unless its key is known, and returns the first response for that key.
function provider:execute(request)
  local key = request.key
  self.responses[key] = self.responses[key]
    or request.path == "/charges" and self:charge(key, request.body)
    or self:refund(request.body)
  return self.responses[key]
end

-- Returns the response, or nil to close the connection instead.
function provider:respond(request)
  local options, attempt = self.options, request.key .. " " .. request.attempt
  if self.attempts[attempt] then self.copies = self.copies + 1 end
  self.attempts[attempt] = true

  -- Credentials are checked before the key, so a 401 says nothing about earlier requests.
  if happens(options.refused_percent) then return response_of(401) end

  -- A slow request may be executed after its client has given up, and even after its refund.
  if happens(options.fault_percent) then cluster.sleep(LATE_MS) end
  local response = self:execute(request)

  if happens(options.dropped_percent) then
    self.dropped = self.dropped + 1
    return nil
  end
  if happens(options.fault_percent) then cluster.sleep(LATE_MS) end
  return happens(options.fault_percent) and response_of(503) or response
end

-- Returns nil if the request is not yet complete.
local function parse(text)
  local head, body = text:match "^(.-)\r\n\r\n(.*)"
  if not head or #body < tonumber(head:match "\nContent%-Length: (%d+)") then return nil end
  return {
    path = head:match "^POST (%S+)",
    key = head:match "\nidempotency%-key: (%S+)",
    attempt = head:match "\nattempt: (%d+)",
    body = json.decode(body),
  }
end

local function close(socket)
  if not socket:is_closing() then socket:close() end
end

function provider:serve(socket, request)
  self.busy = self.busy + 1
  local response = self:respond(request)
  self.busy = self.busy - 1
  if not response or socket:is_closing() then return close(socket) end
  socket:write(response)
end

function provider:accept()
  local socket, text = uv.new_tcp(), ""
  self.server:accept(socket)
  socket:read_start(function(_, bytes)
    if not bytes then return close(socket) end
    text = text .. bytes
    local request = parse(text)
    if not request then return end
    text = ""
    cluster.spawn(function() self:serve(socket, request) end)
  end)
end

---Starts the provider, which lasts until the process ends. The nodes that start afterwards find its
---address in PAY_URL.
---@param options { dropped_percent: integer, refused_percent: integer, fault_percent: integer }
function M.start(options)
  local self = setmetatable({
    options = options,
    server = uv.new_tcp(),
    responses = {}, -- by idempotency key
    attempts = {}, -- the set of the attempts whose request has arrived
    charges = {}, -- a list of { key, order, receipt }
    refunds = {}, -- the number of refunds, by the key of the charge
    copies = 0, -- the requests that were not the first of their attempt
    dropped = 0, -- the responses that were dropped
    busy = 0, -- the requests that are in progress
  }, provider)
  assert(self.server:bind("127.0.0.1", 0))
  assert(self.server:listen(1024, function() self:accept() end))
  uv.os_setenv("PAY_URL", "http://127.0.0.1:" .. self.server:getsockname().port)
  uv.os_setenv("no_proxy", "*")
  return self
end

return M
