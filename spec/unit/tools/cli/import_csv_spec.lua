-- Reads CSV files without a cluster: the header, the rows, and the meaning of the cells.
require "moonclave.sim" -- lets `require` find the rules of time zones
local channel = require "moonclave.channel"
local read_csv = require "moonclave.cli.import.csv"
local shell = require "support.shell"
local zone = require "moonclave.cli.import.zone"

local NOON_MS = 1772366400000 -- 2026-03-01T12:00:00Z
local HOUR_MS, DAY_MS = 3600000, 86400000

local function column(name, type, fields)
  fields = fields or {}
  fields.name, fields.type = name, type
  return fields
end

local SCHEMA = {
  people = {
    key = { "id" },
    columns = {
      column("id", "integer"),
      column("name", "string"),
      column("note", "string", { optional = true }),
      column("rank", "integer", { default = 5 }),
    },
  },
  words = {
    key = { "word" },
    columns = { column("text", "string", { optional = true }), column("word", "string") },
  },
  prices = {
    key = { "id" },
    columns = {
      column("column_672781", "string", { optional = true }),
      column("id", "integer"),
      column("price_eur", "number"),
      column("product_name", "string"),
    },
  },
  kinds = {
    key = { "id" },
    columns = {
      column("boolean", "boolean", { optional = true }),
      column("bytes", "bytes", { optional = true }),
      column("document", "string", { optional = true, json = "map of any" }),
      column("id", "integer"),
      column("integer", "integer", { optional = true }),
      column("number", "number", { optional = true }),
      column("string", "string", { optional = true }),
    },
  },
}

local folder
setup(function() folder = shell.folder() end)
teardown(function() getmetatable(folder).__close(folder) end)

-- Returns the rows, each with its `line`, and the notes, which also show the calls of the
-- sink. Otherwise returns nil and the error.
local function read(text, options)
  options = options or {}
  options[1], options.table = folder.path .. "/file", options.table or "people"
  options.format = options.format or "csv"
  options.zone_periods = options.zone and zone.periods(options.zone)
  shell.write(options[1], text)

  local rows, notes, declared_table = {}, {}, SCHEMA[options.table]
  local function note(line) table.insert(notes, line) end
  local fine, why = pcall(read_csv, options[1], SCHEMA, options, {
    rows = function(_, bytes)
      for _, values in ipairs(channel.unpack(bytes)) do
        local row = { line = values[1] }
        for i, declared in ipairs(declared_table.columns) do
          if values[1 + i] ~= channel.null then row[declared.name] = values[1 + i] end
        end
        table.insert(rows, row)
      end
    end,
    tables = function(absent) note("absent: " .. table.concat(absent[options.table], ", ")) end,
    numbered = function(name) note("numbered: " .. name) end,
    columns = function(names)
      declared_table = { columns = {} }
      for i, name in ipairs(names) do
        declared_table.columns[i] = column(name)
      end
    end,
    note = note,
    reject = function(line, reason) error((line and line .. ": " or "") .. reason, 0) end,
    display = { wait_text = function() end },
  })
  if not fine then return nil, why end
  return rows, table.concat(notes, "\n")
end

local function assert_rejected(expected, text, options)
  local rows, why = read(text, options)
  assert.is_nil(rows, text)
  assert.matches(expected, why, 1, true)
end

