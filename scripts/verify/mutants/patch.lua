-- Inserts the named mutants into the sources: patch(texts, mutants). `texts`: the sources by path;
-- named.lua describes a mutant. Raises an error that lists all edits whose text does not occur
-- exactly once.
local function pattern_of(text)
  if not text:find("`", 1, true) then text = "`" .. text .. "`" end
  return (text:gsub("[%^$()%%.%[%]*+?-]", "%%%0"):gsub("%s+", "%%s+"):gsub("`", "()"))
end

local function longest_word(text)
  local longest = ""
  for word in text:gmatch "[^%s`]+" do
    longest = #word > #longest and word or longest
  end
  return longest
end

-- Where the text occurs: array of { path, first, last }.
local function occurrences(texts, text)
  local list, pattern, word = {}, pattern_of(text), longest_word(text)
  for path, source in pairs(texts) do
    local at = source:find(word, 1, true) and 1
    while at do
      local begin, _, first, past = source:find(pattern, at)
      if begin then list[#list + 1] = { path, first, past - 1 } end
      at = begin and begin + 1
    end
  end
  return list
end

return function(texts, mutants)
  local wrong = {}
  for _, mutant in ipairs(mutants) do
    local name = mutant[1]
    for i = 3, #mutant, 2 do
      local found = occurrences(texts, mutant[i])
      if #found == 1 then
        local path, first, last = table.unpack(found[1])
        local source = texts[path]
        local was = source:sub(first, last)
        local is = mutant[i + 1]
          :gsub("%f[%w_]ON%f[^%w_]", ('MUTANT("%s")'):format(name))
          :gsub("%.%.%.", function() return was end)
        texts[path] = source:sub(1, first - 1) .. is .. source:sub(last + 1)
      else
        wrong[#wrong + 1] = ("  %s, found %d times: %s"):format(name, #found, mutant[i])
      end
    end
  end
  if #wrong > 0 then
    error(
      "these texts of named mutants must occur exactly once in src. Change them in named.lua to "
        .. "what src has now, and add surrounding text if there are several:\n"
        .. table.concat(wrong, "\n"),
      0
    )
  end
end
