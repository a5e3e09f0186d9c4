-- The REPL's global `state`: read-only handles to the tables of a node's state. A handle knows only
-- its path. Each use asks the leader, or the node chosen with \use, for one page of that table
-- (src/node/server/browse.c).
local channel = require "moonclave.channel"
local cluster = require "moonclave.cli.cluster"
local collections = require "moonclave.base.collections"
local core = require "moonclave.simcore"
local fail = require "moonclave.base.errors".fail
local nearest = require "moonclave.program".nearest
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local ranges = require("moonclave.fsmcore").ranges

local M = {}

M.HOW_TO_WRITE = 'call a command, or use `transaction ... end` (see help "transaction")'

local PAGE_SHOWN, PAGE_MAX = 20, 500

-- A handle has a single key, which is not plain data, so that a handle is never sent as an empty
-- table. The value is { session, path, count, copy, input }. A loop gets a `copy` of each small
-- table, which is valid during that `input`.
local ABOUT = {}

local handle = {}

local function is_handle(value) return type(value) == "table" and rawget(value, ABOUT) ~= nil end
M.is_handle = is_handle

local function name_of(about) return printer.state_path(about.path) end

local function page(about, options)
  local session = about.session
  options.path = about.path
  local response, err =
    session.client:rpc("state/page", options, { node = session.target, again = true })
  if err and err.code == "not_found" and err.reason ~= "no_node" then
    fail("not_found", "%s no longer exists: the state has changed", name_of(about))
  end
  if response then session:warn_without_leader "`state` may be out of date" end
  return response or cluster.explain_call(err, "state/page")
end

