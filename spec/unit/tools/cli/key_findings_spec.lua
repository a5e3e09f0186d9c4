-- The findings of `moonclave check` about expiries, ranges and limits. In each app, a line that
-- ends with the comment `--!` must be reported, and no other line.
local analyser = require "moonclave.cli.check.analyser"
local follow_paths = require "moonclave.cli.check.rules.paths"
local fsm = require "moonclave.fsmcore"

local HEAD =
  [[local fsm = require "moonclave.fsm" { version = 1 } local c, q = fsm.commands, fsm.queries ]]

-- `app` is the body of fsm.lua, or a list of it with further files by name.
local function check(rule, shared, app)
  local files = type(app) == "table" and app or { app }
  files["fsm.lua"], files[1] = HEAD .. shared .. "\n" .. files[1] .. "\nreturn fsm", nil
  local machine = fsm.new()
  local code, problem = machine:load(fsm.bundle(files), {}, { index = 1, term = 1 })
  assert.equal("ok", code, problem)

  local expected, found = {}, {}
  for path, text in pairs(files) do
    local number = 0
    for line in text:gmatch "([^\n]*)\n?" do
      number = number + 1
      expected[("%s:%d"):format(path, number)] = line:find "%-%-!$" and rule
    end
  end
  for _, one in ipairs(analyser.apply({ machine = machine, files = files }, "keys")) do
    found[("%s:%d"):format(one.file, one.line)] = one.rule
  end
  assert.same(expected, found)
end

local function cases(rule, shared, wrong, correct)
  for verb, apps in pairs { reports = wrong, accepts = correct } do
    for title, app in pairs(apps) do
      it(verb .. " " .. title, function() check(rule, shared, app) end)
    end
  end
end

describe(
  "check, where every session is stored with an expiry,",
  function()
    cases(
      "expiry",
      [[function c.open(s, a, ctx)
    s.sessions[a.id] = { user = a.user } expire(s.sessions, a.id, ctx.time + 9000) end]],
      {
        ["a replaced record"] = [[function c.theme(s, a) s.sessions[a.id] = { theme = a.theme } end --!]],
        ["a changed copy"] = [[function c.theme(s, a) local new = copy(s.sessions[a.id])
      new.theme = a.theme s.sessions[a.id] = new end --!]],
        ["an assignment through a local"] = [[function c.x(s, a) local t = s.sessions
      t[a.id] = {} end --!]],
        ["a helper in another file"] = {
          [[local store = require "store" function c.x(s, a) store.put(s.sessions, a.id, {}) end]],
          ["store.lua"] = "local M = {} function M.put(t, k, v)\nt[k] = v end --!\nreturn M",
        },
        ["a wrapped command"] = [[local function guarded(f) return function(...) return f(...) end end
      c.x = guarded(function(s, a) s.sessions[a.id] = {} end) --!
      c.y = guarded(function() end)]],
        ["an operation from a table"] = [[local OPS = {}
      function OPS.set(state, op) state.sessions[op.id] = {} end --!
      function c.x(s, a) OPS[a.verb](s, a) end]],
        ["a loop over all keys"] = [[function c.x(s) for id, old in pairs(s.sessions) do
      s.sessions[id] = { user = old.user } end end --!]],
        ["an expiry that is only read"] = [[function c.x(s, a) local left = expires(s.sessions, a.id)
      s.sessions[a.id] = { left = left } end --!]],
        ["an expiry of another table"] = [[function c.x(s, a, ctx)
      s.sessions[a.id] = {} --!
      expire(s.codes, a.id, ctx.time + 9) end]],
      },
      {
        ["a changed field"] = [[function c.x(s, a) s.sessions[a.id].theme = a.theme end]],
        ["a deletion"] = [[function c.x(s, a) s.sessions[a.id] = nil end]],
        ["the same table again"] = [[function c.x(s, a) local one = s.sessions[a.id] or {}
      one.theme = a.theme s.sessions[a.id] = one end]],
        ["a key that is made permanent"] = [[function c.x(s, a)
      s.sessions[a.id] = {} expire(s.sessions, a.id, nil) end]],
        ["a kept expiry"] = [[function c.x(s, a) local time = expires(s.sessions, a.id)
      s.sessions[a.id] = {} if time then expire(s.sessions, a.id, time) end end]],
        ["an expiry in a helper, a caller or another command"] = [[
      local function put(t, k) t[k] = {} end
      local function touch(s, id, ctx) expire(s.sessions, id, ctx.time + 9) end
      function c.touch(s, a, ctx) touch(s, a.id, ctx) end
      function c.x(s, a, ctx) put(s.sessions, a.id) put(s.users, a.id) touch(s, a.id, ctx) end
      function c.y(s, a) s.sessions[a.id] = {} fsm.command("touch", a) end]],
        ["an expiry in a method"] = [[local Store = {} Store.__index = Store
      function Store:touch(k, ctx) expire(self.t, k, ctx.time + 9) end
      function c.x(s, a, ctx) s.sessions[a.id] = {}
      setmetatable({ t = s.sessions }, Store):touch(a.id, ctx) end]],
        ["an expiry in a function that an argument chooses"] = [[
      local TTL = { short = function(t, k, ctx) expire(t, k, ctx.time + 9) end }
      function c.x(s, a, ctx) s.sessions[a.id] = {} TTL[a.kind](s.sessions, a.id, ctx) end]],
        ["an expiry in xpcall"] = [[function c.x(s, a, ctx) s.sessions[a.id] = {}
      xpcall(expire, tostring, s.sessions, a.id, ctx.time + 9) end]],
        ["a value that many branches choose"] = "function c.x(_, a) local v = a.v "
          .. ("if a.deeper then v = v.next end "):rep(40)
          .. "v.seen = true end",
        ["deeply nested loops"] = "function c.x(s) "
          .. ("for _, n in ipairs { 1, 2, 3, 4, 5, 6, 7, 8 } do "):rep(9)
          .. "s.last = n "
          .. ("end "):rep(10),
        ["a key that does not exist"] = [[function c.x(s, a)
      if s.sessions[a.id] then error { code = "exists" } end s.sessions[a.id] = {} end]],
        ["a new id"] = [[function c.x(s, _, ctx) s.sessions[ctx.new_id()] = {} end
      function c.y(s) s.last = s.last + 1 s.sessions[s.last] = {} end]],
        ["a second loop that sets the expiries"] = [[function c.x(s, a, ctx)
      for _, id in ipairs(a.ids) do s.sessions[id] = {} end
      for _, id in ipairs(a.ids) do expire(s.sessions, id, ctx.time + 9) end end]],
        ["a module's table of the same name"] = [[fsm.use("m", { commands = {
      set = function(state, a) state.sessions[a.id] = {} end } })]],
        ["an ignored line"] = [[function c.x(s, a) s.sessions[a.id] = {} end -- check: ignore]],
      }
    )
  end
)

