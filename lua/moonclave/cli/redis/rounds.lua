-- Works on many keys at once. Each key has a coroutine, which waits in `ask`. In each round, the
-- requests of all coroutines go to their sides together.
local M = {}

local PROBLEM = {}

-- Raises a problem of one key. It ends the work on that key only.
function M.reject(text, ...) error(setmetatable({ text = text:format(...) }, PROBLEM), 0) end

local function outcome(done, ...)
  if done then return nil, ... end
  if getmetatable(...) ~= PROBLEM then error(..., 0) end
  return (...).text
end

-- Calls the function. Returns the text of its problem; or nil and its results.
function M.try(body, ...) return outcome(pcall(body, ...)) end

local queues = {} -- for the next round: maps each `send` function to its requests
local idle = {} -- reusable coroutines; creating one costs more than copying a small key

-- Queues the requests for `send`, which is a side's `read`, `write` or `scan`, and waits for the
-- next round. Returns their replies, or raises the first error among them as a problem.
function M.ask(send, ...)
  local queue = queues[send] or {}
  local first = #queue + 1
  local last = #queue + select("#", ...)
  queues[send] = queue
  for i = first, last do
    queue[i] = select(i - first + 1, ...)
  end
  coroutine.yield()
  local replies = queue.replies
  for i = first, last do
    local reply = replies[i]
    if type(reply) == "table" and reply.err then M.reject("%s: %s", queue[i][1], reply.err) end
  end
  return table.unpack(replies, first, last)
end

-- Returns the time of a reply to TIME, in milliseconds since 1970.
function M.time_ms(reply) return tonumber(reply[1]) * 1000 + tonumber(reply[2]) // 1000 end

local function serve(work, name)
  while true do
    work(name)
    work, name = coroutine.yield(true)
  end
end

-- Runs work(name) for each of the names, and returns when all have ended.
function M.each(names, work)
  local waiting = {}
  for _, name in ipairs(names) do
    local resume = table.remove(idle) or coroutine.wrap(serve)
    local list = resume(work, name) and idle or waiting
    list[#list + 1] = resume
  end
  while waiting[1] do
    local sent, resumed = queues, waiting
    queues, waiting = {}, {}
    for send, queue in pairs(sent) do
      queue.replies = send(queue)
    end
    for _, resume in ipairs(resumed) do
      local list = resume() and idle or waiting
      list[#list + 1] = resume
    end
  end
end

return M
