-- Assertions about the outcome of a call. Each takes the call's results, and returns the ones that
-- it has not checked.
--
--   local text = expect.failure("corrupt", formats.entry_decode(bytes))
--   local text = expect.exit(2, cluster.moonclave "nonsense")
local M = {}

-- Asserts that the call has returned nil and the error code `wanted`.
function M.failure(wanted, result, code, ...)
  if result ~= nil then
    error(("expected the error %s, got the result %s"):format(wanted, result), 2)
  end
  if code ~= wanted then
    error(("expected the error %s, got %s: %s"):format(wanted, code, (...)), 2)
  end
  return ...
end

-- Asserts that the program has exited with the code `wanted`.
function M.exit(wanted, code, ...)
  if code ~= wanted then
    error(("expected exit code %d, got %s:\n%s"):format(wanted, code, (...)), 2)
  end
  return ...
end

return M
