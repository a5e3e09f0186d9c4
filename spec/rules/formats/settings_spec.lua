-- The bytes of a SETTINGS entry, and the settings that it may hold, are frozen
-- (base/settings/settings.h).
local base = require "native.base"
local formats = require "native.formats"

describe("the payload of a SETTINGS entry", function()
  it("equals the golden bytes: a map sorted by name", function()
    for bytes, values in pairs {
      ["\x81\xAEsession_window\x07"] = { session_window = 7 },
      ["\x83\xB1command_steps_max\xCF\x00\x00\x00\x17\x48\x76\xE8\x00" .. "\xACsessions_max\xCD\x03\xE8\xAFvalue_bytes_max\xCE\x00\x10\x00\x00"] = {
        sessions_max = 1000,
        command_steps_max = 100000000000,
        value_bytes_max = 1048576,
      },
    } do
      assert.equal(bytes, formats.settings_encode(values))
      assert.same(values, formats.settings_decode(bytes))
    end
  end)

  it("preserves every replicated setting at its minimum and its maximum", function()
    for _, limit in ipairs { "min", "max" } do
      local values = {}
      for _, row in ipairs(base.settings_table()) do
        if row.scope == "replicated" then values[row.name] = assert(row[limit]) end
      end
      local bytes = formats.settings_encode(values)
      assert.same(values, formats.settings_decode(bytes))
      assert.same(values, (base.unpack(bytes)))
    end
  end)

  it("gives VERSION if a newer program wrote it, and CORRUPT if it is damaged", function()
    for bytes, code in pairs {
      ["\x81\xA3odd\x01"] = "version",
      ["\x81\xAEsession_window\xCD\x10\x01"] = "version",
      ["\x81\xABclients_max\x05"] = "version",
      ["\x81\xAEsession_window\xFF"] = "corrupt",
      ["\x81"] = "corrupt",
      ["\x81\xAEsession_window\x07\x00"] = "corrupt",
      ["\x91\x07"] = "corrupt",
      [""] = "corrupt",
    } do
      local found, why = formats.settings_decode(bytes)
      assert.is_nil(found)
      assert.equal(code, why, bytes)
    end
  end)
end)

describe("the replicated settings", function()
  it(
    "keep their defaults, which snapshots omit, and their order, which hellos rely on",
    function()
      local found = {}
      for _, row in ipairs(base.settings_table()) do
        if row.scope == "replicated" then table.insert(found, { row.name, row.initial }) end
      end
      assert.same(
        {
          { "command_steps_max", 10000000 },
          { "migrate_steps_max", 200000000 },
          { "query_steps_max", 200000000 },
          { "query_memory_max", 268435456 },
          { "value_bytes_max", 16777216 },
          { "session_timeout_ms", 3600000 },
          { "session_window", 128 },
          { "sessions_max", 10000 },
          { "session_bytes_max", 268435456 },
          { "idempotency_min_ms", 300000 },
          { "idempotency_max_ms", 86400000 },
          { "idempotency_bytes_max", 167772160 },
          { "state_bytes_max", 0 },
          { "policy_interval_ms", 1000 },
          { "policy_stable_ms", 10000 },
          { "policy_dead_ms", 86400000 },
          { "policy_voters_min", 3 },
          { "policy_paused", 0 },
        },
        found,
        "Add a new replicated setting at the end. Changing a default would change existing "
          .. "clusters: give new clusters another value in settings_fit_cluster instead."
      )
    end
  )
end)
