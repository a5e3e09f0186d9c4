-- Finds workflows for flows.list: in the order of their ids, or by name, age and failure.
--
--   state.by_age[status][key(name, started, id)]   true for each workflow; expires with its record
--   state.failing[status][key(name, started, id)]  the same for running and compensating workflows
--                                                  with `failing_calls`
--
-- A page merges one ordered range for each status, or for each status and name. Its cost therefore
-- depends on its size and on the number of names, but not on the number of workflows.
local M = {}

local function entry_of(run) return key(run.name, run.started, run.id) end

local function set_entries(state, run, value)
  local entry, failing = entry_of(run), run.failing_calls and state.failing[run.status]
  state.by_age[run.status][entry] = value
  if failing then failing[entry] = value end
end

---Adds a workflow to the index of its status.
function M.add(state, run) set_entries(state, run, true) end

---Removes a workflow from the index of its status.
function M.remove(state, run) set_entries(state, run, nil) end

---Adds 1 or -1 to the number of a workflow's open calls that have had a failed attempt.
function M.count_failing(state, run, change)
  local total = (run.failing_calls or 0) + change
  M.remove(state, run)
  run.failing_calls = total > 0 and total or nil
  M.add(state, run)
end

-- Returns the index of the failing workflows of a status, or nil. A suspended workflow always
-- counts as failing.
local function failing_index(state, status)
  return status == "suspended" and state.by_age.suspended or state.failing[status]
end

---Returns the number of failing workflows.
function M.failing(state)
  return count(state.by_age.suspended)
    + count(state.failing.running)
    + count(state.failing.compensating)
end

---Makes a workflow's entry expire at `time`, in milliseconds since 1970.
function M.expire(state, run, time) expire(state.by_age[run.status], entry_of(run), time) end

-- ---- sources ----

-- A source is a function that returns the position and the id of its next workflow, or nil at its
-- end. Positions are strings that sort in the order of the list.

local function source_by_id(runs, query)
  local step = range(runs, { prefix = query.prefix, after = query.after })
  return function()
    local id = step()
    return id, id
  end
end

-- `window` has the earliest and the latest start time (`from`, `to`), the position at which the
-- previous page has ended (`after`), and `reverse`.
local function source_by_age(index, name, window)
  local prefix = key(name)
  local step = range(index, {
    from = key(name, window.from),
    to = key(name, window.to + 1),
    after = window.after and prefix .. window.after,
    reverse = window.reverse,
  })
  return function()
    local entry = step()
    if not entry then return nil end
    local _, started, id = unkey(entry)
    return key(started, id), id
  end
end

-- Returns the names of the workflows in an index, with one search for each name, and at most
-- `limit` of them if that is given.
local function names_in(index, limit)
  local names, entry = {}, next(index)
  while entry and #names ~= limit do
    names[#names + 1] = unkey(entry)
    entry = range(index, { from = key(names[#names], math.maxinteger) })()
  end
  return names
end

---Groups the workflows of a status by name. Returns a list of { name, count, ids } for the first
---`names_max` names, with the ids of the `ids_max` oldest workflows of each.
function M.by_name(state, status, names_max, ids_max)
  local index, groups = state.by_age[status], {}
  for i, name in ipairs(names_in(index, names_max)) do
    groups[i] = { name = name, count = count(index, { prefix = key(name) }), ids = {} }
    for entry in range(index, { prefix = key(name), limit = ids_max }) do
      table.insert(groups[i].ids, (select(3, unkey(entry))))
    end
  end
  return groups
end

local function window_of(world, query)
  local started, id = (query.after or ""):match "^(%d+) (.+)$"
  if query.after and not started then
    error {
      code = "bad_request",
      message = "`after` must be the `after` of the previous page, with the same other arguments",
    }
  end
  return {
    from = query.max_age_ms and world.ctx.time - query.max_age_ms or 0,
    to = query.min_age_ms and world.ctx.time - query.min_age_ms or math.maxinteger - 1,
    after = started and key(tonumber(started), id),
    reverse = query.order == "newest",
  }
end

-- ---- pages ----

local function is_by_age(query)
  return query.order or query.name or query.failing or query.min_age_ms or query.max_age_ms
end

-- Returns an iterator over the ids from all sources, in the order of their positions.
local function merge(sources, reverse)
  local heads = {}
  for _, source in ipairs(sources) do
    local position, id = source()
    heads[#heads + 1] = position and { source = source, position = position, id = id }
  end
  return function()
    local first = 1
    for i = 2, #heads do
      if (heads[i].position < heads[first].position) ~= reverse then first = i end
    end
    local head = heads[first]
    if not head then return nil end
    local id = head.id
    head.position, head.id = head.source()
    if not head.position then table.remove(heads, first) end
    return id
  end
end

-- Returns an iterator over the ids of a workflow's children. It checks the status of each child, so
-- its cost depends on their number.
local function children_of(state, query)
  local after = query.after and key(query.parent, query.after)
  local step = range(state.children, { prefix = key(query.parent), after = after })
  return function()
    for entry in step do
      local _, id = unkey(entry)
      if not query.status or state.runs[query.status][id] then return id end
    end
  end
end

---Returns an iterator over the ids of the workflows that have one of `statuses`, and match the
---other arguments of flows.list in `query`. Rejects arguments that contradict each other.
function M.ids(world, statuses, query)
  local state, sources = world.state, {}
  local window = is_by_age(query) and window_of(world, query)
  if window and (query.prefix or "") ~= "" then
    error {
      code = "bad_request",
      message = "`prefix` searches in the order of the ids, so it can only be "
        .. "combined with `status`",
    }
  end
  if query.parent and (window or query.prefix) then
    error { code = "bad_request", message = "`parent` can only be combined with `status`" }
  end

  if query.parent then return children_of(state, query) end
  for _, status in ipairs(statuses) do
    local index = state.by_age[status]
    if query.failing then index = failing_index(state, status) end
    if window and index then
      for _, name in ipairs(query.name and { query.name } or names_in(index)) do
        sources[#sources + 1] = source_by_age(index, name, window)
      end
    elseif not window then
      sources[#sources + 1] = source_by_id(state.runs[status], query)
    end
  end

  return merge(sources, query.order == "newest")
end

---Returns the `after` of the page that follows the workflow `run`.
function M.after(query, run)
  return is_by_age(query) and ("%d %s"):format(run.started, run.id) or run.id
end

return M
