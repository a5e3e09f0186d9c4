-- The scenarios of silence_spec.lua in which an app calls another service with moonclave.http.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local proxy = require "support.faults.proxy"
local service = require "support.external.service"
local shell = require "support.shell"

local M = {}

-- The requests of the jobs, or their responses, have 50 kB. So does the provider's key set.
local BYTES_BEFORE_SILENCE = 20000

-- Each action runs in a process of its own, so the two queues share no connections.
local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("posts", require "moonclave.queue", { action = "post" })
fsm.use("gets", require "moonclave.queue", { action = "get" })
return fsm]]

local API = [[
local http, jwt = require "moonclave.http", require "moonclave.jwt"
local api = { actions = {}, routes = {} }
function api.actions.post(job)
  assert(http.request { url = job.url, ca_file = job.ca_file, http2 = true, body = ("x"):rep(50000) })
end
function api.actions.get(job) assert(http.request { url = job.url }) end
api.routes["POST /verify"] = function(request)
  local given = request:json()
  local claims, err = jwt.verify(given.token, given.options)
  return 200, claims and claims.sub or err.code
end
return api]]

local function start_node(folder)
  shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = API })
  return cluster.started {
    nodes = 1,
    app = folder.path,
    wrap = function(_, _, program, arguments)
      return "env", { "no_proxy=*", program, table.unpack(arguments) }
    end,
  }
end

local function post(c, path, value)
  local response = assert(c:http("n1", "POST", path, json.encode(value)))
  assert(response.status == 200, response.body)
  return response.body
end

local function begin_silence(link, silence, moment)
  if moment == "idle" then return link:silence(silence) end
  link:silence_after(BYTES_BEFORE_SILENCE, silence)
end

-- ---- jobs ----

local function push(c, queue, job)
  post(c, ("/v1/command/%s.push"):format(queue), { body = job })
end

local function counts(c, queue)
  local body = assert(c:http("n1", "GET", ("/v1/query/%s.counts"):format(queue))).body
  local result = json.decode(body)
  assert(result.dead == 0, ("a job of %s has become a dead letter: %s"):format(queue, body))
  return result, body
end

local function wait_until_done(c, queue)
  cluster.eventually("all " .. queue .. " are done", function()
    cluster.sleep(200)
    local now, text = counts(c, queue)
    return now.done == now.pushed, text
  end)
end

-- A steady flow of jobs keeps one HTTP/2 connection in use.
local function post_over_http2(c, remote, silence, moment)
  local link <close> = proxy.to(remote.ports["HTTP/2"], c.claims)
  local job = { url = service.url("HTTP/2", link.port) .. "/large", ca_file = remote.ca_file }
  push(c, "posts", job)
  wait_until_done(c, "posts")

  begin_silence(link, silence, moment)
  cluster.eventually("the jobs go on", function()
    push(c, "posts", job)
    cluster.sleep(500)
    local now, text = counts(c, "posts")
    return link.silences == 1 and now.done > 1, text
  end)
  wait_until_done(c, "posts")
end

-- A burst leaves more idle HTTP/1.1 connections than a job has attempts.
local function get_over_http1(c, remote, silence, moment)
  local BURST = 5
  local link <close> = proxy.to(remote.ports["HTTP/1.1"], c.claims)
  local url = service.url("HTTP/1.1", link.port)
  for _ = 1, BURST do
    push(c, "gets", { url = url .. "/hold" })
  end
  cluster.eventually(
    "the burst has arrived",
    function() return select(2, remote:ask("/held"):gsub("%d+", "")) >= BURST end
  )
  remote:ask "/release"
  wait_until_done(c, "gets")

  begin_silence(link, silence, moment)
  push(c, "gets", { url = url .. "/large" })
  wait_until_done(c, "gets")
  assert(link.silences == 1, "the connections have not gone silent")
end

function M.jobs(silence, moment)
  local folder <close> = shell.folder()
  local remote <close> = service.start()
  local c <close> = start_node(folder)
  cluster.all {
    function() post_over_http2(c, remote, silence, moment) end,
    function() get_over_http1(c, remote, silence, moment) end,
  }
end

-- ---- the keys of an identity provider ----

function M.new_key(silence, moment)
  local folder <close> = shell.folder()
  local remote <close> = service.start()
  local c <close> = start_node(folder)
  local link <close> = proxy.to(remote.ports["HTTP/2"], c.claims)
  local options = {
    issuer = "https://issuer.example",
    audience = "app",
    keys_url = service.url("HTTP/2", link.port) .. "/keys",
    ca_file = remote.ca_file,
  }

  local function accept_new_key()
    local token = remote:ask "/new-key"
    cluster.eventually("a token with the new key is accepted", function()
      local outcome = post(c, "/verify", { token = token, options = options })
      if outcome ~= "ada" then cluster.sleep(200) end
      return outcome == "ada", outcome
    end)
  end

  accept_new_key()
  begin_silence(link, silence, moment)
  accept_new_key()
  assert(link.silences == 1, "the connection has not gone silent")
end

return M
