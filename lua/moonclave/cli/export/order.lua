-- Writes the lines of SQL tables in an order in which an import breaks no reference.
--
-- A table follows the tables that it refers to. If tables refer to themselves or to each other, the
-- same is done for single rows. A line that can only be applied together with the next one has
-- "with_next": a row in a cycle, and the emptying of a table that is related to others.
local channel = require "moonclave.channel"
local output = require "moonclave.output"

local M = {}

local BUFFER_BYTES = 65536

local function flush(job)
  job.write(table.concat(job.lines))
  job.lines, job.bytes = {}, 0
end

local function write_text(job, text, rows)
  job.lines[#job.lines + 1], job.bytes = text, job.bytes + #text
  job.count = job.count + rows
  if job.bytes >= BUFFER_BYTES then flush(job) end
end

-- Without a row, the line empties the table.
local function write_line(job, name, row, with_next)
  local line = ('{"table":"%s",%s%s}\n'):format(
    name,
    row and '"row":' .. output.json(row) or '"rows":[]',
    with_next and ',"with_next":true' or ""
  )
  write_text(job, line, row and 1 or 0)
end

-- Returns { name, declared, references, is_related, is_cyclic, visited } for each table, parents
-- first. A cyclic table refers to itself or to a later one. `visited` maps the keys that
-- visit_with_parents has reached to their frames, or to true once they are written.
function M.sort_tables(selected)
  local by_name, sorted, is_begun, is_sorted = {}, {}, {}, {}
  for _, each in ipairs(selected) do
    by_name[each.name] =
      { name = each.name, declared = each.declared, visited = {}, references = {} }
  end

  local function add(child)
    if is_begun[child] then return end
    is_begun[child] = true
    for _, column in ipairs(child.declared.columns) do
      local parent = by_name[column.references]
      if parent then
        add(parent)
        child.is_related, parent.is_related = true, true
        child.is_cyclic = child.is_cyclic or not is_sorted[parent]
        table.insert(child.references, { column = column.name, parent = parent })
      end
    end
    sorted[#sorted + 1], is_sorted[child] = child, true
  end

  for _, each in ipairs(selected) do
    add(by_name[each.name])
  end
  return sorted
end

-- Calls visit_row(name, row, with_next) for a row's unwritten ancestors, and then for the row. The
-- search has its own stack, because a chain can be of any length. A row on the stack is awaited if
-- one of its ancestors refers back to it.
local function visit_with_parents(file, first_table, first_row, visit_row)
  local stack, awaited = {}, 0
  local function push(source, row)
    local frame = { source = source, row = row, key = row[source.declared.key[1]], next = 1 }
    stack[#stack + 1], source.visited[frame.key] = frame, frame
  end

  push(first_table, first_row)
  while stack[1] do
    local frame = stack[#stack]
    local reference = frame.source.references[frame.next]
    frame.next = frame.next + 1

    local key = reference and frame.row[reference.column]
    if not reference then
      stack[#stack], frame.source.visited[frame.key] = nil, true
      if frame.is_awaited then awaited = awaited - 1 end
      visit_row(frame.source.name, frame.row, awaited > 0)
    elseif key ~= nil and key ~= channel.null and not reference.parent.is_written then
      local parent = reference.parent
      local visit = parent.visited[key]
      if not visit then
        local row = file:find(parent.name, parent.declared, key)
        if row then push(parent, row) end
      elseif visit ~= true and visit ~= frame and not visit.is_awaited then
        visit.is_awaited, awaited = true, awaited + 1
      end
    end
  end
end

local function visit_rows(file, source, visit_row)
  file:each(source.name, source.declared, function(row)
    if source.visited[row[source.declared.key[1]]] then return end
    if source.is_cyclic then return visit_with_parents(file, source, row, visit_row) end
    visit_row(source.name, row)
  end)
end

local function write_rows(job, source)
  local name, declared = source.name, source.declared
  if not source.is_cyclic and not next(source.visited) then
    return job.file:each_text(name, declared, function(...) write_text(job, ...) end)
  end
  visit_rows(job.file, source, function(...) write_line(job, ...) end)
end

-- Calls visit(row) for each row of one table, with parents before their children.
function M.each_row(file, name, declared, visit)
  local source = M.sort_tables({ { name = name, declared = declared } })[1]
  visit_rows(file, source, function(_, row) visit(row) end)
end

-- Calls write(text) with the lines of the tables in `selected`, a list of { name, declared }, from
-- a complete `file` of rows.lua. Returns the number of rows.
function M.write(file, selected, write)
  local job = { file = file, write = write, lines = {}, bytes = 0, count = 0 }
  local sorted, related = M.sort_tables(selected), {}
  for _, source in ipairs(sorted) do
    related[#related + 1] = source.is_related and source.name
  end
  for i, name in ipairs(related) do
    write_line(job, name, nil, i < #related)
  end
  for _, source in ipairs(sorted) do
    if not source.is_related then write_line(job, source.name) end
    write_rows(job, source)
    source.is_written, source.visited = true, nil
  end
  flush(job)
  return job.count
end

return M
