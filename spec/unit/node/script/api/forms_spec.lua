-- The parsers behind http.parse_query and http.parse_multipart.
local forms = require "moonclave.worker.forms"

local function parse(body, content_type)
  return forms.parse_multipart {
    headers = { ["content-type"] = content_type or "multipart/form-data; boundary=B" },
    body = body,
  }
end

local NAMED = 'Content-Disposition: form-data; name="a"'
local function part(head, body) return "--B\r\n" .. head .. "\r\n\r\n" .. (body or "") .. "\r\n" end

local function assert_rejected(wanted, value, err)
  assert.is_nil(value, wanted)
  assert.equal("bad_request", err.code)
  assert.matches(wanted, err.message, 1, true)
end

describe("http.parse_query", function()
  it(
    "decodes once, and splits at the first equals sign",
    function()
      assert.same(
        { ["a b"] = { "%41=+" }, [""] = { "\0" } },
        forms.parse_query "&a+b=%2541=%2b&&=%00"
      )
    end
  )

  it("rejects broken escapes, and more than 1,000 values", function()
    for _, text in ipairs { "a=%", "a=%4", "%4g=1" } do
      assert_rejected("broken escape", forms.parse_query(text))
    end
    assert.equal(1000, #forms.parse_query(("a&"):rep(1000)).a)
    assert_rejected("more than 1000", forms.parse_query(("a&"):rep(1001)))
  end)
end)

describe("http.parse_multipart", function()
  it("keeps the bytes of a part, and ignores the text around the parts", function()
    for _, content in ipairs { "", "\r\n", "\r\n\r\n--", "x--B\n--B--\0\255\r" } do
      local body = "preamble\r\n" .. part(NAMED, content) .. "--B-- \r\nepilogue"
      local parts = assert(parse(body, 'Multipart/Form-Data; charset=utf-8; Boundary="B"'))
      assert.same({ 1, "a", content }, { #parts, parts[1].name, parts[1].body })
    end
    assert.same({}, parse "--B--")
  end)

  it("does not mistake a quoted text for a parameter", function()
    local head = 'content-disposition:form-data;filename="; name=%22b%22 %41\\"; name=a'
    local file = parse(part(head) .. "--B--")[1]
    assert.same({ "a", '; name="b" %41\\' }, { file.name, file.filename })
  end)

  it("reads the file names of clients other than browsers", function()
    for parameters, wanted in pairs {
      [ [[filename="a \"b\" \\c"]] ] = [[a "b" \c]],
      [ [[filename="\\host\a"]] ] = [[\\host\a]],
      ["filename*=UTF-8'fr'%C3%A9+%2522"] = "\u{e9}+%22",
      ["filename=e; filename*=utf-8''%C3%A9"] = "\u{e9}",
      ["filename=e; filename*=iso-8859-1''%E9"] = "e",
    } do
      assert.equal(
        wanted,
        assert(parse(part(NAMED .. "; " .. parameters) .. "--B--"))[1].filename
      )
    end
    assert_rejected("UTF-8", parse(part(NAMED .. "; filename*=iso-8859-1''%E9") .. "--B--"))
  end)

  it("does not skip a first part that follows stray bytes", function()
    for _, stray in ipairs { "\u{feff}", "\n", " " } do
      assert_rejected("first boundary", parse(stray .. part(NAMED):rep(2) .. "--B--"))
    end
  end)

  it("rejects a form that is cut off at any byte", function()
    local body = part(NAMED, "x"):rep(2) .. "--B--"
    for size = 0, #body - 1 do
      assert_rejected("boundary", parse(body:sub(1, size)))
    end
  end)

  it("rejects a form that is ambiguous or exceeds a limit", function()
    for wanted, parts in pairs {
      ["repeats a parameter"] = part(NAMED .. "; NAME=b"),
      ["repeats a header"] = part(NAMED .. "\r\n" .. NAMED),
      ['not name="value"'] = part(NAMED .. '; filename="a'),
      ["malformed header"] = part(NAMED .. "\nx: y"),
      ["needs the header"] = part "content-type: text/plain",
      ["unencoded"] = part(NAMED .. "\r\nContent-Transfer-Encoding: base64"),
      ["not followed by a line break"] = part(NAMED, "\r\n--B--x"),
      ["within 4096 bytes"] = part(NAMED .. (" "):rep(4096)),
      ["more than 16 headers"] = part(NAMED .. ("abcdefghijklmnop"):gsub(".", "\r\n%0:")),
      ["more than 8 parameters"] = part(NAMED .. ("abcdefgh"):gsub(".", ";%0=")),
      ["exceed 262144 bytes together"] = part(NAMED .. (" "):rep(4000)):rep(65),
      ["more than 1000 parts"] = part(NAMED):rep(1001),
    } do
      assert_rejected(wanted, parse(parts .. "--B--"))
    end
    assert_rejected("Content-Type", parse("--B--", "text/plain; boundary=B"))
    assert_rejected("70 bytes", parse("", "multipart/form-data; boundary=" .. ("B"):rep(71)))
  end)
end)
