-- The idempotency keys of jobs. A job's key is made from its id, and so is never used again. But a
-- restored timer pushes its jobs again with new ids, and other services must recognise those. So
-- their keys are derived from the timer's run, and from the arguments of the push.
--
-- A run is a timer's id and ctx.due, or the name of a schedule and ctx.due. Different runs never
-- share a key, even if they push equal jobs at the same time, because a service would ignore one.
--
--   job.first_key    the derived key. It becomes the job's `key` in its first attempt
--   job.twins        in the first of several equal jobs of one run: their number
--   state.keys[id]   the derived key of a job that is open or dead
--   state.ids[key]   the id of that job
--
-- A job is stored under the key of its id until `work` hands it out under its derived key. The
-- module of 1.2.0 can therefore finish it after a rollback, but leaves it in both indexes.
local sha256 = require "moonclave.sha256"

local M = {}

---@param text string
---@return string
local function hash(text) return sha256.hex(text):sub(1, 32) end

---Returns the key that is made from an id.
---@param state table
---@param id integer
---@return string
function M.plain(state, id) return state.salt and state.salt .. "-" .. id or tostring(id) end

---Returns the key under which state.calls has a job, if it is open.
---@param state table
---@param id integer
---@return string
function M.place_of(state, id)
  local keys = state.keys
  local derived = keys and keys[id]
  return derived and state.calls[derived] and derived or M.plain(state, id)
end

---Returns the id of the job that has a key, or nil. The job need not exist.
---@param state table
---@param call_key string
---@return integer?
function M.id_of(state, call_key)
  local id = state.ids and state.ids[call_key]
  if id then return id end
  id = math.tointeger(tonumber(call_key:match "%d*$"))
  return id and M.plain(state, id) == call_key and id or nil
end

---Returns the key that workers get for an open job.
---@param state table
---@param job table
---@return string
function M.key_of(state, job)
  return job.key or job.attempt == 0 and job.first_key or M.plain(state, job.id)
end

---Gives a derived key to a new job that the running timer pushes.
---@param state table
---@param job table
---@param run string Identifies the timer's run.
---@param work string Tells the job from others of that run, unless they are equal.
function M.derive(state, job, run, work)
  if not state.keys then
    state.keys, state.ids = {}, {}
  end
  local ids, base = state.ids, hash(run .. work)
  local derived, first_id = base, ids[base]
  if first_id then
    local first = state.calls[M.place_of(state, first_id)] or {}
    repeat
      first.twins = (first.twins or 1) + 1
      derived = hash(key(base, first.twins))
    until not ids[derived]
  end
  job.first_key, state.keys[job.id], ids[derived] = derived, derived, job.id
end

---Removes a job that is done from the indexes.
---@param state table
---@param id integer
function M.forget(state, id)
  local keys = state.keys
  local derived = keys and keys[id]
  if not derived then return end
  keys[id], state.ids[derived] = nil, nil
end

---Removes the jobs from the indexes that an older module has finished.
---@param state table
function M.tidy(state)
  for id in pairs(state.keys or {}) do
    if not (state.dead[id] or state.calls[M.place_of(state, id)]) then M.forget(state, id) end
  end
end

return M