describe(
  "check, where only some keys expire,",
  function()
    cases("expiry", "", {
      ["a counter that expires only after its first count"] = [[function c.x(s, a, ctx)
      local n = (s.t[a.k] or 0) + 1
      s.t[a.k] = n --!
      if n == 1 then expire(s.t, a.k, ctx.time + 9) end end]],
      ["a return before the expiry"] = [[function c.x(s, a, ctx)
      s.t[a.k] = (s.t[a.k] or 0) + 1 --!
      if s.t[a.k] > 5 then return "blocked" end expire(s.t, a.k, ctx.time + 9) end]],
      ["an append beside a put with an optional TTL"] = [[function c.put(s, a, ctx)
      s.t[a.k] = a.v if a.ttl then expire(s.t, a.k, ctx.time + a.ttl) end end
      function c.append(s, a) s.t[a.k] = s.t[a.k] .. a.v end --!]],
      ["a key in a nested table"] = [[function c.x(s, a, ctx) local codes = s.users[a.user].codes
      codes[a.k] = 0 expire(codes, a.k, ctx.time + 9) end
      function c.y(s, a) s.users[a.name].codes[a.k] = 1 end --!]],
      ["a field of a record"] = [[function c.x(s, a, ctx) local user = s.users[a.user]
      user.code = a.code expire(user, "code", ctx.time + 9) end
      function c.y(s, a) s.users[a.user].name = a.name
      s.users[a.user].code = a.code end --!]],
    }, {
      ["a put with an optional TTL"] = [[function c.put(s, a, ctx)
      s.t[a.k] = { version = (s.t[a.k] and s.t[a.k].version or 0) + 1 }
      if a.ttl then expire(s.t, a.k, ctx.time + a.ttl) end end
      function c.set(s, a, ctx) s.t[a.k] = a.v expire(s.t, a.k, a.ttl and ctx.time + a.ttl) end
      function c.load(s, a) s.t[a.k] = a.v end]],
      ["a helper with an optional TTL"] = [[local function put(t, k, v, time)
      t[k] = v if not time then return end expire(t, k, time) end
      function c.x(s, a, ctx) put(s.t, a.k, a.v, ctx.time + 9) end
      function c.y(s, a) put(s.t, a.k, a.v) end]],
      ["a record that expires after it is finished"] = [[function c.add(s, a) s.jobs[a.id] = {} end
      function c.finish(s, a, ctx) s.jobs[a.id].done = true expire(s.jobs, a.id, ctx.time + 9) end]],
      ["a counter that is rejected before its expiry"] = [[function c.x(s, a, ctx)
      s.t[a.k] = (s.t[a.k] or 0) + 1
      if s.t[a.k] > 5 then error { code = "blocked" } end expire(s.t, a.k, ctx.time + 9) end]],
      ["keys with another prefix"] = [[function c.x(s, a, ctx)
      s.t["code:" .. a.k] = 1 expire(s.t, "code:" .. a.k, ctx.time + 9) end
      function c.y(s, a) s.t["user:" .. a.k] = s.t["user:" .. a.k] + 1 end]],
    })
  end
)

