-- Each rule of the analyser finds its mistake in six spellings, and finds nothing in a comment or a
-- string. One machine gives all cases their declarations, so their own source is only read.
local actions = require "moonclave.cli.check.rules.fsm.actions"
local analyser = require "moonclave.cli.check.analyser"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"

package.loaded["moonclave.library"] = {
  read = function(path)
    local file <close> = assert(io.open("lua/" .. path))
    return file:read "a"
  end,
}

local machine = fsm.new()
assert(machine:restore_begin((fsm.bundle {
  ["fsm.lua"] = [[
  local fsm = require "moonclave.fsm" { version = 1 }
  fsm.use("flows", require "moonclave.workflows", { actions = { mial = { attempts = 1 } } })
  fsm.use("quota", require "moonclave.limiter")
  fsm.commands.run, fsm.commands.secret = function() end, function() end
  fsm.declare.run = { arguments = { id = "string", phone = "string?" } }
  fsm.declare.secret = { access = "internal" }
  fsm.sql.tables.t = { key = { "a", "b", "c" }, indexes = { by_end = { "ends" } },
    columns = { a = "integer", b = "integer", c = "integer", ends = "integer?", raw = "bytes" } }
  fsm.sql.queries.find = "SELECT a FROM t WHERE raw LIKE 'x'"
  fsm.declare.find = { arguments = { owner = "string" } }
  fsm.feed("news", { table = "t" })
  return fsm]],
})) == "ok")

local HEADS = {
  ["fsm.lua"] = [[local fsm, lib = require "moonclave.fsm" { version = 1 }, require "lib"
    local flows = fsm.use("flows", require "moonclave.workflows")
    local quota = fsm.use("quota", require "moonclave.limiter")
    local json, cache, class = require "moonclave.json", {}, {}
    function flows.define.wait(flow) flow:wait "paid" end
    %s
    return fsm]],
  ["api.lua"] = [[local cluster, http = require "moonclave.cluster", require "moonclave.http"
    local json, jwt = require "moonclave.json", require "moonclave.jwt"
    local api, lib = { routes = {}, actions = { mail = print } }, require "lib"
    %s
    return api]],
}
local PHONE = { type = "string", optional = true }
local ROUTES = {
  ["POST /a"] = { body = { fields = { id = {} } } },
  ["PATCH /b"] = { body = { patch = true, fields = { phone = PHONE } } },
}

-- Returns the findings of a rule for some code in one script, and for the file lib.lua.
local function findings(rule, script, code, lib)
  local files = { ["lib.lua"] = lib or "return {}" }
  for path, head in pairs(HEADS) do
    files[path] = head:format(path == script and code or "")
    if path ~= script then files[path] = files[path]:gsub('require "lib"', "{}") end
  end
  for path, text in pairs(files) do
    assert(load(text, path))
  end
  return analyser.apply({
    files = files,
    machine = machine,
    level = 5,
    api = { route_types = ROUTES },
    rules = { commands = { run = "write" } },
    old_member = { id = "n1", version = "1.1.0" },
  }, rule)
end

-- `spellings` has the code and lib.lua by a title, and one of them is `direct`.
local function check(rule, script, words, spellings)
  local function count(...)
    local function matches(one) return one.text:find(words, 1, true) and one.line > 0 end
    return #collections.filter(findings(rule, script, ...), matches)
  end
  it(("the rule about %s finds `%s` however it is written"):format(rule, words), function()
    local expected, found = { comment = 0, ["long comment"] = 0, string = 0, ignored = 0 }, {}
    for title, spelling in pairs(spellings) do
      expected[title], found[title] = 1, count(table.unpack(spelling))
    end
    local direct = spellings.direct[1]
    found.comment, found["long comment"] =
      count("-- " .. direct), count("--[[" .. direct .. "]]")
    found.string = count(("local text = [[%s]]"):format(direct))
    found.ignored = count(direct .. " -- check: ignore")
    assert.same(expected, found)
  end)
end

local COMMAND = { "fsm.lua", "function fsm.commands.run(s, a, ctx) %s end" }
local WORKFLOW = { "fsm.lua", "function flows.define.order(f, a) %s end" }
local ROUTE = { "api.lua", 'api.routes["POST /a"] = function(r) %s end' }
local PATCH = { "api.lua", 'api.routes["PATCH /b"] = function(r) %s end' }
local ACTION = { "api.lua", "function api.actions.pay() %s end" }

