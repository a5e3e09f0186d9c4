-- With clients_max = 300, one user and one token keep opening streams on every node. Besides the
-- other token, another user sends commands.
local cluster = require "support.cluster"
local sockets = require "support.clients.sockets"

local STREAM = "GET /v1/query/nothing?live HTTP/1.1\r\nauthorization: %s\r\n\r\n"

require "degraded.greedy".run {
  flags = { "--clients-max=300" },
  fsm = [[
    fsm.declare = { nothing = { access = "user" }, visit = { access = "user" } }
    function fsm.queries.nothing() end
    function fsm.commands.visit() end
  ]],
  api = [[
    return {
      authenticate = function(request) return { id = request.headers.authorization } end,
    }
  ]],
  greedy = function(c, going)
    local crowd <close> = sockets.crowd()
    local opened, sent, succeeded = { user = 0, token = 0 }, 0, 0
    local function open_streams(kind, authorization)
      while going() do
        for _, node in pairs(c.nodes) do
          local one = crowd:open(node.http_port, STREAM:format(authorization))
          local _, is_rejected = one:read_until "data:"
          if is_rejected then
            one.stream:close()
          else
            opened[kind] = opened[kind] + 1
          end
        end
        cluster.sleep(2)
      end
    end
    local function visit()
      while going() do
        local answer = c:http(
          c.names[sent % 3 + 1],
          "POST",
          "/v1/command/visit",
          "{}",
          { headers = { authorization = "bob" } }
        )
        sent, succeeded = sent + 1, succeeded + (answer and answer.status == 200 and 1 or 0)
        cluster.sleep(50)
      end
    end
    cluster.all {
      function() open_streams("user", "mallory") end,
      function() open_streams("token", c.headers.authorization) end,
      visit,
    }
    print(
      ("of %d streams on 3 nodes, the greedy user got %d and the greedy token %d"):format(
        #crowd,
        opened.user,
        opened.token
      )
    )
    print(("other user: %d of %d commands succeeded"):format(succeeded, sent))
    assert(succeeded == sent, "the greedy clients disturbed the other user")
  end,
}
