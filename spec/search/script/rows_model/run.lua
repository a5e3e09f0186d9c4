-- Runs a program of draw.lua, and returns a line for each row that it has read. `env` has `sql`,
-- `savepoint` and `null`.

local function text_of(row)
  if not row then return "none" end
  return ("%s/%s/%s %s %s %s %s %s %s"):format(
    row.a,
    row.b,
    row.c,
    row.parent,
    row.boolean,
    row.integer,
    row.number,
    row.string,
    row.bytes and row.bytes:gsub("\0", "0")
  )
end

local kinds = {}

local function run(program, env, lines)
  for _, op in ipairs(program) do
    kinds[op.kind](op, env, lines)
  end
  return lines
end

local function source_of(op) return op.index and op.table .. "." .. op.index or op.table end

local function with_nulls(value, env)
  if value == "NULL" then return env.null end
  if type(value) ~= "table" then return value end
  local copy = {}
  for key, field in pairs(value) do
    copy[key] = with_nulls(field, env)
  end
  return copy
end

-- If several children prevent a delete, the error may name any of them.
local function write(lines, env, call, ...)
  local done, failure = pcall(env.sql[call], ...)
  if done then return end
  if type(failure) ~= "table" then error(failure, 0) end
  local rule = call ~= "delete" and (failure.index or failure.column)
  lines[#lines + 1] = failure.code .. (rule and " in " .. rule or "")
end

function kinds.put(op, env, lines) write(lines, env, "put", op.table, op.row) end
function kinds.delete(op, env, lines) write(lines, env, "delete", op.table, op.key, op.range) end
function kinds.get(op, env, lines)
  lines[#lines + 1] = text_of(env.sql.get(source_of(op), op.key))
end
function kinds.fail() error "planned failure" end

function kinds.update(op, env, lines)
  local values = op.clears and { [op.clears] = env.null } or op.values
  lines[#lines + 1] = tostring((pcall(env.sql.update, op.table, op.key, values)))
end

function kinds.savepoint(op, env, lines)
  local returned = env.savepoint(run, tostring, op.program, env, lines)
  lines[#lines + 1] = tostring(returned)
end

function kinds.range(op, env, lines)
  local count = 0
  for row in
    env.sql.range(source_of(op), with_nulls(op.prefix, env), with_nulls(op.options, env))
  do
    count, lines[#lines + 1] = count + 1, text_of(row)
    if op.each == "put" then env.sql.put(op.table, row) end
    if op.each == "delete" then
      write(lines, env, "delete", op.table, { a = row.a, b = row.b, c = row.c })
    end
    if count == op.at then run(op.program, env, lines) end
  end
end

return function(program, env) return table.concat(run(program, env, {}), "\n") end
