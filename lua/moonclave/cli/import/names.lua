-- Matches the names in a file, such as `Price (EUR)`, with declared ones, such as `price_eur`. A
-- declared name has only a-z, 0-9 and `_`, so two names match if their letters and digits do.
local M = {}

local NAME_BYTES_MAX = 63
local RESERVED = { rowid = "row_id", oid = "o_id" } -- by SQLite
local SIGNS = { ["%"] = " percent ", ["#"] = " number " }

-- These are the letters from U+00C0 to U+017F without their accents. A `.` is in LIGATURES, or is
-- no letter.
local LATIN_FIRST = 0xc0
local LATIN = "AAAAAA.CEEEEIIIIDNOOOOO.OUUUUY..aaaaaa.ceeeeiiiidnooooo.ouuuuy.y"
  .. "AaAaAaCcCcCcCcDdDdEeEeEeEeEeGgGgGgGgHhHhIiIiIiIiIi..JjKkkLlLlLlL"
  .. "lLlNnNnNnnNnOoOoOo..RrRrRrSsSsSsSsTtTtTtUuUuUuUuUuUuWwYyYZzZzZzs"
local LIGATURES =
  { ["Æ"] = "Ae", ["æ"] = "ae", ["Œ"] = "Oe", ["œ"] = "oe", ["ß"] = "ss", ["þ"] = "th" }
LIGATURES["Þ"], LIGATURES["Ĳ"], LIGATURES["ĳ"] = "Th", "Ij", "ij"

--- Returns a Latin letter without its accent, a space for a sign, and any other letter as it is.
---@param character string
---@return string
local function plain_character(character)
  local code = utf8.codepoint(character)
  if code >= 0x300 and code <= 0x36f then return "" end -- an accent that follows its letter
  local is_sign = code >= 0x2000 and code <= 0x303f or code == 0xfeff
  if code < LATIN_FIRST or is_sign then return " " end
  local at = code - LATIN_FIRST + 1
  return LIGATURES[character] or at <= #LATIN and LATIN:sub(at, at) or character
end

---@param text string
---@return string
local function plain(text)
  return utf8.len(text) and (text:gsub("[\xc2-\xf4][\x80-\xbf]+", plain_character)) or text
end

--- Returns the form in which names are compared: their letters and digits, in lower case and
--- without accents.
---@param text string
---@return string
function M.key(text) return (plain(text):lower():gsub("[^%w\x80-\xff]+", "")) end

--- Returns the words of a text as a name, or "" if it has none that a name can hold.
---@param text string
---@return string
local function joined_words(text)
  local spaced = plain(text):gsub("(%l)(%u)", "%1 %2"):gsub("(%u)(%u%l%l)", "%1 %2")
  if spaced:find "[\x80-\xff]" and not spaced:find "%a" then return "" end
  local name = spaced:gsub("[%%#]", SIGNS):lower():gsub("%W+", "_"):match "^_?(.-)_?$"
  return RESERVED[name] or (name:gsub("^%d", "x%0"))
end

--- Returns a name that ends in a checksum of a text. Apps declare it, so it must never change.
---@param text string
---@return string
local function checked_name(text)
  local words, sum = joined_words(text), 0
  for _, byte in ipairs { text:lower():byte(1, 200) } do
    sum = (sum * 257 + byte) % 999983
  end
  return ("%s_%06d"):format(words == "" and "column" or words:sub(1, NAME_BYTES_MAX - 7), sum)
end

