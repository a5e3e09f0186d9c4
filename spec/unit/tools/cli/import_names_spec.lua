local names = require "moonclave.cli.import.names"

describe("the names of an imported file", function()
  it("are compared by their letters and digits, without case and accents", function()
    for _, text in ipairs { "Price (EUR)", "priceEUR", "price-eur", "Price\u{a0}€ Eur" } do
      assert.equal("priceeur", names.key(text))
    end
    assert.equal("grosseanneelodzz", names.key "Größe Anne\u{301}e Łódź Ž")
    assert.are_not.equal(names.key "Цена 1", names.key "Имя 1")
  end)

  it("give valid and different proposals, each of which matches its text", function()
    local long = ("word "):rep(20)
    local cases = {
      { "", "column_1" },
      { "Product Name", "product_name_2" },
      { "product_name", "product_name" },
      { "HTTPStatusCode", "http_status_code" },
      { "CustomerID", "customer_id" },
      { "Growth", "growth" },
      { "Growth %", "growth_percent" },
      { "#", "number" },
      { "2019", "x2019" },
      { "Цена 1", "column_275971" },
      { "oid", "o_id" },
      { "Id", "id_2" },
      { "id", "id" },
      { "Année", "annee" },
      { "note", "note" },
      { "note", "note_2" },
      { long .. "a", ("word_"):rep(11) .. "w_689111" },
      { long .. "b", ("word_"):rep(11) .. "w_689112" },
    }
    local texts, expected = {}, {}
    for i, case in ipairs(cases) do
      texts[i], expected[i] = case[1], case[2]
    end
    assert.same(expected, names.propose(texts))
    assert.same({ expected, {} }, { names.match(texts, expected) })
  end)

  it("fill the same columns in any order if they differ only in signs", function()
    local declared = names.propose { "Price $", "Price €" }
    assert.same(
      { declared[2], declared[1] },
      (names.match({ "Price €", "Price $" }, declared))
    )
    assert.same({ declared[2] }, (names.match({ "Price €" }, declared)))
  end)

  it("prefer an exact match, and report the text that loses", function()
    local texts = { "Product Name", "PRODUCT_NAME", "ab", "Other" }
    local found, rivals = names.match(texts, { "product_name", "a_b", "ab" })
    assert.same({ [2] = "product_name", [3] = "ab" }, found)
    assert.same({ 2 }, rivals)
    assert.same({ true }, names.select(texts, { "product name" }))
    assert.same({ true, true }, names.select(texts, { "productname" }))
  end)
end)
