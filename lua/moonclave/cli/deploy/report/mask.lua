-- Keeps the cluster's data out of the report of a dry run, which often ends up in the log of a
-- pipeline. Nothing tells a secret from other data, so a report shows only what stands in the app's
-- source, and besides that booleans, null, the empty string and the numbers 0 to 9.
--
-- Everything else is replaced by a *label* such as <text #1>. Equal values get the same label, so a
-- report still shows which values move or change.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local parser = require "moonclave.kit.source.parser"
local printer = require "moonclave.base.printer"
local tree = require "moonclave.kit.source.tree"

local M = {}

---@class deploy.mask
---@field is_off? boolean True if all data is shown.
---@field count integer The number of labels so far.
---@field private unread string[] The bundles that the vocabulary lacks.
---@field private known? deploy.vocabulary
---@field private numbers table<string, table<any, integer>> The numbers of the labels, by type.
local Mask = {}
Mask.__index = Mask

---@class deploy.vocabulary
---@field values table<string|number, true> The constants of the source.
---@field names table<string, true> Its identifiers, and the words in the app's own strings.
---@field own_names table<string, true> The identifiers outside of rocks and shipped modules.
---@field words table<string, true> The other words that a message may have on their own.
---@field phrases table<string, true> The constant parts of messages.

local WORD = "[^%s\"'`()%[%]{}<>,;:.=#]+"
local FACTORS = { 10, 100, 1000, 1000000 } -- those of a migration to another unit

-- The messages of Lua 5.4 and SQLite 3.40. A word that is missing here is merely hidden.
local OF_LIBRARIES = [[
  "attempt to %s a nil value (%s)" "attempt to %s a %s value" "index a" "call a" "concatenate a"
  "perform arithmetic on a" "perform bitwise operation on a" "get length of a" "attempt to compare"
  "attempt to perform 'n//0'" "attempt to perform 'n%0'" "attempt to divide by zero" "with" "two"
  "values" "nil" "boolean" "number" "string" "table" "function" "userdata" "field" "local" "global"
  "upvalue" "method" "constant" "?" "add" "sub" "mul" "div" "mod" "idiv" "pow" "unm" "with a"
  "bad argument #%d to" "calling '%s' on bad self" "expected, got" "no value" "value expected"
  "number has no integer representation" "has no integer representation" "index is nil"
  "index is NaN" "out of range" "out of bounds" "interval is empty" "stack overflow"
  "not enough memory" "assertion failed!" "'for' initial value must be a number" "bad 'for' limit"
  "bad 'for' initial value" "bad 'for' step" "for iterator" "malformed pattern" "invalid UTF-8 code"
  "invalid order function for sorting" "wrong number of arguments to" "error object is a"
  "malformed JSON" "no such column" "no such table" "no such function" "integer overflow"
  "syntax error" "JSON path error near" "datatype mismatch" "string or blob too big"
]]

-- ---- the vocabulary ----

-- Adds the parts of a string between its format specifiers. A part with a single word would match
-- data too easily, unless the app itself has written it.
local function add_message(known, text, is_own)
  local parts = text:gsub("%%[-+#%d.*]*[lz]*%a", "\n")
  for part in parts:gmatch "[^\n]+" do
    local first, second = table.unpack(collections.matches(part, WORD), 1, 2)
    if second or first and is_own and first ~= part then
      known.phrases[part] = true
    elseif first then
      known.words[first] = true
    end
  end
end

local function add_string(known, text, is_own)
  known.values[text] = true
  add_message(known, text, is_own)
  for word in (is_own and text or ""):gmatch "[%a_][%w_]*" do
    known.names[word] = true -- It may be a column of a SELECT.
  end
end

local function add_bundle(known, bundle)
  local files = fsm.files(bundle)
  local own = tree.own_files(files)
  for path, text in pairs(files) do
    for _, token in ipairs(path:find "%.lua$" and parser.tokens(text) or {}) do
      if token.type == "string" then
        add_string(known, token.text, own[path] ~= nil)
      elseif token.type == "name" then
        known.names[token.text] = true
        if own[path] then known.own_names[token.text] = true end
      elseif token.type == "number" and own[path] then
        local number = tonumber(token.text) or 0
        known.values[number], known.values[-number] = true, true
      end
    end
  end
end

-- Most dry runs have nothing to hide, so the source is read only when it is needed.
---@return deploy.vocabulary
function Mask:vocabulary()
  if not self.known then
    local values = collections.set { "", 0, 1, 2, 3, 4, 5, 6, 7, 8, 9 }
    self.known = { values = values, names = {}, own_names = {}, words = {}, phrases = {} }
    for _, token in ipairs(parser.tokens(OF_LIBRARIES .. fsm.messages())) do
      add_message(self.known, token.text, false)
    end
  end
  while self.unread[1] do
    add_bundle(self.known, table.remove(self.unread))
  end
  return self.known
end

-- ---- masks ----

---Returns a mask for the apps in some bundles. With `is_off`, it hides nothing.
---@param bundles string[]
---@param is_off? boolean
---@return deploy.mask
function M.new(bundles, is_off)
  local numbers = { text = {}, integer = {}, float = {} }
  return setmetatable({ unread = bundles, is_off = is_off, numbers = numbers, count = 0 }, Mask)
end

M.OFF = M.new({}, true)

M.FLAG = {
  "show-calls",
  "print the data that the report hides: values, keys, ids, and the arguments of calls",
  unstable = true,
}
M.NOTE = "labels such as <text #1> stand for the cluster's data: --show-calls prints it"

