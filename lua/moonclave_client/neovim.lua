-- The host for Neovim: its own libuv. A call in a coroutine yields, and is resumed where all of
-- Neovim's API may be used. Any other call waits in vim.wait, which serves events but not the
-- keyboard.
--
-- libuv has no TLS. LuaSec needs LuaSocket, which has crashed Debian's Neovim 0.7.2. So https runs
-- curl for each request, as Neovim's own vim.net does.
local clock = require "moonclave_client.clock"
local http = require "moonclave_client.http"
local pool = require "moonclave_client.pool"
local uv = vim.uv or vim.loop

local M = {}

function M.now() return uv.hrtime() / 1e9 end

function M.spawn(body) coroutine.wrap(body)() end

function M.random_bytes(count) return assert(uv.random(count)) end

-- Calls `begin` with a callback, and waits for the callback for at most `seconds`.
local function suspend(seconds, begin)
  local thread, is_main = coroutine.running()
  if is_main then thread = nil end
  if not thread and vim.in_fast_event() then
    error("a callback of libuv cannot wait: call from a coroutine", 0)
  end

  local timer, is_over = uv.new_timer(), false
  local function finish()
    if is_over then return end
    is_over = true
    timer:close()
    vim.schedule(function() -- this also wakes vim.wait
      if not thread then return end
      local fine, problem = coroutine.resume(thread)
      if not fine then error(debug.traceback(thread, tostring(problem)), 0) end
    end)
  end

  uv.update_time()
  timer:start(math.max(math.ceil(seconds * 1000), 0), 0, finish)
  begin(finish)

  if thread then coroutine.yield() end
  while not is_over do
    local _, why = vim.wait(60000, function() return is_over end)
    if why == -2 then -- Ctrl-C
      finish()
      error("interrupted", 0)
    end
  end
end

-- Calls `begin` with a callback and waits for the callback. Returns the callback's first two
-- arguments, or the reason from clock.wait.
local function await(deadline, watch, begin)
  local results, wake
  local function finish(...)
    results = results or { ... }
    wake()
  end
  local why = clock.wait(M, deadline, watch, function(seconds)
    if results then return true end
    suspend(seconds, function(resume)
      local is_first = not wake
      wake = resume
      if is_first then begin(finish) end
    end)
    return results
  end)
  if why then return why end
  return results[1], results[2]
end

-- Like await, for a libuv function whose last argument is the callback. Such a function may also
-- fail immediately.
local function call(deadline, watch, start, ...)
  local arguments, count = { ... }, select("#", ...) + 1
  return await(deadline, watch, function(finish)
    arguments[count] = finish
    local started, why = start(unpack(arguments, 1, count))
    if not started then finish(why) end
  end)
end

function M.sleep(seconds)
  suspend(seconds, function() end)
end

-- ---- http ----

-- A connection reads continuously: `pieces` holds the bytes received, and `ended` the reason why
-- the stream has ended.
local connection = { keep = pool.keep }
connection.__index = connection

function connection:send(bytes, deadline, watch)
  local why = call(deadline, watch, uv.write, self.tcp, bytes)
  return not why, why
end

function connection:receive(deadline, watch)
  if M.now() >= deadline then return nil, "timeout" end
  local why = self:is_quiet()
    and await(deadline, watch, function(finish) self.wake = finish end)
  local pieces = self.pieces
  self.pieces = {}
  if #pieces > 0 then return table.concat(pieces) end
  return nil, self.ended or why
end

function connection:is_quiet() return #self.pieces == 0 and not self.ended end

function connection:close()
  if not self.tcp:is_closing() then self.tcp:close() end
end

function connection:start_reading()
  self.tcp:nodelay(true)
  self.tcp:read_start(function(why, bytes)
    self.pieces[#self.pieces + 1] = bytes
    if not bytes then
      self.ended = why or "closed"
      self:close()
    end
    if self.wake then self.wake() end
  end)
  return self
end

local function connect(node, deadline, watch)
  local idle = pool.take(node)
  if idle then return idle end
  local self = setmetatable({ tcp = uv.new_tcp(), node = node, pieces = {} }, connection)
  local why = call(deadline, watch, uv.tcp_connect, self.tcp, node.address, node.port)
  if not why then return self:start_reading() end
  self:close()
  return nil, why
end

function M.resolve(node, deadline, watch)
  local why, addresses =
    call(deadline, watch, uv.getaddrinfo, node.name, nil, { socktype = "stream" })
  for i, address in ipairs(addresses or {}) do
    addresses[i] = address.addr
  end
  return addresses, why
end

-- ---- https ----

function M.tls_problem(node)
  if vim.fn.executable "curl" == 0 then
    return "https in Neovim needs the program curl: install it"
  end
  return node.ca_file and select(2, uv.fs_stat(node.ca_file))
end

-- Runs curl with this input, and returns its output and its errors; or nil and the reason.
local function run_curl(arguments, input, deadline, watch)
  local pipes, texts, running =
    { uv.new_pipe(), uv.new_pipe(), uv.new_pipe() }, { {}, {}, {} }, 3
  local process, problem
  local why = await(deadline, watch, function(finish)
    local function one_ended() -- called for the process and for each of its two outputs
      running = running - 1
      if running == 0 then finish() end
    end

    process, problem = uv.spawn("curl", { args = arguments, stdio = pipes }, function()
      process:close()
      one_ended()
    end)
    if not process then return finish(problem) end

    pipes[1]:write(input)
    pipes[1]:shutdown(function() pipes[1]:close() end)
    for i = 2, 3 do
      pipes[i]:read_start(function(_, bytes)
        if bytes then
          table.insert(texts[i], bytes)
        else
          one_ended()
        end
      end)
    end
  end)

  if process and not process:is_closing() then process:kill "sigterm" end
  for i = process and 2 or 1, 3 do
    pipes[i]:close()
  end

  if why then return nil, why end
  return table.concat(texts[2]), table.concat(texts[3])
end

-- Neither the token nor the body is on the command line, where other users could read them.
local function request_with_curl(node, request, deadline)
  local descriptor, path = assert(uv.fs_mkstemp(uv.os_tmpdir() .. "/moonclave-XXXXXX"))
  local written, why = uv.fs_write(descriptor, request.body)
  uv.fs_close(descriptor)

  local fine, output, errors = true, nil, why or "the request could not be written to " .. path
  if written == #request.body then
    fine, output, errors = pcall(run_curl, {
      "--disable",
      "--silent",
      "--show-error",
      "--globoff",
      "--noproxy",
      "*",
      "--connect-to",
      (node.address:find ":" and "::[%s]:" or "::%s:"):format(node.address),
      "--request",
      request.method,
      "--header",
      "@-",
      "--data-binary",
      "@" .. path,
      "--write-out",
      " %{http_code} %{size_request}",
      node.url .. request.path,
      node.ca_file and "--cacert",
      node.ca_file,
    }, request.headers, deadline, request.watch)
  end
  uv.fs_unlink(path)
  if not fine then error(output, 0) end

  local body, status, sent_bytes = (output or ""):match "^(.*) (%d+) (%d+)$"
  if body and errors == "" then return tonumber(status), body end
  return nil, errors:match "[^\n]*", sent_bytes ~= "0"
end

function M.request(node, request, deadline)
  if node.tls then return request_with_curl(node, request, deadline) end
  return http.request(connect, node, request, deadline)
end

return M
