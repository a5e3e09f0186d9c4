-- Runs a recent call of a SELECT with both versions, for queries.lua. The machines check the
-- arguments and shape the result. They cannot run the statement, so it goes to the cluster as an ad
-- hoc one, which sees the rows and the tables from before the deploy.
local collections = require "moonclave.base.collections"
local null = require "moonclave.channel".null
local rows = require "moonclave.cli.deploy.trial.rows"
local samples = require "moonclave.cli.deploy.calls.sample"
local statements = require "moonclave.cli.statements"
local tokens_of = require "moonclave.sandbox.sql_tokens"

local M = {}
M.__index = M

local SELECT_S = 2
local USER = "user_of_the_call" -- An ad hoc statement cannot be given a value for `:user`.

local function version_of(machine)
  local sql = machine:sql() or {}
  return {
    machine = machine,
    statements = sql.queries or {},
    is_checked = collections.set(sql.checked or {}),
    declare = machine:names().declare or {},
  }
end

---Returns the SELECTs of two machines. `changed_rows` is the result of rows.between.
---@param cluster table
---@param old userdata
---@param new userdata
---@param changed_rows { table: string }[]
---@return table
function M.of(cluster, old, new, changed_rows)
  local self = { cluster = cluster, old = version_of(old), new = version_of(new) }
  self.has_other_rows = collections.set(collections.pluck(changed_rows, "table"))
  self.has_other_schema = {}
  local before = rows.schema(old)
  for name, declared in pairs(rows.schema(new)) do
    self.has_other_schema[name] = not collections.equal(before[name], declared) or nil
  end
  return setmetatable(self, M)
end

---Returns true if a query is a SELECT in either version.
---@param name string
---@return boolean
function M:has(name) return (self.old.statements[name] or self.new.statements[name]) ~= nil end

local function has_rule(version, name)
  return version.is_checked[name] or (version.declare[name] or {}).arguments ~= nil
end

---Returns true if the machine of a version, "old" or "new", has a part in answering a query.
---@param which string
---@param name string
---@return boolean
function M:needs_machine(which, name)
  return not self[which].statements[name] or has_rule(self[which], name)
end

-- Returns true if a statement names one of a set of tables, or its search index.
local function reads(statement, tables)
  local words = statements.names(statement)
  for name in pairs(tables) do
    if words[name:lower()] or words[name:lower() .. "_search"] then return true end
  end
  return false
end

local function selects_all(statement)
  local text = statements.normalized(statement)
  return text:find "%* ," or text:find "%* from "
end

local function skipped(why) return { code = "skipped", body = why } end

local function with_user_renamed(statement)
  local by_end = {}
  for _, token in ipairs(tokens_of(statement)) do
    if token.source == ":user" then by_end[token.last + 1] = ":" .. USER end
  end
  return (statement:gsub(":user()", by_end))
end

-- Runs a version's statement, if it has one and `checked` has the arguments for it.
local function select(self, version, call, checked)
  local statement, arguments = version.statements[call.name], checked.body
  if not statement or checked.code ~= "ok" then return checked end

  local _, parameters = statements.names(statement)
  statement = with_user_renamed(statement)
  if arguments == null then arguments = {} end
  if type(arguments) == "table" and arguments[1] == nil then
    arguments = collections.merge({}, arguments)
    for name in pairs(has_rule(version, call.name) and parameters or {}) do
      if arguments[name] == nil and name ~= "user" then arguments[name] = null end
    end
    if parameters.user then arguments[USER] = call.user and call.user.id or null end
  end

  local where = self.cluster:where(SELECT_S)
  where.consistency = "stale"
  local found, err =
    self.cluster.client:query("$sql", { sql = statement, arguments = arguments }, where)
  if not err then return { code = "ok", body = found } end
  if err.code ~= "bad_request" and err.code ~= "too_large" then
    return skipped(
      err.code == "timeout" and samples.OUT_OF_TIME or "the SELECT gets " .. err.code
    )
  end
  local is_missing = err.message:find "^the argument %S+ is missing"
  return samples.reply(is_missing and "bad_request" or "command_failed", err)
end

local function shape(version, name, found)
  if not version.statements[name] or found.code ~= "ok" then return found end
  local code, reply = version.machine:shape_select(name, found.body)
  return code and samples.reply(code, reply) or found
end

---Takes the replies of the machines, which for a SELECT are its arguments, and returns the replies
---that a client would get.
---@param call deploy.call
---@param old deploy.reply
---@param new deploy.reply
---@return deploy.reply old
---@return deploy.reply new
function M:complete(call, old, new)
  local name = call.name
  local statement = new.code == "ok" and self.new.statements[name] or ""
  local has_other_schema = reads(statement, self.has_other_schema)
  if reads(statement, self.has_other_rows) then
    return old, skipped "the migration changes rows that it reads"
  elseif has_other_schema and selects_all(statement) then
    return old, skipped "it selects all columns of a table that changes"
  end

  -- The same statement with the same arguments finds the same rows.
  local is_same = old.code == "ok"
    and self.old.statements[name] == statement
    and has_rule(self.old, name) == has_rule(self.new, name)
    and collections.equal(old.body, new.body)
  if is_same and collections.equal(self.old.declare[name], self.new.declare[name]) then
    return { code = "ok" }, { code = "ok" }
  end

  local before = select(self, self.old, call, old)
  local after = is_same and before or select(self, self.new, call, new)
  if before.code == "skipped" then return old, before end
  if after.code == "command_failed" and has_other_schema then
    return old, skipped "it may need the new version's tables"
  end

  -- A client may have written between the two statements.
  local has_both = self.old.statements[name] and before.code == "ok" and after.code == "ok"
  if has_both and not collections.equal(before.body, after.body) then
    local again = select(self, self.old, call, old)
    if not collections.equal(before, again) then return old, skipped(samples.UNSTEADY) end
  end
  return shape(self.old, name, before), shape(self.new, name, after)
end

return M
