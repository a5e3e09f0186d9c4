-- A job queue in each system. Each function prepares a running cluster of systems.lua, so that a
-- put of kit.measure is a whole job. c:verify() raises unless the system agrees with the clients
-- that all jobs are done.
local native = require "native.bench"
local shell = require "support.shell"
local systems = require "scripts.bench.systems"

local M = {}
local rpc, resp = systems.rpc, systems.resp

local function body(key, value) return key .. value:sub(#key + 1) end

local function expect(c, found, form)
  local wanted = form:gsub("N", c.jobs)
  assert(
    found:match "%S.*%S" == wanted,
    ("%s has the counts %s instead of %s"):format(c.title, found, wanted)
  )
end

function M.moonclave(c)
  function c.requests(key, value) return rpc("queue.push", { body = body(key, value) }) end
  c.job, c.take, c.ack = native.rpc_job, rpc("queue.take", {}), rpc("queue.ack", {}):sub(1, -2)
  function c.verify()
    expect(
      c,
      c:http("n1", "GET", "/v1/query/queue.counts").body,
      '{"dead":0,"done":N,"pushed":N,"ready":0}'
    )
  end
end

-- What examples/queue stores and checks. Nothing looks for deadlines that have passed, which
-- favours Redis.
local PUSH = [[
local id = redis.call('INCR', 'pushed') .. ''
redis.call('HSET', 'job:' .. id, 'body', ARGV[1], 'attempts', '3', 'retry_ms', '1000')
redis.call('LPUSH', 'ready', id)
return id]]
local TAKE = [[
local id = redis.call('RPOP', 'ready')
if not id then return false end
local job = 'job:' .. id
redis.call('ZADD', 'taken', redis.call('TIME')[1] + 30, id)
return { id, redis.call('HINCRBY', job, 'attempt', '1'), redis.call('HGET', job, 'body') }]]
local ACK = [[
local job = 'job:' .. ARGV[1]
if redis.call('HGET', job, 'attempt') ~= ARGV[2] or redis.call('ZREM', 'taken', ARGV[1]) == 0 then return 0 end
redis.call('DEL', job)
return redis.call('INCR', 'done')]]

local function ask(c, command)
  return shell.output(("redis-cli -p %d %s"):format(c.nodes.n1.port, command))
end

-- A request without its empty arguments: the load generator appends those from the answer to the
-- take.
local function unfinished(...) return (resp(...):gsub("$0\r\n\r\n", "")) end

function M.redis(c)
  local function script(text) return ask(c, "SCRIPT LOAD " .. shell.quote(text)):match "%x+" end
  local push = script(PUSH)
  function c.requests(key, value) return resp("EVALSHA", push, "0", body(key, value)) end
  c.job, c.take = native.resp_job, resp("EVALSHA", script(TAKE), "0")
  c.ack = unfinished("EVALSHA", script(ACK), "0", "", "")
  function c.verify() expect(c, ask(c, "MGET pushed done") .. ask(c, "DBSIZE"), "N\nN\n2") end
end

function M.lists(c)
  function c.requests(key, value) return resp("LPUSH", "ready", body(key, value)) end
  c.job, c.take = native.resp_job, resp("LMOVE", "ready", "taken", "RIGHT", "LEFT")
  c.ack = unfinished("LREM", "taken", "-1", "")
  function c.verify()
    expect(c, ask(c, "DBSIZE") .. ask(c, "INFO commandstats"):match "lpush:calls=(%d+)", "0\nN")
  end
end

return M
