-- Seeded random tables of every column type go through `export FILE.csv` and `import` unchanged.
local cluster = require "support.cluster"
local depth = require "support.depth"
local generator = require "support.generator"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
fsm.sql.tables.mixed = { key = { "id" }, columns = {
  id = "integer", text = "string", maybe = "string?", count = "integer?", ratio = "number?",
  flag = "boolean?", hash = "bytes?", list = types.optional(types.list "any"),
  map = types.optional(types.map "any"), boss = { type = "integer?", references = "mixed" },
  status = { type = "string", default = "open" },
  size = { type = "integer", computed = function(row) return #row.text end },
  first = { type = "string?", fill_from = { "text" }, fill = function(row) return row.text end } } }
fsm.sql.tables.sparse = { key = { "id" }, columns = { id = "string", note = "string?" } }
fsm.sql.tables.words = { key = { "word" }, columns = { word = "string" } }
function fsm.commands.clear(_, _, ctx)
  for _, name in ipairs { "mixed", "sparse", "words" } do ctx.sql.delete(name, "all") end
end
return fsm]]

-- The values are JSON text, so that they do not depend on any encoder.
-- stylua: ignore
local PIECES = {
  " ", ",", ";", "\\t", "\\r", "\\n", '\\"', "'", "=", "+", "-", "@", "(", "|", "\\\\x00", "\\\\N",
  "\u{FEFF}", "é", "\\u001b", "\u{85}", "NULL", "007", "1,500", "9.0072E+15", "true", "id", "[]",
}
-- stylua: ignore
local INTEGERS = {
  "0", "-1", "1500", "9007199254740993", "9223372036854775807", "-9223372036854775808",
}
-- stylua: ignore
local FLOATS = {
  "0.0", "1.5", "-1.234", "0.30000000000000004", "1e20", "9.0072e15", "1e15", "5e-324",
  "1.7976931348623157e308", "123456789012345680.0",
}
local BYTES = { "", "YWJj", "AP8=", "PTErMQ==", "XHgwMA==" }

local function random_lines(seed)
  local draw = generator(seed)
  local function pick(list) return list[draw(#list)] end
  local function optional(json) return draw(4) == 1 and "null" or json end
  local function text()
    local parts = {}
    for i = 1, draw(6) - 1 do
      parts[i] = pick(PIECES)
    end
    return '"' .. table.concat(parts) .. '"'
  end
  local function any()
    return pick { text(), pick(INTEGERS), pick(FLOATS), "null", "{}", "[]", '{"$bytes":"YQ=="}' }
  end

  local lines = {
    '{"table":"sparse","row":{"id":""}}',
    '{"table":"words","row":{"word":""}}',
    '{"table":"words","row":{"word":" "}}',
  }
  for id = 200, 1, -1 do
    local fields = {
      '"id":' .. id,
      '"text":' .. text(),
      '"maybe":' .. optional(text()),
      '"status":' .. text(),
      '"first":' .. text(),
      '"count":' .. optional(pick(INTEGERS)),
      '"ratio":' .. optional(pick(FLOATS)),
      '"flag":' .. pick { "true", "false", "null" },
      '"hash":' .. optional(('{"$bytes":"%s"}'):format(pick(BYTES))),
      '"list":' .. optional(("[%s,%s]"):format(any(), any())),
      '"map":' .. optional(pick { "{}", ("{%s:%s}"):format(text(), any()) }),
      '"boss":' .. optional(draw(200)),
    }
    local row = '{"table":"mixed","row":{%s}%s}'
    lines[#lines + 1] = row:format(table.concat(fields, ","), ',"with_next":true')
  end
  local keys = { ['""'] = true, ['" "'] = true }
  for _ = 1, 100 do
    local key = text()
    if not keys[key] then
      keys[key] = true
      lines[#lines + 1] = ('{"table":"words","row":{"word":%s}}'):format(key)
      lines[#lines + 1] = ('{"table":"sparse","row":{"id":%s,"note":%s}}'):format(
        key,
        optional(text())
      )
    end
  end
  return table.concat(lines, "\n") .. "\n"
end

describe("random tables", function()
  cluster.it("are equal after an export as CSV or TSV and an import", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/app.lua", APP)
    local c <close> = cluster.started { nodes = 1, app = folder.path .. "/app.lua" }
    local function must(command, ...)
      local code, printed, complaint =
        shell.moonclave { command, "--addr=" .. c:address "n1", ... }
      assert.equal(0, code, complaint)
      return printed
    end
    local function rows() return shell.lines((must("export"):gsub('^{"export":%b{}}\n', ""))) end

    depth.each_seed(depth(1, 20), function(seed)
      must("repl", "-e", "clear{}")
      shell.write(folder.path .. "/lines", random_lines(seed))
      must("import", folder.path .. "/lines", "--yes")
      local before = rows()

      for _, way in ipairs {
        { extension = "csv", export = "--verbatim", "--verbatim" },
        { extension = "tsv", export = "--verbatim", "--verbatim" },
        {
          extension = seed % 2 == 1 and "tsv" or "csv",
          "--apostrophes=remove",
          "--quotes=remove",
          "--decimal=point",
        },
      } do
        local names = { "mixed", "sparse", "words" }
        local function path(name) return ("%s/%s.%s"):format(folder.path, name, way.extension) end
        for _, name in ipairs(names) do
          must("export", path(name), "--table=" .. name, way.export)
        end
        must("repl", "-e", "clear{}")
        for _, name in ipairs(names) do
          must("import", path(name), "--table=" .. name, "--yes", table.unpack(way))
        end
        local after = rows()
        for i = 1, math.max(#before, #after) do
          assert.equal(before[i], after[i], way[1])
        end
      end
    end)
  end)
end)
