-- The size of every search. The environment variable MOONCLAVE_DEPTH chooses it:
--
--   quick     the default
--   medium    as `scripts/test --all` does
--   deep      as before a release; `scripts/test --all` then also runs the specs tagged #deep
--   10        ten times as deep as that
--   seed=17   only this seed, in the searches that use depth.each_seed
--
-- `depth(quick, deep)` returns one of the counts, or the multiple of `deep`. Only the searches that
-- use depth.until_met have a medium count, and the others keep their quick count at that depth:
--
--   for seed = 1, depth(10, 200) do ... end
local setting = os.getenv "MOONCLAVE_DEPTH" or "quick"
local is_medium = setting == "medium"
local factor = (is_medium or setting == "deep") and 1 or tonumber(setting:match "^[1-9]%d*$")
local only_seed = tonumber(setting:match "^seed=(%d+)$")
if not (setting == "quick" or factor or only_seed) then
  local choices = "quick, medium, deep, a factor such as 10, or a seed such as seed=17"
  error(("MOONCLAVE_DEPTH is '%s', but must be %s"):format(setting, choices), 0)
end

local depth = {}

-- True at the deep depth and beyond. Only such a search is sure to meet the rare situations.
depth.is_deep = factor ~= nil and not is_medium

-- True if one seed is replayed. Assertions about the sum of all seeds do not hold then.
depth.is_replay = only_seed ~= nil

-- Calls play(seed) for the seeds from 1 to `count`. A seed that fails does not stop the others. The
-- error at the end says how to replay each such seed, and has the traceback of the first.
function depth.each_seed(count, play)
  local problems = {}
  for seed = only_seed or 1, only_seed or count do
    local ok, problem = xpcall(
      play,
      function(e) return problems[1] and tostring(e) or debug.traceback(tostring(e), 2) end,
      seed
    )
    if not ok then
      table.insert(problems, ("replay with MOONCLAVE_DEPTH=seed=%d: %s"):format(seed, problem))
    end
  end
  if problems[1] then error(table.concat(problems, "\n"), 0) end
end

-- Calls play(first, last) for as many seeds as `counts`, which is { quick, medium, deep }, gives.
-- Except at the quick depth, it then calls `assert_met`, which raises an error unless the seeds
-- have met the rare situations. A medium search goes on until they have, and fails only after all
-- seeds of the deep search.
function depth.until_met(counts, play, assert_met)
  local last, limit = is_medium and counts[2] or depth(counts[1], counts[3]), counts[3]
  play(1, last)
  if not factor then return end
  while last < limit and not pcall(assert_met) do
    local first = last + 1
    last = math.min(first + counts[2] // 4, limit)
    play(first, last)
  end
  assert_met()
end

return setmetatable(depth, {
  __call = function(_, quick, deep) return depth.is_deep and factor * deep or quick end,
})
