-- Tests when moonclave.http replaces its connections, and what becomes of the requests on them.
-- spec/system/node/silence has the scenarios with jobs and default options.
local cluster = require "support.cluster"
local depth = require "support.depth"
local json = require "moonclave.json"
local service = require "support.external.service"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

local API = [[
local http = require "moonclave.http"
return { routes = { ["POST /call"] = function(request)
  local response, err = http.request(request:json())
  return 200, response and response.body or err.code
end } }]]

for _, protocol in ipairs(service.PROTOCOLS) do
  describe(("moonclave.http over %s #extra"):format(protocol), function()
    local c, folder, remote, environment

    local function request_body(path, options)
      options = options or {}
      options.url = options.url or service.url(protocol, remote.ports[protocol]) .. path
      options.ca_file, options.http2 = remote.ca_file, protocol == "HTTP/2"
      options.timeout_ms = options.timeout_ms or 1000000
      return json.encode(options)
    end

    -- Returns the body of the service's response, or the code of the error.
    local function call(path, options)
      return assert(c:http("n1", "POST", "/call", request_body(path, options))).body
    end

    -- Returns the port that identifies the connection of a request.
    local function connection(path, options)
      local outcome = call(path or "/connection", options)
      return outcome:match(protocol == "HTTP/2" and "^2.0 (%d+)" or "^1.1 (%d+)")
        or error(outcome)
    end

    -- The request uses the other protocol, and so none of the connections that the spec watches.
    local function time_out_elsewhere()
      local other = protocol == "HTTP/2" and "HTTP/1.1" or "HTTP/2"
      local url = service.url(other, remote.ports[other]) .. "/end?ending=ignore"
      assert.equal("http_timeout", call("", { url = url, timeout_ms = 20 }))
    end

    local function set_clock_ahead(seconds) shell.write(folder .. "/clock", ("s"):rep(seconds)) end

    local function wait_until_held()
      cluster.eventually("a request is held", function() return remote:ask "/held" ~= "" end)
    end

    local function wait_until_closed(port)
      cluster.eventually(
        "the old connection is closed",
        function() return remote:ask("/is-open?port=" .. port) == "false" end
      )
    end

    local function count_worker_wakeups()
      local pid, count = c.nodes.n1.process.pid, nil
      for child in
        cluster.read_file(("/proc/%d/task/%d/children"):format(pid, pid)):gmatch "%d+"
      do
        local status = cluster.read_file("/proc/" .. child .. "/status")
        count = (count or 0) + status:match "\nvoluntary_ctxt_switches:%s*(%d+)"
      end
      return assert(count, "the node has no worker")
    end

    -- Runs `body` while the service delays its response to a POST, which must then succeed. Returns
    -- the connection of the POST.
    local function during_slow_request(body)
      local port
      cluster.all {
        function() port = connection("/hold", { method = "POST" }) end,
        function()
          local _ <close> = setmetatable({}, { __close = function() remote:ask "/release" end })
          wait_until_held()
          body()
        end,
      }
      return port
    end

    lazy_setup(function()
      folder = cluster.folder()
      shell.write_files(
        folder .. "/app",
        { ["fsm.lua"] = "return { commands = {} }", ["api.lua"] = API }
      )
      environment = shim.http_clock(folder .. "/clock")
    end)
    lazy_teardown(function() cluster.remove(folder) end)
    before_each(function()
      cluster.remove(folder .. "/clock")
      local function wrap(_, _, program, arguments)
        local asan, preload = table.unpack(environment)
        return "env", { asan, preload, "no_proxy=*", program, table.unpack(arguments) }
      end
      cluster.run(function()
        remote = service.start()
        c = cluster.started { nodes = 1, app = folder .. "/app", wrap = wrap }
      end)
    end)
    after_each(function()
      cluster.run(function()
        c:close()
        remote:close()
      end)
    end)

    cluster.it(
      "replaces its connections after a timeout, but finishes a slow request",
      function()
        local old, new
        local slow = during_slow_request(function()
          old = connection()
          time_out_elsewhere()
          new = connection()
        end)

        assert.not_equal(old, new)
        assert.not_equal(slow, new)
        wait_until_closed(old)
        wait_until_closed(slow)
        assert.equal(new, connection())
      end
    )

    cluster.it("does not reuse a connection whose first request has timed out", function()
      assert.equal("http_timeout", call("/hold", { timeout_ms = 500 }))
      assert.not_equal(remote:ask "/held", connection())
    end)

    cluster.it("lets the worker sleep after a timeout", function()
      assert.equal("http_timeout", call("/hold", { timeout_ms = 500 }))
      cluster.eventually("the workers are idle", function()
        local before = count_worker_wakeups()
        cluster.sleep(1000)
        local count = count_worker_wakeups() - before
        return count < 10, count .. " wakeups in a second"
      end)
    end)

    cluster.it("replaces its connections after a request is cancelled", function()
      local client, body = uv.new_tcp(), request_body "/hold"
      local head = "POST /call HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: %d\r\n\r\n"
      cluster.await(
        function(resume) client:connect("127.0.0.1", c.nodes.n1.http_port, resume) end
      )
      client:write(head:format(#body) .. body)
      wait_until_held()
      local old = connection()

      client:close_reset()
      cluster.eventually("a new connection is used", function() return connection() ~= old end)
    end)

    cluster.it("replaces its connections at most once in five seconds", function()
      local began_ns, last, replacements = uv.hrtime(), connection(), 0
      for _ = 1, 10 do
        time_out_elsewhere()
        local port = connection()
        if port ~= last then replacements = replacements + 1 end
        last = port
      end
      assert.is_true(replacements <= 1 + (uv.hrtime() - began_ns) / 5e9, replacements)

      -- A timeout within the five seconds takes effect after them.
      time_out_elsewhere()
      set_clock_ahead(5)
      assert.not_equal(last, connection())
    end)

    cluster.it(
      "leaves a busy connection after five minutes, to verify the server again",
      function()
        during_slow_request(function()
          local first = connection()
          for seconds = 50, 200, 50 do
            set_clock_ahead(seconds)
            assert.equal(first, connection())
          end
          set_clock_ahead(300)
          assert.not_equal(first, connection())
        end)
      end
    )

    cluster.it("begins no POST twice, however the service ends its connections", function()
      local CLIENTS, REQUESTS = 8, depth(400, 4000)
      local endings = {}
      for ending in remote:ask("/endings"):gmatch "%S+" do
        table.insert(endings, ending)
      end

      -- Most requests are answered, so that the others meet connections that are reused.
      local outcomes, clients, last_id = {}, {}, 0
      local function send_next()
        last_id = last_id + 1
        local id = last_id
        local ending = id % 5 == 0 and endings[id // 5 % #endings + 1] or "answer"
        outcomes[id] = call(("/end?id=%d&ending=%s"):format(id, ending), {
          body = ("x"):rep(id % 7 == 0 and 100000 or 10),
          timeout_ms = ending == "ignore" and 50 or 500,
        })
      end
      for i = 1, CLIENTS do
        clients[i] = function()
          while last_id < REQUESTS do
            send_next()
          end
        end
      end
      cluster.all(clients)

      local has_begun, seen = {}, {}
      for id in remote:ask("/begun"):gmatch "%d+" do
        assert.is_nil(has_begun[id], ("the request %s has begun twice"):format(id))
        has_begun[id] = true
      end
      for id, outcome in ipairs(outcomes) do
        seen[outcome == tostring(id) and "answered" or outcome] = true
      end
      seen.http_timeout = nil -- An ignored request may fail with its connection before that.
      assert.same({ answered = true, http_failed = true }, seen)
    end)
  end)
end
