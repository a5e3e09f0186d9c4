-- Searches for effects that workflows forget or repeat. Each seed runs a random workflow, with
-- children, races, timeouts, caught errors, restarts and signals, while requests get lost or arrive
-- late. An operator cancels, reruns, deletes, dismisses one entry or all, restores backups and
-- recovers. It needs no cluster, and itself tells the module when work is held. The checks:
--
--   - Each charge, payout or debit is finished (the workflow has returned its receipt), is reversed
--     once, or belongs to a workflow that `moonclave failures` lists. The exception is a call that
--     a restored cluster cannot know, because only the discarded history has reached it.
--   - The provider does no work under two keys, unless the restore's preview has said why.
--   - No wait times out while work is held, and dismissing all entries cancels no workflow.
--   - No workflow starts again before the operator has dismissed such an effect.
--   - A signal that comes after its timeout is listed, and a retry delivers an unread one.
--   - Nothing is listed without a reason. An *ordinary* workflow, whose calls all have a
--     compensation or are declared harmless, has none but an unread signal, or a step
--     that a losing branch has left in effect.
--   - After flows.delete, the state has none of the workflow's data. One that is listed for a
--     rejected call must be dismissed first.
--
-- Usage: scripts/verify/workflows/run [NAME=VALUE ...], with the names in `options`.
--
-- With `seed=17`, it prints the story of that one seed.
local machines = require "native.machine"
local play = require "scripts.verify.workflows.search.play"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local options = {
  seeds = "2000",
  first = "1",
  seed = "", -- plays only this seed, and prints its story
  release = "", -- uses the module of this release, such as 1.1.0
  from = "", -- begins with the module of this release, and deploys the current one midway
}

local SEEDS_SHOWN = 5

---@param release string
---@return string
local function new_bundle(release)
  local source = shell.read "scripts/verify/workflows/search/fsm.lua"
  if release == "" then return assert(machines.bundle { ["fsm.lua"] = source }) end

  -- The releases up to 1.1.0 cannot declare a call harmless.
  local folder <close> = shell.folder()
  if release < "1.2" then source = source:gsub('"mail", node, false', '"mail", node') end
  shell.write(folder.path .. "/fsm.lua", source)
  assert(releases.pin_modules(release, folder.path), "git lacks that release")
  return assert(machines.bundle(folder.path))
end

---@param counts table<string, integer>
---@param name string
local function add(counts, name) counts[name] = (counts[name] or 0) + 1 end

---@param title string
---@param counts table<string, integer>
local function show(title, counts)
  local parts = {}
  for name, total in pairs(counts) do
    parts[#parts + 1] = ("%s %d"):format(name, total)
  end
  table.sort(parts)
  print(("%s: %s"):format(title, table.concat(parts, ", ")))
end

for _, argument in ipairs(arg) do
  local name, value = argument:match "^([%w_]+)=(.+)$"
  assert(options[name], ("not an option of %s: %s"):format(arg[0], argument))
  options[name] = value
end

local only, bundle = math.tointeger(options.seed), new_bundle(options.release)
local older = options.from ~= "" and new_bundle(options.from) or nil
local first = only or assert(math.tointeger(options.first))
local last = only or first + assert(math.tointeger(options.seeds)) - 1
local effects, met, ordinary, problems, failed = {}, {}, { played = 0, listed = 0 }, {}, 0

---@param seed integer
---@param outcomes string[]
---@param world search.world
local function count(seed, outcomes, world)
  for _, outcome in ipairs(outcomes) do
    add(effects, outcome)
  end
  for _, set in ipairs { world.met, world.program.kinds } do
    for name in pairs(set) do
      add(met, name)
    end
  end
  local has_reason = world.audit:has_unread_signal() or world.audit:has_kept_step()
  if world.program.is_ordinary and not has_reason then
    add(ordinary, "played")
    if world.was_listed then add(ordinary, "listed") end
  end

  failed = failed + (world.audit.problems[1] and 1 or 0)
  for _, problem in ipairs(world.audit.problems) do
    local kind = problem:match "^[^:]*"
    add(problems, kind)
    if problems[kind] <= SEEDS_SHOWN then
      print(("PROBLEM: seed=%d: %s"):format(seed, problem))
    end
  end
end

local total = 0
for seed = first, last do
  local is_played, outcomes, world =
    xpcall(play, debug.traceback, seed, older or bundle, older and bundle)
  assert(is_played, ("seed %d: %s"):format(seed, outcomes))
  if only then print(table.concat(world.story, "\n")) end
  if outcomes then
    total = total + 1
    count(seed, outcomes, world)
  end
end

show("seeds with", met)
show("effects", effects)
show("ordinary workflows", ordinary)
if failed > 0 then show("problems", problems) end
print(
  failed > 0 and ("FAILED: %d of %d seeds"):format(failed, total)
    or ("passed: %d seeds"):format(total)
)
os.exit(failed == 0, true)
