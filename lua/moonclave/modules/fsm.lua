-- The beginning of every app: `local fsm = require "moonclave.fsm" { version = 1 }`. This file runs
-- in the state machine, and is deployed with the app. When fsm.lua has returned, the host calls
-- __assemble (src/replicated/fsm/load.c), which adds the commands, queries and tables of the app's
-- modules (guide/modules.md) to its own. If the app has no modules, the host calls its
-- migrate and rollback functions directly, and the state has only the app's own keys.
-- luacheck: read globals debug.getinfo
local failures = require "moonclave.failures"

local next = next -- fsm.lua may replace this global before the app is assembled.

local VERSIONS = "_modules" -- the key of the state under which each module's version is kept
local REVIEW = "_review" -- the internal query through which the tools call a module's `review`
local INVARIANTS_LEVEL = 8

local FIELDS = {
  api = "string",
  callbacks = "table",
  checks = "table",
  commands = "table",
  declare = "table",
  exports = "table",
  failures = "table",
  health = "function",
  importable = "table",
  init = "function",
  invariants = "table",
  kind = "string",
  level = "integer",
  migrate = "function",
  on_deploy = "function",
  options = "table",
  queries = "table",
  review = "function",
  rollback = "table",
  sim = "string",
  sql = "table",
  version = "integer",
}

local FAILURES_FUNCTIONS = { "items", "describe", "retry", "dismiss" }

local function fail(format, ...) error(format:format(...), 0) end

local function require_level(subject, needed, level)
  if needed <= level then return end
  fail(
    "%s needs level %d, but the cluster runs level %d: upgrade all nodes, and run `moonclave "
      .. "upgrade finalize`",
    subject,
    needed,
    level
  )
end

local function is_rejection(err)
  return type(err) == "table" and (type(err.code) == "string" or type(err.status) == "number")
end

-- ---- nested calls within a transaction ----

local function rejection_of(err)
  err = copy(err)
  err.code = err.code or "rejected"
  return err
end

-- Calls a function of the app. If it returns nil and an error table, as a parser does, that error
-- is raised.
local function run(name, body, ...)
  local result, err = body(...)
  if result or err == nil then return result end
  if result == nil and is_rejection(err) then error(err) end
  error(failures.wrong_results(name, result, err), 0)
end

-- The debugger stops at this function, and finds it by its name.
local function failure_of(message, traceback)
  return { failure = message, traceback = traceback }
end

-- This handler runs before the call is rolled back, so the error may still refer to values that the
-- call has changed.
local function caught(err)
  if is_rejection(err) then return rejection_of(err) end
  local message = type(err) == "table" and err.message or err
  return failure_of(tostring(message), debug.traceback(nil, 2))
end

local function names_unknown(fields)
  for _, field in ipairs(fields or {}) do
    if field.rule == "unknown" then return true end
  end
  return false
end

-- Takes the results of `attempt` in a tail call, so level 2 is the code that has made the call. If
-- that was a tail call too, only a line of this file is left, which would not help.
local function result_or_raise(result, err, has_failed, is_misnamed)
  if not err then return result end
  if has_failed then error(err.message, 0) end
  if not is_misnamed then error(err) end
  error(err.message, debug.getinfo(2).short_src:find "moonclave/fsm%.lua$" and 0 or 2)
end

