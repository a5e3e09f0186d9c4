-- Coroutines on libuv, so that writers continue while a scenario waits. Call these functions only
-- inside a task.
local uv = require "luv"

local M = {}

-- Returns the time of a monotonic clock, in seconds.
function M.now() return uv.hrtime() / 1e9 end

-- Returns a callback that resumes the running task.
local function waker()
  local task = coroutine.running()
  return function(...) assert(coroutine.resume(task, ...)) end
end

-- Starts a task. Returns a function that waits for the task's end, and raises its error.
function M.start(body, ...)
  local outcome, wake
  coroutine.wrap(function(...)
    outcome = { pcall(body, ...) }
    if wake then wake() end
  end)(...)
  return function()
    if not outcome then
      wake = waker()
      coroutine.yield()
    end
    if not outcome[1] then error(outcome[2], 0) end
    return outcome[2]
  end
end

function M.sleep(seconds)
  local timer = uv.new_timer()
  timer:start(math.ceil(seconds * 1000), 0, waker())
  coroutine.yield()
  timer:close()
end

-- Calls `condition` until it returns a true value, and returns that. Its second result may say what
-- is missing.
function M.await(what, condition)
  local deadline = M.now() + 180
  while true do
    local value, detail = condition()
    if value then return value end
    if M.now() > deadline then
      error(("waited in vain until %s: %s"):format(what, detail or "no details"), 0)
    end
    M.sleep(0.25)
  end
end

-- Reads a stream to its end. Returns the text, or nil and an error.
local function read_all(stream, wake)
  local pieces = {}
  stream:read_start(function(err, piece)
    pieces[#pieces + 1] = piece
    if not piece then wake(not err and table.concat(pieces), err) end
  end)
  return coroutine.yield()
end

-- Runs a shell command. Returns whether it succeeded, and all that it printed.
function M.shell(command)
  local pipe, process = uv.new_pipe(), nil
  local script = "{ " .. command .. '\n} 2>&1; echo " $?"'
  process = assert(
    uv.spawn(
      "sh",
      { args = { "-c", script }, stdio = { nil, pipe } },
      function() process:close() end
    )
  )
  local text, code = read_all(pipe, waker()):match "^(.-)%s* (%d+)\n$"
  pipe:close()
  return code == "0", text
end

-- Starts a program that serves until the result, which belongs in a <close> variable, goes out of
-- scope.
function M.serve(program, ...)
  local process = assert(uv.spawn(program, { args = { ... } }, function() end))
  return setmetatable({}, {
    __close = function()
      process:kill "sigterm"
      process:close()
    end,
  })
end

---Sends one HTTP request on a new connection, and waits at most 5 s.
---@param request { ip: string, port: integer, path: string, method: string?, token: string?, body:
---  string? }
---@return integer? status
---@return string body  without a status: the reason
function M.http(request)
  local socket, timer, resume, ended = uv.new_tcp(), uv.new_timer(), waker(), false
  local function wake(...)
    if not ended then resume(...) end
  end
  timer:start(5000, 0, function() wake(nil, "timeout") end)
  local text, err = socket:connect(
    request.ip,
    request.port,
    function(problem) wake(not problem, problem) end
  )
  if text then
    text, err = coroutine.yield()
  end
  if text then
    local body = request.body or ""
    local authorization = request.token and "authorization: Bearer " .. request.token .. "\r\n"
      or ""
    socket:write(
      ("%s %s HTTP/1.0\r\nhost: %s\r\n%scontent-length: %d\r\n\r\n%s"):format(
        request.method or "GET",
        request.path,
        request.ip,
        authorization,
        #body,
        body
      )
    )
    text, err = read_all(socket, wake)
  end
  ended = true
  socket:close()
  timer:close()
  local status, body = (text or ""):match "^HTTP/1%.%d (%d+).-\r\n\r\n(.*)"
  return tonumber(status), body or err or "closed without an answer"
end

return M
