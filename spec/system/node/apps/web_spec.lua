-- The features that a web app needs besides its handlers: public/, cookies, api.cors and
-- api.secrets. The same app runs on a cluster with a secret and on a node without one, because
-- `dev` must reject the same requests as production.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local FSM = [[
return { commands = { add = function(state) state.n = (state.n or 0) + 1 end },
  queries = { count = function(state) return state.n or 0 end } }]]

local API = [[
local cluster = require "moonclave.cluster"
if not os.getenv "FROM_ENVIRONMENT" then io.stderr:write "api.lua runs outside a node\n" end
local at_load = moonclave.secret "FROM_ENVIRONMENT"
return {
  access = { ["GET /*"] = "public", ["POST /*"] = "public", ["OPTIONS /*"] = "public" },
  secrets = { "FROM_ENVIRONMENT", "FROM_FILE", %s },
  cors = { origins = { "https://app.example" }, credentials = true, headers = { "x-own" }, expose = { "x-total" } },
  routes = {
    ["POST /add"] = function() return 200, cluster.command "add" end,
    ["GET /cookies"] = function(request) return 200, request.cookies end,
    ["GET /secret/:name"] = function(request)
      return 200, at_load .. " " .. select(2, pcall(moonclave.secret, request.params.name))
    end,
    ["GET /hidden.txt"] = function() return 200, "the route" end,
    ["GET /:any/page"] = function() return 200, "the route" end,
    ["OPTIONS /own"] = function(request)
      return 204, nil, { ["access-control-allow-origin"] = request.headers.origin, ["x-from"] = "the route" }
    end,
  },
}]]

local FILES = {
  ["fsm.lua"] = FSM,
  ["api.lua"] = API:format "",
  ["public/index.html"] = "<h1>home",
  ["public/app.js"] = "let a = [",
  ["public/a b.png"] = "\137PNG\0\255",
  ["public/empty.css"] = "",
  ["public/hidden.txt"] = "the file",
  ["public/help/page"] = "the file",
  ["public/help/index.html"] = "help",
  ["public/.well-known/a.json"] = "{}",
  ["public/.env"] = "private",
  ["notes.txt"] = "private",
  ["README.md"] = "",
  ["img/1"] = "",
  ["img/2"] = "",
  ["img/3"] = "",
  ["img/4"] = "",
  ["img/5"] = "",
  ["img/6"] = "",
}

local OWN, APP, EVIL = "http://127.0.0.1", "https://app.example", "https://evil.example"

