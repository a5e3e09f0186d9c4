-- `moonclave repair doctor`. All its advice follows one rule: a node that has lost some of its
-- votes or acknowledged entries must not vote again. It is removed and rejoins with an empty
-- folder, and the other nodes send it all data. If they may not have all data, the advice is to
-- salvage it first. No step deletes a file.
local cluster = require "moonclave.cli.cluster"
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local folders = require "moonclave.folders"
local format = require "moonclave.base.format"
local moonclave = require "moonclave"
local settings = require("moonclave.program").settings
local start_lines = require "moonclave.cli.start_lines"
local tty = require "moonclave.tty"
local view = require "moonclave.cli.shell.folder"

local ONLY_VOTER =
  "this node is the only voter: the rows on intact pages and in the log can be saved"

local CONNECT_S, RESPONSE_S = 1.5, 3.0
local MIB = 1 << 20

-- For each part of the folder, the consequence of damage to that part.
local MEANINGS = {
  { "wal", "this folder has lost the newest votes and entries that the node acknowledged" },
  { "database", "rows of the database may be lost, votes and entries among them" },
  { "identity", "the node's identity is uncertain" },
  { "hard_state", "the node's term and vote are lost: it could vote twice in one term" },
  { "snapshot_meta", "the record of the node's current snapshot is lost" },
  { "base", "the record of where the log begins is lost" },
  { "first_configuration", "the record of the node's cluster is lost" },
  { "log", "this folder has lost entries that the node acknowledged" },
  { "snapshot", "this folder has lost the state up to the snapshot" },
  {
    "stray_wal",
    "nothing is lost: this file appeared after the node had stopped, and must be moved away",
  },
  { "watermark", "the node starts, but nothing confirms that its log is complete" },
  {
    "dropped",
    "the node starts without that batch: a power loss has torn it, "
      .. "or it was acknowledged and is damaged",
  },
}

-- ---- the examination ----

