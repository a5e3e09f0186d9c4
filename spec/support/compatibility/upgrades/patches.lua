-- Changes that a later release might make, by name. Each is a list of edits, and an edit has a path
-- in src, a Lua pattern that matches once, and its replacement.
local LEVEL = require("moonclave.channel").level_max

return {
  -- Adds a level, at which json.decode returns another error text. It also runs this program's
  -- levels unchanged.
  next_level = {
    {
      "src/base/level.c",
      "(level_newest%(void%))%s*%b{}",
      "%1 { return " .. LEVEL + 1 .. "; }",
    },
    {
      "src/replicated/vm/pure.c",
      '#include "replicated/vm/pure.h"',
      '%0\n#include "replicated/fsm/core/core.h"',
    },
    {
      "src/replicated/vm/pure.c",
      '"the text is not JSON"',
      "(fsm_of(L)->settings.level > " .. LEVEL .. ' ? "invalid JSON" : %0)',
    },
  },

  -- These changes alter replicated behaviour without a new level.
  json_steps = {
    {
      "src/replicated/vm/pure.c",
      "static int encode_json%b()%s*{",
      "%0 if (host_of(L)->is_replicated) budget_charge(L, 20);",
    },
  },
  error_text = {
    {
      "src/replicated/fsm/calls/savepoints.c",
      "moonclave%._stop works only",
      "moonclave._stop is valid only",
    },
  },
  removed_function = {
    { "src/replicated/fsm/calls/savepoints.c", '{"_stoppable",', '{"_abortable",' },
  },

  -- Stores every table as if it had `large_rows`. A key of the type INT does not become the rowid.
  large_rows = {
    { "src/replicated/rows/schema.c", 'mp_is_true%(declared, "large_rows"%)', "true" },
    { "src/node/tables/changes.c", 'mp_is_true%(table, "large_rows"%)', "table.size > 0" },
    { "src/node/tables/writing/migrate.c", '"REAL" : "INTEGER"', '"REAL" : "INT"' },
  },

  -- Nodes with and without these changes can work together.
  forward_field = {
    { "src/node/protocol/wire/wire.h", "} forward;", "uint64_t priority; %0" },
    {
      "src/node/protocol/wire/wire.c",
      '{%.name = "body", AT%(forward%.request%.body%)',
      '{.name = "priority", PLAIN(forward.priority)}, %0',
    },
  },
  new_setting = {
    {
      "src/base/settings/settings.h",
      "\n/%* clang%-format on",
      ' X(novelties_max, 5, 1, 9, "items", REPLICATED, true, STABLE, "a new limit")%0',
    },
  },
}
