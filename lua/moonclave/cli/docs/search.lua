-- The search in the guide. All judgement is in the weights, which say how well a section fits a
-- term. A search only turns its words into terms and adds up their weights. src/guide/browser.js
-- repeats those two steps, with the weights that `script` writes, so a change to `words_of`,
-- `complete` or `rank` needs the same change there.
--
-- A term is the stem of a word, the stems of two neighbouring words joined together, or "=" and
-- all stems of a heading. Joining makes "back up" in a heading a match for "backup".
local collections = require "moonclave.base.collections"
local guide = require "moonclave.cli.docs.guide"
local markdown = require "moonclave.cli.docs.markdown"
local vocabulary = require "moonclave.cli.docs.vocabulary"

local M = {}

---@class search.section
---@field topic { name: string, title: string, path: string }
---@field blocks table[] the heading, and what follows up to the next heading
---@field is_first boolean whether the heading is the title of the page
---@field length integer the number of words

---@alias search.numbers table<integer, number> a number for each section, by its position

-- What a term is worth in each place. Repetitions in the text approach TEXT, as in BM25.
-- The words of a heading also divide SHARED among them, so that a short heading wins.
local TEXT, HEADING, SHARED, WHOLE_HEADING, PAGE_TITLE, FIRST_CELL = 2, 1.2, 2.4, 3, 0.7, 1
local SYNONYM, PHRASE, PAIR = 0.8, 4, 0.5 -- factors
local USUAL_LENGTH, EXCERPT_BYTES = 120, 110

local FILLERS = collections.set(collections.matches(vocabulary.FILLERS, "%S+"))

---@type table<string, string>
local stems = setmetatable({}, {
  __index = function(known, word)
    local stem = word
    for _, rule in ipairs(vocabulary.STEM_RULES) do
      local kept = stem:match(rule[1])
      stem = kept and kept .. rule[2] or stem
    end
    known[word] = stem
    return stem
  end,
})