describe("check, for elements that expire,", function()
  local EXPIRE = "function c.hide(s, a, ctx) expire(s.list, a.n, ctx.time + 9) end --!\n"
  cases("expiring element", "", {
    ["a list that table.insert fills"] = EXPIRE
      .. "function c.x(s) table.insert(s.list, 1) end",
    ["a list that is filled by its length"] = EXPIRE
      .. "function c.x(s) s.list[#s.list + 1] = 1 end",
    ["a list that ipairs reads"] = EXPIRE
      .. "function q.x(s) for _ in ipairs(s.list) do end end",
    ["an array of init"] = EXPIRE
      .. "function fsm.init() return { list = moonclave.array {} } end",
    ["a list for each user"] = [[function c.x(s, a, ctx) local box = s.boxes[a.user]
      if not box then box = {} s.boxes[a.user] = box end
      local n = #box + 1 box[n] = a.text
      expire(box, n, ctx.time + 9) end --!]],
    ["a list in a new record"] = [[function c.x(s, a, ctx) local user = { notes = {} }
      s.users[a.id] = user table.insert(user.notes, "welcome")
      expire(user.notes, 1, ctx.time + 9) end --!]],
  }, {
    ["increasing ids"] = [[function c.x(s, a, ctx) local id, all = ctx.new_id(), {}
      s.list[id] = a expire(s.list, id, ctx.time + 9)
      for _, one in pairs(s.list) do table.insert(all, one) end end]],
    ["a list that expires as a whole"] = [[function c.x(s, a, ctx)
      table.insert(s.carts[a.id], 1) expire(s.carts, a.id, ctx.time + 9) end]],
    ["a field of an element"] = [[function c.x(s, _, ctx)
      table.insert(s.list, { new = true }) expire(s.list[#s.list], "new", ctx.time + 9) end]],
    ["an expiry that is cleared"] = [[function c.x(s) table.insert(s.list, 1) expire(s.list, 1, nil) end]],
  })
end)

describe("check, for the prefix of a range,", function()
  local function query(body, arguments)
    return ("fsm.declare.x = { arguments = %s }\nfunction q.x(s, a, ctx) %s\nend"):format(
      arguments or "nil",
      body
    )
  end
  local function read(user)
    return ('ctx.sql.range("notes", { user = %s, tenant = a.tenant })'):format(user)
  end
  local WHO = [[local function who() local id = s.tokens[a.token]
    if not id then return nil, "unknown" end return id end local user, err = who() ]]
  local OPTIONAL = '{ tenant = "string", user = "string?" }'

  cases(
    "prefix",
    [[fsm.sql.tables.notes = { key = { "tenant", "user", "n" },
    columns = { tenant = "string", user = "string", n = "integer", tag = "string?" },
    indexes = { by_tag = { "user", "tag" }, by_owner = { "tag", "user" } } }
    local function me(ctx) if ctx.user then return ctx.user.id end end
    local function reject(code) error { code = code } end]],
    {
      ["an anonymous caller"] = query(read "ctx.user and ctx.user.id" .. " --!"),
      ["a helper that can return nothing"] = query(read "me(ctx)" .. " --!"),
      ["an undeclared argument"] = query(read "a.user" .. " --!"),
      ["an optional argument"] = query(read "a.user" .. " --!", OPTIONAL),
      ["a lookup in the state"] = query(read "s.tokens[a.token]" .. " --!"),
      ["a local that a branch sets"] = query(
        "local id if ctx.user then id = ctx.user.id end " .. read "id" .. " --!"
      ),
      ["a predicate that nil passes"] = query(
        "local function fits(x) if x == nil then return true end return #x < 9 end "
          .. "assert(fits(a.user)) "
          .. read "a.user"
          .. " --!"
      ),
      ["an error that is not tested"] = query(WHO .. read "user" .. " --!"),
      ["a test that nil passes"] = query(
        "if a.user and a.user ~= me(ctx) then reject 'no' end " .. read "a.user" .. " --!",
        OPTIONAL
      ),
      ["an index"] = query [[ctx.sql.range("notes.by_owner", { tag = "a", user = me(ctx) }) --!]],
      ["a caller that a local makes nil"] = query(
        "local id = ctx.user and ctx.user.id or nil " .. read "id" .. " --!"
      ),
      ["a lookup that a helper makes nil"] = query(
        "local function id() return s.tokens[a.token] or nil end " .. read "id()" .. " --!"
      ),
      ["a filter without `or nil`"] = query [[count(s.notes, { prefix = a.tag and key(a.tag) }) --!]],
      ["a range of the state"] = query [[range(s.notes, { prefix = ctx.user and key(ctx.user.id) }) --!]],
      ["a count of the state"] = query [[local options = { prefix = me(ctx) } count(s.notes, options) --!]],
    },
    {
      ["an id that raises for an anonymous caller"] = query(read "ctx.user.id"),
      ["an assertion"] = query(read "assert(ctx.user and ctx.user.id)"),
      ["a rejection of the caller"] = query(
        "if not ctx.user then reject 'no' end " .. read "me(ctx)"
      ),
      ["an early return"] = query(
        "local id = me(ctx) if id == nil then return {} end " .. read "id"
      ),
      ["a rejection in `or`"] = query(read "me(ctx) or reject 'no'"),
      ["a default"] = query(read "me(ctx) or ''"),
      ["a required argument"] = query(read "a.user", '{ tenant = "string", user = "string" }'),
      ["a test of the type"] = query(
        "if type(a.user) ~= 'string' then reject 'no' end " .. read "a.user"
      ),
      ["an error that is tested"] = query(WHO .. "if err then reject(err) end " .. read "user"),
      ["a predicate with several returns"] = query(
        "local function fits(x) if type(x) ~= 'string' then return false end return #x < 9 end "
          .. "if not fits(a.user) then reject 'no' end "
          .. read "a.user"
      ),
      ["a validator"] = query(
        "local function need(...) for _, name in ipairs { ... } do assert(a[name]) end end "
          .. "need('tenant', 'user') "
          .. read "a.user"
      ),
      ["a pattern"] = query("assert(string.match(a.user, '^%w+$')) " .. read "a.user"),
      ["a number"] = query("if not math.type(a.user) then return end " .. read "a.user"),
      ["an element in a numeric loop"] = query(
        "for i = 1, #s.users do " .. read "s.users[i]" .. " end"
      ),
      ["a lookup of the value"] = query(
        "if not s.users[a.user] then reject 'no' end " .. read "a.user"
      ),
      ["a filter in an `if`"] = query(
        [[local prefix = { tenant = a.tenant }
      if a.user then prefix.user = a.user end ctx.sql.range("notes", prefix)]],
        OPTIONAL
      ),
      ["a filter among the caller's own rows"] = query [[ctx.sql.range("notes.by_tag", { user = ctx.user.id, tag = a.tag })]],
      ["the option `column`"] = query [[ctx.sql.range("notes", { tenant = "t", user = me(ctx) }, { column = "n" })]],
      ["a single column, which raises for nil"] = query [[ctx.sql.range("notes", { tenant = a.tenant })]],
      ["a prefix that the client chooses"] = query [[range(s.notes, { prefix = a.prefix })]],
      ["`or nil` after a key"] = query [[range(s.notes, { prefix = a.tag and key(a.tag) or nil })]],
      ["`or nil` after a path"] = query [[count(s.notes, { prefix = #a.path > 0 and key(table.unpack(a.path)) or nil })]],
      ["`or nil` after a text"] = query [[range(s.notes, { prefix = a.dir and a.dir .. "/" or nil })]],
      ["`or nil` in parentheses"] = query [[range(s.notes, { prefix = (me(ctx) or nil) })]],
      ["`or nil` for an admin"] = query(read "not ctx.user.is_admin and ctx.user.id or nil"),
      ["`or nil` for a column"] = query(read "a.user or nil", OPTIONAL),
      ["`or nil` in an assignment"] = query [[local options = { limit = 9 }
      options.prefix = s.folders[a.folder] or nil range(s.notes, options)]],
      ["`or nil` in a local"] = query(
        "local user = a.user ~= '' and a.user or nil " .. read "user"
      ),
      ["`or nil` in a helper"] = query [[local function under(tag) return tag and key(tag) or nil end
      range(s.notes, { prefix = under(a.tag) })]],
      ["`or nil` after a constant"] = query [[local function list(is_own)
      return range(s.notes, { prefix = is_own and key(ctx.user.id) or nil }) end list(false)]],
      ["a stated empty prefix"] = query [[range(s.notes, { prefix = a.tag and key(a.tag) or "" })]],
    }
  )
end)

describe("check, for a function with ten times as many branches,", function()
  -- Returns the instructions and the memory that the rules take, without those of the parser.
  local function cost(branch, count)
    local branches = {}
    for i = 1, count do
      branches[i] = branch:gsub("#", i)
    end
    local files = {
      ["fsm.lua"] = "local function fits(x) if not x then return false end return x > 1 end "
        .. ("return { commands = { c = function(s, a) local n = 0 %s end } }"):format(
          table.concat(branches)
        ),
    }
    local program = require "moonclave.kit.source.program".of(files)
    local app = { program = program, served = {}, modules = {}, sql = { tables = {} } }
    follow_paths(app, function() end)

    collectgarbage "stop"
    local ticks, before = 0, collectgarbage "count"
    debug.sethook(function() ticks = ticks + 1 end, "", 1000)
    follow_paths(app, function() end)
    debug.sethook()
    local memory = collectgarbage "count" - before
    collectgarbage "restart"
    return ticks, memory
  end

  for title, branch in pairs {
    ["writes"] = "if a.f# then s.t#[a.k] = a.f# end ",
    ["early returns"] = "if a.f# then s.t[a.k#] = 1 return end ",
    ["tests in a helper"] = "if fits(a.f#) then s.t[a.k#] = 1 end assert(a.g#) ",
    ["a sum"] = "if a.f# then n = n + a.f# s.t[a.k#] = n end ",
  } do
    it("takes about ten times the instructions and the memory for " .. title, function()
      local ticks, memory = cost(branch, 40)
      local more_ticks, more_memory = cost(branch, 400)
      assert.is_true(more_ticks < 14 * ticks, more_ticks / ticks)
      assert.is_true(more_memory < 14 * memory, more_memory / memory)
    end)
  end
end)

describe("check, for the bounds of compound keys,", function()
  local function query(options, mark)
    return ("function q.x(s, a, ctx) return count(s.sales, { %s }) end %s"):format(
      options,
      mark or ""
    )
  end

  cases(
    "bound",
    [[local function entry(a) return key(a.shop, a.day, a.id) end
    function c.sell(s, a) s.sales[entry(a)] = 1 s.days[key(a.day)] = 1 end]],
    {
      ["a constant"] = query("to = key(3)", "--!"),
      ["two of three parts"] = query(
        "from = key(a.shop, a.first), to = key(a.shop, a.last)",
        "--!"
      ),
      ["an optional bound"] = query("to = a.shop and key(a.shop)", "--!"),
      ["a reversed range"] = query("to = key(a.shop), reverse = true", "--!"),
      ["joined keys"] = query("to = key(a.shop) .. key(a.day)", "--!"),
      ["a short `after`"] = query("after = key(a.shop)", "--!"),
      ["keys that init stores"] = [[function fsm.init() local t = {} t[key(1, 7)] = 1 return { due = t } end
      function q.x(s, _, ctx) local options = { to = key(ctx.time) }
      return range(s.due, options)() end --!]],
    },
    {
      ["the next number"] = query "to = key(a.shop, a.day + 1)",
      ["keys that are older than an age"] = query "to = key(a.shop, ctx.time - 9000)",
      ["the next constant"] = query "to = key(3 + 1)",
      ["an appended byte"] = query [[to = key(a.shop) .. "\255", after = key(a.first) .. "\255"]],
      ["an infinite part"] = query "after = key(a.first, math.huge), to = key(a.shop, -math.huge)",
      ["a whole key"] = query "to = key(a.shop, a.day, a.id), after = entry(a.last)",
      ["`from` and `prefix`"] = query "from = key(a.shop, a.day), prefix = key(a.shop)",
      ["a reversed `after`"] = query "after = key(a.shop), reverse = true",
      ["the first page"] = query "after = a.cursor or key(a.shop)",
      ["keys of one part"] = "function q.x(s) return count(s.days, { to = key(3) }) end",
    }
  )
end)

describe("check, for the limits of a rate limiter,", function()
  local function take(name, window)
    return ("quota.take { name = %s, limit = 5, window_ms = %s } "):format(name, window)
  end
  local function command(name, body)
    return ("function c.%s(s, a, ctx) %s\nend "):format(name, body)
  end
  local BURST = take("ctx.user.id", 100)

  cases(
    "limit",
    [[local limiter = require "moonclave.limiter"
    local quota, other = fsm.use("quota", limiter), fsm.use("other", limiter)]],
    {
      ["two windows in a command"] = command("x", BURST .. take("ctx.user.id", 9000) .. "--!"),
      ["two windows in two commands"] = command("x", take('"u:" .. a.email', 100))
        .. command("y", take('"u:" .. a.email', 9000) .. "--!"),
      ["the default window"] = command(
        "x",
        BURST .. "quota.take { name = ctx.user.id, limit = 9 } --!"
      ),
      ["a helper"] = "local function limit(id, ms) "
        .. take("id", "ms")
        .. "end --!\n"
        .. command("x", "limit(a.id, 100) limit(a.id, 9000)"),
      ["a list of rules"] = command(
        "x",
        "for _, rule in ipairs { { ms = 100 }, { ms = 9000 } } do "
          .. take("a.id", "rule.ms")
          .. "end --!"
      ),
      ["windows from the state"] = command(
        "x",
        take("a.id", "s.plan.burst_ms") .. take("a.id", "s.plan.hour_ms") .. "--!"
      ),
      ["a caught call"] = command(
        "x",
        BURST .. "moonclave.try(quota.take, { name = ctx.user.id, limit = 9 }) --!"
      ),
      ["fsm.command"] = command(
        "x",
        BURST .. 'fsm.command("quota.take", { name = ctx.user.id, limit = 9 }) --!'
      ),
      ["a route"] = {
        command("x", BURST),
        ["api.lua"] = [[local cluster = require "moonclave.cluster"
        return { routes = { ["POST /x"] = function(r)
          cluster.command("quota.take", { name = r.user.id, limit = 9 }) --!
        end } }]],
      },
    },
    {
      ["names with prefixes"] = command(
        "x",
        take('"burst:" .. a.id', 100) .. take('"hour:" .. a.id', 9000)
      ),
      ["compound names"] = command(
        "x",
        take('key("burst", a.id)', 100) .. take('key("hour", a.id)', 9000)
      ),
      ["names of different things"] = command(
        "x",
        take("a.email", 100) .. take("a.address", 9000)
      ),
      ["two limiters"] = command("x", BURST .. "other.take { name = ctx.user.id, limit = 9 }"),
      ["one window in two spellings"] = command("x", take("a.id", "60 * 1000"))
        .. command("y", take("a.id", 60000))
        .. command("z", take("a.id", "6e4")),
      ["a window for each plan"] = command(
        "x",
        "if s.pro[a.id] then " .. take("a.id", 100) .. "else " .. take("a.id", 9000) .. "end"
      ),
      ["a window that is computed twice"] = command("x", take("a.id", "s.plans[a.plan].ms"))
        .. command("y", take("a.id", "s.plans[s.default].ms")),
      ["a list of named rules"] = command(
        "x",
        "for name, ms in pairs { burst = 100, hour = 9000 } do "
          .. take("name .. a.id", "ms")
          .. "end"
      ),
    }
  )
end)
