-- Handlers that are awkward, but work on 1.0.0. No later release may change their responses
-- (spec/system/replicated/upgrades/handlers_spec.lua), so add handlers instead of mending these.
local cluster = require "moonclave.cluster"
local http = require "moonclave.http"
local json = require "moonclave.json"

local api = { routes = {}, access = { ["*"] = "public", ["GET /*"] = "public" } }
api.access["POST /*"] = "public"

local function nested(levels) return levels == 0 and "leaf" or { inner = nested(levels - 1) } end

-- Returns all results of a call as text. Messages of errors may change, so they are left out.
local function outcome(...)
  local results = table.pack(pcall(...))
  if not results[1] then return "fails" end
  for i = 2, results.n do
    results[i] = type(results[i]) == "table" and json.encode(results[i])
      or ("%q"):format(results[i])
  end
  return table.concat(results, " ", 2, results.n)
end

-- ---- users ----

-- The app is its own identity provider. The cookie `provider` has the URL of a node.
function api.authenticate(request)
  local cookies = request.cookies
  if cookies.deep then return { id = "deep", profile = nested(23) } end
  if not cookies.provider then return nil end
  return assert(assert(http.request { url = cookies.provider .. "/identity" }):json())
end

api.routes["GET /identity"] = function() return 200, { id = "ann" } end
api.routes["GET /me"] = function(request) return 200, request.user end
api.routes["POST /me"] = function() return 200, cluster.command("echo", { returns_user = true }) end

-- ---- requests ----

api.routes["GET /cookies"] = function(request) return 200, request.cookies end

api.routes["POST /body"] = function(request)
  local headers = request.headers
  local seen = { size = #request.body, data = request:json() }
  seen.encoding, seen.length = headers["content-encoding"], headers["content-length"]
  return 200, seen
end

-- ---- responses ----

api.routes["GET /bytes"] = function() return 200, "\0\1\2" end
api.routes["GET /nothing"] = function() return 200 end
api.routes["GET /numbers"] = function()
  return 200, { 0 / 0, 1 / 0, -0.0, 2 ^ 53, 1 << 62, "\xff" }
end
api.routes["GET /raises"] = function()
  error { code = "teapot", status = 418, more = nested(20) }
end

api.routes["GET /rejected"] = function()
  cluster.command("reject", { message = "your comment is nested too deep" })
end

api.routes["GET /pieces"] = function()
  return 200,
    moonclave.raw_stream(function(write)
      write "first"
      write ""
      write(("x"):rep(300000))
    end)
end

api.routes["GET /events"] = function()
  return 200,
    function(send)
      send()
      send "two\nlines"
      send(cluster.query("echo", { 1 }))
    end
end

-- ---- values ----

api.routes["POST /depth"] = function(request)
  local value, cycle = nested(24), {}
  cycle.inner = cycle
  local key = request.query.key
  return 200,
    {
      json = outcome(json.decode, json.encode(value)),
      query = outcome(cluster.query, "echo", value),
      command = outcome(cluster.command, "echo", value),
      keyed = outcome(cluster.command, "echo", value, { key = key }),
      live = outcome(cluster.live("echo", nested(22))),
      too_deep = outcome(cluster.command, "echo", nested(130)),
      cycle = outcome(json.encode, cycle),
    }
end

api.routes["POST /selects"] = function()
  cluster.command "fill"
  local results = {}
  for i, select in ipairs {
    "SELECT rowid, oid AS o, _rowid_ AS r, text FROM numbered",
    "SELECT rowid FROM named",
    "SELECT rowid, value FROM json_each('[5]')",
    "SELECT rowid, name FROM named_search('word')",
    "SELECT count(*) AS count FROM named",
    "SELECT text FROM named UNION ALL SELECT json_array(text) FROM numbered",
  } do
    results[i] = outcome(cluster.sql, select)
  end
  return 200, results
end

api.routes["GET /patterns"] = function()
  local calls = {
    { "find", "a\0b", "%z" },
    { "find", "abc", "", 10 },
    { "find", "abc", "b", math.mininteger },
    { "find", "a)b", ")" },
    { "find", "a]b", "[]]" },
    { "match", 12.5, 2 },
    { "match", "x", "y[" }, -- The malformed part is never reached.
    { "match", "a^b", "a^b" },
    { "match", "a-z", "[a%-z]+" },
    { "match", "THE (quick) fox", "%f[%a]%a+ (%b())()" },
    { "match", "abab", "(a)(b)%1%2" },
    { "match", "b", ("a*"):rep(167) .. "b" },
    { "match", "b", ("a*"):rep(300) .. "b" },
    { "match", "b", ("("):rep(32) .. ("a-"):rep(135) .. (")"):rep(32) .. "b" },
    { "gsub", 100, 0, 7 },
    { "gsub", "abc", "", "-" },
    { "gsub", "abc", "x", "%" }, -- The malformed replacement is never used.
    { "gsub", "abc", "()", "%1", "2" },
    { "gsub", "abc", "%w", "%1", -1 },
    { "gsub", "abc", ".", { a = false, b = -(0 / 0) } },
    { "gsub", "abc", ".", setmetatable({}, { __index = function(_, c) return c:upper() end }) },
  }
  local results = {}
  for i, call in ipairs(calls) do
    results[i] = outcome(string[call[1]], table.unpack(call, 2))
  end

  local next_word = ("^a ^b"):gmatch("^%a", 2)
  results[#results + 1] = outcome(next_word) .. outcome(next_word) .. outcome(next_word)
  return 200, results
end

return api