-- Returns command, query, has and check, and separately the function `attempt` of a module's ctx.
-- `host` is filled when the app is assembled.
local function calls_of(host)
  -- Returns why the state machine cannot run the query `name` if it is a SELECT, and otherwise nil.
  local function select_objection(name)
    return host.selects[name]
      and ("the query `%s` is a SELECT, which fsm.lua cannot run: "):format(name)
        .. "use flow:select in a workflow, or cluster.query in an action or a route"
  end

  -- These work like `run`, for a function that declares its result.
  local checking = {
    command = function(name, ...) return host.check_result(false, name, (run(name, ...))) end,
    query = function(name, ...) return host.check_result(true, name, (run(name, ...))) end,
  }

  -- Returns the result; or nil, the error, whether the function has failed, and whether the caller
  -- has used a name that does not exist.
  local function attempt(kind, name, arguments, surplus)
    if surplus ~= nil then
      fail("too many arguments for the %s `%s`: put them into one table", kind, name)
    end
    if not host.ctx then
      fail("fsm.lua calls `%s` while it loads: call it in a command, a query or init", name)
    end
    if moonclave._pure() then
      fail("the %s `%s` would run again in each replay: use flow:%s", kind, name, kind)
    end

    local body = host.bodies[kind][name]
    if not body then
      local message = select_objection(name)
        or ("the app has no %s '%s'"):format(kind, tostring(name))
      return nil, { code = "no_such_command", message = message }, false, true
    end

    local state, checked, fields = host.prepare(kind == "query", name, arguments)
    if not state then
      local err = { code = "bad_request", message = checked, fields = fields or {} }
      return nil, err, false, names_unknown(fields)
    end

    local protect = kind == "query" and host.read_only or moonclave._savepoint
    local entry = host.declare[name]
    local call = entry and entry.result and checking[kind] or run
    local fine, result = protect(call, caught, name, body, state, checked, host.ctx)
    if fine then return result end

    -- The error handler itself has raised an error.
    if type(result) ~= "table" then result = { failure = result } end
    if not result.code then
      return nil,
        {
          code = "command_failed",
          message = failures.message(result.failure),
          traceback = failures.positions(result.traceback),
        },
        true
    end

    result.from_module = result.from_module or host.owners[name]
    result.message = result.message
      or ("the %s `%s` has rejected with `%s`"):format(kind, name, result.code)
    return nil, result
  end

  -- The shipped modules record whatever goes wrong in background work, including bugs. Returns the
  -- result; or nil, the error, and true if the function has failed.
  local function attempt_work(kind, name, arguments)
    local result, err, has_failed = attempt(kind, name, arguments)
    if has_failed and failures.are_hidden(host.ctx) then
      log(("the %s %s failed: %s"):format(kind, name, err.message))
      err.message, err.traceback = failures.HIDDEN, nil
    end
    return result, err, has_failed
  end

  local calls = {
    command = function(...) return result_or_raise(attempt("command", ...)) end,
    query = function(...) return result_or_raise(attempt("query", ...)) end,
    has = function(name)
      if host.selects[name] and not host.bodies.command[name] then
        return nil, select_objection(name)
      end
      return host.bodies.command[name] and "command"
        or host.bodies.query[name] and "query"
        or nil
    end,
    check = function(name, arguments)
      if not host.bodies.command[name] then
        error { code = "no_such_command", message = ("the app has no command '%s'"):format(name) }
      end

      local state, checked, fields = host.prepare(false, name, arguments)
      if not state then
        error { code = "bad_request", message = checked, fields = fields or {} }
      end

      local objection = host.checks[name] and host.checks[name](checked)
      if objection then error { code = "bad_request", message = objection } end
      return true
    end,
  }

  return calls, attempt_work
end

-- Takes the results of a pcall, in a tail call. Raises its error at the line of the module that has
-- made the call, instead of a line of this file.
local function raise_in_module(ok, ...)
  if not ok then error((...), 2) end
  return ...
end

-- Returns the ctx of a module, in which timers and SQL tables have the module's own names.
local function context_of(mount, calls, ctx)
  local name, own = mount.name, { name = mount.name, options = mount.options, sql = {} }
  for field, call in pairs(calls) do
    own[field] = call
  end
  for _, field in ipairs { "at", "after", "every" } do
    local set = ctx[field]
    own[field] = function(time, command, ...)
      if type(command) == "string" then command = name .. "." .. command end
      return raise_in_module(pcall(set, time, command, ...))
    end
  end
  for _, field in ipairs { "get", "insert", "put", "update", "delete", "range" } do
    own.sql[field] = function(table, ...)
      return raise_in_module(pcall(ctx.sql[field], name .. "_" .. tostring(table), ...))
    end
  end
  return setmetatable(own, { __index = ctx })
end

-- ---- initialization and deploys ----

local function table_from(what, value)
  if type(value) ~= "table" then
    fail("%s must return a table; it returned %s", what, type(value))
  end
  return value
end

-- Returns true if this app uses a module of that name, and the state records its version.
local function has_module(state, mounts, name)
  return mounts[name] and state[VERSIONS] and state[VERSIONS][name]
end

local function init_module(state, mount)
  local init = mount.module.init
  state[mount.name] = init and table_from(mount.name .. ".init", init(mount.options, mount.ctx))
    or {}
  state[VERSIONS][mount.name] = mount.module.version or 0
end

local function migrate_module(state, mount)
  local name, migrate = mount.name, mount.module.migrate
  local from, to = state[VERSIONS][name], mount.module.version or 0
  if from > to then -- Only an import or the app's own code can have written such a version.
    fail("the module %s has version %d, but state._modules gives its data %d", name, to, from)
  end
  if from < to and migrate then
    state[name] = table_from(name .. ".migrate", migrate(state[name], from, mount.ctx))
  end
  state[VERSIONS][name] = to
end

-- Undoes the versions of a running module that are higher than `to`, from the highest down.
local function roll_back_module(state, mount, to)
  local name, steps = mount.name, mount.module.rollback or {}
  for version = state[VERSIONS][name], to + 1, -1 do
    if not steps[version] then
      fail(
        "rollback of the module %s from version %d: the running module has no rollback[%d], and "
          .. "older code may misread its data. Keep this version of the module, or first deploy it "
          .. "with that function added",
        name,
        version,
        version
      )
    end
    local what = ("%s.rollback[%d]"):format(name, version)
    state[name] = table_from(what, steps[version](state[name], mount.ctx))
    state[VERSIONS][name] = version - 1
  end
end

