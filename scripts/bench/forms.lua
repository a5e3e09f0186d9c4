-- Compares the time that http.parse_multipart takes for forms of 1 MiB with unusual part headers.
-- Run it in the repository's root: lua5.4 scripts/bench/forms.lua
local forms = dofile "lua/moonclave/worker/forms.lua"

local NAMED = 'Content-Disposition: form-data; name="a"'

local function numbered(format, count)
  local pieces = {}
  for i = 1, count do
    pieces[i] = format:format(i)
  end
  return table.concat(pieces)
end

local FORMS = {
  { "1,000 ordinary fields", NAMED, ("x"):rep(990) },
  { "600 parameters", NAMED .. numbered(";p%d=", 600) },
  { "8 parameters", NAMED .. numbered(";p%d=", 7), ("x"):rep(960) },
  { "escaped quotes", NAMED .. '; filename="' .. ('\\"x'):rep(1300) .. '"' },
  { "percent escapes", NAMED .. "; filename*=utf-8''" .. ("%41"):rep(1300) },
  { "a long header name", NAMED .. "\r\n" .. ("x"):rep(3900) .. ":" },
  { "trailing spaces", NAMED .. "\r\nx:y" .. (" "):rep(3900) },
  { "16 headers", NAMED .. numbered("\r\nh%d:y", 15), ("x"):rep(890) },
}

local ordinary_s
for _, form in ipairs(FORMS) do
  local part = ("--B\r\n%s\r\n\r\n%s\r\n"):format(form[2], form[3] or "")
  local request = {
    headers = { ["content-type"] = "multipart/form-data; boundary=B" },
    body = part:rep(math.min((1 << 20) // #part, 1000)) .. "--B--",
  }
  local best_s, parts = math.huge, nil
  for _ = 1, 3 do
    local began_s = os.clock()
    parts = forms.parse_multipart(request)
    best_s = math.min(best_s, os.clock() - began_s)
  end
  ordinary_s = ordinary_s or best_s
  local line = "%-22s %6.1f ms %5.1f times  %s"
  print(
    line:format(form[1], best_s * 1000, best_s / ordinary_s, parts and "parsed" or "rejected")
  )
end
