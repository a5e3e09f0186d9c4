-- Copies the keys of one side to another (README.md), and then compares the two.
local app = require "moonclave.cli.redis.app"
local backups = require "moonclave.cli.backups"
local collections = require "moonclave.cli.base.collections"
local fail = require "moonclave.cli.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local plural = require "moonclave.cli.base.format".plural
local remote = require "moonclave.cli.redis.remote"
local rounds = require "moonclave.cli.redis.rounds"
local shards = require "moonclave.cli.redis.shards"
local values = require "moonclave.cli.redis.values"

local M = {}

local PAGE_KEYS = 500 -- the number of keys that are processed concurrently
local NAME_SHOWN_BYTES = 200

-- The flags that `import` and `export` have for a Redis.
M.MODE = {
  "mode",
  "for a Redis: if the target has keys, `merge` overwrites those of the same name, and `replace` "
    .. "also deletes the others; `compare` writes nothing",
  value = "WORD",
  one_of = { "merge", "replace", "compare" },
}
M.DB = {
  "db",
  "for a Redis whose URL names a database: the cluster's database (the same number)",
  value = "NUMBER",
  min = 0,
  max = app.DATABASES - 1,
}

-- Checks the options of `import` or `export`. If they name a Redis, sets options.redis, and returns
-- true. `file_modes` is nil, or the set of the modes that the command allows for a file.
function M.check(options, file_modes)
  if not (options[1] or ""):find "^rediss?://" then
    if options.db or options.mode and not (file_modes or {})[options.mode] then
      local flag = options.db and "--db" or "--mode " .. options.mode
      flags.usage("%s is for a Redis, as in redis://127.0.0.1:6379", flag)
    end
    return false
  end
  options.redis = remote.parse(options[1])
  if options.table or (options.from or 1) ~= 1 or options.consistency == "stale" then
    flags.usage "--table, --from and --consistency are for a file, not for a Redis"
  end
  for flag, is_given in pairs {
    backup = options.backup,
    ["dry-run"] = options.dry_run,
    ["mode missing"] = options.mode == "missing",
    ["without-expiries"] = options.without_expiries,
  } do
    if is_given then flags.usage("--%s is for a file, not for a Redis", flag) end
  end
  if options.db and not options.redis.database then
    flags.usage "--db needs a URL that names one database, as in redis://127.0.0.1:6379/0"
  end
  return true
end

local function keys_text(count) return plural(count, "key") end