-- Replaces the app's part of the state with the contents of `own`. The modules' parts are kept.
local function replace_own(state, own, mounts)
  if own == state then return end
  local function is_own(name) return name ~= VERSIONS and not has_module(state, mounts, name) end
  for name in pairs(state) do
    if is_own(name) and own[name] == nil then state[name] = nil end
  end
  for name, value in pairs(own) do
    if is_own(name) then state[name] = value end
  end
end

local function init_app(app, mounts, state, config, ctx)
  local first = app.init and table_from("fsm.init", app.init(config, ctx)) or {}
  for name, value in pairs(first) do
    if state[name] ~= nil or name == VERSIONS then
      fail(
        "fsm.init returns the key `%s`, which belongs to %s: rename it",
        name,
        mounts[name] and "the module of that name" or "the modules"
      )
    end
    state[name] = value
  end
end

local function migrate_app(app, mounts, state, from, ctx)
  if from < (app.version or 0) and app.migrate then
    replace_own(state, table_from("fsm.migrate", app.migrate(state, from, ctx)), mounts)
  end
end

-- Returns the table `rollback` for src/replicated/fsm/upgrade.c, which calls its functions in the
-- running app, before the next app takes the state.
local function rollbacks_of(app, mounts)
  local steps = {}
  -- The host reports a field that is not a table.
  for version, step in pairs(type(app.rollback) == "table" and app.rollback or {}) do
    steps[version] = function(state, ctx)
      replace_own(state, table_from("it", step(state, ctx)), mounts)
      return state
    end
  end
  function steps.modules(state, next_app)
    for _, module in ipairs(next_app.modules and next_app.modules.list or {}) do
      if has_module(state, mounts, module.name) and state[module.name] ~= nil then
        roll_back_module(state, mounts[module.name], module.version)
      end
    end
    return state
  end
  return steps
end

-- Creates the initial state if `from` is nil, and otherwise migrates to this version. Modules come
-- first, so that the app's init and migrate can call them. A new module whose key the app still
-- uses must wait until the app's migrate has freed the key.
local function start(app, mounts, state, from, ctx, config)
  if mounts[1] and not state[VERSIONS] then state[VERSIONS] = moonclave.object() end
  for _, mount in ipairs(mounts) do
    if state[mount.name] == nil then
      init_module(state, mount)
    elseif state[VERSIONS][mount.name] then
      migrate_module(state, mount)
    end
  end

  if from then
    migrate_app(app, mounts, state, from, ctx)
  else
    init_app(app, mounts, state, config, ctx)
  end

  for _, mount in ipairs(mounts) do
    if state[mount.name] == nil then init_module(state, mount) end
    if not state[VERSIONS][mount.name] then
      fail(
        "the new module %s needs state.%s, which holds the app's own data: "
          .. "give the module another name, or raise "
          .. "the app's version and move the data in its migrate",
        mount.name,
        mount.name
      )
    end
  end

  return state
end

-- The last step of the first start and of every deploy: forgets the modules that the app no longer
-- uses, and runs the on_deploy functions, unless a dry run skips those.
local function finish(app, mounts, state, ctx, skips_hooks)
  for name in pairs(state[VERSIONS] or {}) do
    if not mounts[name] and state[name] ~= nil then
      fail(
        "the app no longer uses the module %s, whose data is still there: "
          .. "deploy with --keep-data, use the module again, or change the app's "
          .. "version and set state.%s = nil in its migrate or rollback",
        name,
        name
      )
    end
    if not mounts[name] then state[VERSIONS][name] = nil end
  end
  if not mounts[1] then state[VERSIONS] = nil end

  if skips_hooks then return state end
  for _, mount in ipairs(mounts) do
    local hook = mount.module.on_deploy
    if hook then run(mount.name .. ".on_deploy", hook, state[mount.name], mount.ctx) end
  end
  if app.on_deploy then run("fsm.on_deploy", app.on_deploy, state, ctx) end
  return state
end

-- ---- assembling ----

local function check_options(name, known, options)
  for option in pairs(options) do
    local is_known = false
    for _, one in ipairs(known) do
      is_known = is_known or one == option
    end
    if not is_known then
      local list = known[1] and table.concat(known, ", ") or "none"
      fail("the module %s has no option `%s`: it has %s", name, option, list)
    end
  end
end

-- Returns the restrictions that a module declares, by the names of its commands and queries.
local function access_of(module)
  local access = {}
  for own, entry in pairs(module.declare or {}) do
    access[own] = entry.access
  end
  return access
end

