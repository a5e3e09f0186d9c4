-- Finds the mistakes that show without calling an app. Its files are parsed and linked once
-- (../../kit/source), and each rule is a function that reads that program and the app's
-- declarations. No rule matches the source as text, so the spelling of a mistake does not matter.
--
-- A new rule is a function in rules/, a row here, and a row in spellings_spec.lua. Most findings
-- stop a deploy, so a rule reports nothing where it cannot follow a value.
local actions = require "moonclave.cli.check.rules.fsm.actions"
local bounded = require "moonclave.cli.check.bounded"
local collections = require "moonclave.base.collections"
local deletes = require "moonclave.cli.check.rules.sql.deletes"
local programs = require "moonclave.kit.source.program"
local reporter = require "moonclave.cli.check.reporter"
local tree = require "moonclave.kit.source.tree"
local whole_files = require "moonclave.cli.check.rules.files"
local workflows = require "moonclave.cli.check.rules.fsm.workflows"

local M = {}

---What a rule knows about an app: the fields of its subject, and these.
---@class check.app
---@field program source.program
---@field served table  machine:names(), or an empty table if fsm.lua does not load
---@field modules table[]  the modules in `served`
---@field sql { tables: table, queries: table, checked: string[]? }  machine:sql(), if it loads
---@field route_types table  the declared types of the routes, by pattern
---@field [string] any

-- Each row has a name and a function(app, report). It may also say that the rule
--   loaded   needs a machine that has loaded the app,
--   own      does not apply to the libraries in fsm.reset_after_each_call,
--   follows  follows values so far that it needs a limit (bounded.lua),
--   slow     is left out when it cannot matter (see M.find).
-- stylua: ignore
local RULES = {
  { "syntax", whole_files.check_syntax },
  { "encoding", whole_files.check_encoding },
  { "policy", whole_files.check_policy },
  { "file names", require "moonclave.cli.check.rules.letter_case" },
  { "level", require "moonclave.cli.check.rules.fsm.missing".check_level, slow = true },
  { "globals", require "moonclave.cli.check.rules.fsm.globals", own = true },
  { "variables", require "moonclave.cli.check.rules.fsm.outside", own = true },
  { "stored tables", require "moonclave.cli.check.rules.fsm.stored", own = true, follows = true },
  { "globals of handlers", require "moonclave.cli.check.rules.api.globals", own = true },
  { "results", require "moonclave.cli.check.rules.calls", own = true },
  { "declarations", require "moonclave.cli.check.rules.declarations", own = true },
  { "retries", require "moonclave.cli.check.rules.api.retries", own = true },
  { "fields", require "moonclave.cli.check.rules.fields" },
  { "commands", require "moonclave.cli.check.rules.commands", loaded = true },
  { "arguments", require "moonclave.cli.check.rules.arguments" },
  { "aliases", require "moonclave.cli.check.rules.fsm.aliases", loaded = true },
  { "keys", require "moonclave.cli.check.rules.paths", loaded = true, follows = true, slow = true },

  { "unused arguments", require "moonclave.cli.check.rules.sql.unused" },
  { "ranges", require "moonclave.cli.check.rules.sql.null_ranges" },
  { "prefixes", deletes.check_prefixes },
  { "deletions", deletes.check_feeds },
  { "patterns", require "moonclave.cli.check.rules.sql.selects".check_patterns },

  { "compensations", workflows.check_compensations },
  { "caught steps", workflows.check_pcalls, own = true },
  { "signals", workflows.check_signals },
  { "actions", actions.check_names },
  { "options of actions", actions.check_options },
  { "background work", actions.check_background },

  { "responses", require "moonclave.cli.check.rules.api.responses", follows = true },
  { "statuses", require "moonclave.cli.check.rules.api.statuses", follows = true },
  { "decoding", require "moonclave.cli.check.rules.api.decoding", follows = true },
  { "patches", require "moonclave.cli.check.rules.api.patches", follows = true },
}

---The first compatibility level that rejects what the rule "ranges" finds.
M.RANGES_LEVEL = 7

local function app_of(subject)
  local app, machine = collections.merge({}, subject), subject.machine
  if app.with_libraries then
    local all = tree.with_rocks(app.files)
    app.files =
      collections.merge(tree.reached(all, "fsm.lua", "api.lua"), tree.own_files(app.files))
  end
  app.program, app.served = programs.of(app.files), machine and machine:names() or {}
  app.modules = (app.served.modules or {}).list or {}
  app.sql = collections.merge({ tables = {}, queries = {} }, machine and machine:sql())
  app.route_types = (app.api or {}).route_types or {}
  return app
end

local function is_reset(program, path)
  for _, name in ipairs(program:values_under(program.fsm, "reset_after_each_call")) do
    local prefix = (program:constant(name) or "") .. "."
    if path:gsub("/", "."):sub(1, #prefix) == prefix then return true end
  end
  return false
end

local function findings_of(rule, app)
  local report, findings = reporter.new(app.files, app.with_libraries)
  rule[2](app, report)
  return collections.filter(
    findings,
    function(one) return not (rule.own and is_reset(app.program, one.file)) end
  )
end

local function run(subject, is_wanted)
  local app, findings, ranks = app_of(subject), {}, {}
  for _, rule in ipairs(collections.filter(RULES, is_wanted)) do
    local found = rule.loaded and not app.machine and {}
      or rule.follows and bounded.run(rule[1], findings_of, rule, app)
      or findings_of(rule, app)
    for _, one in ipairs(found) do
      findings[#findings + 1], ranks[one], one.origin = one, #findings, rule[1]
    end
  end

  table.sort(findings, function(a, b)
    if a.file ~= b.file then return a.file < b.file end
    return a.line < b.line or a.line == b.line and ranks[a] < ranks[b]
  end)
  return findings
end

---Returns the findings of all rules, sorted by file and line.
---@param subject table  has `files`, and what else is known of a moonclave.cli.check.subject
---@param origins? table<string, true>  limits the slow rules to these
---@return moonclave.cli.check.finding[]
function M.find(subject, origins)
  return run(subject, function(rule) return not (origins and rule.slow) or origins[rule[1]] end)
end

---Returns the findings of some rules. If the subject has `with_libraries`, they also read its rocks
---and the files that `check` ignores.
---@param subject table
---@param ... string  the names of the rules
---@return moonclave.cli.check.finding[]
function M.apply(subject, ...)
  local wanted = collections.set { ... }
  return run(subject, function(rule) return wanted[rule[1]] end)
end

---Returns true if all of an app's own files compile.
---@param files table<string, string>
---@return boolean
function M.compiles(files) return not M.apply({ files = files }, "syntax")[1] end

return M
