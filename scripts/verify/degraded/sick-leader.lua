-- The leader cannot load api.lua, or has halted. Both cases are repeated until the time is over.
local cluster = require "support.cluster"
local sick = require "support.faults.sick"
local uv = require "luv"

local LIMIT_MS = 5000

-- Returns the milliseconds until another node leads, and has executed a command.
local function replaced_ms(c, name)
  local began = uv.now()
  local leader = c:leader(name)
  cluster.eventually("a command succeeds", function() return sick.add(c, leader) end)
  return uv.now() - began
end

cluster.run(function()
  local ends, rounds, api_ms, halted_ms = uv.now() + tonumber(arg[1]) * 1000, 0, 0, 0
  repeat
    local c <close> = sick.new()
    c:start()
    local leader = c:leader()
    sick.break_api(c, leader)
    api_ms = math.max(api_ms, replaced_ms(c, leader))
    sick.mend_api(c, leader)
    halted_ms = math.max(halted_ms, replaced_ms(c, (sick.elect_halted(c))))
    rounds = rounds + 1
  until uv.now() >= ends
  local report =
    "in %d round(s), a node led for at most %d ms without api.lua, and %d ms when halted"
  print(report:format(rounds, api_ms, halted_ms))
  assert(math.max(api_ms, halted_ms) <= LIMIT_MS, "a sick leader must hand over within 5 s")
end)