local function child(about, key, count, copy)
  local path = { table.unpack(about.path) }
  path[#path + 1] = key
  return setmetatable({
    [ABOUT] = {
      session = about.session,
      path = path,
      count = count,
      copy = copy,
      input = about.session.inputs,
    },
  }, handle)
end

local function copy_of(about) return about.input == about.session.inputs and about.copy or nil end

-- Iterates over the keys and values of a range, page by page.
local function scan(about, range)
  local asked = {
    from = range.from,
    to = range.to,
    prefix = range.prefix,
    reverse = not not range.reverse,
    whole = true,
  }

  local left, after, items, at, more = range.limit or math.maxinteger, range.after, {}, 0, true
  if after and range.reverse and range.to and printer.key_before(range.to, after) then
    after = nil
  end
  if after and not range.reverse and range.from and printer.key_before(after, range.from) then
    after = nil
  end

  return function()
    if left <= 0 then return nil end
    if at == #items and more then
      asked.after, asked.limit = after, math.min(left, PAGE_MAX)
      local response = page(about, asked)
      items, at, more = response.items, 0, response.more
    end
    if at == #items then return nil end

    at, left = at + 1, left - 1
    local item = items[at]
    after = item.key
    if item.count then return item.key, child(about, item.key, nil, item.value) end
    return item.key, item.value
  end
end

-- Prints a note if a missing key of `state` looks like the name of one of its tables. The node is
-- asked only once for each input, and stderr stays free for the errors of --json.
local function suggest_table(root, key)
  local session, tables = root.session, {}
  if root.checked_for == session.inputs or session.style.format == "json" then return end
  root.checked_for = session.inputs
  for _, item in ipairs(page(root, { limit = PAGE_MAX }).items) do
    if item.count and type(item.key) == "string" then tables[#tables + 1] = item.key end
  end

  local meant = nearest(key, tables)
  if not meant then return end
  local note = "note: %s is nil: did you mean %s?\n"
  io.stdout:flush()
  io.stderr:write(note:format(printer.state_path { key }, printer.state_path { meant }))
end

function handle:__index(key)
  local about = self[ABOUT]
  key = math.type(key) == "float" and math.tointeger(key) or key
  if type(key) ~= "string" and math.type(key) ~= "integer" then return nil end
  local copy = copy_of(about)
  if copy then
    return type(copy[key]) == "table" and child(about, key, nil, copy[key]) or copy[key]
  end
  local item = page(about, { from = key, to = key, limit = 1, whole = true }).items[1]
  if not item and not about.path[1] and type(key) == "string" then suggest_table(about, key) end
  return item and (item.count and child(about, key) or item.value)
end

function handle:__newindex()
  error(name_of(self[ABOUT]) .. " cannot be written here: " .. M.HOW_TO_WRITE, 2)
end

function handle:__len() return page(self[ABOUT], { limit = 1 }).border end

function handle:__pairs() return scan(self[ABOUT], {}) end

function handle.__eq(a, b)
  return is_handle(a) and is_handle(b) and name_of(a[ABOUT]) == name_of(b[ABOUT])
end

function handle:__tostring()
  local about = self[ABOUT]
  return ("%s (%s)"):format(
    name_of(about),
    plural(about.count or page(about, { limit = 1 }).count, "key")
  )
end

-- Returns the value with convert(handle) in place of each handle, at any depth. The value itself is
-- not changed. `seen` has the result for each table that was visited.
local function replace_handles(value, convert, seen)
  if type(value) ~= "table" or seen[value] then return seen[value] or value end
  if is_handle(value) then return convert(value) end

  local result = value
  seen[value] = value
  for key, inner in next, value do
    local copy = type(inner) == "table" and replace_handles(inner, convert, seen)
    if copy and not rawequal(copy, inner) then
      if result == value then
        result = setmetatable({}, debug.getmetatable(value))
        for other, kept in next, value do
          rawset(result, other, kept)
        end
      end
      rawset(result, key, copy)
    end
  end

  seen[value] = result
  return result
end

local function download(t)
  local about = t[ABOUT]
  if copy_of(about) then return about.copy end
  local copy = page(about, { limit = 1 }).array and {} or channel.object {}
  for key, inner in pairs(t) do
    copy[key] = is_handle(inner) and download(inner) or inner
  end
  return copy
end

local function without_metatables(t)
  local copy = {}
  for key, inner in next, t do
    copy[key] = type(inner) == "table" and without_metatables(inner) or inner
  end
  return copy
end

-- Returns the value with a complete copy in place of each handle.
function M.plain(value) return replace_handles(value, download, {}) end

-- Like M.plain, but the copies have no metatables, and the caller may change them.
function M.bare(value)
  return replace_handles(value, function(t) return without_metatables(download(t)) end, {})
end

local cut_string = { __tostring = function(self) return self.text end }

-- Returns the text of one page of a handle for a terminal, or nil if the value is not a handle.
-- `after` is the last key of the previous page, and `before` the number of keys up to it.
function M.render(value, style, after, before)
  if not is_handle(value) then return nil end

  local about, shown = value[ABOUT], {}
  local response = page(about, { after = after, limit = PAGE_SHOWN })
  for _, item in ipairs(response.items) do
    if item.bytes then
      local text = ("%s (the start of %d bytes)"):format(
        printer.quote(item.value:sub(1, 60)),
        item.bytes
      )
      item.value = setmetatable({ text = text }, cut_string)
    end
    if item.value == nil then item.value = child(about, item.key, item.count) end
    shown[item.key], after = item.value, item.key
  end

  local last = (before or 0) + #response.items
  about.session.next_page = response.more and { value, after, last } or nil
  if not response.more and not before then return printer.show(shown, style) end
  local note = ("-- keys %d to %d of %d%s"):format(
    (before or 0) + 1,
    last,
    response.count,
    response.more and "; `more` shows the next" or ""
  )
  return printer.lua(shown, style) .. "\n" .. printer.painter(style.colours)(note, "dim")
end

-- Returns up to 200 keys of the table at a path such as "state.items", limited to identifiers that
-- begin with `prefix`. The timeout is short, because this is used for Tab completion.
function M.names_at(session, text, prefix)
  local list = {}
  local path = collections.matches(text, "%.([^.]+)")
  local response = session.client:rpc(
    "state/page",
    { path = path, prefix = prefix, limit = 200 },
    { node = session.target, timeout = 0.5 }
  )
  for _, item in ipairs(response and response.items or {}) do
    if type(item.key) == "string" and item.key:find "^[%a_][%w_]*$" then
      list[#list + 1] = item.key
    end
  end
  return list
end

-- ---- the functions of fsm.lua, for handles and for plain tables ----

M.ranges = { key = ranges.key, unkey = ranges.unkey }

function M.ranges.copy(value) return core.unpack(core.pack(M.plain(value))) end

function M.ranges.range(t, range)
  if not is_handle(t) then return ranges.range(t, range) end
  ranges.range({}, range) -- raises if an option has the wrong type
  local step = scan(t[ABOUT], range or {})
  if not (range and range.fields) then return step end
  return function()
    local key, value = step()
    if key == nil then return nil end
    return ranges.range({ [key] = value }, { fields = range.fields })()
  end
end

-- Returns a plain table with the keys of a handle, and any other value as it is.
local function one_level(t, range)
  if not is_handle(t) then return t end
  ranges.count({}, range) -- raises if an option has the wrong type
  local copy = {}
  for key, value in scan(t[ABOUT], range or {}) do
    copy[key] = value
  end
  return copy
end

function M.ranges.count(t, range)
  if is_handle(t) and range == nil then return page(t[ABOUT], { limit = 1 }).count end
  return ranges.count(one_level(t, range), range)
end

function M.ranges.at(t, ...) return ranges.at(one_level(t), ...) end

function M.ranges.rank(t, ...) return ranges.rank(one_level(t), ...) end

-- Is like Lua's `next`, and also takes a handle.
function M.next(t, key)
  if is_handle(t) then return scan(t[ABOUT], { after = key, limit = 1 })() end
  return next(t, key)
end

-- Returns the handle of the whole state.
function M.root(session)
  return setmetatable({ [ABOUT] = { session = session, path = {} } }, handle)
end

-- Prints the page after the one that was shown last.
function M.more(session)
  local wanted = session.next_page
  if not wanted then fail("usage", "there is no next page: show a table of the state first") end
  session.print_line(M.render(wanted[1], session.style, wanted[2], wanted[3]))
end

return M
