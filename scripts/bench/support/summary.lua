-- Prints the table of the project's README from the results of peers.lua. Its rates are only those
-- of a shipped client.
local kit = require "scripts.bench.support.kit"

local COLUMNS = { "moonclave", "postgres", "redis", "etcd" }
local TITLES = {
  transfer = "Transfers per second",
  ["transfer in SQL tables"] = "Transfers per second in SQL tables",
  ["linearizable read"] = "Linearizable reads per second",
}

-- Noise makes more than three significant digits meaningless.
local function rounded(n) return kit.number(tonumber(("%.3g"):format(n))) end

-- `measured` has the results of the sections calls, failover and import, and `titles` the name of
-- each system. Rows that were not measured are left out. The best figure of a row is bold.
return function(measured, titles, imported_rows)
  local rows = { { "Measurement" } }
  for i, name in ipairs(COLUMNS) do
    rows[1][i + 1] = titles[name]
  end
  local function add(title, results, field, unit, choose)
    if not results then return end
    local row, best = { title }, nil
    for i, name in ipairs(COLUMNS) do
      row[i + 1] = results[name] and kit.median(results[name], field) or ""
      if results[name] then best = choose(best or row[i + 1], row[i + 1]) end
    end
    for i = 2, #row do
      local format = row[i] == best and "**%s%s**" or "%s%s"
      if row[i] ~= "" then row[i] = format:format(rounded(row[i]), unit) end
    end
    table.insert(rows, row)
  end
  for _, row in ipairs(measured.calls or {}) do
    local title = ("%s, %s in flight"):format(
      TITLES[row.work[1]],
      kit.number(kit.shrunk(row.work[3]))
    )
    add(title, row.results, "rate", "", math.max)
  end
  add("Failover after `kill -9` of an idle leader", measured.failover, "ms", " ms", math.min)
  local import = ("Import of %s rows from CSV"):format(kit.number(imported_rows))
  add(import, measured.import, "seconds", " s", math.min)
  if #rows > 1 then print "\nThe summary, for the project's README." end
  kit.markdown(rows)
end