---@param text string
---@return string[]
local function words_of(text)
  local words = {}
  for word in text:lower():gmatch "[%w_]+" do
    if not FILLERS[word] then words[#words + 1] = word end
  end
  return words
end

---@param text string
---@return string[]
local function stems_of(text)
  local list = words_of(text)
  for i, word in ipairs(list) do
    list[i] = stems[word]
  end
  return list
end

-- ---- the weights ----

local sections = {} ---@type search.section[]
local counts = {} ---@type table<string, search.numbers> how often the text has a term
local bonuses = {} ---@type table<string, search.numbers> what a term earns in prominent places
local synonyms = {} ---@type table<string, table<string, number>> other terms, with their factors
local uses = {} ---@type table<string, integer> how often the guide has a word

---@param map table<string, search.numbers>
---@param term string
---@param amount number
local function add(map, term, amount)
  local numbers = map[term] or {}
  map[term], numbers[#sections] = numbers, (numbers[#sections] or 0) + amount
end

-- Gives the latest section a bonus for each word of a text, and for each pair of words.
---@param text string
---@param bonus number
local function stress(text, bonus)
  local list = stems_of(text)
  for i, stem in ipairs(list) do
    add(bonuses, stem, bonus)
    if i > 1 then add(bonuses, list[i - 1] .. stem, bonus) end
  end
end

---@param section search.section
local function add_section(section)
  sections[#sections + 1] = section
  local text = markdown.plain(section.blocks)
  local words = words_of(text)
  section.length = #words
  for _, word in ipairs(words) do
    uses[word] = (uses[word] or 0) + 1
    add(counts, stems[word], 1)
    if word:find("_", 1, true) then
      for _, stem in ipairs(stems_of((word:gsub("_", " ")))) do
        add(counts, stem, 1)
      end
    end
  end

  -- Names such as `--dry-run` and `ctx.after` are found by their pairs of words.
  for name in text:gmatch "%f[%w]%w+[-.:][-.:%w]*%w" do
    local list = stems_of(name)
    for i = 2, #list do
      add(counts, list[i - 1] .. list[i], 1)
    end
  end

  local heading = markdown.plain(section.blocks[1]):gsub("^%d+%. ", "")
  local whole = stems_of(heading)
  stress(heading, HEADING + SHARED / #whole)
  add(bonuses, "=" .. table.concat(whole, " "), WHOLE_HEADING)
  stress(section.topic.title, PAGE_TITLE)

  local defined = {}
  for _, block in ipairs(section.blocks) do
    for i = 2, block.kind == "table" and #block or 0 do
      local list = stems_of(markdown.plain(block[i][1]))
      if #list == 1 then defined[list[1]] = true end
    end
  end
  for stem in pairs(defined) do
    add(bonuses, stem, FIRST_CELL)
  end
end

local function read_guide()
  if sections[1] then return end
  for _, topic in ipairs(guide.topics()) do
    local parts = {}
    for _, block in ipairs(assert(guide.blocks(topic.name))) do
      if block.level then parts[#parts + 1] = {} end
      table.insert(parts[#parts], block)
    end
    for i, blocks in ipairs(parts) do
      add_section { topic = topic, blocks = blocks, is_first = i == 1, length = 0 }
    end
  end

  for theirs, ours in vocabulary.SYNONYMS:gmatch "([^\n]+):([^\n]+)" do
    for word in theirs:gmatch "%S+" do
      local term, is_phrase = table.concat(stems_of(word)), word:find("-", 1, true)
      synonyms[term] = synonyms[term] or {}
      if not is_phrase then uses[word] = uses[word] or 0 end
      for meant in ours:gmatch "%S+" do
        synonyms[term][table.concat(stems_of(meant))] = is_phrase and PHRASE or SYNONYM
      end
    end
  end
end

-- Returns the weights of a term, or nil if no section has it. They are integers, so that every
-- language calculates the same sums.
---@param term string
---@return search.numbers?
local function weights_of(term)
  local fits, found = {}, 0
  for meant, factor in pairs(collections.merge({ [term] = 1 }, synonyms[term])) do
    local count, bonus = counts[meant] or {}, bonuses[meant] or {}
    for id in pairs(collections.merge(collections.merge({}, count), bonus)) do
      local times, length = count[id] or 0, sections[id].length / USUAL_LENGTH
      local fit = TEXT * times / (times + 0.6 + 0.6 * length) + (bonus[id] or 0)
      found = found + (fits[id] and 0 or 1)
      fits[id] = math.max(fits[id] or 0, fit * factor)
    end
  end

  local rarity = math.log(1 + #sections / found)
  for id, fit in pairs(fits) do
    fits[id] = math.ceil(4 * fit * rarity)
  end
  return found > 0 and fits or nil
end

-- Returns the words of the guide, the most frequent first.
---@return string[]
local function known_words()
  return collections.keys(
    uses,
    function(a, b) return uses[a] > uses[b] or uses[a] == uses[b] and a < b end
  )
end

-- ---- searching ----

-- Returns the stem of a word. An unknown word stands for the most frequent one that begins with it.
---@param word string
---@return string
local function complete(word)
  if weights_of(stems[word]) then return stems[word] end
  for _, known in ipairs(known_words()) do
    if known:sub(1, #word) == word then return stems[known] end
  end
  return stems[word]
end

-- Returns the positions of the sections that match at least half of the terms, best first.
---@param terms string[]
---@return integer[]
local function rank(terms)
  local scores, matched = {}, {}
  local function score(term, factor)
    for id, weight in pairs(weights_of(term) or {}) do
      scores[id], matched[id] = (scores[id] or 0) + weight * factor, (matched[id] or 0) + 1
    end
  end
  for i, term in ipairs(terms) do
    score(term, 1)
    if i > 1 then score(terms[i - 1] .. term, PAIR) end
  end
  if terms[1] then score("=" .. table.concat(terms, " "), 1) end

  for id, count in pairs(matched) do
    scores[id] = 2 * count >= #terms and scores[id] * math.min(count, #terms) or nil
  end
  return collections.keys(
    scores,
    function(a, b) return scores[a] > scores[b] or scores[a] == scores[b] and a < b end
  )
end

-- Returns the names of the sections that fit the query, best first, as guide.blocks takes them.
---@param query string
---@return string[]
function M.find(query)
  read_guide()
  local terms, names = {}, {}
  for i, word in ipairs(words_of(query)) do
    terms[i] = complete(word)
  end
  for i, id in ipairs(rank(terms)) do
    local topic, heading = sections[id].topic, sections[id].blocks[1]
    names[i] = sections[id].is_first and "guide/" .. topic.name
      or topic.name .. "/" .. heading.anchor
  end
  return names
end

-- Returns true if a text has all words of the query.
---@param text string
---@param query string
---@return boolean
function M.has_words(text, query)
  local wanted = stems_of(query)
  local has = collections.set(stems_of(text .. " " .. text:gsub("_", " ")))
  for _, stem in ipairs(wanted) do
    if not has[stem] then return false end
  end
  return wanted[1] ~= nil
end

-- Returns the blocks of a section that was found. Unless its heading has the words of the query,
-- a table in which some rows have them is reduced to those rows.
---@param name string
---@param query string
---@return table[]
function M.blocks(name, query)
  local blocks = assert(guide.blocks(name))
  if M.has_words(markdown.plain(blocks[1]), query) then return blocks end
  local shown = {}
  for i, block in ipairs(blocks) do
    if i > 1 and block.level and blocks[1].level > 1 then break end
    local rows = { kind = "table" }
    for n, row in ipairs(block.kind == "table" and block or {}) do
      if n == 1 or M.has_words(markdown.plain(row), query) then rows[#rows + 1] = row end
    end
    shown[i] = rows[2] and rows or block
  end
  return shown
end

-- ---- the index for browsers ----

---@param text string
---@return string
local function quoted(text)
  return '"' .. text:gsub('[%c"\\]', function(c) return ("\\u%04x"):format(c:byte()) end) .. '"'
end

---@generic T
---@param list T[]
---@param write fun(item: T): string
---@return string
local function array(list, write)
  local items = {}
  for i, item in ipairs(list) do
    items[i] = write(item)
  end
  return "[" .. table.concat(items, ",") .. "]"
end

---@param section search.section
---@return string
local function section_json(section)
  local heading, first = table.unpack(section.blocks)
  local text = first and first.kind == "paragraph" and markdown.plain(first) or ""
  return array({
    section.topic.name,
    section.is_first and "" or heading.anchor,
    markdown.plain(heading),
    section.is_first and "" or section.topic.title,
    #text > EXCERPT_BYTES and (text:sub(1, EXCERPT_BYTES):match "^.* " or "") .. "…" or text,
  }, quoted)
end

---@param term string
---@return string
local function term_json(term)
  local weights, numbers, last = weights_of(term) or {}, {}, 1
  for i, id in ipairs(collections.keys(weights)) do
    numbers[i], last = id - last .. "," .. weights[id], id
  end
  return ("[%s,[%s]]"):format(quoted(term), table.concat(numbers, ","))
end

-- Returns a script that defines `searchIndex`, whose type is in src/guide/browser.js. A page that
-- is opened from a disk may load a script, but no JSON.
---@return string
function M.script()
  read_guide()
  local terms = collections.merge(collections.merge({}, counts), bonuses)
  for term in pairs(synonyms) do
    terms[term] = weights_of(term)
  end
  return ("globalThis.searchIndex = {\n%s\n};\n"):format(table.concat({
    "fillers: " .. array(collections.keys(FILLERS), quoted),
    "stemRules: "
      .. array(vocabulary.STEM_RULES, function(rule) return array(rule, quoted) end),
    "pairFactor: " .. PAIR,
    "words: " .. array(known_words(), quoted),
    "sections: " .. array(sections, section_json),
    "weights: " .. array(collections.keys(terms), term_json),
  }, ",\n"))
end

return M
