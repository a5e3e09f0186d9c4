-- Streams that a handler writes, as curl and a slow client see them on a real node.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local APP = shell.here .. "/spec/support/apps/streaming"
local TRUNCATED = 18 -- an exit code of curl

describe("a handler's stream", function()
  local c
  local function url(path, of) return "127.0.0.1:" .. (of or c).nodes.n1.http_port .. path end
  local function curl(...) return cluster.execute("curl", { "-s", "--noproxy", "*", ... }) end

  setup(function()
    cluster.run(function() c = cluster.started { app = APP, nodes = 1 } end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it(
    "leaves its connection open when complete, and is truncated by an error",
    function()
      local code, text = curl("-w", "%{num_connects}", url "/raw", url "/raw?ending=bug")
      assert.same({ TRUNCATED, "\0\r\n\2551\0\r\n\2550" }, { code, text })
    end
  )

  cluster.it("can have server-sent events over HTTP/1.0, but no raw bytes", function()
    local code, text = curl("--http1.0", "--raw", url "/events")
    assert.same({ 0, "retry: 1000\n\ndata: one\n\n" }, { code, text })
    assert.matches("needs HTTP/1.1", (select(2, curl("--http1.0", url "/raw"))))
  end)

  cluster.it("is complete if its client has closed its sending side", function()
    local stream <close> = streams.open(c, "n1", "/raw?ending=released")
    stream:sees "\255"
    cluster.await(function(done) stream.socket:shutdown(done) end)
    c:http("n1", "GET", "/release")
    cluster.eventually("the connection ends", function() return stream.text:find "<end>" end)
    assert.matches("\r\nrest\r\n0\r\n\r\n<end>$", stream.text)
  end)

  cluster.it(
    "is truncated if it stays silent after its client has closed its side #extra",
    function()
      local stream <close> = streams.open(c, "n1", "/raw?ending=never")
      stream:sees "\255"
      stream.socket:shutdown()
      stream:sees "<end>"
      assert.not_matches("\r\n0\r\n", stream.text)
    end
  )

  cluster.it("can be a live query with headers", function()
    local stream <close> = streams.open(c, "n1", "/live?x-own=1")
    stream:sees "^HTTP/1.1 200.*\r\nx%-own: 1\r\n.*data: 1"
  end)

  cluster.it("waits while its client does not read, and then continues", function()
    local function megabytes() return tonumber(c:http("n1", "GET", "/megabytes").body) end
    local stream <close> = streams.open(c, "n1", "/flood")
    stream.socket:read_stop()
    for _ = 1, 1000 do -- Without backpressure, a piece would be written during each request.
      assert.is_true(megabytes() < 32)
    end
    stream.socket:read_start(function() end)
    cluster.eventually("more is written", function() return megabytes() > 32 end)
  end)

  cluster.it("is truncated after user_stream_ms if it sends raw bytes to a visitor", function()
    local folder <close> = shell.folder()
    local path = folder.path .. "/secret"
    shell.write(path, secret.make())
    shell.must("chmod 600 %s", shell.quote(path))
    local flags = { "--secret-file=" .. path, "--user-stream-ms=1000" }
    local closed <close> = cluster.started { app = APP, nodes = 1, flags = flags }
    local download <close> = streams.open(closed, "n1", "/download?ending=never")
    download:sees "^HTTP/1.1 206"
    local code, text = curl(url("/raw?ending=never", closed))
    assert.equal(TRUNCATED, code)
    assert.not_matches("retry", text)
    -- The download began earlier, but its route declares a longer limit.
    assert.not_matches("<end>", download.text)
  end)

  cluster.it(
    "is truncated after the stream_ms of its route, whoever the caller is",
    function() assert.equal(TRUNCATED, (curl(url "/brief?ending=never"))) end
  )
end)
