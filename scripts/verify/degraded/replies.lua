-- One token saves documents of 100 kB with a keyed command that returns them.
local cluster = require "support.cluster"

local BODY = ('{"text":"%s"}'):format(("x"):rep(100000))

require "degraded.greedy".run {
  fsm = [[
    function fsm.commands.save(state, document)
      state.text = document.text
      return document
    end
  ]],
  greedy = function(c, going)
    local sent, saved = 0, 0
    local function save()
      local client = c:client(c:leader())
      while going() do
        sent = sent + 1
        local headers = { authorization = c.headers.authorization, ["idempotency-key"] = sent }
        local answer =
          assert(client:request("POST", "/v1/command/save", BODY, { headers = headers }))
        if answer.status == 200 then saved = saved + 1 end
      end
      client:close()
    end
    cluster.all { save, save, save, save }
    print(("greedy token: %d of %d documents saved"):format(saved, sent))
    assert(saved < sent, "the token did not reach its limit: give the case more time")
    local _, health =
      cluster.moonclave("health", "--addr", c:address "n1", "--secret-file", c.secret)
    print("health: " .. assert(health:match "rejected the token greedy[^\n]*", health))
  end,
}
