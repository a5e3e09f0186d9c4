-- Live queries and feeds, both made of long polls.
local json = require "moonclave_client.json"
local retry = require "moonclave_client.retry"

local M = {}

-- The length of one long poll. It is short if there is another node to move to, because a silent
-- node is noticed only afterwards.
local POLL_S, SHORT_POLL_S = 5, 1
local PAGE_ROWS = 500

---Returns the next response to a long poll of a query, or nil and an error. Outages are retried
---until the deadline. Without the `tag` of an earlier response, the node responds at once.
function M.poll(client, call, tag, deadline)
  local now, poll = client.host.now, setmetatable({}, { __index = call })
  while true do
    local longest_s = #client.nodes > 1 and SHORT_POLL_S or POLL_S
    poll.wait_s = tag and math.min(math.max(deadline - now(), 0), longest_s) or 0
    local wait_ms = math.ceil(poll.wait_s * 1000)
    poll.parameters = ("%s&wait=%dms&after=%s"):format(call.parameters, wait_ms, tag or "")
    local response, err = retry.ask(client, poll, client.timeout)
    local own = response and response.error -- the query's own error, which may lack a status
    if own then own.status = own.status or own.code == "command_failed" and 500 or 409 end
    if response or err.status or client.closed or now() >= deadline then
      return response, err
    end
    client.log(("moonclave: still trying to follow %s: %s"):format(call.name, tostring(err)))
  end
end

local function raise(client, err) error(retry.reported(client, err)) end

---Returns the iterator of client:live.
function M.live(client, call, timeout)
  local tag
  return function()
    local deadline = client.host.now() + timeout
    repeat
      local response, err = M.poll(client, call, tag, deadline)
      if err then raise(client, err) end
      tag, err = response.tag, response.error and retry.error(response.error)
      if err and err.code == "command_failed" then raise(client, err) end
      if err then return json.null, err end
      if response.changed then return response.result end
    until client.host.now() >= deadline
  end
end

-- A cursor has an origin and a row's position. The origin is the cluster's id and its epoch, which
-- changes with each restore. A feed with deletions adds the index at which the reading has begun,
-- for as long as its rows are not newer than that.
local function cursor_of(origin, index, number, checked)
  return ("%s-%.0f-%.0f" .. (checked and "-%.0f" or "")):format(origin, index, number, checked)
end

local function is_after(row, at)
  if type(row) ~= "table" or not row._index or not row._number then return false end
  return row._index > at.index or row._index == at.index and row._number > at.number
end

---Returns the iterator of client:feed.
function M.feed(client, name, arguments, cursor, timeout)
  local origin, index, number, begun = cursor:match "(%x+%-%d+)%-(%d+)%-(%d+)%-?(%d*)"
  local at, rows, taken, tag = {}, {}, 0, nil -- `at` has the arguments of the next request
  for field, value in pairs(arguments) do
    at[field] = value
  end
  at.index, at.number = tonumber(index), tonumber(number)
  at.epoch = -1 -- `fetch` compares the epoch itself, together with the cluster's id.
  -- No row up to this index was waiting, so rows that have expired up to there were not missed. It
  -- is sent only when needed, because readers with equal arguments share one query.
  local checked = tonumber(begun)
  at.checked = checked

  local function reject_query()
    raise(
      client,
      retry.error {
        code = "bad_feed",
        message = name .. " is not a feed: declare it with fsm.feed",
      }
    )
  end

  local function fetch(deadline)
    local page, err = M.poll(client, retry.call("query", name, at), tag, deadline)
    err = err or page.error and retry.error(page.error)

    -- `checked` may show that no expired row was missed, so the request is repeated with it.
    if err and err.code == "cursor_expired" and at.checked ~= checked then
      tag, at.checked = nil, checked
      return
    end

    if err and (err.code ~= "too_large" or at.limit == 1) then raise(client, err) end
    if err then
      tag, at.limit = nil, math.ceil((at.limit or PAGE_ROWS) / 4)
      return
    end

    -- A restore can undo the rows before the cursor, which then must not be used.
    local epoch = page.epoch or 0
    local current = ("%s-%.0f"):format(page.cluster, epoch)
    if at.index > 0 and (current ~= origin or page.index < at.index) then
      raise(
        client,
        retry.error {
          code = "cursor_invalid",
          message = "the cluster's data was restored or replaced after this cursor: "
            .. "read the feed from its start",
          cursor = cursor_of(current, math.min(at.index, epoch), at.number),
        }
      )
    end

    tag, rows, taken = page.tag, not page.changed and {} or page.result, 0
    if type(rows) ~= "table" or rows == json.null or next(rows) and not rows[1] then
      reject_query()
    end

    checked = not rows[1] and page.index or nil
    if rows[1] or current ~= origin then at.checked = checked end
    origin = current
    if rows[1] then at.limit = at.limit and math.min(at.limit * 2, PAGE_ROWS) end
  end

  return function()
    local deadline = client.host.now() + timeout
    while taken == #rows do
      if tag and client.host.now() >= deadline then return nil end
      fetch(deadline)
    end
    local row = rows[taken + 1]
    if not is_after(row, at) then reject_query() end
    taken, tag, at.index, at.number = taken + 1, nil, row._index, row._number
    checked = row._checked and row._checked >= at.index and row._checked or nil
    at.checked, row._checked, row._epoch, row._index, row._number = checked, nil, nil, nil, nil
    return row, cursor_of(origin, at.index, at.number, checked)
  end
end

return M
