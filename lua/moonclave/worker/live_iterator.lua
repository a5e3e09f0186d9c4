-- The iterator of a live query, for clients, handlers and the test kit.
local WAIT_S = 5 -- the length of one long poll; a silent node is noticed after this time
local ATTEMPTS = 3 -- the loop fails after this many polls in a row without a response

-- `poll(tag, seconds)` sends one request, and returns its response, or nil and an error. `typed`
-- converts a rejection by the query to an error object, or raises it. The loop ends after `timeout`
-- seconds without a new result, if that is set, and when a response has `interrupted`.
-- If the polls have a `leader_timeout` in seconds, they wait no longer, and are not repeated.
return function(poll, null, typed, timeout, leader_timeout)
  local wait, attempts = WAIT_S, ATTEMPTS
  if leader_timeout then
    wait, attempts = math.min(WAIT_S, leader_timeout), 1
  end

  local tag
  return function()
    local left, failures = timeout or math.huge, 0
    while left > 0 do
      local answer, err = poll(tag, math.min(left, wait))
      if answer then
        if answer.interrupted then return nil end
        tag, left, failures = answer.tag, left - wait, 0
        if answer.error then
          err = typed(answer.error)
          if err.code == "command_failed" then error(err) end
          return null, err
        end
        if answer.changed then return answer.result == nil and null or answer.result end
      else
        failures = failures + 1
        if failures == attempts or (err.code ~= "unavailable" and err.code ~= "timeout") then
          error(err)
        end
      end
    end
  end
end
