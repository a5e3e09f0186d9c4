-- The frame of the cases in which one client takes all that it can of a shared resource.
--
-- Three nodes with a secret run the case's app and the module of locks. The case drives the greedy
-- client. Meanwhile the token "other", in a process of its own, renews a lock of five seconds on
-- each node in turn. Each renewal is a command with an idempotency key on a new connection. None is
-- retried, because a retry would hide a rejection.
local cluster = require "support.cluster"
local uv = require "luv"

local M = {}

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("locks", require "moonclave.locks")
%s
return fsm
]]

local API = [[
local api = (function() %s end)()
api.access = api.access or {}
api.access["locks.*"] = "write"
return api
]]

local function now_s() return uv.hrtime() / 1e9 end

local function moonclave(...)
  local code, text = cluster.moonclave(...)
  assert(code == 0, text)
  return text:match "%S+"
end

-- The process of the other token. It runs until the file `stop` exists, and prints its figures.
function M.other(authorization, stop, ports)
  local sent, failed, slowest_s, lease, failure, is_held = 0, 0, 0, nil, nil, false
  cluster.run(function()
    repeat
      local is_last, began = uv.fs_stat(stop), now_s()
      local client = cluster.client(ports[sent % #ports + 1])
      local answer, why = client:request(
        "POST",
        "/v1/command/locks.acquire",
        '{"name":"other","owner":"other","ttl_ms":5000}',
        { headers = { authorization = authorization, ["idempotency-key"] = "other-" .. sent } }
      )
      client:close()
      sent, slowest_s = sent + 1, math.max(slowest_s, now_s() - began)
      local token = answer and answer.status == 200 and answer.body:match '"token":(%d+)'
      if not token then
        failed, failure = failed + 1, failure or why or answer.body
      end
      lease = lease or token
      is_held = token and token == lease -- A new lease has a new token.
      cluster.sleep(50)
    until is_last
  end)
  print(
    ("other token: %d of %d commands succeeded, the slowest in %.0f ms; it %s its lock"):format(
      sent - failed,
      sent,
      slowest_s * 1000,
      is_held and "kept" or "lost"
    )
  )
  if failure then print("its first failure: " .. failure) end
  os.exit(failed == 0 and is_held and 0 or 1)
end

-- Runs a case for arg[1] seconds. Raises an error if the other token noticed it. `case` has:
--
--   fsm      Lua source that adds to the variable `fsm`, which is a moonclave.fsm
--   api      the source of api.lua, if the app has one
--   flags    and `wrap`, as for cluster.new
--   prepare  function(c): runs before the time starts, if given
--   greedy   function(c, going): takes the resource while going() is true, and prints its figures
--
-- c:http sends the token "greedy", which has the role write and is in c.headers. c.bearer(name,
-- role) returns the headers of any other token, and c.secret is the path of the secret file.
function M.run(case)
  cluster.run(function()
    local c <close> = cluster.new { wrap = case.wrap }
    c.app, c.secret = c.folder .. "/app", c.folder .. "/secret"
    c.flags = { "--secret-file=" .. c.secret, table.unpack(case.flags or {}) }
    assert(uv.fs_mkdir(c.app, tonumber("700", 8)))
    cluster.write_file(c.app .. "/fsm.lua", FSM:format(case.fsm or ""))
    cluster.write_file(c.app .. "/api.lua", API:format(case.api or "return {}"))
    cluster.write_file(c.secret, moonclave "secret")
    assert(uv.fs_chmod(c.secret, tonumber("600", 8)))
    function c.bearer(name, role)
      local token = moonclave("token", "--name=" .. name, "--role=" .. role, c.flags[1])
      return { authorization = "Bearer " .. token }
    end
    c.headers = c.bearer("greedy", "write")
    c:start()
    if case.prepare then case.prepare(c) end

    local stop = c.folder .. "/stop"
    local source = ('require "degraded.greedy".other(%q, %q, { %d, %d, %d })'):format(
      c.bearer("other", "write").authorization,
      stop,
      c.nodes.n1.http_port,
      c.nodes.n2.http_port,
      c.nodes.n3.http_port
    )
    local other = cluster.process(
      "lua5.4",
      { "-e", source },
      { log = c.folder .. "/other.log" }
    )
    local ends_s = now_s() + tonumber(arg[1])
    local function going() return now_s() < ends_s end
    local ok, problem = xpcall(case.greedy, debug.traceback, c, going)
    while ok and going() do
      cluster.sleep(100)
    end
    cluster.write_file(stop, "")
    local code = cluster.wait(other)
    io.write(c:log "other")
    assert(ok, problem)
    assert(code == 0, "the greedy client disturbed the other token")
  end)
end

return M
