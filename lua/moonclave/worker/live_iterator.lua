-- The iterator of a live query, for clients, handlers and the test kit.
local WAIT_S = 5 -- the length of one long poll; a silent node is noticed after this time
local ATTEMPTS = 3 -- the loop fails after this many polls in a row without a reply

-- `poll(tag, seconds)` sends one request, and returns its reply, or nil and an error. `typed`
-- converts a rejection by the query to an error object, or raises it. The loop ends after `timeout`
-- seconds without a new result, if that is set, and when a reply has `interrupted`.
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
      local reply, err = poll(tag, math.min(left, wait))
      if reply then
        if reply.interrupted then return nil end
        tag, left, failures = reply.tag, left - wait, 0
        if reply.error then
          err = typed(reply.error)
          if err.code == "command_failed" then error(err) end
          return null, err
        end
        if reply.changed then return reply.result == nil and null or reply.result end
      else
        failures = failures + 1
        if failures == attempts or (err.code ~= "unavailable" and err.code ~= "timeout") then
          error(err)
        end
      end
    end
  end
end
