-- The random requests of one round of compare.lua. A request is { kind, method, path, body }.
-- Symbols such as <3> stand for the indexes and session ids of earlier answers.
local base64 = require "moonclave.base64"
local random = require "moonclave.kit.sim.random"

local KEYS = { "a", "a/", "a/b", "a/b/c", "a/d", "ab", "é x" }
local PREFIXES = { "", "a", "a/", "a/b", "é" }
local VALUES = { "", "1", "2", "\0\255\n", '{"Flags":"7"}', ("long"):rep(10) }
local FLAGS = { "0", "0", "0", "42", "18446744073709551615" }
local VERBS = { "set", "set", "set", "cas", "lock", "unlock", "get", "get-tree", "delete" }
for verb in ("delete-cas delete-tree check-index check-session check-not-exists"):gmatch "%S+" do
  VERBS[#VERBS + 1] = verb
end
local NO_SESSION = "00000000-0000-0000-0000-000000000000"

local M = {}
M.__index = M

-- Returns a generator whose keys begin with `prefix`, and whose sessions have that name.
function M.new(seed, prefix)
  local self = { random = random.new(seed), prefix = prefix }
  self.sessions, self.indexes, self.holders = {}, {}, {}
  return setmetatable(self, M)
end

-- Learns sessions and indexes from the normalized text of an answer.
function M:observe(request, text)
  if request.kind == "session create" then
    self.sessions[#self.sessions + 1] = text:match "<%d+>"
  end
  for key, index, rest in text:gmatch '"Key":"([^"]*)"[^}]-"ModifyIndex":(<%d+>)(.-)}' do
    self.indexes[key], self.holders[key] = index, rest:match "<%d+>"
  end
end

function M:key(watched)
  return watched and watched.key or self.prefix .. self.random:choice(KEYS)
end

-- In Consul 1.7.3, deleting a tree above a watched prefix can lower the prefix's index, so a
-- blocking query misses the deletion.
function M:tree(watched)
  return watched and watched.key or self.prefix .. self.random:choice(PREFIXES)
end

function M:index(key) return self.random:boolean(0.7) and self.indexes[key] or "0" end

function M:session(key)
  return self.random:boolean() and self.holders[key]
    or self.sessions[#self.sessions - self.random:choice { 0, 0, 1, 2 }]
    or NO_SESSION
end

local function kv(kind, method, key, query, body)
  local escaped = key:gsub("[^%w/]", function(byte) return ("%%%02X"):format(byte:byte()) end)
  return {
    kind = kind,
    method = method,
    path = "/v1/kv/" .. escaped .. "?" .. query,
    body = body,
  }
end

local function session(method, action, id, body)
  local path = "/v1/session/" .. action .. (id and "/" .. id or "")
  return { kind = "session " .. action, method = method, path = path, body = body }
end

function M:put(watched)
  local key = self:key(watched)
  local kind = self.random:choice { "put", "cas", "acquire", "acquire", "release" }
  local query = "flags=" .. self.random:choice(FLAGS)
  if kind ~= "put" then
    query = ("%s&%s=%s"):format(
      query,
      kind,
      kind == "cas" and self:index(key) or self:session(key)
    )
  end
  return kv(kind, "PUT", key, query, self.random:choice(VALUES))
end

function M:delete(watched)
  local key = self:key(watched)
  if self.random:boolean(0.2) then
    return kv("delete tree", "DELETE", self:tree(watched), "recurse")
  end
  if self.random:boolean() then return kv("delete", "DELETE", key, "") end
  return kv("delete cas", "DELETE", key, "cas=" .. self:index(key))
end

function M:txn(watched)
  local operations = {}
  for i = 1, self.random(4) do
    local verb = self.random:choice(VERBS)
    local key = verb:find "tree" and self:tree(watched) or self:key(i == 1 and watched)
    local value, flags = base64.encode(self.random:choice(VALUES)), self.random:choice(FLAGS)
    local text =
      '{"KV":{"Verb":"%s","Key":"%s","Value":"%s","Flags":%s,"Index":%s,"Session":"%s"}}'
    operations[i] = text:format(verb, key, value, flags, self:index(key), self:session(key))
  end
  local body = "[" .. table.concat(operations, ",") .. "]"
  return { kind = "txn", method = "PUT", path = "/v1/txn", body = body }
end

function M:create()
  local body = ('{"Name":"%s","behavior":"%s","TTL":"%s","LockDelay":%s,"NodeChecks":[]}'):format(
    self.prefix,
    self.random:choice { "", "release", "delete" },
    self.random:choice { "", "1h", "3600.0s", "1h30m", "24h", "9s" },
    self.random:choice { '"0s"', '"0ms"', "0", "0", '"1m"', "60", "90000000000" }
  )
  return session("PUT", "create", nil, body)
end

function M:destroy(watched) return session("PUT", "destroy", self:session(self:key(watched))) end

-- Returns a request that may change keys. It aims at the result of `watched`, if that is given.
function M:write(watched)
  local makers = { M.put, M.put, M.put, M.put, M.put, M.txn, M.txn, M.txn, M.delete, M.delete }
  return (self.random:boolean(0.07) and M.destroy or self.random:choice(makers))(self, watched)
end

-- Returns a read of keys. Its field `key` names a key that affects the result.
function M:watch()
  local key = self:key()
  local prefix = self.random:choice { self.prefix, key, key:match ".*/" }
  local request = self.random:choice {
    kv("get", "GET", key, self.random:choice { "", "consistent", "dc=dc1", "raw" }),
    kv("recurse", "GET", prefix, "recurse"),
    kv("keys", "GET", prefix, "keys"),
  }
  request.key = key
  return request
end

function M:any()
  local roll = self.random(100)
  if roll <= 6 or not self.sessions[1] then return self:create() end
  if roll <= 8 then return session("PUT", "renew", self:session()) end
  if roll <= 10 then return session("GET", "info", self:session()) end
  if roll <= 11 then return session("GET", "list") end
  if roll <= 15 then
    return kv("keys", "GET", self:tree(), "keys&separator=" .. self.random:choice { "/", "/b" })
  end
  return roll <= 45 and self:watch() or self:write()
end

-- Returns the requests that end the sessions, read what remains, and delete it.
function M:clean_up()
  local list = {}
  for i, id in ipairs(self.sessions) do
    list[i] = session("PUT", "destroy", id)
  end
  list[#list + 1] = kv("recurse", "GET", self.prefix, "recurse")
  list[#list + 1] = kv("delete tree", "DELETE", self.prefix, "recurse")
  return list
end

return M
