-- If sim.lua has `http`, the simulator loads api.lua for its actions. That must also work if
-- api.lua authenticates users.
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

describe("an app with workflows and users", function()
  local function start_with(line)
    local folder <close> = shell.folder()
    shell.must(
      "cp examples/orders/*.lua '%s' && cd '%s' && mv api.lua orders.lua",
      folder.path,
      folder.path
    )
    shell.write(
      folder.path .. "/api.lua",
      ('local api = require "orders"\n%s\nreturn api'):format(line)
    )
    local cluster <close> = sim.cluster { app = folder.path, nodes = 1 }
    assert.is_table((cluster:query("flows.counts", {})))
  end

  it(
    "runs in the simulator",
    function()
      start_with [[api.authenticate = require "moonclave.jwt".verifier { secret = ("k"):rep(32) }]]
    end
  )

  it(
    "can use moonclave.crypto in the simulator",
    function()
      start_with [[
      local crypto = require "moonclave.crypto"
      assert(crypto.hex(crypto.hmac("key", "text")):find "^6afa9046a9579cad143a384c")
      assert(crypto.hex(crypto.hmac(("k"):rep(65), "text")):find "^5b69580123e3d7e788b7e835")
      assert(#crypto.sha256 "x" == 32 and not crypto.equal(crypto.token(), crypto.token()))]]
    end
  )

  it("is told which function the simulator lacks", function()
    assert.error_matches(
      function() start_with 'require "moonclave.jwt".sign {}' end,
      "api.lua calls moonclave.jwt.sign, which the simulator lacks"
    )
    for _, name in ipairs { "md5", "sha1", "hash_password" } do
      assert.error_matches(
        function() start_with(('require "moonclave.crypto".%s "text"'):format(name)) end,
        "moonclave.crypto.*, which the simulator lacks"
      )
    end
  end)
end)

describe("the text of a Lua error", function()
  it("reaches operators, but not users, through workflows", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.bug() error "private" end
      function flows.define.once(flow) return assert(flow:call("pay", {}, { attempts = 1 })) end
      function flows.define.down(flow)
        flow:call("pay", { code = "private", status = 503 }, { attempts = 1 })
      end
      function flows.define.often(flow) return flow:call("pay", {}) end
      return fsm]]
    )
    shell.write(
      folder.path .. "/api.lua",
      'return { actions = { pay = function(err) error(err.code and err or "private") end } }'
    )
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    for _, name in ipairs { "bug", "once", "down", "often" } do
      assert(c:command("flows.start", { id = name, name = name }))
    end
    c:run(2)
    local function check(call, name, arguments)
      local function text(options)
        local result, err = call(c, name, arguments, options)
        return json.encode(result or err.workflow)
      end
      assert.matches("private", text())
      local hidden = text { user = { id = "ann" } }
      assert.is_nil(hidden:find "private" or hidden:find "traceback", hidden)
    end
    check(c.command, "flows.start", { id = "bug", name = "bug" })
    check(c.command, "flows.signal", { id = "bug", name = "go" })
    check(c.query, "flows.result", { id = "down" })
    check(c.query, "flows.list", {})
    for _, id in ipairs { "bug", "once", "down", "often" } do
      check(c.query, "flows.get", { id = id })
    end
  end)
end)

describe("a workflow's step", function()
  it("is called by the app itself, whoever has started or signalled the workflow", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      local function who(_, _, ctx) return ctx.caller.role .. (ctx.user and ctx.user.id or "") end
      fsm.commands.who, fsm.queries.asks = who, who
      function flows.define.ask(flow)
        local first = flow:command("who", {})
        flow:wait "go"
        return first .. " " .. flow:query("asks", {})
      end
      function flows.define.spin() while true do end end
      function fsm.commands.start(_, a, ctx)
        flows.start(a)
        return who(nil, nil, ctx)
      end
      return fsm]]
    )
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    for who, options in pairs {
      write = {},
      anonymous = { caller = { role = "anonymous" } },
      userann = { user = { id = "ann" } },
      adminann = { user = { id = "ann" }, caller = { role = "admin" } },
    } do
      -- The outer command keeps its caller, even if the workflow fails.
      assert.equal(who, c:command("start", { id = who, name = "ask" }, options))
      assert.equal(who, c:command("start", { id = who .. 2, name = "spin" }, options))
      assert(c:command("flows.signal", { id = who, name = "go" }, options))
      c:run(1)
      assert.equal("internal internal", c:query("flows.get", { id = who }).result)
    end
  end)
end)
