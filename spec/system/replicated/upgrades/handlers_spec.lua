-- Upgrading a node must not break a deployed handler (src/guide/stability.md). The real
-- 1.0.0 deploys awkward handlers, and this program takes over its data folder.
local cluster = require "support.cluster"
local proxied_cluster = require "support.faults.proxied_cluster"
local shell = require "support.shell"

local APP = "spec/support/compatibility/upgrades/handlers"
local VARYING_HEADERS = { "date", "x-request-id", "moonclave-index" }

local function gzip(text) return shell.output("printf %s " .. shell.quote(text) .. " | gzip -n") end

-- Returns a list of { status, method, path, headers, body }.
local function requests_for(url)
  local compressed = { ["content-encoding"] = "gzip" }
  return {
    -- This comes first, while the node does not know which headers api.authenticate reads.
    { 200, "GET", "/me", { cookie = "provider=" .. url } },
    { 200, "POST", "/me", { cookie = "deep=1" } },
    { 200, "GET", "/cookies", { cookie = ' a = 1 ;a=2;;=3; bare; b c="%41 ";d==;e=";\tf=%' } },
    { 200, "GET", "/cookies", { cookie = "large=" .. ("x"):rep(12000) } },
    { 200, "POST", "/body", {}, '\xef\xbb\xbf{"$bytes":"AQ==","a":null,"b":1e2}' },
    { 200, "POST", "/body", {}, '"\\ud800"' },
    { 200, "POST", "/body", compressed, gzip "[1," .. gzip "2]" },
    { 200, "POST", "/body", compressed, gzip "" },
    { 200, "POST", "/body", compressed, "" },
    { 200, "GET", "/bytes" },
    { 200, "HEAD", "/bytes" },
    { 200, "GET", "/nothing" },
    { 200, "GET", "/numbers" },
    { 200, "HEAD", "/numbers" },
    { 418, "GET", "/raises" },
    { 409, "GET", "/rejected" },
    { 200, "GET", "/pieces" },
    { 200, "GET", "/events" },
    { 200, "POST", "/depth?key=k" },
    { 200, "POST", "/selects" },
    { 200, "GET", "/patterns" },
    { 200, "GET", "/notes.unknown" },
    { 200, "HEAD", "/notes%2eunknown" },
  }
end

local function responses_of(c)
  local responses = {}
  for i, request in ipairs(requests_for("http://127.0.0.1:" .. c.nodes.n1.http_port)) do
    local status, method, path, headers, body = table.unpack(request)
    local response =
      assert(c:http("n1", method, path, body, { headers = headers, chunked = true }))
    assert.equal(status, response.status, ("%s %s: %s"):format(method, path, response.body))
    for _, name in ipairs(VARYING_HEADERS) do
      response.headers[name] = response.headers[name] and "present"
    end
    responses[i] = { request = method .. " " .. path, response = response }
  end
  return responses
end

describe("handlers that 1.0.0 has deployed", function()
  proxied_cluster.it_with_old_nodes(
    "respond alike after an upgrade, and after finalize",
    function()
      local program = proxied_cluster.old_program()
      local c <close> = cluster.started {
        nodes = 1,
        app = APP,
        flags = { "--api-stall-ms=60000" },
        wrap = function(_, _, _, words)
          return "env", { "no_proxy=*", program, table.unpack(words) }
        end,
      }
      local expected = responses_of(c)
      local function assert_unchanged()
        for i, found in ipairs(responses_of(c)) do
          assert.same(expected[i], found)
        end
      end

      c:stop "n1"
      program, c.app = cluster.program, false
      c:start()
      assert_unchanged()

      shell.must("'%s' upgrade finalize --yes --addr %s", cluster.program, c:address "n1")
      assert_unchanged()
    end
  )
end)
