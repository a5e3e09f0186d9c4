-- The recent errors of the app, for GET /v1/errors. Each node groups the errors of the requests
-- that it has served (src/node/server/app_errors.h), and the node that is asked merges the groups.
--
-- A group is a line of one version of the app, or a call if the error has no line. Messages are
-- not part of the key, so a client that varies its requests cannot displace other groups.
--
-- An action's error that the state machine reports has no version, because the state machine does
-- not know whose code has caused it: an external worker's, or that of an earlier api.lua.
local M = {}

local GROUPS_MAX, CALLS_MAX, HELD_MAX = 100, 20, 256

local settled = { groups = {}, group_count = 0, dropped = 0 } -- the errors that have left `held`
local since_ms = os.time() * 1000
-- A follower may pass on a command's error before it has applied the deploy that precedes the
-- command. So the latest errors are held here, where note_version can correct them.
local held = {}

-- Returns valid UTF-8 without control characters, since the text may come from a client.
local function printable(text)
  if not utf8.len(text) then text = text:gsub("[\128-\255]", "?") end
  return (text:gsub("%c", " "):gsub("\194[\128-\159]", " "))
end

local function frames_of(traceback)
  local frames = {}
  for frame in traceback:gmatch "[^\n\t]+" do
    frames[#frames + 1] = printable(frame)
  end
  return frames
end

-- Returns the file and line of the app's innermost frame, or of the frame that the message blames,
-- as after error(message, 2).
local function position_of(message, frames)
  local blamed, found = message:match "^[^:]+:%d+:", nil
  for i, frame in ipairs(frames) do
    -- Middleware is not to blame for what fails within its `next`.
    if frame:find "'xpcall'" and (frames[i + 1] or ""):find "routes/middleware%.lua" then
      break
    end
    local position = (frame .. ":"):match "^[^:]+%.lua:%d+:"
    if position and not position:find "moonclave/" and (not found or position == blamed) then
      found = position
    end
  end
  if not found then return nil end
  local file, line = found:match "^(.*):(%d+):"
  return file, tonumber(line)
end

-- Returns the kind and name of the script that a worker calls `title`.
local function worker_call(title)
  local kind, name = title:match "^(%l+) (.*)"
  if kind == "task" or kind == "action" then return kind, name end
  if title == "function api.authenticate" then return "authenticate", "api.authenticate" end
  return title:find "^%S+ /" and "route" or "callback", title
end

local function key_of(group)
  return ("%s %s:%s"):format(group.app_hash, group.file or group.kind, group.line or group.name)
end

local function add_call(calls, call)
  for _, known in ipairs(calls) do
    if known.kind == call.kind and known.name == call.name then return end
  end
  if #calls < CALLS_MAX then calls[#calls + 1] = call end
end

-- Returns the sum of two groups with the same key, which has the example of the newer one. Changes
-- both arguments. `known` may be nil.
local function combine(known, group)
  if not known then return group end
  for _, call in ipairs(group.calls) do
    add_call(known.calls, call)
  end
  local sum = group.last_ms >= known.last_ms and group or known
  sum.count, sum.first_ms = known.count + group.count, math.min(known.first_ms, group.first_ms)
  sum.calls, sum.nodes = known.calls, known.nodes
  return sum
end

local function newest_first(by_key)
  local list = {}
  for _, group in pairs(by_key) do
    list[#list + 1] = group
  end
  table.sort(list, function(a, b) return a.last_ms > b.last_ms end)
  return list
end

local function copy_of(value)
  if type(value) ~= "table" then return value end
  local copy = {}
  for key, inner in pairs(value) do
    copy[key] = copy_of(inner)
  end
  return copy
end

local function drop_oldest(tally)
  local oldest = newest_first(tally.groups)[tally.group_count]
  tally.groups[key_of(oldest)] = nil
  tally.group_count, tally.dropped = tally.group_count - 1, tally.dropped + oldest.count
end

-- Turns an error into a group that has only this error, and returns it.
local function to_group(err)
  local frames = frames_of(err.traceback or "")
  err.name, err.message = printable(err.name or ""), printable(err.message or "")
  err.kind = printable(err.kind)
  if err.kind == "action" then
    err.app_version, err.app_hash = nil, nil
  elseif err.kind == "worker" then
    err.kind, err.name = worker_call(err.name)
  end
  err.file, err.line = position_of(err.message, frames)
  err.traceback = table.concat(frames, "\n")
  err.count, err.first_ms, err.calls = 1, err.last_ms, { { kind = err.kind, name = err.name } }
  return err
end

local function count(tally, group)
  local key = key_of(group)
  if not tally.groups[key] then
    if tally.group_count == GROUPS_MAX then drop_oldest(tally) end
    tally.group_count = tally.group_count + 1
  end
  tally.groups[key] = combine(tally.groups[key], group)
end

---Counts an error, and keeps its table:
---{ kind, name?, message?, traceback?, request_id?, index?, last_ms, app_version, app_hash }.
function M.note(err)
  held[#held + 1] = to_group(err)
  if #held > HELD_MAX then count(settled, table.remove(held, 1)) end
end

---Takes { app_version, app_hash, index }: the app that runs the log entries after that index.
function M.note_version(app)
  for _, err in ipairs(held) do
    if err.app_hash and err.index and err.index > app.index then
      err.app_version, err.app_hash = app.app_version, app.app_hash
    end
  end
end

---Returns this node's part of the report.
function M.part()
  local tally = copy_of(settled)
  for _, group in ipairs(held) do
    count(tally, copy_of(group))
  end
  return { errors = newest_first(tally.groups), dropped = tally.dropped, since_ms = since_ms }
end

---Returns the response of GET /v1/errors for { nodes = { ID = part }, unanswered = { ID } }.
function M.merge(gathered)
  local merged, report = {}, { unanswered = gathered.unanswered, dropped = 0, since_ms = 0 }
  for id, part in pairs(gathered.nodes) do
    report.dropped = report.dropped + part.dropped
    report.since_ms = math.max(report.since_ms, part.since_ms)
    for _, group in ipairs(part.errors) do
      local key = key_of(group)
      group.nodes = {}
      merged[key] = combine(merged[key], group)
      table.insert(merged[key].nodes, id)
      table.sort(merged[key].nodes)
    end
  end
  report.errors = newest_first(merged)
  return report
end

return M
