-- Many rules read the same files, and a deploy reads most of them for both versions of the app. So
-- the results of reading are kept, up to a limit, because `moonclave dev` reads every new version.
local TEXT_BYTES_MAX = 1 << 20

---Returns a function that calls `compute` only once for each text. Callers share the result.
---@generic T
---@param compute fun(text: string, ...): T
---@return fun(text: string, ...): T
return function(compute)
  local results, bytes = {}, 0
  return function(text, ...)
    if results[text] == nil then
      if bytes > TEXT_BYTES_MAX then
        results, bytes = {}, 0
      end
      results[text], bytes = compute(text, ...), bytes + #text
    end
    return results[text]
  end
end