--- Returns a different valid name for each text. `Growth %` becomes growth_percent, `2019` becomes
--- x2019, a second `Note` becomes note_2, and an empty third text becomes column_3. A text without
--- Latin letters gets a checksum, since a name for its position would match any such cell. So do
--- texts such as `Price $` and `Price €`, which another file may have in another order.
---@param texts string[]
---@return string[]
function M.propose(texts)
  local names, is_taken, counts, first_of, is_shared = {}, {}, {}, {}, {}
  for i, text in ipairs(texts) do
    local is_valid = text:find "^%l[%l%d_]*$" and #text <= NAME_BYTES_MAX and not RESERVED[text]
    if is_valid and not is_taken[text] then
      names[i], is_taken[text] = text, true
    else
      local stem = joined_words(text):sub(1, NAME_BYTES_MAX)
      first_of[stem] = first_of[stem] or text:lower()
      is_shared[stem] = is_shared[stem] or first_of[stem] ~= text:lower()
    end
  end

  for i, text in ipairs(texts) do
    local words = names[i] or joined_words(text)
    local is_unclear = words == "" or is_shared[words:sub(1, NAME_BYTES_MAX)]
    if is_unclear and text ~= "" then words = checked_name(text) end
    local stem = (words == "" and "column_" .. i or words):sub(1, NAME_BYTES_MAX)
    while not names[i] do
      counts[stem] = (counts[stem] or 0) + 1
      local suffix = counts[stem] > 1 and "_" .. counts[stem] or ""
      local name = stem:sub(1, NAME_BYTES_MAX - #suffix):gsub("_$", "") .. suffix
      if not is_taken[name] then
        names[i], is_taken[name] = name, true
      end
    end
  end
  return names
end

--- Does for the keys of JSON objects what `propose` does. Their order means nothing, so a checksum
--- takes the place of a count.
---@param texts string[]
---@return string[]
function M.propose_for_keys(texts)
  local names, counts = {}, {}
  for i, text in ipairs(texts) do
    names[i] = M.propose({ text })[1]
    counts[names[i]] = (counts[names[i]] or 0) + 1
  end
  for i, text in ipairs(texts) do
    if counts[names[i]] > 1 and text ~= names[i] then names[i] = checked_name(text) end
  end
  return names
end

--- Returns the positions of the texts that a list such as --ignore-columns names. A name that
--- equals a text, except for its case, stands for no other text.
---@param texts string[]
---@param listed string[]
---@return table<integer, true>
function M.select(texts, listed)
  local is_text, is_listed, has_key, selected = {}, {}, {}, {}
  for _, text in ipairs(texts) do
    is_text[text:lower()] = true
  end
  for _, name in ipairs(listed) do
    is_listed[name:lower()] = true
    if not is_text[name:lower()] then has_key[M.key(name)] = true end
  end
  has_key[""], is_listed[""] = nil, nil
  for i, text in ipairs(texts) do
    selected[i] = is_listed[text:lower()] or next(has_key) and has_key[M.key(text)] or nil
  end
  return selected
end

--- Finds the declared name for each text that is not ignored. The first of these counts: the text
--- itself in any case, the name that `propose` gives it, and the only name with the same `key`.
---
--- No name is found twice. `rivals` maps each text that has lost its name to the text that has it.
--- The caller must reject those.
---@param texts string[]
---@param declared string[]
---@param ignored? table<integer, true>
---@param are_keys? boolean whether the names are those of `propose_for_keys`
---@return table<integer, string> found
---@return table<integer, integer> rivals
function M.match(texts, declared, ignored, are_keys)
  local is_declared, by_key = {}, {}
  for _, name in ipairs(declared) do
    local key = M.key(name)
    is_declared[name], by_key[key] = name, by_key[key] == nil and name
  end

  local found, rivals, owners = {}, {}, {}
  local function assign(name_of)
    for i, text in ipairs(texts) do
      local name = not (found[i] or ignored and ignored[i]) and name_of(text, i)
      if name and owners[name] then
        rivals[i] = owners[name]
      elseif name then
        found[i], owners[name], rivals[i] = name, i, nil
      end
    end
  end
  assign(function(text) return is_declared[text] end)
  assign(function(text) return is_declared[text:lower()] end)
  assign(function(text) return is_declared[checked_name(text)] end)
  if are_keys then
    assign(function(text) return is_declared[M.propose({ text })[1]] end)
  else
    local proposed = M.propose(texts)
    assign(function(text, i) return utf8.len(text) and is_declared[proposed[i]] end)
  end
  assign(function(text) return by_key[M.key(text)] end)
  return found, rivals
end

return M