---Lets the mask also show the source of this bundle.
---@param bundle? string
function Mask:add(bundle) self.unread[#self.unread + 1] = bundle end

---Explains the labels, if there are any.
---@param terminal { print: fun(self, text: string) }
function Mask:print_note(terminal)
  if self.count > 0 then terminal:print("hidden:   " .. M.NOTE) end
end

---@private
---@param value string|number
---@return string
function Mask:label(value)
  local kind = math.type(value) or "text"
  local numbers = self.numbers[kind]
  for _, factor in ipairs(kind == "integer" and not numbers[value] and FACTORS or {}) do
    local smaller, larger =
      value % factor == 0 and numbers[value // factor], numbers[value * factor]
    if smaller or larger then
      return ("<integer #%d %s %d>"):format(smaller or larger, smaller and "*" or "/", factor)
    end
  end

  if not numbers[value] then
    self.count = self.count + 1
    numbers[value] = self.count
  end
  return ("<%s #%d>"):format(kind, numbers[value])
end

-- ---- values ----

---Returns a key of a table, or its label.
---@param key any
---@return any
function Mask:key(key)
  if self.is_off or self:vocabulary().names[key] then return key end
  return self:value(key)
end

---Returns a copy of a list of keys, with labels for the data.
---@param keys any[]
---@return any[]
function Mask:path(keys)
  return collections.map(keys, function(key) return self:key(key) end)
end

---Returns a copy of a value, with labels for the data in it.
---@param value any
---@return any
function Mask:value(value)
  if self.is_off or value ~= value then return value end
  if type(value) == "string" or type(value) == "number" then
    return self:vocabulary().values[value] and value or self:label(value)
  end
  if type(value) ~= "table" or value == channel.null then return value end

  local copy, length = setmetatable({}, getmetatable(value)), 0
  for _, key in ipairs(printer.sorted_keys(value)) do
    if key == length + 1 then length = key end -- The positions of a list are no data.
    copy[key == length and key or self:key(key)] = self:value(value[key])
  end
  return copy
end

---Returns a copy of a list of differences (../../stored/changes.lua), with labels for the data.
---@param list table[]
---@return table[]
function Mask:differences(list)
  local copies = {}
  for i, one in ipairs(list) do
    local copy = collections.merge({ has_labels = not self.is_off }, one)
    copies[i], copy.path = copy, self:path(one.path)
    copy.before, copy.after = self:value(one.before), self:value(one.after)
  end
  return copies
end

-- ---- messages ----

-- Returns the words of a text as { first, last }. A number such as 10.0.0.1 is one word.
local function words_of(text)
  local words = {}
  for first, after in text:gmatch("()" .. WORD .. "()") do
    if words[1] and first > 2 and text:find("^%d[.,:]%d", first - 2) then
      words[#words].last = after - 1
    else
      words[#words + 1] = { first = first, last = after - 1 }
    end
  end
  return words
end

-- Returns how far a phrase of the source reaches, or a place in it, for each position in the text.
local function find_phrases(text, phrases)
  local reach = {}
  local function note(first, last)
    for at = first, last do
      reach[at] = math.max(reach[at] or 0, last)
    end
  end

  for phrase in pairs(phrases) do
    local first, last = text:find(phrase, 1, true)
    while first do
      note(first, last)
      first, last = text:find(phrase, last + 1, true)
    end
  end
  for first, after in text:gmatch "()%f[%w_./-][%w_./-]+%.lua:%d+()" do
    note(first, after - 1)
  end
  return reach
end

-- A known word next to a hidden one may be a part of the same data, as in a passphrase or an
-- address. The app's own names stay next to a dot, because they may be the fields of a path.
local function hide_neighbours(text, words)
  local function spread(from, to, gap)
    local is_joined = gap == " " or gap == "." and not to.is_own_name
    if from.is_hidden and is_joined and not to.is_in_phrase then to.is_hidden = true end
  end
  local function gap_before(i) return text:sub(words[i - 1].last + 1, words[i].first - 1) end
  for i = 2, #words do
    spread(words[i - 1], words[i], gap_before(i))
  end
  for i = #words, 2, -1 do
    spread(words[i], words[i - 1], gap_before(i))
  end
end

---Returns an error message or a line of the log, with labels for all that is in neither the app's
---source nor the host's messages.
---@param text? string
---@return string? text nil for nil
function Mask:text(text)
  if self.is_off or not text then return text end
  local known, words = self:vocabulary(), words_of(text)
  local reach = find_phrases(text, known.phrases)
  for _, word in ipairs(words) do
    local spelled = text:sub(word.first, word.last)
    local is_known = known.names[spelled]
      or known.words[spelled]
      or known.values[spelled:find "^%-?[%d.]+$" and tonumber(spelled) or spelled]
    word.is_in_phrase = (reach[word.first] or 0) >= word.last
    word.is_own_name = known.own_names[spelled]
    word.is_hidden = not (word.is_in_phrase or is_known)
  end
  hide_neighbours(text, words)

  -- Hidden words share a label, unless a quote, a bracket or a comma separates them.
  local parts, at, first = {}, 1, nil
  for i, word in ipairs(words) do
    local following = words[i + 1] or {}
    first = first or word.is_hidden and word.first
    local goes_on = following.is_hidden
      and text:sub(word.last + 1, following.first - 1):find "^[ .:;=#]+$"
    if first and not goes_on then
      local data = text:sub(first, word.last)
      local integer = data:find "^%-?[1-9]%d*$" and math.tointeger(tonumber(data))
      parts[#parts + 1] = text:sub(at, first - 1) .. self:label(integer or data)
      at, first = word.last + 1, nil
    end
  end
  return table.concat(parts) .. text:sub(at)
end

---Does the same for the reason why a machine rejects an app. A reason that names fsm.lua without a
---line is about the declarations, and has no data.
---@param text? string
---@return string?
function Mask:rejection(text)
  return text and text:find "^fsm%.lua: " and text or self:text(text)
end

return M