local function progress(done, total)
  local percent = total > 0 and done * 100 // total or 100
  io.stderr:write(("\rchecking [%-25s] %d%%\27[K"):format(("#"):rep(percent // 4), percent))
end

-- Checks the folder. The result has `about`, `findings` and `peers`, and may have these fields:
--   damaged  no node can start on this folder
--   newer    a later release may have written a part
--   other_release
--            the data passes its checksums, but another release probably wrote it
--   unsure   the end of the log may be lost
--   stray    a WAL file that must be moved away, if nothing else is wrong
local function examine(folder, quiet)
  local shown = not quiet and tty.isatty(2)
  local case = {
    about = folder:about(),
    findings = view.check(folder, shown and progress or nil),
    peers = {},
  }
  case.tables = view.tables(folder)
  if shown then io.stderr:write "\r\27[K" end
  case.lacks_rows = case.tables and case.tables.damage

  local others = false
  for _, finding in ipairs(case.findings) do
    local tolerated = view.TOLERATED[finding.part]
    if tolerated then
      case.unsure = true
    elseif finding.other_release then
      case.other_release = true
    else
      case.damaged = true
    end
    if finding.code == "version" then case.newer = true end

    if finding.part == "stray_wal" then
      case.stray = finding.file
    elseif not tolerated then
      others = true
    end
  end
  if others then case.stray = nil end

  case.about = folder:about() -- the description is complete only after the check
  case.id = case.about.id or "ID"
  return case
end

local function ask(about, peer)
  local client <close>, err =
    moonclave.connect { addresses = { peer.address }, timeout = CONNECT_S, session = false }
  local status
  if client then
    status, err = client:rpc("status", nil, { address = peer.address, timeout = RESPONSE_S })
  end
  if not status then
    peer.rejection = err.code == "unauthorized"
      and cluster.explain_rejection(err, peer.address).message
    peer.why = err.reason or err.message
    return peer
  end
  peer.id, peer.status = status.id, status
  peer.foreign = about.cluster and status.cluster ~= about.cluster
  peer.leads = status.role == "leader"
  peer.follows = status.leader ~= "" and status.leader ~= about.id
  return peer
end

-- Asks the nodes in `list` ("ADDRESS,n2=ADDRESS", as in --peers of start); without a list, the
-- other members.
local function ask_all(case, list)
  for address in (list or ""):gmatch "[^,]+" do
    case.peers[#case.peers + 1] =
      ask(case.about, { address = address:match "=(.*)" or address })
  end
  for _, server in ipairs(list and {} or case.about.servers) do
    if server.id ~= case.about.id and server.address then
      case.peers[#case.peers + 1] =
        ask(case.about, { id = server.id, address = server.address })
    end
  end

  for _, peer in ipairs(case.peers) do
    case.rejected = case.rejected or peer.rejection
    if peer.status and not peer.foreign then
      case.answered = true
      case.has_rows = case.has_rows or peer.status.tables ~= "lacking"
      local led = case.leader and case.leader.leads
      if not led and (peer.leads or peer.follows) then case.leader = peer end
    end
  end
end

-- Returns the first index whose entry is committed here but missing at the leader, or nil if the
-- leader has all. Two logs with the same entry at an index are the same up to that index (§5.3),
-- and `status` says where the newest terms begin.
local function lost_from(folder, case)
  local committed, leader, from = case.about.committed, case.leader, nil
  if committed == 0 or not leader or not leader.leads then return nil end
  if leader.status.last_index < committed then from = leader.status.last_index + 1 end
  local terms = leader.status.terms
  for i = #terms, 1, -1 do
    local its = terms[i]
    if its.first <= committed then
      local own
      -- The log of a damaged folder may be unreadable.
      pcall(folder.entries, folder, its.first, its.first, function(entry) own = entry end)
      local same = own and own.term == its.term and (not its.chain or its.chain == own.chain)
      if not own or own.damaged or same then return from end
      from = its.first
    end
  end
  return from
end

-- ---- the diagnosis ----

-- Says what the damage means for the cluster. A leader that was elected without this node has all
-- committed entries.
local function meaning_for_cluster(case)
  if case.lost_from then
    return "this folder may have the only copy of those entries"
  elseif case.leader and not case.has_rows then
    return "the others have a leader, but lack rows of the SQL tables: this folder may have them"
  elseif case.leader then
    return "the others have a leader: it has everything that was acknowledged to clients, "
      .. "so none of that is lost"
  elseif view.voters(case.about) == 1 and not case.peers[1] then
    return "this node is the only voter: the state before the damage can be saved, and only an "
      .. "archive or a backup can have a later one"
  elseif case.answered then
    return "there is no leader now: nothing that was acknowledged is lost once a majority of "
      .. "the members is up "
      .. "again without this one"
  end
  return "no other member has answered: nothing that was acknowledged is lost while a majority "
    .. "of the members is "
    .. "sound without this one"
end

local function is_sound(case)
  return not (case.damaged or case.other_release or case.lost_from or case.lacks_rows)
end

local function explain(case)
  if case.other_release then
    return {
      "the checksums match: another release of Moonclave probably wrote the data",
      "this program does not start on this folder, and cannot judge its data",
    }
  end

  local lines, found = {}, {}
  local function add_line(text, ...) lines[#lines + 1] = text:format(...) end
  for _, finding in ipairs(case.findings) do
    found[finding.part] = found[finding.part] or finding.code ~= "version"
  end
  for _, row in ipairs(MEANINGS) do
    if found[row[1]] then add_line(row[2]) end
  end

  if case.unsure and not case.damaged then
    add_line("until a leader has brought its log up to date, an election may need all voters")
  end
  if case.lacks_rows and not case.damaged then
    add_line(
      case.tables.needed == 0 and "the log has all rows: the node writes its SQL tables again"
        or view.voters(case.about) == 1 and ONLY_VOTER
        or "the node starts, and fetches the SQL tables from another member: "
          .. "no row is lost while one of them has it"
    )
  end

  if case.newer then
    add_line "part of the data is damaged or from a later release: this program cannot tell which"
  end
  if not case.damaged and view.diverged(case.about) then
    add_line(
      "the state of %s has diverged: after a start, it does not serve until it has "
        .. "the leader's state",
      case.id
    )
  end

  if case.lost_from then
    add_line(
      "entries %d to %d are committed here, and %s leads without them: "
        .. "acknowledged data is lost there",
      case.lost_from,
      case.about.committed,
      case.leader.id
    )
    add_line "the data folders of a majority were probably replaced by older copies"
    add_line(
      "%s does not follow %s: it stops each time it is started, and keeps its data",
      case.id,
      case.leader.id
    )
  end

  if not case.damaged or case.stray then return lines end
  if case.about.id then
    add_line("%s may not vote any more: it does not start on this folder", case.id)
  else
    add_line(
      "the folder's node id is unreadable: no node starts on it, and its node may not vote any more"
    )
  end
  add_line(meaning_for_cluster(case))
  return lines
end

-- ---- the advice ----

local function advise(case)
  if case.other_release then
    return {
      "keep the folder as it is, and check and start it with the release that wrote it",
      ("if no other release has used this folder: see `%s help guide/failures`"):format(arg[0]),
    }
  end

  local steps, program, about, id, leader = {}, arg[0], case.about, case.id, case.leader
  local folder = format.argument(about.folder)
  local at_leader = leader and start_lines.connection(leader.address, credentials.secret_file)
  local function step(text, ...) steps[#steps + 1] = text:format(...) end
  local function salvage_to_backup()
    step(
      "%s repair salvage %s --output salvaged.backup   # add --from with the folders of other "
        .. "stopped nodes and the newest backup, if there are any",
      program,
      folder
    )
  end

  if case.lost_from then -- there are two histories, and people must decide which one to keep
    step(
      "%s inspect log %s --from %d   # what the others have lost",
      program,
      folder,
      case.lost_from
    )
    step(
      "%s backup %s.backup%s   # what %s has acknowledged since then",
      program,
      leader.id,
      at_leader,
      leader.id
    )
    if case.damaged then salvage_to_backup() end

    local recover =
      "stop the other nodes, then `%s repair recover %s --id %s`, and follow its steps"
    step(
      "to bring it back: %s. What %s has acknowledged since then is then only in its backup",
      case.damaged and "restore salvaged.backup, and run the commands below"
        or recover:format(program, folder, id),
      leader.id
    )
    step("or, to give it up and continue with what %s has, run these commands:", leader.id)
  elseif case.stray then
    step("mv %s %s.stray", format.argument(case.stray), format.argument(case.stray))
    step "start the node again"
    return steps
  elseif not case.damaged then
    if case.lacks_rows and case.tables.needed > 0 and not about.servers[2] then
      step(
        "%s repair salvage %s   # add --from with the newest backup, if there is one",
        program,
        folder
      )
      step "start the node again"
    elseif case.lacks_rows then
      step "start the node again: it keeps the damaged file until it has all rows again"
      if case.tables.needed > 0 and not case.has_rows then
        step(
          "start the other members. If none of them has the rows either, stop all, and run `%s "
            .. "repair salvage %s --from OTHER_DATA,...`",
          program,
          folder
        )
      end
    end
    return steps
  end

  if case.newer then
    step "if a later release of Moonclave wrote this folder: use that release, and stop here"
  end
  if leader then
    local own = view.own(about)

    -- The damaged folder may have rows that the others lack, so those are saved first.
    if not case.has_rows then
      step(
        "stop the other nodes, run `%s repair salvage OTHER_DATA --from %s` on one of them, and "
          .. "start them again",
        program,
        folder
      )
    end

    local its = start_lines.read(about.folder)
      or start_lines.unknown(own and own.address, credentials.given())
    step("%s member remove %s --yes%s", program, id, at_leader)
    step("mv %s %s.damaged", folder, folder)
    step(
      "%s %s",
      program,
      start_lines.line(its, own or { id = id }, about.folder, leader.address)
    )
    step("%s member list%s   # until %s is a voter again", program, at_leader, id)
  elseif case.rejected then
    step(
      "%s repair doctor %s --secret-file FILE   # with the cluster's secret, to ask the others",
      program,
      folder
    )
  elseif view.voters(about) == 1 and not case.peers[1] then
    salvage_to_backup()
    step("mv %s %s.damaged", folder, folder)
    step "start the node as a new cluster"
    step("%s restore salvaged.backup   # or an archive, if that has a higher index", program)
  else
    step(
      "start the other members, until `%s status --addr %s` names a leader",
      program,
      case.peers[1] and case.peers[1].address or "HOST:PORT"
    )
    step(
      "once there is one, run `%s repair doctor %s` again: it names the commands that "
        .. "bring this node back",
      program,
      folder
    )
    step(
      "if so many are lost for good that no leader can be elected: "
        .. "run `%s repair doctor` on each folder that "
        .. "is left, and `%s repair recover` on the sound one whose last entry has the "
        .. "highest (term, index)",
      program,
      program
    )
    step(
      "if no folder is sound, or a damaged one has later entries: `%s repair salvage %s --from "
        .. "OTHER_DATA,... --output salvaged.backup`, and restore that into a new cluster",
      program,
      folder
    )
  end
  return steps
end

-- ---- the report ----

local function line_of_finding(finding)
  local position = ""
  if finding.index > 0 and finding.part == "log" then
    position = ("entry %d: "):format(finding.index)
  end
  if finding.index > 0 and finding.part == "snapshot" then
    position = ("snapshot at %d: "):format(finding.index)
  end
  if finding.offset > 0 or finding.part == "wal" then
    position = ("%soffset %d: "):format(position, finding.offset)
  end
  return ("%s: %s%s"):format(finding.file, position, finding.text)
end

local function line_of_peer(peer)
  local name, status = (peer.id and peer.id .. " " or "") .. peer.address, peer.status
  if peer.rejection then
    return ("%s: cannot be asked: %s"):format(peer.id or peer.address, peer.rejection)
  end
  if not status then return ("%s: no answer: %s"):format(name, peer.why) end
  if peer.foreign then return name .. ": it belongs to another cluster" end
  return ("%s: runs, %s, term %d, log up to %d, applied %d"):format(
    name,
    peer.leads and "leads" or peer.follows and "follows" or "knows no leader",
    status.term,
    status.last_index,
    status.applied_index
  )
end

-- Returns a warning if the disk is below the free-space threshold (src/node/host/core/space.h). A
-- data folder does not have the node's settings, so this assumes the default reserve.
local function disk_warning(about)
  local snapshot = about.snapshot and about.snapshot.size or 0
  local lacking = snapshot + snapshot // 8 - (about.free_bytes or math.huge)
  for _, row in ipairs(settings()) do
    if row.name == "disk_reserve_bytes" then lacking = lacking + row.initial end
  end
  if lacking <= 0 then return nil end
  return (
    "the disk is too small: %d MiB are free, and the next snapshot takes about %d MiB. "
    .. "Give the node at least %d MiB more disk space"
  ):format(about.free_bytes // MIB, snapshot // MIB, (lacking - 1) // MIB + 1)
end

local function text_of(case, meaning, steps)
  local lines = { view.describe(case.about) }
  local function add(head, list, line_of)
    if list[1] then lines[#lines + 1] = "\n" .. head .. ":" end
    for i, one in ipairs(list) do
      lines[#lines + 1] = "  " .. line_of(one, i)
    end
  end

  if not case.findings[1] and not case.lacks_rows then
    lines[2] = "sound: every checksum is right, and every entry continues the one before"
  end
  if case.tables then
    lines[#lines + 1] = case.lacks_rows and "damaged: " .. case.lacks_rows
      or ("SQL tables: %d rows at index %d, hash %s"):format(
        case.tables.rows,
        case.tables.index,
        case.tables.hash
      )
  end

  if case.about.exposed then
    lines[#lines + 1] = "warning: other users of this machine can read the data: chmod 700 "
      .. format.argument(case.about.folder)
  end
  if case.about.volatile and not os.getenv "MOONCLAVE_TEMPORARY_DATA" then
    lines[#lines + 1] = ("warning: the data is on %s: put the data folder on a disk"):format(
      case.about.volatile
    )
  end
  local small = disk_warning(case.about)
  if small then lines[#lines + 1] = "warning: " .. small end

  add(case.damaged and "damaged" or "found", case.findings, line_of_finding)
  add("what it means", meaning, function(line) return line end)
  add("the others", case.peers, line_of_peer)
  add("what to do", steps, function(step, i) return i .. ". " .. step end)
  return table.concat(lines, "\n")
end

local function report_of(case, meaning, steps)
  local about, peers = case.about, {}
  local members = collections.pluck(about.servers, "id")
  for i, peer in ipairs(case.peers) do
    local status = peer.status or {}
    peers[i] = {
      address = peer.address,
      id = peer.id or "",
      answered = peer.status ~= nil and not peer.foreign,
      leads = peer.leads or false,
      term = status.term or 0,
      last_index = status.last_index or 0,
      applied_index = status.applied_index or 0,
    }
  end

  local snapshot = about.snapshot or { index = 0, size = 0 }
  return {
    findings = case.findings,
    folder = about.folder,
    lost_from = case.lost_from or 0,
    meaning = meaning,
    node = {
      cluster = about.cluster or "",
      first_index = about.first_entry or 0,
      id = about.id or "",
      last_index = about.last_index,
      last_term = about.last_term,
      members = members,
      snapshot_index = snapshot.index,
      snapshot_size = snapshot.size,
      term = about.term or 0,
      voted_for = about.voted_for or "",
    },
    disk_too_small = disk_warning(about) ~= nil,
    exposed = about.exposed,
    peers = peers,
    steps = steps,
    tables = case.tables,
    sound = is_sound(case),
    volatile = about.volatile ~= nil,
  }
end

return {
  summary = "check the data of a stopped node, and explain how to repair it",
  usage = "DATA [--peers ADDR,...] [--json] | --rows [--addr HOST:PORT]",
  help = [[
Checks the data folder of a stopped node, without changing it. The check covers all checksums, the
sequence of log entries, the write-ahead log, the node's identity and vote, the snapshot, and the
SQL tables.

For each damaged part, the command reports where the damage is, what is lost, which running member
has an intact copy, and how to repair the node. If the folder is intact, the command checks that the
leader has every entry that this node knows to be committed. This detects a cluster whose data
folders were replaced by older copies.

A folder can pass although it has lost data: if all its files were replaced with older copies, or if
damage has cleanly removed the last half second of writes before a power loss. The other nodes
usually notice both. Run this command, like `repair recover`, as the node's user or as root.

With --rows, the command instead compares the SQL tables of the running members, and reports the
first row of each table that differs.

The exit code is 0 if the data is intact, 70 if it is damaged, 1 if it could not be checked, and 2
for an invalid command line.

  moonclave repair doctor data/n2
  moonclave repair doctor --rows --addr 127.0.0.1:5001
]],
  connects = function(options) return options.rows end,
  arguments = { "DATA" },
  flags = {
    { "peers", "other members to ask (those that the folder knows)", value = "ADDR,..." },
    { "alone", "do not ask other members" },
    { "json", "one JSON object" },
    { "rows", "compare the SQL tables of the running members" },
  },
  excludes = { rows = "alone peers", alone = "peers" },
  check = function(options)
    if options.rows and options[1] then flags.usage "--rows takes no DATA" end
    if not options.rows and not options[1] then
      flags.usage("DATA is missing: %s repair doctor DATA", arg[0])
    end
    for peer in (options.peers or ""):gmatch "[^,]+" do
      flags.check_address(peer)
    end
  end,
  run = function(options, connected)
    if options.rows then return require "moonclave.cli.compare_rows"(connected) end
    local opened, result = pcall(folders.open, options[1])
    if not opened then fail("unavailable", "%s", result.message) end
    local folder <close> = result
    local case = examine(folder, options.json)
    if not options.alone then ask_all(case, options.peers) end
    case.lost_from = lost_from(folder, case)
    local sound = is_sound(case)
    if sound and not options.peers then case.peers = {} end
    local meaning, steps = explain(case), advise(case)
    local status = sound and 0 or case.other_release and not case.damaged and 1 or 70
    return report_of(case, meaning, steps), text_of(case, meaning, steps), status
  end,
}