-- Checks the call `owner.name(arguments)`, which may follow other code. A module or a library comes
-- from another file. A local value cannot, so a table holds it.
local function call(rule, words, place, code, before)
  local owner, name, arguments = code:match "^([%w_.]-)%.?([%w_]+)%((.*)%)$"
  local callee = owner == "" and name or owner .. "." .. name
  local is_global = owner == "" or owner == "os" or owner == "table" or owner == "math"
  local module = ({ cluster = 1, http = 1, json = 1, jwt = 1 })[owner]
  local export = is_global and callee
    or module and ('require "moonclave.%s".%s'):format(owner, name)
  local rest = arguments == "" and "" or ", " .. arguments

  local function spelled(text, ...)
    return place[2]:format((before or "") .. " " .. text:format(...))
  end
  check(rule, place[1], words, {
    direct = { spelled("%s", code) },
    pcall = { spelled("local ok = pcall(%s%s)", callee, rest) },
    xpcall = { spelled("local ok = xpcall(%s, tostring%s)", callee, rest) },
    ["a local"] = { spelled("local g = %s g(%s)", callee, arguments) },
    renamed = owner == "" and { spelled("local try = pcall try(%s%s)", callee, rest) }
      or { spelled("local m = %s m.%s(%s)", owner, name, arguments) },
    elsewhere = export
        and { spelled("lib.g(%s)", arguments), "return { g = " .. export .. " }" }
      or { spelled("local held = { m = %s } held.m.%s(%s)", owner, name, arguments) },
  })
end

-- Checks the field `key` of the table `owner`. The other file has the value, unless that uses a
-- local of the script. Then a table holds it.
local function entry(rule, words, script, owner, key, value, uses_locals)
  local field = ("%s[%q]"):format(owner, key)
  check(rule, script, words, {
    direct = { ("%s = %s"):format(key:find "%W" and field or owner .. "." .. key, value) },
    ["among others"] = { ("local other other, %s = 1, %s"):format(field, value) },
    constructor = { ("%s = { [%q] = %s }"):format(owner, key, value) },
    renamed = { ("local m = %s m[%q] = %s"):format(owner, key, value) },
    ["a local"] = { ("local v = %s %s = v"):format(value, field) },
    elsewhere = uses_locals
        and { ("local held = { v = %s } %s = held.v"):format(value, field) }
      or { field .. " = lib.v", ("local M = {} M.v = %s return M"):format(value) },
  })
end

local function command(rule, words, body, uses_locals)
  local value = ("function(s, a, c) %s end"):format(body)
  entry(rule, words, "fsm.lua", "fsm.commands", "run", value, uses_locals)
end

local function route(rule, words, body, uses_locals)
  local value = ("function(r) %s end"):format(body)
  entry(rule, words, "api.lua", "api.routes", "POST /a", value, uses_locals)
end

-- stylua: ignore start
describe("for a call,", function()
  call("globals", "os.time() is not available", COMMAND, "os.time()")
  call("globals", "os.date without a time", COMMAND, "os.date('%F')")
  call("variables", "changes cache", COMMAND, "table.insert(cache, 1)")
  call("stored tables", "second place", COMMAND, "table.insert(s.list, u)", "local u = {} s.u = u")
  call("level", "which level 5 lacks", COMMAND, "json.decode_plain(a.id)")
  call("commands", "no command `rnu`", COMMAND, "ctx.after(1, 'rnu')")
  call("arguments", "no further argument", COMMAND, "ctx.sql.get('t', {}, {})")
  call("arguments", "no further argument", COMMAND, "expire(s, 1, 2, {})")
  call("keys", "leaves a hole", COMMAND, "expire(s.list, 1, ctx.time)", "table.insert(s.list, 1)")
  call("keys", "prefix", COMMAND, "range(s.t, { prefix = s.teams[a.id] })")
  call("keys", "`to`", COMMAND, "range(s.t, { to = key(1) })", "s.t[key(1, a.id)] = 1")
  call("keys", "window", COMMAND, "quota.take({ name = a.id, limit = 1, window_ms = 1 })",
    "quota.take { name = a.id, limit = 1, window_ms = 2 }")
  call("ranges", "no `from`", COMMAND, "ctx.sql.range('t.by_end', 'all', { to = 5 })")
  call("prefixes", "always fails", COMMAND, "ctx.sql.delete('t', { a = 1 }, 'all')")
  call("deletions", "the feed `news`", COMMAND, "ctx.sql.delete('t', a)")
  call("signals", "signal `payed`", COMMAND, "flows.signal({ id = a.id, name = 'payed' })")
  call("background work", "uses `run`", COMMAND, "ctx.every(1, 'run')")

  call("compensations", "the call of `mail`", WORKFLOW, "f.call(f, 'mail')")
  call("actions", "has no `mial`", WORKFLOW, "f.call(f, 'mial')")
  call("actions", "action `refund`", WORKFLOW, "f.add_compensation(f, 'refund')")
  call("background work", "uses `run`", WORKFLOW, "f.command(f, 'run')")

  call("commands", "no command `rnu`", ROUTE, "cluster.command('rnu')")
  call("commands", "no query `fnid`", ROUTE, "cluster.query('fnid')")
  call("retries", "may_differ", ROUTE, "cluster.command('run', { id = os.time() })")
  call("decoding", "NaN", ROUTE, "json.decode(r.body)")
  call("fields", "has no `parse`", ROUTE, "json.parse(r.body)")
  call("arguments", "merge it into the options", ROUTE, "http.request({}, { a = 1 })")
  call("arguments", "option `http2`", ROUTE, "http.request({ http2 = true })")
  call("arguments", "cannot require a value", ROUTE, "jwt.verify('', { claims = { a = 1 } })")
  call("arguments", "`key_id` has no effect", ROUTE, "jwt.verifier({ key_id = 'a' })")
  call("patches", "omitted or null", PATCH, "cluster.command('run', r.data)")
  call("responses", "status of this response", ACTION, "http.request({})")
end)

