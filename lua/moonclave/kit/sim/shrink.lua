-- Shrinks a failing run: leaves out everything that is not needed for the same invariant to fail.
-- It tries fewer nodes, less time, fewer kinds of faults and a more reliable network and disk, then
-- removes single faults and requests (Zeller and Hildebrandt's ddmin). Attempts run in child
-- processes, several at a time, since each may be aborted.
--
-- The search continues from its `best` run, which may be longer than the original, because clients
-- get more done without faults. The result is the last run `found` that is not longer. Each of them
-- has been played with exactly its trim, so the time may run out at any point.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local membership = require "moonclave.kit.sim.membership"
local pool = require "moonclave.kit.sim.pool"
local trims = require "moonclave.kit.sim.trim"
local words = require "moonclave.kit.sim.words"

local M = {}

local function out_of_time(self) return channel.clock() >= self.deadline end

local function run_options(self, trim)
  local options = collections.merge({ seed = self.seed }, self.options)
  options.trim = trim
  return options
end

-- Returns what a shorter run must repeat: the invariant, and the line of a Lua error.
local function signature(violation)
  return violation and violation.invariant .. (violation.detail:match "%S+%.lua:%d+" or "")
end

-- Returns the violation of the result that is like the original failure, or nil.
local function like_original(self, result)
  if signature(result.violation) == self.signature then return result.violation end
  return signature(result.also) == self.signature and result.also or nil
end

-- Returns true if the run fails during the phase with faults. Requests after that phase cannot be
-- removed, so a later failure is less useful.
local function is_early(self, result)
  return result.safety_us and like_original(self, result).time_us <= result.safety_us
end

local function fails_alike(self, result)
  return like_original(self, result)
    and (not self.early or not result.safety_us or is_early(self, result))
end

-- Tries several trims, and makes the first that still fails the best run. Returns false if none
-- fails, or the time is up.
local function try(self, candidates)
  if #candidates == 0 or out_of_time(self) then return false end
  local list = {}
  for i, trim in ipairs(candidates) do
    list[i] = run_options(self, trim)
  end
  local function wanted(result) return fails_alike(self, result) end
  local index, result, tried = pool.first(self.app, list, self.jobs, wanted, self.deadline)
  self.runs = self.runs + tried
  if not index then return false end
  self.best = { trim = candidates[index], result = result }
  -- A failure may become early when faults are left out. From then on it must stay early.
  self.early = self.early or is_early(self, result)

  self.whole = self.whole or result
  local faults, requests = words.length(result)
  local faults_max, requests_max = words.length(self.whole)
  if faults <= faults_max and requests <= requests_max then self.found = self.best end
  return true
end

-- Returns a copy of the best run's trim with one field replaced. Trims share their lists and sets,
-- so those must not be changed.
local function with(self, field, value)
  local trim = collections.merge({}, self.best.trim)
  trim[field] = value
  return trim
end

-- Tries those numbers of nodes or clients in `counts` that are below the present number.
local function fewer(self, field, counts, present)
  local candidates = {}
  for _, count in ipairs(counts) do
    if count < present then candidates[#candidates + 1] = with(self, field, count) end
  end
  try(self, candidates)
end

local function shorter(self)
  for _ = 1, 12 do
    local result = self.best.result
    local length = self.best.trim.us or result.safety_us
    if not length then return end

    local candidates, last = {}, nil
    local at = like_original(self, result).time_us
    local wanted = { length // 8, length // 4, length // 2, length * 3 // 4 }
    if at > 0 and at < length then wanted = { at + 1000, at // 4, at // 2, at * 3 // 4 } end

    for _, us in ipairs(wanted) do
      if
        us < length
        and us > 0
        and us ~= last
        and not (us > length * 19 // 20 and self.best.trim.us)
      then
        candidates[#candidates + 1] = with(self, "us", us)
        last = us
      end
    end

    if not try(self, candidates) then return end
  end
end

local function all_of(self, field, list)
  return try(self, { with(self, field, collections.set(list)) })
end

-- Tries to remove all disturbances except the deploy of the next version, which is the likely
-- cause.
local function disable_all_but_the_deploy(self)
  local rest = {}
  for _, name in ipairs(trims.disturbance_names) do
    if name ~= "deploys" then rest[#rest + 1] = name end
  end
  return self.app.next_bundle ~= nil and all_of(self, "disabled", rest)
end

-- Tries to leave out the names of a list, one after the other.
local function each_of(self, field, list)
  for _, name in ipairs(list) do
    local left_out = self.best.trim[field]
    if not (left_out and left_out[name]) then
      try(self, { with(self, field, collections.merge({ [name] = true }, left_out)) })
    end
  end
end

-- Returns the numbers of the best run's faults, or of its requests during the phase with faults.
local function numbers_of(self, field)
  local list = {}
  local result = self.best.result
  for _, one in ipairs(result[field == "faults" and "strikes" or "asks"] or {}) do
    local under_faults = field == "faults"
      or not one.invoked_us
      or not result.safety_us
      or one.invoked_us < result.safety_us
    if under_faults then list[#list + 1] = one.number end
  end
  table.sort(list)
  return list
end

local function without(list, from, to)
  local rest = {}
  for i, number in ipairs(list) do
    if i < from or i > to then rest[#rest + 1] = number end
  end
  return rest
end

local function minimize(self, field)
  local list = numbers_of(self, field)
  if #list == 0 and not self.best.trim[field] then return end
  if try(self, { with(self, field, {}) }) then return end

  local parts = 2
  while #list > 0 and not out_of_time(self) do
    local size = math.max(1, #list // parts)
    local candidates = {}
    for from = 1, #list, size do
      local rest = without(list, from, from + size - 1)
      candidates[#candidates + 1] = with(self, field, rest)
    end

    if try(self, candidates) then
      list = numbers_of(self, field) -- only those that actually occurred in the new best run
      parts = math.max(2, parts - 1)
    elseif size == 1 then
      return
    else
      parts = math.min(#list, parts * 2)
    end
  end
end

-- Returns false if the failure is not in the test of the membership policy. Otherwise leaves out
-- one of its few events at a time, for as long as the run still fails.
local function fewer_events(self)
  local all = {}
  for number = 1, membership.EVENTS do
    all[number] = number
  end
  -- The result of an aborted process does not say which of the seed's two runs has failed.
  local is_policy = self.best.result.happened
    or self.app.has_policy and try(self, { with(self, "events", all) })
  if not is_policy then return false end
  try(
    self,
    { with(self, "events", {}), with(self, "events", self.best.result.happened or all) }
  )
  repeat
    local list, candidates = self.best.result.happened or self.best.trim.events, {}
    for i = 1, #list do
      candidates[i] = with(self, "events", without(list, i, i))
    end
  until not try(self, candidates)
  return true
end

local function measure(self)
  local result = self.best.result
  return #(result.strikes or {}) * 1000
    + #numbers_of(self, "asks")
    + (self.best.trim.us or 0) // 1000
end

-- Shrinks the run with clients and faults.
local function fewer_faults_and_requests(self)
  local function fewer_clients()
    fewer(self, "clients", { 1, 2, 4, 8 }, words.client_count(self.best.result.asks or {}))
  end

  -- These two steps come first, because they make all later attempts faster.
  fewer_clients()
  shorter(self)
  local no_faults = all_of(self, "kinds", trims.fault_names)
  shorter(self)
  local is_undisturbed = all_of(self, "disabled", trims.disturbance_names)
    or disable_all_but_the_deploy(self)
  fewer(self, "nodes", { 1, 3, 5 }, self.best.result.nodes or 0)
  fewer_clients()
  shorter(self)
  if not no_faults then each_of(self, "kinds", trims.fault_names) end

  local before
  repeat
    before = measure(self)
    minimize(self, "faults")
    shorter(self)
    minimize(self, "asks")
    shorter(self)
  until measure(self) >= before or out_of_time(self)

  if not is_undisturbed then each_of(self, "disabled", trims.disturbance_names) end
  local trim = with(self, "faults", numbers_of(self, "faults"))
  -- The faults are listed by number, so their kinds need not be named.
  trim.kinds = nil
  try(self, { trim })
end

---Shrinks a failing run. If shrinking fails, returns the original run. In the returned table,
---`whole` is the result before shrinking, and `is_cut` says that the time ran out.
---@param app moonclave.sim.app
---@param failing { seed: integer, result: moonclave.sim.result }
---@param options { seconds: number, jobs: integer, run: moonclave.sim.seed_options }
---@return { trim: moonclave.sim.trim, result: table, runs: integer, seconds: number, whole: table }
function M.shrink(app, failing, options)
  local began = channel.clock()
  local self = {
    app = app,
    seed = failing.seed,
    options = options.run,
    jobs = options.jobs,
    runs = 0,
    signature = signature(failing.result.violation),
    deadline = began + options.seconds,
    best = { trim = collections.merge({}, options.run.trim), result = failing.result },
  }
  self.found, self.early = self.best, is_early(self, failing.result)

  -- First repeat the run unchanged. This yields the faults and requests of an aborted process, and
  -- detects failures that are not reproducible because sim.lua uses another source of randomness.
  local fails_again = try(self, { self.best.trim })
  if fails_again and not fewer_events(self) then fewer_faults_and_requests(self) end

  return {
    trim = self.found.trim,
    result = self.found.result,
    whole = self.whole or failing.result,
    runs = self.runs,
    seconds = channel.clock() - began,
    is_cut = out_of_time(self),
    not_again = not fails_again and not out_of_time(self),
  }
end

return M
