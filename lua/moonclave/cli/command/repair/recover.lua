-- `moonclave repair recover` recovers only one survivor. The logs of several survivors may differ,
-- and whichever became the leader would decide what is kept. The other survivors rejoin with empty
-- folders.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local folders = require "moonclave.folders"
local format = require "moonclave.base.format"
local probe = require "moonclave.cli.cluster".probe
local program = require "moonclave.program"
local start_lines = require "moonclave.cli.start_lines"
local view = require "moonclave.cli.shell.folder"
local tty = require "moonclave.tty"

local RESPONSE_S = 1.5

-- Raises an error if the folder cannot be recovered.
local function check(folder, about, id)
  local path = about.folder
  for _, finding in ipairs(view.check(folder)) do
    if finding.other_release then fail("version", "%s: %s", path, finding.text) end
    if not view.TOLERATED[finding.part] then
      fail(
        "corrupt",
        "%s: the data is damaged: see `%s repair doctor %s`. Recover another survivor that has "
          .. "as much, or save this one's data with `%s repair salvage`",
        path,
        arg[0],
        format.argument(path),
        arg[0]
      )
    end
  end

  if id and id ~= about.id then
    fail("usage", "%s: this folder belongs to %s, not to %s", path, about.id, id)
  end
  if about.cluster == view.NO_CLUSTER then
    fail(
      "unavailable",
      "%s: %s was never a member: there is nothing to recover",
      path,
      about.id
    )
  end

  if view.diverged(about) then
    fail(
      "conflict",
      "%s: the state of %s has diverged, and a node cannot repair itself alone. Recover another "
        .. "survivor, or delete %s/diverged to accept this state",
      path,
      about.id,
      path
    )
  end

  local own = view.own(about)
  if not own then
    fail(
      "unavailable",
      "%s: the newest configuration in its log does not name %s: that node was removed",
      path,
      about.id
    )
  end
  if own.role == "voter" and view.voters(about) == 1 and not about.outgoing[1] then
    fail(
      "unavailable",
      "%s: %s is the only voter: start it, and it will elect itself",
      path,
      about.id
    )
  end
end

-- The other survivors join with empty folders, so none could send the SQL tables afterwards.
local function check_tables(tables, path)
  if not tables or not tables.damage then return end
  fail(
    "corrupt",
    "%s/%s. %s",
    path,
    tables.damage,
    tables.needed == 0 and "The log has all rows: move tables.db* away, and try again"
      or ("First run `%s repair salvage %s`, and give it the other survivors with --from"):format(
        arg[0],
        format.argument(path)
      )
  )
end

-- Raises an error if another survivor has a more recent last entry. By the rule for elections
-- (§5.4.1), that survivor has all committed entries.
local function check_not_ahead(name, its, about)
  if not view.is_ahead(its, about) then return end
  fail(
    "conflict",
    "%s has more: its last entry is %d of term %d, here it is %d of term %d: recover that one",
    name,
    its.last_index,
    its.last_term,
    about.last_index,
    about.last_term
  )
end

-- Compares the log with that of each other member that is still running.
local function compare_running(about, others)
  for _, server in ipairs(others) do
    local status = server.address and probe(server.address, RESPONSE_S)
    if status and status.cluster == about.cluster then
      check_not_ahead(
        ("%s, which runs at %s,"):format(status.id, server.address),
        status,
        about
      )
    end
  end
end

-- Adds the other survivor's flags to `flags_by_id`.
local function compare(about, path, flags_by_id)
  local other <close> = folders.open(path)
  local its = other:about()
  if its.cluster ~= about.cluster then
    fail(
      "id_mismatch",
      "%s: the folder is damaged or from another cluster: it cannot be compared",
      its.folder
    )
  end

  check_not_ahead(its.folder, its, about)
  flags_by_id[its.id] = start_lines.read(its.folder)
  print(
    ("%s: %s ends with entry %d of term %d: not later than %s"):format(
      its.folder,
      its.id,
      its.last_index,
      its.last_term,
      about.id
    )
  )
end

local CONSEQUENCES = [[

$id becomes the only member of a cluster that continues from this folder.
  kept  everything in its log, up to entry $index of term $term. All of it counts as committed from then on, including
        entries that never reached a majority and were never acknowledged
  lost  what only $lost had acknowledged; this folder does not show whether there was anything.
        If `$program restore --verify ARCHIVE`, or a backup, shows a higher index than $index, restore that afterwards
$compare  held  the app's actions, tasks and external workers, if it has any, until you release them. They would repeat
        the work that the other nodes have done since entry $index. Nodes of 1.2.0 or earlier ignore this hold
  gone  $gone: never start them on their folders again. If they can reach $id, they exit at once
        (from release 1.2.0 on). Otherwise a majority of them would continue as a second cluster
  undo  a copy of the folder is kept; until $id is started, you can put the copy back
]]

local COMPARE = [[
        Other survivors? `$program repair doctor` shows the last entry of each: take the one with the
        highest (term, index), or give their folders with --compare.
]]

