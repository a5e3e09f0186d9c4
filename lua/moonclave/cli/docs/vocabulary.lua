-- What the search knows about English, and about the words that readers use for our terms.
--
-- If readers' words miss a section, add them here or to the section, and to
-- spec/system/tools/cli/search_spec.lua.
local M = {}

-- The search ignores these words.
M.FILLERS = [[
  a an the i we my our it its this that is are was be been has have do does did can should will get
  how what why when where which to of in on at for from with by and or if mean means moonclave
  s don doesn isn won
]]

-- These rules are applied in order to reduce a word to its stem. If a word matches a pattern, it
-- becomes the capture followed by the ending. A pattern must mean the same in Lua and in
-- JavaScript.
---@type { [1]: string, [2]: string }[]
M.STEM_RULES = {
  { "^(..+)ie[sd]$", "y" },
  { "^(..+[^su])s$", "" },
  { "^(...+)ing$", "" },
  { "^(..+[^e])ed$", "" },
  { "^(....+[st])ion$", "" },
  { "^(.....+)y$", "" },
  { "^(...+)e$", "" },
  { "^(..+g)g$", "" },
  { "^(..+n)n$", "" },
  { "^(..+p)p$", "" },
  { "^(..+t)t$", "" },
}

-- A word before the colon also finds the terms after it. A hyphen joins two neighbouring words,
-- which the search finds in headings. Add a word if readers know it from elsewhere, and the guide
-- has no reason to use it.
M.SYNONYMS = [[
  t cannot never: not
  server machine host peer member instance standby: node
  primary master: leader
  quorum: majority
  dead died burnt: broken lost
  lost lose loss gone: lost lose loss
  corrupt: damaged
  outage broken cluster-down: troubleshoot
  disaster: lose-majority restore-backup
  peers-json: lose-majority
  node-down server-down node-crashed server-crashed: check_machine
  failed-node failed-server: replace-node
  evict decommission kick: remove
  force-leave: remove-node
  delete: remove erase
  ip-address: node-address
  grow expand scale create: add
  switchover step-down move-leader transfer-leader transfer-leadership: choose-leader
  boot: start
  reboot: restart maintenance
  bootstrap initdb: production-cluster
  hang hung stuck frozen: hang stuck suspended
  infinite-loop endless-loop: not-end
  oom ram out-memory: memory
  enospc disk-full out-disk out-space space-left: too-small
  nospace space-exceeded: state-full
  defrag defragment vacuum shrink compaction: plan-disk
  dump pg_dump pg_basebackup: backup export
  snapshot-save: make-backup
  pg_restore snapshot-restore: restore-backup
  pitr time-recovery: point-time
  wal: log archive
  rolling-upgrade pg_upgrade: upgrade
  downgrade: old-release
  undo revert: rollback
  accidentally undelete: deleted recover
  rotate: change replace
  ssl https mtls tls certificate cert: tls encryption
  acl rbac permission grant: access role
  login logon auth: sign authenticate
  sso oauth oidc: openid
  ttl: expire
  skew drift ntp: clock
  lag behind: slowly
  read-replica: replica
  alter: change
  crontab: cron
  psql console: repl
  k8s: kubernetes
  postgresql: postgres
  gui ui: dashboard
  mutex: lock
  distributed-lock: lock-lease
  subscribe notify: watch
  config configuration: setting
]]

return M
