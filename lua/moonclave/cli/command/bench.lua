local channel = require "moonclave.channel"
local cluster = require "moonclave.cli.cluster"
local engine = require "moonclave.load"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local moonclave = require "moonclave"
local printer = require "moonclave.base.printer"
local credentials = require "moonclave.client.credentials"
local tty = require "moonclave.tty"

local CONNECT_S = 5
local FILL_S = 10 -- writing the keys fails after this long without progress
local DRAIN_S = 8 -- the wait for the last responses: longer than a node lets a request wait
local SHOW_S, BAR = 0.2, 20
-- The random digits of a value repeat only after this many bytes, so that it compresses badly.
local PERIOD = 65536

-- ---- the requests ----

local function servers_of(list)
  local servers = {}
  for address in list:gmatch "[^,]+" do
    local host, port = address:match "^(.+):(%d+)$"
    port = tonumber(port)
    if not port or port < 1 or port > 65535 then
      flags.usage("--addr %s: an address is HOST:PORT", address)
    end
    servers[#servers + 1] = { host:match "^%[(.*)%]$" or host, port, address = address }
  end
  if not servers[1] then flags.usage "--addr: no address given: it is HOST:PORT[,HOST:PORT]" end
  return servers
end

local function value_of(size)
  local digits = {}
  for i = 1, math.min(size, PERIOD) // 16 + 1 do
    digits[i] = ("%016x"):format(math.random(0))
  end
  local text = table.concat(digits)
  return text:rep(size // #text + 1):sub(1, size)
end

-- Returns the put and get requests of examples/kv, as bytes.
local function requests(options)
  local key, value = engine.KEY, value_of(options.size)
  if options.http then
    local head = "/kv/" .. key .. " HTTP/1.1\r\nhost: localhost\r\n"
    if options.token then head = head .. "authorization: Bearer " .. options.token .. "\r\n" end
    return ("PUT %scontent-length: %d\r\n\r\n"):format(head, #value) .. value,
      "GET " .. head .. "\r\n"
  end
  local function rpc(method, arguments)
    return "\x94\0\xce\0\0\0\0" .. channel.pack(method) .. channel.pack { arguments }
  end
  return rpc("put", { key = key, value = value }), rpc("get", { key = key })
end

-- ---- phases ----

local function bar(share)
  local full = math.min(math.ceil(share * BAR), BAR)
  return "[" .. ("#"):rep(full) .. ("."):rep(BAR - full) .. "]"
end

-- Runs a phase until it is over or `seconds` have passed, with a progress line on a terminal.
-- Returns whether the phase is over, the state, and the elapsed time.
local function run(options, phase, seconds, where)
  local began, shows = channel.clock(), tty.isatty(2)
  local over, state, passed
  repeat
    local left = began + seconds - channel.clock()
    over, state = options.load:run(phase, shows and math.min(left, SHOW_S) or left)
    passed = channel.clock() - began
    if shows then io.stderr:write("\r\27[K", where(state, passed)) end
  until over or passed >= seconds
  if shows then io.stderr:write "\r\27[K" end

  if state.wrong_protocol then
    fail(
      "bad_request",
      "%s: the server there does not speak %s",
      options.servers[state.server].address,
      options.http and "HTTP/1.1: --http needs the nodes' HTTP addresses"
        or "msgpack-RPC: HTTP addresses need --http"
    )
  end
  return over, state, passed
end

local function connect(options)
  local over, state = run(
    options,
    "connect",
    CONNECT_S,
    function(state) return ("connecting: %d of %d"):format(state.connected, options.clients) end
  )

  if state.rejected then
    fail(
      "unavailable",
      "%s: no node responds (%s): start the nodes first; --addr A,B,C names them%s",
      options.servers[state.server].address,
      state.why,
      options.http and ", by their HTTP addresses" or ""
    )
  elseif not over then
    fail(
      "unavailable",
      "%s: only %d of %d connections in %d seconds: do the nodes run there, and do their limits "
        .. "(clients_max, open files) allow so many?",
      options.addr,
      state.connected,
      options.clients,
      CONNECT_S
    )
  end
end

local function fill(options)
  local filled, keys = 0, options.keys
  repeat
    local over, state = run(
      options,
      "fill",
      FILL_S,
      function(state)
        return ("%s writing the keys to be read: %d of %d"):format(
          bar(state.filled / keys),
          state.filled,
          keys
        )
      end
    )

    if state.filled == filled then
      fail(
        "unavailable",
        "the keys to be read could not be written: %d of %d were, then nothing for %d seconds "
          .. "(%s): see `%s status`",
        filled,
        keys,
        FILL_S,
        state.why ~= "" and state.why or "no answer",
        arg[0]
      )
    end
    filled = state.filled
  until over
end

-- Runs all phases. Returns the last state, and the duration of the measurement.
local function measure(options)
  connect(options)
  if options.reads > 0 then fill(options) end

  run(
    options,
    "warmup",
    options.warmup,
    function() return ("warming up for %d s"):format(options.warmup) end
  )

  local _, _, seconds = run(
    options,
    "measure",
    options.seconds,
    function(state, passed)
      return ("%s %.0f of %d s, %.0f/s"):format(
        bar(passed / options.seconds),
        passed,
        options.seconds,
        (state.put.succeeded + state.get.succeeded) / passed
      )
    end
  )

  run(options, "drain", DRAIN_S, function() return "waiting for the last answers" end)
  return options.load:close(), seconds
end

-- Raises an error that explains why no request has succeeded. To the load generator, a rejected
-- secret looks like a lost connection, so this connects again with the client library, which can
-- tell the difference.
local function explain_failure(options, state)
  local address = options.servers[1].address
  for _, row in ipairs(state.errors) do
    if row.code == "unauthorized" or row.code == "401 unauthorized" then
      error(
        cluster.explain_rejection({
          code = "unauthorized",
          message = address .. " does not accept this secret or " .. "token",
        }, address),
        0
      )
    end
  end

  if not options.http then
    local _ <close>, err =
      moonclave.connect { addresses = { address }, timeout = CONNECT_S, session = false }
    if err and err.code == "unauthorized" then
      error(cluster.explain_rejection(err, address), 0)
    end
  end

  fail(
    "failed",
    "no request succeeded: check the cluster with `%s status`; its app must be examples/kv",
    arg[0]
  )
end

-- ---- the report ----

local HEAD = "%-9s %7s %8s %7s %12s %9s %9s %9s %9s %8s\n"
local ROW = "%-9s %7d %8d %7d %12.0f %9.3f %9.3f %9.3f %9.3f %8d\n"

local function report(options, operation, figures, seconds)
  local throughput = figures.succeeded / seconds
  if not options.json then
    return ROW:format(
      (options.http and "http " or "") .. operation,
      options.clients,
      options.pipeline,
      options.size,
      throughput,
      figures.p50_ms,
      figures.p99_ms,
      figures.p99_9_ms,
      figures.max_ms,
      figures.failed
    )
  end

  return printer.json {
    clients = options.clients,
    errors = figures.failed,
    max_ms = figures.max_ms,
    operation = operation,
    p50_ms = figures.p50_ms,
    p99_9_ms = figures.p99_9_ms,
    p99_ms = figures.p99_ms,
    pipeline = options.pipeline,
    processor_seconds = os.clock(),
    protocol = options.http and "http" or "rpc",
    seconds = seconds,
    size = options.size,
    succeeded = figures.succeeded,
    throughput = throughput,
  } .. "\n"
end

local function print_report(options, state, seconds)
  if not options.json then
    io.stdout:write(
      HEAD:format(
        "operation",
        "clients",
        "pipeline",
        "size",
        "throughput/s",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "max ms",
        "errors"
      )
    )
  end

  if options.reads < 100 then io.stdout:write(report(options, "put", state.put, seconds)) end
  if options.reads > 0 then io.stdout:write(report(options, "get", state.get, seconds)) end
  io.stdout:flush() -- programs read stdout, so errors go to stderr

  local codes = {}
  for i, row in ipairs(state.errors) do
    codes[i] = ("%s: %d"):format(row.code, row.count)
  end
  if codes[1] then io.stderr:write("errors: ", table.concat(codes, ", "), "\n") end
end

return {
  summary = "measure throughput and latency of a running cluster",
  unstable = true,
  usage = "[--addr A,B,C] [--clients N] [--pipeline N] [--size BYTES] [--reads PERCENT] "
    .. "[--seconds N] [--http]",
  help = [[
Measures a cluster that runs examples/kv, by writing and reading keys. Each client sends its next
request when it has received the previous response. The exit code is 1 if any request failed, or if
none succeeded. If you run this command on the same machine as the nodes, it competes with them for
CPU time; --json shows how much it used.

  moonclave bench --addr 127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003 --clients 256
  moonclave bench --http --reads 50
]],
  flags = {
    { "addr", "nodes; clients are spread over them (127.0.0.1:5001)", value = "A[,B,C]" },
    {
      "clients",
      "number of connections (64)",
      value = "N",
      min = 1,
      max = 20000,
      default = 64,
    },
    {
      "pipeline",
      "requests in flight per connection (1)",
      value = "N",
      min = 1,
      max = 4096,
      default = 1,
    },
    { "size", "size of a value (256)", value = "BYTES", min = 0, max = 8388608, default = 256 },
    {
      "reads",
      "share of linearizable gets (0)",
      value = "PERCENT",
      min = 0,
      max = 100,
      default = 0,
    },
    { "seconds", "how long to measure (5)", value = "N", min = 1, max = 86400, default = 5 },
    {
      "warmup",
      "how long to run before measuring (1)",
      value = "SECONDS",
      min = 0,
      max = 3600,
      default = 1,
    },
    {
      "keys",
      "number of different keys, chosen at random (10000)",
      value = "N",
      min = 1,
      max = 1000000000,
      default = 10000,
    },
    { "http", "use PUT and GET /kv/KEY, at the HTTP addresses (127.0.0.1:9091)" },
    { "json", "print one JSON object per operation" },
    flags.SECRET,
    flags.CONFIG,
  },
  run = function(options)
    options.addr = options.addr or options.http and "127.0.0.1:9091" or "127.0.0.1:5001"
    options.servers = servers_of(options.addr)

    local token, why = credentials.get()
    if why then flags.usage("%s", why) end
    if options.http and token and not credentials.token then
      -- HTTP is not encrypted, so send a token with only the role and lifetime that this run needs.
      local until_s = os.time() + options.warmup + options.seconds + 600
      token =
        require "moonclave.secret".token(credentials.secret_file, "write", "bench", until_s)
    end
    options.token = token

    options.put, options.get = requests(options)
    local load <close> = engine.open(options)
    options.load = load
    local state, seconds = measure(options)

    print_report(options, state, seconds)
    if state.put.succeeded + state.get.succeeded == 0 then explain_failure(options, state) end
    return nil, nil, #state.errors > 0 and 1 or 0
  end,
}
