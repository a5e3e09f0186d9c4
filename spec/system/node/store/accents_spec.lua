-- Text search with ignore_accents, compared with the spellings that other programs compute.
local json = require "moonclave_client.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local t = { columns = { n = "integer", text = "string" }, key = { "n" },
  search = { "text", ignore_accents = true } }
local function put(_, texts, ctx)
  for n, text in ipairs(texts) do ctx.sql.put("t", { n = n, text = text }) end
end
return { commands = { put = put }, sql = { tables = { t = t } } }]]

-- Puts the texts as rows, and checks that each is found by the query at the same position.
local function assert_found(texts, queries)
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", APP)
  local c <close> = sim.cluster { app = folder.path, nodes = 1 }
  c:command("put", texts)
  assert.equal(#texts, #queries)
  local missed = [[SELECT value FROM json_each(?)
      WHERE NOT EXISTS (SELECT 1 FROM t_search(words(value)) WHERE n = key + 1)]]
  assert.same({}, assert(c:sql(missed, { json.encode(queries, "") })))
end

-- Checks that the forms in each group find each other.
local function assert_alike(groups)
  local texts, queries = {}, {}
  for _, forms in ipairs(groups) do
    for _, text in ipairs(forms) do
      for _, query in ipairs(forms) do
        texts[#texts + 1], queries[#queries + 1] = text, query
      end
    end
  end
  assert_found(texts, queries)
end

describe("text search with ignore_accents", function()
  -- Debian's iso-codes 4.15.0 has 1,326 such names. The plain spellings come from the iconv of
  -- glibc 2.36, which has none for the schwa and the turned comma.
  it("finds each place of ISO 3166-2 by its spelling in ASCII", function()
    local names = {}
    local places = json.decode(shell.read "/usr/share/iso-codes/json/iso_3166-2.json")["3166-2"]
    for _, place in ipairs(places) do
      if place.name:find "[\x80-\xff]" then names[#names + 1] = place.name end
    end
    assert.is_true(#names > 1000)
    local folder <close> = shell.folder()
    local text =
      table.concat(names, "\n"):gsub("\u{259}", "e"):gsub("\u{1dd}", "e"):gsub("ʻ", "")
    shell.write(folder.path .. "/names", text .. "\n")
    local iconv = "LC_ALL=C.UTF-8 iconv -f UTF-8 -t ASCII//TRANSLIT %s/names"
    assert_found(names, shell.lines(shell.must(iconv, shell.quote(folder.path))))
  end)

  it(
    "finds the plain, composed and decomposed forms of a word by each other",
    function()
      assert_alike {
        { "Lodz", "Łódź", "ŁO\u{301}DZ\u{301}", "\u{301} lodz \u{301}" },
        { "Tromso", "Tromsø" },
        { "strasse", "Straße", "STRAẞE" },
        { "viet", "Việt", "Vie\u{323}\u{302}t", "Viê\u{323}t" },
        { "ΒΟΛΟΣ", "Βόλος", "Βο\u{301}λος" },
        { "елка", "Ёлка", "е\u{308}лка" },
        { "שלום", "שָׁלוֹם" },
        { "\u{304c}", "\u{304b}\u{3099}" },
        { "\u{d55c}", "\u{1112}\u{1161}\u{11ab}" },
      }
    end
  )

  -- Reported for Open WebUI 0.11.1 (fullwidth forms), and in the trackers of Pelias in 2019
  -- (ligatures) and Navidrome in 2026 (letters without a decomposition).
  it(
    "finds ligatures, other widths and other variants of letters by the usual ones",
    function()
      assert_alike {
        { "office", "o\u{fb03}ce" },
        { "Ljubljana", "\u{1c8}ub\u{1c9}ana" },
        { "az09", "ＡＺ０９", "ａｚ09" },
        { "ガラス", "ｶﾞﾗｽ" },
        { "co2", "CO₂", "co²" },
        { "1o", "1º" },
        { "kasa", "Ƙasa", "ka\u{1e9b}a" },
        { "葛飾", "葛\u{e0100}飾", "葛\u{fe00}飾" },
        { "\u{10d0}\u{10ff}", "\u{1c90}\u{1cbf}" },
      }
    end
  )

  -- Reported for Charabia, the tokenizer of Meilisearch, in 2023 (tatweel, alef wasla and alef
  -- maksura) and 2025 (the yeh, kaf and digits of Persian keyboards).
  it(
    "finds the Arabic and Persian ways to type a word by each other",
    function()
      assert_alike {
        { "محمد", "مح\u{640}\u{640}مد", "\u{fee3}\u{fea4}\u{fee4}\u{feaa}" },
        { "الحمد", "\u{671}ل\u{6e1}حمد" },
        { "عل\u{64a}", "عل\u{649}", "عل\u{6cc}" },
        { "\u{643}تاب", "\u{6a9}تاب" },
        { "خان\u{647}", "خان\u{647}\u{654}", "خان\u{6c0}" },
        { "90", "\u{669}\u{660}", "\u{6f9}\u{6f0}" },
      }
    end
  )

  it("finds each letter by the decomposition that Python has for it #extra", function()
    local program = [[
import json, unicodedata
u = unicodedata.ucd_3_2_0
points = [*range(0xad00), *range(0xd700, 0xd800), *range(0xfb00, 0x10000)]
letters = [c for c in map(chr, points) if u.category(c)[0] in "LM" and u.normalize("NFD", c) != c]
words = ["x" + c for c in letters]
print(json.dumps((words, [u.normalize("NFD", w) for w in words]), ensure_ascii=False))]]
    assert_found(
      table.unpack(
        (json.decode(shell.must("/usr/bin/python3 -Xutf8 -c %s", shell.quote(program))))
      )
    )
  end)
end)
