-- Parses HTTP requests. However the bytes are split, the result is the same requests or the same
-- rejection.
local http = require "native.http"
local unhex = require "support.bytes".unhex

local LIMITS = { head_bytes_max = 4096, body_bytes_max = 1000 }

-- Feeds the pieces one after the other, taking requests as they become whole. Returns them and the
-- failure, if any.
local function feed_all(pieces, limits)
  local connection = http.connection(limits or LIMITS)
  local requests, rest = {}, ""
  for _, piece in ipairs(pieces) do
    rest = rest .. piece
    while true do
      local consumed, request, failure = connection:feed(rest)
      rest = rest:sub(consumed + 1)
      if failure then return requests, failure end
      if not request then break end
      requests[#requests + 1] = request
    end
    assert.equal("", rest, "bytes were left though no request was reported")
  end
  return requests, nil, connection
end

local function bytes_of(text)
  local pieces = {}
  for i = 1, #text do
    pieces[i] = text:sub(i, i)
  end
  return pieces
end

local function one(text, limits)
  local requests, failure = feed_all({ text }, limits)
  assert.is_nil(failure)
  assert.equal(1, #requests)
  return requests[1]
end

local function rejected(text, limits)
  local requests, failure = feed_all({ text }, limits)
  assert.is_not_nil(failure, "not rejected: " .. text)
  assert.equal(0, #requests)
  local same_requests, same = feed_all(bytes_of(text), limits)
  assert.equal(0, #same_requests)
  assert.equal(failure.code, same.code)
  assert.equal(failure.status, same.status)
  return failure
end

describe("an HTTP request", function()
  it("has a method, a path, a query, lower-case headers and a body", function()
    local request = one(
      "PUT /kv/a%20b?x=1&y=%2F HTTP/1.1\r\nHost: here\r\nX-Thing:  two words \t\r\nEmpty:\r\n"
        .. "Content-Length: 5\r\n\r\nhello"
    )
    assert.equal("PUT", request.method)
    assert.equal("/kv/a%20b", request.path)
    assert.equal("x=1&y=%2F", request.query)
    assert.equal("hello", request.body)
    assert.same({
      { name = "host", value = "here" },
      { name = "x-thing", value = "two words" },
      { name = "empty", value = "" },
      { name = "content-length", value = "5" },
    }, request.headers)
    assert.is_true(request.keep_alive)
  end)

  it("may have its target in any form of RFC 9112", function()
    local function target(text)
      local request = one("GET " .. text .. " HTTP/1.1\r\nHost: h\r\n\r\n")
      return request.path, request.query
    end
    assert.same({ "/a", "b?c" }, { target "/a?b?c" })
    assert.same({ "/a", "" }, { target "/a?" })
    assert.same({ "/a", "" }, { target "/a#frag?no" })
    assert.same({ "/a/b", "q=1" }, { target "http://host:80/a/b?q=1" })
    assert.same({ "/", "" }, { target "http://host" })
    assert.same({ "/", "q" }, { target "http://host?q" })
    assert.same({ "//double//", "" }, { target "//double//" })
    assert.equal("*", (one "OPTIONS * HTTP/1.1\r\nHost: h\r\n\r\n").path)
  end)

  -- curl 7.88 sends this for `?q=é`. llhttp 9.1 to 9.4 rejects it by itself (src/llhttp/url.ts,
  -- URL_CHAR).
  it("may have raw UTF-8 in its path and query, however the bytes are split", function()
    local text =
      "\r\nGET http://h:80/é/€:a?q=é<ü#ß HTTP/1.1\r\nName: é\r\nContent-Length: 2\r\n\r\né"
    local request = one(text)
    assert.same(
      { "/é/€:a", "q=é<ü", "é", "é" },
      { request.path, request.query, request.headers[1].value, request.body }
    )
    for cut = 1, #text do
      assert.same(
        { request, request },
        (feed_all { text:sub(1, cut), text:sub(cut + 1) .. text }),
        "cut at " .. cut
      )
    end
    assert.equal(431, rejected("GET /" .. ("é"):rep(3000)).status)
    for _, wrong in ipairs {
      "éGET / HTTP/1.1",
      "GéT / HTTP/1.1",
      "GET é HTTP/1.1",
      "GET http://é/ HTTP/1.1",
      "GET / éHTTP/1.1",
      "GET / HTTP/1.1é",
      "GET / HTTP/1.1\r\né: v",
      "GET / HTTP/1.1\r\nné: v",
    } do
      assert.equal(400, rejected(wrong .. "\r\n\r\n").status, wrong)
    end
  end)

  it("keeps its connection alive according to its version and Connection header", function()
    local function stays(version, header)
      return one(("GET / HTTP/%s\r\nHost: h\r\n%s\r\n"):format(version, header)).keep_alive
    end
    assert.is_true(stays("1.1", ""))
    assert.is_false(stays("1.1", "Connection: close\r\n"))
    assert.is_false(stays("1.0", ""))
    assert.is_true(stays("1.0", "Connection: Keep-Alive\r\n"))
  end)

  it("with an Upgrade header is parsed normally, and so is the next request", function()
    local upgrade =
      "GET /chat HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    local requests, failure = feed_all { upgrade .. upgrade }
    assert.is_nil(failure)
    assert.equal(2, #requests)
    assert.equal("/chat", requests[2].path)
  end)

  it("with the method HEAD is marked as such", function()
    assert.is_true(one("HEAD / HTTP/1.1\r\nHost: h\r\n\r\n").head_only)
    assert.is_false(one("GET / HTTP/1.1\r\nHost: h\r\n\r\n").head_only)
  end)

  it("with a chunked body is reassembled, and its trailers are dropped", function()
    local request = one(
      "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
        .. "3\r\nabc\r\nA;ext=1\r\n0123456789\r\n0\r\nX-Trailer: t\r\n\r\n"
    )
    assert.equal("abc0123456789", request.body)
    assert.equal(2, #request.headers)
  end)
end)

describe("the HTTP parser", function()
  local stream = "\r\nPUT /kv/k?a=b HTTP/1.1\r\nHost: h\r\nEmpty:\r\nContent-Length: 4\r\n\r\nbody"
    .. "POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n"
    .. "1\r\n!\r\n0\r\n\r\n"
    .. "HEAD /h HTTP/1.1\r\nHost: h\r\n\r\n"
    .. "GET http://h/last?x HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
  local whole = feed_all { stream }

  it("finds four pipelined requests in one piece of input", function()
    assert.equal(4, #whole)
    assert.same(
      { "body", "hi!", "", "" },
      { whole[1].body, whole[2].body, whole[3].body, whole[4].body }
    )
  end)

  it(
    "gives the same requests when fed byte by byte",
    function() assert.same(whole, (feed_all(bytes_of(stream)))) end
  )

  it("gives the same requests when the input is split at any offset", function()
    for cut = 1, #stream - 1 do
      assert.same(
        whole,
        (feed_all { stream:sub(1, cut), stream:sub(cut + 1) }),
        "cut at " .. cut
      )
    end
  end)

  it("gives the same requests when the input is split in three", function()
    for first = 1, #stream - 2, 7 do
      for second = first + 1, #stream - 1, 5 do
        assert.same(whole, (feed_all {
          stream:sub(1, first),
          stream:sub(first + 1, second),
          stream:sub(second + 1),
        }))
      end
    end
  end)

  -- In llhttp 9.1 to 9.4, llhttp_pause has no effect in a callback (llhttp.h: "must return
  -- `HPE_PAUSED`").
  it("does not consume the bytes of the next pipelined request", function()
    local connection = http.connection(LIMITS)
    local first = "GET /1 HTTP/1.1\r\nHost: h\r\n\r\n"
    local consumed, request = connection:feed(first .. "GET /2 HTTP/1.1\r\n")
    assert.equal(#first, consumed)
    assert.equal("/1", request.path)
    consumed, request = connection:feed "GET /2 HTTP/1.1\r\n"
    assert.equal(17, consumed)
    assert.is_nil(request)
    consumed, request = connection:feed "Host: h\r\n\r\n"
    assert.same({ 11, "/2" }, { consumed, request.path })
  end)
end)

describe("the HTTP parser's limits", function()
  it("reject a body by its Content-Length, before it arrives", function()
    local failure = rejected "PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 1001\r\n\r\n"
    assert.equal("too_large", failure.code)
    assert.equal(413, failure.status)
    assert.equal(
      1000,
      #one("PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000\r\n\r\n" .. ("x"):rep(1000)).body
    )
  end)

  it("reject a chunked body at the first excessive chunk, before its data arrives", function()
    local head = "PUT / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
    local body = ("1f4\r\n%s\r\n"):format(("x"):rep(500))
    assert.equal(413, rejected(head .. body .. body .. "1\r\n").status)
    assert.equal(1000, #one(head .. body .. body .. "0\r\n\r\n").body)
    assert.equal(413, rejected(head .. "fffffffffffffff\r\n").status)
  end)

  it("reject a head that is too long in any of its parts", function()
    for _, text in ipairs {
      "GET /" .. ("a"):rep(5000),
      "GET / HTTP/1.1\r\n" .. ("n"):rep(5000),
      "GET / HTTP/1.1\r\nname: " .. ("v"):rep(5000),
      "GET / HTTP/1.1\r\n"
        .. ("n: v\r\n"):rep(90)
        .. ("name: value of some length................\r\n"):rep(90),
    } do
      local failure = rejected(text)
      assert.equal("too_large", failure.code)
      assert.equal(431, failure.status)
    end
  end)

  -- llhttp 9.1 to 9.4 has no limit of its own (Node.js counts the bytes itself), and reports none
  -- of these bytes.
  it("reject endless white space, chunk extensions and trailers", function()
    local chunked, most = "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx", 4 << 20
    -- Each row has the text before the counted bytes, their beginning, filler and end, and the
    -- rest.
    for _, row in ipairs {
      { "", "", "\n", "GET / HTTP/1.1\r\n\r\n", "" },
      { "", "GET / HTTP/1.1\r\nname:", " ", "v\r\n\r\n", "" },
      { chunked, "\r\n1;", "e", "\r\n", "y\r\n0\r\n\r\n" },
      { chunked, "\r\n0\r\nname: ", "v", "\r\n\r\n", "" },
    } do
      local function pieces(size)
        return { row[1] .. row[2], row[3]:rep(size - #row[2] - #row[4]), row[4] .. row[5] }
      end
      assert.equal(2, #feed_all { table.concat(pieces(most)):rep(2) })
      for _, cut in ipairs { pieces(most + 1), { table.concat(pieces(most + 1)) } } do
        local requests, failure = feed_all(cut)
        assert.same({ 0, "too_large", 431 }, { #requests, failure.code, failure.status })
      end
    end
  end)

  it("reject more than 100 headers", function()
    local head = "GET / HTTP/1.1\r\nhost: h\r\n"
    assert.equal(100, #one(head .. ("a: b\r\n"):rep(99) .. "\r\n").headers)
    local failure = rejected(head .. ("a: b\r\n"):rep(100) .. "\r\n")
    assert.equal(431, failure.status)
    assert.matches("has more than 100 headers", failure.message)
  end)

  it("apply to each request, not to the connection", function()
    local request = "PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 900\r\n\r\n" .. ("x"):rep(900)
    assert.equal(20, #feed_all { request:rep(20) })
  end)
end)

describe("a request body compressed with gzip", function()
  -- The output of `gzip -n` for some texts, after the header that they all have.
  local COMPRESSED = {
    [""] = "03000000000000000000",
    a = "4b040043beb7e801000000",
    one = "cbcf4b0500f1866c7a03000000",
    two = "2b29cf0700668aca1103000000",
    something = "2bcecf4d2dc9c8cc4b0700fb31da0909000000",
    ["in chunks"] = "cbcc5348ce28cdcb2e060052cd9a6a09000000",
    ['{"a":1}'] = "ab564a54b232ac0500afac1b5607000000",
    [("x"):rep(1000)] = "aba81805a360140c770000e6c9413be8030000",
    [("x"):rep(1001)] = "aba81805a360140c7b000007108ec5e9030000",
    [("x"):rep(200000)] = "edc13101000000c2a0da8b6f067fa0"
      .. ("00"):rep(193)
      .. "80d7007202bf51400d0300",
  }
  local function gzip(text) return unhex("1f8b0800000000000003" .. COMPRESSED[text]) end

  local function with(encoding, body)
    return string.format(
      "PUT / HTTP/1.1\r\nHost: h\r\nContent-Encoding: %s\r\nContent-Length: %d\r\n\r\n%s",
      encoding,
      #body,
      body
    )
  end

  it("is decompressed, and loses its encoding and length headers", function()
    for _, encoding in ipairs { "gzip", "GZIP", "x-gzip" } do
      local request = one(with(encoding, gzip '{"a":1}'))
      assert.equal('{"a":1}', request.body)
      assert.same({ { name = "host", value = "h" } }, request.headers)
    end
    assert.equal(
      "onetwo",
      one(with("gzip", gzip "one" .. gzip "two")).body,
      "as `cat a.gz b.gz` is one file"
    )
    assert.equal("", one(with("gzip", gzip "")).body)
    assert.equal("plain", one(with("identity", "plain")).body)
    local chunked =
      "PUT / HTTP/1.1\r\nHost: h\r\nContent-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n"
    local packed = gzip "in chunks"
    assert.equal(
      "in chunks",
      one(("%s%x\r\n%s\r\n0\r\n\r\n"):format(chunked, #packed, packed)).body
    )
    assert.equal(2, #feed_all { with("gzip", gzip "a") .. "GET / HTTP/1.1\r\nHost: h\r\n\r\n" })
  end)

  it("is limited by its decompressed size", function()
    assert.equal(1000, #one(with("gzip", gzip(("x"):rep(1000)))).body)
    for _, size in ipairs { 1001, 200000 } do
      local failure = rejected(with("gzip", gzip(("x"):rep(size))))
      assert.same({ "too_large", 413 }, { failure.code, failure.status })
      assert.matches(
        "1000 bytes %(http_body_bytes_max%).*config set http_body_bytes_max=",
        failure.message
      )
    end
  end)

  it("is rejected if it is invalid or truncated, as are other encodings", function()
    local packed = gzip "something"
    for _, body in ipairs {
      "plain text",
      packed:sub(1, -2),
      packed:sub(1, 5),
      packed .. "x",
      packed:sub(1, -3) .. "zz",
    } do
      assert.equal(400, rejected(with("gzip", body)).status)
    end
    for _, encoding in ipairs {
      "br",
      "zstd",
      "deflate",
      "gzip, gzip",
      "gzip\r\ncontent-encoding: gzip",
    } do
      local failure = rejected(with(encoding, ""))
      assert.equal(415, failure.status, encoding)
      assert.truthy(failure.message:find("gzip", 1, true))
    end
    assert.truthy(
      http.error("bad_request", 415, "text"):find("\r\naccept-encoding: gzip\r\n", 1, true)
    )
  end)
end)

describe("an HTTP request with ambiguous framing", function()
  local function with(headers, body)
    return "POST / HTTP/1.1\r\nHost: h\r\n" .. headers .. "\r\n" .. (body or "")
  end

  local shapes = {
    ["both lengths"] = with("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"),
    ["both lengths, the other way round"] = with(
      "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n",
      "0\r\n\r\n"
    ),
    ["two different lengths"] = with("Content-Length: 5\r\nContent-Length: 6\r\n", "hello!"),
    ["two equal lengths"] = with("Content-Length: 5\r\nContent-Length: 5\r\n", "hello"),
    ["a list of lengths"] = with("Content-Length: 5, 5\r\n", "hello"),
    ["a negative length"] = with("Content-Length: -1\r\n"),
    ["a length with a sign"] = with("Content-Length: +5\r\n", "hello"),
    ["a hexadecimal length"] = with("Content-Length: 0x5\r\n", "hello"),
    ["no length at all in it"] = with("Content-Length: \r\n", "hello"),
    ["a length beyond 64 bits"] = with("Content-Length: 99999999999999999999\r\n"),
    ["another encoding"] = with("Transfer-Encoding: gzip\r\n", "hello"),
    ["an encoding before chunked"] = with("Transfer-Encoding: gzip, chunked\r\n", "0\r\n\r\n"),
    ["an encoding after chunked"] = with(
      "Transfer-Encoding: chunked, identity\r\n",
      "0\r\n\r\n"
    ),
    ["chunked twice"] = with(
      "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n",
      "0\r\n\r\n"
    ),
    ["almost chunked"] = with("Transfer-Encoding: xchunked\r\n", "0\r\n\r\n"),
    ["chunked with a control character"] = with(
      "Transfer-Encoding: \vchunked\r\n",
      "0\r\n\r\n"
    ),
    ["white space before the colon"] = with("Transfer-Encoding : chunked\r\n", "0\r\n\r\n"),
    ["a chunk size with junk"] = with(
      "Transfer-Encoding: chunked\r\n",
      "5x\r\nhello\r\n0\r\n\r\n"
    ),
    ["a negative chunk size"] = with(
      "Transfer-Encoding: chunked\r\n",
      "-5\r\nhello\r\n0\r\n\r\n"
    ),
    ["chunked in HTTP/1.0"] = "POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    ["two hosts"] = with("Host: other\r\n"),
  }
  for name, text in pairs(shapes) do
    it("is rejected: " .. name, function()
      local failure = rejected(text)
      assert.equal("bad_request", failure.code)
      assert.equal(400, failure.status)
    end)
  end
end)

describe("malformed HTTP", function()
  local texts = {
    "\x16\x03\x01\x02\x00",
    "hello\r\n\r\n",
    "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "get / HTTP/1.1\r\n\r\n",
    "GET / HTTP/2.0\r\n\r\n",
    "GET / HTTP/0.9\r\n\r\n",
    "GET /\r\n\r\n",
    "GET / FTP/1.1\r\n\r\n",
    "CONNECT h:80 HTTP/1.1\r\nHost: h\r\n\r\n",
    "GET nowhere HTTP/1.1\r\n\r\n",
    "GET / HTTP/1.1\r\nna me: v\r\n\r\n",
    "GET / HTTP/1.1\r\n: v\r\n\r\n",
    "GET / HTTP/1.1\r\nname\r\n\r\n",
    "GET / HTTP/1.1\r\nname: a\0b\r\n\r\n",
    "GET / HTTP/1.1\r\nname: a\1b\r\n\r\n",
    "GET / HTTP/1.1\r\nn\0me: v\r\n\r\n",
    "GET /a\0b HTTP/1.1\r\nHost: h\r\n\r\n",
  }
  for _, text in ipairs(texts) do
    it(("is rejected with a message: %q"):format(text):gsub("[\n\r]+", " "), function()
      local failure = rejected(text)
      assert.equal("bad_request", failure.code)
      assert.equal(400, failure.status)
      assert.truthy(#failure.message > 10)
    end)
  end

  it("makes the parser reject all later input on that connection", function()
    local connection = http.connection(LIMITS)
    local _, _, failure = connection:feed "nonsense\r\n\r\n"
    assert.equal(400, failure.status)
    local consumed, request, again = connection:feed "GET / HTTP/1.1\r\nHost: h\r\n\r\n"
    assert.equal(0, consumed)
    assert.is_nil(request)
    assert.equal(400, again.status)
  end)

  it("does not crash the parser, whichever byte is changed", function()
    local text =
      "PUT /kv/k?a=b HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n"
    local answers = { whole = 0, rejected = 0, waiting = 0 }
    for at = 1, #text do
      for byte = 0, 255, 3 do
        local changed = text:sub(1, at - 1) .. string.char(byte) .. text:sub(at + 1)
        local connection = http.connection(LIMITS)
        local consumed, request, failure = connection:feed(changed)
        assert.truthy(consumed <= #changed)
        local answer = failure and "rejected" or request and "whole" or "waiting"
        answers[answer] = answers[answer] + 1
      end
    end
    assert.truthy(answers.whole > 100 and answers.rejected > 100 and answers.waiting > 10)
  end)
end)

describe("Expect: 100-continue", function()
  local head = "PUT / HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n"

  it("is reported once, when the head is complete and the body has not arrived", function()
    local connection = http.connection(LIMITS)
    connection:feed(head:sub(1, -2))
    assert.is_false(connection:expects_continue())
    connection:feed(head:sub(-1))
    assert.is_true(connection:expects_continue())
    connection:feed "he"
    assert.is_false(connection:expects_continue())
    local _, request = connection:feed "llo"
    assert.equal("hello", request.body)
    assert.is_false(connection:expects_continue())
  end)

  it("is not reported if the body has begun, if it is empty, or in HTTP/1.0", function()
    for _, text in ipairs {
      head .. "h",
      (head:gsub("Length: 5", "Length: 0")),
      (head:gsub("HTTP/1.1", "HTTP/1.0")),
    } do
      local connection = http.connection(LIMITS)
      connection:feed(text)
      assert.is_false(connection:expects_continue())
    end
  end)

  it("is not reported for a body that is too large", function()
    local connection = http.connection(LIMITS)
    local _, _, failure = connection:feed((head:gsub("Length: 5", "Length: 5000")))
    assert.equal(413, failure.status)
    assert.is_false(connection:expects_continue())
  end)
end)
