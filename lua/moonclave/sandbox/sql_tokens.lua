-- Splits an SQL statement into tokens.

-- The patterns of tokens, in the order in which they are tried, each with its kind: "w" is a
-- string, "P" a parameter, and "=" a comparison. Any other character is its own kind.
local TOKENS = {
  { "^%s+", "" },
  { "^%-%-[^\n]*", "" },
  { "^/%*.-%*/", "" },
  { "^/%*.*", "" },
  { "^'[^']*'", "w" },
  { '^"([^"]*)"', "name" },
  { "^`([^`]*)`", "name" },
  { "^%[([^]]*)%]", "name" },
  { "^([%w_\128-\255][%w_$\128-\255]*)", "word" },
  { "^([:@$#][%w_$\128-\255]+)", "P" },
  { "^(%?%d*)", "P" },
  { "^<<", "+" },
  { "^>>", "+" },
  { "^[<>=!]+", "=" },
  { "^." },
}

-- Returns a list of { kind, source, text, last }, without spaces and comments. `source` is the
-- whole token, and `last` the position of its last byte. Words, quoted names and parameters also
-- have a `text`, which is without quotes.
return function(statement)
  local tokens, at = {}, 1
  while at <= #statement do
    for _, token in ipairs(TOKENS) do
      local _, last, text = statement:find(token[1], at)
      if last then
        if token[2] ~= "" then
          local source = statement:sub(at, last)
          tokens[#tokens + 1] =
            { kind = token[2] or source, source = source, text = text, last = last }
        end
        at = last + 1
        break
      end
    end
  end
  return tokens
end