describe("a web app", function()
  local folder, app, closed, open, token

  local function write(files)
    for path, text in pairs(files) do
      shell.must("mkdir -p \"$(dirname '%s/%s')\"", app, path)
      cluster.write_file(app .. "/" .. path, text)
    end
  end

  -- Each node has a folder of its own for the app's secrets.
  local function start(name, nodes, flags)
    return cluster.started {
      nodes = nodes,
      app = app,
      flags = flags,
      wrap = function(_, node, program, arguments)
        local secrets = ("%s/%s-%s"):format(folder, name, node)
        shell.must("mkdir '%s' && echo 'value of the file' > '%s/FROM_FILE'", secrets, secrets)
        table.insert(arguments, "--app-secrets=" .. secrets)
        return "env",
          { "FROM_ENVIRONMENT=value-of-the-variable", program, table.unpack(arguments) }
      end,
    }
  end

  local function ask(c, line, headers)
    local method, path = line:match "(%S+) (.*)"
    return assert(
      c:http("n1", method, path, method == "POST" and "" or nil, { headers = headers })
    )
  end

  local function operate(command, ...)
    return cluster.moonclave(
      command,
      "--addr=" .. closed:address "n1",
      "--secret-file=" .. folder .. "/secret",
      ...
    )
  end

  lazy_setup(function()
    folder = cluster.folder()
    app = folder .. "/app"
    write(FILES)
    cluster.write_file(folder .. "/secret", secret.make() .. "\n")
    shell.must("chmod 600 '%s/secret'", folder)
    token = "Bearer " .. secret.operator(folder .. "/secret")
    cluster.run(function()
      closed =
        start("closed", 2, { "--secret-file=" .. folder .. "/secret", "--log-level=debug" })
      open = start("open", 1)
    end)
  end)
  lazy_teardown(function()
    cluster.run(function()
      if closed then closed:close() end
      if open then open:close() end
    end)
    cluster.remove(folder)
  end)

  local function on_both(name, body)
    cluster.it(name .. ", with a secret", function() body(closed) end)
    cluster.it(name .. ", without a secret", function() body(open) end)
  end

  on_both("serves public/ to everybody", function(c)
    for path, wanted in pairs {
      ["/"] = { "<h1>home", "text/html; charset=utf-8" },
      ["/help/"] = { "help", "text/html; charset=utf-8" },
      ["/app.js?v=1"] = { "let a = [", "text/javascript; charset=utf-8" },
      ["/empty.css"] = { "", "text/css; charset=utf-8" },
      ["/a%20b.png"] = { "\137PNG\0\255", "image/png" },
      ["/.well-known/a.json"] = { "{}", "application/json" },
      ["/help/page"] = { "the file", "text/plain; charset=utf-8" },
      ["/hidden.txt"] = { "the route", "text/plain; charset=utf-8" },
    } do
      local answer = ask(c, "GET " .. path)
      assert.same(wanted, { answer.body, answer.headers["content-type"] })
    end
    assert.equal("help/?a=1", ask(c, "GET /help?a=1").headers.location)
    assert.matches("Moonclave", ask(c, "GET /ui/").body)
    assert.equal(404, ask(c, "POST /app.js").status)
  end)

  cluster.it("answers HEAD, and returns 304 for the current ETag", function()
    local head = ask(closed, "HEAD /app.js").headers
    assert.same(
      { "9", "no-cache", "nosniff" },
      { head["content-length"], head["cache-control"], head["x-content-type-options"] }
    )
    for _, known in ipairs { head.etag, "W/" .. head.etag, '"x", ' .. head.etag, "*" } do
      local answer = ask(closed, "GET /app.js", { ["if-none-match"] = known })
      assert.same({ 304, "", head.etag }, { answer.status, answer.body, answer.headers.etag })
    end
    assert.equal(200, ask(closed, "GET /", { ["if-none-match"] = head.etag }).status)
  end)

  cluster.it("serves nothing outside public/", function()
    for path in
      ([[/../fsm.lua /%2e%2e/fsm.lua /..%2ffsm.lua /help/../../fsm.lua /help/../app.js /..\fsm.lua /./app.js
      /%252e%252e/fsm.lua //app.js /app.js%00 /app.js% /app.js/ /fsm.lua /.env
      /../notes.txt /../../secret]]):gmatch "%S+"
    do
      assert.equal(404, ask(closed, "GET " .. path).status, path)
    end
  end)

  cluster.it("passes the request's cookies to a handler", function()
    assert.equal("{}", ask(closed, "GET /cookies").body)
    assert.equal(
      '{"a":"1=2","b":"x; y","c":"","d":"4"}',
      ask(
        closed,
        "GET /cookies",
        { cookie = 'a=1=2; b="x%3B%20y";a=3;junk; c=\r\ncookie: d=4' }
      ).body
    )
  end)

  on_both("rejects a cross-site request with a cookie, and applies nothing", function(c)
    local function count() return ask(c, "GET /v1/query/count", { authorization = token }).body end
    local before = count()
    for _, headers in ipairs {
      { origin = EVIL },
      { origin = "null" },
      { origin = OWN .. ":1" },
      { ["sec-fetch-site"] = "same-site" },
      { ["sec-fetch-site"] = "cross-site", ["sec-fetch-mode"] = "navigate" },
    } do
      headers.cookie = "session=1"
      local answer = ask(c, "POST /add", headers)
      assert.same(
        { 403, nil },
        { answer.status, answer.headers["access-control-allow-origin"] }
      )
      assert.matches("because it has a cookie", answer.body)
    end
    assert.equal(
      403,
      ask(c, "GET /cookies", { cookie = "a=1", ["sec-fetch-site"] = "cross-site" }).status
    )
    assert.equal(before, count())
    for _, headers in ipairs {
      {},
      { origin = OWN },
      { origin = APP, ["sec-fetch-site"] = "cross-site" },
      { origin = "https://proxy.example", ["sec-fetch-site"] = "same-origin" },
    } do
      headers.cookie = "session=1"
      assert.equal(200, ask(c, "POST /add", headers).status)
    end
    assert.equal(
      200,
      ask(
        c,
        "GET /cookies",
        { cookie = "a=1", ["sec-fetch-site"] = "cross-site", ["sec-fetch-mode"] = "navigate" }
      ).status
    )
  end)

  on_both(
    "sends Vary: Origin also without an origin, and to one that is not allowed",
    function(c)
      for _, line in ipairs { "GET /cookies", "GET /app.js" } do
        for _, sent in ipairs { {}, { origin = EVIL } } do
          local headers = ask(c, line, sent).headers
          assert.equal("origin", headers.vary)
          assert.is_nil(headers["access-control-allow-origin"])
        end
      end
      assert.equal("*", ask(c, "GET /v1/client.js").headers["access-control-allow-origin"])
    end
  )

  on_both("answers preflight requests according to api.cors", function(c)
    local function preflight(path, origin)
      return ask(
        c,
        "OPTIONS " .. path,
        { origin = origin, ["access-control-request-method"] = "POST" }
      )
    end
    for _, path in ipairs { "/add", "/v1/command/add", "/v1/query/count", "/v1/client.js" } do
      local answer = preflight(path, APP)
      assert.same({ 204, APP, "true", "origin" }, {
        answer.status,
        answer.headers["access-control-allow-origin"],
        answer.headers["access-control-allow-credentials"],
        answer.headers.vary,
      })
      assert.matches(
        "^authorization, .*, x%-own$",
        answer.headers["access-control-allow-headers"]
      )
      assert.is_nil(preflight(path, EVIL).headers["access-control-allow-origin"])
    end
    assert.equal("the route", preflight("/own", APP).headers["x-from"])
    for _, line in ipairs { "GET /cookies", "GET /app.js", "GET /missing", "GET /readyz" } do
      local headers = ask(c, line, { origin = APP }).headers
      assert.same(
        { APP, "x-total, retry-after, x-request-id, moonclave-warning" },
        { headers["access-control-allow-origin"], headers["access-control-expose-headers"] }
      )
    end
  end)

  on_both(
    "lets an origin in api.cors read an error that is sent before the body arrives",
    function(c)
      local cases =
        { [413] = "content-length: 999999999", [400] = "transfer-encoding: chunked\r\n\r\nx" }
      for status, header in pairs(cases) do
        local stream <close> =
          streams.open(c, "n1", "/cookies", ("origin: %s\r\n%s"):format(APP, header))
        stream:sees(
          "^HTTP/1.1 " .. status .. ".*access%-control%-allow%-origin: " .. APP .. "\r\n.*<end>"
        )
      end
    end
  )

  on_both("gives an origin in api.cors no role and no access to operator paths", function(c)
    assert.equal(401, ask(c, "POST /v1/command/add", { origin = APP }).status)
    for _, line in ipairs {
      "GET /v1/status",
      "POST /v1/admin/deploy",
      "GET /v1/backup",
      "GET /metrics",
    } do
      local answer = ask(c, line, { origin = APP })
      assert.matches("^40[13]$", tostring(answer.status))
      assert.is_nil(answer.headers["access-control-allow-origin"])
    end
  end)

  cluster.it("can read its secrets, which appear in no log, data folder or backup", function()
    assert.equal(
      "value-of-the-variable value of the file",
      ask(closed, "GET /secret/FROM_FILE").body
    )
    assert.matches(
      'list the secret: api.secrets = { "HOME" }',
      ask(closed, "GET /secret/HOME").body
    )
    assert.equal(0, (operate("backup", folder .. "/backup")))
    local find = "grep -rlE '%s' '%s' '%s/backup' || true"
    assert.equal("", shell.must(find, "value.of.the", closed.folder, folder))
    assert.matches("/backup", shell.must(find, "FROM_FILE", closed.folder, folder))
  end)

  cluster.it("is not restored while a node lacks a secret", function()
    local backup, file = folder .. "/backup", folder .. "/closed-n2/FROM_FILE"
    assert.equal(0, (operate("backup", backup)))
    assert(os.rename(file, file .. ".away"))
    local code, text = operate("restore", backup, "-y")
    assert(os.rename(file .. ".away", file))
    assert.matches("nothing was sent: api.lua: the secret FROM_FILE is missing on n2 ", text)
    assert.not_matches("runs outside a node", text)
    assert.equal(1, code)
  end)

  cluster.it(
    "is not deployed while a node lacks a secret, and deploy and check list omitted files",
    function()
      local etag = ask(closed, "GET /app.js").headers.etag
      write { ["api.lua"] = API:format '"NEW"', ["public/app.js"] = "new" }
      cluster.write_file(folder .. "/closed-n1/NEW", "fresh")
      local code, text = operate("deploy", app, "-y")
      assert.matches("nothing was sent: api.lua: the secret NEW is missing on n2 ", text)
      assert.not_matches("--force", text, 1, true)
      assert.same({ 1, "let a = [" }, { code, ask(closed, "GET /app.js").body })
      cluster.write_file(folder .. "/closed-n2/NEW", "fresh")
      code, text = operate("deploy", app, "-y")
      assert.equal(0, code, text)
      local left_out = "6 files in img/, notes.txt: only Lua files and public/ are deployed"
      assert.matches("\nleft out  " .. left_out .. "\n", text)
      assert.equal("new", ask(closed, "GET /app.js", { ["if-none-match"] = etag }).body)
      assert.matches(" fresh$", ask(closed, "GET /secret/NEW").body)
      code, text = cluster.moonclave("check", app, "--entries=0")
      assert.equal(0, code, text)
      assert.matches("note: " .. left_out, text)
    end
  )

  cluster.it(
    "runs no handler on a node that started without one of its secrets, and health names it",
    function()
      open:stop "n1"
      open.options.wrap = nil
      open:launch "n1"
      cluster.eventually("health names it", function()
        local health = open:http("n1", "GET", "/v1/health")
        return health
          and health.body:find 'cannot load api.lua: [^"]*lacks the secret FROM_ENVIRONMENT'
      end)
      assert.is_false(open:ready "n1")
      assert.is_true(ask(open, "GET /secret/FROM_FILE").status >= 400)
    end
  )

  cluster.it("passes `moonclave check` with more than 64 modules", function()
    local modules = {}
    for i = 1, 70 do
      modules[("many/m%d.lua"):format(i)] = "return {}"
    end
    write(modules)
    local code, text = cluster.moonclave("check", app, "--entries=0")
    shell.must("rm -r '%s/many'", app)
    assert.equal(0, code, text)
  end)

  cluster.it("cannot be deployed with a file named secrets.lua", function()
    write { ["secrets.lua"] = "return { key = 'x' }" }
    local code, text = operate("deploy", app, "-y")
    os.remove(app .. "/secrets.lua")
    assert.equal(1, code)
    assert.matches(
      "secrets.lua would go into the log and into every backup: name secrets in api.secrets",
      text
    )
  end)

  cluster.it(
    'that allows the origin "*" rejects cookies, and runs a public OPTIONS route',
    function()
      write {
        ["api.lua"] = [[return { cors = { origins = { "*" } }, routes = { ["OPTIONS /own"] =
      { access = "public", handler = function() return 200, "the route" end } } }]],
      }
      assert.equal(0, (operate("deploy", app, "-y")))
      local answer =
        ask(closed, "GET /v1/query/count", { origin = EVIL, authorization = token })
      assert.same({ 200, EVIL, nil }, {
        answer.status,
        answer.headers["access-control-allow-origin"],
        answer.headers["access-control-allow-credentials"],
      })
      assert.equal(
        403,
        ask(
          closed,
          "GET /v1/query/count",
          { origin = EVIL, authorization = token, cookie = "a=1" }
        ).status
      )
      assert.equal(
        "the route",
        ask(
          closed,
          "OPTIONS /own",
          { origin = EVIL, ["access-control-request-method"] = "PUT" }
        ).body
      )
      write { ["api.lua"] = 'return { cors = { origins = { "*" } } }' }
      assert.equal(0, (operate("deploy", app, "-y")))
      assert.equal(401, ask(closed, "OPTIONS /own").status) -- waits until api.lua has loaded
      local early <close> =
        streams.open(closed, "n1", "/v1/query/count", "content-length: 9\r\norigin: " .. EVIL)
      early:sees("^HTTP/1.1 401.*access%-control%-allow%-origin: " .. EVIL)
    end
  )
end)