describe("for a function,", function()
  command("globals", "total is a global", "total = 1")
  command("globals", "cannot be set", "string.trim = 1")
  command("globals", "nothing does not exist", "return nothing")
  command("globals", "math.pow is not available", "local m = math return m.pow(1, 2)")
  command("globals", "only the function key", "return s[key]")
  command("variables", "changes cache", "cache.n = 1", true)
  command("stored tables", "leaves a hole", "for _ in ipairs(s.l) do end s.l[a.id] = nil")
  command("results", "remove `assert`", "assert(fsm.command 'secret')", true)
  command("results", "always nil", "local take = quota.take local _, err = take {}", true)
  command("fields", "`di` is always nil", "return a.di")
  command("commands", "no command `rnu`", "c.at(1, 'rnu')")
  command("keys", "clears the expiry", "expire(s.t, a.id, c.time) s.t[a.id] = s.t[a.id] + 1")
  entry("caught steps", "moonclave.try", "fsm.lua", "flows.define", "order",
    "function(f) pcall(function() f:sleep(1) end) end")

  route("fields", "`di` is always nil", "return r.data.di")
  route("fields", "lower-case names", "local h = r.headers return h.Host")
  route("globals of handlers", "all requests share", "hits = 1")
  route("globals of handlers", "no variable nothing", "return nothing")
  route("statuses", "429 or 503", "cluster.command 'run' "
    .. "if not pcall(cluster.command, 'run') then return 503 end", true)
end)

describe("for a declaration,", function()
  entry("aliases", "another name", "fsm.lua", "fsm.commands", "open", "fsm.commands.secret", true)
  entry("declarations", "define __le too", "fsm.lua", "class", "__lt", "rawequal")
  entry("declarations", "no effect outside", "fsm.lua", "fsm.declare", "run",
    "{ arguments = { id = { type = 'string', references = 't' } } }")
  entry("unused arguments", "argument `owner`", "fsm.lua", "fsm.declare", "find",
    "{ arguments = { owner = 'string' } }")
  entry("patterns", "LIKE on the bytes", "fsm.lua", "fsm.sql.queries", "find", "'SELECT'")
  entry("options of actions", "names `mial`", "fsm.lua", "class.actions", "mial", "{}")
  entry("actions", "action `refund`", "fsm.lua", "class", "compensation", "'refund'")
end)
-- stylua: ignore end

it("an action or a secret counts only if it is code", function()
  local files = {
    ["fsm.lua"] = "return { commands = {} }",
    ["api.lua"] = [==[local KEY = "KEY"
      local api = { actions = require "actions", secrets = { KEY, --[[ "OLD" ]] "--", "NEW" } }
      -- function api.actions.charge() end
      local help = 'api.actions.refund = 1, secrets = { "TEXT" }'
      api.actions["mail"] = print
      return api]==],
    ["actions.lua"] = "return { ship = print }",
  }
  assert.same({ "mail", "ship" }, collections.keys(actions.defined(files)))
  local secrets =
    require "moonclave.cli.check.bundle.loading".listed_secrets((fsm.bundle(files)))
  assert.same({ "KEY", "NEW" }, secrets)
end)
