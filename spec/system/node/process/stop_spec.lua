-- How a node stops: gracefully on a signal, or when its standard input closes if --stop-with-stdin
-- is given.
local cluster = require "support.cluster"
local expect = require "support.expect"
local uv = require "luv"

describe("a node that is told to stop", function()
  cluster.it("exits with code 0, and frees its address for the next start", function()
    local c <close> = cluster.new { nodes = 1 }
    for _ = 1, 3 do
      c:start()
      assert.are.equal(
        200,
        assert(c:http("n1", "POST", "/v1/command/put", '{"key":"a","value":"1"}')).status
      )
      c:signal("n1", "sigterm")
      assert.are.same({ 0, 0 }, { cluster.wait(c.nodes.n1.process) })
    end
  end)

  cluster.it("exits while it still waits for the peers of an uninitialized cluster", function()
    local c <close> = cluster.new()
    c:launch "n1"
    cluster.eventually("it is up", function() return c:http("n1", "GET", "/healthz") end)
    c:signal("n1", "sigint")
    assert.are.same({ 0, 0 }, { cluster.wait(c.nodes.n1.process) })
  end)

  cluster.it("answers requests in progress with 200 or 503, and accepts no more", function()
    local c <close> = cluster.started { nodes = 1 }
    local answered, bodies = 0, {}
    for i = 1, 20 do
      bodies[i] = function()
        local client = c:client "n1"
        local body = ('{"key":"k%d","value":"1"}'):format(i)
        while true do
          local answer, why = client:request("POST", "/v1/command/put", body)
          if not answer then
            assert.is_true(why == "lost" or why == "refused", why)
            break
          end
          assert.is_true(answer.status == 200 or answer.status == 503, answer.body)
          answered = answered + 1
        end
        client:close()
      end
    end
    bodies[21] = function()
      cluster.eventually("work is under way", function() return answered > 200 end)
      c:signal("n1", "sigterm")
    end
    cluster.all(bodies)
    assert.are.same({ 0, 0 }, { cluster.wait(c.nodes.n1.process) })
  end)

  cluster.it("by the end of its standard input exits, if --stop-with-stdin is given", function()
    local c <close> = cluster.new { nodes = 1 }
    local input = uv.new_pipe()
    local code
    local handle
    handle = uv.spawn(cluster.program, {
      args = c:arguments("n1", { "--stop-with-stdin" }),
      stdio = { input, nil, nil },
    }, function(status, signal)
      code = status + signal
      handle:close()
    end)
    cluster.eventually("it is ready", function()
      local answer = c:http("n1", "GET", "/readyz")
      return answer and answer.status == 200
    end)
    input:close()
    cluster.eventually("it has ended", function() return code end)
    assert.are.equal(0, code)
  end)
end)

describe("a node whose port or data folder is in use", function()
  cluster.it("reports that in one line, and exits with code 1", function()
    local c <close> = cluster.started { nodes = 1 }
    local other = "127.0.0.1:" .. cluster.free_port()
    local taken = "127.0.0.1:" .. c.nodes.n1.port
    local cases = {
      {
        "start",
        c.app,
        "--id=n2",
        "--addr=" .. taken,
        "--peers=" .. taken,
        "--data=" .. c.folder .. "/n2",
      },
      {
        "start",
        c.app,
        "--id=n2",
        "--addr=" .. other,
        "--peers=" .. other,
        "--data=" .. c.folder .. "/n2",
        "--http=" .. taken,
      },
      {
        "start",
        c.app,
        "--id=n1",
        "--addr=" .. other,
        "--peers=" .. other,
        "--data=" .. c.folder .. "/n1",
      },
    }
    for _, arguments in ipairs(cases) do
      local text = expect.exit(1, cluster.execute(cluster.program, arguments))
      assert.is_truthy(text:match "^moonclave: [^\n]+\n$", text)
      assert.is_truthy(text:find("use", 1, true), text)
    end
  end)
end)