describe("the cells of a CSV file", function()
  -- The option `separator` chooses that of the file.
  local function file_of(type, text, options)
    options.table = "kinds"
    local file = ('id,%s\n1,"'):format(type):gsub(",", options.separator or ",")
    return file .. text:gsub('"', '""') .. '"\n', options
  end

  local function check_values(type, options, cases)
    for text, expected in pairs(cases) do
      local value = assert(read(file_of(type, text, options)))[1][type]
      assert.same(expected, value, text)
      assert.equal(tostring(math.type(expected)), tostring(math.type(value)), text)
    end
  end

  local function check_errors(type, options, cases)
    for text, expected in pairs(cases) do
      assert_rejected(expected, file_of(type, text, options))
    end
  end

  it("are integers only if they are whole, exact and within 64 bits", function()
    check_values("integer", {}, {
      ["00123"] = 123,
      [" +7\u{a0}"] = 7,
      ["\u{2212}7"] = -7,
      ["12.00"] = 12,
      ["1.5E+1"] = 15,
      ["-0"] = 0,
      ["9007199254740993"] = 9007199254740993,
      ["-09223372036854775808"] = math.mininteger,
    })
    check_errors("integer", {}, {
      ["1.5"] = '2: column integer: "1.5" has a fraction',
      ["9223372036854775808"] = "does not fit",
      ["1e999999999999"] = "does not fit",
      ["9.0072E+15"] = "add --accept-rounded to store 9007200000000000",
      ["9007199254740992.0"] = "--accept-rounded",
      ["1.000"] = "is 1.000 with --decimal point, and 1000 with --decimal comma",
      ["0x10"] = "is not an integer",
    })
    check_values("integer", { accept_rounded = true }, { ["9.0072E+15"] = 9007200000000000 })
    check_errors("integer", { accept_rounded = true }, { ["1.5"] = "has a fraction" })
  end)

  it("are numbers only if a float keeps their digits", function()
    check_values("number", {}, {
      ["1.500"] = 1.5,
      [".5"] = 0.5,
      ["3"] = 3.0,
      ["1e+22"] = 1e22,
      ["5e-324"] = 5e-324,
      ["0.10000000000000001"] = 0.1,
      ["5.684341886080802e-14"] = 2.0 ^ -44,
      ["1.50000000000000000000"] = 1.5,
    })
    check_errors("number", {}, {
      ["9007199254740993"] = "would be stored as 9007199254740992: add --accept-rounded",
      ["0.33333333333333333333"] = "--accept-rounded",
      ["1e-400"] = "would be stored as 0",
      ["1e400"] = "too large",
      ["NaN"] = "only finite numbers",
      ["-Infinity"] = "only finite numbers",
      ["15%"] = "percent or currency sign",
      ["3.50 €"] = "percent or currency sign",
      ["(3.50)"] = "is not a number",
      ["."] = "is not a number",
    })
    check_values("number", { accept_rounded = true }, { ["0.33333333333333333333"] = 1 / 3 })
  end)

  it("have a decimal comma only between semicolons, and never a guessed separator", function()
    check_errors("number", {}, {
      ["1,500"] = "is 1500 with --decimal point, and 1.500 with --decimal comma",
      ["1,5"] = "has a decimal comma: add --decimal comma",
      ["1,234.5"] = "has thousands separators: add --decimal point",
    })
    check_values("number", { separator = ";" }, {
      ["1,5"] = 1.5,
      ["1.5"] = 1.5,
      ["0,500"] = 0.5,
      ["1234,500"] = 1234.5,
      ["1,500E+03"] = 1500.0,
    })
    check_errors("number", { separator = ";" }, {
      ["1,500"] = "--decimal point",
      ["-1.500"] = "--decimal comma",
      ["1.234,5"] = "add --decimal comma to read it as 1234.5",
      ["1 234"] = "with --decimal point or --decimal comma",
    })

    check_values("number", { decimal = "point" }, { ["1,500"] = 1500.0, ["1'234.5"] = 1234.5 })
    check_values("number", { decimal = "comma" }, {
      ["1,500"] = 1.5,
      ["1.500"] = 1500.0,
      ["1\u{202f}234\u{202f}567,5"] = 1234567.5,
    })
    check_errors("number", { decimal = "comma" }, {
      ["1.5"] = "is not a number with --decimal comma",
      ["0.500"] = "is not a number with --decimal comma",
      ["1234.567"] = "is not a number with --decimal comma",
      ["1.23.456"] = "is not a number",
    })
  end)

  it(
    "are not guessed to have a decimal point between tabs or bars, or in one column",
    function()
      for _, separator in ipairs { "\t", "|" } do
        check_errors("number", { separator = separator }, { ["1.500"] = "--decimal comma" })
        check_values("number", { separator = separator }, { ["1,5"] = 1.5, ["1.5"] = 1.5 })
        check_values("number", { separator = separator, verbatim = true }, { ["1.500"] = 1.5 })
      end
      assert_rejected("--decimal comma", "number\n1.500\n", { table = "kinds" })
    end
  )

  it("are NULL if they say so in an optional column that is not text", function()
    for _, word in ipairs { "NA", "n/a", "#N/A", "NULL", "\\N" } do
      local text = ("id,boolean,bytes,document,integer,number\n1,W,W,W,W,W"):gsub("W", word)
      assert.same({ { line = 2, id = 1 } }, (read(text, { table = "kinds" })))
      assert_rejected("but the column is not optional", "id,name,rank\n1,Ann," .. word)
    end
    local text = 'id,name,note\n1,"NA",NA\n'
    assert.equal("NA", read(text)[1].note)
    assert.same({ { line = 2, id = 1, name = "NA" } }, (read(text, { null = "NA" })))
    assert_rejected("the cell is NULL", "id,name\n1,NA", { null = "NA" })
  end)

  it("are dates with the English names of months, whatever --dates says", function()
    check_values("integer", { zone = "UTC", dates = "mdy" }, {
      ["27 Feb 2018"] = 1519689600000,
      ["01-MAR-2026 12:00"] = NOON_MS,
      ["1 March 2026 13:00 +01:00"] = NOON_MS,
      ["Mar 1, 2026, 12:00 PM"] = NOON_MS,
    })
    check_errors("integer", { zone = "UTC" }, {
      ["29 Feb 2018"] = "is not a date of the calendar",
      ["27-Feb-18"] = "no year of four digits",
      ["Feb 2018"] = "is not an integer",
      ["1-Mar"] = "is not an integer",
    })
  end)

  it("are booleans in the spellings of databases and spreadsheets", function()
    for yes, no in
      ("true/false t/f 1/0 Yes/No TRUE/FALSE WAHR/FALSCH ИСТИНА/ЛОЖЬ"):gmatch "([^ /]+)/([^ ]+)"
    do
      check_values("boolean", {}, { [yes] = true, [no] = false })
    end
    check_errors("boolean", {}, { ["2"] = "is not a boolean", x = "is not a boolean" })
  end)

  it("are milliseconds if they are times with a zone", function()
    check_values("integer", {}, {
      ["2026-03-01T12:00:00Z"] = NOON_MS,
      ["2026-03-01 12:00:00.123+00"] = NOON_MS + 123,
      ["2026-03-01 12:00:00.123999+00"] = NOON_MS + 123,
      ["2026-03-01T17:30+05:30"] = NOON_MS,
      ["2026-03-01 07:00:00.5 -0500"] = NOON_MS + 500,
      ["1969-12-31 23:59:59.250 UTC"] = -750,
      ["1970-01-01 00:53:28+00:53:28"] = 0,
    })
    check_errors("integer", {}, {
      ["2026-03-01 12:00:00"] = "--zone",
      ["2026-03-01"] = "--zone",
      ["03/04/2026"] = "add --dates dmy or --dates mdy, and also --zone",
      ["03.04.26"] = "no year of four digits",
      ["2026-02-29T00:00Z"] = "is not a date of the calendar",
      ["2026-03-01T24:00Z"] = "is not a time",
      ["2026-03-01 12:00 CET"] = "is not a time",
      ["2026-03-01 12:00:00+00 BC"] = "is not a time",
    })
  end)

  it("are either times or numbers in one column, and the summary names the times", function()
    local function mixed(first, second)
      return ("id,integer\n1,%s\n2,%s\n"):format(first, second),
        { table = "kinds", zone = "UTC" }
    end
    assert_rejected("3: column integer: this is a time", mixed(7, "2026-03-01"))
    assert_rejected("3: column integer: this is a plain number", mixed("2026-03-01", 7))
    assert.matches("since 1970: integer$", select(2, read(mixed("", "2026-03-01"))), nil)
    assert.not_matches("since 1970", (select(2, read(mixed(7, 8)))))
  end)

  it(
    "keep the apostrophe of a negative number, which no export adds",
    function() check_values("string", {}, { ["'-1.5"] = "'-1.5" }) end
  )

  it(
    "are not arrays of Postgres",
    function() check_errors("document", {}, { ['{a,"b c"}'] = "to_jsonb(document)" }) end
  )

  it("take the zone and the order of a date from flags", function()
    local midnight_ms = NOON_MS - 12 * HOUR_MS
    check_values("integer", { zone = "UTC" }, {
      ["2026/3/1"] = midnight_ms,
      ["13.03.2026"] = midnight_ms + 12 * DAY_MS,
      ["3/13/2026"] = midnight_ms + 12 * DAY_MS,
      ["03/03/2026"] = midnight_ms + 2 * DAY_MS,
    })
    check_values(
      "integer",
      { zone = "+02:00", dates = "dmy" },
      { ["1.3.2026 14:00"] = NOON_MS }
    )
    check_values("integer", { zone = "UTC", dates = "mdy" }, {
      ["3/1/2026 12:00:00 PM"] = NOON_MS,
      ["3/1/2026 12:00 am"] = midnight_ms,
    })
    check_errors("integer", { zone = "UTC", dates = "mdy" }, { ["13/03/2026"] = "--dates mdy" })

    local berlin = { zone = "Europe/Berlin" }
    check_values("integer", berlin, {
      ["2026-03-01 13:00"] = NOON_MS,
      ["2026-03-29 03:00"] = 1774746000000,
      ["2026-03-01 12:00Z"] = NOON_MS,
    })
    check_errors("integer", berlin, {
      ["2026-03-29 02:00"] = "is skipped",
      ["2026-10-25 02:59:59"] = "occurs twice",
    })
    assert.is_nil(zone.periods "Europe/Atlantis")
    assert.is_nil(zone.periods "")
  end)

  it("are bytes only in hexadecimal", function()
    check_values("bytes", {}, { ["\\x00fF"] = "\0\255", ["\\x"] = "" })
    local why = "is not bytes in hexadecimal"
    check_errors("bytes", {}, { abc = why, ["00ff"] = why, ["\\x0"] = why, [""] = why })
  end)

  it("are documents without tags, whose numbers keep their digits", function()
    check_values("document", {}, {
      ['{"a": {"$bytes": "/w=="}}'] = { a = { ["$bytes"] = "/w==" } },
      ['{"n": 1e22, "m": 100000000000000000000}'] = { n = 1e22, m = 1e20 },
    })
    check_errors("document", {}, {
      ['{"n": [0.1234567890123456789]}'] = '"0.1234567890123456789" has more digits',
      ['{"n": 9223372036854775808}'] = "has more digits",
      ["{1,2}"] = "is not JSON",
    })
  end)

  it(
    "stay as typed in a string column, unless an export may have added an apostrophe",
    function()
      local texts = { "00123", " a ", "", "9.0072E+15", "=1+1", "'s", "NULL", 'a\r\n"b"' }
      for _, text in ipairs(texts) do
        check_values("string", {}, { [text] = text })
      end
      check_errors("string", {}, {
        ["'+49"] = "--apostrophes",
        ["a\0"] = '"a\\x00" has a zero byte',
        ["M\xfcller"] = '"M\\xfcller" is not UTF-8. Either this line is damaged',
        [("é"):rep(100) .. "\xff"] = 'é\\xff" is not UTF-8',
      })
      check_values("string", { apostrophes = "remove" }, { ["''+49"] = "'+49", ["'s"] = "'s" })
      check_values("string", { apostrophes = "keep" }, { ["'+49"] = "'+49" })
      check_values("string", { verbatim = true }, { ["'+49"] = "'+49" })
    end
  )

  it(
    "are shown in errors without control characters, and cut short",
    function()
      check_errors("number", {}, {
        ["\27[2J\n\u{9b}x"] = '"\\x1b[2J\\x0a\\u{9b}x" is not',
        [("é"):rep(1000)] = 'é..." is not',
      })
    end
  )
end)

