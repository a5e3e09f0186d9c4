-- Normalizes the message and traceback of a caught error so that they can be stored in the state,
-- which must be identical on nodes with different releases of Lua 5.4. The sandbox already keeps
-- addresses out of these texts. The remaining difference is how Lua names the functions that it
-- calls implicitly, such as metamethods and iterators.
local M = {}

---Returns a message without the notes that Lua has added since 5.4.3.
function M.message(text)
  return (text:gsub(" %(metamethod '%l+'%)", ""):gsub(" %(for iterator 'for iterator'%)", ""))
end

---Returns the positions in a traceback, one "FILE:LINE" per line, or nil if there are none. If
---`is_own` is true, positions in Moonclave's modules are omitted.
function M.positions(traceback, is_own)
  local positions = {}
  for frame in (traceback or ""):gmatch "[^\n]+" do
    if not (is_own and frame:find "/moonclave/") then
      positions[#positions + 1] = frame:match "^.-:%d+%f[:\0]"
    end
  end
  return positions[1] and table.concat(positions, "\n")
end

---Returns the message for a function, `name`, that has returned nil or false and a second value
---instead of raising a rejection.
function M.wrong_results(name, result, err)
  local advice = 'to reject, write error { code = "...", message = "..." }'
  return ("%s returned %s and a %s: %s"):format(name, result, type(err), advice)
end

---The text that replaces that of a failure if `are_hidden` is true.
M.HIDDEN = "the app has failed: an operator can see why"

---Returns true if the caller must not see the texts and tracebacks of errors in the app's Lua.
function M.are_hidden(ctx)
  local role = ctx.caller.role
  return role == "user" or role == "anonymous"
end

return M
