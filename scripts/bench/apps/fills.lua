-- The app of fills.lua, which deploys it with each of these values.
local HOW = "none" -- or "timers" or "declared"

local fsm = require "moonclave.app" { version = 1 }

local columns = { id = "integer", cents = "integer", memo = "string" }
fsm.sql = { tables = { payments = { columns = columns, key = { "id" } } } }

local function kind_of(row) return row.cents < 0 and "debit" or "credit" end

if HOW == "timers" then columns.kind = "string?" end
if HOW == "declared" then columns.kind = { type = "string?", fill = kind_of } end

function fsm.commands.add(_, args, ctx)
  for id = args.from, args.to do
    ctx.sql.put("payments", { id = id, cents = id % 1000 - 300, memo = "invoice " .. id })
  end
end

function fsm.commands.fill_kinds(_, args, ctx)
  local last_row
  for row in ctx.sql.range("payments", "all", { after = args.after, limit = 500 }) do
    row.kind = kind_of(row)
    ctx.sql.put("payments", row)
    last_row = row
  end
  if last_row then ctx.after(10, "fill_kinds", { after = last_row }) end
end

function fsm.on_deploy(_, ctx)
  if HOW == "timers" then ctx.after(0, "fill_kinds", {}) end
end

return fsm
