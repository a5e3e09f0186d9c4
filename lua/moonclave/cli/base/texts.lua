-- The Lua patterns by which the tools recognise a message that has no code of its own. Do not match
-- a node's wording anywhere else. spec/system/cli/texts_spec.lua checks the patterns.
return {
  -- These texts of the replicated code are frozen, so they can get a code only with a new level.
  IMPORT_ABANDONED = "%-%-abandon",
  IMPORT_KEY_CONFLICT = "a command has written this key",
  INVALID_SQL = "fsm%.lua: sql",
  NEEDS_LEVEL = "^(.* needs level %d+), ",
  NOT_AVAILABLE = " not available in a state machine",
  NOT_LOADED = " was not loaded with the app",
  NO_MEMORY = "the system has no memory",
  NO_MESSAGE = "^the state machine rejected the command$", -- of a rejection that has none
  OUTSIDE_STATE = " outside the state",

  -- Nodes of the previous release send these replies without a code that tells them apart.
  NO_NAME = "there is no name ([%w_]+)$",
  NO_TABLE = "no table",
  TIME_AHEAD = "is (.- ahead)",

  -- The lines of a node's log have no codes.
  LOG_APP_DIFFERS = "^the local app .* differs from the cluster's",
  LOG_APP_LOADED = "^the app is loaded$",
  LOG_APP_UNUSED = "^the app in .* is not the cluster's",
  LOG_REPLAYED = "host +has replayed its log",
  LOG_TIMER_FAILED = "^timer .*: command_failed: ",

  -- The policy's VM and the simulator report these errors only as text.
  DIVERGED_AT = "^n%d+: index (%d+) of term",
  NOT_SERVED = '"message":"the test kit does not serve',
  POLICY_FIELD = " has no field `",
  POLICY_RESULT = " must return ",
}