-- Quotes a name as redis-cli does.
local function quoted(name)
  local shown = name
    :sub(1, NAME_SHOWN_BYTES)
    :gsub('["\\]', "\\%0")
    :gsub("[^ -~]", function(byte) return ("\\x%02x"):format(byte:byte()) end)
  return ('"%s"%s'):format(shown, #name > NAME_SHOWN_BYTES and "..." or "")
end

-- ---- the plan ----

-- Returns the databases to work on: { from, to, keys, their_keys, named }. `named` is for the keys
-- that are reported.
local function plan(job, from, to)
  local sizes, their_sizes, databases = job.source.sizes(), job.target.sizes(), {}
  local function add(source, target)
    if not (sizes[source] or their_sizes[target] and job.mode ~= "merge") then return end
    databases[#databases + 1] = {
      from = source,
      to = target,
      keys = sizes[source] or 0,
      their_keys = their_sizes[target] or 0,
      named = {},
    }
    -- Select both databases now, so that a missing database fails before anything is written.
    job.source.select(source)
    job.target.select(target)
  end
  if from then add(from, to) end
  for number = 0, from and -1 or app.DATABASES - 1 do
    add(number, number)
  end
  for number in pairs(from and {} or sizes) do
    if number >= app.DATABASES then
      fail(
        "usage",
        "database %d has keys, and the cluster has only 0 to %d: "
          .. "copy each database alone, as with the "
          .. "URL redis://HOST/%d and --db 1",
        number,
        app.DATABASES - 1,
        number
      )
    end
  end
  return databases
end

-- Fails if the target has keys and the user has not chosen a mode. Also fails for an empty source,
-- which is most likely a mistake.
local function check_target(job)
  local keys, their_keys =
    collections.sum(job.databases, "keys"), collections.sum(job.databases, "their_keys")
  if keys == 0 then fail("not_found", "%s has no keys to copy", job.source.name) end
  if their_keys == 0 then return end
  if not job.mode then
    fail(
      "conflict",
      "%s has %s already, and nothing was copied: add --mode merge to overwrite those of the same "
        .. "name, or --mode replace to delete the others, too",
      job.target.name,
      keys_text(their_keys)
    )
  elseif job.mode == "replace" then
    job.cluster:confirm(
      ("this replaces the %s of %s by the %d of %s"):format(
        keys_text(their_keys),
        job.target.name,
        keys,
        job.source.name
      )
    )
  end
end

-- ---- walks ----

local function report(job, list, database, name, text)
  if database.named[name] then return end
  database.named[name] = true
  list[#list + 1] = { database = database.from, key = name, problem = text }
  job.cluster:wait_text(nil)
  job.cluster:print(
    ("%s: db%d %s: %s"):format(
      list == job.rejected and "not copied" or "differs",
      database.from,
      quoted(name),
      text
    )
  )
end

local function checked(side, reply)
  if type(reply) == "table" and reply.err then
    fail("rejected", "%s answers: %s", side.name, reply.err)
  end
  return reply
end

-- Calls visit(names, database) for each page of the side's keys, under a progress bar. Returns the
-- number of keys.
local function walk(job, what, side, visit)
  local total, done = 0, 0
  local sizes = side.sizes()
  for _, database in ipairs(job.databases) do
    total = total + (sizes[side == job.source and database.from or database.to] or 0)
  end
  local progress <close> = backups.progress(job.cluster, what, total, keys_text)
  for _, database in ipairs(job.databases) do
    job.source.select(database.from)
    job.target.select(database.to)
    local cursor = "0"
    repeat
      local page =
        checked(side, side.scan { { "SCAN", cursor, "COUNT", tostring(PAGE_KEYS) } }[1])
      local names, seen = {}, {}
      for _, name in ipairs(page[2]) do -- SCAN may return a name twice
        if not seen[name] then
          names[#names + 1], seen[name] = name, true
        end
      end
      if names[1] then visit(names, database) end
      cursor, done = page[1], done + #names
      progress(done)
    until cursor == "0"
  end
  return done
end

local function source_lacks(job, name)
  return select(2, rounds.try(rounds.ask, job.source.read, { "EXISTS", name })) == 0
end

-- Calls work(name, database) in a coroutine for each key that only the target has. A single EXISTS
-- with many keys is tried first as a shortcut, but a Redis Cluster rejects it.
local function walk_extra(job, what, work)
  walk(job, what, job.target, function(names, database)
    if job.source.read { table.move(names, 1, #names, 2, { "EXISTS" }) }[1] == #names then
      return
    end
    rounds.each(names, function(name)
      if source_lacks(job, name) then work(name, database) end
    end)
  end)
end

-- ---- copying ----

-- A key that cannot be copied is deleted from the target, so that a partial value is not mistaken
-- for the whole.
local function copy_key(job, name, database)
  if database.their_keys > 0 then
    local problem, difference = rounds.try(values.difference, job.source, job.target, name)
    if not (problem or difference) then return end
  end
  local problem, exists = rounds.try(values.copy, job.source, job.target, name)
  if problem then
    rounds.try(rounds.ask, job.target.write, { "DEL", name })
    if not source_lacks(job, name) then report(job, job.rejected, database, name, problem) end
  elseif exists then
    job.copied = job.copied + 1
  elseif database.their_keys > 0 then
    job.deleted = job.deleted + 1
  end
end

-- Copies the function libraries, which are also part of a Redis server's data.
local function copy_functions(job)
  local function reject(what, problem)
    job.rejected[#job.rejected + 1] = { functions = what, problem = problem }
    job.cluster:print(("not copied: %s: %s"):format(what, problem))
  end
  local libraries = job.source.scan { { "FUNCTION", "LIST", "WITHCODE" } }[1]
  if libraries.err then reject("the libraries of functions", libraries.err) end
  for _, flat in ipairs(libraries) do
    local library = {}
    for i = 1, #flat, 2 do
      library[flat[i]] = flat[i + 1]
    end
    local reply =
      job.target.write { { "FUNCTION", "LOAD", "REPLACE", library.library_code } }[1]
    if type(reply) == "table" then reject("the library " .. library.library_name, reply.err) end
  end
end

local function copy_all(job, with_functions)
  if job.mode == "replace" then
    walk_extra(job, "deleting", function(name, database) copy_key(job, name, database) end)
  end
  walk(job, "copying", job.source, function(names, database)
    rounds.each(names, function(name) copy_key(job, name, database) end)
  end)
  if with_functions and not job.source.is_before_7 then copy_functions(job) end
end

-- ---- comparing ----

-- Returns the number of the source's keys that are equal in the target.
local function compare_all(job)
  local equal = 0
  local function is_equal(name, database)
    if database.named[name] then return false end
    local problem, difference = rounds.try(values.difference, job.source, job.target, name)
    if problem or difference then
      report(job, job.different, database, name, problem or difference)
    end
    return not (problem or difference)
  end
  walk(job, "comparing", job.source, function(names, database)
    rounds.each(names, function(name)
      if is_equal(name, database) then equal = equal + 1 end
    end)
  end)
  if job.mode ~= "merge" then walk_extra(job, "looking for other keys", is_equal) end
  return equal
end

local function summary(job, equal)
  local text = ("%s equal in %s and %s"):format(
    plural(equal, "key is", "keys are"),
    job.source.name,
    job.target.name
  )
  if job.deleted > 0 then text = ("%d deleted; %s"):format(job.deleted, text) end
  if job.mode ~= "compare" then text = ("%s copied; %s"):format(keys_text(job.copied), text) end
  if job.rejected[1] then text = ("%s; %d not copied"):format(text, #job.rejected) end
  if not job.different[1] then return text end
  text = ("%s; %d %s"):format(text, #job.different, job.different[2] and "differ" or "differs")
  if job.mode == "compare" then return text end
  return (
    "%s. If clients have written meanwhile, stop them, "
    .. "and repeat the command with --mode %s"
  ):format(text, job.mode or "replace")
end

-- Runs `import` (`inward` is true) or `export` with the options that M.check has accepted. Returns
-- the same values as a command's `run` function.
function M.run(options, cluster, inward)
  local ours, theirs <close> =
    app.connect(cluster, options.timeout), shards.connect(options.redis, options.timeout)
  if theirs.cluster and theirs.cluster == cluster:rpc "status".cluster then
    fail("usage", "%s is this cluster itself: give the URL of the other side", theirs.name)
  end
  local job = {
    cluster = cluster,
    mode = options.mode,
    source = inward and theirs or ours,
    target = inward and ours or theirs,
    copied = 0,
    deleted = 0,
    rejected = {},
    different = {},
  }
  local their_number = options.redis.database
  local our_number = options.db or their_number
  if our_number and our_number >= app.DATABASES then
    fail(
      "usage",
      "the cluster has only the databases 0 to %d: choose one with --db",
      app.DATABASES - 1
    )
  end
  job.databases =
    plan(job, inward and their_number or our_number, inward and our_number or their_number)
  if job.mode ~= "compare" then
    check_target(job)
    local copied, err = pcall(copy_all, job, not their_number)
    if not copied and type(err) == "table" then
      fail(
        err.code,
        "%s. The copy is not complete: repeat the command with --mode %s",
        err.message:gsub("%.$", ""),
        job.mode or "replace"
      )
    end
    if not copied then error(err, 0) end
  end
  local equal = compare_all(job)
  return {
    copied = job.copied,
    deleted = job.deleted,
    equal = equal,
    not_copied = job.rejected,
    different = job.different,
  },
    summary(job, equal),
    (job.rejected[1] or job.different[1]) and 1 or 0
end

return M
