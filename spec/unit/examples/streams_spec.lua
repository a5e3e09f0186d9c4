-- examples/streams in the test kit: cases that the protocol's conformance suite omits.
local sim = require "moonclave.sim"

describe("examples/streams", function()
  local c, token
  local TEXT, JSON =
    { ["content-type"] = "text/plain" }, { ["content-type"] = "application/json" }

  local function ask(method, name, headers, body)
    local path = "/v1/stream/" .. name
    return assert(
      c:request { method = method, path = path, headers = headers, body = body, token = token }
    )
  end

  setup(function()
    c = sim.cluster { app = "examples/streams", nodes = 1, secret = true }
    token = c:token("write", "test")
  end)
  teardown(function() c:close() end)

  it("rejects a client without a token, and an append above its limit", function()
    assert.equal(401, c:request({ path = "/v1/stream/large" }).status)
    assert.equal(413, ask("PUT", "large", TEXT, ("x"):rep(1920 * 1024 + 1)).status)
  end)

  -- @durable-streams/client 0.2.7 sends a batch when its messages have at least 1 MiB.
  it("stores a producer's full batch, and the largest append with long headers", function()
    ask("PUT", "batch", JSON)
    local message = '"' .. ("x"):rep(998) .. '"'
    assert.equal(204, ask("POST", "batch", JSON, "[" .. message:rep(1049, ",") .. "]").status)
    local headers = { ["content-type"] = "text/" .. ("x"):rep(60000) }
    assert.equal(201, ask("PUT", "largest", headers, ("x"):rep(1920 * 1024)).status)
  end)

  -- With `live: false`, that client reads only one response.
  it("returns a stream of several pages in one response, up to its announced end", function()
    for name, headers in pairs { pages = TEXT, json_pages = JSON } do
      local messages, offset = {}, nil
      ask("PUT", name, headers)
      for i = 1, 5 do
        messages[i] = '"' .. tostring(i):rep(140000) .. '"'
        offset = ask("POST", name, headers, messages[i]).headers["stream-next-offset"]
      end
      local response = ask("GET", name)
      assert.equal(offset, response.headers["stream-next-offset"])
      assert.equal("true", response.headers["stream-up-to-date"])
      ask("POST", name, headers, "6")
      local all = headers == JSON and "[" .. table.concat(messages, ",") .. "]"
      assert.is_true(response:read_all() == (all or table.concat(messages)))
    end
  end)

  it("splits a batch of JSON only between messages, and keeps their text", function()
    local first = [[{"$bytes":"],\"\\","n":[1.10,9007199254740993]}]]
    assert.equal(201, ask("PUT", "json", JSON, "[" .. first .. ",\n2]").status)
    ask("PUT", "fork", {
      ["stream-forked-from"] = "/v1/stream/json",
      ["stream-fork-offset"] = "-1",
      ["stream-fork-sub-offset"] = "1",
    })
    assert.equal("[" .. first .. "]", ask("GET", "fork").body)
  end)

  it("keeps leading spaces in events, and truncates them when the stream is deleted", function()
    ask("PUT", "live", TEXT)
    local response = ask("GET", "live?offset=now&live=sse")
    assert.is_true(response:next_event():json().upToDate)
    ask("POST", "live", TEXT, " a\n  b\n")
    assert.equal(" a\n  b\n", response:next_event(1).data)
    ask("DELETE", "live")
    assert.same({ nil, "truncated" }, { response:read_all() })
  end)

  it("sends binary data as base64, and says so in a header", function()
    ask(
      "PUT",
      "binary",
      { ["content-type"] = "image/png", ["stream-closed"] = "true" },
      "\0\255"
    )
    local response = ask("GET", "binary?offset=-1&live=sse")
    assert.equal("base64", response.headers["stream-sse-data-encoding"])
    assert.matches("^event: data\ndata:AP8=\n\n", (response:read_all()))
  end)

  it("rejects an offset of an earlier stream at the same path", function()
    local offset = ask("PUT", "again", TEXT, "old").headers["stream-next-offset"]
    ask("DELETE", "again")
    ask("PUT", "again", TEXT, "new")
    assert.equal(400, ask("GET", "again?offset=" .. offset).status)
  end)

  it("deletes a stream at once if it has expired in 1970", function()
    local headers = { ["stream-expires-at"] = "1970-01-02T00:00:00Z" }
    assert.equal(201, ask("PUT", "old", headers).status)
    c:run(1)
    assert.equal(404, ask("HEAD", "old").status)
  end)

  it("converts a time of expiry to UTC, and rejects a day that does not exist", function()
    ask("PUT", "time", { ["stream-expires-at"] = "2099-01-01T00:00:00.5-01:30" })
    assert.equal("2099-01-01T01:30:00Z", ask("HEAD", "time").headers["stream-expires-at"])
    assert.equal(
      400,
      ask("PUT", "day", { ["stream-expires-at"] = "2099-02-30T00:00:00Z" }).status
    )
  end)
end)