local function explain(about, others, compared)
  local ids = collections.pluck(others, "id")
  print(view.describe(about))
  print((CONSEQUENCES:gsub("$compare", compared and "" or COMPARE):gsub("$(%a+)", {
    id = about.id,
    program = arg[0],
    index = about.last_index,
    term = about.last_term,
    lost = table.concat(ids, ", "):gsub("(.*), ", "%1 and "),
    gone = table.concat(ids, ", "),
  })))
end

local function confirm(id)
  io.write(("To continue, type the node's id (%s): "):format(id))
  io.stdout:flush()
  local line = tty.stdin():read()
  if not line then print() end
  if line ~= id then
    fail(line and "unconfirmed" or "usage", "not done: nothing was changed")
  end
end

local FLAGS_UNKNOWN = [[
The folder does not record the flags of %s. Replace the words in capitals, and add any other flags.
If the cluster has no secret, write --insecure instead of --secret-file FILE.]]

-- Returns a folder for another node that no earlier cluster has used, so that its old one is kept.
local function new_folder(data, about, id, done)
  local parent, name = data:match "^(.*/)(.*)$"
  return ("%s%s%s.%s"):format(
    parent,
    name == about.id and "" or name .. "-",
    id,
    done.cluster:sub(1, 6)
  )
end

local function next_steps(about, others, flags_by_id, done)
  local lines, number = {}, 0
  local function add(text, ...) lines[#lines + 1] = text:format(...) end
  local function step(text, command)
    number = number + 1
    add("  %d. %s:\n     %s %s", number, text, arg[0], command)
  end

  local own, data = view.own(about), program.path(about.folder)
  local known = start_lines.read(data)
  local flags = known or start_lines.unknown(own.address, true)
  local address = flags.advertise or flags.addr
  add(
    "%s is recovered: entry %d of term %d makes it the only member of cluster %s",
    about.id,
    done.index,
    done.term,
    done.cluster
  )
  if not known then add(FLAGS_UNKNOWN, about.id) end

  add "what to do:"
  step(
    ("Start %s with its service, or with"):format(about.id),
    start_lines.line(flags, own, data)
  )
  local connection = start_lines.connection(address, flags["secret-file"])
  step("Make the snapshot from which the others join", "snapshot --wait" .. connection)
  for _, server in ipairs(others) do
    local its = flags_by_id[server.id]
      or server.address and start_lines.moved(flags, server.address)
    if its then
      local text = "On the machine of %s, start it with a new folder, and keep the old one"
      local folder = new_folder(data, about, server.id, done)
      step(text:format(server.id), start_lines.line(its, server, folder, address))
    end
  end

  add "Also change the services or config files of the other nodes, or they start on the old"
  add "folders: give each its new data folder, and `join` instead of `peers`."

  -- This is no numbered step, because those may be pasted together.
  add "If `health` then says that work is held, review it with `moonclave help after-a-restore`."
  add("Unless this is a drill, end the hold with `%s restore --release%s`.", arg[0], connection)

  local folder, copy = format.argument(about.folder), format.argument(done.copy)
  add(
    "To undo it, as long as %s was not started: rm -r %s && mv %s %s",
    about.id,
    folder,
    copy,
    folder
  )
  return table.concat(lines, "\n")
end

return {
  summary = "restart the cluster from one node after a majority is lost",
  usage = "DATA [--compare OTHER_DATA,...] [--id ID] [--yes]",
  help = [[
Use this command only if a majority of the nodes is permanently lost. DATA is the data folder of a
surviving node, which must be stopped. That node becomes the only member of a new cluster, and its
whole log counts as committed. Commands that only the lost nodes had stored are gone, even if they
were acknowledged.

If several nodes have survived, choose the one whose last entry has the highest term, and then the
highest index, as shown by `moonclave repair doctor`. The command keeps a copy of the original
folder next to it. The other survivors must join again with empty data folders, but keep their old
folders too. The command prints how to start each node, with the flags with which the survivor last
ran. The other nodes get those flags too, on their own addresses, unless they are in --compare.

The lost nodes may have done work that this folder still has as open. So the app's actions, tasks,
external workers and workflow timeouts are held as after a restore, until you run
`moonclave restore --release`. An app that has none of those is not held. Workflows still time out
below level 7, or if 1.2.0 or earlier has deployed the app.

Make sure that the lost nodes never start again. The new cluster rejects them, but a majority of the
old nodes could continue as a separate cluster.

  moonclave repair recover data/n1 --compare /mnt/n4/data
]],
  arguments = { "DATA" },
  needs = 1,
  flags = {
    {
      "compare",
      "folders of other survivors: reject if one of them has more",
      value = "DATA,...",
    },
    { "id", "reject if the folder belongs to another node", value = "ID" },
    { "yes", "do not ask for confirmation" },
  },
  run = function(options)
    local folder <close> = folders.open(options[1])
    local about, others, flags_by_id = folder:about(), {}, {}
    check(folder, about, options.id)
    local tables = view.tables(folder)
    for path in (options.compare or ""):gmatch "[^,]+" do
      compare(about, path, flags_by_id)
    end
    for _, server in ipairs(about.servers) do
      if server.id ~= about.id then others[#others + 1] = server end
    end
    compare_running(about, others)
    check_tables(tables, about.folder)
    explain(about, others, options.compare)
    if not options.yes then confirm(about.id) end
    return nil, next_steps(about, others, flags_by_id, folder:recover())
  end,
}
