-- Writes HTTP responses. The output is exactly one response, whatever a script has put into it.
local base = require "native.base"
local http = require "native.http"

-- Returns the status line, the headers by name, and the body.
local function read(bytes)
  local head, body = bytes:match "^(.-\r\n)\r\n(.*)$"
  local status, headers = head:match "^HTTP/1.1 ([^\r\n]*)\r\n", {}
  for name, value in head:gmatch "\n([^:\r\n]+): ([^\r\n]*)" do
    assert.is_nil(headers[name], "twice: " .. name)
    headers[name] = value
  end
  return status, headers, body
end

describe("an HTTP response", function()
  it("with a string body is plain text or binary by default, never HTML", function()
    for bytes, expected in pairs {
      ["hello"] = "text/plain; charset=utf-8",
      ["gr\u{fc}n\r\n\t"] = "text/plain; charset=utf-8",
      [""] = "text/plain; charset=utf-8",
      ["<p>a piece"] = "text/plain; charset=utf-8",
      ["\n <!DOCTYPE html><p>"] = "text/plain; charset=utf-8",
      ["<html>"] = "text/plain; charset=utf-8",
      ["\xff"] = "application/octet-stream",
      ["a\0b"] = "application/octet-stream",
      ["<html>\xff"] = "application/octet-stream",
    } do
      local _, headers = read(http.response { status = 200, bytes = bytes })
      assert.equal(expected, headers["content-type"], ("%q"):format(bytes))
    end
  end)

  it("with a string body has its Content-Length", function()
    local status, headers, body = read(http.response { status = 200, bytes = "a\r\n\0b" })
    assert.equal("200 OK", status)
    assert.same(
      { ["content-length"] = "5", ["content-type"] = "application/octet-stream" },
      headers
    )
    assert.equal("a\r\n\0b", body)
  end)

  it("with a value as its body is JSON", function()
    local status, headers, body =
      read(http.response { status = 409, value = base.pack { a = { 1, 2 } } })
    assert.equal("409 Conflict", status)
    assert.same({ ["content-length"] = "11", ["content-type"] = "application/json" }, headers)
    assert.equal('{"a":[1,2]}', body)
  end)

  it("without a body has a Content-Length of 0", function()
    local _, headers, body = read(http.response { status = 200 })
    assert.same({ ["content-length"] = "0" }, headers)
    assert.equal("", body)
  end)

  it("to a HEAD request has the length of the GET response, and no body", function()
    for _, given in ipairs { { bytes = "hello" }, { value = base.pack "hel" } } do
      given.status, given.head_only = 200, true
      local _, headers, body = read(http.response(given))
      assert.equal("5", headers["content-length"])
      assert.equal("", body)
    end
  end)

  it("with status 204 or 304 has neither a body nor a Content-Length", function()
    for _, status in ipairs { 204, 304 } do
      local _, headers, body = read(http.response { status = status, bytes = "ignored" })
      assert.is_nil(headers["content-length"])
      assert.equal("", body)
    end
  end)

  it("with status 205 has an empty body", function()
    local _, headers, body = read(http.response { status = 205, bytes = "ignored" })
    assert.same({ "0", "" }, { headers["content-length"], body })
  end)

  it("has Connection: close if the connection will end", function()
    local _, headers = read(http.response { status = 200, close = true })
    assert.equal("close", headers["connection"])
  end)

  it("includes the script's headers, whose Content-Type replaces the default", function()
    local _, headers = read(http.response {
      status = 200,
      bytes = "<p>",
      headers = {
        { name = "Content-Type", value = "text/html" },
        { name = "x-a", value = "1\t2" },
      },
    })
    assert.same(
      { ["Content-Type"] = "text/html", ["x-a"] = "1\t2", ["content-length"] = "3" },
      headers
    )
  end)

  it("drops headers with an invalid name or value", function()
    local _, headers, body = read(http.response {
      status = 200,
      bytes = "b",
      headers = {
        { name = "x-a", value = "1\r\nx-b: 2" },
        { name = "x-c\r\nx-d", value = "1" },
        { name = "x e", value = "1" },
        { name = "", value = "1" },
        { name = "x:y", value = "1" },
        { name = "x-z", value = "a\0b" },
        { name = "x-ok", value = "fine" },
      },
    })
    assert.same({
      ["x-ok"] = "fine",
      ["content-length"] = "1",
      ["content-type"] = "text/plain; charset=utf-8",
    }, headers)
    assert.equal("b", body)
  end)

  it("drops a script's Content-Length, Transfer-Encoding and Connection headers", function()
    local _, headers, body = read(http.response {
      status = 200,
      bytes = "b",
      headers = {
        { name = "Content-Length", value = "100" },
        { name = "transfer-encoding", value = "chunked" },
        { name = "Connection", value = "close" },
      },
    })
    assert.same(
      { ["content-length"] = "1", ["content-type"] = "text/plain; charset=utf-8" },
      headers
    )
    assert.equal("b", body)
  end)

  it("with a malformed value becomes a complete 500 response", function()
    local status, _, body = read(http.response { status = 200, value = "\x91" })
    assert.equal("500 Internal Server Error", status)
    assert.truthy(body:find('"code":"internal"', 1, true))
    status, _, body = read(http.response { status = 200, value = "\x91", head_only = true })
    assert.equal("500 Internal Server Error", status)
    assert.equal("", body)
  end)

  it("for an error has the error's code and message", function()
    local status, headers, body = read(http.error("too_large", 431, "too long", true))
    assert.equal("431 Request Header Fields Too Large", status)
    assert.equal("close", headers["connection"])
    assert.equal('{"error":{"code":"too_large","message":"too long"}}', body)
    assert.truthy(
      http.error("timeout", 504):find("may or may not", 1, true),
      "no message: the table's"
    )
  end)
end)