local function check_module(name, module)
  for field, value in pairs(module) do
    local kind = math.type(value) or type(value)
    if not FIELDS[field] then
      local known = {}
      for one in pairs(FIELDS) do
        known[#known + 1] = one
      end
      fail(
        "the module %s has a field `%s`, which nothing reads: a module has %s",
        name,
        field,
        table.concat(known, ", ")
      )
    end
    if kind ~= FIELDS[field] then
      fail("the module %s: `%s` must be of the type %s", name, field, FIELDS[field])
    end
  end

  for command in pairs(module.commands or {}) do
    if (module.queries or {})[command] then
      fail("the module %s has both a command and a query `%s`", name, command)
    end
  end
  for own in pairs(module.checks or {}) do
    if not (module.commands or {})[own] then
      fail("the module %s: `checks` names `%s`, which is not its command", name, own)
    end
  end

  for _, callback in pairs(module.callbacks or {}) do
    if type(callback) ~= "string" then
      fail("the module %s: `callbacks` must list names of the app's commands", name)
    end
  end
  for _, field in ipairs(module.failures and FAILURES_FUNCTIONS or {}) do
    if type(module.failures[field]) ~= "function" then
      fail("the module %s: `failures` needs the function `%s`", name, field)
    end
  end

  for field in pairs(module.sql or {}) do
    if field ~= "tables" and field ~= "queries" then
      fail("the module %s: `sql` has no option `%s`: it has tables and queries", name, field)
    end
  end

  for own, entry in pairs(module.declare or {}) do
    if type(own) ~= "string" or type(entry) ~= "table" then
      fail("the module %s: `declare` must hold tables by name and nothing else", name)
    end
  end
  for own, rule in pairs(access_of(module)) do
    local selects = (module.sql or {}).queries or {}
    if not ((module.commands or {})[own] or (module.queries or {})[own] or selects[own]) then
      fail("the module %s: `declare` names `%s`, which is not its command or query", name, own)
    elseif rule ~= "operate" and rule ~= "admin" and rule ~= "internal" then
      fail(
        "the module %s: `access` can only restrict `%s` to operate, admin or internal. "
          .. "The app opens a module, in api.access",
        name,
        own
      )
    end
  end
end

-- Sets owner[field][name]. Raises an error if the app or another module has already set it.
local function claim(owner, field, name, value)
  owner[field] = owner[field] or {}
  if owner[field][name] ~= nil then
    fail(
      "fsm.lua: `%s` has `%s` twice, once from a module: rename the app's own, or the module",
      field,
      name
    )
  end
  owner[field][name] = value
end

-- The former names of a module's table, and the tables that it refers to, get the same prefix as
-- its name.
local function with_prefix(prefix, declared)
  if type(declared) ~= "table" then return declared end
  local prefixed, names, columns = copy(declared), declared.renamed_from, declared.columns

  if type(names) == "string" then names = { names } end
  if type(names) == "table" then
    prefixed.renamed_from = {}
    for i, former in pairs(names) do
      prefixed.renamed_from[i] = type(former) == "string" and prefix .. former
    end
  end

  if type(columns) ~= "table" then return prefixed end
  prefixed.columns = copy(columns)
  for name, column in pairs(columns) do
    if type(column) == "table" and type(column.references) == "string" then
      prefixed.columns[name] = copy(column)
      prefixed.columns[name].references = prefix .. column.references
    end
  end
  return prefixed
end

-- Returns a module's SELECT with the full names of its tables, and with a check that gets the
-- module's state. Mistakes are left to sandbox/schema.lua.
local function mounted_select(mount, declared)
  local name, ctx, tables = mount.name, mount.ctx, (mount.module.sql or {}).tables or {}
  local function full_name(table) return tables[table] and name .. "_" .. table end
  if type(declared) == "string" then return (declared:gsub("{([%w_]+)}", full_name)) end
  if type(declared) ~= "table" then return declared end
  local mounted, check = {}, declared.check
  for option, value in pairs(declared) do
    mounted[option] = option == "sql" and mounted_select(mount, value) or value
  end
  if type(check) == "function" then
    function mounted.check(state, arguments) return check(state[name], arguments, ctx) end
  end
  return mounted
end

-- The host takes the invariants from app.sql, and sandbox/schema.lua checks them further.
local function add_invariant(app, name, statement, level)
  if type(statement) ~= "string" then
    fail("fsm.lua: invariants.%s must be a SELECT: a function belongs in sim.lua", name)
  end
  require_level(("the invariant %s"):format(name), INVARIANTS_LEVEL, level)
  app.sql = app.sql or {}
  claim(app.sql, "invariants", name, statement)
end

local function add_sql(app, mount)
  local name, sql = mount.name, mount.module.sql
  app.sql = app.sql or {}
  for table, declared in pairs(sql.tables or {}) do
    claim(app.sql, "tables", name .. "_" .. table, with_prefix(name .. "_", declared))
  end
  for query, select in pairs(sql.queries or {}) do
    claim(app.sql, "queries", name .. "." .. query, mounted_select(mount, select))
  end
end

-- `wrapped` maps each wrapper to the module's own function, so that help is taken from the module's
-- source. `owners` maps the full name of each command and query to the module's name.
local function add_module(app, mount, wrapped, owners, level)
  local name, module, ctx = mount.name, mount.module, mount.ctx
  for _, field in ipairs { "commands", "queries" } do
    for own, body in pairs(module[field] or {}) do
      if type(own) ~= "string" or type(body) ~= "function" then
        fail("the module %s: `%s` must hold functions by name and nothing else", name, field)
      end
      local function wrapper(state, arguments) return body(state[name], arguments, ctx) end
      claim(app, field, name .. "." .. own, wrapper)
      wrapped[wrapper], owners[name .. "." .. own] = body, name
    end
  end

  if module.review then
    local function review(state, occasion) return module.review(state[name], occasion, ctx) end
    claim(app, "queries", name .. "." .. REVIEW, review)
  end

  for own, entry in pairs(module.declare or {}) do
    local types = copy(entry)
    types.access = nil -- A module's access only restricts, so it is a part of `describe`.
    app.declare[name .. "." .. own] = types
  end

  if module.sql then add_sql(app, mount) end
  for own, statement in pairs(module.invariants or {}) do
    add_invariant(app, name .. "." .. own, mounted_select(mount, statement), level)
  end
end

-- Returns the health function of a module that has `failures`, but no such function of its own.
local function default_health(items)
  local message = "work has failed, and is kept: see `moonclave failures`"
  return function(state)
    return { { code = "failed", count = count(items(state) or {}), message = message } }
  end
end

-- Returns the `failures` of the modules by name, each with its ctx, for sandbox/failures.lua.
local function failures_of(mounts)
  local all = {}
  for _, mount in ipairs(mounts) do
    all[mount.name] = mount.module.failures and { ctx = mount.ctx }
    for field, value in pairs(mount.module.failures or {}) do
      all[mount.name][field] = value
    end
  end
  return all
end

-- Returns the list for src/replicated/fsm/features/health.c: the name of each module that has a
-- health function, followed by that function. The host fills the first two places for the app
-- itself.
local function health_of(mounts)
  local list = { false, false }
  for _, mount in ipairs(mounts) do
    local name, module = mount.name, mount.module
    local health = module.health or module.failures and default_health(module.failures.items)
    if health then
      list[#list + 1] = name
      list[#list + 1] = function(state) return health(state[name], mount.ctx) end
    end
  end
  return list
end

-- Returns a value without its functions, which cannot leave the state machine.
local function data_of(value)
  if type(value) == "function" then return nil end
  if type(value) ~= "table" then return value end
  local data = {}
  for field, inner in pairs(value) do
    data[field] = data_of(inner)
  end
  return data
end

-- Returns the description of the modules for the API workers, the simulator and deploys.
local function describe(mounts)
  local about = { list = {} }
  for i, mount in ipairs(mounts) do
    local module, access = mount.module, access_of(mount.module)
    access[REVIEW] = module.review and "internal"
    about.list[i] = {
      name = mount.name,
      kind = module.kind,
      version = module.version or 0,
      importable = module.importable,
      access = access,
      callbacks = module.callbacks,
      api = module.api,
      sim = module.sim,
      options = (module.api or module.sim) and data_of(mount.options),
    }
  end
  return about
end

-- Returns fsm.expected_errors as a set. The host reports a list that is not valid.
local function expected_errors_of(app, mounts)
  local names = {}
  for _, name in ipairs(type(app.expected_errors) == "table" and app.expected_errors or {}) do
    local module = type(name) == "string" and name:match "^([^.]+)%."
    if module and not mounts[module] then
      fail(
        "fsm.lua: `expected_errors` has %s, but the app uses no module %s: write the name that "
          .. "fsm.use gives to the module, a dot, and the code",
        name,
        module
      )
    end
    names[name] = true
  end
  return names
end

-- ---- fsm.sql ----

-- Returns true if `sql` declares nothing. Mistakes in it are left to sandbox/schema.lua.
local function is_empty_sql(sql)
  if type(sql) ~= "table" then return false end
  for field, entries in pairs(sql) do
    if field ~= "tables" and field ~= "queries" then return false end
    if type(entries) ~= "table" or next(entries) ~= nil then return false end
  end
  return true
end

-- Raises an error at the assignment if replacing fsm.sql would lose a table or a query.
local function check_replacement(old, new)
  if type(old) ~= "table" or type(new) ~= "table" then return end
  for _, field in ipairs { "tables", "queries" } do
    for name in pairs(type(old[field]) == "table" and old[field] or {}) do
      if type(new[field]) ~= "table" or new[field][name] == nil then
        local message = "this assignment to fsm.sql would discard fsm.sql.%s.%s: "
          .. "add each entry by itself, as in fsm.sql.%s.NAME = ..."
        error(message:format(field, name, field), 3)
      end
    end
  end
end

-- ---- fsm.feed ----

local FEED_OPTIONS = {
  table = "string",
  columns = "string",
  where = "string",
  check = "function",
  deletions = "boolean",
  keep_deletions_ms = "number",
}
local DELETIONS_LEVEL, KEEP_DELETIONS_MS = 8, 7 * 86400000
-- The cursor is checked in LIMIT, which is evaluated even if no row matches
-- (node/tables/expired.h).
local FEED_SELECT = 'SELECT _epoch() AS _epoch, _index, _number, %s FROM "%s" '
  .. "WHERE (_index, _number) > (:index, :number) AND (%s\n) ORDER BY _index, _number LIMIT "
  .. "coalesce(CASE WHEN :index > 0 AND :epoch NOT IN (-1, _epoch()) THEN _cursor_invalid() END, ("
  .. "SELECT _cursor_expired() FROM _expired WHERE name = '%s' AND max(:index, :checked) > 0 "
  .. "AND (_index, _number) > (:index, :number) AND _index > :checked), :limit)"
local FEED_ARGUMENTS = {
  epoch = { type = "integer", default = 0, min = -1 },
  index = { type = "integer", default = 0 },
  number = { type = "integer", default = 0 },
  checked = { type = "integer", default = 0 },
  limit = { type = "integer", default = 500, min = 1, max = 500 },
}

local FEED_ROW = { _epoch = "integer", _index = "integer", _number = "integer" }

local function check_feed(name, feed)
  if type(name) ~= "string" or type(feed) ~= "table" or not feed.table then
    error('write: fsm.feed("NAME", { table = "TABLE" })', 3)
  end
  for option, value in pairs(feed) do
    if type(value) ~= FEED_OPTIONS[option] then
      error(
        "fsm.feed: the options are the strings table, columns and where, the function check, "
          .. "the boolean deletions, and the number keep_deletions_ms",
        3
      )
    end
  end
  local keep_ms = feed.keep_deletions_ms
  if keep_ms and not (feed.deletions and keep_ms >= 1 and keep_ms % 1 == 0) then
    error("fsm.feed: keep_deletions_ms is a whole number from 1, and needs deletions = true", 3)
  end
end

-- Returns the declaration of a table with the index that a feed reads. The original is unchanged,
-- because other tables may share it. Mistakes in it are left to sandbox/schema.lua.
local function with_feed_index(declared)
  if declared.indexes ~= nil and type(declared.indexes) ~= "table" then return declared end
  for _, index in ipairs(declared.indexes or {}) do
    if type(index) == "table" and index[1] == "_index" then return declared end
  end
  local indexed = copy(declared)
  indexed.indexes = copy(declared.indexes or {})
  table.insert(indexed.indexes, 1, { "_index", "_number" })
  return indexed
end

-- Returns a record of a feed with the fields of its cursor.
local function with_cursor(name, record, cursor)
  if type(record) ~= "table" then return record end
  local fields = copy(cursor)
  for field, declared in pairs(record.type == "record" and record.fields or record) do
    if cursor == FEED_ARGUMENTS and cursor[field] then
      fail("the feed %s needs the argument `%s` for its cursor: rename yours", name, field)
    end
    fields[field] = declared
  end
  return { type = "record", fields = fields }
end

-- Lets the fields of a feed's rows describe a deletion too, which has only the columns of `key`.
local function admit_deletions(fields, key)
  local is_required = copy(FEED_ROW)
  for _, column in pairs(key) do
    is_required[column] = true
  end
  for name, field in pairs(fields) do
    local long = type(field) ~= "table" and { type = field }
      or type(field.type) == "string" and copy(field)
      or { type = "record", fields = field }
    if not is_required[name] and type(long.type) == "string" then
      long.type, long.default = long.type:gsub("%??$", "?", 1), nil
      fields[name] = long
    end
  end
  fields._checked, fields._deleted = "integer", "boolean"
end

-- Returns the declaration of a feed with the cursor in its arguments and in its rows. `key` is
-- that of its table if it reports deletions.
local function feed_declaration(name, declared, key)
  if type(declared) ~= "table" then return declared end
  local entry, result = copy(declared), declared.result
  entry.arguments = with_cursor(name, declared.arguments or {}, FEED_ARGUMENTS)
  local row = type(result) == "table" and result.items
  -- Rows of another type than a record lose no fields.
  if type(row) == "table" and (row.type == "record" or type(row.type) ~= "string") then
    entry.result = copy(result)
    entry.result.items = with_cursor(name, row, FEED_ROW)
    if type(key) == "table" then admit_deletions(entry.result.items.fields, key) end
  end
  return entry
end

-- Adds the SELECT and the index of a feed to the app, and its cursor to its declaration.
local function add_feed(app, name, feed, level)
  if feed.deletions then
    require_level(("the feed %s: deletions = true"):format(name), DELETIONS_LEVEL, level)
  end
  local declared = app.sql and app.sql.tables and app.sql.tables[feed.table]
  if not declared then fail("the feed %s: fsm.sql has no table %s", name, feed.table) end
  app.sql.tables[feed.table] = with_feed_index(declared)
  local columns = {}
  for column in pairs(declared.columns or {}) do
    columns[#columns + 1] = ('"%s"'):format(column)
  end
  app.declare[name] =
    feed_declaration(name, app.declare[name] or {}, feed.deletions and declared.key)
  app.sql.queries = app.sql.queries or {}
  if app.sql.queries[name] then fail("%s is both a feed and a SELECT: rename one", name) end

  local list = feed.columns ~= "*" and feed.columns or table.concat(columns, ", ")
  local where = feed.where or "1"
  if feed.deletions then -- sandbox/feeds.lua makes its SELECT.
    local keep_ms = feed.keep_deletions_ms or KEEP_DELETIONS_MS
    local parts = { table = feed.table, columns = list, where = where, keep_ms = keep_ms }
    app.sql.queries[name] = { feed = parts, check = feed.check }
    return
  end
  -- The comment is for cli/check/rules/sql/deletes.lua.
  local sql = FEED_SELECT:format(list, feed.table, where, feed.table)
    .. (feed.deletions == false and " /* without deletions */" or "")
  app.sql.queries[name] = feed.check and { sql = sql, check = feed.check } or sql
end

-- ---- fsm.declare ----

-- Raises an error at the assignment if replacing fsm.declare or fsm.invariants would lose an entry.
local function check_entries(field, old, new)
  if type(new) ~= "table" then error(("fsm.%s must be a table"):format(field), 3) end
  for name, entry in pairs(old) do
    if new[name] ~= entry then
      local message = "this assignment would discard fsm.%s.%s: move it above the other "
        .. "declarations, or write fsm.%s.NAME = ... for each name"
      error(message:format(field, name, field), 3)
    end
  end
end

-- Returns what fsm.declare is while fsm.lua loads. A second declaration of a name is an error,
-- because it would drop the access and the result of the first.
local function guarded(entries)
  local metatable = { __index = entries, __pairs = function() return pairs(entries) end }
  function metatable.__newindex(_, name, entry)
    if entries[name] ~= nil and entry ~= nil then
      local message = "fsm.declare.%s is declared twice: put its access, arguments and result "
        .. "into one table"
      error(message:format(name), 2)
    end
    entries[name] = entry
  end
  return setmetatable({}, metatable)
end

local function check_own_declarations(declare, mounts)
  for name in pairs(declare) do
    local prefix = type(name) == "string" and name:match "^([^.]+)%."
    if prefix and mounts[prefix] then
      fail(
        "fsm.lua: `declare` has `%s`, which belongs to a module: only the module declares its "
          .. "types, and api.access sets its access",
        name
      )
    end
  end
end

-- ---- fsm.use ----

-- Returns the result of fsm.use: a table of the module's commands, queries and exports.
local function handle_of(name, module, calls)
  local handle = {}
  for own in pairs(module.commands or {}) do
    handle[own] = function(...) return calls.command(name .. "." .. own, ...) end
  end
  for own in pairs(module.queries or {}) do
    handle[own] = function(...) return calls.query(name .. "." .. own, ...) end
  end
  for field, value in pairs(module.exports or {}) do
    if handle[field] then
      fail("the module %s exports `%s`, which is also its command or query", name, field)
    end
    handle[field] = value
  end
  return handle
end

-- The module never reads its handle, so only a function that the app adds or wraps can have an
-- effect. mount.fields has the handle's original fields.
local function check_handle(mount)
  for field, value in pairs(mount.handle) do
    local name, original = mount.name .. "." .. tostring(field), mount.fields[field]
    if value ~= original and type(original) == "table" then
      fail(
        "fsm.lua replaces %s, so the module would not see its entries: add each entry by itself, "
          .. "as in %s.NAME = ...",
        name,
        name
      )
    elseif value ~= original and type(value) ~= "function" then
      fail(
        "fsm.lua sets %s, which the module does not read: correct the name, or pass an option to "
          .. "fsm.use",
        name
      )
    end
  end
end

return function(app)
  if type(app) ~= "table" then
    error('write: local fsm = require "moonclave.fsm" { version = 1 }', 2)
  end
  -- `mounts` is a list, and also has each mount under its name.
  local mounts, host = {}, { checks = {}, owners = {} }
  local calls, attempt = calls_of(host)
  app.commands, app.queries = app.commands or {}, app.queries or {}

  local function use(name, module, options, surplus)
    if type(surplus) == "table" then error("fsm.use: put all options into one table", 2) end
    if type(name) ~= "string" or not name:find "^%l[%l%d_]*$" then
      error(
        'fsm.use: a name has lower-case letters, digits and `_`, as in fsm.use("locks", module)',
        2
      )
    end
    if host.ctx then error("fsm.use: call it while fsm.lua loads", 2) end
    if mounts[name] then
      error(("fsm.use: the name %s is in use: give each module its own"):format(name), 2)
    end
    if options ~= nil and type(options) ~= "table" then
      error("fsm.use: the options must be a table", 2)
    end
    options = options or {}
    if type(module) == "function" then module = module(name, options) end
    if module == true then -- the result of `require` for a file without a result
      error("fsm.use: the module's file returns nothing: end it with `return` and its table", 2)
    elseif type(module) ~= "table" then
      error("fsm.use: a module is a table, or a function that returns one", 2)
    end
    check_module(name, module)
    if module.options then check_options(name, module.options, options) end

    local handle, fields = handle_of(name, module, calls), {}
    for field, value in pairs(handle) do
      fields[field] = value
    end
    mounts[name] =
      { name = name, module = module, options = options, handle = handle, fields = fields }
    mounts[#mounts + 1] = mounts[name]
    return handle
  end

  local feeds = {}
  local function feed(name, options, surplus)
    if type(surplus) == "table" then error("fsm.feed: put all options into one table", 2) end
    if host.ctx then error("fsm.feed: call it while fsm.lua loads", 2) end
    check_feed(name, options)
    if feeds[name] then error(("fsm.feed: the name %s is in use"):format(name), 2) end
    feeds[name] = options
  end

  -- fsm.sql, fsm.invariants and fsm.declare stay outside the app's table while fsm.lua loads, so
  -- that each assignment is seen.
  local inherited = { use = use, feed = feed, sql = app.sql or { tables = {}, queries = {} } }
  local metatable = { __index = setmetatable(inherited, { __index = calls }) }
  local declarations = app.declare or {}
  check_entries("declare", {}, declarations)
  inherited.declare, app.declare, app.sql = guarded(declarations), nil, nil
  inherited.invariants, app.invariants = app.invariants or {}, nil
  check_entries("invariants", {}, inherited.invariants)
  function metatable.__newindex(_, field, value)
    if field == "sql" then
      check_replacement(inherited.sql, value)
      inherited.sql = value
    elseif field == "invariants" then
      check_entries(field, inherited.invariants, value)
      inherited.invariants = value
    elseif field ~= "declare" then
      rawset(app, field, value)
    elseif value ~= inherited.declare then
      check_entries(field, declarations, value)
      declarations, inherited.declare = value, guarded(value)
    end
  end

  function metatable.__assemble(
    assembly,
    ctx,
    prepare,
    read_only,
    level,
    module_context,
    check_result
  )
    metatable.__newindex = nil
    if not is_empty_sql(inherited.sql) then app.sql = inherited.sql end
    app.declare, inherited.declare, inherited.sql = declarations, nil, nil
    check_own_declarations(app.declare, mounts)

    local expected = expected_errors_of(app, mounts)
    local function error_kind(err) return failures.kind_of(err, expected) end
    local function is_expected(err) return select(2, error_kind(err)) == true end
    local function owner_of(name) return host.owners[name] end
    local function options_of(name) return mounts[name] and mounts[name].options end

    -- Returns a text that names the schedule whose command is running, or nil. `prepare` returns
    -- the whole state for any query.
    local function running_schedule()
      for _, mount in ipairs(mounts) do
        local name = mount.name
        local own = mount.module.kind == "scheduler"
          and prepare(true, name .. "." .. REVIEW)[name]
        if own and own.running then return key(name, own.running) end
      end
    end

    for _, mount in ipairs(mounts) do
      local subject = "fsm.use: with these options, the module " .. mount.name
      require_level(subject, mount.module.level or level, level)
      check_handle(mount)
      -- The ctx.downtime of a module includes the time for which it was dormant.
      mount.ctx = context_of(mount, calls, module_context(mount.name))
      mount.ctx.error_kind, mount.ctx.is_expected = error_kind, is_expected
      mount.ctx._attempt, mount.ctx._owner_of = attempt, owner_of
      mount.ctx._options_of, mount.ctx._running_schedule = options_of, running_schedule
      add_module(app, mount, assembly, host.owners, level)
      for own, check in pairs(mount.module.checks or {}) do
        host.checks[mount.name .. "." .. own] = check
      end
    end

    for name, options in pairs(feeds) do
      add_feed(app, name, options, level)
    end
    for name, statement in pairs(inherited.invariants) do
      add_invariant(app, name, statement, level)
    end
    inherited.invariants = nil

    host.ctx, host.prepare, host.read_only = ctx, prepare, read_only
    host.declare, host.check_result = app.declare, check_result
    host.bodies = { command = app.commands, query = app.queries or {} }
    host.selects = type(app.sql) == "table" and app.sql.queries or {}

    function assembly.on_deploy(state, skips) return finish(app, mounts, state, ctx, skips) end
    function assembly.init(config, _, state)
      finish(app, mounts, start(app, mounts, state, nil, ctx, config), ctx)
    end

    if not mounts[1] then return end
    assembly.modules = describe(mounts)
    assembly.health = health_of(mounts)
    assembly.failures = failures_of(mounts)
    assembly.rollback = rollbacks_of(app, mounts)
    function assembly.migrate(state, from) return start(app, mounts, state, from, ctx) end
  end

  return setmetatable(app, metatable)
end
