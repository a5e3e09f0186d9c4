-- The problems that an app reports about itself, as real nodes serve them.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local FSM = [[
local fsm = { commands = {}, queries = {} }
function fsm.commands.set(state, command) state.mode = command.mode end
function fsm.health(state)
  if state.mode == "fails" then error "ann@example.com is broken" end
  return state.mode == "late" and {
    { code = "late", severity = "critical", count = 2, message = "pay", detail = "ann@example.com" },
    { code = "late", severity = "critical", count = 3, message = "ship" },
  }
end
return fsm]]

describe("an app's own problems", function()
  cluster.it(
    "appear in health and the metrics, leave the nodes in service, and hide details from readers",
    function()
      local folder <close> = shell.folder()
      local file = folder.path .. "/secret"
      shell.must("mkdir '%s/app'", folder.path)
      shell.write(folder.path .. "/app/fsm.lua", FSM)
      shell.write(file, secret.make() .. "\n")
      shell.must("chmod 600 '%s'", file)
      local c <close> = cluster.new {
        app = folder.path .. "/app",
        flags = { "--secret-file=" .. file },
      }
      c:start()

      local function ask(role, node, method, path, body)
        local token = assert(secret.token(file, role, role, 4102444800))
        return c:http(
          node,
          method,
          path,
          body,
          { headers = { authorization = "Bearer " .. token } }
        ) or {}
      end
      local function answers(role, node, path, text)
        return cluster.eventually(("%s of %s has %s"):format(path, node, text), function()
          local answer = ask(role, node, "GET", path)
          return answer.status == 200 and answer.body:find(text, 1, true) and answer.body,
            answer.body
        end)
      end
      local function set(mode)
        local body = ('{"mode":"%s"}'):format(mode)
        cluster.eventually(
          "the mode is set",
          function() return ask("write", "n1", "POST", "/v1/command/set", body).status == 200 end
        )
      end
      local function health_says(wanted, pattern)
        cluster.eventually("health says " .. pattern, function()
          local code, text =
            cluster.moonclave("health", "--addr", c:address "n2", "--secret-file", file)
          return code == wanted and text:find(pattern), text
        end)
      end
      local function check_readers(code)
        for _, node in ipairs(c.names) do
          for _, path in ipairs { "/v1/health", "/v1/overview", "/metrics" } do
            assert.not_matches("ann@", answers("read", node, path, code))
          end
          assert.not_matches("ann@", answers("read", node, "/v1/status", '"id"'))
          answers("operate", node, "/v1/health", "ann@example.com")
          answers("read", node, "/readyz", "true")
        end
      end

      set "late"
      health_says(
        4,
        "^app degraded: 3 of 3 voters, survives the loss of 1: app: pay %(2%) %(and 1 more%)\n"
          .. "  %[fix_app%] app: pay %(2%)\n    ann@example.com\n"
          .. "  %[fix_app%] app: ship %(3%)\nremedy: fix_app"
      )
      answers("read", "n3", "/metrics", 'app_problems{code="app.late",severity="critical"} 5\n')
      check_readers "app.late"

      set "fails"
      health_says(
        4,
        "app: the health function fails.*\n    fsm.lua:4: ann@example.com is broken"
      )
      check_readers "health_failed"

      set "fine"
      health_says(0, "^healthy: 3 of 3 voters")
    end
  )
end)
