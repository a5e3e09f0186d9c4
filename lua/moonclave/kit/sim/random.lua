-- The random generator for an app's sim.lua. The same seed gives the same numbers on every machine.
local collections = require "moonclave.base.collections"

local M = {}

local KEYS = { "a", "b", "c", "d", "e", "f", "g", "h" }
local LETTERS = "abcdefghijklmnopqrstuvwxyz0123456789"

---@class moonclave.sim.random
---@overload fun(): number                 0 <= x < 1
---@overload fun(n: integer): integer      1 ... n
---@overload fun(m: integer, n: integer): integer  m ... n
local random = {}
random.__index = random

-- splitmix64
local function next64(self)
  local z = self.state + 0x9e3779b97f4a7c15
  self.state = z
  z = (z ~ (z >> 30)) * 0xbf58476d1ce4e5b9
  z = (z ~ (z >> 27)) * 0x94d049bb133111eb
  return z ~ (z >> 31)
end

local function below(self, n) return (next64(self) >> 11) % n end

function random.__call(self, m, n)
  if m == nil then return (next64(self) >> 11) * 0x1p-53 end
  if n == nil then
    m, n = 1, m
  end
  m, n = math.tointeger(m), math.tointeger(n)
  if not m or not n or n < m then error("random(m, n) takes whole numbers, m <= n", 2) end
  return m + below(self, n - m + 1)
end

---Returns one of a few short keys, so that simulated clients often use the same key.
---@return string
function random:key() return KEYS[1 + below(self, #KEYS)] end

---Returns a random element of the list.
---@param list any[] The values to choose from.
function random:choice(list)
  if type(list) ~= "table" or #list == 0 then
    error("random:choice takes a list that is not empty", 2)
  end
  return list[1 + below(self, #list)]
end

---Returns a random string of letters and digits, which can be empty.
---@param max? integer The maximum length of the string. The default is 12.
---@return string
function random:string(max)
  local out = {}
  for i = 1, below(self, (max or 12) + 1) do
    local at = 1 + below(self, #LETTERS)
    out[i] = LETTERS:sub(at, at)
  end
  return table.concat(out)
end

---Returns true or false at random.
---@param share? number The probability of true, from 0 to 1. The default is 0.5.
---@return boolean
function random:boolean(share) return self() < (share or 0.5) end

---Returns a string that is unique within the simulated run, so that a value that is read identifies
---the write that stored it.
---@return string
function random:unique()
  self.given = self.given + 1
  return "v" .. self.given
end

---Restarts the random number generator with another seed. The values of `random:unique` still do
---not repeat.
---@param seed integer The new seed for the generator.
function random:_reseed(seed) self.state = seed end

---Unstable. Returns a random element of the list, with a probability proportional to its `weight`.
---@param list { weight: number }[] The tables to choose from, each with a `weight` field.
function random:weighted(list)
  local at = self() * collections.sum(list, "weight")
  for _, one in ipairs(list) do
    at = at - one.weight
    if at < 0 then return one end
  end
  return list[#list]
end

---@param seed integer
---@return moonclave.sim.random
function M.new(seed) return setmetatable({ state = seed, given = 0 }, random) end

return M
