-- Describes the credentials that are about to expire, for health and the metrics: the node's TLS
-- certificate, and the tokens that src/node/server/expiry.h has listed in the node's status.
local M = {}

local MINUTE_MS, HOUR_MS, DAY_MS = 60000, 3600000, 86400000

local function duration(ms)
  if ms >= 2 * DAY_MS then return ms // DAY_MS .. " days" end
  if ms >= 2 * HOUR_MS then return ms // HOUR_MS .. " hours" end
  return ms >= 2 * MINUTE_MS and ms // MINUTE_MS .. " minutes" or ms // 1000 .. " s"
end

local function describe(remaining_ms)
  if remaining_ms >= 0 then return "expires in " .. duration(remaining_ms) end
  return ("expired %s ago"):format(duration(-remaining_ms))
end

---Returns the milliseconds until the certificate expires, which are negative if it has expired, or
---nil if the node has no certificate.
function M.certificate_remaining_ms(status)
  return status.certificate_expires_ms and status.certificate_expires_ms - status.wall_ms
end

---Returns the text of the certificate's problem, or nil if there is none.
function M.certificate_problem(status)
  local remaining_ms = M.certificate_remaining_ms(status)
  if not remaining_ms or remaining_ms > status.certificate_notice_ms then return nil end
  return ("has a TLS certificate that %s: replace the files of --tls-cert and --tls-key"):format(
    describe(remaining_ms)
  )
end

---Returns a list of { token = name, remaining_ms, unused_ms }, the most urgent first.
function M.tokens(status)
  local list = {}
  for i, token in ipairs(status.expiring_tokens) do
    list[i] = {
      token = token.name,
      remaining_ms = token.expires_ms - status.wall_ms,
      unused_ms = status.wall_ms - token.used_ms,
    }
  end
  table.sort(list, function(a, b) return a.remaining_ms < b.remaining_ms end)
  return list
end

---Returns the text of the problem with the tokens, or nil if there is none.
function M.token_problem(status)
  local tokens, others = M.tokens(status), {}
  local first = tokens[1]
  if not first then return nil end
  for i = 2, #tokens do
    others[i - 1] = tokens[i].token
  end
  return ("has a client whose token %s %s%s: give it a new one from `moonclave token`%s"):format(
    first.token,
    describe(first.remaining_ms),
    first.unused_ms >= MINUTE_MS and (" (last used %s ago)"):format(duration(first.unused_ms))
      or "",
    others[1] and ". Also renew " .. table.concat(others, ", ") or ""
  )
end

return M