describe("the rows of a CSV file", function()
  it("are the same with any separator, line end and spelling of the header", function()
    local expected = { { line = 2, id = 1, name = "Ann" }, { line = 3, id = 2, name = "Bo" } }
    for _, text in ipairs {
      "id,name\n1,Ann\n2,Bo",
      "ID; Name \r\n1;Ann\r\n2;Bo\r\n",
      "Id|_name_\n1|Ann\n2|Bo\n",
      "name\tid\rAnn\t1\rBo\t2\r",
      '"id","name","rank"\n"1","Ann",""\n"2","Bo",""\n"","",""\n',
      "id,name,,\n1,Ann,,\n2,Bo\n",
      "id,name\n1,Ann,\n2,Bo,\n",
      ",id,name\n,1,Ann\n,2,Bo\n",
      "\u{feff}id,name\n1,Ann\n2,Bo\n",
    } do
      assert.same(expected, (assert(read(text))), text)
    end
  end)

  it("are the same in another encoding, also where a piece ends within a character", function()
    local name = ("😀"):rep(70000)
    local wide = ("id,name\n1,a"):gsub(".", "%0\0") .. ("\x3d\xd8\0\xde"):rep(70000)
    assert.equal("a" .. name, assert(read("\xff\xfe" .. wide, { encoding = "utf-16" }))[1].name)
    assert.equal("€", read("id,name\n1,\x80", { encoding = "windows-1252" })[1].name)
    assert_rejected("3", "id,name\n1,a\n2,\x81", { encoding = "windows-1252" })
    assert_rejected("--encoding", wide:sub(1, -2), { encoding = "utf-16le" })
    assert_rejected("--encoding", wide)
  end)

  it("skip titles and empty rows, say so, and have the numbers of physical lines", function()
    local text =
      'sep=;\r\n"Staff" list;;\r\n\r\nid;name\r\n;;\r\n1;"a\r\nb\rc"\r\n \r\n2;5" d\r\n'
    local rows, notes = read(text)
    assert.same(
      { { line = 6, id = 1, name = "a\r\nb\rc" }, { line = 10, id = 2, name = '5" d' } },
      rows
    )
    assert.matches("skips 3 lines above the header, which is in line 4", notes)
    assert.matches("skips 2 empty rows", notes)
    assert.matches("absent: note, rank", notes)
    assert_rejected("4: column id", 'name,"x\ny",id\n"a\nb",,c', { ignore_columns = "2" })
  end)

  it("lose the spaces after their separators only if the header has those too", function()
    local rows, notes = read 'id, "name"\n1, Ann \n2, " Lee, Bo"\n'
    assert.same({ "Ann", " Lee, Bo" }, { rows[1].name, rows[2].name })
    assert.matches("removes the spaces", notes)
    assert.equal(" Ann ", read("id,name\n1, Ann \n")[1].name)
    assert.equal(" Ann ", read("id, name\n1, Ann \n", { verbatim = true })[1].name)
  end)

  it("have NULL, empty text or the default for an empty cell", function()
    assert.same(
      { { line = 2, id = 1, name = "" }, { line = 3, id = 2, name = "", note = "" } },
      (read 'id,name,note,rank\n1,,,\n2,"","", \n')
    )
    assert_rejected("2: column id: the cell is empty", "id,name\n,Ann\n")
  end)

  it("may have an empty key, which an empty line is not", function()
    local rows, notes = read('word\n\n""\nword\n', { table = "words" })
    assert.same({ { line = 3, word = "" }, { line = 4, word = "word" } }, rows)
    assert.matches("skips 1 empty row", notes)
    local exact = { table = "words", verbatim = true }
    assert.same({ { line = 2, word = " " } }, (read("word,text\n ,\n", exact)))
  end)

  it(
    "include no line without a key, such as one with totals",
    function()
      assert_rejected(
        "3: column word: the key is empty",
        "word,text\na,1\n,1\n",
        { table = "words" }
      )
    end
  )

  it("are not skipped as titles if they have one column, or several lines", function()
    local words = { table = "words" }
    assert_rejected("2: this looks like a row", "a\nb\nword\nz\n", words)
    assert_rejected("1: this looks like a row", '1,"Ann\nLee"\nid,name\n2,Bo\n')
    assert.equal(1, #read("Words\n\nword\nz\n", words))
    assert.equal(1, #read("sep=;\nword\nz\n", words))
  end)

  it("are not skipped as titles if they are invalid, or have only a key", function()
    assert_rejected("1: this looks like a row", "1x,Ann\nid,name\n2,Bo\n")
    assert_rejected("2: this looks like a row", "Staff\n1,Lee, Ann\nid,name\n2,Bo\n")
    assert_rejected("1: this looks like a row", "1x\nid\n2\n", { table = "kinds" })
    assert_rejected("1: this looks like a row", "1,\nid,string\n2,b\n", { table = "kinds" })
    assert.equal(1, #read "Source,Payroll\nStaff,,\n2026\nid,name,note\n2,Bo,\n")
    assert.equal(1, #read "Account,12345,,\nid,name,note,\n2,Bo,,\n")
    assert.equal(1, #read("Words,\nword,text\na,b\n", { table = "words" }))
  end)

  it("need a header that fits the table", function()
    for text, expected in pairs {
      [""] = "the file is empty",
      ["1,Ann\n"] = "no header: add a first line that names the columns of people (id, name,",
      ["id:name\n"] = "no header",
      ["Staff\nid,note\n"] = "2: the header lacks name",
      ["id,name,Name\n"] = "the columns 2 and 3 are both named name",
      ['id,name,Age,"a\27 b"\n'] = 'no column "Age" or "a\\x1b b"',
      ["id,name,Age,a b\n"] = "--ignore-columns age,4",
      ["id,name,Gr\xf6\xdfe\n"] = "--encoding",
      [",id,name\n0,1,Ann\n"] = '2: column 1: "0" has no name in the header',
      ["1,Ann\nid,name\n2,Bo\n"] = "1: this looks like a row, but the header is in line 2",
    } do
      assert_rejected(expected, text)
    end
    for _, again in ipairs { "word,text", "Text,Word" } do
      assert_rejected(
        "3: the header is repeated",
        "word,text\na,b\n" .. again,
        { table = "words" }
      )
    end
    assert.same(
      { { line = 2, id = 1, name = "Ann" } },
      (read(",id,name,Age,note\n0,1,Ann,\xff,x\n", { ignore_columns = "1, age,NOTE" }))
    )
  end)

  it("are rejected if a separator or a quote is missing or surplus", function()
    for rows, expected in pairs {
      ["1,Ann\n"] = "2: the row has 2 of the 3 cells",
      ["1,Lee, Ann,x\n"] = "2: the row has 4 cells, but the header has 3",
      ["1,Bo,\n2,Lee, Ann,\n"] = "3: the row has 4 cells",
      ["1,Lee, Ann,\n2,Bo,\n"] = "3: the row has 3 cells, but line 2 has 4",
      ['1,"Ann,\n2,Bo,\n'] = "2: column name: the quote that begins this cell is not closed",
      ['1,"Ann,\n2,"Bo",\n'] = "2: column name: a quote is misplaced or not closed",
      ['1, "Lee, Ann"\n'] = "2: column name: a quote is misplaced",
    } do
      assert_rejected(expected, "id,name,note\n" .. rows)
    end
  end)

  it("need a flag if they may have the escapes of MySQL or Postgres", function()
    local cases = { ["\\N"] = false, ["a\\nb\\0"] = "a\nb\0", ["C:\\\\x"] = "C:\\x" }
    for cell, decoded in pairs(cases) do
      local text = "id\tname\tnote\n1\tAnn\t" .. cell
      assert_rejected("2: column note: ", text)
      assert.equal(cell, read(text, { verbatim = true })[1].note)
      assert.equal(cell, read(text, { escapes = "keep" })[1].note)
      local rows, why = read(text, { escapes = "decode" })
      if decoded and decoded:find "\0" then
        assert.matches('"a\\x0ab\\x00" has a zero byte', why, 1, true)
      else
        assert.equal(decoded or nil, rows[1].note)
      end
    end
    assert.equal("C:\\Users", read("id\tname\n1\tC:\\Users")[1].name)
    assert_rejected("a backslash ends the cell", "id\tname\n1\ta\\\n", { escapes = "decode" })

    -- Between commas, only \N shows that the file has escapes.
    local path = 'id,name,integer\n1,"C:\\\\x",1\n'
    local kinds = path:gsub("name", "string")
    assert.equal("C:\\\\x", read(kinds, { table = "kinds" })[1].string)
    assert_rejected("2: column string: ", kinds .. "2,a,\\N\n", { table = "kinds" })
    assert_rejected("--escapes decode", "id,name,note\n1,Ann,\\N\n")
    assert.equal("\\N", read('id,name\n1,"\\N"\n')[1].name)
  end)

  it("need a flag for the NULL that mysql writes between tabs", function()
    local text = "id\tname\tnote\n1\tAnn\tNULL\n"
    assert_rejected('2: column note: "NULL" is also how mysql writes NULL', text)
    assert.same({ { line = 2, id = 1, name = "Ann" } }, (read(text, { null = "NULL" })))
    assert.equal("NULL", read(text, { verbatim = true })[1].note)
  end)

  it("lose no quotes and no rows between tabs or bars", function()
    local function file_of(names, separator)
      local lines = { "id,name,rank" }
      for i, name in ipairs(names) do
        lines[i + 1] = ("%d,%s,1"):format(i, name)
      end
      return (table.concat(lines, "\n"):gsub(",", separator))
    end
    for _, separator in ipairs { "\t", "|" } do
      for _, names in ipairs {
        { '"Heroes"' },
        { '"Weird Al', "Low", 'Monday 12"' },
        { '"Weird Al', 'a ""b""', 'Monday 12"' },
        { '"Heroes" (live)' },
        { '"' },
      } do
        local text = file_of(names, separator)
        local _, why = read(text)
        assert.matches("^2: column name: .*add %-%-quotes keep", why)
        for i, row in ipairs(assert(read(text, { quotes = "keep" }))) do
          assert.same({ line = i + 1, id = i, name = names[i], rank = 1 }, row)
        end
      end
    end

    assert.equal('"Heroes"', read(file_of({ '"""Heroes"""' }, "\t"))[1].name)
    assert.equal("a\tb", read('id\tname\n1\t"a\tb"', { quotes = "remove" })[1].name)
    assert.equal("a\tb", read('id\tname\n1\t"a\tb"', { verbatim = true })[1].name)
    assert_rejected("--quotes keep", 'id\tname\n1\t"Heroes"', { verbatim = true })
    assert.equal("Heroes", read('"id"\t"name"\n1\t"Heroes"')[1].name)
    assert_rejected(
      "2: column 3: ",
      'id\tname\tx\n1\ta\t"b\n2\tc\td"',
      { ignore_columns = "x" }
    )
  end)

  it("without a header are not split at a separator that is in doubt", function()
    local options = { table = "words", header = "word,text" }
    assert_rejected('"," and ";" could both separate', "1,5;y\n", options)
    assert.same({ { line = 2, word = "1,5", text = "y" } }, (read("sep=;\n1,5;y\n", options)))
  end)

  it("fill the columns whose names have the letters and digits of the header", function()
    local header = "Product Name,Price (EUR),Цена,ID\n"
    local rows, notes =
      read("Product name:,\n" .. header .. "Tea,3.5,x,7\n", { table = "prices" })
    assert.same(
      { { line = 3, id = 7, product_name = "Tea", price_eur = 3.5, column_672781 = "x" } },
      rows
    )
    assert.matches('reads: "Цена" as column_672781', notes)
    assert_rejected("the file has no header", "a,b,Имя\n", { table = "prices" })
    assert_rejected(
      '"Имя" (column_247364)',
      header:gsub("Цена", "Имя"),
      { table = "prices" }
    )
    assert_rejected(
      "2: the header is repeated",
      header .. "\u{feff}" .. header,
      { table = "prices" }
    )

    local text = "id,Price EUR,product-name,productName\n1,2,a,b\n"
    assert_rejected(
      "the columns 3 and 4 are both named product_name",
      text,
      { table = "prices" }
    )
    rows = read(text, { table = "prices", ignore_columns = "product-name" })
    assert.equal("b", rows[1].product_name)
  end)

  it("are numbered if the file lacks the one integer key", function()
    local rows, notes = read "Name\nAnn\n\nAnn\n"
    assert.same(
      { { line = 2, id = 1, name = "Ann" }, { line = 4, id = 2, name = "Ann" } },
      rows
    )
    assert.matches("^numbered: people\nabsent: note, rank", notes)
    assert_rejected("the header lacks word", "text\na\n", { table = "words" })
  end)

  it("are all read, so that one message has every problem and every flag", function()
    local text = "id,Age,integer,number,string,ID,\n"
      .. '1,1,03/04/2026,"1,500",a,1,\n'
      .. '2,1,2026-04-03,"1,5",\'=1,2,x\n'
      .. "3,1,,0.33333333333333333333,a,3,\n"
    local _, why = read(text, { table = "kinds" })
    local flags = "`--ignore-columns 6,age,7 --dates dmy|mdy --zone ZONE --decimal comma "
      .. "--apostrophes keep|remove --accept-rounded`"
    assert.equal(flags, why:match "\nThe flags to add are (.*)$")
    assert.matches("\n  line 4: column number: ", why)
    assert.matches(
      'no column "nme".*\n  line 1: the header lacks name',
      select(2, read "id,nme\n")
    )
  end)

  it("get a short message for thousands of unknown columns, and for a huge cell", function()
    local cells = { "id", "name" }
    for i = 3, 30000 do
      cells[i] = "c" .. i
    end
    local text = table.concat(cells, ",") .. "\n1,Ann" .. (","):rep(29998)
    local _, why = read(text)
    assert.is_true(#why < 500)
    assert.matches("add %-%-ignore%-columns 3%-30000$", why)
    assert.equal("Ann", read(text, { ignore_columns = "3-30000" })[1].name)
    assert.is_true(#select(2, read("name" .. (",id"):rep(3000))) < 3000)
    assert_rejected(
      "2: column name: it takes 19000000 bytes",
      "id,name\n1," .. ("x"):rep(19000000)
    )
  end)

  it("are shown in the summary as --encoding has decoded them", function()
    local _, notes = read("id,name\n1,Zoë Lee\n2,Bo\xff\n", { encoding = "windows-1252" })
    assert.matches('check its accents: "ZoÃ« Lee", "Boÿ"', notes, 1, true)
  end)

  it("are optional strings under proposed names if the app has no table for them", function()
    local text = "Prices;;;\n\n;Net Price;Note;\n0;1,5;'=1;\n1;2,5;;\n"
    assert.same({
      { line = 4, column_1 = "0", net_price = "1,5", note = "'=1" },
      { line = 5, column_1 = "1", net_price = "2,5" },
    }, (read(text, { table = "new" })))
    assert.same({ { line = 2, word = "a|b" } }, (read("Word\na|b\n", { table = "new" })))
    assert_rejected("the file has no header", "5.1,setosa\n4.9,setosa\n", { table = "new" })
  end)
end)
